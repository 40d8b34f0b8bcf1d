//! An acquirer's host, as the engine hears it through the link. It answers no query, books every
//! request that arrives, and knows transactions only by their trace number and time.

use std::collections::BTreeMap;

use protocol::channel::ChannelStatus;
use protocol::id::ChannelNo;

use super::{Charge, Request, Said, Terms};
use crate::config::CardRefunds;
use crate::input::Operation;
use crate::output::Send;

/// The transactions that have reached the hosts, by channel and trace number: our number and time.
#[derive(Default)]
pub(super) struct Journal(BTreeMap<(u16, u32), (ChannelNo, u64)>);

impl Journal {
    /// Checks that all leaders name a transaction alike, and no two by one number.
    pub(super) fn note(&mut self, send: &Send) {
        let (number, named) = (send.request.charge_no, send.service.as_ref().unwrap());
        let card = named.card.as_ref().unwrap_or_else(|| panic!("C19: {number} has no trace"));
        let own = (card.trace, (send.request.refund_no.unwrap_or(number), named.begun_ms));
        for (trace, transaction) in [own, (card.purchase_trace, (number, named.charge_begun_ms))] {
            let known = *self.0.entry((send.channel, trace)).or_insert(transaction);
            assert_eq!(known, transaction, "C19: trace number {trace} names two transactions");
            let names = self.0.values().filter(|(other, _)| *other == known.0).count();
            assert_eq!(names, 1, "C19: {} has two trace numbers", known.0);
        }
    }
}

/// The host acts on a request. After `memory_ms`, it pays the repeat of a refund again.
pub(super) fn act(
    terms: Terms,
    memory_ms: u64,
    charge: &mut Charge,
    request: &mut Request,
) -> Said {
    let (send, number) = (request.send, request.send.request.charge_no);
    let channel = terms.channel;
    Said::Status(match send.operation.operation {
        Operation::Query | Operation::QueryRefund => panic!("C19: {number} is queried"),
        Operation::Charge => {
            let before = std::mem::replace(&mut charge.began_ms, request.wall_ms);
            assert_eq!(before, 0, "C19: the purchase {number} is sent twice");
            if charge.is_shut(channel.fence_on_cancel) || request.does("decline", 15) {
                return Said::Status(ChannelStatus::Declined);
            }
            let is_partial = terms.approves_parts && request.does("approve a part", 12);
            charge.amount = if is_partial { request.minor() / 2 } else { request.minor() };
            (charge.state, charge.charged) = (Some(ChannelStatus::Success), 1);
            if is_partial {
                return Said::Partial(charge.amount);
            }
            ChannelStatus::Success
        }
        Operation::Reverse if charge.confirmed || request.fails("fail a reversal or close", 10) => {
            ChannelStatus::Unavailable
        }
        Operation::Reverse => match (charge.amount, charge.reverse(channel.fence_on_cancel)) {
            (0, _) => ChannelStatus::NotFound,
            (_, ChannelStatus::Reversed) => ChannelStatus::Reversed,
            _ => ChannelStatus::Unavailable,
        },
        Operation::Refund => {
            let booked = charge
                .refunds
                .get(&request.refund_no())
                .filter(|it| it.1 == ChannelStatus::Success);
            let is_advice = channel.cards().is_some_and(|it| it.refunds == CardRefunds::Advice);
            assert!(is_advice || booked.is_none(), "C19: a refund of {number} is sent twice");
            // A refusal leaves no trace, and may also meet the repeat of what is booked.
            if request.does("decline a refund", 20) {
                return Said::Status(ChannelStatus::Declined);
            }
            let mut id = request.refund_no();
            if request.wall_ms - *charge.times_ms.entry(id.clone()).or_insert(request.wall_ms)
                > memory_ms
            {
                id += " again";
            }
            let paid_out = (request.minor(), ChannelStatus::Success);
            charge.refunds.entry(id).or_insert(paid_out).1
        }
    })
}
