//! Moves secrets from one key-encryption key to another.
//!
//! A wrapped secret does not name its key. Trying each one keeps the stored format unchanged.

use super::{Kek, Key, Secret, SecretError, read_private, replace};
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Change, Edit, Kind, Owner, RewrappedKeys, Setting};
use arc_swap::ArcSwap;
use protocol::id::MchId;
use std::path::Path;
use std::sync::Arc;

/// The number of settings that always fits into one log record.
const SETTINGS_PER_EDIT: usize = 16;

/// Whether one [`Kek::check_value`] includes every key of another.
pub fn has_keys(available: &str, needed: &str) -> bool {
    needed.split(',').all(|key| available.split(',').any(|it| it == key))
}

/// The keys of a saved configuration, and those of its retired keys that a backup needs. A rotation
/// moves the old key from `NAME.key` to `NAME.retired.key`, which only a restore reads.
pub struct RestoreKeys {
    /// See [`Kek::check_value`].
    pub check_value: String,
    retired: Vec<Secret>,
}

impl RestoreKeys {
    /// `needed` is a backup's [`Kek::check_value`]. The result may still lack some of its keys.
    ///
    /// # Errors
    /// As [`Kek::load`].
    pub fn load(path: &Path, needed: &str) -> Result<Self, SecretError> {
        let mut keys = Self { check_value: Kek::load(path)?.check_value(), retired: Vec::new() };
        let path = path.with_extension("retired.key");
        if has_keys(&keys.check_value, needed) || !path.exists() {
            return Ok(keys);
        }
        let text = read_private(&path)?;
        for digits in str::from_utf8(text.expose()).unwrap_or_default().split_whitespace() {
            let key = Key::parse(digits).ok_or(SecretError::Malformed { path: path.clone() })?;
            if has_keys(needed, &key.check_value) && !has_keys(&keys.check_value, &key.check_value)
            {
                keys.check_value = format!("{},{}", keys.check_value, key.check_value);
                keys.retired.push(Secret::new(digits.into()));
            }
        }
        Ok(keys)
    }

    /// Appends the retired keys to a restored site's key file.
    ///
    /// # Errors
    /// The file cannot be read or replaced.
    pub fn install(&self, path: &Path) -> std::io::Result<()> {
        if self.retired.is_empty() {
            return Ok(());
        }
        let current = read_private(path).map_err(std::io::Error::other)?;
        let mut lines = vec![current.expose().trim_ascii_end()];
        lines.extend(self.retired.iter().map(Secret::expose).chain([&[][..]]));
        replace(path, Secret::new(lines.join(&b'\n')).expose(), true)
    }
}

impl Kek {
    /// Makes all threads use the keys of `fresh`.
    pub fn replace(&self, fresh: Self) {
        self.0.store(fresh.0.into_inner());
    }

    /// Each key by itself, starting with the one that wraps.
    pub fn split(&self) -> Vec<Self> {
        self.0.load().iter().map(|key| Self(ArcSwap::from_pointee(vec![Arc::clone(key)]))).collect()
    }

    /// How many of a merchant's secrets these keys unwrap.
    pub fn count_secrets(&self, merchant: &Merchant) -> usize {
        let id = &merchant.mch_id;
        merchant.keys.iter().filter(|key| self.unwrap(id, key).is_ok()).count()
            + wrapped_settings(merchant).filter(|it| self.unwrap_setting(id, it).is_ok()).count()
    }

    /// Wraps a setting again, with the first key.
    ///
    /// # Errors
    /// [`SecretError::Unwrap`], [`SecretError::Random`].
    pub fn rewrap_setting(&self, id: &MchId, old: &Setting<'_>) -> Result<Change, SecretError> {
        let wrapped = self.wrap_setting(id, old.kind, old.name, &self.unwrap_setting(id, old)?)?;
        Ok(Change::set(old.kind, old.name, old.value, &wrapped))
    }

    /// The next edit that moves a merchant's secrets to the first key, or `None` if no other key is
    /// needed. Secrets that no key unwraps stay as they are.
    ///
    /// # Errors
    /// [`SecretError::Random`].
    pub fn rewrap(&self, merchant: &Merchant) -> Result<Option<Edit>, SecretError> {
        let (first, id) = (self.split().swap_remove(0), &merchant.mch_id);
        if first.count_secrets(merchant) == self.count_secrets(merchant) {
            return Ok(None);
        }
        let keys = merchant.keys.iter().map(|key| match self.unwrap(id, key) {
            Ok(secret) => first.wrap(id, key.key_id, key.kind, &secret),
            Err(_) => Ok(key.clone()),
        });
        let new = keys.collect::<Result<_, _>>()?;
        let changes = wrapped_settings(merchant)
            .filter(|it| {
                first.unwrap_setting(id, it).is_err() && self.unwrap_setting(id, it).is_ok()
            })
            .take(SETTINGS_PER_EDIT)
            .map(|it| self.rewrap_setting(id, &it))
            .collect::<Result<_, _>>()?;
        Ok(Some(Edit {
            rewrapped: Some(RewrappedKeys { seen: merchant.keys.clone(), new }),
            ..Edit::new(Owner::Merchant(*id), merchant.settings.clone(), changes)
        }))
    }
}

fn wrapped_settings(merchant: &Merchant) -> impl Iterator<Item = Setting<'_>> {
    merchant.settings.iter().filter(|setting| Kind::WRAPPED.contains(&setting.kind))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::{Key, Secret};

    #[test]
    fn many_settings_take_several_edits_and_a_foreign_one_stays() {
        let mut merchant = crate::engine::testing::driver::merchant();
        let [foreign, old, new] = [0, 1, 2].map(|byte| Kek::new(&[byte; 32]));
        for n in 0..=20 {
            let (kek, name) = (if n == 0 { &foreign } else { &old }, n.to_string());
            let (kind, secret) = (Kind::AlipayToken, Secret::new(vec![n]));
            let wrapped = kek.wrap_setting(&merchant.mch_id, kind, &name, &secret).unwrap();
            merchant.settings = merchant.settings.with(&[Change::set(kind, &name, "", &wrapped)]);
        }
        let both =
            Kek(ArcSwap::from_pointee([2, 1].map(|it| Arc::new(Key::new(&[it; 32]))).into()));
        for _ in 0..2 {
            let edit = both.rewrap(&merchant).unwrap().unwrap();
            merchant.settings = merchant.settings.with(&edit.changes);
        }
        assert_eq!(both.rewrap(&merchant).unwrap(), None);
        assert_eq!([foreign, old, new].map(|kek| kek.count_secrets(&merchant)), [1, 0, 20]);
    }
}
