//! Damages the data of a killed site: a *torn tail* (an incomplete last write to the log), a
//! flipped bit, or a deleted history.

use super::super::script::{Fault, POLL, Script};
use loadgen_common::admin::total;
use loadgen_common::{Exit, Failure};
use std::fs::File;
use std::io::{Error, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Longest wait for a site to copy its history.
const COPY_MAX: Duration = Duration::from_secs(300);
const BLOCK: u64 = 4096;
/// Bytes read at once: a multiple of `BLOCK`.
const PIECE: u64 = 1 << 20;
/// The start of a batch whose rest never reached the disk.
const TORN: &[u8] = b"PSBT half a header";
/// The switch logs this when it truncates a torn tail.
const TRUNCATED: &str = "a torn tail of ";
/// The switch logs this when it starts with an incomplete history.
const INCOMPLETE: &str = "lacks final";
/// The switch's exit code when it rejects its log.
const REJECTED: Option<i32> = Some(2);

impl Script<'_> {
    pub(super) async fn torn_tail(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("kill -9 of site {site}, torn tail")).await;
        self.stage.kill(site).await?;
        self.damage(site, tear).await?;
        tokio::time::sleep(hold).await;
        let before = self.stage.output(site).len();
        self.stage.start(site).await?;
        if !self.stage.output(site).get(before..).unwrap_or_default().contains(TRUNCATED) {
            let text =
                format_args!("site {site} did not log that it truncated an incomplete write");
            return Err(Failure::new(Exit::Missed, text));
        }
        self.recover(&mut fault).await?;
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// The site is lost permanently and its log is left to an operator. A spare replaces it under a
    /// new site ID.
    pub(super) async fn damaged_middle(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("kill -9 of site {site}, damaged log")).await;
        self.stage.kill(site).await?;
        // The audit skips this site's log from here on; the other logs hold every payment.
        self.stage.leave_out(site);
        self.damage(site, flip).await?;
        let before = self.stage.output(site).len();
        self.stage.spawn(site)?;
        let (code, printed) = self.stage.wait_for_exit(site).await?;
        let logged = printed.get(before..).unwrap_or_default();
        if code != REJECTED || !logged.contains(".wal offset ") {
            let text =
                format_args!("site {site} did not reject its corrupt log: exit code {code:?}");
            return Err(Failure::new(Exit::Missed, text));
        }
        self.stage.session.note(format!("site {site} rejects its corrupt log"));
        tokio::time::sleep(hold).await;
        fault.healed = Instant::now();
        let spare = self.stage.replace(site).await?;
        fault.what = format!("{}; site {spare} takes its place", fault.what);
        self.await_catch_up_of(spare, &mut fault).await?;
        Ok(fault)
    }

    /// Kills a site and deletes its history. It has caught up once that is complete again.
    pub(super) async fn lost_history(&self, site: u8) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("kill -9 of site {site}, history deleted")).await;
        self.stage.kill(site).await?;
        self.damage(site, |log| std::fs::remove_dir_all(log.with_file_name("history"))).await?;
        let before = self.stage.output(site).len();
        fault.healed = Instant::now();
        self.stage.start(site).await?;
        self.await_catch_up(&mut fault).await?;
        let incomplete = async || {
            total(
                &self.stage.deployment.metrics(site).await?,
                "payswitch_history_incomplete_shards",
            )
        };
        while incomplete().await != Some(0) {
            if fault.healed.elapsed() > COPY_MAX {
                let text = format_args!(
                    "site {site} has not recovered its history after {} s",
                    COPY_MAX.as_secs()
                );
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
        let printed = self.stage.output(site);
        let logged = printed.get(before..).unwrap_or_default();
        if !logged.contains(INCOMPLETE) {
            let text = format_args!("site {site} had no history to lose: raise --history");
            return Err(Failure::new(Exit::Invalid, text));
        }
        fault.catch_up = Some(fault.healed.elapsed());
        self.await_failback(&mut fault).await;
        Ok(fault)
    }

    /// Damages a site's data on another thread, so that reading the log does not stall the load.
    async fn damage(
        &self,
        site: u8,
        damage: fn(&Path) -> Result<(), Error>,
    ) -> Result<(), Failure> {
        let log = self.stage.deployment.log_dir(site);
        let done = tokio::task::spawn_blocking(move || damage(&log)).await;
        let done = done.unwrap_or_else(|error| Err(Error::other(error)));
        done.map_err(|error| Failure::environment(format_args!("cannot damage the log: {error}")))
    }
}

/// Segments of a log with the ends of their data, in order.
fn segments(log: &Path) -> Result<Vec<(PathBuf, u64)>, Error> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(log)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            paths.push(path);
        }
    }
    paths.sort();
    paths.into_iter().map(|path| data_end(&path).map(|end| (path, end))).collect()
}

/// The block-aligned offset from which a file holds only zeros.
fn data_end(path: &Path) -> Result<u64, Error> {
    let file = File::open(path)?;
    let mut end = file.metadata()?.len() / BLOCK * BLOCK;
    let mut piece = vec![0; PIECE as usize];
    while end > 0 {
        let from = end.saturating_sub(PIECE);
        let piece = &mut piece[..(end - from) as usize];
        file.read_exact_at(piece, from)?;
        if let Some(at) = piece.iter().rposition(|byte| *byte != 0) {
            return Ok((from + at as u64) / BLOCK * BLOCK + BLOCK);
        }
        end = from;
    }
    Ok(0)
}

fn no_data() -> Error {
    Error::new(ErrorKind::NotFound, "there is no data in it")
}

/// Appends a partial batch after the last one.
fn tear(log: &Path) -> Result<(), Error> {
    let mut segments = segments(log)?;
    // A segment that was only prepared has at most its header.
    while segments.len() > 1 && segments.last().is_some_and(|(_, end)| *end <= BLOCK) {
        segments.pop();
    }
    let (path, end) = segments.pop().ok_or_else(no_data)?;
    File::options().write(true).open(path)?.write_all_at(TORN, end)
}

/// Flips a bit in the middle of the first segment's data.
fn flip(log: &Path) -> Result<(), Error> {
    let (path, end) = segments(log)?.into_iter().next().ok_or_else(no_data)?;
    if end < 4 * BLOCK {
        return Err(no_data());
    }
    let file = File::options().read(true).write(true).open(path)?;
    let (mut byte, at) = ([0], end / 2 / BLOCK * BLOCK + 200);
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ 0x10], at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(segments: &[(&str, &[u8])]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, data) in segments {
            let mut bytes = data.to_vec();
            bytes.resize(16 * BLOCK as usize, 0);
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }
        dir
    }

    #[test]
    fn a_tear_follows_the_data_of_the_last_segment_in_use() {
        let data = vec![7; 5 * BLOCK as usize - 10];
        let dir = log(&[("1.wal", &data), ("2.wal", &data), ("3.wal", b"header"), ("x", &data)]);
        tear(dir.path()).unwrap();
        let torn = std::fs::read(dir.path().join("2.wal")).unwrap();
        assert_eq!(&torn[5 * BLOCK as usize..][..TORN.len()], TORN);
        assert_eq!(data_end(&dir.path().join("3.wal")).unwrap(), BLOCK);
    }

    #[test]
    fn one_bit_of_the_first_segments_middle_is_flipped() {
        let data = vec![7; 8 * BLOCK as usize];
        let dir = log(&[("1.wal", &data), ("2.wal", &data)]);
        flip(dir.path()).unwrap();
        let flipped = std::fs::read(dir.path().join("1.wal")).unwrap();
        let changed: Vec<usize> = (0..data.len()).filter(|at| flipped[*at] != data[*at]).collect();
        assert_eq!(changed, [4 * BLOCK as usize + 200]);
        assert!(flip(log(&[("1.wal", b"short")]).path()).is_err());
    }
}
