//! A simulated site: its disk, which survives restarts, and its process, if one runs.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use history::{History, MemoryHistory};
use storage::disk::Tear;
use storage::{Frame, FrameKind, LockedLog, LogError, Notify, SimDisk, WholeLog};

use super::disk::{DiskSpeed, TimedDisk};
use super::setup::{Flaw, MS, SECOND, START_WALL, Setup};
use super::trace::Random;
use crate::engine::mutation::Mutation;
use crate::engine::{Level, Now};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::{Exchange, Item, WakeOn};
use crate::queues::lease_gate::LeaseGate;
use crate::replica::HardState;
use crate::worker::archive::Archiver;
use crate::worker::checkpoint::Checkpointer;
use crate::worker::parking::Lookups;
use crate::worker::snapshot::Snapshots;
use crate::worker::{Recovering, Report, Shared, Worker};

/// The maximum duration of a write on a healthy disk.
const WRITE_US: u64 = 700;

pub(super) struct Process {
    pub(super) worker: Worker<TimedDisk>,
    pub(super) shared: Arc<Shared>,
    started_us: u64,
    /// The wall clock's error when the process starts, and the error of the host's clock. As in
    /// `SlewedClock`, the first approaches the second by a tenth of the elapsed time.
    pub(super) skews_us: (u64, u64),
    /// The time and event ID of the worker's next turn (loop iteration). `wake_on` decides which
    /// input brings it forward.
    pub(super) next_turn: (u64, u64),
    pub(super) wake_on: WakeOn,
    /// The process is paused until this time.
    pub(super) paused_until_us: u64,
    /// Requests to channels that wait until the leader has its lease.
    pub(super) held: LeaseGate,
    /// For each shard, the last applied index that the checker has checked.
    pub(super) checked: Vec<u64>,
    /// Whether a background job is scheduled.
    pub(super) job_scheduled: bool,
}

impl Process {
    /// Returns the process's clocks at the true time `now_us`.
    pub(super) fn clocks(&self, now_us: u64) -> Now {
        let mono_us = now_us - self.started_us;
        let (from_us, to_us) = self.skews_us;
        let skew_us = to_us.clamp(from_us.saturating_sub(mono_us / 10), from_us + mono_us / 10);
        Now { mono_us: mono_us + SECOND, wall_us: START_WALL + now_us + skew_us }
    }

    /// Marks a waiting background job as scheduled. Returns `false` if none waits, or one is
    /// scheduled already.
    pub(super) fn claim_work(&mut self) -> bool {
        let Worker { checkpoints, snapshots, archiver, lookups, .. } = &mut self.worker;
        let waits = checkpoints.as_mut().is_some_and(|it| it.jobs().has_waiting())
            || lookups.as_mut().is_some_and(|it| it.jobs().has_waiting())
            || snapshots.as_mut().is_some_and(|it| it.jobs().has_waiting())
            || archiver.as_mut().is_some_and(|it| it.jobs().has_waiting());
        waits && !std::mem::replace(&mut self.job_scheduled, true)
    }

    /// Queues items for the worker. Returns `false` if its inbox is full.
    pub(super) fn push(&self, now_us: u64, items: impl IntoIterator<Item = (u16, Item)>) -> bool {
        let mut batch = self.shared.exchange.batch();
        batch.opened_us = self.clocks(now_us).mono_us;
        batch.items.extend(items);
        self.shared.exchange.push(batch).is_ok()
    }
}

pub(super) struct Site {
    pub(super) id: u8,
    pub(super) disk: SimDisk,
    pub(super) history: Arc<dyn History>,
    pub(super) speed: Rc<RefCell<DiskSpeed>>,
    /// When the disk's write in flight completes.
    pub(super) disk_due_us: Rc<Cell<Option<u64>>>,
    /// The number of starts so far, which identifies the current process.
    pub(super) boot_id: u32,
    pub(super) process: Option<Process>,
    /// Counts from earlier processes: installed snapshots, history lookups, rejected split blocks.
    installed: u64,
    lookups: u64,
    rejected_parts: u64,
    /// The number of shards whose history had a gap at a start.
    pub(super) gaps: usize,
}

impl Site {
    pub(super) fn new(id: u8, setup: &Setup, random: &mut Random) -> Self {
        let lies = matches!(setup.flaw, Some(Flaw::SkipSync | Flaw::SkipSyncStartAgain));
        let early_ack_us = if lies { 300 * MS } else { 0 };
        let speed =
            DiskSpeed { random: Random::new(random.next()), write_us: WRITE_US, early_ack_us };
        Self {
            id,
            disk: SimDisk::new(random.next(), setup.log().segment_bytes),
            history: Arc::new(MemoryHistory::default()),
            speed: Rc::new(RefCell::new(speed)),
            disk_due_us: Rc::default(),
            boot_id: 0,
            process: None,
            installed: 0,
            lookups: 0,
            rejected_parts: 0,
            gaps: 0,
        }
    }

    pub(super) fn slow_down(&self, times: u64) {
        self.speed.borrow_mut().write_us = WRITE_US * times;
    }

    /// Starts a process from the disk's contents, which must always be valid. Returns `false` if
    /// the disk failed meanwhile.
    pub(super) fn boot(&mut self, clock: &Rc<Cell<u64>>, setup: &Setup, skew_us: u64) -> bool {
        let disk = TimedDisk::new(
            self.disk.clone(),
            Rc::clone(clock),
            Rc::clone(&self.speed),
            Rc::clone(&self.disk_due_us),
        );
        let mut settings = setup.worker(self.id);
        if clock.get() >= setup.upgrade_us {
            (settings.levels.floor, settings.levels.first) = (Level::FLOOR, Level::NEWEST);
        }
        let closed = match LockedLog::with_disk(disk, setup.log()) {
            Ok(closed) => closed,
            Err(LogError::Poisoned(_) | LogError::Disk(_)) => return false,
            Err(error) => panic!("site {} rejects its log: {error}", self.id),
        };
        let mut recovering = Recovering::new(&settings, closed.checkpoints().as_ref()).unwrap();
        recovering.set_mutation(setup.rule());
        let forget = setup.flaw == Some(Flaw::ForgetVote);
        let mut replay = |frame: Frame<'_>| {
            let state = HardState::decode(frame.payload);
            let (vote, state) = (0, state.unwrap_or(HardState { term: 0, vote: 0, commit: 0 }));
            let state = HardState { vote, ..state }.encode();
            let payload = match frame.kind {
                FrameKind::HardState if forget => &state[..],
                _ => frame.payload,
            };
            let replayed = recovering.frame(&Frame { payload, ..frame });
            replayed.map_err(|error| storage::ReplayError::new(error.to_string()))
        };
        let (log, recovery) = match closed.open(&mut replay) {
            Ok(opened) => opened,
            Err(LogError::Poisoned(_) | LogError::Disk(_)) => return false,
            Err(error) => panic!("site {} rejects its log: {error}", self.id),
        };
        let shared = Arc::new(shared(self.id, setup));
        shared.log_is_empty.store(recovery.frames == 0, Ordering::Relaxed);
        let history = Arc::clone(&self.history);
        if let Err(error) = recovering.check(&recovery.shards) {
            panic!("site {} rejects its log: {error}", self.id);
        }
        let (mut shards, last) = recovering.finish(&history);
        self.gaps += shards.iter().filter(|shard| shard.gap.is_some()).count();
        let early = setup.rule() == Some(Mutation::LeadsTooEarly);
        for shard in &mut shards {
            shard.replica.lead_early = early;
            shard.rig.uncommitted_max = setup.uncommitted_max;
            shard.rig.joins_stamp = setup.flaw == Some(Flaw::JoinsStamp);
        }
        let metrics = &shared.metrics;
        let checkpoints =
            Checkpointer::inline(&log, &history, metrics, last, settings.checkpoint_bytes);
        let early_install = setup.flaw == Some(Flaw::EarlyInstall);
        let (cluster_view, engines) = (&shared.cluster_view, &settings.engines);
        let snapshots =
            Snapshots::inline(&log, cluster_view, metrics, engines, &history, early_install);
        let archiver = settings.archive_bytes.map(Archiver::inline);
        let mut worker = Worker::from_parts(shards, log, None, Arc::clone(&shared), settings);
        worker.archiver = archiver;
        // Site 1 hashes as on a CPU without SHA instructions. All sites' chain hashes must agree.
        worker.chains = (self.id == 1).then(Default::default);
        worker.lookups = Some(Lookups::inline(&history));
        if !setup.is_ordinary && (u32::from(self.id) + self.boot_id) % 2 == 1 {
            // As under load: new input waits for the next proposal, if one is prepared.
            worker.proposals.busy_bytes = 0;
        }
        if !setup.is_ordinary && (u32::from(self.id) + self.boot_id) % 3 != 1 {
            worker.rounds.busy_bytes = 0;
        }
        (worker.checkpoints, worker.snapshots) = (Some(checkpoints), Some(snapshots));
        let now_us = clock.get();
        self.boot_id += 1;
        self.process = Some(Process {
            worker,
            shared,
            started_us: now_us,
            // The host's skew differs at each start, within the same bounds.
            skews_us: (skew_us, skew_us.wrapping_mul(7_919) % (setup.skew_us + 1)),
            next_turn: (u64::MAX, 0),
            wake_on: WakeOn::All,
            paused_until_us: 0,
            held: LeaseGate::default(),
            checked: vec![0; usize::from(setup.shards)],
            job_scheduled: false,
        });
        true
    }

    /// Does to the stopped site's log what `recover --force-quorum` does.
    pub(super) fn force_quorum(&mut self, setup: &Setup) {
        let closed = LockedLog::with_disk(self.disk.clone(), setup.log()).unwrap();
        let checkpoints = closed.checkpoints();
        let mut read = Recovering::new(&setup.worker(self.id), checkpoints.as_ref()).unwrap();
        let (mut log, _) = closed.open_checked(&mut read).unwrap();
        for (shard, replica) in (0..).zip(read.into_replicas()) {
            for append in replica.force_alone(START_WALL, []).unwrap() {
                append.with_frame(shard, |frame| log.append(frame).unwrap());
            }
        }
        log.submit().unwrap();
        while log.in_flight() {
            log.poll().unwrap();
        }
        log.close().unwrap();
    }

    /// Runs one waiting background job: an archive's, a lookup's, a checkpoint's or a snapshot's.
    pub(super) fn work(&mut self, first_checkpoints: bool) {
        let Some(process) = &mut self.process else { return };
        process.job_scheduled = false;
        let Worker { checkpoints, snapshots, archiver, lookups, .. } = &mut process.worker;
        if archiver.as_mut().is_some_and(|archiver| archiver.jobs().work())
            || lookups.as_mut().is_some_and(|lookups| lookups.jobs().work())
        {
            return;
        }
        let (Some(checkpoints), Some(snapshots)) = (checkpoints, snapshots) else { return };
        let (checkpoints, snapshots) = (checkpoints.jobs(), snapshots.jobs());
        if first_checkpoints {
            checkpoints.work();
        }
        if !snapshots.work() {
            checkpoints.work();
        }
    }

    /// Whether the log and its archives together hold everything that the site ever wrote.
    pub(super) fn has_whole_log(&self) -> bool {
        let mut log = WholeLog::with_source(self.disk.clone(), self.disk.clone()).expect("a log");
        let read = log.read(1..=u64::MAX, &mut |_| ControlFlow::Continue(()));
        read.expect("a sound log").gaps.is_empty()
    }

    /// Returns how many snapshots the site has installed, across restarts.
    pub(super) fn installed(&self) -> u64 {
        let process = self.process.as_ref();
        self.installed + process.map_or(0, |it| it.shared.metrics.snapshots_installed.value())
    }

    /// Returns how many history lookups the site has made, across restarts.
    pub(super) fn lookups(&self) -> u64 {
        let process = self.process.as_ref();
        self.lookups + process.map_or(0, |it| it.shared.metrics.history_reads.value())
    }

    /// Returns how many of the site's split blocks Raft has rejected, across restarts.
    pub(super) fn rejected_parts(&self) -> u64 {
        let shards = self.process.iter().flat_map(|it| &it.worker.shards);
        self.rejected_parts + shards.map(|shard| shard.rig.rejected_parts).sum::<u64>()
    }

    /// Ends the process and cuts the power, which loses data that was not durable.
    pub(super) fn crash(&mut self, tear: Tear) {
        (self.installed, self.lookups) = (self.installed(), self.lookups());
        self.rejected_parts = self.rejected_parts();
        self.process = None;
        self.disk_due_us.set(None);
        self.disk.crash(tear);
    }
}

fn shared(site: u8, setup: &Setup) -> Shared {
    let net_wake = Arc::new(tokio::sync::Notify::new());
    let notify = Notify::new().expect("a descriptor");
    let cluster_view = ClusterView::new(site, setup.sites, setup.shards);
    for other in cluster_view.others() {
        cluster_view.route(other).expect("a site").set_up(true);
    }
    let channels = setup.channels.iter().map(|channel| channel.name.clone());
    Shared {
        exchange: Arc::new(Exchange::new(256, notify, net_wake)),
        cluster_view: Arc::new(cluster_view),
        metrics: Arc::new(Metrics::sized(u16::from(site), setup.shards, channels)),
        leave: AtomicBool::new(false),
        stop: AtomicBool::new(false),
        storage_full: AtomicBool::new(false),
        log_is_empty: Arc::default(),
        report: Mutex::new(Report::default()),
    }
}
