//! Each merchant's queue in the outbox: its waiting events by age, and which merchant has the most.
//! Every event updates the counts, so an update takes constant time regardless of the number of
//! merchants.
//!
//! Merchants are ranked by their number of events. `above[n]` merchants have more than `n`; so
//! those with exactly `n` have the ranks from `above[n]` up to `above[n - 1]`, and one that gains
//! or loses an event swaps ranks with the first or last of them.

use super::UndeliveredEvent;
use super::list::{BY_AGE, EventList};
use crate::collections::{NIL, Slab};

/// One merchant's part of the outbox. Everything but its events is local to this leader.
pub(crate) struct EventQueue {
    /// The waiting events, oldest first.
    events: EventList,
    count: u32,
    /// How many of the events are from payment links and collection codes.
    checkout_count: u32,
    rank: u32,
    /// The gateway that last acknowledged an event: an ordinary one, and one that only gateways
    /// with `checkout_events` receive.
    pub(crate) last_gateways: [Option<u16>; 2],
    /// The *epoch* (count of changes to subscriptions) in which nobody could receive these events.
    pub(crate) unserved_epoch: u32,
    /// The merchant's events that were last sent before this epoch are due for a retry.
    pub(crate) retry_epoch: u32,
    /// When an event was last given up, in Unix milliseconds.
    pub(crate) given_up_ms: u64,
}

#[derive(Default)]
pub(crate) struct EventQueues {
    /// By the merchant's index in the directory.
    queues: Vec<EventQueue>,
    /// Merchants, the one with the most events first.
    ranked: Vec<u32>,
    above: Vec<u32>,
    total: usize,
}

impl EventQueues {
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn of(&mut self, merchant: u32) -> &mut EventQueue {
        while self.queues.len() <= merchant as usize {
            let rank = self.ranked.len() as u32;
            self.ranked.push(rank);
            self.queues.push(EventQueue {
                events: EventList::EMPTY,
                count: 0,
                checkout_count: 0,
                rank,
                last_gateways: [None; 2],
                unserved_epoch: 0,
                retry_epoch: 0,
                given_up_ms: 0,
            });
        }
        &mut self.queues[merchant as usize]
    }

    pub(crate) fn count(&self, merchant: u32) -> u32 {
        self.queues.get(merchant as usize).map_or(0, |queue| queue.count)
    }

    /// The slab index of a merchant's newest event, or `NIL`.
    pub(crate) fn newest(&self, merchant: u32) -> u32 {
        self.queues.get(merchant as usize).map_or(NIL, |queue| queue.events.last)
    }

    /// Adds the newest event of its merchant.
    pub(super) fn add(&mut self, events: &mut Slab<UndeliveredEvent>, slot: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(slot) else {
            return;
        };
        self.of(merchant).events.push(events, slot, BY_AGE);
        self.count_up(merchant, is_checkout);
    }

    /// Adds an event in front of all others of its merchant.
    pub(super) fn add_oldest(&mut self, events: &mut Slab<UndeliveredEvent>, slot: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(slot) else {
            return;
        };
        self.of(merchant).events.push_front(events, slot, BY_AGE);
        self.count_up(merchant, is_checkout);
    }

    pub(super) fn remove(&mut self, events: &mut Slab<UndeliveredEvent>, slot: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(slot) else {
            return;
        };
        self.of(merchant).events.remove(events, slot, BY_AGE);
        self.count_down(merchant, is_checkout);
    }

    /// The oldest event of the merchant that has the most.
    pub(crate) fn oldest_of_longest(&self) -> Option<u32> {
        let most = *self.ranked.first()?;
        Some(self.queues[most as usize].events.first).filter(|slot| *slot != NIL)
    }

    /// The oldest event of each merchant that has any.
    pub(super) fn oldest(&self) -> impl Iterator<Item = u32> + '_ {
        let any = self.above.first().copied().unwrap_or(0) as usize;
        self.ranked[..any].iter().map(|merchant| self.queues[*merchant as usize].events.first)
    }

    /// Yields (merchant, whether from the checkout, count) for each merchant with events.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (u32, bool, u32)> + '_ {
        let queues = self.ranked.iter().map(|of| (*of, &self.queues[*of as usize]));
        queues.take_while(|(_, it)| it.count > 0).flat_map(|(of, it)| {
            [(of, false, it.count - it.checkout_count), (of, true, it.checkout_count)]
        })
    }

    fn count_up(&mut self, merchant: u32, is_checkout: bool) {
        let EventQueue { count, rank, .. } = self.queues[merchant as usize];
        if self.above.len() == count as usize {
            self.above.push(0);
        }
        let first = self.above[count as usize];
        self.above[count as usize] += 1;
        self.swap_ranks(rank, first);
        self.queues[merchant as usize].count += 1;
        self.queues[merchant as usize].checkout_count += u32::from(is_checkout);
        self.total += 1;
    }

    fn count_down(&mut self, merchant: u32, is_checkout: bool) {
        let EventQueue { count, rank, .. } = self.queues[merchant as usize];
        debug_assert!(count > 0, "the event was counted");
        let Some(less) = count.checked_sub(1) else { return };
        self.above[less as usize] -= 1;
        let last = self.above[less as usize];
        self.swap_ranks(rank, last);
        self.queues[merchant as usize].count = less;
        self.queues[merchant as usize].checkout_count -= u32::from(is_checkout);
        self.total -= 1;
    }

    fn swap_ranks(&mut self, one: u32, other: u32) {
        if one == other {
            return;
        }
        self.ranked.swap(one as usize, other as usize);
        for rank in [one, other] {
            self.queues[self.ranked[rank as usize] as usize].rank = rank;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::code::{OrderState, Reason, RefundState};

    fn event(merchant: u32) -> UndeliveredEvent {
        let (state, reason) = (OrderState::Paid, Reason::None);
        UndeliveredEvent::new((1, 1), merchant, state, reason, None, RefundState::None, 0)
    }

    proptest! {
        /// Compares with a plain list: the merchant with the most events, and its oldest event.
        #[test]
        fn the_longest_queue_yields_its_oldest_event(
            steps in prop::collection::vec((0_u32..6, any::<prop::sample::Index>()), 1..300),
        ) {
            let (mut queues, mut events) = (EventQueues::default(), Slab::default());
            let mut plain: Vec<(u32, u32)> = Vec::new();
            for (merchant, which) in steps {
                if merchant == 5 && !plain.is_empty() {
                    let (_, slot) = plain.remove(which.index(plain.len()));
                    queues.remove(&mut events, slot);
                    events.remove(slot);
                } else {
                    let slot = events.insert(event(merchant));
                    queues.add(&mut events, slot);
                    plain.push((merchant, slot));
                }
                let count = |of: u32| plain.iter().filter(|(merchant, _)| *merchant == of).count();
                let oldest = |of: u32| plain.iter().find(|(merchant, _)| *merchant == of);
                prop_assert_eq!(queues.total(), plain.len());
                let found = queues.oldest_of_longest();
                let of = found.and_then(|slot| plain.iter().find(|(_, known)| *known == slot));
                prop_assert_eq!(of.is_some(), !plain.is_empty());
                if let Some((merchant, slot)) = of {
                    prop_assert_eq!(count(*merchant), (0..6).map(count).max().unwrap_or(0));
                    prop_assert_eq!(oldest(*merchant).map(|(_, slot)| slot), Some(slot));
                }
                let mut all: Vec<u32> = queues.oldest().collect();
                let mut expected: Vec<u32> =
                    (0..6).filter_map(|of| oldest(of).map(|(_, slot)| *slot)).collect();
                all.sort_unstable();
                expected.sort_unstable();
                prop_assert_eq!(all, expected);
            }
        }
    }
}
