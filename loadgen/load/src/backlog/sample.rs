//! Parses the metrics that show a site's backlogs, and derives lags from them.

use loadgen_common::admin::{total, values};
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

/// One reading of a site's metrics. A field is `None` if the site does not report it.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    pub(super) requests: u64,
    pub(super) memory: Option<u64>,
    /// Spare and removed sites, which follow no log.
    pub(super) non_members: Vec<u8>,
    pub(super) books_s: Option<f64>,
    pub(super) checkpoints_s: Option<f64>,
    pub(super) unsealed_epochs: Option<f64>,
    /// How long ago the oldest block that the site lacks was first seen committed. Derived.
    pub(super) follower_s: Option<f64>,
    /// How long merges have been due without a break. Derived.
    pub(super) merges_s: Option<f64>,
    /// The age of the oldest undelivered event.
    pub(super) events_s: Option<f64>,
    /// Uncompressed log beyond `keep_mib`. Derived.
    pub(super) excess_log_mib: Option<f64>,
    log_mib: Option<u64>,
    merge_keys: Option<u64>,
    /// The commit index of each shard.
    committed: Vec<u64>,
    applied: Vec<u64>,
}

impl Sample {
    /// Parses a metrics page. Returns `None` if it does not come from a site.
    pub(super) fn parse(page: &str) -> Option<Self> {
        let gauge = |name| values::<f64>(page, name).next().filter(|value| value.is_finite());
        Some(Self {
            requests: total(page, "payswitch_requests_total")?,
            memory: total(page, "payswitch_resident_memory_bytes").filter(|bytes| *bytes > 0),
            non_members: page.lines().filter_map(non_member).collect(),
            books_s: gauge("payswitch_books_lag_seconds"),
            checkpoints_s: gauge("payswitch_checkpoint_busy_seconds"),
            unsealed_epochs: gauge("payswitch_history_unsealed_epochs"),
            events_s: values::<f64>(page, "payswitch_outbox_age_seconds").reduce(f64::max),
            log_mib: total(page, "payswitch_log_bytes").map(|bytes| bytes >> 20),
            merge_keys: total(page, "payswitch_history_merge_backlog_keys"),
            committed: values(page, "payswitch_shard_commit_index").collect(),
            applied: values(page, "payswitch_shard_applied_index").collect(),
            ..Self::default()
        })
    }
}

fn non_member(line: &str) -> Option<u8> {
    let labels = line.strip_prefix("payswitch_peer_member{")?.strip_suffix("\"} 0")?;
    labels.split_once("peer=\"")?.1.parse().ok()
}

/// One sample of each site; `None` where its metrics could not be read.
#[derive(Clone, Debug)]
pub struct Round {
    pub(super) at: Instant,
    pub(super) sites: BTreeMap<u8, Option<Sample>>,
}

impl Round {
    pub(super) fn sample(&self, site: u8) -> Option<&Sample> {
        self.sites.get(&site)?.as_ref()
    }

    pub(super) fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.sites.values().flatten()
    }
}

/// Fills in the lags that follow from comparing sites and rounds. A follower's own metrics cannot
/// show its lag, because it does not know what it has not received.
pub(super) fn derive_lags(rounds: &mut [Round], keep_mib: Option<u32>) {
    // For each round so far, the highest commit index of each shard at any site.
    let mut commits: Vec<(Instant, Vec<u64>)> = Vec::new();
    let mut merges_idle_at = HashMap::new();
    for round in rounds {
        let now = round.at;
        let mut highest = commits.last().map(|(_, indexes)| indexes.clone()).unwrap_or_default();
        for sample in round.samples() {
            highest.resize(highest.len().max(sample.committed.len()), 0);
            highest.iter_mut().zip(&sample.committed).for_each(|(it, own)| *it = (*it).max(*own));
        }
        let shards = highest.len();
        commits.push((now, highest));
        for (site, sample) in &mut round.sites {
            let Some(sample) = sample else { continue };
            let reached = commits.partition_point(|(_, indexes)| {
                indexes.iter().zip(&sample.applied).all(|(commit, applied)| commit <= applied)
            });
            let lag = commits.get(reached).map_or(0.0, |(at, _)| (now - *at).as_secs_f64());
            sample.follower_s = (shards > 0 && sample.applied.len() == shards).then_some(lag);
            let sizes = sample.log_mib.zip(keep_mib);
            sample.excess_log_mib = sizes.map(|(log, keep)| log.saturating_sub(keep.into()) as f64);
            let idle_at = merges_idle_at.entry(*site).or_insert(now);
            if sample.merge_keys == Some(0) {
                *idle_at = now;
            }
            sample.merges_s = sample.merge_keys.map(|_| (now - *idle_at).as_secs_f64());
        }
    }
}
