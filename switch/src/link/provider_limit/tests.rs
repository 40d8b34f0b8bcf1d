//! Tests faults that must not be mistaken for a queue. `https/tests/saturation` tests queues.

use super::*;

const TIMEOUT_MS: u64 = 15_000;

/// Whether a limit arises in two minutes. Every 100 ms, `request` decides by the time whether the
/// next request is a charge, and how long it takes.
fn is_limited(request: impl Fn(u64) -> (bool, u64)) -> bool {
    let (mut limit, mut open) = (ProviderLimit::new(Duration::from_millis(TIMEOUT_MS)), Vec::new());
    (0..120_000).step_by(100).any(|ms| {
        let (is_charge, latency_ms) = request(ms);
        open.push((ms + latency_ms, latency_ms, limit.begin(is_charge, ms * 1_000)));
        for (_, latency_ms, ended) in open.extract_if(.., |it| it.0 <= ms) {
            let outcome = match latency_ms {
                TIMEOUT_MS => Outcome::Timeout,
                _ => Outcome::Response(Duration::from_millis(latency_ms)),
            };
            limit.end(ended, outcome, ms * 1_000);
        }
        limit.capacity(0.0, ms * 1_000).is_some()
    })
}

#[test]
fn a_steady_response_time_below_the_timeout_causes_no_limit() {
    let times_ms = [300, 3_000, 14_000, TIMEOUT_MS];
    assert_eq!(times_ms.map(|it| is_limited(|_| (true, it))), [false, false, false, true]);
}

#[test]
fn a_busy_account_that_hangs_does_not_limit_a_quiet_one() {
    assert!(!is_limited(|ms| (true, if ms % 10_000 == 0 { 300 } else { TIMEOUT_MS })));
}

#[test]
fn follow_ups_that_hang_do_not_limit_new_sales() {
    assert!(!is_limited(|ms| if ms == 0 { (true, 300) } else { (false, TIMEOUT_MS) }));
}

#[test]
fn open_follow_ups_leave_a_slot_for_a_charge() {
    let mut limit = ProviderLimit::new(Duration::from_millis(TIMEOUT_MS));
    limit.state = State::Regulating(Regulator::new(limit.target, 0.0, 0.0, limit.at(0)));
    for _ in 0..10 {
        limit.begin(false, 0);
    }
    assert_eq!(limit.capacity(0.0, 0).unwrap().charges_max, 1);
}
