//! The one-time codes in login links, which a browser exchanges for session tokens.

use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub(super) const CODE_TTL: Duration = Duration::from_secs(120);
/// A further code evicts that person's oldest, so that nobody can crowd out the others.
const CODES_MAX_PER_NAME: usize = 16;
const CODES_MAX: usize = 1_024;

/// The unused codes, oldest first.
#[derive(Default)]
pub(super) struct LoginCodes(VecDeque<PendingLogin>);

struct PendingLogin {
    /// Only the hash is compared, so the time of a comparison tells nothing about the code.
    hash: [u8; 32],
    name: String,
    token: String,
    expires: Instant,
}

impl LoginCodes {
    pub(super) fn insert(&mut self, code: &str, name: &str, token: String, now: Instant) {
        self.remove_expired(now);
        let mut own = self.0.iter().enumerate().filter(|(_, it)| it.name == name).map(|(at, _)| at);
        let oldest = own.next().filter(|_| own.count() + 1 >= CODES_MAX_PER_NAME);
        if let Some(at) = oldest.or((self.0.len() >= CODES_MAX).then_some(0)) {
            self.0.remove(at);
        }
        let (hash, name) = (Sha256::digest(code).into(), name.to_owned());
        self.0.push_back(PendingLogin { hash, name, token, expires: now + CODE_TTL });
    }

    /// Removes a code and returns its token.
    pub(super) fn take(&mut self, code: &str, now: Instant) -> Option<String> {
        self.remove_expired(now);
        let hash: [u8; 32] = Sha256::digest(code).into();
        let at = self.0.iter().position(|waiting| waiting.hash == hash)?;
        self.0.remove(at).map(|waiting| waiting.token)
    }

    fn remove_expired(&mut self, now: Instant) {
        self.0.retain(|waiting| waiting.expires > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_for_two_minutes() {
        let (mut codes, now) = (LoginCodes::default(), Instant::now());
        codes.insert("a", "ann", "first".into(), now);
        codes.insert("b", "ann", "second".into(), now);
        assert_eq!(codes.take("c", now), None);
        assert_eq!(codes.take("a", now + Duration::from_secs(119)).as_deref(), Some("first"));
        assert_eq!(codes.take("a", now), None);
        assert_eq!(codes.take("b", now + Duration::from_secs(120)), None);
    }

    #[test]
    fn many_codes_of_one_person_end_only_their_own() {
        let (mut codes, now) = (LoginCodes::default(), Instant::now());
        codes.insert("lee's", "lee", "token".into(), now);
        (0..2 * CODES_MAX).for_each(|at| codes.insert(&at.to_string(), "ann", String::new(), now));
        assert_eq!(codes.0.len(), 1 + CODES_MAX_PER_NAME);
        assert!(codes.take("lee's", now).is_some());
        assert!(codes.take(&(2 * CODES_MAX - 1).to_string(), now).is_some());
        (0..2 * CODES_MAX).for_each(|at| codes.insert("code", &at.to_string(), String::new(), now));
        assert_eq!(codes.0.len(), CODES_MAX);
    }
}
