//! Tests of what survives the loss of a site or bill, or an upgrade, and what is deleted by age.

use super::*;
use crate::admin::api::{Bundle, HolderDay};
use crate::bills::copies::Copies;

impl Fixture {
    fn copies(&self) -> Copies {
        Copies { bills: folder(self.dir.path()), bundles: self.dir.path().join("statements") }
    }

    /// Merges the other site's bundles, and returns how many it read.
    fn pull(&self, other: &Self) -> usize {
        let (own, theirs) = (self.copies(), other.copies());
        // Each call uses a new hour, because file times are coarser than these tests.
        static HOUR: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        theirs.pack(hours(HOUR.fetch_add(1, std::sync::atomic::Ordering::Relaxed))).unwrap();
        let unmerged = own.unmerged(2, theirs.versions().unwrap()).unwrap();
        for (name, version) in unmerged.clone() {
            let bundle = theirs.bundle(&name).unwrap();
            own.merge(2, (name, version), &bundle).unwrap();
        }
        unmerged.len()
    }

    fn day(&self, day: Day) -> HolderDay {
        let accounts = vec![("alipay".to_owned(), SELLER.to_owned())];
        let query = StatementQuery { mch: "M000001".into(), from: day, to: day, accounts };
        sums::part(&folder(self.dir.path()), &query).unwrap()[0].days[&day.to_string()].clone()
    }

    fn accept(&self, day: Day, now_ms: u64) {
        self.reconciler(now_ms).accept(day, "anna".into(), "T-7".into()).unwrap();
    }
}

#[test]
fn sites_copy_runs_and_acceptances_until_they_agree() {
    let (mut first, mut second) = (Fixture::new(), Fixture::new());
    first.reconciler(hours(36)).days_to_reconcile().unwrap();
    first.compare(hours(36)).unwrap();
    assert_eq!(second.pull(&first), 2);
    assert_eq!(second.day(DAY), HolderDay { copied: true, ..first.day(DAY) });
    [DAY, DAY.plus(1)].into_iter().for_each(|day| first.accept(day, hours(72)));
    // The outdated copy does not undo the acceptance.
    first.pull(&second);
    second.pull(&first);
    assert_eq!(
        (first.day(DAY).copied, first.day(DAY).gap, second.day(DAY).gap),
        (false, None, None)
    );
    assert!(second.day(DAY.plus(1)).accepted);
    first.pull(&second);
    assert_eq!([second.pull(&first), first.pull(&second)], [0; 2]);

    second.book_a_wrong_amount();
    second.compare(hours(73)).unwrap();
    first.pull(&second);
    assert_eq!(first.day(DAY).gap, Some(GapCause::Differs));
}

#[test]
fn accepting_one_run_does_not_accept_the_copy_of_another_while_that_can_be_reviewed() {
    for (now_ms, gap) in [(hours(40), Some(GapCause::Differs)), (hours(100 * 24), None)] {
        let (mut first, mut second) = (Fixture::new(), Fixture::new());
        first.compare(hours(36)).unwrap();
        second.book_a_wrong_amount();
        second.compare(hours(37)).unwrap();
        first.pull(&second);
        first.accept(DAY, now_ms);
        assert_eq!(first.day(DAY).gap, gap);
    }
}

#[test]
fn lost_sums_return_from_the_bundles_and_lost_bundles_from_the_sums() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let (before, copies) = (fixture.day(DAY), fixture.copies());
    for lost in [&copies.bills, &copies.bundles, &copies.bills] {
        copies.pack(hours(36)).unwrap();
        fs::remove_dir_all(lost).unwrap();
    }
    copies.pack(hours(36)).unwrap();
    assert!(before.sums.is_some_and(|it| it.fee_parts > 0), "{before:?}");
    assert_eq!(fixture.day(DAY), HolderDay { copied: true, ..before });
}

#[test]
fn a_bad_or_busy_account_is_retried_and_holds_up_no_other() {
    let (mut first, second) = (Fixture::new(), Fixture::new());
    first.compare(hours(36)).unwrap();
    let (name, copies) = (DAY.to_string(), second.copies());
    let good = first.copies().bundle(&name).unwrap();
    let merge = |bundle: &Bundle| copies.merge(2, (name.clone(), "1".into()), bundle);
    let reconciler = second.reconciler(hours(36));
    assert!(merge(&good).unwrap_err().to_string().contains("being reconciled"));
    drop(reconciler);
    let mut mixed = good.clone();
    mixed.extend([("../x-1", "{}"), ("a-1", "{")].map(|(name, text)| (name.into(), text.into())));
    assert!(merge(&mixed).is_err() && copies.bundle("../holder").is_err());
    assert!(copies.bundle(&name).unwrap().keys().eq(good.keys()));
    assert_eq!(copies.unmerged(2, [(name.clone(), "1".into())].into()).unwrap().len(), 1);
}

#[test]
fn the_files_of_version_0_4_give_no_difference_and_keep_their_acceptances() {
    let fixture = Fixture::new();
    let (bills, name) = (folder(fixture.dir.path()), format!("alipay-{SELLER}"));
    let holder = format!(r#"{{"signers":["{SELLER}"],"merchants":[],"grants":[],"active":null}}"#);
    let sums = r#"{"compared_ms":1,"gap":null,"differences":1}
["M000001",{"payments":1,"paid":6000,"refunds":0,"refunded":0,"discounts":0,"fee_parts":36000,"expected_parts":36000,"unchecked":0}]
"#;
    let accepted =
        r#"{"accepted":{"at":1,"by":"anna","note":"lost"},"day":"2026-12-18","differences":0}"#;
    for (path, text) in [
        (format!("sums/{name}/holder.json"), &*holder),
        (format!("sums/{name}/{DAY}.jsonl"), sums),
        (format!("{name}/accepted.jsonl"), accepted),
    ] {
        files::replace(fixture.dir.path(), &bills.join(path), text.as_bytes()).unwrap();
    }
    let first = fixture.day(DAY);
    assert_eq!((first.gap, first.has_books, first.sums.unwrap().paid), (None, false, 6_000));
    assert_eq!([1, 2].map(|later| fixture.day(DAY.plus(later)).accepted), [true, false]);
}

#[test]
fn an_unavailable_bill_can_be_accepted_although_no_timer_expected_it() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    for day in [DAY.plus(-5), DAY.plus(1)] {
        assert!(fixture.reconciler(hours(60)).compare(day, None, &mut fixture.books).is_err());
    }
    assert_eq!(fixture.alarms(hours(60))[1], "alipay S 2026-12-12", "the other is not overdue");
    fixture.accept(DAY.plus(-5), hours(60));
    assert!(fixture.day(DAY.plus(-5)).accepted);
}

#[test]
fn a_bill_is_kept_while_its_sums_lack_discounts() {
    let dir = tempfile::tempdir().unwrap();
    let (bills, name) = (folder(dir.path()), format!("alipay-{SELLER}"));
    for (discounts, deleted) in [("", 0), (r#""discounts":0,"#, 1)] {
        let sums = format!(
            r#"{{"compared_ms":1,"gap":null,"differences":0}}
["M000001",{{"payments":1,"paid":6000,"refunds":0,"refunded":0,{discounts}"fee_parts":0,"expected_parts":0,"unchecked":0}}]
"#
        );
        for path in [format!("sums/{name}/{DAY}.jsonl"), format!("{name}/{DAY}.zip")] {
            files::replace(dir.path(), &bills.join(path), sums.as_bytes()).unwrap();
        }
        assert_eq!(retention::delete_old(&bills, 100, hours(200 * 24)).unwrap(), deleted);
    }
}

#[test]
fn only_old_bills_of_finished_days_are_deleted() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let bills = folder(fixture.dir.path());
    for file in ["2026-12-14.gz", "2026-12-15.gz.until-7", "2026-12-18.txt", "2026-12-19.gz"] {
        fs::write(bills.join(format!("alipay-{SELLER}/{file}")), "payers").unwrap();
    }
    // 2026-12-19 ended 99 days and 23 hours before.
    let delete = || retention::delete_old(&bills, 100, hours(103 * 24 - 1)).unwrap();
    let reconciler = fixture.reconciler(hours(36));
    assert_eq!(delete(), 0, "it is being reconciled");
    drop(reconciler);
    assert_eq!(delete(), 2);
    assert_eq!(fixture.stored_files(), ["2026-12-17.zip", "2026-12-18.txt", "2026-12-19.gz"]);
    fixture.accept(DAY, hours(36));
    let before = fixture.day(DAY);
    assert_eq!(delete(), 2);
    assert_eq!(fixture.stored_files(), ["2026-12-19.gz", "accepted.jsonl"]);
    assert_eq!(fixture.day(DAY), before);
}
