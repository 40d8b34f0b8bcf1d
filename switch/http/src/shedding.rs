//! Rejects a flood of payments in the HTTP API server itself, while its thread is behind.
//!
//! The sites reject what they cannot serve, but each of those payments still costs this server a
//! request to a site. If its thread falls behind, all merchants wait, and their clients open more
//! connections, which cost still more. So a thread does not forward a payment if both are true:
//! - The thread is *behind*: it has not been idle for 50 ms.
//! - The merchant is *flooding*: in this second or in the previous one, the sites have rejected 20
//!   of its payments at a limit or for lack of a channel. Each accepted payment offsets one.
//!
//! The thread's own rejections do not count, so even a thread that stays behind tries the sites
//! again within two seconds.

use protocol::code::Code;
use protocol::id::MchId;
use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const BEHIND_AFTER: Duration = Duration::from_millis(50);
const WINDOW: Duration = Duration::from_secs(1);
const FLOOD_MIN: u32 = 20;

thread_local! {
    static THREAD: RefCell<Shedding> = RefCell::default();
}

/// Whether to reject a payment of this merchant without asking the sites.
pub(super) fn rejects(merchant: &MchId) -> bool {
    // Normally nothing is rejected, and the clock need not be read.
    THREAD.with_borrow_mut(|it| it.window_start.is_some() && it.rejects(merchant, Instant::now()))
}

/// Records a site's response to a payment.
pub(super) fn record(merchant: &MchId, code: Code) {
    THREAD.with_borrow_mut(|it| match code {
        Code::Ok => it.record_acceptance(merchant),
        Code::CapacityReached | Code::ChannelUnavailable | Code::RateLimited => {
            it.record_rejection(merchant, Instant::now());
        }
        // Sites send `Overloaded` before they authenticate, so anyone could be its cause.
        _ => {}
    });
}

/// Call this whenever the thread has no more work.
pub(super) fn on_idle() {
    THREAD.with_borrow_mut(|it| it.busy_since = None);
}

#[derive(Default)]
struct Shedding {
    /// The time of the first payment since the thread was last idle.
    busy_since: Option<Instant>,
    /// The start of the current window, or `None` if neither window has a rejection.
    window_start: Option<Instant>,
    /// The sites' rejections by merchant, in the current window and in the previous one.
    rejections: [HashMap<MchId, u32>; 2],
}

impl Shedding {
    fn rejects(&mut self, merchant: &MchId, now: Instant) -> bool {
        self.advance(now);
        let is_behind = now - *self.busy_since.get_or_insert(now) >= BEHIND_AFTER;
        is_behind && self.rejections.iter().any(|it| it.get(merchant) >= Some(&FLOOD_MIN))
    }

    fn record_rejection(&mut self, merchant: &MchId, now: Instant) {
        self.advance(now);
        self.window_start.get_or_insert(now);
        *self.rejections[0].entry(*merchant).or_default() += 1;
    }

    fn record_acceptance(&mut self, merchant: &MchId) {
        for count in self.rejections.iter_mut().filter_map(|it| it.get_mut(merchant)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Runs at most twice, because both windows are empty by then.
    fn advance(&mut self, now: Instant) {
        while let Some(start) = self.window_start.filter(|start| now - *start >= WINDOW) {
            self.rejections.swap(0, 1);
            self.rejections[0].clear();
            self.window_start = (!self.rejections[1].is_empty()).then_some(start + WINDOW);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::threads::Thread;
    use super::*;

    fn merchant(id: &str) -> MchId {
        MchId::parse(id.as_bytes()).unwrap()
    }

    #[test]
    fn only_a_thread_that_is_behind_rejects_and_only_a_flooding_merchant() {
        let (mut shedding, start) = (Shedding::default(), Instant::now());
        let merchants = ["flooding", "unlucky", "served"].map(merchant);
        for (id, count) in merchants.iter().zip([FLOOD_MIN, FLOOD_MIN - 1, 0]) {
            (0..count).for_each(|_| shedding.record_rejection(id, start));
        }
        let mut at =
            |ms| merchants.map(|id| shedding.rejects(&id, start + Duration::from_millis(ms)));
        assert_eq!([at(0), at(49)], [[false; 3]; 2]);
        assert_eq!([at(50), at(1_999)], [[true, false, false]; 2]);
        assert_eq!(at(2_000), [false; 3], "the sites are tried again");
        assert_eq!(shedding.window_start, None);
    }

    #[test]
    fn a_merchant_that_the_sites_mostly_serve_is_not_flooding() {
        let id = merchant("one-wallet-down");
        for code in [Code::Ok, Code::Ok, Code::ChannelUnavailable].repeat(100) {
            record(&id, code);
        }
        rejects(&id);
        std::thread::sleep(BEHIND_AFTER);
        assert!(!rejects(&id));
    }

    #[test]
    fn a_thread_forwards_again_once_it_has_been_idle() {
        let (thread, id) = (Thread::start(0).unwrap(), merchant("flooding"));
        let flood = move |code| {
            (0..FLOOD_MIN).for_each(|_| record(&id, code));
            rejects(&id)
        };
        let fall_behind = move |code| {
            flood(code);
            std::thread::sleep(BEHIND_AFTER);
            flood(code)
        };
        let seen = thread.runtime.block_on(thread.runtime.spawn(async move {
            let while_behind = [Code::Ok, Code::Overloaded, Code::RateLimited].map(fall_behind);
            tokio::time::sleep(Duration::from_millis(10)).await;
            (while_behind, flood(Code::RateLimited))
        }));
        assert_eq!(seen.unwrap(), ([false, false, true], false));
    }
}
