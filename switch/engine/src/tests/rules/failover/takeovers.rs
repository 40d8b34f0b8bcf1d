//! The leader dies at each step of a code payment or an order, and of its refund
//! (docs/internals/state-machine.md, C16).

use super::offers::{orders, qr_code};
use super::services::{service, world_with};
use super::*;
use crate::Input;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

/// When the leader dies, around one request to the service.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    Unsent,
    Unanswered,
    Unrecorded,
    Recorded,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Charge {
    #[default]
    Unknown,
    Waits,
    Paid,
    Undone,
}

/// The service's ledger entry for the payment.
#[derive(Default)]
struct Book {
    is_order: bool,
    charge: Charge,
    refunded: i64,
}

impl Book {
    fn hear(&mut self, send: &Send) -> Evidence {
        let (charge_no, amount) = (send.request.charge_no, send.request.amount.minor());
        let status = match (send.operation.operation, self.charge) {
            (Operation::Charge, known) => {
                assert!(known == Charge::Unknown, "a charge is sent once");
                self.charge = Charge::Waits;
                if self.is_order {
                    return Evidence::Offered { charge_no, offer: qr_code("code") };
                }
                ChannelStatus::Unavailable
            }
            (Operation::Reverse, known) => {
                if known == Charge::Waits || known == Charge::Paid && !self.is_order {
                    self.charge = Charge::Undone;
                }
                ChannelStatus::Unavailable
            }
            (Operation::Refund, _) => {
                self.refunded = amount;
                ChannelStatus::Pending
            }
            (Operation::QueryRefund, _) if self.refunded > 0 => ChannelStatus::Success,
            (Operation::QueryRefund, _) | (_, Charge::Unknown) => ChannelStatus::NotFound,
            (_, Charge::Waits) if self.is_order => ChannelStatus::Pending,
            (_, Charge::Waits) => ChannelStatus::Unavailable,
            (_, Charge::Paid) => ChannelStatus::Success,
            (_, Charge::Undone) => ChannelStatus::Reversed,
        };
        let amount = if status == ChannelStatus::Success { amount } else { 0 };
        let (currency, channel_ref) = (cny(), short("ref"));
        Evidence::Answered {
            status,
            detail: 0,
            charge_no,
            amount,
            currency,
            channel_ref,
            discount: None,
        }
    }
}

/// Plays a payment to its end. Returns whether it had so many requests that the leader died.
fn play(is_order: bool, pays_after_s: u64, death: (u32, Moment)) -> bool {
    let mut world = world_with(vec![if is_order { orders(1) } else { service(1) }]);
    let (mut book, mut step) = (Book { is_order, ..Book::default() }, 0);
    let case = format!("order: {is_order}, pays after {pays_after_s} s, {death:?}");
    world.pay("a", 100);
    world.settle();
    for second in 0..7_200 {
        while !world.out.sends.is_empty() {
            let send = world.out.sends.remove(0);
            let moment = Some(death.1).filter(|_| step == death.0);
            step += 1;
            let evidence = (moment != Some(Moment::Unsent)).then(|| book.hear(&send));
            if let Some(evidence) = evidence.filter(|_| moment != Some(Moment::Unanswered)) {
                world.give(Input::Evidence { operation: send.operation, evidence });
            }
            if matches!(moment, None | Some(Moment::Recorded)) {
                world.settle();
            }
            if moment.is_some() {
                world.crash_at(world.log.len());
            }
        }
        let view = world.view("a");
        let can_pay = !is_order || view.state == OrderState::WaitPayer;
        if second >= pays_after_s && can_pay && book.charge == Charge::Waits {
            book.charge = Charge::Paid;
        }
        if view.state == OrderState::Paid && view.refunds.is_empty() {
            world.refund("a", "r", 40);
            world.settle();
        } else if view.state.is_final() && view.reserved == 0 {
            let is_paid = view.state == OrderState::Paid;
            assert_eq!(book.charge == Charge::Paid, is_paid, "{case}");
            assert_eq!([book.refunded, view.refunded], [40 * i64::from(is_paid); 2], "{case}");
            let was_offered = death.0 > 0 || death.1 == Moment::Recorded;
            assert!(is_paid || pays_after_s > 40 || !was_offered, "paid in time: {case}");
            world.assert_follower_agrees();
            return step > death.0;
        }
        world.pass(SECOND);
    }
    panic!("it does not end: {case}");
}

#[test]
fn whenever_the_leader_dies_the_payer_is_charged_once_and_only_for_what_is_paid() {
    let moments = [Moment::Unsent, Moment::Unanswered, Moment::Unrecorded, Moment::Recorded];
    for is_order in [false, true] {
        for pays_after_s in [0, 30, u64::MAX] {
            for moment in moments {
                let steps = (0..).take_while(|step| play(is_order, pays_after_s, (*step, moment)));
                assert!(steps.count() >= 4, "charge, question, and the money's way back");
            }
        }
    }
}
