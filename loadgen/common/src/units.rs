//! Percentages and durations, as command lines and plan files write them.

/// Reads `1.5%` or `1.5` as 0.015.
pub fn parse_percent(text: &str) -> Result<f64, String> {
    let number = text.trim().trim_end_matches('%').trim();
    let share = number.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
    share.map(|percent| percent / 100.0).ok_or_else(|| format!("{text:?}: 0% to 100%"))
}

/// Reads `250us`, `10ms`, `1.5s` as nanoseconds.
pub fn parse_duration_ns(text: &str) -> Option<u64> {
    let units = [("ns", 1.0), ("us", 1e3), ("ms", 1e6), ("s", 1e9)];
    let (number, scale) =
        units.iter().find_map(|(unit, scale)| Some((text.strip_suffix(unit)?, scale)))?;
    let value: f64 = number.trim().parse().ok()?;
    (value >= 0.0 && value * scale < 1e15).then_some((value * scale).round() as u64)
}
