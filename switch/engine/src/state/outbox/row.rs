//! A row is a doubly linked list of events through the slab that holds them, so that removal from
//! the middle takes constant time and leaves nothing behind. Tested with the shares.

use super::UndeliveredEvent;
use crate::collections::{NIL, Slab};

/// An event's neighbours in one row.
#[derive(Clone, Copy)]
pub(crate) struct Link {
    before: u32,
    after: u32,
}

impl Link {
    pub(super) const NONE: Self = Self { before: NIL, after: NIL };
}

/// Which of an event's links a row uses.
type Of = fn(&mut UndeliveredEvent) -> &mut Link;

/// The links of a merchant's events, by age.
pub(super) const BY_AGE: Of = |event| &mut event.by_age;
/// The links of events that wait for their next turn, or were given up.
pub(super) const BY_TURN: Of = |event| &mut event.by_turn;

/// The ends of a row.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub(crate) first: u32,
    pub(super) last: u32,
}

impl Row {
    pub(super) const EMPTY: Self = Self { first: NIL, last: NIL };

    pub(super) fn push(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32, of: Of) {
        let before = std::mem::replace(&mut self.last, place);
        if let Some(event) = events.get_mut(place) {
            *of(event) = Link { before, after: NIL };
        }
        match events.get_mut(before) {
            Some(event) => of(event).after = place,
            None => self.first = place,
        }
    }

    pub(super) fn push_front(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32, of: Of) {
        let after = std::mem::replace(&mut self.first, place);
        if let Some(event) = events.get_mut(place) {
            *of(event) = Link { before: NIL, after };
        }
        match events.get_mut(after) {
            Some(event) => of(event).before = place,
            None => self.last = place,
        }
    }

    /// Unlinks an event, which must be in this row.
    pub(super) fn remove(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32, of: Of) {
        let Some(event) = events.get_mut(place) else { return };
        let Link { before, after } = std::mem::replace(of(event), Link::NONE);
        match events.get_mut(before) {
            Some(event) => of(event).after = after,
            None => self.first = after,
        }
        match events.get_mut(after) {
            Some(event) => of(event).before = before,
            None => self.last = before,
        }
    }
}

/// The slab index of the given-up event before this one.
pub(super) fn before(event: &UndeliveredEvent) -> u32 {
    event.by_turn.before
}

/// The slab index of the same merchant's waiting event before this one.
pub(crate) fn older(event: &UndeliveredEvent) -> u32 {
    event.by_age.before
}
