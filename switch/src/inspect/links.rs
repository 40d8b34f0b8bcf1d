//! Finds payment links that nobody has tried to pay. The books have no record of them.

use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::LinkValidity;

use super::engines::Engines;
use crate::admin::api::{HITS_MAX, UnusedLink};
use crate::admin::control::ControlError;
use crate::admin::payments::SearchKey;
use crate::clock;
use crate::engine::{Engine, HistoryKey};

/// How many of a shard's newest links are scanned if no merchant is given. The history's index
/// needs the merchant.
const RECENT_LINKS: usize = 16_384;

/// Returns the unused payment links with this ID, as this site knows them.
///
/// # Errors
/// The history cannot be read.
pub async fn unused(engines: Engines, search: SearchKey) -> Result<Vec<UnusedLink>, ControlError> {
    let ids = ["", "*1"].map(|end| OutTradeNo::parse(format!("{}{end}", search.id).as_bytes()));
    let [Ok(id), Ok(first_try)] = ids else { return Ok(Vec::new()) };
    let owners = match search.mch_id {
        Some(mch_id) => vec![mch_id],
        None => engines.clone().gather(move |it| it.link_owners(&search.id, RECENT_LINKS)).await?,
    };
    let mut links = Vec::new();
    for mch_id in owners {
        links.extend(read_link(&engines, mch_id, [id, first_try]).await?);
        if links.len() > HITS_MAX {
            break;
        }
    }
    Ok(links)
}

async fn read_link(
    engines: &Engines,
    mch_id: MchId,
    ids: [OutTradeNo; 2],
) -> Result<Option<UnusedLink>, ControlError> {
    let (shard, now_ms) = (mch_id.shard(engines.shards), clock::now().wall_us / 1000);
    let [link, first_try] = ids.map(|id| order_digest(&mch_id, &id));
    let read = move |it: &Engine| it.link_by_digest(&link, now_ms);
    let Some(terms) = engines.read_payment(shard, HistoryKey::Digest(link), read).await? else {
        return Ok(None);
    };
    let read = move |it: &Engine| (it.view_by_digest(&first_try), it.link_closed_ms(&first_try));
    let (payment, closed_ms) =
        engines.read_payment(shard, HistoryKey::Digest(first_try), read).await?;
    let state = match terms.validity {
        // An HTTP API server also closes links that have expired.
        _ if closed_ms.is_some_and(|it| it < terms.expire_ms) => "CLOSED",
        LinkValidity::Valid => "OPEN",
        LinkValidity::Restored => "RESTORED",
        LinkValidity::Expired => "EXPIRED",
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
