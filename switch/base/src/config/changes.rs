//! What a running site makes of its file when it reads it again.

use super::{Config, ConfigError, Problem, check};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use toml::{Table, Value};

/// The top-level keys that need no restart.
const RELOADED: [&str; 7] =
    ["fees", "sites", "routes", "default_route", "risk", "tokens", "webhooks"];

/// The keys of a file that count only from a start on, each with a hash of its value: some values
/// are secret.
#[derive(Clone, Default)]
pub struct FixedKeys(BTreeMap<String, [u8; 32]>);

impl std::fmt::Debug for FixedKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FixedKeys").finish_non_exhaustive()
    }
}

impl FixedKeys {
    pub(super) fn of(file: &Table) -> Self {
        let mut keys = Self::default();
        for (key, value) in file.iter().filter(|(key, _)| !RELOADED.contains(&key.as_str())) {
            keys.add(key.clone(), value);
        }
        keys
    }

    fn add(&mut self, path: String, value: &Value) {
        match value {
            Value::Table(table) => {
                table.iter().for_each(|(key, value)| self.add(format!("{path}.{key}"), value));
            }
            Value::Array(list) if list.iter().any(Value::is_table) => {
                (0..).zip(list).for_each(|(at, value)| self.add(format!("{path}[{at}]"), value));
            }
            _ if path.ends_with("].charges_per_second") => {}
            _ => {
                self.0.insert(path, Sha256::digest(format!("{value:?}")).into());
            }
        }
    }

    /// The keys that only one of the two has, or that differ.
    pub fn changed(&self, other: &Self) -> Vec<String> {
        let keys: BTreeSet<_> = self.0.keys().chain(other.0.keys()).collect();
        keys.into_iter().filter(|key| self.0.get(*key) != other.0.get(*key)).cloned().collect()
    }
}

impl Config {
    /// The configuration that its file holds now. One from a pipe stays as it is.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load_again(&self) -> Result<Self, ConfigError> {
        if is_pipe(&self.path) { Ok(self.clone()) } else { Self::load(&self.path) }
    }

    /// This configuration with the routes, rates and risk rules of a later version of its file.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`]: they do not fit the channels that run.
    pub fn with_routes_of(&self, fresh: &Self) -> Result<Self, ConfigError> {
        let (routes, default_route) = (fresh.routes.clone(), fresh.default_route.clone());
        let mut config = Self { routes, default_route, risk: fresh.risk.clone(), ..self.clone() };
        for (running, file) in config.channels.iter_mut().zip(&fresh.channels) {
            running.charges_per_second = file.charges_per_second;
        }
        let mut problems = Vec::new();
        if config.routes_digest() != self.routes_digest() {
            let routed: BTreeSet<u16> = config.routed().collect();
            problems.extend(routed.into_iter().filter_map(|number| self.lacks(fresh, number)));
        }
        if problems.is_empty() {
            check::routes(&config, &mut problems);
        }
        match problems.is_empty() {
            true => Ok(config),
            false => Err(ConfigError::Invalid { path: self.path.clone(), problems }),
        }
    }

    /// Why the file's channel of this number is not the one that runs.
    fn lacks(&self, fresh: &Self, number: u16) -> Option<Problem> {
        let at = usize::from(number).checked_sub(1)?;
        let name = &fresh.channels.get(at)?.name;
        self.channels.get(at).is_none_or(|running| running.name != *name).then(|| Problem {
            key: "routes".to_owned(),
            message: format!(
                "the site was not started with {name} as channel {number}: restart it to use this \
                 route"
            ),
        })
    }
}

/// A pipe cannot be read twice, and opening one again would hold up the thread for ever.
pub(super) fn is_pipe(path: &std::path::Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| !file.is_file())
}
