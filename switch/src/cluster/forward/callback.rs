//! Forwards a provider's callback to the site that leads the payment's shard.
//!
//! A callback travels among the forwarded requests, with a kind that no gateway sends. It has no
//! response: the caller watches the log for the result.

use protocol::channel::{ChannelReply, kind};
use protocol::message::PayerAmount;

use super::envelope::{Malformed, Request};
use super::{Forwarder, SEALED_MAX};
use crate::engine::Input;
use crate::engine::input::{Discount, Evidence, OperationId};
use crate::engine::record::{read_evidence, write_evidence};
use crate::queues::exchange::Item;

/// The request kind of a callback. Its ticket names the operation.
pub(super) const KIND: u8 = kind::CHARGE | kind::REPLY;
/// The kind of a callback with a refund total.
pub(super) const REFUND_KIND: u8 = kind::REFUND | kind::REPLY;

impl Forwarder {
    /// Passes a provider's callback about a charge to the shard's leader, if there is one.
    pub fn forward_callback(&self, operation: OperationId, evidence: Evidence) {
        let leader = self.cluster_view().leader(operation.shard);
        if leader == self.cluster_view().site() {
            let item = Item::Input(Input::Evidence { operation, evidence });
            return self.ctx.inbox.push(operation.shard, item);
        }
        let Some(to) = self.site(leader) else { return };
        let mut forwards = to.forwards.borrow_mut();
        let Some((kind, body)) = encode(&evidence).filter(|_| forwards.sealed.len() < SEALED_MAX)
        else {
            return;
        };
        let (ticket, body) = (operation.pack(), &body);
        let (auth_hash, wait_ms, gateway, second_signed) = (0, 0, 0, false);
        Request { ticket, term: 0, auth_hash, wait_ms, gateway, kind, second_signed, body }
            .encode(&mut forwards.open);
        forwards.seal_if_full();
        self.packet_started.notify_one();
    }

    /// Handles a callback that another site forwarded.
    pub(super) fn on_callback(&self, request: &Request<'_>) -> Result<(), Malformed> {
        let operation = OperationId::unpack(request.ticket);
        let evidence = decode(request).ok_or(Malformed)?;
        // A callback is not forwarded twice. The provider repeats unacknowledged ones.
        if self.cluster_view().leader(operation.shard) == self.cluster_view().site() {
            self.ctx
                .inbox
                .push(operation.shard, Item::Input(Input::Evidence { operation, evidence }));
        }
        Ok(())
    }
}

fn decode(request: &Request<'_>) -> Option<Evidence> {
    if request.kind == REFUND_KIND {
        return read_evidence(request.body)
            .filter(|it| matches!(it, Evidence::RefundedTotal { .. }));
    }
    let (reply, parts) = ChannelReply::decode_with_parts(KIND, request.body).ok()?;
    let ChannelReply { status, detail, charge_no, amount, currency, channel_ref, .. } = reply;
    let discount = PayerAmount::of(parts).and_then(|paid| Discount::between(amount, paid.0));
    Some(Evidence::Response { status, detail, charge_no, amount, currency, channel_ref, discount })
}

fn encode(evidence: &Evidence) -> Option<(u8, Vec<u8>)> {
    let mut body = Vec::new();
    if matches!(evidence, Evidence::RefundedTotal { .. }) {
        write_evidence(&mut body, evidence);
        return Some((REFUND_KIND, body));
    }
    let Evidence::Response { status, detail, charge_no, amount, currency, channel_ref, discount } =
        *evidence
    else {
        return None;
    };
    let reply =
        ChannelReply { kind: KIND, status, detail, charge_no, amount, currency, channel_ref };
    reply.encode(&mut body);
    if let Some(discount) = discount {
        PayerAmount(discount.payer_amount(amount)).encode(&mut body);
    }
    Some((KIND, body))
}
