//! Channels that operators have drained: they get no new charges, and everything else goes on.
//!
//! A *hold* is a drain in the name of `payswitch recover`. It stops refunds too, at a channel that
//! cannot recognise what a lost part of the log has sent (docs/internals/state-machine.md, C18).
//!
//! `payswitch restore` also drains every other channel. No channel is used while one of those drains
//! remains: a retried payment would be routed to another provider, and be charged twice.
//!
//! The records stand in shard 0, and its state holds for all shards of a site. From format level 6
//! on. Tested in `tests/rules/routes.rs` and `tests/rules/holds.rs`.

use super::Engine;
use super::input::Now;
use super::output::Outputs;
use super::record::{Body, ChannelDrain, Record, put_text, put_u16, put_u64};
use super::rejection::{Ground, Rejection};
use protocol::id::ShortText;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The operator that a hold names.
pub const RECOVERY: &str = "payswitch recover";
/// The operator that the other drains of a restore name.
pub const RESTORE: &str = "payswitch restore";
/// The ticket of a record whose result nobody waits for.
const NO_TICKET: u64 = 0;

impl ChannelDrain {
    /// The record that drains a channel until all are released. An operator's drain stays in force.
    pub fn until_release(channel: u16) -> Self {
        let operator = ShortText::new(RESTORE.as_bytes()).unwrap_or_default();
        Self { operator, channel, drained: true }
    }

    /// The records that hold a channel. The first ends an operator's drain, which would stay.
    pub fn hold(channel: u16) -> [Self; 2] {
        let operator = ShortText::new(RECOVERY.as_bytes()).unwrap_or_default();
        [false, true].map(|drained| Self { operator, channel, drained })
    }
}

/// Who drained a channel, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The operator.
    pub operator: ShortText,
    /// Unix milliseconds.
    pub since_ms: u64,
}

/// The drained channels, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drains(BTreeMap<u16, Drain>);

impl Drains {
    /// The drain of a channel, if it is drained.
    pub fn of(&self, channel: u16) -> Option<&Drain> {
        self.0.get(&channel)
    }

    /// The channels that this operator has drained.
    fn by(&self, operator: &'static str) -> impl Iterator<Item = u16> {
        let named =
            self.0.iter().filter(move |(_, it)| it.operator.as_bytes() == operator.as_bytes());
        named.map(|(channel, _)| *channel)
    }

    /// Appends them to a checkpoint's head.
    pub(super) fn encode(&self, b: &mut Vec<u8>) {
        put_u16(b, self.0.len() as u16);
        for (channel, drain) in &self.0 {
            put_u16(b, *channel);
            put_text(b, drain.operator.as_bytes());
            put_u64(b, drain.since_ms);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn read(b: &mut Body<'_>) -> Option<Self> {
        let mut all = BTreeMap::new();
        for _ in 0..b.u16()? {
            let last = all.last_key_value().map_or(0, |(last, _)| *last);
            let channel = b.u16().filter(|channel| *channel > last)?;
            all.insert(channel, Drain { operator: b.short()?, since_ms: b.u64()? });
        }
        Some(Self(all))
    }
}

impl Engine {
    /// The drained channels, as this shard's log has them.
    pub fn drains(&self) -> &Arc<Drains> {
        &self.drains
    }

    /// Adopts the drains and the restore window of shard 0.
    pub fn heed_drains(&mut self, first: &Self) {
        let drains = &first.drains;
        self.restore_of_first = first.ids.newest_restore();
        if !Arc::ptr_eq(&first.window, &self.window_of_first) {
            self.follow_window(&first.window);
        }
        if !Arc::ptr_eq(drains, &self.drains_of_first) {
            self.drains_of_first = Arc::clone(drains);
        }
    }

    pub(super) fn is_drained(&self, channel: u16) -> bool {
        self.drain_of(channel).is_some() || self.is_held(channel) || self.awaits_release()
    }

    fn awaits_release(&self) -> bool {
        self.awaits_resume()
            || self.drains.by(RESTORE).chain(self.drains_of_first.by(RESTORE)).next().is_some()
    }

    /// Proposes the records of a release except the last, which it returns. That one opens all
    /// channels, so a release is atomic even if its block is split.
    pub(super) fn release_channels(
        &mut self,
        operator: ShortText,
        keep_held: bool,
        now: Now,
        out: &mut Outputs,
    ) -> Option<Record<'static>> {
        let channels =
            self.drains.by(RECOVERY).filter(|_| !keep_held).chain(self.drains.by(RESTORE));
        let mut records: Vec<_> =
            channels.map(|channel| ChannelDrain { operator, channel, drained: false }).collect();
        let resume = self.resume_record(operator, keep_held).map(Record::Restore);
        let last = resume.or_else(|| records.pop().map(Record::ChannelDrain));
        records.into_iter().for_each(|record| self.propose_drain(record, now, out));
        last
    }

    /// Lets an operator's drain replace a restore's, so that it outlasts the release. Rejects the
    /// release of a single channel.
    pub(super) fn end_restore_drain(
        &mut self,
        wish: &ChannelDrain,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        if !self.drains.by(RESTORE).any(|channel| channel == wish.channel) {
            return Ok(());
        }
        if !wish.drained {
            return Err(Ground::ReleaseTogether.because(
                "after a restore, use `payswitch admin channel release`: with only some \
                 channels, a retried payment could be charged twice",
            ));
        }
        self.propose_drain(ChannelDrain { drained: false, ..*wish }, now, out);
        Ok(())
    }

    pub(super) fn propose_drain(&mut self, record: ChannelDrain, now: Now, out: &mut Outputs) {
        self.leading.tickets.push_back(NO_TICKET);
        self.propose(now, &Record::ChannelDrain(record), out);
    }

    /// Whether the channel gets neither charges nor refunds.
    pub(super) fn is_held(&self, channel: u16) -> bool {
        // A site may lead this shard before its shard 0 has reached the same restore and its holds.
        let may_be = || self.config.shard != 0 && self.restore_of_first < self.ids.newest_restore();
        let is_hold = |drain: &Drain| drain.operator.as_str() == RECOVERY;
        self.contract(channel).rules.held_after_restore
            && (self.drain_of(channel).is_some_and(is_hold) || may_be())
    }

    fn drain_of(&self, channel: u16) -> Option<&Drain> {
        self.drains.of(channel).or(self.drains_of_first.of(channel))
    }

    /// Validates a command. One that changes nothing is recorded too: its opposite may be proposed
    /// and not yet applied.
    pub(super) fn judge_channel_drain(&self, wish: &ChannelDrain) -> Result<(), Rejection> {
        self.level.require(6)?;
        // A channel that has left the configuration can still be undrained.
        match self.is_configured(wish.channel) || self.drain_of(wish.channel).is_some() {
            true => Ok(()),
            false => {
                Err(Ground::NoChannel.because(format!("there is no channel {}", wish.channel)))
            }
        }
    }

    pub(super) fn apply_channel_drain(
        &mut self,
        &ChannelDrain { operator, channel, drained }: &ChannelDrain,
        (since_ms, leads): (u64, bool),
        out: &mut Outputs,
    ) {
        let awaited_release = self.awaits_release();
        let Drains(all) = Arc::make_mut(&mut self.drains);
        let was_drained = all.contains_key(&channel);
        if drained {
            all.entry(channel).or_insert(Drain { operator, since_ms });
        } else {
            all.remove(&channel);
        }
        let awaits_release = self.awaits_release();
        self.answer_ticket(leads, out, || {
            let state = match (was_drained, drained) {
                (false, true) => "is drained: it gets no new charges until it is undrained",
                (true, true) => "is drained already",
                (true, false) if awaits_release => {
                    "takes new charges once the hold after the restore ends"
                }
                (true, false) if awaited_release => return "the channels are released".into(),
                (true, false) => "takes new charges again",
                (false, false) => "is not drained",
            };
            format!("channel {channel} {state}")
        });
    }
}
