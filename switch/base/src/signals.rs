//! Handles SIGHUP, SIGTERM and Ctrl-C from the first moment of a site or a front. As process 1 of a
//! container, it gets no default signal actions.
//!
//! A dedicated thread listens. Until the site serves, SIGTERM ends it at once, because no request
//! is waiting. After that, the network thread shuts the site down gracefully. An earlier SIGHUP is
//! handled once the site serves. Tested by the system tests.

use std::{io, thread};

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::info;

use crate::messages;

/// The signals received so far.
#[derive(Clone, Copy, Default)]
struct Heard {
    stop: bool,
    hangups: u64,
    /// Whether another thread is responsible for a graceful shutdown.
    serves: bool,
}

/// The signals of this process.
#[derive(Clone)]
pub struct Signals {
    heard: watch::Sender<Heard>,
    /// The number of SIGHUPs that were handled.
    answered: u64,
}

impl Signals {
    /// Listens from now on.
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
        let signals = Self { heard: watch::Sender::default(), answered: 0 };
        let heard = signals.heard.clone();
        thread::Builder::new()
            .name("signals".into())
            .spawn(move || runtime.block_on(hear(heard, hangup, [terminate, interrupt])))?;
        Ok(signals)
    }

    /// Makes the caller of [`Self::stop`] responsible for shutting down.
    pub fn serve(&self) {
        self.heard.send_modify(|heard| heard.serves = true);
    }

    /// Waits until the site shall end.
    pub async fn stop(&self) {
        // Cannot fail: `self` holds the sender.
        drop(self.heard.subscribe().wait_for(|heard| heard.stop).await);
    }

    /// Waits for an unhandled SIGHUP, and marks all received ones as handled.
    pub async fn hangup(&mut self) {
        let (mut heard, answered) = (self.heard.subscribe(), self.answered);
        if let Ok(heard) = heard.wait_for(|heard| heard.hangups > answered).await {
            self.answered = heard.hangups;
        }
    }
}

async fn hear(
    heard: watch::Sender<Heard>,
    mut hangup: Signal,
    [mut terminate, mut interrupt]: [Signal; 2],
) {
    loop {
        let ends = tokio::select! {
            _ = hangup.recv() => false,
            _ = terminate.recv() => true,
            _ = interrupt.recv() => true,
        };
        heard.send_modify(|heard| {
            heard.stop |= ends;
            heard.hangups += u64::from(!ends);
        });
        if ends && !heard.borrow().serves {
            info!("stopped during startup");
            messages::flush();
            std::process::exit(0);
        }
    }
}
