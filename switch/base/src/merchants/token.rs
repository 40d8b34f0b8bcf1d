//! Merchants' API tokens. The log holds only their SHA-256.
//!
//! A token travels in a request's signature block, under key ID 0.

use hashing::Sha256;
use protocol::message::Auth;

use crate::engine::settings::{Kind, Settings};
use crate::hex;
use crate::secret::SecretError;

const PREFIX: &str = "psk_";

/// A token in clear. No `Debug`: it must not be logged.
#[derive(Hash)]
pub struct ApiToken([u8; 32]);

impl ApiToken {
    /// A new random token.
    ///
    /// # Errors
    /// [`SecretError::Random`].
    pub fn generate() -> Result<Self, SecretError> {
        let mut bytes = [0; 32];
        aws_lc_rs::rand::fill(&mut bytes).map_err(|_| SecretError::Random)?;
        Ok(Self(bytes))
    }

    /// Parses the form that [`Self::expose`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(PREFIX).filter(|digits| digits.len() == 64)?;
        let mut bytes = [0; 32];
        data_encoding::HEXLOWER.decode_mut(digits.as_bytes(), &mut bytes).ok()?;
        Some(Self(bytes))
    }

    /// The text that its merchant sends.
    pub fn expose(&self) -> String {
        format!("{PREFIX}{}", hex::encode(&self.0))
    }

    /// The token's SHA-256, which the log stores.
    pub fn sha256(&self) -> [u8; 32] {
        Sha256::digest(self.0)
    }

    /// The token's public ID.
    pub fn id(&self) -> String {
        hex::encode(&self.sha256()[..6])
    }

    /// The token's signature block.
    pub fn auth(&self) -> Auth<'_> {
        Auth { key_id: 0, timestamp_ms: 0, nonce: 0, signature: &self.0 }
    }
}

/// Whether a signature block holds a token, valid or not.
#[inline]
pub(super) fn is_token(auth: &Auth<'_>) -> bool {
    auth.key_id == 0 && !auth.signature.is_empty()
}

/// Compares hashes, so that its timing reveals nothing about a token.
pub(super) fn is_valid(settings: &Settings, token: &[u8]) -> bool {
    let hash: [u8; 32] = Sha256::digest(token);
    settings.secrets(Kind::Token).any(|known| known == hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_form_is_a_token() {
        let token = ApiToken::generate().unwrap();
        let text = token.expose();
        assert_eq!(ApiToken::parse(&text).unwrap().sha256(), token.sha256());
        assert_ne!(ApiToken::generate().unwrap().expose(), text);
        let (long, not_hex) = (format!("{text}00"), format!("{}g", &text[..67]));
        for wrong in ["", PREFIX, &text[4..], &text[..66], &long, &not_hex] {
            assert!(ApiToken::parse(wrong).is_none(), "{wrong}");
        }
    }
}
