//! Tests of a history copy that is damaged, or has unrelated files.

use std::path::PathBuf;

use history::Row;
use storage::{Log, Notify};

use super::*;
use crate::init::testing::Cluster;
use crate::replica::{Base, Members};

/// A single site, and the copy of its history.
struct Fixture {
    cluster: Cluster,
    dir: tempfile::TempDir,
    log: Log,
    engine: Engine,
    chain: [u8; 32],
}

impl Fixture {
    /// The copy has two checkpoints of the first shard, and payments of the second.
    fn new() -> Self {
        let (cluster, dir) = (Cluster::new(1), tempfile::tempdir().unwrap());
        let config = cluster.config(1);
        let small = storage::LogConfig::new(config.worker_log().dir, config.cluster, 0);
        let log_config = storage::LogConfig { segment_bytes: 2 << 20, ..small };
        fs::create_dir_all(&log_config.dir).unwrap();
        let (log, _) = Log::open(log_config, Notify::new().unwrap(), &mut |_| Ok(())).unwrap();
        let history = DiskHistory::open(&dir.path().join(HISTORY), config.cluster).unwrap();
        let row = |sequence| Row { sequence, digest: [sequence as u8; 16], state: vec![1; 70] };
        history.put(1, 1, &mut (0..200).map(row)).unwrap();
        drop(history);
        let engine = Engine::new(config.engine(0));
        let mut fixture = Self { cluster, dir, log, engine, chain: CHAIN_START };
        for _ in 0..2 {
            fixture.advance();
            assert_eq!(fixture.copy().unwrap(), 200);
        }
        // A successful copy lets the site delete ("release") archives by raising this value from 0.
        fixture.whole_log().keep_archives_from(0).unwrap();
        fixture
    }

    /// Writes a block and a checkpoint at the site.
    fn advance(&mut self) {
        self.chain = chain_next(&self.chain, b"");
        let (kind, index, chain) = (FrameKind::Block, self.engine.applied() + 1, self.chain);
        self.log.append(&Frame { kind, shard: 0, term: 1, index, chain, payload: b"" }).unwrap();
        while self.log.unsubmitted() || self.log.in_flight() {
            self.log.submit().unwrap();
            self.log.poll().unwrap();
        }
        self.engine.apply(index, 1, b"", Now::default(), &mut Outputs::default()).unwrap();
        let base = Base { index, term: 1, chain, members: Members::new(&[1]), received: false };
        let mut writer = self.log.checkpoints().create(base.checkpoint(0), &base.note()).unwrap();
        self.engine.checkpoint(&mut |chunk| writer.chunk(chunk).unwrap());
        writer.commit().unwrap();
    }

    fn copy(&self) -> Result<u64, CopyError> {
        copy_history(self.cluster.config(1), self.dir.path(), drop)
    }

    fn whole_log(&self) -> WholeLog {
        WholeLog::open(self.cluster.config(1).worker_log().dir).unwrap()
    }

    fn has_released_archives(&self) -> bool {
        self.whole_log().archives_kept_from().unwrap() != Some(0)
    }

    fn files(&self, dir: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.dir.path().join(dir)).unwrap();
        let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }

    /// Asserts that the copy fails, names the file and the remedy, and releases no archives.
    fn assert_rejects(&self, file: &Path, remedy: &str) {
        let message = self.copy().unwrap_err().to_string();
        assert!(message.contains(file.to_str().unwrap()) && message.contains(remedy), "{message}");
        assert!(!self.has_released_archives());
    }
}

/// Flips one bit. A second call repairs the file.
fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_damaged_table_is_named_and_the_site_keeps_its_archives() {
    let mut fixture = Fixture::new();
    // The history stores pages of payments and their keys in separate keyspaces. Opening it reads
    // the end of the pages, and all keys.
    for keyspace in [1, 3] {
        let table = fixture.files(&format!("history/store/keyspaces/{keyspace}/tables")).remove(0);
        for at in [50, fs::metadata(&table).unwrap().len() as usize - 1] {
            flip(&table, at);
            fixture.advance();
            fixture.assert_rejects(&table, "start a new");
            flip(&table, at);
        }
    }
    fixture.copy().unwrap();
    assert!(fixture.has_released_archives());
}

/// The copy may be all that is left, and a site does not start with an older copy.
#[test]
fn a_damaged_copy_is_still_brought_up_to_date() {
    let mut fixture = Fixture::new();
    let table = fixture.files("history/store/keyspaces/1/tables").remove(0);
    flip(&table, fs::metadata(&table).unwrap().len() as usize - 1);
    fixture.advance();
    fixture.assert_rejects(&table, "start a new");
    let newest = fixture.files("checkpoints").pop().unwrap();
    assert!(newest.ends_with("0000-0000000000000003.checkpoint"), "{}", newest.display());
}

#[test]
fn a_damaged_checkpoint_is_named_and_the_next_copy_skips_it() {
    for which in 0..2 {
        let fixture = Fixture::new();
        let checkpoint = fixture.files("checkpoints").remove(which);
        flip(&checkpoint, 140);
        fixture.assert_rejects(&checkpoint, "run the command again");
        fixture.copy().unwrap();
        assert!(fixture.has_released_archives());
    }
}

#[test]
fn a_wrong_next_segment_file_loses_no_copy() {
    let mut fixture = Fixture::new();
    fs::write(fixture.dir.path().join(NEXT_SEGMENT), "9").unwrap();
    fixture.advance();
    fixture.copy().unwrap();
}

#[test]
fn foreign_files_do_not_stop_a_copy() {
    let mut fixture = Fixture::new();
    for dir in ["", "checkpoints", "history", "history/store/keyspaces/1/tables"] {
        let dir = fixture.dir.path().join(dir);
        fs::write(dir.join(".nfs0001"), "").unwrap();
        fs::create_dir(dir.join("lost+found")).unwrap();
    }
    fixture.advance();
    assert_eq!(fixture.copy().unwrap(), 200);
}
