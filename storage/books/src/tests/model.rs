//! Pages, scans and totals of random books, compared with what a loop over all records gives.

use super::*;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;

/// Merchant IDs of different lengths, so that sorting by length would be detected.
const MERCHANTS: &[&str] = &["M1", "M10", "M2", "Z", "a-shop"];
const STORES: &[&str] = &["12", "", "南京\"东\\路", "store"];
const ACCOUNTS: &[&str] = &["190", "190/7", "1901"];

/// Times crowd around the midnights of UTC, +08:00 and -03:30, and many are equal.
fn time() -> impl Strategy<Value = u64> {
    (0..3_u64, select(&[0, 7 * HOUR / 2, 16 * HOUR][..]), 0..5_u64)
        .prop_map(|(day, border, near)| MIDNIGHT + day * 24 * HOUR + border + near - 2)
}

fn records() -> impl Strategy<Value = Vec<BookRecord>> {
    let tags = weighted(0.85, weighted(0.8, select(STORES)));
    let how = (
        0..9_u8,
        1..6_i64,
        weighted(0.9, select(&[2_u16, 10][..])),
        select(ACCOUNTS),
        any::<bool>(),
    );
    let record = (select(MERCHANTS), 0..40_u64, time(), how, tags).prop_map(
        |(merchant, n, at, (kind, amount, channel, account, yen), tags)| {
            let scene = [Scene::Pos, Scene::App, Scene::Recurring][n as usize % 3];
            let mut paid = BookRecord { scene, ..payment(merchant, n, at) };
            if n >= 32 {
                paid.out_trade_no = OutTradeNo::parse(format!("L*{}", n - 30).as_bytes()).unwrap();
            }
            let back = |kind, ordinal| BookRecord { kind, ..refund(&paid, ordinal, at) };
            let (record, moved, net) = match kind {
                0 => (
                    BookRecord {
                        state: State::Failed,
                        reason: Reason::NotSent,
                        channel_ref: None,
                        ..paid
                    },
                    0,
                    0,
                ),
                1 => (BookRecord { state: State::Closed, method: Method::Card, ..paid }, amount, 0),
                2 => (back(Kind::Refund, 1), amount, -amount),
                3 => (BookRecord { state: State::Failed, ..back(Kind::Refund, 2) }, 0, 0),
                4 => (back(Kind::Reversal, 100), amount, -amount * i64::from(yen)),
                5 => (back(Kind::Orphan, 111), amount, 0),
                _ => (paid, amount, amount),
            };
            let tags = tags.map(|store| {
                Tags::new(store.into_iter().flat_map(|store| [("a", "store"), ("store", store)]))
            });
            let currency = Currency::new(if yen { *b"JPY" } else { *b"CNY" }).unwrap();
            let account = channel.map(|_| account.into());
            BookRecord { amount, moved, net, channel, account, currency, tags, ..record }
        },
    );
    prop::collection::vec(record, 0..150).prop_map(|mut records| {
        let mut keys = std::collections::HashSet::new();
        records.retain(|record| keys.insert(record.key()));
        records
    })
}

/// Parameters as a caller writes them.
fn parameters() -> impl Strategy<Value = Vec<(String, String)>> {
    let one_of = |name: &'static str, values: &'static [&'static str]| {
        select(values).prop_map(move |value| (name.to_owned(), value.to_owned())).boxed()
    };
    let at = |name: &'static str| time().prop_map(move |at| (name.into(), at.to_string())).boxed();
    let ids =
        &["order-3", "C4P01", "C5R1", "R6-1", "r-2", "101000000000000007", "none", "L", "L*9"];
    let parameter = prop_oneof![
        4 => one_of("mch", MERCHANTS),
        2 => at("from"),
        2 => at("to"),
        1 => one_of("kind", &["payment", "refund", "orphan"]),
        1 => one_of("state", &["PAID", "FAILED", "SUCCESS"]),
        1 => one_of("currency", &["CNY", "JPY"]),
        1 => one_of("method", &["CARD", "WALLET"]),
        2 => one_of("scene", &["RECURRING", "POS", "WEB"]),
        1 => one_of("amount_min", &["2", "3"]),
        1 => one_of("amount_max", &["3", "4"]),
        2 => one_of("amount_decimal", &["3", "0.03", "0.3"]),
        1 => one_of("moved_decimal", &["2.000", "0.02"]),
        1 => one_of("channel", &["2", "10"]),
        1 => one_of("account", ACCOUNTS),
        1 => one_of("out_trade_no", &["order-3", "order-30"]),
        1 => one_of("out_refund_no", &["r-1"]),
        1 => one_of("transaction_id", &["100000000000000003", "101000000000000003"]),
        1 => one_of("ref", ids),
        2 => one_of("number", ids),
        2 => one_of("tag.store", STORES),
    ];
    prop::collection::vec(parameter, 0..3)
        .prop_map(|pairs| BTreeMap::from_iter(pairs).into_iter().collect::<Vec<_>>())
        .prop_filter("from lies before to", |pairs| ListQuery::parse(pairs.clone(), TODAY).is_ok())
}

const TODAY: Defaults = Defaults { now_ms: MIDNIGHT + 72 * HOUR, utc_offset_min: 0 };

/// The manual's rules, applied to the record's JSON.
fn model_matches(record: &BookRecord, parameters: &[(String, String)]) -> bool {
    let record = json!(record);
    let any = |members: &[&str], value: &str| members.iter().any(|member| record[member] == value);
    parameters.iter().all(|(name, value)| {
        let compare = |member: &str| record[member].as_u64().cmp(&value.parse().ok());
        let at_provider = any(&["channel_ref", "charge_no", "refund_no"], value);
        match name.as_str() {
            "mch" => record["mch_id"] == *value,
            "from" => compare("at").is_ge(),
            "to" => compare("at").is_lt(),
            "amount_min" => compare("amount").is_ge(),
            "amount_max" => compare("amount").is_le(),
            "amount_decimal" | "moved_decimal" => {
                let unit = if record["currency"] == "JPY" { 1.0 } else { 100.0 };
                let minor = record[name.trim_end_matches("_decimal")].as_f64();
                minor.map(|it| it / unit) == value.parse().ok()
            }
            "channel" => compare("channel").is_eq(),
            "account" => any(&["account"], value) || any(&["account"], &format!("{value}/7")),
            "ref" => at_provider,
            "number" => {
                let is_try = (1..=9).any(|it| any(&["out_trade_no"], &format!("{value}*{it}")));
                at_provider
                    || is_try
                    || any(&["out_trade_no", "out_refund_no", "transaction_id"], value)
            }
            "tag.store" => record["tags"]["store"] == *value,
            member => record[member] == *value,
        }
    })
}

/// Generates a site's layout: records per file, records per row group, and which files are growing.
fn layouts() -> impl Strategy<Value = (usize, usize, u64)> {
    (1..30_usize, 1..9_usize, any::<u64>())
}

fn site(
    records: &[BookRecord],
    (file_records, group_records, mut growing): (usize, usize, u64),
) -> Site {
    let mut site = Site::new();
    let mut by_day_and_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for record in records {
        by_day_and_shard
            .entry((record.day(), record.transaction_id.shard()))
            .or_default()
            .push(record.clone());
    }
    for (block, records) in
        (1..).zip(by_day_and_shard.values().flat_map(|records| records.chunks(file_records)))
    {
        let file = file(block, records);
        growing = growing.rotate_left(2);
        // A growing file's copy on disk is behind, or not there at all.
        let on_disk =
            [0, records.len().div_ceil(2), records.len(), records.len()][growing as usize % 4];
        if on_disk > 0 {
            let path = site.books.path(file.name());
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let bytes = format::encode_in_groups(
                file.name(),
                &chunk::pack(&records[..on_disk]),
                group_records,
            );
            std::fs::write(path, bytes).unwrap();
        }
        match growing % 4 {
            0 | 1 => site.live.growing.push(file),
            _ => std::fs::write(site.books.seal_path(file.name()), "").unwrap(),
        }
    }
    site.live.shards = (file_records % 2 == 0).then_some(SHARDS);
    site
}

fn naive_totals(records: &[&BookRecord], offset_min: i64, by: &str) -> Vec<Value> {
    let mut groups: BTreeMap<String, (Value, [i64; 8])> = BTreeMap::new();
    for record in records {
        let day =
            17 + (record.at as i64 - MIDNIGHT as i64 + offset_min * 60_000).div_euclid(86_400_000);
        let mut head =
            json!({"day": format!("2026-12-{day}"), "currency": record.currency.as_str()});
        let group = match by {
            "mch" => json!(record.mch_id.as_str()),
            "channel" => json!(record.channel.map(|id| id.to_string())),
            "method" => json!(record.method.name()),
            "scene" => json!(record.scene.name()),
            "reason" => json!(record.reason.name()),
            "hour" => json!(rfc3339(record.at, offset_min as i16)[11..13]),
            "provider" => json!(record.channel.map(|id| match (id, record.method) {
                (2, _) => "alipay",
                (_, Method::Card) => "card",
                _ => "unknown",
            })),
            "tag.store" => json!(record)["tags"]["store"].clone(),
            _ => Value::Null,
        };
        if !group.is_null() {
            head["group"] = group;
        } else if by == "tag.store" && record.tags.is_none() {
            head["tags_unknown"] = json!(true);
        }
        if let Some(id) = record.channel.filter(|_| by == "channel") {
            head["provider"] = json!(if id == 2 { "alipay" } else { "unknown" });
        }
        let is = |state| i64::from(record.kind == Kind::Payment && record.state == state);
        let returned = matches!(record.kind, Kind::Orphan | Kind::Reversal) && record.net == 0;
        let adds = [
            is(State::Paid),
            is(State::Failed),
            is(State::Closed),
            (record.net < 0).into(),
            record.net.max(0),
            (-record.net).max(0),
            record.net,
            if returned { record.moved } else { 0 },
        ];
        let (_, sums) = groups.entry(head.to_string()).or_insert((head, [0; 8]));
        sums.iter_mut().zip(adds).for_each(|(sum, add)| *sum += add);
    }
    let names = "paid_count failed_count closed_count refund_count paid refunded net returned";
    let whole = |(mut group, sums): (Value, [i64; 8])| {
        names.split(' ').zip(sums).for_each(|(name, sum)| group[name] = json!(sum));
        group
    };
    groups.into_values().map(whole).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Pages alternate between two sites, and every other pair has an expired deadline.
    #[test]
    fn pages_never_skip_or_repeat_a_record_even_across_sites(
        records in records(), layout in [layouts(), layouts()], limit in 1..12_usize,
        queries in prop::collection::vec((parameters(), any::<u64>()), 6),
    ) {
        let sites = layout.map(|layout| site(&records, layout));
        for (parameters, hurry) in queries {
            let mut query = ListQuery { limit, ..ListQuery::parse(parameters.clone(), TODAY).unwrap() };
            let mut listed = Vec::new();
            for turn in 0.. {
                let deadline = (hurry.rotate_left(turn) % 2 == 0).then(Instant::now);
                let page = sites[turn as usize % 2].view().page(&query, deadline).unwrap();
                let page: Page = serde_json::from_str(&json!(page).to_string()).unwrap();
                prop_assert!(page.records.len() <= limit);
                prop_assert!(deadline.is_some() || page.next.is_none() || page.records.len() == limit);
                listed.extend(page.records);
                let Some(next) = page.next else { break };
                prop_assert!(query.after.is_none_or(|after| next < after), "no progress");
                query.after = Some(next);
            }
            let mut expected: Vec<_> = records.iter().filter(|it| model_matches(it, &parameters)).cloned().collect();
            expected.sort_by_key(|record| (record.at, record.transaction_id, record.ordinal));
            prop_assert_eq!(&sites[0].view().all(&query.filter).unwrap(), &expected);
            let mut visited = Vec::new();
            sites[0].view().each_without_tags(&query.filter, &mut |it| visited.push(it.clone())).unwrap();
            visited.sort_by_key(BookRecord::position);
            prop_assert_eq!(visited, without_tags(&expected));
            expected.reverse();
            prop_assert_eq!(listed, expected, "{:?}", parameters);
        }
    }

    #[test]
    fn totals_are_the_sums_of_the_records_by_local_day(
        records in records(), layout in layouts(),
        queries in prop::collection::vec((
            parameters(),
            select(&[("+00:00", 0), ("+08:00", 480), ("-03:30", -210)][..]),
            select(&["", "mch", "channel", "method", "scene", "provider", "reason", "hour", "tag.store"][..]),
        ), 6),
    ) {
        let mut site = site(&records, layout);
        site.live.providers = [(2, Provider::new("alipay", ["", ""]))].into_iter().collect();
        let cache = TotalsCache::default();
        for (parameters, (offset, offset_min), by) in queries {
            let more = [("utc_offset", offset), ("by", by)].into_iter().filter(|(_, it)| !it.is_empty());
            let pairs = parameters.iter().map(|(name, value)| (&**name, &**value)).chain(more);
            let query = TotalsQuery::parse(pairs, TODAY).unwrap();
            let totals = site.view().totals(&query).finish().unwrap();
            // The first pass fills the cache, and the second uses it.
            for _ in 0..2 {
                prop_assert_eq!(&site.view().cached_totals(&query, &cache).finish().unwrap(), &totals);
            }

            let passed: Vec<_> = records.iter().filter(|record| model_matches(record, &parameters)).collect();
            let mut expected = naive_totals(&passed, offset_min, by);
            let mut groups: Vec<_> = totals.groups.iter().map(|group| json!(group)).collect();
            expected.sort_by_key(Value::to_string);
            groups.sort_by_key(Value::to_string);
            prop_assert_eq!(groups, expected);

            let (on_tags, others): (Vec<_>, Vec<_>) = parameters.into_iter().partition(|it| it.0 == "tag.store");
            let unknown = records.iter().any(|record| record.tags.is_none() && model_matches(record, &others));
            prop_assert_eq!(totals.tags_missing, unknown && (by == "tag.store" || !on_tags.is_empty()));
        }
    }

    #[test]
    fn the_writer_finds_tags_and_the_records_that_it_lacks(records in records(), layout in layouts()) {
        let (booked, others) = records.split_at(records.len() / 2);
        let site = site(booked, layout);
        let view = site.view();
        // The first pass lists the directory, and the second uses the cached footers.
        for record in records.iter().chain(&records).filter(|record| record.kind == Kind::Payment) {
            let expected = record.tags.clone().filter(|_| booked.contains(record));
            prop_assert_eq!(view.tags(record.mch_id, record.transaction_id, record.at).unwrap(), expected);
        }
        for (day, shard) in (-1..3).flat_map(|day| (0..SHARDS).map(move |shard| (day, shard))) {
            let day = Day::of(MIDNIGHT).plus(day);
            let there = |records: &[BookRecord]| {
                let there = |record: &&BookRecord| (record.day(), record.transaction_id.shard()) == (day, shard);
                Vec::from_iter(records.iter().filter(there).cloned())
            };
            prop_assert_eq!(view.missing(day, shard, there(&records)).unwrap(), there(others));
        }
    }

    #[test]
    fn tags_in_any_script_round_trip(pairs in prop::collection::btree_map("(?s).{0,4}", r#"(?s)(.|["\\:,{}]){0,6}"#, 0..4)) {
        let tags = Tags::new(&pairs);
        prop_assert_eq!(tags.as_json(), json!(pairs).to_string());
        prop_assert_eq!(json!(tags), json!(pairs));
        for (name, value) in &pairs {
            let found = tags.get(name);
            prop_assert_eq!(found.as_deref(), Some(&**value));
        }
        prop_assert_eq!(tags.get("no such name"), None);
    }
}

#[test]
fn a_page_past_its_deadline_reports_its_progress() {
    let site = Site::new();
    for day in 0..3 {
        site.seal(day + 1, &[payment("M1", day, MIDNIGHT + day * 24 * HOUR + 5)]);
    }
    let query = ListQuery::of(Filter { any_id: Some(short("C0P01")), ..Filter::default() });
    let days = |first: &str, last: &str| Days {
        first: first.parse().unwrap(),
        last: last.parse().unwrap(),
    };
    let page = site.view().page(&query, Some(Instant::now())).unwrap();
    assert_eq!((page.records, page.searched_back_to), (vec![], Some(MIDNIGHT + 48 * HOUR)));
    assert_eq!(page.days, Some(days("2026-12-19", "2026-12-19")));

    let page = site.view().page(&ListQuery { after: page.next, ..query }, None).unwrap();
    assert_eq!((page.records.len(), page.next), (1, None));
    assert_eq!(page.days, Some(days("2026-12-17", "2026-12-18")));
}

#[test]
fn each_step_of_a_page_searches_one_row_group() {
    let records = Vec::from_iter((0..20).map(|n| payment("M1", n, MIDNIGHT + n)));
    // One sealed file with ten row groups.
    let site = site(&records, (20, 2, u64::MAX));
    let query = ListQuery::of(Filter { id_suffix: Some(short("0007")), ..Filter::default() });
    let mut scan = site.view().page_scan(&query).unwrap();
    // The first step lists the day.
    for _ in 0..=10 {
        assert_eq!(scan.step(false).unwrap(), None);
    }
    let page = scan.step(false).unwrap().unwrap();
    assert_eq!((page.records, page.next), (vec![records[7].clone()], None));
}

#[test]
fn open_records_are_listed_only_on_request_and_at_any_age() {
    let mut site = Site::new();
    let open =
        |n, at, state| BookRecord { state, created_at: at, block: None, ..payment("M1", n, at) };
    let old = open(2, MIDNIGHT - 900 * HOUR, State::Manual);
    let new = open(3, MIDNIGHT, State::WaitPayer);
    site.seal(1, &[payment("M1", 1, MIDNIGHT)]);
    site.live.open = [old.clone(), new.clone()].into();
    let list = |state| {
        let query = ListQuery::parse([("state", state)], TODAY).unwrap();
        site.view().page(&query, None).unwrap().records
    };
    assert_eq!(list("open"), [new.clone(), old.clone()]);
    assert_eq!(list("manual"), [old]);
    assert_eq!(site.records().unwrap().len(), 1);
    assert_eq!(json!(new).get("at"), None);
    assert_eq!(serde_json::from_value::<BookRecord>(json!(new)).unwrap(), new);
}

#[test]
fn sums_do_not_overflow_and_groups_have_a_limit() {
    let mut site = Site::new();
    let most = protocol::money::Amount::MAX;
    let record = |n: u64| BookRecord {
        net: most,
        tags: Some(Tags::new([("n", n.to_string())])),
        ..payment("M1", n, MIDNIGHT)
    };
    site.live.growing.push(file(1, &Vec::from_iter((0..GROUPS_MAX as u64).map(record))));
    let totals = site.totals().unwrap();
    assert_eq!(totals.groups[0].paid, i128::from(most) * GROUPS_MAX as i128);
    assert_eq!(
        serde_json::from_str::<Totals>(&serde_json::to_string(&totals).unwrap()).unwrap(),
        totals
    );

    let query = TotalsQuery::parse([("by", "tag.n")], TODAY).unwrap();
    assert_eq!(site.view().totals(&query).finish().unwrap().groups.len(), GROUPS_MAX);
    site.live.growing[0].push(record(GROUPS_MAX as u64));
    assert!(matches!(site.view().totals(&query).finish(), Err(Error::TooManyGroups)));
}
