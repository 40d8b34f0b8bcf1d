//! Tokens that wait for a browser, each behind a code that works once. The caller passes the time.

use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a code works.
pub(super) const CODE_LIFE: Duration = Duration::from_secs(120);
/// One more code ends that person's oldest, so nobody can crowd out the others.
const CODES_MAX_PER_NAME: usize = 16;
const CODES_MAX: usize = 1_024;

/// The oldest first.
#[derive(Default)]
pub(super) struct Codes(VecDeque<Waiting>);

struct Waiting {
    /// Only the hash is compared, so the time of a comparison tells nothing about the code.
    hash: [u8; 32],
    name: String,
    token: String,
    ends: Instant,
}

impl Codes {
    /// Keeps a token behind a code.
    pub(super) fn keep(&mut self, code: &str, name: &str, token: String, now: Instant) {
        self.forget(now);
        let mut own = self.0.iter().enumerate().filter(|(_, it)| it.name == name).map(|(at, _)| at);
        let oldest = own.next().filter(|_| own.count() + 1 >= CODES_MAX_PER_NAME);
        if let Some(at) = oldest.or((self.0.len() >= CODES_MAX).then_some(0)) {
            self.0.remove(at);
        }
        let (hash, name) = (Sha256::digest(code).into(), name.to_owned());
        self.0.push_back(Waiting { hash, name, token, ends: now + CODE_LIFE });
    }

    /// Hands out a code's token, once.
    pub(super) fn take(&mut self, code: &str, now: Instant) -> Option<String> {
        self.forget(now);
        let hash: [u8; 32] = Sha256::digest(code).into();
        let at = self.0.iter().position(|waiting| waiting.hash == hash)?;
        self.0.remove(at).map(|waiting| waiting.token)
    }

    /// Drops the tokens that nobody has fetched in time.
    fn forget(&mut self, now: Instant) {
        self.0.retain(|waiting| waiting.ends > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_for_two_minutes() {
        let (mut codes, now) = (Codes::default(), Instant::now());
        codes.keep("a", "ann", "first".into(), now);
        codes.keep("b", "ann", "second".into(), now);
        assert_eq!(codes.take("c", now), None);
        assert_eq!(codes.take("a", now + Duration::from_secs(119)).as_deref(), Some("first"));
        assert_eq!(codes.take("a", now), None);
        assert_eq!(codes.take("b", now + Duration::from_secs(120)), None);
    }

    #[test]
    fn many_codes_of_one_person_end_only_their_own() {
        let (mut codes, now) = (Codes::default(), Instant::now());
        codes.keep("lee's", "lee", "token".into(), now);
        (0..2 * CODES_MAX).for_each(|at| codes.keep(&at.to_string(), "ann", String::new(), now));
        assert_eq!(codes.0.len(), 1 + CODES_MAX_PER_NAME);
        assert!(codes.take("lee's", now).is_some());
        assert!(codes.take(&(2 * CODES_MAX - 1).to_string(), now).is_some());
        (0..2 * CODES_MAX).for_each(|at| codes.keep("code", &at.to_string(), String::new(), now));
        assert_eq!(codes.0.len(), CODES_MAX);
    }
}
