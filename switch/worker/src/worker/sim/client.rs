//! Simulated gateways: they ask any site, follow hints, resend unanswered requests elsewhere, and
//! remember every acknowledgement.

use std::collections::BTreeMap;

use protocol::code::{Code, Method, OrderState, RefundState, Scene};
use protocol::id::OutRefundNo;
use protocol::message::{OrderRef, OrderReply, RefundReply, kind};
use protocol::money::Amount;

use super::check::refund_number;
use super::random::Random;
use super::setup::{MS, Setup, cny};
use crate::engine::Input;
use crate::engine::input::{
    CaptureInput, OrderInput, Origin, PayInput, QueryRefundInput, RefundInput, ShareInput, Waiter,
};
use crate::engine::mutation::Mutation;
use crate::engine::order::PayFlags;
use crate::engine::output::{Fields, ReplyBody};
use crate::engine::text::WireReason;
use crate::queues::exchange::Item;

/// Connection of requests.
pub(super) const CONNECTION: u64 = 7;
/// A call is given up after this many requests, while there are faults.
const TRIES_MAX: u32 = 12;
pub(super) const REFUNDS: u8 = 3;
/// The IDs of shares follow those of refunds. This last one finishes sharing.
pub(super) const FINISH: u8 = REFUNDS + 3;

/// The kind of request about a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    Pay { minor: i64 },
    Capture { minor: i64 },
    Query { refresh: bool },
    Close,
    Reverse,
    Refund { refund: u8 },
    QueryRefund { refund: u8 },
    Share { id: u8 },
}

/// The acknowledged facts about a payment.
#[derive(Clone, Copy, Default)]
struct Known {
    exists: bool,
    outcome: Option<OrderState>,
    refunded: i64,
    refunds: [Option<RefundState>; REFUNDS as usize],
}

/// One merchant operation, which may take several requests.
pub(super) struct Call {
    pub(super) key: usize,
    pub(super) ask: Ask,
    tries: u32,
    /// The call is retried until it is answered.
    stubborn: bool,
    pub(super) done: bool,
}

/// One request of a call to one site.
struct Request {
    call: usize,
    open: bool,
    /// The facts acknowledged before the request was sent.
    known: Known,
}

/// A client's next step.
pub(super) enum Next {
    Nothing,
    /// Ask this site (0: any) after a while.
    Again(usize, u8, u64),
}

pub(super) struct Clients {
    pub(super) calls: Vec<Call>,
    requests: BTreeMap<u64, Request>,
    known: Vec<Known>,
    /// Per shard: the site that is thought to lead; 0: unknown.
    hints: Vec<u8>,
    pub(super) answers: u64,
    /// Payments whose outcome a client has just heard for the first time.
    pub(super) fresh: Vec<usize>,
}

impl Clients {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            calls: Vec::new(),
            requests: BTreeMap::new(),
            known: vec![Known::default(); setup.keys.len()],
            hints: vec![0; usize::from(setup.shards)],
            answers: 0,
            fresh: Vec::new(),
        }
    }

    /// Makes room for a key that was appended to the setup.
    pub(super) fn add_key(&mut self) {
        self.known.push(Known::default());
    }

    /// A call about a random payment.
    pub(super) fn random_call(&mut self, setup: &Setup, random: &mut Random) -> usize {
        let usual = setup.keys.iter().take_while(|key| key.mch_id != setup.limited().mch_id);
        let usual = usual.count() as u64;
        // The limited merchant pays all the time.
        if setup.mix.happens(random, "limited merchant", 45) {
            let limited = setup.keys.len() as u64 - usual;
            let key = (usual + random.below(limited)) as usize;
            return self.call(key, Ask::Pay { minor: 100 }, false);
        }
        let key = random.below(usual) as usize;
        let refund = random.below(u64::from(REFUNDS)) as u8;
        let others = [
            ("conflicting pay", Ask::Pay { minor: 999 }),
            ("close", Ask::Close),
            ("reverse", Ask::Reverse),
            ("query", Ask::Query { refresh: false }),
            ("refresh", Ask::Query { refresh: true }),
            ("refund", Ask::Refund { refund }),
            ("query refund", Ask::QueryRefund { refund }),
        ];
        // No mix disables payments, because all other requests need them.
        let other = setup.mix.pick(random, &others).filter(|_| random.percent(50));
        self.call(key, other.unwrap_or(Ask::Pay { minor: 100 }), false)
    }

    pub(super) fn call(&mut self, key: usize, ask: Ask, stubborn: bool) -> usize {
        self.calls.push(Call { key, ask, tries: 0, stubborn, done: false });
        self.calls.len() - 1
    }

    pub(super) fn is_paid(&self, key: usize) -> bool {
        self.known[key].outcome == Some(OrderState::Paid)
    }

    /// Refunds that were acknowledged to a client.
    pub(super) fn known_refunds(&self, key: usize) -> impl Iterator<Item = u8> + '_ {
        (0..REFUNDS).filter(move |refund| self.known[key].refunds[usize::from(*refund)].is_some())
    }

    /// The next request of a call: its correlation, site and item.
    pub(super) fn request(
        &mut self,
        call: usize,
        site: u8,
        setup: &Setup,
        random: &mut Random,
    ) -> Option<(u64, u8, Item)> {
        let found = &mut self.calls[call];
        if found.tries >= TRIES_MAX && !found.stubborn {
            found.done = true;
            return None;
        }
        found.tries += 1;
        let shard = setup.keys[found.key].shard;
        let hint = self.hints[usize::from(shard)];
        let site = match site {
            0 if hint == 0 || random.percent(25) => random.between(1, u64::from(setup.sites)) as u8,
            0 => hint,
            asked => asked,
        };
        let correlation = self.requests.len() as u64 + 1;
        let known = self.known[found.key];
        let item = item(found.key, found.ask, correlation, setup);
        self.requests.insert(correlation, Request { call, open: true, known });
        Some((correlation, site, item))
    }

    /// The key and question of a request.
    pub(super) fn asked(&self, correlation: u64) -> Option<(usize, Ask)> {
        let call = &self.calls[self.requests.get(&correlation)?.call];
        Some((call.key, call.ask))
    }

    /// No answer came in time.
    pub(super) fn impatient(&mut self, correlation: u64, random: &mut Random) -> Next {
        let Some(request) = self.requests.get_mut(&correlation) else { return Next::Nothing };
        if !std::mem::take(&mut request.open) || self.calls[request.call].done {
            return Next::Nothing;
        }
        Next::Again(request.call, 0, random.below(20 * MS))
    }

    /// An answer arrived, perhaps long after it was given up.
    pub(super) fn answer(
        &mut self,
        correlation: u64,
        site: u8,
        body: &ReplyBody,
        setup: &Setup,
        random: &mut Random,
    ) -> Next {
        let Some(request) = self.requests.get_mut(&correlation) else { return Next::Nothing };
        let (call, known) = (request.call, request.known);
        let open = std::mem::take(&mut request.open);
        let key = self.calls[call].key;
        let shard = usize::from(setup.keys[key].shard);
        let (code, hint) = match &body.fields {
            Fields::Order(reply) => {
                self.learn(call, &known, reply, setup);
                (reply.code, reply.leader_hint)
            }
            Fields::Refund(reply) => {
                self.learn_refund(call, &known, reply);
                (reply.code, reply.leader_hint)
            }
        };
        self.answers += 1;
        match code {
            Code::NotLeader => self.hints[shard] = hint,
            code if !code.retryable() => self.hints[shard] = site,
            _ => {}
        }
        if !open || self.calls[call].done {
            return Next::Nothing;
        }
        let unknown = code == Code::UnknownMerchant;
        match code {
            Code::NotLeader if hint != 0 => Next::Again(call, hint, random.below(MS)),
            _ if code.retryable() || unknown => Next::Again(call, 0, random.between(5, 60) * MS),
            _ => {
                self.calls[call].done = true;
                Next::Nothing
            }
        }
    }

    /// Checks that an answer includes everything acknowledged before its request was sent.
    fn learn(&mut self, call: usize, known: &Known, reply: &OrderReply, setup: &Setup) {
        let Call { key, ask, .. } = self.calls[call];
        if let Ask::Query { .. } = ask {
            let lost = reply.code == Code::OrderNotFound && known.exists;
            assert!(!lost, "6: {key} was acknowledged and is not found");
        }
        if !matches!(reply.code, Code::Ok | Code::OrderPaid) || reply.state == OrderState::None {
            return;
        }
        if let Some(outcome) = known.outcome {
            assert_eq!(reply.state, outcome, "4: {key} shows less than was acknowledged: {ask:?}");
        }
        assert!(reply.refunded >= known.refunded, "4: {key} forgot a refund: {ask:?}");
        let is_captured = setup.authorises && reply.state == OrderState::Paid;
        // That mutation must get as far as a refund.
        let is_sound = setup.rule() != Some(Mutation::UncapturedRestCounts);
        if let (Ask::Pay { minor }, false) | (Ask::Capture { minor }, true) = (ask, is_captured)
            && is_sound
        {
            assert_eq!(reply.amount, minor, "5: {key} answered for another content");
        }
        // Cancelled before its payment came: there is none.
        if reply.transaction_id.is_none() {
            return;
        }
        let now = &mut self.known[key];
        now.exists = true;
        now.refunded = now.refunded.max(reply.refunded);
        if reply.state.is_final() && now.outcome.replace(reply.state).is_none() {
            self.fresh.push(key);
        }
    }

    fn learn_refund(&mut self, call: usize, known: &Known, reply: &RefundReply) {
        let Call { key, ask, .. } = self.calls[call];
        let refund = match ask {
            Ask::Refund { refund } | Ask::QueryRefund { refund } => refund,
            Ask::Share { .. } => return,
            _ => panic!("a refund reply to {ask:?}"),
        };
        let place = usize::from(refund);
        if let Ask::QueryRefund { .. } = ask {
            let lost = reply.code == Code::RefundNotFound && known.refunds[place].is_some()
                || reply.code == Code::OrderNotFound && known.exists;
            assert!(!lost, "6: refund {refund} of {key} was acknowledged and is not found");
        }
        if reply.code != Code::Ok || reply.state == RefundState::None {
            return;
        }
        if let Some(before @ (RefundState::Success | RefundState::Failed)) = known.refunds[place] {
            assert_eq!(reply.state, before, "4: refund {refund} of {key} shows less");
        }
        assert!(reply.refunded >= known.refunded, "4: {key} forgot a refund: {ask:?}");
        let now = &mut self.known[key];
        now.exists = true;
        now.refunded = now.refunded.max(reply.refunded);
        let ended = matches!(now.refunds[place], Some(RefundState::Success | RefundState::Failed));
        if !ended {
            now.refunds[place] = Some(reply.state);
        }
    }
}

pub(super) fn item(key: usize, ask: Ask, correlation: u64, setup: &Setup) -> Item {
    let key = &setup.keys[key];
    let origin = |kind: u8| {
        let waiter = Waiter { connection: CONNECTION, stream: 0, kind, correlation };
        Origin { waiter, mch_id: key.mch_id, gateway: 1, wait_us: 0, term: 0, checkout: None }
    };
    let order = OrderRef::OutTradeNo(key.out_trade_no);
    let about = |kind: u8, refresh: bool| OrderInput {
        origin: origin(kind),
        order,
        digest: key.digest,
        refresh,
        watch: false,
        known_state: None,
        prepaid: false,
        signed_ms: 0,
        blocks_order: false,
    };
    let number = |refund: u8| OutRefundNo::parse(refund_number(refund).as_bytes()).unwrap();
    match ask {
        Ask::Pay { minor } => {
            let mut fingerprint = [0; 16];
            fingerprint[..8].copy_from_slice(&minor.to_le_bytes());
            let pay = PayInput {
                origin: origin(if setup.authorises { kind::AUTHORISE } else { kind::PAY }),
                out_trade_no: key.out_trade_no,
                digest: key.digest,
                fingerprint,
                amount: Amount::new(minor).unwrap(),
                currency: cny(),
                method: Method::Wallet,
                scene: Scene::App,
                time_expire_ms: key.time_expire_ms,
                client_ip: [0; 16],
                payer_hash: 1,
                // Lets the checker trace a BEGIN record to its request.
                device_hash: correlation,
                notify: key.notify,
                flags: if setup.authorises {
                    PayFlags::AUTHORISE
                } else if setup.shares {
                    PayFlags::SHARING
                } else {
                    PayFlags::NONE
                },
                second_signature: false,
                signed_ms: 0,
                forbidden_token: false,
                forbidden_tags: false,
                content: &[],
            };
            Item::Pay(pay, 0..0)
        }
        Ask::Query { refresh } => Item::Input(Input::Query(about(kind::QUERY, refresh))),
        Ask::Capture { minor } => Item::Input(Input::Capture(CaptureInput {
            origin: origin(kind::CAPTURE),
            order,
            digest: key.digest,
            amount: Amount::new(minor).unwrap(),
            currency: cny(),
        })),
        Ask::Close => Item::Input(Input::Close(about(kind::CLOSE, false))),
        Ask::Reverse => Item::Input(Input::Reverse(about(kind::REVERSE, false))),
        Ask::Refund { refund } => Item::Input(Input::Refund(RefundInput {
            origin: origin(kind::REFUND),
            order,
            digest: key.digest,
            out_refund_no: number(refund),
            amount: Amount::new(40 + 11 * i64::from(refund)).unwrap(),
            currency: cny(),
            card_like_reason: false,
            reason: WireReason::new(if refund == 0 { b"" } else { b"%E5%A4%AA%E5%B0%8F" }).unwrap(),
        })),
        Ask::Share { id } => Item::Input(Input::Share(Box::new(ShareInput {
            origin: origin(kind::SHARE),
            order,
            digest: key.digest,
            out_share_no: number(id),
            payout: (id != FINISH)
                .then(|| (Amount::new(40).unwrap(), cny(), format!("MERCHANT_ID:{id}").into())),
            description: WireReason::EMPTY,
        }))),
        Ask::QueryRefund { refund } => Item::Input(Input::QueryRefund(QueryRefundInput {
            origin: origin(kind::QUERY_REFUND),
            order,
            digest: key.digest,
            out_refund_no: number(refund),
            watch: false,
            known_state: None,
            prepaid: false,
        })),
    }
}
