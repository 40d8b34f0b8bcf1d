//! Joining the sites' parts of a statement.

use super::*;

const FIRST: Day = Day(20_800);

/// Two days of the application 2021, each with the time of its reconciliation and its amount.
fn holder(name: &str, days: [Option<(u64, i64)>; 2]) -> HolderPart {
    let compared = |(compared_ms, paid)| {
        let sums = ExactSums { paid, fee_parts: 400, ..ExactSums::default() };
        HolderDay { compared_ms, sums: Some(sums), gap: None, ..HolderDay::MISSING }
    };
    let days = days.map(|day| day.map_or(HolderDay::MISSING, compared));
    HolderPart {
        provider: "alipay".into(),
        account: name.into(),
        signers: ["2021".to_owned()].into(),
        days: (0..).map(|later| FIRST.plus(later).to_string()).zip(days).collect(),
    }
}

fn statement_of(parts: &[HolderPart], silent_sites: &[u16]) -> MerchantStatement {
    let accounts = vec![("alipay".into(), "2021".into())];
    let query = StatementQuery { mch: "M1".into(), from: FIRST, to: FIRST.plus(1), accounts };
    assemble(&query, &latest(&query, parts, first_day_on(FIRST)), silent_sites.to_vec(), None)
}

#[test]
fn a_bill_that_was_reconciled_at_two_sites_or_under_two_names_counts_once() {
    for name in ["2021", "2088"] {
        let mut parts =
            [holder("2021", [Some((1, 100)), Some((1, 5))]), holder(name, [None, Some((2, 20))])];
        for _ in 0..2 {
            let MerchantStatement { complete, total, .. } = statement_of(&parts, &[]);
            assert_eq!((complete, total.paid, total.fees, total.net), (true, 120, 1, 119));
            parts.reverse();
        }
    }
}

#[test]
fn a_missing_day_account_or_site_is_never_taken_for_zero() {
    let shape = |it: MerchantStatement| (it.complete, it.rows.len(), it.gaps.len());
    assert_eq!(shape(statement_of(&[], &[])), (false, 0, 2));
    assert_eq!(shape(statement_of(&[holder("2021", [Some((1, 1)), None])], &[])), (false, 1, 1));
    assert_eq!(shape(statement_of(&[holder("2021", [Some((1, 1)); 2])], &[2])), (false, 2, 0));
}

#[test]
fn a_removed_channel_needs_its_bills_and_unreadable_books_are_incomplete() {
    let is_complete = |account: &str, books_error: Option<String>| {
        let accounts = vec![(UNKNOWN_PROVIDER.into(), account.into())];
        let query = StatementQuery { mch: "M1".into(), from: FIRST, to: FIRST.plus(1), accounts };
        let bills = latest(&query, &[holder("2021", [Some((1, 1)); 2])], first_day_on(FIRST));
        assemble(&query, &bills, Vec::new(), books_error).complete
    };
    assert!(is_complete("2021", None));
    assert!(!is_complete("2022", None) && !is_complete("2021", Some("damaged".into())));
}

#[test]
fn a_month_needs_the_bills_of_open_or_used_accounts_from_the_clusters_first_day() {
    // Days count from the period's first.
    let missing = |expected_from: Option<i32>, used: &[(&str, i32)], first_day| {
        let used =
            used.iter().map(|&(it, day)| (("alipay".to_owned(), it.to_owned()), FIRST.plus(day)));
        let query = StatementQuery {
            mch: String::new(),
            from: FIRST,
            to: FIRST.plus(1),
            accounts: Vec::new(),
        };
        let expected_from = expected_from.map(|day| FIRST.plus(day).to_string());
        let (holder, merchants) = (holder("2021", [None; 2]), BTreeMap::new());
        let found = [(1, crate::api::HolderSums { holder, expected_from, merchants })];
        platform::needed_bills(&query, &used.collect(), &found, first_day_on(FIRST.plus(first_day)))
            .len()
    };
    for (day, count) in [(-1, 2), (0, 2), (1, 1), (2, 0)] {
        assert_eq!(missing(Some(0), &[], day), count);
        assert_eq!(missing(Some(day), &[], 0), count);
        assert_eq!(missing(Some(9), &[("2021", day)], 0), count);
        assert_eq!(missing(None, &[("2021", day)], 0), count);
        assert_eq!(missing(None, &[("19/1", day), ("19/2", day)], 0), count);
    }
}

#[test]
fn names_and_ids_stay_text_in_a_spreadsheet() {
    for text in ["=1+1", "007", "2088000000000001", "MAR1", "3月1日", "True", "¥5", "1e5"] {
        assert_eq!(books::spreadsheet_cell(text), format!("\"'{text}\""));
    }
    assert_eq!(books::spreadsheet_cell("1号店,\"M1\";=2"), "\"1号店,\"\"M1\"\";'=2\"");
}

#[test]
fn the_net_lacks_discounts_and_unknown_ones_are_not_taken_for_zero() {
    let released = r#"{"payments":1,"paid":10000,"refunds":0,"refunded":0,"fee_parts":48000,
        "expected_parts":48000,"unchecked":0}"#;
    let old: ExactSums = serde_json::from_str(released).unwrap();
    let new = ExactSums { discounts: Some(2_000), ..old };
    let shown = |sums: StatementSums| (sums.discounts, sums.net);
    assert_eq!(shown(rounded(&[new], false)), (Some(2_000), 7_952));
    assert_eq!(shown(rounded(&[old, new], false)), (None, 9_952 + 7_952));
}

#[test]
fn one_day_without_the_books_sums_hides_the_difference_of_the_whole_period() {
    let mut part = holder("2021", [Some((1, 6_000)), Some((1, 500))]);
    for (day, books_net) in part.days.values_mut().zip([9_617, 500]) {
        day.has_books = true;
        day.sums = day.sums.map(|sums| ExactSums { books_net, ..sums });
    }
    let shown = |part: &HolderPart| {
        let statement = statement_of(std::slice::from_ref(part), &[]);
        let mut sums = ExactSums::default();
        part.days.values().flat_map(|day| &day.sums).for_each(|it| sums.include(it));
        let (holder, merchants) = (part.clone(), [("M1".to_owned(), sums)].into());
        let month =
            platform::rows(vec![crate::api::HolderSums { holder, expected_from: None, merchants }]);
        [&statement.rows[0].sums, &statement.total, &month[0].sums].map(|it| it.difference)
    };
    assert_eq!(shown(&part), [Some(3_617); 3]);
    // Its bill does not name the merchant, but the books of that day may.
    let released = r#"{"compared_ms":1,"sums":null,"gap":null,"differences":1}"#;
    part.days.insert(FIRST.plus(1).to_string(), serde_json::from_str(released).unwrap());
    assert_eq!(shown(&part), [Some(3_617), None, None]);
}

#[test]
fn a_copy_yields_to_its_original_unless_it_is_accepted() {
    let version = |site, copied, gap| {
        let mut part = holder("2021", [Some((1, 1)); 2]);
        part.days.values_mut().for_each(|day| (day.copied, day.gap) = (copied, gap));
        with_site(site, part)
    };
    for (gap, site) in [(Some(GapCause::Differs), 1), (None, 2)] {
        let mut parts = [version(1, false, Some(GapCause::Differs)), version(2, true, gap)];
        for _ in 0..2 {
            assert_eq!(statement_of(&parts, &[]).rows[0].site, Some(site));
            parts.reverse();
        }
    }
}

#[test]
fn a_service_providers_day_is_not_taken_from_the_books_beside_its_sellers_bills() {
    let provider = holder("2021", [None; 2]);
    let seller = HolderPart { signers: ["2021/2088".into()].into(), ..holder("2088", [None; 2]) };
    let signers = |account| from_books::signers(&[&provider, &seller], "alipay", account);
    assert_eq!([signers("2021"), signers("2088")], [None, Some(seller.signers.clone())]);
}

#[test]
fn an_account_in_a_named_set_needs_its_providers_bills() {
    let of = |set: &str| {
        billed(AccountView { provider: set.into(), account: "1".into(), ..Default::default() })
    };
    assert_eq!([of("alipay:b"), of("iso8583:b")], [Some(("alipay".into(), "1".into())), None]);
}

fn first_day_on(day: Day) -> book_totals::FirstDay<'static> {
    book_totals::FirstDay { start_ms: day.start_ms(), csv_bills: &[] }
}

#[test]
fn a_provider_west_of_beijing_may_bill_the_first_payments_a_day_earlier() {
    let entry = serde_json::json!([{
        "name": "a", "channels": [1], "currencies": ["USD"], "from": "2020-01-01",
        "clearing_days": 0, "time_zone": "-10:00",
    }]);
    let csv_bills: Vec<BillSection> = serde_json::from_value(entry).unwrap();
    let first = book_totals::FirstDay { start_ms: FIRST.start_ms(), csv_bills: &csv_bills };
    assert_eq!([first.of("csv", "aUSD"), first.of("csv", "bUSD")], [FIRST.plus(-1), FIRST]);
}

#[test]
fn a_merchants_own_statement_joins_holders_and_keeps_currencies_apart() {
    let query = StatementQuery { mch: "M1".into(), from: FIRST, to: FIRST, accounts: Vec::new() };
    let day = FIRST.to_string();
    let bill = |provider: &str, name: &str, paid: Option<i64>| {
        let state = holder(name, [paid.map(|paid| (1, paid)), None]).days.remove(&day).unwrap();
        ((day.clone(), provider.to_owned(), name.to_owned()), state)
    };
    let mut bills = Bills::from([
        bill("alipay", "2021", Some(100)),
        bill("alipay", "2088", Some(20)),
        bill("csv", "bankUSD", Some(7)),
    ]);
    assert!(monthly::assemble(&query, &bills, true).complete);
    let during_outage = monthly::assemble(&query, &bills, false);
    assert!(during_outage.partial && !during_outage.complete);
    bills.extend([bill("wechatpay", "190", None), bill("wechatpay", "191", None)]);
    let part = |currency, provider: &str, paid: i64, fees: i64| {
        let total = serde_json::json!({
            "payments": 0, "paid": paid, "refunds": 0, "refunded": 0, "discounts": null,
            "fees": fees, "net": paid - fees,
        });
        let mut row = total.clone();
        (row["day"], row["provider"]) = (day.as_str().into(), provider.into());
        serde_json::json!({ "currency": currency, "total": total, "rows": [row] })
    };
    assert_eq!(
        serde_json::json!(monthly::assemble(&query, &bills, true)),
        serde_json::json!({
            "mch_id": "M1", "month": day[..7], "from": day, "to": day, "complete": false,
            "incomplete_days": [{ "day": day, "provider": "wechatpay" }],
            "currencies": [part("CNY", "alipay", 120, 1), part("USD", "other", 7, 0)],
        })
    );
}

#[test]
fn a_merchants_month_ends_yesterday_in_beijing_at_the_latest() {
    let days = |month, today: &str| {
        let now_ms = today.parse::<Day>().unwrap().local_start_ms(8 * 60);
        monthly::days_of(month, now_ms).ok().map(|(from, to)| format!("{from} {to}"))
    };
    assert_eq!(days("2026-12", "2027-03-01").unwrap(), "2026-12-01 2026-12-31");
    assert_eq!(days("2026-12", "2026-12-17").unwrap(), "2026-12-01 2026-12-16");
    assert_eq!(days("2026-12", "2026-12-01").unwrap(), "2026-12-01 2026-11-30");
    for month in ["2027-01", "2026-13", "2026-12-01", "today", "0001-01", ""] {
        assert_eq!(days(month, "2026-12-31"), None, "{month}");
    }
}
