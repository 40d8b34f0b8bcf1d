//! A merchant's stores. Each has a secret that opens its shopkeeper's page.
//!
//! A store's name is the value of its payments' tag `store`. Its setting holds the secret's hash.

use super::{Change, Kind, Setting, Settings};
use crate::text::Printable;
use protocol::text;
use protocol::text::TAG_VALUE_MAX;
use std::fmt;

/// The most stores of one merchant.
pub const STORES_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 64;

/// A store, without its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Store<'a> {
    /// The value of its payments' tag `store`.
    pub name: &'a str,
    /// When the store was created, in Unix milliseconds.
    pub created_ms: u64,
    /// When its current secret was issued.
    pub issued_ms: u64,
}

/// A change to one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// Adds a store. A retry with the same hash succeeds.
    Create {
        /// The store's name.
        name: &'a str,
        /// The SHA-256 of its secret.
        hash: [u8; 32],
    },
    /// Replaces a store's secret.
    Reset {
        /// The store's name.
        name: &'a str,
        /// The SHA-256 of the new secret.
        hash: [u8; 32],
    },
    /// Removes a store. Its collection codes and payments are unaffected.
    Remove {
        /// The store's name.
        name: &'a str,
    },
}

/// Why a [`Command`] was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The name is not valid as a collection code's label.
    InvalidName,
    /// The name is taken.
    Exists,
    /// No store has the name.
    NotFound,
    /// The merchant has [`STORES_MAX`] stores.
    TooMany,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidName => write!(
                f,
                "name: 1 to {NAME_CHARS_MAX} printable characters without surrounding spaces, \
                 at most {TAG_VALUE_MAX} bytes"
            ),
            Self::Exists => f.write_str("the store already exists: reset it to get a new URL"),
            Self::NotFound => f.write_str("the merchant has no such store"),
            Self::TooMany => write!(f, "a merchant has at most {STORES_MAX} stores"),
        }
    }
}

impl std::error::Error for Error {}

impl<'a> Store<'a> {
    fn read(setting: Setting<'a>) -> Option<Self> {
        let times = setting.value.strip_prefix("created_ms=")?.split_once(" issued_ms=")?;
        let (created_ms, issued_ms) = (times.0.parse().ok()?, times.1.parse().ok()?);
        Some(Self { name: setting.name, created_ms, issued_ms })
    }

    fn save(self, hash: &[u8; 32]) -> Change {
        let value = format!("created_ms={} issued_ms={}", self.created_ms, self.issued_ms);
        Change::set(Kind::Store, self.name, &value, hash)
    }
}

impl Command<'_> {
    /// The changes to the settings that execute the command.
    ///
    /// # Errors
    /// [`Error`].
    pub fn changes(&self, settings: &Settings, now_ms: u64) -> Result<Vec<Change>, Error> {
        let find = |name: &str| {
            settings.get(Kind::Store, name).and_then(Store::read).ok_or(Error::NotFound)
        };
        let change = match *self {
            Self::Create { name, hash } => match settings.get(Kind::Store, name) {
                Some(known) if known.secret == hash => find(name)?.save(&hash),
                Some(_) => return Err(Error::Exists),
                None if !is_valid(name) => return Err(Error::InvalidName),
                None if list(settings).count() >= STORES_MAX => return Err(Error::TooMany),
                None => Store { name, created_ms: now_ms, issued_ms: now_ms }.save(&hash),
            },
            Self::Reset { name, hash } => Store { issued_ms: now_ms, ..find(name)? }.save(&hash),
            Self::Remove { name } => Change::remove(Kind::Store, find(name)?.name),
        };
        Ok(vec![change])
    }
}

fn is_valid(name: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&name.chars().count())
        && name.trim() == name
        && Printable(name).to_string() == name
        && text::encode(name, TAG_VALUE_MAX).is_some()
}

/// A merchant's stores, ordered by name.
pub fn list(settings: &Settings) -> impl Iterator<Item = Store<'_>> {
    settings.of(Kind::Store).filter_map(Store::read)
}

/// The name of the store whose secret has this hash.
pub fn find_by_secret<'a>(settings: &'a Settings, hash: &[u8; 32]) -> Option<&'a str> {
    let found =
        settings.fields_of(Kind::Store).find(|(_, [.., secret])| *secret == hash.as_slice());
    Some(Setting::decode(found?)?.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(settings: &mut Settings, command: Command<'_>, now_ms: u64) -> Result<(), Error> {
        *settings = settings.with(&command.changes(settings, now_ms)?);
        Ok(())
    }

    #[test]
    fn only_the_current_secret_opens_a_store() {
        let (mut settings, name) = (Settings::default(), "南京路店");
        let (old, new) = ([1; 32], [2; 32]);
        assert_eq!(run(&mut settings, Command::Reset { name, hash: old }, 1), Err(Error::NotFound));
        for now_ms in [2, 3] {
            run(&mut settings, Command::Create { name, hash: old }, now_ms).unwrap();
        }
        assert_eq!(run(&mut settings, Command::Create { name, hash: new }, 4), Err(Error::Exists));
        run(&mut settings, Command::Reset { name, hash: new }, 5).unwrap();
        assert_eq!([old, new].map(|hash| find_by_secret(&settings, &hash)), [None, Some(name)]);
        assert_eq!(Vec::from_iter(list(&settings)), [Store { name, created_ms: 2, issued_ms: 5 }]);
        run(&mut settings, Command::Remove { name }, 6).unwrap();
        assert!(settings.is_empty());
    }

    #[test]
    fn names_and_the_store_count_are_bounded() {
        let mut settings = Settings::default();
        let mut create =
            |name: &str| run(&mut settings, Command::Create { name, hash: [0; 32] }, 0);
        for name in ["", " a", "a\nb", &"a".repeat(65), &"店".repeat(43)] {
            assert_eq!(create(name), Err(Error::InvalidName), "{name}");
        }
        (0..STORES_MAX).for_each(|index| create(&index.to_string()).unwrap());
        assert_eq!(create("more"), Err(Error::TooMany));
    }
}
