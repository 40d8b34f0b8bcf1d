//! The liveness thread's event loop. It dials one TCP connection to every other site, and accepts
//! theirs.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream, UnixStream};
use mio::{Events, Interest, Poll, Token};
use tracing::error;

use super::{Liveness, STOP};
use crate::clock;
use crate::config::SITES_MAX;

const MAGIC: [u8; 4] = *b"PSLV";
/// Magic, site, three reserved bytes, cluster.
const GREETING_LEN: usize = 16;
const GOODBYE: u8 = b'G';
const BEAT: u8 = 0;
/// A heartbeat that the other site echoes, to measure the link.
const PROBE: u8 = b'P';
const BEAT_EVERY: Duration = Duration::from_secs(1);
/// Time limit for connecting and greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);
/// An accepted connection closes after this long without a heartbeat.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const REDIAL_MIN: Duration = Duration::from_millis(20);
const REDIAL_MAX: Duration = Duration::from_millis(500);
/// Slots per site: one for its live connection, and some for lingering ones.
const ACCEPTED_PER_SITE: usize = 4;
/// The most connections to accept in a row, so that a flood blocks nothing else.
const ACCEPTS_MAX: usize = 16;
/// The heartbeats that pile up while this process is paused for an hour. No site sends more.
const BEATS_MAX: usize = 4096;
/// The most successful reads in a row before a connection counts as flooding.
const READS_MAX: usize = 16;

/// The socket pair with the peer thread.
const CONTROL: Token = Token(0);
const LISTENER: Token = Token(1);
/// The token of the connection dialled to site 1. Accepted connections follow the last site's.
const DIALLED: usize = 2;

type Greeting = [u8; GREETING_LEN];

fn greeting(site: u8, cluster: u64) -> Greeting {
    let mut bytes = [0; GREETING_LEN];
    bytes[..4].copy_from_slice(&MAGIC);
    bytes[4] = site;
    bytes[8..].copy_from_slice(&cluster.to_le_bytes());
    bytes
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The kernel closed it: the process is gone.
    Gone,
    /// The site sent a goodbye, or the network failed. Neither suggests a crash.
    Other,
}

#[derive(Default)]
struct GreetingReader {
    bytes: Greeting,
    len: usize,
}

impl GreetingReader {
    /// The greeting, once it is whole.
    fn read(&mut self, stream: &mut TcpStream) -> io::Result<Option<Greeting>> {
        while self.len < GREETING_LEN {
            match stream.read(&mut self.bytes[self.len..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(more) => self.len += more,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(self.bytes))
    }
}

enum State {
    Idle {
        redial_at: Instant,
    },
    /// Connecting, or exchanging greetings.
    Greeting {
        stream: TcpStream,
        until: Instant,
        is_sent: bool,
        theirs: GreetingReader,
    },
    /// Established. If the connection closes now, that is reported.
    Watched {
        stream: TcpStream,
        next_beat: Instant,
        /// When the outstanding probe was sent.
        probed_at: Option<Instant>,
    },
}

struct Dialled {
    state: State,
    /// Delay before the next attempt.
    pause: Duration,
}

struct Accepted {
    stream: TcpStream,
    /// The connection closes at this time, unless another byte arrives.
    until: Instant,
    /// The partial greeting, or `None` once it is complete.
    greeting: Option<GreetingReader>,
    /// The site that its greeting named.
    site: u8,
}

pub(super) struct Watch {
    ctx: Liveness,
    poll: Poll,
    listener: TcpListener,
    /// When to retry a failed accept. Descriptors may be free again by then.
    accept_again: Option<Instant>,
    control: UnixStream,
    /// Indexed by site ID - 1. This site's own entry is empty.
    dialled: Vec<Option<Dialled>>,
    accepted: Vec<Option<Accepted>>,
}

impl Watch {
    pub(super) fn new(ctx: Liveness, control: std::os::unix::net::UnixStream) -> io::Result<Self> {
        let mut listener = TcpListener::bind(ctx.listen)?;
        let mut control = UnixStream::from_std(control);
        let poll = Poll::new()?;
        poll.registry().register(&mut control, CONTROL, Interest::READABLE)?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let (dialled, accepted) = ((0..SITES_MAX).map(|_| None).collect(), Vec::new());
        Ok(Self { ctx, poll, listener, accept_again: None, control, dialled, accepted })
    }

    /// Adds slots for each configured site. A reload may append some.
    fn add_site_slots(&mut self, now: Instant) {
        let count = self.ctx.sites.count();
        for index in (0..count).filter(|index| index + 1 != usize::from(self.ctx.site)) {
            self.dialled[index].get_or_insert(Dialled {
                state: State::Idle { redial_at: now },
                pause: REDIAL_MIN,
            });
        }
        self.accepted.resize_with(ACCEPTED_PER_SITE * count, || None);
    }

    /// Runs until the site stops or the pair closes.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(64);
        loop {
            match self.turn(&mut events, Instant::now()) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    error!("crashes of other sites will take longer to detect: poll: {error}");
                    return;
                }
            }
        }
    }

    /// Runs the timers, and handles events until the next deadline. Returns `false` to stop.
    fn turn(&mut self, events: &mut Events, now: Instant) -> io::Result<bool> {
        let due = self.run_timers(now);
        match self.poll.poll(events, Some(due.saturating_duration_since(now))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            polled => polled?,
        }
        let now = Instant::now();
        for event in &*events {
            match event.token() {
                CONTROL if !self.read_commands() => return Ok(false),
                CONTROL => {}
                LISTENER => self.accept(now),
                Token(other) => self.on_ready(other - DIALLED, now),
            }
        }
        Ok(true)
    }

    /// Runs the timers that are due, and returns the next deadline.
    fn run_timers(&mut self, now: Instant) -> Instant {
        self.add_site_slots(now);
        if self.accept_again.is_some_and(|at| at <= now) {
            self.accept_again = None;
            self.accept(now);
        }
        for slot in 0..self.accepted.len() {
            if self.is_silent(slot, now) {
                // After a pause of this process, unread heartbeats may be waiting.
                self.poll_accepted(slot, now);
            }
            if self.is_silent(slot, now)
                && let Some(silent) = self.accepted[slot].take()
            {
                silent.send_goodbye();
            }
        }
        let wanted = self.ctx.cluster_view.pings.wanted.swap(0, Ordering::Relaxed);
        for at in 0..self.dialled.len() {
            self.run_site_timer(at, wanted >> (at + 1) & 1 == 1, now);
        }
        let held = self.accepted.iter().flatten().map(|held| held.until);
        let dialled = self.dialled.iter().flatten().map(|dialled| match &dialled.state {
            State::Idle { redial_at: at } => *at,
            State::Greeting { until, .. } => *until,
            State::Watched { next_beat: beat, .. } => *beat,
        });
        held.chain(dialled).chain(self.accept_again).min().unwrap_or(now + BEAT_EVERY)
    }

    fn run_site_timer(&mut self, index: usize, wants_ping: bool, now: Instant) {
        let Some(dialled) = &mut self.dialled[index] else { return };
        match &mut dialled.state {
            State::Idle { redial_at: when } if *when <= now => self.dial(index, now),
            State::Greeting { until, .. } if *until <= now => dialled.retry(now),
            State::Watched { stream, next_beat: beat, probed_at: probed }
                if *beat <= now || wants_ping && probed.is_none() =>
            {
                *beat = now + BEAT_EVERY;
                let byte = if probed.is_some() {
                    self.ctx.metrics.peer(index as u8 + 1).inspect(|it| it.probe_us.set(0));
                    BEAT
                } else {
                    *probed = Some(now);
                    PROBE
                };
                // A broken connection is detected by the next read.
                drop(stream.write(&[byte]));
            }
            _ => {}
        }
    }

    /// Reads the peer thread's commands. Returns `false` to stop.
    fn read_commands(&mut self) -> bool {
        let mut bytes = [0; 16];
        loop {
            match self.control.read(&mut bytes) {
                Ok(0) => return false,
                Ok(len) => {
                    for &byte in &bytes[..len] {
                        if byte == STOP {
                            self.send_goodbye();
                            return false;
                        }
                        self.dial_at_once(byte);
                    }
                }
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            }
        }
    }

    fn send_goodbye(&mut self) {
        self.accepted.drain(..).flatten().for_each(Accepted::send_goodbye);
    }

    fn is_silent(&self, slot: usize, now: Instant) -> bool {
        self.accepted[slot].as_ref().is_some_and(|held| held.until <= now)
    }

    fn dial_at_once(&mut self, site: u8) {
        let at = usize::from(site).wrapping_sub(1);
        if let Some(Some(dialled)) = self.dialled.get_mut(at) {
            dialled.pause = REDIAL_MIN;
            if let State::Idle { redial_at: at } = &mut dialled.state {
                *at = Instant::now();
            }
        }
    }

    fn dial(&mut self, index: usize, now: Instant) {
        let begun = self.ctx.sites.of(index).map(|address| self.connect(index, address));
        let Some(dialled) = &mut self.dialled[index] else { return };
        match begun {
            Some(Ok(stream)) => {
                let until = now + GREETING_TIMEOUT;
                let theirs = GreetingReader::default();
                dialled.state = State::Greeting { stream, until, is_sent: false, theirs };
            }
            Some(Err(_)) | None => dialled.retry(now),
        }
    }

    fn connect(&self, index: usize, address: SocketAddr) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(address)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(DIALLED + index), interest)?;
        Ok(stream)
    }

    fn accept(&mut self, now: Instant) {
        for _ in 0..ACCEPTS_MAX {
            match self.listener.accept() {
                Ok((stream, from)) => self.register(stream, from, now),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(_) => {
                    // Out of file descriptors: some will be free again.
                    self.accept_again = Some(now + REDIAL_MAX);
                    return;
                }
            }
        }
        self.accept_again = Some(now);
    }

    /// Registers an accepted connection. Unknown addresses and surplus connections are closed.
    fn register(&mut self, mut stream: TcpStream, from: SocketAddr, now: Instant) {
        let is_known = self.ctx.sites.is_known(from.ip());
        let free = self.accepted.iter().position(Option::is_none);
        let Some(slot) = free.filter(|_| is_known) else { return };
        let token = Token(DIALLED + self.dialled.len() + slot);
        if self.poll.registry().register(&mut stream, token, Interest::READABLE).is_err() {
            return;
        }
        let until = now + GREETING_TIMEOUT;
        self.accepted[slot] =
            Some(Accepted { stream, until, greeting: Some(GreetingReader::default()), site: 0 });
        // Bytes may have come before it was registered.
        self.on_ready(self.dialled.len() + slot, now);
    }

    /// Handles a readiness event. `index` counts the dialled connections first, then accepted ones.
    fn on_ready(&mut self, index: usize, now: Instant) {
        match index.checked_sub(self.dialled.len()) {
            None => self.poll_dialled(index, now),
            Some(slot) => self.poll_accepted(slot, now),
        }
    }

    fn poll_dialled(&mut self, index: usize, now: Instant) {
        let Some(dialled) = &mut self.dialled[index] else { return };
        // There are at most 32 sites.
        let site = index as u8 + 1;
        let metrics = self.ctx.metrics.peer(site);
        match dialled.greet(&greeting(self.ctx.site, self.ctx.cluster)) {
            Ok(None) => {}
            Ok(Some(theirs)) if theirs == greeting(site, self.ctx.cluster) => {
                dialled.set_established(now);
                metrics.inspect(|metrics| metrics.liveness_up.set(1));
            }
            Ok(Some(_)) | Err(_) => return dialled.retry(now),
        }
        let on_echo = |round_trip_us: u64| {
            metrics.inspect(|it| it.probe_us.set(round_trip_us.max(1)));
            self.ctx.cluster_view.pings.returned.fetch_or(1 << site, Ordering::Relaxed);
        };
        let Some(end) = dialled.poll_end(now, on_echo) else { return };
        dialled.retry(now);
        metrics.inspect(|metrics| metrics.liveness_up.set(0));
        metrics.inspect(|metrics| metrics.probe_us.set(0));
        if end == End::Gone {
            metrics.inspect(|metrics| metrics.gone.add(1));
            self.ctx.cluster_view.report_gone(site);
            // If the socket pair is full, the other thread wakes anyway.
            drop(self.control.write(&[site]));
        }
    }

    fn poll_accepted(&mut self, slot: usize, now: Instant) {
        if self.read_accepted(slot, now).is_err() {
            self.accepted[slot] = None;
        }
    }

    /// Reads an accepted connection's greeting and heartbeats. An error ends the connection.
    fn read_accepted(&mut self, slot: usize, now: Instant) -> io::Result<()> {
        let Some(held) = &mut self.accepted[slot] else { return Ok(()) };
        if let Some(incoming) = &mut held.greeting {
            let Some(theirs) = incoming.read(&mut held.stream)? else { return Ok(()) };
            let mut others =
                (1..=self.ctx.sites.count() as u8).filter(|site| *site != self.ctx.site);
            let site = others.find(|site| theirs == greeting(*site, self.ctx.cluster));
            held.site = site.ok_or(ErrorKind::InvalidData)?;
            held.stream.write_all(&greeting(self.ctx.site, self.ctx.cluster))?;
            held.greeting = None;
            held.until = now + IDLE_TIMEOUT;
        }
        let mut beats = [0; BEATS_MAX];
        for _ in 0..READS_MAX {
            match held.stream.read(&mut beats) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(BEATS_MAX) => return Err(ErrorKind::InvalidData.into()),
                Ok(len) => {
                    if beats[..len].contains(&PROBE) {
                        drop(held.stream.write(&[PROBE]));
                    }
                    held.until = now + IDLE_TIMEOUT;
                    self.ctx
                        .metrics
                        .peer(held.site)
                        .inspect(|it| it.heartbeat_us.set(clock::mono_us()));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Err(ErrorKind::InvalidData.into())
    }
}

impl Accepted {
    /// Says goodbye, but only to a caller that has identified itself as a site.
    fn send_goodbye(mut self) {
        if self.greeting.is_none() {
            drop(self.stream.write(&[GOODBYE]));
        }
    }
}

impl Dialled {
    fn retry(&mut self, now: Instant) {
        self.state = State::Idle { redial_at: now + self.pause };
        self.pause = (self.pause * 2).min(REDIAL_MAX);
    }

    fn set_established(&mut self, now: Instant) {
        self.pause = REDIAL_MIN;
        let before = std::mem::replace(&mut self.state, State::Idle { redial_at: now });
        if let State::Greeting { stream, .. } = before {
            self.state = State::Watched { stream, next_beat: now + BEAT_EVERY, probed_at: None };
        }
    }

    /// Continues the greetings, and returns the other site's once it is whole.
    fn greet(&mut self, ours: &Greeting) -> io::Result<Option<Greeting>> {
        let State::Greeting { stream, is_sent, theirs, .. } = &mut self.state else {
            return Ok(None);
        };
        if !*is_sent {
            match stream.peer_addr() {
                Ok(_) => stream.write_all(ours)?,
                // Not established yet, unless it has failed.
                Err(_) => return stream.take_error()?.map_or(Ok(None), Err),
            }
            *is_sent = true;
        }
        theirs.read(stream)
    }

    /// How an established connection ended, if it has. Reports a returned probe's round trip.
    fn poll_end(&mut self, now: Instant, on_echo: impl FnOnce(u64)) -> Option<End> {
        let State::Watched { stream, probed_at: probed, .. } = &mut self.state else { return None };
        let mut byte = [0];
        let mut read = stream.read(&mut byte);
        if let Some(sent) = probed.take_if(|_| byte == [PROBE]) {
            on_echo(now.saturating_duration_since(sent).as_micros() as u64);
            // Read again: a close right after the echo raises no readiness event of its own.
            read = stream.read(&mut byte);
        }
        match read {
            Ok(0) => Some(End::Gone),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => Some(End::Gone),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            _ => Some(End::Other),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream as Peer;
    use std::sync::Arc;

    use super::*;
    use crate::cluster::peer::Addresses;
    use crate::metrics::Metrics;
    use crate::queues::cluster_view::ClusterView;
    use crate::serve::testing::Cluster;

    /// Site 1 of two, and a greeted connection of site 2's.
    fn greeted() -> (Watch, Peer, std::os::unix::net::UnixStream) {
        let cluster = Cluster::new(2);
        let config = cluster.config(1);
        let listen = cluster.peer(1);
        let ctx = Liveness {
            listen,
            sites: Arc::new(Addresses::new(&config.sites)),
            site: 1,
            cluster: 7,
            cluster_view: Arc::new(ClusterView::new(1, 2, 12)),
            metrics: Arc::new(Metrics::new(config)),
        };
        let (ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        theirs.set_nonblocking(true).unwrap();
        let mut watch = Watch::new(ctx, theirs).unwrap();
        let mut peer = Peer::connect(listen).unwrap();
        peer.write_all(&greeting(2, 7)).unwrap();
        peer.set_nonblocking(true).unwrap();
        let mut response = Greeting::default();
        while peer.read(&mut response).is_err() {
            assert!(watch.turn(&mut Events::with_capacity(8), Instant::now()).unwrap());
        }
        assert_eq!(response, greeting(1, 7));
        (watch, peer, ours)
    }

    fn held(watch: &Watch) -> usize {
        watch.accepted.iter().flatten().count()
    }

    #[test]
    fn heartbeats_that_arrived_during_a_pause_count() {
        let (mut watch, mut peer, _ours) = greeted();
        peer.write_all(&[BEAT; 8]).unwrap();
        let later = Instant::now() + IDLE_TIMEOUT * 2;
        watch.run_timers(later);
        assert_eq!(held(&watch), 1);
        // Silence counts from there on. A connection closed for silence gets a goodbye.
        watch.run_timers(later + IDLE_TIMEOUT);
        assert_eq!(held(&watch), 0);
        peer.set_nonblocking(false).unwrap();
        let mut end = Vec::new();
        peer.read_to_end(&mut end).unwrap();
        assert_eq!(end, [GOODBYE]);
    }

    #[test]
    fn a_close_right_after_a_returned_probe_is_seen() {
        for (last, end) in [(&[PROBE][..], End::Gone), (&[PROBE, GOODBYE][..], End::Other)] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            // It stays blocking, so that the reads need no poll.
            let stream = Peer::connect(listener.local_addr().unwrap()).unwrap();
            listener.accept().unwrap().0.write_all(last).unwrap();
            let (stream, sent) = (TcpStream::from_std(stream), Instant::now());
            let state = State::Watched { stream, next_beat: sent, probed_at: Some(sent) };
            let mut dialled = Dialled { state, pause: REDIAL_MIN };
            let (now, mut probe_us) = (sent + Duration::from_millis(3), 0);
            assert_eq!(dialled.poll_end(now, |it| probe_us = it), Some(end));
            assert_eq!(probe_us, 3_000);
        }
    }

    #[test]
    fn a_flood_holds_nothing_up() {
        let (mut watch, mut peer, _ours) = greeted();
        peer.write_all(&[BEAT; BEATS_MAX]).unwrap();
        watch.run_timers(Instant::now() + IDLE_TIMEOUT);
        assert_eq!(held(&watch), 0, "no site beats so often");
        let address = watch.ctx.listen;
        let crowd: Vec<Peer> =
            (0..ACCEPTS_MAX + 1).map(|_| Peer::connect(address).unwrap()).collect();
        let now = Instant::now();
        watch.accept(now);
        assert_eq!((held(&watch), watch.accept_again), (2 * ACCEPTED_PER_SITE, Some(now)));
        drop(crowd);
        watch.run_timers(now);
        assert_eq!(watch.accept_again, None);
    }
}
