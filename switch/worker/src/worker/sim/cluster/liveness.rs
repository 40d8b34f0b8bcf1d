//! Checks liveness while a minority stays dead or keeps flapping: every payment must still become
//! final or raise its alarm in time.
//!
//! Healing all faults first would hide whatever waits for a dead site, or starts again with each
//! new leader.

use protocol::code::RefundState;
use storage::disk::Tear;

use super::super::client::CallAction;
use super::super::faults::{Fault, Victim};
use super::super::setup::{MS, SECOND, START_WALL};
use super::{Cluster, Event, FINISH_WITHIN_US};
use crate::engine::order::AttemptState;

const STEP_US: u64 = 100 * MS;
/// New payments begin for this long.
const PAYING_US: u64 = 5 * SECOND;
/// The time that the majority gets to recover from the earlier faults.
const RECOVERY_US: u64 = 2 * SECOND;
/// A leader acts on a deadline within this time, which includes its last query.
const SLACK_US: u64 = 2 * SECOND;

/// What keeps payments in doubt until their deadlines.
#[derive(Default)]
pub(super) struct Stuck {
    /// Payers neither confirm nor decline.
    pub(super) payers: bool,
    /// This channel's responses are lost.
    pub(super) channel: Option<u16>,
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    Crash,
    Freeze,
    Cut { to: bool, from: bool },
}

/// A site of the minority.
#[derive(Debug)]
struct Faulty {
    site: u8,
    failure: Failure,
    down_us: u64,
    up_us: u64,
    next_us: u64,
}

impl Cluster {
    /// Runs with a faulty minority until nothing is open without an alarm, and then heals it.
    pub(super) fn run_with_faulty_minority(&mut self) {
        self.await_members();
        let mut minority = self.draw_minority();
        let channel = self.random.percent(30).then(|| self.random.between(1, 2) as u16);
        self.stuck = Stuck { payers: self.random.percent(70), channel };
        let start_us = self.now();
        loop {
            minority.iter_mut().for_each(|faulty| self.fail_when_due(faulty));
            self.end_drains();
            self.run_until(self.now() + STEP_US);
            let keys = 0..self.setup.keys.len();
            keys.for_each(|key| self.check_deadlines(key, start_us + RECOVERY_US));
            if self.now() < start_us + PAYING_US {
                self.maybe_pay();
                continue;
            }
            let Some(left) = self.unattended() else { break };
            let in_time = self.now() < start_us + FINISH_WITHIN_US;
            assert!(in_time, "liveness: with {minority:?}, there is still {left}");
        }
        self.stuck = Stuck::default();
        self.heal();
    }

    /// Waits for membership changes to end. During one, a single site may be needed for a quorum.
    fn await_members(&mut self) {
        let until_us = self.now() + FINISH_WITHIN_US;
        while self.member_changes > 0 {
            assert!(self.now() < until_us, "liveness: a change of members does not end");
            self.end_drains();
            self.run_until(self.now() + STEP_US);
        }
    }

    fn draw_minority(&mut self) -> Vec<Faulty> {
        let (now_us, random) = (self.now(), &mut self.random);
        let mut sites: Vec<u8> = (1..=self.setup.sites).collect();
        let draw = |_| {
            let site = sites.swap_remove(random.below(sites.len() as u64) as usize);
            let (to, from) = *random.pick(&[(true, true), (true, false), (false, true)]);
            let failure =
                *random.pick(&[Failure::Crash, Failure::Freeze, Failure::Cut { to, from }]);
            let flaps = random.percent(60);
            let down_us =
                if flaps { random.between(150 * MS, 2 * SECOND) } else { 2 * FINISH_WITHIN_US };
            let up_us = random.between(500 * MS, 5 * SECOND);
            let next_us = now_us + if random.percent(50) { 0 } else { random.below(up_us) };
            Faulty { site, failure, down_us, up_us, next_us }
        };
        (0..(self.setup.voters - 1) / 2).map(draw).collect()
    }

    fn fail_when_due(&mut self, faulty: &mut Faulty) {
        if self.now() < faulty.next_us {
            return;
        }
        faulty.next_us = self.now() + faulty.down_us + faulty.up_us;
        let (site, for_us, hint) = (faulty.site, faulty.down_us, self.random.percent(50));
        let victim = Victim::Site(site);
        match faulty.failure {
            Failure::Crash => {
                self.events.retain(|_, event| !matches!(event, Event::Boot(it) if *it == site));
                self.crash(site, Tear::Sectors, for_us, hint);
            }
            Failure::Freeze => {
                self.boot(site);
                self.inject(Fault::Pause { victim, for_us });
            }
            Failure::Cut { to, from } => self.inject(Fault::Cut { victim, to, from, for_us, hint }),
        }
    }

    /// Starts a payment. The query that follows is retried until some site responds to it.
    fn maybe_pay(&mut self) {
        if self.random.percent(50) {
            return;
        }
        let shard = self.random.below(self.setup.shards.into()) as u16;
        let key = self.start_payment(shard, 100, false);
        let life_us = self.setup.skew_us + self.random.between(3 * SECOND, 9 * SECOND);
        self.setup.keys[key].time_expire_ms = (START_WALL + self.now() + life_us) / MS;
        let call = self.clients.call(key, CallAction::Query { refresh: false }, true);
        self.schedule(SECOND, Event::Call(call, 0));
    }

    /// Checks an in-doubt charge's alarm and reversal deadlines, counted from its logged start.
    fn check_deadlines(&self, key: usize, recovered_us: u64) {
        let Some(view) = self.checker.view(&self.setup, key) else { return };
        let Some(attempt) = view.attempts.last() else { return };
        if !matches!(attempt.state, AttemptState::Started | AttemptState::Unknown) {
            return;
        }
        let shard = self.setup.keys[key].shard;
        if self.awaits_history(shard) {
            return;
        }
        let channel = &self.setup.channels[usize::from(attempt.channel) - 1];
        // No site's clock is behind the true time, so the logged start is the latest one from which
        // a leader may count.
        let logged_us = attempt.began_ms * MS - START_WALL;
        // A leader that sends an inherited attempt's first charge gives the payer the whole time.
        let first = self.checker.first_charges.get(&(shard, view.sequence, attempt.ordinal));
        let began_us =
            first.filter(|it| it.elected_us > logged_us).map_or(logged_us, |it| it.at_us);
        let leader_ready_us = recovered_us.max(self.checker.elected_us(shard));
        let is_late =
            |after_us: u64| self.now() > leader_ready_us.max(began_us + after_us) + SLACK_US;
        let check = |what: &str, is_missed: bool| {
            let now_us = self.now();
            assert!(!is_missed, "liveness: {key} has no {what} at {now_us} us: {attempt:?}");
        };
        let has_alarmed = self.checker.has_alarmed(shard, view.sequence, attempt.ordinal);
        let mut alarm_us = channel.rules.executes_within_us + channel.in_doubt_alarm_us;
        if channel.rules.executes_within_us > 0 && channel.bulk_in_flight_max == 1 {
            // Its query waits in the backlog, where only the provider's silence counts (C26). Each
            // leader notices that by its own first timeout.
            let start_us =
                channel.rules.executes_within_us.max(leader_ready_us.saturating_sub(began_us));
            alarm_us = start_us + channel.overdue_us() + channel.in_doubt_alarm_us;
        }
        check("alarm", !has_alarmed && is_late(alarm_us));
        // A channel that does not respond is exempt: while a member is unreachable, reversals wait
        // until the channel responds again (docs/internals/state-machine.md, section C11).
        let reverses = channel.reversible
            && channel.reverse_after_us > 0
            && self.stuck.channel != Some(attempt.channel);
        check("reversal", reverses && is_late(channel.reverse_after_us));
    }

    /// Whether the elected site cannot lead before it has copied the history that it has lost. That
    /// is a second fault beside the minority's.
    fn awaits_history(&self, shard: u16) -> bool {
        let processes = self.sites.iter().filter_map(|site| site.process.as_ref());
        let shards = processes.map(|it| &it.worker.shards[usize::from(shard)]);
        let newest = shards.max_by_key(|it| (it.replica.term(), it.replica.is_elected()));
        newest.is_some_and(|it| it.replica.is_elected() && it.gap.is_some())
    }

    /// Names a call without a response, or a payment that is open without operators knowing.
    fn unattended(&self) -> Option<String> {
        if let Some(call) = self.clients.calls.iter().find(|call| !call.done) {
            return Some(format!("no response to {:?} of {}", call.action, call.key));
        }
        self.setup.keys.iter().enumerate().find_map(|(key, known)| {
            let view = self.checker.view(&self.setup, key)?;
            let is_silent =
                |ordinal| !self.checker.has_alarmed(known.shard, view.sequence, ordinal);
            let attempts = view.attempts.iter().filter(|it| !it.state.is_definitive());
            let attempts = attempts.filter(|it| it.state != AttemptState::Manual);
            let follow_ups =
                view.follow_ups.iter().filter(|it| it.state == RefundState::Processing);
            // An authorisation stays open for as long as its capture does.
            let attempts = attempts
                .filter(|_| view.follow_ups.iter().all(|it| it.state == RefundState::Failed));
            let mut open = attempts.map(|it| it.ordinal).chain(follow_ups.map(|it| it.ordinal));
            open.any(is_silent).then(|| format!("no outcome and no alarm for {key}: {view:?}"))
        })
    }
}
