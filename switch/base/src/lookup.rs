//! Resolves host names for new connections, so that a host that has moved is found without a
//! restart.
//!
//! The system's resolver blocks, so it runs on tokio's blocking pool. While DNS is down or slow,
//! the addresses found last are used, so hosts that have not moved stay reachable.

mod cache;

pub use cache::Names;
#[cfg(test)]
pub(crate) use cache::tests::FakeDns;

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use crate::config::Address;
use cache::Name;

/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;
/// How long a TCP connection waits for a lookup although addresses are known. Those may be very
/// old, and a pool would keep its connection to one of them.
pub(crate) const PATIENCE: Duration = Duration::from_millis(250);
/// The same for QUIC. An attempt to reach a site that is known to be alive has only 50 ms.
const AGAIN_MAX: Duration = Duration::from_millis(20);

/// Resolves `address` without the cache.
///
/// # Errors
/// The resolver's error.
pub async fn look_up(address: &Address) -> io::Result<Vec<SocketAddr>> {
    match address {
        Address::Ip(address) => Ok(vec![*address]),
        Address::Name { name, port } => {
            let (name, port) = (name.clone(), *port);
            tokio::task::spawn_blocking(move || addresses(&name, port)).await?
        }
    }
}

/// In the resolver's order but with IPv4 first: on a dual-stack machine, servers are sure to listen
/// on IPv4.
fn addresses(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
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
    /// `None` for an IP address.
    name: Option<Arc<Name>>,
    /// The address of the last attempt, and whether it connected.
    tried: Option<(SocketAddr, bool)>,
}

impl Target {
    /// Nothing is looked up yet.
    pub fn new(address: Address) -> Self {
        Self::among(Names::configured(), address)
    }

    fn among(names: &Names, address: Address) -> Self {
        let name = matches!(address, Address::Name { .. }).then(|| names.entry(&address));
        Self { address, name, tried: None }
    }

    /// Starts over if the configured address has changed.
    pub fn move_to(&mut self, address: &Address) {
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
        self.next_within(AGAIN_MAX).await
    }

    /// As [`Self::next`], waiting at most `patience` for a lookup if addresses are known.
    pub(crate) async fn next_within(&mut self, patience: Duration) -> Result<SocketAddr, String> {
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
        name.refresh(patience).await;
        let state = name.state.borrow();
        let Some(next) = choose(&state.found, &state.failing, self.tried) else {
            return Err(format!("{} cannot be resolved: {}", self.address, state.why_unknown()));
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

    /// Records that the last attempt's address does not serve: the next attempt takes another.
    pub fn pass_over(&mut self) {
        if let Some((_, arrived)) = &mut self.tried {
            *arrived = false;
        }
    }

    /// Records that the last attempt connected.
    pub fn arrived(&mut self) {
        if let (Some((address, arrived)), Some(name)) = (&mut self.tried, &self.name) {
            *arrived = true;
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
    let at = tried.and_then(|(address, arrived)| {
        let at = found.iter().position(|found| *found == address)?;
        Some(at + usize::from(!arrived))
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
        match self.name.as_ref().and_then(|name| name.state.borrow().trouble.clone()) {
            Some(trouble) => write!(f, ", cached; the latest DNS lookup failed: {trouble}"),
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
    fn what_was_reached_is_tried_again_and_what_was_not_passed_over() {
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
    fn names_of_the_machine_s_own_table_are_found() {
        let found = run(look_up(&named("localhost"))).unwrap();
        assert!(found[0].ip().is_loopback() && found[0].port() == 7, "{found:?}");
        assert!(found.is_sorted_by_key(SocketAddr::is_ipv6), "{found:?}");
        let mut target = Target::new(named("localhost"));
        assert_eq!(run(target.next()), Ok(found[0]));
        assert_eq!(target.to_string(), format!("localhost:7 ({})", found[0].ip()));
    }

    #[test]
    fn what_cannot_be_looked_up_is_said() {
        // No resolver takes this, so none is asked.
        let mut target = Target::new(named("a\0b"));
        let error = run(target.next()).unwrap_err();
        assert!(error.starts_with("a\0b:7 cannot be resolved: "), "{error}");
    }
}
