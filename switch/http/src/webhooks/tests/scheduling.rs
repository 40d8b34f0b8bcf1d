//! Which event is sent when. No request is made.

use super::*;
use crate::webhooks::outcome::Failure;
use crate::webhooks::queues::{EVENTS_MAX, FILE_EVENTS_MAX, Job, Key, Queues};
use std::ops::Range;
use tokio::time::Instant;

const HEALTHY: u64 = 999_999;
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
    Arc::new(Sender::of_file(&section).unwrap())
}

struct Bench {
    queues: Queues<()>,
    sender: Arc<Sender>,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let now = Instant::now();
        Self { queues: Queues::new(2_048, now), sender: sender(64), now }
    }

    fn set_target(&mut self, key: Key, url: &str) {
        let target = Target::stored(&endpoint(url), &self.sender);
        self.queues.set_target(key, Arc::new(target), self.now);
    }

    /// Returns how many events found room.
    fn add_to(&mut self, key: Key, merchant: u64, numbers: Range<u64>) -> usize {
        if self.queues.target(key).is_none() {
            self.set_target(key, "first");
        }
        numbers.filter(|it| self.queues.add(key, event(merchant, *it), (), self.now)).count()
    }

    fn add(&mut self, merchant: u64, numbers: Range<u64>) -> usize {
        self.add_to(Key::Stored(event(merchant, 0).event.mch_id), merchant, numbers)
    }

    fn start(&mut self) -> Vec<Job> {
        std::iter::from_fn(|| self.queues.next_job()).collect()
    }

    /// Starts all possible requests, ends them so, and returns their number.
    fn round(&mut self, result: DeliveryResult) -> usize {
        let jobs = self.start();
        let count = jobs.len();
        for job in jobs {
            self.queues.finish(job, &outcome(result), self.now);
        }
        count
    }

    /// No other request ends meanwhile.
    fn assert_full_speed(&mut self) {
        assert_eq!(self.add(HEALTHY, 0..1), 1);
        assert_eq!(self.round(DeliveryResult::Delivered), 1);
        assert_eq!(self.add(HEALTHY, 1..191), 190);
        let rounds = [(); 8].map(|()| self.round(DeliveryResult::Delivered));
        assert_eq!(rounds, [2, 4, 8, 16, 32, 64, 64, 0]);
    }
}

#[test]
fn a_thousand_dead_endpoints_with_backlogs_do_not_delay_a_healthy_one() {
    let mut bench = Bench::new();
    let queued: usize = (0..1_000).map(|merchant| bench.add(merchant, 0..300)).sum();
    assert!((EVENTS_MAX / 2..EVENTS_MAX).contains(&queued));
    assert_eq!(bench.start().len(), 1_000);
    bench.assert_full_speed();
}

#[test]
fn endpoints_that_hung_share_a_quarter_of_the_requests() {
    let mut bench = Bench::new();
    (0..5_000).for_each(|merchant| assert_eq!(bench.add(merchant, 0..5), 5));
    assert_eq!([(); 3].map(|()| bench.round(DeliveryResult::Timeout)), [2_048, 2_048, 904 + 512]);
    assert_eq!(bench.start().len(), 512);
    bench.assert_full_speed();
}

#[test]
fn busy_endpoints_that_hang_together_leave_room() {
    let mut bench = Bench::new();
    (0..100).for_each(|merchant| assert_eq!(bench.add(merchant, 0..300), 300));
    (0..20).for_each(|_| assert!(bench.round(DeliveryResult::Delivered) > 0));
    assert_eq!(bench.start().len(), 100 + 512);
    bench.add(HEALTHY, 0..1);
    assert_eq!(bench.start().len(), 1);
}

#[test]
fn a_failure_slows_an_endpoint_and_a_pause_stops_it() {
    let mut bench = Bench::new();
    bench.assert_full_speed();
    bench.add(HEALTHY, 200..300);
    assert_eq!([(); 2].map(|()| bench.round(DeliveryResult::Rejected)), [64, 1]);
    let job = bench.start().remove(0);
    bench.queues.finish(job, &paused(7), bench.now);
    // At last the sites have stopped offering the events, as they do after a removal.
    for (seconds, requests) in [(6, 0), (7, 1), (300, 0)] {
        bench.queues.tick(bench.now + SECOND * seconds);
        assert_eq!(bench.round(DeliveryResult::Rejected), requests);
    }
}

#[test]
fn an_event_in_flight_follows_a_new_url_once() {
    let mut bench = Bench::new();
    bench.add(1, 0..1);
    let job = bench.start().remove(0);
    bench.set_target(job.key, "second");
    bench.add(1, 0..1);
    assert!(bench.queues.finish(job, &outcome(DeliveryResult::Timeout), bench.now).is_none());
    let job = bench.start().remove(0);
    assert!(job.target.is(&endpoint("second")) && !job.target.is(&endpoint("first")));
    assert!(bench.queues.finish(job, &outcome(DeliveryResult::Delivered), bench.now).is_some());
    assert!(bench.start().is_empty());
}

#[test]
fn a_file_webhook_keeps_its_speed_and_its_backlog_through_failures() {
    let (mut bench, full, other) = (Bench::new(), Key::File(0), Key::File(1));
    assert_eq!(bench.add_to(full, 1, 0..FILE_EVENTS_MAX as u64 + 1), FILE_EVENTS_MAX);
    assert_eq!(bench.add_to(other, 2, 0..10), 10);
    assert!(!bench.queues.has_room(full) && bench.queues.has_room(other));
    bench.queues.tick(bench.now + SECOND * 7_200);
    assert_eq!([(); 2].map(|()| bench.round(DeliveryResult::Timeout)), [74, 64]);
}

#[test]
fn a_file_webhook_gets_an_event_again_after_three_pauses() {
    let mut bench = Bench::new();
    bench.add_to(Key::File(0), 1, 0..1);
    for is_last in [false, false, false, true] {
        let job = bench.start().remove(0);
        assert_eq!(bench.queues.finish(job, &paused(7), bench.now).is_some(), is_last);
        assert!(bench.start().is_empty());
        bench.now += SECOND * 7;
        assert_eq!(bench.queues.resumes(), Some(bench.now));
        bench.queues.tick(bench.now);
    }
    assert!(bench.start().is_empty() && bench.queues.resumes().is_none());
}

#[test]
fn a_reload_keeps_requests_and_pauses_unless_the_webhook_moves() {
    let (mut bench, [kept, moved, new]) = (Bench::new(), [0, 1, 2].map(Key::File));
    bench.add_to(kept, 1, 0..2);
    let mut to_kept = bench.start();
    bench.queues.finish(to_kept.remove(0), &paused(7), bench.now);
    bench.add_to(moved, 2, 0..1);
    let to_moved = bench.start().remove(0);

    bench.queues.restart(|key| key == kept);
    bench.set_target(kept, "first");
    bench.add_to(kept, 1, 0..2);
    bench.add_to(new, 2, 0..1);
    let delivered = outcome(DeliveryResult::Delivered);
    assert!(bench.start().iter().map(|job| job.key).eq([new]));
    assert!(bench.queues.finish(to_moved, &delivered, bench.now).is_none());
    assert!(bench.queues.finish(to_kept.remove(0), &delivered, bench.now).is_some());
    bench.queues.tick(bench.now + SECOND * 7);
    assert_eq!([(); 2].map(|()| bench.round(DeliveryResult::Delivered)), [1, 0]);
}

#[test]
fn a_prompt_receiver_with_a_backlog_gets_more_requests_up_to_its_limit() {
    let (mut bench, key) = (Bench { sender: sender(300), ..Bench::new() }, Key::File(0));
    bench.add_to(key, 1, 0..2_000);
    assert_eq!([(); 5].map(|()| bench.round(DeliveryResult::Delivered)), [64, 128, 256, 300, 300]);
    assert_eq!([(); 2].map(|()| bench.round(DeliveryResult::Timeout)), [300, 64]);

    bench.sender = sender(8);
    bench.set_target(key, "first");
    assert_eq!([(); 2].map(|()| bench.round(DeliveryResult::Delivered)), [8, 8]);
}

#[test]
fn a_quiet_period_earns_no_larger_window() {
    let (mut bench, key) = (Bench { sender: sender(300), ..Bench::new() }, Key::File(0));
    bench.add_to(key, 1, 0..1_000);
    while bench.round(DeliveryResult::Delivered) > 0 {}
    for number in 1_000..1_300 {
        bench.add_to(key, 1, number..number + 1);
        bench.round(DeliveryResult::Delivered);
    }
    bench.add_to(key, 1, 2_000..3_000);
    assert_eq!(bench.start().len(), 64);
}

/// The receiver handles 20 events a second, in order. With 200 in flight, they would time out.
#[test]
fn a_saturated_receiver_is_not_driven_into_timeouts() {
    let mut bench = Bench { sender: sender(1_024), ..Bench::new() };
    bench.add_to(Key::File(0), 1, 0..5_000);
    let mut received = std::collections::VecDeque::new();
    for now_ms in (50..200_000).step_by(50) {
        received.extend(bench.start().into_iter().map(|job| (job, now_ms - 50)));
        let (job, since_ms) = received.pop_front().unwrap();
        let mut delivered = outcome(DeliveryResult::Delivered);
        delivered.attempt.duration_ms = now_ms - since_ms;
        assert!(delivered.attempt.duration_ms < 6_000);
        bench.queues.finish(job, &delivered, bench.now);
    }
}

/// An event's time in milliseconds, whether it is about a refund, and whether the receiver fails.
type Planned = (u64, bool, bool);

#[derive(Default)]
struct Run {
    /// The longest time until a good event was sent.
    delay_ms: u64,
    /// At each step.
    in_flight: Vec<usize>,
}

/// Runs five minutes, with the sites' retries. A good event takes 100 ms.
fn simulate(key: Key, limit: usize, plan: &[Planned], failure: &Outcome) -> Run {
    let (mut bench, mut run) = (Bench { sender: sender(limit), ..Bench::new() }, Run::default());
    bench.set_target(key, "first");
    let mut offers = std::collections::BTreeSet::new();
    for (number, (at_ms, _, is_bad)) in plan.iter().enumerate() {
        let seconds = [0, 15, 45, 105, 225].into_iter().take(if *is_bad { 5 } else { 1 });
        offers.extend(seconds.map(|second| (at_ms + second * 1_000, number)));
    }
    let (delivered, mut good) = (outcome(DeliveryResult::Delivered), 0);
    let mut sending: Vec<(u64, Job, &Outcome)> = Vec::new();
    for now_ms in (0..300_000).step_by(100) {
        bench.now += SECOND / 10;
        bench.queues.tick(bench.now);
        let mut started = bench.start();
        for (_, job, outcome) in sending.extract_if(.., |(ends_ms, ..)| *ends_ms <= now_ms) {
            bench.queues.finish(job, outcome, bench.now);
            started.extend(bench.start());
        }
        for (_, number) in offers.range((now_ms, 0)..(now_ms + 100, 0)) {
            let (mut full, (at_ms, is_refund, _)) = (event(0, *number as u64), plan[*number]);
            full.event.at_ms += at_ms;
            if is_refund {
                full.event.refund_state = RefundState::Success;
            }
            bench.queues.add(key, full, (), bench.now);
            started.extend(bench.start());
        }
        for job in started {
            let (at_ms, _, is_bad) = plan[job.full.event.event_id as usize];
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

fn stored() -> Key {
    Key::Stored(event(0, 0).event.mch_id)
}

/// The worst delay of sales among 20 bad events: for a new and a proven receiver, from quiet to busy.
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
            let delay_ms = simulate(stored(), 256, &plan, failure).delay_ms;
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
    for key in [stored(), Key::File(0)] {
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
        let Run { in_flight, .. } = simulate(stored(), limit, &plan, failure);
        assert!(in_flight[300..].iter().all(|count| *count <= most));
        assert_eq!(in_flight[1_500..].iter().max(), Some(&1));
    }
}

#[test]
fn after_a_hang_a_batch_is_tried_from_both_ends_until_the_queue_is_empty() {
    use DeliveryResult::{Rejected, Timeout};
    let add = |bench: &mut Bench, numbers: Range<u64>| {
        for number in numbers {
            let mut full = event(1, number);
            full.event.at_ms = number;
            assert!(bench.queues.add(stored(), full, (), bench.now));
        }
    };
    let mut bench = Bench::new();
    bench.set_target(stored(), "first");
    add(&mut bench, 1..7);
    assert_eq!([Rejected, Timeout].map(|it| bench.round(it)), [1, 1]);
    let jobs = bench.start();
    assert_eq!(Vec::from_iter(jobs.iter().map(|it| it.full.event.at_ms)), [3, 6]);
    for (job, result) in jobs.into_iter().zip([Timeout, Rejected]) {
        bench.queues.finish(job, &outcome(result), bench.now);
    }
    add(&mut bench, 7..8);
    assert_eq!([Rejected, Timeout].map(|it| bench.round(it)), [2, 1]);
    add(&mut bench, 8..10);
    assert_eq!(bench.start().len(), 1);
}
