//! Detects at once that another site's process has ended. The kernel closes a TCP connection when
//! its process dies. QUIC, in user space, would only see silence.
//!
//! The connection carries a greeting each way, a heartbeat every second, and a goodbye when the
//! site stops gracefully. It is not authenticated, so an attacker between the sites can fake a
//! crash. That is harmless: a replica may start a pre-vote sooner, which the others deny as long as
//! they hear from their leader. A reported crash is only a hint: it casts no vote, shortens no
//! lease and closes no link. A close counts only for a connection that this site dialled to a
//! configured address and that was greeted with the right cluster and site. A faked ping delays an
//! election by a few timeouts at most.
//!
//! **The thread has its own file descriptor table**, so that its sockets close early. Each thread
//! of a killed process releases its memory before its descriptors, and the last thread takes 80 ms
//! per gigabyte to free the memory. A shared table closes only after that, but a private one as
//! soon as its thread ends. The thread runs without tokio, which expects the process's signal pipe
//! at its usual descriptor, and wakes others through one socket pair only.

mod table;
mod watch;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};

use tracing::warn;

use super::{Addresses, PeerCore};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use watch::Watch;

/// The command to say goodbye and end. Any byte but this and `PING` names a site just seen alive.
const STOP: u8 = 0;
/// The command to probe the sites that the worker wants pinged. No site has this ID.
const PING: u8 = u8::MAX;

/// The liveness thread's inputs. None may hold a descriptor, as the thread has its own table.
pub(super) struct Liveness {
    pub(super) listen: SocketAddr,
    pub(super) sites: Arc<Addresses>,
    pub(super) site: u8,
    pub(super) cluster: u64,
    pub(super) cluster_view: Arc<ClusterView>,
    pub(super) metrics: Arc<Metrics>,
}

impl Liveness {
    /// Binds this site's address and starts the thread. The returned stream gets a byte whenever a
    /// peer has crashed. The thread ends when the stream closes.
    pub(super) fn start(self) -> io::Result<(UnixStream, JoinHandle<()>)> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let kept = theirs.as_raw_fd();
        let (started, outcome) = mpsc::channel();
        let thread = Builder::new().name("liveness".into()).spawn(move || {
            let own = table::unshare(&theirs);
            let has_own = own.is_ok();
            if let Err(error) = own {
                warn!(
                    "cannot give the liveness thread its own descriptor table ({error}): other \
                     sites will take longer to detect a crash of this process"
                );
            }
            match Watch::new(self, theirs) {
                Ok(watch) => {
                    drop(started.send((has_own, Ok(()))));
                    watch.run();
                }
                Err(error) => drop(started.send((has_own, Err(error)))),
            }
        })?;
        let (has_own, outcome) =
            outcome.recv().map_err(|_| io::Error::other("the liveness thread panicked"))?;
        if has_own {
            table::close_copy(kept);
        }
        outcome.map(|()| (ours, thread))
    }
}

impl PeerCore {
    /// Wakes the workers when a peer's crash is reported.
    pub(super) async fn forward_crashes(self: Rc<Self>) {
        let mut bytes = [0; 16];
        while self.liveness.readable().await.is_ok() {
            match self.liveness.try_read(&mut bytes) {
                Ok(0) => return,
                Ok(_) => self.shared.exchange.wake(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    }

    /// Wakes the thread when the worker wants pings.
    pub(super) async fn forward_pings(self: Rc<Self>) {
        loop {
            self.shared.cluster_view.pings.wake.notified().await;
            drop(self.liveness.try_write(&[PING]));
        }
    }

    /// Watches a site that was just seen alive without delay, because it may die again soon.
    pub(super) fn watch_at_once(&self, site: u8) {
        // If the socket pair is full, the thread wakes anyway.
        drop(self.liveness.try_write(&[site]));
    }

    pub(super) fn send_goodbye(&self) {
        // Without a goodbye this process's exit looks like a crash, which is only a hint.
        drop(self.liveness.try_write(&[STOP]));
    }
}
