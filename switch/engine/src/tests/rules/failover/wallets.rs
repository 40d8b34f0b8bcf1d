//! Crashes the leader at each step of a barcode payment or a QR code order, and of its refund
//! (docs/internals/state-machine.md, C16).

use super::adapters::{provider, world_with};
use super::offers::{orders, qr_code};
use super::*;
use crate::Input;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

/// How far one request to the provider has got when the leader crashes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CrashPoint {
    Unsent,
    InFlight,
    /// The response has arrived, but its record is not committed.
    Unrecorded,
    Recorded,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Charge {
    #[default]
    Unknown,
    Pending,
    Paid,
    Reversed,
}

/// A mock provider that holds the state of one payment.
#[derive(Default)]
struct MockWallet {
    /// Whether the payment is a QR code order, and not a barcode payment.
    is_order: bool,
    charge: Charge,
    refunded: i64,
}

impl MockWallet {
    fn respond(&mut self, send: &Send) -> Evidence {
        let (charge_no, amount) = (send.request.charge_no, send.request.amount.minor());
        let status = match (send.operation.operation, self.charge) {
            (Operation::Charge, known) => {
                assert!(known == Charge::Unknown, "a charge is sent once");
                self.charge = Charge::Pending;
                if self.is_order {
                    return Evidence::Offered { charge_no, offer: qr_code("code") };
                }
                ChannelStatus::Unavailable
            }
            (Operation::Reverse, known) => {
                if known == Charge::Pending || known == Charge::Paid && !self.is_order {
                    self.charge = Charge::Reversed;
                }
                ChannelStatus::Unavailable
            }
            (Operation::FollowUp, _) => {
                self.refunded = amount;
                ChannelStatus::Pending
            }
            (Operation::QueryFollowUp, _) if self.refunded > 0 => ChannelStatus::Success,
            (Operation::QueryFollowUp, _) | (_, Charge::Unknown) => ChannelStatus::NotFound,
            (_, Charge::Pending) if self.is_order => ChannelStatus::Pending,
            (_, Charge::Pending) => ChannelStatus::Unavailable,
            (_, Charge::Paid) => ChannelStatus::Success,
            (_, Charge::Reversed) => ChannelStatus::Reversed,
        };
        let amount = if status == ChannelStatus::Success { amount } else { 0 };
        let (currency, channel_ref) = (cny(), short("ref"));
        Evidence::Response {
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

/// Runs a payment to its end. Returns whether it reached the request at which the leader crashes.
fn run_payment(
    is_order: bool,
    pays_after_s: u64,
    crash_step: u32,
    crash_point: CrashPoint,
) -> bool {
    let mut world = world_with(vec![if is_order { orders(1) } else { provider(1) }]);
    let (mut mock, mut step) = (MockWallet { is_order, ..MockWallet::default() }, 0);
    let case =
        format!("order: {is_order}, pays after {pays_after_s} s, ({crash_step}, {crash_point:?})");
    world.pay("a", 100);
    world.run_until_idle();
    for second in 0..7_200 {
        while !world.out.sends.is_empty() {
            let send = world.out.sends.remove(0);
            let point = (step == crash_step).then_some(crash_point);
            step += 1;
            let evidence = (point != Some(CrashPoint::Unsent)).then(|| mock.respond(&send));
            if let Some(evidence) = evidence.filter(|_| point != Some(CrashPoint::InFlight)) {
                world.feed(Input::Evidence { operation: send.operation, evidence });
            }
            if matches!(point, None | Some(CrashPoint::Recorded)) {
                world.run_until_idle();
            }
            if point.is_some() {
                world.crash_at(world.log.len());
            }
        }
        let view = world.view("a");
        let can_pay = !is_order || view.state == OrderState::WaitPayer;
        if second >= pays_after_s && can_pay && mock.charge == Charge::Pending {
            mock.charge = Charge::Paid;
        }
        if view.state == OrderState::Paid && view.follow_ups.is_empty() {
            world.refund("a", "r", 40);
            world.run_until_idle();
        } else if view.state.is_final() && view.reserved == 0 {
            let is_paid = view.state == OrderState::Paid;
            assert_eq!(mock.charge == Charge::Paid, is_paid, "{case}");
            assert_eq!([mock.refunded, view.refunded], [40 * i64::from(is_paid); 2], "{case}");
            let was_offered = crash_step > 0 || crash_point == CrashPoint::Recorded;
            assert!(is_paid || pays_after_s > 40 || !was_offered, "paid in time: {case}");
            world.assert_follower_agrees();
            return step > crash_step;
        }
        world.advance(SECOND);
    }
    panic!("it does not end: {case}");
}

#[test]
fn after_any_crash_the_payer_is_charged_once_and_only_if_paid() {
    let points =
        [CrashPoint::Unsent, CrashPoint::InFlight, CrashPoint::Unrecorded, CrashPoint::Recorded];
    for is_order in [false, true] {
        for pays_after_s in [0, 30, u64::MAX] {
            for point in points {
                let steps =
                    (0..).take_while(|step| run_payment(is_order, pays_after_s, *step, point));
                assert!(steps.count() >= 4, "charge, query, and the money's way back");
            }
        }
    }
}
