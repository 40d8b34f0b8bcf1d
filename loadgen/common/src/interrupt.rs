//! Handles Ctrl-C in any phase. A separate thread listens, because the audit and the tools it
//! starts keep the main thread busy for long.
//!
//! The first signal stops the load, the second ends the remaining waits, the third the process.
//! Children run in their own process group, so Ctrl-C at a terminal reaches only this process;
//! `under` ends them. Tested with real processes.
//!
//! Any number of SIGHUPs from a closed terminal count as one signal. If the program was started
//! with SIGHUP ignored (`nohup`), it keeps running.

use crate::exit::{Exit, Failure};
use std::fmt::Display;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio::sync::Notify;

/// The process exits unconditionally at the third signal.
const LAST: u32 = 3;

static SIGNALS: Signals = Signals::new();

/// Set once the terminal or the reader of the output is gone.
static ABANDONED: AtomicBool = AtomicBool::new(false);

/// Counts received and consumed signals. Each is consumed once. A signal that arrives without a
/// listener is kept for the next one.
struct Signals {
    came: AtomicU32,
    heard: AtomicU32,
    changed: Notify,
}

impl Signals {
    const fn new() -> Self {
        let (came, heard) = (AtomicU32::new(0), AtomicU32::new(0));
        Self { came, heard, changed: Notify::const_new() }
    }

    /// Records a signal and returns its number, from 1.
    fn come(&self) -> u32 {
        let number = self.came.fetch_add(1, Ordering::Relaxed) + 1;
        self.changed.notify_waiters();
        number
    }

    fn came(&self) -> u32 {
        self.came.load(Ordering::Relaxed)
    }

    fn heard(&self) -> u32 {
        self.heard.load(Ordering::Relaxed)
    }

    /// Marks the signals up to `number` as consumed.
    fn hear(&self, number: u32) {
        self.heard.fetch_max(number, Ordering::Relaxed);
    }

    /// Waits for the next unconsumed signal and consumes it.
    async fn next(&self) {
        let came = |heard: u32| (heard < self.came()).then_some(heard + 1);
        let hear = || self.heard.fetch_update(Ordering::Relaxed, Ordering::Relaxed, came);
        self.until(|| hear().is_ok()).await;
    }

    /// Waits until `holds` is true, checking again after each signal.
    async fn until(&self, holds: impl Fn() -> bool) {
        let mut changed = std::pin::pin!(self.changed.notified());
        loop {
            changed.as_mut().enable();
            if holds() {
                return;
            }
            changed.as_mut().await;
            changed.set(self.changed.notified());
        }
    }
}

/// Stops a load; a second stop also ends its waits. It is triggered either by the process's signals
/// or by code in the process.
pub struct Stop(Option<Signals>);

impl Stop {
    /// A stop that code in this process triggers.
    #[expect(clippy::new_without_default, reason = "it is no neutral value")]
    pub fn new() -> Self {
        Self(Some(Signals::new()))
    }

    /// Triggers the stop. Does nothing if it follows the process's signals.
    pub fn notify_one(&self) {
        if let Some(told) = &self.0 {
            told.come();
        }
    }

    /// Waits for the next trigger and consumes it.
    pub async fn notified(&self) {
        match &self.0 {
            Some(told) => told.next().await,
            None => SIGNALS.next().await,
        }
    }
}

/// Reports a lost terminal or output. Only the first call counts as a signal.
pub(crate) fn abandoned() {
    if !ABANDONED.swap(true, Ordering::Relaxed) {
        SIGNALS.come();
    }
}

/// Whether this process was started with SIGHUP ignored.
fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|set| u64::from_str_radix(set.trim(), 16).ok());
    ignored.is_some_and(|set| set & 1 == 1)
}

/// Returns a stop that SIGINT and SIGTERM trigger. With `hangups`, SIGHUP triggers it too, as the
/// sign of a closed terminal.
pub fn listen(hangups: bool) -> Result<Stop, Failure> {
    let failed = |error: std::io::Error| {
        Failure::environment(format_args!("cannot install signal handlers: {error}"))
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let hangups = hangups && !ignores_hangups();
    let (mut interrupt, mut terminate, mut hangup) = {
        use tokio::signal::unix::{SignalKind, signal};
        let _context = runtime.enter();
        let listen = |kind| signal(kind).map_err(failed);
        let hangup = hangups.then(|| listen(SignalKind::hangup())).transpose()?;
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?, hangup)
    };
    let listener = async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                Some(_) = async { hangup.as_mut()?.recv().await } => {
                    abandoned();
                    continue;
                }
            }
            if SIGNALS.come() >= LAST {
                crate::exit::tell("interrupted three times: exiting immediately");
                std::process::exit(Exit::Invalid as i32);
            }
        }
    };
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || runtime.block_on(listener)).map_err(failed)?;
    Ok(Stop(None))
}

/// Detects any signal that was not yet consumed when the watch was created.
#[derive(Clone, Copy)]
pub struct Watch {
    signals: &'static Signals,
    before: u32,
}

impl Watch {
    /// Watches from the last consumed signal on.
    #[expect(clippy::new_without_default, reason = "it is no neutral value")]
    pub fn new() -> Self {
        Self::of(&SIGNALS)
    }

    fn of(signals: &'static Signals) -> Self {
        Self { signals, before: signals.heard() }
    }

    /// Whether no signal has arrived.
    pub fn quiet(self) -> bool {
        self.signals.came() <= self.before
    }

    /// Fails if a signal has arrived, and consumes it.
    pub fn check(self, what: &str) -> Result<(), Failure> {
        if self.quiet() { Ok(()) } else { Err(self.heard(what)) }
    }

    fn heard(self, what: &str) -> Failure {
        self.signals.hear(self.before + 1);
        stopped(what)
    }

    /// Waits for a signal without consuming it.
    pub async fn told(self) {
        self.signals.until(|| !self.quiet()).await;
    }

    /// Runs a future to its end, or until a signal arrives. With a signal already pending, it fails
    /// without starting the future.
    pub async fn unless_told<T>(
        self,
        what: &str,
        future: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.check(what)?;
        tokio::select! {
            biased;
            ended = future => ended,
            () = self.told() => Err(self.heard(what)),
        }
    }
}

/// The failure for a stop during `what`.
pub fn stopped(what: impl Display) -> Failure {
    Failure::new(Exit::Invalid, format_args!("stopped during {what}: no result"))
}

/// Discards all pending signals, because the caller is already reacting to them.
pub fn forget() {
    SIGNALS.hear(SIGNALS.came());
}

/// Gives the command its own process group, so that terminal signals do not reach it.
pub fn apart(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn signals() -> &'static Signals {
        Box::leak(Box::new(Signals::new()))
    }

    /// Whether a future is ready at once.
    async fn ends(future: impl Future<Output = ()>) -> bool {
        tokio::time::timeout(Duration::ZERO, future).await.is_ok()
    }

    #[tokio::test]
    async fn what_comes_while_nobody_listens_is_heard_once_and_in_turn() {
        let signals = signals();
        assert!(!ends(signals.next()).await);
        assert_eq!((signals.come(), signals.come()), (1, 2));
        // The two signals are not merged: the second has a stronger effect than the first.
        assert!(ends(signals.next()).await && ends(signals.next()).await);
        assert!(!ends(signals.next()).await);
        let (next, ()) =
            tokio::join!(tokio::time::timeout(Duration::from_secs(60), signals.next()), async {
                tokio::task::yield_now().await;
                signals.come();
            });
        assert!(next.is_ok());
    }

    #[tokio::test]
    async fn who_is_told_twice_hears_it_twice() {
        let stop = Stop::new();
        assert!(!ends(stop.notified()).await);
        (0..2).for_each(|_| stop.notify_one());
        assert!(ends(stop.notified()).await && ends(stop.notified()).await);
        assert!(!ends(stop.notified()).await);
    }

    #[tokio::test]
    async fn a_watch_sees_what_was_not_heard_when_it_was_made() {
        let signals = signals();
        assert!(Watch::of(signals).quiet());
        signals.come();
        let (watch, never) = (Watch::of(signals), std::future::pending::<Result<(), Failure>>());
        assert!(!watch.quiet());
        let told = watch.unless_told("this", never).await.err().unwrap();
        assert_eq!(
            (told.exit, told.message.contains("stopped during this")),
            (Exit::Invalid, true)
        );
        // The signal was consumed.
        assert!(Watch::of(signals).quiet() && !ends(signals.next()).await);
        let watch = Watch::of(signals);
        let (told, ()) = tokio::join!(
            watch.unless_told("that", std::future::pending::<Result<(), Failure>>()),
            async {
                tokio::task::yield_now().await;
                signals.come();
                signals.come();
            }
        );
        assert!(told.is_err());
        assert!(ends(signals.next()).await && !ends(signals.next()).await, "the second is left");
    }

    #[tokio::test]
    async fn what_a_load_heard_ends_what_runs_beside_it_too() {
        let signals = signals();
        let watch = Watch::of(signals);
        signals.come();
        signals.next().await;
        assert!(watch.check("the load").is_err());
        assert!(Watch::of(signals).quiet());
    }
}
