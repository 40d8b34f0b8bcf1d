//! Runs `payswitch reconcile` for staff who have no shell at the site. It stays a process of its
//! own, because a bill is outside input and can take gigabytes of memory.

use super::Accounts;
use crate::admin::api::{BillId, ReconcileFailure, ReconcileRun};
use crate::admin::client::WARNING;
use crate::admin::finance::bills::BillError;
use crate::channel::bill::Layout;
use crate::config::Config;
use crate::engine::Ground;
use books::Day;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const MESSAGE_BYTES_MAX: u64 = 2_000;

/// Reconciles one list of bills at a time.
#[derive(Default)]
pub struct Runner {
    config: PathBuf,
    /// Certificates with their keys. The default one may be a person's, which only root can read.
    identities: Vec<[PathBuf; 2]>,
    run: Mutex<ReconcileRun>,
}

impl Runner {
    /// The runner of a site.
    pub fn new(config: &Config) -> Self {
        let admin = &config.admin;
        let mut identities = vec![["bills.pem", "bills.key"].map(|it| admin.ca.with_file_name(it))];
        identities.extend(
            admin.admin_cert.clone().zip(admin.admin_key.clone()).map(<[PathBuf; 2]>::from),
        );
        Self { config: config.path.clone(), identities, run: Mutex::default() }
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
            .map_err(|why| Ground::BillInvalid.because(why))?;
        bills.dedup();
        self.spawn(bills, None, now_ms)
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
        let (service, account, day) = (layout.kind.to_owned(), String::new(), String::new());
        self.spawn(vec![BillId { site, service, account, day }], Some(list), now_ms)
    }

    fn spawn(
        self: &Arc<Self>,
        bills: Vec<BillId>,
        list: Option<PathBuf>,
        now_ms: u64,
    ) -> Result<ReconcileRun, BillError> {
        let identity = self.identity()?;
        let mut run = self.locked();
        if run.finished < run.total {
            return Err(BillError::Running);
        }
        // Its periods may be from before another restore.
        if let Some(Err(error)) = list.as_ref().map(std::fs::remove_file)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(BillError::Unavailable(format!("cannot delete the last list: {error}")));
        }
        let (runner, total) = (Arc::clone(self), bills.len());
        let thread = std::thread::Builder::new().name("bills-run".to_owned());
        thread
            .spawn(move || runner.work(&identity, bills, list.as_deref()))
            .map_err(|it| BillError::Unavailable(it.to_string()))?;
        *run = ReconcileRun { started_ms: now_ms, total, ..ReconcileRun::default() };
        Ok(run.clone())
    }

    fn identity(&self) -> Result<[PathBuf; 2], BillError> {
        let found = self.identities.iter().find(|[_, key]| std::fs::File::open(key).is_ok());
        let why = "the site can read neither certs/bills.key nor admin.admin_key: issue \
                   bills.viewer.payswitch with `payswitch certificate`";
        Ok(found.ok_or_else(|| Ground::BillsKey.because(why))?.clone())
    }

    fn work(&self, identity: &[PathBuf; 2], bills: Vec<BillId>, list: Option<&Path>) {
        // The processes inherit this thread's priority. At the lowest one, a busy host would starve
        // them past the admin API's timeouts.
        storage::disk::become_background();
        for id in bills {
            let message = self.reconcile(identity, &id, list).err().map(|error| error.to_string());
            let mut run = self.locked();
            run.failures.extend(message.map(|message| ReconcileFailure { id, message }));
            run.finished += 1;
        }
    }

    /// The command limits each of its waits, so it needs no deadline here.
    fn reconcile(
        &self,
        [cert, key]: &[PathBuf; 2],
        BillId { service, account, day, .. }: &BillId,
        list: Option<&Path>,
    ) -> io::Result<()> {
        // This stays the site's version after a package upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("payswitch").args(["reconcile", "--config"]).arg(&self.config);
        command.arg("--cert").arg(cert).arg("--key").arg(key);
        match list {
            Some(list) => command.args(["--service", service, "--lost"]).arg(list),
            None => command.args(["--service", service, "--account", account, "--day", day]),
        };
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        // If memory runs out, the kernel must choose it and not the site. It may have ended already.
        let _ = std::fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000");
        let errors = child.stderr.take().map(read_start).transpose();
        let (status, errors) = (child.wait()?, errors?.unwrap_or_default());
        let errors =
            String::from_iter(errors.split_inclusive('\n').filter(|it| !it.starts_with(WARNING)));
        match (status.code(), errors.trim().trim_start_matches("payswitch: ")) {
            // Differences and overdue days are results, and print no error.
            (Some(0), _) | (Some(1 | 3), "") => Ok(()),
            (_, "") => Err(io::Error::other(format!("the command failed ({status})"))),
            (_, message) => Err(io::Error::other(message.to_owned())),
        }
    }

    fn locked(&self) -> MutexGuard<'_, ReconcileRun> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks everything that becomes an argument. A partner's run covers its sub-merchants or sellers.
fn validate(bill: &mut BillId, now_ms: u64) -> Result<(), String> {
    let layout = Layout::of(&bill.service).ok_or("service: this provider has no bills")?;
    bill.account.truncate(bill.account.find('/').unwrap_or(usize::MAX));
    Accounts::default().named(layout, &bill.account)?;
    let day: Day = bill.day.parse().map_err(|why| format!("day: {why}"))?;
    if layout.end_ms(day) <= now_ms { Ok(()) } else { Err(format!("day: {day} is not over")) }
}

/// Reads to the end, so that the process never blocks, and keeps the beginning.
fn read_start(mut pipe: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    (&mut pipe).take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes)?;
    io::copy(&mut pipe, &mut io::sink())?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
