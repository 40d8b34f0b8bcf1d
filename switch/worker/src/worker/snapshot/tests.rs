//! Tests the receiver of a snapshot on a simulated disk. The tests play the sender.

use super::*;
use crate::config::LevelSettings;
use crate::engine::output::Outputs;
use crate::engine::{CHUNK_BYTES_MAX, Engine};
use crate::init::testing::{Cluster, history};
use crate::queues::cluster_view::Traffic;
use crate::replica::Append;
use crate::replica::{self, Base, Members, ReplicaConfig, Timing};
use crate::worker::checkpoint::LastCheckpoint;
use crate::worker::{Recovering, WorkerSettings};
use storage::{Frame, FrameKind, LockedLog, Settings, SimDisk};

const INDEX: u64 = 5;

/// Site 2, a follower with an empty log, and its packets to site 1.
struct Scenario {
    disk: SimDisk,
    log: Log<SimDisk>,
    shards: Vec<Shard>,
    checkpoints: Checkpointer<SimDisk>,
    snapshots: Snapshots<SimDisk>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
    engine: EngineConfig,
    space: Space,
    now: Now,
}

impl Scenario {
    fn new() -> Self {
        let config = &Cluster::new(1).configs[0];
        let settings = log_settings();
        let disk = SimDisk::new(3, settings.segment_bytes);
        let log = Log::with_disk(disk.clone(), settings, &mut |_| Ok(())).unwrap().0;
        let (cluster_view, metrics) =
            (Arc::new(ClusterView::new(2, 3, 1)), Arc::new(Metrics::new(config)));
        cluster_view.route(1).unwrap().set_up(true);
        let engine = config.engine(0);
        let replica = replica::Recovering::new(ReplicaConfig {
            shard: 0,
            site: 2,
            witnesses: Vec::new(),
            voters: vec![1, 2, 3],
            preference: vec![1, 2, 3],
            seed: 1,
            tail_bytes_max: 0,
            timing: Timing::default(),
        });
        let history = history();
        let shard =
            Shard::new(Engine::new(engine.clone()), replica.start(), Outputs::default(), &history);
        let engines = [engine.clone()];
        Self {
            checkpoints: Checkpointer::inline(
                &log,
                &history,
                &metrics,
                vec![LastCheckpoint::default()],
                0,
            ),
            snapshots: Snapshots::inline(&log, &cluster_view, &metrics, &engines, &history, false),
            shards: vec![shard],
            disk,
            log,
            cluster_view,
            metrics,
            engine,
            space: Space::Ok,
            now: Now::default(),
        }
    }

    /// Returns the chunks of a snapshot after five empty blocks.
    fn state(&self) -> Vec<Vec<u8>> {
        let mut engine = Engine::new(self.engine.clone());
        for index in 1..=INDEX {
            engine.apply(index, 1, b"", Now::default(), &mut Outputs::default()).unwrap();
        }
        let mut chunks = Vec::new();
        engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
        chunks
    }

    fn begin(bytes: u64) -> Body {
        let members = Members::new(&[1, 2, 3]);
        let base = Base { index: INDEX, term: 1, chain: [4; 32], members, received: false };
        Body::Begin { term: 1, base, bytes }
    }

    /// Delivers a packet from site 1, runs all jobs, and returns the responses.
    fn send(&mut self, id: u64, body: Body) -> Vec<Body> {
        let packet = Bytes::from(SnapshotPacket { shard: 0, id, body }.encode());
        assert_eq!(self.snapshots.receive(1, &packet), Ok(None));
        loop {
            let (shards, checkpoints) = (&mut self.shards, &mut self.checkpoints);
            self.snapshots.run(shards, checkpoints, self.space, self.now).unwrap();
            if !self.snapshots.jobs().work() {
                break;
            }
        }
        let queue = self.cluster_view.route(1).unwrap().queue(Traffic::Snapshots);
        let responses = std::iter::from_fn(|| queue.take());
        responses.map(|packet| SnapshotPacket::decode(&packet.into()).unwrap().body).collect()
    }

    fn chunk(&mut self, id: u64, seq: u32, bytes: &[u8]) -> Vec<Body> {
        self.send(id, Body::Chunk { seq, bytes: Bytes::copy_from_slice(bytes) })
    }

    fn files(&mut self) -> Vec<u64> {
        self.log.checkpoints().list(0).unwrap()
    }
}

/// Returns the shard and position of the chunk in a packet, if it holds one.
pub(in crate::worker) fn chunk_position(packet: &Bytes) -> Option<(u16, u64)> {
    let SnapshotPacket { shard, body, .. } = SnapshotPacket::decode(packet).ok()?;
    match body {
        Body::Chunk { seq, .. } => Some((shard, seq.into())),
        Body::Rows { from, .. } => Some((shard, from)),
        _ => None,
    }
}

fn log_settings() -> Settings {
    Settings {
        cluster: 7,
        worker: 0,
        segment_bytes: 68 << 10,
        batch_max_bytes: 64 << 10,
        idle_seal_us: 1_000,
    }
}

/// Restarts a site that has installed a snapshot. Returns the block that it starts from, or why the
/// start fails.
fn restarted(disk: &SimDisk, engine: &EngineConfig) -> Result<u64, String> {
    let settings = WorkerSettings {
        config: Default::default(),
        site: 2,
        queue_delay_max_us: 1,
        commit_interval_us: 0,
        blocks_bytes_max: 48 << 10,
        engines: vec![engine.clone()],
        channel_rates: Vec::new(),
        recent_payments: 0,
        sites: 3,
        voters: vec![1, 2, 3],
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
    };
    let closed = LockedLog::with_disk(disk.clone(), log_settings()).map_err(|e| e.to_string())?;
    let checkpoints = closed.checkpoints();
    let recovering = Recovering::new(&settings, checkpoints.as_ref());
    let mut recovering = recovering.map_err(|error| error.to_string())?;
    let mut replay = |frame: Frame<'_>| {
        recovering.frame(&frame).map_err(|error| storage::ReplayError::new(error.to_string()))
    };
    let (_log, recovery) = closed.open(&mut replay).map_err(|error| error.to_string())?;
    recovering.check(&recovery.shards).map_err(|error| error.to_string())?;
    Ok(recovering.finish(&history()).0[0].engine.applied())
}

fn ack(chunks: u32) -> Vec<Body> {
    vec![Body::Ack { chunks, since: 0 }]
}

#[test]
fn a_snapshot_arrives_in_chunks_and_is_durable_before_it_is_installed() {
    let mut scene = Scenario::new();
    let state = scene.state();
    assert_eq!(scene.send(9, Scenario::begin(1 << 20)), ack(0));
    assert_eq!(scene.send(9, Scenario::begin(1 << 20)), ack(0), "sent again");
    for (seq, chunk) in (0..).zip(&state) {
        assert_eq!(scene.chunk(9, seq + 1, b"too early"), []);
        assert_eq!(scene.chunk(9, seq, chunk), ack(seq + 1));
        assert_eq!(scene.chunk(9, seq, b"sent again"), ack(seq + 1));
    }
    assert_eq!((scene.files(), scene.shards[0].engine.applied()), (vec![], 0));
    let count = state.len() as u32;
    assert_eq!(scene.chunk(9, count, b""), ack(count + 1));
    assert_eq!(scene.chunk(9, count, b""), ack(count + 1), "its sender had not heard");
    assert_eq!((scene.files(), scene.shards[0].engine.applied()), (vec![INDEX], INDEX));
    assert_eq!(scene.shards[0].replica.applied(), INDEX);
    assert_eq!(scene.metrics.snapshots_installed.value(), 1);
    assert_eq!(scene.checkpoints.last(0).index, INDEX);
    scene.disk.crash(storage::disk::Tear::Nothing);
    assert_eq!(scene.files(), [INDEX]);
    assert_eq!(scene.send(10, Scenario::begin(1 << 20)), [Body::Rejected], "it has that already");
}

#[test]
fn an_invalid_transfer_is_rejected_and_leaves_no_file() {
    let mut scene = Scenario::new();
    let state = scene.state();
    assert_eq!(scene.chunk(1, 0, &state[0]), [Body::Rejected], "never announced");
    scene.space = Space::Reserve;
    assert_eq!(scene.send(1, Scenario::begin(1 << 20)), [Body::Rejected], "no room");
    scene.space = Space::Ok;
    assert_eq!(scene.send(1, Scenario::begin(u64::MAX)), [Body::Rejected], "longer than any");
    assert_eq!(scene.send(1, Scenario::begin(10)), ack(0));
    assert_eq!(scene.chunk(1, 0, &state[0]), [Body::Rejected], "longer than announced");
    assert_eq!(scene.chunk(1, 0, &state[0]), [Body::Rejected], "given up");
    assert_eq!(scene.send(2, Scenario::begin(1 << 20)), ack(0));
    assert_eq!(scene.chunk(2, 0, b"no chunk of a state"), [Body::Rejected]);
    assert_eq!(scene.send(3, Scenario::begin(1 << 20)), ack(0));
    assert_eq!(scene.chunk(3, 0, &state[0]), ack(1));
    assert_eq!(scene.chunk(3, 1, b""), [Body::Rejected], "ends too early");
    // A newer snapshot replaces an unfinished one.
    assert_eq!(scene.send(4, Scenario::begin(1 << 20)), ack(0));
    assert_eq!(scene.send(5, Scenario::begin(1 << 20)), ack(0));
    assert_eq!(scene.chunk(4, 0, &state[0]), [Body::Rejected]);
    scene.now.mono_us += 60_000_000;
    assert_eq!(scene.chunk(6, 0, &state[0]), [Body::Rejected]);
    assert_eq!(scene.chunk(5, 0, &state[0]), [Body::Rejected], "nobody went on with it");
    assert_eq!((scene.files(), scene.shards[0].engine.applied()), (vec![], 0));
    assert!(state.iter().all(|chunk| chunk.len() <= CHUNK_BYTES_MAX));
}

/// A received snapshot is the site's only checkpoint until it writes its own, which it does with
/// the next block. If the snapshot is damaged before that, the start fails with instructions
/// instead of beginning with an empty state.
#[test]
fn a_snapshot_soon_gets_a_second_checkpoint_and_its_loss_fails_the_start() {
    let mut scene = Scenario::new();
    let state = scene.state();
    assert_eq!(scene.send(9, Scenario::begin(1 << 20)), ack(0));
    for (seq, chunk) in (0..).zip(&state) {
        scene.chunk(9, seq, chunk);
    }
    scene.chunk(9, state.len() as u32, b"");
    let base = scene.shards[0].raft_out.appends.iter().find_map(|append| match append {
        Append::Base(base) => Some(*base),
        _ => None,
    });
    let base = base.expect("its log begins anew");
    let (kind, payload) = (FrameKind::Base, &[][..]);
    let Base { index, term, chain, .. } = base;
    scene.log.append(&Frame { kind, shard: 0, index, term, chain, payload }).unwrap();
    let (shards, now) = (&mut scene.shards, scene.now);
    scene.checkpoints.run(shards, 0, Space::Ok, now);
    assert!(!scene.checkpoints.jobs().has_waiting(), "nothing new is in it");
    shards[0].log_bytes = 1;
    scene.checkpoints.run(shards, 0, Space::Ok, now);
    assert!(scene.checkpoints.jobs().has_waiting(), "a second is written, off as checkpoints are");

    let Scenario { disk, log, engine, .. } = scene;
    log.close().unwrap();
    assert_eq!(restarted(&disk, &engine), Ok(INDEX));
    let name = format!("0000-{INDEX:016x}.checkpoint");
    disk.edit_file(&name, |bytes| bytes[200] ^= 1);
    let error = restarted(&disk, &engine).unwrap_err();
    assert!(error.contains("valid checkpoints only reach"), "{error}");
    assert!(error.contains("#replace-a-site"), "{error}");
    // An intact copy can be put back in its place.
    let aside = format!("{name}.damaged");
    disk.edit_file(&aside, |bytes| bytes[200] ^= 1);
    disk.files().rename(&aside, &name).unwrap();
    assert_eq!(restarted(&disk, &engine), Ok(INDEX));
}
