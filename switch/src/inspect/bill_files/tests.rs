use std::fs;

use super::*;
use crate::admin::api::AcceptBillRequest;
use crate::bills::tests::{Fixture, hours};
use crate::bills::{ReconcileError, folder};

/// Returns one reconciled day with two differences.
fn reconciled() -> (Fixture, BillFiles, AcceptBillRequest) {
    let mut office = Fixture::new();
    office.compare(hours(36)).unwrap();
    let (settings, runner, copies) = Default::default();
    let files = BillFiles { site: 2, folder: folder(office.dir.path()), settings, runner, copies };
    let BillDay { id, fingerprint, .. } = files.list(&search(10)).days.remove(0);
    (office, files, AcceptBillRequest { id, fingerprint, note: "工单 7".into() })
}

fn search(limit: usize) -> BillSearch {
    BillSearch { account: String::new(), day: None, limit }
}

#[test]
fn a_day_has_its_report_and_a_fingerprint_that_changes_with_its_differences() {
    let (mut office, files, request) = reconciled();
    let BillDetails { result, report, .. } = files.details(&request.id).unwrap();
    let report = report.unwrap();
    assert_eq!((result.state, result.differences), (BillState::Differs, 2));
    assert_eq!((report.bill.payments, report.books.payments), (3, 1));
    assert_eq!(report.findings.len() as u64, report.counts.values().sum::<u64>());

    office.book_a_wrong_amount();
    office.compare(hours(36)).unwrap();
    assert_ne!(files.details(&request.id).unwrap().result.fingerprint, request.fingerprint);
}

#[test]
fn the_report_of_another_run_is_not_shown() {
    let (mut office, files, request) = reconciled();
    let (account, day, _) = files.find(&request.id).unwrap();
    let path = saved::path(&files.folder, &account.scope, day);
    let earlier = fs::read(&path).unwrap();
    office.book_a_wrong_amount();
    office.compare(hours(36)).unwrap();
    fs::write(path, earlier).unwrap();
    assert_eq!(files.details(&request.id).unwrap().report, None);
}

#[test]
fn a_replicated_acceptance_applies_only_to_its_differences_and_waits_for_a_run() {
    let (office, files, AcceptBillRequest { id, fingerprint, note }) = reconciled();
    let accepted = BillAcceptance { at_ms: 1, by: "anna".into(), note };
    let copy = |fingerprint: &str| {
        let BillId { provider, account, day, .. } = id.clone();
        let (fingerprint, accepted) = (fingerprint.to_owned(), accepted.clone());
        let logged =
            crate::admin::api::AcceptedDay { provider, account, day, fingerprint, accepted };
        Reconciler::copy_acceptance(&files.folder, &logged, hours(36))?;
        Ok::<_, ReconcileError>(files.details(&id).unwrap().result.accepted)
    };
    assert_eq!([copy(""), copy("0123")], [Ok(None), Ok(None)]);
    let running = office.reconciler(hours(36));
    assert!(copy(&fingerprint).is_err());
    drop(running);
    assert_eq!(copy(&fingerprint), Ok(Some(accepted.clone())));
}

#[test]
fn an_invalid_bill_starts_no_process() {
    let (_office, files, AcceptBillRequest { id, .. }) = reconciled();
    for bill in [
        BillId { provider: "unknown".into(), ..id.clone() },
        BillId { account: "--json".into(), ..id.clone() },
        BillId { day: "yesterday".into(), ..id.clone() },
        BillId { day: "2999-01-01".into(), ..id },
    ] {
        let result = files.reconcile(vec![bill]);
        assert!(
            matches!(result, Err(BillError::Rejected(it)) if it.kind == RejectKind::BillInvalid)
        );
    }
    assert_eq!(files.progress().total, 0);
}

#[test]
fn an_unknown_account_creates_no_folder() {
    let (_office, files, mut request) = reconciled();
    let entries = || fs::read_dir(&files.folder).unwrap().count();
    let before = entries();
    for account in ["2021", "../2021", ""] {
        request.id.account = account.into();
        assert_eq!(files.details(&request.id).err(), Some(BillError::NotFound));
    }
    assert_eq!(entries(), before);
}

#[test]
fn a_list_puts_overdue_days_first_and_reports_what_it_lacks() {
    let (office, files, request) = reconciled();
    let day = request.id.day.parse().unwrap();
    office.reconciler(now_ms()).accept(day, "anna".into(), request.note).unwrap();
    let (provider, account) = ("alipay".into(), "2021".into());
    let expected_from = Some(Day::of(now_ms()).plus(-400));
    let stopped = Results { provider, account, expected_from, ..Results::default() };
    let write =
        |name: &str, bytes: &[u8]| fs::write(files.folder.join("results").join(name), bytes);
    write("alipay-2021.json", &serde_json::to_vec(&stopped).unwrap()).unwrap();
    write("alipay-1.json", b"{").unwrap();
    let list = files.list(&search(390));
    assert!(list.more && list.days.iter().all(|day| day.state == BillState::Overdue));
    assert!(list.silent[0].why.contains("alipay-1.json"), "{:?}", list.silent);
}
