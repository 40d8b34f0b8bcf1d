//! The driver's view of several sites: each shard's leader, the silent sites, and the links that
//! carry hedged copies of a request.
//!
//! This module does no I/O and reads no clock. It is unused with a single site.

use super::slots::NO_LINK;
use crate::measure::BusinessState;
use protocol::code::Code;
use protocol::message::Leader;
use std::collections::HashMap;

/// How long a site waits for a provider before it responds: the default of `engine.sync_wait_ms`.
const PROVIDER_WAIT_NS: u64 = 2_000_000_000;
/// How long after `PROVIDER_WAIT_NS` a request is overdue, and is also sent to another site.
const OVERDUE_NS: u64 = 250_000_000;
/// A shard with an overdue request counts as leaderless after this long without a response.
const SHARD_SILENT_NS: u64 = 60_000_000;
/// The wait for a response from a site that may have failed or lost the shard.
const SUSPECT_NS: u64 = 60_000_000;
/// A link is quiet if no packet arrives for this long after a write. A running process acknowledges
/// packets within 5 ms.
pub(super) const LINK_QUIET_NS: u64 = 25_000_000;
/// A link that has been quiet for this long is reconnected.
pub(super) const LINK_RESET_NS: u64 = 500_000_000;
/// A sweep this late means that the generator stalled, and responses may wait in its sockets.
const SWEEP_LATE_NS: u64 = 30_000_000;
/// The backoff before the first retry. It doubles with each further try.
const BACKOFF_NS: u64 = 2_000_000;
const BACKOFF_DOUBLINGS: u8 = 3;
/// The wait before a hedged copy doubles at most this often.
const HEDGE_DOUBLINGS: u8 = 3;
/// The retry budget gains one hedged copy per this many responses, so overload causes few.
const RESPONSES_PER_COPY: u32 = 10;
const RETRY_BUDGET_MAX: u32 = 1_000;
/// The maximum number of duplicate responses that are awaited.
const DUPLICATES_MAX: usize = 1 << 16;

/// The driver's view of a shard.
#[derive(Clone, Copy, Default)]
struct Shard {
    /// The leader's site ID, or 0 if it is unknown.
    leader: u8,
    /// When the leader became known. Responses to older requests do not override it.
    learned_ns: u64,
    /// The term of the newest LEADER frame.
    term: u64,
    /// A site that recently failed to serve this shard, or 0 if there is none.
    avoid: u8,
    /// The time of the shard's last response.
    responded_ns: u64,
}

/// The routing state of a request in flight, kept beside its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Routing {
    pub(super) shard: u16,
    /// The link that carries an older copy, or `NO_LINK`.
    pub(super) other: u16,
    /// The number of retries so far.
    pub(super) tries: u8,
    /// Whether the newest copy was rejected or lost, so that only the older, suspect one remains.
    pub(super) fell_back: bool,
    /// When the request was last sent.
    pub(super) last_ns: u64,
}

/// The first response to a request whose other copy is still in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FirstResponse {
    /// The link that carries the other copy.
    pub(super) link: u16,
    pub(super) code: Code,
    pub(super) state: BusinessState,
    /// The response's flags in the acknowledgement log.
    pub(super) flags: u8,
}

/// Tracks whether a link still receives packets.
#[derive(Clone, Copy, Debug, Default)]
struct Liveness {
    packets: u64,
    quiet_since_ns: Option<u64>,
}

/// The routing state of all shards, links and requests in flight.
pub(super) struct Sites {
    shards: Vec<Shard>,
    routing: Vec<Routing>,
    first_responses: HashMap<u64, FirstResponse>,
    liveness: Vec<Liveness>,
    /// How long a healthy site may hold a request before it responds.
    hold_ns: u64,
    swept_ns: u64,
    retry_budget: u32,
    responses: u32,
}

impl Sites {
    pub(super) fn new(shards: u16, slots: usize, links: usize, deadline_ns: u64) -> Self {
        let none = Routing { shard: 0, other: NO_LINK, tries: 0, fell_back: false, last_ns: 0 };
        Self {
            shards: vec![Shard::default(); shards.into()],
            routing: vec![none; slots],
            first_responses: HashMap::new(),
            liveness: vec![Liveness::default(); links],
            // Leave time for another site to respond.
            hold_ns: PROVIDER_WAIT_NS.min(deadline_ns / 2),
            swept_ns: 0,
            retry_budget: 0,
            responses: 0,
        }
    }

    /// Resets the routing state of slot `index` for a new request.
    pub(super) fn begin(&mut self, index: u32, shard: u16, now_ns: u64) {
        self.routing[index as usize] =
            Routing { shard, other: NO_LINK, tries: 0, fell_back: false, last_ns: now_ns };
    }

    pub(super) fn routing(&mut self, index: u32) -> &mut Routing {
        &mut self.routing[index as usize]
    }

    /// Returns a shard's leader, or 0 if it is unknown.
    pub(super) fn leader(&self, shard: u16) -> u8 {
        self.shards[usize::from(shard)].leader
    }

    /// Returns the site to avoid for a shard, or 0 if there is none.
    pub(super) fn avoid(&self, shard: u16) -> u8 {
        self.shards[usize::from(shard)].avoid
    }

    /// Applies an entry of a LEADER frame. If its term is newer, returns the previous leader, or
    /// the site that fell silent as leader.
    pub(super) fn on_leader(&mut self, entry: Leader, now_ns: u64) -> Option<u8> {
        let shard = self.shards.get_mut(usize::from(entry.shard))?;
        if entry.term <= shard.term {
            return None;
        }
        let before = if shard.leader == 0 { shard.avoid } else { shard.leader };
        let responded_ns = shard.responded_ns;
        let (leader, term) = (entry.site, entry.term);
        *shard = Shard { leader, learned_ns: now_ns, term, avoid: 0, responded_ns };
        Some(before)
    }

    /// Records that `site` served a request that was last sent at `sent_ns`. `hint` is the leader,
    /// or 0 for `site` itself.
    pub(super) fn served(&mut self, shard: u16, site: u8, hint: u8, sent_ns: u64, now_ns: u64) {
        self.responses += 1;
        if self.responses == RESPONSES_PER_COPY {
            self.responses = 0;
            self.retry_budget = (self.retry_budget + 1).min(RETRY_BUDGET_MAX);
        }
        let shard = &mut self.shards[usize::from(shard)];
        shard.responded_ns = now_ns;
        let leader = if hint == 0 { site } else { hint };
        if leader != shard.leader && sent_ns >= shard.learned_ns {
            shard.leader = leader;
            shard.learned_ns = now_ns;
        }
        if shard.leader == leader {
            shard.avoid = 0;
        }
    }

    /// Records that `site` rejected a request. `hint` is the leader, or 0 if it knows none.
    pub(super) fn rejected(&mut self, shard: u16, site: u8, hint: u8, sent_ns: u64, now_ns: u64) {
        let shard = &mut self.shards[usize::from(shard)];
        if sent_ns < shard.learned_ns {
            return;
        }
        if hint != 0 && hint != site {
            shard.leader = hint;
            shard.avoid = 0;
            shard.learned_ns = now_ns;
        } else {
            shard.avoid = site;
            if shard.leader == site {
                shard.leader = 0;
            }
        }
    }

    /// Forgets the leader of every shard that a silent site led.
    pub(super) fn site_lost(&mut self, site: u8) {
        for shard in self.shards.iter_mut().filter(|shard| shard.leader == site) {
            shard.leader = 0;
            shard.avoid = site;
        }
    }

    /// Counts a retry of the request at `index`, and returns the backoff before it.
    pub(super) fn backoff(&mut self, index: u32) -> u64 {
        let routing = &mut self.routing[index as usize];
        let pause_ns = BACKOFF_NS << routing.tries.min(BACKOFF_DOUBLINGS);
        routing.tries = routing.tries.saturating_add(1);
        pause_ns
    }

    /// Starts a sweep. Returns false if the generator stalled, so no site may count as silent.
    pub(super) fn begin_sweep(&mut self, now_ns: u64) -> bool {
        let late = now_ns.saturating_sub(self.swept_ns) > SWEEP_LATE_NS;
        self.swept_ns = now_ns;
        !late
    }

    /// Records a write on a link, after which a packet is expected.
    pub(super) fn wrote(&mut self, link: usize, now_ns: u64) {
        self.liveness[link].quiet_since_ns.get_or_insert(now_ns);
    }

    /// Returns how long a link has been quiet, given its total of received `packets`.
    pub(super) fn quiet_ns(&mut self, link: usize, packets: u64, now_ns: u64) -> u64 {
        let liveness = &mut self.liveness[link];
        if packets != liveness.packets {
            *liveness = Liveness { packets, quiet_since_ns: None };
        }
        liveness.quiet_since_ns.map_or(0, |since| now_ns.saturating_sub(since))
    }

    /// Tracks one more link.
    pub(super) fn add_link(&mut self) {
        self.liveness.push(Liveness::default());
    }

    /// Clears the state of a link that was lost or reconnected.
    pub(super) fn link_reset(&mut self, link: usize) {
        self.liveness[link] = Liveness::default();
        self.first_responses.retain(|_, first| usize::from(first.link) != link);
    }

    /// Finds the shards that look leaderless and forgets their leaders. `oldest` holds, per shard,
    /// when the longest-waiting request was last sent.
    pub(super) fn silent_shards(&mut self, oldest: &[u64], now_ns: u64) -> Vec<bool> {
        let before = now_ns.saturating_sub(SHARD_SILENT_NS);
        let wait_ns = self.hold_ns + OVERDUE_NS;
        let silent = |(shard, oldest): (&mut Shard, &u64)| {
            let silent = now_ns.saturating_sub(*oldest) >= wait_ns && shard.responded_ns <= before;
            if silent && shard.leader != 0 {
                shard.avoid = std::mem::take(&mut shard.leader);
            }
            silent
        };
        self.shards.iter_mut().zip(oldest).map(silent).collect()
    }

    /// Whether the request at `index`, last sent to `site`, needs a copy before it is overdue: its
    /// link is quiet, its newest copy failed, or another site has become the leader since.
    pub(super) fn is_stranded(&self, index: u32, site: u8, quiet: bool, now_ns: u64) -> bool {
        let routing = self.routing[index as usize];
        let shard = self.shards[usize::from(routing.shard)];
        let moved = shard.learned_ns > routing.last_ns && ![0, site].contains(&shard.leader);
        let wait_ns = SUSPECT_NS << routing.tries.min(HEDGE_DOUBLINGS);
        (quiet || moved || routing.fell_back) && now_ns.saturating_sub(routing.last_ns) >= wait_ns
    }

    /// Whether the request at `index` is overdue. If its shard still responds, the copy is charged
    /// to the retry budget.
    pub(super) fn copy_due(&mut self, index: u32, silent: bool, now_ns: u64) -> bool {
        let routing = self.routing[index as usize];
        let wait_ns = self.hold_ns + (OVERDUE_NS << routing.tries.min(HEDGE_DOUBLINGS));
        if now_ns.saturating_sub(routing.last_ns) < wait_ns {
            return false;
        }
        if !silent {
            let Some(left) = self.retry_budget.checked_sub(1) else { return false };
            self.retry_budget = left;
        }
        true
    }

    /// Stores the first response to a request whose copy is still in flight. Returns false if too
    /// many are stored.
    pub(super) fn expect_duplicate(&mut self, n: u64, first: FirstResponse) -> bool {
        let fits = self.first_responses.len() < DUPLICATES_MAX;
        if fits {
            self.first_responses.insert(n, first);
        }
        fits
    }

    /// Takes the first response to request `n`, if `link` carried its other copy.
    pub(super) fn take_first(&mut self, n: u64, link: usize) -> Option<FirstResponse> {
        let first = *self.first_responses.get(&n)?;
        (usize::from(first.link) == link).then(|| self.first_responses.remove(&n)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::code::OrderState;

    const MS: u64 = 1_000_000;

    fn sites() -> Sites {
        Sites::new(3, 8, 2, 10_000 * MS)
    }

    #[test]
    fn leaders_are_learned_from_responses_with_or_without_a_hint() {
        let mut sites = sites();
        sites.served(1, 2, 0, 0, MS);
        assert_eq!((sites.leader(0), sites.leader(1)), (0, 2));
        sites.served(1, 2, 3, MS, 2 * MS);
        assert_eq!(sites.leader(1), 3);
        sites.rejected(1, 3, 1, 3 * MS, 4 * MS);
        assert_eq!(sites.leader(1), 1);
        sites.rejected(1, 1, 0, 5 * MS, 6 * MS);
        assert_eq!((sites.leader(1), sites.avoid(1)), (0, 1));
    }

    #[test]
    fn old_responses_do_not_override_a_new_leader() {
        let mut sites = sites();
        sites.served(0, 1, 0, 0, MS);
        sites.rejected(0, 1, 2, 5 * MS, 6 * MS);
        sites.served(0, 1, 0, 4 * MS, 7 * MS);
        sites.rejected(0, 1, 3, 4 * MS, 7 * MS);
        assert_eq!(sites.leader(0), 2);
    }

    #[test]
    fn only_a_newer_term_changes_the_leader() {
        let mut sites = sites();
        let leader = |site, term| Leader { shard: 1, site, term };
        assert_eq!(
            sites.on_leader(Leader { shard: 3, site: 1, term: 1 }, MS),
            None,
            "no such shard"
        );
        assert_eq!(sites.on_leader(leader(2, 4), MS), Some(0));
        assert_eq!(sites.on_leader(leader(3, 5), 5 * MS), Some(2));
        assert_eq!(
            (sites.on_leader(leader(2, 4), 6 * MS), sites.on_leader(leader(3, 5), 6 * MS)),
            (None, None)
        );
        sites.rejected(1, 3, 2, 4 * MS, 6 * MS);
        assert_eq!(sites.leader(1), 3, "asked before the notice");
        sites.site_lost(3);
        assert_eq!((sites.leader(1), sites.avoid(1)), (0, 3));
        assert_eq!(sites.on_leader(leader(1, 6), 7 * MS), Some(3), "what was open there moves");
        assert_eq!((sites.leader(1), sites.avoid(1)), (1, 0));
    }

    #[test]
    fn a_link_is_quiet_from_its_first_unacknowledged_write() {
        let mut sites = sites();
        assert_eq!(sites.quiet_ns(0, 5, MS), 0);
        sites.wrote(0, 2 * MS);
        sites.wrote(0, 30 * MS);
        assert_eq!(sites.quiet_ns(0, 5, 50 * MS), 48 * MS);
        assert_eq!(sites.quiet_ns(0, 6, 51 * MS), 0);
        assert_eq!(sites.quiet_ns(0, 6, 500 * MS), 0, "nothing asked, nothing owed");
    }

    #[test]
    fn a_stalled_generator_suspects_no_site() {
        let mut sites = sites();
        assert!(!sites.begin_sweep(1_000 * MS));
        assert!(sites.begin_sweep(1_010 * MS));
        assert!(!sites.begin_sweep(1_100 * MS));
    }

    #[test]
    fn a_shard_is_silent_only_if_requests_wait_without_responses() {
        let mut sites = sites();
        for shard in 0..3 {
            sites.served(shard, 1, 0, 0, 100 * MS);
        }
        sites.served(2, 1, 0, 0, 2_390 * MS);
        // Shard 0 has a waiting request, 1 has none, and 2 has one but responded recently.
        let silent = sites.silent_shards(&[90 * MS, u64::MAX, 90 * MS], 2_410 * MS);
        assert_eq!(silent, [true, false, false]);
        assert_eq!((sites.leader(0), sites.avoid(0)), (0, 1));
        assert_eq!((sites.leader(1), sites.leader(2)), (1, 1));
        sites.served(0, 2, 0, 200 * MS, 2_420 * MS);
        assert_eq!((sites.leader(0), sites.avoid(0)), (2, 0));
    }

    #[test]
    fn the_retry_budget_limits_copies_unless_the_shard_is_silent() {
        let mut sites = sites();
        sites.begin(3, 0, 0);
        let silent = 2_250 * MS;
        assert!(sites.copy_due(3, true, silent) && !sites.copy_due(3, true, silent - MS));
        assert!(!sites.copy_due(3, false, 2_300 * MS), "no budget yet");
        (0..RESPONSES_PER_COPY).for_each(|_| sites.served(1, 1, 0, 0, 0));
        assert!(!sites.copy_due(3, false, silent - MS));
        assert!(sites.copy_due(3, false, silent) && !sites.copy_due(3, false, silent));
        sites.backoff(3);
        let twice = silent + OVERDUE_NS;
        assert!(!sites.copy_due(3, true, twice - MS) && sites.copy_due(3, true, twice));
    }

    #[test]
    fn a_slow_provider_causes_no_copies() {
        let mut sites = sites();
        (0..RESPONSES_PER_COPY).for_each(|_| sites.served(0, 1, 0, 0, MS));
        sites.begin(3, 0, 2 * MS);
        let now_ns = 2_100 * MS;
        assert_eq!(sites.silent_shards(&[2 * MS, u64::MAX, u64::MAX], now_ns), [false; 3]);
        assert!(!sites.copy_due(3, false, now_ns));
        for site in [1, 2] {
            assert!(!sites.is_stranded(3, site, false, now_ns), "site {site}");
        }
    }

    #[test]
    fn failures_end_the_wait_for_a_provider() {
        let mut sites = sites();
        sites.begin(3, 0, 0);
        assert!(sites.is_stranded(3, 1, true, SUSPECT_NS), "a quiet link");
        sites.on_leader(Leader { shard: 0, site: 2, term: 2 }, MS);
        assert!(sites.is_stranded(3, 1, false, SUSPECT_NS), "a new leader");
        assert!(!sites.is_stranded(3, 1, false, SUSPECT_NS - 1), "site 1 may forward it");
        assert!(!sites.is_stranded(3, 2, false, SUSPECT_NS), "it is at the new leader");
        sites.routing(3).fell_back = true;
        assert!(sites.is_stranded(3, 2, false, SUSPECT_NS));
    }

    #[test]
    fn the_backoff_grows_to_a_limit() {
        let mut sites = sites();
        sites.begin(0, 0, 0);
        let pauses: Vec<u64> = (0..6).map(|_| sites.backoff(0) / MS).collect();
        assert_eq!(pauses, [2, 4, 8, 16, 16, 16]);
    }

    #[test]
    fn duplicate_responses_are_matched_by_request_and_link() {
        let mut sites = sites();
        let state = BusinessState::Order(OrderState::Paid);
        let first = FirstResponse { link: 1, code: Code::Ok, state, flags: 0 };
        assert!(sites.expect_duplicate(7, first) && sites.expect_duplicate(8, first));
        assert_eq!((sites.take_first(7, 0), sites.take_first(7, 1)), (None, Some(first)));
        assert_eq!(sites.take_first(7, 1), None);
        sites.link_reset(1);
        assert_eq!(sites.take_first(8, 1), None);
    }
}
