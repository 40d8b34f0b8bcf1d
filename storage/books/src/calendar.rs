//! Days, offsets from UTC, and times as people write them.

use crate::{Zone, text_serde};
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// A date, as days since 1970-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Day(pub i32);

impl Day {
    /// The UTC day of a time.
    pub fn of(ms: u64) -> Self {
        Self::local(ms, 0)
    }

    /// The day of a time where clocks are `offset_min` ahead of UTC.
    pub fn local(ms: u64, offset_min: i16) -> Self {
        Self(local_ms(ms, offset_min).div_euclid(DAY_MS) as i32)
    }

    /// Returns the start of the UTC day, in Unix milliseconds.
    pub fn start_ms(self) -> u64 {
        self.local_start_ms(0)
    }

    /// Returns the start of the day at a UTC offset, in Unix milliseconds, or 0 before 1970.
    pub fn local_start_ms(self, offset_min: i16) -> u64 {
        (i64::from(self.0) * DAY_MS - i64::from(offset_min) * MINUTE_MS).max(0) as u64
    }

    /// Returns the date `days` days later.
    #[must_use]
    pub fn plus(self, days: i32) -> Self {
        Self(self.0.saturating_add(days))
    }

    /// Returns the last day of the same month.
    #[must_use]
    pub fn last_of_month(self) -> Self {
        Self::from_date(self.date().last_of_month())
    }

    /// Returns the year, month and day.
    pub fn date(self) -> Date {
        EPOCH.date().saturating_add(SignedDuration::from_hours(i64::from(self.0) * 24))
    }

    fn from_date(date: Date) -> Self {
        Self((date.duration_since(EPOCH.date()).as_hours() / 24) as i32)
    }

    fn from_calendar(year: u32, month: u32, day: u32) -> Option<Self> {
        let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
        date.ok().map(Self::from_date)
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.date())
    }
}

impl FromStr for Day {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The parser also accepts the other forms of ISO 8601.
        let date = text.parse::<Date>().ok().filter(|it| it.year() >= 0 && it.to_string() == text);
        date.map(Self::from_date).ok_or("expected a date such as 2026-12-17")
    }
}

text_serde!(Day);

/// A time in RFC 3339 with milliseconds, where clocks are `offset_min` ahead of UTC.
pub fn rfc3339(ms: u64, offset_min: i16) -> String {
    let zone = if offset_min == 0 { "Z".into() } else { offset_text(offset_min) };
    format!("{:.3}{zone}", local_time(ms, offset_min))
}

/// The date and time where clocks are `offset_min` ahead of UTC.
pub fn local_time(ms: u64, offset_min: i16) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_millis(local_ms(ms, offset_min)))
}

fn local_ms(ms: u64, offset_min: i16) -> i64 {
    ms.min(LAST_MS) as i64 + i64::from(offset_min) * MINUTE_MS
}

/// Formats a UTC offset in minutes, for example as `+08:00`.
pub fn offset_text(minutes: i16) -> String {
    let (sign, ahead) = (if minutes < 0 { '-' } else { '+' }, minutes.unsigned_abs());
    format!("{sign}{:02}:{:02}", ahead / 60, ahead % 60)
}

/// Reads `+08:00`, `+0800`, `+8` or `Z`. A query string turns an unescaped `+` into a space.
pub(crate) fn parse_offset(text: &str) -> Result<i16, &'static str> {
    if text.eq_ignore_ascii_case("z") || text.eq_ignore_ascii_case("utc") {
        return Ok(0);
    }
    let minutes = text.strip_prefix(['+', ' ', '-']).and_then(|clock| {
        let (hours, minutes) = match clock.split_once(':') {
            Some(parts) => parts,
            None if clock.len() == 4 => clock.split_at_checked(2)?,
            None => (clock, "00"),
        };
        let hours = digits(hours).filter(|hours| *hours <= 14)?;
        let minutes = digits(minutes).filter(|value| *value < 60 && minutes.len() == 2)?;
        let ahead = (hours * 60 + minutes) as i16;
        Some(if text.starts_with('-') { -ahead } else { ahead })
    });
    minutes
        .filter(|minutes| (-12 * 60..=14 * 60).contains(minutes))
        .ok_or("expected a UTC offset from -12:00 to +14:00")
}

/// Parses a day or a month into a range of Unix milliseconds, and an instant into an empty range.
///
/// # Errors
/// Returns a message that describes the expected format.
pub fn parse_time(text: &str, now_ms: u64, zone: &Zone) -> Result<Range<u64>, &'static str> {
    let days = |days: Range<Day>| zone.start_ms(days.start)..zone.start_ms(days.end);
    let today = zone.day_of(now_ms);
    let text = text.trim();
    let instant = match text.to_ascii_lowercase().as_str() {
        "today" => return Ok(days(today..today.plus(1))),
        "yesterday" => return Ok(days(today.plus(-1)..today)),
        "now" => now_ms,
        _ if text.len() > 8 && text.bytes().all(|byte| byte.is_ascii_digit()) => unix_ms(text)?,
        _ => match text.split_once(['T', 't', ' ']) {
            None => return parse_days(text).map(days),
            Some((date, clock)) => parse_instant(date, clock, zone)?,
        },
    };
    Ok(instant..instant)
}

fn unix_ms(text: &str) -> Result<u64, &'static str> {
    match text.parse() {
        Ok(ms) if text.len() == 13 => Ok(ms),
        _ if text.len() == 10 => Err("this looks like Unix seconds; write milliseconds or a date"),
        _ => Err(EXPECTED_TIME),
    }
}

/// Parses a day or a month. The year must come first, because `03/04/2026` is ambiguous.
fn parse_days(text: &str) -> Result<Range<Day>, &'static str> {
    let parts: Vec<_> = match text.len() == 8 && digits(text).is_some() {
        true => vec![&text[..4], &text[4..6], &text[6..]],
        false => text.trim_end_matches(['日', '月']).split(['-', '/', '.', '年', '月']).collect(),
    };
    let numbers: Option<Vec<_>> = parts.iter().map(|part| digits(part)).collect();
    let days = match numbers.ok_or(EXPECTED_TIME)?[..] {
        [_, _, _] if parts[0].len() != 4 => {
            return Err("write the year first and with four digits, as in 2026-12-17");
        }
        [year, month, day] => Day::from_calendar(year, month, day).map(|day| day..day.plus(1)),
        [year, month] if parts[0].len() == 4 => {
            Day::from_calendar(year, month, 1).map(|day| day..day.last_of_month().plus(1))
        }
        _ => return Err(EXPECTED_TIME),
    };
    days.ok_or("the calendar has no such date")
}

/// Parses a date and a time of day, which may have its own UTC offset.
fn parse_instant(date: &str, clock: &str, default: &Zone) -> Result<u64, &'static str> {
    let days = parse_days(date)?;
    if days.end != days.start.plus(1) {
        return Err(EXPECTED_TIME);
    }
    let (clock, zone) =
        clock.split_at(clock.find(['+', ' ', '-', 'Z', 'z']).unwrap_or(clock.len()));
    let zone =
        zone.strip_prefix(' ').filter(|zone| zone.starts_with(['+', '-', 'U'])).unwrap_or(zone);
    let zone = if zone.is_empty() { default } else { &Zone::Fixed(parse_offset(zone)?) };
    let hour = if clock.find(':') == Some(1) { "0" } else { "" };
    let seconds = if clock.matches(':').count() == 1 { ":00" } else { "" };
    let time = parse_clock(&format!("{hour}{clock}{seconds}"), days.start)
        .ok_or("expected a time of day from 00:00 to 23:59:59 after the date")?;
    let local = days.start.date().to_datetime(time);
    Ok(zone.instant_ms(local.duration_since(EPOCH).as_millis() as i64))
}

/// Parses a time of day as in RFC 3339. A leap second counts as the end of the second before it.
fn parse_clock(clock: &str, day: Day) -> Option<Time> {
    let (whole, decimals) = clock.split_once('.').unwrap_or((clock, "0"));
    // The parser reads at most nine decimals, and also accepts single digits and 60 seconds.
    let time = Time::strptime("%T%.f", format!("{whole}.{decimals:.9}")).ok()?;
    match whole {
        _ if !decimals.bytes().all(|byte| byte.is_ascii_digit()) => None,
        "23:59:60" if day == day.last_of_month() => Some(Time::MAX),
        _ => (time.strftime("%T").to_string() == whole).then_some(time),
    }
}

fn digits(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

pub(crate) const DAY_MS: i64 = 86_400_000;
const MINUTE_MS: i64 = 60_000;
const EPOCH: DateTime = Date::constant(1970, 1, 1).at(0, 0, 0, 0);
/// The last time whose date has four digits in every zone: 9999-12-30.
const LAST_MS: u64 = 253_402_214_399_999;
const EXPECTED_TIME: &str = "expected a day (2026-12-17, today, yesterday), a month (2026-12), \
                             a time (2026-12-17 14:30, RFC 3339) or Unix milliseconds";
