//! Gives each case that is due its turn to send. A *case* is the leader's state for one open
//! charge attempt or refund, and its *plan* is its schedule of queries. Due cases queue at their
//! channel until it has capacity and *budget* (its limit on queries and retries per second). *Bulk*
//! work, such as routine polls, waits in a separate backlog.

use super::Subject;
use crate::input::{Now, Operation};
use crate::{Engine, Outputs};
use switch_contract::query_wait_max_us;

/// Bulk work gets at least one in this many requests of a channel's budget.
const BULK_EVERY: u64 = 10;

impl Engine {
    /// Queues the cases that are due, then sends as many requests as the channels can take.
    pub(crate) fn run_due(&mut self, now: Now, out: &mut Outputs) {
        while let Some((case, generation)) = self.leader.resolver.due.pop_due(now.mono_us) {
            let current = self.leader.resolver.cases.live(case, generation);
            if let Some(timer) = current.filter(|it| it.due_us <= now.mono_us).map(|it| it.timer) {
                self.on_timer(case, now, out);
                debug_assert!(
                    self.leader
                        .resolver
                        .cases
                        .live(case, generation)
                        .is_none_or(|it| it.timer != timer),
                    "an open case has no timer"
                );
            }
        }
        for channel_id in 1..=self.site.channels.len() as u16 {
            self.run_ready(channel_id, now, out);
        }
    }

    /// Returns until when the last query before a reversal may get its response, if that is later
    /// than now. An adapter's link starts the timeout only when the query leaves its queue.
    fn last_query_end_us(&self, case: u32, now: Now) -> Option<u64> {
        let open = self.leader.resolver.cases.get(case)?;
        let timeout_us =
            self.channel(open.channel).filter(|it| it.provider.is_some())?.reply_timeout_us;
        let end_us = open.requests.sent_us() + query_wait_max_us(timeout_us) + timeout_us;
        (open.requests.awaits_last_query() && now.mono_us < end_us && self.is_last_query(case, now))
            .then_some(end_us)
    }

    fn on_timer(&mut self, case: u32, now: Now, out: &mut Outputs) {
        if let Some(end_us) = self.last_query_end_us(case, now) {
            // The longer wait must not delay the alarm.
            self.run_deadlines(case, now, out);
            let open = self.leader.resolver.cases.get(case);
            let due_us = open.map_or(end_us, |open| self.next_deadline(open, now).min(end_us));
            return self.leader.resolver.schedule(case, due_us);
        }
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let was_last = open.requests.awaits_last_query() && !open.requests.must_repeat_query();
        if let Some(operation) = open.end_request() {
            // The response is overdue, so the next request follows the query plan.
            open.requests.on_timeout(now);
            if operation == Operation::FollowUp {
                open.departed_us = now.mono_us;
            }
            if operation == Operation::Reverse {
                open.reversal.on_timeout();
            }
            let channel = open.channel;
            if let Some(live) = self.live_channel(channel) {
                live.timeouts += 1;
            }
            self.release_request(case, channel);
            self.mark_channel_silent(channel, now);
            self.on_follow_up_error(case, operation == Operation::QueryFollowUp, now);
            self.run_deadlines(case, now, out);
            if self.leader.resolver.cases.get(case).is_some_and(|open| open.queued) {
                return self.schedule_deadline(case, now);
            }
            // An earlier query's loss may have hidden the last one's response, so repeat it at once.
            if was_last && self.is_last_query(case, now) {
                return self.queue(case, now);
            }
            return self.next_step(case, now);
        }
        if !self.run_deadlines(case, now, out) {
            return;
        }
        let urgent = self.needs_request(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if urgent {
            // If this request gets no response, the query plan starts again.
            (open.step, open.plan_us) = (0, now.mono_us);
        }
        let is_due = open.plan_us <= now.mono_us && (urgent || !self.skip_poll(case, now));
        if is_due && !self.back_off(case, urgent, now) {
            self.queue(case, now);
        } else {
            self.schedule_next(case, now);
        }
    }

    pub(super) fn queue(&mut self, case: u32, now: Now) {
        if self.update_idle(case, now) {
            return self.schedule_deadline(case, now);
        }
        self.count_unpaid(case, now);
        let lane = self.waiting_lane(case, now);
        if lane.is_none() {
            self.end_wait(case, now);
        }
        let generation = self.leader.resolver.cases.generation(case);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let is_in_flight = open.requests.pending().is_some();
        if !std::mem::replace(&mut open.queued, true) {
            let (mut since, channel_id, subject) = (open.since_us, open.channel, open.subject);
            self.count_doubt(subject);
            if let Subject::Attempt(sequence) = subject {
                since += self.leader.payer_usage.penalty_us(&self.state.orders[sequence]);
            }
            if let Some(lane) = lane {
                self.begin_wait(case, lane, now);
            } else if let Some(channel) = self.live_channel(channel_id) {
                channel.ready.push(since, (case, generation));
            }
        }
        // A request in flight keeps its timeout: it may hold the slot for which the case now waits.
        if !is_in_flight {
            self.schedule_deadline(case, now);
        }
    }

    pub(super) fn run_ready(&mut self, channel_id: u16, now: Now, out: &mut Outputs) {
        while self.has_capacity(channel_id) {
            let channel = &mut self.site.channels[usize::from(channel_id) - 1];
            let first = channel.ready.first().map(|(_, entry)| entry);
            let open = first.and_then(|(case, of)| self.leader.resolver.cases.live(case, of));
            if first.is_some() && !open.is_some_and(|it| it.queued && it.bulk.lane.is_none()) {
                channel.ready.pop();
                continue;
            }
            let has_bulk = channel.backlog.next_due().is_some_and(|due| due <= now.mono_us);
            if first.is_none() && !has_bulk || !channel.budget.take(now.mono_us) {
                return;
            }
            channel.spent += 1;
            let is_bulk = has_bulk && (first.is_none() || channel.spent.is_multiple_of(BULK_EVERY));
            let next = match is_bulk {
                true => channel.backlog.pop(now.mono_us),
                false => channel.ready.pop().map(|(_, (case, _))| case),
            };
            if let Some(case) = next {
                // The budget limits only queries and retries, so a first send is free.
                if is_bulk && self.leader.resolver.cases.get(case).is_some_and(|it| !it.sends.any())
                {
                    channel.budget.put_back();
                }
                self.send_next(case, is_bulk, now, out);
            }
        }
    }
}
