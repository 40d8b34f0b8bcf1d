//! The native simulator inside a drill of a deployed cluster.
//!
//! Real merchants share that cluster, and an approval here would report PAID although no money
//! moved. So the simulator declines every order that is not the drill's, whatever the sites' routes
//! say.

use super::{Book, Channel, IDLE, Ledger, STREAMS, serve};
use crate::FaultArgs;
use crate::web::keys::hex;
use loadgen_common::config::ChannelFile;
use loadgen_common::outbound_id::OutboundId;
use loadgen_common::tls::{self, ALPN_CHANNEL, Credentials};
use loadgen_common::{Failure, socket};
use protocol::channel::kind;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The orders that the simulator may approve, and the traffic that it has seen.
#[derive(Default)]
pub(super) struct Confinement {
    /// The digests of the drill's orders, and whether a charge has arrived for each.
    orders: HashMap<[u8; 16], bool>,
    /// The TLS channel binding of every connection so far, like `tls_binding` in a site's status.
    bindings: HashSet<String>,
    last_charge: Option<Instant>,
    foreign: u64,
}

impl Confinement {
    pub(super) fn new(orders: impl Iterator<Item = [u8; 16]>) -> Self {
        Self { orders: orders.map(|digest| (digest, false)).collect(), ..Self::default() }
    }

    pub(super) fn connected(&mut self, quic: &quinn::Connection) {
        let mut binding = [0; 32];
        if quic.export_keying_material(&mut binding, b"EXPORTER-Channel-Binding", b"").is_ok() {
            self.bindings.insert(hex(&binding[..8]));
        }
    }

    /// Whether to serve a request. Queries and reversals always pass, to end earlier drills'
    /// charges.
    pub(super) fn admits(&mut self, operation: u8, charge: &OutboundId, now: Instant) -> bool {
        if !matches!(operation, kind::CHARGE | kind::AUTHORISE) {
            return true;
        }
        let Some(has_arrived) = self.orders.get_mut(&charge.digest) else {
            self.foreign += 1;
            return false;
        };
        (*has_arrived, self.last_charge) = (true, Some(now));
        true
    }
}

/// A simulator without faults that approves only the given orders.
pub struct Simulator {
    channel: Rc<Channel>,
    endpoint: quinn::Endpoint,
}

impl Simulator {
    /// Opens the simulator's port and ledger.
    pub fn open(
        file: &ChannelFile,
        orders: impl Iterator<Item = [u8; 16]>,
    ) -> Result<Self, Failure> {
        let credentials = Credentials::load(&file.cert, &file.key, &file.ca)?;
        let config = credentials.server(ALPN_CHANNEL, tls::transport(STREAMS, 0, IDLE, None))?;
        let endpoint = socket::endpoint(file.listen, Some(config))?;
        let mut book = Book::new();
        let ledger = Ledger::open(&file.ledger_dir, |entry| book.apply(entry))?;
        let faults = FaultArgs::parse("").map_err(Failure::usage)?.faults(0);
        let channel = Channel::new(book, ledger, faults);
        channel.state.borrow_mut().confinement = Some(Confinement::new(orders));
        Ok(Self { channel, endpoint })
    }

    /// Serves until `work` ends, or the ledger cannot be written.
    pub async fn serve_during(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let ended = tokio::select! {
            Err(failure) = serve(&self.channel, &self.endpoint) => Err(failure),
            ended = work => ended,
        };
        self.endpoint.close(0_u32.into(), b"stopped");
        // Gives the close frames a moment to leave; nothing depends on it.
        drop(tokio::time::timeout(Duration::from_millis(200), self.endpoint.wait_idle()).await);
        ended
    }

    /// Whether the simulator is the other end of the connection with this `tls_binding`.
    pub fn has_accepted(&self, binding: &str) -> bool {
        self.read(|it| it.bindings.contains(binding))
    }

    /// Whether a charge of this order has arrived.
    pub fn has_charged(&self, order: &[u8; 16]) -> bool {
        self.read(|it| it.orders.get(order) == Some(&true))
    }

    /// When the last charge of the drill arrived.
    pub fn last_charge(&self) -> Option<Instant> {
        self.read(|it| it.last_charge)
    }

    /// The number of charges that it declined because they were not the drill's.
    pub fn foreign(&self) -> u64 {
        self.read(|it| it.foreign)
    }

    fn read<T>(&self, read: impl FnOnce(&Confinement) -> T) -> T {
        read(self.channel.state.borrow().confinement.as_ref().expect("`open` has set it"))
    }
}
