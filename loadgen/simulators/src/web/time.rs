//! Times as the providers write them: Beijing time, whole seconds.

use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

/// Beijing's offset from UTC, in seconds. It has no daylight saving time.
const BEIJING_S: i32 = 8 * 3_600;

/// Converts Unix milliseconds to Beijing time.
pub(crate) fn beijing(at_ms: u64) -> OffsetDateTime {
    let utc = OffsetDateTime::from_unix_timestamp((at_ms / 1_000).cast_signed());
    let offset = UtcOffset::from_whole_seconds(BEIJING_S).unwrap_or(UtcOffset::UTC);
    utc.unwrap_or(OffsetDateTime::UNIX_EPOCH).to_offset(offset)
}

/// `2026-01-01T08:00:05+08:00`
pub fn text(at_ms: u64) -> String {
    beijing(at_ms).format(&Rfc3339).unwrap_or_default()
}

/// `2026-01-01 08:00:05`
pub fn plain(at_ms: u64) -> String {
    text(at_ms).trim_end_matches("+08:00").replace('T', " ")
}

/// Date and time as digits: `20260101080005`, of which the first eight are the day.
pub(crate) fn digits(at_ms: u64) -> String {
    let at = beijing(at_ms);
    let date = format!("{:04}{:02}{:02}", at.year(), u8::from(at.month()), at.day());
    format!("{date}{:02}{:02}{:02}", at.hour(), at.minute(), at.second())
}

/// Parses an RFC 3339 time into Unix milliseconds.
pub fn parse(text: &str) -> Option<u64> {
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp()).ok()?.checked_mul(1_000)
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
