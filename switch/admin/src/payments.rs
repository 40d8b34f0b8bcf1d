//! Single payments: lookup, timeline, refunds, manual decisions and abandoned events.
//!
//! These routes read the engines and the books. Their commands can move money, so the engine checks
//! each.

pub(crate) mod actions;
pub(crate) mod api;
mod books_search;
pub(crate) mod decide;
pub(crate) mod decisions;
pub(crate) mod events;
pub(crate) mod external_refunds;
pub(crate) mod lookup;
#[cfg(test)]
pub(crate) mod openapi;
pub(crate) mod refund;
pub(crate) mod refunded;
pub(crate) mod search_key;
pub(crate) mod story;

pub use search_key::SearchKey;

use crate::api::{Explain, GivenUpEvent, Hit, InDoubt, StoryAttempt, UnusedLink};
use crate::control::PendingReply;
use crate::engine::Refundable;
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use std::collections::BTreeSet;

/// What the payments' routes need from the running node.
pub trait PaymentControl {
    /// Finds the payments that match an ID, newest first, without those that only the books find.
    /// The other parameters are as for [`Self::in_doubt`].
    fn find(
        &self,
        key: SearchKey,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> PendingReply<Vec<Hit>>;

    /// The payment links with this ID that have no payment, as this site knows them.
    fn unused_links(&self, key: SearchKey) -> PendingReply<Vec<UnusedLink>>;

    /// The details and timeline of a payment as this site knows it, whoever leads its shard.
    fn explain(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Explain>;

    /// The attempts of [`Self::explain`], without reading the log.
    fn attempts(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Vec<StoryAttempt>>;

    /// The refunded amounts of those payments that this site knows.
    fn refunded(&self, ids: Vec<TransactionId>) -> PendingReply<Vec<(TransactionId, i64)>>;

    /// What can be refunded of a payment. Only its shard's leader responds.
    fn refundable(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Refundable>;

    /// Payments that are in doubt or wait for an operator, oldest first, at most `limit`, of
    /// `only` these shards or of all. For shards led elsewhere, the list shows this site's possibly
    /// stale state.
    fn in_doubt(&self, only: Option<BTreeSet<u16>>, limit: usize) -> PendingReply<Vec<InDoubt>>;

    /// Queries a channel about all its open payments and refunds, in the shards led here.
    fn query_channel(&self, operator: ShortText, channel: u16) -> PendingReply<String>;

    /// Events whose delivery was abandoned, newest first, of one merchant or of all. The other
    /// parameters are as for [`Self::in_doubt`].
    fn given_up_events(
        &self,
        mch_id: Option<MchId>,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> PendingReply<Vec<GivenUpEvent>>;
}
