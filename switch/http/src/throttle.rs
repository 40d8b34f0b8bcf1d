//! Limits wrong API tokens by address, because each one costs a request to a site.
//!
//! Many merchants can share an address, so a token that was accepted before is not throttled. The
//! sites still verify every request. Both tables are fixed in size, and need no lock.

use super::problem::{Problem, UNAUTHORISED};
use crate::merchants::token::ApiToken;
use protocol::code::Code;
use protocol::id::MchId;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

const WRONG_PER_SECOND: u64 = 20;
const ADDRESS_SLOTS: usize = 1 << 14;
const TOKEN_SLOTS: usize = 1 << 18;

pub(super) struct Throttle {
    hasher: RandomState,
    /// By address: the Unix second in the upper 56 bits, and its count of wrong tokens below.
    wrong: Box<[AtomicU64]>,
    /// Keyed hashes of accepted tokens with their merchants.
    accepted: Box<[AtomicU64]>,
}

/// A request with a token that a site has yet to verify.
pub(super) struct TokenCheck {
    throttle: Arc<Throttle>,
    address_slot: usize,
    fingerprint: u64,
}

impl Throttle {
    pub(super) fn new() -> Arc<Self> {
        let table = |slots: usize| (0..slots).map(|_| AtomicU64::new(0)).collect();
        let (wrong, accepted) = (table(ADDRESS_SLOTS), table(TOKEN_SLOTS));
        Arc::new(Self { hasher: RandomState::new(), wrong, accepted })
    }

    /// Lets a token go to the sites, unless its address has just sent too many wrong ones.
    pub(super) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        mch_id: &MchId,
        token: &ApiToken,
        now_ms: u64,
    ) -> Result<TokenCheck, Problem> {
        let address_slot = self.hasher.hash_one(network(address)) as usize % ADDRESS_SLOTS;
        let fingerprint = self.hasher.hash_one((mch_id, token));
        if count(self.wrong[address_slot].load(Relaxed), now_ms) >= WRONG_PER_SECOND
            && self.token_slot(fingerprint).load(Relaxed) != fingerprint
        {
            let detail = "this address has sent too many wrong tokens";
            return Err(Problem::of(Code::RateLimited).because(detail));
        }
        Ok(TokenCheck { throttle: Arc::clone(self), address_slot, fingerprint })
    }

    fn token_slot(&self, fingerprint: u64) -> &AtomicU64 {
        &self.accepted[fingerprint as usize % TOKEN_SLOTS]
    }
}

impl TokenCheck {
    /// Records the site's verdict. A wrong token and an unknown merchant get the same error.
    pub(super) fn finish<T>(&self, result: Result<T, Problem>, now_ms: u64) -> Result<T, Problem> {
        let accepted = self.throttle.token_slot(self.fingerprint);
        let was_accepted = accepted.load(Relaxed) == self.fingerprint;
        match &result {
            Ok(_) if !was_accepted => accepted.store(self.fingerprint, Relaxed),
            Err(problem) if problem.is(Code::UnknownKey) || problem.is(Code::UnknownMerchant) => {
                if was_accepted {
                    accepted.store(0, Relaxed);
                }
                // A race with another thread can lose a count, which only admits one more token.
                let wrong = &self.throttle.wrong[self.address_slot];
                let count = WRONG_PER_SECOND.min(count(wrong.load(Relaxed), now_ms) + 1);
                wrong.store((now_ms / 1000) << 8 | count, Relaxed);
                let detail = "the token is not valid for this merchant";
                return Err(Problem::from(UNAUTHORISED).because(detail));
            }
            _ => {}
        }
        result
    }
}

fn count(slot: u64, now_ms: u64) -> u64 {
    if slot >> 8 == now_ms / 1000 { slot & 0xff } else { 0 }
}

/// Returns the key for limits by address. One IPv6 host usually has a whole /64.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() >> 64 << 64).into()),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_tokens_throttle_their_network_but_not_its_valid_tokens() {
        let (throttle, mch_id) = (Throttle::new(), MchId::parse(b"M1").unwrap());
        let [valid, wrong] = [(); 2].map(|()| ApiToken::generate().unwrap());
        let status = |address: &str, token: &ApiToken, code: Code, now_ms: u64| {
            let verdict = if code == Code::Ok { Ok(()) } else { Err(Problem::of(code)) };
            let attempt = throttle.admit(address.parse().unwrap(), &mch_id, token, now_ms);
            let result = attempt.and_then(|attempt| attempt.finish(verdict, now_ms));
            axum::response::IntoResponse::into_response(result).status().as_u16()
        };
        let (host, neighbour) = ("2001:db8::1", "2001:db8::2");
        assert_eq!(status(host, &valid, Code::Ok, 1_000), 200);
        assert_eq!(status(host, &valid, Code::OrderNotFound, 1_000), 404);
        for code in [Code::UnknownKey, Code::UnknownMerchant].repeat(10) {
            assert_eq!(status(host, &wrong, code, 1_000), 401);
        }
        assert_eq!(status(neighbour, &wrong, Code::UnknownKey, 1_999), 429);
        assert_eq!(status(host, &valid, Code::Ok, 1_999), 200);
        // Either of them may share the slot by chance.
        let others = ["192.0.2.1", "192.0.2.2"];
        assert!(others.iter().any(|other| status(other, &wrong, Code::UnknownKey, 1_999) == 401));

        assert_eq!(status(host, &valid, Code::UnknownKey, 1_999), 401, "it was revoked");
        assert_eq!(status(host, &valid, Code::UnknownKey, 1_999), 429);
        assert_eq!(status(host, &wrong, Code::UnknownKey, 2_000), 401);
    }
}
