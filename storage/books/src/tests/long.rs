//! Measures the three reports of the portal's first screen.

use super::*;
use std::time::Duration;

const OWN: u64 = 10_000;

/// Returns books with `count` payments of yesterday and today, all in one shard, which is the worst
/// case. M1 has [`OWN`] of today's, in 20 stores. The newest file is in memory, as at a site.
fn fill(count: u64) -> Site {
    let mut site = Site::new();
    site.live = LiveState { providers: providers::providers(), ..LiveState::default() };
    let record = |n: u64| {
        let is_own = n >= count / 2 && n.is_multiple_of(count / 2 / OWN);
        let merchant = if is_own { "M1".into() } else { format!("M{:04}", n * 7_919 % 9_973) };
        BookRecord {
            transaction_id: TransactionId::new(0, n),
            channel: Some(1 + (n % 3) as u16),
            tags: Some(Tags::new([("store", format!("门店 {}", n / 100 % 20))])),
            ..payment(&merchant, n, MIDNIGHT + n * 48 * HOUR / count)
        }
    };
    for day in [0..count / 2, count / 2..count] {
        for first in day.clone().step_by(FILE_RECORDS) {
            let end = day.end.min(first + FILE_RECORDS as u64);
            let records = Vec::from_iter((first..end).map(record));
            if end == count {
                site.live.growing.push(file(first, &records));
            } else {
                site.seal(first, &records);
            }
        }
    }
    site
}

/// The thread's processor time. Yielding first makes the scheduler update it.
fn cpu_time() -> Duration {
    std::thread::yield_now();
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(statistics.split(' ').next().unwrap().parse().unwrap())
}

#[test]
#[ignore = "slow: .ci/run long"]
fn todays_reports_of_one_merchant_among_a_million_payments() {
    let defaults = Defaults { now_ms: MIDNIGHT + 48 * HOUR - 1, utc_offset_min: 0 };
    for count in [100_000, 1_000_000] {
        let site = fill(count);
        for by in ["hour", "provider", "tag.store"] {
            let pairs = [("mch", "M1"), ("from", "yesterday"), ("by", by)];
            let query = TotalsQuery::parse(pairs, defaults).unwrap();
            let before = cpu_time();
            let totals = site.view().totals(&query).finish().unwrap();
            println!("{count} payments, by {by}: {:.1?}", cpu_time() - before);
            assert_eq!(totals.groups.iter().map(|it| it.paid_count).sum::<u64>(), OWN);
        }
    }
}
