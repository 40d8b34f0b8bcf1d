//! Tests the parsing of query parameters as people write them.

use super::*;

/// 2026-12-17 20:00 UTC: in Beijing it is the 18th.
const BEIJING: Defaults = Defaults { now_ms: MIDNIGHT + 20 * HOUR, utc_offset_min: 480 };

fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter_map(|pair| pair.split_once('='))
}

#[test]
fn days_and_times_are_read_in_the_local_zone() {
    let day = "2026-12-17T00:00:00.000+08:00 2026-12-18T00:00:00.000+08:00";
    let afternoon = "2026-12-17T14:30:00.000+08:00 -";
    for (query, span) in [
        ("day=2026-12-17", day),
        ("day=yesterday", day),
        ("from=2026/12/17&to=20261217", day),
        ("day=2026年12月17日", day),
        (
            "day=2026-12-17&utc_offset=Z",
            "2026-12-17T08:00:00.000+08:00 2026-12-18T08:00:00.000+08:00",
        ),
        ("day=2026-12", "2026-12-01T00:00:00.000+08:00 2027-01-01T00:00:00.000+08:00"),
        ("from=Today", "2026-12-18T00:00:00.000+08:00 -"),
        ("from=2026-12-17 14:30", afternoon),
        ("from=2026-12-17T06:30:00Z", afternoon),
        ("from=2026-12-17 6:30 UTC", afternoon),
        ("from=2026-12-17 03:00:00 -03:30", afternoon),
        ("from=2026-12-17T15:30:00 09:00", afternoon),
        ("from=2026-12-17 15:30&utc_offset=+9", afternoon),
        ("from=1797489000000", afternoon),
        ("", "2026-12-12T00:00:00.000+08:00 -"),
        ("to=2026-12-07", "2026-12-01T00:00:00.000+08:00 2026-12-08T00:00:00.000+08:00"),
        ("number=`4200001", "- -"),
        ("state=open", "- -"),
    ] {
        let filter = ListQuery::parse(pairs(query), BEIJING).unwrap().filter;
        let ends =
            [filter.from, filter.to].map(|end| end.map_or("-".into(), |ms| rfc3339(ms, 480)));
        assert_eq!(ends.join(" "), span, "{query}");
    }
}

#[test]
fn days_and_times_of_day_have_few_forms() {
    let at = |clock: &str| parse_time(&format!("2026-12-17 {clock}"), 0, &Zone::Fixed(0));
    assert_eq!(at("0:00:01.2349").unwrap().start, MIDNIGHT + 1_234);
    for bad in ["14", "1430", "14:3", "14:30:5", "14:30:60", "14:30:00,5", "14:30:00[Asia/Tokyo]"] {
        assert!(at(bad).is_err(), "{bad}");
    }
    for bad in ["20261217", "2026-1-17", "2026-12-17T00", "-002026-12-17", "2026-02-29"] {
        assert!(bad.parse::<Day>().is_err(), "{bad}");
    }
    for day in ["0000-01-01", "1969-12-31", "2028-02-29", "9999-12-31"] {
        assert_eq!(day.parse::<Day>().unwrap().to_string(), day);
    }
    assert_eq!(rfc3339(0, -210), "1969-12-31T20:30:00.000-03:30");
    assert_eq!(rfc3339(u64::MAX, 840), "9999-12-31T13:59:59.999+14:00");
}

#[test]
fn a_leap_second_and_any_number_of_decimals_are_read() {
    let at = |text: &str| parse_time(text, 0, &Zone::Fixed(0)).map(|time| time.start);
    assert_eq!(at("2026-12-17T00:00:01.234999999999Z"), Ok(MIDNIGHT + 1_234));
    assert_eq!(at("2016-12-31T23:59:60Z"), Ok(1_483_228_799_999));
    assert_eq!(at("2016-12-31T23:59:60.5Z"), Ok(1_483_228_799_999));
    for bad in ["30T23:59:60", "31T23:58:60", "31T00:00:01.", "31T00:00:01.123456789x"] {
        assert!(at(&format!("2016-12-{bad}")).is_err(), "{bad}");
    }
}

#[test]
fn an_invalid_parameter_is_rejected_with_its_name_and_the_cause() {
    for (query, message) in [
        ("from=03/04/2026", "from: \"03/04/2026\": write the year first"),
        ("to=2026-02-30", "to: \"2026-02-30\": the calendar has no such date"),
        ("day=2026-4294967295", "day: \"2026-4294967295\": the calendar has no such date"),
        ("from=1797489000", "from: \"1797489000\": this looks like Unix seconds"),
        ("from=2026-12-17 25:00", "from: \"2026-12-17 25:00\": expected a time of day"),
        ("from=last week", "from: \"last week\": expected a day"),
        ("from=2026-12-18&to=2026-12-17", "to: must be later than `from`"),
        ("day=today&from=today", "day: give either day, or from and to"),
        ("utc_offset=+15:00", "utc_offset: \"+15:00\": expected a UTC offset"),
        ("mch=", "mch: it is empty"),
        ("ref= ", "ref: \" \": expected printable"),
        ("mch=M1&mch=M2", "mch: appears more than once"),
        (
            "merchant=M1",
            "merchant: unknown parameter; expected one of utc_offset, from, to, day, mch,",
        ),
        ("\u{1b}[2J=1", "\\u{1b}[2J: unknown parameter"),
        ("kind=\u{202e}", "kind: \"\\u{202e}\": expected one of payment, refund, reversal, orphan"),
        ("state=done", "state: \"done\": expected open, or one of PAID, FAILED"),
        ("scene=renewal", "scene: \"renewal\": expected one of POS, WEB, APP, UNATTENDED, RECUR"),
        ("amount_min=12.50", "amount_min: \"12.50\": expected a whole number of minor units"),
        ("amount_min=2&amount_max=1", "amount_max: must be at least amount_min"),
        ("transaction_id=1.05E+17", "transaction_id: \"1.05E+17\": expected 18 digits"),
        ("tag.=x", "tag.: the tag's name is missing"),
        ("limit=1001", "limit: \"1001\": expected a number from 1 to 1000"),
        ("after=7", "after: \"7\": expected the `next` cursor of an earlier page"),
    ] {
        let error = ListQuery::parse(pairs(query), BEIJING).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
    let totals = |query| TotalsQuery::parse(pairs(query), BEIJING).err().map(|it| it.parameter);
    assert_eq!(totals("from=2026-07-01&to=2026-09-30"), None);
    assert_eq!(totals("from=2026-07-01&to=2026-10-01").unwrap(), "from");
    assert_eq!([totals("by=store").unwrap(), totals("state=open").unwrap()], ["by", "state"]);
    let export = |query| ExportQuery::parse(pairs(query), BEIJING).map(|query| query.format);
    assert_eq!(export("excel=true"), Ok(Format::Excel));
    assert_eq!([export("lang=en"), export("lang=zh")], [Ok(Format::Csv), Ok(Format::Chinese)]);
    assert_eq!(export("lang=zh&excel=true"), Ok(Format::Chinese));
    assert_eq!(export("format=sheet"), Ok(Format::English));
    assert_eq!(export("format=sheet&lang=zh"), Ok(Format::Chinese));
    for query in ["lang=de", "lang=zh&format=jsonl"] {
        assert_eq!(export(query).unwrap_err().parameter, "lang");
    }
    assert_eq!(export("format=parquet&excel=true").unwrap_err().parameter, "excel");
}

proptest::proptest! {
    #[test]
    fn no_time_or_position_ends_in_a_panic(
        time in "[0-9]{0,20}([-/.:T +Z年é][0-9]{0,11}){0,6}",
        at in proptest::prop_oneof![0..2_u64, u64::MAX - 1..],
    ) {
        drop(TotalsQuery::parse([("to", &time)], BEIJING));
        drop(TotalsQuery::parse([("utc_offset", &time)], BEIJING));
        let query = ListQuery::parse([("after", format!("{at}-1-1"))], BEIJING).unwrap();
        let mut site = Site::new();
        site.live.growing.push(file(1, &[payment("M1", 1, MIDNIGHT)]));
        proptest::prop_assert_eq!(site.view().page(&query, None).unwrap().records.len(), usize::from(at > 1));
    }
}

#[test]
fn a_named_zone_follows_daylight_saving_time() {
    let in_berlin = |query| pairs(query).chain([("utc_offset", "Europe/Berlin")]);
    let parse = |query| TotalsQuery::parse(in_berlin(query), BEIJING).unwrap();
    let Filter { from: Some(from), to: Some(to), .. } = parse("day=2026-10-25").filter else {
        panic!()
    };
    assert_eq!((&*rfc3339(from, 0), to - from), ("2026-10-24T22:00:00.000Z", 25 * HOUR));
    assert_eq!(parse("from=2026-10-25 23:00").filter.from, Some(to - HOUR));

    let site = Site::new();
    for (nth, at) in (1..).zip([from - 1, from, to - 1, to]) {
        site.seal(nth, &[payment("M1", nth, at)]);
    }
    let totals = site.view().totals(&parse("from=2026-10&to=2026-12")).finish().unwrap();
    assert_eq!(Vec::from_iter(totals.groups.iter().map(|it| it.paid_count)), [1, 2, 1]);
    assert_eq!(
        (&*totals.utc_offset, totals.time_zone.as_deref()),
        ("+02:00", Some("Europe/Berlin"))
    );
    let export = ExportQuery::parse(in_berlin("day=2026-10-25"), BEIJING).unwrap();
    let csv =
        String::from_utf8(site.view().export(&export).flat_map(Result::unwrap).collect()).unwrap();
    assert!(
        csv.contains("25T00:00:00.000+02:00") && csv.contains("25T23:59:59.999+01:00"),
        "{csv}"
    );
    assert!("Europe/Nowhere".parse::<Zone>().is_err());
}

#[test]
fn shares_have_their_own_total_and_are_not_refunds() {
    let (site, paid) = (Site::new(), payment("M1", 1, MIDNIGHT));
    let receiver = Some("MERCHANT_ID:9".into());
    let share = BookRecord { kind: Kind::Share, net: 0, receiver, ..refund(&paid, 1, MIDNIGHT) };
    let finish = BookRecord { kind: Kind::Finish, net: 0, ..refund(&paid, 2, MIDNIGHT) };
    site.seal(1, &[paid.clone(), share.clone(), finish]);
    assert!(site.records().unwrap().contains(&share));
    let sums = site.totals().unwrap().groups.remove(0);
    assert_eq!((sums.shared, sums.net), (250, i128::from(paid.net)));
    assert_eq!((sums.refund_count, sums.refunded, sums.returned), (0, 0, 0));
}
