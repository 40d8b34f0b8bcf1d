//! Single payments: lookup, timeline, refunds, manual decisions and abandoned events.
//!
//! It reads the engines and the books. Its commands can move money, and the engine validates each.

pub(crate) mod actions;
pub(crate) mod api;
mod books_search;
pub(crate) mod decide;
pub(crate) mod decisions;
pub(crate) mod events;
pub(crate) mod lookup;
pub(crate) mod number;
#[cfg(test)]
pub(crate) mod openapi;
pub(crate) mod refund;
pub(crate) mod refunded;
pub(crate) mod returned;
pub(crate) mod story;

pub use number::Sought;

use crate::api::{Explain, GivenUpEvent, Hit, InDoubt, StoryAttempt, UnusedLink};
use crate::control::Answer;
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use std::collections::BTreeSet;

/// What the payments' routes need from the running node.
pub trait PaymentControl {
    /// The payments that have a number, newest first, without those that only the books find. The
    /// rest is as for [`Self::in_doubt`].
    fn find(&self, sought: Sought, only: Option<BTreeSet<u16>>, limit: usize) -> Answer<Vec<Hit>>;

    /// The links with this ID that have no payment, as this site knows them.
    fn unused_links(&self, sought: Sought) -> Answer<Vec<UnusedLink>>;

    /// The story and time line of a payment as this site knows it, whoever leads its shard.
    fn explain(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> Answer<Explain>;

    /// The attempts of [`Self::explain`], without reading the log.
    fn attempts(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> Answer<Vec<StoryAttempt>>;

    /// The refunded amounts of those payments that this site knows.
    fn refunded(&self, ids: Vec<TransactionId>) -> Answer<Vec<(TransactionId, i64)>>;

    /// Payments that are in doubt or wait for an operator, oldest first, at most `limit`, of
    /// `only` these shards or of all. For shards led elsewhere, the list shows this site's possibly
    /// stale state.
    fn in_doubt(&self, only: Option<BTreeSet<u16>>, limit: usize) -> Answer<Vec<InDoubt>>;

    /// Asks a channel about everything that is open there in the shards led here.
    fn ask_channel(&self, operator: ShortText, channel: u16) -> Answer<String>;

    /// Events whose delivery was given up, newest first, of one merchant or of all. The rest is as
    /// for [`Self::in_doubt`].
    fn given_up_events(
        &self,
        mch_id: Option<MchId>,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> Answer<Vec<GivenUpEvent>>;
}
