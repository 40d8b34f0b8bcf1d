//! Sessions of the console: statements that an operator's own key has signed
//! (docs/back-office/console.md#sessions).
//!
//! No site stores a session, and none can make one. The caller passes the time.
//!
//! A token is `STATEMENT.SIGNATURE.CERTIFICATE[.CERTIFICATE]...`, each part in base64url. The
//! statement is JSON. The signature begins with the two bytes of its TLS scheme.
//!
//! With a passkey it is `passkey.STATEMENT.AUTHENTICATOR_DATA.CLIENT_DATA.SIGNATURE`.

#[cfg(test)]
mod tests;

use super::passkey::{Assertion, PublicKey, Rejected, RelyingParty};
use crate::api::{Challenge, SessionRole};
use crate::tls::{Credentials, Identity, Role, Signature, SignatureError, Signers, TlsError};
use aws_lc_rs::rand;
use data_encoding::BASE64URL_NOPAD as BASE64;
use rustls::pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::time::Duration;

/// The longest life of a session.
pub const HOURS_MAX: u8 = 24;
/// The longest token. It must fit into a request's head beside a browser's headers.
const TOKEN_MAX: usize = 10 << 10;
/// How long after its beginning a session may decide about money.
pub(super) const DECIDES_MS: u64 = 30 * 60_000;
/// How far the signer's clock may be ahead of a site's.
const AHEAD_MAX_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;
/// What is signed before the statement. Nothing else that these keys sign begins with it.
const PREFIX: &[u8] = b"payswitch console session 1\0";
/// Begins the tokens that a passkey signed.
pub(super) const PASSKEY: &str = "passkey.";

/// What an operator signs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement {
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
    /// The statement's end, or its certificate's if that comes first.
    pub(super) ends_ms: u64,
}

/// Why a token is no session.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Invalid {
    #[error("it is malformed")]
    Form,
    #[error("it is longer than {TOKEN_MAX} bytes: shorten the certificate chain")]
    Length,
    #[error(transparent)]
    Signature(#[from] SignatureError),
    #[error(transparent)]
    Passkey(#[from] Rejected),
    #[error("its name does not match the certificate")]
    OtherName,
    #[error("a certificate with the role {} cannot sign it", .0.label())]
    Role(Role),
    #[error("it is for another cluster")]
    OtherCluster,
    #[error("it lasts longer than {HOURS_MAX} hours")]
    Life,
    #[error("it is not valid yet: check the clocks of this site and of your machine")]
    NotYet,
    #[error("it has expired")]
    Ended,
}

impl Statement {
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

    /// The token.
    ///
    /// # Errors
    /// [`TlsError`]: the key cannot sign.
    pub fn sign(&self, credentials: &Credentials) -> Result<String, TlsError> {
        // Texts and numbers always serialise.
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

    fn check_scope(&self, cluster: u64, now_ms: u64) -> Result<(), Invalid> {
        if self.cluster != cluster_id(cluster) {
            Err(Invalid::OtherCluster)
        } else if self.ends_ms.saturating_sub(self.begins_ms) > u64::from(HOURS_MAX) * HOUR_MS {
            Err(Invalid::Life)
        } else if self.begins_ms > now_ms + AHEAD_MAX_MS {
            Err(Invalid::NotYet)
        } else if self.ends_ms <= now_ms {
            Err(Invalid::Ended)
        } else {
            Ok(())
        }
    }
}

impl Session {
    /// Verifies a token. The certificate is judged each time, so a session ends with it, and with
    /// its authority.
    pub(super) fn verify(
        token: &str,
        signers: &Signers,
        cluster: u64,
        now_ms: u64,
    ) -> Result<Self, Invalid> {
        if token.len() > TOKEN_MAX {
            return Err(Invalid::Length);
        }
        let (bytes, signature) = decode(token).ok_or(Invalid::Form)?;
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        let signer = signers.verify(&[PREFIX, &bytes].concat(), &signature, now)?;
        let statement: Statement = serde_json::from_slice(&bytes).map_err(|_| Invalid::Form)?;
        let role = match (signer.identity.role, statement.role) {
            (Role::Admin, SessionRole::Operator) => Role::Admin,
            (Role::Admin | Role::Viewer, SessionRole::Viewer) => Role::Viewer,
            (role, _) => return Err(Invalid::Role(role)),
        };
        if statement.name != signer.identity.name {
            return Err(Invalid::OtherName);
        }
        statement.check_scope(cluster, now_ms)?;
        let certificate_ends_ms = signer.ends.map_or(u64::MAX, |ends| ends.unsigned_abs() * 1_000);
        Ok(Self {
            identity: Identity { role, ..signer.identity },
            by_passkey: false,
            begins_ms: statement.begins_ms,
            ends_ms: statement.ends_ms.min(certificate_ends_ms),
        })
    }

    /// Verifies a passkey's token. The key is looked up each time, so a session ends with it.
    pub(super) fn verify_passkey(
        token: &str,
        party: &RelyingParty,
        keys_of: impl FnOnce(&str) -> Vec<PublicKey>,
        cluster: u64,
        now_ms: u64,
    ) -> Result<Self, Invalid> {
        if token.len() > TOKEN_MAX {
            return Err(Invalid::Length);
        }
        let (bytes, assertion) = decode_passkey(token).ok_or(Invalid::Form)?;
        let statement: Statement = serde_json::from_slice(&bytes).map_err(|_| Invalid::Form)?;
        party.verify(&assertion, &challenge_of(&bytes), &keys_of(&statement.name))?;
        statement.check_scope(cluster, now_ms)?;
        let Statement { name, role, begins_ms, ends_ms, .. } = statement;
        let role = if role == SessionRole::Operator { Role::Admin } else { Role::Viewer };
        Ok(Self { identity: Identity { role, name }, by_passkey: true, begins_ms, ends_ms })
    }

    /// Until when it may decide about money; `None`: it is a viewer's.
    pub(super) fn decides_until_ms(&self) -> Option<u64> {
        (self.identity.role == Role::Admin).then(|| self.ends_ms.min(self.begins_ms + DECIDES_MS))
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
    let parts = token.strip_prefix(PASSKEY)?.split('.').map(|it| BASE64.decode(it.as_bytes()).ok());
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

/// The host's clock, which also judges certificates; Unix milliseconds.
pub fn now_ms() -> u64 {
    jiff::Timestamp::now().as_millisecond().unsigned_abs()
}
