//! Tests the validation of profiles.

use super::*;

#[test]
fn the_examples_load_with_any_line_ends() {
    for example in [ASCII, BCD, EBCDIC, POSTILION, BASE24, ISO1993] {
        assert_eq!(
            load(&example.replace('\n', "\r\n"), CardRefunds::Request).unwrap().mistakes,
            []
        );
    }
    assert!(Profile::parse(b"# \xb3\xc9").unwrap_err().contains("UTF-8"));
}

#[test]
fn only_a_channel_with_refunds_needs_their_message() {
    let (before, rest) = ASCII.split_once("[refund]").unwrap();
    let without = format!("{before}{}", &rest[rest.find("[network]").unwrap()..]);
    assert_eq!(load(&without, CardRefunds::Off).err(), None);
    assert!(load(&without, CardRefunds::Advice).err().unwrap().starts_with("[refund]"));
}

#[test]
fn a_profile_error_is_described() {
    for (from, to, named) in [
        ("{expiry}", "{cvv}", "14: unknown variant `cvv`"),
        ("{expiry}", "{expiry", "a brace is not closed"),
        ("\"000000\"", "0", "a quoted string"),
        ("14 =", "65 =", "\"65\" is not a field number"),
        ("RECURRING", "MONTHLY", "unknown scene \"MONTHLY\""),
        ("\"102\"", "\"1020\"", "[purchase]: field 22 has a length"),
        ("{vault}", "门店", "[purchase]: field 48 has a character"),
        ("{vault}", "{original}", "[purchase]: field 48 uses a placeholder"),
        ("70 =", "2 = \"{pan}\"\n70 =", "[network]: field 2 uses a placeholder"),
        ("{rrn}", "{trace}", "[purchase] needs 37 = \"{rrn}\""),
        ("200000", "000000", "would charge the card"),
        ("\"08\", \"11\"", "\"10\"", "\"10\" does not show whether money moved"),
        ("\"01\"", "\"00\"", "\"00\" appears in two lists"),
        ("[framing]", "match_fields = [37]\n[framing]", "match_fields: expected 11"),
        ("[framing]", "match_fields = [2, 11]\n[framing]", "no field with card data"),
        ("[framing]", "match_fields = [11, 18]\n[framing]", "[reversal] lacks one of"),
        ("[framing]", "types.reversal = '1420'\n[framing]", "one of [0420, 0400]"),
        ("[framing]", "types.refund = '0200'\n[framing]", "types.refund"),
        ("{trace}", "{fresh_trace}", "[purchase]: field 11 uses a placeholder"),
        ("[codes]", "[codes]\nreversed = ['25']", "both reversed and not_found"),
        ("[codes]", "[codes]\nreversed = ['09']", "does not show whether money moved"),
        ("[\"1A\"]", "['Q7']", "not listed as a decline"),
        ("[framing]", "reference = 2\n[framing]", "no card data"),
        ("[framing]", "reference = 48\n[framing]", "no card data"),
        ("[framing]", "[framing]\ntpdu = true", "5 bytes"),
        ("[framing]", "[fields]\n44 = \"ans..256\"\n[framing]", "is not a field format"),
        ("[framing]", "[fields]\n44 = \"ans..100\"\n[framing]", "needs more dots"),
        ("[framing]", "[fields]\n4 = \"n10\"\n[framing]", "field 4 has a length"),
    ] {
        let error = load(&ASCII.replacen(from, to, 1), CardRefunds::Advice).err().expect(to);
        assert!(error.contains(named), "{to}: {error}");
    }
}

#[test]
fn an_account_is_merchant_terminal_and_category() {
    assert!(is_account("MERCHANT0000001/TERM0001/5411"));
    for bad in ["M/T", "M/T/541", "M//5411", "M/TERM0000000000001/5411", "M/T/U/5411", "M/*/5411"] {
        assert!(!is_account(bad), "{bad}");
    }
}

#[test]
fn the_profile_limits_terminal_names() {
    assert_eq!([ASCII, BASE24].map(|it| acquirer(it).terminal_max()), [8, 16]);
}

#[test]
fn nothing_relies_on_a_fresh_trace_number_alone() {
    for (from, to) in
        [("{original}", ""), ("[7, 11, 41]", "[11, 41]"), ("[codes]", "[codes]\nreversed = ['94']")]
    {
        let error = load(&POSTILION.replace(from, to), CardRefunds::Advice).err().expect(from);
        assert!(error.contains("with {fresh_trace} needs"), "{error}");
    }
}

#[test]
fn a_mistake_is_reported_and_blocks_only_messages_that_are_certainly_wrong() {
    use Operation::{Charge, FollowUp, Reverse};
    let (euro, both) = (&[("EUR", 978)][..], &[("EUR", 978), ("JPY", 392)][..]);
    for (from, to, currencies, named, blocked) in [
        ("", "", &[("EUR", 392)][..], Some("EUR = 392, which would charge JPY"), Some(Charge)),
        ("", "", &[("EUR", 978), ("JPY", 978)], Some("would charge EUR"), None),
        ("200000", "20", euro, Some("sent as 000020"), Some(FollowUp)),
        ("{currency}", "", both, Some("[purchase] needs 49"), None),
        ("{currency}", "978", both, Some("[purchase] needs 49"), None),
        ("{currency}", "840", euro, Some("[purchase] needs 49"), Some(Charge)),
        ("{currency}", "", euro, None, None),
        ("49 =", "62 =", both, None, None),
        ("000000", "0", both, None, None),
    ] {
        let profile = Profile::parse(ASCII.replace(from, to).as_bytes()).unwrap();
        let currencies = currencies.iter().map(|(code, it)| (code.to_string(), *it)).collect();
        let acquirer = Acquirer::new(profile, currencies, CardRefunds::Advice).unwrap();
        match (acquirer.mistakes.first(), named) {
            (Some(mistake), Some(named)) => {
                assert!(mistake.to_string().contains(named), "{mistake}")
            }
            other => assert_eq!(other, (None, None)),
        }
        for operation in [Charge, Reverse, FollowUp] {
            let send = send(operation, 1, false);
            let written = acquirer.request(&Call::of(&send).unwrap(), Some(&Card::sample()));
            assert_eq!(written.is_err(), blocked == Some(operation), "{named:?}");
        }
    }
}

#[test]
fn one_binary_byte_counts_up_to_255() {
    let text = "x".repeat(255);
    let profile =
        ASCII.replace("lengths = \"text\"", "lengths = 'binary'").replace("{vault}", &text);
    let acquirer = acquirer(&format!("fields.48 = 'ans..255'\n{profile}"));
    let (send, card) = (send(Operation::Charge, 1, false), Card::parse(CARD.as_bytes()).unwrap());
    let frame = acquirer.request(&Call::of(&send).unwrap(), Some(&card)).unwrap();
    // Field 42 ends in a blank.
    assert!(frame.windows(3).any(|it| it == b" \xffx"));
    assert_eq!(messages::write(&acquirer, &send, CARD).unwrap().1[&48], text);
}
