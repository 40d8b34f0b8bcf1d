//! Encodes a plan's requests as signed frames, into the caller's buffer.
//!
//! The same arguments give the same bytes, so a retry is encoded again instead of being stored.
//! Nothing is allocated once the buffers have grown.

use crate::plan::{Op, Plan};
use loadgen_common::config::Merchant;
use protocol::code::{Method, Scene};
use protocol::message::{Auth, OrderRef, OrderRequest, Pay, Refund, Tags, kind};

/// How long a site may wait before it responds PROCESSING, where 0 selects its own limit.
const WAIT_MS: u32 = 0;

/// Target of outcome events, when they are wanted: this gateway's subscription.
const NOTIFY: &[u8] = b"subscription";

/// The size in bytes of an empty second signature, which follows the first in a payment.
const EMPTY_AUTH_LEN: usize = 21;

/// Encodes and signs requests with the merchants' keys.
pub struct Encoder {
    merchants: Vec<Merchant>,
    /// Buffer for the canonical form that is signed.
    canonical: Vec<u8>,
    /// Buffer for a payment's tags.
    tags: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder. `merchants` must be in the same order as in the plan.
    pub fn new(merchants: Vec<Merchant>) -> Self {
        Self { merchants, canonical: Vec::with_capacity(1024), tags: Vec::with_capacity(64) }
    }

    /// The merchant with this index.
    pub(crate) fn merchant(&self, index: u32) -> &Merchant {
        // The plan draws indices below the number of merchants.
        &self.merchants[index as usize]
    }

    /// Appends request `n`, which applies `op` to payment `k`. Times are in Unix milliseconds.
    pub(crate) fn request(
        &mut self,
        plan: &Plan,
        (n, op, k): (u64, Op, u64),
        correlation: u64,
        timestamp_ms: u64,
        expire_ms: u64,
        out: &mut Vec<u8>,
    ) {
        let merchant = &self.merchants[plan.merchant(k) as usize];
        let (key_id, nonce) = (merchant.key_id, plan.nonce(n));
        let len = merchant.key.signature_len();
        let auth = Auth { key_id, timestamp_ms, nonce, signature: &[0; 64][..len] };
        let canonical = &mut self.canonical;
        canonical.clear();
        let trailing = match op {
            Op::Pay | Op::Duplicate | Op::Conflict | Op::BadSignature => {
                let token = &mut [0; 19];
                let mut pay = pay(plan, k, merchant, token, expire_ms, auth);
                pay.tags = tags(plan.tag(k), &mut self.tags);
                if op == Op::Conflict {
                    pay.amount = plan.conflicting_amount(k);
                }
                pay.canonical(canonical);
                pay.encode_frame(correlation, out);
                EMPTY_AUTH_LEN
            }
            Op::Query | Op::Close | Op::Reverse => {
                let kind = match op {
                    Op::Close => kind::CLOSE,
                    Op::Reverse => kind::REVERSE,
                    _ => kind::QUERY,
                };
                let query = OrderRequest {
                    mch_id: merchant.id,
                    order: OrderRef::OutTradeNo(plan.out_trade_no(k)),
                    refresh: false,
                    wait_ms: WAIT_MS,
                    auth,
                };
                query.canonical(kind, canonical);
                query.encode_frame(kind, correlation, out);
                0
            }
            Op::Refund => {
                let refund = Refund {
                    mch_id: merchant.id,
                    order: OrderRef::OutTradeNo(plan.out_trade_no(k)),
                    out_refund_no: plan.out_refund_no(n),
                    amount: plan.refund_amount(n, k),
                    currency: plan.currency(),
                    reason: b"load",
                    wait_ms: WAIT_MS,
                    auth,
                };
                refund.canonical(canonical);
                refund.encode_frame(correlation, out);
                0
            }
        };
        let at = out.len() - trailing - len;
        merchant.key.sign(canonical, &mut out[at..at + len]);
        if op == Op::BadSignature {
            out[at] ^= 1;
        }
    }
}

/// Builds payment `k`, without its tags.
pub(crate) fn pay<'a>(
    plan: &Plan,
    k: u64,
    merchant: &Merchant,
    token: &'a mut [u8; 19],
    time_expire_ms: u64,
    auth: Auth<'a>,
) -> Pay<'a> {
    let method = plan.method(k);
    Pay {
        mch_id: merchant.id,
        out_trade_no: plan.out_trade_no(k),
        amount: plan.amount(k),
        currency: plan.currency(),
        method,
        scene: if method == Method::Micropay { Scene::Pos } else { Scene::App },
        payer_token: payer_token(plan, k, method, token),
        device_id: &[],
        client_ip: [0; 16],
        time_expire_ms,
        notify: if plan.params().notify { NOTIFY } else { &[] },
        wait_ms: WAIT_MS,
        tags: Tags::default(),
        auth,
        second: Auth::NONE,
    }
}

fn tags<'a>(tag: Option<(&str, &str)>, encoded: &'a mut Vec<u8>) -> Tags<'a> {
    encoded.clear();
    for text in tag.into_iter().flat_map(|(name, value)| [name, value]) {
        encoded.push(text.len() as u8);
        encoded.extend_from_slice(text.as_bytes());
    }
    Tags { count: tag.is_some().into(), encoded }
}

/// Encodes the payer's ID as `P` and six hex digits, or as a wallet's barcode.
fn payer_token<'a>(plan: &Plan, k: u64, method: Method, token: &'a mut [u8; 19]) -> &'a [u8] {
    let payer = plan.payer(k);
    let wallet = if method == Method::Micropay { plan.barcode_wallet(k) } else { None };
    let (head, bits, length) = wallet.map_or((&b"P"[..], 4, 7), |wallet| {
        let prefixes = wallet.barcode_prefixes;
        (prefixes[payer as usize % prefixes.len()].as_bytes(), 3, wallet.barcode_digits)
    });
    token[..head.len()].copy_from_slice(head);
    for (at, slot) in token[head.len()..length].iter_mut().rev().enumerate() {
        *slot = b"0123456789abcdef"[payer as usize >> (bits * at) & ((1 << bits) - 1)];
    }
    &token[..length]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Mix, Params};
    use crate::testing::{all_kinds, params};
    use loadgen_common::key::Key;
    use protocol::frame::{HEADER_LEN, Header};
    use protocol::id::MchId;
    use protocol::sign::MerchantKey;

    const EXPIRE_MS: u64 = 1_700_000_600_000;

    fn encoder(plan: &Plan) -> Encoder {
        let merchant = |id: &String| Merchant {
            id: MchId::parse(id.as_bytes()).unwrap(),
            key_id: 3,
            key: Key::hmac(b"secret"),
        };
        Encoder::new(plan.params().merchants.iter().map(merchant).collect())
    }

    fn first(plan: &Plan, op: Op) -> (u64, Op, u64) {
        let n = (0..100_000).find(|n| plan.op(*n) == op).unwrap();
        (n, op, plan.target(n))
    }

    #[test]
    fn every_operation_decodes_and_verifies_but_a_bad_signature() {
        let plan = Plan::new(all_kinds()).unwrap();
        let mut encoder = encoder(&plan);
        let key = MerchantKey::hmac(b"secret");
        for op in Op::ALL {
            let (request, mut out, mut canonical) = (first(&plan, op), Vec::new(), Vec::new());
            encoder.request(&plan, request, 99, 1_700_000_000_000, EXPIRE_MS, &mut out);
            let (head, body) = out.split_first_chunk::<HEADER_LEN>().unwrap();
            let header = Header::decode(head).unwrap();
            assert_eq!((header.length as usize, header.correlation), (body.len(), 99));
            let auth = match op {
                Op::Query | Op::Close | Op::Reverse => {
                    let query = OrderRequest::decode(body).unwrap();
                    query.canonical(header.kind, &mut canonical);
                    query.auth
                }
                Op::Refund => {
                    let refund = Refund::decode(body).unwrap();
                    refund.canonical(&mut canonical);
                    refund.auth
                }
                _ => {
                    let pay = Pay::decode(body).unwrap();
                    assert_eq!(pay.out_trade_no, plan.out_trade_no(request.2));
                    pay.canonical(&mut canonical);
                    pay.auth
                }
            };
            let fits = key.verify(&canonical, auth.signature);
            assert_eq!(fits, op != Op::BadSignature, "{op:?}");
        }
    }

    #[test]
    fn barcodes_follow_the_weights_of_their_wallets() {
        let mix = Mix::parse("qr=5,card=5,code=20,alipay_code=60,unionpay_code=10").unwrap();
        let plan = Plan::new(Params { mix, ..params() }).unwrap();
        let mut counts = std::collections::BTreeMap::<u64, u32>::new();
        for k in (0..10_000).filter(|k| plan.method(*k) == Method::Micropay) {
            let barcode = payer_token(&plan, k, Method::Micropay, &mut [0; 19]).to_vec();
            let barcode: u64 = String::from_utf8(barcode).unwrap().parse().unwrap();
            *counts.entry(barcode / 10_u64.pow(16)).or_default() += 1;
        }
        assert!((1_850..2_150).contains(&counts.remove(&13).unwrap()));
        assert!((880..1_120).contains(&counts.remove(&620).unwrap()), "19 digits");
        assert!(counts.keys().copied().eq(25..=30), "{counts:?}");
        assert!(counts.values().all(|count| (880..1_120).contains(count)), "{counts:?}");
    }

    #[test]
    fn a_duplicate_has_the_same_fingerprint_and_a_conflict_has_not() {
        let plan = Plan::new(params()).unwrap();
        let mut encoder = encoder(&plan);
        let mut fingerprint = |request: (u64, Op, u64)| {
            let mut out = Vec::new();
            encoder.request(&plan, request, 1, 5, EXPIRE_MS, &mut out);
            Pay::decode(&out[HEADER_LEN..]).unwrap().fingerprint()
        };
        let (n, op, k) = first(&plan, Op::Duplicate);
        assert_eq!(fingerprint((n, op, k)), fingerprint((k, Op::Pay, k)));
        let (n, op, k) = first(&plan, Op::Conflict);
        assert_ne!(fingerprint((n, op, k)), fingerprint((k, Op::Pay, k)));
    }
}
