//! Inherited requests, whose responses go to a former leader (docs/internals/state-machine.md, C7).
//!
//! The former leader lists these requests and forwards their responses, so the new leader treats
//! them as in flight instead of in doubt. That only delays queries and reversals, so an outdated
//! list is harmless. A *copy* is one transmission of a request, and a *case* is the leader's state
//! for one open charge attempt or refund.

use super::{Copies, Subject};
use crate::collections::NIL;
use crate::input::{Evidence, Now, Obstacle, Operation, OperationId, Phase};
use crate::order::{Attempt, AttemptState, FollowUp};
use crate::{Engine, Outputs};
use protocol::code::RefundState;

/// How long the proof that a charge was not sent is offered to a successor.
const UNSENT_PROOF_TTL_US: u64 = 5_000_000;

/// A charge or follow-up (such as a refund) that was never repeated and has no logged result.
#[derive(Clone, Copy, Debug)]
pub struct FirstSend {
    /// The request.
    pub operation: OperationId,
    /// The channel's ID.
    pub channel: u16,
    /// The time at which the request times out, in monotonic microseconds.
    pub due_us: u64,
    /// Whether the request was sent. Otherwise it still waits for its channel.
    pub is_sent: bool,
}

/// What a leader knows about the charge of an attempt in doubt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstCopy {
    /// A leader may have sent the charge.
    MaybeSent,
    /// This leader found the attempt STARTED, and has sent no copy.
    WithPredecessor,
    /// There is proof that no leader has sent the charge.
    Unsent,
}

impl Engine {
    /// The requests that a successor should wait for.
    pub fn first_sends(&self, now: Now) -> Vec<FirstSend> {
        let charges = (1..).zip(&self.site.channels).flat_map(|(channel, live)| {
            let grace_us = self.contract(channel).reply_grace_us;
            let timely = live
                .reply_deadlines
                .iter()
                .filter(|&(due_us, it)| self.is_live_timeout(due_us, it));
            let all = timely
                .map(move |(due_us, it)| (due_us + grace_us, it))
                .chain(live.grace_deadlines.iter());
            let is_open = |&(_, (sequence, ordinal)): &(u64, (u64, u8))| {
                self.waits_for_reply(sequence, ordinal)
                    && self.state.orders[sequence].live.case == NIL
            };
            all.filter(is_open).map(move |(due_us, (sequence, ordinal))| {
                let operation = self.first_send_id(sequence, Operation::Charge, ordinal);
                FirstSend { operation, channel, due_us, is_sent: true }
            })
        });
        let unsent =
            self.leader.retries.waiting().map(|sequence| self.unsent_charge(sequence, now));
        let cases = self.leader.resolver.cases.indexes();
        charges
            .chain(unsent)
            .chain(cases.filter_map(|case| self.first_follow_up(case, now)))
            .collect()
    }

    /// Keeps a card purchase's response for a successor, which could otherwise only reverse it.
    #[inline]
    pub(crate) fn keep_until_committed(&mut self, sequence: u64, response: &Evidence) {
        let orders = &self.state.orders;
        if orders.purchases.contains_key(&sequence) && orders[sequence].live.ending {
            self.leader.uncommitted.insert(sequence, response.clone());
        }
    }

    /// Keeps the response that is ending a card refund or capture, for a successor.
    pub(crate) fn keep_follow_up_response(&mut self, case: u32, response: &Evidence) {
        if self.case_follow_up(case).is_some_and(|(open, it)| {
            matches!(it.live.next_state, Some(RefundState::Success | RefundState::Failed))
                && self.cards(open.channel).is_some()
        }) {
            self.leader.resolver.uncommitted.insert(case, response.clone());
        }
    }

    /// The acquirers' responses that a step-down would discard.
    pub fn uncommitted_responses(&self, now: Now) -> impl Iterator<Item = (FirstSend, &Evidence)> {
        let purchases = self.leader.uncommitted.iter();
        let purchases =
            purchases.map(move |(it, response)| (self.unsent_charge(*it, now), response));
        let follow_ups =
            self.leader.resolver.uncommitted.iter().filter_map(move |(case, response)| {
                Some((self.unsent_follow_up(self.case_follow_up(*case)?.1, now), response))
            });
        purchases.chain(follow_ups).map(|(send, response)| {
            let due_us = send.due_us + self.contract(send.channel).reply_timeout_us;
            (FirstSend { is_sent: true, due_us, ..send }, response)
        })
    }

    fn unsent_charge(&self, sequence: u64, now: Now) -> FirstSend {
        let attempt = &self.state.orders[sequence].attempt;
        let operation = self.first_send_id(sequence, Operation::Charge, attempt.ordinal);
        FirstSend {
            operation,
            channel: attempt.channel,
            due_us: now.mono_us + UNSENT_PROOF_TTL_US,
            is_sent: false,
        }
    }

    /// A card purchase is its payment's last attempt, so its follow-ups have the same channel.
    fn unsent_follow_up(&self, it: &FollowUp, now: Now) -> FirstSend {
        let operation = self.first_send_id(it.sequence, Operation::FollowUp, it.ordinal);
        FirstSend { operation, ..self.unsent_charge(it.sequence, now) }
    }

    /// Notes an attempt that committed after this site's term as leader, and so was never sent.
    #[cold]
    pub(crate) fn note_unsent(&mut self, sequence: u64, now: Now) {
        if !self.may_have_been_paid(sequence) {
            self.site.unsent.push(self.unsent_charge(sequence, now));
        }
    }

    /// As [`Self::note_unsent`], for a card refund or capture.
    #[cold]
    pub(crate) fn note_unsent_follow_up(&mut self, slot: u32, now: Now) {
        if let Some(it) = self.state.orders.follow_ups.get(slot).filter(|it| it.trace.is_some()) {
            self.site.unsent.push(self.unsent_follow_up(it, now));
        }
    }

    /// Takes the requests that this site proposed, but that committed only after its term.
    pub fn take_unsent(&mut self) -> Vec<FirstSend> {
        std::mem::take(&mut self.site.unsent)
    }

    fn first_follow_up(&self, case: u32, now: Now) -> Option<FirstSend> {
        let open = self.leader.resolver.cases.get(case)?;
        let Subject::FollowUp(slot) = open.subject else { return None };
        let (follow_up, channel) = (self.state.orders.follow_ups.get(slot)?, open.channel);
        let due_us = match open.requests.pending() {
            Some(Operation::FollowUp) if open.sends.is_first() => open.due_us,
            // Only cards need this, because other providers can be queried.
            None if !open.sends.any() && self.cards(channel).is_some() => {
                now.mono_us + self.contract(channel).reply_timeout_us
            }
            _ => return None,
        };
        let operation =
            self.first_send_id(follow_up.sequence, Operation::FollowUp, follow_up.ordinal);
        Some(FirstSend { operation, channel, due_us, is_sent: open.sends.any() })
    }

    pub(crate) fn first_send_id(
        &self,
        sequence: u64,
        operation: Operation,
        ordinal: u8,
    ) -> OperationId {
        OperationId { shard: self.config.shard, sequence, operation, ordinal, phase: Phase::Open }
    }

    fn follow_up_of(&self, id: OperationId) -> Option<&FollowUp> {
        self.state.orders.committed(id.sequence).filter(|_| id.operation == Operation::FollowUp)?;
        self.follow_ups_of(id.sequence).map(|(_, it)| it).find(|it| it.ordinal == id.ordinal)
    }

    /// Whether the log still lacks the result of a first send.
    pub fn lacks_result(&self, id: OperationId) -> bool {
        match id.operation {
            Operation::Charge => self.state.orders.committed(id.sequence).is_some_and(|order| {
                order.attempt.ordinal == id.ordinal
                    && matches!(
                        order.attempt.state,
                        AttemptState::Started | AttemptState::Reversing
                    )
            }),
            _ => self.follow_up_of(id).is_some_and(|it| it.state == RefundState::Processing),
        }
    }

    /// Whether a leader could still use the proof that this charge was not sent.
    pub fn is_charge_in_doubt(&self, id: OperationId) -> bool {
        let attempt = self.state.orders.committed(id.sequence).map(|order| &order.attempt);
        id.operation == Operation::Charge
            && attempt
                .is_some_and(|it| (it.ordinal, it.state) == (id.ordinal, AttemptState::Unknown))
    }

    /// Sets the inherited requests, just before [`crate::Input::Lead`]. Each must later get an
    /// [`crate::Input::Forwarded`], if only with [`Evidence::Lost`].
    pub fn expect_responses(&mut self, requests: impl Iterator<Item = OperationId>) {
        self.leader.inherited = requests.map(OperationId::pack).collect();
    }

    /// Treats recent card requests as inherited until the former leader's list arrives. Call it
    /// just before [`crate::Input::Lead`], and [`Self::stop_awaiting_list`] later.
    pub fn await_list(&mut self) {
        self.leader.awaits_list = true;
    }

    /// Returns the requests that still need their [`crate::Input::Forwarded`].
    pub fn stop_awaiting_list(&mut self) -> impl Iterator<Item = OperationId> {
        self.leader.awaits_list = false;
        self.leader.inherited.iter().copied().map(OperationId::unpack)
    }

    /// Whether a former leader may still forward an approval that would not be reversed.
    fn may_be_approved(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        self.is_recent_card_request(order.attempt.channel, order.attempt.began_ms)
            && !order.cancel.is_cancel()
            && !self.may_have_been_paid(sequence)
    }

    /// Whether a former leader may still report the first copy of a card refund or capture. One
    /// that cannot be repeated loses nothing by waiting, however old it is.
    fn may_be_reported(&self, case: u32) -> bool {
        self.case_follow_up(case).is_some_and(|(open, it)| {
            (self.is_recent_card_request(open.channel, it.created_ms)
                || self.follow_up_is_unsendable(case))
                && it.state == RefundState::Processing
                && !it.is_parked()
                && !self.state.was_open_at_restore(it)
        })
    }

    /// Whether a card request is recent enough to wait for. Each new leader restarts the wait for
    /// its predecessor's list, so without an age limit the wait might never end.
    fn is_recent_card_request(&self, channel: u16, began_ms: u64) -> bool {
        let age_us = self.now.wall_us.saturating_sub(began_ms.saturating_mul(1000));
        self.cards(channel).is_some()
            && age_us < self.contract(channel).reply_timeout_us + UNSENT_PROOF_TTL_US
    }

    /// Marks a started attempt as in flight, if its response is expected. Returns whether it did.
    pub(super) fn inherit_charge(&mut self, sequence: u64) -> bool {
        let attempt = self.state.orders[sequence].attempt;
        let id = self.first_send_id(sequence, Operation::Charge, attempt.ordinal);
        if self.leader.awaits_list && self.may_be_approved(sequence) {
            self.leader.inherited.insert(id.pack());
        }
        let is_expected = self.count_inherited(id, attempt.channel);
        self.set_charge_in_flight(sequence, is_expected);
        is_expected
    }

    /// As [`Self::inherit_charge`], for the new case of a follow-up.
    pub(super) fn inherit_follow_up(&mut self, slot: u32, now: Now) {
        let Some(it) = self.state.orders.follow_ups.get(slot) else { return };
        let (case, id) =
            (it.live.case, self.first_send_id(it.sequence, Operation::FollowUp, it.ordinal));
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        if self.leader.awaits_list && self.may_be_reported(case) {
            self.leader.inherited.insert(id.pack());
        }
        if self.count_inherited(id, channel)
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            open.requests.inherit(now);
            let due_us = now.mono_us + self.contract(channel).reply_timeout_us;
            self.leader.resolver.schedule(case, due_us);
        }
    }

    fn count_inherited(&mut self, id: OperationId, channel: u16) -> bool {
        let is_expected = self.leader.inherited.contains(&id.pack())
            && self.lacks_result(id)
            && self.channel(channel).is_some();
        if is_expected && let Some(live) = self.live_channel(channel) {
            live.in_flight += 1;
        }
        is_expected
    }

    /// Whether the latest request of a case is a former leader's.
    pub(crate) fn is_inherited(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.requests.is_inherited())
    }

    /// Ends the wait for an inherited charge that has a response on this site's own link. Returns
    /// whether there was such a wait.
    #[inline]
    pub(crate) fn take_inherited(&mut self, id: OperationId) -> bool {
        !self.leader.inherited.is_empty() && self.leader.inherited.remove(&id.pack())
    }

    /// Handles the first forwarded response to an inherited request, and drops all others.
    pub(crate) fn on_forwarded(
        &mut self,
        id: OperationId,
        evidence: &Evidence,
        is_only_copy: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        let is_unsent = evidence.is_unsent();
        if !self.take_inherited(id) {
            if is_unsent && is_only_copy && id.operation == Operation::Charge {
                self.send_after_late_proof(id, now, out);
            }
            return;
        }
        let case = self.follow_up_of(id).map_or(NIL, |it| it.live.case);
        if id.operation == Operation::Charge {
            if !self.waits_for_reply(id.sequence, id.ordinal) {
                return;
            }
        } else {
            let open = self.leader.resolver.cases.get_mut(case);
            let Some(open) = open.filter(|open| open.requests.is_inherited()) else { return };
            open.sends.inherit(is_only_copy);
            if is_only_copy && open.window.copies == Copies::MaybeBooked {
                open.window.copies = Copies::InFlight;
            }
        }
        let evidence = match is_unsent {
            // The former leader does not say why it could not send, so assume its lease. If the
            // real obstacle persists, this site's retry will meet it too.
            true if is_only_copy => &Obstacle::Lease.evidence(id),
            true => &Evidence::Lost,
            // The former leader has taken a callback for the response, and dropped the real one.
            false if self.is_unclear_callback(id, evidence) => &Evidence::Lost,
            false => evidence,
        };
        self.on_evidence(id, evidence, now, out);
        if is_unsent && is_only_copy {
            self.start_now(case, now, out);
        }
    }

    /// Sends a charge in doubt that a stalled predecessor has only now reported as unsent.
    fn send_after_late_proof(&mut self, id: OperationId, now: Now, out: &mut Outputs) {
        let Some(order) = self.state.orders.committed(id.sequence) else { return };
        let open = self.leader.resolver.cases.get(order.live.case);
        if order.attempt.ordinal == id.ordinal
            && open.is_some_and(|it| it.first_copy == FirstCopy::WithPredecessor)
        {
            self.send_from_doubt(id.sequence, now, out);
        }
    }

    /// Charges an attempt in doubt, given proof that no copy was sent.
    pub(crate) fn send_from_doubt(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let Attempt { state, channel, .. } = self.state.orders[sequence].attempt;
        if matches!(state, AttemptState::Started | AttemptState::Unknown)
            && self.is_up(channel)
            && self.may_send_unsent(sequence, now)
        {
            // The payer's time begins now.
            let case = self.restart_case(sequence, now.mono_us, now);
            if let Some(open) = self.leader.resolver.cases.get_mut(case) {
                open.first_copy = FirstCopy::Unsent;
            }
            self.send_next(case, false, now, out);
        }
    }

    pub(crate) fn is_charge_outstanding(&self, sequence: u64) -> bool {
        let live = &self.state.orders[sequence].live;
        let open = self.leader.resolver.cases.get(live.case);
        live.in_flight || open.is_some_and(|it| it.requests.pending() == Some(Operation::Charge))
    }
}
