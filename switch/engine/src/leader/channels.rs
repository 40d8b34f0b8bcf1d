//! Validates and proposes changes to channels: names, drains and maintenance windows. A drained
//! channel gets no new payments. A hold is a drain that a recovery has set. An account set is a
//! named group of merchants' provider accounts.

use crate::record::{ChannelDrain, ChannelMaintenance, ChannelNamed, Record};
use crate::{ChannelName, Engine, Now, Outputs, RECOVERY, RESTORE, RejectKind, Rejection};
use protocol::id::ShortText;

/// The ticket (command ID) of a record whose result nobody waits for.
const NO_TICKET: u64 = 0;
/// The maximum number of maintenance windows per channel.
const WINDOWS_MAX: usize = 64;
const DAY_MS: u64 = 86_400_000;

impl Engine {
    /// As [`Self::recheck_channels`]. The leader also proposes the names that the log lacks, ahead
    /// of any record that depends on them.
    pub(crate) fn propose_channel_names(&mut self, now: Now, out: &mut Outputs) {
        self.recheck_channels();
        if self.term.is_none() {
            return;
        }
        for index in 0..self.site.channels.len() {
            if !self.site.channels[index].name_proposed {
                self.name_channel(index, now, out);
            }
        }
    }

    /// Proposes the name of a channel that is new to the log, or was renamed in shard 0, which
    /// records the cluster's settings.
    fn name_channel(&mut self, index: usize, now: Now, out: &mut Outputs) {
        let channel = &self.config.channels[index];
        let shard0 = self.site.shard0.names.of(channel.id).copied();
        let name = match self.state.channel_names.of(channel.id) {
            Some(known) => shard0.filter(|shard0| shard0.renames > known.renames),
            None if !self.site.channels[index].name_ok => None,
            None => shard0.or_else(|| {
                let name = ShortText::new(channel.name.as_bytes())?;
                Some(ChannelName { channel: channel.id, name, renames: 0 })
            }),
        };
        if let Some(name) = name {
            self.site.channels[index].name_proposed = true;
            let operator = ShortText::EMPTY;
            self.propose(now, &Record::ChannelNamed(ChannelNamed { operator, name }), out);
        }
    }

    /// Validates an operator's rename of a channel, and returns the new entry.
    pub(super) fn rename_channel(
        &mut self,
        id: u16,
        name: ShortText,
    ) -> Result<ChannelName, Rejection> {
        let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if name.as_str().splitn(2, ':').any(|part| part.is_empty() || !part.bytes().all(legal)) {
            return Err(RejectKind::Invalid.because("a channel's name: 1 to 32 of a-z, 0-9 and -"));
        }
        let Some(known) = self.state.channel_names.of(id) else {
            return Err(RejectKind::NoChannel.because(format!("there is no channel {id}")));
        };
        let ((name, set), (_, mut suffixes)) =
            (ChannelName::split(name.as_str()), ChannelName::split(known.name.as_str()));
        if !set.is_empty() && set != suffixes {
            self.check_move(id, suffixes)?;
            // No configuration could have a longer name, and the set cannot be changed again.
            if set.trim_start_matches(':').len() > 16 {
                return Err(RejectKind::Invalid.because("an account_set has at most 16 characters"));
            }
            suffixes = set;
        }
        let Some(name) = ShortText::new(format!("{name}{suffixes}").as_bytes()) else {
            let max = 32 - suffixes.len();
            return Err(RejectKind::Invalid
                .because(format!("this channel's name: at most {max} characters")));
        };
        if let Some(other) = self.state.channel_names.iter().find(|other| other.name == name) {
            return match other.channel == id {
                true => {
                    Err(RejectKind::ChannelName
                        .because(format!("channel {id} already has this name")))
                }
                false => Err(RejectKind::ChannelName.because(format!(
                    "{name} is the name of channel {}, and a channel ID must keep its provider. \
                     Restore the original IDs in [[channels]]",
                    other.channel
                ))),
            };
        }
        let renamed = ChannelName { channel: id, name, renames: known.renames + 1 };
        let live = self.live_channel(id).ok_or(RejectKind::NoChannel)?;
        if std::mem::replace(&mut live.name_proposed, true) {
            return Err(RejectKind::Busy.because("the channel is being renamed; retry"));
        }
        Ok(renamed)
    }

    /// Checks that a channel may move into a named set of accounts. A restore can lose the move,
    /// and then only a card channel's terminals still show which accounts received its payments.
    fn check_move(&self, id: u16, old_suffixes: &str) -> Result<(), Rejection> {
        let mut channels = self.config.channels.iter();
        if !old_suffixes.is_empty() || !channels.any(|it| it.id == id && it.cards().is_some()) {
            return Err(RejectKind::Invalid.because(
                "only a card channel without an account_set can get one: add a new channel instead",
            ));
        }
        if self.restore_window().channels().next().is_some() {
            return Err(RejectKind::RestoreStep.because(
                "a channel keeps its account_set until every restore window is finished",
            ));
        }
        Ok(())
    }

    /// Lets an operator's drain replace a restore's, so that it outlasts `restore resume`. Rejects
    /// the release of a single channel.
    pub(super) fn end_restore_drain(
        &mut self,
        drain: &ChannelDrain,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        if !self.state.drains.by(RESTORE).any(|channel| channel == drain.channel) {
            return Ok(());
        }
        if !drain.drained {
            return Err(RejectKind::ReleaseTogether.because(
                "after a restore, use `payswitch admin restore resume`: with only some \
                 channels, a retried payment could be charged twice",
            ));
        }
        self.propose_drain(ChannelDrain { drained: false, ..*drain }, now, out);
        Ok(())
    }

    pub(super) fn propose_drain(&mut self, record: ChannelDrain, now: Now, out: &mut Outputs) {
        self.leader.tickets.push_back(NO_TICKET);
        self.propose(now, &Record::ChannelDrain(record), out);
    }

    /// Validates maintenance windows. The limits on their times catch a mistyped month or year.
    pub(super) fn check_maintenance(
        &self,
        change: &ChannelMaintenance,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let ChannelMaintenance { channel, scheduled, ref periods, .. } = *change;
        if scheduled && !self.is_configured(channel) {
            return Err(RejectKind::NoChannel.because(format!("there is no channel {channel}")));
        }
        let known =
            Vec::from_iter(self.state.drains.maintenance.of(channel, now_ms).map(|it| it.0));
        let mut new = periods.iter().filter(|it| !known.contains(it));
        let total = if scheduled { known.len() + new.clone().count() } else { 0 };
        if periods.is_empty() || total.max(periods.len()) > WINDOWS_MAX {
            return Err(RejectKind::Invalid
                .because(format!("expected 1 to {WINDOWS_MAX} windows for a channel")));
        }
        let problem = new.find_map(|&(start, end)| match end.saturating_sub(start) {
            _ if !scheduled => Some("the channel has no such window"),
            0 => Some("a window must end after its start"),
            _ if end <= now_ms => Some("a window has already ended"),
            length if length > 7 * DAY_MS => Some("a window may last at most 7 days"),
            _ => (start > now_ms + 365 * DAY_MS).then_some("a window must start within a year"),
        });
        problem.map_or(Ok(()), |problem| Err(RejectKind::Invalid.because(problem)))
    }

    /// Validates a drain or undrain. One that changes nothing is recorded too: its opposite may be
    /// proposed and not yet applied.
    pub(super) fn check_channel_drain(&self, drain: &ChannelDrain) -> Result<(), Rejection> {
        let ChannelDrain { channel, drained, .. } = *drain;
        let is_held = self.state.drains.by(RECOVERY).any(|held| held == channel);
        if !drained && is_held && self.state.restore.is_open(channel) {
            return Err(RejectKind::HeldUntilFinish.because(format!(
                "channel {channel} stays held: in a restore window, undrain lifts only an \
                 operator's drain. Import the channel's list, then run `payswitch admin restore \
                 finish {channel}` (docs/operate/backup.md#finish)"
            )));
        }
        // A channel that has left the configuration can still be undrained.
        match self.is_configured(channel) || self.drain_of(channel).is_some() {
            true => Ok(()),
            false => Err(RejectKind::NoChannel.because(format!("there is no channel {channel}"))),
        }
    }
}
