//! Encrypts the keys of provider accounts, bound to their account.

use super::{Kek, Secret, SecretError};
use crate::channel::stored::Bundle;

impl Kek {
    /// Wraps an account's keys.
    ///
    /// # Errors
    /// [`SecretError::Random`].
    pub fn wrap_keys(&self, kind: &str, id: &str, keys: &Bundle) -> Result<Vec<u8>, SecretError> {
        self.seal(binding(kind, id), &Secret::new(keys.encode()))
    }

    /// Unwraps an account's keys.
    ///
    /// # Errors
    /// [`SecretError::Unwrap`].
    pub fn unwrap_keys(&self, kind: &str, id: &str, wrapped: &[u8]) -> Result<Bundle, SecretError> {
        Bundle::decode(self.open(binding(kind, id), wrapped)?.expose()).ok_or(SecretError::Unwrap)
    }
}

fn binding(kind: &str, id: &str) -> Vec<u8> {
    format!("payswitch provider keys\0{kind}\0{id}").into_bytes()
}
