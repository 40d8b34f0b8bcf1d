//! Verifies WebAuthn assertions (W3C WebAuthn Level 3, section 7.2).
//!
//! Signature counters are ignored: synchronised passkeys have none, and one assertion serves for
//! a whole session.

#[cfg(test)]
pub(crate) mod tests;

use crate::config::{AdminConfig, origin_host};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256};
use data_encoding::{BASE64URL_NOPAD as BASE64, HEXLOWER};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::ops::RangeInclusive;

const KEY_PREFIX: &str = "pk1.";
/// The length of the SubjectPublicKeyInfo of RSA keys with 2,048 to 4,096 bits.
const RSA_KEY_BYTES: RangeInclusive<usize> = 292..=550;
const USER_PRESENT: u8 = 1;
const USER_VERIFIED: u8 = 1 << 2;

/// `pk1.` and an ES256 or RS256 key's SubjectPublicKeyInfo in base64url.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicKey(String);

/// The WebAuthn relying party: the origins at which passkeys may be used.
#[derive(Default)]
pub(crate) struct RelyingParty {
    /// If this is empty, `localhost` is allowed at any port, because a tunnel may change it.
    origins: Vec<String>,
    /// The RP ID, or `None` to use the origin's host.
    id: Option<String>,
}

/// What `navigator.credentials.get` returns.
pub(crate) struct Assertion {
    pub(crate) authenticator_data: Vec<u8>,
    pub(crate) client_data: Vec<u8>,
    pub(crate) signature: Vec<u8>,
}

/// The fields of `clientDataJSON` that are checked. Browsers may add others.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientData {
    r#type: String,
    challenge: String,
    origin: String,
    #[serde(default)]
    cross_origin: bool,
}

/// Why an assertion is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PasskeyError {
    #[error("the passkey's response is malformed")]
    Malformed,
    #[error("the passkey's response is not for a login")]
    Type,
    #[error("the passkey signed a different challenge")]
    Challenge,
    #[error("the passkey was used at an address that is not in admin.console_urls")]
    Origin,
    #[error("the passkey was used inside a page of another origin")]
    Embedded,
    #[error("the passkey belongs to another domain")]
    RelyingParty,
    #[error("the passkey did not confirm that a person is present")]
    Presence,
    #[error("the passkey did not verify its owner")]
    Verification,
    /// This also covers an unknown name, so that a login does not reveal who is on the staff.
    #[error("the passkey is not registered for this name")]
    Signature,
}

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(Self(text.trim().to_owned())).filter(|key| key.decode().is_some())
    }

    /// Names the key in lists and commands.
    pub(crate) fn id(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(self.0.as_bytes())[..8])
    }

    fn decode(&self) -> Option<ParsedPublicKey> {
        let der = BASE64.decode(self.0.strip_prefix(KEY_PREFIX)?.as_bytes()).ok()?;
        match der.len() {
            91 => ParsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, der).ok(),
            length if RSA_KEY_BYTES.contains(&length) => {
                ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der).ok()
            }
            _ => None,
        }
    }
}

impl RelyingParty {
    pub(crate) fn new(admin: &AdminConfig) -> Self {
        Self {
            origins: admin.origins_with_passkeys().cloned().collect(),
            id: admin.passkey_domain.clone(),
        }
    }

    /// Returns the RP ID for an origin, or `None` if passkeys are not allowed there.
    pub(crate) fn id_at<'a>(&'a self, origin: &'a str) -> Option<&'a str> {
        let host = origin_host(origin)?;
        let is_allowed = match self.origins.is_empty() {
            true => host == "localhost",
            false => self.origins.iter().any(|allowed| allowed == origin),
        };
        is_allowed.then_some(self.id.as_deref().unwrap_or(host))
    }

    /// Checks that the owner of one of the keys signed the challenge at one of our pages.
    pub(crate) fn verify(
        &self,
        assertion: &Assertion,
        challenge: &str,
        keys: &[PublicKey],
    ) -> Result<(), PasskeyError> {
        let Assertion { authenticator_data, client_data, signature } = assertion;
        let client: ClientData =
            serde_json::from_slice(client_data).map_err(|_| PasskeyError::Malformed)?;
        require(client.r#type == "webauthn.get", PasskeyError::Type)?;
        require(client.challenge == challenge, PasskeyError::Challenge)?;
        let id = self.id_at(&client.origin).ok_or(PasskeyError::Origin)?;
        require(!client.cross_origin, PasskeyError::Embedded)?;
        // The flags are followed by a counter of four bytes.
        let Some((id_hash, &[flags, _, _, _, _, ..])) = authenticator_data.split_at_checked(32)
        else {
            return Err(PasskeyError::Malformed);
        };
        require(*id_hash == Sha256::digest(id.as_bytes())[..], PasskeyError::RelyingParty)?;
        require(flags & USER_PRESENT != 0, PasskeyError::Presence)?;
        require(flags & USER_VERIFIED != 0, PasskeyError::Verification)?;
        let signed = [&authenticator_data[..], &Sha256::digest(client_data)[..]].concat();
        let mut keys = keys.iter().filter_map(PublicKey::decode);
        require(keys.any(|key| key.verify_sig(&signed, signature).is_ok()), PasskeyError::Signature)
    }
}

fn require(holds: bool, otherwise: PasskeyError) -> Result<(), PasskeyError> {
    holds.then_some(()).ok_or(otherwise)
}
