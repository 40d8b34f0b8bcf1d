//! Test helpers: a watcher (which applies the risk rules) of two shards, and payments to feed it. A
//! *finding* is a triggered rule. Some rules count payments in *windows* of ten minutes.

mod freezes;
mod rules;

use std::hash::RandomState;

use protocol::id::MchId;
use protocol::money::Currency;

use super::*;

const DAY_MS: u64 = 24 * HOUR_MS;
/// An offset far from UTC, whose midnight lies in the middle of a window.
const OFFSET_MIN: i16 = 5 * 60 + 45;
/// The start of the merchants' "today".
const MIDNIGHT: u64 = 20_000 * DAY_MS - OFFSET_MIN as u64 * MINUTE_MS;
/// The starts of two windows: 01:05 and 12:05 on the merchants' clocks.
const NIGHT: u64 = MIDNIGHT + 65 * MINUTE_MS;
const NOON: u64 = NIGHT + 11 * HOUR_MS;
const WINDOW_MS: u64 = 10 * MINUTE_MS;
/// An amount that does not count as small.
const PRICE: u64 = 5_000;

fn watcher(rules: &str) -> Watcher {
    Watcher::new(toml::from_str(rules).unwrap(), 2, RandomState::new())
}

fn mch(index: u16) -> MchId {
    MchId::parse(format!("M{index}").as_bytes()).unwrap()
}

/// Odd merchants live in shard 1.
fn shard(mch_id: MchId) -> u16 {
    mch_id.as_str()[1..].parse::<u16>().unwrap() % 2
}

fn at(at_ms: u64, amount: u64) -> Payment {
    Payment {
        mch_id: mch(1),
        utc_offset_min: OFFSET_MIN,
        is_suspended: false,
        is_renewal: false,
        at_ms,
        amount,
        currency: Currency::new(*b"CNY").unwrap(),
        source: Source::default(),
    }
}

fn pay(watcher: &mut Watcher, payments: impl IntoIterator<Item = Payment>) -> Vec<Finding> {
    payments.into_iter().flat_map(|it| watcher.count_paid(shard(it.mch_id), &it)).collect()
}

fn times(count: usize, payment: Payment) -> Vec<Payment> {
    vec![payment; count]
}
