//! Compares the host's clock with this site's time (the *carried clock*, which follows a jump of
//! the host's clock only gradually) and with other sites' clocks, and logs offsets.
//!
//! A clock offset alone does not stop the site from serving: an operator may just have corrected
//! the clock. The site reports that it is not ready only if it has rejected a request that another
//! known clock would have accepted, and no request has succeeded since.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use protocol::code::Code;
use tracing::{info, warn};

use crate::clock;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The smallest offset that is reported. It allows for delays between sites.
const SKEW_MS: u64 = 5_000;
/// How long a rejection keeps the site unready, since a successful request may never come.
const REJECTION_US: u64 = 60_000_000;

/// A request that was rejected solely because of a clock.
#[derive(Clone, Copy)]
struct Rejection {
    at_us: u64,
    /// How many requests had succeeded by then.
    ok_count: u64,
}

/// A request was too old or too new by the host's clock, and not by another one.
#[derive(Clone, Copy)]
struct Stale {
    rejection: Rejection,
    /// The other clock: that of a site, or this site's own time.
    site: Option<u8>,
    /// How far the signer's clock is ahead of the monotonic clock, milliseconds.
    signer_ahead_ms: i64,
}

/// A payment had expired by this site's time, and not by the host's clock.
#[derive(Clone, Copy)]
struct Expired {
    rejection: Rejection,
    /// The time that it had left by the host's clock, milliseconds.
    left_ms: u64,
}

/// The network thread's record of clock offsets and of the rejections that they caused.
pub struct Clocks {
    /// Largest distance of a request's timestamp from the host's clock, milliseconds.
    window_ms: u64,
    /// How far the carried clock is ahead of the host's, milliseconds.
    carried_ahead_ms: Cell<u64>,
    stale: Cell<Option<Stale>>,
    expired: Cell<Option<Expired>>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
}

impl Clocks {
    /// `window_ms` is the largest accepted distance of a timestamp from the host's clock.
    pub fn new(window_ms: u64, cluster_view: Arc<ClusterView>, metrics: Arc<Metrics>) -> Self {
        let (carried_ahead_ms, stale, expired) = Default::default();
        Self { window_ms, carried_ahead_ms, stale, expired, cluster_view, metrics }
    }

    /// The other clocks, each with its lead over the host's in milliseconds: first the carried
    /// clock, then those of the other sites, with their IDs.
    fn other_clocks(&self) -> impl Iterator<Item = (Option<u8>, i64)> + '_ {
        let own_ms = -clock::host_ahead_us() / 1_000;
        let cluster_view = &self.cluster_view;
        let of_site =
            move |site| Some((Some(site), own_ms + cluster_view.route(site)?.clock_ahead_ms()?));
        std::iter::once((None, own_ms)).chain(cluster_view.others().filter_map(of_site))
    }

    /// Records a rejection for a stale timestamp, if another known clock would have accepted it.
    #[cold]
    pub fn record_stale(&self, timestamp_ms: u64, host_ms: u64) {
        let window_ms = self.window_ms;
        let fits = |(_, ahead_ms): &(_, i64)| {
            let there_ms = host_ms.saturating_add_signed(*ahead_ms);
            ahead_ms.unsigned_abs() > window_ms && timestamp_ms.abs_diff(there_ms) <= window_ms
        };
        if let Some((site, _)) = self.other_clocks().find(fits) {
            let rejection = self.rejection_now();
            let signer_ahead_ms = timestamp_ms.wrapping_sub(rejection.at_us / 1_000) as i64;
            self.stale.set(Some(Stale { rejection, site, signer_ahead_ms }));
        }
    }

    /// Records a payment that the engine will find expired only because the carried clock is ahead.
    #[inline]
    pub fn record_expiry(&self, expires_ms: u64, host_ms: u64) {
        let ahead_ms = self.carried_ahead_ms.get();
        if ahead_ms > 0 && expires_ms > host_ms && expires_ms <= host_ms + ahead_ms {
            let (rejection, left_ms) = (self.rejection_now(), expires_ms - host_ms);
            self.expired.set(Some(Expired { rejection, left_ms }));
        }
    }

    fn rejection_now(&self) -> Rejection {
        let ok_count = self.metrics.rejections.of(Code::Ok).value();
        Rejection { at_us: clock::mono_us(), ok_count }
    }

    /// Whether the rejection is recent and no request has succeeded since.
    fn is_current(&self, rejection: Rejection) -> bool {
        let now = self.rejection_now();
        rejection.ok_count == now.ok_count && now.at_us < rejection.at_us + REJECTION_US
    }

    /// The reason why the site serves no requests, if its clocks are the cause and are still off.
    fn not_ready_reason(&self) -> Option<String> {
        let host = clock::host();
        let stale = self.stale.get().filter(|stale| self.is_current(stale.rejection));
        if let Some(Stale { site, signer_ahead_ms, .. }) = stale {
            let signed_ms = (host.mono_us / 1_000).wrapping_add_signed(signer_ahead_ms);
            let ahead_ms = (host.wall_us / 1_000).wrapping_sub(signed_ms) as i64;
            if ahead_ms.unsigned_abs() > self.window_ms {
                let other =
                    site.map_or("its earlier setting".to_owned(), |site| format!("site {site}'s"));
                let distance = distance(ahead_ms);
                return Some(format!(
                    "signed requests are rejected as stale: the host's clock is {distance} \
                     {other}. Correct the clock"
                ));
            }
        }
        let ahead_ms = self.carried_ahead_ms.get();
        let expired = self.expired.get().filter(|expired| self.is_current(expired.rejection));
        expired.filter(|expired| expired.left_ms <= ahead_ms).map(|_| {
            format!(
                "payments are rejected as expired: this site's time is {} s ahead of the host's \
                 clock, which was set back. The gap closes by only 1 s every 10 s. Restart the \
                 site",
                ahead_ms / 1_000
            )
        })
    }

    /// Checks the clocks for as long as the site runs. Passes `set_not_ready` the reason, if any,
    /// why they keep the site from being ready.
    pub async fn watch(&self, set_not_ready: impl Fn(Option<String>)) {
        let mut logged = [false; crate::config::SITES_MAX + 1];
        loop {
            for (site, ahead_ms) in self.other_clocks() {
                if site.is_none() {
                    self.carried_ahead_ms.set(ahead_ms.max(0) as u64);
                }
                let logged = &mut logged[usize::from(site.unwrap_or(0))];
                let is_off = ahead_ms.unsigned_abs() >= SKEW_MS;
                if is_off != std::mem::replace(logged, is_off) {
                    log_offset(site, ahead_ms, is_off);
                }
            }
            set_not_ready(self.not_ready_reason());
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn log_offset(site: Option<u8>, ahead_ms: i64, is_off: bool) {
    match (site, is_off) {
        (None, true) => warn!(
            "clock: the host's clock jumped, and is {} this site's time. Request timestamps are \
             checked against it at once; expiry, limits and records adjust by 1 s every 10 s. If the \
             host's clock is right, restart the site",
            distance(-ahead_ms)
        ),
        (None, false) => info!("clock: this site's time matches the host's clock again"),
        (Some(site), true) => warn!(
            "clock: the clock of site {site} is {} that of this site's host: one of them is wrong",
            distance(ahead_ms)
        ),
        (Some(site), false) => info!("clock: the clock of site {site} is in sync again"),
    }
}

fn distance(ahead_ms: i64) -> String {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{} s {side}", ahead_ms.unsigned_abs() / 1_000)
}
