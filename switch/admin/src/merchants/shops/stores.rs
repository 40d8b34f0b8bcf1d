//! A merchant's commands for its stores.
//!
//! The log has only the hash of a store's secret, yet a retry must return the same URL. So the secret
//! is derived from the key-encryption key, the request and the time of issue.

use super::{Plan, conflict, reused, revoked};
use crate::engine::RejectKind;
use crate::engine::settings::stores::{self, Command, Error, Store};
use crate::engine::settings::{Change, Kind, Settings};
use crate::secret::Kek;
use crate::shared::request::{self, ApiError};
use serde_json::{Value, json};
use switch_base::hex;
use switch_base::merchants::StoreSecret;

/// How long a retry returns the same URL. After that, a stolen token cannot get the URL without a
/// reset, which the shop would detect.
pub(super) const REPLAY_MS: u64 = 3_600_000;
const OUTDATED: &str = "the store's URL has changed since issued_ms: list the stores again";

pub(super) struct Stores<'a> {
    pub(super) kek: &'a Kek,
    pub(super) checkout_url: &'a str,
    pub(super) mch: &'a str,
    pub(super) seen: &'a Settings,
    pub(super) now_ms: u64,
}

impl Stores<'_> {
    pub(super) fn list(&self) -> Value {
        json!({ "stores": Vec::from_iter(stores::list(self.seen).map(view)) })
    }

    /// Creates a store, or replaces the URL that was issued at `replaces`.
    pub(super) fn issue(&self, name: &str, replaces: Option<u64>) -> Plan<Value> {
        let known = self.find(name)?;
        if let Some(response) = known.and_then(|store| self.replay(store, replaces)) {
            return Ok((response, Vec::new()));
        }
        if known.zip(replaces).is_some_and(|(store, issued_ms)| store.issued_ms != issued_ms) {
            return Err(reused(OUTDATED));
        }
        // The time identifies a version, so it must rise even if the clock does not.
        let issued_ms = self.now_ms.max(known.map_or(0, |store| store.issued_ms + 1));
        let store =
            Store { name, created_ms: known.map_or(issued_ms, |it| it.created_ms), issued_ms };
        let secret = self.secrets(store, replaces).into_iter().next();
        let secret = secret.ok_or_else(|| {
            conflict(RejectKind::Internal, "this site has no key-encryption key: check keys.kek")
        })?;
        let command = match replaces {
            None => Command::Create { name, hash: secret.hash() },
            Some(_) => Command::Reset { name, hash: secret.hash() },
        };
        Ok((
            self.with_url(store, &secret),
            command.changes(self.seen, issued_ms).map_err(rejection)?,
        ))
    }

    pub(super) fn revoke(&self, name: &str, issued_ms: u64) -> Plan<Value> {
        let known = self.find(name)?;
        if known.is_some_and(|store| store.issued_ms != issued_ms) {
            return Err(reused(OUTDATED));
        }
        // Only a commit proves the store absent: this site may have just lost the leadership.
        Ok((revoked(known.is_some()), vec![Change::remove(Kind::Store, name)]))
    }

    fn find(&self, name: &str) -> Result<Option<Store<'_>>, ApiError> {
        if request::label("name", name)? != name {
            return Err(rejection(Error::InvalidName));
        }
        Ok(stores::list(self.seen).find(|store| store.name == name))
    }

    /// The first response, if the same request recently issued the current URL.
    fn replay(&self, store: Store<'_>, replaces: Option<u64>) -> Option<Value> {
        let opens =
            |secret: &StoreSecret| stores::find_by_secret(self.seen, &secret.hash()).is_some();
        let secret = self.secrets(store, replaces).into_iter().find(opens)?;
        (self.now_ms < store.issued_ms + REPLAY_MS).then(|| self.with_url(store, &secret))
    }

    /// Derives one secret per key-encryption key, starting with the current key.
    fn secrets(&self, store: Store<'_>, replaces: Option<u64>) -> Vec<StoreSecret> {
        let context = json!(["store", self.mch, store.name, store.issued_ms, replaces]).to_string();
        let derived = self.kek.derive(context.as_bytes());
        derived.iter().filter_map(|bits| StoreSecret::parse(&hex::encode(bits.expose()))).collect()
    }

    fn with_url(&self, store: Store<'_>, secret: &StoreSecret) -> Value {
        let mut response = view(store);
        response["url"] = secret.url(self.checkout_url, self.mch).into();
        response
    }
}

fn view(Store { name, created_ms, issued_ms }: Store<'_>) -> Value {
    json!({ "name": name, "created_ms": created_ms, "issued_ms": issued_ms })
}

fn rejection(error: Error) -> ApiError {
    match error {
        Error::Exists => reused(&error.to_string()),
        _ => crate::merchants::stores::rejection(error),
    }
}
