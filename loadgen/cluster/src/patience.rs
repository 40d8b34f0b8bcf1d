//! How long a deployment waits for its processes.
//!
//! A drill gives up after a fixed time, because a slow cluster has failed it. A *patient*
//! deployment waits for as long as its servers live, and says what it is waiting for: on a busy
//! machine, no fixed time is long enough.

use super::Deployment;
use super::process::{Handle, POLL, Process, READY_TIMEOUT};
use loadgen_common::Failure;
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, Weak};
use std::time::{Duration, Instant};

/// How long an impatient deployment retries a step.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A step that fails this often in a row with the same error never succeeds. Unlike a time, a count
/// allows for a slow machine.
const SAME_ERRORS_MAX: u32 = 500;
/// How often a patient wait checks that the servers live.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The time until a patient wait is first reported. Later reports come at twice the distance.
const FIRST_REPORT: Duration = Duration::from_secs(3);
const REPORT_GAP_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Patience {
    is_patient: AtomicBool,
    /// The processes that should be running. An entry ends when its process is told to stop.
    servers: Mutex<Vec<Weak<Handle>>>,
}

impl Patience {
    pub(super) fn expect_running(&self, process: &Process) {
        let mut servers = self.servers.lock().expect("nothing panics under this lock");
        servers.retain(|it| it.strong_count() > 0);
        servers.push(process.watch());
    }

    fn check_servers(&self) -> Result<(), Failure> {
        let servers = self.servers.lock().expect("nothing panics under this lock");
        servers.iter().filter_map(Weak::upgrade).try_for_each(|it| it.check_running())
    }

    fn is_overdue(&self, started: Instant, timeout: Duration) -> bool {
        !self.is_patient.load(Relaxed) && started.elapsed() > timeout
    }

    /// Reports a long wait. Returns only if a server of a patient deployment has exited.
    async fn watch(&self, what: impl Display) -> Failure {
        if !self.is_patient.load(Relaxed) {
            return std::future::pending().await;
        }
        let (started, mut report_at) = (Instant::now(), FIRST_REPORT);
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(failure) = self.check_servers() {
                return failure;
            }
            let waited = started.elapsed();
            if waited >= report_at {
                println!("  {:>3} s: waiting for {what}", waited.as_secs());
                report_at = waited + waited.min(REPORT_GAP_MAX);
            }
        }
    }

    async fn wait_for<T>(
        &self,
        what: impl Display,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            result = work => result,
            failure = self.watch(what) => Err(failure),
        }
    }

    async fn retry<T>(
        &self,
        what: impl Display,
        [pause, timeout]: [Duration; 2],
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (started, last_error) = (Instant::now(), std::cell::RefCell::new(String::new()));
        let attempts = async {
            let mut repeats = 0;
            loop {
                let failure = match step().await {
                    Err(failure) if !self.is_overdue(started, timeout) => failure,
                    result => return result,
                };
                let error = format!(" ({})", failure.message.replace('\n', " "));
                repeats = if last_error.replace(error.clone()) == error { repeats + 1 } else { 1 };
                if repeats == SAME_ERRORS_MAX {
                    return Err(failure);
                }
                tokio::time::sleep(pause).await;
            }
        };
        self.wait_for(fmt::from_fn(|f| write!(f, "{what}{}", last_error.borrow())), attempts).await
    }
}

impl Deployment {
    /// Sets whether the waits that begin from now on are patient.
    pub fn set_patient(&self, is_patient: bool) {
        self.patience.is_patient.store(is_patient, Relaxed);
    }

    /// Whether a wait has lasted longer than the deployment allows.
    pub(super) fn is_overdue(&self, started: Instant) -> bool {
        self.patience.is_overdue(started, READY_TIMEOUT)
    }

    /// Runs `work`. A patient deployment reports `what` meanwhile, and fails if a server exits.
    pub async fn wait_for<T>(
        &self,
        what: impl Display,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.patience.wait_for(what, work).await
    }

    /// Repeats a step until it succeeds. While a cluster starts, its leaders still change.
    pub async fn retry<T>(
        &self,
        what: impl Display,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.patience.retry(what, [RETRY_PAUSE, RETRY_TIMEOUT], step).await
    }

    /// Waits until `holds` is true, which `goal` describes. Fails if the process exits first.
    pub(super) async fn wait_until(
        &self,
        process: &Process,
        goal: &str,
        holds: impl AsyncFn() -> bool,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        let polls = async {
            while !holds().await {
                process.check_running()?;
                if self.is_overdue(started) {
                    let seconds = READY_TIMEOUT.as_secs();
                    return Err(process.failure(format_args!("did not {goal} within {seconds} s")));
                }
                tokio::time::sleep(POLL).await;
            }
            Ok(())
        };
        let what = fmt::from_fn(|f| {
            write!(f, "{} to {goal}", process.name())?;
            match started.elapsed() > READY_TIMEOUT {
                true => write!(f, "; its output is in {}", process.output().display()),
                false => Ok(()),
            }
        });
        self.wait_for(what, polls).await
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub async fn stop(&self, process: Process) -> Result<(), Failure> {
        let (started, what) = (Instant::now(), format!("{} to stop", process.name()));
        self.wait_for(what, process.stop_unless(|| self.is_overdue(started))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::process::Command;

    fn patience(is_patient: bool) -> Patience {
        Patience { is_patient: is_patient.into(), ..Patience::default() }
    }

    async fn fails_twice(patience: &Patience) -> Result<u32, Failure> {
        let attempts = Cell::new(0);
        let step = async || match attempts.replace(attempts.get() + 1) {
            attempt @ 2 => Ok(attempt),
            _ => Err(Failure::environment("not yet")),
        };
        patience.retry("a step", [CHECK_EVERY, Duration::ZERO], step).await
    }

    #[tokio::test]
    async fn only_a_patient_deployment_outwaits_its_timeout() {
        assert_eq!(fails_twice(&patience(true)).await, Ok(2));
        assert_eq!(fails_twice(&patience(false)).await, Err(Failure::environment("not yet")));
    }

    #[tokio::test]
    async fn a_step_that_always_fails_alike_is_given_up() {
        let rejected = async || Err::<(), _>(Failure::environment("rejected"));
        assert!(patience(true).retry("a step", [Duration::ZERO; 2], rejected).await.is_err());
    }

    #[tokio::test]
    async fn a_patient_wait_ends_with_a_server_that_was_not_told_to_stop() {
        let (dir, patience) = (tempfile::tempdir().unwrap(), patience(true));
        let server = |name: &str, script: &str| {
            let mut command = Command::new("sh");
            let process =
                Process::start(name, command.args(["-c", script]), &dir.path().join(name));
            process.inspect(|it| patience.expect_running(it)).unwrap()
        };
        server("killed", "exec sleep 600").kill().await;
        assert_eq!(fails_twice(&patience).await, Ok(2));

        let _crashed = server("crashed", "echo no disk; exit 3");
        let never = std::future::pending::<Result<(), Failure>>();
        let failure = patience.wait_for("nothing", never).await.unwrap_err();
        assert_eq!(failure.message, "crashed has exited with code 3:\nno disk");
    }
}
