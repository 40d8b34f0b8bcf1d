//! `loadgen wan`: a relay between sites that adds delay, loss, rate limits and partitions. Each
//! direction has its own settings, which can change at run time.
//!
//! The relay runs in user space, so it needs neither privileges nor the kernel's traffic control.
//! Sites dial its ports instead of each other: one port per ordered pair, for UDP and TCP alike.

mod delay;
mod rules;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use clap::Args;
use delay::DelayQueue;
use loadgen_common::{Failure, Stop};
use rules::{Path, Paths};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// The control command that returns the packet counts.
pub(crate) const STATS: &str = "stats";
/// Longest control line, bytes.
const LINE_MAX: u64 = 1_024;

/// The relay's port and target for the connections that one site makes to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RelayRoute {
    /// The site that dials.
    pub(crate) from: u8,
    /// The site that it wants to reach.
    pub(crate) to: u8,
    /// Where it dials instead.
    pub(crate) listen: SocketAddr,
    /// Where the other site listens.
    pub(crate) target: SocketAddr,
}

impl RelayRoute {
    /// Reads `1>2=127.0.0.1:7001=127.0.0.1:7411`.
    fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: FROM>TO=LISTEN=TARGET");
        let mut parts = text.split('=');
        let mut part = || parts.next().ok_or_else(usage);
        let (pair, listen, target) = (part()?, part()?, part()?);
        let (from, to) = pair.split_once('>').ok_or_else(usage)?;
        let site = |text| rules::parse_site_id(text).ok_or_else(usage);
        let address = |text: &str| text.parse().map_err(|_| usage());
        let (listen, target) = (address(listen)?, address(target)?);
        let route = Self { from: site(from)?, to: site(to)?, listen, target };
        if route.from == route.to || parts.next().is_some() {
            return Err(usage());
        }
        Ok(route)
    }
}

impl std::fmt::Display for RelayRoute {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}>{}={}={}", self.from, self.to, self.listen, self.target)
    }
}

/// Arguments of `loadgen wan`.
#[derive(Args, Clone, Debug)]
pub struct WanArgs {
    /// A pair: packets that site FROM sends to LISTEN reach site TO at TARGET, and its responses
    /// come back. May be given several times.
    #[arg(long = "link", required = true, value_parser = RelayRoute::parse, value_name = "FROM>TO=LISTEN=TARGET")]
    links: Vec<RelayRoute>,
    /// The loopback address for control commands: `set 1>2 delay=5ms jitter=1ms loss=1%
    /// rate=10mbit`, `cut 1>2`, `cut 3-*`, `heal`, `stats`.
    #[arg(long)]
    control: SocketAddr,
    /// Seed that selects the packets to drop.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The relay's state, shared by its tasks.
struct Relay {
    paths: RefCell<Paths>,
    changed: Notify,
    delayed: Arc<DelayQueue>,
    started: Instant,
}

impl Relay {
    fn new(seed: u64, routes: &[RelayRoute]) -> Result<Rc<Self>, Failure> {
        let pairs = routes.iter().map(|route| (route.from, route.to));
        Ok(Rc::new(Self {
            paths: RefCell::new(Paths::new(seed, pairs)),
            changed: Notify::new(),
            delayed: DelayQueue::start()?,
            started: Instant::now(),
        }))
    }

    async fn serve(self: &Rc<Self>, routes: &[RelayRoute]) -> Result<(), Failure> {
        for route in routes {
            let pair = (route.from, route.to);
            udp::serve(self, pair, route.listen, route.target)?;
            tcp::serve(self, pair, route.listen, route.target).await?;
        }
        Ok(())
    }

    fn now_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn at(&self, ns: u64) -> Instant {
        self.started + Duration::from_nanos(ns)
    }

    fn with_path<T>(&self, pair: (u8, u8), run: impl FnOnce(&mut Path) -> T) -> T {
        let mut paths = self.paths.borrow_mut();
        run(paths.path(pair).expect("every served pair has its paths"))
    }

    /// Waits until the path from one site to another is not cut.
    async fn wait_open(&self, pair: (u8, u8)) {
        loop {
            let changed = self.changed.notified();
            if !self.with_path(pair, |path| path.is_cut()) {
                return;
            }
            changed.await;
        }
    }

    fn command(&self, line: &str) -> String {
        let response = self.paths.borrow_mut().command(line);
        self.changed.notify_waiters();
        match response {
            Ok(stats) if line == STATS => format!("{stats}; dropped={}", self.delayed.dropped()),
            Ok(response) => response,
            Err(reason) => format!("error: {reason}"),
        }
    }
}

/// Runs the relay until it is stopped.
pub async fn run(args: &WanArgs, stop: &Stop) -> Result<(), Failure> {
    if !args.control.ip().is_loopback() {
        return Err(Failure::usage("--control: expected a loopback address"));
    }
    let relay = Relay::new(args.seed, &args.links)?;
    let listener = TcpListener::bind(args.control).await.map_err(|error| {
        let control = args.control;
        Failure::environment(format_args!("cannot open TCP {control}: {error}; is it in use?"))
    })?;
    relay.serve(&args.links).await?;
    println!("ready: {} pairs, control on {}", args.links.len(), args.control);
    loop {
        tokio::select! {
            () = stop.notified() => return Ok(()),
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    let relay = Rc::clone(&relay);
                    tokio::task::spawn_local(async move { control(&relay, stream).await });
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            },
        }
    }
}

/// Responds to control commands until the other end closes.
async fn control(relay: &Relay, stream: TcpStream) {
    let (read, mut write) = stream.into_split();
    let mut read = BufReader::new(read);
    let mut line = String::new();
    loop {
        line.clear();
        match (&mut read).take(LINE_MAX).read_line(&mut line).await {
            Ok(count) if count > 0 => {}
            _ => return,
        }
        let response = relay.command(line.trim()) + "\n";
        if write.write_all(response.as_bytes()).await.is_err() {
            return;
        }
    }
}
