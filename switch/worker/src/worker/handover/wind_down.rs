//! Delays a handover to a site with version 0.3.0 or earlier until the open card purchases have
//! ended. Such a site cannot receive forwarded responses, so it would reverse those purchases.
//!
//! Meanwhile the engine rejects new purchases. Those rejections are delayed: if the shard moves
//! first, their requests go to the next leader instead.

use protocol::code::Code;

use crate::engine::Now;
use crate::engine::input::Origin;
use crate::engine::output::Reply;
use crate::worker::shard::Shard;

/// The longest delay of a rejection. Acquirers respond to most purchases sooner.
const REJECTION_WAIT_US: u64 = 2_000_000;
/// The most rejections that may be delayed. Further ones are sent at once.
const REJECTIONS_MAX: usize = 1_024;

/// A handover that waits for open card purchases.
pub(super) struct WindDown {
    /// The time at which it proceeds despite open purchases, monotonic microseconds.
    until_us: u64,
    /// The delayed rejections, each with the time at which it is sent.
    rejections: Vec<(u64, Reply)>,
}

impl Shard {
    /// Starts or continues the wait. Returns whether it is over.
    pub(super) fn wind_down(&mut self, now: Now) -> bool {
        let Some(timeout_us) = self.engine.card_timeout_us() else { return true };
        self.engine.wind_down(true);
        let until_us = now.mono_us + timeout_us;
        let wait =
            self.handover.wind_down.get_or_insert(WindDown { until_us, rejections: Vec::new() });
        let due = wait.rejections.extract_if(.., |(due_us, _)| *due_us <= now.mono_us);
        self.out.replies.extend(due.map(|(_, rejection)| rejection));
        now.mono_us >= wait.until_us || !self.engine.awaits_host() || self.lapse.is_unfit()
    }

    /// Ends the wait, because no handover is planned any more.
    pub(super) fn cancel_wind_down(&mut self) {
        if let Some(wait) = self.handover.wind_down.take() {
            self.engine.wind_down(false);
            self.out.replies.extend(wait.rejections.into_iter().map(|(_, rejection)| rejection));
        }
    }

    /// Delays the engine's newest reply, if it rejects this request for lack of a channel.
    pub(in crate::worker) fn hold_for_next_leader(&mut self, origin: &Origin, now: Now) {
        let is_match =
            |it: &mut Reply| it.waiter == origin.waiter && it.code() == Code::ChannelUnavailable;
        if let Some(handover) =
            self.handover.wind_down.as_mut().filter(|it| it.rejections.len() < REJECTIONS_MAX)
            && let Some(rejection) = self.out.replies.pop_if(is_match)
        {
            let wait_us = if origin.wait_us == 0 { u64::MAX } else { origin.wait_us };
            handover.rejections.push((now.mono_us + wait_us.min(REJECTION_WAIT_US), rejection));
        }
    }

    /// Redirects the delayed requests to the next leader, after the shard has moved.
    pub(in crate::worker) fn end_wind_down(&mut self) {
        for (_, rejection) in
            self.handover.wind_down.take().into_iter().flat_map(|done| done.rejections)
        {
            self.reject(rejection.waiter);
        }
    }
}
