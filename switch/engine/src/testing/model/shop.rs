//! The model's merchant, which sends requests at random times and checks every response. A share
//! pays a part of a payment to another receiver, and a finish ends this profit sharing. Messages
//! begin with the number of an invariant or section in docs/internals/state-machine.md.

use super::progress::Clocks;
use super::{Business, Event, HOUR, Model, SALES_US};
use crate::OrderView;
use crate::input::{CaptureInput, Input, PayInput, QueryRefundInput, ShareInput, Waiter};
use crate::order::PayFlags;
use crate::output::{Fields, Reply, Send};
use crate::record::Begin;
use crate::testing::driver::{SECOND, charge_no, cny};
use crate::text::WireReason;
use protocol::code::{Code, Method, OrderState, Reason, RefundState, Scene};
use protocol::id::OutRefundNo;
use protocol::message::{OrderReply, RefundReply, kind};
use protocol::money::Amount;
use std::collections::{BTreeMap, BTreeSet};

/// The possible amounts. Each is also a request's ID, so the ledger shows how often it was paid.
pub(super) const REFUNDS: [i64; 3] = [31, 42, 53];
pub(super) const SHARES: [i64; 3] = [11, 17, 28];

/// A merchant's request, with its amount. A finish has only an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Pay(i64),
    /// A stuck job repeats the pay request of a closed order, with a new expiry.
    Repeat,
    Query,
    Close,
    Reverse,
    Capture(i64),
    Refund(i64),
    QueryRefund(i64),
    Share(i64),
    QueryShare(i64),
    Finish(i64),
}

/// Everything that the model knows about one order ID.
#[derive(Default)]
pub(super) struct Sale {
    pub(super) order_id: String,
    /// The common prefix of the sale's IDs at the providers.
    pub(super) prefix: String,
    pub(super) expires_ms: u64,
    /// The payment in the committed log.
    pub(super) view: Option<OrderView>,
    /// The final state that was reported to the shop.
    pub(super) outcome: Option<OrderState>,
    /// The final states that were reported for its refunds and shares.
    pub(super) follow_ups: BTreeMap<i64, RefundState>,
    /// Whether the order was reported as closed without a payment.
    pub(super) is_closed: bool,
    /// The sequence numbers of the events that the shop has received.
    pub(super) events: BTreeSet<u32>,
    /// The charges whose offers no payer has seen yet.
    pub(super) unseen: Vec<Send>,
    /// The ledgers' IDs of charges that the switch could not prevent, and must refund.
    pub(super) strays: Vec<String>,
    /// Whether the shop has requested a reversal.
    pub(super) reversal_requested: bool,
    /// Whether the payment was PAID in the part of the log that a restore has lost.
    pub(super) was_paid_in_lost_log: bool,
    /// Whether the providers have refunds or shares that the log may lack.
    pub(super) has_lost_follow_ups: bool,
    /// The ordinals of the refunds that the provider declined, and then made for operators.
    pub(super) overturned_refunds: Vec<u8>,
    /// Whether money checks are skipped, because the documentation leaves the sale to operators.
    pub(super) is_exempt: bool,
    pub(super) last_query: super::reversals::LastQuery,
    pub(super) clocks: Clocks,
}

impl Model {
    pub(super) fn subscribe(&mut self) {
        let waiter = Waiter { connection: 1, stream: 9, kind: kind::SUBSCRIBE, correlation: 0 };
        self.world.feed(Input::Subscribe { waiter, gateway: 1 });
    }

    pub(super) fn add_sale(&mut self) {
        let (sale, start_us) = (self.sales.len(), self.random.below(SALES_US));
        let order_id = format!("order-{sale}");
        let life_us = *self.random.pick(&[20, 120, 450]) * SECOND;
        self.sales.push(Sale {
            prefix: charge_no(&order_id, 1).as_str()[..26].to_owned(),
            order_id,
            expires_ms: (self.world.now.wall_us + start_us + life_us) / 1000,
            ..Sale::default()
        });
        let delay_us = if self.happens("late payment", 10) { self.any_delay(SALES_US) } else { 0 };
        self.plan(start_us + delay_us, Event::Request(sale, Call::Pay(100)));
        self.plan_requests(sale, start_us);
    }

    pub(super) fn plan_requests(&mut self, sale: usize, from_us: u64) {
        for _ in 0..self.random.between(1, 7) {
            let (call, after_us) = (self.draw_request(), self.any_delay(SALES_US));
            self.plan(from_us + after_us, Event::Request(sale, call));
        }
    }

    fn draw_request(&mut self) -> Call {
        let (refund, share) = (*self.random.pick(&REFUNDS), *self.random.pick(&SHARES));
        // A restore loses the fingerprint that tells two requests with one order ID apart.
        let conflicts = !self.shape.failure.restores() && self.random.percent(10);
        let choices: &[_] = match self.shape.business {
            Business::Sharing if self.random.percent(70) => &[
                ("share", Call::Share(share)),
                ("small share", Call::Share(SHARES[0])),
                ("query share", Call::QueryShare(share)),
                ("finish", Call::Finish(share)),
            ],
            Business::Authorisations if self.random.percent(50) => {
                &[("capture", Call::Capture(100)), ("partial capture", Call::Capture(60))]
            }
            _ => &[
                ("retry", Call::Pay(if conflicts { 999 } else { 100 })),
                ("query", Call::Query),
                ("close", Call::Close),
                ("reverse", Call::Reverse),
                ("refund", Call::Refund(refund)),
                ("small refund", Call::Refund(REFUNDS[0])),
                ("query refund", Call::QueryRefund(refund)),
            ],
        };
        self.mix.pick(&mut self.random, choices).unwrap_or(Call::Query)
    }

    pub(super) fn request(&mut self, sale: usize, call: Call) {
        self.trace(format_args!("#{sale} requests {call:?}"));
        let signs = self.mix.weight("signatures") > 0;
        self.world.signed_ms = if signs { self.world.now.wall_us / 1000 } else { 0 };
        self.sales[sale].reversal_requested |= call == Call::Reverse;
        let id = &self.sales[sale].order_id.clone();
        let closes_for_ever = matches!(call, Call::Close | Call::Reverse);
        let correlation = match call {
            Call::Pay(minor) => self.pay(sale, minor, self.sales[sale].expires_ms),
            Call::Repeat => self.pay(sale, 100, (self.world.now.wall_us + SALES_US) / 1000),
            Call::Close => self.world.close(id),
            Call::Reverse => self.world.reverse(id),
            Call::Refund(minor) => self.world.refund(id, &minor.to_string(), minor),
            Call::QueryRefund(minor) => self.world.send_refund_query(id, &minor.to_string()),
            _ => {
                let input = self.input(id, call);
                let correlation = input.origin().expect("a request").waiter.correlation;
                self.world.feed(input);
                correlation
            }
        };
        // The restored log may lack a share's failure, so the retry of that share may succeed.
        if let Call::Share(minor) = call
            && self.is_restored()
        {
            self.sales[sale].follow_ups.retain(|id, it| (*id, *it) != (minor, RefundState::Failed));
        }
        self.requests.insert(correlation, (sale, call, closes_for_ever));
    }

    /// Repeats a closed order's pay request within moments, minutes and hours.
    pub(super) fn plan_repeats(&mut self, sale: usize) {
        for bound_us in [SALES_US, HOUR / 2, 6 * HOUR] {
            if self.happens("late repeat", 50) {
                self.plan_within(bound_us, Event::Request(sale, Call::Repeat));
            }
        }
    }

    fn input(&mut self, id: &str, call: Call) -> Input<'static> {
        let mut query = self.world.order_input(id, kind::QUERY);
        let (mut origin, order, digest) = (query.origin, query.order, query.digest);
        let amount = |minor| Amount::new(minor).expect("positive");
        let name = |id: i64| OutRefundNo::parse(id.to_string().as_bytes()).expect("valid");
        let mut share = |id, payout| {
            origin.waiter.kind = kind::SHARE;
            let (out_share_no, description) = (name(id), WireReason::EMPTY);
            Input::Share(Box::new(ShareInput {
                origin,
                order,
                digest,
                out_share_no,
                payout,
                description,
            }))
        };
        match call {
            Call::Share(minor) => {
                let is_alipay = self.channel(1).rules.may_miss_shares;
                let receiver = if is_alipay {
                    "ALIPAY_USER_ID:20880000000001"
                } else {
                    "MERCHANT_ID:19000001"
                };
                share(minor, Some((amount(minor), cny(), format!("{receiver}{minor}").into())))
            }
            Call::Finish(id) => share(1_000 + id, None),
            Call::QueryShare(id) => {
                origin.waiter.kind = kind::QUERY_SHARE;
                let (out_refund_no, prepaid, watch, known_state) = (name(id), false, false, None);
                Input::QueryRefund(QueryRefundInput {
                    origin,
                    order,
                    digest,
                    out_refund_no,
                    rate_counted: prepaid,
                    watch,
                    known_state,
                })
            }
            Call::Capture(minor) => {
                origin.waiter.kind = kind::CAPTURE;
                let (amount, currency) = (amount(minor), cny());
                Input::Capture(CaptureInput { origin, order, digest, amount, currency })
            }
            _ => {
                query.refresh = self.random.percent(50);
                Input::Query(query)
            }
        }
    }

    fn pay(&mut self, sale: usize, minor: i64, time_expire_ms: u64) -> u64 {
        let pay = self.world.pay_input(&self.sales[sale].order_id, minor);
        // Only recurring payments are routed to a channel that delays its charges.
        let is_recurring = (1..=2).any(|it| self.channel(it).rules.executes_within_us > 0);
        self.world.feed(Input::Pay(PayInput {
            scene: if is_recurring { Scene::Recurring } else { pay.scene },
            method: if sale.is_multiple_of(2) { Method::Wallet } else { Method::QrCode },
            time_expire_ms,
            flags: self.shape.flags(),
            content: &switch_contract::testing::content("token", "", &[]),
            ..pay
        }));
        pay.origin.waiter.correlation
    }

    /// Once an order was reported as closed, no payment may begin under its ID.
    pub(super) fn check_begin(&self, sale: usize, begin: &Begin<'_>) {
        let is_adopted = self.follower.is_adopted(begin.sequence);
        assert!(
            !self.sales[sale].is_closed || is_adopted,
            "3: #{sale} begins behind its cancellation"
        );
    }

    pub(super) fn acknowledge_events(&mut self) {
        for (waiter, event, _) in std::mem::take(&mut self.world.out.events) {
            let sale = self.sales.iter_mut().find(|it| it.order_id == event.out_trade_no.as_str());
            sale.expect("a known order").events.insert(event.sequence);
            if !self.happens("lost event", 20) {
                self.world.feed(Input::EventAck { event_id: event.event_id, waiter });
            }
        }
    }

    pub(super) fn check_response(&mut self, reply: &Reply) {
        let request = self.requests.remove(&reply.waiter.correlation);
        let (sale, call, closes_for_ever) = request.expect("C4: a request gets one response");
        if let Some(offer) = &reply.body.offer {
            self.show_offer(sale, &offer.text);
        }
        if self.sales[sale].is_exempt {
            return;
        }
        match &reply.body.fields {
            Fields::Order(body) => {
                self.trace(format_args!("#{sale} {call:?} gets {:?} {:?}", body.code, body.state));
                let waits = body.state == OrderState::WaitPayer && body.reason != Reason::Expired;
                let needs_offer = waits && self.channel(body.channel).rules.offers;
                let fits = needs_offer == reply.body.offer.is_some() || self.is_restored();
                assert!(
                    fits,
                    "C16: #{sale} must have an offer exactly while it waits for its payer"
                );
                self.note_outcome(sale, body);
                let is_unused = body.state == OrderState::Closed && body.transaction_id.is_none();
                if closes_for_ever && is_unused {
                    self.plan_repeats(sale);
                }
            }
            Fields::Refund(body) => {
                self.trace(format_args!("#{sale} {call:?} gets {:?} {:?}", body.code, body.state));
                self.note_follow_up(sale, call, body);
            }
        }
        if matches!(reply.code(), Code::OrderNotFound | Code::Expired | Code::NotPaid) {
            assert_eq!(self.effective_charges(sale), 0, "27: #{sale} is denied but charged");
            assert!(!self.may_execute(sale), "27: #{sale} is denied while its charge waits");
        }
        // A retry gets its original's result. Only a restore can hide that original.
        let is_rejected =
            !reply.code().may_have_acted() && reply.code() != Code::IdempotencyConflict;
        if is_rejected && !self.is_restored() {
            let has_moved = match call {
                Call::Pay(_) | Call::Repeat => self.effective_charges(sale) > 0,
                Call::Refund(id) | Call::Share(id) => self.payouts(sale, id) > 0,
                _ => false,
            };
            assert!(!has_moved, "27: {call:?} of #{sale} gets {:?} but is paid", reply.code());
        }
        self.check_money(sale);
    }

    /// Invariants 4 and 6.
    fn note_outcome(&mut self, sale: usize, body: &OrderReply) {
        let it = &mut self.sales[sale];
        let (durable, has_id) =
            (it.view.as_ref().map(|it| it.state), body.transaction_id.is_some());
        assert!(!has_id || durable.is_some(), "6: #{sale} is reported before it is durable");
        if !matches!(body.code, Code::Ok | Code::OrderPaid) || !body.state.is_final() {
            return;
        }
        if !has_id {
            // While the cancellation commits, a retry can adopt the closed charge of a lost log.
            let is_adopting = it.view.as_ref().is_some_and(|it| {
                it.flags.has(PayFlags::ADOPTED) && it.state == OrderState::Processing
            });
            assert_eq!(
                (durable.filter(|_| !is_adopting), body.state),
                (None, OrderState::Closed),
                "6: #{sale} is no payment"
            );
            it.is_closed = true;
            if is_adopting {
                it.outcome = Some(OrderState::Closed);
            }
            return assert_eq!(
                self.effective_charges(sale),
                0,
                "27: #{sale} is closed but charged"
            );
        }
        assert_eq!(durable, Some(body.state), "6: the outcome of #{sale} is not durable");
        assert_eq!(
            *it.outcome.get_or_insert(body.state),
            body.state,
            "4: #{sale} has two outcomes"
        );
    }

    fn note_follow_up(&mut self, sale: usize, call: Call, body: &RefundReply) {
        let (Call::Refund(id) | Call::QueryRefund(id) | Call::Share(id) | Call::QueryShare(id)) =
            call
        else {
            return;
        };
        if body.code == Code::RefundNotFound {
            assert_eq!(self.payouts(sale, id), 0, "27: {call:?} of #{sale} is denied but paid");
        } else if matches!(body.state, RefundState::Success | RefundState::Failed) {
            let first = *self.sales[sale].follow_ups.entry(id).or_insert(body.state);
            assert_eq!(first, body.state, "4: {call:?} of #{sale} has two outcomes");
        }
    }
}
