//! Digests by which sites compare the settings that must agree. Order does not count.

use super::Config;
use super::http::{Merchants, TokenSection};
use crate::hex;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

impl Config {
    /// The digest of `[[tokens]]`, or `None` if the site serves no HTTP API.
    pub fn tokens_digest(&self) -> Option<String> {
        self.http.as_ref().map(|_| digest(self.tokens.iter().map(token)))
    }

    /// The digest of the passkeys' origins and domain.
    pub fn passkeys_digest(&self) -> String {
        digest(self.admin.origins_with_passkeys().chain(&self.admin.passkey_domain).cloned())
    }
}

fn token(TokenSection { name, sha256, merchants }: &TokenSection) -> String {
    let merchants = match merchants {
        Merchants::All => "*".to_owned(),
        Merchants::Listed(these) => digest(these.iter().map(ToString::to_string)),
    };
    format!("{name} {} {merchants}", sha256.map(|it| hex::encode(&it.0)).unwrap_or_default())
}

/// Sites of different versions compare this digest, so its format must not change.
fn digest(items: impl Iterator<Item = String>) -> String {
    let sorted = Vec::from_iter(BTreeSet::from_iter(items));
    hex::encode(&Sha256::digest(sorted.join("\n"))[..8])
}
