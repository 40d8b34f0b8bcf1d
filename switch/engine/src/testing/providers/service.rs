//! A payment service, as the engine hears it through an adapter. It follows the product's contract,
//! and does nothing for the switch that the contract does not promise.

use protocol::channel::ChannelStatus;
use protocol::code::Method;
use protocol::message::{Offer, OfferKind};

use super::{Charge, Later, Request, Said, Terms};
use crate::config::ChannelConfig;
use crate::input::Operation;

/// An answer that says nothing about money.
const NOTHING: Said = Said::Status(ChannelStatus::Unavailable);

/// The service acts on a request.
pub(super) fn act(terms: Terms, charge: &mut Charge, request: &mut Request) -> Said {
    let contract = terms.channel;
    let (send, number) = (request.send, request.send.request.charge_no);
    let named = send.service.as_ref().filter(|named| !named.account.is_empty());
    let named = named.unwrap_or_else(|| panic!("C16: a request about {number} names no account"));
    let account = charge.account.get_or_insert_with(|| named.account.clone());
    assert!(*account == named.account, "C16: requests about {number} name two accounts");
    // At some services the time is a part of the name.
    let own = (send.request.refund_no.unwrap_or(number), named.begun_ms);
    for (number, begun_ms) in [(number, named.charge_begun_ms), own] {
        let first_ms = *charge.times_ms.entry(number.to_string()).or_insert(begun_ms);
        assert!(
            first_ms == begun_ms || request.may_repeat_id,
            "C16: requests about {number} name two times"
        );
    }
    let said = match send.operation.operation {
        Operation::Charge if contract.idempotent_pay && charge.state.is_some() => {
            state(contract, charge)
        }
        // A wallet rejects an ID that it knows, and does not say what became of its charge.
        Operation::Charge if request.may_repeat_id && charge.state.is_some() => NOTHING,
        Operation::Charge => {
            assert!(named.payer.is_some(), "C16: the charge {number} names no payer");
            take(terms, charge, request)
        }
        Operation::Query | Operation::QueryRefund if !contract.queryable => NOTHING,
        Operation::Query => state(contract, charge),
        Operation::Reverse => reverse(contract, charge, request),
        Operation::Refund => {
            refund(charge, request, named.again && contract.rules.refused_repeat_counts)
        }
        Operation::QueryRefund => Said::Status(charge.refund_status(request)),
    };
    if terms.defers_outcomes { deferred(contract, send.operation.operation, said) } else { said }
}

/// What is heard of an answer where requests are only accepted.
fn deferred(contract: &ChannelConfig, asked: Operation, said: Said) -> Said {
    use ChannelStatus::{Pending, Success};
    match (asked, &said) {
        (Operation::Charge, Said::Status(Success | Pending)) => NOTHING,
        (Operation::Query, Said::Status(Pending)) if !contract.rules.offers => NOTHING,
        (Operation::Refund, Said::Status(Success)) => Said::Status(Pending),
        _ => said,
    }
}

fn take(terms: Terms, charge: &mut Charge, request: &mut Request) -> Said {
    let contract = terms.channel;
    // A refused request leaves no trace.
    if charge.is_shut(contract.fence_on_cancel)
        || request.has_expired()
        || request.does("reject a charge", 10)
    {
        return Said::Status(ChannelStatus::Declined);
    }
    charge.began_ms = request.wall_ms;
    if !contract.rules.offers {
        charge.take(request);
        if terms.defers_outcomes && charge.charged > 0 {
            request.later = Some(Later::Notice);
        }
        return state(contract, charge);
    }
    charge.amount = request.minor();
    // Alipay creates a mini program's trade at once, and lists it in its payer's bills.
    let names_payer = request.send.service.as_ref().is_some_and(|it| it.method == Method::Wallet);
    if contract.reversible || names_payer && request.does("create the trade", 30) {
        charge.state = Some(ChannelStatus::Pending);
    } else {
        charge.offered = true;
    }
    let request = &request.send.request;
    let text = request.charge_no.to_string();
    Said::Offer(Offer { kind: OfferKind::QrCode, until_ms: request.time_expire_ms, text })
}

fn state(contract: &ChannelConfig, charge: &Charge) -> Said {
    match charge.state.unwrap_or(ChannelStatus::NotFound) {
        // A payer who still confirms leaves the charge in doubt, so that it is reversed in time.
        ChannelStatus::Pending if !contract.rules.offers && contract.reversible => NOTHING,
        ChannelStatus::Declined if contract.rules.settled_by_state => Said::NeedsReversal,
        status => Said::Status(status),
    }
}

/// A reversal may have no effect, and never has one on an offer that is paid. Where only the state
/// settles it, most answers tell nothing, and then a number that is not known yet is not shut.
fn reverse(contract: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> Said {
    let rules = &contract.rules;
    let too_soon = request.wall_ms < charge.began_ms + rules.reverse_not_before_us / 1000;
    let stands = rules.offers && charge.charged > 0;
    let tells = !rules.settled_by_state || request.does("report a reversal", 25);
    let fails = request.fails("fail a reversal or close", 15);
    let status = match contract.reversible && !stands {
        true if too_soon || fails => ChannelStatus::Unavailable,
        true => charge.reverse(contract.fence_on_cancel && tells),
        false if rules.offers && !fails => close(charge),
        false => ChannelStatus::Declined,
    };
    if tells { Said::Status(status) } else { NOTHING }
}

/// Closes an order whose offer cannot be withdrawn. One that no payer has opened stays payable.
fn close(charge: &mut Charge) -> ChannelStatus {
    match charge.state {
        None => ChannelStatus::NotFound,
        Some(ChannelStatus::Success) => ChannelStatus::Declined,
        Some(_) => *charge.state.insert(ChannelStatus::Reversed),
    }
}

fn refund(charge: &mut Charge, request: &mut Request, again: bool) -> Said {
    // Also a repeat of a refund that was taken.
    if request.fails("postpone a refund", 15) {
        return Said::TurnedAway(request.does("lack the balance", 33).then_some("top up"));
    }
    let drawn = if request.does("decline a refund", 5) {
        // It is rejected every time, and a query does not find it.
        ChannelStatus::NotFound
    } else if request.does("work on a refund", 50) {
        ChannelStatus::Pending
    } else {
        ChannelStatus::Success
    };
    match charge.refunds.entry(request.refund_no()).or_insert((request.minor(), drawn)).1 {
        ChannelStatus::NotFound if again => Said::RefusedAgain,
        ChannelStatus::NotFound => Said::Status(ChannelStatus::Declined),
        ChannelStatus::Pending => {
            request.later = Some(Later::Refund(request.refund_no()));
            if request.does("need a person", 20) {
                Said::Stuck
            } else {
                Said::Status(ChannelStatus::Pending)
            }
        }
        status => Said::Status(status),
    }
}
