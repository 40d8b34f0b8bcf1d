//! Handles SIGHUP, SIGTERM and Ctrl-C from the very start of a site or HTTP API server. As process
//! 1 of a container, it gets no default signal actions.
//!
//! A dedicated thread listens. Until the site serves, SIGTERM ends it at once, because no request
//! is waiting. After that, the network thread shuts the site down gracefully. An earlier SIGHUP is
//! handled once the site serves.

use std::{io, thread};

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::info;

use crate::messages;

/// The signals received so far.
#[derive(Clone, Copy, Default)]
struct SignalState {
    stop: bool,
    hangups: u64,
    /// Whether another thread is responsible for a graceful shutdown.
    serves: bool,
}

/// The signals of this process.
#[derive(Clone)]
pub struct Signals {
    state: watch::Sender<SignalState>,
    /// The number of SIGHUPs that were handled.
    handled: u64,
}

impl Signals {
    /// Starts listening for signals.
    ///
    /// # Errors
    /// The system has no thread or no descriptor left.
    pub fn listen() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let [hangup, terminate, interrupt] = {
            let _context = runtime.enter();
            let [hangup, terminate, interrupt] =
                [SignalKind::hangup(), SignalKind::terminate(), SignalKind::interrupt()]
                    .map(signal);
            [hangup?, terminate?, interrupt?]
        };
        let signals = Self { state: watch::Sender::default(), handled: 0 };
        let state = signals.state.clone();
        thread::Builder::new()
            .name("signals".into())
            .spawn(move || runtime.block_on(receive(state, hangup, [terminate, interrupt])))?;
        Ok(signals)
    }

    /// Makes the caller of [`Self::stop`] responsible for shutting down.
    pub fn serve(&self) {
        self.state.send_modify(|state| state.serves = true);
    }

    /// Waits for SIGTERM or Ctrl-C.
    pub async fn stop(&self) {
        // Cannot fail: `self` holds the sender.
        drop(self.state.subscribe().wait_for(|state| state.stop).await);
    }

    /// Waits for an unhandled SIGHUP, and marks all received ones as handled.
    pub async fn hangup(&mut self) {
        let (mut state, handled) = (self.state.subscribe(), self.handled);
        if let Ok(state) = state.wait_for(|state| state.hangups > handled).await {
            self.handled = state.hangups;
        }
    }
}

async fn receive(
    state: watch::Sender<SignalState>,
    mut hangup: Signal,
    [mut terminate, mut interrupt]: [Signal; 2],
) {
    loop {
        let is_stop = tokio::select! {
            _ = hangup.recv() => false,
            _ = terminate.recv() => true,
            _ = interrupt.recv() => true,
        };
        state.send_modify(|state| {
            state.stop |= is_stop;
            state.hangups += u64::from(!is_stop);
        });
        if is_stop && !state.borrow().serves {
            info!("stopped during startup");
            messages::flush();
            std::process::exit(0);
        }
    }
}
