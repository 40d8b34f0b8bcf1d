//! Bounds on open code payments, which anybody can start and leave unpaid.
//!
//! They count towards the daily cap, because each may still be paid. The *remainder* is what the cap
//! would leave without them. The largest may hold all of it, so that a lone payer can pay whatever
//! fits, and the others half. If they crowd out another payment, the largest are abandoned, and for
//! an hour they hold at most half in total.

use crate::input::{Now, PayInput};
use crate::leader::Refused;
use crate::order::{Order, PayFlags};
use crate::{Engine, Outputs};
use protocol::code::Code;
use protocol::id::OutTradeNo;
use protocol::money::Currency;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;

/// Of one merchant. Each is queried until it ends, which counts towards the wallet's rate limits.
const OPEN_MAX: usize = 512;
const OPEN_OF_NETWORK_MAX: usize = OPEN_MAX / 2;
const RESTRICTED_US: u64 = 3_600_000_000;
/// A payer has this long before another code's payer may displace them.
const PATIENCE_MS: u64 = 60_000;
const DISPLACED_RETRY_MS: u32 = 2_000;

/// One merchant's open code payments, including proposed ones.
#[derive(Default)]
pub(super) struct Scans {
    /// By amount and order digest.
    open: BTreeMap<(i64, [u8; 16]), Scan>,
    restricted_until_us: u64,
    /// That of the newest payment.
    last_network: Option<u128>,
}

#[derive(Clone, Copy)]
struct Scan {
    out_trade_no: OutTradeNo,
    currency: Currency,
    /// Unknown after a failover.
    network: Option<u128>,
}

/// An IPv4 address, or an IPv6 /64.
fn network(address: [u8; 16]) -> Option<u128> {
    let address = Some(Ipv6Addr::from(address)).filter(|it| !it.is_unspecified())?;
    let host_bits = if address.to_ipv4_mapped().is_some() { 0 } else { 64 };
    Some(address.to_bits() >> host_bits << host_bits)
}

impl Scans {
    pub(super) fn insert(&mut self, order: &Order, address: [u8; 16]) {
        let (out_trade_no, currency) = (order.out_trade_no, order.currency);
        let scan = Scan { out_trade_no, currency, network: network(address) };
        self.open.insert((order.amount, order.digest), scan);
        self.last_network = scan.network;
    }

    /// The part of the merchant's burst that this payer must leave. One address may send more than
    /// the merchant's rate, and would otherwise take each unit as it becomes free.
    pub(super) fn spare(&self, address: [u8; 16], burst: u32) -> u32 {
        let repeats = self.last_network.is_some() && self.last_network == network(address);
        if repeats { burst / 4 } else { 0 }
    }

    pub(super) fn remove(&mut self, order: &Order) {
        self.open.remove(&(order.amount, order.digest));
    }

    fn is_full_for(&self, address: [u8; 16]) -> bool {
        let count = |from| self.open.values().filter(|it| it.network == Some(from)).count();
        self.open.len() >= OPEN_MAX || network(address).map_or(0, count) >= OPEN_OF_NETWORK_MAX
    }

    fn largest_first(
        &self,
        currency: Currency,
    ) -> impl Iterator<Item = (i64, [u8; 16], OutTradeNo)> {
        let open = self.open.iter().rev().filter(move |(_, scan)| scan.currency == currency);
        open.map(|(&(amount, digest), scan)| (amount, digest, scan.out_trade_no))
    }

    fn held(&self, currency: Currency) -> i64 {
        self.largest_first(currency).map(|it| it.0).fold(0, i64::saturating_add)
    }
}

impl Engine {
    /// Admits a code payment that fits under the daily cap.
    pub(super) fn admit_scan(
        &mut self,
        merchant: u32,
        pay: &PayInput<'_>,
        now: Now,
    ) -> Result<(), Code> {
        if self.scans(merchant).is_full_for(pay.client_ip) {
            return Err(Code::RateLimited);
        }
        let Some((remainder, held)) = self.remainder(merchant, pay.currency, now) else {
            return Ok(());
        };
        let (scans, amount) = (self.scans(merchant), pay.amount.minor());
        let (largest_max, others_max) = match now.mono_us < scans.restricted_until_us {
            true => (remainder / 4, remainder / 4),
            false => (remainder, remainder / 2),
        };
        if amount > largest_max {
            return Err(Code::DailyCapExceeded);
        }
        let largest = scans.largest_first(pay.currency).next().map_or(0, |it| it.0);
        let others = held.saturating_add(amount) - largest.max(amount);
        if others > others_max { Err(Code::RateLimited) } else { Ok(()) }
    }

    /// Frees half of the remainder, if open code payments are why a payment exceeds the cap. It is
    /// still rejected: they count until their wallets have closed them.
    #[cold]
    pub(crate) fn displace_scans(
        &mut self,
        (merchant, refused): (u32, Refused),
        pay: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Refused {
        if refused.0 != Code::DailyCapExceeded {
            return refused;
        }
        // A revoked code or a void link must have no effect.
        if let Some(checkout) = &pay.origin.checkout
            && let Err(code) = self.check_validity(merchant, pay, checkout, now)
        {
            return code.into();
        }
        let Some((remainder, held)) = self.remainder(merchant, pay.currency, now) else {
            return refused;
        };
        let (amount, is_code) = (pay.amount.minor(), pay.flags.has(PayFlags::CODE));
        if amount > remainder {
            return refused;
        }
        // Only a payment that will fit under the restriction may cause it.
        let (amount_max, age_ms) =
            if is_code { (remainder / 4, PATIENCE_MS) } else { (remainder / 2, 0) };
        if amount <= amount_max {
            self.abandon_largest((merchant, pay.currency), held - remainder / 2, age_ms, now, out);
        }
        let code = if pay.origin.is_payer() { Code::RateLimited } else { refused.0 };
        Refused(code, DISPLACED_RETRY_MS)
    }

    /// Abandons payments of at least this age until they cover `excess`.
    fn abandon_largest(
        &mut self,
        (merchant, currency): (u32, Currency),
        mut excess: i64,
        age_ms: u64,
        now: Now,
        out: &mut Outputs,
    ) {
        let largest = self.scans(merchant).largest_first(currency).take_while(|(amount, ..)| {
            let is_needed = excess > 0;
            excess -= amount;
            is_needed
        });
        for (_, digest, out_trade_no) in Vec::from_iter(largest) {
            let Some(sequence) = self.state.orders.find(&digest, merchant, &out_trade_no) else {
                continue;
            };
            // A payment that is only proposed has no time yet.
            let created_ms = self.state.orders[sequence].created_ms;
            if created_ms > 0 && (now.wall_us / 1000).saturating_sub(created_ms) >= age_ms {
                self.scans(merchant).restricted_until_us = now.mono_us + RESTRICTED_US;
                self.expire_early(sequence, now, out);
            }
        }
    }

    /// The remainder, and how much of it is held. `None`: there is no cap.
    fn remainder(&mut self, merchant: u32, currency: Currency, now: Now) -> Option<(i64, i64)> {
        let entry = self.state.admission(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        let cap = Some(limits.bounds(currency).daily_cap).filter(|cap| *cap > 0)?;
        let used = entry.admitted.daily.used(now.wall_us, currency, limits);
        let held = self.scans(merchant).held(currency);
        // `used` lacks those that began before midnight.
        Some((cap - (used - held).max(0), held))
    }

    fn scans(&mut self, merchant: u32) -> &mut Scans {
        self.leader.payer_usage.scans.entry(merchant).or_default()
    }
}
