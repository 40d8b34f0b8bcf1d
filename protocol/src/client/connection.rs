//! One QUIC connection to a site. Each of its long-lived streams has a reader task, and a writer
//! task that sends all queued frames in one write.

use super::error::{ConnFailure, LinkError};
use super::pending::{ById, Pending};
use super::sites::Shared;
use crate::code::CloseCode;
use crate::frame::{HEADER_LEN, Header, Splitter};
use crate::message::{CutOff, ForcedQuorum, GoAway, Hello, Leaders, Throttle, kind};
use bytes::Bytes;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long to wait for a stream beyond the first: the server may allow fewer
/// than we ask for, and opening then waits without end.
const STREAM_WAIT: Duration = Duration::from_millis(50);
/// The longest time that a draining site may keep its connection, whatever deadline it announces.
const DRAIN_MAX: Duration = Duration::from_secs(60);
/// Grace period after a draining site's deadline, so that its close can arrive.
const DRAIN_GRACE: Duration = Duration::from_secs(1);
/// A connection is silent once it has acknowledged nothing for two to three such intervals.
const SILENCE: Duration = Duration::from_millis(200);
/// The maximum number of chunks per read from a stream.
const CHUNKS: usize = 32;
/// The capacity that a stream's buffers keep between writes.
const BUFFER_KEPT: usize = 16 << 10;
const FORCED_OUT: &str = "removed by a forced quorum";

/// A connection that has received HELLO.
pub(super) struct Connection {
    /// Unique within the client.
    pub(super) id: u64,
    pub(super) hello: Hello,
    pub(super) quic: quinn::Connection,
    /// Whether the site has sent GOAWAY. No new requests are sent after that.
    draining: AtomicBool,
    silent: AtomicBool,
    /// Whether the site reports that it reaches no leader.
    pub(super) cut_off: AtomicBool,
    streams: Vec<Arc<Queue>>,
    /// The correlation IDs without a response on this connection. An ID stays here when its caller
    /// gives up, because the site still counts the request.
    in_flight: Mutex<HashSet<u64, ById>>,
    in_flight_max: usize,
    /// The site's latest THROTTLE: the limit on outstanding requests, and when it ends.
    throttle: Mutex<Option<(usize, Instant)>>,
}

/// Frames that wait for a stream's writer; bounded by the connection's `in_flight_max`.
#[derive(Default)]
struct Queue {
    frames: Mutex<Vec<u8>>,
    wake: Notify,
}

impl Connection {
    /// Connects to a site, waits for HELLO and opens the streams. Starts no
    /// task before all of that is done, so it may be cancelled at any point.
    pub(super) async fn open(
        shared: &Arc<Shared>,
        site: usize,
        id: u64,
    ) -> Result<Arc<Self>, ConnFailure> {
        let target = shared.config.sites.get(site).ok_or(LinkError::Address)?;
        let quic = shared.dial(target)?.await?;
        // Only HELLO shows that the server has accepted our certificate.
        let mut control = quic.accept_uni().await?;
        let Some((hello, forced_quorum)) = read_hello(&mut control).await else {
            return Err(quic.close_reason().map_or(LinkError::Protocol.into(), ConnFailure::from));
        };
        if hello.shards == 0 || hello.in_flight_max == 0 {
            return Err(LinkError::Protocol.into());
        }
        if !shared.same_cluster(hello.cluster) {
            close(&quic, CloseCode::WrongSite, "another cluster");
            return Err(LinkError::OtherCluster.into());
        }
        // A removed site is still dialled, because only its HELLO reveals a second forced quorum.
        if !shared.learn(&hello, forced_quorum) {
            close(&quic, CloseCode::WrongSite, FORCED_OUT);
            return Err(ConnFailure::new(LinkError::OtherCluster, FORCED_OUT));
        }
        // Must precede reading the control stream, because LEADER frames name shards.
        shared.leaders.set_shards(hello.shards);
        let opened = open_streams(&quic, shared.config.streams).await?;
        let (writers, readers): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
        let conn = Arc::new(Self {
            id,
            hello,
            quic,
            draining: AtomicBool::new(false),
            silent: AtomicBool::new(false),
            cut_off: AtomicBool::new(false),
            streams: writers.iter().map(|_| Arc::default()).collect(),
            in_flight: Mutex::default(),
            in_flight_max: hello.in_flight_max.min(shared.config.in_flight_max) as usize,
            throttle: Mutex::default(),
        });
        for (queue, send) in conn.streams.iter().zip(writers) {
            tokio::spawn(write(Arc::clone(queue), conn.quic.clone(), send));
        }
        for recv in readers {
            tokio::spawn(read(Arc::clone(&conn), Arc::clone(shared), recv));
        }
        tokio::spawn(watch_control(Arc::clone(&conn), Arc::clone(shared), control));
        tokio::spawn(watch_removal(Arc::clone(&conn), Arc::clone(shared)));
        tokio::spawn(watch_silence(Arc::clone(&conn), Arc::clone(shared)));
        Ok(conn)
    }

    /// Whether responses can still arrive.
    pub(super) fn alive(&self) -> bool {
        self.quic.close_reason().is_none()
    }

    /// Whether new requests may be sent here.
    pub(super) fn usable(&self) -> bool {
        self.alive() && !self.draining.load(Ordering::Acquire)
    }

    /// Whether the site has stopped acknowledging packets, although the connection is still open.
    pub(super) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Whether the site's THROTTLE is in force and this connection has reached its limit.
    pub(super) fn is_throttled(&self, now: Instant) -> bool {
        let throttle = *self.throttle();
        throttle.is_some_and(|(limit, until)| now < until && self.in_flight().len() >= limit)
    }

    fn throttle(&self) -> MutexGuard<'_, Option<(usize, Instant)>> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a frame on the stream that `key` selects. Returns `false` at `in_flight_max`.
    pub(super) fn send(&self, key: u64, correlation: u64, frame: &[u8]) -> bool {
        let at = key % self.streams.len().max(1) as u64;
        let Some(queue) = self.streams.get(at as usize) else { return false };
        let mut in_flight = self.in_flight();
        if in_flight.len() >= self.in_flight_max {
            return false;
        }
        in_flight.insert(correlation);
        drop(in_flight);
        let mut frames = queue.lock();
        let first = frames.is_empty();
        frames.extend_from_slice(frame);
        drop(frames);
        if first {
            queue.wake.notify_one();
        }
        true
    }

    /// Delivers a response to its caller, once. Drops a frame that matches no outstanding request.
    fn deliver(&self, pending: &Pending, header: Header, body: &[u8]) {
        if header.kind & kind::REPLY != 0 && self.in_flight().remove(&header.correlation) {
            pending.deliver(header.correlation, self.id, header.kind, body);
        }
    }

    fn in_flight(&self) -> MutexGuard<'_, HashSet<u64, ById>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Vec<u8>> {
        self.frames.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn close(quic: &quinn::Connection, code: CloseCode, reason: &str) {
    quic.close(code.wire().into(), reason.as_bytes());
}

async fn open_streams(
    quic: &quinn::Connection,
    wanted: u32,
) -> Result<Vec<(quinn::SendStream, quinn::RecvStream)>, LinkError> {
    let lost = |error| LinkError::of(&error);
    let mut streams = vec![quic.open_bi().await.map_err(lost)?];
    for _ in 1..wanted {
        let Ok(opened) = timeout(STREAM_WAIT, quic.open_bi()).await else { break };
        streams.push(opened.map_err(lost)?);
    }
    Ok(streams)
}

/// Drains the queue into the stream for as long as the connection lives. It is
/// the stream's only writer and never cancelled within a write.
async fn write(queue: Arc<Queue>, quic: quinn::Connection, mut send: quinn::SendStream) {
    let mut closed = std::pin::pin!(quic.closed());
    let mut frames = Vec::new();
    loop {
        frames.clear();
        frames.shrink_to(BUFFER_KEPT);
        std::mem::swap(&mut frames, &mut *queue.lock());
        if !frames.is_empty() {
            if send.write_all(&frames).await.is_err() {
                // The connection is lost or the site stopped the stream, so no response would come.
                close(&quic, CloseCode::ProtocolError, "a stream was stopped");
                return;
            }
            continue;
        }
        tokio::select! {
            () = queue.wake.notified() => {}
            _ = &mut closed => return,
        }
    }
}

/// Delivers every response on a stream to its caller.
async fn read(conn: Arc<Connection>, shared: Arc<Shared>, mut recv: quinn::RecvStream) {
    let mut splitter = Splitter::new();
    let mut chunks: [Bytes; CHUNKS] = std::array::from_fn(|_| Bytes::new());
    while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
        for chunk in chunks.iter_mut().take(count) {
            let chunk = std::mem::take(chunk);
            let fed = splitter.push(&chunk, |header, body| {
                conn.deliver(&shared.pending, header, body);
            });
            if let Err(error) = fed {
                close(&conn.quic, error.close_code(), "not a frame of this protocol");
                return;
            }
        }
    }
    // Only a draining server may end a stream that we keep open. Otherwise close the connection,
    // because requests on this stream would never get a response.
    if conn.usable() {
        close(&conn.quic, CloseCode::ProtocolError, "a stream ended");
    }
}

/// Watches packets, not responses: a site that waits for a slow provider is not silent.
async fn watch_silence(conn: Arc<Connection>, shared: Arc<Shared>) {
    let (mut last, mut awaits_ack) = ((0, 0), false);
    while timeout(SILENCE, conn.quic.closed()).await.is_err() {
        let stats = conn.quic.stats();
        let (sent, received) =
            (stats.frame_tx.stream + stats.frame_tx.ping, stats.udp_rx.datagrams);
        let is_quiet = received == last.1;
        let is_silent = is_quiet && awaits_ack;
        if conn.silent.swap(is_silent, Ordering::Relaxed) != is_silent {
            shared.changed();
        }
        awaits_ack = is_quiet && (awaits_ack || sent > last.0);
        last = (sent, received);
    }
}

/// Closes the connection when any client learns that a forced quorum has removed its site.
async fn watch_removal(conn: Arc<Connection>, shared: Arc<Shared>) {
    tokio::select! {
        _ = conn.quic.closed() => {}
        () = shared.forced_out.until_avoided(conn.hello.cluster, conn.hello.site) => {
            close(&conn.quic, CloseCode::WrongSite, FORCED_OUT);
        }
    }
}

async fn read_hello(control: &mut quinn::RecvStream) -> Option<(Hello, ForcedQuorum)> {
    let (header, body) = read_frame(control).await?;
    let hello = Hello::decode(&body).ok().filter(|_| header.kind == kind::HELLO)?;
    Some((hello, ForcedQuorum::of_hello(&body)))
}

async fn read_frame(recv: &mut quinn::RecvStream) -> Option<(Header, Vec<u8>)> {
    let mut head = [0; HEADER_LEN];
    recv.read_exact(&mut head).await.ok()?;
    let header = Header::decode(&head).ok()?;
    let mut body = vec![0; header.length as usize];
    recv.read_exact(&mut body).await.ok()?;
    Some((header, body))
}

/// Handles the site's control frames until GOAWAY. The connection then takes no new requests, and
/// the client closes it if the site has not done so by its deadline.
async fn watch_control(conn: Arc<Connection>, shared: Arc<Shared>, mut control: quinn::RecvStream) {
    let deadline = loop {
        let Some((header, body)) = read_frame(&mut control).await else {
            close(&conn.quic, CloseCode::ProtocolError, "the control stream ended");
            break None;
        };
        if header.kind == kind::LEADER && shared.learn(&conn.hello, ForcedQuorum::of_leaders(&body))
        {
            if let Some(CutOff(is_cut_off)) = CutOff::of_leaders(&body) {
                conn.cut_off.store(is_cut_off, Ordering::Relaxed);
            }
            // Ignore a frame that cannot be decoded.
            let changed = Leaders::decode(&body).is_ok_and(|list| shared.leaders.announce(&list));
            if changed {
                shared.changed();
            }
        }
        if header.kind == kind::THROTTLE
            && let Ok(Throttle { in_flight_max, duration_ms }) = Throttle::decode(&body)
        {
            let limit = conn.in_flight_max.min(in_flight_max as usize);
            let until = Instant::now() + Duration::from_millis(duration_ms.into());
            *conn.throttle() = Some((limit, until));
        }
        // Ignore other kinds: they belong to later protocol versions.
        if header.kind == kind::GOAWAY
            && let Ok(GoAway { deadline_ms, .. }) = GoAway::decode(&body)
        {
            break Some(Duration::from_millis(deadline_ms.into()));
        }
    };
    if let Some(deadline) = deadline {
        conn.draining.store(true, Ordering::Release);
        shared.changed();
        let wait = deadline.min(DRAIN_MAX) + DRAIN_GRACE;
        if timeout(wait, conn.quic.closed()).await.is_err() {
            close(&conn.quic, CloseCode::Normal, "");
        }
    }
    // Wake the requests that wait on this connection: no response will come.
    shared.changed();
}
