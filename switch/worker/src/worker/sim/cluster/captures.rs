//! Simulates merchants who capture and void concurrently, and leaders that crash in between.

use protocol::code::{OrderState, RefundState};
use storage::disk::Tear;

use super::super::client::CallAction;
use super::super::setup::MS;
use super::{Cluster, Event};
use crate::engine::OrderView;
use crate::engine::order::{AttemptState, FollowUpKind};

/// The bit of [`states`] for an open finish.
const FINISHING: u8 = 1 << 5;

impl Cluster {
    /// Sends racing requests after `site` reported an authorisation. Some are left to expire.
    pub(super) fn race_capture(&mut self, key: usize, site: u8) {
        if self.channels.approves {
            return;
        }
        // The shortest window is within one commit.
        let window_us = *self.random.pick(&[MS, MS, 30 * MS, 3_000 * MS]);
        for (action, percent) in [
            (CallAction::Capture { minor: 60 }, 70),
            (CallAction::Capture { minor: 100 }, 40),
            (CallAction::Close, 30),
            (CallAction::Reverse, 10),
            (CallAction::Refund { refund: 2 }, 30),
        ] {
            if self.random.percent(percent) {
                let (call, after) =
                    (self.clients.call(key, action, false), self.random.below(window_us));
                self.schedule(after, Event::Call(call, site));
            }
        }
        self.maybe_kill(key, site);
    }

    /// Sometimes kills a leader that has just reported an authorisation or reached the provider.
    pub(super) fn maybe_kill(&mut self, key: usize, site: u8) {
        let all_run = self.sites.iter().all(|site| site.process.is_some());
        let states = self.checker.view(&self.setup, key).map_or(0, |it| states(&it));
        // Few payments get as far as their finish, so its leader is killed more often.
        let percent = if states & FINISHING == 0 { 6 } else { 50 };
        if self.faults_enabled && all_run && self.random.percent(percent) {
            self.killed_in |= states;
            self.crash(site, Tear::Nothing, 100 * MS, true);
        }
    }
}

/// Returns bits, from 0: authorising, authorised, capturing, voiding, profit sharing, ending it.
fn states(view: &OrderView) -> u8 {
    let is = |state| view.attempts.last().is_some_and(|it| it.state == state);
    let has_open = |kind| {
        view.follow_ups.iter().any(|it| it.kind == kind && it.state == RefundState::Processing)
    };
    let states = [
        is(AttemptState::Started),
        view.state == OrderState::WaitPayer,
        has_open(FollowUpKind::Capture),
        is(AttemptState::Reversing),
        has_open(FollowUpKind::Share),
        has_open(FollowUpKind::Finish),
    ];
    states.into_iter().rev().fold(0, |bits, applies| bits << 1 | u8::from(applies))
}
