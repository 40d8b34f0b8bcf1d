//! Console sessions. A session is a *statement* (name, role, cluster and validity) that an
//! operator's own key has signed (docs/back-office/console.md#sessions).
//!
//! No site stores sessions, and no site can create one.
//!
//! A token is `STATEMENT.SIGNATURE.CERTIFICATE[.CERTIFICATE]...`, each part in base64url. The
//! statement is JSON. The signature begins with the two bytes of its TLS scheme.
//!
//! With a passkey it is `passkey.STATEMENT.AUTHENTICATOR_DATA.CLIENT_DATA.SIGNATURE`.

#[cfg(test)]
mod tests;

use super::passkey::{Assertion, PasskeyError, PublicKey, RelyingParty};
use crate::api::{Challenge, SessionRole};
use crate::tls::{Credentials, Identity, Role, Signature, SignatureError, Signers, TlsError};
use aws_lc_rs::rand;
use data_encoding::BASE64URL_NOPAD as BASE64;
use rustls::pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::time::Duration;

/// The maximum lifetime of a session.
pub const HOURS_MAX: u8 = 24;
/// The longest token. It must fit into a request's head beside a browser's headers.
const TOKEN_MAX: usize = 10 << 10;
/// How long a login counts as recent, which most changes require.
pub(super) const RECENT_LOGIN_MS: u64 = 30 * 60_000;
/// How far the signer's clock may be ahead of a site's.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;
/// A domain separator that is signed with the statement. These keys use it for nothing else.
const PREFIX: &[u8] = b"payswitch console session 1\0";
pub(super) const PASSKEY_PREFIX: &str = "passkey.";

/// The claims of a session, which its user signs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionStatement {
    name: String,
    role: SessionRole,
    cluster: String,
    begins_ms: u64,
    ends_ms: u64,
    nonce: [u8; 16],
}

/// A verified statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    /// The signer's name and highest role. The staff list may lower it.
    pub(super) identity: Identity,
    pub(super) by_passkey: bool,
    pub(super) begins_ms: u64,
    /// The statement's expiry, or its certificate's if that is earlier.
    pub(super) ends_ms: u64,
}

/// Why a session token is invalid.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SessionError {
    #[error("it is malformed")]
    Malformed,
    #[error("it is longer than {TOKEN_MAX} bytes: shorten the certificate chain")]
    TooLong,
    #[error(transparent)]
    Signature(#[from] SignatureError),
    #[error(transparent)]
    Passkey(#[from] PasskeyError),
    #[error("its name does not match the certificate")]
    WrongName,
    #[error("a certificate with the role {} cannot sign it", .0.label())]
    Role(Role),
    #[error("it is for another cluster")]
    WrongCluster,
    #[error("it lasts longer than {HOURS_MAX} hours")]
    Lifetime,
    #[error("it is not valid yet: check the clocks of this site and of your machine")]
    NotYetValid,
    #[error("it has expired")]
    Expired,
}

impl SessionStatement {
    /// A statement for a session that begins now.
    ///
    /// # Errors
    /// [`TlsError::Random`].
    pub fn new(
        (name, role): (&str, SessionRole),
        cluster: u64,
        now_ms: u64,
        hours: u8,
    ) -> Result<Self, TlsError> {
        let mut nonce = [0; 16];
        rand::fill(&mut nonce).map_err(|_| TlsError::Random)?;
        let ends_ms = now_ms + u64::from(hours) * HOUR_MS;
        let (name, cluster) = (name.to_owned(), cluster_id(cluster));
        Ok(Self { name, role, cluster, begins_ms: now_ms, ends_ms, nonce })
    }

    /// Signs the statement, and returns the session token.
    ///
    /// # Errors
    /// [`TlsError`]: the key cannot sign.
    pub fn sign(&self, credentials: &Credentials) -> Result<String, TlsError> {
        // Strings and numbers always serialise.
        let statement = serde_json::to_vec(self).unwrap_or_default();
        let Signature { scheme, bytes, chain } =
            credentials.sign(&[PREFIX, &statement].concat())?;
        let signature = [&u16::from(scheme).to_be_bytes()[..], &bytes].concat();
        let parts = [&statement[..], &signature].into_iter().chain(chain.iter().map(|it| &it[..]));
        Ok(parts.map(|part| BASE64.encode(part)).collect::<Vec<_>>().join("."))
    }

    /// What a passkey must sign.
    pub(super) fn challenge(&self, rp_id: &str) -> Challenge {
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        let (statement, challenge) = (BASE64.encode(&bytes), challenge_of(&bytes));
        Challenge { statement, challenge, rp_id: rp_id.to_owned() }
    }

    fn check_scope(&self, cluster: u64, now_ms: u64) -> Result<(), SessionError> {
        if self.cluster != cluster_id(cluster) {
            Err(SessionError::WrongCluster)
        } else if self.ends_ms.saturating_sub(self.begins_ms) > u64::from(HOURS_MAX) * HOUR_MS {
            Err(SessionError::Lifetime)
        } else if self.begins_ms > now_ms + CLOCK_SKEW_MAX_MS {
            Err(SessionError::NotYetValid)
        } else if self.ends_ms <= now_ms {
            Err(SessionError::Expired)
        } else {
            Ok(())
        }
    }
}

impl Session {
    /// Verifies a token. Its certificate is checked each time, so the session ends when the
    /// certificate expires or its CA is no longer trusted.
    pub(super) fn verify(
        token: &str,
        signers: &Signers,
        cluster: u64,
        now_ms: u64,
    ) -> Result<Self, SessionError> {
        if token.len() > TOKEN_MAX {
            return Err(SessionError::TooLong);
        }
        let (bytes, signature) = decode(token).ok_or(SessionError::Malformed)?;
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        let signer = signers.verify(&[PREFIX, &bytes].concat(), &signature, now)?;
        let statement: SessionStatement =
            serde_json::from_slice(&bytes).map_err(|_| SessionError::Malformed)?;
        let role = match (signer.identity.role, statement.role) {
            (Role::Admin, SessionRole::Operator) => Role::Admin,
            (Role::Admin | Role::Viewer, SessionRole::Viewer) => Role::Viewer,
            (role, _) => return Err(SessionError::Role(role)),
        };
        if statement.name != signer.identity.name {
            return Err(SessionError::WrongName);
        }
        statement.check_scope(cluster, now_ms)?;
        let certificate_ends_ms =
            signer.expiry.map_or(u64::MAX, |ends| ends.unsigned_abs() * 1_000);
        Ok(Self {
            identity: Identity { role, ..signer.identity },
            by_passkey: false,
            begins_ms: statement.begins_ms,
            ends_ms: statement.ends_ms.min(certificate_ends_ms),
        })
    }

    /// Verifies a passkey's token. The key is looked up each time, so removing it ends the session.
    pub(super) fn verify_passkey(
        token: &str,
        party: &RelyingParty,
        keys_of: impl FnOnce(&str) -> Vec<PublicKey>,
        cluster: u64,
        now_ms: u64,
    ) -> Result<Self, SessionError> {
        if token.len() > TOKEN_MAX {
            return Err(SessionError::TooLong);
        }
        let (bytes, assertion) = decode_passkey(token).ok_or(SessionError::Malformed)?;
        let statement: SessionStatement =
            serde_json::from_slice(&bytes).map_err(|_| SessionError::Malformed)?;
        party.verify(&assertion, &challenge_of(&bytes), &keys_of(&statement.name))?;
        statement.check_scope(cluster, now_ms)?;
        let SessionStatement { name, role, begins_ms, ends_ms, .. } = statement;
        let role = if role == SessionRole::Operator { Role::Admin } else { Role::Viewer };
        Ok(Self { identity: Identity { role, name }, by_passkey: true, begins_ms, ends_ms })
    }

    /// Returns until when the login counts as recent, or `None` for a viewer.
    pub(super) fn recent_until_ms(&self) -> Option<u64> {
        (self.identity.role == Role::Admin)
            .then(|| self.ends_ms.min(self.begins_ms + RECENT_LOGIN_MS))
    }
}

/// The statement's bytes and their signature.
fn decode(token: &str) -> Option<(Vec<u8>, Signature)> {
    let mut parts = token.split('.').map(|part| BASE64.decode(part.as_bytes()).ok());
    let (statement, signature) = (parts.next()??, parts.next()??);
    let (scheme, bytes) = signature.split_first_chunk()?;
    let chain = parts.map(|part| part.map(Into::into)).collect::<Option<_>>()?;
    let scheme = u16::from_be_bytes(*scheme).into();
    Some((statement, Signature { scheme, bytes: bytes.to_vec(), chain }))
}

fn decode_passkey(token: &str) -> Option<(Vec<u8>, Assertion)> {
    let parts =
        token.strip_prefix(PASSKEY_PREFIX)?.split('.').map(|it| BASE64.decode(it.as_bytes()).ok());
    let parts: [Vec<u8>; 4] = parts.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    let [statement, authenticator_data, client_data, signature] = parts;
    Some((statement, Assertion { authenticator_data, client_data, signature }))
}

fn challenge_of(statement: &[u8]) -> String {
    BASE64.encode(&Sha256::digest([PREFIX, statement].concat()))
}

pub(super) fn cluster_id(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// Returns the host's time in Unix milliseconds. Certificates are checked by the same clock.
pub fn now_ms() -> u64 {
    jiff::Timestamp::now().as_millisecond().unsigned_abs()
}
