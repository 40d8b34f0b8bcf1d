//! Starts and ends the simulated faults.

use std::sync::atomic::Ordering;

use storage::disk::{self, Tear};

use super::super::faults::{CrashPhase, Fault, Victim};
use super::super::setup::MS;
use super::super::site::Site;
use super::{Cluster, Degraded, Event, PendingCrash};
use crate::engine::Input;
use crate::engine::input::AdminCommand;
use crate::queues::exchange::{Item, WakeOn};

/// A pause of this length breaks a site's connections to native channels (payswitch's own QUIC
/// protocol). It is their idle timeout, less the time between keep-alives.
const SEVERING_US: u64 = 750 * MS;
const RECONNECT_US: u64 = 80 * MS;

impl Cluster {
    /// Whether a provider's response is lost because a long pause broke the site's connection. Runs
    /// with real providers' protocols are exempt: their TCP responses wait in the kernel.
    pub(super) fn is_severed(&self, site: u8) -> bool {
        self.severed_until_us.get(&site).is_some_and(|until_us| self.now() < *until_us)
            && self.setup.provider_kinds().is_empty()
    }

    pub(super) fn victim(&self, victim: Victim) -> u8 {
        match victim {
            Victim::Site(site) => site,
            Victim::Leader(shard) => {
                let leads = |site: &&Site| {
                    let process = site.process.as_ref();
                    process.is_some_and(|p| p.worker.shards[usize::from(shard)].replica.leads())
                };
                self.sites.iter().find(leads).map_or(1, |site| site.id)
            }
        }
    }

    pub(super) fn inject_if_enabled(&mut self, fault: Fault) {
        self.trace.add(0xfa17);
        if self.faults_enabled {
            self.inject(fault);
        }
    }

    /// Starts a fault, even in a run whose random faults are turned off.
    pub(in crate::worker::sim) fn inject(&mut self, fault: Fault) {
        if self.verbose {
            println!("{:>10} {fault:?}", self.now());
        }
        match fault {
            Fault::Crash { victim, writes, phase, tear, down_us, hint } => {
                let site = self.victim(victim);
                let at_write = self.sites[usize::from(site) - 1].disk.writes() + writes;
                let pending = PendingCrash { at_write, phase, tear, down_us, hint };
                self.pending_crashes[usize::from(site) - 1] = Some(pending);
            }
            Fault::Blackout { tear, down_us } => {
                for site in 1..=self.setup.sites {
                    if self.sites[usize::from(site) - 1].process.is_some() {
                        let after = self.random.below(100 * MS);
                        self.crash(site, tear, down_us + after, false);
                    }
                }
            }
            Fault::DiskError { victim } => {
                let site = &self.sites[usize::from(self.victim(victim)) - 1];
                let nth = site.disk.writes();
                site.disk.inject(disk::Fault::FailWrite { nth, errno: 5 });
            }
            Fault::SlowDisk { victim, times, for_us } => {
                let site = self.victim(victim);
                self.sites[usize::from(site) - 1].slow_down(times);
                self.schedule(for_us, Event::FaultEnd(fault, site));
            }
            Fault::Cut { victim, to, from, for_us, hint } => {
                let site = self.victim(victim);
                self.cut_off(site, to, from, true);
                if hint {
                    self.announce_crash(site);
                }
                self.schedule(for_us, Event::FaultEnd(fault, site));
            }
            Fault::CutLink { from, to, for_us } => {
                self.cut(from, to, true);
                self.schedule(for_us, Event::FaultEnd(fault, from));
            }
            Fault::SlowSite { victim, round_trip_us, for_us } => {
                self.degraded.add_delay(
                    Some(self.victim(victim)),
                    round_trip_us,
                    self.now() + for_us,
                );
            }
            Fault::SlowLinks { round_trip_us, for_us } => {
                self.degraded.add_delay(None, round_trip_us, self.now() + for_us);
            }
            Fault::Flap { victim, down_us, up_us, for_us } => {
                let during = self.now()..self.now() + for_us;
                self.degraded.add_flap(self.victim(victim), during, down_us, up_us);
            }
            Fault::Storm { loss, for_us } => {
                self.loss_percents.push(loss);
                self.schedule(for_us, Event::FaultEnd(fault, 1));
            }
            Fault::Pause { victim, for_us } => {
                let site = self.victim(victim);
                let until_us = self.now() + for_us;
                if let Some(process) = &mut self.sites[usize::from(site) - 1].process {
                    process.paused_until_us = until_us;
                }
                if for_us >= SEVERING_US {
                    self.severed_until_us.insert(site, until_us);
                    // The worker resumes before its channels' links detect their broken
                    // connections.
                    self.schedule(for_us + MS / 4, Event::FaultEnd(fault, site));
                }
            }
            Fault::Stop { site, down_us } => {
                let found = &self.sites[usize::from(site) - 1];
                if let Some(process) = &found.process {
                    process.shared.leave.store(true, Ordering::Release);
                    let boot_id = found.boot_id;
                    self.schedule(200 * MS, Event::Stop { site, boot_id, down_us });
                }
            }
            Fault::FalseHints { victim, for_us } => {
                for _ in 0..for_us / (20 * MS) {
                    let at = self.random.between(1, u64::from(self.setup.sites)) as u8;
                    let about = self.victim(victim);
                    let after = self.random.below(for_us);
                    self.schedule(after, Event::CrashHint { at, about });
                }
                let at = self.random.between(1, u64::from(self.setup.sites)) as u8;
                let after = self.random.below(for_us);
                let crash = Fault::Crash {
                    victim: Victim::Site(at),
                    writes: self.random.below(3),
                    phase: CrashPhase::After,
                    tear: Tear::Nothing,
                    down_us: self.random.below(3 * MS),
                    hint: false,
                };
                self.schedule(after, Event::Fault(crash));
            }
            Fault::ElectionChaos { for_us, .. } => self.disrupt_elections(fault, for_us),
            Fault::FalseHint { at, about } => self.schedule(0, Event::CrashHint { at, about }),
            Fault::Transfer { shard, to } => {
                for site in 1..=self.setup.sites {
                    self.deliver(site, [(shard, Item::Transfer(1, u16::from(to)))]);
                }
            }
            Fault::Drain { site, for_us } => {
                self.drain(site, true);
                self.schedule(for_us, Event::FaultEnd(fault, site));
            }
            Fault::ChannelDown { victim, channel, for_us } => {
                let site = self.victim(victim);
                *self.channels_down.entry((site, channel)).or_insert(0) += 1;
                self.deliver(site, [(0, Item::Input(Input::ChannelUp { channel, up: false }))]);
                self.schedule(for_us, Event::FaultEnd(fault, site));
            }
            Fault::ChannelLost { victim, channel } => {
                let site = self.victim(victim);
                self.deliver(site, [(0, Item::Input(Input::LinkLost { channel }))]);
            }
        }
    }

    pub(super) fn disrupt_elections(&mut self, fault: Fault, for_us: u64) {
        let Fault::ElectionChaos { loss, .. } = fault else { return };
        for site in 1..=self.setup.sites {
            if self.sites[usize::from(site) - 1].process.is_some() {
                let down_us = self.random.below(10 * MS);
                self.crash(site, Tear::Prefix, down_us, false);
            }
            let again = Fault::Crash {
                victim: Victim::Site(site),
                writes: self.random.between(1, 3),
                phase: CrashPhase::After,
                tear: Tear::Nothing,
                down_us: self.random.below(3 * MS),
                hint: false,
            };
            let after = self.random.below(for_us);
            self.schedule(after, Event::Fault(again));
        }
        self.loss_percents.push(loss);
        self.schedule(for_us, Event::FaultEnd(fault, 1));
    }

    pub(super) fn cut_off(&mut self, site: u8, to: bool, from: bool, cut: bool) {
        for other in (1..=self.setup.sites).filter(|other| *other != site) {
            if to {
                self.cut(other, site, cut);
            }
            if from {
                self.cut(site, other, cut);
            }
        }
    }

    pub(super) fn drain(&mut self, target: u8, is_drained: bool) {
        let others = !(1 << target);
        for site in 1..=self.setup.sites {
            let command = AdminCommand::SetDrained { site: target, drained: is_drained, others };
            self.command(site, 0, command);
        }
    }

    /// Undrains all sites. Call this repeatedly, because the command is lost without a leader.
    pub(super) fn end_drains(&mut self) {
        let drained = self.checker.shadow(0).drained();
        for site in (1..=self.setup.sites).filter(|site| drained >> site & 1 == 1) {
            self.drain(site, false);
        }
    }

    pub(super) fn end_fault(&mut self, fault: Fault, site: u8) {
        match fault {
            Fault::SlowDisk { .. } => self.sites[usize::from(site) - 1].slow_down(1),
            Fault::Cut { to, from, .. } => self.cut_off(site, to, from, false),
            Fault::CutLink { from, to, .. } => self.cut(from, to, false),
            Fault::Storm { loss, .. } | Fault::ElectionChaos { loss, .. } => {
                if let Some(at) = self.loss_percents.iter().position(|known| *known == loss) {
                    self.loss_percents.remove(at);
                }
            }
            Fault::Pause { .. } => {
                let victim = Victim::Site(site);
                for channel in 1..=self.setup.channels.len() as u16 {
                    if self.setup.product(channel).is_none() {
                        self.inject(Fault::ChannelLost { victim, channel });
                        self.inject(Fault::ChannelDown { victim, channel, for_us: RECONNECT_US });
                    }
                }
            }
            Fault::Drain { .. } => self.drain(site, false),
            Fault::ChannelDown { channel, .. } => {
                let times = self.channels_down.entry((site, channel)).or_insert(1);
                *times -= 1;
                if *times == 0 {
                    self.channels_down.remove(&(site, channel));
                    self.deliver(site, [(0, Item::Input(Input::ChannelUp { channel, up: true }))]);
                }
            }
            _ => {}
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.faults_enabled = false;
        self.cuts.clear();
        self.severed_until_us.clear();
        self.loss_percents.clear();
        self.degraded = Degraded::default();
        self.bandwidth = None;
        self.pending_crashes.iter_mut().for_each(|pending| *pending = None);
        let is_kept = |event: &Event| {
            !matches!(event, Event::Fault(_) | Event::FaultEnd(..) | Event::Stop { .. })
        };
        self.events.retain(|_, event| is_kept(event));
        for (site, channel) in std::mem::take(&mut self.channels_down).into_keys() {
            self.deliver(site, [(0, Item::Input(Input::ChannelUp { channel, up: true }))]);
        }
        for site in 1..=self.setup.sites {
            let found = &mut self.sites[usize::from(site) - 1];
            found.slow_down(1);
            if let Some(process) = &mut found.process {
                process.paused_until_us = 0;
                process.shared.leave.store(false, Ordering::Release);
            }
            self.schedule(100 * MS, Event::Boot(site));
            self.wake(site, WakeOn::Packets);
            self.drain(site, false);
        }
    }
}
