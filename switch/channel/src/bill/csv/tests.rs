use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const FILE: &str = "kind,id,reference,amount,currency,fee,time,bill\n\
                    charge,,000123,1250,EUR,8,2026-12-17 09:00:04,aEUR\n";

fn rows(file: &[u8]) -> Result<Vec<(Kind, String, i64, i64)>, String> {
    let day = "2026-12-17".parse().unwrap();
    let (bill, mut rows) = (Expected { account: "aEUR", day, is_delivered: false }, Vec::new());
    let read = LAYOUT.read(&mut Cursor::new(file), &bill, &mut |it| {
        assert!(it.second < 86_400 && (0..=value::FEN_MAX).contains(&it.fen));
        rows.push((it.kind, crate::bill::printable(it.reference), it.fen, it.fee.parts / PARTS));
    });
    read.map(|_| rows).map_err(|rejection| rejection.to_string())
}

#[test]
fn a_last_cell_may_have_line_breaks_but_a_stray_quote_swallows_no_row() {
    for remark in ["\"a\nb\"", "\"a, b\r\n\r\n\"\"c\"\"\n\"", "\"5 inch"] {
        let row = format!("charge,r,5,EUR,0,2026-12-17,{remark}\n");
        let file = format!("kind,reference,amount,currency,fee,time,remark\n{}", row.repeat(3));
        assert_eq!(rows(file.as_bytes()).map(|it| it.len()), Ok(3), "{remark}");
    }
}

#[test]
fn a_damaged_or_misdirected_row_is_reported_with_its_cause() {
    for (old, new, cause) in [
        ("000123", "1.23E+11", "a spreadsheet has rounded it"),
        ("000123", "\"1,23E+11\"", "a spreadsheet has rounded it"),
        ("000123", "123.0", "a formatted number"),
        ("000123", "", "neither an id nor a reference"),
        ("1250", "12.50", "minor units"),
        (",8,", ",7.5,", "round a fraction"),
        ("2026-12-17 09:00:04", "20261216", "not on 2026-12-17"),
        ("2026-12-17 09:00:04", "20261217250000", "not a time"),
        ("charge,,000123,1250,EUR", "合计,,,1250,", "it is a total"),
        ("charge,,000123,1250,EUR", "Subtotal:,1250", "it is a total"),
        ("charge,,000123,1250,EUR", ",,,1250,", "is a total"),
        ("charge,", "consume,Dim Sum", "not one of charge"),
        ("1250", "1,250", "9 cells"),
        ("1250", "-1250", "wrong sign"),
        (",8,", ",9223372036854775807,", "minor units"),
        ("charge", "sale", "not one of charge"),
        (",EUR", ",USD", "not EUR"),
        ("aEUR", "bEUR", "not aEUR"),
        ("12-17", "12-16", "not on 2026-12-17"),
        ("2026-12-17 09:00:04", "46373.375", "not a time"),
    ] {
        let error = rows(FILE.replace(old, new).as_bytes()).unwrap_err();
        assert!(error.starts_with("line 2: ") && error.contains(cause), "{error}");
    }
    let (header, row) = FILE.split_once('\n').unwrap();
    assert!(rows(format!("{row}{header}").as_bytes()).is_err());
    assert!(rows(format!("{row}{header}").replace("charge", "sale").as_bytes()).is_err());
    assert!(rows(b"").is_err());
    assert_eq!(rows(header.as_bytes()), Ok(Vec::new()));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn rows_are_the_same_however_they_were_saved(
        all in prop::collection::vec((0..KINDS.len(), "[0-9A-Z]{1,32}", 0..=value::FEN_MAX, -999..999_i64), 0..8),
        (title, separator, quote, end) in ("(Report\n|Shop,1,Name,Cafe,Day,20261217\n)?", "[,;\t]", "\"?", "\n|\r\n|\r"),
        time in "2026-12-17|17/12/2026 9:05|2026-12-17T23:59:59(Z|\\.120Z|-08:00)|20261217([ T]?0905(04|04120)?(Z|-0800)?| 9:05)?|2026-12-17 090504",
        (turn, encoding) in (0..6_usize, 0..3),
    ) {
        let line = |mut cells: [&str; 6]| {
            cells.rotate_left(turn);
            cells.map(|it| format!("{quote}{it}{quote}")).join(&separator) + "\n"
        };
        let mut text = title + &line(["Kind", "Reference", "Amount", "Currency", "Fee", "Time"]);
        for (kind, reference, amount, fee) in &all {
            text += &line([KINDS[*kind].0, reference, &amount.to_string(), "EUR", &fee.to_string(), &time]);
        }
        let text = format!("\u{feff}{}", text.replace('\n', &end));
        let file = match encoding {
            0 => text.as_bytes()[3..].to_vec(),
            1 => text.into_bytes(),
            _ => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        };
        let expected = all.into_iter().map(|it| (KINDS[it.0].1, it.1, it.2, it.3));
        prop_assert_eq!(rows(&file), Ok(Vec::from_iter(expected)));
        let mut copy = Vec::new();
        copy_known_columns(&mut Cursor::new(&file), Currency::new(*b"EUR").unwrap(), &mut copy).unwrap();
        prop_assert_eq!(rows(&copy), rows(&file));
    }

    #[test]
    fn a_damaged_row_is_never_skipped(
        changes in prop::collection::vec((48..FILE.len(), any::<u8>()), 1..4),
    ) {
        let mut file = FILE.as_bytes().to_vec();
        changes.into_iter().for_each(|(at, byte)| file[at] = byte);
        prop_assert_eq!(rows(&file).map_or(1, |rows| rows.len()), 1);
    }
}
