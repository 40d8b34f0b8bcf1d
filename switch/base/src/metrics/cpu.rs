//! CPU time by kind of work. It is read from `/proc` at each scrape, so threads record nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Linux's `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Each kind of work, and the prefixes of its threads' names. The first match applies.
const KINDS: [(&str, &[&str]); 10] = [
    ("worker", &["worker"]),
    ("network", &["net", "peer"]),
    ("http", &["http"]),
    ("providers", &["link", "sign-", "notices"]),
    ("archive", &["log-archive"]),
    ("log", &["log"]),
    ("books", &["books"]),
    ("checkpoint", &["checkpoint"]),
    ("merge", &["history-merge"]),
    ("history", &["history", "fjall"]),
];

/// Totals in ticks, which never decrease.
#[derive(Default)]
pub(super) struct CpuTimes {
    /// The last reading of each thread.
    threads: BTreeMap<PathBuf, u64>,
    kinds: [u64; KINDS.len()],
    /// The rest of the process's time, including what ended threads used after their last reading.
    other: u64,
}

impl CpuTimes {
    /// Reads a process's folder in `/proc`. What cannot be read now is counted next time.
    pub(super) fn update(&mut self, process: &Path) {
        let Some((_, total)) = read_stat(process) else { return };
        let Ok(threads) = process.join("task").read_dir() else { return };
        for thread in threads.flatten().map(|entry| entry.path()) {
            let Some((Some(kind), ticks)) = read_stat(&thread) else { continue };
            let before = self.threads.insert(thread, ticks).unwrap_or(0);
            // A new thread may have the ID of an old one.
            self.kinds[kind] += ticks.saturating_sub(before);
        }
        self.threads.retain(|thread, _| thread.exists());
        self.other = self.other.max(total.saturating_sub(self.kinds.iter().sum()));
    }

    pub(super) fn seconds(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let named = KINDS.into_iter().map(|(kind, _)| kind).zip(self.kinds);
        let all = named.chain([("other", self.other)]);
        all.map(|(kind, ticks)| (kind, ticks as f64 / TICKS_PER_SECOND))
    }
}

/// The index in [`KINDS`] of a thread or process, and its user and system time.
fn read_stat(folder: &Path) -> Option<(Option<usize>, u64)> {
    let stat = std::fs::read_to_string(folder.join("stat")).ok()?;
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let kind = KINDS.iter().position(|(_, names)| names.iter().any(|it| name.starts_with(*it)));
    let times = fields.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().ok());
    Some((kind, times.sum::<Option<u64>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn time_is_counted_once_and_outlives_its_thread() {
        let process = tempfile::tempdir().unwrap();
        let write = |folder: &str, name: &str, ticks: u64| {
            let folder = process.path().join(folder);
            let stat = format!("1 ({name}) S 1 1 1 0 -1 0 7 7 7 7 {} 10 7 7", ticks - 10);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("stat"), stat).unwrap();
        };
        let mut times = CpuTimes::default();
        let mut read = || {
            times.update(process.path());
            times.seconds().filter(|(_, seconds)| *seconds > 0.0).collect::<Vec<_>>()
        };
        write("", "pay (1) switch", 600);
        write("task/1", "signals", 100);
        write("task/2", "log-archive", 200);
        write("task/3", "books", 300);
        assert_eq!(read(), [("archive", 2.0), ("books", 3.0), ("other", 1.0)]);

        fs::remove_dir_all(process.path().join("task/3")).unwrap();
        write("task/4", "books-tallies", 100);
        write("", "pay (1) switch", 750);
        assert_eq!(read(), [("archive", 2.0), ("books", 4.0), ("other", 1.5)]);
        assert_eq!(times.threads.len(), 2);
    }

    #[test]
    fn the_kernel_reports_a_threads_kind() {
        let thread = std::thread::Builder::new().name("history-merge".into());
        let thread = thread.spawn(|| read_stat(Path::new("/proc/thread-self"))).unwrap();
        let (kind, _) = thread.join().unwrap().unwrap();
        assert_eq!(KINDS[kind.unwrap()].0, "merge");
    }
}
