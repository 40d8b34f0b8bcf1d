//! Tests the states, and faults that are no queue. `https/tests/saturation` tests queues.

use super::*;
use crate::engine::testing::driver::cny;
use protocol::id::{ChannelNo, ShortText};
use std::collections::BTreeMap;

const TIMEOUT_MS: u64 = 15_000;

/// A caller that sends every request, whatever the limit.
struct Sender {
    limit: ProviderLimit,
    now_ms: u64,
    open: Vec<(u64, Request)>,
    status: ChannelStatus,
}

impl Sender {
    fn new(budget_ms: Option<u64>) -> Self {
        let timeout = Duration::from_millis(TIMEOUT_MS);
        let limit = ProviderLimit::new(timeout, budget_ms.map(Duration::from_millis));
        Self { limit, now_ms: 0, open: Vec::new(), status: ChannelStatus::Success }
    }

    /// Every 100 ms, `request` decides by the time whether the next request is a charge, and how
    /// long it takes. Returns the reported capacities.
    fn run(&mut self, seconds: u64, request: impl Fn(u64) -> (bool, u64)) -> Vec<LinkCapacity> {
        Vec::from_iter((0..seconds * 10).filter_map(|_| self.step(Some(request(self.now_ms)))))
    }

    fn step(&mut self, request: Option<(bool, u64)>) -> Option<LinkCapacity> {
        let (now_ms, now_us) = (self.now_ms, self.now_ms * 1_000);
        self.open.extend(request.map(|(is_charge, ms)| (ms, self.limit.begin(is_charge, now_us))));
        let response = Evidence::Response {
            status: self.status,
            detail: 0,
            charge_no: ChannelNo::parse(b"1").unwrap(),
            amount: 1,
            currency: cny(),
            channel_ref: ShortText::EMPTY,
            discount: None,
        };
        for (ms, ended) in self.open.extract_if(.., |it| it.1.begun_us / 1_000 + it.0 <= now_ms) {
            match ms {
                TIMEOUT_MS => self.limit.end(ended, Outcome::Timeout, None, now_us),
                _ => {
                    let outcome = Outcome::Response(Duration::from_millis(ms));
                    self.limit.end(ended, outcome, Some(&response), now_us);
                }
            }
        }
        self.now_ms += 100;
        self.limit.capacity(0.0, now_us)
    }

    fn is_tight(&self) -> bool {
        self.now_ms * 1_000 < self.limit.tight_until_us
    }
}

#[test]
fn convoys_do_not_overstate_the_rate() {
    let mut sender = Sender::new(Some(2_000));
    (0..900).for_each(|at| _ = sender.step((at % 75 < 25).then_some((true, 7_500))));
    assert!(sender.limit.open_max().all.unwrap() <= 12, "{:?}", sender.limit.open_max().all);
}

/// The limit after a minute of ten charges a second.
fn limit_at(budget_ms: Option<u64>, response_ms: u64) -> Option<u32> {
    let mut sender = Sender::new(budget_ms);
    sender.run(60, |_| (true, response_ms));
    sender.limit.open_max().all
}

#[test]
fn the_limit_is_three_more_than_the_responses_of_one_budget() {
    let is_near =
        |limit: Option<u32>, expected: u32| limit.unwrap().abs_diff(expected) <= expected / 20;
    assert_eq!(limit_at(None, 1_400), None);
    assert!(is_near(limit_at(None, 3_000), 3 + 135));
    assert!(is_near(limit_at(None, 14_000), 3 + 30));
    assert_eq!(limit_at(None, TIMEOUT_MS), Some(3));
    assert!(is_near(limit_at(Some(2_000), 1_400), 3 + 20));
    assert!(is_near(limit_at(Some(8_000), 14_000), 3 + 80), "a fixed budget never tightens");
    assert_eq!([limit_at(Some(2_000), 900), limit_at(Some(0), TIMEOUT_MS)], [None; 2]);
}

#[test]
fn a_provider_that_rises_to_eight_seconds_or_wavers_is_not_limited() {
    assert_eq!(Sender::new(None).run(120, |ms| (true, (300 + ms / 4).min(8_000))), []);
    assert_eq!(
        Sender::new(None).run(120, |ms| (true, 300 + (ms % 40_000).abs_diff(20_000) * 2 / 7)),
        []
    );
}

/// Spreads the times of consecutive requests over the whole range.
fn spread(least_ms: u64, most_ms: u64, index: u64) -> u64 {
    least_ms + (index * 618 % 1_000) * (most_ms - least_ms) / 1_000
}

#[test]
fn a_sudden_step_to_varying_response_times_within_the_budget_rejects_nothing() {
    for (least_ms, most_ms) in [(1_600, 6_000), (3_000, 9_000), (3_000, 12_000), (7_000, 10_000)] {
        let mut sender = Sender::new(None);
        sender.run(30, |_| (true, 300));
        for at in 0..600 {
            let ms = spread(least_ms, most_ms, at);
            let charges_max = sender.step(Some((true, ms))).map_or(u32::MAX, |it| it.charges_max);
            assert!(sender.limit.open < charges_max, "{least_ms} to {most_ms} ms, at step {at}");
        }
    }
}

/// With a timeout of 1 s, a fifth of it passes between two reports.
#[test]
fn a_step_to_a_wide_range_rejects_nothing_with_a_short_timeout() {
    for (least_ms, most_ms) in [(110, 400), (200, 800), (400, 800), (500, 800)] {
        for offset_ms in (0..200).step_by(20) {
            let mut limit = ProviderLimit::new(Duration::from_secs(1), None);
            let (mut open, mut charges_max) = (BTreeMap::new(), u32::MAX);
            for now_ms in 0..3_000 {
                let now_us = now_ms * 1_000;
                let ms = if now_ms < 1_000 { 1 } else { spread(least_ms, most_ms, now_ms) };
                open.insert((now_ms + ms, ms), limit.begin(true, now_us));
                while let Some(first) = open.first_entry().filter(|it| it.key().0 <= now_ms) {
                    let outcome = Outcome::Response(Duration::from_millis(first.key().1));
                    limit.end(first.remove(), outcome, None, now_us);
                }
                if now_ms % 200 == offset_ms {
                    charges_max = limit.capacity(0.0, now_us).map_or(u32::MAX, |it| it.charges_max);
                }
                assert!(limit.open < charges_max, "{least_ms} to {most_ms} ms, offset {offset_ms}");
            }
        }
    }
}

/// A limit that stayed at the earlier rate would let the queue grow beyond the timeout.
#[test]
fn the_limit_soon_follows_a_queue_that_has_slowed_down() {
    let mut sender = Sender::new(None);
    sender.run(30, |_| (true, 300));
    // The provider completes two of the ten requests a second.
    sender.run(11, |ms| (true, 300 + (ms - 30_000) * 4));
    assert!(sender.limit.open_max().all.unwrap() < 70, "{:?}", sender.limit.open_max().all);
}

#[test]
fn a_batch_of_responses_does_not_raise_a_later_limit() {
    let mut sender = Sender::new(None);
    // The first ten responses arrive together.
    sender.run(1, |ms| (true, 1_000 - ms));
    sender.run(10, |_| (true, 3_000));
    assert!(sender.limit.open_max().all.unwrap() <= 150, "{:?}", sender.limit.open_max().all);
}

#[test]
fn an_outage_does_not_tighten_the_limit_and_one_timely_response_ends_it() {
    let mut sender = Sender::new(None);
    let reported = sender.run(60, |_| (true, TIMEOUT_MS));
    assert_eq!(reported.last().unwrap().provider_rate.map(|it| it.per_second), Some(0));
    assert!(!sender.is_tight());
    sender.run(3, |_| (true, 3_000));
    assert_eq!(sender.limit.open_max().all, Some(3));
    sender.step(None);
    assert_eq!(sender.limit.open_max().all, None);
}

#[test]
fn tight_lasts_five_timeouts_at_a_provider_that_it_does_not_speed_up() {
    let mut sender = Sender::new(None);
    assert!((0..600).any(|_| sender.step(Some((true, 14_000))).is_some() && sender.is_tight()));
    sender.run(74, |_| (true, 8_000));
    assert!(sender.is_tight());
    sender.run(2, |_| (true, 8_000));
    assert!(!sender.is_tight());
}

#[test]
fn tight_lasts_while_it_is_reached_and_works() {
    let mut sender = Sender::new(None);
    sender.run(30, |_| (true, 14_000));
    sender.run(200, |_| (true, 3_300));
    assert!(sender.is_tight());
    sender.run(100, |_| (true, 300));
    assert_eq!(sender.limit.open_max().all, None);
}

/// Enters Tight at ten charges a second, and then sends one a second, which takes `response_ms`.
fn thinned_in_tight(seconds: u64, response_ms: u64) -> Sender {
    let mut sender = Sender::new(None);
    assert!((0..600).any(|_| sender.step(Some((true, 14_000))).is_some() && sender.is_tight()));
    (0..seconds * 10).for_each(|at| _ = sender.step((at % 10 == 0).then_some((true, response_ms))));
    sender
}

#[test]
fn tight_keeps_three_quarters_of_the_earlier_rate_unless_requests_time_out() {
    let limit = |seconds, response_ms| thinned_in_tight(seconds, response_ms).limit.open_max().all;
    let floor = Some(3 + 3 * 10 * 3 / 4);
    assert_eq!([limit(31, 8_000), limit(70, 8_000)], [floor; 2]);
    assert!((Some(3)..floor).contains(&limit(29, 8_000)), "a queue would still be draining");
    assert_eq!(limit(45, TIMEOUT_MS), Some(3));
}

#[test]
fn timeouts_while_a_queue_drains_do_not_drop_the_floor() {
    let mut sender = thinned_in_tight(0, 0);
    (0..100).for_each(|at| _ = sender.step((at % 5 == 0).then_some((true, TIMEOUT_MS))));
    (100..310).for_each(|at| _ = sender.step((at >= 220 && at % 2 == 0).then_some((true, 3_000))));
    assert_eq!(sender.limit.open_max().all, Some(3 + 3 * 10 * 3 / 4));
}

#[test]
fn the_floor_ends_with_tight() {
    let sender = thinned_in_tight(120, 8_000);
    assert!(!sender.is_tight());
    assert_eq!(sender.limit.open_max().all, Some(3 + 13));
}

#[test]
fn a_busy_account_that_hangs_does_not_limit_a_quiet_one() {
    let request = |ms| (true, if ms % 10_000 == 0 { 300 } else { TIMEOUT_MS });
    assert_eq!(Sender::new(None).run(120, request), []);
    let mut declining = Sender { status: ChannelStatus::Declined, ..Sender::new(None) };
    assert_ne!(declining.run(120, request), [], "a decline may have bypassed a queue");
}

#[test]
fn only_a_fast_charge_shows_that_earlier_timeouts_met_no_queue() {
    for quiet in [(true, 3_000), (false, 300)] {
        let request = |ms| if ms % 10_000 == 0 { quiet } else { (true, TIMEOUT_MS) };
        assert_ne!(Sender::new(None).run(120, request), [], "{quiet:?}");
    }
}

#[test]
fn follow_ups_that_hang_do_not_limit_new_sales() {
    let request = |ms| if ms < 1_000 { (true, 300) } else { (false, TIMEOUT_MS) };
    assert_eq!(Sender::new(None).run(120, request), []);
}

#[test]
fn lost_responses_leave_capacity_for_two_simultaneous_payments() {
    for follow_ups in [0, 10] {
        let mut sender = Sender::new(None);
        sender.run(3, |_| (true, TIMEOUT_MS));
        (0..600).for_each(|_| _ = sender.step(None));
        (0..follow_ups).for_each(|_| _ = sender.step(Some((false, TIMEOUT_MS))));
        let charges_max = sender.step(Some((true, 300))).map_or(u32::MAX, |it| it.charges_max);
        assert!(charges_max >= 2, "{charges_max} with {follow_ups} follow-ups");
    }
}

#[test]
fn a_busy_link_counts_its_rate_in_few_buckets() {
    let mut samples = Samples::<16, 1>::default();
    (0..300_000).for_each(|index| samples.add([index % 2 == 0], index * 10, 5_000_000));
    assert!((49_900.0..50_100.0).contains(&samples.per_second()));
    assert!(samples.0.len() <= 18);
}
