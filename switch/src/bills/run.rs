//! Reconciles one account: gets a day's bill, compares it with the books and records the result.

use super::compare::{Comparison, Ledger, MAX_SKEW_MS, Scope};
use super::results::{Acceptance, Outcome, Results, StoredKeys};
use super::sellers::{self, Activity};
use super::store::{Bill, StoredBills};
use super::sums::{self, Header, Holder, SumsFolder};
use super::{
    Account, Accounts, LOOKBACK_DAYS, due_ms, file_name, files, last_due, last_overdue, saved,
};
use crate::admin::api::{AcceptedDay, ExactSums, GapCause};
use crate::channel::bill::{Layout, Totals, UTC_OFFSET_MIN, csv};
use crate::progress::{self, Unit};
use books::Day;
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Why a day was not compared. Each variant holds a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconcileError {
    /// The bill or the request is wrong.
    #[error("{0}")]
    Rejected(String),
    /// The bill or the books are not available now.
    #[error("{0}")]
    NotReady(String),
}

impl ReconcileError {
    pub(super) fn of_file(path: &Path, error: &io::Error) -> Self {
        Self::NotReady(format!("{}: {error}", path.display()))
    }
}

/// The result of comparing one day.
pub struct Report {
    /// The day.
    pub day: Day,
    /// Whether the day has ended, also in the books. If not, nothing was recorded.
    pub is_over: bool,
    /// Whether findings are undecided although the bill that would decide them is due.
    pub is_overdue: bool,
    /// The period that the bill covers, Unix milliseconds; empty while the bill may still come.
    pub period: Range<u64>,
    /// The bill's file, if it has one.
    pub file: Option<PathBuf>,
    /// The bill's sums.
    pub totals: Totals,
    /// The findings.
    pub comparison: Comparison,
    /// Who has accepted these differences.
    pub accepted: Option<Acceptance>,
}

/// Reconciles an account's bills, and holds the lock on its files.
pub struct Reconciler {
    account: Account,
    bills: PathBuf,
    folder: PathBuf,
    results: Results,
    results_path: PathBuf,
    now_ms: u64,
    _lock: File,
}

impl Reconciler {
    /// Opens an account, waiting for its lock. A scope without channels gets those of the last run.
    ///
    /// # Errors
    /// The account's files below `bills` cannot be read or written.
    pub fn open(bills: &Path, account: Account, now_ms: u64) -> Result<Self, ReconcileError> {
        Self::open_with(File::lock, bills, account, now_ms)
    }

    /// As [`Self::open`], but fails if another process holds the lock.
    fn try_open(bills: &Path, account: Account, now_ms: u64) -> Result<Self, ReconcileError> {
        let acquire = |folder: &File| match folder.try_lock() {
            Ok(()) => Ok(()),
            Err(TryLockError::Error(error)) => Err(error),
            Err(TryLockError::WouldBlock) => {
                Err(io::Error::other("reconciliation is running: retry later"))
            }
        };
        Self::open_with(acquire, bills, account, now_ms)
    }

    fn open_with(
        acquire: fn(&File) -> io::Result<()>,
        bills: &Path,
        mut account: Account,
        now_ms: u64,
    ) -> Result<Self, ReconcileError> {
        let Scope { layout, name, channels, .. } = &mut account.scope;
        let file_name = file_name(layout, name);
        let (folder, results_path) = (bills.join(&file_name), Results::path(bills, &file_name));
        let lock = files::make_folder(&folder).and_then(|()| File::open(&folder));
        let lock = lock
            .and_then(|it| acquire(&it).and_then(|()| files::remove_drafts(&folder)).map(|()| it));
        let _lock = lock.map_err(|error| ReconcileError::of_file(&folder, &error))?;
        let mut results = match Results::read(&results_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Results {
                provider: layout.kind.into(),
                account: name.clone(),
                ..Results::default()
            },
            read => read.map_err(|error| ReconcileError::of_file(&results_path, &error))?,
        };
        match channels.is_empty() {
            true => channels.clone_from(&results.channels),
            false => results.channels.clone_from(channels),
        }
        if let Some(csv) = &account.scope.csv {
            results.expect_csv_bills(&csv.section, now_ms);
        }
        let mut reconciler =
            Self { account, bills: bills.to_owned(), folder, results, results_path, now_ms, _lock };
        reconciler.merge_former_results(bills)?;
        let holder = reconciler.with_sums(SumsFolder::holder)?;
        reconciler.account.add_grants(&holder.grants);
        Ok(reconciler)
    }

    /// Takes over the results of accounts that held their own bills until they got a `seller_id`.
    /// No command can update results under the old name, so their alarms would never end.
    fn merge_former_results(&mut self, bills: &Path) -> Result<(), ReconcileError> {
        let Scope { layout, name, signers, .. } = self.scope().clone();
        for signer in signers.iter().filter(|signer| **signer != name) {
            let path = Results::path(bills, &file_name(layout, signer));
            let failed = |error| ReconcileError::of_file(&path, &error);
            match Results::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => self.results.merge(read.map_err(failed)?),
            }
            self.save()?;
            fs::remove_file(&path).map_err(failed)?;
        }
        Ok(())
    }

    /// The account's scope: which records belong in its bills.
    pub fn scope(&self) -> &Scope {
        &self.account.scope
    }

    /// Keeps the first [`Self::days_to_reconcile`] from expecting a bill that is older than the
    /// cluster.
    pub fn skip_days_before(&mut self, start_ms: u64) {
        if !self.account.is_seller() {
            let first = self.scope().day_of(start_ms.min(self.now_ms));
            self.results.expected_from.get_or_insert(first.max(last_due(self.now_ms)));
        }
    }

    /// Stops expecting bills when the account's stored keys are removed. Only the call that detects
    /// this returns the first day without a bill.
    ///
    /// # Errors
    /// The account's files cannot be read or written.
    pub fn sync_stored_keys(&mut self, accounts: &Accounts) -> Result<Option<Day>, ReconcileError> {
        let (old, Scope { layout, signers, .. }) = (self.results.stored_keys, self.scope());
        // Without usable keys, only the files know the applications of an Alipay seller.
        let mut signers =
            self.with_sums(SumsFolder::holder)?.signers.into_iter().chain(signers.clone());
        let new = if accounts.incomplete.is_some() {
            old
        } else if signers.any(|id| accounts.stored.contains(&(layout.kind, id))) {
            Some(StoredKeys::Present)
        } else {
            old.filter(|_| !self.account.can_download()).and(Some(StoredKeys::Removed))
        };
        if new == old {
            return Ok(None);
        }
        let today = self.scope().day_of(self.now_ms);
        let first = self.results.missing(today).next().unwrap_or(today);
        self.results.stored_keys = new;
        self.save().map(|()| self.results.keys_removed().then_some(first))
    }

    /// The days that are missing, unfinished or different. From its first call on, the site
    /// expects every day's bill of this account.
    ///
    /// # Errors
    /// The results cannot be written.
    pub fn days_to_reconcile(&mut self) -> Result<Vec<Day>, ReconcileError> {
        let before = self.results.clone();
        if !self.account.is_seller() {
            self.results.expected_from.get_or_insert(last_due(self.now_ms));
        }
        self.results.prune(self.now_ms);
        // Most of a platform's sellers are unchanged in most runs.
        if !self.account.is_seller() || self.results != before {
            self.update_holder(|_| {})?;
            // Most hourly runs change nothing, and a write flushes the disk twice.
            if !Results::read(&self.results_path).is_ok_and(|stored| stored == self.results) {
                self.save()?;
            }
        }
        let mut days = self.results.days_to_reconcile(self.now_ms);
        days.retain(|day| !self.results.keys_removed() || self.store().stored_path(*day).is_some());
        Ok(days)
    }

    /// Whether this is a service provider, which needs [`Self::find_sellers`] instead of a bill.
    pub fn is_partner(&self) -> bool {
        self.account.is_partner()
    }

    /// Returns the sellers that have traded on a day, whose bills the site expects from now on.
    ///
    /// # Errors
    /// [`ReconcileError`]: the service provider's day stays missing.
    pub fn find_sellers(
        &mut self,
        day: Day,
        accounts: &Accounts,
        ledger: &mut dyn Ledger,
    ) -> Result<Vec<Account>, ReconcileError> {
        let (mut found, mut merchants) = (Vec::new(), Vec::new());
        let accounts_since = |mch: &str, since_ms: u64| match &accounts.partners {
            Some(partners) => partners.accounts_since(mch, since_ms),
            None => Err("no channel has keys for this account".to_owned()),
        };
        let active = sellers::active(self.scope(), day, ledger, &accounts_since);
        for (seller, activity) in active.map_err(ReconcileError::NotReady)? {
            let account =
                accounts.named(self.scope().layout, &seller).map_err(ReconcileError::Rejected)?;
            let mut reconciler = Self::open(&self.bills, account, self.now_ms)?;
            reconciler.expect_bills(&activity)?;
            merchants.extend(activity.grants.into_iter().map(|grant| grant.mch));
            found.push(reconciler.account);
        }
        self.update_holder(|holder| holder.merchants.extend(merchants))?;
        self.save_sums(day, None, 0, &BTreeMap::new())?;
        self.results.record(day, Outcome::default());
        self.save().map(|()| found)
    }

    fn expect_bills(&mut self, Activity { grants, days }: &Activity) -> Result<(), ReconcileError> {
        self.account.add_grants(grants);
        self.update_holder(|holder| {
            holder.merchants.extend(grants.iter().map(|grant| grant.mch.clone()));
            holder.active.get_or_insert_default().extend(days);
        })?;
        self.results.expected.extend(days);
        self.save()
    }

    fn with_sums<T>(
        &self,
        work: impl FnOnce(&SumsFolder) -> io::Result<T>,
    ) -> Result<T, ReconcileError> {
        let sums =
            SumsFolder::new(&self.bills, &file_name(self.scope().layout, &self.scope().name));
        work(&sums).map_err(|error| ReconcileError::of_file(&sums.0, &error))
    }

    /// Applies `change` to the holder's file. Also records the account's signers and acceptances,
    /// which statements need for missing days.
    fn update_holder(&self, change: impl FnOnce(&mut Holder)) -> Result<(), ReconcileError> {
        self.with_sums(|sums| {
            let name = file_name(self.scope().layout, &self.scope().name);
            let logged = sums::logged_acceptances(&self.bills, &name)?;
            let accepted = self.results.days.iter().filter(|(_, it)| it.accepted.is_some());
            sums.update_holder(&self.folder, |holder| {
                let was_seller = holder.active.is_some();
                change(holder);
                holder.accepted.extend(accepted.map(|(day, _)| *day).chain(logged));
                holder.signers.extend(self.scope().signers.iter().cloned());
                // Without these, the next run would expect a seller's bill for every day.
                holder.grants.extend(self.account.grants.iter().cloned());
                holder.active.get_or_insert_default();
                holder.active.take_if(|_| !self.account.is_seller());
                if holder.active.is_some() != was_seller {
                    holder.role_changed_ms = self.now_ms;
                }
            })
        })
    }

    fn save_sums(
        &self,
        day: Day,
        gap: Option<GapCause>,
        differences: u64,
        rows: &BTreeMap<String, ExactSums>,
    ) -> Result<(), ReconcileError> {
        self.update_holder(|holder| holder.merchants.extend(rows.keys().cloned()))?;
        let channels = self.scope().channels.clone();
        let compared_ms = self.now_ms;
        let header =
            Header { compared_ms, gap, differences, channels, has_books: true, copied: false };
        // Without its bill, a day would show all that the books have as a difference.
        let none = BTreeMap::new();
        let rows = if gap == Some(GapCause::Missing) { &none } else { rows };
        self.with_sums(|sums| sums.write_day(&self.folder, day, &header, rows))
    }

    /// Compares a day's bill: the `named` file, or else a download, or else the stored bill.
    ///
    /// # Errors
    /// [`ReconcileError`]: nothing is recorded, except that an overdue bill is missing.
    pub fn compare(
        &mut self,
        day: Day,
        named: Option<&Path>,
        ledger: &mut dyn Ledger,
    ) -> Result<Report, ReconcileError> {
        self.check_csv(day)?;
        if self.scope().csv.is_some() {
            self.store()
                .strip_stored(day)
                .map_err(|it| ReconcileError::of_file(&self.folder, &it))?;
        }
        if named.is_some() && self.scope().csv.is_some() {
            return self.compare_csv(day, named, ledger);
        }
        let result = self.read_and_compare(day, named, ledger);
        if result.is_err() && named.is_none() {
            self.expect_if_needed(day, ledger)?;
        }
        result
    }

    /// Compares a CSV file, and repeats the days whose results a late or corrected file can change:
    /// a later bill may duplicate it, and an earlier one may wait for its rows, or rely on a
    /// reversal that it lacks.
    fn compare_csv(
        &mut self,
        day: Day,
        named: Option<&Path>,
        ledger: &mut dyn Ledger,
    ) -> Result<Report, ReconcileError> {
        // Identical content is not rewritten, so the inode shows whether the bill changed.
        let stored = |reconciler: &Self, day| {
            Some(reconciler.store().stored_path(day)?.metadata().ok()?.ino())
        };
        let before = stored(self, day);
        let result = self.read_and_compare(day, named, ledger);
        if stored(self, day) == before {
            return result;
        }
        let margin = 1 + self.scope().clearing_days();
        let near = self.results.days.range(day.plus(-margin)..=day.plus(margin));
        let near = near.filter(|it| before.is_some() || *it.0 > day || it.1.has_unbilled);
        let mut stale = Vec::from_iter(near.map(|it| *it.0));
        stale.retain(|it| *it != day && self.scope().has_bill(*it) && stored(self, *it).is_some());
        // If this run fails, the timer repeats them.
        for other in &stale {
            self.results.days.entry(*other).or_default().unfinished = true;
        }
        self.save()?;
        let mut report = result?;
        for other in stale {
            self.compare_stored(other, ledger)?;
            let remark = format!("{other} was reconciled again, and has differences.");
            report.totals.remarks.extend(self.results.days[&other].differs().then_some(remark));
        }
        Ok(report)
    }

    fn check_csv(&self, day: Day) -> Result<(), ReconcileError> {
        let Scope { layout, name, .. } = self.scope();
        let why = if layout.kind != csv::KIND {
            return Ok(());
        } else if self.scope().csv.is_none() {
            format!("{name} is not the name of a [[bills]] entry followed by one of its currencies")
        } else if !self.scope().has_bill(day) {
            format!("{day} is outside `from` and `to` of {name}")
        } else {
            return Ok(());
        };
        Err(ReconcileError::Rejected(why))
    }

    /// Marks a missing bill as expected. Only an overdue day can be accepted without a bill, and
    /// statements also need days that the timer never expected.
    fn expect_if_needed(
        &mut self,
        day: Day,
        ledger: &mut dyn Ledger,
    ) -> Result<(), ReconcileError> {
        let is_known = self.account.can_download()
            || self.scope().csv.is_some()
            || !self.results.days.is_empty();
        if is_known
            && day <= last_overdue(self.now_ms)
            && !self.with_sums(|sums| sums.is_closed(day))?
            && self.scope().end_ms(day) > ledger.start_ms().unwrap_or(0)
        {
            self.results.expected.insert(day);
            self.update_holder(|_| {})?;
            self.save()?;
        }
        Ok(())
    }

    fn read_and_compare(
        &mut self,
        day: Day,
        named: Option<&Path>,
        ledger: &mut dyn Ledger,
    ) -> Result<Report, ReconcileError> {
        let (store, mut comparison) = (self.store(), Comparison::new(self.scope().clone(), day));
        let bill = match named {
            Some(path) => Some(store.read_named(path, day, &mut |it| comparison.add(it))?),
            None if !self.account.can_download() => return self.compare_stored(day, ledger),
            None => match store.download(day, &mut |it| comparison.add(it)) {
                Ok(None) | Err(ReconcileError::NotReady(_)) if store.stored_path(day).is_some() => {
                    let mut report = self.compare_stored(day, ledger)?;
                    report
                        .totals
                        .remarks
                        .push("The download failed: using the stored bill.".into());
                    return Ok(report);
                }
                bill => bill?,
            },
        };
        self.conclude(comparison, day, bill, ledger)
    }

    /// As [`Self::compare`], but a stored bill is not downloaded again.
    ///
    /// # Errors
    /// [`ReconcileError`]: nothing is recorded.
    pub fn compare_stored(
        &mut self,
        day: Day,
        ledger: &mut dyn Ledger,
    ) -> Result<Report, ReconcileError> {
        self.check_csv(day)?;
        let mut scope = self.scope().clone();
        // An accepted day keeps its last run's rules: new findings would void the acceptance.
        if let (Some(csv), Some(last)) = (&mut scope.csv, self.results.days.get(&day)) {
            csv.checks_all_rows = last.checks_all_rows || last.accepted.is_none();
        }
        let (store, mut comparison) = (self.store(), Comparison::new(scope, day));
        let bill = match store.stored_path(day) {
            Some(path) => Some(store.read_stored(path, day, &mut |it| comparison.add(it))?),
            None if self.account.can_download() => {
                store.download(day, &mut |it| comparison.add(it))?
            }
            None => {
                let command = self.scope().command(day);
                return Err(ReconcileError::NotReady(format!(
                    "no channel can download this bill. Specify its file: {command} --bill FILE"
                )));
            }
        };
        let report = self.conclude(comparison, day, bill, ledger)?;
        let is_outdated = self.scope().csv.is_some() && !report.comparison.checks_all_rows();
        if is_outdated && report.is_over && report.accepted.is_none() {
            return self.compare_stored(day, ledger);
        }
        Ok(report)
    }

    fn store(&self) -> StoredBills<'_> {
        StoredBills { account: &self.account, folder: &self.folder, now_ms: self.now_ms }
    }

    /// Runs the comparison and records the result. `bill` is `None` if the provider has none.
    fn conclude(
        &mut self,
        mut comparison: Comparison,
        day: Day,
        bill: Option<Bill>,
        ledger: &mut dyn Ledger,
    ) -> Result<Report, ReconcileError> {
        if bill.is_none() && self.with_sums(|sums| sums.has_entries(day))? {
            let why = "the provider no longer has this bill: statements keep its earlier sums";
            return Err(ReconcileError::NotReady(why.to_owned()));
        }
        let (layout, as_of) =
            (self.scope().layout, ledger.as_of().map_err(ReconcileError::NotReady)?);
        let end_ms = self.scope().end_ms(day) + MAX_SKEW_MS;
        let is_over = self.now_ms >= end_ms;
        if as_of < if is_over { end_ms } else { comparison.last_entry_ms() } {
            let reach = books::rfc3339(as_of, UTC_OFFSET_MIN);
            return Err(ReconcileError::NotReady(format!(
                "the books are complete only up to {reach}: see `payswitch admin status`"
            )));
        }
        progress::begin("comparing with the books", Unit::Items("records"));
        comparison
            .run(ledger, as_of, is_over, &mut self.store())
            .map_err(ReconcileError::NotReady)?;
        let unchecked = comparison.check_fees(&self.account.rates);
        // Alipay's response is the same for a day without trades and for a late bill.
        let may_come = bill.is_none() && day > last_overdue(self.now_ms);
        if may_come && comparison.differences() > 0 {
            let late = format!("{} has no bill yet, but the books have records", layout.title);
            return Err(ReconcileError::NotReady(late));
        }
        let overdue_from = comparison.missing_bill().map(|missing| self.overdue_from(missing));
        let is_overdue = is_over && overdue_from.is_some_and(|from| from <= self.now_ms);
        let mut accepted = None;
        if is_over {
            let (differences, fingerprint) =
                (comparison.differences(), comparison.fingerprint(is_overdue));
            let unfinished = may_come || comparison.is_unfinished();
            let outcome = Outcome {
                differences,
                fingerprint,
                unfinished,
                overdue_from,
                accepted: None,
                checks_all_rows: comparison.checks_all_rows(),
                has_unbilled: comparison.has_unbilled(),
            };
            // Save the sums first: after a crash, a day with clean results is not repeated.
            let mut results = self.results.clone();
            if results.record(day, outcome).accepted.is_none() && (differences > 0 || is_overdue) {
                let logged = ledger.acceptances(day).map_err(ReconcileError::NotReady)?;
                let found =
                    logged.iter().find(|it| results.day_to_accept(it, self.now_ms) == Some(day));
                results.days.entry(day).or_default().accepted = found.map(Acceptance::from);
            }
            let outcome = &results.days[&day];
            accepted.clone_from(&outcome.accepted);
            self.save_sums(day, gap(outcome, bill.is_some()), differences, comparison.sums())?;
            self.results = results;
            self.update_holder(|_| {})?;
            self.save()?;
        }
        let (file, mut totals) =
            bill.map_or_else(|| (None, no_bill_totals(layout.title)), |it| (it.path, it.totals));
        comparison.complete(&mut totals);
        if unchecked > 0 && !self.account.rates.is_empty() {
            totals
                .remarks
                .push(format!("No [[fees]] entry applies to {unchecked} of the charges."));
        }
        let period = if may_come {
            Range::default()
        } else {
            self.scope().start_ms(day)..self.scope().end_ms(day).min(self.now_ms)
        };
        let report =
            Report { day, is_over, is_overdue, period, file, totals, comparison, accepted };
        if is_over {
            let path = saved::path(&self.bills, self.scope(), day);
            saved::write(&self.folder, &path, &report, self.fingerprint(day), self.now_ms)
                .map_err(|error| ReconcileError::of_file(&path, &error))?;
        }
        Ok(report)
    }

    /// Identifies the differences of a day's last run. Empty if there was no run.
    pub fn fingerprint(&self, day: Day) -> &str {
        self.results.days.get(&day).map_or("", |outcome| outcome.fingerprint.as_str())
    }

    /// Returns when a day that needs the `missing` bill becomes overdue: at once if that bill is
    /// already due, and otherwise when the bill itself becomes overdue.
    fn overdue_from(&self, missing: Day) -> u64 {
        let missing = missing.plus(self.results.delay_days());
        match due_ms(missing) {
            due_ms if due_ms <= self.now_ms => due_ms,
            _ => missing.plus(2).local_start_ms(UTC_OFFSET_MIN),
        }
    }

    /// Accepts the differences that the last run of a day has found, or that its bill is missing.
    /// Returns how many differences those are.
    ///
    /// # Errors
    /// There is nothing to accept, or it cannot be recorded.
    pub fn accept(&mut self, day: Day, by: String, note: String) -> Result<u64, ReconcileError> {
        let is_overdue = self.results.overdue(self.now_ms).any(|it| it == day);
        if !is_overdue && !self.results.days.get(&day).is_some_and(Outcome::differs) {
            let command = self.scope().command(day);
            return Err(ReconcileError::Rejected(format!(
                "{day} is not overdue and has no unaccepted differences. To reconcile it: {command}"
            )));
        }
        self.record_acceptance(day, Acceptance { at: self.now_ms, by, note })
    }

    /// Copies a replicated acceptance into the results below `bills`, if it applies to them.
    ///
    /// # Errors
    /// The account is being reconciled, or its files cannot be written.
    pub fn copy_acceptance(
        bills: &Path,
        logged: &AcceptedDay,
        now_ms: u64,
    ) -> Result<(), ReconcileError> {
        let Some(layout) = Layout::of(&logged.provider) else { return Ok(()) };
        let Ok(account) = Accounts::default().named(layout, &logged.account) else { return Ok(()) };
        // Opening a reconciler would create the account's folder at every site.
        let results = Results::read(&Results::path_of(bills, &account.scope));
        if !results.is_ok_and(|it| it.day_to_accept(logged, now_ms).is_some()) {
            return Ok(());
        }
        let mut reconciler = Self::try_open(bills, account, now_ms)?;
        let Some(day) = reconciler.results.day_to_accept(logged, now_ms) else { return Ok(()) };
        reconciler.record_acceptance(day, logged.into()).map(drop)
    }

    fn record_acceptance(
        &mut self,
        day: Day,
        acceptance: Acceptance,
    ) -> Result<u64, ReconcileError> {
        let outcome = self.results.days.entry(day).or_default();
        outcome.accepted = Some(acceptance);
        let (outcome, path) = (outcome.clone(), self.folder.join(sums::ACCEPTANCES));
        self.log_acceptance(&path, day, &outcome)
            .map_err(|error| ReconcileError::of_file(&path, &error))?;
        let is_too_old = day <= last_due(self.now_ms).plus(-LOOKBACK_DAYS);
        self.with_sums(|sums| sums.accept_day(&self.folder, day, is_too_old))?;
        self.update_holder(|_| {})?;
        self.save()?;
        Ok(outcome.differences)
    }

    /// Appends to the permanent log of acceptances, because the results forget old days.
    fn log_acceptance(&self, path: &Path, day: Day, outcome: &Outcome) -> io::Result<()> {
        let earlier = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let Outcome { differences, accepted, .. } = outcome;
        let line =
            serde_json::json!({ "day": day, "differences": differences, "accepted": accepted });
        let mut draft = files::draft(&self.folder)?;
        draft.write_all(&[&earlier[..], format!("{line}\n").as_bytes()].concat())?;
        files::publish(draft, path)
    }

    fn save(&self) -> Result<(), ReconcileError> {
        let written = self.results.write(&self.folder, &self.results_path);
        written.map_err(|error| ReconcileError::of_file(&self.results_path, &error))
    }
}

/// Why a day keeps statements incomplete. A missing bill that may have had rows does so even if
/// staff have accepted the day.
pub(super) fn gap(outcome: &Outcome, has_bill: bool) -> Option<GapCause> {
    if !has_bill && (outcome.differences > 0 || outcome.overdue_from.is_some()) {
        Some(GapCause::Missing)
    } else if outcome.differs() {
        Some(GapCause::Differs)
    } else {
        (outcome.unfinished && outcome.accepted.is_none()).then_some(GapCause::Unfinished)
    }
}

fn no_bill_totals(title: &str) -> Totals {
    let mut totals = Totals::default();
    totals.remarks.push(format!("{title} has no bill for this day."));
    totals
}
