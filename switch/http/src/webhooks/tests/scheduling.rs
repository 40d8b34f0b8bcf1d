//! Tests of when each webhook event is sent. No HTTP request is made.

use super::*;
use crate::webhooks::outcome::Failure;
use crate::webhooks::queues::{EVENTS_MAX, FILE_EVENTS_MAX, Job, Key, Queues};
use std::ops::Range;
use tokio::time::Instant;

const HEALTHY_MERCHANT: u64 = 999_999;
const SECOND: Duration = Duration::from_secs(1);

fn outcome(result: DeliveryResult) -> Outcome {
    let duration_ms = if result == DeliveryResult::Timeout { 10_000 } else { 5 };
    Outcome::new(0, 0, Duration::from_millis(duration_ms), Err(Failure::new(result, "")))
}

fn paused(seconds: u32) -> Outcome {
    let mut outcome = outcome(DeliveryResult::Rejected);
    outcome.pause = Some(SECOND * seconds);
    outcome
}

fn sender(requests_max: usize) -> Arc<Sender> {
    let section = WebhookSection { requests_max, ..section("http://127.0.0.1/") };
    Arc::new(Sender::for_file(&section).unwrap())
}

struct Fixture {
    queues: Queues<()>,
    sender: Arc<Sender>,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        let now = Instant::now();
        Self { queues: Queues::new(2_048, now), sender: sender(64), now }
    }

    fn set_target(&mut self, key: Key, url: &str) {
        let target = Target::stored(&endpoint(url), &self.sender);
        self.queues.set_target(key, Arc::new(target), self.now);
    }

    /// Returns how many events the queue accepted.
    fn add_to(&mut self, key: Key, merchant: u64, ids: Range<u64>) -> usize {
        if self.queues.target(key).is_none() {
            self.set_target(key, "first");
        }
        ids.filter(|it| self.queues.add(key, event(merchant, *it), (), self.now)).count()
    }

    fn add(&mut self, merchant: u64, ids: Range<u64>) -> usize {
        self.add_to(Key::Stored(event(merchant, 0).event.mch_id), merchant, ids)
    }

    fn wait(&mut self, duration: Duration) {
        self.now += duration;
        self.queues.tick(self.now);
    }

    /// Queues the event of a sale or a refund. Its time is also its ID.
    fn add_at(&mut self, key: Key, merchant: u64, at_ms: u64, is_refund: bool) {
        let mut full = event(merchant, at_ms);
        full.event.at_ms = at_ms;
        if is_refund {
            full.event.refund_state = RefundState::Success;
        }
        assert!(self.queues.add(key, full, (), self.now));
    }

    fn start(&mut self) -> Vec<Job> {
        std::iter::from_fn(|| self.queues.next_job()).collect()
    }

    /// Starts all possible requests, ends each with `result`, and returns their count.
    fn round(&mut self, result: DeliveryResult) -> usize {
        let jobs = self.start();
        let count = jobs.len();
        for job in jobs {
            self.queues.finish(job, &outcome(result), self.now);
        }
        count
    }

    /// Asserts that a healthy endpoint gets full speed, although no other request ends.
    fn assert_full_speed(&mut self) {
        assert_eq!(self.add(HEALTHY_MERCHANT, 0..1), 1);
        assert_eq!(self.round(DeliveryResult::Delivered), 1);
        assert_eq!(self.add(HEALTHY_MERCHANT, 1..191), 190);
        let rounds = [(); 8].map(|()| self.round(DeliveryResult::Delivered));
        assert_eq!(rounds, [2, 4, 8, 16, 32, 64, 64, 0]);
    }
}

#[test]
fn a_thousand_dead_endpoints_with_backlogs_do_not_delay_a_healthy_one() {
    let mut fixture = Fixture::new();
    let queued: usize = (0..1_000).map(|merchant| fixture.add(merchant, 0..300)).sum();
    assert!((EVENTS_MAX / 2..EVENTS_MAX).contains(&queued));
    assert_eq!(fixture.start().len(), 1_000);
    fixture.assert_full_speed();
}

#[test]
fn endpoints_that_hung_share_a_quarter_of_the_requests() {
    let mut fixture = Fixture::new();
    (0..5_000).for_each(|merchant| assert_eq!(fixture.add(merchant, 0..5), 5));
    assert_eq!([(); 3].map(|()| fixture.round(DeliveryResult::Timeout)), [2_048, 2_048, 904 + 512]);
    assert_eq!(fixture.start().len(), 512);
    fixture.assert_full_speed();
}

#[test]
fn busy_endpoints_that_hang_together_leave_capacity() {
    let mut fixture = Fixture::new();
    (0..100).for_each(|merchant| assert_eq!(fixture.add(merchant, 0..300), 300));
    (0..20).for_each(|_| assert!(fixture.round(DeliveryResult::Delivered) > 0));
    assert_eq!(fixture.start().len(), 100 + 512);
    fixture.add(HEALTHY_MERCHANT, 0..1);
    assert_eq!(fixture.start().len(), 1);
}

#[test]
fn a_failure_slows_an_endpoint_and_a_pause_stops_it() {
    let mut fixture = Fixture::new();
    fixture.assert_full_speed();
    fixture.now += SECOND * 2;
    fixture.add(HEALTHY_MERCHANT, 200..300);
    assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Rejected)), [64, 1]);
    let job = fixture.start().remove(0);
    fixture.queues.finish(job, &paused(7), fixture.now);
    // By the last step the sites have stopped retrying the events, as after a removal.
    for (seconds, requests) in [(6, 0), (7, 1), (300, 0)] {
        fixture.queues.tick(fixture.now + SECOND * seconds);
        assert_eq!(fixture.round(DeliveryResult::Rejected), requests);
    }
}

#[test]
fn an_event_in_flight_follows_a_new_url_once() {
    let mut fixture = Fixture::new();
    fixture.add(1, 0..1);
    let job = fixture.start().remove(0);
    fixture.set_target(job.key, "second");
    fixture.add(1, 0..1);
    assert!(fixture.queues.finish(job, &outcome(DeliveryResult::Timeout), fixture.now).is_none());
    let job = fixture.start().remove(0);
    assert!(job.target.matches(&endpoint("second")) && !job.target.matches(&endpoint("first")));
    assert!(fixture.queues.finish(job, &outcome(DeliveryResult::Delivered), fixture.now).is_some());
    assert!(fixture.start().is_empty());
}

#[test]
fn a_file_webhook_keeps_its_backlog_through_failures() {
    let (mut fixture, full, other) = (Fixture::new(), Key::File(0), Key::File(1));
    assert_eq!(fixture.add_to(full, 1, 0..FILE_EVENTS_MAX as u64 + 1), FILE_EVENTS_MAX);
    assert_eq!(fixture.add_to(other, 2, 0..10), 10);
    assert!(!fixture.queues.has_space(full) && fixture.queues.has_space(other));
    fixture.queues.tick(fixture.now + SECOND * 7_200);
    assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Timeout)), [74, 1]);
}

#[test]
fn a_dead_receiver_gets_one_request_at_a_time_and_its_backlog_when_it_is_back() {
    for key in [stored_key(), Key::File(0)] {
        let mut fixture = Fixture::new();
        fixture.add_to(key, 0, 0..100);
        let first = fixture.round(DeliveryResult::Connect) as u64;
        fixture.add_to(key, 0, 100..100 + first);
        assert_eq!([(); 3].map(|()| fixture.round(DeliveryResult::Connect)), [1, 1, 1]);
        let rounds = [(); 8].map(|()| fixture.round(DeliveryResult::Delivered));
        assert_eq!(rounds, [1, 2, 4, 8, 16, 32, 34, 0]);
    }
}

#[test]
fn an_unreachable_receiver_gets_a_few_attempts_a_second_and_the_rest_when_it_is_back() {
    for (key, merchants) in [(stored_key(), 1), (Key::File(0), 3)] {
        let (mut fixture, mut attempts) = (Fixture::new(), 0);
        fixture.set_target(key, "first");
        for at_ms in 0..10_000 {
            fixture.wait(SECOND / 1_000);
            fixture.add_at(key, at_ms % merchants, at_ms, at_ms % 5 == 0);
            attempts += fixture.round(DeliveryResult::Connect);
        }
        // The first hundred are not spaced. Each second then has one to five.
        assert!((109..=150).contains(&attempts), "{attempts}");

        fixture.wait(SECOND);
        let rounds = std::iter::repeat_with(|| fixture.round(DeliveryResult::Delivered));
        assert_eq!(rounds.take_while(|count| *count > 0).sum::<usize>(), 10_000 - attempts);
    }
}

#[test]
fn an_event_that_is_always_rejected_delays_no_other() {
    for key in [stored_key(), Key::File(0)] {
        for tries in [1, 200] {
            let mut fixture = Fixture::new();
            fixture.set_target(key, "first");
            for _ in 0..tries {
                fixture.wait(SECOND * 15);
                fixture.add_at(key, 0, 1, false);
                assert_eq!(fixture.round(DeliveryResult::Rejected), 1);
            }
            (0..3).for_each(|it| fixture.add_at(key, 0, tries * 15_000 + it, false));
            assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Delivered)), [1, 2]);
        }
    }
}

#[test]
fn a_sale_does_not_wait_behind_refunds_that_keep_failing() {
    let (mut fixture, key) = (Fixture::new(), stored_key());
    fixture.set_target(key, "first");
    for at_ms in 0..2_500 {
        fixture.wait(SECOND / 1_000);
        fixture.add_at(key, 0, at_ms, true);
        fixture.round(DeliveryResult::Rejected);
    }
    fixture.add_at(key, 0, 2_500, false);
    assert_eq!(Vec::from_iter(fixture.start().iter().map(|it| it.payload.event.at_ms)), [2_500]);
}

/// A receiver that responds may accept the next event, so a wait could only cost that event.
#[test]
fn a_rejected_backlog_is_not_spaced() {
    for key in [stored_key(), Key::File(0)] {
        let mut fixture = Fixture::new();
        fixture.set_target(key, "first");
        (0..1_000).for_each(|at_ms| fixture.add_at(key, 0, at_ms, true));
        let rounds = std::iter::repeat_with(|| fixture.round(DeliveryResult::Rejected));
        assert_eq!(rounds.take_while(|count| *count > 0).sum::<usize>(), 1_000);
    }
}

#[test]
fn a_new_url_does_not_inherit_the_spacing() {
    let mut fixture = Fixture::new();
    fixture.add(0, 0..110);
    while fixture.round(DeliveryResult::Connect) > 0 {}
    fixture.set_target(stored_key(), "second");
    assert_eq!([(); 3].map(|()| fixture.round(DeliveryResult::Rejected)), [1; 3]);
}

#[test]
fn a_shared_receiver_is_slowed_only_when_several_merchants_fail_without_a_recent_success() {
    let (mut fixture, key) = (Fixture::new(), Key::File(0));
    let failing_rounds = |fixture: &mut Fixture, merchant| {
        assert_eq!(fixture.add_to(key, merchant, 0..128), 128);
        [(); 2].map(|()| fixture.round(DeliveryResult::Rejected))
    };
    let deliver = |fixture: &mut Fixture| {
        fixture.add_to(key, HEALTHY_MERCHANT, 0..1);
        assert_eq!(fixture.round(DeliveryResult::Delivered), 1);
    };
    deliver(&mut fixture);
    assert_eq!([1, 2].map(|merchant| failing_rounds(&mut fixture, merchant)), [[64, 64]; 2]);
    deliver(&mut fixture);
    fixture.now += SECOND * 60;
    assert_eq!([1, 2].map(|merchant| failing_rounds(&mut fixture, merchant)), [[64, 64], [64, 1]]);
}

#[test]
fn quick_failures_between_successes_slow_no_receiver() {
    let (mut fixture, key) = (Fixture::new(), Key::File(0));
    fixture.add_to(key, 1, 0..192);
    let results = [DeliveryResult::Delivered, DeliveryResult::Rejected, DeliveryResult::Delivered];
    assert_eq!(results.map(|it| fixture.round(it)), [64; 3]);
}

#[test]
fn other_merchants_pass_the_backlog_of_one_that_hangs() {
    let (mut fixture, key) = (Fixture::new(), Key::File(0));
    fixture.add_to(key, 1, 0..100);
    assert_eq!(fixture.round(DeliveryResult::Timeout), 64);
    assert_eq!(fixture.start().len(), 1);
    for id in 0..3 {
        fixture.add_to(key, HEALTHY_MERCHANT, id..id + 1);
        let job = fixture.start().pop().unwrap();
        assert_eq!(job.payload.event.event_id, event(HEALTHY_MERCHANT, id).event.event_id);
        fixture.queues.finish(job, &outcome(DeliveryResult::Delivered), fixture.now);
    }
}

#[test]
fn a_file_webhook_gets_an_event_again_after_three_pauses() {
    let mut fixture = Fixture::new();
    fixture.add_to(Key::File(0), 1, 0..1);
    for is_last in [false, false, false, true] {
        let job = fixture.start().remove(0);
        assert_eq!(fixture.queues.finish(job, &paused(7), fixture.now).is_some(), is_last);
        assert!(fixture.start().is_empty());
        fixture.now += SECOND * 7;
        assert_eq!(fixture.queues.next_resume(), Some(fixture.now));
        fixture.queues.tick(fixture.now);
    }
    assert!(fixture.start().is_empty() && fixture.queues.next_resume().is_none());
}

#[test]
fn a_reload_keeps_requests_and_pauses_unless_the_webhook_moves() {
    let (mut fixture, [kept, moved, new]) = (Fixture::new(), [0, 1, 2].map(Key::File));
    fixture.add_to(kept, 1, 0..2);
    let mut to_kept = fixture.start();
    fixture.queues.finish(to_kept.remove(0), &paused(7), fixture.now);
    fixture.add_to(moved, 2, 0..1);
    let to_moved = fixture.start().remove(0);

    fixture.queues.restart(|key| key == kept);
    fixture.set_target(kept, "first");
    fixture.add_to(kept, 1, 0..2);
    fixture.add_to(new, 2, 0..1);
    let delivered = outcome(DeliveryResult::Delivered);
    assert!(fixture.start().iter().map(|job| job.key).eq([new]));
    assert!(fixture.queues.finish(to_moved, &delivered, fixture.now).is_none());
    assert!(fixture.queues.finish(to_kept.remove(0), &delivered, fixture.now).is_some());
    fixture.queues.tick(fixture.now + SECOND * 7);
    assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Delivered)), [1, 0]);
}

#[test]
fn a_prompt_receiver_with_a_backlog_gets_more_requests_up_to_its_limit() {
    let (mut fixture, key) = (Fixture { sender: sender(300), ..Fixture::new() }, Key::File(0));
    fixture.add_to(key, 1, 0..2_000);
    assert_eq!(
        [(); 5].map(|()| fixture.round(DeliveryResult::Delivered)),
        [64, 128, 256, 300, 300]
    );
    assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Timeout)), [300, 64]);

    fixture.sender = sender(8);
    fixture.set_target(key, "first");
    assert_eq!([(); 2].map(|()| fixture.round(DeliveryResult::Delivered)), [8, 8]);
}

#[test]
fn a_quiet_period_earns_no_larger_window() {
    let (mut fixture, key) = (Fixture { sender: sender(300), ..Fixture::new() }, Key::File(0));
    fixture.add_to(key, 1, 0..1_000);
    while fixture.round(DeliveryResult::Delivered) > 0 {}
    for id in 1_000..1_300 {
        fixture.add_to(key, 1, id..id + 1);
        fixture.round(DeliveryResult::Delivered);
    }
    fixture.add_to(key, 1, 2_000..3_000);
    assert_eq!(fixture.start().len(), 64);
}

/// The receiver handles 20 events a second, in order. With 200 in flight, they would time out.
#[test]
fn a_saturated_receiver_is_not_driven_into_timeouts() {
    let mut fixture = Fixture { sender: sender(1_024), ..Fixture::new() };
    fixture.add_to(Key::File(0), 1, 0..5_000);
    let mut received = std::collections::VecDeque::new();
    for now_ms in (50..200_000).step_by(50) {
        received.extend(fixture.start().into_iter().map(|job| (job, now_ms - 50)));
        let (job, since_ms) = received.pop_front().unwrap();
        let mut delivered = outcome(DeliveryResult::Delivered);
        delivered.attempt.duration_ms = now_ms - since_ms;
        assert!(delivered.attempt.duration_ms < 6_000);
        fixture.queues.finish(job, &delivered, fixture.now);
    }
}

/// An event's time in milliseconds, whether it is about a refund, and whether the receiver fails.
type PlannedEvent = (u64, bool, bool);

#[derive(Default)]
struct Run {
    /// The longest time until a good event was sent.
    delay_ms: u64,
    /// The number of requests in flight at each step.
    in_flight: Vec<usize>,
}

/// Runs five minutes, with the sites' retries. A good event takes 100 ms.
fn simulate(key: Key, limit: usize, plan: &[PlannedEvent], failure: &Outcome) -> Run {
    let (mut fixture, mut run) =
        (Fixture { sender: sender(limit), ..Fixture::new() }, Run::default());
    fixture.set_target(key, "first");
    let mut offers = std::collections::BTreeSet::new();
    for (id, (at_ms, _, is_bad)) in plan.iter().enumerate() {
        let seconds = [0, 15, 45, 105, 225].into_iter().take(if *is_bad { 5 } else { 1 });
        offers.extend(seconds.map(|second| (at_ms + second * 1_000, id)));
    }
    let (delivered, mut good) = (outcome(DeliveryResult::Delivered), 0);
    let mut sending: Vec<(u64, Job, &Outcome)> = Vec::new();
    for now_ms in (0..300_000).step_by(100) {
        fixture.now += SECOND / 10;
        fixture.queues.tick(fixture.now);
        let mut started = fixture.start();
        for (_, job, outcome) in sending.extract_if(.., |(ends_ms, ..)| *ends_ms <= now_ms) {
            fixture.queues.finish(job, outcome, fixture.now);
            started.extend(fixture.start());
        }
        for (_, id) in offers.range((now_ms, 0)..(now_ms + 100, 0)) {
            let (mut full, (at_ms, is_refund, _)) = (event(0, *id as u64), plan[*id]);
            full.event.at_ms += at_ms;
            if is_refund {
                full.event.refund_state = RefundState::Success;
            }
            fixture.queues.add(key, full, (), fixture.now);
            started.extend(fixture.start());
        }
        for job in started {
            let (at_ms, _, is_bad) = plan[job.payload.event.event_id as usize];
            if !is_bad {
                good += 1;
                run.delay_ms = run.delay_ms.max(now_ms.saturating_sub(at_ms));
            }
            let outcome = if is_bad { failure } else { &delivered };
            sending.push((now_ms + u64::from(outcome.attempt.duration_ms), job, outcome));
        }
        run.in_flight.push(sending.len());
    }
    assert_eq!(good, plan.iter().filter(|(.., is_bad)| !is_bad).count());
    run
}

fn stored_key() -> Key {
    Key::Stored(event(0, 0).event.mch_id)
}

/// Returns the worst delay of sales (ms) among 20 bad events, for new and proven receivers.
fn delay_of_sales(are_refunds: bool, failure: &Outcome) -> u64 {
    let mut worst = 0;
    for (from_ms, bad_gap_ms) in [(0, 10), (0, 700), (30_000, 10), (30_000, 700)] {
        for gap_ms in [50, 1_000, 7_000, 31_000] {
            let bad = (0..20).map(|it| (from_ms + it * bad_gap_ms, are_refunds, true));
            // Nothing distinguishes a good event within a batch of its own type.
            let batch = from_ms..from_ms + 20 * bad_gap_ms + 1_000;
            let times =
                (500..150_000).step_by(gap_ms).filter(|it| are_refunds || !batch.contains(it));
            let sales = times.map(|at_ms| (at_ms, false, false));
            let plan: Vec<_> = bad.chain(sales).collect();
            let delay_ms = simulate(stored_key(), 256, &plan, failure).delay_ms;
            println!("bad from {from_ms} every {bad_gap_ms}, sales every {gap_ms}: {delay_ms} ms");
            worst = worst.max(delay_ms);
        }
    }
    worst
}

#[test]
fn refunds_that_hang_or_fail_hardly_delay_sales() {
    for duration_ms in [10_000, 1_500, 5] {
        let mut failure = outcome(DeliveryResult::Broken);
        failure.attempt.duration_ms = duration_ms;
        // The worst case is a new, busy webhook, whose window has yet to grow.
        assert!(delay_of_sales(true, &failure) <= 4_000, "{duration_ms}");
    }
}

#[test]
fn sales_that_hang_delay_later_sales_by_about_one_timeout() {
    assert!(delay_of_sales(false, &outcome(DeliveryResult::Timeout)) <= 11_000);
}

#[test]
fn refunds_that_fill_a_whole_window_do_not_delay_sales() {
    let sales = (1..100).map(|second| (second * 1_000, false, false));
    let plan: Vec<_> = (0..500).map(|at_ms| (at_ms, true, true)).chain(sales).collect();
    for key in [stored_key(), Key::File(0)] {
        assert_eq!(simulate(key, 256, &plan, &outcome(DeliveryResult::Timeout)).delay_ms, 0);
    }
}

#[test]
fn a_receiver_that_is_down_gets_at_most_three_requests_and_one_without_new_events() {
    let plan: Vec<_> = (0..1_000).map(|it| (it * 100, it % 3 == 0, it >= 100)).collect();
    let hangs = outcome(DeliveryResult::Timeout);
    let mut throttles = paused(1);
    throttles.attempt.duration_ms = 3_000;
    for (limit, failure, most) in [(256, &hangs, 3), (1, &hangs, 1), (256, &throttles, 1)] {
        for key in [stored_key(), Key::File(0)] {
            let Run { in_flight, .. } = simulate(key, limit, &plan, failure);
            assert!(in_flight[300..].iter().all(|count| *count <= most));
            assert_eq!(in_flight[1_500..].iter().max(), Some(&1));
        }
    }
}

#[test]
fn after_a_hang_a_batch_is_tried_from_both_ends_until_the_queue_is_empty() {
    use DeliveryResult::{Rejected, Timeout};
    let add = |fixture: &mut Fixture, ids: Range<u64>| {
        for id in ids {
            let mut full = event(1, id);
            full.event.at_ms = id;
            assert!(fixture.queues.add(stored_key(), full, (), fixture.now));
        }
    };
    let mut fixture = Fixture::new();
    fixture.set_target(stored_key(), "first");
    add(&mut fixture, 1..7);
    assert_eq!([Rejected, Timeout].map(|it| fixture.round(it)), [1, 1]);
    let jobs = fixture.start();
    assert_eq!(Vec::from_iter(jobs.iter().map(|it| it.payload.event.at_ms)), [3, 6]);
    for (job, result) in jobs.into_iter().zip([Timeout, Rejected]) {
        fixture.queues.finish(job, &outcome(result), fixture.now);
    }
    add(&mut fixture, 7..8);
    assert_eq!([Rejected, Timeout].map(|it| fixture.round(it)), [2, 1]);
    add(&mut fixture, 8..10);
    assert_eq!(fixture.start().len(), 1);
}
