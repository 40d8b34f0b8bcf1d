//! Decides whether the site is ready for new payments, or at least for queries.
//!
//! Brief rejections, from overload or a merchant's limits, do not affect readiness.

use std::sync::atomic::Ordering;

use tracing::{info, warn};

use super::NodeControl;
use crate::admin::cluster::ReadyFor;
use crate::clock;
use crate::worker::Report;

/// A worker that has not reported for this long counts as stalled. It reports five times a second,
/// however busy it is.
const STALLED_AFTER_US: u64 = 1_000_000;

/// A reason why an otherwise healthy site is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotReadyReason {
    /// Merchants' keys cannot be unwrapped.
    Keys,
    /// Requests are rejected because a clock is wrong.
    Clocks,
}

impl NodeControl {
    /// Sets or clears a reason why the site is not ready, and logs the change.
    pub fn set_not_ready(&self, cause: NotReadyReason, reason: Option<String>) {
        let Ok(mut not_ready) = self.not_ready.lock() else { return };
        match (reason, not_ready.contains_key(&cause)) {
            (Some(reason), known) => {
                if !known {
                    warn!("not ready: {reason}");
                }
                not_ready.insert(cause, reason);
            }
            (None, true) => {
                info!("readiness problem resolved: {}", not_ready[&cause]);
                not_ready.remove(&cause);
            }
            (None, false) => {}
        }
    }

    /// Whether this cause currently keeps the site from being ready.
    pub fn is_blocked_by(&self, cause: NotReadyReason) -> bool {
        self.not_ready.lock().is_ok_and(|not_ready| not_ready.contains_key(&cause))
    }

    /// Returns why the site is not ready for `work`, or `None` if it is ready.
    pub(super) fn why_not_ready(&self, work: ReadyFor) -> Option<String> {
        let report = self.shared.report.lock().ok()?;
        match work {
            ReadyFor::Liveness => (!is_recent(&report)).then(|| "the worker is stalled".to_owned()),
            ReadyFor::Queries => self.site_problem(&report),
            ReadyFor::Payments => {
                self.site_problem(&report).or_else(|| self.payment_problem(&report))
            }
        }
    }

    /// Whether the worker has reported recently, and so is not stalled.
    pub fn is_worker_alive(&self) -> bool {
        self.shared.report.lock().is_ok_and(|report| is_recent(&report))
    }

    fn site_problem(&self, report: &Report) -> Option<String> {
        let reason = if self.draining.load(Ordering::Acquire) {
            "the site is shutting down"
        } else if let Some(missing) = self.certificates.gateway_problem() {
            return Some(missing);
        } else if self.is_non_member(report) {
            "this site is not a cluster member; a new site needs `payswitch admin member add`"
        } else if report.site(self.site).is_some_and(|own| own.disk_hung) {
            // It could still forward requests, but would check them against outdated credentials.
            return Some(format!("writes to the disk of {} hang", self.log_dir.display()));
        } else if !self.all_have_leaders() {
            "some shards have no leader; an election needs a majority of the sites"
        } else if report.shards.iter().any(|shard| shard.incomplete && shard.leader == self.site) {
            "the payment history is incomplete, and no other site has taken over"
        } else if let Some(site) = self.unreachable_leader() {
            return Some(format!("site {site}, which leads a shard, is unreachable"));
        } else if let Some(reason) = self.not_ready.lock().ok()?.values().next() {
            return Some(reason.clone());
        } else if !self.listening.load(Ordering::Acquire) {
            "the site is still opening its gateway port and connecting to its channels"
        } else if !self.bootstrapped.load(Ordering::Acquire) {
            let why = self.bootstrap_error.lock().map(|why| why.clone()).unwrap_or_default();
            let colon = if why.is_empty() { "" } else { ": " };
            return Some(format!("the configured merchants are being recorded{colon}{why}"));
        } else if !is_recent(report) {
            "the worker thread has been stalled for over a second"
        } else {
            return None;
        };
        Some(reason.into())
    }

    /// Only shards led here count: requests for the others are forwarded to their leaders.
    fn payment_problem(&self, report: &Report) -> Option<String> {
        if report.window.is_held() {
            return Some("paused after a restore, until `payswitch admin restore resume`".into());
        }
        let mut led = report.shards.iter().filter(|shard| self.leads(shard.shard)).peekable();
        led.peek()?;
        if self.shared.storage_full.load(Ordering::Relaxed) {
            return Some("the disk is full".into());
        }
        let routed = self.routes().channels;
        // During planned downtime no other site would do better, and nobody should be paged.
        let is_planned = !routed.is_empty()
            && routed.iter().all(|it| report.is_in_maintenance(*it) || self.has_no_accounts(*it));
        led.find_map(|shard| {
            let id = shard.shard;
            if shard.engine.held >= self.orders_max {
                return Some(format!("shard {id} has reached engine.orders_max_per_shard"));
            }
            let channels = shard.engine.channels.iter();
            let mut channels = channels.filter(|channel| routed.contains(&channel.id));
            let has_channel = channels.any(|channel| channel.up && channel.mismatch.is_none());
            (!has_channel && !is_planned).then(|| format!("shard {id} has no reachable channel"))
        })
    }

    /// Whether a channel has no keys, except pending ones. If a merchant needs some, the alarm
    /// `AccountMissing` says so.
    pub(super) fn has_no_accounts(&self, id: u16) -> bool {
        let Some(channel) = self.shared.metrics.channel(id) else { return false };
        channel.provider.keys().is_some_and(|keys| {
            !keys.awaits_store
                && keys.accounts.values().all(|it| !(it.in_file || it.can_sign || it.works))
                && channel.provider.accounts_out().is_empty()
        })
    }

    /// Returns a site that leads a shard and has no peer connection to this one.
    fn unreachable_leader(&self) -> Option<u8> {
        let cluster_view = self.cluster_view();
        let leaders = (0..self.shards).map(|shard| cluster_view.leader(shard));
        leaders
            .filter(|leader| u16::from(*leader) != self.site)
            .find(|leader| cluster_view.route(*leader).is_some_and(|route| !route.is_up()))
    }

    /// Whether this site is a member of no shard: not yet, or not any more.
    pub(super) fn is_non_member(&self, report: &Report) -> bool {
        let site = u64::from(self.site);
        !report.shards.is_empty() && report.shards.iter().all(|shard| !shard.members.contains(site))
    }
}

fn is_recent(report: &Report) -> bool {
    clock::mono_us().saturating_sub(report.at_us) <= STALLED_AFTER_US
}
