//! The time zone of a report.

use crate::Day;
use crate::calendar::{DAY_MS, parse_offset};
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use std::str::FromStr;

/// The time zone that defines a report's days.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Zone {
    /// Minutes ahead of UTC.
    Fixed(i16),
    /// A zone of the host's IANA database, whose offset may change.
    Named(TimeZone),
}

impl Zone {
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Fixed(_) => None,
            Self::Named(zone) => zone.iana_name(),
        }
    }

    /// Minutes ahead of UTC at a time.
    pub(crate) fn offset_min(&self, ms: u64) -> i16 {
        match self {
            Self::Fixed(minutes) => *minutes,
            Self::Named(zone) => {
                let time = timestamp(ms.try_into().unwrap_or(i64::MAX));
                (zone.to_offset(time).seconds() / 60) as i16
            }
        }
    }

    /// The local day of a time.
    pub fn day_of(&self, ms: u64) -> Day {
        Day::local(ms, self.offset_min(ms))
    }

    /// The local hour of a time, from 0 to 23.
    pub(crate) fn hour_of(&self, ms: u64) -> u64 {
        ms.saturating_add_signed(i64::from(self.offset_min(ms)) * 60_000) / 3_600_000 % 24
    }

    /// Returns the start of a local day, in Unix milliseconds.
    pub fn start_ms(&self, day: Day) -> u64 {
        self.instant_ms(i64::from(day.0) * DAY_MS)
    }

    /// Converts a local time to Unix milliseconds, or 0 before 1970. A repeated time means its
    /// first occurrence, and a skipped one is moved forward by the gap.
    pub(crate) fn instant_ms(&self, local_ms: i64) -> u64 {
        let ms = match self {
            Self::Fixed(minutes) => local_ms - i64::from(*minutes) * 60_000,
            Self::Named(zone) => {
                let time = zone.to_timestamp(Offset::UTC.to_datetime(timestamp(local_ms)));
                time.map_or(local_ms, Timestamp::as_millisecond)
            }
        };
        ms.max(0) as u64
    }
}

impl FromStr for Zone {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_offset(text).map(Self::Fixed).or_else(|expected| {
            let zone = TimeZone::get(text).ok().filter(|zone| zone.iana_name().is_some());
            let unknown = || format!("{expected}, or an installed time zone such as Europe/Berlin");
            zone.map(Self::Named).ok_or_else(unknown)
        })
    }
}

fn timestamp(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}
