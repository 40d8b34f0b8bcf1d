//! Resolves host names for new connections, so that a host that has moved is found without a
//! restart.
//!
//! The system's resolver blocks, so it runs on tokio's blocking pool. While DNS is down or slow,
//! the addresses found last are used, so hosts that have not moved stay reachable.

mod cache;

pub use cache::DnsCache;
#[cfg(test)]
pub(crate) use cache::tests::FakeDns;

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use crate::config::Address;
use cache::DnsEntry;

/// The maximum number of addresses that are tried for one name.
const ADDRESSES_MAX: usize = 16;
/// How long a TCP connection waits for a fresh lookup when addresses are cached. They may be very
/// old, and a pool would keep its connection to one of them.
pub(crate) const TCP_DNS_WAIT: Duration = Duration::from_millis(250);
/// The same for QUIC. An attempt to reach a site that is known to be alive has only 50 ms.
const QUIC_DNS_WAIT: Duration = Duration::from_millis(20);

/// Resolves `address` without the cache.
///
/// # Errors
/// The resolver's error.
pub async fn look_up(address: &Address) -> io::Result<Vec<SocketAddr>> {
    match address {
        Address::Ip(address) => Ok(vec![*address]),
        Address::Name { name, port } => {
            let (name, port) = (name.clone(), *port);
            tokio::task::spawn_blocking(move || resolve(&name, port)).await?
        }
    }
}

/// Resolves a name, with IPv4 first: on a dual-stack machine, servers always listen on IPv4.
fn resolve(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<_> = (name, port).to_socket_addrs()?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    found.dedup();
    found.truncate(ADDRESSES_MAX);
    match found.is_empty() {
        true => Err(io::Error::other("the name has no address")),
        false => Ok(found),
    }
}

/// A remote endpoint that is connected to repeatedly. All targets of a name share its lookups.
pub struct Target {
    address: Address,
    /// The name's cache entry, or `None` for an IP address.
    name: Option<Arc<DnsEntry>>,
    /// The address of the last attempt, and whether it connected.
    tried: Option<(SocketAddr, bool)>,
}

impl Target {
    /// Creates a target without looking it up.
    pub fn new(address: Address) -> Self {
        Self::with_cache(DnsCache::configured(), address)
    }

    fn with_cache(names: &DnsCache, address: Address) -> Self {
        let name = matches!(address, Address::Name { .. }).then(|| names.entry(&address));
        Self { address, name, tried: None }
    }

    /// Starts over if the configured address has changed.
    pub fn set_address(&mut self, address: &Address) {
        if self.address != *address {
            *self = Self::new(address.clone());
        }
    }

    /// The address for the next attempt: the last one if it connected and the name still resolves
    /// to it, otherwise the name's next address. Cancel-safe.
    ///
    /// # Errors
    /// The name has never resolved. The text includes the resolver's error.
    pub async fn next(&mut self) -> Result<SocketAddr, String> {
        self.next_within(QUIC_DNS_WAIT).await
    }

    /// As [`Self::next`], waiting at most `wait` for a lookup if addresses are known.
    pub(crate) async fn next_within(&mut self, wait: Duration) -> Result<SocketAddr, String> {
        let name = match (&self.address, &self.name) {
            (Address::Ip(address), _) => return Ok(*address),
            (_, name) => name.as_ref().expect("a host name has its entry"),
        };
        if let Some((failed, false)) = self.tried {
            name.update(|state| {
                if state.found.contains(&failed) && !state.failing.contains(&failed) {
                    state.failing.push(failed);
                }
            });
        }
        name.refresh(wait).await;
        let state = name.state.borrow();
        let Some(next) = choose(&state.found, &state.failing, self.tried) else {
            return Err(format!("{} cannot be resolved: {}", self.address, state.error_text()));
        };
        self.tried = Some((next, false));
        Ok(next)
    }

    /// Whether an address besides these is worth an attempt. A late lookup can bring one.
    pub(crate) fn has_other_than(&self, tried: &[SocketAddr]) -> bool {
        let Some(name) = self.name.as_ref().filter(|_| tried.len() < ADDRESSES_MAX) else {
            return false;
        };
        name.state.borrow().found.iter().any(|address| !tried.contains(address))
    }

    /// Marks the last attempt's address as failed, so that the next attempt uses another.
    pub fn skip_address(&mut self) {
        if let Some((_, connected)) = &mut self.tried {
            *connected = false;
        }
    }

    /// Records that the last attempt connected.
    pub fn mark_connected(&mut self) {
        if let (Some((address, connected)), Some(name)) = (&mut self.tried, &self.name) {
            *connected = true;
            name.update(|state| state.failing.retain(|failing| failing != address));
        }
    }
}

/// The last address if it connected, or else the one after it. Those that are `failing` come last.
fn choose(
    found: &[SocketAddr],
    failing: &[SocketAddr],
    tried: Option<(SocketAddr, bool)>,
) -> Option<SocketAddr> {
    let at = tried.and_then(|(address, connected)| {
        let at = found.iter().position(|found| *found == address)?;
        Some(at + usize::from(!connected))
    });
    let (before, rest) = found.split_at(at.unwrap_or(0));
    rest.iter().chain(before).min_by_key(|address| failing.contains(address)).copied()
}

/// The address, the IP address last tried and any lookup error, for log messages.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)?;
        if let (Address::Name { .. }, Some((tried, _))) = (&self.address, self.tried) {
            write!(f, " ({})", tried.ip())?;
        }
        match self.name.as_ref().and_then(|name| name.state.borrow().error.clone()) {
            Some(error) => write!(f, ", cached; the latest DNS lookup failed: {error}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Address {
        Address::Name { name: name.to_owned(), port: 7 }
    }

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(test)
    }

    #[test]
    fn a_working_address_is_reused_and_a_failed_one_is_skipped() {
        let [one, two, three] = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 7)));
        let choose = |found: &[SocketAddr], tried| choose(found, &[], tried);
        assert_eq!(choose(&[], None), None);
        assert_eq!(choose(&[], Some((one, true))), None);
        let found = [one, two];
        assert_eq!(choose(&found, None), Some(one));
        assert_eq!(choose(&found, Some((two, true))), Some(two));
        assert_eq!(choose(&found, Some((one, false))), Some(two));
        assert_eq!(choose(&found, Some((two, false))), Some(one));
        assert_eq!(choose(&found, Some((three, true))), Some(one), "it has moved");
    }

    #[test]
    fn localhost_resolves() {
        let found = run(look_up(&named("localhost"))).unwrap();
        assert!(found[0].ip().is_loopback() && found[0].port() == 7, "{found:?}");
        assert!(found.is_sorted_by_key(SocketAddr::is_ipv6), "{found:?}");
        let mut target = Target::new(named("localhost"));
        assert_eq!(run(target.next()), Ok(found[0]));
        assert_eq!(target.to_string(), format!("localhost:7 ({})", found[0].ip()));
    }

    #[test]
    fn a_failed_lookup_is_reported() {
        // This name is invalid, so no DNS query is sent.
        let mut target = Target::new(named("a\0b"));
        let error = run(target.next()).unwrap_err();
        assert!(error.starts_with("a\0b:7 cannot be resolved: "), "{error}");
    }
}
