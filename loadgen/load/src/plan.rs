//! The load plan, which defines request `n` of a run as a pure function of the parameters and `n`.
//! A payment is identified by `k`, the index of the request that creates it.
//!
//! The generator and the audit both derive requests from the plan, so neither stores them. The plan
//! does not depend on responses: the driver skips a request whose payment was not acknowledged.
//!
//! `schedule` says when a request is due, and `encode` signs it. The whole folder is pure.

pub mod encode;
pub mod schedule;
mod shape;
mod zipf;

use loadgen_common::rng::{Stream, below};
use loadgen_simulators::providers::{WALLETS, WalletKind};
use loadgen_simulators::web::Kind;
use protocol::code::Method;
use protocol::id::{OutRefundNo, OutTradeNo};
use protocol::money::{Amount, Currency};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use zipf::Zipf;

/// The exclusive limit of run IDs: 11 hex digits, enough for Unix milliseconds.
pub(crate) const RUN_ID_MAX: u64 = 1 << 44;
/// Smaller run IDs come from a seed. Larger ones are start times, since 2^40 ms is in 2004.
pub const SEEDED_BELOW: u64 = 1 << 40;
/// The exclusive limit of request indexes: 9 hex digits.
pub(crate) const REQUESTS_MAX: u64 = 1 << 36;

/// Smallest amount of a payment, minor units.
const AMOUNT_MIN: u64 = 100;
/// Largest amount of a payment, minor units.
const AMOUNT_MAX: u64 = 100_000;
/// A refund is at most its payment's amount divided by this, so that this many refunds fit.
const REFUND_PARTS: u64 = 20;
/// The default of [`Params::reach`].
pub const REACH: u64 = 65_536;
/// How many requests back a duplicate or close looks for a payment that is still in flight.
const NEAR: u64 = 32;

/// Everything a plan depends on; stored in the header of the acknowledgement log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Params {
    /// The seed of all random choices.
    pub seed: u64,
    /// The prefix that makes this run's order IDs unique. It is below [`RUN_ID_MAX`].
    pub run_id: u64,
    /// `time_expire` of every payment, Unix milliseconds.
    pub expire_ms: u64,
    /// The time from a payment's first send to its `time_expire`, or 0 to use `expire_ms`.
    #[serde(default)]
    pub expire_after_ms: u64,
    /// Weights of the operations.
    pub mix: Mix,
    /// The payment requests per million that repeat an earlier one.
    pub duplicates_ppm: u32,
    /// The payment requests per million that reuse an order ID with another amount.
    pub conflicts_ppm: u32,
    /// The payment requests per million that have an invalid signature.
    #[serde(default)]
    pub bad_signatures_ppm: u32,
    /// The payments per million that go to the first merchant, before `zipf` spreads the rest.
    #[serde(default)]
    pub hot_ppm: u32,
    /// Whether every payment requests an outcome event.
    #[serde(default)]
    pub notify: bool,
    /// Whether one payment in four has a tag.
    #[serde(default)]
    pub tags: bool,
    /// The exponent of the Zipf distribution of payments over merchants.
    pub zipf: f64,
    /// Queries and refunds refer to payments at least this many requests back.
    pub lag: u64,
    /// How many requests further back than `lag` those payments may be.
    #[serde(default = "reach")]
    pub reach: u64,
    /// Requests that an earlier run has sent: their payments count as paid.
    #[serde(default)]
    pub known: u64,
    /// The currency of all payments, or `None` for CNY.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// Ids of the merchants, most frequent first.
    pub merchants: Vec<String>,
}

fn reach() -> u64 {
    REACH
}

impl Params {
    /// Returns the number of requests that contain about this many new payments.
    pub fn requests_for(&self, payments: u64) -> u64 {
        let others = u64::from(self.duplicates_ppm + self.conflicts_ppm + self.bad_signatures_ppm);
        let pays = self.mix.payments() * 1_000_000_u64.saturating_sub(others);
        let all = (self.mix.payments() + self.mix.others()) * 1_000_000;
        (u128::from(payments) * u128::from(all)).div_ceil(u128::from(pays.max(1))) as u64
    }
}

/// Weights of the operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    /// Payments, half by card and half from a wallet's balance.
    pub pay: u32,
    /// Queries.
    pub query: u32,
    /// Refunds.
    pub refund: u32,
    /// Closes.
    #[serde(default)]
    pub close: u32,
    /// Reversals.
    #[serde(default)]
    pub reverse: u32,
    /// QR code payments.
    #[serde(default)]
    pub qr: u32,
    /// Barcode payments, for each of [`WALLETS`].
    #[serde(flatten, serialize_with = "write_barcodes", deserialize_with = "read_barcodes")]
    pub barcodes: Barcodes,
    /// Card payments, in addition to those of `pay`.
    #[serde(default)]
    pub card: u32,
    /// Payments from a wallet's balance, in addition to those of `pay`.
    #[serde(default)]
    pub wallet: u32,
}

impl Mix {
    /// Creates a mix of only payments, queries and refunds.
    pub const fn of(pay: u32, query: u32, refund: u32) -> Self {
        let barcodes = [0; WALLETS.len()];
        Self { pay, query, refund, close: 0, reverse: 0, qr: 0, barcodes, card: 0, wallet: 0 }
    }

    /// Sets the weights of these wallets' barcodes.
    pub fn with_barcodes<const N: usize>(mut self, kinds: [&Kind; N], weights: [u32; N]) -> Self {
        for (kind, weight) in kinds.into_iter().zip(weights) {
            let at = WALLETS.iter().position(|wallet| wallet.kind == kind);
            self.barcodes[at.expect("only wallets have barcodes")] = weight;
        }
        self
    }

    /// Returns the total weight of all kinds of payment.
    pub fn payments(self) -> u64 {
        u64::from(self.pay) + u64::from(self.card) + u64::from(self.wallet) + self.scanned()
    }

    /// Returns the total weight of QR code and barcode payments.
    fn scanned(self) -> u64 {
        self.barcodes.into_iter().chain([self.qr]).map(u64::from).sum()
    }

    /// Returns the total weight of all operations except payments.
    fn others(self) -> u64 {
        [self.query, self.refund, self.close, self.reverse].into_iter().map(u64::from).sum()
    }

    /// Sum of all weights.
    pub fn all(self) -> f64 {
        (self.payments() + self.others()) as f64
    }

    /// Reads `pay=80,query=15,refund=5`. Each weight is named after its field or wallet.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut mix = Self::of(0, 0, 0);
        let mut seen: Vec<&str> = Vec::new();
        for part in text.split(',') {
            let (name, weight) =
                part.split_once('=').ok_or_else(|| format!("{part:?} is not NAME=WEIGHT"))?;
            let name = name.trim();
            if seen.contains(&name) {
                return Err(format!("{name:?} is given twice"));
            }
            seen.push(name);
            let slot = match name {
                "pay" => &mut mix.pay,
                "query" => &mut mix.query,
                "refund" => &mut mix.refund,
                "close" => &mut mix.close,
                "reverse" => &mut mix.reverse,
                "qr" => &mut mix.qr,
                "card" => &mut mix.card,
                "wallet" => &mut mix.wallet,
                other => {
                    let names = Vec::from_iter(WALLETS.iter().map(|wallet| wallet.mix_name));
                    let at = names.iter().position(|name| *name == other).ok_or_else(|| {
                        format!(
                            "{other:?}: expected pay, card, wallet, qr, {}, query, refund, close \
                             or reverse",
                            names.join(", ")
                        )
                    })?;
                    &mut mix.barcodes[at]
                }
            };
            let weight = weight.trim().parse::<u32>().ok().filter(|weight| *weight <= 1_000_000);
            *slot = weight.ok_or_else(|| format!("{part:?}: expected a weight up to 1000000"))?;
        }
        // Everything else needs payments to refer to.
        if mix.payments() == 0 {
            return Err("pay, card, qr or a barcode operation needs a weight".to_owned());
        }
        if mix.others() / mix.payments() > 1_000 {
            return Err("the mix allows at most 1000 other requests per payment".to_owned());
        }
        Ok(mix)
    }
}

type Barcodes = [u32; WALLETS.len()];

fn write_barcodes<S: Serializer>(weights: &Barcodes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(WALLETS.iter().map(|wallet| wallet.mix_name).zip(weights))
}

fn read_barcodes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Barcodes, D::Error> {
    let weights = BTreeMap::<String, u32>::deserialize(deserializer)?;
    Ok(std::array::from_fn(|at| weights.get(WALLETS[at].mix_name).copied().unwrap_or(0)))
}

/// A request's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Op {
    /// A new payment.
    Pay = 0,
    /// A retry of an earlier payment, with the same order ID and content.
    Duplicate = 1,
    /// A used order ID with another amount, which must be rejected.
    Conflict = 2,
    /// A query of an earlier payment.
    Query = 3,
    /// A partial refund of an earlier payment.
    Refund = 4,
    /// A new payment with an invalid signature, which must be rejected without any effect.
    BadSignature = 5,
    /// A request to close an earlier payment, if it is not paid yet.
    Close = 6,
    /// A reversal of an earlier payment.
    Reverse = 7,
}

impl Op {
    /// All, in numeric order.
    pub(crate) const ALL: [Self; 8] = [
        Self::Pay,
        Self::Duplicate,
        Self::Conflict,
        Self::Query,
        Self::Refund,
        Self::BadSignature,
        Self::Close,
        Self::Reverse,
    ];

    /// Name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pay => "pay",
            Self::Duplicate => "duplicate",
            Self::Conflict => "conflict",
            Self::Query => "query",
            Self::Refund => "refund",
            Self::BadSignature => "bad_signature",
            Self::Close => "close",
            Self::Reverse => "reverse",
        }
    }
}

/// A run's plan.
pub struct Plan {
    params: Params,
    /// The run ID as hex text, with which every order ID begins.
    run_prefix: u128,
    zipf: Zipf,
    currency: Currency,
    ops: Stream,
    repeats: Stream,
    merchants: Stream,
    amounts: Stream,
    targets: Stream,
    nonces: Stream,
    hot: Stream,
    methods: Stream,
}

impl Plan {
    /// Prepares a plan; `None` when a parameter is out of range.
    pub fn new(params: Params) -> Option<Self> {
        let merchants = u32::try_from(params.merchants.len()).ok().filter(|count| *count > 0)?;
        let fits = params.run_id < RUN_ID_MAX
            && [params.duplicates_ppm, params.conflicts_ppm, params.bad_signatures_ppm]
                .into_iter()
                .fold(0, u32::saturating_add)
                <= 1_000_000
            && params.hot_ppm <= 1_000_000
            && (0.0..=10.0).contains(&params.zipf)
            && params.mix.payments() > 0
            && params.lag > 0;
        let letters = params.currency.as_deref().unwrap_or("CNY").as_bytes().try_into().ok()?;
        let currency = Currency::new(letters)?;
        let seed = params.seed;
        let stream = |order_id| Stream::new(seed, order_id);
        fits.then(|| Self {
            zipf: Zipf::new(merchants, params.zipf),
            currency,
            ops: stream(0),
            repeats: stream(1),
            merchants: stream(2),
            amounts: stream(3),
            targets: stream(4),
            nonces: stream(5),
            hot: stream(6),
            methods: stream(7),
            run_prefix: hex(params.run_id, RUN_LEN),
            params,
        })
    }

    /// The parameters.
    pub fn params(&self) -> &Params {
        &self.params
    }

    /// Currency of all payments.
    pub fn currency(&self) -> Currency {
        self.currency
    }

    /// The operation of request `n`.
    pub fn op(&self, n: u64) -> Op {
        if n < self.params.lag {
            return Op::Pay;
        }
        let mix = self.params.mix;
        let mut draw = self.ops.below(n, mix.payments() + mix.others());
        if draw < mix.payments() {
            return self.kind_of_pay(n);
        }
        draw -= mix.payments();
        let others = [
            (mix.query, Op::Query),
            (mix.refund, Op::Refund),
            (mix.close, Op::Close),
            (mix.reverse, Op::Reverse),
        ];
        for (weight, op) in others {
            if draw < u64::from(weight) {
                return op;
            }
            draw -= u64::from(weight);
        }
        Op::Pay
    }

    /// Chooses between a new payment, a duplicate, a conflict and a bad signature.
    fn kind_of_pay(&self, n: u64) -> Op {
        let Params { duplicates_ppm, conflicts_ppm, bad_signatures_ppm, .. } = self.params;
        let kinds = [
            (duplicates_ppm, Op::Duplicate),
            (conflicts_ppm, Op::Conflict),
            (bad_signatures_ppm, Op::BadSignature),
        ];
        if kinds.iter().all(|(share, _)| *share == 0) {
            return Op::Pay;
        }
        let mut draw = self.repeats.below(n, 1_000_000) as u32;
        for (share, op) in kinds {
            if draw < share {
                return op;
            }
            draw -= share;
        }
        Op::Pay
    }

    /// Returns the payment that request `n` is about: `n` itself for a new one, even if badly
    /// signed.
    pub fn target(&self, n: u64) -> u64 {
        let op = self.op(n);
        if matches!(op, Op::Pay | Op::BadSignature) {
            return n;
        }
        let bits = self.targets.draw(n);
        let mut k = if matches!(op, Op::Duplicate | Op::Close) && bits & 1 == 0 {
            // Pick a payment that is probably still in flight, so that the two requests race.
            n - 1 - below(bits, NEAR.min(n))
        } else {
            let last = n - self.params.lag;
            last - below(bits, self.params.reach.min(last + 1))
        };
        // Request 0 is always a payment, so this loop ends.
        while self.op(k) != Op::Pay {
            k -= 1;
        }
        k
    }

    /// Index of payment `k`'s merchant.
    pub fn merchant(&self, k: u64) -> u32 {
        let hot = self.params.hot_ppm;
        if hot > 0 && self.hot.below(k, 1_000_000) < u64::from(hot) {
            return 0;
        }
        self.zipf.sample(self.merchants.draw(k))
    }

    /// Amount of payment `k`.
    pub fn amount(&self, k: u64) -> Amount {
        amount(AMOUNT_MIN + self.amounts.below(k, AMOUNT_MAX - AMOUNT_MIN + 1))
    }

    /// Returns the different amount that a conflict with payment `k` carries.
    pub(crate) fn conflicting_amount(&self, k: u64) -> Amount {
        amount(self.amount(k).minor().unsigned_abs() + 1)
    }

    /// Returns the amount of refund request `n`. It is at most a twentieth of payment `k`, so that
    /// even many refunds of one payment fit.
    pub fn refund_amount(&self, n: u64, k: u64) -> Amount {
        let part = self.amount(k).minor().unsigned_abs() / REFUND_PARTS;
        amount(1 + self.amounts.below(n, part.max(1)))
    }

    /// The payer of payment `k`.
    pub(crate) fn payer(&self, k: u64) -> u32 {
        (self.targets.draw(!k) >> 44) as u32
    }

    /// Name and value of the one tag of payment `k`, if it has one.
    pub fn tag(&self, k: u64) -> Option<(&'static str, &'static str)> {
        const STORES: [&str; 4] = ["north", "south", "east", "west"];
        let store = self.params.tags.then(|| STORES.get(self.payer(k) as usize >> 4 & 15))??;
        Some(("store", store))
    }

    /// How the payer of payment `k` pays.
    pub fn method(&self, k: u64) -> Method {
        let mix = self.params.mix;
        let scanned = mix.scanned();
        let cards = scanned + u64::from(mix.card);
        let named = cards + u64::from(mix.wallet);
        match (named > 0).then(|| self.methods.below(k, mix.payments())) {
            Some(draw) if draw < mix.qr.into() => Method::QrCode,
            Some(draw) if draw < scanned => Method::Micropay,
            Some(draw) if draw < cards => Method::Card,
            Some(draw) if draw < named => Method::Wallet,
            _ if self.payer(k) & 1 == 0 => Method::Wallet,
            _ => Method::Card,
        }
    }

    /// The wallet whose barcode the payer of payment `k` shows; `None` for other methods.
    pub(crate) fn barcode_wallet(&self, k: u64) -> Option<&'static WalletKind> {
        let mix = self.params.mix;
        let mut draw = self.methods.below(k, mix.payments()).checked_sub(mix.qr.into())?;
        for (wallet, weight) in WALLETS.iter().zip(mix.barcodes) {
            let Some(rest) = draw.checked_sub(weight.into()) else { return Some(wallet) };
            draw = rest;
        }
        None
    }

    /// Whether payment `k` has a barcode of this wallet.
    pub fn is_barcode_of(&self, k: u64, kind: &Kind) -> bool {
        self.barcode_wallet(k).is_some_and(|wallet| wallet.kind == kind)
    }

    /// Returns the nonce of request `n`. It has only 32 bits, which halves the digits to sign.
    pub(crate) fn nonce(&self, n: u64) -> u64 {
        self.nonces.draw(n) >> 32
    }

    /// Returns the order ID of payment `k`.
    pub fn out_trade_no(&self, k: u64) -> OutTradeNo {
        OutTradeNo::parse_padded(self.padded(k)).expect("hex digits are allowed")
    }

    /// Returns the request index in an order ID, or `None` if the ID is not from this run.
    pub fn request_of(&self, order_id: &[u8]) -> Option<u64> {
        let digits = order_id.strip_prefix(&self.run_prefix.to_le_bytes()[..RUN_LEN])?;
        let value = |byte: &u8| match byte {
            b'0'..=b'9' => Some(u64::from(byte - b'0')),
            b'a'..=b'f' => Some(u64::from(byte - b'a') + 10),
            _ => None,
        };
        let fits = digits.len() == ORDER_ID_LEN - RUN_LEN;
        fits.then_some(())?;
        digits.iter().try_fold(0, |n, byte| Some(n << 4 | value(byte)?))
    }

    fn id_digits(&self, n: u64) -> [u8; ORDER_ID_LEN] {
        self.padded(n).first_chunk().copied().expect("it is not longer")
    }

    /// Returns an order ID padded with zeros. It is assembled in registers, because the caller
    /// reads it at once in pieces wider than a byte.
    fn padded(&self, n: u64) -> [u8; 32] {
        const SHIFT: u32 = 8 * RUN_LEN as u32;
        let digits = hex(n, ORDER_ID_LEN - RUN_LEN);
        let halves = [self.run_prefix | digits << SHIFT, digits >> (128 - SHIFT)];
        let mut text = [0; 32];
        for (bytes, half) in text.as_chunks_mut().0.iter_mut().zip(halves) {
            *bytes = half.to_le_bytes();
        }
        text
    }

    /// Returns the refund ID of request `n`.
    pub fn out_refund_no(&self, n: u64) -> OutRefundNo {
        let mut text = [b'R'; ORDER_ID_LEN + 1];
        text[1..].copy_from_slice(&self.id_digits(n));
        OutRefundNo::parse(&text).expect("hex digits are allowed")
    }
}

fn amount(minor: u64) -> Amount {
    Amount::new(minor as i64).expect("planned amounts are small and positive")
}

/// The number of hex digits of a run ID.
const RUN_LEN: usize = 11;
/// The length of an order ID: the run ID, then 9 hex digits of the request's index.
const ORDER_ID_LEN: usize = RUN_LEN + 9;

const _: () = assert!(RUN_ID_MAX == 1 << (4 * RUN_LEN));
const _: () = assert!(REQUESTS_MAX == 1 << (4 * (ORDER_ID_LEN - RUN_LEN)));

/// Formats the lowest `count` hex digits (at most 16) as little-endian ASCII, padded with zeros.
fn hex(value: u64, count: usize) -> u128 {
    let [high, low] = [value >> 32, value & 0xffff_ffff].map(eight_hex_digits);
    (u128::from(low) << 64 | u128::from(high)) >> (8 * (16 - count))
}

/// Formats a 32-bit value as little-endian ASCII hex. It spreads the nibbles to one per byte, and
/// then converts all bytes at once.
fn eight_hex_digits(value: u64) -> u64 {
    let fours = value >> 16 | (value & 0xffff) << 32;
    let twos = fours >> 8 & 0x0000_00ff_0000_00ff | (fours & 0x0000_00ff_0000_00ff) << 16;
    let ones = twos >> 4 & 0x000f_000f_000f_000f | (twos & 0x000f_000f_000f_000f) << 8;
    // Each byte is 1 if its digit is a letter.
    let letters = (ones + 0x0606_0606_0606_0606) >> 4 & 0x0101_0101_0101_0101;
    ones + 0x3030_3030_3030_3030 + letters * u64::from(b'a' - b'0' - 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{all_kinds, params};

    #[test]
    fn a_mix_is_stored_with_the_names_of_the_command_line() {
        let mix = Mix::parse("qr=1,code=2,alipay_code=3,unionpay_code=4").unwrap();
        let stored = serde_json::to_string(&mix).unwrap();
        assert!(stored.contains(r#""qr":1,"code":2,"alipay_code":3,"unionpay_code":4,"#));
        assert_eq!(serde_json::from_str(&stored).ok(), Some(mix));
        let oldest = r#"{"pay":8,"query":1,"refund":1}"#;
        assert_eq!(serde_json::from_str(oldest).ok(), Some(Mix::of(8, 1, 1)));
    }

    #[test]
    fn an_order_id_maps_back_to_its_request_only_in_its_own_run() {
        let plan = plan();
        for n in [0, 1, 77_777, REQUESTS_MAX - 1] {
            assert_eq!(plan.request_of(plan.out_trade_no(n).as_bytes()), Some(n));
        }
        let other = Plan::new(Params { run_id: 7, ..params() }).unwrap();
        let order_id = plan.out_trade_no(5);
        assert_eq!(other.request_of(order_id.as_bytes()), None);
        for text in
            [&order_id.as_bytes()[1..], &order_id.as_bytes()[..19], b"", b"123456789ab00000000G"]
        {
            assert_eq!(plan.request_of(text), None);
        }
    }

    fn counts(plan: &Plan) -> [u32; 8] {
        let mut counts = [0; 8];
        (500..200_500).for_each(|n| counts[plan.op(n) as usize] += 1);
        counts
    }

    fn plan() -> Plan {
        Plan::new(params()).unwrap()
    }

    #[test]
    fn a_request_is_a_pure_function_of_the_parameters() {
        let (a, b) = (plan(), plan());
        for n in (0..50_000).rev().step_by(7) {
            let k = a.target(n);
            assert_eq!((a.op(n), k), (b.op(n), b.target(n)));
            assert_eq!((a.merchant(k), a.amount(k)), (b.merchant(k), b.amount(k)));
            assert_eq!(a.nonce(n), b.nonce(n));
        }
    }

    #[test]
    fn requests_refer_to_payments_older_than_the_lag() {
        let plan = plan();
        for n in 0..50_000 {
            let (op, k) = (plan.op(n), plan.target(n));
            assert_eq!(plan.op(k), Op::Pay);
            match op {
                Op::Pay => assert_eq!(k, n),
                Op::Duplicate => assert!(k < n),
                _ => assert!(k + 500 <= n, "{n} {k}"),
            }
        }
    }

    #[test]
    fn shares_follow_the_mix() {
        let plan = plan();
        let counts = counts(&plan);
        let share = |op: Op| f64::from(counts[op as usize]) / 200_000.0;
        assert!((share(Op::Query) - 0.15).abs() < 0.005);
        assert!((share(Op::Refund) - 0.05).abs() < 0.005);
        assert!((share(Op::Duplicate) - 0.8 * 0.02).abs() < 0.002);
        assert!((share(Op::Conflict) - 0.8 * 0.01).abs() < 0.002);
        assert!([Op::BadSignature, Op::Close, Op::Reverse].map(|op| counts[op as usize]) == [0; 3]);
    }

    #[test]
    fn every_kind_has_its_share_and_a_seed_gives_the_same_counts_again() {
        let plan = Plan::new(all_kinds()).unwrap();
        let found = counts(&plan);
        let share = |op: Op| f64::from(found[op as usize]) / 200_000.0;
        let pays = 80.0 / 106.0;
        assert!((share(Op::Close) - 4.0 / 106.0).abs() < 0.002);
        assert!((share(Op::Reverse) - 2.0 / 106.0).abs() < 0.002);
        assert!((share(Op::BadSignature) - pays * 0.005).abs() < 0.001);
        assert_eq!(found, counts(&Plan::new(all_kinds()).unwrap()));
        assert_eq!(found.iter().sum::<u32>(), 200_000);
        let other = Plan::new(Params { seed: 43, ..all_kinds() }).unwrap();
        assert_ne!(found, counts(&other));
    }

    #[test]
    fn closes_and_reversals_refer_to_earlier_payments_and_bad_signatures_do_not() {
        let plan = Plan::new(all_kinds()).unwrap();
        let mut near = 0;
        for n in 0..50_000 {
            let (op, k) = (plan.op(n), plan.target(n));
            match op {
                Op::BadSignature => assert_eq!(k, n),
                Op::Close => {
                    assert!(k < n && plan.op(k) == Op::Pay);
                    near += u32::from(k + 500 > n);
                }
                Op::Reverse => assert!(k + 500 <= n && plan.op(k) == Op::Pay),
                _ => assert_eq!(plan.op(k), Op::Pay),
            }
        }
        assert!(near > 500, "{near}");
    }

    #[test]
    fn qr_payments_get_their_share_and_change_nothing_else() {
        let mixed = Params { mix: Mix { qr: 30, ..Mix::of(50, 15, 5) }, ..params() };
        let (plan, plain) = (Plan::new(mixed).unwrap(), plan());
        let pays = || (0..100_000).filter(|n| plan.op(*n) == Op::Pay);
        let scanned = pays().filter(|k| plan.method(*k) == Method::QrCode).count();
        assert!((scanned as f64 / pays().count() as f64 - 30.0 / 80.0).abs() < 0.01);
        assert_eq!(counts(&plan), counts(&plain));
        assert!(!(0..1_000).any(|k| plain.method(k) == Method::QrCode));
    }

    #[test]
    fn a_hot_merchant_has_its_share_and_the_others_keep_theirs() {
        let share = |hot_ppm: u32| {
            let plan = Plan::new(Params { hot_ppm, ..params() }).unwrap();
            let firsts = (0..100_000).filter(|k| plan.merchant(*k) == 0).count();
            firsts as f64 / 100_000.0
        };
        let own = share(0);
        assert!((share(300_000) - (0.3 + 0.7 * own)).abs() < 0.01);
        assert!((share(1_000_000) - 1.0).abs() < f64::EPSILON);
    }

    #[test]
    fn shares_above_100_percent_are_rejected() {
        for params in [
            Params { duplicates_ppm: 600_000, bad_signatures_ppm: 400_001, ..params() },
            Params { hot_ppm: 1_000_001, ..params() },
            Params { bad_signatures_ppm: u32::MAX, ..params() },
        ] {
            assert!(Plan::new(params).is_none());
        }
    }

    #[test]
    fn parameters_of_earlier_logs_are_read() {
        let mut head = serde_json::to_value(params()).unwrap();
        for field in ["bad_signatures_ppm", "hot_ppm", "expire_after_ms"] {
            head.as_object_mut().unwrap().remove(field).unwrap();
        }
        for field in ["close", "reverse", "qr"] {
            head["mix"].as_object_mut().unwrap().remove(field).unwrap();
        }
        assert_eq!(serde_json::from_value::<Params>(head).unwrap(), params());
    }

    #[test]
    fn ids_are_unique_across_requests_and_runs() {
        let plan = plan();
        assert_eq!(plan.out_trade_no(77_777).as_str(), "123456789ab000012fd1");
        assert_eq!(plan.out_trade_no(REQUESTS_MAX - 1).as_str(), "123456789abfffffffff");
        assert_eq!(plan.out_refund_no(5).as_str(), "R123456789ab000000005");
        let other = Plan::new(Params { run_id: 1, ..params() }).unwrap();
        assert_eq!(other.out_trade_no(0).as_str(), "00000000001000000000");
    }

    #[test]
    fn refunds_stay_within_the_payment() {
        let plan = plan();
        for n in (0..100_000).filter(|n| plan.op(*n) == Op::Refund) {
            let k = plan.target(n);
            let most = plan.amount(k).minor().unsigned_abs() / REFUND_PARTS;
            assert!(plan.refund_amount(n, k).minor().unsigned_abs() <= most.max(1));
        }
    }

    #[test]
    fn many_refunds_of_few_payments_fit_as_well() {
        let plan = Plan::new(Params { mix: Mix::of(10, 0, 10), ..params() }).unwrap();
        let mut refunded = std::collections::HashMap::<u64, i64>::new();
        for n in (0..1_000_000).filter(|n| plan.op(*n) == Op::Refund) {
            let k = plan.target(n);
            let sum = refunded.entry(k).or_default();
            *sum += plan.refund_amount(n, k).minor();
            assert!(*sum <= plan.amount(k).minor(), "payment {k}");
        }
    }

    #[test]
    fn mixes_are_parsed_and_bad_ones_rejected() {
        let mix = Mix::parse("pay=80,query=15,refund=5").unwrap();
        assert_eq!(mix, Mix::of(80, 15, 5));
        let mix = Mix::parse("pay=80,close=4,reverse=2").unwrap();
        assert_eq!(mix, Mix { close: 4, reverse: 2, ..Mix::of(80, 0, 0) });
        let mix = Mix::parse("qr=30,query=5").unwrap();
        assert_eq!((mix.payments(), mix.others()), (30, 5));
        let bad = ["", "pay", "pay=x", "close=1", "query=5", "pay=1,query=5000"];
        for bad in bad.into_iter().chain(["pay=1,pay=2", "pay=1,void=1", "pay=1,close=1000001"]) {
            assert!(Mix::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn hex_digits_are_those_of_the_standard_library() {
        for at in 0..20_000_u64 {
            let value = at.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (at % 64);
            assert_eq!(hex(value, 16).to_le_bytes(), *format!("{value:016x}").as_bytes());
            let text = format!("{value:09x}");
            assert_eq!(hex(value, 9).to_le_bytes()[..9], text.as_bytes()[text.len() - 9..]);
        }
    }
}
