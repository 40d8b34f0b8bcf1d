//! Authorisations, captures and voids.

use super::messages::write;
use super::*;
use Operation::{Charge, FollowUp, Reverse};
use protocol::channel::{ChannelStatus, kind};
use std::sync::Arc;
use switch_contract::{Evidence, Send};

const TABLES: &str = include_str!("../../../../cards/authorise.toml");

fn of_authorisation(operation: Operation, kind: u8, again: bool) -> Send {
    let mut send = send(operation, 101, again);
    send.request.kind = kind;
    Arc::make_mut(send.provider.as_mut().unwrap()).card.as_mut().unwrap().authorised = Some(2_000);
    send
}

#[test]
fn each_message_identifies_the_authorisation_and_a_capture_is_not_a_refund() {
    let tables = TABLES.replace("[capture]", "[capture]\n62 = '{authorised}'");
    let acquirer = acquirer(&[ASCII, &tables].concat());
    let shown = |operation, kind, again, numbers: &[u8]| {
        let (mti, fields) =
            write(&acquirer, &of_authorisation(operation, kind, again), CARD).unwrap();
        assert!(mti == 100 || fields[&90].starts_with("01000001011231235958"));
        numbers.iter().fold(mti.to_string(), |all, number| all + "|" + &fields[number])
    };
    assert_eq!(shown(Charge, kind::AUTHORISE, false, &[3, 11]), "100|000000|000101");
    assert_eq!(shown(FollowUp, kind::CAPTURE, false, &[3, 11, 38]), "220|000000|000102|A1B2C3");
    assert_eq!(shown(FollowUp, kind::CAPTURE, true, &[4, 62]), "221|000000001250|000000002000");
    assert_eq!(shown(Reverse, kind::REVERSE, true, &[11, 39]), "421|000101|17");
    assert_eq!(shown(FollowUp, kind::REFUND, false, &[3]), "220|200000");
}

#[test]
fn no_operation_is_sent_as_a_different_message() {
    for (operation, kind) in
        [(Charge, kind::AUTHORISE), (FollowUp, kind::CAPTURE), (Reverse, kind::REVERSE)]
    {
        let written = write(&acquirer(ASCII), &of_authorisation(operation, kind, false), CARD);
        assert_eq!(written, Err(EncodeError::NoLayout));
    }
    for (operation, kind) in [(Charge, kind::CHARGE), (FollowUp, kind::SHARE)] {
        assert!(Call::of(&of_authorisation(operation, kind, false)).is_none());
    }
}

#[test]
fn only_an_approved_capture_is_a_success() {
    let acquirer = acquirer(&[ASCII, TABLES].concat());
    let outcome = |operation, kind, again, code| {
        let send = of_authorisation(operation, kind, again);
        let (mti, fields) = write(&acquirer, &send, CARD).unwrap();
        let response = frame(&acquirer, mti + 10, &fields, &[(39, code)]);
        let message = acquirer.profile.split(&response).unwrap().unwrap().message;
        acquirer.evidence(&send, &acquirer.profile.decode(message).unwrap()).unwrap()
    };
    let approval = outcome(Charge, kind::AUTHORISE, false, "00");
    assert!(matches!(approval, Evidence::Authorised { amount: 1_250, .. }));
    let booked = outcome(FollowUp, kind::CAPTURE, false, "00");
    assert!(matches!(booked, Evidence::Response { status: ChannelStatus::Success, .. }));
    assert!(matches!(outcome(FollowUp, kind::CAPTURE, true, "94"), Evidence::Duplicate));
    let void = outcome(Reverse, kind::REVERSE, false, "00");
    assert!(matches!(void, Evidence::Response { status: ChannelStatus::NotFound, .. }));
}

#[test]
fn a_profile_that_would_move_the_wrong_money_is_rejected() {
    for (keys, tables, named) in [
        ("", TABLES.replace("000000", "200000"), "begins with 00"),
        ("", TABLES.replace("{original}", "").replace("{approval}", ""), "identifies"),
        ("", TABLES.split("[void]").next().unwrap().to_owned(), "define all of"),
        ("types.purchase = '0100'\n", TABLES.to_owned(), "would charge the card"),
        ("match_fields = [11]\n", TABLES.to_owned(), "7, 12 or 37"),
    ] {
        let error = load(&[keys, ASCII, &tables].concat(), CardRefunds::Advice).err().expect(named);
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn every_example_profile_accepts_the_tables_of_its_edition() {
    for profile in [ASCII, BCD, EBCDIC, POSTILION, BASE24] {
        assert_eq!(acquirer(&[profile, TABLES].concat()).mistakes, []);
    }
    let tables = include_str!("../../../../cards/authorise1993.toml");
    let acquirer = acquirer(&[ISO1993, tables].concat());
    assert_eq!(acquirer.mistakes, []);
    for (operation, kind, expected) in [
        (Charge, kind::AUTHORISE, (1100, "100")),
        (FollowUp, kind::CAPTURE, (1220, "202")),
        (Reverse, kind::REVERSE, (1420, "400")),
    ] {
        let (mti, fields) =
            write(&acquirer, &of_authorisation(operation, kind, false), CARD).unwrap();
        assert_eq!((mti, &*fields[&24]), expected);
        assert!(mti == 1100 || fields[&56].starts_with("1100000101"));
    }
}

#[test]
fn only_a_message_that_can_follow_an_approval_quotes_it() {
    use crate::iso8583::template::Value::{Approval, Reference};
    let acquirer = acquirer(&[ASCII, TABLES].concat());
    for (send, quotes) in [
        (send(Charge, 101, false), false),
        (send(Reverse, 101, false), false),
        (send(FollowUp, 101, false), true),
        (of_authorisation(Charge, kind::AUTHORISE, false), false),
        (of_authorisation(Reverse, kind::REVERSE, false), true),
        (of_authorisation(FollowUp, kind::CAPTURE, false), true),
    ] {
        let call = Call::of(&send).unwrap();
        let quoted = [Approval, Reference].map(|it| acquirer.call_value(&call, it).is_some());
        assert_eq!(quoted, [quotes; 2]);
    }
}
