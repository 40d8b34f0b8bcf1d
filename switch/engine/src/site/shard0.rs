//! This site's copies of what shard 0 decides for all shards: channel names, drains and the restore
//! window (the time after a restore in which providers may know more than the log). A *drained*
//! channel gets no new charges. One that a recovery has *held* gets no refunds either.

use crate::{ChannelNames, Drain, Engine, Now, Outputs, RECOVERY, RESTORE, RestoreWindow};
use std::sync::Arc;

impl Engine {
    /// Copies the channel names of shard 0, as the reference.
    pub fn sync_channel_names(&mut self, names: &Arc<ChannelNames>, now: Now, out: &mut Outputs) {
        self.site.shard0.names = Arc::clone(names);
        self.propose_channel_names(now, out);
    }

    /// Copies the drains and the restore window of shard 0.
    pub fn sync_drains(&mut self, shard0: &Self) {
        let drains = &shard0.state.drains;
        self.site.shard0.newest_restore = shard0.state.ids.newest_restore();
        if !Arc::ptr_eq(&shard0.state.restore, &self.site.shard0.restore) {
            self.sync_restore_window(&shard0.state.restore);
        }
        if !Arc::ptr_eq(drains, &self.site.shard0.drains) {
            self.site.shard0.drains = Arc::clone(drains);
        }
    }

    pub(crate) fn is_drained(&self, channel: u16) -> bool {
        self.is_drained_indefinitely(channel) || self.is_in_maintenance(channel)
    }

    pub(crate) fn is_drained_indefinitely(&self, channel: u16) -> bool {
        self.drain_of(channel).is_some() || self.is_held(channel) || self.awaits_release()
    }

    /// Lets maintenance windows start and end while the shard gets no input.
    pub fn set_time(&mut self, now: Now) {
        self.site.shard0.wall_us = now.wall_us;
    }

    pub(crate) fn is_in_maintenance(&self, channel: u16) -> bool {
        self.maintenance_left_ms(channel) > 0
    }

    /// The time until the channel is outside all of its maintenance windows.
    pub(crate) fn maintenance_left_ms(&self, channel: u16) -> u64 {
        let now_ms = self.now.wall_us.max(self.site.shard0.wall_us) / 1000;
        let [own, shard0] = [&self.state.drains, &self.site.shard0.drains]
            .map(|drains| drains.maintenance.end_ms(channel, now_ms));
        own.max(shard0) - now_ms
    }

    /// Whether operators have yet to release the channels after a restore. None is used until then.
    pub(crate) fn awaits_release(&self) -> bool {
        let (own, shard0) = (&self.state.drains, &self.site.shard0.drains);
        self.awaits_resume() || own.by(RESTORE).chain(shard0.by(RESTORE)).next().is_some()
    }

    pub(crate) fn is_held(&self, channel: u16) -> bool {
        // A site may lead this shard before its shard 0 has reached the same restore and its holds.
        let may_be_held = || {
            self.config.shard != 0
                && self.site.shard0.newest_restore < self.state.ids.newest_restore()
        };
        let is_hold = |drain: &Drain| drain.operator.as_str() == RECOVERY;
        self.contract(channel).rules.held_after_restore
            && (self.drain_of(channel).is_some_and(is_hold) || may_be_held())
    }

    pub(crate) fn drain_of(&self, channel: u16) -> Option<&Drain> {
        self.state.drains.of(channel).or(self.site.shard0.drains.of(channel))
    }

    /// The restore window in force: this shard's own if it is newer than shard 0's at this site.
    pub fn restore_window(&self) -> &Arc<RestoreWindow> {
        match self.site.shard0.restore.since_ms >= self.state.restore.since_ms {
            true => &self.site.shard0.restore,
            false => &self.state.restore,
        }
    }

    fn sync_restore_window(&mut self, window: &Arc<RestoreWindow>) {
        let before = std::mem::replace(&mut self.site.shard0.restore, Arc::clone(window));
        for &channel in before.channels.keys().filter(|it| !window.is_open(**it)) {
            self.query_after_finish(channel);
        }
    }
}
