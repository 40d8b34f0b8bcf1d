//! Tells a retry from a pay request that reuses an order ID, and responds to the latter.

use super::offers::hide_expired_offers;
use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::{Order, PayFlags};
use crate::output::{Reply, ReplyBody};
use crate::payer::{PayerDetails, notify_of};
use protocol::code::Code;
use protocol::message::{Auth, Pay};

impl Engine {
    /// Whether a pay request repeats the one that began this payment.
    ///
    /// Callers often compute `time_expire` anew for each request, so it may differ until the
    /// payment's own has passed. Later, the request is more likely a new sale under an old order
    /// ID, which must not get the old outcome. The checkout's servers race for one order ID, and
    /// the loser must get a conflict.
    pub(super) fn is_retry(&self, sequence: u64, pay: &PayInput<'_>, now: Now) -> bool {
        if self.is_adopted(sequence) {
            return self.repeats_adopted(sequence, pay);
        }
        let order = &self.state.orders[sequence];
        order.is_authorisation() == pay.flags.has(PayFlags::AUTHORISE)
            && (order.fingerprint == pay.fingerprint
                || pay.origin.checkout.is_none()
                    && !order.expired(self.without_lag(now).wall_us)
                    && is_equal_but_for_expiry(order, pay))
    }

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
            ("time_expire", is_equal_but_for_expiry(order, pay)),
        ];
        fields.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }
}

/// Whether the request has the payment's fingerprint, once it has the first request's
/// `time_expire`. That was the stored one, or absent.
#[cold]
fn is_equal_but_for_expiry(order: &Order, pay: &PayInput<'_>) -> bool {
    let PayInput { out_trade_no, amount, currency, method, scene, client_ip, content, .. } = *pay;
    let Some(payer) = PayerDetails::read(method, scene, client_ip, content) else { return false };
    let first = |time_expire_ms| Pay {
        mch_id: pay.origin.mch_id,
        out_trade_no,
        amount,
        currency,
        method,
        scene,
        payer_token: payer.payer_token.as_bytes(),
        device_id: payer.device_id.as_bytes(),
        client_ip,
        time_expire_ms,
        notify: notify_of(content).as_bytes(),
        wait_ms: 0,
        tags: payer.tags,
        auth: Auth::NONE,
        second: Auth::NONE,
    };
    [order.time_expire_ms, 0].into_iter().any(|it| first(it).fingerprint() == order.fingerprint)
}
