//! Whether the site takes new payments, or answers queries at least.
//!
//! Brief refusals, from overload or a merchant's limits, do not affect the site's readiness. Tested
//! by the system tests.

use std::sync::atomic::Ordering;

use tracing::{info, warn};

use super::NodeControl;
use crate::admin::cluster::Work;
use crate::clock;
use crate::worker::Report;

/// A worker that has not reported for this long counts as stalled, microseconds. It reports five
/// times a second, however busy it is.
const TURN_MAX_US: u64 = 1_000_000;

/// A reason why an otherwise healthy site is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotReadyReason {
    /// Merchants' keys cannot be unwrapped.
    Keys,
    /// Requests are refused because a clock is off.
    Clocks,
}

impl NodeControl {
    /// Sets or clears a reason why the site is not ready, and logs the change.
    pub fn set_not_ready(&self, by: NotReadyReason, reason: Option<String>) {
        let Ok(mut not_ready) = self.not_ready.lock() else { return };
        match (reason, not_ready.contains_key(&by)) {
            (Some(reason), known) => {
                if !known {
                    warn!("not ready: {reason}");
                }
                not_ready.insert(by, reason);
            }
            (None, true) => {
                info!("readiness problem resolved: {}", not_ready[&by]);
                not_ready.remove(&by);
            }
            (None, false) => {}
        }
    }

    /// Whether this keeps the site from being ready.
    pub fn is_hindered(&self, by: NotReadyReason) -> bool {
        self.not_ready.lock().is_ok_and(|not_ready| not_ready.contains_key(&by))
    }

    /// Why the site does not do this work.
    pub(super) fn unready(&self, work: Work) -> Option<String> {
        let report = self.shared.report.lock().ok()?;
        match work {
            Work::Liveness => (!has_turns(&report)).then(|| "the worker is stalled".to_owned()),
            Work::Queries => self.refuses_all(&report),
            Work::Payments => self.refuses_all(&report).or_else(|| self.refuses_payments(&report)),
        }
    }

    /// Whether the worker has reported recently, and so is not stalled.
    pub fn worker_has_turns(&self) -> bool {
        self.shared.report.lock().is_ok_and(|report| has_turns(&report))
    }

    fn refuses_all(&self, report: &Report) -> Option<String> {
        let reason = if self.draining.load(Ordering::Acquire) {
            "the site is shutting down"
        } else if let Some(missing) = self.certificates.without_gateways() {
            return Some(missing);
        } else if self.is_stranger(report) {
            "this site is not a cluster member; a new site needs `payswitch admin member add`"
        } else if report.site(self.site).is_some_and(|own| own.disk_hung) {
            // It could still forward requests, but would check them against outdated credentials.
            return Some(format!("writes to the disk of {} hang", self.log_dir.display()));
        } else if !self.all_led() {
            "some shards have no leader; an election needs a majority of the sites"
        } else if report.shards.iter().any(|shard| shard.incomplete && shard.leader == self.site) {
            "the payment history is incomplete, and no other site has taken over"
        } else if let Some(site) = self.leader_away() {
            return Some(format!("site {site}, which leads a shard, is unreachable"));
        } else if let Some(reason) = self.not_ready.lock().ok()?.values().next() {
            return Some(reason.clone());
        } else if !self.listening.load(Ordering::Acquire) {
            "the site is still opening its gateway port and connecting to its channels"
        } else if !self.bootstrapped.load(Ordering::Acquire) {
            let why = self.unrecorded.lock().map(|why| why.clone()).unwrap_or_default();
            let colon = if why.is_empty() { "" } else { ": " };
            return Some(format!("the configured merchants are being recorded{colon}{why}"));
        } else if !has_turns(report) {
            "the worker thread has been stalled for over a second"
        } else {
            return None;
        };
        Some(reason.into())
    }

    /// Only shards led here count: requests for the others are forwarded to their leaders.
    fn refuses_payments(&self, report: &Report) -> Option<String> {
        if report.window.is_held() {
            return Some("paused after a restore, until `payswitch admin restore resume`".into());
        }
        let mut led = report.shards.iter().filter(|shard| self.leads(shard.shard)).peekable();
        led.peek()?;
        if self.shared.storage_full.load(Ordering::Relaxed) {
            return Some("the disk is full".into());
        }
        let routed = self.routes().channels;
        // No other site would do better, and nobody should be paged.
        let is_planned = !routed.is_empty()
            && routed.iter().all(|it| report.is_in_maintenance(*it) || self.has_no_accounts(*it));
        led.find_map(|shard| {
            let number = shard.shard;
            if shard.engine.held >= self.orders_max {
                return Some(format!("shard {number} has reached engine.orders_max_per_shard"));
            }
            let channels = shard.engine.channels.iter();
            let mut channels = channels.filter(|channel| routed.contains(&channel.id));
            let takes = channels.any(|channel| channel.up && channel.mismatch.is_none());
            (!takes && !is_planned).then(|| format!("shard {number} has no reachable channel"))
        })
    }

    /// Whether a channel has no keys, except pending ones. If a merchant needs some, the alarm
    /// `AccountMissing` says so.
    pub(super) fn has_no_accounts(&self, number: u16) -> bool {
        let Some(channel) = self.shared.metrics.channel(number) else { return false };
        channel.service.keys().is_some_and(|keys| {
            !keys.awaits_store
                && keys.accounts.values().all(|it| !(it.in_file || it.can_sign || it.works))
                && channel.service.accounts_out().is_empty()
        })
    }

    /// Another site that leads a shard, without a link to it.
    fn leader_away(&self) -> Option<u8> {
        let cluster_view = self.cluster_view();
        let leaders = (0..self.shards).map(|shard| cluster_view.leader(shard));
        leaders
            .filter(|leader| u16::from(*leader) != self.site)
            .find(|leader| cluster_view.route(*leader).is_some_and(|route| !route.is_up()))
    }

    /// Whether this site is a member of no shard: not yet, or not any more.
    pub(super) fn is_stranger(&self, report: &Report) -> bool {
        let site = u64::from(self.site);
        !report.shards.is_empty() && report.shards.iter().all(|shard| !shard.members.contains(site))
    }
}

fn has_turns(report: &Report) -> bool {
    clock::mono_us().saturating_sub(report.at_us) <= TURN_MAX_US
}
