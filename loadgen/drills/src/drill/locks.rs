//! Locks that allow one fault at a time at each site, on the network and at the channel.
//!
//! A fault waits until its site or resource has recovered from the previous one, so that no fault
//! undoes another.

use super::action::{Action, Resource};
use tokio::sync::{Mutex, MutexGuard};

pub(super) struct FaultLocks {
    /// Indexed by site ID minus 1.
    sites: Vec<Mutex<()>>,
    network: Mutex<()>,
    channel: Mutex<()>,
}

/// A fault's locks, held until it is dropped.
pub(super) struct FaultGuard<'a> {
    _held: Vec<MutexGuard<'a, ()>>,
}

impl FaultLocks {
    pub(super) fn new(sites: usize) -> Self {
        let sites = std::iter::repeat_with(Mutex::default).take(sites).collect();
        Self { sites, network: Mutex::default(), channel: Mutex::default() }
    }

    /// Waits for the locks that a fault needs. `site` is 0 if it hits no particular site.
    pub(super) async fn acquire(&self, action: &Action, site: u8) -> FaultGuard<'_> {
        let mut held = Vec::new();
        // Always lock in this order, to avoid deadlock.
        if action.hits_a_site() {
            held.extend(self.site(site).await);
        }
        match action.resource() {
            Some(Resource::Network) => held.push(self.network.lock().await),
            Some(Resource::Channel) => held.push(self.channel.lock().await),
            Some(Resource::Sites) | None => {}
        }
        FaultGuard { _held: held }
    }

    /// Waits for one site's lock, for a fault that visits the sites in turn.
    pub(super) async fn acquire_site(&self, site: u8) -> FaultGuard<'_> {
        FaultGuard { _held: self.site(site).await.into_iter().collect() }
    }

    async fn site(&self, site: u8) -> Option<MutexGuard<'_, ()>> {
        let mutex = usize::from(site).checked_sub(1).and_then(|at| self.sites.get(at))?;
        Some(mutex.lock().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    /// Whether a fault's locks can be acquired now.
    fn is_free(locks: &FaultLocks, action: &Action, site: u8) -> bool {
        let mut guard = pin!(locks.acquire(action, site));
        guard.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn a_resource_has_one_fault_at_a_time() {
        let locks = FaultLocks::new(3);
        let channel = Action::Channel(vec!["--duplicate=5%".to_owned()]);
        let isolated = locks.acquire(&Action::Isolate, 1).await;
        for (action, site, free) in [
            (&Action::Kill, 1, false),
            (&Action::Kill, 2, true),
            (&Action::OneWay, 2, false),
            (&Action::Wan("delay=5ms".to_owned()), 0, false),
            (&channel, 0, true),
            (&Action::Transfers, 0, true),
        ] {
            assert_eq!(is_free(&locks, action, site), free, "{action:?} at {site}");
        }
        drop(isolated);
        assert!(is_free(&locks, &Action::Kill, 1) && is_free(&locks, &Action::OneWay, 2));
        let flapping = locks.acquire(&Action::Flap, 0).await;
        assert!(!is_free(&locks, &channel, 0));
        drop(flapping);
        assert!(is_free(&locks, &channel, 0));
        let _renewed = locks.acquire_site(2).await;
        assert!(!is_free(&locks, &Action::Restart, 2));
    }
}
