//! Handles Ctrl-C in any phase. A separate thread listens, because the audit and the tools it
//! starts keep the main thread busy for long.
//!
//! The first signal stops the load, the second ends the remaining waits, the third the process.
//! Children run in their own process group, so Ctrl-C at a terminal reaches only this process; they
//! die with it (`loadgen under`).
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
const SIGNALS_MAX: u32 = 3;

static SIGNALS: Signals = Signals::new();

/// Set once the terminal or the reader of the output is gone.
static ABANDONED: AtomicBool = AtomicBool::new(false);

/// Counts received and consumed signals. Each is consumed once. A signal that arrives without a
/// listener is kept for the next one.
struct Signals {
    received: AtomicU32,
    consumed: AtomicU32,
    changed: Notify,
}

impl Signals {
    const fn new() -> Self {
        let (received, consumed) = (AtomicU32::new(0), AtomicU32::new(0));
        Self { received, consumed, changed: Notify::const_new() }
    }

    /// Records a signal and returns its number, from 1.
    fn record(&self) -> u32 {
        let number = self.received.fetch_add(1, Ordering::Relaxed) + 1;
        self.changed.notify_waiters();
        number
    }

    fn received(&self) -> u32 {
        self.received.load(Ordering::Relaxed)
    }

    fn consumed(&self) -> u32 {
        self.consumed.load(Ordering::Relaxed)
    }

    /// Marks the signals up to `number` as consumed.
    fn consume(&self, number: u32) {
        self.consumed.fetch_max(number, Ordering::Relaxed);
    }

    /// Waits for the next unconsumed signal and consumes it.
    async fn next(&self) {
        let advance = |consumed: u32| (consumed < self.received()).then_some(consumed + 1);
        let consume = || self.consumed.try_update(Ordering::Relaxed, Ordering::Relaxed, advance);
        self.until(|| consume().is_ok()).await;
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
        if let Some(signals) = &self.0 {
            signals.record();
        }
    }

    /// Waits for the next trigger and consumes it.
    pub async fn notified(&self) {
        match &self.0 {
            Some(signals) => signals.next().await,
            None => SIGNALS.next().await,
        }
    }
}

/// Reports a lost terminal or output. Only the first call counts as a signal.
pub(crate) fn report_abandoned() {
    if !ABANDONED.swap(true, Ordering::Relaxed) {
        SIGNALS.record();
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
                    report_abandoned();
                    continue;
                }
            }
            if SIGNALS.record() >= SIGNALS_MAX {
                crate::exit::print_error("interrupted three times: exiting immediately");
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
        Self { signals, before: signals.consumed() }
    }

    /// Whether no signal has arrived.
    pub fn is_quiet(self) -> bool {
        self.signals.received() <= self.before
    }

    /// Fails if a signal has arrived, and consumes it.
    pub fn check(self, what: &str) -> Result<(), Failure> {
        if self.is_quiet() { Ok(()) } else { Err(self.consume(what)) }
    }

    fn consume(self, what: &str) -> Failure {
        self.signals.consume(self.before + 1);
        stopped(what)
    }

    /// Waits for a signal without consuming it.
    pub async fn interrupted(self) {
        self.signals.until(|| !self.is_quiet()).await;
    }

    /// Runs a future to its end, or until a signal arrives. With a signal already pending, it fails
    /// without starting the future.
    pub async fn unless_interrupted<T>(
        self,
        what: &str,
        future: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.check(what)?;
        tokio::select! {
            biased;
            ended = future => ended,
            () = self.interrupted() => Err(self.consume(what)),
        }
    }
}

/// The failure for a stop during `what`.
pub fn stopped(what: impl Display) -> Failure {
    Failure::new(Exit::Invalid, format_args!("stopped during {what}: no result"))
}

/// Discards all pending signals, because the caller is already reacting to them.
pub fn discard_pending() {
    SIGNALS.consume(SIGNALS.received());
}

/// Gives the command its own process group, so that terminal signals do not reach it.
pub fn in_own_group(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn signals() -> &'static Signals {
        Box::leak(Box::new(Signals::new()))
    }

    async fn is_ready(future: impl Future<Output = ()>) -> bool {
        tokio::time::timeout(Duration::ZERO, future).await.is_ok()
    }

    #[tokio::test]
    async fn signals_without_a_listener_are_kept_and_consumed_once() {
        let signals = signals();
        assert!(!is_ready(signals.next()).await);
        assert_eq!((signals.record(), signals.record()), (1, 2));
        // The two signals are not merged: the second has a stronger effect than the first.
        assert!(is_ready(signals.next()).await && is_ready(signals.next()).await);
        assert!(!is_ready(signals.next()).await);
        let (next, ()) =
            tokio::join!(tokio::time::timeout(Duration::from_secs(60), signals.next()), async {
                tokio::task::yield_now().await;
                signals.record();
            });
        assert!(next.is_ok());
    }

    #[tokio::test]
    async fn two_triggers_notify_twice() {
        let stop = Stop::new();
        assert!(!is_ready(stop.notified()).await);
        (0..2).for_each(|_| stop.notify_one());
        assert!(is_ready(stop.notified()).await && is_ready(stop.notified()).await);
        assert!(!is_ready(stop.notified()).await);
    }

    #[tokio::test]
    async fn a_watch_sees_signals_that_were_pending_at_its_creation() {
        let signals = signals();
        assert!(Watch::of(signals).is_quiet());
        signals.record();
        let (watch, never) = (Watch::of(signals), std::future::pending::<Result<(), Failure>>());
        assert!(!watch.is_quiet());
        let result = watch.unless_interrupted("this", never).await.err().unwrap();
        assert_eq!(
            (result.exit, result.message.contains("stopped during this")),
            (Exit::Invalid, true)
        );
        // The signal was consumed.
        assert!(Watch::of(signals).is_quiet() && !is_ready(signals.next()).await);
        let watch = Watch::of(signals);
        let (result, ()) = tokio::join!(
            watch.unless_interrupted("that", std::future::pending::<Result<(), Failure>>()),
            async {
                tokio::task::yield_now().await;
                signals.record();
                signals.record();
            }
        );
        assert!(result.is_err());
        assert!(
            is_ready(signals.next()).await && !is_ready(signals.next()).await,
            "the second is left"
        );
    }

    #[tokio::test]
    async fn a_watch_sees_a_signal_that_the_load_consumed() {
        let signals = signals();
        let watch = Watch::of(signals);
        signals.record();
        signals.next().await;
        assert!(watch.check("the load").is_err());
        assert!(Watch::of(signals).is_quiet());
    }
}
