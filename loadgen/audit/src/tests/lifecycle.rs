//! Captures, voids and shares.

use super::*;
use loadgen_simulators::web::{book, entry};
use protocol::channel::ChannelStatus::{Pending, Reversed, Success};

/// Plays the steps, the log's first. Checks that `rule` is broken, or that none is if it is 0.
#[track_caller]
fn check(mode: Mode, steps: &str, rule: u8) {
    let mut it = Scenario { mode, ..Scenario::new() };
    it.begin();
    let (whole, half) = (it.amount(), it.amount() / 2);
    for step in steps.split_whitespace() {
        match step {
            "paid" => it.end(1, Ending::Succeeded, false),
            "authorised" => it.record(Fact::Awaiting),
            "capture" => it.begin_refund(101, half, ""),
            "captured" => it.record(Fact::RefundEnd { ordinal: 101, ending: Ending::Succeeded }),
            "declined" => it.record(Fact::RefundEnd { ordinal: 101, ending: Ending::Declined }),
            "void" => it.record(Fact::Cancel(Cancel::Merchant)),
            "voided" => it.end(1, Ending::Reversed, false),
            "refund" => it.begin_refund(9, half + 2, "r"),
            "reversal" => it.begin_refund(100, whole, ""),
            "share" => it.record(share(1, "S1", "A", half)),
            "shared" => it.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded }),
            "failed" => it.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Declined }),
            "finish" => it.record(share(2, "F1", "", whole)),
            "finished" => it.record(Fact::RefundEnd { ordinal: 2, ending: Ending::Succeeded }),
            "CHARGE" => it.charge(1, Success, whole),
            "HOLD" => it.book(kind::AUTHORISE, 1, 0, Pending, whole),
            "TAKE" => it.book(kind::CAPTURE, 1, 0, Success, half),
            "RELEASE" => it.book(kind::REVERSE, 1, 0, Reversed, whole),
            payout => it.payout(payout.split_once('>').unwrap(), half),
        }
    }
    let broken = it.broken();
    assert!(
        if rule == 0 { broken.is_empty() } else { broken.contains(&rule) },
        "{steps}: {broken:?}"
    );
}

fn share<'a>(ordinal: u8, id: &'a str, receiver: &'a str, amount: i64) -> Fact<'a> {
    Fact::Share { ordinal, amount, out_share_no: id, share_no: id, receiver }
}

impl Scenario {
    fn payout(&mut self, (id, receiver): (&str, &str), amount: i64) {
        let share = book::Share {
            id: id.to_owned(),
            receiver: (!receiver.is_empty()).then(|| receiver.to_owned()),
            amount,
            created_ms: AT_US / 1_000,
            end: (0, entry::State::Success),
        };
        let charge = OutboundId::new(self.digest(), b'P', 1);
        self.auditor.check_share_entry(charge, &share);
    }
}

#[test]
fn an_authorisation_is_captured_once_or_voided_and_only_its_capture_is_refunded() {
    for (steps, rule) in [
        ("authorised capture captured HOLD TAKE", 0),
        ("authorised void voided HOLD RELEASE", 0),
        ("authorised capture declined voided HOLD RELEASE", 0),
        ("authorised capture captured capture HOLD TAKE", 28),
        ("authorised capture captured HOLD TAKE TAKE", 28),
        ("authorised capture declined voided HOLD TAKE RELEASE", 28),
        ("capture captured HOLD TAKE", 28),
        ("authorised CHARGE", 28),
        ("paid HOLD", 28),
        ("authorised capture void HOLD", 29),
        ("authorised void capture HOLD", 29),
        ("authorised capture captured HOLD TAKE RELEASE", 29),
        ("authorised refund HOLD", 8),
        ("authorised capture captured refund HOLD TAKE", 8),
        ("authorised capture captured HOLD", 3),
        ("authorised void voided HOLD", 20),
    ] {
        check(Mode::Authorise, steps, rule);
    }
}

#[test]
fn a_share_is_paid_once_to_its_receiver_out_of_a_frozen_payment() {
    for (steps, rule) in [
        ("paid share shared finish finished CHARGE S1>A F1>", 0),
        ("paid share failed CHARGE", 0),
        ("paid share shared CHARGE S1>A S1>A", 30),
        ("paid share shared CHARGE S1>A S2>A", 30),
        ("paid share shared CHARGE S1>B", 30),
        ("paid share shared CHARGE", 30),
        ("paid share failed CHARGE S1>A", 30),
        ("paid share shared share CHARGE S1>A", 30),
        ("paid finish finished CHARGE", 30),
        ("paid share CHARGE", 17),
        ("paid share shared failed CHARGE", 11),
        ("share", 31),
        ("paid refund share CHARGE", 31),
        ("paid share finish CHARGE", 31),
        ("paid finish share CHARGE", 31),
        ("paid share reversal CHARGE", 31),
    ] {
        check(Mode::Freeze, steps, rule);
    }
    check(Mode::Charge, "paid share shared CHARGE S1>A", 31);
}
