//! Maintenance windows: periods in which a channel gets no new charges. From format level 11 on.
//!
//! No record marks a window's start or end. Each leader compares it with the site clock, so a
//! failover cannot miss either, and the end cannot lift a block that an operator or a recovery has
//! set.

use crate::record::{Body, ChannelMaintenance, put_text, put_u16, put_u64};
use protocol::id::ShortText;
use std::collections::BTreeMap;

/// A start and an exclusive end, Unix milliseconds.
pub type Period = (u64, u64);

/// Who scheduled each window, by channel and period. Windows may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Maintenance(BTreeMap<(u16, Period), ShortText>);

impl Maintenance {
    /// The channel's windows that have not ended, earliest first, with their operators.
    pub fn of(&self, channel: u16, now_ms: u64) -> impl Iterator<Item = (Period, &ShortText)> {
        let own = self.0.range((channel, (0, 0))..).take_while(move |(key, _)| key.0 == channel);
        own.map(|(key, operator)| (key.1, operator)).filter(move |((_, end), _)| now_ms < *end)
    }

    /// Whether the channel is in a maintenance window.
    #[inline]
    pub fn is_active(&self, channel: u16, now_ms: u64) -> bool {
        !self.0.is_empty()
            && self.of(channel, now_ms).next().is_some_and(|((start, _), _)| start <= now_ms)
    }

    /// The first time from `now_ms` on that is outside all of the channel's windows.
    #[inline]
    pub(crate) fn end_ms(&self, channel: u16, now_ms: u64) -> u64 {
        if !self.is_active(channel, now_ms) {
            return now_ms;
        }
        let extend = |at: u64, ((start, end), _)| if at >= start { at.max(end) } else { at };
        self.of(channel, now_ms).fold(now_ms, extend)
    }

    pub(super) fn apply(&mut self, change: &ChannelMaintenance, at_ms: u64) {
        self.0.retain(|(_, (_, end)), _| at_ms < *end);
        for &period in &change.periods {
            match change.scheduled {
                true => self.0.insert((change.channel, period), change.operator),
                false => self.0.remove(&(change.channel, period)),
            };
        }
    }

    pub(super) fn encode(&self, b: &mut Vec<u8>) {
        put_u64(b, self.0.len() as u64);
        for (&(channel, (start, end)), operator) in &self.0 {
            put_u16(b, channel);
            put_u64(b, start);
            put_u64(b, end);
            put_text(b, operator.as_bytes());
        }
    }

    pub(super) fn read(b: &mut Body<'_>) -> Option<Self> {
        let all = (0..b.u64()?).map(|_| Some(((b.u16()?, (b.u64()?, b.u64()?)), b.short()?)));
        all.collect::<Option<_>>().map(Self)
    }
}
