//! Resolves host names before every connection attempt, so that a host that has moved is found
//! without a restart.
//!
//! The system's resolver blocks, so it runs on tokio's blocking pool. While a name server is down,
//! the addresses found last are used, so hosts that have not moved stay reachable. The module knows
//! nothing about the connections. Tested with names from the machine's hosts file.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::config::Address;

/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;
/// How long the first answer is waited for.
const FIRST_MAX: Duration = Duration::from_secs(5);
/// The wait for a later answer, when addresses are already known. It is short because an attempt to
/// reach a site that is known to be alive has only 50 ms.
const AGAIN_MAX: Duration = Duration::from_millis(20);

/// Resolves `address`, in the resolver's order but with IPv4 first: on a dual-stack machine,
/// servers are sure to listen on IPv4.
///
/// # Errors
/// The resolver's error.
pub async fn look_up(address: &Address) -> io::Result<Vec<SocketAddr>> {
    match address {
        Address::Ip(address) => Ok(vec![*address]),
        Address::Name { name, port } => begin(name, *port).await?,
    }
}

fn begin(name: &str, port: u16) -> JoinHandle<io::Result<Vec<SocketAddr>>> {
    let name = name.to_owned();
    tokio::task::spawn_blocking(move || addresses(&name, port))
}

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

/// A remote endpoint that is connected to repeatedly.
pub struct Target {
    address: Address,
    /// The addresses from the last successful lookup.
    found: Vec<SocketAddr>,
    /// The address of the last attempt, and whether it connected.
    tried: Option<(SocketAddr, bool)>,
    /// The pending lookup. It survives a time-out, so at most one runs, however long it takes.
    under_way: Option<JoinHandle<io::Result<Vec<SocketAddr>>>>,
    /// Why the last lookup found nothing.
    trouble: Option<String>,
}

impl Target {
    /// Nothing is looked up yet.
    pub fn new(address: Address) -> Self {
        Self { address, found: Vec::new(), tried: None, under_way: None, trouble: None }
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
        if let Address::Ip(address) = &self.address {
            return Ok(*address);
        }
        self.look_up().await;
        let Some(next) = choose(&self.found, self.tried) else {
            let trouble = self.trouble.as_deref().unwrap_or("no DNS response yet");
            return Err(format!("{} cannot be resolved: {trouble}", self.address));
        };
        self.tried = Some((next, false));
        Ok(next)
    }

    /// How many addresses the last lookup found; at least 1.
    pub fn count(&self) -> usize {
        self.found.len().max(1)
    }

    /// Records that the last attempt's address does not serve: the next attempt takes another.
    pub fn pass_over(&mut self) {
        if let Some((_, arrived)) = &mut self.tried {
            *arrived = false;
        }
    }

    /// Records that the last attempt connected.
    pub fn arrived(&mut self) {
        // A pending lookup's answer would be stale by the next attempt.
        self.under_way = None;
        if let Some((_, arrived)) = &mut self.tried {
            *arrived = true;
        }
    }

    async fn look_up(&mut self) {
        let Address::Name { name, port } = &self.address else { return };
        let under_way = self.under_way.get_or_insert_with(|| begin(name, *port));
        let patience = if self.found.is_empty() { FIRST_MAX } else { AGAIN_MAX };
        let Ok(answer) = tokio::time::timeout(patience, under_way).await else { return };
        self.under_way = None;
        match answer.unwrap_or_else(|error| Err(error.into())) {
            Ok(found) => (self.found, self.trouble) = (found, None),
            Err(error) => self.trouble = Some(error.to_string()),
        }
    }
}

/// The last address if it connected, or else the one after it.
fn choose(found: &[SocketAddr], tried: Option<(SocketAddr, bool)>) -> Option<SocketAddr> {
    let at = tried.and_then(|(address, arrived)| {
        let at = found.iter().position(|found| *found == address)?;
        Some(at + usize::from(!arrived))
    });
    found.get(at.unwrap_or(0)).or(found.first()).copied()
}

/// The address, the IP address last tried and any lookup error, for log messages.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)?;
        if let (Address::Name { .. }, Some((tried, _))) = (&self.address, self.tried) {
            write!(f, " ({})", tried.ip())?;
        }
        match &self.trouble {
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
