//! A child process whose output goes to a file. Dropping the handle kills the child. If this
//! process is killed, the `under` wrapper makes the child die too.
//!
//! Nothing here blocks for longer than a fork takes, because the caller drives load on the same
//! thread.

use loadgen_common::Failure;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fmt::Display;
use std::fs::File;
use std::io::Error;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Longest wait for a process to become ready, or to end.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL: Duration = Duration::from_millis(5);

/// A child process that is killed when dropped.
pub struct Process {
    child: Child,
    handle: Arc<Handle>,
}

/// Observes a process without owning it.
#[derive(Clone)]
pub(super) struct Handle {
    pid: Pid,
    name: String,
    output: PathBuf,
}

impl Handle {
    /// Fails if the process has exited. It is not reaped, so its owner still gets the status.
    pub(super) fn check_running(&self) -> Result<(), Failure> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let how = match waitid(WaitId::Pid(self.pid), options) {
            Ok(None) => return Ok(()),
            Ok(Some(status)) => match status.terminating_signal() {
                Some(signal) => format!(" on signal {signal}"),
                None => format!(" with code {}", status.exit_status().unwrap_or_default()),
            },
            // Its owner has reaped it.
            Err(_) => String::new(),
        };
        Err(self.failure(format_args!("has exited{how}")))
    }

    fn printed(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }

    fn failure(&self, what: impl Display) -> Failure {
        let printed = self.printed();
        let mut tail: Vec<&str> = printed.lines().rev().take(5).collect();
        tail.reverse();
        Failure::environment(format_args!("{} {what}:\n{}", self.name, tail.join("\n")))
    }
}

impl Process {
    /// Starts a process whose output is appended to a file.
    ///
    /// # Errors
    /// The file cannot be written, or the program is not there.
    pub fn start(name: &str, command: &mut Command, output: &Path) -> Result<Self, Failure> {
        let file = File::options().create(true).append(true).open(output);
        let both = file.and_then(|file| Ok((file.try_clone()?, file)));
        let (errors, file) = both.map_err(|error| not_started(name, &error))?;
        let mut process = Self::start_to(name, command, file.into(), errors.into())?;
        Arc::make_mut(&mut process.handle).output = output.to_owned();
        Ok(process)
    }

    /// Starts a process whose output goes elsewhere.
    ///
    /// # Errors
    /// The program is not there.
    pub fn start_to(
        name: &str,
        command: &mut Command,
        output: Stdio,
        errors: Stdio,
    ) -> Result<Self, Failure> {
        let child = command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        let child = child.map_err(|error| not_started(name, &error))?;
        let (pid, name) = (Pid::from_child(&child), name.to_owned());
        Ok(Self { child, handle: Arc::new(Handle { pid, name, output: PathBuf::new() }) })
    }

    /// Returns a handle that ends when the process is dropped, or told to stop.
    pub(super) fn watch(&self) -> Weak<Handle> {
        Arc::downgrade(&self.handle)
    }

    fn end_watches(&mut self) {
        self.handle = Arc::new(Handle::clone(&self.handle));
    }

    pub(super) fn name(&self) -> &str {
        &self.handle.name
    }

    pub(super) fn output(&self) -> &Path {
        &self.handle.output
    }

    pub(super) fn check_running(&self) -> Result<(), Failure> {
        self.handle.check_running()
    }

    /// Waits for the process to exit on its own, and returns the exit code.
    pub async fn wait_exit(mut self, timeout: Duration) -> Result<Option<i32>, Failure> {
        let started = Instant::now();
        while !self.has_exited() {
            if started.elapsed() > timeout {
                return Err(self.failure("did not exit in time"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(self.status().and_then(|status| status.code()))
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) -> Result<(), Failure> {
        self.signal(Signal::HUP)
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub async fn kill(mut self) {
        self.end_watches();
        // Fails only when it has already ended.
        drop(self.child.kill());
        let started = Instant::now();
        while !self.has_exited() && started.elapsed() < READY_TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGSTOP.
    pub fn pause(&self) -> Result<(), Failure> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), Failure> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<(), Failure> {
        // An exited child keeps its PID until it is reaped.
        kill_process(self.handle.pid, signal).map_err(|error| {
            self.failure(format_args!("could not be sent the signal {signal:?}: {error}"))
        })
    }

    /// The exit status; `None` while it runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Whether it has exited.
    pub fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub async fn stop(self) -> Result<(), Failure> {
        let started = Instant::now();
        self.stop_unless(|| started.elapsed() > READY_TIMEOUT).await
    }

    pub(super) async fn stop_unless(
        mut self,
        is_overdue: impl Fn() -> bool,
    ) -> Result<(), Failure> {
        self.end_watches();
        self.signal(Signal::TERM)?;
        self.finish(is_overdue).await
    }

    pub(super) async fn finish(&mut self, is_overdue: impl Fn() -> bool) -> Result<(), Failure> {
        while !self.has_exited() && !is_overdue() {
            tokio::time::sleep(POLL).await;
        }
        match self.status() {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(self.failure(format_args!("exited with {status}"))),
            None => Err(self.failure("did not stop in time")),
        }
    }

    /// Returns the process's output so far.
    pub fn printed(&self) -> String {
        self.handle.printed()
    }

    /// A failure that includes the last lines of its output.
    pub fn failure(&self, what: impl Display) -> Failure {
        self.handle.failure(what)
    }

    /// How long its main thread has run or waited for a core.
    pub fn busy_time(&self) -> Result<Duration, Failure> {
        let text = std::fs::read_to_string(format!("/proc/{}/schedstat", self.id()));
        let text = text.map_err(|error| self.failure(format_args!("has no schedstat: {error}")))?;
        Ok(text.split(' ').take(2).flat_map(str::parse).map(Duration::from_nanos).sum())
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

fn not_started(name: &str, error: &Error) -> Failure {
    Failure::environment(format_args!("cannot start {name}: {error}"))
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only when it has already ended. A stopped process dies too.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
