//! What a site's threads share about the cluster: outgoing queues to peers, the shards' leaders,
//! and the peers whose process seems to have ended. A *link* is a connection to a peer.
//!
//! The worker fills the queues and publishes leaders. The peer thread sends the queues' packets and
//! reports exits. The network thread looks leaders up. Every queue is bounded: consensus survives a
//! dropped message, and a slow site must not take memory.

use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering,
};
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam::queue::ArrayQueue;
use tokio::sync::Notify;

use super::reach::{Path, Table};
use crate::clock;
use crate::config::PerSite;
use crate::queues::pings::Pings;

/// The most queued packets of one kind to one site. Further ones are dropped.
const PACKETS_MAX: usize = 1024;
/// The most queued bytes of bulk packets to one site.
const BULK_BYTES_MAX: usize = 16 << 20;
/// The most queued bytes of each other kind.
const SMALL_BYTES_MAX: usize = 4 << 20;

/// A replica message's priority. Bulk data must not delay urgent messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    Urgent = 0,
    Bulk = 1,
}

/// The kind of a packet between sites. Each kind has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Traffic {
    Urgent = 1,
    Bulk = 2,
    /// Requests for shards that the other site leads.
    Forwards = 3,
    Responses = 4,
    /// Snapshots.
    Snapshots = 5,
    /// Datagrams of relayed connections.
    Relay = 6,
}

impl Traffic {
    const ALL: [Self; 6] =
        [Self::Urgent, Self::Bulk, Self::Forwards, Self::Responses, Self::Snapshots, Self::Relay];

    /// The largest packet, in bytes. One bulk packet carries blocks of several shards.
    pub fn packet_max(self) -> usize {
        match self {
            Self::Bulk => 20 << 20,
            Self::Relay => 2_000,
            _ => 1 << 20,
        }
    }
}

impl From<Urgency> for Traffic {
    fn from(urgency: Urgency) -> Self {
        match urgency {
            Urgency::Urgent => Self::Urgent,
            Urgency::Bulk => Self::Bulk,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum EnqueueError {
    /// The link is down, and all that was in flight on it is lost.
    Down,
    /// The link is behind: offer the packet again.
    Full(Vec<u8>),
}

pub struct Queue {
    packets: ArrayQueue<Vec<u8>>,
    packet_max: usize,
    bytes: AtomicUsize,
    bytes_max: usize,
    /// Notified of every packet. The link's writer waits on it.
    pub wake: Notify,
}

impl Queue {
    fn new(traffic: Traffic) -> Self {
        let bulk = traffic == Traffic::Bulk;
        Self {
            packets: ArrayQueue::new(PACKETS_MAX),
            packet_max: traffic.packet_max(),
            bytes: AtomicUsize::new(0),
            bytes_max: if bulk { BULK_BYTES_MAX } else { SMALL_BYTES_MAX },
            wake: Notify::new(),
        }
    }

    /// There must be one writer: two at a time could exceed the limit by a packet.
    fn push(&self, packet: Vec<u8>) -> Result<(), Vec<u8>> {
        let bytes = packet.len();
        if bytes > self.packet_max || self.bytes.load(Ordering::Relaxed) + bytes > self.bytes_max {
            return Err(packet);
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        match self.packets.push(packet) {
            Ok(()) => {
                self.wake.notify_one();
                Ok(())
            }
            Err(packet) => {
                self.bytes.fetch_sub(bytes, Ordering::Relaxed);
                Err(packet)
            }
        }
    }

    pub fn take(&self) -> Option<Vec<u8>> {
        let packet = self.packets.pop()?;
        self.bytes.fetch_sub(packet.len(), Ordering::Relaxed);
        Some(packet)
    }
}

/// The queues and link state for one other site. "Our link" is the connection this site dialled.
pub struct PeerRoute {
    queues: [Queue; 6],
    dropped: AtomicU64,
    up: AtomicBool,
    /// The site that relays our link, or 0 if it is direct.
    via: AtomicU8,
    losses: AtomicU64,
    snapshot_progress: AtomicU64,
    /// When our link was last lost, in Unix milliseconds.
    lost_ms: AtomicU64,
    /// Connections of the other site that were accepted.
    accepted: AtomicU32,
    clock_ahead_ms: AtomicI64,
}

const NO_CLOCK: i64 = i64::MIN;

impl PeerRoute {
    fn new() -> Self {
        Self {
            queues: Traffic::ALL.map(Queue::new),
            dropped: AtomicU64::new(0),
            up: AtomicBool::new(false),
            via: AtomicU8::new(0),
            losses: AtomicU64::new(0),
            snapshot_progress: AtomicU64::new(0),
            lost_ms: AtomicU64::new(0),
            accepted: AtomicU32::new(0),
            clock_ahead_ms: AtomicI64::new(NO_CLOCK),
        }
    }

    pub fn queue(&self, traffic: Traffic) -> &Queue {
        &self.queues[traffic as usize - 1]
    }

    /// Queues a replica packet, or drops it if the link is down or behind. Raft sends it again.
    pub fn offer(&self, urgency: Urgency, packet: Vec<u8>) -> bool {
        let taken = self.is_up() && self.queue(urgency.into()).push(packet).is_ok();
        if !taken {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        taken
    }

    /// Offers a chunk of a snapshot. Dropped when the link is down or behind; it is sent again.
    pub fn offer_snapshot(&self, packet: Vec<u8>) -> bool {
        self.is_up() && self.queue(Traffic::Snapshots).push(packet).is_ok()
    }

    /// Notes that a part of a snapshot chunk was sent or received.
    pub fn note_snapshot_progress(&self) {
        self.snapshot_progress.fetch_add(1, Ordering::Relaxed);
    }

    /// A count that grows while chunks are in transit, in either direction.
    pub fn snapshot_progress(&self) -> u64 {
        self.snapshot_progress.load(Ordering::Relaxed)
    }

    /// Offers a datagram of a relayed connection. Dropped unless the link is direct and has space.
    pub fn offer_relayed(&self, packet: Vec<u8>) {
        if self.path() == Path::Direct {
            drop(self.queue(Traffic::Relay).push(packet));
        }
    }

    /// Names the relay of the link that is about to come up.
    pub fn set_via(&self, via: Option<u8>) {
        self.via.store(via.unwrap_or(0), Ordering::Relaxed);
    }

    pub fn path(&self) -> Path {
        match (self.is_up(), self.via.load(Ordering::Relaxed)) {
            (false, _) => Path::Down,
            (true, 0) => Path::Direct,
            (true, site) => Path::Via(site),
        }
    }

    /// Offers forwarded requests.
    pub fn offer_forwards(&self, packet: Vec<u8>) -> Result<(), EnqueueError> {
        if !self.is_up() {
            return Err(EnqueueError::Down);
        }
        self.queue(Traffic::Forwards).push(packet).map_err(EnqueueError::Full)
    }

    /// Queues responses to forwarded requests. They travel on the peer's link, and if that is lost,
    /// the peer retries elsewhere.
    pub fn offer_responses(&self, packet: Vec<u8>) -> Result<(), Vec<u8>> {
        self.queue(Traffic::Responses).push(packet)
    }

    /// Sets the link's state. When it goes down, the queued packets are stale and are dropped.
    pub fn set_up(&self, up: bool) {
        self.up.store(up, Ordering::Release);
        if !up {
            // The next connection may reach another process.
            self.set_clock(NO_CLOCK);
            self.lost_ms.store(clock::now().wall_us / 1000, Ordering::Relaxed);
            for traffic in Traffic::ALL.into_iter().filter(|it| *it != Traffic::Responses) {
                while self.queue(traffic).take().is_some() {}
            }
            // This comes last, so a reader of the new count knows that no earlier packet is left.
            self.losses.fetch_add(1, Ordering::Release);
        }
    }

    pub fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// Records how far the site's clock is ahead.
    pub fn set_clock(&self, ahead_ms: i64) {
        self.clock_ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// How far the peer's clock is ahead, or `None` if it has not announced its clock.
    pub fn clock_ahead_ms(&self) -> Option<i64> {
        let ahead_ms = self.clock_ahead_ms.load(Ordering::Relaxed);
        (ahead_ms != NO_CLOCK && self.is_up()).then_some(ahead_ms)
    }

    /// When our link went down, in Unix milliseconds. `None` if it is up or never was.
    pub fn down_since_ms(&self) -> Option<u64> {
        let lost_ms = self.lost_ms.load(Ordering::Relaxed);
        (!self.is_up() && lost_ms > 0).then_some(lost_ms)
    }

    /// How often our link was lost. Each time, the requests that were forwarded on it get no
    /// response.
    pub fn losses(&self) -> u64 {
        self.losses.load(Ordering::Acquire)
    }

    /// Returns an increasing ID for a connection that the peer has dialled.
    pub fn accept(&self) -> u32 {
        self.accepted.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
    }

    /// The ID of the newest connection that the peer has dialled.
    pub fn newest(&self) -> u32 {
        self.accepted.load(Ordering::Relaxed)
    }

    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

pub struct ClusterView {
    site: u8,
    routes: PerSite<PeerRoute>,
    /// Per shard: term and leading site.
    leaders: Vec<AtomicU64>,
    /// Per shard: until when this site may send to channels.
    leases: Vec<AtomicU64>,
    /// Per shard: how many requests to channels have left the lease gate.
    gate_exits: Vec<AtomicU64>,
    /// Per shard: the term that this site is handing over, or has handed over, or 0.
    handed_over: Vec<AtomicU64>,
    forwarding: AtomicBool,
    pub leaders_changed: Notify,
    changes: AtomicU64,
    /// Sites whose process has ended since the last `take_gone`, a bit each.
    gone: AtomicU64,
    pub pings: Pings,
    forced_out: AtomicU32,
    removed: AtomicU64,
    cut_off: AtomicBool,
    reach: Mutex<Arc<Table>>,
}

impl ClusterView {
    /// `site` is 1-based.
    pub fn new(site: u8, sites: u8, shards: u16) -> Self {
        let routes = PerSite::default();
        routes.grow(sites, PeerRoute::new);
        Self {
            site,
            routes,
            leaders: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            leases: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            gate_exits: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            handed_over: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            forwarding: AtomicBool::new(false),
            leaders_changed: Notify::new(),
            changes: AtomicU64::new(0),
            gone: AtomicU64::new(0),
            pings: Pings::default(),
            forced_out: AtomicU32::new(0),
            removed: AtomicU64::new(0),
            cut_off: AtomicBool::new(false),
            reach: Mutex::default(),
        }
    }

    pub fn site(&self) -> u8 {
        self.site
    }

    pub fn sites(&self) -> u8 {
        self.routes.count()
    }

    /// Adds the sites that a reload has appended.
    pub fn grow(&self, sites: u8) {
        self.routes.grow(sites, PeerRoute::new);
    }

    pub fn route(&self, site: u8) -> Option<&PeerRoute> {
        self.routes.get(site)
    }

    pub fn others(&self) -> impl Iterator<Item = u8> + '_ {
        (1..=self.sites()).filter(|site| *site != self.site)
    }

    /// Sets a shard's leader, or 0 if none is known. Returns whether the value changed.
    pub fn publish_leader(&self, shard: u16, term: u64, site: u8) -> bool {
        let Some(slot) = self.leaders.get(usize::from(shard)) else { return false };
        let value = term << 8 | u64::from(site);
        let changed = slot.swap(value, Ordering::AcqRel) != value;
        if changed {
            self.changes.fetch_add(1, Ordering::AcqRel);
            self.leaders_changed.notify_waiters();
        }
        changed
    }

    /// Sets until when this site may send to channels for a shard, by the process's monotonic
    /// clock.
    pub fn publish_lease(&self, shard: u16, until_us: u64) {
        if let Some(slot) = self.leases.get(usize::from(shard)) {
            slot.store(until_us, Ordering::Release);
        }
    }

    /// Whether this site may send to channels for a shard. Check just before sending: the process
    /// may have been stopped since the worker released the request.
    pub fn may_send(&self, shard: u16, now_us: u64) -> bool {
        let slot = self.leases.get(usize::from(shard));
        slot.is_some_and(|slot| now_us < slot.load(Ordering::Acquire))
    }

    /// Sets the term whose requests this site has listed for a planned successor, or 0 for none.
    pub fn publish_handover(&self, shard: u16, term: u64) {
        if let Some(slot) = self.handed_over.get(usize::from(shard)) {
            slot.store(term, Ordering::Release);
        }
    }

    pub fn is_handed_over(&self, shard: u16, term: u64) -> bool {
        let slot = self.handed_over.get(usize::from(shard));
        slot.is_some_and(|slot| slot.load(Ordering::Acquire) == term)
    }

    /// Counts a request that left the lease gate, sent or not. Only one thread may call this.
    pub fn count_gate_exit(&self, shard: u16) {
        if let Some(count) = self.gate_exits.get(usize::from(shard)) {
            count.store(count.load(Ordering::Relaxed) + 1, Ordering::Release);
        }
    }

    pub fn gate_exits(&self, shard: u16) -> u64 {
        self.gate_exits.get(usize::from(shard)).map_or(0, |count| count.load(Ordering::Acquire))
    }

    pub fn publish_forwarding(&self, is_forwarding: bool) {
        if self.forwarding.load(Ordering::Relaxed) != is_forwarding {
            self.forwarding.store(is_forwarding, Ordering::Release);
        }
    }

    /// Whether another site may be waiting for responses that providers will send to this one.
    pub fn is_forwarding(&self) -> bool {
        self.forwarding.load(Ordering::Acquire)
            && self.others().filter_map(|site| self.route(site)).any(PeerRoute::is_up)
    }

    pub fn publish_reach(&self, table: Table) {
        *self.reach.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(table);
    }

    /// Who reaches whom, as the worker last published it.
    pub fn reach(&self) -> Arc<Table> {
        Arc::clone(&self.reach.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reports the sites that a forced quorum has removed, a bit per site ID.
    pub fn publish_forced_out(&self, sites: u64) {
        // Configurations have at most 32 sites, numbered from 1.
        let sites = (sites >> 1) as u32;
        if sites != self.forced_out() {
            self.forced_out.store(sites, Ordering::Release);
            self.notify_gateways();
        }
    }

    /// Reports the former members, however they were removed, a bit per site ID.
    pub fn publish_removed(&self, sites: u64) {
        if sites != self.removed.load(Ordering::Relaxed) {
            self.removed.store(sites, Ordering::Release);
        }
    }

    pub fn is_removed(&self, site: u8) -> bool {
        self.removed.load(Ordering::Acquire) >> site & 1 == 1
    }

    /// Reports whether this site has reached no shard's leader for longer than an election takes.
    pub fn publish_cut_off(&self, is_cut_off: bool) {
        if is_cut_off != self.is_cut_off() {
            self.cut_off.store(is_cut_off, Ordering::Release);
            self.notify_gateways();
        }
    }

    pub fn is_cut_off(&self) -> bool {
        self.cut_off.load(Ordering::Acquire)
    }

    /// Gateways receive these reports together with changes of leader.
    fn notify_gateways(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.leaders_changed.notify_waiters();
    }

    /// The sites that a forced quorum has removed. Bit 0 is site 1.
    pub fn forced_out(&self) -> u32 {
        self.forced_out.load(Ordering::Acquire)
    }

    pub fn is_forced_out(&self, site: u8) -> bool {
        u64::from(self.forced_out()) << 1 >> site & 1 == 1
    }

    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub fn shards(&self) -> usize {
        self.leaders.len()
    }

    /// A shard's term and its leader in that term, or 0 if none is known.
    pub fn leader_of(&self, shard: u16) -> (u64, u8) {
        let slot = self.leaders.get(usize::from(shard));
        let value = slot.map_or(0, |slot| slot.load(Ordering::Acquire));
        (value >> 8, value as u8)
    }

    /// A shard's leader, or 0 if none is known.
    pub fn leader(&self, shard: u16) -> u8 {
        let slot = self.leaders.get(usize::from(shard));
        slot.map_or(0, |slot| slot.load(Ordering::Acquire) as u8)
    }

    /// Reports that a site's process seems to have ended. The hint may start an election sooner,
    /// while the old leader's lease runs out.
    pub fn report_gone(&self, site: u8) {
        if (1..=self.sites()).contains(&site) && site != self.site {
            self.gone.fetch_or(1 << site, Ordering::AcqRel);
        }
    }

    /// Sites reported gone since the last call, a bit each.
    pub fn take_gone(&self) -> u64 {
        if self.gone.load(Ordering::Relaxed) == 0 {
            return 0;
        }
        self.gone.swap(0, Ordering::AcqRel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_that_is_down_or_full_drops_and_counts() {
        let cluster_view = ClusterView::new(1, 3, 12);
        let route = cluster_view.route(2).unwrap();
        assert!(!route.offer(Urgency::Urgent, vec![1]), "down");
        assert_eq!(route.offer_forwards(vec![1]), Err(EnqueueError::Down));
        route.set_up(true);
        assert!(route.offer(Urgency::Bulk, vec![0; BULK_BYTES_MAX]));
        assert!(!route.offer(Urgency::Bulk, vec![0]), "bytes are bounded");
        assert!(route.offer(Urgency::Urgent, vec![7]), "bulk does not hold up the urgent");
        assert_eq!(
            route.queue(Traffic::Bulk).take().map(|packet| packet.len()),
            Some(BULK_BYTES_MAX)
        );
        assert!(route.offer(Urgency::Bulk, vec![0]));
        for _ in 1..PACKETS_MAX {
            assert!(route.offer(Urgency::Bulk, Vec::new()));
        }
        assert!(!route.offer(Urgency::Bulk, Vec::new()), "packets are bounded");
        let long = vec![0; Traffic::Urgent.packet_max() + 1];
        assert!(!route.offer(Urgency::Urgent, long), "no packet that the other side rejects");
        assert_eq!(route.dropped(), 4);
        assert_eq!(route.offer_forwards(vec![1]), Ok(()));
        assert_eq!((route.losses(), route.offer_responses(vec![2])), (0, Ok(())));
        route.set_up(false);
        assert_eq!(route.losses(), 1);
        assert!(route.queue(Traffic::Forwards).take().is_none());
        assert!(route.queue(Traffic::Responses).take().is_some(), "those are the other link's");
        assert!(route.queue(Traffic::Urgent).take().is_none(), "what waited is stale");
    }

    #[test]
    fn sites_are_looked_up_by_id() {
        let cluster_view = ClusterView::new(2, 3, 12);
        assert_eq!(cluster_view.others().collect::<Vec<_>>(), [1, 3]);
        assert!(cluster_view.route(0).is_none() && cluster_view.route(4).is_none());
        assert_eq!(cluster_view.leader(5), 0);
        cluster_view.publish_leader(5, 9, 3);
        assert_eq!((cluster_view.leader(5), cluster_view.leader(12)), (3, 0));
        cluster_view.publish_leader(5, 9, 3);
        cluster_view.publish_leader(5, 10, 3);
        assert_eq!(cluster_view.changes(), 2, "what was known is no change");
        assert!(!cluster_view.may_send(5, 0), "nobody has said so");
        cluster_view.publish_lease(5, 100);
        assert_eq!([99, 100].map(|now| cluster_view.may_send(5, now)), [true, false]);
        assert!(!cluster_view.may_send(12, 0) && !cluster_view.may_send(4, 99));
        cluster_view.report_gone(3);
        cluster_view.report_gone(2);
        cluster_view.report_gone(9);
        assert_eq!((cluster_view.take_gone(), cluster_view.take_gone()), (1 << 3, 0));
    }
}
