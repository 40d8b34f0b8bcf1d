//! Percentages and durations, as command lines and plan files write them.

use std::fmt::Display;
use std::ops::RangeInclusive;

/// The unit of a flag's bare number: its plural name, and its length in nanoseconds.
#[derive(Clone, Copy)]
pub struct Unit(&'static str, f64);

/// Microseconds.
pub const MICROS: Unit = Unit("microseconds", 1e3);
/// Milliseconds.
pub const MILLIS: Unit = Unit("milliseconds", 1e6);
/// Seconds.
pub const SECONDS: Unit = Unit("seconds", 1e9);
const MINUTES: Unit = Unit("minutes", 60e9);

const SUFFIXES: [(&str, f64); 7] =
    [("ns", 1.0), ("us", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 36e11), ("d", 864e11)];

/// Reads `1.5%` or `1.5` as 0.015.
pub fn parse_percent(text: &str) -> Result<f64, String> {
    let number = text.trim().trim_end_matches('%').trim();
    let share = number.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
    share.map(|percent| percent / 100.0).ok_or_else(|| format!("{text:?}: 0% to 100%"))
}

/// Reads `250us`, `1.5s` or `1h30m` as nanoseconds.
pub fn parse_duration_ns(text: &str) -> Option<u64> {
    nanos(text).filter(|ns| *ns < 1e15).map(|ns| ns as u64)
}

fn nanos(mut text: &str) -> Option<f64> {
    let mut total = 0.0;
    loop {
        let (head, scale) =
            SUFFIXES.iter().find_map(|(unit, scale)| Some((text.strip_suffix(unit)?, scale)))?;
        text = head.trim_end_matches(|c| !"smhd".contains(c));
        total += head[text.len()..].trim().parse::<f64>().ok().filter(|it| *it >= 0.0)? * scale;
        if text.is_empty() {
            return Some(f64::round(total));
        }
    }
}

/// Reads a duration, or a bare number of seconds. The caller checks the range.
pub fn seconds(text: &str) -> Result<f64, String> {
    count(text, SECONDS)
}

/// Reads a duration, or a bare number of minutes. The caller checks the range.
pub fn minutes(text: &str) -> Result<f64, String> {
    count(text, MINUTES)
}

fn count(text: &str, Unit(name, ns): Unit) -> Result<f64, String> {
    let (sign, length) = text.strip_prefix('-').map_or((1.0, text), |rest| (-1.0, rest));
    let count = text.parse().ok().or_else(|| Some(sign * nanos(length)? / ns));
    count.ok_or_else(|| format!("expected {name}, or a duration such as 500ms, 10s or 1h30m"))
}

/// A parser for a flag that counts whole units. It rejects a duration that it would have to round.
pub fn whole<T: TryFrom<i128> + PartialOrd + Display + Clone>(
    unit: Unit,
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let count = count(text, unit)?;
        let whole = T::try_from(text.parse().unwrap_or(count as i128)).ok();
        whole.filter(|it| count.fract() == 0.0 && range.contains(it)).ok_or_else(|| {
            format!("expected {} to {} whole {}", range.start(), range.end(), unit.0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_counts_the_unit_of_its_flag() {
        assert_eq!([seconds("1.5"), minutes("1.5"), minutes("90s")], [Ok(1.5), Ok(1.5), Ok(1.5)]);
        for text in ["5400", "5.4e3", "5400s", "90m", "1.5h", "1h30m", "1h 1800000ms", "0.0625d"] {
            assert_eq!(seconds(text), Ok(5_400.0), "{text}");
        }
        for bad in ["", "s", "1x", "1h30", "1mo", "1ss", "1h-5m", "--1s", "nans", "十s"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
        assert_eq!(["1", "infs", "12d"].map(parse_duration_ns), [None; 3]);
    }

    #[test]
    fn whole_units_are_neither_rounded_nor_clamped() {
        let parse = whole::<i8>(SECONDS, -60..=66);
        assert_eq!(["7", "-1m", "1.1m"].map(&parse), [Ok(7), Ok(-60), Ok(66)]);
        for bad in ["1500ms", "0.5", "67", "-61s", "1d", "nan", "inf"] {
            assert_eq!(parse(bad).unwrap_err(), "expected -60 to 66 whole seconds", "{bad}");
        }
    }
}
