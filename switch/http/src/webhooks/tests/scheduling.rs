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
