//! `reconcile --lost`: lists what a restore has lost, from one bill or from all that it needs.

use super::{Job, most_urgent, now_ms, report_day_error, show_progress};
use crate::admin::api::RestorePlan;
use crate::admin::client::Client;
use crate::bills::compare::{Ledger, LostFile, Scope};
use crate::bills::{Account, ReconcileError, Reconciler, Report};
use crate::cli::{Exit, Failure};
use books::Day;
use std::io;
use std::path::Path;

pub(super) struct List<'a> {
    file: LostFile,
    path: &'a Path,
}

impl<'a> List<'a> {
    pub(super) fn open(path: &'a Path) -> Result<Self, Failure> {
        Ok(Self { file: LostFile::open(path).map_err(unwritable(path))?, path })
    }

    pub(super) fn add(&mut self, scope: &Scope, report: &Report) -> Result<(), Failure> {
        let lacks_bill = report.is_over && report.file.is_none();
        if lacks_bill && report.comparison.differences() > 0 {
            let why = "the provider has no bill, but the books have records: pass its file with \
                       --bill, or import a list from the portal";
            return Err(ReconcileError::NotReady(why.to_owned()).into());
        }
        report.comparison.append_lost(scope, &mut self.file).map_err(unwritable(self.path))?;
        // The period is written last, so that an interrupted run covers nothing.
        let remark = if lacks_bill { "no bill" } else { "" };
        self.file.add_period(scope, &report.period, remark).map_err(unwritable(self.path))
    }

    /// A service provider moves money only at its sellers, which need their own periods.
    pub(super) fn add_partner(&mut self, scope: &Scope, day: Day) -> Result<(), Failure> {
        let period = scope.layout.start_ms(day)..scope.layout.end_ms(day);
        self.file.add_period(scope, &period, "").map_err(unwritable(self.path))
    }
}

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    }
}

impl Job<'_> {
    /// Reads the bills that a wallet's open restore windows lack, until no lost order can be paid.
    /// The books cannot tell whose bills these are, because they lack the lost records.
    pub(super) fn all_lost(&self, named: Option<Account>) -> Result<(), Failure> {
        let (Some(layout), Some(path), Some(config), None) =
            (self.args.service, &self.args.lost, self.config, named)
        else {
            let why = "--lost needs both --account and --day, or neither and a running site";
            return Err(Failure::new(Exit::Usage, why));
        };
        let plan: RestorePlan = Client::new(config)?.get("/v1/restore/plan")?;
        let windows = || plan.channels.iter().filter(|it| it.provider == layout.kind);
        let from_ms = windows().map(|it| it.covered_ms).min().ok_or_else(|| {
            Failure::new(Exit::Usage, format!("{} has no open restore window", layout.title))
        })?;
        let holders = self.accounts.holders(layout, windows().flat_map(|it| &it.accounts));
        let holders = holders.map_err(|why| Failure::new(Exit::Usage, why))?;
        let end_ms = windows().fold(plan.offers_end_ms, |ms, it| it.end_ms(ms));
        let [first, last] = [from_ms, end_ms.min(now_ms())].map(|it| layout.day_of(it));
        let (mut list, mut ledger, mut exits) = (List::open(path)?, self.ledger()?, Vec::new());
        for account in holders {
            // After a gap, later bills cover nothing.
            exits.extend((first.0..=last.0).map(Day).find_map(|day| {
                let failure = self.add_day(&mut list, &account, day, &mut *ledger).err()?;
                Some(report_day_error(&account.scope, day, failure))
            }));
        }
        most_urgent(exits)
    }

    fn add_day(
        &self,
        list: &mut List<'_>,
        account: &Account,
        day: Day,
        ledger: &mut dyn Ledger,
    ) -> Result<(), Failure> {
        if account.is_partner() {
            return list.add_partner(&account.scope, day);
        }
        let _line = show_progress(&account.scope, day);
        let report = Reconciler::open(self.folder, account.clone(), now_ms())?
            .compare_stored(day, ledger)?;
        if report.period.is_empty() {
            let why = format!("there is no bill, but it may still come before {}", day.plus(2));
            return Err(ReconcileError::NotReady(why).into());
        }
        // Unlike the reconciler's scope, this has no remembered channels, so it spans the whole
        // wallet.
        list.add(&account.scope, &report)
    }
}
