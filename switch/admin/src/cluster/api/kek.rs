//! The bodies of `/v1/kek`, which manages the key-encryption keys.

use serde::{Deserialize, Serialize};

/// One key-encryption key of a site, and what needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KekUsage {
    /// The key's check value.
    pub check: String,
    /// Signing keys, stored webhooks and sellers' tokens.
    pub secrets: usize,
    /// Open offers that contain a seller's token.
    pub offers: usize,
    /// When the last of them expires, Unix milliseconds, or 0 if there is none.
    pub offers_until_ms: u64,
}

impl KekUsage {
    /// Returns an error message if this key is needed but absent from `file`'s check values.
    pub fn missing_from(&self, file: &str) -> Option<String> {
        let Self { check, secrets, offers, .. } = self;
        (secrets + offers > 0 && !crate::secret::has_keys(file, check)).then(|| {
            format!("it lacks key {check}, which {secrets} secrets and {offers} open offers need")
        })
    }
}

/// `POST /v1/kek/rewrap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RewrapRequest {
    /// The shard.
    pub shard: u16,
    /// 0, or the previous response's `next`.
    pub from: usize,
}

/// The response to `POST /v1/kek/rewrap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RewrapProgress {
    /// The next request's `from`; `null`: the shard is done.
    pub next: Option<usize>,
}
