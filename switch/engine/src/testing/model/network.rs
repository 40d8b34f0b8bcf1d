//! Models outages, payers, and a network that loses, delays, duplicates and reorders messages. A
//! `sale` indexes the model's order IDs, and `disturb` excuses that sale's delays after a fault.

use super::reversals::LastQuery;
use super::{Business, Event, FailureMode, HOUR, Model};
use crate::input::{AdminCommand, Discount, Evidence, Input, Obstacle, Operation, OperationId};
use crate::output::{Priority, Send};
use crate::testing::driver::{SECOND, short, success};
use crate::testing::providers::{Handled, Later, ProviderSetup, SimReply};
use protocol::channel::ChannelStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The site knows that it has no connection.
    LinkDown,
    /// Requests vanish.
    Silence,
    /// Scheduled maintenance, in which the provider responds with an error (ISO 8583 code 91).
    Maintenance,
}

impl Model {
    pub(super) fn outage(&self, channel: u16) -> Option<Outage> {
        self.outages[usize::from(channel) - 1]
    }

    pub(super) fn begin_outage(&mut self, channel: u16, outage: Outage) {
        if self.outage(channel).is_some() {
            return;
        }
        // Long outages are rare where they cause hours of queries, which are slow to simulate. An
        // acquirer and a disconnected channel get none.
        let is_cheap = outage == Outage::LinkDown || self.channel(channel).cards().is_some();
        let is_long = self.random.percent(if is_cheap { 25 } else { 1 });
        let length_us = SECOND + self.random.below(if is_long { 6 * HOUR } else { 150 * SECOND });
        self.trace(format_args!("channel {channel}: {outage:?} for {} s", length_us / SECOND));
        self.outages[usize::from(channel) - 1] = Some(outage);
        self.plan(length_us, Event::Recovery(channel));
        (0..self.sales.len()).for_each(|sale| self.disturb(sale, length_us));
        let now_ms = self.world.now.wall_us / 1000;
        match outage {
            Outage::LinkDown => self.world.feed(Input::ChannelUp { channel, up: false }),
            Outage::Silence => {}
            Outage::Maintenance => {
                let periods = vec![(now_ms, now_ms + length_us / 1000)];
                self.submit(AdminCommand::PlanMaintenance { channel, scheduled: true, periods });
            }
        }
    }

    pub(super) fn end_outage(&mut self, channel: u16) {
        if self.outages[usize::from(channel) - 1].take() == Some(Outage::LinkDown) {
            self.world.feed(Input::ChannelUp { channel, up: true });
        }
    }

    /// Draws whether a fault hits one of a sale's messages.
    fn draw_fault(&mut self, sale: usize, fault: &str, usual_percent: u64) -> bool {
        let hits = self.now() < self.faults_until_us && self.happens(fault, usual_percent);
        if hits {
            self.trace(format_args!("#{sale} fault: {fault}"));
            self.disturb(sale, 0);
        }
        hits
    }

    /// Draws a message's transit time, which stays below `bound_us` if the fault delays it.
    fn transit_us(&mut self, sale: usize, fault: &str, bound_us: u64) -> u64 {
        if !self.draw_fault(sale, fault, 20) {
            return self.random.between(1_000, 50_000);
        }
        let delay_us = self.random.below(bound_us);
        self.disturb(sale, delay_us);
        delay_us
    }

    pub(super) fn transmit(&mut self, send: Send) {
        let id = send.request.charge_no;
        // After a restore, the engine also queries whether an order ID was a payment link's.
        let Some(sale) = self.sales.iter().position(|it| id.as_str().starts_with(&it.prefix))
        else {
            let absent = SimReply::Status(ChannelStatus::NotFound).evidence(&send.request, 0);
            return self.plan(1_000, Event::Response(send.term, send.operation, absent));
        };
        self.trace(format_args!("#{sale} sends {}", describe(&send)));
        self.sales[sale].clocks.active_at_us = self.now();
        self.check_logged(sale, &send);
        if self.queries_newest(send.operation) {
            self.sales[sale].last_query = LastQuery::Failed;
        }
        let (channel, is_charge) =
            (self.channel(send.channel), send.operation.operation == Operation::Charge);
        // Only channels without an adapter (native ones) get duplicates, and of charges only if
        // they are idempotent. A provider could otherwise execute both copies, or reject just one.
        let may_repeat = channel.provider.is_none() && (!is_charge || channel.idempotent_pay);
        let is_overdue = is_charge && self.shape.failure.breaks_contract();
        let life_us = if is_overdue { 400 * SECOND } else { channel.max_msg_life_us - SECOND };
        if let Some(evidence) = self.obstacle(sale, &send) {
            let after_us =
                if is_charge { self.transit_us(sale, "slow link", 30 * SECOND) } else { 1_000 };
            return self.plan(after_us, Event::Response(send.term, send.operation, evidence));
        }
        if self.draw_fault(sale, "broken connection", 4) {
            self.plan(1_000, Event::Response(send.term, send.operation, Evidence::Lost));
        }
        let copies = 1 + u8::from(may_repeat && self.draw_fault(sale, "duplicate request", 5));
        for _ in u8::from(self.draw_fault(sale, "lost request", 10))..copies {
            let after_us = self.transit_us(sale, "late request", life_us);
            self.plan(after_us, Event::Arrival(sale, send.clone()));
        }
        if self.draw_fault(sale, "crash after a request", 1)
            && !self.shape.failure.breaks_contract()
        {
            self.plan_within(100_000, Event::LeaderChange);
        }
    }

    /// The proof that a request was not executed, if it meets an obstacle.
    fn obstacle(&mut self, sale: usize, send: &Send) -> Option<Evidence> {
        if self.outage(send.channel) == Some(Outage::LinkDown)
            || self.draw_fault(sale, "not sent", 4)
        {
            Some(Evidence::NotSent)
        } else if self.draw_fault(sale, "not sent yet", 10) {
            let obstacle =
                self.random.pick(&[Obstacle::Busy, Obstacle::Connection, Obstacle::Lease]);
            Some(obstacle.evidence(send.operation))
        } else if send.priority == Priority::Bulk && self.draw_fault(sale, "throttled", 15) {
            let is_wallet = send.provider.as_ref().is_some_and(|it| it.card.is_none());
            Some(Evidence::Throttled { by_provider: is_wallet && self.random.percent(50) })
        } else {
            None
        }
    }

    pub(super) fn arrive(&mut self, sale: usize, send: Send) {
        let is_card = self.channel(send.channel).cards().is_some();
        let evidence = match self.outage(send.channel) {
            Some(Outage::Silence) => return,
            Some(Outage::Maintenance) if is_card => Evidence::Inconclusive { code: short("91") },
            Some(Outage::Maintenance) => {
                SimReply::Status(ChannelStatus::Unavailable).evidence(&send.request, 0)
            }
            _ => self.execute(sale, &send),
        };
        self.trace(format_args!("#{sale} provider {}: {evidence:?}", describe(&send)));
        self.check_money(sale);
        // Only its response reveals a charge that arrives after `max_msg_life_us`, so runs with
        // such charges lose no responses.
        let may_be_lost = !self.shape.failure.breaks_contract();
        let copies = 1 + u8::from(self.draw_fault(sale, "duplicate response", 5));
        for _ in u8::from(may_be_lost && self.draw_fault(sale, "lost response", 12))..copies {
            let after_us = self.transit_us(sale, "late response", 55 * SECOND);
            self.plan(after_us, Event::Response(send.term, send.operation, evidence.clone()));
        }
    }

    fn execute(&mut self, sale: usize, send: &Send) -> Evidence {
        if send.operation.operation == Operation::Reverse
            && let Some(status) = self.ignore_reversal(send)
        {
            return SimReply::Status(status).evidence(&send.request, 0);
        }
        let at = usize::from(send.channel) - 1;
        let setup = ProviderSetup {
            clock_lag_ms: 0,
            channel: &self.world.config.channels[at],
            defers_outcomes: self.shape.products[at].is_some_and(|it| it.contract.defers_outcomes),
            authorises: self.shape.business == Business::Authorisations,
            shares: self.shape.business == Business::Sharing,
            approves_parts: true,
        };
        let faults = self.now() < self.faults_until_us && !self.shape.failure.breaks_contract();
        let Handled { mut evidence, later, has_failed, has_offered } = self.providers.handle(
            send,
            self.world.now.wall_us / 1000,
            setup,
            faults,
            &mut self.random,
        );
        if has_failed {
            self.disturb(sale, 0);
        }
        if let Some((_, later)) = later {
            let after_us = match later {
                Later::Execution => self.execution_delay_us(send),
                _ => self.any_delay(200 * SECOND),
            };
            self.plan(after_us, Event::AtProvider(sale, send.clone(), later));
        }
        if has_offered {
            self.note_offer(sale, send);
        }
        match &mut evidence {
            Evidence::Authorised { channel_ref, .. } => *channel_ref = short("ref"),
            Evidence::Response {
                status: ChannelStatus::Success,
                amount,
                channel_ref,
                discount,
                ..
            } => {
                *channel_ref = short("ref");
                *discount = Discount::between(*amount, *amount + 1 - sale as i64 % 3);
            }
            _ => {}
        }
        evidence
    }

    /// Draws when a delayed charge executes: at once, at the last moment, or in between.
    fn execution_delay_us(&mut self, send: &Send) -> u64 {
        let began_ms = send.provider.as_ref().expect("it has an adapter").charge_begun_ms;
        let until_us = began_ms * 1000 + self.channel(send.channel).rules.executes_within_us;
        let left_us = until_us - self.world.now.wall_us - 1;
        if self.random.percent(20) { left_us } else { self.any_delay(left_us) }
    }

    /// The response to a reversal that leaves a paid charge as it is.
    fn ignore_reversal(&mut self, send: &Send) -> Option<ChannelStatus> {
        let id = self.providers.charge_id(self.channel(send.channel), send);
        let has_queries = self.channel(send.channel).queryable;
        let charge = self.providers.charge_mut(send.channel, &id);
        // Without queries, reversals continue during a decision, so operators have them blocked.
        if charge.confirmed && !has_queries {
            return Some(ChannelStatus::Unavailable);
        }
        let lies = self.shape.failure == FailureMode::FalseReversals && self.random.percent(60);
        (lies && charge.net_amount() > 0).then(|| {
            let operation = OperationId { operation: Operation::Charge, ..send.operation };
            let callback = success(send, send.request.amount.minor());
            let after_us = self.random.between(200 * SECOND, 400 * SECOND);
            self.plan(after_us, Event::Response(send.term, operation, callback));
            ChannelStatus::Reversed
        })
    }

    /// Delivers a response if its request's sender leads now. Two sites lead in alternate terms.
    pub(super) fn respond(&mut self, term: u64, operation: OperationId, evidence: Evidence) {
        let is_same_site = term % 2 == self.world.term % 2 || self.shape.failure.breaks_contract();
        if is_same_site && !self.is_lost_term(term) {
            if self.is_traced && self.follower.order_key(operation.sequence).is_some() {
                let sale = self.sale_of(operation.sequence);
                self.trace(format_args!("#{sale} receives {:?} {evidence:?}", operation.operation));
            }
            self.note_query_result(operation, &evidence);
            self.world.feed(Input::Evidence { operation, evidence });
        }
    }

    /// How much longer a payer can pay. An offer that cannot be withdrawn outlasts its expiry.
    fn payable_us(&self, send: &Send) -> u64 {
        let channel = self.channel(send.channel);
        let is_irrevocable = channel.rules.offers && !channel.reversible;
        let margin_us = if is_irrevocable { 2 * channel.max_msg_life_us - 1_000 } else { 0 };
        (send.request.time_expire_ms * 1000 + margin_us).saturating_sub(self.world.now.wall_us)
    }

    fn note_offer(&mut self, sale: usize, send: &Send) {
        self.sales[sale].unseen.push(send.clone());
        if self.channel(send.channel).reversible {
            return;
        }
        self.plan(self.payable_us(send), Event::AtProvider(sale, send.clone(), Later::OfferEnds));
        let id = self.providers.charge_id(self.channel(send.channel), send);
        let is_in_bills = self.providers.charge_mut(send.channel, &id).state.is_some();
        if is_in_bills && self.happens("pay from the wallet's bills", 40) {
            let after_us = self.any_delay(self.payable_us(send));
            self.plan(after_us, Event::AtProvider(sale, send.clone(), Later::Payer));
        }
    }

    /// The shop shows an offer to its payer, who may open it, pay it or leave.
    pub(super) fn show_offer(&mut self, sale: usize, offer: &str) {
        let unseen = &mut self.sales[sale].unseen;
        let Some(at) = unseen.iter().rposition(|it| it.request.charge_no.as_str() == offer) else {
            return;
        };
        let send = unseen.remove(at);
        let id = self.providers.charge_id(self.channel(send.channel), &send);
        self.providers.show_offer(send.channel, &id);
        for (later, omission) in [(Later::PayerOpens, "never open"), (Later::Payer, "never pay")] {
            if !self.happens(omission, 40) {
                let after_us = self.any_delay(self.payable_us(&send));
                self.plan(after_us, Event::AtProvider(sale, send.clone(), later));
            }
        }
    }

    pub(super) fn continue_at_provider(&mut self, sale: usize, send: &Send, later: Later) {
        let (channel, has_offer) = (send.channel, self.channel(send.channel).rules.offers);
        let id = self.providers.charge_id(self.channel(channel), send);
        self.trace(format_args!("#{sale} at the provider: {later:?} {id}"));
        match later {
            Later::Payer => {
                let pays = self.payable_us(send) > 0 && (has_offer || self.random.percent(60));
                // A barcode that is not confirmed is declined, but an unpaid offer stays open.
                let acts = pays || !has_offer;
                if acts && self.providers.payer_acts(channel, &id, pays) && has_offer {
                    self.note_paid_offer(sale, send, id);
                }
            }
            Later::Execution => {
                if self.providers.execute_delayed(channel, &id, &mut self.random) {
                    self.send_callback(sale, send);
                }
            }
            Later::Callback => self.send_callback(sale, send),
            Later::PayerOpens => {
                // No callback reports this, so only the engine's next slow poll may find it.
                self.sales[sale].clocks.opened_us = self.now() + self.channel(channel).slow_poll_us;
                self.providers.payer_opens(channel, &id);
            }
            Later::OfferEnds => self.providers.end_offer(channel, &id, self.random.percent(50)),
            Later::Refund(refund) => {
                self.providers.end_refund(channel, &id, &refund, self.random.percent(90));
            }
        }
        self.check_money(sale);
    }

    fn note_paid_offer(&mut self, sale: usize, send: &Send, id: String) {
        // If a restore has lost an offer that cannot be withdrawn, only a callback or an imported
        // bill reveals its payment (docs/operate/backup.md).
        let is_lost = self.is_lost_term(send.term) && !self.channel(send.channel).reversible;
        self.sales[sale].is_exempt |= is_lost && !self.has_attempt(sale, send);
        if !self.providers.charge_mut(send.channel, &id).shown {
            self.sales[sale].strays.push(id);
        }
        self.send_callback(sale, send);
    }

    /// A callback goes to the current leader. No contract promises one.
    fn send_callback(&mut self, sale: usize, send: &Send) {
        let id = self.providers.charge_id(self.channel(send.channel), send);
        let is_paid = self.providers.charge_mut(send.channel, &id).charged > 0;
        if is_paid && !self.is_lost_term(send.term) && !self.happens("no callback", 50) {
            let paid = success(send, send.request.amount.minor());
            let after_us = self.transit_us(sale, "late callback", 100 * SECOND);
            self.plan(after_us, Event::Response(self.world.term, send.operation, paid));
        }
    }
}

/// Formats a request only if the trace is printed.
fn describe(send: &Send) -> impl std::fmt::Display {
    std::fmt::from_fn(|f| {
        let OperationId { operation, ordinal, phase, .. } = send.operation;
        let id = send.request.refund_no.unwrap_or(send.request.charge_no);
        write!(f, "{operation:?} {ordinal} {phase:?} {id} to channel {}", send.channel)
    })
}
