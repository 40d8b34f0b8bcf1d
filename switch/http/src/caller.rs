//! Authenticates callers and authorises them for a merchant: by a token or certificate that names
//! its merchants, or by the merchant's own signature or API token, which the sites verify.

use super::portal::Issuer;
use super::problem::{Problem, UNAUTHORISED};
use super::routes::now_ms;
use super::server::Peer;
use super::signature::{self, Signed};
use super::throttle::{Throttle, TokenCheck};
use crate::config::http::{TokenHash, TokenSection};
use crate::hex;
use crate::merchants::token::ApiToken;
use crate::tls::Role;
use aws_lc_rs::digest::{SHA256, digest};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use protocol::client::Signer;
use protocol::code::Code;
use protocol::id::MchId;
use protocol::message::Auth;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

/// The callers that may send requests without a merchant's signature.
pub(super) struct Callers {
    configured: RwLock<Vec<TokenSection>>,
    throttle: Arc<Throttle>,
}

/// The credentials with which a request is sent to the sites. They may still be wrong.
#[must_use]
pub(super) struct CallerAuth {
    pub(super) signer: Signer,
    /// When the merchant signed, by its own clock, or `None` for an unsigned request.
    pub(super) signed_at_ms: Option<u64>,
    token: Option<TokenCheck>,
}

impl CallerAuth {
    /// Whether the credential is an API token, which only the sites can verify.
    pub(super) fn is_api_token(&self) -> bool {
        self.token.is_some()
    }

    /// Records whether the sites accepted an API token, and returns the result for the caller.
    pub(super) fn finish<T>(&self, result: Result<T, Problem>) -> Result<T, Problem> {
        match &self.token {
            Some(attempt) => attempt.finish(result, now_ms()),
            None => result,
        }
    }
}

impl Callers {
    pub(super) fn new(tokens: Vec<TokenSection>) -> Self {
        Self { configured: RwLock::new(tokens), throttle: Throttle::new() }
    }

    /// Replaces the configured callers for new requests.
    pub(super) fn replace(&self, tokens: Vec<TokenSection>) {
        *self.configured.write().unwrap_or_else(PoisonError::into_inner) = tokens;
    }

    /// Chooses the credentials with which the request is sent to the sites. A request with a
    /// merchant's signature needs no token. Signatures and API tokens are not verified here: use
    /// this only for requests that go to a site.
    ///
    /// # Errors
    /// The caller is unknown ([`UNAUTHORISED`]) or not authorised for the merchant, or the
    /// signature is malformed.
    pub(super) fn authorise(
        &self,
        headers: &HeaderMap,
        peer: Option<&Peer>,
        address: IpAddr,
        mch_id: &MchId,
    ) -> Result<CallerAuth, Problem> {
        if let Some(Signed { signer, timestamp_ms }) = signature::read(headers)? {
            let signer = signer.for_caller(address);
            return Ok(CallerAuth { signer, signed_at_ms: Some(timestamp_ms), token: None });
        }
        self.authorise_unsigned(headers, peer, address, mch_id)
    }

    /// Like [`Self::authorise`], but ignores any signature.
    pub(super) fn authorise_unsigned(
        &self,
        headers: &HeaderMap,
        peer: Option<&Peer>,
        address: IpAddr,
        mch_id: &MchId,
    ) -> Result<CallerAuth, Problem> {
        let known = self.configured.read().unwrap_or_else(PoisonError::into_inner);
        let caller = match headers.get(AUTHORIZATION) {
            Some(header) => {
                let token = bearer(header.as_bytes()).ok_or_else(unknown_token)?;
                // Hashes are compared, so that timing reveals nothing about a token.
                let hash = Some(hash(token));
                match known.iter().find(|known| known.sha256 == hash) {
                    Some(caller) => caller,
                    None => return self.by_api_token(token, address, mch_id),
                }
            }
            None => by_certificate(&known, peer)?,
        };
        if !caller.merchants.covers(mch_id) {
            let detail = format!("{} is not authorised for this merchant", caller.name);
            return Err(Problem::of(Code::GatewayNotAllowed).because(detail));
        }
        let signer = Signer::certificate().for_caller(address);
        Ok(CallerAuth { signer, signed_at_ms: None, token: None })
    }

    /// Identifies the credential of a request that [`Self::authorise_unsigned`] has accepted.
    pub(super) fn issuer(&self, headers: &HeaderMap, peer: &Peer) -> Result<Issuer, Problem> {
        let known = self.configured.read().unwrap_or_else(PoisonError::into_inner);
        let entry = match headers.get(AUTHORIZATION).and_then(|it| bearer(it.as_bytes())) {
            Some(token) => match known.iter().find(|known| known.sha256 == Some(hash(token))) {
                Some(entry) => entry,
                None => {
                    let token = ApiToken::parse(token).ok_or_else(unknown_token)?;
                    return Ok(Issuer::Token { hash: hex::encode(&token.sha256()) });
                }
            },
            None => by_certificate(&known, Some(peer))?,
        };
        Ok(Issuer::Configured { name: entry.name.clone(), hash: hash_text(entry) })
    }

    /// Whether an entry still has this name and hash, and covers the merchant.
    pub(super) fn has_entry(&self, name: &str, hash: Option<&str>, mch_id: &MchId) -> bool {
        let known = self.configured.read().unwrap_or_else(PoisonError::into_inner);
        let entry = known.iter().find(|entry| entry.name == name);
        entry.is_some_and(|it| hash_text(it).as_deref() == hash && it.merchants.covers(mch_id))
    }

    fn by_api_token(
        &self,
        text: &str,
        address: IpAddr,
        mch_id: &MchId,
    ) -> Result<CallerAuth, Problem> {
        let token = ApiToken::parse(text).ok_or_else(unknown_token)?;
        let signer = Signer::signed(&token.auth(), &Auth::NONE).ok_or_else(unknown_token)?;
        let token = Some(self.throttle.admit(address, mch_id, &token, now_ms())?);
        Ok(CallerAuth { signer: signer.for_caller(address), signed_at_ms: None, token })
    }
}

pub(super) fn bearer(header: &[u8]) -> Option<&str> {
    let (scheme, token) = str::from_utf8(header).ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn unknown_token() -> Problem {
    Problem::from(UNAUTHORISED).because("unknown API token")
}

fn by_certificate<'a>(
    callers: &'a [TokenSection],
    peer: Option<&Peer>,
) -> Result<&'a TokenSection, Problem> {
    let rejected = |why: &str| Problem::from(UNAUTHORISED).because(why);
    let Some(identity) = peer.and_then(|peer| peer.identity.as_ref()) else {
        return Err(rejected("the header Authorization: Bearer TOKEN is missing"));
    };
    let identity = identity.as_ref().map_err(|error| rejected(&error.to_string()))?;
    let known = callers.iter().find(|known| known.name == identity.name);
    known
        .filter(|_| identity.role == Role::Gateway)
        .ok_or_else(|| rejected("the client certificate does not belong to a configured client"))
}

fn hash_text(entry: &TokenSection) -> Option<String> {
    entry.sha256.map(|hash| hex::encode(&hash.0))
}

fn hash(token: &str) -> TokenHash {
    let digest = digest(&SHA256, token.as_bytes());
    let mut hash = TokenHash([0; 32]);
    hash.0.copy_from_slice(digest.as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::http::Merchants;

    #[test]
    fn a_sessions_issuer_is_gone_once_its_entry_has_another_token() {
        let entry = |token| TokenSection {
            name: "shop".to_owned(),
            sha256: Some(hash(token)),
            merchants: Merchants::All,
        };
        let (callers, mch_id) = (Callers::new(vec![entry("old")]), MchId::parse(b"M1").unwrap());
        let issued = hash_text(&entry("old"));
        assert!(callers.has_entry("shop", issued.as_deref(), &mch_id));
        callers.replace(vec![entry("new")]);
        assert!(!callers.has_entry("shop", issued.as_deref(), &mch_id));
    }
}
