//! The log's proof that a provider has not processed a follow-up, such as a refund or profit share
//! (docs/internals/state-machine.md, C11 and C21).
//!
//! An open follow-up whose logged response class is `NotSent` is *parked*: it is not sent until
//! another record has unparked it. A card refund is parked during a maintenance window. A share is
//! parked from its first record on, so that every leader knows which request is the first, and can
//! trust its rejection. A case is the leader's state for one follow-up.

use super::bulk::Turn;
use super::{Copies, Subject};
use crate::leader::Statement;
use crate::order::{Class, FollowUp};
use crate::{Engine, Now, Outputs};
use protocol::code::{Reason, RefundState};

impl FollowUp {
    pub(crate) fn is_parked(&self) -> bool {
        (self.state, self.class) == (RefundState::Processing, Class::NotSent)
    }
}

impl Engine {
    /// Parks a profit sharing request again if it must wait after all, and none can still execute.
    pub(crate) fn park_unsent_share(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let waits = self.case_follow_up(case).is_some_and(|(open, it)| {
            it.kind.is_sharing()
                && it.state == RefundState::Processing
                && !(open.sends.any()
                    || open.requests.pending().is_some()
                    || it.is_parked()
                    || it.live.ending)
        });
        if waits {
            self.propose_parking(case, Class::NotSent, now, out);
        }
    }

    /// Begins to unpark the case's follow-up for sending. Returns `false` if it is not parked.
    pub(super) fn unpark(&mut self, case: u32, turn: Turn, now: Now, out: &mut Outputs) -> bool {
        let Some((open, _)) = self.case_follow_up(case).filter(|(_, it)| it.is_parked()) else {
            return false;
        };
        // Stay parked while the provider is silent in its maintenance window. A request without a
        // response may have been processed, so the deadline clock would run again.
        if open.window.stops_clock
            && self.site.channels[usize::from(open.channel) - 1].health.is_silent
        {
            self.next_step(case, now);
        } else {
            // Take the send slot now, or the whole backlog would be unparked before any commit.
            self.take_slot(case, turn);
            self.propose_parking(case, Class::Silent, now, out);
        }
        true
    }

    pub(super) fn propose_parking(&mut self, case: u32, class: Class, now: Now, out: &mut Outputs) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let Subject::FollowUp(slot) = open.subject else { return };
        open.is_parking = true;
        let statement = Statement::plain(class, Reason::None);
        self.conclude_follow_up(slot, RefundState::Processing, &statement, now, out);
    }

    /// Continues the case if a committed record has parked or unparked it. Returns whether one has.
    pub(crate) fn on_parking_commit(&mut self, case: u32, now: Now, out: &mut Outputs) -> bool {
        let open = self.leader.resolver.cases.get_mut(case);
        let was_parking = open.is_some_and(|it| std::mem::take(&mut it.is_parking));
        match self.case_follow_up(case).filter(|_| was_parking) {
            Some((open, it)) if !it.is_parked() => self.send_unparked(case, open.channel, now, out),
            Some((_, it)) if it.kind.is_sharing() => self.schedule_next(case, now),
            Some(_) => self.next_step(case, now),
            None => {}
        }
        was_parking
    }

    fn send_unparked(&mut self, case: u32, channel: u16, now: Now, out: &mut Outputs) {
        let is_bulk = self.release_slot(case);
        match self.has_capacity(channel) {
            true => self.send_next(case, is_bulk, now, out),
            false => self.queue(case, now),
        }
        self.park_unsent_share(case, now, out);
    }

    /// Initialises a new leader's case from the record of a parked follow-up.
    pub(super) fn inherit_parked(&mut self, case: u32) {
        let Some((_, it)) = self.case_follow_up(case).filter(|(_, it)| it.is_parked()) else {
            return;
        };
        let (code, is_sharing) = (it.channel_ref, it.kind.is_sharing());
        // The records that a restore lost may have unparked it.
        if !self.state.was_open_at_restore(it)
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            (open.window.copies, open.code) = (Copies::Unprocessed, code);
            // A logged result code shows that the acquirer saw a request, so the next is a repeat.
            if is_sharing || code.is_empty() {
                open.sends.mark_never_sent();
            }
            open.retries.set_next(is_sharing);
        }
    }
}
