//! What SIGHUP, SIGTERM and Ctrl-C mean to a site or a front, from its first moment on: as process
//! 1 of a container it has only the answers that it gives itself.
//!
//! A thread of its own listens. Until the site serves, SIGTERM ends it at once: nobody waits for
//! an answer. From then on it ends in order, which the network thread sees to. A SIGHUP that
//! comes earlier is answered when the site serves. Tested by the system tests.

use std::{io, thread};

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::info;

use crate::messages;

/// What has come so far.
#[derive(Clone, Copy, Default)]
struct Heard {
    stop: bool,
    hangups: u64,
    /// Whether somebody sees to an end in order.
    serves: bool,
}

/// The signals of this process.
#[derive(Clone)]
pub struct Signals {
    heard: watch::Sender<Heard>,
    /// SIGHUPs that were answered.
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

    /// From now on whoever calls [`Self::stop`] sees to the end.
    pub fn serve(&self) {
        self.heard.send_modify(|heard| heard.serves = true);
    }

    /// Waits until the site shall end.
    pub async fn stop(&self) {
        // Its other end is held here.
        drop(self.heard.subscribe().wait_for(|heard| heard.stop).await);
    }

    /// Waits for a SIGHUP that was not answered yet, and answers all that came.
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
            info!("stopped before it served");
            messages::flush();
            std::process::exit(0);
        }
    }
}
