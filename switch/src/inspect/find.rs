//! Finds payments by a number in the engines and the history.
//!
//! Merchant and order number, a transaction id and our numbers at services lead straight to a
//! payment of any age. The other numbers have no index here: they are compared with the payments
//! that the books may not have yet.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use protocol::channel::{is_part_of_card_ref, order_digest};
use protocol::code::OrderState;
use protocol::id::{ShortText, TransactionId};

use super::engines::Engines;
use crate::admin::api::{Hit, NumberKind};
use crate::admin::control::ControlError;
use crate::admin::payments::Sought;
use crate::engine::{Engine, HistoryKey, OrderView, RefundView};

/// So many of a shard's newest payments are compared, besides the open ones. They bridge the moment
/// between a payment's end and its line in the books.
const RECENT: u64 = 4096;

/// The payments that have the number, newest first, at most `limit`, of `only` these shards or of
/// all.
///
/// # Errors
/// The history cannot be read, so the list might be short.
pub async fn find(
    engines: Engines,
    sought: Sought,
    only: Option<BTreeSet<u16>>,
    limit: usize,
) -> Result<Vec<Hit>, ControlError> {
    let of_merchant = sought.mch_id.map(|mch_id| mch_id.shard(engines.shards));
    let shards = (0..engines.shards).filter(|shard| {
        only.as_ref().is_none_or(|only| only.contains(shard))
            && of_merchant.is_none_or(|own| own == *shard)
    });
    let shards: Vec<u16> = shards.collect();
    let mut views = Vec::from_iter(by_name(&engines, &sought, &shards).await?);
    if views.is_empty() {
        views.extend(by_id(&engines, &sought, &shards).await?);
        for shard in shards {
            let look = move |engine: &Engine| {
                engine.views_with_id((sought.mch_id.as_ref(), &sought.number), RECENT, limit)
            };
            views.extend(engines.look(shard, look).await?);
        }
    }
    views.retain(|view| sought.mch_id.is_none_or(|mch_id| mch_id == view.mch_id));
    views.sort_by_key(|view| Reverse((view.created_at_ms, view.transaction_id)));
    views.dedup_by_key(|view| view.transaction_id);
    Ok(views.iter().take(limit).map(|view| hit(view, &sought.number)).collect())
}

/// The payment that the number names without doubt: with its merchant, or by its digest.
async fn by_name(
    engines: &Engines,
    sought: &Sought,
    shards: &[u16],
) -> Result<Option<OrderView>, ControlError> {
    let of_order = sought.order().map(|(mch_id, number)| order_digest(&mch_id, &number));
    // One shard that cannot answer must not hide a payment of another.
    let mut failed = None;
    // A digest does not tell its shard.
    for &shard in shards {
        match in_shard(engines, shard, of_order, sought.digest()).await {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            Err(error) => failed = Some(error),
        }
    }
    failed.map_or(Ok(None), Err)
}

/// The payment with this digest, or else the one that has `sent` in its IDs at a provider.
async fn in_shard(
    engines: &Engines,
    shard: u16,
    of_order: Option<[u8; 16]>,
    sent: Option<[u8; 16]>,
) -> Result<Option<OrderView>, ControlError> {
    if let Some(digest) = of_order {
        let look = move |engine: &Engine| engine.view_by_digest(&digest);
        if let Some(found) = engines.look_with(shard, HistoryKey::Digest(digest), look).await? {
            return Ok(Some(found));
        }
    }
    let Some(sent) = sent else { return Ok(None) };
    for digest in engines.look(shard, Engine::namespace).await?.order_digests(sent) {
        let look = move |engine: &Engine| engine.view_sent_as(&digest, &sent);
        if let Some(found) = engines.look_with(shard, HistoryKey::Digest(digest), look).await? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The payment whose transaction id the number is. A merchant may have chosen the same digits.
async fn by_id(
    engines: &Engines,
    sought: &Sought,
    shards: &[u16],
) -> Result<Option<OrderView>, ControlError> {
    let Some(id) = sought.transaction_id().filter(|id| shards.contains(&id.shard())) else {
        return Ok(None);
    };
    view(engines, id).await
}

/// The refunded amounts of those payments that this site knows.
///
/// # Errors
/// The history cannot be read.
pub async fn refunded(
    engines: Engines,
    ids: Vec<TransactionId>,
) -> Result<Vec<(TransactionId, i64)>, ControlError> {
    let mut amounts = Vec::with_capacity(ids.len());
    for id in ids {
        if id.shard() < engines.shards
            && let Some(view) = view(&engines, id).await?
        {
            amounts.push((id, view.refunded));
        }
    }
    Ok(amounts)
}

async fn view(engines: &Engines, id: TransactionId) -> Result<Option<OrderView>, ControlError> {
    let sequence = engines.look(id.shard(), move |engine| engine.sequence_by_id(id)).await?;
    let Some(sequence) = sequence else { return Ok(None) };
    let look = move |engine: &Engine| engine.view(sequence);
    engines.look_with(id.shard(), HistoryKey::Payment(sequence), look).await
}

fn hit(view: &OrderView, number: &ShortText) -> Hit {
    let (by, refund) = kind_of(view, number.as_str());
    let paid = view.attempts.last().filter(|_| view.state == OrderState::Paid);
    Hit {
        mch_id: view.mch_id.to_string(),
        out_trade_no: view.out_trade_no.to_string(),
        transaction_id: view.transaction_id.to_string(),
        shard: view.transaction_id.shard(),
        state: view.state.name().into(),
        amount: view.amount,
        moved: paid.map(|it| it.charged).filter(|paid| *paid > 0 && *paid != view.amount),
        currency: view.currency.to_string(),
        created_at_ms: view.created_at_ms,
        by,
        out_refund_no: refund.map(|refund| refund.out_refund_no.to_string()),
    }
}

/// Which of a payment's numbers this is, and of which refund.
fn kind_of<'a>(view: &'a OrderView, number: &str) -> (NumberKind, Option<&'a RefundView>) {
    if view.out_trade_no.as_str() == number {
        return (NumberKind::OutTradeNo, None);
    }
    if view.transaction_id.to_string() == number {
        return (NumberKind::TransactionId, None);
    }
    let matches = |it: &str| it == number || is_part_of_card_ref(number, it);
    let of_attempt = view.attempts.iter().find_map(|attempt| match number {
        _ if attempt.charge_no.as_str().eq_ignore_ascii_case(number) => Some(NumberKind::ChargeNo),
        _ if matches(attempt.channel_ref.as_str()) => Some(NumberKind::ChannelRef),
        _ => None,
    });
    let of_refund = view.refunds.iter().find_map(|refund| {
        let kind = match number {
            _ if refund.refund_no.as_str().eq_ignore_ascii_case(number) => NumberKind::RefundNo,
            _ if refund.out_refund_no.as_str() == number => NumberKind::OutRefundNo,
            _ if matches(refund.channel_ref.as_str()) => NumberKind::ChannelRef,
            _ => return None,
        };
        Some((kind, Some(refund)))
    });
    of_attempt.map(|kind| (kind, None)).or(of_refund).unwrap_or((NumberKind::Digest, None))
}
