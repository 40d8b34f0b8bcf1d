//! Advances new payment and event IDs past those that a lost part of the log has issued. Also
//! opens the restore windows, and *holds* (pauses) the channels that cannot recognise a retry of a
//! lost request (docs/internals/state-machine.md, C18 and C23).

use bytes::Bytes;
use protocol::channel::order_digest;
use protocol::id::ShortText;
use std::collections::BTreeSet;

use crate::cli::{Exit, Failure};
use crate::config::Config;
use crate::engine::config::ChannelConfig;
use crate::engine::order::PayFlags;
use crate::engine::record::{ChannelDrain, Record, SITES_END, SiteDrain, TombstonePut};
use crate::engine::{Engine, Level, Namespace, RECOVERY, RestoreRecord, RestoreStep, first_id};
use crate::replica::{self, Append};

/// Builds the log blocks that advance the IDs and hold the channels.
pub(crate) struct NewIds {
    at_us: u64,
    /// The start of the lost period, Unix milliseconds.
    lost_from_ms: u64,
    first: u64,
    /// Each shard's format level.
    levels: Vec<Level>,
    /// Each shard's tombstones that await their markers.
    tombstones: Vec<Vec<TombstonePut>>,
    held: Vec<ChannelConfig>,
    /// The number of channels, each of which gets a restore window.
    windows: u16,
    /// The channels whose window is finished as it opens.
    simulated: Vec<u16>,
    /// Shard 0's namespace, which another shard may not have copied yet.
    namespace: Namespace,
    new_cluster: Option<NewCluster>,
}

/// What else changes when a backup becomes a new cluster.
struct NewCluster {
    /// The channels that are not held. They are drained until `restore resume`.
    channels: Vec<u16>,
    /// The old cluster's drained sites, a bit each. Their IDs now name other sites.
    drained_sites: u64,
}

impl NewCluster {
    fn records(&self) -> impl Iterator<Item = Record<'static>> {
        let operator = ShortText::new(RECOVERY.as_bytes()).unwrap_or_default();
        let sites = (1..SITES_END).filter(|site| self.drained_sites >> *site & 1 == 1);
        let sites = sites.map(move |site| SiteDrain { operator, site, drained: false });
        let channels = self.channels.iter().copied().map(ChannelDrain::until_release);
        sites.map(Record::SiteDrain).chain(channels.map(Record::ChannelDrain))
    }
}

impl NewIds {
    /// Fails if the clock, from which IDs are derived, is behind the log, or if an account set
    /// could not be searched.
    pub(super) fn new<'e>(
        at_us: u64,
        lost_from_ms: u64,
        config: &Config,
        engines: impl Iterator<Item = &'e Engine> + Clone,
    ) -> Result<Self, Failure> {
        let used = engines.clone().map(|engine| engine.next_id()).max().unwrap_or_default();
        let Some(first) = first_id(at_us / 1000).filter(|first| *first > used) else {
            let text =
                "this host's clock is wrong, and new IDs depend on it: correct it, and try again";
            return Err(Failure::new(Exit::Environment, text));
        };
        let mut logged = engines.clone().flat_map(|engine| engine.channel_names().iter());
        if let Some(missing) = logged.find(|it| {
            usize::from(it.channel) > config.channels.len() && it.name.as_str().contains(':')
        }) {
            let text = format!(
                "channel {} ({}) is not in this configuration, so its lost payments would be \
                 charged again in another account set: add its [[channels]] entry",
                missing.channel, missing.name
            );
            return Err(Failure::new(Exit::Usage, text));
        }
        let mut held = config.engine(0).channels;
        held.retain(|channel| channel.rules.held_after_restore);
        let simulated = config.channels.iter().filter(|channel| channel.simulated);
        Ok(Self {
            at_us,
            lost_from_ms,
            first,
            windows: config.channels.len() as u16,
            simulated: simulated.map(|channel| channel.id).collect(),
            namespace: engines.clone().next().map_or(Namespace::NONE, Engine::namespace),
            tombstones: engines
                .clone()
                .map(|it| it.awaiting_markers(at_us / 1000).collect())
                .collect(),
            levels: engines.map(|engine| engine.level()).collect(),
            held,
            new_cluster: None,
        })
    }

    /// Omits the tombstones of these order IDs. The engines have not applied the log's last blocks,
    /// which a recovery commits, and an occupied ID must not get a marker.
    #[must_use]
    pub(super) fn except(mut self, occupied: &BTreeSet<[u8; 16]>) -> Self {
        for shard in &mut self.tombstones {
            shard.retain(|it| !occupied.contains(&order_digest(&it.mch_id, &it.out_trade_no)));
        }
        self
    }

    /// As [`Self::new`], for `payswitch restore`.
    pub(crate) fn for_new_cluster<'e>(
        at_us: u64,
        lost_from_ms: u64,
        config: &Config,
        mut engines: impl Iterator<Item = &'e Engine> + Clone,
    ) -> Result<Self, Failure> {
        let ids = Self::new(at_us, lost_from_ms, config, engines.clone())?;
        let mut channels = Vec::from_iter(config.channels.iter().map(|channel| channel.id));
        channels.retain(|id| ids.held.iter().all(|held| held.id != *id));
        let drained_sites = engines.next().map_or(0, Engine::drained);
        Ok(Self { new_cluster: Some(NewCluster { channels, drained_sites }), ..ids })
    }

    /// Lines for the operator about the format level, lost revocations and held channels.
    pub(crate) fn warning(&self) -> String {
        let mut text = String::new();
        if self.levels.iter().any(|level| *level < Level::FLOOR) {
            let level = Level::FLOOR.number();
            text += &format!(
                "The format level rises to {level}: earlier versions cannot read the log.\n"
            );
        }
        if self.levels.iter().any(|level| level.has_settings()) {
            text += "API tokens that were revoked and staff who were disabled in the lost log work \
                again.\nRepeat those changes: `payswitch admin merchant token revoke`, \
                `payswitch admin staff disable`.\nSo do portal links that were reset or removed: \
                `payswitch admin merchant portal-link reset` or `remove`.\n";
        }
        for ChannelConfig { id, name, .. } in &self.held {
            text += &format!(
                "channel {id} ({name}) is held: retries of lost payments and refunds would \
                 move money twice.\n"
            );
        }
        text + "Repeat every lost assignment of an account, even a temporary one: retries are only\n\
            checked against the accounts that the log knows.\n\
            No request moves money until `payswitch admin restore resume`. Then import what the\n\
            providers have moved (docs/operate/backup.md#finish).\n"
    }

    /// The frames of every shard. Fails unless this site is their only member.
    pub(super) fn frames(
        &self,
        shards: Vec<replica::Recovering>,
    ) -> Result<Vec<Vec<Append>>, Failure> {
        let frames = (0..).zip(shards).map(|(id, shard)| shard.commit_alone(self.blocks(id)));
        frames.collect::<Option<_>>().ok_or_else(|| {
            let text = "the cluster has other sites, so this copy must not run: replace \
                        the site, or force a quorum if most sites are lost \
                        (docs/operate/sites.md#lost-majority)";
            Failure::new(Exit::Usage, text)
        })
    }

    /// Returns a shard's blocks. A format level record must be alone in its block.
    pub(crate) fn blocks(&self, shard: u16) -> impl Iterator<Item = Bytes> {
        let rises = self.levels[usize::from(shard)] < Level::FLOOR;
        let level = rises.then_some(Record::Level(Level::FLOOR.number(), self.namespace));
        // The holds precede the new IDs, which show other shards that shard 0 has the holds.
        let held = self.held.iter().filter(move |_| shard == 0);
        let holds = held.flat_map(|it| ChannelDrain::hold(it.id)).map(Record::ChannelDrain);
        let new_cluster = self.new_cluster.iter().filter(move |_| shard == 0);
        let drains = holds.chain(new_cluster.flat_map(NewCluster::records));
        let operator = ShortText::new(RECOVERY.as_bytes()).unwrap_or_default();
        let has_sequential_refunds = !self.levels.iter().all(|level| level.survives_restores());
        let open = RestoreStep::Open { lost_from_ms: self.lost_from_ms, has_sequential_refunds };
        let simulated = self.simulated.iter().filter(move |_| shard == 0);
        let finished = simulated.map(|&channel| (channel, RestoreStep::Finish));
        let steps = std::iter::once((self.windows, open)).chain(finished);
        let steps = steps.map(move |(channel, step)| RestoreRecord { operator, channel, step });
        level
            .into_iter()
            .chain(drains)
            .chain(steps.map(Record::Restore))
            .chain(self.tombstones[usize::from(shard)].iter().copied().map(Record::Tombstone))
            .chain([Record::FirstId(self.first)])
            .map(|record| {
                let mut block = Vec::new();
                record.append(self.at_us, &mut block);
                block.into()
            })
    }
}

/// The digest of the order ID that a record occupies, if it can do so despite a tombstone.
pub(super) fn occupied_id(record: &Record<'_>) -> Option<[u8; 16]> {
    let Record::Begin(begin) = record else { return None };
    (begin.is_marker() || begin.flags.has(PayFlags::ADOPTED)).then_some(begin.digest)
}

/// Whether an earlier recovery may have written the record, so that its time is not the log's end.
pub(super) fn is_of_recovery(record: &Record<'_>) -> bool {
    match record {
        Record::ChannelDrain(drain) => drain.operator.as_str() == RECOVERY,
        Record::Restore(it) => it.operator.as_str() == RECOVERY,
        // A record without changes ends a joint configuration, and has no time.
        Record::Members(it) => it.forced || it.changes.is_empty(),
        _ => matches!(record, Record::Level(..) | Record::FirstId(_) | Record::Tombstone(_)),
    }
}
