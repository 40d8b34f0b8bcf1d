//! Tracks which format levels every site can read, and decides when the shards' level rises
//! (docs/internals/log.md#format-levels). A format level is the version of the log's records.
//! `raise` makes the change in a shard, and `floor` raises one that is too old to be led.
//!
//! Every site announces the highest level that it can read, and all sites draw the same conclusion
//! from the announcements. The leader of shard 0 decides. The other shards follow the level that
//! shard 0 has applied at their own site.

use std::fmt;
use std::sync::Arc;

use protocol::id::ShortText;
use storage::disk::Disk;
use tracing::info;

use super::Worker;
use super::shard::Shard;
use super::snapshot::Capabilities;
use crate::config::LevelSettings;
use crate::engine::{AdminError, AdminResult, Level, Now, RejectKind};
use crate::queues::cluster_view::{ClusterView, PeerRoute, Urgency};
use crate::replica::sites;

/// Time between two announcements of this site's readable level, microseconds.
const ANNOUNCE_EVERY_US: u64 = 10_000_000;
/// Age at which an announcement expires, microseconds.
const EXPIRES_AFTER_US: u64 = 3 * ANNOUNCE_EVERY_US;
/// A site responds to an announcement, unless it sent its own within this time.
const REPLY_AFTER_US: u64 = 1_000_000;
const CHECK_EVERY_US: u64 = 50_000;

/// The status of the format levels, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelReport {
    /// The level of shard 0, which the others follow.
    pub in_force: Level,
    /// The lowest level at which this site leads.
    pub floor: Level,
    /// The highest level that every member can read.
    pub possible: Level,
    /// Seconds until the level rises automatically.
    pub rises_in_s: Option<u64>,
    /// Members that have not recently announced that they can read the newest level. Below the
    /// floor, only connected ones count.
    pub held_up_by: Vec<u16>,
}

impl Default for LevelReport {
    fn default() -> Self {
        let (in_force, possible) = (Level::FIRST, Level::FIRST);
        Self { in_force, floor: Level::FLOOR, possible, rises_in_s: None, held_up_by: Vec::new() }
    }
}

impl fmt::Display for LevelReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format level {} is in force", self.in_force.number())?;
        let list: Vec<_> = self.held_up_by.iter().map(ToString::to_string).collect();
        let list = list.join(" and site ");
        if self.in_force < self.floor {
            write!(f, "; this site leads no shard below level {}", self.floor.number())?;
            return match list.is_empty() {
                true => write!(
                    f,
                    ", which takes effect once an upgraded site is elected for shard 0: drain its \
                     leader, or run `payswitch admin level raise`"
                ),
                false => write!(
                    f,
                    ", which waits for site {list}: it runs a version that cannot read that \
                     level, so upgrade it or stop it"
                ),
            };
        }
        if self.possible > self.in_force {
            write!(f, "; all sites can read level {}, which takes effect", self.possible.number())?;
            if let Some(left_s) = self.rises_in_s {
                let (hours, minutes) = (left_s / 3_600, left_s / 60 % 60);
                write!(f, " in {hours} h {minutes} min, or")?;
            }
            write!(f, " with `payswitch admin level raise`")?;
        }
        if list.is_empty() {
            return Ok(());
        }
        write!(
            f,
            "; level {} waits for site {list}, which has not recently confirmed support for it: it is \
             down, or runs an earlier version",
            Level::NEWEST.number()
        )
    }
}

/// The announcements exchanged with one other site.
#[derive(Clone, Copy, Default)]
struct Peer {
    /// The peer's readable level, when it was announced, and how often the connection had been lost
    /// by then. After a lost connection, the peer may be running another version.
    received: Option<(u16, u64, u64)>,
    /// When this site last announced to the peer, and the connection's loss count at that time.
    sent: Option<(u64, u64)>,
}

pub(super) struct Levels {
    settings: LevelSettings,
    cluster_view: Arc<ClusterView>,
    /// The other sites, indexed by site ID minus 1.
    peers: Vec<Peer>,
    check_due_us: u64,
    report: LevelReport,
    /// A higher level that all members can read, and the time since which they can.
    since: Option<(Level, u64)>,
    /// The IDs of the operators' commands that wait for the next level.
    tickets: Vec<u64>,
}

impl Levels {
    pub(super) fn new(settings: LevelSettings, cluster_view: &Arc<ClusterView>) -> Self {
        Self {
            settings,
            cluster_view: Arc::clone(cluster_view),
            peers: vec![Peer::default(); usize::from(cluster_view.sites())],
            check_due_us: 0,
            report: LevelReport::default(),
            since: None,
            tickets: Vec::new(),
        }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.peers.resize_with(sites.into(), Peer::default);
    }

    pub(super) fn report(&self) -> &LevelReport {
        &self.report
    }

    /// Records another site's announcement of its readable level and its clock.
    pub(super) fn receive(&mut self, site: u8, announced: Capabilities, now: Now) {
        let Capabilities { level, wall_ms } = announced;
        let route = self.cluster_view.route(site);
        if let Some(route) = route.filter(|_| wall_ms > 0) {
            route.set_clock(wall_ms.wrapping_sub(now.wall_us / 1_000) as i64);
        }
        let losses = route.map_or(0, PeerRoute::losses);
        let peer = usize::from(site).checked_sub(1).and_then(|at| self.peers.get_mut(at));
        let Some(peer) = peer else { return };
        peer.received = Some((level, now.mono_us, losses));
        // A peer announces after a reconnect, and may have forgotten this site's announcement.
        peer.sent = peer.sent.filter(|(at_us, _)| now.mono_us < at_us + REPLY_AFTER_US);
        self.check_due_us = 0;
    }

    /// The highest level that a site can read, if it has announced that recently.
    fn readable_level(&self, site: u64, now: Now) -> Option<Level> {
        if site == u64::from(self.cluster_view.site()) {
            return Some(Level::NEWEST);
        }
        let peer = self.peers.get((site as usize).checked_sub(1)?)?;
        let (level, at_us, losses) = peer.received?;
        let fresh = now.mono_us.saturating_sub(at_us) <= EXPIRES_AFTER_US
            && self.cluster_view.route(site as u8).map_or(0, PeerRoute::losses) == losses;
        // A newer version can read every level that this one can.
        Level::known(level.min(Level::NEWEST.number())).filter(|_| fresh)
    }

    /// Returns the sites that can read a level, one bit per site ID.
    pub(super) fn readers(&self, level: Level, now: Now) -> u64 {
        let sites = 1..=u64::from(self.cluster_view.sites());
        let reads =
            |site: &u64| self.readable_level(*site, now).is_some_and(|reads| reads >= level);
        sites.filter(reads).fold(0, |set, site| set | 1 << site)
    }

    /// Returns the members that are connected, and have not announced that they can read a level.
    pub(super) fn connected_below(&self, level: Level, shards: &[Shard], now: Now) -> u64 {
        let is_up = |site: &u8| self.cluster_view.route(*site).is_some_and(PeerRoute::is_up);
        let connected = self.cluster_view.others().filter(is_up).fold(0, |all, it| all | 1 << it);
        members(shards) & connected & !self.readers(level, now)
    }

    /// Announces this site's readable level, and evaluates the other sites' announcements.
    fn update(&mut self, shards: &[Shard], now: Now) {
        let Some(first) = shards.first() else { return };
        let (in_force, floor) = (first.engine.level(), self.settings.floor);
        // Commands arrive from the floor on, and must not meet a report from before.
        let has_reached_floor = self.report.in_force < floor && floor <= in_force;
        if now.mono_us < self.check_due_us && !has_reached_floor {
            return;
        }
        self.check_due_us = now.mono_us + CHECK_EVERY_US;
        // No shard may have a leader until the responses arrive, so a lost one must not cost long.
        let is_urgent = shards.iter().any(|it| it.engine.level() < floor);
        self.announce(if is_urgent { REPLY_AFTER_US } else { ANNOUNCE_EVERY_US }, now);
        let reads = |site| self.readable_level(site, now).unwrap_or(Level::FIRST);
        let possible = sites(members(shards)).map(reads).min();
        let possible = possible.unwrap_or(in_force).max(in_force);
        if possible == in_force {
            self.since = None;
        } else if self.since.is_none_or(|(level, _)| level != possible) {
            self.since = Some((possible, now.mono_us));
        }
        let late = match in_force {
            Level::NEWEST => 0,
            _ if in_force < floor => self.connected_below(floor, shards, now),
            _ => members(shards) & !self.readers(Level::NEWEST, now),
        };
        let held_up_by = sites(late).map(|site| site as u16).collect();
        let rises_in_s = self.rises_at().map(|at| at.saturating_sub(now.mono_us) / 1_000_000);
        self.report = LevelReport { in_force, floor, possible, rises_in_s, held_up_by };
    }

    /// When the level rises automatically.
    fn rises_at(&self) -> Option<u64> {
        let (_, since_us) = self.since?;
        (self.settings.after_us > 0).then(|| since_us.saturating_add(self.settings.after_us))
    }

    fn announce(&mut self, every_us: u64, now: Now) {
        for site in self.cluster_view.others() {
            let Some(route) = self.cluster_view.route(site).filter(|route| route.is_up()) else {
                continue;
            };
            let Some(peer) = self.peers.get_mut(usize::from(site) - 1) else { continue };
            let losses = route.losses();
            let again = |(at_us, lost)| now.mono_us >= at_us + every_us || lost != losses;
            let own = Capabilities { level: Level::NEWEST.number(), wall_ms: now.wall_us / 1_000 };
            // Any time spent in a queue would look like a clock offset.
            if peer.sent.is_none_or(again) && route.offer(Urgency::Urgent, own.packet()) {
                peer.sent = Some((now.mono_us, losses));
            }
        }
    }

    /// The target level of a shard.
    fn target(&self, at: usize, now: Now) -> Level {
        let LevelReport { in_force, possible, .. } = self.report;
        let is_due =
            !self.tickets.is_empty() || self.rises_at().is_some_and(|at| at <= now.mono_us);
        if at == 0 && is_due { possible } else { in_force }
    }

    /// Queues an operator's request for the next level.
    ///
    /// # Errors
    /// The immediate response, if there is nothing to wait for.
    fn request(&mut self, ticket: u64, operator: ShortText) -> Result<(), AdminResult> {
        let LevelReport { in_force, possible, .. } = self.report;
        if possible > in_force {
            let level = possible.number();
            info!(level, %operator, "format level {level} requested by {operator}");
            self.tickets.push(ticket);
            return Ok(());
        }
        let text = self.report.to_string();
        Err(if in_force == Level::NEWEST {
            Ok(text)
        } else {
            Err(RejectKind::Level.because(text).into())
        })
    }

    /// Responds to waiting operators once the outcome is known.
    fn respond(&mut self, first: &mut Shard) {
        let LevelReport { in_force, possible, .. } = self.report;
        let response = match first.replica.leads() {
            false => Err(AdminError::NotLeader),
            true if first.engine.level() > in_force => {
                Ok(format!("format level {} is in force", first.engine.level().number()))
            }
            true if possible == in_force => {
                Err(RejectKind::Level.because(self.report.to_string()).into())
            }
            true => return,
        };
        first.out.admin.extend(self.tickets.drain(..).map(|ticket| (ticket, response.clone())));
    }
}

/// The members of any shard, because a membership change reaches the shards one by one.
fn members(shards: &[Shard]) -> u64 {
    shards.iter().fold(0, |all, shard| all | shard.replica.members().all())
}

impl<D: Disk> Worker<D> {
    /// Handles an operator's request for the next level.
    pub(super) fn request_level(&mut self, ticket: u64, operator: ShortText) {
        if let Err(response) = self.levels.request(ticket, operator) {
            self.out.admin.push((ticket, response));
        }
    }

    /// Advances the level changes. Returns whether a level is rising: the engines must then get no
    /// input that could make them propose.
    pub(super) fn raise_levels(&mut self, now: Now) -> bool {
        let Self { shards, levels, .. } = self;
        if !levels.tickets.is_empty() {
            shards.first_mut().into_iter().for_each(|first| levels.respond(first));
        }
        levels.update(shards, now);
        let mut rising = false;
        for (at, shard) in shards.iter_mut().enumerate() {
            rising |= shard.raise_level(levels.target(at, now), now);
        }
        rising
    }
}
