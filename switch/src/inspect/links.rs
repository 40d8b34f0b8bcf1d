//! Finds payment links that nobody has tried to pay. The books have no record of them.

use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::LinkValidity;

use super::engines::Engines;
use crate::admin::api::{HITS_MAX, UnusedLink};
use crate::admin::control::ControlError;
use crate::admin::payments::Sought;
use crate::clock;
use crate::engine::{Engine, HistoryKey};

/// The history's index needs the merchant. Without one, this many links of each shard are compared.
const RECENT: usize = 16_384;

/// The links with this ID, as this site knows them.
///
/// # Errors
/// The history cannot be read.
pub async fn unused(engines: Engines, sought: Sought) -> Result<Vec<UnusedLink>, ControlError> {
    let ids = ["", "*1"].map(|end| OutTradeNo::parse(format!("{}{end}", sought.number).as_bytes()));
    let [Ok(id), Ok(first_try)] = ids else { return Ok(Vec::new()) };
    let owners = match sought.mch_id {
        Some(mch_id) => vec![mch_id],
        None => engines.clone().gather(move |it| it.link_owners(&sought.number, RECENT)).await?,
    };
    let mut links = Vec::new();
    for mch_id in owners {
        links.extend(read(&engines, mch_id, [id, first_try]).await?);
        if links.len() > HITS_MAX {
            break;
        }
    }
    Ok(links)
}

async fn read(
    engines: &Engines,
    mch_id: MchId,
    ids: [OutTradeNo; 2],
) -> Result<Option<UnusedLink>, ControlError> {
    let (shard, now_ms) = (mch_id.shard(engines.shards), clock::now().wall_us / 1000);
    let [link, first_try] = ids.map(|id| order_digest(&mch_id, &id));
    let look = move |it: &Engine| it.link_by_digest(&link, now_ms);
    let Some(terms) = engines.look_with(shard, HistoryKey::Digest(link), look).await? else {
        return Ok(None);
    };
    let look = move |it: &Engine| (it.view_by_digest(&first_try), it.link_closed_ms(&first_try));
    let (payment, closed_ms) =
        engines.look_with(shard, HistoryKey::Digest(first_try), look).await?;
    let state = match terms.validity {
        // An HTTP API server also closes links that have expired.
        _ if closed_ms.is_some_and(|it| it < terms.expire_ms) => "CLOSED",
        LinkValidity::Valid => "OPEN",
        LinkValidity::Restored => "RESTORED",
        _ => "EXPIRED",
    };
    let tag = |name| terms.tags().texts().find(|tag| tag.0 == name).unwrap_or_default().1.into();
    Ok(payment.is_none().then(|| UnusedLink {
        mch_id: mch_id.to_string(),
        state: state.into(),
        amount: terms.amount,
        currency: terms.currency.to_string(),
        subject: tag("subject"),
        store: tag("store"),
        created_at_ms: terms.created_ms,
        expires_ms: terms.expire_ms,
    }))
}
