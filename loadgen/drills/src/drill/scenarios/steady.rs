//! A long run without faults, in which no leader may change. Both the sites' metrics and the
//! clients count leader changes.
//!
//! Nothing is kept per request beyond the acknowledgement log.

use crate::drill::script::{Fault, Script};
use crate::stage::Stage;
use loadgen_common::admin::total;
use loadgen_common::{Exit, Failure};
use serde::Serialize;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Counters, per site and shard, that rise only when leaders change.
const COUNTERS: [&str; 4] = [
    "payswitch_shard_campaigns",
    "payswitch_shard_elections",
    "payswitch_shard_transfers",
    "payswitch_shard_term",
];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct LeaderChanges {
    /// Times that a site stood for election.
    pub(super) campaigns: u64,
    /// Times that a site came to lead a shard.
    pub(crate) elections: u64,
    /// Leadership transfers that were started.
    pub(crate) transfers: u64,
    /// By how much the terms of all shards at all sites rose.
    pub(super) terms: u64,
    /// Leader changes that the gateway was notified of.
    pub(crate) noticed: u64,
}

impl LeaderChanges {
    /// The largest of the counts, so that a change in any of them shows.
    pub(crate) fn worst(&self) -> u64 {
        let Self { campaigns, elections, transfers, terms, noticed } = *self;
        [campaigns, elections, transfers, terms, noticed].into_iter().max().unwrap_or(0)
    }

    fn between(before: [u64; 4], after: [u64; 4]) -> Option<Self> {
        let mut rose = [0; 4];
        for (rose, (before, after)) in rose.iter_mut().zip(before.into_iter().zip(after)) {
            *rose = after.checked_sub(before)?;
        }
        let [campaigns, elections, transfers, terms] = rose;
        Some(Self { campaigns, elections, transfers, terms, noticed: 0 })
    }
}

/// Disk and memory use, MiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Sizes {
    /// The generator's acknowledgement log.
    pub(super) acks_mib: u64,
    /// The channel's ledger.
    pub(super) ledger_mib: u64,
    /// The largest site's log and checkpoints.
    pub(super) log_mib: u64,
    /// Memory of the largest site.
    pub(super) site_mib: u64,
    /// Memory of the generator.
    pub(super) generator_mib: u64,
}

impl fmt::Display for LeaderChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { campaigns, elections, transfers, terms, noticed } = self;
        write!(
            f,
            "{campaigns} campaigns, {elections} elections, {transfers} leadership transfers, \
             terms +{terms}, {noticed} leader changes seen by clients"
        )
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acks_mib, ledger_mib, log_mib, site_mib, generator_mib } = self;
        write!(
            f,
            "MiB: acks {acks_mib}, ledger {ledger_mib}, log {log_mib}, memory of a site {site_mib}, \
             of the generator {generator_mib}"
        )
    }
}

impl Script<'_> {
    /// Lets the load run for `length` and counts leader changes.
    pub(crate) async fn run_steady(
        &self,
        length: Duration,
    ) -> Result<(Fault, LeaderChanges), Failure> {
        let mut period = self.begin(0, "steady load without faults").await;
        let baseline = Baseline::take(self.stage).await?;
        let (started, mut minute) = (Instant::now(), 0_u32);
        loop {
            let next = (PROGRESS_INTERVAL * (minute + 1)).min(length);
            tokio::time::sleep_until((started + next).into()).await;
            minute += 1;
            let changes = baseline.changes(self.stage).await?;
            if next == length {
                self.end(&mut period, "no fault was injected");
                return Ok((period, changes));
            }
            let minutes = length.as_secs_f64() / 60.0;
            println!("minute {minute:>4} of {minutes:.0}: {} leader changes", changes.worst());
        }
    }
}

/// The counts from which leader changes are measured.
pub(crate) struct Baseline {
    counters: [u64; 4],
    seen_by_gateway: u64,
}

impl Baseline {
    pub(crate) async fn take(stage: &Stage) -> Result<Self, Failure> {
        Ok(Self {
            counters: counters(stage).await?,
            seen_by_gateway: stage.session.leader_changes(),
        })
    }

    pub(crate) async fn changes(&self, stage: &Stage) -> Result<LeaderChanges, Failure> {
        let now = Self::take(stage).await?;
        let changes = LeaderChanges::between(self.counters, now.counters).ok_or_else(|| {
            Failure::new(Exit::Missed, "a site restarted: its counters were reset")
        })?;
        Ok(LeaderChanges {
            noticed: now.seen_by_gateway.saturating_sub(self.seen_by_gateway),
            ..changes
        })
    }
}

/// All counters of all sites.
async fn counters(stage: &Stage) -> Result<[u64; 4], Failure> {
    let mut sums = [0; 4];
    for site in stage.deployment.sites() {
        let page = stage.deployment.metrics(site).await.ok_or_else(|| {
            Failure::new(Exit::Missed, format_args!("cannot read the metrics of site {site}"))
        })?;
        for (sum, name) in sums.iter_mut().zip(COUNTERS) {
            *sum += total(&page, name).ok_or_else(|| {
                Failure::environment(format_args!("site {site} has no metric {name}"))
            })?;
        }
    }
    Ok(sums)
}

pub(crate) fn sizes(stage: &Stage) -> Sizes {
    let deployment = &stage.deployment;
    let processes = || deployment.sites().filter_map(|site| stage.process_id(site).ok());
    let memory = |process: &str| resident_kib(process) / 1024;
    Sizes {
        acks_mib: used_bytes(&deployment.file("acks")) / MIB,
        ledger_mib: used_bytes(&deployment.gateway.channel_ledger_dir) / MIB,
        log_mib: deployment
            .sites()
            .map(|site| used_bytes(&deployment.log_dir(site)) / MIB)
            .max()
            .unwrap_or(0),
        site_mib: processes().map(|id| memory(&id.to_string())).max().unwrap_or(0),
        generator_mib: memory("self"),
    }
}

/// The disk space of a folder's files; 0 if the folder cannot be read.
fn used_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.blocks() * 512).sum()
}

/// Resident memory of a process; 0 if the kernel does not report it.
fn resident_kib(process: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_counts_and_a_counter_reset_is_detected() {
        let changes = LeaderChanges::between([1, 2, 3, 40], [1, 3, 3, 46]).unwrap();
        assert_eq!((changes.elections, changes.terms, changes.worst()), (1, 6, 6));
        assert_eq!(LeaderChanges { noticed: 7, ..changes }.worst(), 7);
        assert_eq!(LeaderChanges::between([1; 4], [1; 4]), Some(LeaderChanges::default()));
        assert_eq!(LeaderChanges::between([5, 2, 3, 4], [0, 2, 3, 4]), None);
    }

    #[test]
    fn the_memory_of_this_process_is_known() {
        assert!(resident_kib("self") > 100);
        assert_eq!(resident_kib("none"), 0);
    }
}
