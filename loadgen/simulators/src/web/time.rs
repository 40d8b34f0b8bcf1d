//! Times as the providers write them: Beijing time, whole seconds.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// `2026-01-01 08:00:05`
pub(crate) const PLAIN: &str = "%F %T";
/// `20260101080005`, of which the first eight are the day.
pub(crate) const DIGITS: &str = "%Y%m%d%H%M%S";
/// Beijing has no daylight saving time.
const BEIJING: Offset = Offset::constant(8);

pub(crate) fn utc(at_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or_default()
}

/// Converts Unix milliseconds to Beijing time.
pub(crate) fn beijing(at_ms: u64) -> DateTime {
    BEIJING.to_datetime(utc(at_ms))
}

/// `2026-01-01T08:00:05+08:00`
pub fn text(at_ms: u64) -> String {
    beijing(at_ms).strftime("%FT%T+08:00").to_string()
}

/// `2026-01-01 08:00:05`
pub fn plain(at_ms: u64) -> String {
    beijing(at_ms).strftime(PLAIN).to_string()
}

pub(crate) fn digits(at_ms: u64) -> String {
    beijing(at_ms).strftime(DIGITS).to_string()
}

/// Parses an RFC 3339 time into Unix milliseconds, but rejects the other forms of ISO 8601.
pub fn parse(text: &str) -> Option<u64> {
    let (local, rest) = text.split_at_checked(19)?;
    let zone = rest.trim_start_matches(|it: char| it == '.' || it.is_ascii_digit());
    let has_zone = matches!(zone.as_bytes(), [b'Z'] | [b'+' | b'-', _, _, b':', _, _]);
    exactly("%FT%T", local).filter(|_| has_zone).and_then(|_| unix_ms(text.parse().ok()?))
}

/// Parses Beijing time in a format of `strftime` into Unix milliseconds.
pub(crate) fn parse_beijing(format: &str, text: &str) -> Option<u64> {
    unix_ms(BEIJING.to_timestamp(exactly(format, text)?).ok()?)
}

/// Unlike `strptime` alone, this rejects missing zeros, extra spaces and 60 seconds.
fn exactly(format: &str, text: &str) -> Option<DateTime> {
    DateTime::strptime(format, text).ok().filter(|at| at.strftime(format).to_string() == text)
}

fn unix_ms(at: Timestamp) -> Option<u64> {
    u64::try_from(at.as_second()).ok().map(|seconds| seconds * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_the_offset_of_beijing_and_are_read_with_any() {
        let at_ms = 1_767_225_605_000;
        assert_eq!(text(at_ms + 999), "2026-01-01T08:00:05+08:00");
        assert_eq!(digits(at_ms), "20260101080005");
        assert_eq!(parse(&text(at_ms)), Some(at_ms));
        assert_eq!(parse("2026-01-01T00:00:05Z"), Some(at_ms));
        for bad in ["", "2026-01-01", "2026-01-01T08:00:05", "1969-01-01T00:00:00Z"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(parse("2026-01-01T00:00:05.9Z"), Some(at_ms));
        for bad in ["08:00+08:00", "08:00:05+08", "08:00:05+0800", "08:00:60Z", "08:00:05Z[UTC]"] {
            assert_eq!(parse(&format!("2026-01-01T{bad}")), None, "{bad}");
        }
    }
}
