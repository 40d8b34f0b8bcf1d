//! Keeps a stall of this site from counting against channels (docs/internals/state-machine.md, C3).
//!
//! A *stall* is a time in which the process did not run. If it lasts half the timeout of a
//! channel's link (its transport), it can end the link's connection and time out its requests.
//! Until the link has had time to reconnect, the channel is *excused*: missing responses do not
//! count against it, and it takes requests without a connection. None of this proves anything about
//! a charge.

use crate::{Engine, Now};
use std::ops::Range;

/// The longest idle timeout of a link.
const IDLE_MAX_US: u64 = 3_000_000;
const RECONNECT_US: u64 = 1_000_000;
/// How long the links may take to read what has arrived during a stall.
const READ_US: u64 = 50_000;

impl Engine {
    /// Records a period in which this site did not run, in monotonic microseconds.
    #[cold]
    pub fn note_stall(&mut self, stall: Range<u64>) {
        let length_us = stall.end - stall.start;
        self.site.resumed_at_us = Some(stall.end);
        self.leader.retries.extend_waits(length_us);
        for (channel, config) in self.site.channels.iter_mut().zip(&self.config.channels) {
            let timeout_us = config.reply_timeout_us.min(IDLE_MAX_US);
            if length_us >= timeout_us / 2 {
                if !channel.excused.contains(&stall.start) {
                    channel.excused.start = stall.start;
                }
                channel.excused.end = stall.end + timeout_us + RECONNECT_US;
            }
        }
    }

    /// The time from which a new wait counts. `now` is stale if a stall came after it was read.
    pub(crate) fn latest_us(&self, now: Now) -> u64 {
        now.mono_us.max(self.site.resumed_at_us.unwrap_or(0))
    }

    /// Whether a stall can explain a timeout. Even a short one can leave a timely response unread.
    pub(crate) fn is_timeout_excused(&self, channel_id: u16) -> bool {
        self.is_excused(channel_id)
            || self.site.resumed_at_us.is_some_and(|it| self.now.mono_us < it + READ_US)
    }

    /// Whether a recent stall can explain a request without a response.
    pub(crate) fn is_excused(&self, channel_id: u16) -> bool {
        let channel = self.site.channels.get(usize::from(channel_id).wrapping_sub(1));
        channel.is_some_and(|it| it.excused.contains(&self.now.mono_us))
    }

    /// Whether a stall has ended the channel's connection, and requests can wait for the next one.
    pub(crate) fn is_reconnecting(&self, channel_id: u16) -> bool {
        let Some(config) = self.channel(channel_id) else { return false };
        let channel = &self.site.channels[usize::from(channel_id) - 1];
        // Repeated stalls must not hide an outage.
        let is_recent = channel.excused.contains(&channel.outage.start)
            && self.now.mono_us < channel.outage.end;
        !channel.up && is_recent && self.is_excused(channel_id) && config.cards().is_none()
    }
}
