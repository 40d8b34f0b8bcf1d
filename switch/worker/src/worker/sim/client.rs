//! Simulated gateways. They send to any site, follow leader hints, retry elsewhere after a timeout,
//! and remember every acknowledgement. A payment's *key* is its index in `Setup::keys`.

use std::collections::BTreeMap;

use protocol::code::{Code, Method, OrderState, RefundState, Scene};
use protocol::id::OutRefundNo;
use protocol::message::{OrderRef, OrderReply, RefundReply, kind};
use protocol::money::Amount;

use super::check::refund_id;
use super::setup::{MS, Setup, cny};
use super::trace::Random;
use crate::engine::Input;
use crate::engine::input::{
    CaptureInput, OrderInput, Origin, PayInput, QueryRefundInput, RefundInput, ShareInput, Waiter,
};
use crate::engine::mutation::Mutation;
use crate::engine::order::PayFlags;
use crate::engine::output::{Fields, ReplyBody};
use crate::engine::text::WireReason;
use crate::queues::exchange::Item;

/// The connection ID of all requests.
pub(super) const CONNECTION: u64 = 7;
/// A call is abandoned after this many requests, unless it is persistent.
const TRIES_MAX: u32 = 12;
pub(super) const REFUNDS: u8 = 3;
/// The ID of the request that ends profit sharing. The shares' IDs follow those of refunds.
pub(super) const FINISH: u8 = REFUNDS + 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallAction {
    Pay { minor: i64 },
    Capture { minor: i64 },
    Query { refresh: bool },
    Close,
    Reverse,
    Refund { refund: u8 },
    QueryRefund { refund: u8 },
    Share { id: u8 },
}

#[derive(Clone, Copy, Default)]
struct Acknowledged {
    exists: bool,
    outcome: Option<OrderState>,
    refunded: i64,
    refunds: [Option<RefundState>; REFUNDS as usize],
}

/// One merchant operation, which may take several requests.
pub(super) struct Call {
    pub(super) key: usize,
    pub(super) action: CallAction,
    tries: u32,
    /// Whether the call is retried until it gets a response.
    persistent: bool,
    pub(super) done: bool,
}

/// One request of a call to one site.
struct Request {
    call: usize,
    open: bool,
    /// The facts acknowledged before the request was sent.
    known: Acknowledged,
}

pub(super) enum Next {
    Nothing,
    /// Retries a call: its index, the site (or 0 for any), and the delay in microseconds.
    Retry(usize, u8, u64),
}

pub(super) struct Clients {
    pub(super) calls: Vec<Call>,
    requests: BTreeMap<u64, Request>,
    known: Vec<Acknowledged>,
    /// For each shard, the presumed leader's site ID, or 0 if it is unknown.
    hints: Vec<u8>,
    pub(super) responses: u64,
    /// The payments whose outcome a client has just received for the first time.
    pub(super) newly_final: Vec<usize>,
}

impl Clients {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            calls: Vec::new(),
            requests: BTreeMap::new(),
            known: vec![Acknowledged::default(); setup.keys.len()],
            hints: vec![0; usize::from(setup.shards)],
            responses: 0,
            newly_final: Vec::new(),
        }
    }

    /// Starts tracking a key that was appended to the setup.
    pub(super) fn add_key(&mut self) {
        self.known.push(Acknowledged::default());
    }

    /// Starts a random call about a random payment, and returns its index.
    pub(super) fn random_call(&mut self, setup: &Setup, random: &mut Random) -> usize {
        let usual =
            setup.keys.iter().take_while(|key| key.mch_id != setup.limited_merchant().mch_id);
        let usual = usual.count() as u64;
        // The rate-limited merchant pays all the time.
        if setup.mix.happens(random, "limited merchant", 45) {
            let limited = setup.keys.len() as u64 - usual;
            let key = (usual + random.below(limited)) as usize;
            return self.call(key, CallAction::Pay { minor: 100 }, false);
        }
        let key = random.below(usual) as usize;
        let refund = random.below(u64::from(REFUNDS)) as u8;
        let others = [
            ("conflicting pay", CallAction::Pay { minor: 999 }),
            ("close", CallAction::Close),
            ("reverse", CallAction::Reverse),
            ("query", CallAction::Query { refresh: false }),
            ("refresh", CallAction::Query { refresh: true }),
            ("refund", CallAction::Refund { refund }),
            ("query refund", CallAction::QueryRefund { refund }),
        ];
        // No mix disables payments, because all other requests need them.
        let other = setup.mix.pick(random, &others).filter(|_| random.percent(50));
        self.call(key, other.unwrap_or(CallAction::Pay { minor: 100 }), false)
    }

    pub(super) fn call(&mut self, key: usize, action: CallAction, persistent: bool) -> usize {
        self.calls.push(Call { key, action, tries: 0, persistent, done: false });
        self.calls.len() - 1
    }

    pub(super) fn is_paid(&self, key: usize) -> bool {
        self.known[key].outcome == Some(OrderState::Paid)
    }

    /// Returns the refunds that were acknowledged to a client.
    pub(super) fn known_refunds(&self, key: usize) -> impl Iterator<Item = u8> + '_ {
        (0..REFUNDS).filter(move |refund| self.known[key].refunds[usize::from(*refund)].is_some())
    }

    /// Builds a call's next request, and returns its correlation ID, site and input item.
    pub(super) fn request(
        &mut self,
        call: usize,
        site: u8,
        setup: &Setup,
        random: &mut Random,
    ) -> Option<(u64, u8, Item)> {
        let found = &mut self.calls[call];
        if found.tries >= TRIES_MAX && !found.persistent {
            found.done = true;
            return None;
        }
        found.tries += 1;
        let shard = setup.keys[found.key].shard;
        let hint = self.hints[usize::from(shard)];
        let site = match site {
            0 if hint == 0 || random.percent(25) => random.between(1, u64::from(setup.sites)) as u8,
            0 => hint,
            chosen => chosen,
        };
        let correlation = self.requests.len() as u64 + 1;
        let known = self.known[found.key];
        let item = item(found.key, found.action, correlation, setup);
        self.requests.insert(correlation, Request { call, open: true, known });
        Some((correlation, site, item))
    }

    /// Returns the payment's key and the action of a request.
    pub(super) fn call_of(&self, correlation: u64) -> Option<(usize, CallAction)> {
        let call = &self.calls[self.requests.get(&correlation)?.call];
        Some((call.key, call.action))
    }

    pub(super) fn on_timeout(&mut self, correlation: u64, random: &mut Random) -> Next {
        let Some(request) = self.requests.get_mut(&correlation) else { return Next::Nothing };
        if !std::mem::take(&mut request.open) || self.calls[request.call].done {
            return Next::Nothing;
        }
        Next::Retry(request.call, 0, random.below(20 * MS))
    }

    /// Handles a response, which may arrive long after its request timed out.
    pub(super) fn on_response(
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
        self.responses += 1;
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
            Code::NotLeader if hint != 0 => Next::Retry(call, hint, random.below(MS)),
            _ if code.retryable() || unknown => Next::Retry(call, 0, random.between(5, 60) * MS),
            _ => {
                self.calls[call].done = true;
                Next::Nothing
            }
        }
    }

    /// Checks that a response includes everything acknowledged before its request was sent.
    fn learn(&mut self, call: usize, known: &Acknowledged, reply: &OrderReply, setup: &Setup) {
        let Call { key, action, .. } = self.calls[call];
        if let CallAction::Query { .. } = action {
            let lost = reply.code == Code::OrderNotFound && known.exists;
            assert!(!lost, "6: {key} was acknowledged and is not found");
        }
        if !matches!(reply.code, Code::Ok | Code::OrderPaid) || reply.state == OrderState::None {
            return;
        }
        if let Some(outcome) = known.outcome {
            assert_eq!(
                reply.state, outcome,
                "4: {key} shows less than was acknowledged: {action:?}"
            );
        }
        assert!(reply.refunded >= known.refunded, "4: {key} forgot a refund: {action:?}");
        let is_captured = setup.authorises && reply.state == OrderState::Paid;
        // Skip the amount check under this injected bug, so that the refund checks must catch it.
        let is_sound = setup.rule() != Some(Mutation::UncapturedRestCounts);
        if let (CallAction::Pay { minor }, false) | (CallAction::Capture { minor }, true) =
            (action, is_captured)
            && is_sound
        {
            assert_eq!(reply.amount, minor, "5: {key} got a response for other content");
        }
        // The order was closed before its payment arrived, so there is no payment.
        if reply.transaction_id.is_none() {
            return;
        }
        let latest = &mut self.known[key];
        latest.exists = true;
        latest.refunded = latest.refunded.max(reply.refunded);
        if reply.state.is_final() && latest.outcome.replace(reply.state).is_none() {
            self.newly_final.push(key);
        }
    }

    fn learn_refund(&mut self, call: usize, known: &Acknowledged, reply: &RefundReply) {
        let Call { key, action, .. } = self.calls[call];
        let refund = match action {
            CallAction::Refund { refund } | CallAction::QueryRefund { refund } => refund,
            CallAction::Share { .. } => return,
            _ => panic!("a refund reply to {action:?}"),
        };
        let index = usize::from(refund);
        if let CallAction::QueryRefund { .. } = action {
            let lost = reply.code == Code::RefundNotFound && known.refunds[index].is_some()
                || reply.code == Code::OrderNotFound && known.exists;
            assert!(!lost, "6: refund {refund} of {key} was acknowledged and is not found");
        }
        if reply.code != Code::Ok || reply.state == RefundState::None {
            return;
        }
        if let Some(before @ (RefundState::Success | RefundState::Failed)) = known.refunds[index] {
            assert_eq!(reply.state, before, "4: refund {refund} of {key} shows less");
        }
        assert!(reply.refunded >= known.refunded, "4: {key} forgot a refund: {action:?}");
        let latest = &mut self.known[key];
        latest.exists = true;
        latest.refunded = latest.refunded.max(reply.refunded);
        let ended =
            matches!(latest.refunds[index], Some(RefundState::Success | RefundState::Failed));
        if !ended {
            latest.refunds[index] = Some(reply.state);
        }
    }
}

pub(super) fn item(key: usize, action: CallAction, correlation: u64, setup: &Setup) -> Item {
    let key = &setup.keys[key];
    let origin = |kind: u8| {
        let waiter = Waiter { connection: CONNECTION, stream: 0, kind, correlation };
        Origin { waiter, mch_id: key.mch_id, gateway: 1, wait_us: 0, term: 0, checkout: None }
    };
    let order = OrderRef::OutTradeNo(key.out_trade_no);
    let order_input = |kind: u8, refresh: bool| OrderInput {
        origin: origin(kind),
        order,
        digest: key.digest,
        refresh,
        watch: false,
        known_state: None,
        rate_counted: false,
    };
    let refund_no = |refund: u8| OutRefundNo::parse(refund_id(refund).as_bytes()).unwrap();
    match action {
        CallAction::Pay { minor } => {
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
        CallAction::Query { refresh } => {
            Item::Input(Input::Query(order_input(kind::QUERY, refresh)))
        }
        CallAction::Capture { minor } => Item::Input(Input::Capture(CaptureInput {
            origin: origin(kind::CAPTURE),
            order,
            digest: key.digest,
            amount: Amount::new(minor).unwrap(),
            currency: cny(),
        })),
        CallAction::Close => Item::Input(Input::Close(order_input(kind::CLOSE, false))),
        CallAction::Reverse => Item::Input(Input::Reverse(order_input(kind::REVERSE, false))),
        CallAction::Refund { refund } => Item::Input(Input::Refund(RefundInput {
            origin: origin(kind::REFUND),
            order,
            digest: key.digest,
            out_refund_no: refund_no(refund),
            amount: Amount::new(40 + 11 * i64::from(refund)).unwrap(),
            currency: cny(),
            card_like_reason: false,
            reason: WireReason::new(if refund == 0 { b"" } else { b"%E5%A4%AA%E5%B0%8F" }).unwrap(),
        })),
        CallAction::Share { id } => Item::Input(Input::Share(Box::new(ShareInput {
            origin: origin(kind::SHARE),
            order,
            digest: key.digest,
            out_share_no: refund_no(id),
            payout: (id != FINISH)
                .then(|| (Amount::new(40).unwrap(), cny(), format!("MERCHANT_ID:{id}").into())),
            description: WireReason::EMPTY,
        }))),
        CallAction::QueryRefund { refund } => Item::Input(Input::QueryRefund(QueryRefundInput {
            origin: origin(kind::QUERY_REFUND),
            order,
            digest: key.digest,
            out_refund_no: refund_no(refund),
            watch: false,
            known_state: None,
            rate_counted: false,
        })),
    }
}
