//! Given-up events (the dead-letter list). The leader gives up an event after a day without an
//! acknowledgement, or when the outbox is full. From level 2 on the newest stay in the state, and
//! operators can send them again.

use super::offer::PER_CALL;
use super::row::{self, BY_TURN};
use super::{Outbox, Stage, UndeliveredEvent};
use crate::Engine;
use crate::input::Now;
use crate::output::{Alarm, AlarmKind, Outputs};
use crate::record::Record;
use crate::rejection::{Ground, Rejection};
use protocol::id::{MchId, ShortText};
use protocol::message::Event;

/// Most events that the list holds; the oldest leave it.
pub const GIVEN_UP_MAX: usize = 10_000;
/// After this long without a given-up event, a merchant's next one raises the alarm again.
const QUIET_MS: u64 = 3_600_000;
/// Shortest time between two such alarms of one shard.
const WARNING_PAUSE_MS: u64 = 60_000;

/// A selection of the events that were given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUpEvents {
    /// The one with this id.
    One(u64),
    /// All of a merchant.
    Of(MchId),
    /// All of a shard.
    All(u16),
}

impl Outbox {
    /// The events that were given up, newest first.
    pub(crate) fn given_up(&self) -> impl Iterator<Item = &UndeliveredEvent> {
        let mut at = self.given_up.last;
        std::iter::from_fn(move || {
            let event = self.events.get(at)?;
            at = row::before(event);
            Some(event)
        })
    }

    /// The payment whose event leaves the list next.
    pub(crate) fn oldest_given_up(&self) -> Option<u64> {
        self.events.get(self.given_up.first).map(|event| event.payment)
    }

    /// Puts an event at the end of the list.
    fn list(&mut self, place: u32, at_ms: u64) {
        self.take_out(place);
        if let Some(event) = self.events.get_mut(place) {
            (event.stage, event.since_ms) = (Stage::GivenUp, at_ms);
        }
        self.given_up.push(&mut self.events, place, BY_TURN);
        self.given_up_count += 1;
        if self.given_up_count > GIVEN_UP_MAX {
            self.remove(self.given_up.first);
        }
    }

    /// Restores a given-up event from a checkpoint; `false` if the list is full or its id taken.
    pub(crate) fn restore_given_up(&mut self, event: UndeliveredEvent) -> bool {
        if self.given_up_count == GIVEN_UP_MAX || !self.restore(event) {
            return false;
        }
        if let Some(&place) = self.places.get(&self.id(&event)) {
            self.list(place, event.since_ms);
        }
        true
    }
}

impl Engine {
    /// Gives up the oldest events of the merchant with the most, until the outbox is within bounds.
    pub(super) fn make_room(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..PER_CALL {
            if !self.outbox.is_over_full() {
                return;
            }
            let Some(place) = self.outbox.shares.oldest_of_most() else { return };
            self.give_up_event(place, now, out);
        }
    }

    pub(super) fn give_up_event(&mut self, place: u32, now: Now, out: &mut Outputs) {
        let Some(event) = self.outbox.events.get(place).copied() else { return };
        self.outbox.leave(place);
        let event_id = self.outbox.id(&event);
        self.propose(now, &Record::Delivered { event_id, taken: false }, out);
        self.warn_given_up(&event, now, out);
    }

    /// Raises an alarm when a merchant's events begin to be given up, not for each event.
    fn warn_given_up(&mut self, event: &UndeliveredEvent, now: Now, out: &mut Outputs) {
        let now_ms = now.wall_us / 1000;
        let outbox = &mut self.outbox;
        let last_ms = &mut outbox.shares.of(event.merchant).given_up_ms;
        if now_ms.saturating_sub(*last_ms) >= QUIET_MS {
            if now_ms.saturating_sub(outbox.warned_ms) < WARNING_PAUSE_MS {
                // Many merchants at once: this merchant's next event raises its alarm.
                return;
            }
            outbox.warned_ms = now_ms;
            let kind = AlarmKind::EventsGivenUp;
            out.alarms.push(Alarm { kind, sequence: event.payment, ordinal: 0 });
        }
        *last_ms = now_ms;
    }

    /// Applies the record that an event was acknowledged or given up.
    pub(crate) fn apply_delivered(&mut self, event_id: u64, taken: bool, at_ms: u64) {
        let outbox = &mut self.outbox;
        let Some(&place) = outbox.places.get(&event_id) else { return };
        let listed = outbox.events.get(place).is_some_and(|event| event.stage == Stage::GivenUp);
        if taken {
            outbox.remove(place);
        } else if !listed {
            outbox.given_up_total += 1;
            if self.level.lists_given_up_events() {
                outbox.list(place, at_ms);
            } else {
                outbox.remove(place);
            }
        }
    }

    /// Proposes to send given-up events again, and retries waiting ones at once. `Ok(None)`: the
    /// answer comes with the last record.
    pub(crate) fn send_again(
        &mut self,
        which: GivenUpEvents,
        (operator, ticket): (ShortText, u64),
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        self.level.require(2)?;
        let merchant = match which {
            GivenUpEvents::Of(mch_id) => {
                Some(self.merchants.find(&mch_id).ok_or(Ground::NoMerchant)?)
            }
            GivenUpEvents::One(_) | GivenUpEvents::All(_) => None,
        };
        let waiting = match which {
            GivenUpEvents::One(event_id) => usize::from(self.outbox.retry_one(event_id).is_some()),
            GivenUpEvents::Of(_) | GivenUpEvents::All(_) => self.outbox.retry_waiting(merchant),
        };
        let wanted = |event: &&UndeliveredEvent| match which {
            GivenUpEvents::One(event_id) => self.outbox.shown_id(event) == event_id,
            GivenUpEvents::Of(_) => Some(event.merchant) == merchant,
            GivenUpEvents::All(_) => true,
        };
        let ids = self.outbox.given_up().filter(wanted).map(|event| self.outbox.id(event));
        let mut ids: Vec<u64> = ids.collect();
        // Newest first: the oldest is proposed first.
        while let Some(event_id) = ids.pop() {
            let operator = if ids.is_empty() { operator } else { ShortText::EMPTY };
            self.propose(now, &Record::SentAgain { event_id, operator }, out);
            if ids.is_empty() {
                self.leading.tickets.push_back(ticket);
                return Ok(None);
            }
        }
        match which {
            _ if waiting > 0 => Ok(Some(format!(
                "shard {}: retrying {waiting} queued events now",
                self.config.shard
            ))),
            GivenUpEvents::One(_) => Err(Ground::NoEvent.because(
                "no undelivered event has this ID; to resend a delivered one, use `payswitch \
                 admin payment resend`",
            )),
            GivenUpEvents::Of(_) | GivenUpEvents::All(_) => {
                Ok(Some(format!("shard {}: no undelivered events", self.config.shard)))
            }
        }
    }

    /// Puts a given-up event back into the outbox, with the lifetime of a new one.
    pub(crate) fn apply_sent_again(
        &mut self,
        event_id: u64,
        operator: &ShortText,
        (at_ms, leads): (u64, bool),
        out: &mut Outputs,
    ) {
        let outbox = &mut self.outbox;
        let place = outbox.places.get(&event_id).copied();
        let event = place.and_then(|place| Some((place, *outbox.events.get(place)?)));
        match event {
            Some((place, event)) if event.stage == Stage::GivenUp => {
                outbox.remove(place);
                let told = (event.state, event.reason);
                let (refund, refund_state) = (event.refund, event.refund_state);
                let about = (event.payment, event.number);
                let again =
                    UndeliveredEvent::new(about, event.merchant, told, refund, refund_state, at_ms);
                let UndeliveredEvent { alias, refunded, is_checkout, .. } = event;
                let place = outbox.add(UndeliveredEvent { alias, refunded, is_checkout, ..again });
                if leads {
                    outbox.sent_again += 1;
                    outbox.fresh.push_back(place);
                }
            }
            _ => self.counters.ignored_records += 1,
        }
        // The last record of a command names the operator.
        if leads && !operator.is_empty() {
            let count = std::mem::take(&mut self.outbox.sent_again);
            if let Some(ticket) = self.leading.tickets.pop_front() {
                let shard = self.config.shard;
                out.admin.push((ticket, Ok(format!("shard {shard}: {count} resent"))));
            }
        }
    }

    /// The given-up events and when each was given up (Unix milliseconds), newest first.
    pub fn given_up_events(&self, of: Option<&MchId>, limit: usize) -> Vec<(Event, u64)> {
        let merchant = of.map(|mch_id| self.merchants.find(mch_id));
        let wanted = |event: &&UndeliveredEvent| {
            merchant.is_none_or(|merchant| merchant == Some(event.merchant))
        };
        let events = self.outbox.given_up().filter(wanted).take(limit);
        events.map(|event| (self.event_of(event), event.since_ms)).collect()
    }
}
