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

fn at_ms(ms: u64) -> Now {
    ProviderLimit::new(Duration::from_millis(TIMEOUT_MS)).at(ms * 1_000)
}

#[test]
fn a_busy_provider_is_judged_by_half_a_second_of_requests() {
    let mut detector = Detector::default();
    let found_ms = (1_000..2_000).step_by(10).find(|ms| {
        detector.record(1.0, at_ms(*ms));
        detector.find_queue(0.2, at_ms(*ms)).is_some()
    });
    assert_eq!(found_ms, Some(1_500));
}

/// How one response changes a limit of 20 that drains the queue, for a target of 0.35.
fn change_while_draining(open: u32, latency: f32) -> f32 {
    let mut regulator = Regulator::new(0.35, 100.0, 100.0, at_ms(0));
    let (before, request) =
        (regulator.limit, Request { begun_us: 0, is_charge: true, open, epoch: 0 });
    regulator.record(request, latency, at_ms(5_000));
    regulator.limit - before
}

#[test]
fn a_draining_limit_aims_below_the_target() {
    assert!(change_while_draining(20, 0.3) < 0.0);
    assert!(change_while_draining(20, 0.15) > 0.0);
}

#[test]
fn a_timely_response_at_low_demand_does_not_lower_the_limit() {
    assert_eq!(change_while_draining(1, 0.15), 0.0);
}

#[test]
fn the_provider_rate_is_averaged_over_twice_the_target_time() {
    let mut limit = ProviderLimit::new(Duration::from_millis(TIMEOUT_MS));
    limit.state = State::Regulating(Regulator::new(limit.target, 0.0, 0.0, limit.at(0)));
    for _ in 0..100 {
        let request = limit.begin(true, 0);
        limit.end(request, Outcome::Response(Duration::from_secs(1)), 1_000_000);
    }
    // One second at 100 a second is a quarter of the four seconds.
    assert_eq!(limit.capacity(0.0, 1_000_000).unwrap().provider_rate, Some(25));
}
