//! Rate-limits failed logins by IP address, so that an attacker locks out nobody else.

use sha2::{Digest, Sha256};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The number of failures after which an address is rejected for the rest of the window.
const FAILURES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);
/// Beyond this many valid tokens, all are forgotten. Those in use return with their next request.
const VALID_MAX: usize = 16_384;

/// The failures in the current window. Clearing them with each window also bounds memory.
#[derive(Default)]
pub(super) struct Attempts {
    window_end: Option<Instant>,
    failures: HashMap<IpAddr, u32>,
    /// The hashes of tokens that passed their last verification. They grant no access.
    valid: HashSet<[u8; 32]>,
}

impl Attempts {
    /// Whether the address may try now.
    pub(super) fn allows(&self, address: IpAddr, now: Instant) -> bool {
        !self.in_window(now)
            || self.failures.get(&address).is_none_or(|count| *count < FAILURES_MAX)
    }

    pub(super) fn record_failure(&mut self, address: IpAddr, now: Instant) {
        if !self.in_window(now) {
            (self.window_end, self.failures) = (Some(now + WINDOW), HashMap::new());
        }
        *self.failures.entry(address).or_default() += 1;
    }

    pub(super) fn was_valid(&self, token: &str) -> bool {
        self.valid.contains(&hash(token))
    }

    pub(super) fn set_valid(&mut self, token: &str, is_valid: bool) {
        if self.valid.len() >= VALID_MAX {
            self.valid.clear();
        }
        if is_valid {
            self.valid.insert(hash(token));
        } else {
            self.valid.remove(&hash(token));
        }
    }

    fn in_window(&self, now: Instant) -> bool {
        self.window_end.is_some_and(|ends| now < ends)
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_failures_block_an_address_for_the_rest_of_the_second() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let (guesser, other) = ([192, 0, 2, 1].into(), [192, 0, 2, 2].into());
        for second in [now, now + WINDOW] {
            for _ in 0..10 {
                assert!(attempts.allows(guesser, second));
                attempts.record_failure(guesser, second);
            }
            assert!(!attempts.allows(guesser, second + Duration::from_millis(999)));
            assert!(attempts.allows(other, second));
        }
    }
}
