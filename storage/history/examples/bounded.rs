//! Measures how a history's memory and startup depend on its age.
//!
//! `cargo run --release -p history --example bounded -- NEW_DIR 200 64`
//!
//! A child process stores 200 million payments with a filter limit of 64 MiB, and is killed while it
//! writes. Then the store is opened, and used and new order IDs are looked up. States have only 24
//! bytes, to save disk. A limit of 0 turns folding and volumes off, as before format level 8.
//!
//! A fourth argument sets the rows of a put. Each put still gets its own table, so `NEW_DIR 0.2 0
//! 100` shows the cost of 2,000 tables.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use history::{DiskHistory, GENERATION_KEYS, History, HistoryLoader, Row};
use xxhash_rust::xxh3::xxh3_128;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CHILD: &str = "BOUNDED_CHILD";
const SHARDS: u64 = 12;
/// The typical number of rows that a checkpoint stores under load.
const PUT_ROWS: u64 = 1 << 18;
const REPORTS: u64 = 10;
const READERS: u64 = 32;
const LOOKUPS: u64 = 5_000;

struct Plan {
    dir: PathBuf,
    payments: u64,
    filter_mib: u32,
    put_rows: u64,
}

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [dir, millions, filter_mib, rest @ ..] = &args[..] else {
        return Err("usage: NEW_DIR MILLIONS FILTER_MIB [PUT_ROWS]".into());
    };
    let plan = Plan {
        dir: dir.into(),
        payments: (millions.parse::<f64>()? * 1e6) as u64,
        filter_mib: filter_mib.parse()?,
        put_rows: rest.first().map_or(Ok(PUT_ROWS), |rows| rows.parse())?,
    };
    if env::var_os(CHILD).is_some() {
        return plan.fill();
    }
    fs::create_dir(dir)?;
    let mut command = Command::new(env::current_exe()?);
    let mut child = command.args(&args).env(CHILD, "1").stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
    println!("  payments  seconds  ms/put  RSS MiB  peak MiB  filter MiB  cold keys  tables");
    for _ in 0..REPORTS {
        println!("{}", lines.next().ok_or("the child has failed")??);
    }
    thread::sleep(Duration::from_millis(300));
    child.kill().and_then(|()| child.wait())?;
    plan.reopen()
}

impl Plan {
    fn open(&self) -> Result<DiskHistory> {
        let limit = Some(self.filter_mib).filter(|mib| *mib > 0);
        let history =
            HistoryLoader::start(&self.dir).with_filter_mib(limit).finish(1, GENERATION_KEYS)?;
        history.allow_generations();
        if limit.is_some() {
            history.allow_folding();
        }
        Ok(history.with_checked_keys(|state| state.first_chunk().copied())?)
    }

    /// Stores payments until the process is killed.
    fn fill(&self) -> Result<()> {
        let history = Arc::new(self.open()?);
        let merged = Arc::clone(&history);
        let merging = thread::spawn(move || merge(&merged));
        let (began, mut stored, mut reports) = (Instant::now(), 0, 0);
        while !merging.is_finished() {
            let status = history.status()?;
            let filter_mib = status.filter_bytes >> 20;
            // Wait for merging to catch up, since no real site receives payments this fast.
            let is_over = self.filter_mib > 0 && filter_mib > u64::from(self.filter_mib) * 5 / 4;
            if status.unsealed_epochs > 1 || is_over && status.backlog_keys > 0 {
                thread::sleep(Duration::from_millis(10));
                continue;
            }
            let (put, rows) = (Instant::now(), &mut LargePut(stored..stored + self.put_rows));
            history.put(self.shard(stored), stored + 1, rows)?;
            stored += self.put_rows;
            if stored * REPORTS >= (reports + 1) * self.payments {
                reports += 1;
                let (seconds, ms) = (began.elapsed().as_secs(), put.elapsed().as_millis());
                let (now, peak) = (memory_mib("VmRSS:")?, memory_mib("VmHWM:")?);
                print!("{stored:10} {seconds:8} {ms:7} {now:8} {peak:9} {filter_mib:11} ");
                println!("{:10} {:7}", status.cold_keys, status.tables);
            }
        }
        Err("merging has failed".into())
    }

    fn shard(&self, sequence: u64) -> u16 {
        (sequence / self.put_rows % SHARDS) as u16
    }

    fn reopen(&self) -> Result<()> {
        let began = Instant::now();
        let history = self.open()?;
        println!("opened after kill -9 in {:.0?}, {} MiB", began.elapsed(), memory_mib("VmRSS:")?);
        time("new order IDs", |n| assert_eq!(history.find(&digest(!n)).expect("sound"), None));
        time("stored payments", |n| {
            let Row { sequence, digest, state } = row(n * self.payments / (READERS * LOOKUPS));
            let shard = self.shard(sequence);
            assert!(history.may_contain(&digest));
            assert_eq!(history.find(&digest).expect("sound"), Some((shard, sequence)));
            assert_eq!(history.state(shard, sequence).expect("sound"), Some(state));
        });
        Ok(())
    }
}

fn merge(history: &DiskHistory) {
    loop {
        if !history.merge_step().expect("a sound store with free space") {
            thread::sleep(Duration::from_millis(10));
        }
    }
}

fn time(what: &str, look_up: impl Fn(u64) + Sync) {
    let (began, look_up) = (Instant::now(), &look_up);
    thread::scope(|scope| {
        for reader in 0..READERS {
            scope.spawn(move || (reader * LOOKUPS..(reader + 1) * LOOKUPS).for_each(look_up));
        }
    });
    println!("{what}: {:.0} lookups/s", (READERS * LOOKUPS) as f64 / began.elapsed().as_secs_f64());
}

/// Rows whose size hint claims a full checkpoint, however few they are.
struct LargePut(Range<u64>);

impl Iterator for LargePut {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.0.next().map(row)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (PUT_ROWS as usize, None)
    }
}

fn digest(sequence: u64) -> [u8; 16] {
    xxh3_128(&sequence.to_le_bytes()).to_be_bytes()
}

fn row(sequence: u64) -> Row {
    let digest = digest(sequence);
    Row { sequence, digest, state: [&digest[..], &[1; 8]].concat() }
}

fn memory_mib(field: &str) -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? >> 10)
}
