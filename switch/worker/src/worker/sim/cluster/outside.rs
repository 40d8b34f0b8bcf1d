//! The world around the sites: clients, operators, channels.

use protocol::code::{Code, RefundState};
use protocol::id::{OutRefundNo, ShortText};

use super::super::client::{Ask, CONNECTION, FINISH, Next, REFUNDS};
use super::super::setup::{LATE_US, MS, SECOND, START_WALL, WANDER_US};
use super::{Cluster, Event};
use crate::engine::Existing;
use crate::engine::Input;
use crate::engine::input::Obstacle;
use crate::engine::input::{AdminCommand, AdminInput, Evidence, Operation, Ruling};
use crate::engine::order::{AttemptState, FollowUpKind};
use crate::engine::output::{Fields, Priority, ReplyBody, Send};
use crate::engine::text::Note;
use crate::queues::exchange::{Item, OutBatch};
use crate::queues::lease_gate::Fate;

impl Cluster {
    pub(super) fn bootstrap(&mut self) {
        let known = &self.checker.merchants;
        let merchants = self.setup.merchants.iter();
        let unknown: Vec<_> = merchants.filter(|m| !known.contains(&m.mch_id)).cloned().collect();
        for merchant in &unknown {
            let shard = merchant.mch_id.shard(self.setup.shards);
            let command =
                AdminCommand::PutMerchant { merchant: merchant.clone(), existing: Existing::Kept };
            for site in 1..=self.setup.sites {
                self.command(site, shard, command.clone());
            }
        }
        if self.open_accounts() || !unknown.is_empty() {
            self.plan(100 * MS, Event::Bootstrap);
        }
    }

    /// Something for the log of a shard.
    pub(super) fn record(&mut self, shard: u16) {
        let merchant = self.setup.merchants[usize::from(shard)].clone();
        let command = AdminCommand::PutMerchant { merchant, existing: Existing::Replaced };
        for site in 1..=self.setup.sites {
            self.command(site, shard, command.clone());
        }
    }

    pub(super) fn command(&mut self, site: u8, shard: u16, command: AdminCommand) {
        let operator = ShortText::new(b"ops").unwrap();
        let input = AdminInput { ticket: 1, operator, command };
        self.give(site, [(shard, Item::Input(Input::Admin(input)))]);
    }

    pub(super) fn ask(&mut self, call: usize, site: u8) {
        let request = self.clients.request(call, site, &self.setup, &mut self.random);
        let Some((correlation, site, item)) = request else { return };
        self.plan(self.setup.patience_us, Event::Impatient(correlation));
        if self.lost() {
            return;
        }
        let after = self.random.between(100, MS);
        let item = Box::new(item);
        self.plan(after, Event::Request { site, correlation, item });
    }

    pub(super) fn lost(&mut self) -> bool {
        self.happens("lost message", 4)
    }

    pub(super) fn next(&mut self, next: Next) {
        match next {
            Next::Nothing => {}
            Next::Again(call, site, after) => self.plan(after, Event::Ask(call, site)),
        }
    }

    pub(super) fn answer(&mut self, site: u8, correlation: u64, body: &ReplyBody) {
        self.trace.add(correlation ^ 0xa);
        let Some((key, ask)) = self.clients.asked(correlation) else { return };
        self.unavailable += usize::from(body.code() == Code::ChannelUnavailable);
        if !body.code().may_have_acted() {
            self.checker.heard_rejection(correlation);
        }
        match (&body.fields, ask) {
            (Fields::Order(body), _) => self.checker.heard(key, body),
            (Fields::Refund(body), Ask::Refund { refund } | Ask::QueryRefund { refund }) => {
                self.checker.heard_refund(key, refund, body);
            }
            (Fields::Refund(body), Ask::Share { id }) => self.checker.heard_refund(key, id, body),
            _ => panic!("a refund reply to {ask:?}"),
        }
        if body.authorised.is_some() && matches!(ask, Ask::Pay { .. } | Ask::Query { .. }) {
            self.race_capture(key, site);
        }
        if let Some(offer) = &body.offer {
            self.show(offer);
        }
        let next = self.clients.answer(correlation, site, body, &self.setup, &mut self.random);
        self.checker.books(key, &self.channels, &self.setup);
        self.next(next);
        for key in std::mem::take(&mut self.clients.fresh) {
            self.follow_up(key);
        }
    }

    /// Once an outcome is known, clients query it at every site and ask for refunds.
    pub(super) fn follow_up(&mut self, key: usize) {
        if !self.faults {
            return;
        }
        for site in 1..=self.setup.sites {
            let call = self.clients.call(key, Ask::Query { refresh: false }, false);
            let after = self.random.below(5 * MS);
            self.plan(after, Event::Ask(call, site));
        }
        for refund in 0..REFUNDS {
            if self.clients.is_paid(key) && self.happens("prompt refund", 45) {
                let call = self.clients.call(key, Ask::Refund { refund }, false);
                let after = self.random.below(400 * MS);
                self.plan(after, Event::Ask(call, 0));
            }
        }
        if self.setup.shares && self.clients.is_paid(key) {
            self.race_shares(key);
        }
    }

    /// More shares than fit, each requested twice, against a finish and a reversal.
    fn race_shares(&mut self, key: usize) {
        let shares = (REFUNDS..=FINISH).chain(REFUNDS..FINISH).map(|id| (Ask::Share { id }, 80));
        let window_us = *self.random.pick(&[MS, 100 * MS, 3 * SECOND]);
        for (ask, percent) in shares.chain([(Ask::Reverse, 20)]) {
            if self.random.percent(percent) {
                let (call, after) =
                    (self.clients.call(key, ask, false), self.random.below(window_us));
                self.plan(after, Event::Ask(call, 0));
            }
        }
    }

    pub(super) fn take_outputs(&mut self, site: u8, out: &mut OutBatch) {
        let life = self.sites[usize::from(site) - 1].life;
        for reply in out.replies.drain(..) {
            let correlation = reply.waiter.correlation;
            if reply.waiter.connection != CONNECTION {
                continue;
            }
            if let (Fields::Order(body), Some((key, _))) =
                (&reply.body.fields, self.clients.asked(correlation))
            {
                self.checker.tells(key, body, &self.setup);
            }
            if let Some(offer) = &reply.body.offer {
                self.checker.shows(offer);
            }
            if self.verbose {
                println!("{:>10} site {site} tells {:?}", self.now(), reply.body);
            }
            if reply.waiter.stream != 0 {
                self.respond_to_copy(reply);
            } else if !self.lost() {
                let late = self.happens("late reply", 3);
                let after = self.random.between(100, if late { 2 * SECOND } else { MS });
                let body = Box::new(reply.body);
                self.plan(after, Event::Answer { site, correlation, body });
            }
        }
        self.let_go(site, &out.sends);
        out.sends.clear();
        for (waiter, event, _) in out.events.drain(..) {
            let key = self.setup.keys.iter().position(|key| {
                (key.mch_id, key.out_trade_no) == (event.mch_id, event.out_trade_no)
            });
            self.checker.heard_event(key.expect("a known payment"), event.sequence);
            if !self.happens("lost event", 30) {
                let after = self.random.between(200, 5 * MS);
                let event_id = event.event_id;
                self.plan(after, Event::Taken { site, life, event_id, waiter });
            }
        }
        out.merchants.clear();
        out.admin.clear();
    }

    /// Sends channel requests only under the lease, as the network thread does.
    pub(super) fn let_go(&mut self, site: u8, sends: &[Send]) {
        let now_us = self.now();
        let at = &mut self.sites[usize::from(site) - 1];
        let (life, Some(process)) = (at.life, &mut at.process) else { return };
        for send in sends {
            process.held.push(send);
        }
        let mono_us = process.clocks(now_us).mono_us;
        let mut settled = Vec::new();
        let cluster_view = &process.shared.cluster_view;
        process.held.settle(cluster_view, mono_us, |send, fate| settled.push((send.clone(), fate)));
        self.held_back += u64::from(!process.held.is_empty());
        for (send, fate) in settled {
            let operation = send.operation;
            if fate == Fate::Sent && !self.fails(site, &send) {
                let lease_us = self.setup.lease_us(self.checker.shadow(operation.shard).level());
                self.checker.sends(operation.shard, send.term, now_us, lease_us);
                match self.throttle(site, &send) {
                    Some(evidence) => self.reply(site, life, &send, evidence),
                    None => self.transmit(site, life, send),
                }
            } else {
                let obstacle =
                    if fate == Fate::Sent { Obstacle::Connection } else { Obstacle::Lease };
                let evidence = Box::new(obstacle.evidence(operation));
                self.plan(MS, Event::Evidence { site, life, operation, evidence });
            }
        }
    }

    pub(super) fn transmit(&mut self, site: u8, life: u32, send: Send) {
        self.trace.add(send.operation.pack());
        let operation = send.operation;
        let is_charge = operation.operation == Operation::Charge;
        if is_charge && self.happens("charge not sent yet", 15) {
            // These proofs can come late, also after a timeout or a change of leader.
            let obstacle = *self.random.pick(&[Obstacle::Busy, Obstacle::Lease]);
            return self.reply(site, life, &send, Evidence::NotSentYet(obstacle));
        }
        let (copies, said) = self.fate_of(&send);
        if let Some(evidence) = said {
            let evidence = Box::new(evidence);
            self.plan(MS, Event::Evidence { site, life, operation, evidence });
        }
        for _ in 0..copies {
            let after = self.wander();
            self.plan(after, Event::Arrive { site, life, send: Box::new(send.clone()) });
        }
    }

    /// How many copies of a request arrive, and what its link reports at once.
    fn fate_of(&mut self, send: &Send) -> (u32, Option<Evidence>) {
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
            // Only an adapter reports a quota.
            let is_wallet = send.provider.as_ref().is_some_and(|it| it.card.is_none());
            (0, Some(Evidence::Throttled { by_provider: is_wallet && self.random.percent(50) }))
        } else {
            (1, None)
        }
    }

    pub(super) fn wander(&mut self) -> u64 {
        match self.happens("slow provider", 30) {
            true => self.random.below(WANDER_US),
            false => self.random.between(MS, 20 * MS),
        }
    }

    pub(super) fn arrive(&mut self, site: u8, life: u32, send: &Send) {
        self.checker.arrives(send);
        let wall_ms = (START_WALL + self.now() + self.setup.skew_us / 2) / 1000;
        let acted = self.channels.handle(
            send,
            wall_ms,
            self.setup.terms(send.channel),
            self.faults,
            &mut self.random,
        );
        let key = self.key_of(send);
        if self.verbose {
            println!("{:>10} acts {key} {:?} {:?}", self.now(), send.operation, acted.evidence);
        }
        if let Some((after, later)) = acted.later {
            self.plan(after, Event::Later(Box::new(send.clone()), later));
        }
        if let Evidence::Offered { offer, .. } = &acted.evidence {
            self.offered(offer, send);
        }
        self.checker.books(key, &self.channels, &self.setup);
        let copies = 1 + u64::from(self.happens("duplicate response", 10));
        for _ in 0..copies {
            if !self.happens("lost response", 20) {
                self.reply(site, life, send, acted.evidence.clone());
            }
        }
        if self.setup.authorises || self.setup.shares {
            self.perhaps_kill(key, site);
        }
    }

    /// The payment that a request is about.
    pub(super) fn key_of(&self, send: &Send) -> usize {
        let number = send.request.charge_no.as_str();
        let key = self.setup.keys.iter().position(|key| number.starts_with(&key.prefix));
        key.expect("a known payment")
    }

    /// Sends a channel's statement to a site. A late one is overtaken by those that follow it.
    pub(super) fn reply(&mut self, site: u8, life: u32, send: &Send, evidence: Evidence) {
        if self.stuck.channel == Some(send.channel) {
            return;
        }
        let chance = if self.faults { self.setup.late_percent } else { 0 };
        let is_late = chance > 0 && self.random.percent(chance);
        let after =
            if is_late { self.random.below(LATE_US) } else { self.latency_us + self.wander() };
        if is_late {
            self.late_until_us = self.late_until_us.max(self.now() + after);
        }
        let (operation, evidence) = (send.operation, Box::new(evidence));
        self.plan(after, Event::Evidence { site, life, operation, evidence });
    }

    /// A sale is reversed while the responses to its charge and its queries are still in transit.
    pub(in crate::worker::sim) fn overtake_a_query(&mut self) {
        self.run_until(3 * SECOND);
        (self.faults, self.channels.approves, self.latency_us) = (false, true, 2 * SECOND);
        let key = self.pay(0);
        self.run_until(self.now() + 200 * MS);
        // A second success counts only once two message lives have passed since the first.
        self.latency_us = 2 * LATE_US;
        self.run_until(self.now() + 500 * MS);
        self.latency_us = 0;
        let call = self.clients.call(key, Ask::Reverse, false);
        self.plan(0, Event::Ask(call, 0));
        self.run_until(self.now() + 2 * LATE_US + SECOND);
    }

    /// An operator decides manual cases by the channel's ledger, once no message about them can
    /// still be in flight.
    pub(super) fn operate(&mut self) {
        // A patient switch needs operators only for refunds that a query may miss.
        let patient = self.setup.patient;
        if patient && !self.setup.channels.iter().any(|it| it.rules.may_miss_refunds) {
            return;
        }
        for key in 0..self.setup.keys.len() {
            let Some(view) = self.checker.view(&self.setup, key) else { continue };
            let manual = view.attempts.last().is_some_and(|a| a.state == AttemptState::Manual)
                || view.refunds.iter().any(|refund| refund.state == RefundState::Manual);
            if !manual {
                self.manual_since.remove(&key);
                continue;
            }
            let now = self.now();
            let since = *self.manual_since.entry(key).or_insert(now);
            if now - since <= WANDER_US + self.setup.own_us() + 20 * MS {
                continue;
            }
            if let Some(attempt) = view.attempts.last()
                && attempt.state == AttemptState::Manual
                && !patient
            {
                let number = attempt.charge_no.to_string();
                let success = self.channels.decide_charge(attempt.channel, &number);
                self.decide(key, None, success);
            }
            for refund in view.refunds.iter().filter(|r| r.state == RefundState::Manual) {
                let attempt = &view.attempts[usize::from(refund.attempt) - 1];
                let rules = self.setup.channels[usize::from(attempt.channel) - 1].rules;
                if patient && !rules.may_miss_refunds {
                    continue;
                }
                let charge = attempt.charge_no.to_string();
                let number = refund.refund_no.to_string();
                let success = match refund.kind {
                    FollowUpKind::Capture => self.channels.decide_capture(attempt.channel, &charge),
                    _ => self.channels.decide_refund(
                        attempt.channel,
                        &charge,
                        &number,
                        refund.amount,
                    ),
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
        let word = if success { Ruling::Moved(None) } else { Ruling::NotMoved };
        for site in 1..=self.setup.sites {
            let notes = Box::new([note; 2]);
            let decision = AdminCommand::Decide {
                mch_id,
                out_trade_no,
                out_refund_no,
                ruling: word,
                second,
                notes,
            };
            self.command(site, shard, decision);
        }
    }
}
