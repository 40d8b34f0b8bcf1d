//! A provider that authorises, captures and voids. It asserts invariants 28 and 29 on what arrives,
//! although a real one would only decline.

use protocol::channel::ChannelStatus::{self, Declined, NotFound, Pending, Success};
use protocol::channel::kind;

use super::{Charge, Request, Said};
use crate::config::ChannelConfig;

/// What a ledger entry keeps of an authorisation. Its charge is `Pending` until the capture.
#[derive(Clone, Debug, Default)]
pub(super) struct Authorisation {
    expires_ms: u64,
    /// Amount and trace number of the first capture that arrived.
    requested: Option<(i64, Option<u32>)>,
    /// The capture's result, once that cannot change.
    pub(super) capture: Option<ChannelStatus>,
    has_void: bool,
}

/// The provider acts on a request; `None` if it is about a refund.
pub(super) fn act(
    channel: &ChannelConfig,
    charge: &mut Charge,
    request: &mut Request,
) -> Option<Said> {
    let (asked, number) = (request.send.request.kind, request.send.request.charge_no);
    let is_query = matches!(asked, kind::QUERY | kind::QUERY_CAPTURE);
    assert!(channel.queryable || !is_query, "C19: {number} is queried");
    Some(match asked {
        kind::AUTHORISE => authorise(channel, charge, request),
        kind::QUERY => state(charge),
        kind::CAPTURE => Said::Status(capture(channel, charge, request)),
        kind::QUERY_CAPTURE => Said::Status(charge.authorisation.capture.unwrap_or(NotFound)),
        kind::REVERSE => {
            assert!(charge.charged == 0, "29: {number} is voided after its capture");
            charge.authorisation.has_void = true;
            let status = charge.reverse(channel.fence_on_cancel);
            let is_unknown_to_host = channel.cards().is_some() && charge.amount == 0;
            Said::Status(if is_unknown_to_host { NotFound } else { status })
        }
        kind::REFUND | kind::QUERY_REFUND => {
            assert!(charge.charged > 0, "8: {number} is refunded without a capture");
            return None;
        }
        _ => panic!("C20: the authorisation {number} is sent as {asked:#x}"),
    })
}

fn authorise(channel: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> Said {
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
        true => Said::Partial(charge.amount),
        false => state(charge),
    }
}

fn state(charge: &Charge) -> Said {
    match charge.state.unwrap_or(NotFound) {
        Pending => Said::Authorised(charge.amount),
        Success => Said::Captured(charge.amount),
        status => Said::Status(status),
    }
}

fn capture(channel: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> ChannelStatus {
    let (number, known) = (request.send.request.charge_no, &mut charge.authorisation);
    let card = request.send.service.as_ref().and_then(|service| service.card.as_ref());
    let this = (request.minor(), card.map(|card| card.trace));
    assert!(*known.requested.get_or_insert(this) == this, "28: {number} is captured twice");
    let is_declined = known.capture == Some(Declined);
    assert!(!known.has_void || is_declined, "29: {number} is captured after its void");
    let (is_host, declines) = (channel.cards().is_some(), request.does("decline a capture", 15));
    // A host's decline leaves no trace, and may also meet the retry of what is booked.
    if is_host && declines {
        return Declined;
    }
    if let Some(result) = known.capture {
        return result;
    }
    let is_reserved = charge.state == Some(Pending) && request.minor() <= charge.amount;
    assert!(is_reserved, "28: {number} captures what is not reserved");
    if declines || !is_host && request.wall_ms >= known.expires_ms {
        return *known.capture.insert(Declined);
    }
    (charge.state, charge.amount, charge.charged) = (Some(Success), request.minor(), 1);
    *known.capture.insert(Success)
}
