//! A DNS cache, shared by all connections and threads.
//!
//! A name has at most one lookup at a time. Its result is kept even if nobody waits for it.

use crate::config::Address;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

/// How long a result is used without a new lookup, so that a growing pool does not flood DNS.
const TTL: Duration = Duration::from_secs(1);
/// How long a caller waits while no address is known. glibc tries its second name server after 5 s.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(6);
/// How long the addresses of a merchant's host outlive their last successful lookup.
const MERCHANT_TTL: Duration = Duration::from_secs(600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// A blocking lookup.
type Resolver = Arc<dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// A cache of host names.
pub struct DnsCache {
    resolver: Resolver,
    /// Merchants choose these names, so entries expire, and failures are not logged.
    of_merchants: bool,
    entries: Mutex<Entries>,
}

struct Entries {
    by_address: HashMap<Address, Arc<DnsEntry>>,
    swept_at: Instant,
}

impl DnsCache {
    /// The process's cache for hosts that the operator has configured. It forgets nothing.
    pub fn configured() -> &'static Self {
        static NAMES: LazyLock<DnsCache> =
            LazyLock::new(|| DnsCache::new(Arc::new(super::resolve)));
        &NAMES
    }

    /// A new cache for hosts that merchants choose.
    pub fn of_merchants() -> Self {
        Self { of_merchants: true, ..Self::new(Arc::new(super::resolve)) }
    }

    fn new(resolver: Resolver) -> Self {
        let entries = Mutex::new(Entries { by_address: HashMap::new(), swept_at: Instant::now() });
        Self { resolver, of_merchants: false, entries }
    }

    /// The addresses for a new connection: current ones if DNS is prompt, otherwise the last ones.
    ///
    /// # Errors
    /// No address is known. The text is the resolver's error.
    pub async fn addresses(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        if let Address::Ip(address) = address {
            return Ok(vec![*address]);
        }
        let name = self.entry(address);
        name.refresh(super::TCP_DNS_WAIT).await;
        let state = name.state.borrow();
        match state.found.is_empty() {
            true => Err(io::Error::other(state.error_text().to_owned())),
            false => Ok(state.found.clone()),
        }
    }

    pub(super) fn entry(&self, address: &Address) -> Arc<DnsEntry> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if self.of_merchants && now >= entries.swept_at + SWEEP_INTERVAL {
            entries.sweep(now);
        }
        let new = || {
            let (address, resolver) = (address.clone(), Arc::clone(&self.resolver));
            let state = watch::Sender::new(State::new(now));
            Arc::new(DnsEntry { address, resolver, is_logged: !self.of_merchants, state })
        };
        Arc::clone(entries.by_address.entry(address.clone()).or_insert_with(new))
    }
}

impl Entries {
    fn sweep(&mut self, now: Instant) {
        self.swept_at = now;
        self.by_address.retain(|_, name| now < name.state.borrow().found_at + MERCHANT_TTL);
    }
}

/// The cache entry of one host name and port.
pub(super) struct DnsEntry {
    address: Address,
    resolver: Resolver,
    is_logged: bool,
    /// Its receivers wait for the end of a lookup.
    pub(super) state: watch::Sender<State>,
}

pub(super) struct State {
    /// The result of the last successful lookup.
    pub(super) found: Vec<SocketAddr>,
    found_at: Instant,
    /// The addresses in `found` whose last connection failed.
    pub(super) failing: Vec<SocketAddr>,
    /// Why the last lookup found nothing.
    pub(super) error: Option<String>,
    /// The pending lookup and its start.
    pending: Option<(JoinHandle<()>, Instant)>,
    /// The end of the last lookup, and its duration.
    last: Option<(Instant, Duration)>,
}

impl State {
    fn new(now: Instant) -> Self {
        let (found, failing) = (Vec::new(), Vec::new());
        Self { found, found_at: now, failing, error: None, pending: None, last: None }
    }

    pub(super) fn error_text(&self) -> &str {
        self.error.as_deref().unwrap_or("no DNS response yet")
    }

    /// The deadline for the pending lookup. Cached addresses are used at once if DNS was slow or
    /// failing last time, and a hanging lookup delays only the connections at its start.
    fn wait_until(&self, wait: Duration, now: Instant) -> Option<Instant> {
        let (_, started) = self.pending.as_ref()?;
        if self.found.is_empty() {
            return Some(now + FIRST_LOOKUP_WAIT);
        }
        let is_prompt = self.error.is_none() && self.last.is_some_and(|it| it.1 < wait);
        Some(*started + wait).filter(|until| is_prompt && now < *until)
    }
}

impl DnsEntry {
    /// Starts a lookup if one is due. If addresses are known, waits at most `wait` for it.
    pub(super) async fn refresh(self: &Arc<Self>, wait: Duration) {
        let (mut ended, now) = (self.state.subscribe(), Instant::now());
        self.update(|state| self.start_if_due(state, now));
        let until = self.state.borrow().wait_until(wait, now);
        if let Some(until) = until {
            let _ = timeout_at(until, ended.changed()).await;
        }
    }

    /// Changes the state without waking those who wait.
    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            false
        });
    }

    fn start_if_due(self: &Arc<Self>, state: &mut State, now: Instant) {
        // A runtime that shuts down cancels a lookup that has not begun.
        state.pending.take_if(|(task, _)| task.is_finished());
        if state.pending.is_none() && state.last.is_none_or(|(ended, _)| now >= ended + TTL) {
            let name = Arc::clone(self);
            state.pending = Some((tokio::task::spawn_blocking(move || name.look_up(now)), now));
        }
    }

    fn look_up(&self, started: Instant) {
        let Address::Name { name, port } = &self.address else { return };
        let (result, now) = ((self.resolver)(name, *port), Instant::now());
        self.state.send_modify(|state| {
            // Without known addresses, the connection's own error names the lookup.
            if self.is_logged && !state.found.is_empty() {
                match (&result, &state.error) {
                    (Err(why), None) => {
                        warn!("DNS lookup of {name} failed; using its last addresses: {why}");
                    }
                    (Ok(_), Some(_)) => info!("DNS lookup of {name} works again"),
                    _ => {}
                }
            }
            (state.pending, state.last) = (None, Some((now, now - started)));
            match result {
                Ok(found) => {
                    state.failing.retain(|address| found.contains(address));
                    (state.found, state.found_at, state.error) = (found, now, None);
                }
                Err(error) => state.error = Some(error.to_string()),
            }
        });
    }
}

#[cfg(test)]
pub(crate) mod tests;
