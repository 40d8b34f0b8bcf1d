//! An intrusive doubly linked list of events in a slab, with removal in constant time.

use super::UndeliveredEvent;
use crate::collections::{NIL, Slab};

/// The slab indexes of an event's neighbours in one list.
#[derive(Clone, Copy)]
pub(crate) struct ListNode {
    prev: u32,
    next: u32,
}

impl ListNode {
    pub(super) const NONE: Self = Self { prev: NIL, next: NIL };
}

/// Selects which of an event's nodes a list uses.
type NodeOf = fn(&mut UndeliveredEvent) -> &mut ListNode;

/// The node for the list of a merchant's events, by age.
pub(super) const BY_AGE: NodeOf = |event| &mut event.by_age;
/// The node for the lists of events that await a retry or were given up.
pub(super) const BY_STAGE: NodeOf = |event| &mut event.by_stage;

#[derive(Clone, Copy)]
pub(crate) struct EventList {
    pub(crate) first: u32,
    pub(super) last: u32,
}

impl EventList {
    pub(super) const EMPTY: Self = Self { first: NIL, last: NIL };

    pub(super) fn push(&mut self, events: &mut Slab<UndeliveredEvent>, slot: u32, node: NodeOf) {
        let prev = std::mem::replace(&mut self.last, slot);
        if let Some(event) = events.get_mut(slot) {
            *node(event) = ListNode { prev, next: NIL };
        }
        match events.get_mut(prev) {
            Some(event) => node(event).next = slot,
            None => self.first = slot,
        }
    }

    pub(super) fn push_front(
        &mut self,
        events: &mut Slab<UndeliveredEvent>,
        slot: u32,
        node: NodeOf,
    ) {
        let next = std::mem::replace(&mut self.first, slot);
        if let Some(event) = events.get_mut(slot) {
            *node(event) = ListNode { prev: NIL, next };
        }
        match events.get_mut(next) {
            Some(event) => node(event).prev = slot,
            None => self.last = slot,
        }
    }

    /// Unlinks an event, which must be in this list.
    pub(super) fn remove(&mut self, events: &mut Slab<UndeliveredEvent>, slot: u32, node: NodeOf) {
        let Some(event) = events.get_mut(slot) else { return };
        let ListNode { prev, next } = std::mem::replace(node(event), ListNode::NONE);
        match events.get_mut(prev) {
            Some(event) => node(event).next = next,
            None => self.first = next,
        }
        match events.get_mut(next) {
            Some(event) => node(event).prev = prev,
            None => self.last = prev,
        }
    }
}

/// The slab index of the given-up event before this one.
pub(super) fn prev_given_up(event: &UndeliveredEvent) -> u32 {
    event.by_stage.prev
}

/// The slab index of the same merchant's waiting event before this one.
pub(crate) fn older(event: &UndeliveredEvent) -> u32 {
    event.by_age.prev
}
