//! Numbers that were cancelled before their payment came: shut in the log, and told
//! to gateways as closed without a payment.
//!
//! Pure. Tested with the books.

use super::Auditor;
use crate::log::{Fact, Line};
use crate::rule::Rule;
use crate::table::State;
use loadgen_load::acks::Ack;
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashMap;

/// Digest of the number, when its newest cancel was signed (0: one was not), and until
/// when it is shut, both Unix milliseconds.
pub(crate) type Shut = HashMap<[u8; 16], (u64, u64)>;

impl Auditor {
    /// The log shuts a number, or keeps it shut for longer.
    pub(crate) fn shut(&mut self, line: &Line<'_>) {
        let Fact::Shut { mch_id, out_trade_no, signed_ms, until_ms } = line.fact else { return };
        let ids = (MchId::parse(mch_id.as_bytes()), OutTradeNo::parse(out_trade_no.as_bytes()));
        let (Ok(mch_id), Ok(out_trade_no)) = ids else { return };
        let digest = order_digest(&mch_id, &out_trade_no);
        if self.table.find(&digest).is_some() {
            let detail = format!(
                "{mch_id} {out_trade_no} was closed as unused, but its payment already existed"
            );
            self.violation(Rule::Outcome, Some(digest), detail);
        }
        let shut = self.shut.entry(digest).or_insert((signed_ms, until_ms));
        let unsigned = shut.0 == 0 || signed_ms == 0;
        *shut = (if unsigned { 0 } else { shut.0.max(signed_ms) }, shut.1.max(until_ms));
    }

    /// Checks that a payment does not begin under a shut number, unless it was signed after the
    /// cancel. That can be known only if both were signed.
    pub(super) fn judge_shut(&mut self, digest: &[u8; 16], at_ms: u64, behind_cancel: bool) {
        let Some((signed_ms, until_ms)) = self.shut.get(digest).copied() else { return };
        if at_ms < until_ms && (signed_ms == 0 || !behind_cancel) {
            let detail = "a payment was accepted after its order ID was cancelled".to_owned();
            self.violation(Rule::Outcome, Some(*digest), detail);
        }
    }

    /// Whether an answer tells of a number that is shut.
    pub(super) fn is_of_shut(&self, digest: &[u8; 16], ack: &Ack, outcome: State) -> bool {
        ack.is_ok()
            && outcome == State::Closed
            && ack.transaction == 0
            && self.shut.contains_key(digest)
    }
}
