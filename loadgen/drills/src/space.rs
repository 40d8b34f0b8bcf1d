//! Checks in advance that the disk has space for a scenario. A run that fills the disk would fail
//! near its end, without a result.
//!
//! The estimates come from measured runs and are generous.

use loadgen_common::Failure;
use loadgen_load::plan::Mix;
use std::path::{Path, PathBuf};

const MIB: f64 = 1_048_576.0;
/// Bytes of log and checkpoints per site for each state-changing request. Measured: 36 million
/// requests, 4.2 million of them changes, took 1.5 GiB in all.
const LOG_BYTES_PER_CHANGE: f64 = 400.0;
/// Partly filled log blocks add overhead, which is bounded per change and per second.
const BLOCK_BYTES: f64 = 4_096.0;
const BLOCKS_PER_CHANGE: f64 = 3.0;
const BLOCKS_PER_SECOND: f64 = 100.0;
/// The space that a site preallocates by default.
const RESERVE_MIB: f64 = 256.0;
const SEGMENT_MIB: f64 = 64.0;
const SEGMENTS: f64 = 3.0;
/// Size of a record in the acknowledgement log. There is one for each request, one for each
/// change's event, and one for the final query.
const ACK_BYTES: f64 = 48.0;
/// Bytes in the channel's ledger for each change: a charge, and sometimes its reversal.
const LEDGER_BYTES: f64 = 96.0;

/// Bytes per site for each payment of a long run: compressed log, history and books.
const STORED_PAYMENT: f64 = 300.0;

/// Estimates the bytes written by a load of only payments, without events or final queries.
pub(crate) fn for_payments(payments: f64, sites: u8) -> f64 {
    let site = (RESERVE_MIB + SEGMENTS * SEGMENT_MIB) * MIB + payments * STORED_PAYMENT;
    f64::from(sites) * site + payments * (ACK_BYTES + LEDGER_BYTES / 2.0)
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Workload<'a> {
    pub(crate) requests: f64,
    pub(crate) mix: Mix,
    pub(crate) seconds: f64,
    /// The number of sites that share the disk.
    pub(crate) sites: u8,
    /// Lines of the sites' configurations, and their replacements.
    pub(crate) settings: &'a [(String, String)],
}

impl Workload<'_> {
    /// Estimates the bytes that this workload writes.
    pub(crate) fn bytes(&self) -> f64 {
        let all = self.mix.all().max(1.0);
        let changes = self.requests * (all - f64::from(self.mix.query)) / all;
        let blocks = (changes * BLOCKS_PER_CHANGE).min(self.seconds * BLOCKS_PER_SECOND);
        let log = changes * LOG_BYTES_PER_CHANGE + blocks * BLOCK_BYTES;
        let gateway = (self.requests + 2.0 * changes) * ACK_BYTES + changes * LEDGER_BYTES;
        f64::from(self.sites) * (self.preallocated() + log) + gateway
    }

    fn preallocated(&self) -> f64 {
        let reserve = self.setting("reserve_mib").unwrap_or(RESERVE_MIB);
        (reserve + SEGMENTS * self.setting("segment_mib").unwrap_or(SEGMENT_MIB)) * MIB
    }

    fn setting(&self, name: &str) -> Option<f64> {
        let value = |line: &str| {
            let (key, value) = line.split_once('=')?;
            (key.trim() == name).then(|| value.trim().parse().ok())?
        };
        self.settings.iter().flat_map(|(_, to)| to.lines()).find_map(value)
    }
}

/// Fails unless `bytes` fit into `dir`, or into the temporary folder if `dir` is `None`.
pub(crate) fn check(dir: Option<&Path>, bytes: f64) -> Result<(), Failure> {
    let dir = dir.map_or_else(std::env::temp_dir, PathBuf::from);
    // The folder itself may not be there yet.
    let absolute = std::path::absolute(&dir).unwrap_or_else(|_| dir.clone());
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let stats = rustix::fs::statvfs(existing).map_err(|error| {
        Failure::environment(format_args!(
            "cannot check the free space in {}: {error}",
            existing.display()
        ))
    })?;
    fits(&dir, bytes, stats.f_bavail as f64 * stats.f_frsize as f64)
}

fn fits(dir: &Path, needed: f64, free: f64) -> Result<(), Failure> {
    if needed <= free {
        return Ok(());
    }
    let (dir, [needed, free]) = (dir.display(), [needed, free].map(|bytes| bytes / MIB));
    Err(Failure::environment(format_args!(
        "not enough space in {dir}: about {needed:.0} MiB will be written and {free:.0} MiB are \
         free; choose another --dir, less load or less time"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_common::Exit;

    const GIB: f64 = 1024.0 * MIB;

    fn workload(minutes: f64) -> Workload<'static> {
        let seconds = minutes * 60.0;
        let mix = Mix::of(10, 88, 2);
        Workload { requests: 20_000.0 * seconds, mix, seconds, sites: 3, settings: &[] }
    }

    #[test]
    fn the_estimate_is_within_twice_the_measured_size() {
        // 36 million requests: three logs of 1.5 GiB including preallocation, 43 million
        // acknowledgements and 4.2 million charges.
        let measured = 3.0 * 1.5 * GIB + 43e6 * 48.0 + 4.2e6 * 48.0;
        let estimate = workload(30.0).bytes();
        assert!((measured..measured * 2.0).contains(&estimate), "{:.1} GiB", estimate / GIB);
    }

    #[test]
    fn a_long_run_on_a_small_disk_is_rejected_and_a_short_one_is_not() {
        let dir = Path::new("/small");
        let rejected = fits(dir, workload(30.0).bytes(), 5.0 * GIB).err().unwrap();
        assert_eq!(rejected.exit, Exit::Environment);
        let text = &rejected.message;
        assert!(
            text.starts_with("not enough space in /small: about ")
                && text.contains("5120 MiB are free")
        );
        assert!(!text.contains('\n'));
        assert_eq!(fits(dir, workload(30.0).bytes(), 20.0 * GIB), Ok(()));
        assert_eq!(fits(dir, workload(0.1).bytes(), 1.6 * GIB), Ok(()));
        // Not even the sites' preallocation fits.
        assert!(fits(dir, workload(0.1).bytes(), 1.0 * GIB).is_err());
    }

    #[test]
    fn less_preallocation_needs_less_space() {
        let settings = [("reserve_mib", 16), ("segment_mib", 1)]
            .map(|(key, value)| ("[log]".to_owned(), format!("[log]\n{key} = {value}")));
        let small = Workload { settings: &settings, requests: 0.0, ..workload(0.0) };
        assert!((small.bytes() - 3.0 * 19.0 * MIB).abs() < 1.0);
    }

    #[test]
    fn free_space_is_checked_at_the_nearest_existing_folder() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check(Some(&dir.path().join("not/yet/there")), 0.0), Ok(()));
        let rejected = check(Some(dir.path()), 1e30).err().unwrap();
        assert!(rejected.message.contains(dir.path().to_str().unwrap()), "{}", rejected.message);
    }
}
