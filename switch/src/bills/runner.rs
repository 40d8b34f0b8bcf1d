//! Runs `payswitch reconcile` for staff who have no shell at the site. It stays a process of its
//! own, because a bill is outside input and can take gigabytes of memory.

use super::compare::MAX_SKEW_MS;
use super::{Accounts, file_name, folder, store, uploads};
use crate::admin::api::{BillId, BillUpload, ReconcileFailure, ReconcileRun};
use crate::admin::client::WARNING;
use crate::admin::finance::bills::BillError;
use crate::channel::bill::{Layout, csv};
use crate::config::Config;
use crate::config::bills::BillSection;
use crate::engine::RejectKind;
use books::Day;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const MESSAGE_BYTES_MAX: u64 = 2_000;
const STDIN: &str = "/dev/stdin";

enum Task {
    Reconcile,
    /// The file is unlinked, because columns that payswitch ignores may hold card numbers.
    Upload {
        file: File,
        by: String,
    },
    FindLost(PathBuf),
}

/// Reconciles one list of bills at a time.
#[derive(Default)]
pub struct Runner {
    config: PathBuf,
    data_dir: PathBuf,
    csv_bills: Vec<BillSection>,
    /// Certificates with their keys. The default one may be a person's, which only root can read.
    identities: Vec<[PathBuf; 2]>,
    run: Mutex<ReconcileRun>,
}

impl Runner {
    /// Creates a site's runner.
    pub fn new(config: &Config) -> Self {
        let admin = &config.admin;
        let mut identities = vec![["bills.pem", "bills.key"].map(|it| admin.ca.with_file_name(it))];
        identities.extend(
            admin.admin_cert.clone().zip(admin.admin_key.clone()).map(<[PathBuf; 2]>::from),
        );
        let (data_dir, csv_bills) = (config.data_dir.clone(), config.bills.clone());
        Self { config: config.path.clone(), data_dir, csv_bills, identities, run: Mutex::default() }
    }

    /// The state of the latest run.
    pub fn progress(&self) -> ReconcileRun {
        self.locked().clone()
    }

    /// Starts a run, and returns its first state.
    ///
    /// # Errors
    /// A bill is invalid, another run is in progress, or there is no thread.
    pub fn start(
        self: &Arc<Self>,
        mut bills: Vec<BillId>,
        now_ms: u64,
    ) -> Result<ReconcileRun, BillError> {
        bills
            .iter_mut()
            .try_for_each(|bill| validate(bill, now_ms))
            .map_err(|why| RejectKind::BillInvalid.because(why))?;
        bills.dedup();
        self.spawn(bills, Task::Reconcile, now_ms)
    }

    /// Starts a run that reads a CSV bill from `content`.
    ///
    /// # Errors
    /// As [`Self::start`], or the disk fails.
    pub fn upload(
        self: &Arc<Self>,
        id: BillId,
        content: &[u8],
        by: &str,
        now_ms: u64,
    ) -> Result<ReconcileRun, BillError> {
        validate_upload(&self.csv_bills, &id, now_ms)
            .map_err(|why| RejectKind::BillInvalid.because(why))?;
        // From a pipe, the command would accept half a bill if the site crashed.
        let file = tempfile::tempfile_in(&self.data_dir)
            .and_then(|mut file| file.write_all(content).map(|()| file))
            .map_err(|error| BillError::Unavailable(format!("cannot store the file: {error}")))?;
        self.spawn(vec![id], Task::Upload { file, by: by.to_owned() }, now_ms)
    }

    /// Starts a run that replaces `list` by what a restore has lost at a wallet.
    ///
    /// # Errors
    /// Another run is in progress, or there is no thread.
    pub fn find_lost(
        self: &Arc<Self>,
        site: u16,
        layout: &Layout,
        list: PathBuf,
        now_ms: u64,
    ) -> Result<ReconcileRun, BillError> {
        let (provider, account, day) = (layout.kind.to_owned(), String::new(), String::new());
        self.spawn(vec![BillId { site, provider, account, day }], Task::FindLost(list), now_ms)
    }

    fn spawn(
        self: &Arc<Self>,
        bills: Vec<BillId>,
        task: Task,
        now_ms: u64,
    ) -> Result<ReconcileRun, BillError> {
        let identity = self.identity()?;
        let mut run = self.locked();
        if run.finished < run.total {
            return Err(BillError::Running);
        }
        // The old list's periods may be from before another restore.
        if let Task::FindLost(list) = &task
            && let Err(error) = std::fs::remove_file(list)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(BillError::Unavailable(format!("cannot delete the last list: {error}")));
        }
        let (runner, total) = (Arc::clone(self), bills.len());
        let thread = std::thread::Builder::new().name("bills-run".to_owned());
        thread
            .spawn(move || runner.work(&identity, bills, &task))
            .map_err(|it| BillError::Unavailable(it.to_string()))?;
        *run = ReconcileRun { started_ms: now_ms, total, ..ReconcileRun::default() };
        Ok(run.clone())
    }

    fn identity(&self) -> Result<[PathBuf; 2], BillError> {
        let found = self.identities.iter().find(|[_, key]| File::open(key).is_ok());
        let why = "the site can read neither certs/bills.key nor admin.admin_key: issue \
                   bills.viewer.payswitch with `payswitch certificate`";
        Ok(found.ok_or_else(|| RejectKind::BillsKey.because(why))?.clone())
    }

    fn work(&self, identity: &[PathBuf; 2], bills: Vec<BillId>, task: &Task) {
        // The processes inherit this thread's priority. At the lowest one, a busy host would starve
        // them past the admin API's timeouts.
        storage::disk::become_background();
        for id in bills {
            let run = || self.reconcile(identity, &id, task);
            let result = match task {
                Task::Upload { by, .. } => self.record_upload(&id, by, run),
                _ => run(),
            };
            let message = result.err().map(|error| error.to_string());
            let mut run = self.locked();
            run.failures.extend(message.map(|message| ReconcileFailure { id, message }));
            run.finished += 1;
        }
    }

    /// Runs an upload, and records it if the run succeeded or stored the file before it failed.
    fn record_upload(
        &self,
        id: &BillId,
        by: &str,
        run: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let bills = folder(&self.data_dir);
        let stored = bills.join(file_name(&csv::LAYOUT, &id.account));
        let stored_at =
            || store::stored_path(&stored, id.day.parse().ok()?)?.metadata().ok()?.modified().ok();
        let (before, result) = (stored_at(), run());
        if result.is_ok() || stored_at() != before {
            let (at_ms, replaced) = (self.progress().started_ms, before.is_some());
            uploads::add(
                &bills,
                BillUpload { id: id.clone(), at_ms, by: by.to_owned(), replaced },
            )?;
        }
        result
    }

    /// The command limits each of its waits, so it needs no deadline here.
    fn reconcile(
        &self,
        [cert, key]: &[PathBuf; 2],
        BillId { provider, account, day, .. }: &BillId,
        task: &Task,
    ) -> io::Result<()> {
        // This path stays the site's version after a package upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("payswitch").args(["reconcile", "--config"]).arg(&self.config);
        command.arg("--cert").arg(cert).arg("--key").arg(key);
        command.args(["--service", provider]).stdin(Stdio::null());
        let bill = ["--account", account, "--day", day];
        match task {
            Task::Reconcile => command.args(bill),
            Task::Upload { file, .. } => {
                command.args(bill).args(["--bill", STDIN]).stdin(file.try_clone()?)
            }
            Task::FindLost(list) => command.arg("--lost").arg(list),
        };
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        // If memory runs out, the kernel must kill the child, not the site. It may have exited.
        let _ = std::fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000");
        let errors = child.stderr.take().map(read_start).transpose();
        let (status, errors) = (child.wait()?, errors?.unwrap_or_default());
        let errors =
            String::from_iter(errors.split_inclusive('\n').filter(|it| !it.starts_with(WARNING)));
        match (status.code(), errors.trim().trim_start_matches("payswitch: ")) {
            // Differences and overdue days are results, and print no error.
            (Some(0), _) | (Some(1 | 3), "") => Ok(()),
            (_, "") => Err(io::Error::other(format!("the command failed ({status})"))),
            (_, message) => Err(io::Error::other(message.replace(&format!("{STDIN}: "), ""))),
        }
    }

    fn locked(&self) -> MutexGuard<'_, ReconcileRun> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks everything that becomes an argument. A partner's run covers its sub-merchants or sellers.
fn validate(bill: &mut BillId, now_ms: u64) -> Result<(), String> {
    let layout = Layout::of(&bill.provider).ok_or("service: this provider has no bills")?;
    bill.account.truncate(bill.account.find('/').unwrap_or(usize::MAX));
    Accounts::default().named(layout, &bill.account)?;
    let day: Day = bill.day.parse().map_err(|why| format!("day: {why}"))?;
    if layout.end_ms(day) <= now_ms { Ok(()) } else { Err(format!("day: {day} is not over")) }
}

/// Rejects an upload for an unknown bill, or for a day that has not ended at the provider.
fn validate_upload(expected: &[BillSection], id: &BillId, now_ms: u64) -> Result<(), String> {
    if id.provider != csv::KIND {
        return Err("service: only csv bills can be uploaded".to_owned());
    }
    let section = expected.iter().find(|it| it.holders().any(|name| name == id.account));
    let section =
        section.ok_or("account: expected the name of a [[bills]] entry and a currency")?;
    let day: Day = id.day.parse().map_err(|why| format!("day: {why}"))?;
    let zone = section.time_zone.as_ref();
    let end_ms = zone.map_or_else(|| csv::LAYOUT.end_ms(day), |it| it.start_ms(day.plus(1)));
    if end_ms + MAX_SKEW_MS <= now_ms { Ok(()) } else { Err(format!("day: {day} is not over")) }
}

/// Reads to the end, so that the process never blocks, and keeps the beginning.
fn read_start(mut pipe: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    (&mut pipe).take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes)?;
    io::copy(&mut pipe, &mut io::sink())?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bills::compare::tests::DAY;
    use crate::bills::tests::hours;

    #[test]
    fn an_upload_must_be_an_expected_bill_whose_day_has_ended_at_the_provider() {
        let entry = "name = 'cards'\nchannels = [1]\ncurrencies = ['EUR']\nfrom = '2026-01-01'\n\
                     clearing_days = 0\ntime_zone = 'Europe/Berlin'";
        let is_valid = |provider: &str, account: &str, hour| {
            let (provider, account, day) = (provider.into(), account.into(), DAY.to_string());
            let id = BillId { site: 1, provider, account, day };
            validate_upload(&[toml::from_str(entry).unwrap()], &id, hours(hour)).is_ok()
        };
        assert!(is_valid("csv", "cardsEUR", 32));
        assert!(!is_valid("csv", "cardsEUR", 31));
        assert!(!is_valid("csv", "cardsUSD", 32) && !is_valid("alipay", "cardsEUR", 32));
    }
}
