//! Tests the messages that we send, and the interpretation of the host's responses.

use super::*;
use Operation::{Charge, FollowUp, Reverse};
use protocol::channel::ChannelStatus::{self, Declined, NotFound, Reversed, Success, Unavailable};
use protocol::code::Reason;
use protocol::code::Scene;
use protocol::id::ShortText;
use protocol::message::RetryAdvice;
use protocol::money::Amount;
use std::sync::Arc;
use switch_contract::Evidence;
use switch_contract::Send;
use switch_contract::code::with_advice;

pub(super) fn write(
    acquirer: &Acquirer,
    send: &Send,
    card: &str,
) -> Result<(u16, Fields), EncodeError> {
    let card = Card::parse(card.as_bytes()).unwrap();
    let frame = acquirer.request(&Call::of(send).unwrap(), Some(&card))?;
    let message =
        acquirer.profile.decode(acquirer.profile.split(&frame).unwrap().unwrap().message).unwrap();
    Ok((message.mti, fields_of(&message)))
}

#[test]
fn a_reversal_and_a_refund_identify_their_purchase_across_the_new_year() {
    let profile = ASCII.replace("38 =", "62 = \"R{reference};{original_rrn};{order}\"\n38 =");
    let acquirer = acquirer(&format!("utc_offset_min = 480\n{profile}"));
    let shown = |operation, numbers: &[u8]| {
        let (mti, fields) = write(&acquirer, &send(operation, 101, false), CARD).unwrap();
        numbers.iter().fold(mti.to_string(), |all, number| all + "|" + &fields[number])
    };
    let (stamp, original) = ([7, 11, 12, 13, 37], "020000010112312359580001234567800000000000");
    assert_eq!(shown(Charge, &stamp), "200|1231235958|000101|075958|0101|836623000101");
    assert_eq!(shown(Reverse, &stamp), "420|1231235958|000101|075958|0101|836623000101");
    assert_eq!(shown(FollowUp, &stamp), "220|0101000001|000102|080001|0101|900100000102");
    assert_eq!(shown(Charge, &[2, 4, 14, 49]), format!("200|{PAN}|000000001250|3012|978"));
    assert_eq!(shown(Charge, &[41, 42, 18]), "200|T1      |SHOP           |5411");
    assert_eq!(shown(Reverse, &[90]), format!("420|{original}"));
    assert_eq!(shown(FollowUp, &[3, 38, 90]), format!("220|200000|A1B2C3|{original}"));
    assert_eq!(shown(FollowUp, &[62]), "220|RREF/7;836623000101;order-1");
}

#[test]
fn the_edition_of_1993_identifies_a_purchase_by_its_local_time() {
    let acquirer = acquirer(&format!("utc_offset_min = 480\n{ISO1993}"));
    let fields = |operation| write(&acquirer, &send(operation, 101, false), CARD).unwrap().1;
    assert_eq!(fields(Charge)[&12], "290101075958");
    assert_eq!(&fields(Reverse)[&56][4..22], "000101290101075958");
}

#[test]
fn only_advices_are_repeated_and_only_their_type_differs() {
    let (advises, requests) = (acquirer(ASCII), load(ASCII, CardRefunds::Request).unwrap());
    let both =
        |of, operation| [false, true].map(|again| write(of, &send(operation, 1, again), CARD));
    for operation in [Reverse, FollowUp] {
        let [(mti, fields), repeat] = both(&advises, operation).map(Result::unwrap);
        assert_eq!((mti + 1, fields), repeat);
    }
    for operation in [Charge, FollowUp] {
        let types = both(&requests, operation).map(|written| written.map(|(mti, _)| mti));
        assert_eq!(types, [Ok(200), Err(EncodeError::NoLayout)]);
    }
}

#[test]
fn scene_and_vault_set_only_the_fields_that_the_profile_gives_them() {
    let (acquirer, mut purchase) = (acquirer(ASCII), send(Charge, 1, false));
    let (_, plain) = write(&acquirer, &purchase, CARD).unwrap();
    Arc::make_mut(purchase.provider.as_mut().unwrap()).scene = Scene::Recurring;
    let card = CARD.replace('}', r#", "fields": {"4": "1", "48": "3DS"}}"#);
    let (_, mut other) = write(&acquirer, &purchase, &card).unwrap();
    other.retain(|number, value| plain.get(number) != Some(value));
    assert_eq!(other, [(22, "102".into()), (25, "08".into()), (48, "3DS".into())].into());
}

#[test]
fn an_amount_of_thirteen_digits_is_not_truncated() {
    let mut purchase = send(Charge, 1, false);
    purchase.request.amount = Amount::new(1_000_000_000_000).unwrap();
    let error = write(&acquirer(ASCII), &purchase, CARD).unwrap_err();
    assert!(error.to_string().starts_with("field 4 has a length"));
}

#[test]
fn an_invalid_vault_response_is_rejected() {
    let long = format!("{CARD}{}", " ".repeat(16 << 10));
    for bad in [CARD.replace("0005", "000X"), CARD.replace("3012", "12/30"), PAN.into(), long] {
        assert!(Card::parse(bad.as_bytes()).is_err());
    }
}

fn evidence(profile: &str, send: &Send, mti: u16, changes: &[(u8, &str)]) -> Option<Evidence> {
    let acquirer = acquirer(profile);
    let frame = frame(&acquirer, mti, &write(&acquirer, send, CARD).unwrap().1, changes);
    let response =
        acquirer.profile.decode(acquirer.profile.split(&frame).unwrap()?.message).unwrap();
    (acquirer.response_key(&response) == acquirer.key(&Call::of(send)?)).then_some(())?;
    acquirer.evidence(send, &response)
}

/// Returns a response's status, reason, amount and reference, or `None` if it does not match.
fn interpret(
    send: &Send,
    mti: u16,
    changes: &[(u8, &str)],
) -> Option<(ChannelStatus, u16, i64, String)> {
    match evidence(ASCII, send, mti, changes)? {
        Evidence::Response { status, detail, amount, channel_ref, .. } => {
            Some((status, detail, amount, channel_ref.to_string()))
        }
        Evidence::Inconclusive { code } => Some((Unavailable, 0, 0, code.to_string())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_listed_codes_prove_an_outcome() {
    for (operation, again, mti, codes, expected) in [
        (Charge, false, 210, "00 08", (Success, 1_250)),
        (Charge, false, 210, "05 51 1A N7 R1 46", (Declined, 0)),
        (Charge, false, 210, "09 25 68 91 94 96 A0", (Unavailable, 0)),
        (Charge, false, 210, "10", (Unavailable, 1_250)),
        (Reverse, true, 430, "00", (Reversed, 0)),
        (Reverse, true, 431, "25", (NotFound, 0)),
        (Reverse, false, 430, "05 08 68 76 79", (Unavailable, 0)),
        (FollowUp, true, 231, "00", (Success, 1_250)),
        (FollowUp, false, 230, "10 94", (Success, 0)),
        (FollowUp, false, 230, "25 96", (Unavailable, 0)),
    ] {
        for code in codes.split(' ') {
            let outcome = interpret(&send(operation, 1, again), mti, &[(39, code)]).unwrap();
            assert_eq!((outcome.0, outcome.2), expected, "{mti} with {code}");
        }
    }
}

#[test]
fn a_response_is_checked_against_its_request() {
    let purchase = send(Charge, 1, false);
    let approved = |change| interpret(&purchase, 210, &[(39, "00"), change]);
    assert_eq!(approved((38, "AB12")).unwrap().3, "AB12/836623000001");
    assert_eq!([(4, "50"), (49, "840")].map(|it| approved(it).unwrap().2), [50, 0]);
    assert_eq!([(11, "2"), (37, "836622000001"), (41, "T2")].map(approved), [None, None, None]);
    for mti in [200, 230, 430, 1_210] {
        assert_eq!(interpret(&purchase, mti, &[(39, "00")]), None, "{mti}");
    }
    assert_eq!(interpret(&purchase, 210, &[]).unwrap().0, Unavailable);
    let poor = (Declined, Reason::InsufficientFunds.wire(), 0, "51".into());
    assert_eq!(interpret(&purchase, 210, &[(39, "51")]), Some(poor));
}

#[test]
fn the_profile_decides_what_ends_a_repeat() {
    let listed = &*format!("{ASCII}reversed = ['68', '79']\nnot_found = ['76']");
    let strict = &*ASCII.replace("unmatched_reversals = true", "unmatched_reversals = false");
    let booked = &*format!("{ASCII}duplicate_refund_booked = true");
    for (profile, operation, mti, codes, expected) in [
        (ASCII, FollowUp, 230, "94", None),
        (strict, Reverse, 430, "94", None),
        (booked, FollowUp, 230, "94", Some((Success, 1_250))),
        (listed, Reverse, 430, "00 68 79", Some((Reversed, 0))),
        (listed, Reverse, 430, "25 76", Some((NotFound, 0))),
        (ISO1993, Reverse, 1_430, "400", Some((Reversed, 0))),
        (ISO1993, Reverse, 1_430, "914", Some((NotFound, 0))),
        (ISO1993, FollowUp, 1_230, "913", None),
        (ISO1993, FollowUp, 1_230, "002 006", Some((Success, 0))),
    ] {
        for code in codes.split(' ') {
            let result = match evidence(profile, &send(operation, 1, true), mti, &[(39, code)]) {
                Some(Evidence::Response { status, amount, .. }) => Some((status, amount)),
                Some(Evidence::Duplicate) => None,
                other => panic!("{mti} with {code}: {other:?}"),
            };
            assert_eq!(result, expected, "{mti} with {code}");
        }
    }
}

#[test]
fn a_duplicate_proves_nothing_at_a_host_that_confirms_unmatched_reversals() {
    for profile in [ASCII, &ASCII.replace("confirms_unmatched_reversals = true", "")] {
        let response = |code| evidence(profile, &send(Reverse, 1, true), 430, &[(39, code)]);
        assert!(matches!(response("00"), Some(Evidence::Response { status: Reversed, .. })));
        assert!(matches!(response("94"), Some(Evidence::Inconclusive { .. })));
    }
}

#[test]
fn a_failed_purchase_carries_its_code_and_advice() {
    use RetryAdvice::{Authenticate, DoNotRetry};
    for (code, advice) in
        [("1A", Some(Authenticate)), ("R1", Some(DoNotRetry)), ("N7", None), ("Q7", None)]
    {
        let expected = with_advice(ShortText::new(code.as_bytes()).unwrap(), advice);
        assert_eq!(
            interpret(&send(Charge, 1, false), 210, &[(39, code)]).unwrap().3,
            expected.to_string()
        );
    }
}

#[test]
fn only_the_profiles_fields_match_a_response() {
    let matches = |it| evidence(POSTILION, &send(Charge, 1, false), 210, &[it]).is_some();
    assert_eq!([(37, "HOST1"), (7, "1"), (11, "2")].map(matches), [true, false, false]);
}

#[test]
fn the_profile_sets_the_message_types() {
    for (marks, repeat) in [(true, 401), (false, 400)] {
        let profile =
            format!("{ASCII}[types]\npurchase = '0100'\nreversal = '0400'\nmark_repeats = {marks}");
        let reversal = send(Reverse, 1, true);
        let (mti, fields) = write(&acquirer(&profile), &reversal, CARD).unwrap();
        assert_eq!((mti, &fields[&90][..4]), (repeat, "0100"));
        assert!(evidence(&profile, &reversal, 410, &[]).is_some());
    }
}

#[test]
fn the_vault_gets_the_details_only_on_request() {
    let purchase = send(Charge, 1, false);
    let [plain, detailed] = [false, true].map(|details| {
        let body = Card::request(&Call::of(&purchase).unwrap(), details).body;
        serde_json::from_str::<serde_json::Value>(&body).unwrap()
    });
    assert_eq!(plain, serde_json::json!({"token": "tok_1", "mch_id": "M1", "purpose": "charge"}));
    let expected = serde_json::json!({
        "token": "tok_1", "mch_id": "M1", "purpose": "charge",
        "out_trade_no": "order-1", "amount": 1_250, "currency": "EUR", "scene": "WEB",
    });
    assert_eq!(detailed, expected);
}
