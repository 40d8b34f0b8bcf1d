//! The new leader's side of a handover. A former leader sends a list of its in-flight provider
//! requests, and later forwards their responses, which the new leader waits for. A request is the
//! *only copy* if it was never resent: only then does "not sent" prove that the provider lacks it.
//!
//! A former leader that has stalled sends its list late. A card purchase without a response would
//! be reversed, so such purchases wait for the list, unless that leader's process has exited.

use std::collections::{BTreeMap, VecDeque};

use super::packet::Entry;
use crate::engine::input::{Evidence, OperationId};
use crate::engine::{Engine, Input, Now};

/// The most listed requests per shard. Further ones have an unknown outcome, as after a crash.
const LISTED_MAX: usize = 1 << 18;
/// How often timeouts are checked. A last-moment response also gets this long to arrive.
const SWEEP_US: u64 = 100_000;
/// How long a new leader waits for its predecessor's list.
const LIST_WAIT_US: u64 = 2_000_000;

struct Listed {
    entry: Entry,
    sender: u8,
    due_us: u64,
}

#[derive(Default)]
pub(in crate::worker) struct Expected {
    /// By packed operation ID.
    listed: BTreeMap<u64, Listed>,
    /// Finished entries to pass to the engine. Those without a response will get none.
    ended: VecDeque<Entry>,
    sweep_due_us: u64,
    /// The last two terms in the applied log. A leader acts only after it has committed an entry,
    /// so nobody has acted in the terms between them.
    terms: [Option<u64>; 2],
    /// The last site that led, while its process may be running, and its term.
    predecessor: Option<u8>,
    followed_term: u64,
    list_due_us: Option<u64>,
}

impl Expected {
    pub(super) fn applied(&mut self, term: u64) {
        if self.terms[1] != Some(term) {
            self.terms = [self.terms[1], Some(term)];
        }
    }

    /// Forgets the last terms, because a snapshot hides the terms that it covers.
    pub(in crate::worker) fn skipped_blocks(&mut self) {
        self.terms = [None; 2];
    }

    pub(super) fn receive(&mut self, sender: u8, entry: Entry, now: Now) {
        let progress = |it: &Entry| (it.term, it.is_only_copy, it.response.is_some());
        let key = entry.operation.pack();
        let is_newer = match self.listed.get(&key) {
            // Accept a first response even if `is_only_copy` has become false, which happens when
            // its sender has led again and may have resent the request.
            Some(known) if known.entry.response.is_none() && entry.response.is_some() => {
                entry.term >= known.entry.term
            }
            Some(known) => progress(&entry) > progress(&known.entry),
            None => self.listed.len() < LISTED_MAX,
        };
        if is_newer {
            self.ended.extend(entry.response.is_some().then(|| entry.clone()));
            let due_us = now.mono_us + u64::from(entry.left_us) + SWEEP_US;
            self.listed.insert(key, Listed { entry, sender, due_us });
        }
    }

    /// Returns the requests that a new leader waits for, and queues the responses that it has.
    pub(super) fn lead(&mut self) -> impl Iterator<Item = OperationId> {
        let entries = self.listed.values().map(|it| &it.entry);
        self.ended = entries.clone().filter(|it| it.response.is_some()).cloned().collect();
        entries.map(|it| it.operation)
    }

    pub(super) fn follow(&mut self, leader: u8, term: u64) {
        // A dead leader's last packets can arrive after its exit was detected.
        if term > self.followed_term {
            (self.predecessor, self.followed_term) = (Some(leader), term);
        }
    }

    pub(super) fn await_list(&mut self, engine: &mut Engine, now: Now) {
        if self.predecessor.is_some() {
            self.list_due_us = Some(now.mono_us + LIST_WAIT_US);
            engine.await_list();
        }
    }

    pub(super) fn awaits_list(&self) -> bool {
        self.list_due_us.is_some()
    }

    /// Ends the wait for a list. What has been listed meanwhile keeps its own timeout.
    pub(super) fn expire_unlisted(&mut self, engine: &mut Engine, now: Now) {
        if self.list_due_us.take_if(|it| *it <= now.mono_us || self.predecessor.is_none()).is_some()
        {
            let lost = |operation| Entry {
                operation,
                term: 0,
                left_us: 0,
                is_only_copy: false,
                response: None,
            };
            let open = engine.stop_awaiting_list();
            self.ended.extend(open.filter(|it| !self.listed.contains_key(&it.pack())).map(lost));
        }
    }

    /// Handles the exit of a site's process, which has closed its connections to providers.
    pub(in crate::worker) fn sender_gone(&mut self, site: u8) {
        self.predecessor.take_if(|it| *it == site);
        self.give_up(|it| it.sender == site && it.entry.response.is_none());
    }

    pub(super) fn expire(&mut self, now: Now) {
        if now.mono_us >= self.sweep_due_us {
            self.sweep_due_us = now.mono_us + SWEEP_US;
            self.give_up(|it| it.due_us <= now.mono_us);
        }
    }

    fn give_up(&mut self, is_over: impl Fn(&Listed) -> bool) {
        let over = self.listed.extract_if(.., |_, it| is_over(it)).map(|(_, it)| it.entry);
        self.ended.extend(over.filter(|it| it.response.is_none()));
    }

    /// The next response for the leader of `term`. A follower's engine ignores it.
    pub(super) fn next_input(&mut self, term: u64) -> Option<Input<'static>> {
        let entry = self.ended.pop_front()?;
        let is_successor =
            entry.term.checked_add(1) == Some(term) || self.terms == [Some(entry.term), Some(term)];
        Some(Input::Forwarded {
            operation: entry.operation,
            evidence: entry.response.unwrap_or(Evidence::Lost),
            // A leader in between may have sent another copy.
            is_only_copy: entry.is_only_copy && is_successor,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_taken_after_its_sender_has_led_again() {
        let (operation, mut expected) = (OperationId::unpack(1), Expected::default());
        for (is_only_copy, response) in [(true, None), (false, Some(Evidence::Duplicate))] {
            let entry = Entry { operation, term: 5, left_us: 0, is_only_copy, response };
            expected.receive(1, entry, Now::default());
        }
        let input = expected.next_input(8);
        assert!(matches!(input, Some(Input::Forwarded { evidence: Evidence::Duplicate, .. })));
    }

    #[test]
    fn a_term_without_a_leader_is_skipped_unless_a_snapshot_may_hide_one() {
        const SNAPSHOT: u64 = 0;
        for (log, counts) in [([5, 7, 7], true), ([5, 6, 7], false), ([5, SNAPSHOT, 7], false)] {
            let (operation, response) = (OperationId::unpack(1), Some(Evidence::NotSent));
            let entry = Entry { operation, term: 5, left_us: 0, is_only_copy: true, response };
            let mut expected = Expected::default();
            for term in log {
                if term == SNAPSHOT { expected.skipped_blocks() } else { expected.applied(term) }
            }
            expected.receive(1, entry, Now::default());
            let input = expected.next_input(7);
            assert!(
                matches!(input, Some(Input::Forwarded { is_only_copy, .. }) if is_only_copy == counts)
            );
        }
    }

    #[test]
    fn only_the_direct_predecessor_can_vouch_for_a_single_copy() {
        for (is_only_copy, term, counts) in [(true, 6, true), (true, 7, false), (false, 6, false)] {
            let (operation, response) = (OperationId::unpack(1), Some(Evidence::NotSent));
            let entry = Entry { operation, term: 5, left_us: 0, is_only_copy, response };
            let mut expected = Expected::default();
            expected.receive(1, entry, Now::default());
            let input = expected.next_input(term);
            assert!(
                matches!(input, Some(Input::Forwarded { is_only_copy, .. }) if is_only_copy == counts)
            );
        }
    }
}
