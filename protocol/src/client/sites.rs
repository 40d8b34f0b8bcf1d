//! The state that the client's tasks share, and the task per site that keeps it connected.

use super::config::{ClientConfig, Site};
use super::connection::Connection;
use super::error::{ClientError, ConnFailure, LinkError};
use super::forced_out::ForcedOut;
use super::pending::Pending;
use super::signer::random;
use crate::code::CloseCode;
use crate::id::MchId;
use crate::message::{self, ForcedQuorum, Hello};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError, watch};
use tokio::time::{Instant, sleep, timeout};

/// Shortest and longest pause before a site is connected to again.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// A connection that lived this long resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// A site's connection, or why it has none.
pub(super) type Slot = Result<Arc<Connection>, ConnFailure>;

pub(super) struct Shared {
    pub(super) config: ClientConfig,
    /// One for each connection, including those that are still opening or closing.
    endpoints: Mutex<Vec<quinn::Endpoint>>,
    quic: quinn::ClientConfig,
    pub(super) forced_out: ForcedOut,
    pub(super) pending: Pending,
    pub(super) leaders: Leaders,
    /// Bumped when a connection opens, closes, drains, falls silent or recovers, when a leader is
    /// announced, and at shutdown.
    pub(super) changes: watch::Sender<u64>,
    /// The current connection of each site, in the order of the settings.
    conns: Mutex<Vec<Slot>>,
    next_conn_id: AtomicU64,
    /// The cluster id from the first HELLO. All other sites must report the same.
    cluster: OnceLock<u64>,
    /// One permit for each request that may be outstanding.
    permits: Semaphore,
    closing: AtomicBool,
    stop: watch::Sender<bool>,
}

impl Shared {
    pub(super) fn new(
        config: ClientConfig,
        quic: quinn::ClientConfig,
        forced_out: ForcedOut,
    ) -> Self {
        let untried = ConnFailure { error: LinkError::Silent, text: None };
        Self {
            endpoints: Mutex::default(),
            quic,
            forced_out,
            pending: Pending::default(),
            leaders: Leaders::default(),
            changes: watch::Sender::new(0),
            conns: Mutex::new(vec![Err(untried); config.sites.len()]),
            next_conn_id: AtomicU64::new(0),
            cluster: OnceLock::new(),
            permits: Semaphore::new(config.in_flight_max as usize),
            closing: AtomicBool::new(false),
            stop: watch::Sender::new(false),
            config,
        }
    }

    /// Acquires a permit for one outstanding request.
    pub(super) fn permit(&self) -> Result<SemaphorePermit<'_>, ClientError> {
        if self.closing.load(Ordering::Acquire) {
            return Err(ClientError::ShutDown);
        }
        self.permits.try_acquire().map_err(|error| match error {
            TryAcquireError::NoPermits => ClientError::Full,
            TryAcquireError::Closed => ClientError::ShutDown,
        })
    }

    pub(super) fn changed(&self) {
        self.changes.send_modify(|version| *version = version.wrapping_add(1));
        self.pending.changed();
    }

    pub(super) fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Stops accepting requests, and returns whether all outstanding ones finished in time.
    pub(super) async fn drain(&self, within: Duration) -> bool {
        self.closing.store(true, Ordering::Release);
        timeout(within, self.permits.acquire_many(self.config.in_flight_max)).await.is_ok()
    }

    /// Ends every task and connection.
    pub(super) fn stop(&self) {
        self.closing.store(true, Ordering::Release);
        self.stop.send_replace(true);
        self.endpoints().iter().for_each(|it| it.close(CloseCode::Normal.wire().into(), b""));
        self.changed();
    }

    /// Waits until every connection has sent its close.
    pub(super) async fn wait_idle(&self) {
        let endpoints = self.endpoints().clone();
        for endpoint in endpoints {
            endpoint.wait_idle().await;
        }
    }

    /// Connects from a new socket. A NAT or balancer keeps a flow for as long as it carries
    /// packets, so retries from the same port would never leave a dead path.
    pub(super) fn dial(&self, site: &Site) -> Result<quinn::Connecting, ConnFailure> {
        let any: IpAddr = match site.address.is_ipv4() {
            true => Ipv4Addr::UNSPECIFIED.into(),
            false => Ipv6Addr::UNSPECIFIED.into(),
        };
        let endpoint = quinn::Endpoint::client((any, 0).into()).map_err(|error| {
            ConnFailure::new(LinkError::Silent, format_args!("cannot open a socket: {error}"))
        })?;
        // Under the lock, so that `stop` misses no connection.
        let mut endpoints = self.endpoints();
        if self.stopped() {
            return Err(LinkError::Closed(CloseCode::Normal).into());
        }
        let connecting = endpoint.connect_with(self.quic.clone(), site.address, &site.server_name);
        endpoints.push(endpoint);
        endpoints.retain(|endpoint| endpoint.open_connections() > 0);
        connecting.map_err(|error| ConnFailure::new(LinkError::Address, error))
    }

    fn endpoints(&self) -> MutexGuard<'_, Vec<quinn::Endpoint>> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a site's report of forced quorums, and returns whether that site may be used.
    pub(super) fn learn(&self, from: &Hello, ForcedQuorum(removed): ForcedQuorum) -> bool {
        let is_usable = self.forced_out.learn(from.cluster, from.site, removed);
        self.leaders.forget(|site| self.forced_out.avoids(site));
        is_usable
    }

    pub(super) fn lock_conns(&self) -> MutexGuard<'_, Vec<Slot>> {
        self.conns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connections that take new requests.
    pub(super) fn usable_conns(&self) -> Vec<Arc<Connection>> {
        self.lock_conns().iter().flatten().filter(|conn| conn.usable()).cloned().collect()
    }

    /// As [`Self::usable_conns`], for the site at this index in the settings.
    pub(super) fn usable_conn(&self, site: usize) -> Option<Arc<Connection>> {
        let conns = self.lock_conns();
        let conn = conns.get(site)?.as_ref().ok()?;
        conn.usable().then(|| Arc::clone(conn))
    }

    /// Whether this cluster id matches the first one seen.
    pub(super) fn same_cluster(&self, cluster: u64) -> bool {
        *self.cluster.get_or_init(|| cluster) == cluster
    }

    fn set_conn(&self, site: usize, conn: Slot) {
        if let Some(slot) = self.lock_conns().get_mut(site) {
            *slot = conn;
        }
        self.changed();
    }
}

/// Keeps one site connected until the client stops.
pub(super) async fn keep_connected(shared: Arc<Shared>, site: usize) {
    let mut stop = shared.stop.subscribe();
    let mut back_off = BACK_OFF.0;
    while !shared.stopped() {
        let id = shared.next_conn_id.fetch_add(1, Ordering::Relaxed);
        let opening = timeout(shared.config.connect_timeout, Connection::open(&shared, site, id));
        let timed_out = |_| Err(ConnFailure::new(LinkError::Silent, "timed out"));
        match opening.await.unwrap_or_else(timed_out) {
            Ok(conn) => {
                let since = Instant::now();
                shared.set_conn(site, Ok(Arc::clone(&conn)));
                until_unusable(&shared, &conn).await;
                let reason = match conn.quic.close_reason() {
                    _ if shared.forced_out.avoids(conn.hello.site) => {
                        LinkError::OtherCluster.into()
                    }
                    Some(error) => error.into(),
                    None => LinkError::Closed(CloseCode::Draining).into(),
                };
                shared.set_conn(site, Err(reason));
                if since.elapsed() >= STABLE_AFTER {
                    back_off = BACK_OFF.0;
                }
            }
            Err(error) => shared.set_conn(site, Err(error)),
        }
        tokio::select! {
            () = sleep(jitter(back_off)) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        back_off = (back_off * 2).min(BACK_OFF.1);
    }
}

/// Returns 50 to 100 % of a pause at random, so that gateways do not all reconnect at once.
pub(super) fn jitter(pause: Duration) -> Duration {
    let half = pause / 2;
    let span = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1);
    half + Duration::from_micros(random() % span)
}

/// Waits until the connection is closed or draining.
async fn until_unusable(shared: &Shared, conn: &Connection) {
    let mut changes = shared.changes.subscribe();
    while conn.usable() {
        tokio::select! {
            _ = conn.quic.closed() => return,
            _ = changes.changed() => {}
        }
    }
}

/// The last known leader of a shard.
#[derive(Clone, Copy, Default)]
pub(super) struct KnownLeader {
    /// The leader's site ID, or 0 if it is unknown.
    pub(super) site: u8,
    /// The term in the last LEADER frame, or 0 if there was none.
    pub(super) term: u64,
    /// When that frame arrived. Responses to requests sent before then cannot override it.
    announced: Option<Instant>,
}

/// The leader of each shard, learnt from responses and LEADER frames. Only a routing hint.
#[derive(Default)]
pub(super) struct Leaders {
    /// By shard.
    shards: Mutex<Vec<KnownLeader>>,
}

impl Leaders {
    /// The last known leader of a merchant's shard.
    pub(super) fn of(&self, mch_id: &MchId) -> KnownLeader {
        let shards = self.lock();
        let known = shard(mch_id, shards.len()).and_then(|shard| shards.get(shard));
        known.copied().unwrap_or_default()
    }

    /// Records the leader (0 if unknown) named by the response to a request sent at `sent_at`.
    pub(super) fn learn(&self, mch_id: &MchId, site: u8, sent_at: Instant) {
        let mut shards = self.lock();
        let shard = shard(mch_id, shards.len());
        let Some(known) = shard.and_then(|shard| shards.get_mut(shard)) else { return };
        if known.announced.is_none_or(|announced| announced < sent_at) {
            known.site = site;
        }
    }

    /// Records a LEADER frame, and returns whether it had a newer term for any shard.
    pub(super) fn announce(&self, leaders: &message::Leaders<'_>) -> bool {
        let (mut shards, mut changed) = (self.lock(), false);
        for leader in leaders.iter() {
            let Some(known) = shards.get_mut(usize::from(leader.shard)) else { continue };
            // An older term comes from a lagging site and is ignored.
            if leader.term > known.term {
                let announced = Some(Instant::now());
                *known = KnownLeader { site: leader.site, term: leader.term, announced };
                changed = true;
            }
        }
        changed
    }

    /// Forgets these leaders with their terms, which mean nothing in the surviving cluster.
    fn forget(&self, is_removed: impl Fn(u8) -> bool) {
        let mut shards = self.lock();
        shards
            .iter_mut()
            .filter(|known| is_removed(known.site))
            .for_each(|known| *known = KnownLeader::default());
    }

    pub(super) fn set_shards(&self, count: u16) {
        let mut shards = self.lock();
        if shards.len() != usize::from(count) {
            *shards = vec![KnownLeader::default(); usize::from(count)];
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<KnownLeader>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn shard(mch_id: &MchId, shards: usize) -> Option<usize> {
    let shards = u16::try_from(shards).ok().filter(|&shards| shards > 0)?;
    Some(usize::from(mch_id.shard(shards)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_LEN;
    use crate::message::Leader;

    fn announce(leaders: &Leaders, entries: &[Leader]) -> bool {
        let mut frame = Vec::new();
        message::Leaders::encode_frame(entries, 0, &mut frame);
        leaders.announce(&message::Leaders::decode(&frame[HEADER_LEN..]).unwrap())
    }

    #[test]
    fn only_announcements_with_newer_terms_count() {
        let mch_id = MchId::parse(b"m-1").unwrap();
        let leaders = Leaders::default();
        let shard = mch_id.shard(12);
        let leader = |site, term| Leader { shard, site, term };
        assert!(!announce(&leaders, &[leader(1, 4)]), "the number of shards is not known yet");
        leaders.set_shards(12);
        let before = Instant::now();
        assert!(announce(&leaders, &[leader(1, 4), Leader { shard: 12, site: 9, term: 9 }]));
        assert!(announce(&leaders, &[leader(2, 5)]));
        assert!(!announce(&leaders, &[leader(1, 4), leader(3, 5)]), "old, and no news");
        assert_eq!((leaders.of(&mch_id).site, leaders.of(&mch_id).term), (2, 5));
        // The response to a request sent before the announcement does not override it.
        leaders.learn(&mch_id, 1, before);
        assert_eq!(leaders.of(&mch_id).site, 2);
        leaders.learn(&mch_id, 3, Instant::now() + Duration::from_secs(1));
        assert_eq!((leaders.of(&mch_id).site, leaders.of(&mch_id).term), (3, 5));
    }
}
