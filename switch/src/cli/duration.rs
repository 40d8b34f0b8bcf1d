//! Parsers for the flags that take a duration.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// What a flag's bare number counts: the plural name, and the length in seconds.
pub(super) struct Unit(&'static str, i64);

pub(super) const MINUTES: Unit = Unit("minutes", 60);
pub(super) const HOURS: Unit = Unit("hours", 3_600);
pub(super) const DAYS: Unit = Unit("days", 86_400);

fn parse(text: &str) -> Option<SignedDuration> {
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// Reads a duration such as `2h`, in milliseconds.
pub(super) fn duration_ms(text: &str) -> Result<u64, &'static str> {
    let ms = parse(text).and_then(|duration| u64::try_from(duration.as_millis()).ok());
    ms.filter(|ms| *ms > 0).ok_or("expected a duration with a unit, such as 90m, 2h or 3d")
}

/// A parser for a flag that is named after its unit. It accepts only whole units, so that
/// `--keep-days 6m`, meant as months, deletes nothing.
pub(super) fn whole<T: TryFrom<i64> + PartialOrd + Display + Clone>(
    Unit(name, seconds): Unit,
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let exact = parse(text).filter(|it| it.subsec_nanos() == 0 && it.as_secs() % seconds == 0);
        let count = text.parse().ok().or(exact.map(|it| it.as_secs() / seconds));
        count.and_then(|it| T::try_from(it).ok()).filter(|it| range.contains(it)).ok_or_else(|| {
            format!("expected {} to {} whole {name}, such as 2 or 24h", range.start(), range.end())
        })
    }
}
