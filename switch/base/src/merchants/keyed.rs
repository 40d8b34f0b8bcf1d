//! Whether the key-encryption key is the one that wrapped the merchants' secrets.

use crate::engine::merchant::Merchant;
use crate::engine::settings::Kind;
use crate::secret::Kek;
use std::path::Path;

/// What the key-encryption key makes of one merchant's wrapped secrets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Secrets {
    /// It has none. API tokens are only hashed.
    #[default]
    Absent,
    /// They unwrap.
    Readable,
    /// None of its signing keys unwraps.
    KeysLost,
    /// Its webhook does not unwrap, or none of its Alipay tokens.
    SettingsLost,
}

impl Secrets {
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
        } else if keys.is_empty() || kek.opens(merchant) {
            Self::Readable
        } else {
            Self::KeysLost
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keyed {
    /// Merchants with wrapped secrets.
    pub merchants: usize,
    /// Those whose secrets another key-encryption key wrapped.
    pub locked_out: usize,
    /// Those of them who are affected even if no gateway checks signatures.
    pub settings_lost: usize,
}

impl Keyed {
    /// Counts a merchant, which was counted as `old` before.
    pub fn replace(&mut self, old: Secrets, new: Secrets) {
        use Secrets::{KeysLost, Readable, SettingsLost};
        let update = |count: &mut usize, of: &[Secrets]| {
            *count = *count + usize::from(of.contains(&new)) - usize::from(of.contains(&old));
        };
        update(&mut self.merchants, &[Readable, KeysLost, SettingsLost]);
        update(&mut self.locked_out, &[KeysLost, SettingsLost]);
        update(&mut self.settings_lost, &[SettingsLost]);
    }

    /// Whether the configured key-encryption key is not the log's, rather than some merchant's key
    /// damaged.
    pub fn is_foreign(self) -> bool {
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
