//! Given-up events (the dead-letter list). The leader gives up an event after a day without an
//! acknowledgement, or when the outbox is full. The newest stay in the
//! state, and operators can send them again.

use super::PER_CALL;
use crate::output::{Alarm, AlarmKind, Outputs};
use crate::record::Record;
use crate::state::UndeliveredEvent;
use crate::{Engine, Now, RejectKind, Rejection};
use protocol::id::{MchId, ShortText};

/// After this long without a given-up event, a merchant's next one raises the alarm again.
const QUIET_MS: u64 = 3_600_000;
/// Shortest time between two such alarms of one shard.
const WARNING_PAUSE_MS: u64 = 60_000;

/// A selection of the events that were given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUpEvents {
    /// The event with this ID.
    One(u64),
    /// All events of a merchant.
    Of(MchId),
    /// All events of a shard.
    All(u16),
}

impl Engine {
    /// Gives up the oldest events of the merchant with the most, until the outbox is within bounds.
    pub(super) fn trim_outbox(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..PER_CALL {
            if !self.state.outbox.is_over_full() {
                return;
            }
            let Some(slot) = self.state.outbox.queues.oldest_of_longest() else { return };
            self.give_up_event(slot, now, out);
        }
    }

    pub(super) fn give_up_event(&mut self, slot: u32, now: Now, out: &mut Outputs) {
        let Some(event) = self.state.outbox.events.get(slot).copied() else { return };
        self.state.mark_removing(slot);
        let event_id = self.state.outbox.id(&event);
        self.propose(now, &Record::Delivered { event_id, acked: false }, out);
        self.warn_given_up(&event, now, out);
    }

    /// Raises an alarm when a merchant's events begin to be given up, not for each event.
    fn warn_given_up(&mut self, event: &UndeliveredEvent, now: Now, out: &mut Outputs) {
        let now_ms = now.wall_us / 1000;
        let last_ms = &mut self.state.event_queue_mut(event.merchant).given_up_ms;
        if now_ms.saturating_sub(*last_ms) >= QUIET_MS {
            if now_ms.saturating_sub(self.delivery.warned_ms) < WARNING_PAUSE_MS {
                // Another alarm was just raised, so leave this one to the merchant's next event.
                return;
            }
            self.delivery.warned_ms = now_ms;
            let kind = AlarmKind::EventsGivenUp;
            out.alarms.push(Alarm { kind, sequence: event.payment, ordinal: 0 });
        }
        *last_ms = now_ms;
    }

    /// Proposes to resend given-up events, and retries waiting ones at once. Returns `Ok(None)` if
    /// the response follows when the last record commits.
    pub(crate) fn resend_events(
        &mut self,
        which: GivenUpEvents,
        operator: ShortText,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let merchant = match which {
            GivenUpEvents::Of(mch_id) => {
                Some(self.state.merchants.find(&mch_id).ok_or(RejectKind::NoMerchant)?)
            }
            GivenUpEvents::One(_) | GivenUpEvents::All(_) => None,
        };
        let waiting = match which {
            GivenUpEvents::One(event_id) => usize::from(self.retry_one(event_id).is_some()),
            GivenUpEvents::Of(_) | GivenUpEvents::All(_) => self.retry_waiting(merchant),
        };
        let wanted = |event: &&UndeliveredEvent| match which {
            GivenUpEvents::One(event_id) => self.state.outbox.external_id(event) == event_id,
            GivenUpEvents::Of(_) => Some(event.merchant) == merchant,
            GivenUpEvents::All(_) => true,
        };
        let ids =
            self.state.outbox.given_up().filter(wanted).map(|event| self.state.outbox.id(event));
        let mut ids: Vec<u64> = ids.collect();
        // `ids` is newest first, so the oldest event is proposed first.
        while let Some(event_id) = ids.pop() {
            let operator = if ids.is_empty() { operator } else { ShortText::EMPTY };
            self.propose(now, &Record::Resent { event_id, operator }, out);
            if ids.is_empty() {
                self.leader.tickets.push_back(ticket);
                return Ok(None);
            }
        }
        match which {
            _ if waiting > 0 => Ok(Some(format!(
                "shard {}: retrying {waiting} queued events now",
                self.config.shard
            ))),
            GivenUpEvents::One(_) => Err(RejectKind::NoEvent.because(
                "no undelivered event has this ID; to resend a delivered one, use `payswitch \
                 admin payment resend`",
            )),
            GivenUpEvents::Of(_) | GivenUpEvents::All(_) => {
                Ok(Some(format!("shard {}: no undelivered events", self.config.shard)))
            }
        }
    }
}
