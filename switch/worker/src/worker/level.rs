//! Tracks which format levels every site can read, and decides when the shards' level rises
//! (docs/internals/log.md#format-levels). A format level is the version of the log's records.
//! `raise_level` makes the change in a shard.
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
use super::raise::{FirstLevel, LevelChange};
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
    /// The highest level that every member can read.
    pub possible: Level,
    /// Seconds until the level rises automatically.
    pub rises_in_s: Option<u64>,
    /// Members that have not recently announced that they can read the newest level.
    pub held_up_by: Vec<u16>,
}

impl Default for LevelReport {
    fn default() -> Self {
        let (in_force, possible) = (Level::FIRST, Level::FIRST);
        Self { in_force, possible, rises_in_s: None, held_up_by: Vec::new() }
    }
}

impl fmt::Display for LevelReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format level {} is in force", self.in_force.number())?;
        if self.possible > self.in_force {
            write!(f, "; all sites can read level {}, which takes effect", self.possible.number())?;
            if let Some(left_s) = self.rises_in_s {
                let (hours, minutes) = (left_s / 3_600, left_s / 60 % 60);
                write!(f, " in {hours} h {minutes} min, or")?;
            }
            write!(f, " with `payswitch admin level raise`")?;
        }
        if self.held_up_by.is_empty() {
            return Ok(());
        }
        let list: Vec<_> = self.held_up_by.iter().map(ToString::to_string).collect();
        write!(
            f,
            "; level {} waits for site {}, which has not recently confirmed support for it: it is \
             down, or runs an earlier version",
            Level::NEWEST.number(),
            list.join(" and site ")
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

    /// The level at which a new log begins.
    pub(super) fn first(&self) -> Level {
        self.settings.first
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
        if level == Level::FIRST {
            return u64::MAX;
        }
        let sites = 1..=u64::from(self.cluster_view.sites());
        let reads =
            |site: &u64| self.readable_level(*site, now).is_some_and(|reads| reads >= level);
        sites.filter(reads).fold(0, |set, site| set | 1 << site)
    }

    /// Announces this site's readable level, and evaluates the other sites' announcements.
    fn update(&mut self, shards: &[Shard], now: Now) {
        if now.mono_us < self.check_due_us {
            return;
        }
        self.check_due_us = now.mono_us + CHECK_EVERY_US;
        self.announce(now);
        let Some(first) = shards.first() else { return };
        let in_force = first.engine.level();
        // A membership change reaches the shards one by one.
        let members = shards.iter().fold(0, |all, shard| all | shard.replica.members().all());
        let levels: Vec<_> =
            sites(members).map(|site| (site, self.readable_level(site, now))).collect();
        let possible = levels.iter().map(|(_, reads)| reads.unwrap_or(Level::FIRST)).min();
        let possible = possible.unwrap_or(in_force).max(in_force);
        if possible == in_force {
            self.since = None;
        } else if self.since.is_none_or(|(level, _)| level != possible) {
            self.since = Some((possible, now.mono_us));
        }
        let late = levels.iter().filter(|(_, reads)| *reads < Some(Level::NEWEST));
        let late = late.filter(|_| in_force < Level::NEWEST);
        let held_up_by = late.map(|(site, _)| *site as u16).collect();
        let rises_in_s = self.rises_at().map(|at| at.saturating_sub(now.mono_us) / 1_000_000);
        self.report = LevelReport { in_force, possible, rises_in_s, held_up_by };
    }

    /// When the level rises automatically.
    fn rises_at(&self) -> Option<u64> {
        let (_, since_us) = self.since?;
        (self.settings.after_us > 0).then(|| since_us.saturating_add(self.settings.after_us))
    }

    fn announce(&mut self, now: Now) {
        for site in self.cluster_view.others() {
            let Some(route) = self.cluster_view.route(site).filter(|route| route.is_up()) else {
                continue;
            };
            let Some(peer) = self.peers.get_mut(usize::from(site) - 1) else { continue };
            let losses = route.losses();
            let again = |(at_us, lost)| now.mono_us >= at_us + ANNOUNCE_EVERY_US || lost != losses;
            let own = Capabilities { level: Level::NEWEST.number(), wall_ms: now.wall_us / 1_000 };
            // Any time spent in a queue would look like a clock offset.
            if peer.sent.is_none_or(again) && route.offer(Urgency::Urgent, own.packet()) {
                peer.sent = Some((now.mono_us, losses));
            }
        }
    }

    /// The target level of a shard whose log is not empty.
    fn target(&self, at: usize, now: Now) -> Level {
        let LevelReport { in_force, possible, .. } = self.report;
        let is_due =
            !self.tickets.is_empty() || self.rises_at().is_some_and(|at| at <= now.mono_us);
        if at == 0 && is_due { possible } else { in_force }
    }

    /// Returns the first level and the namespace that a leader must record before it accepts any
    /// command, or `None` if the log has no namespace or the shard already has it.
    fn due_namespace(&self, shards: &[Shard], at: usize) -> Option<FirstLevel> {
        if !(shards[at].engine.accepts_namespace() && shards[at].replica.leads()) {
            return None;
        }
        let mut engines = shards.iter().map(|shard| &shard.engine);
        if let Some(other) = engines.clone().find(|it| it.namespace().is_set()) {
            return Some(FirstLevel::Known(other.level(), other.namespace()));
        }
        // All shards must be blank: a blank shard 0 does not prove that the log is new.
        let LevelSettings { first, namespace, .. } = self.settings;
        (namespace.is_set() && engines.all(|it| it.is_blank() && it.level() == Level::FIRST))
            .then_some(if at == 0 {
                FirstLevel::Known(first, namespace)
            } else {
                FirstLevel::Pending
            })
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
        // The other shards copy shard 0's channel names, so shard 0 must go first.
        let has_names = self.channel_names.iter().len() > 0;
        let Self { shards, levels, .. } = self;
        if !levels.tickets.is_empty() {
            shards.first_mut().into_iter().for_each(|first| levels.respond(first));
        }
        levels.update(shards, now);
        let mut rising = false;
        for at in 0..shards.len() {
            let due = levels.due_namespace(shards, at);
            // A shard without merchants looks new, also in a log that began long ago.
            let is_old = |it: &Shard| !it.engine.is_blank() && it.engine.level() < levels.first();
            if due.is_none() && shards[at].awaits_first_level() && shards.iter().any(is_old) {
                shards[at].level_change = LevelChange::NONE;
            }
            let shard = &mut shards[at];
            let begins = shard.awaits_first_level().then(|| {
                let members = shard.replica.members().all();
                members & !levels.readers(levels.first(), now) == 0
            });
            if let Some(due) = due {
                let is_ready = if at == 0 { begins == Some(true) } else { has_names };
                rising |= shard.begin_namespace(due, is_ready, now);
                continue;
            }
            let wanted = match begins {
                _ if at > 0 && !has_names => shard.engine.level(),
                Some(true) => levels.first(),
                Some(false) => shard.engine.level(),
                None => levels.target(at, now),
            };
            rising |= shard.raise_level(wanted, now);
        }
        rising
    }
}
