//! Tests the codec and framing against another program's vectors, and with property tests.

use super::super::codec::{Binary, Charset, Digits, Encoding, Fault, Filler, Lengths};
use super::super::fields::{Format, Kind, Table};
use super::super::framing::{Affix, BadLength, Framing, Length};
use super::*;
use data_encoding::HEXUPPER;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::Value;

fn vectors(part: &str) -> Value {
    serde_json::from_str::<Value>(include_str!("../vectors/iso8583.json")).unwrap()[part].take()
}

fn list(part: &str, count: usize) -> Vec<Value> {
    let list = vectors(part).as_array().unwrap().clone();
    assert_eq!(list.len(), count);
    list
}

fn bytes(hex: &Value) -> Vec<u8> {
    HEXUPPER.decode(hex.as_str().unwrap().as_bytes()).unwrap()
}

/// Returns a vector's encoding, taken from the example profile that uses it.
fn encoding(name: &str) -> Encoding {
    let text = match name {
        "ascii-hex" => &ASCII.replace("\"raw\"", "\"hex\""),
        "ascii-binary" => ASCII,
        "bcd" => BCD,
        _ => EBCDIC,
    };
    Profile::parse(text.as_bytes()).unwrap().encoding
}

fn content(vector: &Value) -> (u16, Fields) {
    let mut fields: Fields = serde_json::from_value(vector["fields"].clone()).unwrap();
    (fields.remove(&0).unwrap().parse().unwrap(), fields)
}

fn encode(encoding: Encoding, (mti, fields): &(u16, Fields)) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::new();
    encoding.encode(&Table::default(), *mti, &Vec::from_iter(fields.clone()), &mut out)?;
    Ok(out)
}

fn decode(encoding: Encoding, bytes: &[u8]) -> Result<(u16, Fields), CodecError> {
    encoding
        .decode(&Table::default(), |_| true, bytes)
        .map(|message| (message.mti, fields_of(&message)))
}

#[test]
fn the_table_has_the_vectors_formats_and_every_other_field() {
    let table = Table::default();
    for (number, field) in vectors("field_table").as_object().unwrap() {
        let dots = ".".repeat(field["length"].as_str().unwrap().matches('L').count());
        let written = format!("{}{dots}{}", field["kind"].as_str().unwrap(), field["max"]);
        assert_eq!(table.format(number.parse().unwrap()), Format::parse(&written), "{number}");
    }
    for table in [table, acquirer(ISO1993).profile.fields] {
        assert!((0..=129).filter(|number| table.format(*number).is_none()).eq([0, 1, 65, 129]));
    }
}

#[test]
fn messages_have_the_vectors_bytes() {
    for name in ["ascii-hex", "ascii-binary", "bcd", "ebcdic"] {
        let encoding = encoding(name);
        for vector in list("messages", 24) {
            let (packed, content) = (bytes(&vector["packed"][name]), content(&vector));
            assert_eq!(encode(encoding, &content).as_ref(), Ok(&packed), "{name} {content:?}");
            assert_eq!(decode(encoding, &packed), Ok(content), "{name}");
        }
    }
}

#[test]
fn malformed_messages_are_rejected_with_the_location() {
    use {CodecError::*, Fault::*};
    let read = |it: &Value| decode(encoding(it["profile"].as_str().unwrap()), &bytes(&it["hex"]));
    let errors: Vec<_> = list("malformed", 13).iter().map(|it| read(it).unwrap_err()).collect();
    let expected = [
        Field(49, Truncated),
        Bitmap(Truncated),
        Trailing(49),
        Field(2, Fault::Length),
        Field(2, Fault::Length),
        Field(2, Truncated),
        Type(Character),
        Bitmap(Character),
        Bitmap(Truncated),
        Field(65, Unknown),
        Field(7, Character),
        Field(4, Character),
        Type(Truncated),
    ];
    assert_eq!(errors, expected);
    for vector in list("tolerate", 1) {
        assert_eq!(read(&vector), Ok(content(&vector)));
    }
}

#[test]
fn a_response_with_a_masked_card_number_or_non_ascii_text_is_decoded() {
    let bytes = b"0210\x40\0\0\0\x02\x10\0\x0016620000******00050004\xb3\xc9\xb9\xa6";
    let (_, fields) = decode(encoding("ascii-binary"), bytes).unwrap();
    assert_eq!((&*fields[&39], &*fields[&44]), ("00", "????"));
}

#[test]
fn blanks_and_excess_length_matter_only_in_used_fields() {
    let loose = acquirer(&format!("{ASCII}[fields]\n4 = 'ans12'\n15 = 'ans4'\n44 = 'ans..99'"));
    let profile = acquirer(ASCII).profile;
    for (field, is_read) in [((15, " "), true), ((44, &*"x".repeat(26)), true), ((4, " "), false)] {
        let wire = frame(&loose, 210, &Fields::new(), &[field, (39, "00")]);
        assert_eq!(profile.decode(&wire[2..]).is_ok(), is_read, "{field:?}");
    }
}

#[test]
fn fillers_and_binary_prefixes_have_these_bytes() {
    let message = (200, Fields::from([(22, "51".into()), (32, "12345678901".into())]));
    for (filler, lengths, expected) in [
        (Filler::RightF, Lengths::Bcd, "00511112345678901F"),
        (Filler::RightZero, Lengths::Binary, "00510B123456789010"),
    ] {
        let bytes = encode(Encoding { filler, lengths, ..encoding("bcd") }, &message).unwrap();
        assert_eq!(HEXUPPER.encode(&bytes[10..]), expected);
    }
}

fn wrap(framing: &Framing, reply_to: Option<&[u8]>, message: &[u8]) -> Result<Vec<u8>, BadLength> {
    let mut frame = Vec::new();
    framing.begin(reply_to, &mut frame);
    frame.extend(message);
    framing.finish(&mut frame).map(|()| frame)
}

#[test]
fn frames_have_the_vectors_bytes() {
    for vector in list("framing", 8) {
        let (name, stream) = (vector["name"].as_str().unwrap(), bytes(&vector["hex"]));
        let (length, rest) = name.split_once('_').unwrap_or((name, ""));
        let (keys, expected): (_, &[u16]) = match rest {
            "inclusive" => ("inclusive = true", &[800]),
            "tpdu" => ("header = '6000010002'\ntpdu = true", &[800]),
            "two_messages_coalesced" => ("", &[800, 200]),
            "keepalive_then_message" => ("", &[0, 800]),
            _ => ("", &[800]),
        };
        let framing: Framing = toml::from_str(&format!("length = '{length}'\n{keys}")).unwrap();
        let (mut written, mut types) = (Vec::new(), Vec::new());
        while let Some(frame) = framing.split(&stream[written.len()..]).unwrap() {
            types.push(decode(encoding("ascii-binary"), frame.message).map_or(0, |it| it.0));
            written.extend(wrap(&framing, None, frame.message).unwrap());
            if let Some(swapped) = vector.get("answer_tpdu") {
                assert_eq!(wrap(&framing, Some(frame.header), b"").unwrap()[2..], bytes(swapped));
            }
        }
        assert_eq!((&written, &*types), (&stream, expected), "{name}");
    }
}

#[test]
fn a_bad_length_is_rejected_before_its_body_comes() {
    for (keys, stream) in [
        ("'be16'", &b"\x20\x01"[..]),
        ("'be32'", b"\xff\xff\xff\xff"),
        ("'ascii4'", b"+039"),
        ("'be16'\ntrailer = '03'", b"\x00\x01\x04"),
        ("'bcd2'", b"\x00\x3a"),
        ("'be16'\ninclusive = true", b"\x00\x01"),
        ("'be16'\nheader = '6000010002'", b"\x00\x04"),
    ] {
        let framing: Framing = toml::from_str(&format!("length = {keys}")).unwrap();
        assert!(framing.split(stream).is_err(), "{keys}");
        assert_eq!(wrap(&framing, None, &[0; 8_193]), Err(BadLength));
    }
}

prop_compose! {
    fn encodings()(
        text in select(vec![Charset::Ascii, Charset::Ebcdic]),
        digits in select(vec![Digits::Text, Digits::Bcd]),
        lengths in select(vec![Lengths::Text, Lengths::Bcd, Lengths::Binary]),
        filler in select(vec![Filler::LeftZero, Filler::RightZero, Filler::RightF]),
        bitmap in select(vec![Binary::Raw, Binary::Hex]),
        bytes in select(vec![Binary::Raw, Binary::Hex]),
    ) -> Encoding {
        Encoding { text, digits, lengths, filler, bitmap, bytes }
    }
}

fn messages() -> impl Strategy<Value = (u16, Fields)> {
    let (table, printable) = (Table::default(), Vec::from_iter(b' '..=b'~'));
    let field = move |(number, length, picks): (u8, Index, [Index; 7])| {
        let Format { kind, prefix, max } = table.format(number)?;
        let length = if prefix == 0 { max } else { length.index(max + 1) };
        let (alphabet, width): (&[u8], _) = match kind {
            Kind::Digits => (b"0123456789", 1),
            Kind::Track => (b"0123456789=", 1),
            Kind::Alphanumeric => (b"09AIJRSZaz ", 1),
            Kind::Text => (&printable, 1),
            Kind::Bytes => (b"0123456789ABCDEF", 2),
        };
        let characters = picks.iter().cycle().map(|pick| char::from(*pick.get(alphabet)));
        Some((number, characters.take(length * width).collect::<String>()))
    };
    let drawn = prop::collection::vec((2..=128_u8, any::<Index>(), any::<[Index; 7]>()), 0..12);
    (0..10_000_u16, drawn.prop_map(move |all| all.into_iter().filter_map(&field).collect()))
}

proptest! {
    #[test]
    fn a_message_round_trips_and_fails_if_truncated_or_extended(
        encoding in encodings(), message in messages(), cut: Index, more: u8,
    ) {
        let mut bytes = encode(encoding, &message).unwrap();
        prop_assert_eq!(decode(encoding, &bytes), Ok(message));
        prop_assert!(decode(encoding, &bytes[..cut.index(bytes.len())]).is_err());
        bytes.push(more);
        prop_assert!(matches!(decode(encoding, &bytes), Err(CodecError::Trailing(_))));
    }

    #[test]
    fn a_damaged_message_is_rejected_or_within_its_formats(
        encoding in encodings(), message in messages(), damage: [(Index, u8); 2],
    ) {
        let (mut bytes, table) = (encode(encoding, &message).unwrap(), Table::default());
        damage.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        for (number, value) in decode(encoding, &bytes).unwrap_or_default().1 {
            let Format { kind, max, .. } = table.format(number).unwrap();
            prop_assert!(value.is_ascii() && value.len() <= max << u8::from(kind == Kind::Bytes));
            prop_assert!(kind != Kind::Digits || number == 2 || is_digits(&value, 0..=max));
        }
    }

    #[test]
    fn a_frame_is_split_off_when_its_last_byte_has_come(
        length in select(vec![Length::Be16, Length::Be32, Length::Ascii4, Length::Ascii6, Length::Bcd2]),
        trailer in prop::collection::vec(any::<u8>(), 0..3).prop_map(Affix),
        inclusive: bool, header: Vec<u8>, size in 1..8_000_usize, cut: Index, next: Vec<u8>,
    ) {
        let framing = Framing { length, inclusive, header: Affix(header.clone()), tpdu: false, trailer };
        let whole = wrap(&framing, None, &vec![7; size]).unwrap();
        prop_assert!(matches!(framing.split(&whole[..cut.index(whole.len())]), Ok(None)));
        let stream = [&*whole, &*next].concat();
        let Frame { size: taken, header: read, message } = framing.split(&stream).unwrap().unwrap();
        prop_assert_eq!((taken, read, message.len()), (whole.len(), &*header, size));
    }
}
