//! The worker: one OS thread that owns shards, their engines and replicas, and one log. Each shard
//! has an *engine* (the payments' state machine) and a *replica* (its Raft node). A payment's path
//! takes no lock.
//!
//! A *block* is one Raft entry, a batch of records; a shard's *open block* is not proposed yet. In
//! one *turn* (loop iteration) the worker takes finished log writes and other sites' messages,
//! applies committed blocks, feeds the inbox to the engines, and runs due timers. Once the last log
//! write is done, it proposes the open blocks. It then passes frames to the log and messages to the
//! peer connections, and releases the outputs that are ready. Network and clocks stay outside: the
//! seeded cluster simulation (`sim`) drives these same turns, and system tests drive real
//! processes.
//!
//! | file | what |
//! |---|---|
//! | `run` | the loop around the turns |
//! | `feed` | from the inbox to the engines |
//! | `channel_rates` | each site's part of the channels' configured rates |
//! | `parking` | requests that wait for a payment to be loaded from the history |
//! | `output` | from the engines to consensus, the log and the network thread |
//! | `proposal` | an open block: split, parsed and handed to consensus |
//! | `alarm` | alarm messages about a payment |
//! | `report` | status for the admin API |
//! | `limits` | warnings about nearly exhausted resources |
//! | `shard` | one shard: engine, replica, queries that wait for a read barrier |
//! | `handover` | planned changes of leader, and the responses that arrive after them |
//! | `lease` | a leader without a lease |
//! | `probes` | round trips, priorities, slow and flapping sites, wrong clocks |
//! | `level`, `raise` | when the format level rises, and how a shard raises it |
//! | `floor` | raises an old or empty log before its shard gets a leader |
//! | `reach` | which sites reach each other, and which channels; their disks and lags |
//! | `membership` | removed sites, and whether this one is cut off |
//! | `writer` | frames for the log, in order and paced |
//! | `rounds` | when a busy cluster proposes and writes |
//! | `common_tick` | when wallet payments' records are proposed |
//! | `peer_outbox` | messages for other sites, gathered into packets |
//! | `catchup` | old blocks, read back for lagging followers |
//! | `checkpoint` | checkpoints, written in the background |
//! | `rows` | writes final payments to the history |
//! | `backup` | a second history, made from the log by another process |
//! | `backup_ages` | reports the age of this site's backups to the others |
//! | `books` | hands applied blocks to the bookkeeper |
//! | `watermark` | the time before which no more records will appear |
//! | `snapshot` | snapshots for sites that are too far behind for blocks |
//! | `jobs` | job queues for disk work |
//! | `release` | log compaction: deletes segments that checkpoints cover |
//! | `archive` | compresses those segments first |
//! | `restore` | loads the shards' states from their checkpoints |
//! | `fixed` | settings that are fixed when the log is created |
//! | `recover` | log replay at start-up |
//! | `sim` | tests only: clusters in one thread, from a seed |

mod alarm;
mod archive;
mod backup;
mod backup_ages;
mod books;
mod catchup;
mod chains;
mod channel_rates;
mod checkpoint;
mod common_tick;
mod feed;
mod fixed;
mod floor;
mod handover;
mod jobs;
mod lease;
mod level;
mod limits;
mod load;
mod membership;
mod new_sites;
mod output;
mod parking;
mod peer_outbox;
mod probes;
mod proposal;
mod raise;
mod reach;
mod recover;
mod release;
mod report;
mod restore;
mod rounds;
mod rows;
mod run;
mod shard;
#[cfg(test)]
mod sim;
mod snapshot;
mod ticks;
mod watermark;
mod writer;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use history::History;
use protocol::id::ShortText;
use storage::disk::Disk;
use storage::{FileDisk, Log, LogError, Lsn};
use tracing::info;

use crate::config::{Config, LevelSettings};
use crate::engine::capacity::Capacity;
use crate::engine::record::DecodeError;
use crate::engine::{ApplyError, ChannelMismatch, ChannelNames, EngineConfig, Input, Now};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::{Exchange, OutBatch, WakeOn};
use crate::replica::{self, Append, ReplayError, ReplicaConfig, Timing, message};
use archive::Archiver;
pub use backup::{CopyError, copy_history};
pub(crate) use backup::{store_final, write_checkpoint};
use catchup::CatchUp;
use channel_rates::ChannelRates;
use checkpoint::Checkpointer;
use common_tick::CommonTick;
pub use fixed::LogMismatch;
use level::Levels;
use limits::Limits;
use load::LoadLimit;
use parking::Lookups;
use peer_outbox::{Defer, PeerOutbox};
use probes::{Probe, Probes};
use reach::Reachability;
pub use recover::Recovering;
use release::Compactor;
pub use report::Report;
pub(crate) use restore::newest_checkpoint;
use rounds::Rounds;
pub(crate) use rows::{Gap, RowWriter, read_chunk, split_chunk};
use shard::Shard;
use snapshot::{Snapshots, is_snapshot};
use watermark::{Watermark, is_promise};
use writer::{Pacer, Writer};

/// Packets of other sites taken per turn.
const PACKETS_PER_TURN: usize = 256;

/// Applied entries kept in memory per shard for sites that are a little behind.
pub(super) const TAIL_BYTES_MAX: usize = 8 << 20;
/// The limit on those entries for all shards together.
const TAIL_TOTAL_BYTES_MAX: usize = 256 << 20;

/// The most payments evicted from a shard's memory in one turn.
const EVICTED_PER_TURN: u32 = 256;

/// Settings of a worker.
#[derive(Clone, Debug)]
pub struct WorkerSettings {
    /// Path of the site's configuration, used in the commands suggested to operators.
    pub config: PathBuf,
    /// This site's ID, starting at 1.
    pub site: u64,
    /// The longest wait for the worker and log before a request is rejected, microseconds.
    pub queue_delay_max_us: u64,
    /// Minimum average time between two log writes, microseconds.
    pub commit_interval_us: u64,
    /// Bytes of blocks in one log write, so that it fits the log's buffer.
    pub blocks_bytes_max: usize,
    /// One engine per shard.
    pub engines: Vec<EngineConfig>,
    /// The channels that have a limit on the cluster's charges per second, with that limit.
    pub channel_rates: Vec<(u16, u32)>,
    /// How many final payments stay in each shard's memory.
    pub recent_payments: u64,
    /// Number of sites.
    pub sites: u64,
    /// The sites that were voters when the cluster was created.
    pub voters: Vec<u64>,
    /// Sites that never lead.
    pub witnesses: Vec<u64>,
    /// Identity of the cluster.
    pub cluster: u64,
    /// Timing of the replicas.
    pub timing: Timing,
    /// This site's leadership priority.
    pub leader_priority: u8,
    /// The bytes of applied entries kept in memory per shard. A single site keeps none.
    pub tail_bytes_max: usize,
    /// Log growth between two checkpoints in bytes, or 0 for no checkpoints.
    pub checkpoint_bytes: u64,
    /// The bytes of log kept although checkpoints have made them obsolete, or 0 to keep all.
    pub keep_bytes: u64,
    /// The bytes of compressed log to keep, 0 to keep all, or `None` to compress nothing.
    pub archive_bytes: Option<u64>,
    /// Size of a segment of the log, bytes.
    pub segment_bytes: u64,
    /// When format levels rise.
    pub levels: LevelSettings,
}

impl WorkerSettings {
    /// The settings for a site's configuration.
    pub fn of(config: &Config) -> Self {
        Self {
            config: std::path::absolute(&config.path).unwrap_or_else(|_| config.path.clone()),
            site: u64::from(config.site),
            queue_delay_max_us: config.queue_delay_max_us(),
            commit_interval_us: config.log.commit_interval_us,
            blocks_bytes_max: config.worker.block_max_bytes as usize,
            engines: (0..config.shards).map(|shard| config.engine(shard)).collect(),
            channel_rates: config.channel_rates(),
            recent_payments: config.recent_payments(),
            sites: config.sites.len() as u64,
            voters: config.first_voters(),
            witnesses: config.witnesses(),
            cluster: config.cluster,
            timing: config.timing(),
            leader_priority: config.this_site().leader_priority,
            tail_bytes_max: TAIL_BYTES_MAX.min(TAIL_TOTAL_BYTES_MAX / usize::from(config.shards)),
            checkpoint_bytes: u64::from(config.log.checkpoint_mib) << 20,
            keep_bytes: u64::from(config.log.keep_mib) << 20,
            archive_bytes: config.log.archive_mib.map(|mib| u64::from(mib) << 20),
            segment_bytes: u64::from(config.log.segment_mib) << 20,
            levels: config.levels(),
        }
    }

    pub(crate) fn replica(&self, shard: u16) -> ReplicaConfig {
        ReplicaConfig {
            shard,
            site: self.site,
            voters: self.voters.clone(),
            witnesses: self.witnesses.clone(),
            preference: replica::preference(shard, &self.voters, &self.witnesses),
            seed: self.cluster,
            tail_bytes_max: if self.is_alone() { 0 } else { self.tail_bytes_max },
            timing: self.timing,
        }
    }

    fn is_alone(&self) -> bool {
        self.sites == 1
    }
}

/// Why a worker ended.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The log failed. No output was released after the failure.
    #[error("the log failed: {0}")]
    Log(#[from] LogError),
    /// The worker's timer or event descriptor failed.
    #[error("the worker cannot wait for input: {0}")]
    Sleep(std::io::Error),
    /// The recovered log is inconsistent.
    #[error("the log is inconsistent: {0}")]
    Replay(#[from] ReplayError),
    /// The configuration or the program does not match the log.
    #[error(transparent)]
    Mismatch(#[from] LogMismatch),
    /// The log lacks blocks that this site has acknowledged to a leader.
    #[error(
        "the log of shard {shard} ends with block {last}, but this site had acknowledged block \
         {known}: the disk was wiped or rolled back, and votes may be lost as well. This site \
         must not rejoin. Run `payswitch admin member remove {site}` at a healthy site, then \
         start this one with an empty data_dir and a new site ID, and run `member add` \
         (docs/operate/sites.md#replace-a-site)"
    )]
    LostBlocks {
        /// This site.
        site: u64,
        /// The shard ID.
        shard: u16,
        /// Last block in the log.
        last: u64,
        /// The last block that this site had acknowledged to the leader.
        known: u64,
    },
    /// A committed block does not fit the state.
    #[error("a committed block cannot be applied: {0}")]
    Apply(String),
    /// A leader made a block that it cannot parse. The block was not proposed.
    #[error(
        "shard {shard} produced a block that it cannot parse ({error}), which is a bug in \
         payswitch: the block was not proposed and the log is intact, so restart the site"
    )]
    Unreadable {
        /// The shard ID.
        shard: u16,
        /// What is wrong with the block.
        error: DecodeError,
    },
}

/// State shared with the site's other threads.
pub struct Shared {
    /// The queues between the worker and the network thread.
    pub exchange: Arc<Exchange>,
    /// The cluster view that the threads share.
    pub cluster_view: Arc<ClusterView>,
    /// The site's metrics.
    pub metrics: Arc<Metrics>,
    /// Set to make the worker transfer leadership of its shards to other sites.
    pub leave: AtomicBool,
    /// Set to make the worker seal its log and end.
    pub stop: AtomicBool,
    /// Whether the log's disk has only its reserve left.
    pub storage_full: AtomicBool,
    /// Whether nothing was ever written to the log.
    pub log_is_empty: Arc<AtomicBool>,
    /// The shards' status, which the worker refreshes.
    pub report: std::sync::Mutex<Report>,
}

/// A worker before its thread starts.
pub struct Worker<D: Disk = FileDisk> {
    shards: Vec<Shard>,
    log: Log<D>,
    writer: Writer,
    /// Hashes blocks in batches. `None` on CPUs that hash single blocks as fast.
    chains: Option<chains::Chains>,
    /// Paces the proposals of blocks, if there are other sites.
    proposals: Pacer,
    rounds: Rounds,
    common_tick: CommonTick,
    load: LoadLimit,
    /// How long payments wait, as a fraction of how long they may ([`LoadLimit::pressure`]).
    pressure: f32,
    /// Exempts the background jobs from throttling while disk space is low.
    low_disk_hurry: Option<[storage::pace::HurryGuard; 4]>,
    /// The channels' capacity, which is lent to an engine for each pay request.
    capacity: Capacity,
    channel_rates: ChannelRates,
    peer_outbox: PeerOutbox,
    probes: Probes,
    /// `None` where no other site can be behind.
    catch_up: Option<CatchUp>,
    checkpoints: Option<Checkpointer<D>>,
    lookups: Option<Lookups>,
    /// `None` where there is no other site.
    snapshots: Option<Snapshots<D::Files>>,
    compactor: Compactor,
    /// `None` where nothing is compressed.
    archiver: Option<Archiver<D>>,
    /// Archives deleted to free space for the log, as last logged.
    archives_removed: u64,
    /// `None` where the site keeps no books.
    books: Option<books::Feed>,
    watermark: Watermark,
    levels: Levels,
    backup_ages: backup_ages::Reporter,
    reach: Reachability,
    /// Whether a shard may still be below the lowest format level at which this site leads.
    is_below_floor: bool,
    /// Whether a format level is being raised, during which the engines get no input.
    is_raising_level: bool,
    shared: Arc<Shared>,
    settings: WorkerSettings,
    alone: bool,
    out: Box<OutBatch>,
    ticks: ticks::Ticks,
    /// The latest time that this worker has seen, monotonic microseconds.
    awake_at_us: Option<u64>,
    /// For how long this site has reached no leader.
    leaderless_us: u64,
    report_due_us: u64,
    /// The drained sites and channels that the report has.
    reported_drains: (u64, Arc<crate::engine::Drains>),
    reported_keys: crate::engine::keys::KeyStore,
    /// How current this site's copy of shard 0 is.
    first_horizon: books::Horizon,
    /// The sites that must not lead, one bit each, as last passed to the replicas.
    withdrawn: u64,
    /// Shard 0's channel names, as last passed to the other shards.
    channel_names: Arc<ChannelNames>,
    /// Channels whose configuration contradicts the log, as last logged.
    channel_mismatches: Vec<(u16, ChannelMismatch)>,
    /// Accounts without keys, by channel, as last logged.
    missing_keys: BTreeSet<(u16, ShortText)>,
    limits: Limits,
}

impl Worker {
    /// Creates a worker from recovered shards and their open log.
    ///
    /// # Errors
    /// A thread for catch-up reads or for checkpoints cannot be spawned.
    pub fn new(
        recovering: Recovering,
        log: Log,
        history: &Arc<dyn History>,
        shared: Arc<Shared>,
        settings: WorkerSettings,
    ) -> std::io::Result<Self> {
        let catch_up = match settings.is_alone() {
            true => None,
            false => Some(CatchUp::start(&log, &shared.exchange)?),
        };
        let (shards, last) = recovering.finish(history);
        let checkpoints = Checkpointer::start(
            &log,
            history,
            &shared.exchange,
            &shared.metrics,
            last,
            settings.checkpoint_bytes,
        )?;
        let snapshots = match settings.is_alone() {
            true => None,
            false => Some(Snapshots::start(
                &log,
                &shared.exchange,
                &shared.cluster_view,
                &shared.metrics,
                &settings.engines,
                history,
            )?),
        };
        let archiver = settings.archive_bytes.map(|max| Archiver::start(max, &shared.exchange));
        let archiver = archiver.transpose()?;
        let mut worker = Self::from_parts(shards, log, catch_up, shared, settings);
        worker.archiver = archiver;
        worker.lookups = Some(Lookups::start(history, &worker.shared.exchange)?);
        (worker.checkpoints, worker.snapshots) = (Some(checkpoints), snapshots);
        Ok(worker)
    }
}

impl<D: Disk> Worker<D> {
    fn from_parts(
        mut shards: Vec<Shard>,
        log: Log<D>,
        catch_up: Option<CatchUp>,
        shared: Arc<Shared>,
        settings: WorkerSettings,
    ) -> Self {
        // This must happen before any peer connection is up.
        membership::publish_removals(&shards, &shared.cluster_view);
        let keys = shards.first().map(|it| it.engine.stored_keys().clone()).unwrap_or_default();
        shared.metrics.stored_keys.send_replace(keys.clone());
        for shard in &mut shards {
            shard.replica.set_clocks(0, settings.is_alone());
            shard.replica.set_held(shard.engine.level() < settings.levels.floor);
        }
        Self {
            shards,
            log,
            catch_up,
            checkpoints: None,
            lookups: None,
            snapshots: None,
            compactor: Compactor::new(settings.keep_bytes, settings.segment_bytes, settings.site),
            archiver: None,
            archives_removed: 0,
            backup_ages: backup_ages::Reporter::default(),
            books: None,
            watermark: Watermark::new(shared.cluster_view.sites()),
            writer: Writer::new(settings.commit_interval_us, settings.is_alone()),
            chains: hashing::prefers_batches().then(Default::default),
            proposals: Pacer::new(settings.commit_interval_us, settings.is_alone()),
            rounds: Rounds::new(settings.commit_interval_us),
            common_tick: CommonTick::default(),
            probes: Probes::new(&settings),
            load: LoadLimit::new(settings.queue_delay_max_us),
            pressure: 0.0,
            low_disk_hurry: None,
            capacity: Capacity::new(settings.engines.first().map_or(0, |it| it.channels.len())),
            channel_rates: ChannelRates::new(settings.channel_rates.clone()),
            peer_outbox: PeerOutbox::new(Arc::clone(&shared.cluster_view)),
            levels: Levels::new(settings.levels, &shared.cluster_view),
            reach: Reachability::new(
                shared.cluster_view.sites(),
                settings.witnesses.contains(&settings.site),
            ),
            is_below_floor: true,
            is_raising_level: false,
            out: shared.exchange.out_batch(),
            shared,
            alone: settings.is_alone(),
            ticks: ticks::Ticks::new(settings.timing),
            settings,
            awake_at_us: None,
            leaderless_us: 0,
            report_due_us: 0,
            reported_drains: Default::default(),
            reported_keys: keys,
            first_horizon: books::Horizon::default(),
            withdrawn: 0,
            channel_names: Arc::default(),
            channel_mismatches: Vec::new(),
            missing_keys: BTreeSet::new(),
            limits: Limits::default(),
        }
    }

    /// Compacts the log when it is too long: deletes segments that checkpoints cover, after
    /// archiving them if that is configured.
    fn release_log(&mut self, now: Now) -> Result<(), WorkerError> {
        let Some(checkpoints) = self.checkpoints.as_mut().filter(|all| all.may_release()) else {
            return Ok(());
        };
        if let Some(archiver) = &mut self.archiver {
            if let Some(compressed) = archiver.run(self.log.space(), now) {
                checkpoints.release(compressed);
                return Ok(());
            }
            if !archiver.is_idle() {
                return Ok(());
            }
        }
        let (shards, log) = (&mut self.shards, &mut self.log);
        let release = self.compactor.run(shards, log, &mut self.writer, checkpoints, now)?;
        match (release, &mut self.archiver) {
            (Some(release), Some(archiver)) => archiver.submit(release),
            (Some(release), None) => checkpoints.release(release),
            (None, _) => {}
        }
        Ok(())
    }

    /// Runs one turn. Returns whether the next should follow at once.
    fn turn(&mut self, now: Now) -> Result<bool, WorkerError> {
        self.detect_stall(now.mono_us, now);
        self.take_durable(now)?;
        let (mut packets, mut batches) = (0, 0);
        if !self.alone {
            self.add_new_sites();
            self.watch_gate();
            while let Some(skipped_at) = self.ticks.take_skipped(now) {
                self.tick(skipped_at);
            }
            packets = self.take_packets(now);
            self.check_lost_blocks()?;
            self.run_probes(now);
            if self.ticks.take(now) {
                self.tick(now);
                // Skipped ticks do not replan: the next would count as late, and delay an election.
                self.plan_interval(now);
            }
        }
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.run(&mut self.shards, &self.log);
        }
        if let (Some(snapshots), Some(checkpoints)) = (&mut self.snapshots, &mut self.checkpoints) {
            snapshots.run(&mut self.shards, checkpoints, self.log.space(), now)?;
        }
        self.advance(now)?;
        let nears_floor = self.raise_to_floor(now);
        self.is_raising_level = self.raise_levels(now);
        if !self.is_raising_level {
            self.share_channel_names(now);
            self.share_drains();
            self.shards.iter_mut().for_each(|shard| shard.engine.set_time(now));
            let lag_us = self.probes.clock_lag_us(&self.shards, now);
            self.shards.iter_mut().for_each(|shard| shard.engine.set_clock_lag(lag_us));
            self.channel_rates.run(&mut self.capacity, &self.shared.cluster_view, now);
            let channels = self.shared.metrics.channels().iter();
            self.capacity.set_signing(channels.map(|it| it.provider.link_signing()));
            self.capacity.count(self.shards.iter_mut().map(|shard| &mut shard.engine), now);
            if let Some(lookups) = &mut self.lookups {
                lookups.run(&mut self.shards, &mut self.capacity, &self.shared, now);
            }
            batches = self.drain_inbox(now);
        }
        if !self.alone {
            self.run_handovers(now);
        }
        self.run_timers(now)?;
        let written = self.write(now)?;
        self.report_drains(now);
        self.release_outputs(now);
        let (appended, space) = (self.writer.appended_bytes(), self.log.space());
        let shards = &mut self.shards;
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.run(shards, appended, space, now);
        }
        let mut more_to_evict = false;
        for shard in &mut self.shards {
            more_to_evict |=
                shard.engine.evict(self.settings.recent_payments, EVICTED_PER_TURN, now);
        }
        self.backup_ages.run(&self.shared, now);
        self.release_log(now)?;
        self.watermark.run(&mut self.shards, &self.shared.cluster_view, now);
        self.deliver_blocks(now);
        self.refresh_report(now);
        // While all shards are stable, a packet or a write rarely leaves work for a second turn.
        let is_done = || self.ticks.is_quiet() && !self.shards.iter().any(Shard::has_outputs);
        Ok(batches > 0 || more_to_evict || nears_floor || (packets > 0 || written) && !is_done())
    }

    /// Decides what may wait until the next heartbeat or tick.
    fn plan_interval(&mut self, now: Now) {
        let is_writing = now.mono_us < self.writer.submitted_us + self.settings.timing.tick_us;
        let is_busy = self.rounds.is_busy() && is_writing;
        let is_stable = self.shards.iter().all(|shard| shard.replica.is_stable());
        let leads = self.shards.iter().any(|shard| shard.replica.leads());
        self.ticks.set_quiet(is_stable && !is_busy);
        self.peer_outbox.tick(match is_busy {
            true => Defer::Heartbeats,
            false if is_stable && leads && self.probes.leases_have_slack(self.members()) => {
                Defer::Responses
            }
            false => Defer::Nothing,
        });
    }

    /// Notifies the replicas of the log writes that have become durable.
    fn take_durable(&mut self, now: Now) -> Result<(), WorkerError> {
        self.reach.disk.advance(self.log.in_flight() || self.log.unsubmitted(), now.mono_us);
        let Some(Lsn(lsn)) = self.log.poll()? else { return Ok(()) };
        self.reach.disk.write_completed();
        for shard in &mut self.shards {
            shard.replica.on_durable(lsn);
        }
        let metrics = &self.shared.metrics;
        let took_us = now.mono_us.saturating_sub(self.writer.submitted_us);
        self.writer.pace.record_write_time(took_us);
        self.proposals.record_write_time(took_us);
        metrics.fsync.record(took_us);
        metrics.batches.add(1);
        Ok(())
    }

    /// Feeds messages of other sites to the replicas; returns how many packets.
    fn take_packets(&mut self, now: Now) -> usize {
        let mut taken = 0;
        while taken < PACKETS_PER_TURN {
            let Some(packet) = self.shared.exchange.pop_packet() else { break };
            if self.shared.cluster_view.is_forced_out(packet.from) {
                // A forced quorum excluded the sender, whose log may have diverged. Ignore it: it
                // must not receive this log, not even the record of its own removal.
                taken += 1;
                continue;
            }
            self.probes.record_packet(packet.from);
            let mut bytes = packet.bytes;
            if reach::is_reach(&bytes) {
                taken += 1;
                if self.reach.receive(packet.from, &bytes, &mut self.shards, now).is_none() {
                    self.shared.metrics.packets_rejected.add(1);
                }
                continue;
            }
            if handover::is_handover(&bytes) {
                taken += 1;
                let is_rejected = self.receive_requests(packet.from, &bytes, now).is_none();
                self.shared.metrics.packets_rejected.add(is_rejected.into());
                continue;
            }
            if channel_rates::is_demand(&bytes) {
                taken += 1;
                let is_rejected = self.channel_rates.receive(packet.from, &bytes, now).is_none();
                self.shared.metrics.packets_rejected.add(is_rejected.into());
                continue;
            }
            if is_promise(&bytes) {
                taken += 1;
                let is_rejected = self.watermark.receive(packet.from, &bytes, now).is_none();
                self.shared.metrics.packets_rejected.add(is_rejected.into());
                continue;
            }
            if let Some(probe) = Probe::decode(&bytes) {
                taken += 1;
                self.probes.receive(packet.from, probe, &self.shared, now);
                continue;
            }
            if backup_ages::receive(packet.from, &bytes, &self.shared, now) {
                taken += 1;
                continue;
            }
            if is_snapshot(&bytes) {
                taken += 1;
                let Some(snapshots) = &mut self.snapshots else { continue };
                match snapshots.receive(packet.from, &bytes) {
                    Ok(Some(announced)) => self.levels.receive(packet.from, announced, now),
                    Ok(None) => {}
                    Err(_) => self.shared.metrics.packets_rejected.add(1),
                }
                continue;
            }
            loop {
                match message::decode(&mut bytes) {
                    Ok(None) => break,
                    Ok(Some((shard, message))) if message.from == u64::from(packet.from) => {
                        if let Some(shard) = self.shards.get_mut(usize::from(shard)) {
                            shard.replica.receive(message);
                        }
                    }
                    Ok(Some(_)) | Err(_) => {
                        self.shared.metrics.packets_rejected.add(1);
                        break;
                    }
                }
            }
            taken += 1;
        }
        let gone = self.shared.cluster_view.take_gone();
        if gone != 0 {
            self.ticks.set_quiet(false);
            for site in (1..64).filter(|site| gone >> site & 1 == 1) {
                for shard in &mut self.shards {
                    shard.replica.peer_gone(site);
                    shard.handover.expected.sender_gone(site as u8);
                }
            }
        }
        taken
    }

    /// Stops a site whose log lacks acknowledged blocks, before it promises anything more.
    fn check_lost_blocks(&self) -> Result<(), WorkerError> {
        for Shard { replica, .. } in &self.shards {
            if let Some(known) = replica.lost_index() {
                let (site, shard, last) = (self.settings.site, replica.shard(), replica.last());
                return Err(WorkerError::LostBlocks { site, shard, last, known });
            }
        }
        Ok(())
    }

    fn tick(&mut self, now: Now) {
        self.update_withdrawn();
        self.publish_site_state();
        let excluded =
            reach::Excluded { withdrawn: self.withdrawn, in_backoff: self.probes.in_backoff(now) };
        self.reach.run(&mut self.shards, &self.capacity, &self.shared, excluded, now);
        self.adapt_replicas(now);
        self.share_isolation(now);
        // The shards share a disk, so a stall that one detects applies to all.
        let stalled = self.shards.iter().any(|shard| shard.replica.is_stalled());
        let bad_disk = self.shared.metrics.history_damaged.value() > 0
            || self.shared.storage_full.load(Ordering::Relaxed);
        let level = self.shards.iter().map(|shard| shard.engine.level()).max();
        let readers = level.map_or(u64::MAX, |level| self.levels.readers(level, now));
        let stores_nothing = self.checkpoints.as_ref().is_some_and(Checkpointer::is_failing);
        for shard in &mut self.shards {
            shard.watch_lease(now);
            shard.replica.set_stalled(stalled);
            shard.replica.set_readers(readers);
            shard.update_fitness(bad_disk, stores_nothing, self.reach.is_health_known(now), now);
            shard.replica.tick();
        }
    }

    /// Passes shard 0's channel names to the other shards.
    fn share_channel_names(&mut self, now: Now) {
        let Some((first, others)) = self.shards.split_first_mut() else { return };
        let names = first.engine.channel_names();
        if Arc::ptr_eq(names, &self.channel_names) {
            return;
        }
        self.channel_names = Arc::clone(names);
        for shard in others {
            shard.engine.sync_channel_names(names, now, &mut shard.out);
        }
    }

    /// Tells the other shards which channels are drained in shard 0.
    fn share_drains(&mut self) {
        let Some((first, others)) = self.shards.split_first_mut() else { return };
        others.iter_mut().for_each(|shard| shard.engine.sync_drains(&first.engine));
    }

    /// Tells the engines whether a member is unreachable, and then which channels still respond.
    fn share_isolation(&mut self, now: Now) {
        let lacks_member = self.members() & !self.probes.live() != 0;
        self.shards.iter_mut().for_each(|shard| shard.engine.set_lacks_member(lacks_member, now));
        if lacks_member && let Some((first, others)) = self.shards.split_first_mut() {
            others.iter_mut().for_each(|shard| shard.engine.sync_response_times(&mut first.engine));
        }
    }

    /// Passes the sites that must not lead to the replicas.
    fn update_withdrawn(&mut self) {
        let mut withdrawn = self.shards.first().map_or(0, |shard| shard.engine.drained());
        if self.shared.leave.load(Ordering::Acquire) {
            withdrawn |= 1 << self.settings.site;
        }
        if withdrawn != self.withdrawn {
            self.withdrawn = withdrawn;
            for shard in &mut self.shards {
                shard.replica.set_barred(withdrawn);
            }
        }
    }

    /// Dispatches the replicas' outputs: frames to the writer, messages to the outbox, steps to the
    /// engines.
    fn advance(&mut self, now: Now) -> Result<(), WorkerError> {
        if let Some(chains) = &mut self.chains {
            chains.extend(&mut self.shards);
        }
        for (at, shard) in self.shards.iter_mut().enumerate() {
            if !shard.has_outputs() {
                continue;
            }
            shard.advance(now)?;
            if let Some(snapshots) = &mut self.snapshots {
                snapshots.enqueue(at, shard);
            }
            if !self.alone && matches!(shard.raft_out.appends.front(), Some(Append::Block(..))) {
                self.rounds.note_arrival(shard.replica.leader(), now.mono_us);
            }
            self.writer.enqueue(at, &mut shard.raft_out);
            self.peer_outbox.add(shard.replica.shard(), &mut shard.raft_out.messages);
            let (id, term) = (shard.replica.shard(), shard.replica.term());
            let leader = shard.replica.leader() as u8;
            let changed = self.shared.cluster_view.publish_leader(id, term, leader);
            if changed && leader == self.shared.cluster_view.site() {
                // The new leader is published before its merchants reach the network thread. This
                // entry follows them in the output batch, and signals that all have arrived.
                self.out.newly_led.push((id, term));
            }
            if changed && !self.alone {
                self.ticks.set_quiet(false);
                match leader {
                    0 => info!(shard = id, term, "shard {id}: no leader"),
                    site => info!(shard = id, term, "shard {id}: site {site} leads"),
                }
            }
        }
        Ok(())
    }

    fn run_timers(&mut self, now: Now) -> Result<(), WorkerError> {
        for shard in &mut self.shards {
            if shard.is_changing_level() || shard.is_paused() {
                shard.due_us = None;
                continue;
            }
            shard.due_us = shard.engine.next_due();
            if shard.due_us.is_some_and(|due| due <= now.mono_us) {
                let tick = |it: &mut Shard| it.engine.handle(Input::Tick, now, &mut it.out);
                shard.with_capacity(&mut self.capacity, tick).map_err(apply_error)?;
                shard.due_us = shard.engine.next_due();
            }
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        !self.log.in_flight()
            && self.out.is_empty()
            && self.writer.is_empty()
            && self.shards.iter().all(|shard| shard.out.block.is_empty())
    }

    /// How long the worker may sleep, microseconds, and which kinds of input should wake it sooner.
    fn plan_sleep(&self, now: Now) -> (u64, WakeOn) {
        let due = self.shards.iter().filter_map(|shard| shard.due_us).min();
        let mut timeout = due.map_or(50_000, |due| due.saturating_sub(now.mono_us)).min(50_000);
        if !self.alone {
            let due_us = self.ticks.wake_us().min(self.probes.deadline_us());
            timeout = timeout.min(due_us.saturating_sub(now.mono_us));
        }
        if let Some(due) = self.checkpoints.as_ref().and_then(Checkpointer::due_us) {
            timeout = timeout.min(due.saturating_sub(now.mono_us));
        }
        // Other sites are not kept waiting for our next write.
        let mut wake_on = WakeOn::All;
        let in_flight = self.log.in_flight();
        // While the log waits for a segment, polling does not help: the log wakes the worker.
        let may_write = !in_flight && !self.log.unsubmitted();
        let blocks = self.open_blocks().0 > 0;
        if self.alone {
            if may_write && blocks {
                timeout = timeout.min(self.writer.pace.due_us.saturating_sub(now.mono_us));
                wake_on = WakeOn::Nothing;
            } else if self.writer.pace.busy && in_flight {
                // The completion wakes us; batches that arrive meanwhile can wait for it.
                wake_on = WakeOn::Nothing;
            }
        } else {
            if let Some(tick_us) = self.common_tick.awaited_us() {
                timeout = timeout.min(tick_us.saturating_sub(now.mono_us));
            } else if blocks && self.can_queue_blocks() {
                timeout = timeout.min(self.proposals.due_us.saturating_sub(now.mono_us));
                let in_round = self.rounds.is_busy().then(|| self.rounds.is_replicating());
                if in_round.unwrap_or(self.proposals.busy) {
                    // Requests that arrive meanwhile join these blocks.
                    wake_on = WakeOn::Packets;
                }
            }
            if may_write && !self.writer.is_empty() {
                timeout = timeout.min(self.writer.wait_us(now));
            }
        }
        if !self.out.is_empty() {
            timeout = timeout.min(200);
        }
        if self.is_raising_level {
            // New requests must wait for the level change, which takes milliseconds.
            (timeout, wake_on) = (timeout.min(1_000), wake_on.min(WakeOn::Packets));
        }
        (timeout, wake_on)
    }
}

fn apply_error(error: ApplyError) -> WorkerError {
    match error {
        ApplyError::UnknownLevel(_) => LogMismatch::Level(error).into(),
        error => WorkerError::Apply(error.to_string()),
    }
}
