//! The outbox: events about outcomes that no gateway has acknowledged. Each is waiting, or its
//! delivery was given up. `leader/events/` delivers them, and can change them only through
//! `schedule.rs`. To *offer* an event here means to send it to a subscriber.

pub(crate) mod list;
pub(crate) mod queues;
pub(crate) mod schedule;

use crate::collections::{FoldHasher, Slab};
use list::{BY_STAGE, EventList, ListNode};
use protocol::code::{OrderState, Reason, RefundState};
use queues::EventQueues;
use schedule::BACKOFF_STEPS;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// An event's key: its payment's sequence, and its ordinal (position) within that payment.
type EventKey = (u64, u32);

/// An event's delivery stage. Only `GivenUp` is replicated; the other stages are local to the
/// leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Not offered to any subscriber at present.
    Idle,
    /// Offered, and queued for a retry with the other events at the same backoff step.
    Offered { step: u8 },
    /// The event's removal is proposed.
    Removing,
    /// Not acknowledged in time. Operators may send it again.
    GivenUp,
}

/// An event that no gateway has acknowledged.
#[derive(Clone, Copy)]
pub(crate) struct UndeliveredEvent {
    pub(crate) payment: u64,
    /// The event's position among its payment's events, from 1.
    pub(crate) ordinal: u32,
    /// When the event began to wait or was given up, in Unix milliseconds.
    pub(crate) since_ms: u64,
    pub(crate) state: OrderState,
    pub(crate) reason: Reason,
    /// The refund's slab index, if the event is about a refund.
    pub(crate) refund: Option<u32>,
    pub(crate) refund_state: RefundState,
    /// After a restore, replaces payment and ordinal in the ID that gateways see. Otherwise 0.
    pub(crate) alias: u64,
    /// The payment's refunded total when the event was created. From level 9 on.
    pub(crate) refunded: Option<i64>,
    /// Whether the payment came from a payment link or collection code.
    pub(crate) is_checkout: bool,
    pub(crate) merchant: u32,
    pub(crate) by_age: ListNode,
    pub(crate) by_stage: ListNode,
    pub(crate) stage: Stage,
    /// How often this leader has offered the event. This and all later fields are unreplicated.
    pub(crate) offer_count: u8,
    /// The gateway and subscription to which the event was last offered.
    pub(crate) gateway: u16,
    pub(crate) subscription: u32,
    /// The *epoch* (the count of changes to subscriptions) when the event was last offered.
    pub(crate) offer_epoch: u32,
    /// When the event was last offered, in monotonic microseconds.
    pub(crate) offered_at_us: u64,
    /// When to offer the event again, in monotonic microseconds.
    pub(crate) due_us: u64,
}

impl UndeliveredEvent {
    /// A new idle event, identified by its payment and its ordinal within that payment.
    pub(crate) fn new(
        (payment, ordinal): EventKey,
        merchant: u32,
        state: OrderState,
        reason: Reason,
        refund: Option<u32>,
        refund_state: RefundState,
        since_ms: u64,
    ) -> Self {
        Self {
            payment,
            ordinal,
            since_ms,
            state,
            reason,
            refund,
            refund_state,
            alias: 0,
            refunded: None,
            is_checkout: false,
            merchant,
            by_age: ListNode::NONE,
            by_stage: ListNode::NONE,
            stage: Stage::Idle,
            offer_count: 0,
            gateway: 0,
            subscription: 0,
            offer_epoch: 0,
            offered_at_us: 0,
            due_us: 0,
        }
    }
}

pub(crate) struct Outbox {
    /// Identifies the cell and shard in event IDs.
    pub(crate) prefix: u16,
    /// The most events that may wait. Above this, the leader gives up the oldest.
    max: usize,
    pub(crate) events: Slab<UndeliveredEvent>,
    /// Maps each event's ID in the log to its slab index.
    pub(crate) slots: HashMap<u64, u32, BuildHasherDefault<FoldHasher>>,
    /// Maps the external ID of each event that has an alias to its ID in the log.
    aliases: HashMap<u64, u64, BuildHasherDefault<FoldHasher>>,
    /// The waiting events, by merchant.
    pub(crate) queues: EventQueues,
    /// The events that were given up, oldest first.
    given_up: EventList,
    pub(crate) given_up_count: usize,
    /// The number of events given up since the format level last rose.
    pub(crate) given_up_total: u64,
    /// Offered events, in one list for each backoff step, each sorted by due time.
    pub(crate) offered: [EventList; BACKOFF_STEPS],
}

impl Outbox {
    pub(crate) fn new(prefix: u16, max: usize) -> Self {
        Self {
            prefix,
            max,
            events: Slab::default(),
            slots: HashMap::default(),
            aliases: HashMap::default(),
            queues: EventQueues::default(),
            given_up: EventList::EMPTY,
            given_up_count: 0,
            given_up_total: 0,
            offered: [EventList::EMPTY; BACKOFF_STEPS],
        }
    }

    /// The number of events that wait, or whose removal is only proposed.
    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.given_up_count
    }

    pub(crate) fn is_over_full(&self) -> bool {
        self.queues.total() > self.max
    }

    /// When the oldest event began to wait, in Unix milliseconds.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        let events = self.queues.oldest().filter_map(|slot| self.events.get(slot));
        events.map(|event| event.since_ms).min()
    }

    /// The event's id in the log.
    pub(crate) fn id(&self, event: &UndeliveredEvent) -> u64 {
        event_id(self.prefix, event.payment, event.ordinal)
    }

    /// The event's ID for gateways and operators. Aliases use ordinal 0, which no event has.
    pub(crate) fn external_id(&self, event: &UndeliveredEvent) -> u64 {
        if event.alias == 0 { self.id(event) } else { event_id(self.prefix, event.alias, 0) }
    }

    /// Converts an external ID to the ID in the log. An event with an alias is not found by its log
    /// ID, because a gateway may know that ID from another event, lost in a restore.
    pub(crate) fn logged_id(&self, external: u64) -> Option<u64> {
        if self.aliases.is_empty() {
            return Some(external);
        }
        let id = self.aliases.get(&external).copied().unwrap_or(external);
        let event = self.events.get(*self.slots.get(&id)?)?;
        (self.external_id(event) == external).then_some(id)
    }

    /// Adds a new event and returns its slab index.
    pub(crate) fn add(&mut self, event: UndeliveredEvent) -> u32 {
        let slot = self.events.insert(event);
        self.queues.add(&mut self.events, slot);
        self.note_alias(&event);
        // Ids repeat after 1024 events of one payment.
        if let Some(before) = self.slots.insert(self.id(&event), slot) {
            self.unlink(before);
            self.events.remove(before);
        }
        slot
    }

    fn note_alias(&mut self, event: &UndeliveredEvent) {
        if event.alias > 0 {
            self.aliases.insert(self.external_id(event), self.id(event));
        }
    }

    pub(crate) fn remove(&mut self, slot: u32) {
        self.unlink(slot);
        if let Some(event) = self.events.remove(slot) {
            self.slots.remove(&self.id(&event));
            if event.alias > 0 {
                self.aliases.remove(&self.external_id(&event));
            }
        }
    }

    /// Unlinks an event from the lists of its stage.
    fn unlink(&mut self, slot: u32) {
        let Some(stage) = self.events.get(slot).map(|event| event.stage) else { return };
        match stage {
            Stage::Idle => {}
            Stage::Offered { step: pause } => {
                self.offered[usize::from(pause)].remove(&mut self.events, slot, BY_STAGE);
            }
            Stage::Removing => return,
            Stage::GivenUp => {
                self.given_up.remove(&mut self.events, slot, BY_STAGE);
                self.given_up_count -= 1;
                return;
            }
        }
        self.queues.remove(&mut self.events, slot);
    }

    /// A payment's waiting events, oldest first. `events` is how many it has ever had.
    pub(crate) fn waiting(
        &self,
        sequence: u64,
        events: u32,
    ) -> impl Iterator<Item = &UndeliveredEvent> {
        let last = if self.slots.is_empty() { 0 } else { events };
        (oldest_held(events)..=last).filter_map(move |ordinal| {
            let slot = *self.slots.get(&event_id(self.prefix, sequence, ordinal))?;
            let event = self.events.get(slot)?;
            let matches = event.payment == sequence && event.ordinal == ordinal;
            (matches && event.stage != Stage::GivenUp).then_some(event)
        })
    }

    /// Whether a payment has a waiting or given-up event. `events` is how many it ever had.
    pub(crate) fn has_events(&self, sequence: u64, events: u32) -> bool {
        let last = if self.slots.is_empty() { 0 } else { events };
        (oldest_held(events)..=last).any(|ordinal| {
            let slot = self.slots.get(&event_id(self.prefix, sequence, ordinal));
            let event = slot.and_then(|slot| self.events.get(*slot));
            event.is_some_and(|event| event.payment == sequence && event.ordinal == ordinal)
        })
    }

    /// Restores a waiting event from a checkpoint. Returns `false` if its ID is taken.
    pub(crate) fn restore(&mut self, event: UndeliveredEvent) -> bool {
        let free = !self.slots.contains_key(&self.id(&event));
        if free {
            self.add(event);
        }
        free
    }

    /// Sorts each merchant's events by age after loading a checkpoint, which holds them by payment.
    pub(crate) fn finish_restore(&mut self) {
        let key = |slot: &u32| self.events.get(*slot).map(|event| (event.since_ms, *slot));
        let waits =
            |slot: &u32| self.events.get(*slot).is_some_and(|event| event.stage != Stage::GivenUp);
        let mut slots: Vec<u32> = self.events.indexes().filter(waits).collect();
        slots.sort_unstable_by_key(key);
        self.queues = EventQueues::default();
        for slot in slots {
            self.queues.add(&mut self.events, slot);
        }
    }

    /// The events that were given up, newest first.
    pub(crate) fn given_up(&self) -> impl Iterator<Item = &UndeliveredEvent> {
        let mut at = self.given_up.last;
        std::iter::from_fn(move || {
            let event = self.events.get(at)?;
            at = list::prev_given_up(event);
            Some(event)
        })
    }

    /// The payment whose event is the next to leave the given-up list.
    pub(crate) fn oldest_given_up(&self) -> Option<u64> {
        self.events.get(self.given_up.first).map(|event| event.payment)
    }

    /// Moves an event to the end of the given-up list.
    pub(super) fn give_up(&mut self, slot: u32, at_ms: u64) {
        self.unlink(slot);
        if let Some(event) = self.events.get_mut(slot) {
            (event.stage, event.since_ms) = (Stage::GivenUp, at_ms);
        }
        self.given_up.push(&mut self.events, slot, BY_STAGE);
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
        if let Some(&slot) = self.slots.get(&self.id(&event)) {
            self.give_up(slot, event.since_ms);
        }
        true
    }
}

/// The part of an event id that names cell and shard.
pub(crate) fn event_prefix(event_id: u64) -> u16 {
    (event_id >> 54) as u16
}

/// Packs an event ID: 10 bits of prefix, 10 of ordinal, and 44 of payment sequence.
pub(crate) fn event_id(prefix: u16, sequence: u64, ordinal: u32) -> u64 {
    u64::from(prefix) << 54 | u64::from(ordinal & 1023) << 44 | sequence
}

/// The lowest event ordinal that may still be held for a payment with `events` events. Ids repeat
/// after 1024, and the later event replaces the earlier.
pub(crate) fn oldest_held(events: u32) -> u32 {
    events.saturating_sub(1023).max(1)
}

pub(crate) fn event_payment(event_id: u64) -> u64 {
    event_id & ((1 << 44) - 1)
}

/// The capacity of the given-up list, beyond which the oldest events are dropped.
pub const GIVEN_UP_MAX: usize = 10_000;
