//! Serves the files that `payswitch reconcile` has left at this site to the admin API.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use books::Day;

use crate::admin::api::{
    BillAcceptance, BillDay, BillDetails, BillId, BillList, BillReport, BillState, BillUpload,
    Bundle, BundleVersions, HolderPart, HolderSums, ReconcileRun, SilentLeader,
};
use crate::admin::finance::bills::{BillError, BillSearch, BillStore, FILE_BYTES_MAX, acceptances};
use crate::admin::finance::statement::{StatementQuery, SumsQuery};
use crate::bills::copies::Copies;
use crate::bills::results::{Acceptance, Results};
use crate::bills::runner::Runner;
use crate::bills::{Account, Accounts, Reconciler, saved, stored_bill, sums, uploads};
use crate::channel::bill::Layout;
use crate::clock;
use crate::engine::RejectKind;
use crate::engine::settings::Settings;

/// A site's folder of bills.
pub struct BillFiles {
    /// The site's ID.
    pub site: u16,
    /// The folder.
    pub folder: PathBuf,
    /// The cluster's settings, which have the acceptances.
    pub settings: Settings,
    /// Reconciles on request.
    pub runner: Arc<Runner>,
    /// Exchanges sums with other sites and backups.
    pub copies: Copies,
}

impl BillFiles {
    /// The reconciled days of an account, and the overdue ones.
    fn days(&self, results: &Results, only: Option<Day>) -> Vec<BillDay> {
        let overdue: BTreeSet<Day> = results.overdue(now_ms()).collect();
        let all: BTreeSet<Day> = results.days.keys().chain(&overdue).copied().collect();
        let wanted = all.into_iter().filter(|day| only.is_none_or(|only| only == *day));
        // A service provider's days are only searched for sellers, which leaves an empty outcome.
        let wanted = wanted.filter(|day| results.days.get(day) != Some(&Default::default()));
        wanted.map(|day| self.day(results, day, overdue.contains(&day))).collect()
    }

    fn day(&self, results: &Results, day: Day, is_overdue: bool) -> BillDay {
        let outcome = results.days.get(&day).cloned().unwrap_or_default();
        let state = match &outcome.accepted {
            Some(_) => BillState::Accepted,
            None if outcome.differs() => BillState::Differs,
            None if is_overdue => BillState::Overdue,
            None if outcome.unfinished => BillState::Unfinished,
            None => BillState::Matched,
        };
        let (provider, account) = (results.provider.clone(), results.account.clone());
        let acceptance = |Acceptance { at, by, note }| BillAcceptance { at_ms: at, by, note };
        BillDay {
            id: BillId { site: self.site, provider, account, day: day.to_string() },
            state,
            differences: outcome.differences,
            fingerprint: outcome.fingerprint,
            accepted: outcome.accepted.map(acceptance),
        }
    }

    /// Validates the ID before any part of it enters a path.
    fn find(&self, id: &BillId) -> Result<(Account, Day, BillDay), BillError> {
        let layout = Layout::of(&id.provider).ok_or(BillError::NotFound)?;
        let account = Accounts::default().named(layout, &id.account);
        let account = account.map_err(|_| BillError::NotFound)?;
        let day: Day = id.day.parse().map_err(|_| BillError::NotFound)?;
        let path = Results::path_of(&self.folder, &account.scope);
        let results = Results::read(&path).map_err(|error| file_error(&path, &error))?;
        let result = self.days(&results, Some(day)).pop().ok_or(BillError::NotFound)?;
        Ok((account, day, result))
    }

    fn lost_file(&self, provider: &str) -> Result<(&'static Layout, PathBuf), BillError> {
        let layout = Layout::of(provider).ok_or_else(|| {
            RejectKind::BillInvalid.because("service: this provider has no bills")
        })?;
        Ok((layout, self.folder.with_file_name(format!("lost-{}.csv", layout.kind))))
    }

    fn unreadable(&self, path: &Path, error: &io::Error) -> SilentLeader {
        SilentLeader { site: self.site, why: format!("{}: {error}", path.display()) }
    }
}

impl BillStore for BillFiles {
    fn statement(&self, query: &StatementQuery) -> Result<Vec<HolderPart>, BillError> {
        sums::part(&self.folder, query).map_err(BillError::Unavailable)
    }

    fn sums(&self, query: &SumsQuery) -> Result<Vec<HolderSums>, BillError> {
        sums::of_all(&self.folder, query).map_err(BillError::Unavailable)
    }

    fn pack(&self) -> Result<(), BillError> {
        self.copies.pack(now_ms()).map_err(unavailable)
    }

    fn bundle_versions(&self) -> Result<BundleVersions, BillError> {
        self.copies.versions().map_err(unavailable)
    }

    fn bundle(&self, name: &str) -> Result<Bundle, BillError> {
        self.copies.bundle(name).map_err(unavailable)
    }

    fn unmerged(&self, site: u16, theirs: BundleVersions) -> Result<BundleVersions, BillError> {
        self.copies.unmerged(site, theirs).map_err(unavailable)
    }

    fn merge(&self, site: u16, id: (String, String), files: &Bundle) -> Result<(), BillError> {
        self.copies.merge(site, id, files).map_err(unavailable)
    }

    fn file(&self, id: &BillId) -> Result<Vec<u8>, BillError> {
        let (account, day, _) = self.find(id)?;
        let path = stored_bill(&self.folder, &account.scope, day).ok_or(BillError::NotFound)?;
        let failed = |error| file_error(&path, &error);
        if path.metadata().map_err(failed)?.len() > FILE_BYTES_MAX as u64 {
            let (path, site) = (path.display(), self.site);
            let why = format!("the bill is too large to download: copy {path} from site {site}");
            return Err(RejectKind::BillTooLarge.because(why).into());
        }
        std::fs::read(&path).map_err(failed)
    }

    fn reconcile(&self, bills: Vec<BillId>) -> Result<ReconcileRun, BillError> {
        self.runner.start(bills, now_ms())
    }

    fn upload(&self, id: BillId, content: &[u8], by: &str) -> Result<ReconcileRun, BillError> {
        self.runner.upload(id, content, by, now_ms())
    }

    fn uploads(&self) -> Result<Vec<BillUpload>, BillError> {
        uploads::read(&self.folder).map_err(unavailable)
    }

    fn find_lost(&self, provider: &str) -> Result<ReconcileRun, BillError> {
        let (layout, path) = self.lost_file(provider)?;
        self.runner.find_lost(self.site, layout, path, now_ms())
    }

    fn lost(&self, provider: &str) -> Result<Vec<u8>, BillError> {
        let (_, path) = self.lost_file(provider)?;
        std::fs::read(&path).map_err(|error| file_error(&path, &error))
    }

    fn progress(&self) -> ReconcileRun {
        self.runner.progress()
    }

    fn list(&self, search: &BillSearch) -> BillList {
        let mut list = BillList::default();
        let paths = Results::files(&self.folder).unwrap_or_else(|error| {
            list.silent.push(self.unreadable(&self.folder, &error));
            Vec::new()
        });
        for path in paths {
            match Results::read(&path) {
                Ok(results) if results.account.contains(&search.account) => {
                    list.days.extend(self.days(&results, search.day));
                    list.truncate(search.limit);
                }
                Err(error) if list.silent.is_empty() => {
                    list.silent.push(self.unreadable(&path, &error));
                }
                _ => {}
            }
        }
        list
    }

    fn details(&self, id: &BillId) -> Result<BillDetails, BillError> {
        let logged = acceptances::all(&self.settings);
        for logged in logged.iter().filter(|it| it.account == id.account && it.day == id.day) {
            // This only saves waiting for the watcher, which retries until it succeeds.
            drop(Reconciler::copy_acceptance(&self.folder, logged, now_ms()));
        }
        let (account, day, result) = self.find(id)?;
        let path = saved::path(&self.folder, &account.scope, day);
        let report = match read_report(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.map_err(|error| file_error(&path, &error))?),
        };
        // Another run's findings must not be shown under this fingerprint, and then accepted.
        let report = report.filter(|report| report.fingerprint == result.fingerprint);
        let file = stored_bill(&self.folder, &account.scope, day);
        let file = file.and_then(|path| Some(path.file_name()?.to_str()?.to_owned()));
        let uploads = self.uploads()?.into_iter().filter(|it| it.id == result.id).collect();
        Ok(BillDetails { result, report, file, uploads })
    }
}

fn read_report(path: &Path) -> io::Result<BillReport> {
    Ok(serde_json::from_slice(&std::fs::read(path)?)?)
}

fn file_error(path: &Path, error: &io::Error) -> BillError {
    match error.kind() {
        io::ErrorKind::NotFound => BillError::NotFound,
        _ => BillError::Unavailable(format!("{}: {error}", path.display())),
    }
}

fn unavailable(error: io::Error) -> BillError {
    BillError::Unavailable(error.to_string())
}

fn now_ms() -> u64 {
    clock::now().wall_us / 1_000
}

#[cfg(test)]
mod tests;
