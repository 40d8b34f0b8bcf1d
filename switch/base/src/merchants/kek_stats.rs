//! Detects whether the key-encryption key (KEK) is the one that wrapped the merchants' secrets.

use crate::engine::merchant::Merchant;
use crate::engine::settings::Kind;
use crate::secret::Kek;
use std::path::Path;

/// Whether one merchant's secrets can be unwrapped with the key-encryption key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecretState {
    /// The merchant has no wrapped secrets. API tokens are only hashed.
    #[default]
    Absent,
    /// The secrets unwrap.
    Readable,
    /// None of its signing keys unwraps.
    KeysLost,
    /// Its webhook does not unwrap, or none of its Alipay tokens.
    SettingsLost,
}

impl SecretState {
    /// Tries the key on a merchant's secrets.
    pub fn of(merchant: &Merchant, kek: &Kek) -> Self {
        let Merchant { mch_id, keys, settings, .. } = merchant;
        let opened = Kind::WRAPPED.map(|kind| {
            settings.of(kind).map(|setting| kek.unwrap_setting(mch_id, &setting).is_ok()).max()
        });
        if opened.contains(&Some(false)) {
            Self::SettingsLost
        } else if keys.is_empty() && opened == [None; 2] {
            Self::Absent
        } else if keys.is_empty() || kek.unwraps_any(merchant) {
            Self::Readable
        } else {
            Self::KeysLost
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KekStats {
    /// Merchants with wrapped secrets.
    pub merchants: usize,
    /// Merchants whose secrets were wrapped with another key-encryption key.
    pub locked_out: usize,
    /// Locked-out merchants who are affected even if no gateway checks signatures.
    pub settings_lost: usize,
}

impl KekStats {
    /// Updates the counts for a merchant whose state changes from `old` to `new`.
    pub fn replace(&mut self, old: SecretState, new: SecretState) {
        use SecretState::{KeysLost, Readable, SettingsLost};
        let update = |count: &mut usize, of: &[SecretState]| {
            *count = *count + usize::from(of.contains(&new)) - usize::from(of.contains(&old));
        };
        update(&mut self.merchants, &[Readable, KeysLost, SettingsLost]);
        update(&mut self.locked_out, &[KeysLost, SettingsLost]);
        update(&mut self.settings_lost, &[SettingsLost]);
    }

    /// Whether most merchants are locked out, which indicates a wrong KEK rather than damage.
    pub fn is_wrong_kek(self) -> bool {
        2 * self.locked_out > self.merchants
    }

    /// A message for operators; `kek` is the configured file.
    pub fn describe(self, kek: &Path) -> String {
        format!(
            "{} of {} merchants have no key that {} can decrypt: their secrets were encrypted \
             with another key-encryption key, so their signed requests, stored webhooks and \
             Alipay tokens fail. Restore that key, or store the secrets again (RUNBOOK.md, \
             Merchants locked out)",
            self.locked_out,
            self.merchants,
            kek.display()
        )
    }
}
