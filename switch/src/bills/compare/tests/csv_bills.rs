//! Tests of CSV bills from an acquirer that clears within two days, using real files.

use super::*;
use crate::bills::results::Results;
use crate::bills::{Accounts, ReconcileError, Reconciler, Report, retention};
use crate::channel::bill::csv;
use crate::config::bills::BillSection;

/// The retrieval reference number that was sent for payment 1, at noon.
const RRN: &str = "635104000001";

struct Site {
    books: MemoryBooks,
    checks_all_rows: bool,
    rates: Vec<FeeSection>,
    zone: Option<books::Zone>,
    dir: tempfile::TempDir,
}

impl Ledger for Site {
    fn as_of(&mut self) -> Result<u64, String> {
        Ok(at(9 * MIDNIGHT))
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        self.books.namespace()
    }

    fn sent_rrn(&mut self, record: &BookRecord) -> Result<Option<String>, String> {
        Ok(Some(format!("635104{:06}", record.transaction_id.sequence())))
    }

    fn records(
        &mut self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), String> {
        self.books.records(filter, each)
    }
}

impl Site {
    fn new(records: &[&BookRecord]) -> Self {
        Self {
            books: World::of(records, &[]).books,
            checks_all_rows: true,
            rates: Vec::new(),
            zone: None,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn reconciler(&self) -> Reconciler {
        let is_cards = self.books.records.iter().all(|it| it.method == Method::Card);
        let section = BillSection {
            name: "a".into(),
            channels: vec![2],
            account: is_cards.then(|| "SHOP".into()),
            currencies: vec!["JPY".into()],
            from: DAY,
            to: Some(DAY.plus(4)),
            clearing_days: 2,
            time_zone: self.zone.clone(),
        };
        let mut account = Accounts::default().named(&csv::LAYOUT, "aJPY").unwrap();
        account.scope.channels = vec![2];
        account.scope.csv =
            Some(CsvScope { section, is_cards, checks_all_rows: self.checks_all_rows });
        account.rates = self.rates.as_slice().into();
        Reconciler::open(self.dir.path(), account, at(9 * MIDNIGHT)).unwrap()
    }

    /// Reconciles a day's bill. `rows` are separated by spaces, and have a kind, an ID, a reference
    /// and an amount. A fee other than 1 follows `@`.
    fn upload(&mut self, day: i32, rows: &str) -> Result<Report, ReconcileError> {
        let (day, path) = (DAY.plus(day), self.dir.path().join("file"));
        let rows = rows.split_whitespace().map(|it| it.split_once('@').unwrap_or((it, "1")));
        let rows = String::from_iter(rows.map(|(row, fee)| format!("{row},JPY,{fee},{day}\n")));
        std::fs::write(&path, format!("kind,id,reference,amount,currency,fee,time\n{rows}"))
            .unwrap();
        self.reconciler().compare(day, Some(&path), self)
    }
}

/// The days and kinds of the findings once five bills are in. `|` separates the days.
fn findings(records: &[&BookRecord], bills: &str) -> String {
    findings_at(Site::new(records), bills)
}

fn findings_at(mut site: Site, bills: &str) -> String {
    let (mut bills, mut all) = (bills.split('|'), Vec::new());
    for day in 0..5 {
        site.upload(day, bills.next().unwrap_or("")).unwrap();
    }
    for day in 0..5 {
        let Report { comparison, totals, .. } =
            site.reconciler().compare_stored(DAY.plus(day), &mut site).unwrap();
        let bridged: i128 = comparison.bridge().map(|it| it.paid - it.refunded).sum();
        let BookTotals { paid, refunded, .. } = comparison.book_totals();
        assert_eq!(i128::from(totals.paid - totals.refunded) + bridged, paid - refunded);
        let stated: i64 = comparison.sums().values().map(|it| it.refunded).sum();
        assert_eq!(stated, totals.refunded);
        all.extend(comparison.findings().map(|it| format!("{day} {}", it.class.name())));
    }
    all.join(", ")
}

fn approved(reference: &str) -> Option<ShortText> {
    ShortText::new(format!("A1/{reference}").as_bytes()).filter(|_| !reference.is_empty())
}

fn card(payment: u64, reference: &str) -> BookRecord {
    BookRecord {
        method: Method::Card,
        currency: Currency::new(*b"JPY").unwrap(),
        account: Some("SHOP/T1/5411".into()),
        channel_ref: approved(reference),
        ..paid(payment, at(NOON), at(NOON))
    }
}

#[test]
fn a_purchase_is_billed_once_within_the_clearing_delay() {
    let record = card(1, "000000000007");
    for (bills, expected) in [
        ("charge,X,1250", ""),
        ("||charge,X,1250", ""),
        ("||||charge,X,1250", "2 only_here"),
        ("charge,X,1251", "0 amount"),
        ("charge,X,1250 charge,X,1250", "0 twice"),
        ("charge,X,1250||||charge,X,1250", "4 twice"),
        ("||charge,X,1250|reversal,X,1250", "3 state"),
        ("charge,X,1250||||refund,X,50", "4 only_there"),
    ] {
        for id in [",7".to_owned(), format!("{},", charge(1, 1))] {
            assert_eq!(findings(&[&record], &bills.replace('X', &id)), expected, "{bills} {id}");
        }
    }
    let after_midnight = BookRecord { at: at(30 * HOUR), created_at: at(30 * HOUR), ..record };
    assert_eq!(findings(&[&after_midnight], "charge,,7,1250"), "");
}

#[test]
fn a_failed_purchase_must_be_reversed_in_full() {
    let failed = unpaid(State::Failed, &card(1, ""));
    for (bills, expected) in [
        ("", ""),
        ("charge,,X,600 reversal,,X,600", ""),
        ("charge,,X,1250||reversal,,X,1250", ""),
        ("charge,,X,600", "0 state"),
        ("charge,,X,1250 reversal,,X,1000", "0 state"),
        ("charge,,X,600 reversal,,X,1250", "0 amount"),
        ("charge,,theirs,1250", "0 only_there"),
    ] {
        assert_eq!(findings(&[&failed], &bills.replace('X', RRN)), expected, "{bills}");
    }
    let report = Site::new(&[&failed]).upload(0, &format!("charge,,{RRN},600")).unwrap();
    let undecided = report.comparison.findings().next().unwrap();
    assert!(undecided.next.unwrap().ends_with(" --bill FILE"));
    let after_error = BookRecord { channel_ref: ShortText::new(b"96"), ..failed };
    assert_eq!(findings(&[&after_error], &format!("charge,,{RRN},1250")), "0 state");
    let decided_as_paid = BookRecord { at: at(2 * MIDNIGHT + NOON), ..card(1, "") };
    assert_eq!(findings(&[&decided_as_paid], &format!("charge,,{RRN},1250")), "");
}

#[test]
fn captures_and_refunds_move_money_and_voids_do_not() {
    let captured = BookRecord { capture_ref: approved("8"), moved: 600, ..card(1, "7") };
    let voided = unpaid(State::Closed, &card(2, "9"));
    let refunded = BookRecord {
        channel_ref: approved("10"),
        ..refund(Of::Refund, &captured, at(NOON), at(NOON))
    };
    for (bills, expected) in [
        ("authorisation,,7,1250 capture,,8,600 void,,7,650 void,,9,1250|refund,,10,250", ""),
        ("capture,,7,600 refund,,10,250 capture,,9,1250", "0 state"),
        ("capture,,7,600 capture,,8,600", "0 twice, 2 only_here"),
    ] {
        assert_eq!(findings(&[&captured, &voided, &refunded], bills), expected, "{bills}");
    }
}

#[test]
fn a_reference_must_be_unique_within_its_channel_and_account() {
    let (own, other) = (card(1, "7"), card(2, "007"));
    let report = Site::new(&[&own, &other]).upload(0, "charge,,7,1250").unwrap();
    let finding = report.comparison.findings().next().unwrap();
    assert_eq!((finding.class, &*finding.id), (Class::Ambiguous, "7"));
    assert_eq!(report.comparison.sums()["M000001"].paid, 0);
    let with_ids = format!("charge,{},7,1250 charge,{},7,1250", charge(1, 1), charge(2, 1));
    assert_eq!(findings(&[&own, &other], &with_ids), "");
    let elsewhere = BookRecord { channel: Some(3), ..other.clone() };
    let neighbour = BookRecord { account: Some("SHOP2/T1/5411".into()), ..card(3, "7") };
    assert_eq!(findings(&[&own, &elsewhere, &neighbour], "charge,,7,1250"), "");
    let in_euro = BookRecord { currency: Currency::new(*b"EUR").unwrap(), ..other };
    assert_eq!(findings(&[&in_euro], ""), "");
    assert_eq!(findings(&[&in_euro], "charge,,7,1250"), "0 amount");
}

#[test]
fn nothing_before_the_first_day_is_expected_or_counted_again() {
    let early = BookRecord { at: at(0) - NOON, created_at: at(0) - NOON, ..card(1, "7") };
    assert_eq!(findings(&[&early], ""), "");
    let mut site = Site::new(&[&early, &card(2, "8")]);
    let comparison = site.upload(0, "charge,,7,1250 charge,,8,1250").unwrap().comparison;
    assert_eq!((comparison.differences(), comparison.sums()["M000001"].paid), (0, 1_250));
    assert!(
        matches!(site.upload(-1, ""), Err(ReconcileError::Rejected(why)) if why.contains("is outside"))
    );
    let results =
        Results::read(&Results::path_of(site.dir.path(), site.reconciler().scope())).unwrap();
    assert_eq!(Vec::from_iter(results.overdue(at(5 * MIDNIGHT))), [DAY.plus(1)]);
    assert_eq!(retention::delete_old(site.dir.path(), 1, at(3 * MIDNIGHT)).unwrap(), 0);
}

#[test]
fn a_file_that_comes_late_reopens_the_days_that_may_duplicate_it() {
    let mut site = Site::new(&[&card(1, "7")]);
    for day in [1, 0] {
        assert_eq!(site.upload(day, "charge,,7,1250").unwrap().comparison.differences(), 0);
    }
    assert_eq!(site.reconciler().days_to_reconcile().unwrap()[0], DAY.plus(1));
}

#[test]
fn a_corrected_file_that_drops_a_reversal_reopens_the_day_of_its_charge() {
    let mut site = Site::new(&[&unpaid(State::Failed, &card(1, ""))]);
    site.upload(2, "").unwrap();
    site.upload(1, &format!("reversal,,{RRN},600")).unwrap();
    let report = site.upload(0, &format!("charge,,{RRN},600")).unwrap();
    assert_eq!(report.comparison.findings().count(), 0);
    let remarks = site.upload(1, "").unwrap().totals.remarks;
    assert!(remarks.contains(&format!("{DAY} was reconciled again, and has differences.")));
    assert_eq!(site.reconciler().days_to_reconcile().unwrap()[0], DAY);
}

#[test]
fn a_reversed_purchase_that_operators_decide_as_paid_is_found() {
    let rows = format!("charge,,{RRN},1250 reversal,,{RRN},1250");
    let mut in_doubt = Site::new(&[&unpaid(State::Manual, &card(1, ""))]);
    assert!(in_doubt.upload(0, &rows).unwrap().comparison.is_unfinished());
    let decided = BookRecord { at: at(2 * MIDNIGHT + NOON), ..card(1, "") };
    assert_eq!(findings(&[&decided], &rows), "0 state");
}

#[test]
fn a_reversal_without_a_charge_is_a_difference() {
    let (noon, id) = (at(MIDNIGHT + NOON), charge(1, 1));
    let failed = BookRecord { at: noon, created_at: noon, ..unpaid(State::Failed, &card(1, "")) };
    assert_eq!(findings(&[&failed], &format!("|reversal,{id},,600")), "1 only_there");
    assert_eq!(findings(&[&failed], &format!("|reversal,{id},,600|charge,{id},,600")), "");
}

#[test]
fn a_refund_does_not_count_a_charge_from_before_the_first_day_again() {
    let early = BookRecord { at: at(0) - NOON, created_at: at(0) - NOON, ..card(1, "7") };
    let refunded = refund(Of::Refund, &card(1, "8"), at(NOON), at(NOON));
    let rows = format!("charge,{},,1250 refund,{},,250", charge(1, 1), refunded.refund_no.unwrap());
    let comparison = Site::new(&[&early, &refunded]).upload(0, &rows).unwrap().comparison;
    let sums = comparison.sums()["M000001"];
    assert_eq!((sums.paid, sums.refunded), (0, 250));
}

#[test]
fn our_refund_under_the_reference_of_its_charge_is_not_offered_as_external() {
    let (sale, refunded) = (card(1, "7"), refund(Of::Refund, &card(1, "8"), at(NOON), at(NOON)));
    for (own_row, command) in [("", "admin explain"), ("refund,,8,250", "admin returned")] {
        let rows = format!("charge,,7,1250 refund,,7,250 {own_row}");
        let comparison = Site::new(&[&sale, &refunded]).upload(0, &rows).unwrap().comparison;
        let next = comparison.findings().next().unwrap().next.unwrap();
        assert!(next.contains(command), "{next}");
    }
}

#[test]
fn the_last_bill_leaves_nothing_undecided_or_overdue() {
    let noon = at(3 * MIDNIGHT + NOON);
    let record = BookRecord { at: noon, created_at: noon, ..card(1, "7") };
    assert_eq!(findings(&[&record], "||||charge,,8,1"), "4 only_there, 4 only_here");
    let mut site = Site::new(&[]);
    (0..5).for_each(|day| drop(site.upload(day, "").unwrap()));
    let results =
        Results::read(&Results::path_of(site.dir.path(), site.reconciler().scope())).unwrap();
    assert_eq!(results.overdue(at(30 * MIDNIGHT)).count(), 0);
}

#[test]
fn a_card_number_is_neither_stored_nor_quoted() {
    let mut site = Site::new(&[]);
    for row in ["charge,,X,1", "charge,X,7,1", "charge,,7,X", "X,,7,1"] {
        let error =
            site.upload(0, &row.replace('X', "4111111111111111")).err().unwrap().to_string();
        assert!(error.contains("line 2: it seems") && !error.contains("41111111"), "{error}");
    }
    assert_eq!(crate::bills::stored_bill(site.dir.path(), site.reconciler().scope(), DAY), None);
    assert!(site.upload(0, "charge,,04111111111111111,1").is_ok());
}

#[test]
fn a_late_reversal_names_its_purchase() {
    let failed = unpaid(State::Failed, &card(1, ""));
    for id in [format!(",{RRN}"), format!("{},", charge(1, 1))] {
        for (charged, reversed) in [(0, 3), (0, 4), (2, 3)] {
            let mut site = Site::new(&[&failed]);
            let row = format!("charge,{id},1250");
            for day in 0..reversed {
                site.upload(day, if day == charged { &row } else { "" }).unwrap();
            }
            let report = site.upload(reversed, &format!("reversal,{id},1250")).unwrap();
            let finding = report.comparison.findings().next().unwrap();
            assert_eq!(finding.transaction_id, Some(failed.transaction_id.to_string()));
            assert!(finding.text.contains("late reversal"), "{finding:?}");
        }
    }
    let bills = "charge,,theirs,1250|||reversal,,theirs,1250";
    assert_eq!(findings(&[&failed], bills), "0 only_there, 3 state");
}

#[test]
fn records_before_the_first_day_count_only_for_fees() {
    let early = BookRecord { at: at(0) - NOON, created_at: at(0) - NOON, ..card(1, "7") };
    let refunded = refund(Of::Refund, &card(1, "8"), early.at, early.at);
    let by_id =
        format!("charge,{},,1250 refund,{},,250", charge(1, 1), refunded.refund_no.unwrap());
    for (rows, expected) in [
        (by_id.as_str(), (0, 0)),
        ("charge,,7,1250 refund,,8,250", (0, 0)),
        ("charge,,7,1250 charge,,7,1250", (1_250, 0)),
        ("reversal,,7,1250 charge,,7,1250", (0, 1_250)),
    ] {
        let sums = Site::new(&[&early, &refunded]).upload(0, rows).unwrap().comparison.sums()[""];
        assert_eq!((sums.paid, sums.refunded), expected, "{rows}");
        assert_eq!(crate::channel::bill::rounded_fen(sums.fee_parts.into()), 2);
    }
}

#[test]
fn own_providers_and_bridges_match_by_id_and_by_whole_reference() {
    for account in [Some("shop".into()), None] {
        let [channel_ref, refund_ref] = [b"p/7", b"r/7"].map(|it| ShortText::new(it));
        let sale = BookRecord { method: Method::Micropay, account, channel_ref, ..card(1, "") };
        let refunded =
            BookRecord { channel_ref: refund_ref, ..refund(Of::Refund, &sale, sale.at, sale.at) };
        let ids = [sale.charge_no, refunded.refund_no].map(|it| format!("{},", it.unwrap()));
        for [p, r] in [ids, [",p/7", ",r/7"].map(String::from)] {
            for (bills, expected) in [
                (format!("charge,{p},1250||refund,{r},250"), ""),
                (format!("charge,{p},1250 refund,{r},251"), "0 amount"),
                (format!("charge,{p},1250"), "2 only_here"),
                (format!("charge,{p},1250 refund,{r},250||||charge,{p},1250"), "4 twice"),
                (format!("charge,,x/7,1250 refund,{r},250"), "0 only_there, 2 only_here"),
            ] {
                assert_eq!(findings(&[&sale, &refunded], &bills), expected, "{bills}");
            }
        }
    }
}

#[test]
fn an_unbilled_record_of_the_first_hours_points_to_the_previous_file() {
    for (hour, may_be_earlier) in [(3, true), (21, false)] {
        let record =
            BookRecord { at: at(hour * HOUR), created_at: at(hour * HOUR), ..card(1, "7") };
        let mut site = Site::new(&[&record]);
        let [.., last] = [0, 1, 2].map(|day| site.upload(day, "").unwrap());
        let finding = last.comparison.findings().next().unwrap();
        assert_eq!(finding.text.contains("before the first day"), may_be_earlier);
    }
}

#[test]
fn a_bill_covers_only_its_account_at_its_channels() {
    let report = Site::new(&[&card(1, "7")]).upload(0, "charge,,7,1250").unwrap();
    for (channel, account, is_covered) in
        [(2, "SHOP/T1/5411", true), (3, "SHOP/T1/5411", false), (2, "SHOP2/T1/5411", false)]
    {
        let record =
            BookRecord { channel: Some(channel), account: Some(account.into()), ..card(1, "7") };
        assert_eq!(report.comparison.scope.covers(&record), is_covered, "{channel} {account}");
    }
}

#[test]
fn unread_columns_are_not_stored_and_do_not_survive_a_correction() {
    let mut site = Site::new(&[]);
    let (path, folder) = (site.dir.path().join("file"), site.dir.path().join("csv-aJPY"));
    let file = |amount: u8| {
        let header = "Title\nkind;card;reference;amount;currency;fee;time";
        format!("{header}\n\ncharge;4111111111111111;a,b;{amount};JPY;;20261217\n")
    };
    let mut desk = site.reconciler();
    std::fs::write(folder.join(format!("{DAY}.gz.until-1")), file(1)).unwrap();
    std::fs::write(folder.join(format!("{DAY}.txt")), file(2)).unwrap();
    std::fs::write(&path, file(3)).unwrap();
    for named in [None, Some(&*path), Some(&*path), None] {
        let report = desk.compare(DAY, named, &mut site).unwrap();
        let finding = report.comparison.findings().next().unwrap();
        assert_eq!((&*finding.id, finding.line), ("a,b", Some(4)));
    }
    let stored = std::fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let mut stored = Vec::from_iter(stored.map(|it| std::fs::read_to_string(it).unwrap()));
    stored.sort();
    let header = "\nkind,reference,amount,currency,fee,time";
    assert_eq!(stored, [1, 2, 3].map(|it| format!("{header}\n\ncharge,\"a,b\",{it},JPY,,{DAY}\n")));
}

fn in_zone(zone: &str, sold_at: u64) -> Site {
    let record = BookRecord { at: sold_at, created_at: sold_at, ..card(1, "7") };
    Site { zone: Some(zone.parse().unwrap()), ..Site::new(&[&record]) }
}

#[test]
fn days_follow_the_time_zone_of_the_provider() {
    for (zone, hour, bills, expected) in [
        ("+11:00", 23, "|||charge,,7,1250", ""),
        ("+11:00", 23, "", "3 only_here"),
        ("America/New_York", 12, "", ""),
        ("America/New_York", 14, "", "2 only_here"),
        ("America/New_York", 36, "", "2 only_here"),
    ] {
        assert_eq!(findings_at(in_zone(zone, at(hour * HOUR)), bills), expected, "{zone} {hour}");
    }
    let mut site = in_zone("-05:00", at(36 * HOUR));
    assert_eq!(site.upload(0, "charge,,7,1250").unwrap().comparison.bridge().count(), 0);
    let results =
        Results::read(&Results::path_of(site.dir.path(), site.reconciler().scope())).unwrap();
    assert_eq!([5, 6].map(|day| results.overdue(at(day * MIDNIGHT)).count()), [0, 1]);
}

#[test]
fn statements_count_a_sale_near_the_first_or_last_day_once_in_any_zone() {
    for zone in ["-05:00", "+11:00"] {
        for (day, edge) in [(0, at(0)), (4, at(5 * MIDNIGHT))] {
            for sold_at in [edge - 4 * HOUR, edge - HOUR, edge + HOUR, edge + 14 * HOUR] {
                let (mut site, in_beijing) = (in_zone(zone, sold_at), LAYOUT.day_of(sold_at));
                let Comparison { scope, fees, .. } =
                    site.upload(day, "charge,,7,1250").unwrap().comparison;
                let hours = scope.csv.as_ref().unwrap().section.unbilled_hours(in_beijing);
                let is_from_books =
                    !scope.has_bill(in_beijing) || hours.is_some_and(|it| it.contains(&sold_at));
                let sums = fees.sums.get("M000001").map(|it| (it.paid, it.books_net));
                assert_eq!(sums, (!is_from_books).then_some((1_250, 1_250)), "{zone} {sold_at}");
            }
        }
    }
}

#[test]
fn a_void_reverses_a_purchase_but_not_an_authorisation() {
    let (sale, failed) = (card(1, RRN), unpaid(State::Failed, &card(1, "")));
    let decided = BookRecord { moved: 600, net: 600, ..sale.clone() };
    let captured = BookRecord { capture_ref: approved("8"), ..decided.clone() };
    let closed = unpaid(State::Closed, &sale);
    for (record, bills, expected) in [
        (&sale, "charge,X,1250 void,X,1250", "0 state"),
        (&sale, "capture,X,1250|void,X,1250", "1 state"),
        (&sale, "charge,X,1250||||void,X,1250", "4 state"),
        (&sale, "void,X,1250", "0 state, 2 only_here"),
        (&sale, "charge,X,1250 void,X,50", "0 only_there"),
        (&failed, "void,X,1250 charge,X,1250", ""),
        (&failed, "charge,X,1250||void,X,1250", ""),
        (&failed, "charge,X,1250||||void,X,1250", "0 state, 4 state"),
        (&failed, "|void,X,1250", ""),
        (&closed, "authorisation,X,1250||||void,X,1250", ""),
        (&closed, "capture,X,1250 void,X,1250", "0 state"),
        (&closed, "capture,X,1250 void,X,1250|reversal,X,1250", ""),
        (&captured, "charge,X,600 void,X,650", ""),
        (&captured, "capture,,8,600||||void,X,650", ""),
        (&captured, "capture,,8,600|void,,8,600", "1 state"),
        (&decided, "charge,X,600 void,X,600", "0 state"),
        (&decided, "capture,X,600 void,X,650", ""),
    ] {
        for id in [format!(",{RRN}"), format!("{},", charge(1, 1))] {
            assert_eq!(findings(&[record], &bills.replace('X', &id)), expected, "{bills} {id}");
        }
    }
    let whole = BookRecord { capture_ref: approved("7"), ..card(1, "7") };
    let report = Site::new(&[&whole]).upload(0, "capture,,7,1250 void,,7,1250").unwrap();
    assert_eq!((report.comparison.differences(), report.totals.remarks.len()), (0, 1));
    let totals =
        Site::new(&[]).upload(0, "charge,,7,9 void,,7,9 void,,8,5 void,,,5").unwrap().totals;
    assert_eq!((totals.refunds, totals.refunded), (1, 9));
    assert!(totals.remarks[0].contains("2 of the voids, first on line 4"), "{totals:?}");
}

/// Returns the merchant's fees, and the fees that belong to no merchant.
fn fees(report: &Report) -> [i64; 2] {
    let parts = |mch| report.comparison.sums().get(mch).map_or(0, |it| it.fee_parts);
    ["M000001", ""].map(|mch| parts(mch) / crate::channel::bill::PARTS)
}

#[test]
fn a_fee_row_belongs_to_the_merchant_of_its_reference() {
    let (sale, closed) = (card(1, "7"), unpaid(State::Closed, &card(2, "8")));
    let other = BookRecord { mch_id: MchId::parse(b"M2").unwrap(), ..card(4, "9") };
    let by_id = format!("other,{},,0@8", charge(1, 1));
    for (rows, expected) in [
        ("charge,,7,1250@ other,,7,0@8", [8, 0]),
        ("other,,7,1250@8 other,,,0@2 other,,6,0@1", [8, 3]),
        (&by_id, [8, 0]),
        ("authorisation,,8,1250@3 void,,8,1250@-1", [2, 0]),
        ("other,,9,0@8", [0, 8]),
    ] {
        for day in [0, 4] {
            let report =
                Site::new(&[&sale, &closed, &card(3, "9"), &other]).upload(day, rows).unwrap();
            assert_eq!((fees(&report), report.comparison.differences()), (expected, 0), "{rows}");
            assert_eq!(
                report.totals.remarks.concat().contains("1 of the fee rows"),
                expected[1] > 0
            );
        }
    }
    let many = Vec::from_iter((1..=300).map(|it| card(it, &it.to_string())));
    let rows = String::from_iter((1..=300).map(|it| format!("other,,{it},0 ")));
    assert_eq!(fees(&Site::new(&Vec::from_iter(&many)).upload(4, &rows).unwrap()), [300, 0]);
}

#[test]
fn the_fee_of_a_charge_is_checked_together_with_its_fee_rows() {
    let (sale, refunded) = (card(1, "7"), refund(Of::Refund, &card(1, "8"), at(NOON), at(NOON)));
    for rows in ["charge,,7,1250@-8", "capture,,7,1250@-8", "other,,7,0@-8 charge,,7,1250@"] {
        assert_eq!(findings(&[&sale], rows), "0 fee", "{rows}");
    }
    let rate = format!("service = 'csv'\naccount = 'aJPY'\nfrom = '{DAY}'\npercent = '0.6'");
    for (rows, expected) in [
        ("charge,,7,1250@ other,,7,0@8 refund,,8,250@ other,,7,0@-2", ""),
        ("charge,,7,1250@8 authorisation,,7,1250@3 refund,,8,250@-2 other,,8,0@5", ""),
        ("charge,,7,1250@8 other,,7,0@8 refund,,8,250", "0 fee"),
    ] {
        let site =
            Site { rates: vec![toml::from_str(&rate).unwrap()], ..Site::new(&[&sale, &refunded]) };
        assert_eq!(findings_at(site, rows), expected, "{rows}");
    }
}

#[test]
fn a_day_accepted_under_the_earlier_rules_stays_accepted_until_it_gets_a_file() {
    let rows = "charge,,7,1251@-8 void,,7,1250";
    let mut site = Site { checks_all_rows: false, ..Site::new(&[&card(1, "7")]) };
    site.upload(0, rows).unwrap();
    site.checks_all_rows = true;
    for differences in [1, 3] {
        assert_eq!(site.reconciler().accept(DAY, "a".into(), "b".into()), Ok(differences));
        for _ in 0..2 {
            let report = site.reconciler().compare_stored(DAY, &mut site).unwrap();
            assert!(report.accepted.is_some());
            assert_eq!(report.totals.remarks.concat().contains("--bill"), differences == 1);
        }
        site.upload(0, rows).unwrap();
    }
    // The earlier rules end with the acceptance.
    let mut site = Site { checks_all_rows: false, ..Site::new(&[]) };
    site.upload(0, "charge,,7,1250 void,,7,1250").unwrap();
    site.reconciler().accept(DAY, "a".into(), "b".into()).unwrap();
    site.books.records.push(card(1, "7"));
    assert_eq!(
        site.reconciler().compare_stored(DAY, &mut site).unwrap().comparison.differences(),
        1
    );
}

#[test]
fn a_sale_is_missing_so_far_until_another_bill_has_it() {
    let mut site = Site::new(&[&card(1, "7"), &card(2, "8")]);
    let bridge = |it: &Report| Vec::from_iter(it.comparison.bridge().map(|it| (it.cause, it.paid)));
    let report = site.upload(0, "").unwrap();
    assert_eq!(bridge(&report), [(Cause::NotBilledYet, 2_500)]);
    assert!(report.totals.remarks[0].ends_with("missing so far: 2 due by the bill of 2026-12-19."));
    site.upload(1, "charge,,7,1250 other,,8,0").unwrap();
    let expected = [(Cause::BilledOnAnotherDay, 1_250), (Cause::NotBilledYet, 1_250)];
    assert_eq!(bridge(&site.upload(0, "").unwrap()), expected);
    site.upload(2, "charge,,8,1250").unwrap();
    let saved = crate::bills::saved::path(site.dir.path(), site.reconciler().scope(), DAY);
    assert!(!std::fs::read_to_string(saved).unwrap().contains("missing so far"));
}

#[test]
fn under_the_earlier_rules_only_a_negative_fee_leaves_a_charge_unchecked() {
    for (fee, is_unchecked) in [(-8, true), (0, false), (8, false)] {
        let mut site = Site { checks_all_rows: false, ..Site::new(&[&card(1, "7")]) };
        site.upload(0, &format!("charge,,7,1251@{fee}")).unwrap();
        site.checks_all_rows = true;
        site.reconciler().accept(DAY, "a".into(), "b".into()).unwrap();
        let report = site.reconciler().compare_stored(DAY, &mut site).unwrap();
        assert_eq!(report.totals.remarks.concat().contains("--bill"), is_unchecked, "{fee}");
    }
}
