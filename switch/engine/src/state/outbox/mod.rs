//! The outbox of outcome events for gateways. Delivery is at least once: it repeats until a gateway
//! acknowledges the event or the leader gives it up.
//!
//! The waiting and the given-up events are replicated. Subscriptions are local to this site. The
//! subscriber that an event was last offered to, and the time of its next offer, are volatile state
//! of the leader. Tested in `tests/events.rs`.
//!
//! | file | what |
//! |---|---|
//! | `offer` | delivery: choice of subscriber, and retries |
//! | `given_up` | the list of events that were given up; operators send them again |
//! | `receivers` | the gateways that may receive an event |
//! | `resend` | rebuilding a delivered event |
//! | `shares`, `row` | each merchant's events by age; the merchant with the most |
//! | `subscribers` | subscriptions by gateway |
//! | `view` | a payment's events, for operators |
//! | `webhooks` | stored webhooks: who gets their events, and the recent attempts |

mod given_up;
mod offer;
mod receivers;
mod resend;
mod row;
mod shares;
mod subscribers;
mod view;
mod webhooks;

pub use given_up::{GIVEN_UP_MAX, GivenUpEvents};
pub use view::{EventView, HeldEvent};
pub(super) use webhooks::Audience;
pub use webhooks::{WebhookAttempt, WebhookState};

use super::Engine;
use super::order::PayFlags;
use super::output::EventParts;
use super::store::hasher::FoldHasher;
use super::store::slab::Slab;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::ShortText;
use protocol::message::{Event, Moved, PayerAmount};
use row::{BY_TURN, Link, Row};
use shares::Shares;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use subscribers::Subscribers;

/// An event's delivery stage. Only `GivenUp` is replicated; the other stages are local to the
/// leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not offered to any subscriber at present.
    Idle,
    /// Offered, and queued for a retry with the other events that have the same pause.
    Offered { pause: u8 },
    /// Its removal is proposed.
    Leaving,
    /// Not acknowledged in time. Operators may send it again.
    GivenUp,
}

/// An event that no gateway has acknowledged.
#[derive(Clone, Copy)]
pub(super) struct UndeliveredEvent {
    pub(super) payment: u64,
    /// Sequence within the payment.
    pub(super) number: u32,
    /// Since when it waits, or is given up, Unix milliseconds.
    pub(super) since_ms: u64,
    pub(super) state: OrderState,
    pub(super) reason: Reason,
    /// The refund's slab index, if the event is about a refund.
    pub(super) refund: Option<u32>,
    pub(super) refund_state: RefundState,
    /// Stands for payment and number in the id that gateways see; 0: nothing does.
    pub(super) alias: u64,
    /// The payment's refunded total at its creation. From level 9 on.
    pub(super) refunded: Option<i64>,
    /// Its payment is a try of a link or code.
    pub(super) is_checkout: bool,
    merchant: u32,
    by_age: Link,
    by_turn: Link,
    stage: Stage,
    /// Volatile: how often this leader offered it.
    offers: u8,
    /// Volatile: gateway and subscription that it was offered to last.
    gateway: u16,
    subscription: u32,
    /// Volatile: the outbox's `edition` at that offer.
    offered_in: u32,
    /// Volatile: when it is offered again, monotonic microseconds.
    due_us: u64,
}

impl UndeliveredEvent {
    /// A new idle event, identified by its payment and its number within that payment.
    pub(super) fn new(
        (payment, number): (u64, u32),
        merchant: u32,
        (state, reason): (OrderState, Reason),
        refund: Option<u32>,
        refund_state: RefundState,
        since_ms: u64,
    ) -> Self {
        Self {
            payment,
            number,
            since_ms,
            state,
            reason,
            refund,
            refund_state,
            alias: 0,
            refunded: None,
            is_checkout: false,
            merchant,
            by_age: Link::NONE,
            by_turn: Link::NONE,
            stage: Stage::Idle,
            offers: 0,
            gateway: 0,
            subscription: 0,
            offered_in: 0,
            due_us: 0,
        }
    }
}

pub(super) struct Outbox {
    /// Names cell and shard in the ids of events.
    prefix: u16,
    /// Most events that may wait; above it the leader gives up the oldest.
    max: usize,
    events: Slab<UndeliveredEvent>,
    places: HashMap<u64, u32, BuildHasherDefault<FoldHasher>>,
    /// The ids in the log of the events that have an alias, by the id that gateways see.
    aliases: HashMap<u64, u64, BuildHasherDefault<FoldHasher>>,
    /// The events that wait.
    shares: Shares,
    /// The events that were given up, oldest first.
    given_up: Row,
    pub(super) given_up_count: usize,
    /// Events ever given up, from the level on that lists them.
    pub(super) given_up_total: u64,
    /// Created and not offered yet.
    fresh: VecDeque<u32>,
    /// Offered events, one list for each pause, each in order of due time.
    offered: [Row; offer::PAUSES],
    /// By [`Audience`].
    subscribers: [Subscribers; 2],
    /// Counts the changes to subscriptions and to merchants' allowed gateways.
    edition: u32,
    /// The rescan after such a change, by [`Audience`]: it rests while those subscribers are paused.
    scans: [offer::Scan; 2],
    /// The rescan retries every event that was last offered before this `edition`.
    retried_in: u32,
    attempts: webhooks::Attempts,
    /// No backlog is offered until then, monotonic microseconds.
    rests_until_us: u64,
    /// When the leader last warned of events that it gives up, Unix milliseconds.
    warned_ms: u64,
    /// Events of the operator's command that is being applied.
    sent_again: u32,
}

impl Outbox {
    pub(super) fn new(prefix: u16, max: usize) -> Self {
        Self {
            prefix,
            max,
            events: Slab::new(),
            places: HashMap::default(),
            aliases: HashMap::default(),
            shares: Shares::default(),
            given_up: Row::EMPTY,
            given_up_count: 0,
            given_up_total: 0,
            fresh: VecDeque::new(),
            offered: [Row::EMPTY; offer::PAUSES],
            subscribers: Default::default(),
            edition: 1,
            scans: Default::default(),
            retried_in: 0,
            attempts: webhooks::Attempts::default(),
            rests_until_us: 0,
            warned_ms: 0,
            sent_again: 0,
        }
    }

    /// Events that wait, or whose removal is only proposed.
    pub(super) fn len(&self) -> usize {
        self.places.len() - self.given_up_count
    }

    /// Since when the oldest event waits, Unix milliseconds.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        let events = self.shares.oldest().filter_map(|place| self.events.get(place));
        events.map(|event| event.since_ms).min()
    }

    /// The event's id in the log.
    fn id(&self, event: &UndeliveredEvent) -> u64 {
        event_id(self.prefix, event.payment, event.number)
    }

    /// The event's id for gateways and operators. No event of a payment has the number 0.
    fn shown_id(&self, event: &UndeliveredEvent) -> u64 {
        if event.alias == 0 { self.id(event) } else { event_id(self.prefix, event.alias, 0) }
    }

    /// The log's id of the event that gateways know by `shown`. The log's id of an event with an
    /// alias may be the one that a lost event had.
    pub(super) fn logged_id(&self, shown: u64) -> Option<u64> {
        if self.aliases.is_empty() {
            return Some(shown);
        }
        let id = self.aliases.get(&shown).copied().unwrap_or(shown);
        let event = self.events.get(*self.places.get(&id)?)?;
        (self.shown_id(event) == shown).then_some(id)
    }

    /// Adds a new event and returns its slab index.
    fn add(&mut self, event: UndeliveredEvent) -> u32 {
        let place = self.events.insert(event);
        self.shares.add(&mut self.events, place);
        self.note_alias(&event);
        // Ids repeat after 1024 events of one payment.
        if let Some(before) = self.places.insert(self.id(&event), place) {
            self.take_out(before);
            self.events.remove(before);
        }
        place
    }

    fn note_alias(&mut self, event: &UndeliveredEvent) {
        if event.alias > 0 {
            self.aliases.insert(self.shown_id(event), self.id(event));
        }
    }

    /// Forgets an event.
    fn remove(&mut self, place: u32) {
        self.take_out(place);
        if let Some(event) = self.events.remove(place) {
            self.places.remove(&self.id(&event));
            if event.alias > 0 {
                self.aliases.remove(&self.shown_id(&event));
            }
        }
    }

    /// Unlinks an event from the lists of its stage.
    fn take_out(&mut self, place: u32) {
        let Some(stage) = self.events.get(place).map(|event| event.stage) else { return };
        match stage {
            Stage::Idle => {}
            Stage::Offered { pause } => {
                self.offered[usize::from(pause)].remove(&mut self.events, place, BY_TURN);
            }
            Stage::Leaving => return,
            Stage::GivenUp => {
                self.given_up.remove(&mut self.events, place, BY_TURN);
                self.given_up_count -= 1;
                return;
            }
        }
        self.shares.remove(&mut self.events, place);
    }

    /// The waiting events of a payment, oldest first. `events`: how many it ever had.
    pub(super) fn waiting(
        &self,
        sequence: u64,
        events: u32,
    ) -> impl Iterator<Item = &UndeliveredEvent> {
        let last = if self.places.is_empty() { 0 } else { events };
        (oldest_held(events)..=last).filter_map(move |number| {
            let place = *self.places.get(&event_id(self.prefix, sequence, number))?;
            let event = self.events.get(place)?;
            let itself = event.payment == sequence && event.number == number;
            (itself && event.stage != Stage::GivenUp).then_some(event)
        })
    }

    /// Whether a payment has a waiting or given-up event. `events`: how many it ever had.
    pub(super) fn has_events(&self, sequence: u64, events: u32) -> bool {
        let last = if self.places.is_empty() { 0 } else { events };
        (oldest_held(events)..=last).any(|number| {
            let place = self.places.get(&event_id(self.prefix, sequence, number));
            let event = place.and_then(|place| self.events.get(*place));
            event.is_some_and(|event| event.payment == sequence && event.number == number)
        })
    }

    /// Takes a waiting event of a checkpoint; `false` when its id is taken.
    pub(super) fn restore(&mut self, event: UndeliveredEvent) -> bool {
        let free = !self.places.contains_key(&self.id(&event));
        if free {
            self.add(event);
        }
        free
    }

    /// Sorts each merchant's events by age after a restore: checkpoints hold them by payment.
    pub(super) fn restored(&mut self) {
        let key = |place: &u32| self.events.get(*place).map(|event| (event.since_ms, *place));
        let waits = |place: &u32| {
            self.events.get(*place).is_some_and(|event| event.stage != Stage::GivenUp)
        };
        let mut places: Vec<u32> = self.events.indexes().filter(waits).collect();
        places.sort_unstable_by_key(key);
        self.shares = Shares::default();
        for place in places {
            self.shares.add(&mut self.events, place);
        }
    }
}

/// The part of an event id that names cell and shard.
pub(super) fn event_prefix(event_id: u64) -> u16 {
    (event_id >> 54) as u16
}

/// Prefix 10 bits, number within the payment 10, payment sequence 44.
pub(super) fn event_id(prefix: u16, sequence: u64, number: u32) -> u64 {
    u64::from(prefix) << 54 | u64::from(number & 1023) << 44 | sequence
}

/// The lowest event number that may still be held for a payment with `events` events. Ids repeat
/// after 1024, and the later event replaces the earlier.
pub(super) fn oldest_held(events: u32) -> u32 {
    events.saturating_sub(1023).max(1)
}

/// The payment that an event id belongs to.
pub(super) fn event_payment(event_id: u64) -> u64 {
    event_id & ((1 << 44) - 1)
}

impl Engine {
    /// Creates the event for a final outcome. Runs on every replica.
    pub(super) fn create_event(&mut self, sequence: u64, refund: Option<u32>, at_ms: u64) {
        let order = &mut self.orders[sequence];
        if !order.notify {
            return;
        }
        order.events += 1;
        let (number, refunded) = (order.events, order.refunded);
        self.add_event((sequence, number), refund, refunded, at_ms);
    }

    #[inline]
    fn add_event(
        &mut self,
        (sequence, number): (u64, u32),
        refund: Option<u32>,
        refunded: i64,
        at_ms: u64,
    ) {
        let about = refund.and_then(|place| self.orders.refunds.get(place));
        let order = &self.orders[sequence];
        let reason = about.map_or(order.reason, |refund| refund.reason);
        let refund_state = about.map_or(RefundState::None, |refund| refund.state);
        let event = UndeliveredEvent::new(
            (sequence, number),
            order.merchant,
            (order.state, reason),
            refund,
            refund_state,
            at_ms,
        );
        let place = self.outbox.add(UndeliveredEvent {
            alias: self.ids.take_alias(),
            refunded: self.level.keeps_context().then_some(refunded),
            is_checkout: order.flags.has(PayFlags::CHECKOUT),
            ..event
        });
        if self.term.is_some() {
            self.outbox.fresh.push_back(place);
        }
    }

    fn parts_of(&self, event: &UndeliveredEvent, audience: Audience) -> EventParts {
        let order = &self.orders[event.payment];
        let refund = event.refund.and_then(|place| self.orders.refunds.get(place));
        EventParts {
            moved: order.other_amount().filter(|_| event.refund.is_none()).map(Moved),
            channel_ref: refund.map_or_else(|| order.attempt.reference().0, |it| it.channel_ref),
            origin: refund.and_then(|it| it.kind.origin()),
            needs_endpoint: audience == Audience::Webhooks,
            labels: self.orders.labels(event.payment),
            link_id: order.link_id(),
            refunded: event.refunded,
            payer_amount: self.orders.payer_amount(event.payment).map(PayerAmount),
        }
    }

    fn event_of(&self, event: &UndeliveredEvent) -> Event {
        let order = &self.orders[event.payment];
        let refund = event.refund.and_then(|place| self.orders.refunds.get(place));
        Event {
            event_id: self.outbox.shown_id(event),
            sequence: event.number,
            mch_id: self.merchants.at(order.merchant).merchant.mch_id,
            out_trade_no: order.out_trade_no,
            transaction_id: self.transaction_id(event.payment),
            state: event.state,
            reason: event.reason,
            out_refund_no: refund
                .map(|refund| ShortText::from(refund.out_refund_no))
                .unwrap_or_default(),
            refund_state: event.refund_state,
            amount: refund.map_or(order.counted(), |refund| refund.amount),
            currency: order.currency,
            // An event is created when its payment or refund ends.
            at_ms: refund.map_or(order.finished_ms, |refund| refund.finished_ms),
        }
    }
}
