//! What reports, statements and alarms say about an account.

use super::*;
use crate::admin::api::{AcceptedDay, BillAcceptance, ExactSums};
use crate::admin::finance::statement::SumsQuery;
use crate::config::ChannelSection;
use crate::config::fees::FeeSection;
use crate::engine::Namespace;
use crate::metrics::Metrics;
use crate::serve::testing::{Cluster, eventually};
use books::Filter;
use compare::Ledger;
use results::{Outcome, Results};
use std::sync::Arc;

/// Books whose cluster has logged an acceptance.
struct Accepting(MemoryBooks, AcceptedDay);

impl Ledger for Accepting {
    fn as_of(&mut self) -> Result<u64, String> {
        self.0.as_of()
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        self.0.namespace()
    }

    fn acceptances(&mut self, _: Day) -> Result<Vec<AcceptedDay>, String> {
        Ok(vec![self.1.clone()])
    }

    fn records(
        &mut self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), String> {
        self.0.records(filter, each)
    }
}

#[test]
fn a_run_adopts_only_a_logged_acceptance_of_its_own_differences() {
    let (mut fixture, now) = (Fixture::new(), hours(36));
    fixture.compare(now).unwrap();
    let own = AcceptedDay {
        provider: "alipay".into(),
        account: SELLER.into(),
        day: DAY.to_string(),
        fingerprint: fixture.reconciler(now).fingerprint(DAY).into(),
        accepted: BillAcceptance { at_ms: now, by: "anna".into(), note: "T-7".into() },
    };
    for (logged, applies) in [
        (AcceptedDay { provider: "wechatpay".into(), ..own.clone() }, false),
        (AcceptedDay { account: "2021".into(), ..own.clone() }, false),
        (AcceptedDay { day: DAY.plus(-1).to_string(), ..own.clone() }, false),
        (AcceptedDay { fingerprint: "other".into(), ..own.clone() }, false),
        (own, true),
    ] {
        let mut books = Accepting(fixture.books.clone(), logged);
        assert_eq!(
            fixture.reconciler(now).compare_stored(DAY, &mut books).unwrap().accepted.is_some(),
            applies
        );
        assert_eq!(fixture.gaps(false).contains(&GapCause::Differs), !applies);
    }
}

#[test]
fn charges_without_a_rate_are_mentioned_only_if_rates_are_configured() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let rate = |from: Day| {
        let text = format!("service='alipay'\naccount='{SELLER}'\nfrom='{from}'\npercent='0.6'");
        toml::from_str::<FeeSection>(&text).unwrap()
    };
    for (from, is_mentioned) in [(None, false), (Some(DAY), false), (Some(DAY.plus(1)), true)] {
        let mut account = Accounts::default().named(Layout::of("alipay").unwrap(), SELLER).unwrap();
        account.rates = from.into_iter().map(rate).collect();
        let mut desk = Reconciler::open(&folder(fixture.dir.path()), account, hours(36)).unwrap();
        let remarks = desk.compare_stored(DAY, &mut fixture.books).unwrap().totals.remarks;
        assert_eq!(remarks.iter().any(|it| it.starts_with("No [[fees]]")), is_mentioned);
    }
}

#[test]
fn bills_are_expected_from_the_first_day_until_the_account_is_closed() {
    let mut fixture = Fixture::new();
    fixture.compare(hours(36)).unwrap();
    let bills = folder(fixture.dir.path());
    let query = SumsQuery { days: [DAY.plus(5)].into(), holder: None };
    let expected_from = || sums::of_all(&bills, &query).unwrap().remove(0).expected_from;
    assert_eq!(expected_from(), Some(DAY.to_string()));
    fs::remove_file(&Results::files(&bills).unwrap()[0]).unwrap();
    assert_eq!(expected_from(), None);
}

#[test]
fn any_payment_or_refund_shows_that_a_day_had_a_bill() {
    let dir = tempfile::tempdir().unwrap();
    let folder = sums::SumsFolder(dir.path().into());
    assert!(!folder.has_entries(DAY).unwrap());
    let header: sums::Header = serde_json::from_str(r#"{"compared_ms":1}"#).unwrap();
    for (payments, refunds, expected) in [(0, 0, false), (1, 0, true), (0, 1, true), (1, 1, true)] {
        let idle = ExactSums::default();
        let rows = [("A".to_owned(), idle), ("B".into(), ExactSums { payments, refunds, ..idle })];
        folder.write_day(dir.path(), DAY, &header, &rows.into()).unwrap();
        assert_eq!(folder.has_entries(DAY).unwrap(), expected);
    }
}

#[test]
fn each_unusable_keys_file_is_reported_once() {
    let cluster = Cluster::new(1);
    let mut config = cluster.config(1).clone();
    let channels = ["shared.toml", "shared.toml", "other.toml"].map(|name| ChannelSection {
        kind: "wechatpay".into(),
        product: "order".into(),
        reversible: true,
        keys: config.data_dir.join(name),
        ..config.channels[0].clone()
    });
    config.channels = channels.into();
    let faults = Accounts::with_stored(&config, Vec::new()).faults;
    assert!(matches!(faults[..], [("wechatpay", _), ("wechatpay", _)]), "{faults:?}");
}

#[test]
fn the_watch_finds_overdue_days_by_the_sites_clock() {
    let (dir, now_ms) = (tempfile::tempdir().unwrap(), crate::clock::now().wall_us / 1_000);
    let outcome = |from_ms| Outcome { overdue_from: Some(from_ms), ..Outcome::default() };
    let days = [(DAY, outcome(now_ms - HOUR_MS)), (DAY.plus(1), outcome(now_ms + HOUR_MS))];
    let results = Results { days: days.into(), ..Results::default() };
    results.write(dir.path(), &Results::path(dir.path(), "alipay-1")).unwrap();
    let metrics = Arc::new(Metrics::new(Cluster::new(1).config(1)));
    watch::start(dir.path().into(), &metrics, || None).unwrap();
    eventually("one day is overdue", || metrics.bills.overdue.value().count == 1);
}
