//! A simulated provider that authorises, captures and voids. It asserts that there is at most one
//! capture, and never both a capture and a void, although a real provider would only decline.
//! Messages begin with the number of an invariant or section in docs/internals/state-machine.md.

use protocol::channel::ChannelStatus::{self, Declined, NotFound, Pending, Success};
use protocol::channel::kind;

use super::{Charge, Request, SimReply};
use crate::config::ChannelConfig;

/// The authorisation state of a ledger entry, whose charge is `Pending` until the capture.
#[derive(Clone, Debug, Default)]
pub(super) struct Authorisation {
    expires_ms: u64,
    /// Amount and trace number of the first capture that arrived.
    requested: Option<(i64, Option<u32>)>,
    /// The capture's result, once that cannot change.
    pub(super) capture: Option<ChannelStatus>,
    has_void: bool,
}

/// Handles a request, or returns `None` if it is about a refund.
pub(super) fn handle(
    channel: &ChannelConfig,
    charge: &mut Charge,
    request: &mut Request,
) -> Option<SimReply> {
    let (operation, id) = (request.send.request.kind, request.send.request.charge_no);
    let is_query = matches!(operation, kind::QUERY | kind::QUERY_CAPTURE);
    assert!(channel.queryable || !is_query, "C19: {id} is queried");
    Some(match operation {
        kind::AUTHORISE => authorise(channel, charge, request),
        kind::QUERY => state(charge),
        kind::CAPTURE => SimReply::Status(capture(channel, charge, request)),
        kind::QUERY_CAPTURE => SimReply::Status(charge.authorisation.capture.unwrap_or(NotFound)),
        kind::REVERSE => {
            assert!(charge.charged == 0, "29: {id} is voided after its capture");
            charge.authorisation.has_void = true;
            let status = charge.reverse(channel.fence_on_cancel);
            let is_unknown_to_host = channel.cards().is_some() && charge.amount == 0;
            SimReply::Status(if is_unknown_to_host { NotFound } else { status })
        }
        kind::REFUND | kind::QUERY_REFUND => {
            assert!(charge.charged > 0, "8: {id} is refunded without a capture");
            return None;
        }
        _ => panic!("C20: the authorisation {id} is sent as {operation:#x}"),
    })
}

fn authorise(channel: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> SimReply {
    let sent = &request.send.request;
    let is_retry = std::mem::replace(&mut charge.authorisation.expires_ms, sent.time_expire_ms) > 0;
    assert!(channel.idempotent_pay || !is_retry, "C20: {} is sent twice", sent.charge_no);
    if charge.state.is_none() {
        let declines = request.has_expired() || request.does("decline", 8);
        charge.state = Some(if declines { Declined } else { Pending });
        charge.amount =
            if request.fails("approve a part", 8) { request.minor() / 2 } else { request.minor() };
    }
    let is_partial = charge.state == Some(Pending) && charge.amount < request.minor();
    match channel.cards().is_some() && is_partial && request.random.percent(50) {
        true => SimReply::Partial(charge.amount),
        false => state(charge),
    }
}

fn state(charge: &Charge) -> SimReply {
    match charge.state.unwrap_or(NotFound) {
        Pending => SimReply::Authorised(charge.amount),
        Success => SimReply::Captured(charge.amount),
        status => SimReply::Status(status),
    }
}

fn capture(channel: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> ChannelStatus {
    let (id, known) = (request.send.request.charge_no, &mut charge.authorisation);
    let card = request.send.provider.as_ref().and_then(|provider| provider.card.as_ref());
    let this = (request.minor(), card.map(|card| card.trace));
    assert!(*known.requested.get_or_insert(this) == this, "28: {id} is captured twice");
    let is_declined = known.capture == Some(Declined);
    assert!(!known.has_void || is_declined, "29: {id} is captured after its void");
    let (is_host, declines) = (channel.cards().is_some(), request.does("decline a capture", 15));
    // An acquirer records no decline, and may also decline the retry of a booked capture.
    if is_host && declines {
        return Declined;
    }
    if let Some(result) = known.capture {
        return result;
    }
    let is_reserved = charge.state == Some(Pending) && request.minor() <= charge.amount;
    assert!(is_reserved, "28: {id} captures what is not reserved");
    if declines || !is_host && request.wall_ms >= known.expires_ms {
        return *known.capture.insert(Declined);
    }
    (charge.state, charge.amount, charge.charged) = (Some(Success), request.minor(), 1);
    *known.capture.insert(Success)
}
