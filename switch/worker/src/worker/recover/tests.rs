//! Tests of recovery from a log and checkpoints that do not match. The log writes blocks (Raft
//! entries) in *batches*. A *seal* is an empty batch, which proves that the one before is complete.

use bytes::Bytes;
use storage::disk::{SimDisk, Tear};
use storage::{LockedLog, Log, LogError, Settings, chain_next};

use super::*;
use crate::config::LevelSettings;
use crate::init::testing::{Cluster, history};
use crate::replica::{Base, Members, Timing};

const BLOCKS: u64 = 5;

fn log_settings() -> Settings {
    Settings {
        cluster: 7,
        worker: 0,
        segment_bytes: 68 << 10,
        batch_max_bytes: 64 << 10,
        idle_seal_us: 1_000,
    }
}

fn settings(engine: EngineConfig) -> WorkerSettings {
    WorkerSettings {
        config: Default::default(),
        site: 1,
        queue_delay_max_us: 1,
        commit_interval_us: 0,
        blocks_bytes_max: 48 << 10,
        engines: vec![engine],
        channel_rates: Vec::new(),
        recent_payments: 0,
        sites: 1,
        voters: vec![1],
        witnesses: Vec::new(),
        cluster: 7,
        timing: Timing::default(),
        leader_priority: 0,
        tail_bytes_max: 0,
        checkpoint_bytes: 0,
        keep_bytes: 0,
        archive_bytes: None,
        segment_bytes: 68 << 10,
        levels: LevelSettings::default(),
    }
}

/// Returns a disk with a log of five empty blocks, the last of them unsealed, and a checkpoint of
/// the state after all five.
fn disk_with_log(config: &EngineConfig) -> SimDisk {
    let disk = SimDisk::new(3, log_settings().segment_bytes);
    let (mut log, _) = Log::with_disk(disk.clone(), log_settings(), &mut |_| Ok(())).unwrap();
    let (mut engine, mut chain) = (Engine::new(config.clone()), storage::CHAIN_START);
    for index in 1..=BLOCKS {
        chain = chain_next(&chain, b"");
        let (kind, shard, term) = (FrameKind::Block, 0, 1);
        log.append(&Frame { kind, shard, term, index, chain, payload: b"" }).unwrap();
        log.submit().unwrap();
        while log.in_flight() {
            log.poll().unwrap();
        }
        engine.apply(index, term, &Bytes::new(), Now::default(), &mut Outputs::default()).unwrap();
    }
    let members = Members::new(&[1]);
    let base = Base { index: BLOCKS, term: 1, chain, members, received: false };
    let mut writer = log.checkpoints().create(base.checkpoint(0), &base.note()).unwrap();
    engine.checkpoint(&mut |chunk| writer.chunk(chunk).unwrap());
    writer.commit().unwrap();
    drop(log);
    disk.crash(Tear::Nothing);
    disk
}

/// Runs recovery as a site does at startup.
fn start(disk: &SimDisk, settings: &WorkerSettings) -> Result<u64, LogError> {
    let closed = LockedLog::with_disk(disk.clone(), log_settings())?;
    let mut recovering = Recovering::new(settings, closed.checkpoints().as_ref()).unwrap();
    closed.open_checked(&mut recovering)?;
    Ok(recovering.finish(&history()).0[0].engine.applied())
}

/// The last batch is damaged, and without its seal it looks like a torn tail. The checkpoint proves
/// that it was durable, so the bytes are kept for inspection.
#[test]
fn a_damaged_batch_under_a_checkpoint_is_rejected_and_kept() {
    let settings = settings(Cluster::new(1).configs[0].engine(0));
    let disk = disk_with_log(&settings.engines[0]);
    let contents = || (1..).map_while(|segment| disk.contents(segment)).collect::<Vec<_>>();
    let segment = contents().remove(0);
    let batches = segment.chunks(storage::BLOCK_BYTES).filter(|block| block.starts_with(b"PSWB"));
    // The first batch is the seal that was written when the log was opened.
    let last = batches.count() as u64;
    assert_eq!(last, 1 + BLOCKS);
    let at = last as usize * storage::BLOCK_BYTES + 40;
    disk.edit(1, |bytes| bytes[at] ^= 4);
    let before = contents();
    for _ in 0..2 {
        let rejected = start(&disk, &settings).unwrap_err();
        assert!(matches!(rejected, LogError::Rejected(_)), "{rejected}");
        assert!(contents() == before, "a rejection changes nothing");
    }
    disk.edit(1, |bytes| bytes[at] ^= 4);
    assert_eq!(start(&disk, &settings).unwrap(), BLOCKS);
}
