//! Amounts, times and durations as Alipay writes them.

pub(super) use crate::web::bill::yuan;
use crate::web::time;
pub(super) use crate::web::time::plain as time_text;

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// 100,000,000 yuan.
const FEN_MAX: i64 = 10_000_000_000;

/// Reads yuan with up to two decimals, from 0.01 to 100000000.
pub(super) fn parse_yuan(text: &str) -> Option<i64> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    if !is_digits(whole) || !is_digits(decimals) || decimals.len() > 2 {
        return None;
    }
    format!("{whole}{decimals:0<2}").parse().ok().filter(|fen| (1..=FEN_MAX).contains(fen))
}

/// Reads `2026-01-01 08:00:05`, which is Beijing time, as Unix milliseconds.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    time::parse_beijing(time::PLAIN, text)
}

/// Reads whole minutes, hours or days (`90m`, `2h`, `1d`) as milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<u64> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit_ms = match unit {
        "m" => MINUTE_MS,
        "h" => HOUR_MS,
        "d" => DAY_MS,
        _ => return None,
    };
    count.parse::<u64>().ok().filter(|_| is_digits(count))?.checked_mul(unit_ms)
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_by_their_digits() {
        let good = ["0.01", "0.8", "0.80", "88", "19.99", "100000000"].map(parse_yuan);
        assert_eq!(good, [1, 80, 80, 8_800, 1_999, FEN_MAX].map(Some));
        for bad in ["", "0", "0.00", ".5", "5.", "0.001", "-1", "+1", "1e2", "100000000.01"] {
            assert_eq!(parse_yuan(bad), None, "{bad}");
        }
        assert_eq!([yuan(5), yuan(1_990)], ["0.05", "19.90"]);
    }

    #[test]
    fn times_are_those_of_beijing_and_durations_are_whole() {
        assert_eq!(time_text(1_767_225_605_999), "2026-01-01 08:00:05");
        assert_eq!(parse_time("2026-01-01 08:00:05"), Some(1_767_225_605_000));
        for bad in [
            "2026-01-01T08:00:05",
            "2026-01-01 08:00",
            "2026-01-01 08:00:05.1",
            "2026-1-1 8:00:05",
            "茶 茶",
        ] {
            assert_eq!(parse_time(bad), None, "{bad}");
        }
        assert_eq!(["90m", "2h"].map(parse_duration), [Some(90 * MINUTE_MS), Some(2 * HOUR_MS)]);
        for bad in ["", "m", "1.5h", "+1m", "60s", "1分"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }
}
