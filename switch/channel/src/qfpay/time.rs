//! QFPay's times: the months in which it files transactions, and the lifetime of an order.

use super::MESSAGE_LIFE_MS;
use crate::message::beijing_time;
use crate::{HostTime, ProviderCall, Unsent};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::offset;

const MINUTE_MS: u64 = 60_000;
/// The lifetimes that QFPay accepts, in minutes.
const MINUTES_MIN: u64 = 5;
const MINUTES_MAX: u64 = 120;
/// How much of a five-minute payment may have passed when its order is sent. The order then
/// outlives `time_expire` by this much, which is well within the payer's deadline.
const GRACE_MS: u64 = 30_000;

/// Formats a time for `txdtm`.
pub(super) fn text(now: HostTime) -> Result<String, Unsent> {
    beijing_time("%Y-%m-%d %H:%M:%S", now.seconds())
}

/// Returns the lifetime of an order in minutes, or `None` if the payment leaves too little time.
/// It is rounded down, because the switch reports the order as closed soon after `time_expire`.
pub(super) fn lifetime_minutes(call: &ProviderCall<'_>, now: HostTime) -> Option<u64> {
    let left_ms = call.request.time_expire_ms.saturating_sub(now.0);
    let minutes = (left_ms / MINUTE_MS).clamp(MINUTES_MIN, MINUTES_MAX);
    (left_ms + GRACE_MS >= MINUTES_MIN * MINUTE_MS).then_some(minutes)
}

/// Returns a time until which a new order can certainly be paid.
pub(super) fn offer_end_ms(call: &ProviderCall<'_>, now: HostTime) -> u64 {
    let minutes = lifetime_minutes(call, now).unwrap_or(MINUTES_MIN);
    (call.begun_ms + minutes * MINUTE_MS).min(call.request.time_expire_ms)
}

/// Whether a request that has just ended may have met the hour in which QFPay declines refunds.
pub(super) fn is_night(now: HostTime) -> bool {
    let minute = (now.0 / MINUTE_MS + 8 * 60) % (24 * 60);
    // That is 23:30 to 00:30 in UTC+8. Two more minutes allow for transit and clocks.
    !(32..23 * 60 + 28).contains(&minute)
}

/// Returns the first day of a time's month in UTC+8.
fn month(unix_ms: u64) -> Option<Date> {
    let at = Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?;
    Some(offset(8).to_datetime(at).date().first_of_month())
}

/// Returns `start_time` and `end_time` for a query, which may search only one month. A transaction
/// near a month's end may be filed in either, so the nonce chooses, and later queries try again.
pub(super) fn search_range(
    call: &ProviderCall<'_>,
    now: HostTime,
    nonce: &[u8; 16],
) -> Result<[String; 2], Unsent> {
    // An outage or a hold can delay a refund's first request by any time.
    let sent_by_ms = if call.request.refund_no.is_some() { now.0 } else { 0 };
    let last_ms = sent_by_ms.max(call.begun_ms + MESSAGE_LIFE_MS);
    let around = [call.begun_ms.saturating_sub(MESSAGE_LIFE_MS), last_ms];
    let first = month(around[usize::from(nonce[0] % 2)]);
    let first = first.ok_or(Unsent::Unsupported("a time is out of range"))?;
    Ok([format!("{first} 00:00:00"), format!("{} 23:59:59", first.last_of_month())])
}

/// Whether a transaction and a request that is sent now certainly fall into one month. Only then
/// is QFPay known to find the transaction, and to recognise its ID.
pub(super) fn is_current_month(begun_ms: u64, now: HostTime) -> bool {
    let first = month(begun_ms.saturating_sub(MESSAGE_LIFE_MS));
    first.is_some() && first == month(now.0.max(begun_ms) + MESSAGE_LIFE_MS)
}
