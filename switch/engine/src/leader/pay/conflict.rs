//! Responds to a pay request whose order ID belongs to a payment with different content.

use super::offers::hide_expired_offers;
use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::PayFlags;
use crate::output::{Reply, ReplyBody};
use protocol::code::Code;

impl Engine {
    /// Builds the idempotency conflict with an existing payment, which must be committed.
    #[cold]
    pub(super) fn conflict(&self, sequence: u64, pay: &PayInput<'_>, now: Now) -> Reply {
        let waiter = pay.origin.waiter;
        let mut reply = Reply::rejection(waiter, Code::IdempotencyConflict, 0);
        reply.body.field_at_fault = self.differing_field(sequence, pay);
        // The checkout acts for payers, who may not see the merchant's other payments.
        if pay.origin.checkout.is_none()
            && self.may_query(self.state.orders[sequence].merchant, now)
        {
            let mut query = Reply { waiter, body: self.order_body(sequence, Code::Ok, false) };
            hide_expired_offers(std::slice::from_mut(&mut query), now);
            // The existing offer would make this caller's payer pay on another request's terms.
            let existing = ReplyBody { offer: None, wallet: None, ..query.body };
            reply.body.rare.get_or_insert_default().existing = Some(existing);
        }
        reply
    }

    /// Returns a field in which the request differs. Texts are kept only as a hash.
    fn differing_field(&self, sequence: u64, pay: &PayInput<'_>) -> Option<&'static str> {
        let order = &self.state.orders[sequence];
        let fields = [
            ("amount", order.amount != pay.amount.minor()),
            ("currency", order.currency != pay.currency),
            ("capture", order.is_authorisation() != pay.flags.has(PayFlags::AUTHORISE)),
            ("method", order.method != pay.method),
            ("scene", order.scene != pay.scene),
            ("time_expire", order.time_expire_ms != pay.time_expire_ms),
        ];
        fields.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }
}
