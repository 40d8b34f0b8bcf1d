//! Each merchant's share of the outbox: its waiting events by age, and which merchant has the most.
//! Every event updates the counts, so an update takes constant time regardless of the number of
//! merchants.
//!
//! Merchants are ranked by their number of events. `above[n]` merchants have more than
//! `n`; so those with exactly `n` stand in the ranks from `above[n]` up to `above[n - 1]`,
//! and one that gains or loses an event changes places with the first or last of them.

use super::UndeliveredEvent;
use super::row::{BY_AGE, Row};
use crate::collections::{NIL, Slab};

/// One merchant's part of the outbox. Everything but its events is local to this leader.
pub(crate) struct Share {
    /// Its waiting events, oldest first.
    events: Row,
    count: u32,
    /// Those of links and codes.
    checkout_count: u32,
    rank: u32,
    /// The gateway that acknowledged its last event, by `Receivers::is_opt_in`.
    pub(crate) takers: [Option<u16>; 2],
    /// The outbox's `edition` in which no subscriber was allowed to receive its events.
    pub(crate) deserted_in: u32,
    /// As the outbox's `retried_in`, for this merchant.
    pub(crate) retried_in: u32,
    /// When one of its events was given up last, Unix milliseconds.
    pub(crate) given_up_ms: u64,
}

#[derive(Default)]
pub(crate) struct Shares {
    /// By the merchant's index in the directory.
    shares: Vec<Share>,
    /// Merchants, the one with the most events first.
    ranked: Vec<u32>,
    above: Vec<u32>,
    total: usize,
}

impl Shares {
    /// Events that wait, of all merchants.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn of(&mut self, merchant: u32) -> &mut Share {
        while self.shares.len() <= merchant as usize {
            let rank = self.ranked.len() as u32;
            self.ranked.push(rank);
            self.shares.push(Share {
                events: Row::EMPTY,
                count: 0,
                checkout_count: 0,
                rank,
                takers: [None; 2],
                deserted_in: 0,
                retried_in: 0,
                given_up_ms: 0,
            });
        }
        &mut self.shares[merchant as usize]
    }

    /// How many events of a merchant wait.
    pub(crate) fn count(&self, merchant: u32) -> u32 {
        self.shares.get(merchant as usize).map_or(0, |share| share.count)
    }

    /// The slab index of a merchant's newest event, or `NIL`.
    pub(crate) fn newest(&self, merchant: u32) -> u32 {
        self.shares.get(merchant as usize).map_or(NIL, |share| share.events.last)
    }

    /// Adds the newest event of its merchant.
    pub(super) fn add(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(place) else {
            return;
        };
        self.of(merchant).events.push(events, place, BY_AGE);
        self.count_up(merchant, is_checkout);
    }

    /// Adds an event in front of all others of its merchant.
    pub(super) fn add_oldest(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(place) else {
            return;
        };
        self.of(merchant).events.push_front(events, place, BY_AGE);
        self.count_up(merchant, is_checkout);
    }

    pub(super) fn remove(&mut self, events: &mut Slab<UndeliveredEvent>, place: u32) {
        let Some(&UndeliveredEvent { merchant, is_checkout, .. }) = events.get(place) else {
            return;
        };
        self.of(merchant).events.remove(events, place, BY_AGE);
        self.count_down(merchant, is_checkout);
    }

    /// The oldest event of the merchant that has the most.
    pub(crate) fn oldest_of_most(&self) -> Option<u32> {
        let most = *self.ranked.first()?;
        Some(self.shares[most as usize].events.first).filter(|place| *place != NIL)
    }

    /// The oldest event of each merchant that has any.
    pub(super) fn oldest(&self) -> impl Iterator<Item = u32> + '_ {
        let any = self.above.first().copied().unwrap_or(0) as usize;
        self.ranked[..any].iter().map(|merchant| self.shares[*merchant as usize].events.first)
    }

    /// Each merchant that has events: whether they are the checkout's, and their number.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (u32, bool, u32)> + '_ {
        let shares = self.ranked.iter().map(|of| (*of, &self.shares[*of as usize]));
        shares.take_while(|(_, it)| it.count > 0).flat_map(|(of, it)| {
            [(of, false, it.count - it.checkout_count), (of, true, it.checkout_count)]
        })
    }

    fn count_up(&mut self, merchant: u32, is_checkout: bool) {
        let Share { count, rank, .. } = self.shares[merchant as usize];
        if self.above.len() == count as usize {
            self.above.push(0);
        }
        let first = self.above[count as usize];
        self.above[count as usize] += 1;
        self.exchange(rank, first);
        self.shares[merchant as usize].count += 1;
        self.shares[merchant as usize].checkout_count += u32::from(is_checkout);
        self.total += 1;
    }

    fn count_down(&mut self, merchant: u32, is_checkout: bool) {
        let Share { count, rank, .. } = self.shares[merchant as usize];
        debug_assert!(count > 0, "the event was counted");
        let Some(less) = count.checked_sub(1) else { return };
        self.above[less as usize] -= 1;
        let last = self.above[less as usize];
        self.exchange(rank, last);
        self.shares[merchant as usize].count = less;
        self.shares[merchant as usize].checkout_count -= u32::from(is_checkout);
        self.total -= 1;
    }

    /// Exchanges the merchants of two ranks.
    fn exchange(&mut self, one: u32, other: u32) {
        if one == other {
            return;
        }
        self.ranked.swap(one as usize, other as usize);
        for rank in [one, other] {
            self.shares[self.ranked[rank as usize] as usize].rank = rank;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::code::{OrderState, Reason, RefundState};

    fn event(merchant: u32) -> UndeliveredEvent {
        let told = (OrderState::Paid, Reason::None);
        UndeliveredEvent::new((1, 1), merchant, told, None, RefundState::None, 0)
    }

    proptest! {
        /// Compares with a plain list: the merchant with the most events, and its oldest event.
        #[test]
        fn the_merchant_with_the_most_gives_its_oldest(
            steps in prop::collection::vec((0_u32..6, any::<prop::sample::Index>()), 1..300),
        ) {
            let (mut shares, mut events) = (Shares::default(), Slab::default());
            let mut plain: Vec<(u32, u32)> = Vec::new();
            for (merchant, which) in steps {
                if merchant == 5 && !plain.is_empty() {
                    let (_, place) = plain.remove(which.index(plain.len()));
                    shares.remove(&mut events, place);
                    events.remove(place);
                } else {
                    let place = events.insert(event(merchant));
                    shares.add(&mut events, place);
                    plain.push((merchant, place));
                }
                let count = |of: u32| plain.iter().filter(|(merchant, _)| *merchant == of).count();
                let oldest = |of: u32| plain.iter().find(|(merchant, _)| *merchant == of);
                prop_assert_eq!(shares.total(), plain.len());
                let found = shares.oldest_of_most();
                let of = found.and_then(|place| plain.iter().find(|(_, known)| *known == place));
                prop_assert_eq!(of.is_some(), !plain.is_empty());
                if let Some((merchant, place)) = of {
                    prop_assert_eq!(count(*merchant), (0..6).map(count).max().unwrap_or(0));
                    prop_assert_eq!(oldest(*merchant).map(|(_, place)| place), Some(place));
                }
                let mut all: Vec<u32> = shares.oldest().collect();
                let mut expected: Vec<u32> =
                    (0..6).filter_map(|of| oldest(of).map(|(_, place)| *place)).collect();
                all.sort_unstable();
                expected.sort_unstable();
                prop_assert_eq!(all, expected);
            }
        }
    }
}
