//! A simulated wallet provider, as the engine sees it through an adapter. It does only what its
//! product guarantees (the contract). C16 is a section of docs/internals/state-machine.md.

use protocol::channel::ChannelStatus;
use protocol::code::Method;
use protocol::message::{Offer, OfferKind};

use super::{Charge, Later, ProviderSetup, Request, SimReply};
use crate::config::ChannelConfig;
use crate::input::Operation;

/// A response that says nothing about money.
const UNKNOWN: SimReply = SimReply::Status(ChannelStatus::Unavailable);

pub(super) fn handle(setup: ProviderSetup, charge: &mut Charge, request: &mut Request) -> SimReply {
    let contract = setup.channel;
    let (send, id) = (request.send, request.send.request.charge_no);
    let details = send.provider.as_ref().filter(|details| !details.account.is_empty());
    let details = details.unwrap_or_else(|| panic!("C16: a request about {id} names no account"));
    let account = charge.account.get_or_insert_with(|| details.account.clone());
    assert!(*account == details.account, "C16: requests about {id} name two accounts");
    // At some providers, the time is a part of a transaction's identity.
    let own = (send.request.refund_no.unwrap_or(id), details.begun_ms);
    for (id, begun_ms) in [(id, details.charge_begun_ms), own] {
        let first_ms = *charge.times_ms.entry(id.to_string()).or_insert(begun_ms);
        assert!(
            first_ms == begun_ms || request.may_repeat_id,
            "C16: requests about {id} name two times"
        );
    }
    let reply = match send.operation.operation {
        Operation::Charge if contract.idempotent_pay && charge.state.is_some() => {
            state(contract, charge)
        }
        Operation::Charge if contract.rules.executes_within_us > 0 => {
            assert!(details.payer.is_some(), "C16: the charge {id} names no payer");
            charge_later(setup, charge, request, details.may_be_retry)
        }
        // A wallet rejects an ID that it knows, and does not say what became of its charge.
        Operation::Charge if request.may_repeat_id && charge.state.is_some() => UNKNOWN,
        Operation::Charge => {
            assert!(details.payer.is_some(), "C16: the charge {id} names no payer");
            start_charge(setup, charge, request)
        }
        Operation::Query | Operation::QueryFollowUp if !contract.queryable => UNKNOWN,
        Operation::Query if is_unconfirmed(contract, charge) => SimReply::Unpaid,
        Operation::Query => state(contract, charge),
        Operation::Reverse if contract.rules.executes_within_us > 0 => {
            let until_ms = details.charge_begun_ms + contract.rules.executes_within_us / 1000;
            let leaders_ms = request.wall_ms + setup.clock_lag_ms;
            assert!(leaders_ms >= until_ms, "C28: the delayed charge {id} is closed early");
            if !request.fails("fail a reversal or close", 15) && charge.waits_for_payer() {
                close(charge);
            }
            UNKNOWN
        }
        Operation::Reverse => reverse(contract, charge, request),
        Operation::FollowUp => {
            refund(charge, request, details.may_be_retry && contract.rules.rejected_repeat_counts)
        }
        Operation::QueryFollowUp => SimReply::Status(charge.refund_status(request)),
    };
    if setup.defers_outcomes { deferred(contract, send.operation.operation, reply) } else { reply }
}

/// Hides the outcome, for providers that only acknowledge requests.
fn deferred(contract: &ChannelConfig, operation: Operation, reply: SimReply) -> SimReply {
    use ChannelStatus::{Pending, Success};
    match (operation, &reply) {
        (Operation::Charge, SimReply::Status(Success | Pending)) => UNKNOWN,
        (Operation::Query, SimReply::Status(Pending)) if !contract.rules.offers => UNKNOWN,
        (Operation::FollowUp, SimReply::Status(Success)) => SimReply::Status(Pending),
        _ => reply,
    }
}

/// Handles a copy of a delayed charge. The provider may reject any copy, whatever became of the
/// others, and an error may hide an acceptance.
fn charge_later(
    setup: ProviderSetup,
    charge: &mut Charge,
    request: &mut Request,
    again: bool,
) -> SimReply {
    let fails = request.fails("fail a delayed charge", 25);
    let reply = match charge.is_delayed {
        _ if fails && request.does("fail before accepting", 50) => SimReply::Error,
        true if charge.waits_for_payer() && request.does("reject a repeat", 40) => {
            SimReply::Status(ChannelStatus::Declined)
        }
        true if charge.waits_for_payer() => SimReply::Status(ChannelStatus::Pending),
        true if charge.state.is_some() => UNKNOWN,
        _ => start_charge(setup, charge, request),
    };
    match reply {
        _ if fails => SimReply::Error,
        SimReply::Status(ChannelStatus::Declined) if again => SimReply::RejectedAgain,
        reply => reply,
    }
}

fn start_charge(setup: ProviderSetup, charge: &mut Charge, request: &mut Request) -> SimReply {
    let contract = setup.channel;
    let is_delayed = contract.rules.executes_within_us > 0;
    // A rejected request leaves no trace.
    if charge.is_blocked(contract.fence_on_cancel)
        || request.has_expired() && !is_delayed
        || request.does("reject a charge", 10)
    {
        return SimReply::Status(ChannelStatus::Declined);
    }
    charge.began_ms = request.wall_ms;
    if is_delayed {
        return accept_delayed(charge, request);
    }
    if !contract.rules.offers {
        charge.try_charge(request);
        if setup.defers_outcomes && charge.charged > 0 {
            request.later = Some(Later::Callback);
        }
        return state(contract, charge);
    }
    charge.amount = request.minor();
    // Alipay creates a mini program's trade at once, and lists it in its payer's bills.
    let names_payer = request.send.provider.as_ref().is_some_and(|it| it.method == Method::Wallet);
    if contract.reversible || names_payer && request.does("create the trade", 30) {
        charge.state = Some(ChannelStatus::Pending);
    } else {
        charge.offered = true;
    }
    let request = &request.send.request;
    let text = request.charge_no.to_string();
    SimReply::Offer(Offer { kind: OfferKind::QrCode, until_ms: request.time_expire_ms, text })
}

/// Accepts a charge that executes later. No source says whether queries find it meanwhile, so in
/// half of the seeds they never do.
fn accept_delayed(charge: &mut Charge, request: &mut Request) -> SimReply {
    (charge.amount, charge.offered, charge.is_delayed) = (request.minor(), true, true);
    charge.state = request.does("show a waiting charge", 200).then_some(ChannelStatus::Pending);
    request.later = Some(Later::Execution);
    SimReply::Status(ChannelStatus::Pending)
}

/// While a barcode's payer confirms, the charge stays in doubt, so that it is reversed in time.
fn is_unconfirmed(contract: &ChannelConfig, charge: &Charge) -> bool {
    charge.state == Some(ChannelStatus::Pending) && !contract.rules.offers && contract.reversible
}

fn state(contract: &ChannelConfig, charge: &Charge) -> SimReply {
    match charge.state.unwrap_or(ChannelStatus::NotFound) {
        _ if is_unconfirmed(contract, charge) => UNKNOWN,
        ChannelStatus::Declined if contract.rules.final_by_state && !charge.is_delayed => {
            SimReply::NeedsReversal
        }
        status => SimReply::Status(status),
    }
}

/// A reversal may have no effect, and never has one on a paid offer. Where only a query proves a
/// reversal, most responses are inconclusive, and those do not block an unknown ID.
fn reverse(contract: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> SimReply {
    let rules = &contract.rules;
    let too_soon = request.wall_ms < charge.began_ms + rules.reverse_not_before_us / 1000
        && !(rules.offers && request.does("accept an early close", 50));
    let is_paid = rules.offers && charge.charged > 0;
    let reports = !rules.final_by_state || request.does("report a reversal", 25);
    let fails = request.fails("fail a reversal or close", 15);
    let status = match contract.reversible && !is_paid {
        true if too_soon || fails => ChannelStatus::Unavailable,
        true => charge.reverse(contract.fence_on_cancel && reports),
        false if rules.offers && !fails => close(charge),
        false => ChannelStatus::Declined,
    };
    if reports { SimReply::Status(status) } else { UNKNOWN }
}

/// Closes an order whose offer cannot be withdrawn. One that no payer has opened stays payable.
fn close(charge: &mut Charge) -> ChannelStatus {
    match charge.state {
        None => ChannelStatus::NotFound,
        Some(ChannelStatus::Success) => ChannelStatus::Declined,
        Some(_) => *charge.state.insert(ChannelStatus::Reversed),
    }
}

fn refund(charge: &mut Charge, request: &mut Request, again: bool) -> SimReply {
    // Even the repeat of an accepted refund can be postponed.
    if request.fails("postpone a refund", 15) {
        return SimReply::RetryLater(request.does("lack the balance", 33).then_some("top up"));
    }
    let drawn = if request.does("decline a refund", 5) {
        // The refund is rejected every time, and a query does not find it.
        ChannelStatus::NotFound
    } else if request.does("work on a refund", 50) {
        ChannelStatus::Pending
    } else {
        ChannelStatus::Success
    };
    match charge.refunds.entry(request.refund_no()).or_insert((request.minor(), drawn)).1 {
        ChannelStatus::NotFound if again => SimReply::RejectedAgain,
        ChannelStatus::NotFound => SimReply::Status(ChannelStatus::Declined),
        ChannelStatus::Pending => {
            request.later = Some(Later::Refund(request.refund_no()));
            if request.does("need a person", 20) {
                SimReply::Stuck
            } else {
                SimReply::Status(ChannelStatus::Pending)
            }
        }
        status => SimReply::Status(status),
    }
}
