//! Faults of a site's machine: its disk and its clock.

use super::super::script::{FAILBACK_SHORT, Failback, Fault, POLL, Script};
use super::evidence::{self, Writes};
use super::slow_disk::SlowDisk;
use loadgen_cluster::shim::{EIO, WriteEffect};
use loadgen_common::admin::total;
use loadgen_common::{Exit, Failure};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The exit code and message of a switch whose log failed.
const EXIT_CODE: Option<i32> = Some(3);
const EXIT_MESSAGE: &str = "the log failed";
/// How long the baseline write time is measured before the disk is throttled.
const BASELINE_TIME: Duration = Duration::from_millis(500);
/// The metric for the offset between the host's clock and the site's.
const CLOCK: &str = "payswitch_clock_offset_seconds";
/// Longest wait for a site to detect that its disk is full.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Script<'_> {
    pub(super) async fn slow_disk(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut disk = SlowDisk::prepare(&self.stage.deployment.data(site))?;
        let process = self.stage.process_id(site)?;
        let start = self.writes(site).await?;
        tokio::time::sleep(BASELINE_TIME).await;
        let mut fault = self.begin(site, format!("slow disk of site {site}")).await;
        let usual = self.writes(site).await?;
        disk.begin(process)?;
        tokio::time::sleep(hold).await;
        let slow = self.writes(site).await?;
        disk.end()?;
        evidence::check_slow_disk([start, usual, slow])?;
        self.recover(&mut fault).await?;
        self.await_failback_within(FAILBACK_SHORT, &mut fault).await;
        // A site whose disk hung may decline to lead for two minutes.
        if fault.failback == Failback::Never {
            fault.failback = Failback::NotExpected;
        }
        Ok(fault)
    }

    /// Writes of a site's log so far.
    async fn writes(&self, site: u8) -> Result<Writes, Failure> {
        let page = self.stage.deployment.metrics(site).await;
        let writes = page.as_deref().and_then(Writes::read);
        let text = format_args!("site {site} does not report its write latency");
        writes.ok_or_else(|| evidence::no_effect(text))
    }

    /// At random, all, half or none of a failed write reaches the disk.
    pub(super) async fn sync_error(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let faults = self.stage.deployment.faults(site)?;
        let kinds = [WriteEffect::Nothing, WriteEffect::All, WriteEffect::Half];
        let effect = kinds[self.draw(kinds.len() as u64) as usize];
        let mut fault = self.begin(site, format!("write error of site {site}")).await;
        faults.fail_writes(EIO, effect)?;
        let (code, printed) = self.stage.wait_for_exit(site).await?;
        if code != EXIT_CODE || !printed.contains(EXIT_MESSAGE) {
            let text = format_args!(
                "site {site} did not report the log failure as expected: exit code {code:?}"
            );
            return Err(Failure::new(Exit::Missed, text));
        }
        tokio::time::sleep(hold).await;
        if faults.failed_calls()? == 0 {
            return Err(Failure::new(Exit::Invalid, "no write error was injected"));
        }
        faults.restore_writes()?;
        self.stage.start(site).await?;
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn full_disk(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let faults = self.stage.deployment.faults(site)?;
        let used = used_bytes(&self.stage.deployment.log_dir(site))?;
        let mut fault = self.begin(site, format!("full disk of site {site}")).await;
        faults.disk_capacity(Some(used))?;
        let full = async || {
            let status = self.stage.deployment.status(site).await;
            status.and_then(|status| status.log).is_some_and(|log| log.disk_full)
        };
        while !full().await {
            if fault.at.elapsed() > DETECTION_TIMEOUT {
                let text = format_args!("site {site} did not report that its disk is full");
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
        tokio::time::sleep(hold).await;
        faults.disk_capacity(None)?;
        self.recover(&mut fault).await?;
        let freed_at = Instant::now();
        while full().await {
            if freed_at.elapsed() > DETECTION_TIMEOUT {
                let text = format_args!("site {site} did not detect the freed disk space");
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    pub(super) async fn clock_step(
        &self,
        site: u8,
        seconds: i64,
        hold: Duration,
    ) -> Result<Fault, Failure> {
        let faults = self.stage.deployment.faults(site)?;
        let mut fault = self.begin(site, format!("clock of site {site} off by {seconds} s")).await;
        let before = faults.shifted_reads()?;
        faults.step_clock(seconds)?;
        tokio::time::sleep(hold).await;
        let page = self.stage.deployment.metrics(site).await.unwrap_or_default();
        let shifted = faults.shifted_reads()? - before;
        faults.step_clock(0)?;
        evidence::check_clock(seconds, hold, total(&page, CLOCK), shifted)?;
        self.recover(&mut fault).await?;
        Ok(fault)
    }
}

/// The disk space that a log occupies.
fn used_bytes(log: &Path) -> Result<u64, Failure> {
    let failed = |error: std::io::Error| {
        Failure::environment(format_args!("cannot read {}: {error}", log.display()))
    };
    let mut used = 0;
    for entry in std::fs::read_dir(log).map_err(failed)? {
        // A file that was deleted meanwhile takes no space.
        let metadata = entry.map_err(failed)?.metadata();
        used += metadata.map_or(0, |metadata| metadata.blocks() * 512);
    }
    Ok(used)
}
