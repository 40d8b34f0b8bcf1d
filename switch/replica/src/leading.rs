//! Runs elections, and transfers leadership to the preferred site or away from a disk that hangs. A
//! follower is *willing* to lead unless its heartbeat responses say otherwise, as they do while it
//! is drained, stopping or not fully fit, and for a while after its disk hung.

use raft::{INVALID_ID, StateRole};

use super::core::Replica;
use super::members;
use super::placement::{self, Fitness, Priorities};

/// For how many ticks after a leader's exit elections are retried without a time-out.
const EAGER_TICKS: u64 = 20;
const EAGER_INTERVAL_TICKS: u64 = 3;
/// The longest wait for a willing successor. A stopping site has three seconds for its transfers.
const WILLING_WAIT_MAX_US: u64 = 1_000_000;

impl Replica {
    /// Sets the sites that must not lead, as a bit set.
    pub fn set_barred(&mut self, barred: u64) {
        self.placement.set_barred(barred);
    }

    /// Sets this site's fitness. A leader hands over to a fitter site, if there is one.
    pub fn set_fitness(&mut self, fitness: Fitness) {
        self.fitness = fitness;
        self.placement.set_unfit((fitness != Fitness::Full).then_some(self.config.site));
    }

    /// Sets the sites that would serve more of the shard's payments than this one, and those that
    /// would serve fewer, a bit each. This outranks the order of preference. Without `has_demand`,
    /// the shard has no recent payments, and the sites were compared by all channels.
    pub fn set_reach(&mut self, better: u64, worse: u64, has_demand: bool) {
        (self.reach_better, self.reach_worse, self.has_demand) = (better, worse, has_demand);
    }

    /// Restarts the wait before leadership returns to a preferred site. Urgent moves do not wait.
    pub fn postpone_return(&mut self) {
        self.placement.restart_wait();
    }

    /// Sets the sites' priorities, and the sites that should lead only if no other can.
    pub fn set_ranks(&mut self, priorities: &Priorities, demoted: u64) {
        if self.placement.set_ranks(priorities, demoted) {
            self.placement.set_members(&self.config, &self.members);
        }
    }

    /// A site that starts without a part of its state is a witness until it has all of it.
    pub fn set_incomplete(&mut self, incomplete: bool) {
        debug_assert!(!incomplete || !self.leads(), "it is known from the start");
        self.incomplete = incomplete;
        self.placement.set_witnesses(self.witnesses());
    }

    /// Sets the bit set of sites whose clocks are `wrong`. They do not lead while another site can.
    /// `is_compared` says whether this site has compared its clock with a majority's. Until then it
    /// may win an election, but its engine does not start leading.
    pub fn set_clocks(&mut self, wrong: u64, is_compared: bool) {
        (self.wrong_clocks, self.is_clock_compared) = (wrong, is_compared);
    }

    pub fn has_wrong_clock(&self) -> bool {
        members::has(self.wrong_clocks & !self.candidates(), self.config.site)
    }

    /// Whether this site's clock is safe to lead with. A leader whose clock is ahead would expire
    /// open payments at once, which cannot be undone.
    pub(super) fn trusts_clock(&self) -> bool {
        self.is_clock_compared && !self.has_wrong_clock()
            || self.members.is_sole_voter(self.config.site)
    }

    /// Makes later transfers wait for [`Self::start_planned_transfer`], as long as the leader can
    /// still commit.
    pub fn plan_transfers(&mut self) {
        self.plans_transfers = true;
    }

    /// Starts or [plans](Self::plan_transfers) a leadership transfer, if the site may lead.
    pub fn transfer(&mut self, site: u64) -> bool {
        if self.plans_transfers && self.may_propose() && self.may_transfer(site) {
            self.planned_transfer = Some((self.term(), site));
            return true;
        }
        self.start_transfer(site)
    }

    /// Whether a transfer is planned or in progress.
    pub fn is_handing_over(&self) -> bool {
        self.planned_target().is_some() || self.is_transferring()
    }

    /// Whether no election or transfer depends on the ticks before the next heartbeat.
    pub fn is_stable(&self) -> bool {
        let timing = &self.config.timing;
        let slack = timing.election_ticks.saturating_sub(timing.heartbeat_ticks) as usize;
        match self.is_leader() {
            true => self.leads() && !self.is_handing_over() && self.may_lead(self.config.site),
            false => self.leader() != 0 && self.node.raft.election_elapsed < slack,
        }
    }

    pub fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Starts the transfer that is planned, if any.
    pub fn start_planned_transfer(&mut self) {
        if let Some(site) = self.planned_target() {
            self.start_transfer(site);
        }
    }

    pub fn planned_target(&self) -> Option<u64> {
        self.planned_transfer.filter(|(term, _)| *term == self.term()).map(|(_, site)| site)
    }

    fn may_transfer(&self, site: u64) -> bool {
        self.is_leader()
            && site != self.config.site
            && self.may_lead(site)
            && self.node.raft.lead_transferee.is_none()
    }

    fn start_transfer(&mut self, site: u64) -> bool {
        self.planned_transfer = None;
        let possible = self.may_transfer(site);
        if possible {
            self.node.transfer_leader(site);
            self.counters.transfers += 1;
        }
        possible
    }

    /// Reports that a peer's process seems to have ended. This only starts a pre-vote sooner: a
    /// wrong hint costs an election, and the old leader's lease may overlap with the next term.
    pub fn peer_gone(&mut self, site: u64) {
        self.health.note_gone(site);
        if self.is_leader() || self.node.raft.leader_id != site {
            return;
        }
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, INVALID_ID);
        self.after_input();
        if self.placement.is_next(self.config.site, site) {
            self.eager_until = self.tick + EAGER_TICKS;
            self.campaign();
        }
    }

    /// Retries an election early, because followers detect a leader's exit at different times.
    pub(super) fn retry_campaign(&mut self) {
        let is_due = self.tick < self.eager_until && self.tick.is_multiple_of(EAGER_INTERVAL_TICKS);
        // A new campaign would void the votes of one that runs.
        let is_voting = self.node.raft.state == StateRole::Candidate;
        if is_due && !is_voting && !self.is_leader() && self.node.raft.leader_id == INVALID_ID {
            self.campaign();
        }
    }

    /// For a candidate, the terms before its own that have committed nothing. Otherwise 0.
    pub(super) fn failed_terms(&self) -> u64 {
        let raft = &self.node.raft;
        if raft.state != StateRole::Candidate {
            return 0;
        }
        let (_, committed_term) = raft.raft_log.commit_info();
        raft.term.saturating_sub(committed_term + 1)
    }

    pub(super) fn campaign(&mut self) {
        // Fails only while a change of members waits to be applied. The election time-out tries
        // again.
        drop(self.node.campaign());
        self.after_input();
    }

    /// Replaces the election time-out that the library has drawn. Call it after every input.
    pub(super) fn after_input(&mut self) {
        let raft = &mut self.node.raft;
        let ticks = self.placement.timeout(self.config.site, raft.term) as usize;
        if raft.randomized_election_timeout() != ticks {
            raft.set_randomized_election_timeout(ticks);
        }
        let candidate = self.is_candidate();
        if candidate && !self.was_candidate {
            self.counters.campaigns += 1;
            if self.is_held {
                self.health.forget_willing();
            }
        }
        self.was_candidate = candidate;
    }

    /// How long the oldest write has waited, ticks.
    fn disk_wait_ticks(&self) -> u64 {
        self.tickets.front().map_or(0, |ticket| self.tick - ticket.since_tick)
    }

    pub fn is_stalled(&self) -> bool {
        self.disk_wait_ticks() > u64::from(self.config.timing.stall_ticks)
    }

    /// Sets whether the log's disk hangs, as seen by any shard. Call it once a tick.
    pub fn set_stalled(&mut self, stalled: bool) {
        self.stall.set(stalled, self.tick);
    }

    /// Transfers leadership to the preferred site, or away from a disk that hangs.
    pub(super) fn place_leader(&mut self) {
        if !self.leads() || !self.placement.must_hand_over(self.config.site) {
            let timing = &self.config.timing;
            let wait_us = timing.election_us().min(WILLING_WAIT_MAX_US);
            self.awaits_willing_until = self.tick + wait_us / timing.tick_us;
        }
        let stall = u64::from(self.config.timing.stall_ticks);
        let disk_wait_ticks = self.disk_wait_ticks();
        // This includes a newly elected leader whose engine has not started, since the disk may
        // hang on its first entry. It also includes an idle one, whose next write would hang.
        let stuck = self.is_leader() && (disk_wait_ticks > stall || self.stall.hangs());
        // A site that was elected but must not lead hands over without waiting for its engine.
        let is_barred = self.is_leader() && !self.may_lead(self.config.site);
        // A held one that is unfit cannot end its hold, so it looks for a willing site.
        let gives_up = self.is_leader() && self.is_held && self.fitness == Fitness::Unfit;
        let may_move = stuck || self.leads() || is_barred || gives_up;
        // A pending membership change delays the transfer, as it may take the target's vote.
        let awaits_members = !stuck && !is_barred && self.node.raft.has_pending_conf();
        if !may_move || awaits_members || self.node.raft.lead_transferee.is_some() {
            self.placement.restart_wait();
            return;
        }
        if let Some(site) = self.successor(stuck || self.has_wrong_clock()) {
            if stuck {
                self.start_transfer(site);
            } else {
                self.transfer(site);
            }
        } else if stuck
            && disk_wait_ticks > 4 * stall
            && !self.members.is_sole_voter(self.config.site)
        {
            // No site has caught up: let the others elect one.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Prefers willing sites. Picks an unwilling one only if this site cannot or must not lead.
    fn successor(&mut self, stuck: bool) -> Option<u64> {
        let (last, candidates) = (self.last(), self.candidates());
        let (site, tick) = (self.config.site, self.tick);
        let lag_max = placement::LAG_ENTRIES_MAX + self.in_transit_max;
        let (raft, health, placement) = (&self.node.raft, &self.health, &mut self.placement);
        let has_caught_up = |site: u64| {
            members::has(candidates, site)
                && health.is_live(site, tick)
                && raft.prs().get(site).is_some_and(|found| {
                    // Entries that a site confirmed in this term are on its disk.
                    found.matched > 0 && found.matched + lag_max >= last
                })
        };
        let willing = |site: u64| has_caught_up(site) && !health.is_unwilling(site);
        let partial = |site: u64| has_caught_up(site) && health.is_partial(site);
        let able = |site: u64| willing(site) || partial(site);
        let better = |site: u64| able(site) && members::has(self.reach_better, site);
        if tick >= self.keeps_lead_until
            && let Some(best) = placement.urgent_target(site, tick, better)
        {
            return Some(best);
        }
        // A site that serves fewer payments is chosen only if this leader must step down and no
        // other site is willing.
        let is_worse = |site: u64| members::has(self.reach_worse, site);
        let has_to_go = stuck || placement.must_hand_over(site) || self.fitness == Fitness::Unfit;
        let takes_worse =
            has_to_go && members::sites(candidates).all(|it| is_worse(it) || !willing(it));
        let willing = |site: u64| willing(site) && (takes_worse || !is_worse(site));
        if stuck {
            let best = placement.urgent_target(site, tick, willing);
            return best.or_else(|| placement.urgent_target(site, tick, has_caught_up));
        }
        let best = placement.target(site, tick, willing);
        let has_choice = (candidates & !members::bit(site)).count_ones() > 1;
        match placement.must_hand_over(site) {
            true if has_choice
                && self.leading_term.is_some()
                && tick < self.awaits_willing_until =>
            {
                best
            }
            true => best
                .or_else(|| placement.target(site, tick, partial))
                .or_else(|| placement.target(site, tick, has_caught_up)),
            false if self.fitness == Fitness::Unfit => {
                best.or_else(|| placement.target(site, tick, partial))
            }
            false => best,
        }
    }
}
