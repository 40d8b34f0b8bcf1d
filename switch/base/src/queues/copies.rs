//! Decides whether the response to one copy of a request is true of all its copies.
//!
//! A forwarding site sends a copy to each leader in turn. A rejection assures the caller that no
//! money moved, so it is passed on only if no other copy has executed or still can. Otherwise the
//! site retries, and finally reports an unknown outcome. The simulation uses these rules too.

use protocol::code::{Code, OrderState, RefundState};
use protocol::message::kind;

use crate::engine::output::{Fields, ReplyBody};

/// The copies of one request. At most one awaits its response.
#[derive(Clone, Copy, Default)]
pub struct Copies {
    sent: u32,
    /// The leader's term when the newest copy was sent.
    term: u64,
    /// The last term in which an abandoned copy can execute.
    live_until: Option<u64>,
}

impl Copies {
    /// Records a copy for the leader of `term`. It must carry that term, which *fences* it: no later
    /// leader executes it.
    pub fn send(&mut self, term: u64) {
        self.sent = self.sent.saturating_add(1);
        self.term = term;
    }

    /// Stops waiting for the newest copy, which may still be in transit.
    pub fn abandon(&mut self) {
        self.live_until = self.live_until.max(Some(self.term));
    }

    /// Whether no copy was ever sent.
    pub fn is_empty(&self) -> bool {
        self.sent == 0
    }

    /// Whether the response to the newest copy ends a request of this kind.
    pub fn is_final(&self, kind: u8, response: &ReplyBody) -> bool {
        match response.code() {
            Code::NotLeader | Code::NoLeader => false,
            _ if self.sent <= 1 || kind::is_query(kind) => true,
            Code::Ok => true,
            // These rest on facts that never change, so every copy gets the same response.
            Code::IdempotencyConflict
            | Code::OrderPaid
            | Code::HasRefund
            | Code::CurrencyMismatch => true,
            // A leader has applied all earlier terms, so it knows what their copies have done.
            _ => !may_precede_lookup(response) && self.live_until < Some(self.term),
        }
    }
}

/// Whether the leader may have rejected the request without looking for an earlier copy's record.
fn may_precede_lookup(response: &ReplyBody) -> bool {
    let (code, has_no_state) = match &response.fields {
        Fields::Order(fields) => (fields.code, fields.state == OrderState::None),
        Fields::Refund(fields) => (fields.code, fields.state == RefundState::None),
    };
    has_no_state && (matches!(code.wire(), 400..=599) || code == Code::Internal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::input::Waiter;
    use crate::engine::output::Reply;

    fn concludes(copies: Copies, kind: u8, code: Code, state: OrderState) -> bool {
        let mut body = Reply::rejection(Waiter { kind, ..Waiter::default() }, code, 0).body;
        if let Fields::Order(fields) = &mut body.fields {
            fields.state = state;
        }
        copies.is_final(kind, &body)
    }

    #[test]
    fn what_an_earlier_leader_may_have_done_is_not_denied() {
        let (mut one, nothing) = (Copies::default(), OrderState::None);
        one.send(1);
        let mut two = one;
        two.send(2);
        for &code in Code::ALL {
            let leads = !matches!(code, Code::NotLeader | Code::NoLeader);
            let transient = matches!(code.wire(), 400..=599) || code == Code::Internal;
            for kind in [kind::PAY, kind::REFUND, kind::CLOSE, kind::REVERSE] {
                assert_eq!(concludes(one, kind, code, nothing), leads, "{code:?}");
                assert_eq!(concludes(two, kind, code, nothing), leads && !transient, "{code:?}");
            }
            assert_eq!(concludes(two, kind::QUERY, code, nothing), leads, "{code:?}");
            assert_eq!(concludes(two, kind::PAY, code, OrderState::Processing), leads, "{code:?}");
        }
    }

    #[test]
    fn a_rejection_is_final_only_once_abandoned_copies_are_fenced() {
        for (next_term, is_final) in [(6, true), (5, false)] {
            let mut copies = Copies::default();
            copies.send(5);
            copies.abandon();
            copies.send(next_term);
            for (kind, code, state) in [
                (kind::PAY, Code::MerchantNotActive, OrderState::None),
                (kind::REFUND, Code::RefundExceedsPaid, OrderState::None),
                (kind::REVERSE, Code::RateLimited, OrderState::Paid),
            ] {
                assert_eq!(concludes(copies, kind, code, state), is_final, "{code:?}");
                assert!(concludes(copies, kind, Code::Ok, state));
            }
            assert!(concludes(copies, kind::PAY, Code::IdempotencyConflict, OrderState::None));
        }
    }
}
