//! The worker's checkpoints on a log of real files: written, restored, failing. A checkpoint is
//! serialized in *slices* of a few hundred payments, with pauses between them.

use super::*;
use crate::engine::{Engine, EngineConfig};
use crate::init::testing::{Cluster, eventually, history};
use crate::replica::{ReplicaConfig, SnapshotSend, Timing};
use crate::worker::restore::{Ownership, restore_all};
use storage::{LogConfig, Notify};

const STEP_US: u64 = 100_000;

struct Fixture {
    dir: tempfile::TempDir,
    log: Log,
    shards: Vec<Shard>,
    checkpointer: Checkpointer,
    metrics: Arc<Metrics>,
    engines: Vec<EngineConfig>,
    now: Now,
}

impl Fixture {
    fn new(shards: u16) -> Self {
        let config = &Cluster::new(1).configs[0];
        let engines: Vec<EngineConfig> = (0..shards).map(|shard| config.engine(shard)).collect();
        let dir = tempfile::tempdir().unwrap();
        let notify = Notify::new().unwrap();
        let log_config = LogConfig { segment_bytes: 2 << 20, ..LogConfig::new(dir.path(), 1, 0) };
        let (log, _) = Log::open(log_config, notify.clone(), &mut |_| Ok(())).unwrap();
        let net_wake = Arc::new(tokio::sync::Notify::new());
        let exchange = Arc::new(Exchange::new(4, notify, net_wake));
        let metrics = Arc::new(Metrics::new(config));
        let history = history();
        let shard = |engine: &EngineConfig| {
            let replica = crate::replica::Recovering::new(ReplicaConfig {
                shard: engine.shard,
                site: 1,
                witnesses: Vec::new(),
                voters: vec![1],
                preference: vec![1],
                seed: 1,
                tail_bytes_max: 0,
                timing: Timing::default(),
            });
            Shard::new(Engine::new(engine.clone()), replica.start(), Default::default(), &history)
        };
        let last = vec![LastCheckpoint::default(); engines.len()];
        let shards: Vec<Shard> = engines.iter().map(shard).collect();
        let checkpointer =
            Checkpointer::start(&log, &history, &exchange, &metrics, last, 1 << 20).unwrap();
        Self { dir, log, shards, checkpointer, metrics, engines, now: Now::default() }
    }

    fn run_until(&mut self, what: &str, is_true: impl Fn(&Metrics) -> bool) {
        eventually(what, || {
            self.now.mono_us += STEP_US;
            self.checkpointer.run(&mut self.shards, 0, Space::Ok, self.now);
            is_true(&self.metrics)
        });
    }
}

#[test]
fn shards_are_written_one_after_the_other_the_most_grown_first() {
    let mut fixture = Fixture::new(3);
    fixture.run_until("nothing is due", |_| true);
    assert!(fixture.checkpointer.active.is_none());
    (fixture.shards[1].log_bytes, fixture.shards[2].log_bytes) = (1 << 20, 2 << 20);
    fixture.checkpointer.run(&mut fixture.shards, 0, Space::Reserve, fixture.now);
    assert!(fixture.checkpointer.active.is_none(), "not while the disk is full");
    fixture.checkpointer.run(&mut fixture.shards, 0, Space::Ok, fixture.now);
    assert_eq!(fixture.checkpointer.active.as_ref().map(|active| active.shard_index), Some(2));
    fixture.run_until("both are written", |metrics| metrics.checkpoints.value() == 2);
    assert_eq!(fixture.shards.iter().map(|shard| shard.log_bytes).sum::<u64>(), 0);
    let restored =
        restore_all(&fixture.log.checkpoints(), &fixture.engines, &[1], Ownership::Owner).unwrap();
    let restored: Vec<bool> = restored.iter().map(Option::is_some).collect();
    assert_eq!(restored, [false, true, true]);
}

/// Otherwise a quiet shard would keep all segments of the log.
#[test]
fn of_the_shards_that_compaction_waits_for_the_longest_waiting_goes_first() {
    let mut fixture = Fixture::new(2);
    fixture.checkpointer.appended = vec![100, 200];
    fixture.shards.iter_mut().for_each(Shard::request_checkpoint);
    fixture.shards[1].log_bytes += 5_000;
    fixture.checkpointer.run(&mut fixture.shards, 300, Space::Ok, fixture.now);
    assert_eq!(fixture.checkpointer.active.as_ref().map(|active| active.shard_index), Some(0));
}

#[test]
fn slices_leave_time_for_payments() {
    let mut fixture = Fixture::new(1);
    let base = fixture.shards[0].replica.base().unwrap();
    let waiting = VecDeque::new();
    let level = Level::FIRST;
    let active = Active {
        shard_index: 0,
        shard: 0,
        base,
        level,
        begun_us: 0,
        waiting,
        is_serialized: false,
        delays_snapshot: false,
    };
    fixture.checkpointer.active = Some(active);
    let mut run = |mono_us, appended| {
        let now = Now { mono_us, ..fixture.now };
        fixture.checkpointer.run(&mut fixture.shards, appended, Space::Ok, now);
        (fixture.metrics.checkpoint_slice.count(), fixture.checkpointer.due_us())
    };
    assert_eq!(run(5_000, 0), (1, Some(8_000)));
    assert_eq!(run(7_999, 0), (1, Some(8_000)), "asked for, and too early");
    assert_eq!(run(8_300, 1 << 20), (2, Some(11_300)));
    assert_eq!(run(11_300, (1 << 20) + 1), (3, Some(11_300)), "the log waits for it");
    assert_eq!(run(11_300, (1 << 20) + 1), (4, Some(11_300)));
}

#[test]
fn a_checkpoint_that_delays_a_snapshot_is_not_throttled() {
    let mut fixture = Fixture::new(1);
    let (base, level) = (fixture.shards[0].replica.base().unwrap(), Level::FIRST);
    // The thread gets no job, so this checkpoint never ends.
    let active = || Active {
        shard_index: 0,
        shard: 0,
        base,
        level,
        begun_us: 0,
        waiting: VecDeque::new(),
        is_serialized: true,
        delays_snapshot: false,
    };
    fixture.checkpointer.active = Some(active());
    let is_hurried = |fixture: &mut Fixture, held: Option<usize>| {
        fixture.checkpointer.suspend_shards(held.into_iter());
        fixture.checkpointer.run(&mut fixture.shards, 0, Space::Ok, fixture.now);
        fixture.checkpointer.hurry.is_some()
    };
    assert!(is_hurried(&mut fixture, Some(0)), "the shard is being sent");
    fixture.checkpointer.hurry_for_snapshot();
    assert!(is_hurried(&mut fixture, None), "a snapshot was announced");
    fixture.checkpointer.active = Some(active());
    assert!(!is_hurried(&mut fixture, None));
    fixture.shards[0].replica.offer_snapshot(base);
    fixture.shards[0].replica.withdraw(&SnapshotSend { site: 2, term: 1, base });
    assert!(is_hurried(&mut fixture, None), "a follower needs a new checkpoint");
}

#[test]
fn a_checkpoint_restarts_when_the_format_level_rises() {
    let mut fixture = Fixture::new(1);
    fixture.shards[0].log_bytes = 2 << 20;
    fixture.checkpointer.begin(&mut fixture.shards, 0, fixture.now);
    let active = fixture.checkpointer.active.as_mut().unwrap();
    // Pretends that the engine began at another level and abandoned the checkpoint.
    active.level = Level::NEWEST;
    fixture.shards[0].engine.abandon_checkpoint();
    fixture.run_until("it is written", |metrics| metrics.checkpoints.value() == 1);
    let restored =
        restore_all(&fixture.log.checkpoints(), &fixture.engines, &[1], Ownership::Owner).unwrap();
    assert!(restored[0].is_some(), "and whole");
}

#[test]
fn a_failure_is_counted_and_tried_again_later() {
    let mut fixture = Fixture::new(1);
    let (dir, elsewhere) =
        (fixture.dir.path().to_owned(), fixture.dir.path().with_extension("away"));
    std::fs::rename(&dir, &elsewhere).unwrap();
    fixture.shards[0].log_bytes = 2 << 20;
    fixture.run_until("it fails", |metrics| metrics.checkpoint_failures.value() == 1);
    assert!(fixture.checkpointer.active.is_none());
    let after = fixture.shards[0].engine.checkpoint_slice(1, &mut |_| {});
    assert_eq!(after, CheckpointProgress::None, "the engine keeps nothing aside for it");
    std::fs::rename(&elsewhere, &dir).unwrap();
    let before_us = fixture.now.mono_us;
    fixture.run_until("the wait counts as busy", |metrics| metrics.checkpoint_busy_s.value() >= 5);
    fixture.run_until("it is written", |metrics| metrics.checkpoints.value() == 1);
    assert!(fixture.now.mono_us >= before_us + RETRY_US - STEP_US, "not at once");
    assert_eq!(fixture.metrics.checkpoint_busy_s.value(), 0);
}

#[test]
fn a_quiet_shard_is_written_when_the_others_have_grown() {
    let mut fixture = Fixture::new(2);
    fixture.shards[1].log_bytes = 1;
    let run = |fixture: &mut Fixture, appended| {
        fixture.checkpointer.run(&mut fixture.shards, appended, Space::Ok, fixture.now);
        fixture.checkpointer.active.as_ref().map(|active| active.shard_index)
    };
    assert_eq!(run(&mut fixture, 1 << 20), None);
    assert_eq!(run(&mut fixture, (1 << 20) + 1), Some(1), "it has a block, and the log moved on");
    fixture.run_until("it is written", |metrics| metrics.checkpoints.value() == 1);
    assert_eq!(run(&mut fixture, 10 << 20), None, "nothing came since");
}

/// The log plans the deletion of a segment only once, so a failed release is retried after a pause.
/// A later release may replace it.
#[test]
fn a_release_that_failed_is_tried_again() {
    use storage::disk::SimDisk;
    use storage::{Frame, FrameKind, Settings, chain_next};
    let config = &Cluster::new(1).configs[0];
    let settings = Settings {
        cluster: 1,
        worker: 0,
        segment_bytes: 68 << 10,
        batch_max_bytes: 64 << 10,
        idle_seal_us: 1_000,
    };
    let disk = SimDisk::new(3, settings.segment_bytes);
    let (mut log, _) = Log::with_disk(disk.clone(), settings, &mut |_| Ok(())).unwrap();
    let (mut chain, payload) = (storage::CHAIN_START, [7; 40 << 10]);
    for index in 1..=4 {
        chain = chain_next(&chain, &payload);
        let (kind, shard, term) = (FrameKind::Block, 0, 1);
        log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
        log.submit().unwrap();
        while log.in_flight() {
            log.poll().unwrap();
        }
    }
    let metrics = Arc::new(Metrics::new(config));
    let mut checkpointer =
        Checkpointer::inline(&log, &history(), &metrics, vec![LastCheckpoint::default()], 0);
    let release = log.plan_release(&[Checkpoint { shard: 0, index: 4, term: 1, chain }]);
    checkpointer.release(release.unwrap().expect("something to release"));
    let mut turn = |mono_us| {
        let now = Now { mono_us, ..Now::default() };
        checkpointer.run(&mut [], 0, Space::Ok, now);
        let works = checkpointer.jobs().work();
        (works, checkpointer.may_release())
    };
    disk.fail_files_after(0);
    assert_eq!(turn(1_000), (true, false), "it fails");
    assert!(disk.contents(1).is_some());
    disk.fail_files_after(u64::MAX);
    assert_eq!(turn(2_000), (false, true), "not at once");
    assert_eq!(turn(2_000 + RETRY_US), (true, false));
    assert!(disk.contents(1).is_none() && disk.contents(2).is_none());
    assert_eq!(turn(3_000 + RETRY_US), (false, true));
}

/// Makes shard 0's checkpoint at `index` a file whose first read fails with EIO.
fn make_unreadable(fixture: &Fixture, index: u64) {
    let file = fixture.dir.path().join(format!("0000-{index:016x}.checkpoint"));
    std::os::unix::fs::symlink("/proc/self/mem", file).unwrap();
}

#[test]
fn a_start_sets_an_unreadable_checkpoint_aside() {
    let mut fixture = Fixture::new(1);
    fixture.shards[0].log_bytes = 2 << 20;
    fixture.run_until("it is written", |metrics| metrics.checkpoints.value() == 1);
    make_unreadable(&fixture, 9);
    let mut files = fixture.log.checkpoints();
    for (whose, listed) in [(Ownership::Reader, &[9, 0][..]), (Ownership::Owner, &[0])] {
        assert!(restore_all(&files, &fixture.engines, &[1], whose).unwrap()[0].is_some());
        assert_eq!(files.list(0).unwrap(), listed);
    }
    assert_eq!(files.list_damaged().unwrap().len(), 1);
}

#[test]
fn compaction_does_not_rely_on_a_checkpoint_that_became_unreadable() {
    let mut fixture = Fixture::new(1);
    let base = Base { index: 9, ..fixture.shards[0].replica.base().unwrap() };
    fixture.checkpointer.last[0] = LastCheckpoint::loaded(base, 1);
    make_unreadable(&fixture, 9);
    fixture.shards[0].log_bytes = 2 << 20;
    fixture.run_until("it is written", |metrics| metrics.checkpoints.value() == 1);
    assert_eq!(fixture.checkpointer.covered(), []);
}
