//! Starts the simulated sites, runs their workers' turns, carries their packets and crashes them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::message::kind;
use raft::eraftpb::Entry;
use storage::LogError;
use storage::disk::Tear;

use super::super::faults::CrashPhase;
use super::super::setup::{Flaw, MS, SECOND};
use super::super::site::Process;
use super::{Cluster, Event};
use crate::engine::Input;
use crate::engine::input::Waiter;
use crate::queues::cluster_view::Traffic;
use crate::queues::exchange::{Item, Packet, WakeOn};
use crate::replica::WantedEntries;
use crate::worker::snapshot::{chunk_position, is_snapshot};
use crate::worker::{WorkerError, catchup};

/// The approximate duration of a turn: one iteration of a worker's loop.
const TURN_US: u64 = 15;

impl Cluster {
    /// Restarts a site whose host's clock is ahead by `ahead_us`.
    pub(in crate::worker::sim) fn restart_ahead(&mut self, site_id: u8, ahead_us: u64) {
        self.crash(site_id, Tear::Nothing, SECOND, true);
        self.boot_ahead(site_id, ahead_us);
    }

    /// Returns the number of terms in which a site has led since its start.
    pub(in crate::worker::sim) fn terms_led(&self, site_id: u8) -> u64 {
        let process = self.sites[usize::from(site_id) - 1].process.as_ref().expect("it runs");
        process.worker.shards.iter().map(|shard| shard.replica.counters().elections).sum()
    }

    pub(super) fn boot(&mut self, site_id: u8) {
        self.boot_ahead(site_id, 0);
    }

    fn boot_ahead(&mut self, site_id: u8, ahead_us: u64) {
        let skew_us = ahead_us + self.random.below(self.setup.skew_us);
        let site = &mut self.sites[usize::from(site_id) - 1];
        if site.process.is_some() {
            return;
        }
        // Only site 1 loses its history, because data that a majority has lost cannot be recovered.
        let may_lose = site_id == 1 && self.setup.flaw.is_none() && self.faults_enabled;
        if may_lose && self.setup.mix.happens(&mut self.random, "lost history", 40) {
            site.history = crate::init::testing::history();
        }
        if !site.boot(&self.clock, &self.setup, skew_us) {
            let down_us = self.random.between(20 * MS, SECOND);
            return self.crash(site_id, Tear::Sectors, down_us, false);
        }
        let boot_id = u64::from(site.boot_id);
        self.trace.add(boot_id);
        let waiter = Waiter {
            connection: 100 + boot_id,
            stream: 1,
            kind: kind::SUBSCRIBE,
            correlation: boot_id,
        };
        self.deliver(site_id, [(0, Item::Input(Input::Subscribe { waiter, gateway: 1 }))]);
        for channel in 1..=self.setup.channels.len() as u16 {
            let up = !self.channels_down.contains_key(&(site_id, channel));
            self.deliver(site_id, [(0, Item::Input(Input::ChannelUp { channel, up }))]);
        }
        self.schedule_turn(site_id, 0);
    }

    /// Queues items for a site's worker. Returns `false` if it cannot take them.
    pub(super) fn deliver<const N: usize>(&mut self, site: u8, items: [(u16, Item); N]) -> bool {
        let now = self.now();
        let process = &self.sites[usize::from(site) - 1].process;
        let taken = process.as_ref().is_some_and(|process| process.push(now, items));
        self.wake(site, WakeOn::All);
        taken
    }

    /// Wakes a sleeping worker for new input, if the `WakeOn` that it chose is at least `least`.
    pub(super) fn wake(&mut self, site: u8, least: WakeOn) {
        let process = &self.sites[usize::from(site) - 1].process;
        if process.as_ref().is_some_and(|process| process.wake_on >= least) {
            let after = self.random.between(3, 20);
            self.schedule_turn(site, after);
        }
    }

    pub(super) fn schedule_turn(&mut self, site: u8, after_us: u64) {
        let at = self.now() + after_us;
        let turn = self.last_event_id + 1;
        let process = &mut self.sites[usize::from(site) - 1].process;
        let Some(process) = process.as_mut().filter(|process| process.next_turn.0 > at) else {
            return;
        };
        process.next_turn = (at, turn);
        self.schedule(after_us, Event::Turn(site, turn));
    }

    pub(super) fn turn(&mut self, site_id: u8, turn: u64) {
        self.update_links(site_id);
        self.run_pings(site_id);
        self.note_snapshot_progress(site_id);
        let now_us = self.now();
        let site = &mut self.sites[usize::from(site_id) - 1];
        let Some(process) = site.process.as_mut().filter(|p| p.next_turn.1 == turn) else {
            return;
        };
        process.next_turn = (u64::MAX, 0);
        if process.paused_until_us > now_us {
            let after = process.paused_until_us - now_us;
            return self.schedule_turn(site_id, after);
        }
        if let Some(after) = self.busy.start_turn(site_id, &mut self.random, now_us) {
            return self.schedule_turn(site_id, after);
        }
        let crash_at = self.pending_crashes[usize::from(site_id) - 1]
            .as_ref()
            .filter(|crash| site.disk.writes() >= crash.at_write)
            .map(|crash| crash.phase);
        if crash_at == Some(CrashPhase::Before) {
            return self.crash_as_planned(site_id);
        }
        let clocks = process.clocks(now_us);
        let busy = match process.worker.turn(clocks) {
            Ok(busy) => busy,
            Err(error) => {
                let forgot = matches!(error, WorkerError::LostBlocks { .. });
                let loss_is_expected = self.setup.flaw == Some(Flaw::SkipSyncStartAgain);
                assert!(!forgot || loss_is_expected, "forgotten: site {site_id}: {error}");
                let is_disk =
                    matches!(error, WorkerError::Log(LogError::Poisoned(_) | LogError::Disk(_)));
                assert!(is_disk || forgot, "block: site {site_id}: {error}");
                // As in production, the process exits without releasing any output.
                self.trace.add(u64::from(site_id));
                let down_us = self.random.between(20 * MS, SECOND);
                return self.crash(site_id, Tear::Sectors, down_us, true);
            }
        };
        let wrote = process.worker.writer.appended_bytes() > 0;
        let is_empty = process.shared.log_is_empty.load(Ordering::Relaxed);
        assert!(!wrote || !is_empty, "an empty log: site {site_id} has written to it");
        self.checker.check_site(site_id, process, now_us, &self.setup);
        let read_back = read_back(process);
        let (sleep_us, listens) = process.worker.plan_sleep(clocks);
        process.wake_on = listens;
        let mut led = process.worker.shards.iter().map(|it| &it.replica).filter(|it| it.leads());
        let view = &process.shared.cluster_view;
        self.cost.without_lease +=
            u64::from(led.any(|it| !view.may_send(it.shard(), clocks.mono_us)));
        self.cost.turns += 1;
        self.cost.wake_ups += u64::from(!busy);
        let disk_us = site.disk_due_us.get().map(|due| due.saturating_sub(now_us));
        let shared = Arc::clone(&process.shared);
        if crash_at == Some(CrashPhase::Unsent) {
            return self.crash_as_planned(site_id);
        }
        for to in (1..=self.setup.sites).filter(|to| *to != site_id) {
            let mut has_sent = false;
            for traffic in [Traffic::Urgent, Traffic::Bulk, Traffic::Snapshots] {
                while let Some(packet) =
                    shared.cluster_view.route(to).and_then(|route| route.queue(traffic).take())
                {
                    match traffic {
                        Traffic::Snapshots => self.post_snapshot(site_id, to, packet.into()),
                        _ => self.send_packet(site_id, to, packet.into()),
                    }
                    has_sent = true;
                }
            }
            self.cost.packets += u64::from(has_sent);
        }
        if crash_at == Some(CrashPhase::PeersSent) {
            return self.crash_as_planned(site_id);
        }
        self.run_pings(site_id);
        self.release_sends(site_id, &[]);
        while let Some(mut out) = shared.exchange.pop_out() {
            self.take_outputs(site_id, &mut out);
            shared.exchange.recycle_out(out);
        }
        if crash_at == Some(CrashPhase::After) {
            return self.crash_as_planned(site_id);
        }
        let boot_id = self.sites[usize::from(site_id) - 1].boot_id;
        self.schedule_work(site_id);
        for (shard, wanted, entries) in read_back {
            let entries = if self.is_lost() { Vec::new() } else { entries };
            let after = self.random.between(100, 5 * MS);
            self.schedule(after, Event::Fetched { site: site_id, boot_id, shard, wanted, entries });
        }
        if busy {
            let turn_us = TURN_US + self.random.below(TURN_US);
            return self.schedule_turn(site_id, turn_us);
        }
        self.schedule_turn(site_id, sleep_us.max(TURN_US));
        if let Some(disk_us) = disk_us {
            self.schedule_turn(site_id, disk_us.max(TURN_US));
        }
    }

    /// Schedules the jobs of the worker's background threads for later.
    fn schedule_work(&mut self, site_id: u8) {
        let site = &mut self.sites[usize::from(site_id) - 1];
        let boot_id = site.boot_id;
        if site.process.as_mut().is_some_and(Process::claim_work) {
            let after = self.random.between(20, MS);
            self.schedule(after, Event::Work { site: site_id, boot_id });
        }
    }

    /// Runs one job, or kills the process at some step of it.
    pub(super) fn work(&mut self, site_id: u8, boot_id: u32) {
        let dies = self.happens("crash in a job", 1);
        let first_checkpoints = self.random.percent(50);
        let site = &mut self.sites[usize::from(site_id) - 1];
        if site.boot_id != boot_id || site.process.is_none() {
            return;
        }
        self.trace.add(0x303);
        if dies {
            site.disk.fail_files_after(self.random.below(8));
        }
        site.work(first_checkpoints);
        if dies {
            let down_us = self.random.between(20 * MS, SECOND);
            return self.crash(site_id, Tear::Nothing, down_us, false);
        }
        self.wake(site_id, WakeOn::Packets);
        self.schedule_work(site_id);
    }

    pub(super) fn crash_as_planned(&mut self, site_id: u8) {
        if let Some(crash) = self.pending_crashes[usize::from(site_id) - 1].take() {
            self.crash(site_id, crash.tear, crash.down_us, crash.hint);
        }
    }

    pub(super) fn crash(&mut self, site_id: u8, tear: Tear, down_us: u64, hint: bool) {
        self.trace.add(0xdead);
        if self.verbose {
            println!("{:>10} site {site_id} crashes, {tear:?}", self.now());
        }
        self.crashes += 1;
        self.detours.retain(|(from, _), _| *from != site_id);
        self.pending_crashes[usize::from(site_id) - 1] = None;
        self.sites[usize::from(site_id) - 1].crash(tear);
        self.schedule(down_us, Event::Boot(site_id));
        if hint {
            self.announce_crash(site_id);
        }
    }

    /// Informs the other sites that a site's process has exited.
    pub(super) fn announce_crash(&mut self, about: u8) {
        for at in (1..=self.setup.sites).filter(|at| *at != about) {
            let after = self.random.below(3 * MS);
            self.schedule(after, Event::CrashHint { at, about });
        }
    }

    pub(super) fn stop(&mut self, site_id: u8, boot_id: u32, down_us: u64) {
        let site = &mut self.sites[usize::from(site_id) - 1];
        if site.boot_id != boot_id {
            return;
        }
        let Some(process) = site.process.take() else { return };
        // Closing fails if the disk does.
        drop(process.worker.log.close());
        self.crash(site_id, Tear::Nothing, down_us, true);
    }

    pub(super) fn send_packet(&mut self, from: u8, to: u8, bytes: Bytes) {
        self.trace.add(u64::from(from) << 8 | u64::from(to));
        self.trace.add_bytes(&bytes);
        let is_lossy = self.faults_enabled && self.setup.mix.weight("lost packet") > 0;
        let loss = self.loss_percents.iter().copied().max().unwrap_or(0) + u64::from(is_lossy);
        if self.random.percent(loss) {
            return;
        }
        let is_duplicated = self.happens("duplicate packet", 2);
        // Chunks share an ordered stream, so only a fault lets one overtake another.
        let is_chunk = is_snapshot(&bytes) && chunk_position(&bytes).is_some();
        let usual = if is_chunk { 150 } else { MS };
        for _ in 0..1 + u64::from(is_duplicated) {
            let slow = self.random.below(100) < loss * 3;
            let most = if slow { 80 * MS } else { usual };
            let added_us = self.degraded.round_trip_us([from, to], self.now()) / 2;
            let after = self.setup.one_way_us + added_us + self.random.between(150, most);
            let after = if self.is_relayed(from, to) { 2 * after } else { after };
            self.schedule(after, Event::Packet { from, to, bytes: bytes.clone() });
        }
    }

    pub(super) fn receive_packet(&mut self, from: u8, to: u8, bytes: Bytes) {
        let is_cut = self.cuts.contains_key(&(from, to)) && !self.is_relayed(from, to);
        if is_cut || self.degraded.is_cut([from, to], self.now()) {
            return;
        }
        let process = &self.sites[usize::from(to) - 1].process;
        let Some(process) = process else { return };
        // A full queue drops the packet, as in production.
        drop(process.shared.exchange.push_packet(Packet { from, bytes }));
        self.wake(to, WakeOn::Packets);
    }

    pub(super) fn cut(&mut self, from: u8, to: u8, cut: bool) {
        let times = self.cuts.entry((from, to)).or_insert(0);
        *times = if cut { *times + 1 } else { times.saturating_sub(1) };
        if *times == 0 {
            self.cuts.remove(&(from, to));
        }
    }
}

/// Reads from the log the old blocks that other sites need, as the worker's reader does.
fn read_back(process: &mut Process) -> Vec<(usize, WantedEntries, Vec<Entry>)> {
    let mut found = Vec::new();
    let log = &process.worker.log;
    for (at, shard) in process.worker.shards.iter_mut().enumerate() {
        while let Some(wanted) = shard.replica.take_wanted() {
            let route = log.plan_read(shard.replica.shard(), wanted.from, wanted.to);
            let max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(usize::MAX);
            let entries = route.map(|route| catchup::read(&mut log.reader(), &route, max_bytes));
            found.push((at, wanted, entries.unwrap_or_default()));
        }
    }
    found
}
