//! Watches the limits that affect all callers. Each logs a warning at 80 % and raises an alarm when
//! it is reached. docs/operate/monitoring.md#limits-and-overload says what to do.
//!
//! This module does no I/O. A limit is reported once, and again only after usage has dropped.

use std::collections::BTreeMap;

/// Usage at which a limit counts as near, percent.
const WARN_PERCENT: u128 = 80;
/// Usage below which the warning is cleared, percent.
const CLEAR_PERCENT: u128 = 75;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    /// The log's disk, without what is reserved, bytes.
    Disk,
    /// Payments in a shard's memory.
    Orders(u16),
    /// A shard's events that merchants have not acknowledged.
    OutboxEvents(u16),
    /// Outstanding operations at a channel, in the shard that has the most.
    ChannelInFlight(u16),
    /// A card channel's ISO 8583 trace numbers for purchases, in the shard that has used the most.
    TraceNumbers(u16),
    /// Connections of gateways.
    Connections,
}

impl Limit {
    /// Whether payments are rejected when the limit is reached.
    pub(super) fn rejects(self) -> bool {
        !matches!(self, Self::OutboxEvents(_))
    }

    /// The name under which docs/operate/monitoring.md lists the limit.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Disk => "the disk".to_owned(),
            Self::Orders(shard) => format!("engine.orders_max_per_shard, shard {shard}"),
            Self::OutboxEvents(shard) => format!("engine.outbox_max_per_shard, shard {shard}"),
            Self::ChannelInFlight(channel) => format!("in_flight_max of channel {channel}"),
            Self::TraceNumbers(channel) => format!("trace numbers of channel {channel}"),
            Self::Connections => "gateway.connections_max".to_owned(),
        }
    }

    /// Returns the limit's name, and its shard ID or channel ID.
    pub(super) fn labels(self) -> (&'static str, Option<u16>, Option<u16>) {
        match self {
            Self::Disk => ("disk", None, None),
            Self::Orders(shard) => ("orders", Some(shard), None),
            Self::OutboxEvents(shard) => ("outbox_events", Some(shard), None),
            Self::ChannelInFlight(channel) => ("channel_in_flight", None, Some(channel)),
            Self::TraceNumbers(channel) => ("trace_numbers", None, Some(channel)),
            Self::Connections => ("connections", None, None),
        }
    }
}

/// A change in a limit's status that must be reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LimitEvent {
    /// Usage has reached the warning threshold.
    Near,
    Reached,
    /// Usage has dropped enough to clear the warning.
    Cleared,
}

/// The limits that are near, and whether each was reported as reached.
#[derive(Default)]
pub(super) struct Limits(BTreeMap<Limit, bool>);

impl Limits {
    /// Records that `used` of `max` is in use, and returns any change to report.
    pub(super) fn check(&mut self, limit: Limit, used: u64, max: u64) -> Option<LimitEvent> {
        let reaches = |percent: u128| u128::from(used) * 100 >= u128::from(max) * percent;
        match self.0.get(&limit) {
            None if !reaches(WARN_PERCENT) => None,
            Some(_) if !reaches(CLEAR_PERCENT) => {
                self.0.remove(&limit);
                Some(LimitEvent::Cleared)
            }
            Some(true) => None,
            known => {
                let (is_reached, was_near) = (used >= max, known.is_some());
                self.0.insert(limit, is_reached);
                match is_reached {
                    true => Some(LimitEvent::Reached),
                    false => (!was_near).then_some(LimitEvent::Near),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_once_until_it_clears() {
        let mut limits = Limits::default();
        let mut check = |used| limits.check(Limit::Orders(3), used, 1_000);
        let steps = [
            (799, None),
            (800, Some(LimitEvent::Near)),
            (790, None),
            (999, None),
            (1_000, Some(LimitEvent::Reached)),
            (900, None),
            (1_000, None),
            (750, None),
            (749, Some(LimitEvent::Cleared)),
            (2_000, Some(LimitEvent::Reached)),
            (0, Some(LimitEvent::Cleared)),
            (0, None),
        ];
        for (used, event) in steps {
            assert_eq!(check(used), event, "{used}");
        }
    }

    #[test]
    fn limits_do_not_mix_and_a_disk_may_be_too_small_for_anything() {
        let mut limits = Limits::default();
        assert_eq!(limits.check(Limit::Orders(1), 9, 10), Some(LimitEvent::Near));
        assert_eq!(limits.check(Limit::Orders(2), 9, 10), Some(LimitEvent::Near));
        assert_eq!(limits.check(Limit::Disk, 0, 0), Some(LimitEvent::Reached));
        assert_eq!(limits.check(Limit::Disk, u64::MAX, u64::MAX), None);
    }
}
