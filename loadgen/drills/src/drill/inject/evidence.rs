//! Checks, by independent observation, that a fault took effect. A fault without effect would let
//! every drill pass. The *relay* is the proxy between the sites that cuts or delays their links.

use super::super::maximum::{is_measured, median_ms, round_trip_ms};
use super::slow_disk::WRITES_PER_SECOND;
use loadgen_cluster::{CutScope, Packets, Stats};
use loadgen_common::admin::{total, values};
use loadgen_common::units::parse_percent;
use loadgen_common::{Exit, Failure};
use std::time::Duration;

/// If at least this many lost packets are expected, zero losses cannot be chance.
const LOST_MIN: f64 = 20.0;
/// No link survives a longer one-way delay: heartbeats and handshakes time out.
const LINK_MAX_MS: f64 = 250.0;
/// A disk counts as slow if its mean write takes this many times as long as before.
const SLOWER: f64 = 3.0;
/// It also counts as slow if its mean write takes this share of the throttle's interval.
const THROTTLED: f64 = 0.8;

/// The failure for a fault that had no observable effect.
pub(super) fn no_effect(what: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Invalid, format_args!("no data: {what}"))
}

/// Checks a cut from the relay's counts before it, at its start and at its end.
pub(super) fn check_cut(scope: CutScope, [before, cut, held]: &[Stats; 3]) -> Result<(), Failure> {
    let [before, cut, held] = [before, cut, held].map(|stats| stats.of(scope));
    let lost = held.lost.saturating_sub(before.lost);
    let reason = match (before.passed, lost, held.passed.saturating_sub(cut.passed)) {
        (0, ..) => "the link had no traffic before".to_owned(),
        (_, 0, _) => "no packet was dropped".to_owned(),
        (_, _, 0) => return Ok(()),
        (_, _, passed) => format!("{passed} packets still got through"),
    };
    Err(no_effect(format_args!("cut {scope} had no effect: {reason}")))
}

/// Checks a delay from the relay's counts before and after, and the sites' round trips in seconds.
/// A site that is down has a stale round trip, so half of them are enough.
///
/// The fault may be so severe that no link stays up and the sites measure nothing. Then the relay's
/// counts are enough, and the result names the skipped check.
pub(super) fn check_delay(
    setting: &str,
    hold: Duration,
    [before, after]: [Packets; 2],
    round_trips: Vec<f64>,
) -> Result<Option<&'static str>, Failure> {
    let failed = |reason: String| Err(no_effect(format_args!("{setting} had no effect: {reason}")));
    let passed = after.passed.saturating_sub(before.passed);
    let lost = after.lost.saturating_sub(before.lost);
    let share = setting.split_whitespace().find_map(|part| part.strip_prefix("loss="));
    let share = share.and_then(|share| parse_percent(share).ok()).unwrap_or(0.0);
    if passed == 0 {
        return match share > 0.0 && lost > 0 {
            true => Ok(Some("round trips not checked: every packet was lost")),
            false => failed("there was no traffic between the sites".to_owned()),
        };
    }
    if lost == 0 && passed as f64 * share >= LOST_MIN {
        return failed(format!("of {passed} packets none was lost"));
    }
    let Some(wanted_ms) = round_trip_ms(setting) else { return Ok(None) };
    if wanted_ms > 2.0 * LINK_MAX_MS {
        return Ok(Some("round trips not checked: no link stays up with such a delay"));
    }
    if wanted_ms > hold.as_secs_f64() * 1e3 / 2.0 {
        return Ok(Some("round trips not checked: one takes over half of the fault's duration"));
    }
    match median_ms(round_trips) {
        Some(ms) if is_measured(ms, wanted_ms) => Ok(None),
        Some(ms) => failed(format!("sites measured a round trip of {ms:.1} ms")),
        None => failed("no site reported a round-trip time".to_owned()),
    }
}

/// Writes of a site's log so far, and how long they took together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Writes {
    count: u64,
    seconds: f64,
}

impl Writes {
    pub(super) fn read(page: &str) -> Option<Self> {
        let count = total(page, "payswitch_fsync_seconds_count")?;
        let seconds = values(page, "payswitch_fsync_seconds_sum").next()?;
        Some(Self { count, seconds })
    }

    fn mean(self) -> Option<f64> {
        (self.count > 0).then(|| self.seconds / self.count as f64)
    }

    fn since(self, before: Self) -> Self {
        let count = self.count.saturating_sub(before.count);
        Self { count, seconds: self.seconds - before.seconds }
    }
}

/// Checks a slow disk from the site's writes at the start of the load, at the start of the fault
/// and later. No completed write counts as slow. So do writes that take about the throttle's
/// interval, because the disk may have been nearly that slow already.
pub(super) fn check_slow_disk([start, slow, end]: [Writes; 3]) -> Result<(), Failure> {
    let (before, during) = (slow.since(start).mean(), end.since(slow).mean());
    let throttled = THROTTLED / f64::from(WRITES_PER_SECOND);
    match (before, during) {
        (Some(before), Some(during)) if during < throttled.min(before * SLOWER) => {
            let (before, during) = (before * 1e3, during * 1e3);
            let text = format_args!(
                "the disk was not slow: a write took {before:.1} ms before the fault and \
                 {during:.1} ms during it"
            );
            Err(no_effect(text))
        }
        (None, _) => Err(no_effect("the site had written nothing before its disk was slow")),
        _ => Ok(()),
    }
}

/// Checks a clock step from the offset that the site saw, in whole seconds, and its number of
/// shifted readings. A site slews towards the host's clock by one second in ten.
pub(super) fn check_clock(
    seconds: i64,
    hold: Duration,
    seen_s: Option<u64>,
    shifted: i64,
) -> Result<(), Failure> {
    let followed_s = hold.as_secs() / 10 + 1;
    let seen = seen_s.is_some_and(|seen| seen + followed_s >= seconds.unsigned_abs());
    match seen && (shifted > 0 || seconds == 0) {
        true => Ok(()),
        false => Err(no_effect(format_args!(
            "the clock shift of {seconds} s had no effect: {shifted} shifted reads, observed \
             offset {seen_s:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(2);

    fn message<T>(result: Result<T, Failure>) -> Option<String> {
        result.err().map(|failure| {
            assert_eq!(failure.exit, Exit::Invalid);
            failure.message
        })
    }

    #[test]
    fn a_cut_must_lose_packets_and_let_none_pass() {
        let stats = |passed: u64, lost: u64| {
            let text = format!("1>2 passed={passed} lost={lost}; 3>2 passed=9 lost=9; dropped=0");
            Stats::parse(&text).unwrap()
        };
        let check =
            |before, held| message(check_cut(CutScope::From(1), &[before, stats(7, 0), held]));
        assert_eq!(check(stats(5, 0), stats(7, 3)), None);
        for (before, held, reason) in [
            (stats(0, 0), stats(7, 3), "the link had no traffic before"),
            (stats(5, 0), stats(7, 0), "no packet was dropped"),
            (stats(5, 0), stats(8, 3), "1 packets still got through"),
        ] {
            let error = check(before, held);
            assert_eq!(error, Some(format!("no data: cut 1>* had no effect: {reason}")));
        }
    }

    #[test]
    fn sites_must_measure_a_delay_and_the_relay_a_loss() {
        let of = |setting, lost: u64, round_trips: &[f64]| {
            let packets =
                [Packets { passed: 5, lost: 1 }, Packets { passed: 5_005, lost: 1 + lost }];
            message(check_delay(setting, HOLD, packets, round_trips.to_vec()))
        };
        assert_eq!(of("delay=5ms", 0, &[0.0098, 0.0102, 0.0, 0.0004]), None);
        assert!(of("delay=5ms", 0, &[0.0098, 0.0004, 0.0005]).unwrap().contains("of 0.5 ms"));
        assert!(of("delay=5ms", 0, &[0.0]).unwrap().contains("no site reported"));
        assert_eq!(of("loss=1%", 40, &[]), None);
        assert!(of("loss=1%", 0, &[]).unwrap().contains("of 5000 packets none was lost"));
        assert_eq!(of("loss=0.1%", 0, &[]), None, "that may be chance");
        let still = [Packets { passed: 5, lost: 0 }; 2];
        let still = |setting| message(check_delay(setting, HOLD, still, Vec::new()));
        assert!(still("jitter=1ms").unwrap().contains("no traffic between"));
        assert!(still("loss=100%").unwrap().contains("no traffic between"), "nor was lost");
    }

    #[test]
    fn a_fault_that_breaks_every_link_skips_the_round_trip_check() {
        let of = |setting, hold, passed: u64, lost: u64| {
            let packets =
                [Packets { passed: 5, lost: 1 }, Packets { passed: 5 + passed, lost: 1 + lost }];
            check_delay(setting, hold, packets, vec![0.0004])
        };
        for (setting, hold, passed, lost, why) in [
            ("loss=100%", HOLD, 0, 3, "every packet was lost"),
            ("delay=5ms loss=100%", HOLD, 0, 3, "every packet was lost"),
            ("delay=251ms", HOLD, 40, 0, "no link stays up"),
            ("delay=101ms", Duration::from_millis(400), 40, 0, "half of the fault"),
        ] {
            let skipped = of(setting, hold, passed, lost).ok().unwrap().unwrap();
            assert!(skipped.contains(why), "{setting}: {skipped}");
        }
        // Packet loss that was not requested is no evidence of the fault.
        assert!(of("delay=5ms", HOLD, 0, 3).is_err());
        assert!(of("delay=250ms", HOLD, 40, 0).is_err());
        assert!(of("delay=100ms", Duration::from_millis(400), 40, 0).is_err());
        assert!(of("delay=300ms loss=50%", HOLD, 1_000, 0).is_err());
    }

    #[test]
    fn a_step_of_the_clock_must_be_seen_by_the_site() {
        for (seconds, seen, shifted, is_valid) in [
            (3_600, Some(3_600), 2, true),
            (-3_600, Some(3_599), 1, true),
            (3_600, Some(0), 7, false),
            (3_600, Some(3_600), 0, false),
            (3_600, None, 7, false),
            (1, Some(0), 1, true),
            (0, Some(0), 0, true),
        ] {
            let error = message(check_clock(seconds, HOLD, seen, shifted));
            assert_eq!(error.is_none(), is_valid, "{seconds} {seen:?} {shifted}");
        }
    }

    #[test]
    fn a_slow_disk_must_be_slow() {
        let page = "payswitch_fsync_seconds_bucket{site=\"1\",le=\"0.001\"} 7\n\
                    payswitch_fsync_seconds_sum{site=\"1\"} 0.5\n\
                    payswitch_fsync_seconds_count{site=\"1\"} 100\n";
        let writes = |count, seconds| Writes { count, seconds };
        assert_eq!(Writes::read(page), Some(writes(100, 0.5)));
        assert_eq!(Writes::read("payswitch_fsync_seconds_count 7\n"), None);
        let check = |slow, end| message(check_slow_disk([writes(100, 0.5), slow, end]));
        assert_eq!(check(writes(200, 0.8), writes(220, 1.8)), None);
        // No write completed.
        assert_eq!(check(writes(200, 0.8), writes(200, 0.8)), None);
        let error = check(writes(200, 0.8), writes(300, 1.2)).unwrap();
        assert!(error.contains("3.0 ms before the fault and 4.0 ms during it"), "{error}");
        assert!(check(writes(100, 0.5), writes(300, 9.0)).unwrap().contains("nothing before"));
        // 30 ms before: a slow machine. The throttle makes it 50.
        let slow = writes(110, 0.8);
        assert_eq!(check(slow, writes(120, 0.8 + 10.0 * 0.041)), None);
        assert!(
            check(slow, writes(120, 0.8 + 10.0 * 0.039)).unwrap().contains("39.0 ms during it")
        );
    }
}
