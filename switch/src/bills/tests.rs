//! Tests of the reconciler's files and the site's alarms. Downloads are tested end to end.

mod durability;
mod reporting;

use super::compare::tests::{DAY, MemoryBooks, at, paid};
use super::watch::Watch;
use super::*;
use crate::admin::api::GapCause;
use crate::admin::finance::statement::StatementQuery;
use books::BookRecord;
use std::fs;
use std::os::unix::fs::MetadataExt;
use tempfile::TempDir;

const SELLER: &str = "20880000000000010156";
const SAMPLE: &[u8] = include_bytes!("../../channel/src/bill/samples/made-alipay.zip");

/// The sample has three payments and a refund. These books know only the first payment.
pub(crate) struct Fixture {
    pub(crate) dir: TempDir,
    books: MemoryBooks,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let (dir, mut books) = (tempfile::tempdir().unwrap(), MemoryBooks::default());
        fs::write(dir.path().join("bill.zip"), SAMPLE).unwrap();
        books
            .records
            .push(BookRecord { account: Some(SELLER.into()), ..paid(1, at(HOUR_MS), at(HOUR_MS)) });
        books.as_of = hours(36);
        Self { dir, books }
    }

    /// Otherwise the sample's charge at 23:59:58 stays undecided: the next bill may reverse it.
    fn book_the_last_payment(&mut self) {
        let record = paid(3, hours(23), hours(23));
        self.books.records.push(BookRecord { account: Some(SELLER.into()), moved: 29, ..record });
    }

    pub(crate) fn book_a_wrong_amount(&mut self) {
        self.books.records[0].moved += 1;
    }

    pub(crate) fn reconciler(&self, now_ms: u64) -> Reconciler {
        let account = Accounts::default().named(Layout::of("alipay").unwrap(), SELLER).unwrap();
        Reconciler::open(&folder(self.dir.path()), account, now_ms).unwrap()
    }

    pub(crate) fn compare(&mut self, now_ms: u64) -> Result<Report, ReconcileError> {
        self.reconciler(now_ms).compare(
            DAY,
            Some(&self.dir.path().join("bill.zip")),
            &mut self.books,
        )
    }

    /// The details of the alarms for differences and for overdue bills.
    fn alarms(&self, now_ms: u64) -> [String; 2] {
        let (differing, overdue) = Watch::default().scan(&folder(self.dir.path()), now_ms);
        [differing, overdue].map(|days| days.to_string().replace(SELLER, "S"))
    }

    /// The gaps in a statement of [`DAY`] and the next day.
    fn gaps(&self, is_used: bool) -> Vec<GapCause> {
        let accounts = Vec::from_iter(is_used.then(|| ("alipay".to_owned(), SELLER.to_owned())));
        let query = StatementQuery { mch: "M000001".into(), from: DAY, to: DAY.plus(1), accounts };
        let parts = sums::part(&folder(self.dir.path()), &query).unwrap();
        parts[0].days.values().filter_map(|day| day.gap).collect()
    }

    fn stored_files(&self) -> Vec<String> {
        let files = fs::read_dir(folder(self.dir.path()).join(format!("alipay-{SELLER}"))).unwrap();
        let mut names: Vec<_> =
            files.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

/// The Unix time in milliseconds, `count` hours after the start of [`DAY`].
pub(crate) fn hours(count: u64) -> u64 {
    at(count * HOUR_MS)
}

#[test]
fn an_acceptance_holds_only_for_the_differences_that_were_seen() {
    let (mut fixture, now) = (Fixture::new(), hours(36));
    let accept =
        |fixture: &Fixture| fixture.reconciler(now).accept(DAY, "anna".into(), "T-7".into());
    assert!(matches!(accept(&fixture), Err(ReconcileError::Rejected(_))), "nothing was compared");
    assert_eq!(fixture.compare(now).unwrap().comparison.differences(), 2);
    assert_eq!(fixture.alarms(now), ["alipay S 2026-12-17", ""]);
    assert_eq!(accept(&fixture), Ok(2));
    assert_eq!(fixture.compare(now).unwrap().accepted.unwrap().note, "T-7");
    assert_eq!(fixture.alarms(now), ["", ""]);
    fixture.book_a_wrong_amount();
    assert_eq!(
        fixture.reconciler(now).compare_stored(DAY, &mut fixture.books).unwrap().accepted,
        None
    );
    assert_eq!(fixture.alarms(now), ["alipay S 2026-12-17", ""]);
    assert_eq!(fixture.stored_files(), ["2026-12-17.zip", "accepted.jsonl"]);
}

#[test]
fn bills_are_not_expected_while_the_stored_keys_are_removed() {
    let (mut fixture, now) = (Fixture::new(), hours(120));
    fixture.book_the_last_payment();
    fixture.compare(hours(36)).unwrap();
    fixture.reconciler(hours(36)).days_to_reconcile().unwrap();
    let run = |accounts: &Accounts| {
        let mut reconciler = fixture.reconciler(now);
        let skipped = reconciler.sync_stored_keys(accounts).unwrap();
        (skipped, reconciler.days_to_reconcile().unwrap().len(), !fixture.alarms(now)[1].is_empty())
    };
    let [none, mut stored, mut unknown] = [(); 3].map(|()| Accounts::default());
    stored.stored.insert(("alipay", SELLER.into()));
    unknown.incomplete = Some("the site is down".into());
    for accounts in [&none, &stored, &unknown] {
        assert_eq!(run(accounts), (None, 4, true));
    }
    assert_eq!(run(&none), (Some(DAY.plus(1)), 1, false), "the stored bill is still unfinished");
    assert_eq!(run(&none), (None, 1, false));
    assert_eq!(run(&stored), (None, 4, true), "the site was only catching up");
}

#[test]
fn bills_become_overdue_when_the_timer_stops() {
    let mut fixture = Fixture::new();
    fixture.book_the_last_payment();
    fixture.compare(hours(36)).unwrap();
    assert_eq!(fixture.alarms(hours(500))[1], "", "a run by hand promises no further ones");
    assert_eq!(fixture.reconciler(hours(36)).days_to_reconcile(), Ok(vec![DAY]));
    assert_eq!(fixture.alarms(hours(72) - 1)[1], "");
    assert_eq!(fixture.alarms(hours(72))[1], "alipay S 2026-12-18");
    assert_eq!(fixture.alarms(hours(120))[1], "alipay S 2026-12-18, and 2 more");
    assert_eq!(fixture.reconciler(hours(82) - 1).days_to_reconcile(), Ok(vec![DAY, DAY.plus(1)]));
    assert_eq!(
        fixture.reconciler(hours(82)).days_to_reconcile(),
        Ok(vec![DAY, DAY.plus(1), DAY.plus(2)])
    );
    assert_eq!(
        fixture.reconciler(hours(82)).accept(DAY.plus(1), "anna".into(), "closed".into()),
        Ok(0)
    );
    assert_eq!(fixture.alarms(hours(82))[1], "");
    // Alarms do not expire.
    let late = hours(200 * 24);
    assert_eq!(fixture.reconciler(late).days_to_reconcile().unwrap().len(), LOOKBACK_DAYS as usize);
    assert_eq!(fixture.alarms(late), ["alipay S 2026-12-17", "alipay S 2026-12-19, and 196 more"]);
}

#[test]
fn the_timer_expects_no_bill_from_before_the_cluster() {
    let fixture = Fixture::new();
    let mut reconciler = fixture.reconciler(hours(36));
    reconciler.skip_days_before(hours(30));
    assert_eq!(reconciler.days_to_reconcile(), Ok(Vec::new()));
    assert_eq!(fixture.alarms(hours(72))[1], "alipay S 2026-12-18");
}

#[test]
fn the_timer_does_not_rewrite_unchanged_results() {
    let fixture = Fixture::new();
    let inode_after_run = || {
        fixture.reconciler(hours(36)).days_to_reconcile().unwrap();
        let files = results::Results::files(&folder(fixture.dir.path())).unwrap();
        files[0].metadata().unwrap().ino()
    };
    assert_eq!(inode_after_run(), inode_after_run());
}

#[test]
fn results_that_cannot_be_read_raise_an_alarm_and_are_not_replaced() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let bills = folder(fixture.dir.path());
    fs::write(&results::Results::files(&bills).unwrap()[0], "{").unwrap();
    assert!(fixture.alarms(hours(36))[1].contains("alipay-S.json: EOF"));
    let account = Accounts::default().named(Layout::of("alipay").unwrap(), SELLER).unwrap();
    assert!(Reconciler::open(&bills, account, hours(36)).is_err());
}

#[test]
fn nothing_is_recorded_if_the_books_lag_or_the_bill_is_invalid_or_early() {
    let mut fixture = Fixture::new();
    fixture.books.as_of = hours(24);
    assert!(
        matches!(fixture.compare(hours(36)), Err(ReconcileError::NotReady(why)) if why.contains("only up to"))
    );
    let mut fixture = Fixture::new();
    assert!(!fixture.compare(hours(24) - 1).unwrap().is_over);
    fs::write(fixture.dir.path().join("bill.zip"), &SAMPLE[..500]).unwrap();
    assert!(matches!(fixture.compare(hours(36)), Err(ReconcileError::Rejected(_))));
    assert_eq!((fixture.stored_files(), fixture.alarms(hours(36))), Default::default());
}

#[test]
fn a_replaced_bill_is_kept() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let mut zip = zip::ZipArchive::new(std::io::Cursor::new(SAMPLE)).unwrap();
    let mut unpacked = fs::File::create(fixture.dir.path().join("bill.zip")).unwrap();
    std::io::copy(&mut zip.by_index(0).unwrap(), &mut unpacked).unwrap();
    fixture.compare(hours(37)).unwrap();
    assert_eq!(
        fixture.stored_files(),
        ["2026-12-17.txt".into(), format!("2026-12-17.zip.until-{}", hours(37))]
    );
}

#[test]
fn an_application_that_gets_a_seller_hands_its_days_over() {
    let mut fixture = Fixture::new();
    fixture.book_the_last_payment();
    let (bills, file) = (folder(fixture.dir.path()), fixture.dir.path().join("bill.zip"));
    let mut account = Accounts::default().named(Layout::of("alipay").unwrap(), "2021").unwrap();
    let mut reconciler = Reconciler::open(&bills, account.clone(), hours(36)).unwrap();
    reconciler.days_to_reconcile().unwrap();
    reconciler.compare(DAY, Some(&file), &mut fixture.books).unwrap();
    drop(reconciler);

    account.scope.name = SELLER.into();
    let mut reconciler = Reconciler::open(&bills, account, hours(72)).unwrap();
    assert_eq!(fixture.alarms(hours(72)), ["alipay S 2026-12-17", "alipay S 2026-12-18"]);
    for day in [DAY, DAY.plus(1)] {
        reconciler.accept(day, "anna".into(), "T-7".into()).unwrap();
    }
    assert_eq!(fixture.alarms(hours(72)), ["", ""]);
}

#[test]
fn a_day_that_needs_a_bill_which_never_came_is_overdue_until_it_is_accepted() {
    let (mut fixture, now) = (Fixture::new(), hours(36));
    let accept =
        |fixture: &Fixture| fixture.reconciler(now).accept(DAY, "anna".into(), "T-7".into());
    assert!(!fixture.compare(now).unwrap().is_overdue, "the next bill is not due yet");
    assert_eq!(
        [hours(72) - 1, hours(72)].map(|it| fixture.alarms(it)[1].is_empty()),
        [true, false]
    );
    accept(&fixture).unwrap();
    // This payment is at 00:02, so the previous day's bill may have it.
    let early = BookRecord { account: Some(SELLER.into()), ..paid(9, at(120_000), at(120_000)) };
    fixture.books.records.push(early);
    let report = fixture.compare(now).unwrap();
    assert_eq!((report.is_overdue, report.accepted), (true, None));
    assert_eq!(fixture.alarms(now)[1], "alipay S 2026-12-17");
    accept(&fixture).unwrap();
    assert!(fixture.compare(now).unwrap().accepted.is_some());
    assert_eq!(fixture.alarms(hours(500)), ["", ""]);
}

#[test]
fn an_acceptance_closes_the_gap_of_differences_but_not_of_a_missing_bill() {
    let mut fixture = Fixture::new();
    fixture.reconciler(hours(36)).days_to_reconcile().unwrap();
    fixture.compare(hours(36)).unwrap();
    assert_eq!(fixture.gaps(false), [GapCause::Differs, GapCause::Missing]);
    for day in [DAY, DAY.plus(1)] {
        fixture.reconciler(hours(72)).accept(day, "anna".into(), "T-7".into()).unwrap();
    }
    assert_eq!(fixture.gaps(false), [GapCause::Missing]);
}

#[test]
fn a_day_without_a_bill_counts_as_zero_only_if_no_record_can_belong_to_it() {
    let accepted = Some(results::Acceptance { at: 1, by: "anna".into(), note: "T-7".into() });
    let idle = results::Outcome { accepted, ..Default::default() };
    assert_eq!(run::gap(&idle, false), None);
    for (differences, overdue_from) in [(1, None), (0, Some(1))] {
        let outcome = results::Outcome { differences, overdue_from, ..idle.clone() };
        assert_eq!([true, false].map(|it| run::gap(&outcome, it)), [None, Some(GapCause::Missing)]);
    }
}

#[test]
fn a_closed_account_keeps_its_differences_and_needs_no_further_bills() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    fs::remove_file(&results::Results::files(&folder(fixture.dir.path())).unwrap()[0]).unwrap();
    assert_eq!(fixture.gaps(false), [GapCause::Differs]);
    assert_eq!(fixture.gaps(true), [GapCause::Differs, GapCause::Missing]);
}

#[test]
fn results_are_read_again_only_after_a_change_or_a_minute() {
    let (mut fixture, now) = (Fixture::new(), hours(36));
    let bills = folder(fixture.dir.path());
    fixture.compare(now).unwrap();
    fs::File::open(results::folder(&bills)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let seen = watch::version(&bills, now);
    assert_eq!([59_999, 60_000].map(|ms| watch::version(&bills, now + ms) == seen), [true, false]);
    fixture.compare(now).unwrap();
    assert_ne!(watch::version(&bills, now), seen);
}
