//! Deployments on disk, for the tests of this crate and of the crates above it.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use history::{History, MemoryHistory};

use super::{InitOptions, init};
use crate::config::{Address, Config};

impl InitOptions {
    /// The options of a deployment with one merchant.
    pub fn for_test(dir: &Path, sites: u16) -> Self {
        let (cell, dir) = (Default::default(), dir.to_owned());
        Self { cell, dir, sites, merchants: 1, port_base: 7_400, force: false, witness: false }
    }
}

/// An empty in-memory store of final payments.
pub fn history() -> Arc<dyn History> {
    Arc::new(MemoryHistory::default())
}

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `is_true` holds, and panics with `what` after a time-out.
pub fn eventually(what: &str, mut is_true: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_true() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// As [`eventually`], without blocking the runtime.
pub async fn eventually_async(what: &str, mut is_true: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_true() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the first of `count` consecutive free ports. They avoid ephemeral ports and those of the
/// system tests, or come from the hundred that start at `PAYSWITCH_TEST_PORTS`.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let start = std::process::id().wrapping_mul(41);
    let given = std::env::var("PAYSWITCH_TEST_PORTS").ok();
    let given = given.map(|base| base.parse::<u16>().expect("PAYSWITCH_TEST_PORTS is a port"));
    loop {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let base = match given {
            Some(base) => base + (step % 9) as u16 * 10,
            None => 10_000 + (start.wrapping_add(step) % 220) as u16 * 100 + 40,
        };
        let free = (base..base + count).all(|port| {
            UdpSocket::bind(("127.0.0.1", port)).is_ok()
                && TcpListener::bind(("127.0.0.1", port)).is_ok()
        });
        if free {
            return base;
        }
    }
}

/// A deployment of several sites on disk.
pub struct Cluster {
    /// Where its files are.
    pub dir: tempfile::TempDir,
    /// The sites' configurations, indexed by site ID - 1.
    pub configs: Vec<Config>,
}

impl Cluster {
    /// Creates a deployment of `sites` sites, with free ports and one gateway.
    pub fn new(sites: u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = InitOptions { merchants: 4, ..InitOptions::for_test(dir.path(), sites) };
        init(&options).unwrap();
        let load = |site: u16| Config::load(&dir.path().join(format!("site-{site}.toml"))).unwrap();
        let mut configs: Vec<Config> = (1..=sites).map(load).collect();
        let base = free_ports(sites);
        for config in &mut configs {
            // The API server does not run here, and would take a share of the request limit.
            config.gateways.truncate(1);
            for (port, site) in (base..).zip(&mut config.sites) {
                site.peer = SocketAddr::from(([127, 0, 0, 1], port)).into();
            }
        }
        Self { dir, configs }
    }

    /// A site's configuration.
    pub fn config(&self, site: u8) -> &Config {
        &self.configs[usize::from(site) - 1]
    }

    /// Where a site listens for the others.
    pub fn peer(&self, site: u8) -> SocketAddr {
        match self.config(site).this_site().peer {
            Address::Ip(address) => address,
            Address::Name { .. } => panic!("`new` gives IP addresses"),
        }
    }
}
