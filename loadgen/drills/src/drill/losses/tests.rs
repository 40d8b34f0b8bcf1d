use super::LossGoal::{Crash, Degraded, Handover};
use super::*;
use Method::{Card, Micropay, QrCode, Wallet};
use std::sync::LazyLock;

fn at(ms: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_millis(ms)
}

/// Site 1 leads shard 0, and site 2 shard 1. The site leads again three seconds after the fault.
fn fault(site: u8, ms: u64) -> Fault {
    let (failback, healed) = (Failback::After(Duration::from_secs(1)), at(ms + 2_000));
    Fault {
        what: String::new(),
        site,
        leaders: vec![1, 2],
        at: at(ms),
        healed,
        catch_up: None,
        failback,
    }
}

/// A payment that fails after a second.
fn failed(method: Method, shard: u16, ms: u64) -> Payment {
    Payment { method, shard, begun: at(ms), responded: at(ms + 1_000), payable: None }
}

#[test]
fn a_payment_is_lost_unless_it_is_payable_within_six_seconds() {
    let payable = |ms| Payment { payable: Some(at(ms)), ..failed(Micropay, 0, 1_500) };
    let payments = [payable(7_500), payable(7_501), failed(QrCode, 1, 0)];
    let losses = Losses::of(payments.into_iter(), &[fault(1, 2_000)], Handover);
    let barcode = Tally { sent: 2, in_flight: 2, lost: 1, unexpected: 1, slowest_ms: 6_000 };
    let qr = Tally { sent: 1, lost: 1, unexpected: 1, ..Tally::default() };
    assert_eq!(losses, Losses { barcode, qr, ..Losses::default() });
}

#[test]
fn only_payments_on_a_moving_shard_are_in_flight() {
    let is_moved = |(shard, ms)| failed(Card, shard, ms).was_moved_by(&fault(1, 2_000));
    assert_eq!([(0, 1_500), (0, 4_500)].map(is_moved), [true; 2]);
    assert_eq!([(1, 1_500), (0, 500), (0, 2_500)].map(is_moved), [false; 3]);
}

#[test]
fn each_goal_allows_only_its_own_losses() {
    let allowed = |goal: LossGoal, faults: &[Fault], shard, ms| {
        [Card, QrCode, Micropay, Wallet].map(|it| goal.allows(&failed(it, shard, ms), faults))
    };
    let one = [fault(1, 2_000)];
    assert_eq!(allowed(Handover, &one, 0, 1_500), [false; 4]);
    assert_eq!(allowed(Degraded, &one, 0, 1_500), [true; 4]);
    assert_eq!(allowed(Crash, &one, 0, 1_500), [true, false, true, false]);
    // At another site, before the crash, after the failover, and at the site's return.
    for (shard, ms) in [(1, 1_500), (0, 500), (0, 2_600), (0, 4_500)] {
        assert_eq!(allowed(Crash, &one, shard, ms), [false; 4], "{shard} {ms}");
    }
    let twice = [fault(1, 2_000), fault(2, 5_200)];
    assert_eq!(allowed(Crash, &twice, 0, 4_500), [true, false, true, false]);
}
