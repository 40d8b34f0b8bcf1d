//! The response to a pay whose order ID belongs to a payment with other content.

use super::offers::withhold_ended;
use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::PayFlags;
use crate::output::{Reply, ReplyBody};
use protocol::code::Code;

impl Engine {
    /// The payment must be committed.
    #[cold]
    pub(super) fn conflict(&self, sequence: u64, pay: &PayInput<'_>, now: Now) -> Reply {
        let waiter = pay.origin.waiter;
        let mut reply = Reply::refusal(waiter, Code::IdempotencyConflict, 0);
        reply.body.field_at_fault = self.differing_field(sequence, pay);
        // The checkout acts for payers, who may not see the merchant's other payments.
        if pay.origin.checkout.is_none()
            && self.may_query(self.state.orders[sequence].merchant, now)
        {
            let mut query = Reply { waiter, body: self.order_body(sequence, Code::Ok, false) };
            withhold_ended(std::slice::from_mut(&mut query), now);
            // Its offer would make this caller's payer pay on another request's terms.
            let existing = ReplyBody { offer: None, wallet: None, ..query.body };
            reply.body.rare.get_or_insert_default().existing = Some(existing);
        }
        reply
    }

    /// A field in which a pay differs from its payment. Of the texts, only a fingerprint is kept.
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
