//! Checks tombstones, which block an order ID that was cancelled before its payment arrived.
//! Gateways see such an order as closed, without a payment.

use super::Auditor;
use crate::log::{DumpLine, Fact};
use crate::rule::Rule;
use crate::table::State;
use loadgen_load::acks::Ack;
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashMap;

/// For each order's digest, when its newest cancel was signed (or 0 if any was unsigned), and when
/// the tombstone expires. Both are Unix milliseconds.
pub(crate) type Tombstones = HashMap<[u8; 16], (u64, u64)>;

impl Auditor {
    /// Adds or extends a tombstone.
    pub(crate) fn add_tombstone(&mut self, line: &DumpLine<'_>) {
        let Fact::Tombstone { mch_id, out_trade_no, signed_ms, until_ms } = line.fact else {
            return;
        };
        let ids = (MchId::parse(mch_id.as_bytes()), OutTradeNo::parse(out_trade_no.as_bytes()));
        let (Ok(mch_id), Ok(out_trade_no)) = ids else { return };
        let digest = order_digest(&mch_id, &out_trade_no);
        if self.table.find(&digest).is_some() {
            let detail = format!(
                "{mch_id} {out_trade_no} was closed as unused, but its payment already existed"
            );
            self.violation(Rule::Outcome, Some(digest), detail);
        }
        let times = self.tombstones.entry(digest).or_insert((signed_ms, until_ms));
        let unsigned = times.0 == 0 || signed_ms == 0;
        *times = (if unsigned { 0 } else { times.0.max(signed_ms) }, times.1.max(until_ms));
    }

    /// Checks that a payment does not begin under a tombstone, unless it was signed after the
    /// cancel. That can be known only if both were signed.
    pub(super) fn check_tombstone(&mut self, digest: &[u8; 16], at_ms: u64, after_cancel: bool) {
        let Some((signed_ms, until_ms)) = self.tombstones.get(digest).copied() else { return };
        if at_ms < until_ms && (signed_ms == 0 || !after_cancel) {
            let detail = "a payment was accepted after its order ID was cancelled".to_owned();
            self.violation(Rule::Outcome, Some(*digest), detail);
        }
    }

    /// Whether a response reports an order that a marker or tombstone closed.
    pub(super) fn is_tombstone_ack(&self, digest: &[u8; 16], ack: &Ack, outcome: State) -> bool {
        ack.is_ok()
            && outcome == State::Closed
            && ack.transaction == 0
            && (self.tombstones.contains_key(digest)
                || self.markers.get(digest).is_some_and(Option::is_none))
    }
}
