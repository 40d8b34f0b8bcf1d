//! Encodes records into a log block (one Raft entry). `record.rs` describes the layout.

use super::{Begin, FollowUpStart, HEADER_LEN, Record, STAMP_LEN, kind};
use crate::ChannelName;
use crate::input::Discount;
use crate::merchant::{Amounts, Limits, LimitsChange, Merchant, MerchantKey};
use crate::order::PayFlags;
use protocol::id::MchId;
use protocol::money::Currency;

/// Appends `record`, made at `wall_us`, to an open block.
pub fn append(block: &mut Vec<u8>, wall_us: u64, record: &Record<'_>) {
    if block.is_empty() {
        block.extend_from_slice(&wall_us.to_le_bytes());
    }
    let stamp = block.first_chunk().map_or(wall_us, |bytes| u64::from_le_bytes(*bytes));
    let delta = u32::try_from(wall_us.saturating_sub(stamp)).unwrap_or(u32::MAX);
    let start = block.len();
    block.extend_from_slice(&[0; 4]);
    block.extend_from_slice(&delta.to_le_bytes());
    let (kind, flags) = write_body(block, record);
    let length = block.len() - start - HEADER_LEN;
    debug_assert!(length <= usize::from(u16::MAX), "bodies are bounded by the frame size");
    block[start] = kind;
    block[start + 1] = flags;
    block[start + 2..start + 4].copy_from_slice(&(length as u16).to_le_bytes());
}

/// Moves the records of an open block that reach beyond `max` bytes into the empty `rest`, as a
/// block with the same timestamp. Applying both in order equals applying the original. At least one
/// record stays, regardless of its size. Returns how many stay.
pub fn split_off(block: &mut Vec<u8>, max: usize, rest: &mut Vec<u8>) -> u32 {
    let (mut at, mut kept) = (STAMP_LEN, 0);
    while let Some(&[_, _, l0, l1]) = block.get(at..).and_then(|tail| tail.first_chunk()) {
        let end = at + HEADER_LEN + usize::from(u16::from_le_bytes([l0, l1]));
        if kept > 0 && end > max {
            break;
        }
        (at, kept) = (end, kept + 1);
    }
    if at < block.len() {
        rest.extend_from_slice(&block[..STAMP_LEN]);
        rest.extend_from_slice(&block[at..]);
        block.truncate(at);
    }
    kept
}

fn write_body(b: &mut Vec<u8>, record: &Record<'_>) -> (u8, u8) {
    match record {
        Record::Begin(r) => {
            write_begin(b, r);
            let flags = [
                r.notify,
                r.second_signature,
                r.after_cancel,
                r.provider.is_some(),
                r.hashed_refunds,
                record.trace().is_some(),
                r.flags != PayFlags::NONE,
            ];
            (kind::BEGIN, bits(flags))
        }
        Record::NextAttempt(r) => {
            put_u64(b, r.sequence);
            b.push(r.ordinal);
            put_u16(b, r.channel);
            if !r.account.is_empty() {
                put_text(b, r.account.as_bytes());
            }
            if let Some((trace, token)) = r.purchase {
                b.extend_from_slice(&trace.to_le_bytes());
                put_text(b, token.as_bytes());
            }
            (
                kind::NEXT_ATTEMPT,
                bits([!r.account.is_empty(), r.hashed_refunds, r.purchase.is_some()]),
            )
        }
        Record::Outcome(r) => {
            put_u64(b, r.sequence);
            b.extend_from_slice(&[
                r.attempt,
                r.class as u8,
                r.attempt_state as u8,
                r.order_state.wire(),
            ]);
            put_u16(b, r.reason.wire());
            put_u64(b, r.amount as u64);
            put_text(b, r.channel_ref.as_bytes());
            if let Some(offer) = &r.offer {
                offer.encode(b);
            }
            let is_full_price = r.discount == Some(Discount::ZERO);
            let discount = r.discount.filter(|_| !is_full_price);
            if let Some(discount) = discount {
                b.extend_from_slice(&discount.minor().to_le_bytes());
            }
            let kind = if r.is_reversal { kind::CANCEL_RESULT } else { kind::EVIDENCE };
            (kind, bits([r.offer.is_some(), is_full_price, discount.is_some()]))
        }
        Record::CancelStart(r) => {
            put_u64(b, r.sequence);
            b.extend_from_slice(&[r.attempt, r.cause as u8]);
            (kind::CANCEL_START, u8::from(r.reversing) | u8::from(r.counted) << 1)
        }
        Record::FollowUpStart(r) => {
            write_follow_up(b, r);
            let is_share = !r.receiver.is_empty();
            let (has_state, has_reason) = (!r.payment_copy.is_empty(), !r.reason_text.is_empty());
            (
                kind::REFUND_START,
                bits([
                    r.counted,
                    has_state,
                    r.refund_no.is_some(),
                    has_reason,
                    r.trace.is_some(),
                    is_share,
                ]) | r.by.map_or(0, |by| by.flags()),
            )
        }
        Record::FollowUpOutcome(r) => {
            put_u64(b, r.sequence);
            b.extend_from_slice(&[r.ordinal, r.class as u8, r.state.wire()]);
            put_u16(b, r.reason.wire());
            put_text(b, r.channel_ref.as_bytes());
            (kind::REFUND_OUTCOME, 0)
        }
        Record::Doubt { sequence, attempt } => {
            put_u64(b, *sequence);
            b.push(*attempt);
            (kind::DOUBT, 0)
        }
        Record::TradeEnd { sequence, attempt } => {
            put_u64(b, *sequence);
            b.push(*attempt);
            (kind::TRADE_END, 0)
        }
        Record::Delivered { event_id, acked: taken } => {
            put_u64(b, *event_id);
            (kind::DELIVERED, u8::from(*taken))
        }
        Record::Resent { event_id, operator } => {
            put_u64(b, *event_id);
            put_text(b, operator.as_bytes());
            (kind::RESENT, 0)
        }
        Record::Staff(r) => (kind::STAFF, r.write(b)),
        Record::Decision(r) => {
            put_u64(b, r.sequence);
            b.push(r.ordinal);
            for text in [r.operator.as_bytes(), r.second.as_bytes(), r.note.as_bytes()] {
                put_text(b, text);
            }
            let mut flags = u8::from(r.success) | u8::from(r.is_refund) << 1;
            if let Some(money) = &r.money {
                put_u64(b, money.reported as u64);
                put_u64(b, money.moved as u64);
                put_text(b, r.second_note.as_bytes());
                flags |= 1 << 2 | u8::from(money.refund_payer) << 3;
            }
            (kind::DECISION, flags)
        }
        Record::MerchantPut(r) => {
            put_text(b, r.operator.as_bytes());
            write_merchant(b, &r.merchant, &r.merchant.limits);
            let is_plain = r.merchant.limits.fits_level_1();
            if !is_plain {
                write_extra_limits(b, &r.merchant.limits);
            }
            (kind::MERCHANT_PUT, u8::from(!is_plain))
        }
        Record::LimitsPut(r) => {
            put_text(b, r.operator.as_bytes());
            put_text(b, r.mch_id.as_bytes());
            write_limits(b, &r.limits);
            put_u64(b, r.until_ms);
            (kind::LIMITS_PUT, 0)
        }
        Record::LimitsEdit(r) => {
            put_text(b, r.operator.as_bytes());
            put_text(b, r.mch_id.as_bytes());
            put_u64(b, r.until_ms);
            write_change(b, &r.change);
            (kind::LIMITS_PUT, 1)
        }
        Record::Suspend(r) => {
            for text in [r.operator.as_bytes(), r.mch_id.as_bytes(), r.note.as_bytes()] {
                put_text(b, text);
            }
            (kind::SUSPEND, u8::from(r.suspended))
        }
        Record::AccountPut(r) => {
            put_text(b, r.operator.as_bytes());
            put_text(b, r.mch_id.as_ref().map_or(b"", MchId::as_bytes));
            put_text(b, r.kind.as_bytes());
            put_text(b, r.account.as_bytes());
            (kind::ACCOUNT_PUT, 0)
        }
        Record::SettingsPut(r) => (kind::SETTINGS_PUT, r.write(b)),
        Record::SiteDrain(r) => {
            put_text(b, r.operator.as_bytes());
            b.extend_from_slice(&[r.site, u8::from(r.drained)]);
            (kind::SITE_DRAIN, 0)
        }
        Record::SiteMember(r) => {
            put_text(b, r.operator.as_bytes());
            b.extend_from_slice(&[r.site, u8::from(r.member)]);
            (kind::SITE_MEMBER, 0)
        }
        Record::Members(r) => {
            put_text(b, r.operator.as_bytes());
            b.extend_from_slice(&[r.transition, r.changes.len() as u8]);
            b.extend_from_slice(r.changes.as_flattened());
            (kind::MEMBERS, u8::from(r.forced))
        }
        Record::ChannelNamed(r) => {
            put_text(b, r.operator.as_bytes());
            write_channel_name(b, &r.name);
            (kind::CHANNEL_NAMED, 0)
        }
        Record::ChannelDrain(r) => {
            put_text(b, r.operator.as_bytes());
            put_u16(b, r.channel);
            b.push(r.drained.into());
            (kind::CHANNEL_DRAIN, 0)
        }
        Record::ChannelMaintenance(r) => {
            put_text(b, r.operator.as_bytes());
            put_u16(b, r.channel);
            b.extend([r.scheduled.into(), r.periods.len() as u8]);
            r.periods.iter().flat_map(|it| [it.0, it.1]).for_each(|ms| put_u64(b, ms));
            (kind::CHANNEL_MAINTENANCE, 0)
        }
        Record::TraceRange { channel, range } => {
            put_u16(b, *channel);
            range.encode(b);
            (kind::TRACE_RANGE, 0)
        }
        Record::Level(level, namespace) => {
            put_u16(b, *level);
            if namespace.is_set() {
                b.extend_from_slice(&namespace.to_bytes());
            }
            (kind::LEVEL, u8::from(namespace.is_set()))
        }
        Record::Tombstone(r) => {
            put_text(b, r.mch_id.as_bytes());
            put_text(b, r.out_trade_no.as_bytes());
            put_u64(b, r.signed_ms);
            put_u64(b, r.until_ms);
            (kind::TOMBSTONE, 0)
        }
        Record::Restore(r) => {
            r.write(b);
            (kind::RESTORE, 0)
        }
        Record::FirstId(first) => {
            put_u64(b, *first);
            (kind::FIRST_ID, 0)
        }
    }
}

/// Packs flags into a byte, with the first flag in the lowest bit.
fn bits<const N: usize>(flags: [bool; N]) -> u8 {
    flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag))
}

fn write_follow_up(b: &mut Vec<u8>, r: &FollowUpStart<'_>) {
    put_u64(b, r.sequence);
    b.extend_from_slice(&[r.ordinal, r.kind.wire(), r.attempt]);
    put_u64(b, r.amount.minor() as u64);
    put_text(b, r.out_refund_no.as_bytes());
    if let Some(refund_no) = &r.refund_no {
        put_text(b, refund_no.as_bytes());
    }
    if !r.reason_text.is_empty() {
        put_text(b, r.reason_text.as_bytes());
    }
    if !r.receiver.is_empty() {
        put_text(b, r.receiver.as_bytes());
    }
    if let Some((channel, trace)) = r.trace {
        put_u16(b, channel);
        b.extend_from_slice(&trace.to_le_bytes());
    }
    if let Some(by) = &r.by {
        by.write(b);
    }
    b.extend_from_slice(r.payment_copy);
}

fn write_begin(b: &mut Vec<u8>, r: &Begin<'_>) {
    put_u64(b, r.sequence);
    b.extend_from_slice(&r.digest);
    b.extend_from_slice(&r.fingerprint);
    put_u64(b, r.amount.minor() as u64);
    put_u64(b, r.time_expire_ms);
    put_u64(b, r.payer_hash);
    put_u64(b, r.device_hash);
    put_u16(b, r.channel);
    put_u16(b, r.gateway);
    b.extend_from_slice(&r.currency.bytes());
    b.extend_from_slice(&[r.method.wire(), r.scene.wire()]);
    put_text(b, r.mch_id.as_bytes());
    put_text(b, r.out_trade_no.as_bytes());
    if let Some(data) = &r.provider {
        put_text(b, data.account.as_bytes());
        b.extend_from_slice(&data.client_ip);
        if let Some(trace) = data.trace {
            b.extend_from_slice(&trace.to_le_bytes());
        }
    }
    if r.flags != PayFlags::NONE {
        b.push(r.flags.wire());
    }
    if r.flags.has(PayFlags::ADOPTED) {
        b.push(r.ordinal);
    }
    b.extend_from_slice(r.content);
}

pub(crate) fn write_channel_name(b: &mut Vec<u8>, name: &ChannelName) {
    put_u16(b, name.channel);
    b.extend_from_slice(&name.renames.to_le_bytes());
    put_text(b, name.name.as_bytes());
}

pub(crate) fn write_limits(b: &mut Vec<u8>, limits: &Limits) {
    for rate in
        [limits.pay_per_minute, limits.query_per_minute, limits.refund_per_minute, limits.burst]
    {
        b.extend_from_slice(&rate.to_le_bytes());
    }
    for amount in [limits.daily_cap, limits.single_max, limits.second_signature_from] {
        put_u64(b, amount as u64);
    }
}

/// Writes the UTC offset and per-currency amounts, which [`write_limits`] leaves out.
pub(crate) fn write_extra_limits(b: &mut Vec<u8>, limits: &Limits) {
    put_u16(b, limits.utc_offset_min as u16);
    b.push(limits.overrides.len() as u8);
    for (currency, amounts) in &limits.overrides {
        b.extend_from_slice(&currency.bytes());
        write_amounts(b, amounts);
    }
}

fn write_amounts(b: &mut Vec<u8>, amounts: &Amounts) {
    for amount in [amounts.daily_cap, amounts.single_max, amounts.second_signature_from] {
        put_option(b, amount.map(|amount| amount as u64));
    }
}

fn write_change(b: &mut Vec<u8>, change: &LimitsChange) {
    let rates =
        [change.pay_per_minute, change.query_per_minute, change.refund_per_minute, change.burst];
    rates.iter().for_each(|rate| put_option(b, rate.map(u64::from)));
    write_amounts(b, &change.amounts);
    b.extend_from_slice(&change.currency.map_or([0; 3], Currency::bytes));
    b.push(u8::from(change.clear_overrides));
    put_option(b, change.utc_offset_min.map(|minutes| u64::from(minutes as u16)));
}

fn put_option(b: &mut Vec<u8>, value: Option<u64>) {
    b.push(u8::from(value.is_some()));
    value.into_iter().for_each(|value| put_u64(b, value));
}

pub(crate) fn write_merchant(b: &mut Vec<u8>, merchant: &Merchant, limits: &Limits) {
    put_text(b, merchant.mch_id.as_bytes());
    b.push(merchant.status as u8);
    write_limits(b, limits);
    write_keys(b, &merchant.keys);
    b.push(merchant.gateways.len() as u8);
    for name in &merchant.gateways {
        put_text(b, name.as_bytes());
    }
    b.push(merchant.addresses.len() as u8);
    for range in &merchant.addresses {
        b.extend_from_slice(&range.address);
        b.push(range.prefix_len);
    }
}

pub(super) fn write_keys(b: &mut Vec<u8>, keys: &[MerchantKey]) {
    b.push(keys.len() as u8);
    for key in keys {
        b.extend_from_slice(&key.key_id.to_le_bytes());
        b.push(key.kind as u8);
        put_text(b, &key.material);
    }
}

pub(crate) fn put_u16(b: &mut Vec<u8>, value: u16) {
    b.extend_from_slice(&value.to_le_bytes());
}

pub(crate) fn put_u64(b: &mut Vec<u8>, value: u64) {
    b.extend_from_slice(&value.to_le_bytes());
}

pub(crate) fn put_text(b: &mut Vec<u8>, text: &[u8]) {
    b.push(text.len() as u8);
    b.extend_from_slice(text);
}
