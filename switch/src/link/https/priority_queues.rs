//! One queue for each [`Priority`], served by weighted round robin. No I/O.

use crate::engine::output::Priority::{self, Bulk, Normal, Recovery, Urgent};
use std::collections::VecDeque;

/// The round-robin schedule. A turn that its class cannot use goes to the most urgent that can.
const TURNS: [Priority; 10] =
    [Urgent, Recovery, Normal, Urgent, Recovery, Normal, Urgent, Recovery, Normal, Bulk];
/// The schedule while the provider's limit applies. Under [`TURNS`], the requests of
/// payments in doubt would crowd out new sales.
const EVEN_TURNS: [Priority; 10] =
    [Urgent, Normal, Recovery, Normal, Urgent, Normal, Recovery, Normal, Bulk, Normal];

pub(super) struct PriorityQueues<T> {
    pub(super) queues: [VecDeque<T>; 4],
    /// Whether [`EVEN_TURNS`] is in use.
    pub(super) is_even: bool,
    turn: usize,
}

impl<T> Default for PriorityQueues<T> {
    fn default() -> Self {
        Self { queues: Default::default(), is_even: false, turn: 0 }
    }
}

impl<T> PriorityQueues<T> {
    pub(super) fn push(&mut self, priority: Priority, item: T) {
        self.queues[priority as usize].push_back(item);
    }

    /// Returns the next item of a class that `may_start`. An item that `is_late` uses no turn, or
    /// in a lasting overload a class would spend its whole share on late items.
    pub(super) fn pop(
        &mut self,
        may_start: impl Fn(Priority) -> bool,
        is_late: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let turns = if self.is_even { EVEN_TURNS } else { TURNS };
        let mut classes = [turns[self.turn], Urgent, Recovery, Normal, Bulk].into_iter();
        let item =
            classes.find_map(|it| self.queues[it as usize].pop_front_if(|_| may_start(it)))?;
        if !is_late(&item) {
            self.turn = (self.turn + 1) % TURNS.len();
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How 100 turns are divided. Every second bulk item is late.
    fn served(classes: &[Priority]) -> [usize; 4] {
        let mut queues = PriorityQueues::default();
        for (at, &class) in (0..200).flat_map(|at| classes.iter().map(move |it| (at, it))) {
            queues.push(class, (class, class == Bulk && at % 2 == 0));
        }
        let all = std::iter::from_fn(|| queues.pop(|_| true, |it| it.1));
        let all = Vec::from_iter(all.filter(|it| !it.1).take(100));
        [Urgent, Recovery, Normal, Bulk].map(|class| all.iter().filter(|it| it.0 == class).count())
    }

    #[test]
    fn urgent_work_goes_first_and_no_class_starves() {
        assert_eq!(served(&[Urgent, Recovery, Normal, Bulk]), [30, 30, 30, 10]);
        assert_eq!(served(&[Urgent, Normal, Bulk]), [60, 0, 30, 10]);
        assert_eq!(served(&[Recovery, Normal]), [0, 70, 30, 0]);
        assert_eq!(served(&[Normal, Bulk]), [0, 0, 90, 10]);
        assert_eq!(served(&[Bulk]), [0, 0, 0, 100]);
    }
}
