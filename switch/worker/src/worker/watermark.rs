//! Computes the *watermark*: a time such that every earlier record is applied at this site, and no
//! more will come. Reports show it as `as_of`.
//!
//! A record gets its time from its leader's clock before it commits, so no site can know this
//! alone. Each site regularly *promises* a time: whatever it has stamped earlier is in its log up
//! to a stated index. A promise counts once this site has applied that much. The earliest promise
//! of all voters is then safe whoever leads next, however the clocks differ.
//!
//! A voter that is silent or far behind must not stop reports. So the watermark may also advance to
//! the time that a majority has promised, less [`SKEW_MAX_MS`], but never past the leader's
//! promise. Any later leader needs a vote from that majority, so it is elected after one of those
//! promises, and the margin allows for its clock being behind. A site also avoids leading while its
//! clock is earlier than another site's watermark.
//!
//! Nothing is logged and no record's time is changed, so a wrong clock leaves no lasting harm.

mod promise;

pub(super) use promise::is_promise;

use super::shard::Shard;
use crate::engine::Now;
use crate::engine::record::Records;
use crate::queues::cluster_view::{ClusterView, Urgency};
use crate::replica::sites;
use promise::{LogEnd, Promise};

/// How far the clock of a voter may be behind while its promises are missing.
pub(super) const SKEW_MAX_MS: u64 = 5_000;
const UPDATE_EVERY_US: u64 = 20_000;
const SEND_EVERY_US: u64 = 200_000;
/// How long another site's watermark can keep this site from leading. The time is limited because
/// that site's clock may have been wrong.
const REPORTED_TTL_US: u64 = 10_000_000;

pub(super) struct Watermark {
    /// The watermark in Unix milliseconds, or 0 if it is not known yet. It never decreases.
    ms: u64,
    /// Indexed by site ID - 1, including this site.
    sites: Vec<Site>,
    /// A buffer for this site's latest promise.
    own: Promise,
    update_due_us: u64,
    send_due_us: u64,
}

#[derive(Clone, Default)]
struct Site {
    /// The time of the site's last promise that counts.
    promised_ms: u64,
    /// A promise whose blocks are not all applied here yet. Newer promises do not replace it: under
    /// load, each would be replaced before its blocks were applied.
    pending: Promise,
    is_pending: bool,
    /// The site's own watermark, and the monotonic time until which it is respected.
    reported: (u64, u64),
}

/// Whether a promise counts for one shard. The least status of all shards applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Void,
    Pending,
    Effective,
}

impl Watermark {
    pub(super) fn new(sites: u8) -> Self {
        let (sites, own) = (vec![Site::default(); sites.into()], Promise::default());
        Self { ms: 0, sites, own, update_due_us: 0, send_due_us: 0 }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.sites.resize_with(sites.into(), Site::default);
    }

    pub(super) fn ms(&self) -> u64 {
        self.ms
    }

    /// Handles another site's promise. Returns `None` if it is malformed.
    pub(super) fn receive(&mut self, from: u8, packet: &[u8], now: Now) -> Option<()> {
        let promise = Promise::decode(packet)?;
        let site = self.sites.get_mut(usize::from(from).checked_sub(1)?)?;
        site.reported = (promise.watermark_ms, now.mono_us + REPORTED_TTL_US);
        // A pending promise waits until this site reaches its term. If the sender has crashed and
        // forgotten that term, that may never happen, so a lower term replaces the promise.
        let is_obsolete =
            site.pending.ends.iter().zip(&promise.ends).any(|(old, new)| new.term < old.term);
        if !site.is_pending || is_obsolete {
            (site.pending, site.is_pending) = (promise, true);
        }
        Some(())
    }

    /// Renews this site's promise and advances the watermark. Call this at the end of a turn.
    pub(super) fn run(&mut self, shards: &mut [Shard], cluster: &ClusterView, now: Now) {
        if now.mono_us < self.update_due_us {
            return;
        }
        self.update_due_us = now.mono_us + UPDATE_EVERY_US;
        self.promise(shards, cluster, now);
        (1..).zip(&mut self.sites).for_each(|(site_id, site)| site.review(site_id, shards));
        let now_ms = now.wall_us / 1000;
        let safe_ms = shards.iter().map(|shard| self.of_shard(shard)).min().unwrap_or(0);
        self.ms = self.ms.max(safe_ms.min(now_ms));
        let is_behind =
            self.sites.iter().any(|it| now_ms < it.reported.0 && now.mono_us < it.reported.1);
        shards.iter_mut().for_each(|shard| shard.is_clock_behind = is_behind);
    }

    fn promise(&mut self, shards: &[Shard], cluster: &ClusterView, now: Now) {
        let open = shards.iter().map(|shard| &shard.out.block).filter(|block| !block.is_empty());
        let stamps = open.map(|block| Records::new(block).map_or(0, |records| records.stamp()));
        let own = &mut self.own;
        (own.time_ms, own.watermark_ms) = (stamps.fold(now.wall_us, u64::min) / 1000, self.ms);
        own.ends.clear();
        own.ends.extend(shards.iter().map(|Shard { replica, .. }| LogEnd {
            term: replica.term(),
            index: replica.leads().then(|| replica.last()),
        }));
        if now.mono_us >= self.send_due_us {
            self.send_due_us = now.mono_us + SEND_EVERY_US;
            let routes = cluster.others().filter_map(|site| cluster.route(site));
            for route in routes.filter(|route| route.is_up()) {
                // A lost promise is replaced by the next.
                route.offer(Urgency::Urgent, own.encode());
            }
        }
        let site = &mut self.sites[usize::from(cluster.site()) - 1];
        if !std::mem::replace(&mut site.is_pending, true) {
            std::mem::swap(&mut site.pending, own);
        }
    }

    fn of_shard(&self, Shard { replica, .. }: &Shard) -> u64 {
        if replica.known_commit().is_none() {
            return 0;
        }
        let promised = |site: u64| self.sites.get(site as usize - 1).map_or(0, |it| it.promised_ms);
        let of_majority = |set: u64| {
            let times = || sites(set).map(promised);
            let is_agreed = |ms: &u64| times().filter(|it| it >= ms).count() > times().count() / 2;
            times().filter(is_agreed).max().unwrap_or(u64::MAX)
        };
        let members = replica.members();
        let all_ms = sites(members.voters | members.outgoing).map(promised).min().unwrap_or(0);
        let majority_ms = of_majority(members.voters).min(of_majority(members.outgoing));
        promised(replica.leader()).min(all_ms.max(majority_ms.saturating_sub(SKEW_MAX_MS)))
    }
}

impl Site {
    fn review(&mut self, site_id: u64, shards: &[Shard]) {
        let Promise { time_ms, ends, .. } = &self.pending;
        let all = shards.iter().zip(ends).map(|(shard, end)| status(site_id, shard, end));
        let status = all.min().filter(|_| self.is_pending && ends.len() == shards.len());
        if status == Some(Status::Effective) {
            self.promised_ms = *time_ms;
        }
        self.is_pending = status == Some(Status::Pending);
    }
}

fn status(site: u64, Shard { replica, engine, .. }: &Shard, end: &LogEnd) -> Status {
    if replica.known_commit().is_none() || replica.term() < end.term {
        return Status::Pending;
    }
    // A block of the current term is applied, and with it all that earlier terms have committed.
    if replica.term() > end.term || replica.leader() != site {
        return Status::Effective;
    }
    match end.index {
        Some(index) if engine.applied() >= index => Status::Effective,
        Some(_) => Status::Pending,
        // The site may have stepped down or restarted, and its last blocks may still commit.
        None => Status::Void,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_promise_is_replaced_only_if_its_term_was_forgotten() {
        let mut watermark = Watermark::new(3);
        for (time_ms, term, pending_ms) in [(1, 5, 1), (2, 5, 1), (3, 6, 1), (4, 4, 4)] {
            let ends = vec![LogEnd { term, index: None }];
            let packet = Promise { time_ms, watermark_ms: 0, ends }.encode();
            watermark.receive(2, &packet, Now { mono_us: 0, wall_us: 0 }).unwrap();
            assert_eq!(watermark.sites[1].pending.time_ms, pending_ms);
        }
    }
}
