//! Simulates everything outside the sites: clients, operators and providers.

use protocol::code::{Code, RefundState};
use protocol::id::{OutRefundNo, ShortText};

use super::super::client::{CONNECTION, CallAction, FINISH, Next, REFUNDS};
use super::super::setup::{LATE_US, MS, MSG_LIFE_US, SECOND, START_WALL};
use super::{Cluster, Event};
use crate::engine::IfExists;
use crate::engine::Input;
use crate::engine::input::Obstacle;
use crate::engine::input::{AdminCommand, AdminInput, Evidence, Operation, Ruling};
use crate::engine::order::{AttemptState, FollowUpKind};
use crate::engine::output::{Fields, Priority, ReplyBody, Send};
use crate::engine::text::Note;
use crate::queues::exchange::{Item, OutBatch};
use crate::queues::lease_gate::GateDecision;

impl Cluster {
    pub(super) fn bootstrap(&mut self) {
        let known = &self.checker.merchants;
        let merchants = self.setup.merchants.iter();
        let unknown: Vec<_> = merchants.filter(|m| !known.contains(&m.mch_id)).cloned().collect();
        for merchant in &unknown {
            let shard = merchant.mch_id.shard(self.setup.shards);
            let command =
                AdminCommand::PutMerchant { merchant: merchant.clone(), existing: IfExists::Kept };
            for site in 1..=self.setup.sites {
                self.command(site, shard, command.clone());
            }
        }
        if self.open_accounts() || !unknown.is_empty() {
            self.schedule(100 * MS, Event::Bootstrap);
        }
    }

    /// Adds a harmless record to a shard's log.
    pub(super) fn add_record(&mut self, shard: u16) {
        let merchant = self.setup.merchants[usize::from(shard)].clone();
        let command = AdminCommand::PutMerchant { merchant, existing: IfExists::Replaced };
        for site in 1..=self.setup.sites {
            self.command(site, shard, command.clone());
        }
    }

    pub(super) fn command(&mut self, site: u8, shard: u16, command: AdminCommand) {
        let operator = ShortText::new(b"ops").unwrap();
        let input = AdminInput { ticket: 1, operator, command };
        self.deliver(site, [(shard, Item::Input(Input::Admin(input)))]);
    }

    pub(super) fn send_call(&mut self, call: usize, site: u8) {
        let request = self.clients.request(call, site, &self.setup, &mut self.random);
        let Some((correlation, site, item)) = request else { return };
        self.schedule(self.setup.client_timeout_us, Event::Timeout(correlation));
        if self.is_lost() {
            return;
        }
        let after = self.random.between(100, MS);
        let item = Box::new(item);
        self.schedule(after, Event::Request { site, correlation, item });
    }

    pub(super) fn is_lost(&mut self) -> bool {
        self.happens("lost message", 4)
    }

    pub(super) fn retry(&mut self, next: Next) {
        match next {
            Next::Nothing => {}
            Next::Retry(call, site, after) => self.schedule(after, Event::Call(call, site)),
        }
    }

    pub(super) fn on_response(&mut self, site: u8, correlation: u64, body: &ReplyBody) {
        self.trace.add(correlation ^ 0xa);
        let Some((key, action)) = self.clients.call_of(correlation) else { return };
        self.unavailable += usize::from(body.code() == Code::ChannelUnavailable);
        if !body.code().may_have_acted() {
            self.checker.on_rejection(correlation);
        }
        match (&body.fields, action) {
            (Fields::Order(body), _) => {
                if self.checker.on_response(key, body) {
                    self.repeat_closed(key);
                }
            }
            (
                Fields::Refund(body),
                CallAction::Refund { refund } | CallAction::QueryRefund { refund },
            ) => {
                self.checker.on_refund_response(key, refund, body);
            }
            (Fields::Refund(body), CallAction::Share { id }) => {
                self.checker.on_refund_response(key, id, body)
            }
            _ => panic!("a refund reply to {action:?}"),
        }
        if body.authorised.is_some()
            && matches!(action, CallAction::Pay { .. } | CallAction::Query { .. })
        {
            self.race_capture(key, site);
        }
        if let Some(offer) = &body.offer {
            self.show_offer(offer);
        }
        let next = self.clients.on_response(correlation, site, body, &self.setup, &mut self.random);
        self.checker.check_ledgers(key, &self.channels, &self.setup);
        self.retry(next);
        for key in std::mem::take(&mut self.clients.newly_final) {
            self.follow_up(key);
        }
    }

    /// Makes a stuck job repeat the pay request of a closed order, soon and when the order's record
    /// may have left memory.
    fn repeat_closed(&mut self, key: usize) {
        for bound_us in [100 * MS, 3 * SECOND] {
            if self.happens("late repeat", 60) {
                let call = self.clients.call(key, CallAction::Pay { minor: 100 }, false);
                let after = self.random.below(bound_us);
                self.schedule(after, Event::Call(call, 0));
            }
        }
    }

    /// Makes clients query a final payment at every site, and request refunds and profit shares.
    pub(super) fn follow_up(&mut self, key: usize) {
        if !self.faults_enabled {
            return;
        }
        for site in 1..=self.setup.sites {
            let call = self.clients.call(key, CallAction::Query { refresh: false }, false);
            let after = self.random.below(5 * MS);
            self.schedule(after, Event::Call(call, site));
        }
        for refund in 0..REFUNDS {
            if self.clients.is_paid(key) && self.happens("prompt refund", 45) {
                let call = self.clients.call(key, CallAction::Refund { refund }, false);
                let after = self.random.below(400 * MS);
                self.schedule(after, Event::Call(call, 0));
            }
        }
        if self.setup.shares && self.clients.is_paid(key) {
            self.race_shares(key);
        }
    }

    /// Requests shares that together exceed the amount, most of them twice. They race against the
    /// request that finishes sharing, and sometimes against a reversal.
    fn race_shares(&mut self, key: usize) {
        let shares =
            (REFUNDS..=FINISH).chain(REFUNDS..FINISH).map(|id| (CallAction::Share { id }, 80));
        let window_us = *self.random.pick(&[MS, 100 * MS, 3 * SECOND]);
        for (action, percent) in shares.chain([(CallAction::Reverse, 20)]) {
            if self.random.percent(percent) {
                let (call, after) =
                    (self.clients.call(key, action, false), self.random.below(window_us));
                self.schedule(after, Event::Call(call, 0));
            }
        }
    }

    pub(super) fn take_outputs(&mut self, site: u8, out: &mut OutBatch) {
        let boot_id = self.sites[usize::from(site) - 1].boot_id;
        for reply in out.replies.drain(..) {
            let correlation = reply.waiter.correlation;
            if reply.waiter.connection != CONNECTION {
                continue;
            }
            if let (Fields::Order(body), Some((key, _))) =
                (&reply.body.fields, self.clients.call_of(correlation))
            {
                self.checker.check_response(key, body, &self.setup);
            }
            if let Some(offer) = &reply.body.offer {
                self.checker.check_offer(offer);
            }
            if self.verbose {
                println!("{:>10} site {site} tells {:?}", self.now(), reply.body);
            }
            if reply.waiter.stream != 0 {
                self.respond_to_copy(reply);
            } else if !self.is_lost() {
                let late = self.happens("late reply", 3);
                let after = self.random.between(100, if late { 2 * SECOND } else { MS });
                let body = Box::new(reply.body);
                self.schedule(after, Event::Response { site, correlation, body });
            }
        }
        self.release_sends(site, &out.sends);
        out.sends.clear();
        for (waiter, event, _) in out.events.drain(..) {
            let key = self.setup.keys.iter().position(|key| {
                (key.mch_id, key.out_trade_no) == (event.mch_id, event.out_trade_no)
            });
            self.checker.on_event(key.expect("a known payment"), event.sequence);
            if !self.happens("lost event", 30) {
                let after = self.random.between(200, 5 * MS);
                let event_id = event.event_id;
                self.schedule(after, Event::Acked { site, boot_id, event_id, waiter });
            }
        }
        out.merchants.clear();
        out.admin.clear();
    }

    /// Sends channel requests only under the lease, as the network thread does.
    pub(super) fn release_sends(&mut self, site: u8, sends: &[Send]) {
        let now_us = self.now();
        let sender = &mut self.sites[usize::from(site) - 1];
        let (boot_id, Some(process)) = (sender.boot_id, &mut sender.process) else { return };
        for send in sends {
            self.checker.note_release(send, now_us);
            process.held.push(send);
        }
        let mono_us = process.clocks(now_us).mono_us;
        let mut decided = Vec::new();
        let cluster_view = &process.shared.cluster_view;
        process
            .held
            .release(cluster_view, mono_us, |send, verdict| decided.push((send.clone(), verdict)));
        self.held_back += u64::from(!process.held.is_empty());
        for (send, verdict) in decided {
            let operation = send.operation;
            if verdict == GateDecision::Pass && !self.fails(site, &send) {
                let lease_us = self.setup.timing.lease_max_us();
                self.checker.check_send(operation.shard, send.term, now_us, lease_us);
                match self.throttle(site, &send) {
                    Some(evidence) => self.reply(site, boot_id, &send, evidence),
                    None => self.transmit(site, boot_id, send),
                }
            } else {
                let obstacle = if verdict == GateDecision::Pass {
                    Obstacle::Connection
                } else {
                    Obstacle::Lease
                };
                let evidence = Box::new(obstacle.evidence(operation));
                self.schedule(MS, Event::Evidence { site, boot_id, operation, evidence });
            }
        }
    }

    pub(super) fn transmit(&mut self, site: u8, boot_id: u32, send: Send) {
        self.trace.add(send.operation.pack());
        let operation = send.operation;
        let is_charge = operation.operation == Operation::Charge;
        if is_charge && self.happens("charge not sent yet", 15) {
            // The report that a charge was not sent can arrive after a timeout or a leader change.
            let obstacle = *self.random.pick(&[Obstacle::Busy, Obstacle::Lease]);
            return self.reply(site, boot_id, &send, Evidence::NotSentYet(obstacle));
        }
        let (copies, link_report) = self.draw_delivery(&send);
        if is_charge && !link_report.as_ref().is_some_and(Evidence::is_unsent) {
            self.checker.note_charge_left(operation);
        }
        if let Some(evidence) = link_report {
            let evidence = Box::new(evidence);
            self.schedule(MS, Event::Evidence { site, boot_id, operation, evidence });
        }
        for _ in 0..copies {
            let after = self.random_delay();
            self.schedule(after, Event::Arrive { site, boot_id, send: Box::new(send.clone()) });
        }
    }

    /// Returns how many copies of a request arrive, and what the channel's link reports at once.
    fn draw_delivery(&mut self, send: &Send) -> (u32, Option<Evidence>) {
        let is_bulk = self.setup.is_tight && send.priority == Priority::Bulk;
        if self.happens("lost request", 10) {
            (0, None)
        } else if self.happens("unsent request", 2) {
            (0, Some(Evidence::NotSent))
        } else if self.happens("no connection", 4) {
            (0, Some(Obstacle::Connection.evidence(send.operation)))
        } else if self.happens("broken connection", 6) {
            (1, Some(Evidence::Lost))
        } else if self.happens("duplicate request", 8) {
            // The transport of a channel that is not idempotent does not repeat charges.
            let channel = &self.setup.channels[usize::from(send.channel) - 1];
            let repeats = send.operation.operation != Operation::Charge || channel.idempotent_pay;
            (1 + u32::from(repeats && channel.cards().is_none()), None)
        } else if is_bulk && self.happens("throttled request", 35) {
            self.throttled += 1;
            // Only a wallet's adapter can report that the provider's quota was the cause.
            let is_wallet = send.provider.as_ref().is_some_and(|it| it.card.is_none());
            (0, Some(Evidence::Throttled { by_provider: is_wallet && self.random.percent(50) }))
        } else {
            (1, None)
        }
    }

    pub(super) fn random_delay(&mut self) -> u64 {
        match self.happens("slow provider", 30) {
            true => self.random.below(MSG_LIFE_US),
            false => self.random.between(MS, 20 * MS),
        }
    }

    pub(super) fn arrive(&mut self, site: u8, boot_id: u32, send: &Send) {
        self.checker.check_request(send);
        let wall_ms = (START_WALL + self.now() + self.setup.skew_us / 2) / 1000;
        let outcome = self.channels.handle(
            send,
            wall_ms,
            self.setup.provider_setup(send.channel),
            self.faults_enabled,
            &mut self.random,
        );
        let key = self.key_of(send);
        if self.verbose {
            println!("{:>10} acts {key} {:?} {:?}", self.now(), send.operation, outcome.evidence);
        }
        if let Some((after, later)) = outcome.later {
            let after = self.execution_delay_us(send, &later).unwrap_or(after);
            self.schedule(after, Event::Later(Box::new(send.clone()), later));
        }
        if let Evidence::Offered { offer, .. } = &outcome.evidence {
            self.record_offer(offer, send);
        }
        self.checker.check_ledgers(key, &self.channels, &self.setup);
        let copies = 1 + u64::from(self.happens("duplicate response", 10));
        for _ in 0..copies {
            if !self.happens("lost response", 20) {
                self.reply(site, boot_id, send, outcome.evidence.clone());
            }
        }
        if self.setup.authorises || self.setup.shares {
            self.maybe_kill(key, site);
        }
    }

    /// Returns the key of the payment that a request is about.
    pub(super) fn key_of(&self, send: &Send) -> usize {
        let charge_id = send.request.charge_no.as_str();
        let key = self.setup.keys.iter().position(|key| charge_id.starts_with(&key.prefix));
        key.expect("a known payment")
    }

    /// Sends a provider's response to a site. A delayed one is overtaken by later ones.
    pub(super) fn reply(&mut self, site: u8, boot_id: u32, send: &Send, evidence: Evidence) {
        if self.stuck.channel == Some(send.channel) {
            return;
        }
        let chance = if self.faults_enabled { self.setup.late_percent } else { 0 };
        let is_late = chance > 0 && self.random.percent(chance);
        let after = if is_late {
            self.random.below(LATE_US)
        } else {
            self.latency_us + self.random_delay()
        };
        if is_late {
            self.late_until_us = self.late_until_us.max(self.now() + after);
        }
        let (operation, evidence) = (send.operation, Box::new(evidence));
        self.schedule(after, Event::Evidence { site, boot_id, operation, evidence });
    }

    /// Reverses a sale while the responses to its charge and its queries are still in transit.
    pub(in crate::worker::sim) fn overtake_a_query(&mut self) {
        self.run_until(3 * SECOND);
        (self.faults_enabled, self.channels.approves, self.latency_us) = (false, true, 2 * SECOND);
        let key = self.pay(0);
        self.run_until(self.now() + 200 * MS);
        // A second success counts only once two message lifetimes have passed since the first.
        self.latency_us = 2 * LATE_US;
        self.run_until(self.now() + 500 * MS);
        self.latency_us = 0;
        let call = self.clients.call(key, CallAction::Reverse, false);
        self.schedule(0, Event::Call(call, 0));
        self.run_until(self.now() + 2 * LATE_US + SECOND);
    }

    /// Acts as an operator: decides payments and refunds in the manual state by the provider's
    /// ledger, once no message about them can still be in flight.
    pub(super) fn run_operator(&mut self) {
        // `no_manual` runs set no deadline for escalating to operators. They then decide only
        // refunds on channels whose queries may fail to find a refund.
        let no_manual = self.setup.no_manual;
        if no_manual && !self.setup.channels.iter().any(|it| it.rules.may_miss_refunds) {
            return;
        }
        for key in 0..self.setup.keys.len() {
            let Some(view) = self.checker.view(&self.setup, key) else { continue };
            let manual = view.attempts.last().is_some_and(|a| a.state == AttemptState::Manual)
                || view.follow_ups.iter().any(|refund| refund.state == RefundState::Manual);
            if !manual {
                self.manual_since.remove(&key);
                continue;
            }
            let now = self.now();
            let since = *self.manual_since.entry(key).or_insert(now);
            if now - since <= MSG_LIFE_US + self.setup.own_delay_us() + 20 * MS {
                continue;
            }
            if let Some(attempt) = view.attempts.last()
                && attempt.state == AttemptState::Manual
                && !no_manual
            {
                let id = attempt.charge_no.to_string();
                let success = self.channels.decide_charge(attempt.channel, &id);
                self.decide(key, None, success);
            }
            for refund in view.follow_ups.iter().filter(|r| r.state == RefundState::Manual) {
                let attempt = &view.attempts[usize::from(refund.attempt) - 1];
                let rules = self.setup.channels[usize::from(attempt.channel) - 1].rules;
                if no_manual && !rules.may_miss_refunds {
                    continue;
                }
                let charge = attempt.charge_no.to_string();
                let id = refund.refund_no.to_string();
                let success = match refund.kind {
                    FollowUpKind::Capture => self.channels.decide_capture(attempt.channel, &charge),
                    _ => self.channels.decide_follow_up(attempt.channel, &charge, &id),
                };
                self.decide(key, Some(refund.out_refund_no), success);
            }
        }
    }

    pub(super) fn decide(&mut self, key: usize, out_refund_no: Option<OutRefundNo>, success: bool) {
        let short = |text: &str| ShortText::new(text.as_bytes()).unwrap();
        let key = &self.setup.keys[key];
        let (mch_id, out_trade_no, shard) = (key.mch_id, key.out_trade_no, key.shard);
        let (second, note) = (short("ben"), Note::parse("ledger").unwrap());
        let ruling = if success { Ruling::Moved(None) } else { Ruling::NotMoved };
        for site in 1..=self.setup.sites {
            let notes = Box::new([note; 2]);
            let decision =
                AdminCommand::Decide { mch_id, out_trade_no, out_refund_no, ruling, second, notes };
            self.command(site, shard, decision);
        }
    }
}
