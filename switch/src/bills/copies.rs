//! Keeps the [sums](super::sums) safe from the loss of this site.
//!
//! A *bundle* has one file of every *holder* (account with a bill): `holder.json`, or a day's sums.
//! Other sites merge the bundles into their own sums. They are also stored beside the books, where
//! backups include them at one file a day, however many accounts there are.

use super::files::{self, if_exists};
use super::sums::{HOLDER, SUMS, SumsFolder, is_holder};
use crate::admin::api::{Bundle, BundleVersions};
use crate::config::Config;
use books::Day;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

const HOLDERS: &str = "holders";

/// A site's sums and their bundles. Only one thread may pack or merge.
#[derive(Clone, Default)]
pub struct Copies {
    pub(super) bills: PathBuf,
    pub(super) bundles: PathBuf,
}

/// What was packed and merged. The file is among the sums, so that it is lost with them.
#[derive(Default, Serialize, Deserialize)]
struct State {
    /// A hash of the state of the holders' folders when they were last packed.
    folders: u64,
    packed: BundleVersions,
    /// The versions that were merged, by site ID.
    merged: BTreeMap<u16, BundleVersions>,
}

impl Copies {
    /// Locates a site's sums and bundles.
    pub fn of(config: &Config) -> Self {
        let bills = super::folder(&config.data_dir);
        let bundles = config.books.as_ref().map_or(&bills, |books| &books.dir).join("statements");
        Self { bills, bundles }
    }

    /// Unpacks the bundles that this site has not packed itself, and rewrites the outdated ones.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn pack(&self, now_ms: u64) -> io::Result<()> {
        let mut state = self.state()?;
        let stored = files::names(&self.bundles)?;
        let stored = stored.iter().filter_map(|it| it.strip_suffix(".json"));
        let stored = BTreeSet::from_iter(stored.filter(|name| file_of(name).is_ok()));
        for name in stored.iter().filter(|name| !state.packed.contains_key(**name)) {
            let path = self.path(name);
            let read = || Ok(serde_json::from_slice(&fs::read(&path)?)?);
            self.unpack(name, &read().map_err(with_path(&path))?)?;
        }
        // A new file changes its folder's modification time. That time is coarse, so the hash also
        // includes the hour, which forces an hourly check of the files.
        let (holders, mut folders) = (self.holders()?, now_ms / 3_600_000);
        for holder in &holders {
            folders = folders.wrapping_add(version(&SumsFolder::new(&self.bills, holder).0)?);
        }
        if holders.is_empty() || folders == state.folders && state.packed.keys().eq(&stored) {
            return Ok(());
        }
        for (name, version) in self.current_versions(&holders)? {
            let version = format!("{version:016x}");
            if state.packed.get(&name) != Some(&version) || !stored.contains(&*name) {
                let (path, bytes) = (self.path(&name), serde_json::to_vec(&self.bundle(&name)?)?);
                files::make_folder(&self.bundles).map_err(with_path(&self.bundles))?;
                books::write_atomically(&path, &bytes).map_err(with_path(&path))?;
                state.packed.insert(name, version);
            }
        }
        self.save(&State { folders, ..state })
    }

    /// The versions of the bundles as of the last [`Self::pack`].
    ///
    /// # Errors
    /// The disk fails.
    pub fn versions(&self) -> io::Result<BundleVersions> {
        Ok(self.state()?.packed)
    }

    /// The current content of a bundle.
    ///
    /// # Errors
    /// The name is invalid, or a file is unreadable.
    pub fn bundle(&self, name: &str) -> io::Result<Bundle> {
        let (file, mut bundle) = (file_of(name)?, Bundle::new());
        for holder in self.holders()? {
            let path = SumsFolder::new(&self.bills, &holder).0.join(&file);
            let text = if_exists(fs::read_to_string(&path)).map_err(with_path(&path))?;
            bundle.extend(text.map(|text| (holder, text)));
        }
        Ok(bundle)
    }

    /// Returns those of another site's bundles that have changed since they were merged.
    ///
    /// # Errors
    /// The disk fails.
    pub fn unmerged(&self, site: u16, mut theirs: BundleVersions) -> io::Result<BundleVersions> {
        let merged = self.state()?.merged.remove(&site).unwrap_or_default();
        theirs.retain(|name, version| merged.get(name) != Some(version));
        Ok(theirs)
    }

    /// Merges the newer content of another site's bundle.
    ///
    /// # Errors
    /// The bundle is invalid, an account is being reconciled, or a file cannot be written.
    pub fn merge(
        &self,
        site: u16,
        (name, version): (String, String),
        bundle: &Bundle,
    ) -> io::Result<()> {
        self.unpack(&name, bundle)?;
        let mut state = self.state()?;
        state.merged.entry(site).or_default().insert(name, version);
        self.save(&state)
    }

    /// One holder's error does not keep the others from being merged.
    fn unpack(&self, name: &str, bundle: &Bundle) -> io::Result<()> {
        let (file, mut result) = (file_of(name)?, Ok(()));
        for (holder, text) in bundle {
            let merged = self.merge_file(holder, &file, text);
            result = result.and(merged.map_err(with_path(&Path::new(holder).join(&file))));
        }
        result
    }

    fn merge_file(&self, holder: &str, file: &str, theirs: &str) -> io::Result<()> {
        if !is_holder(holder) {
            return Err(io::Error::other("invalid account"));
        }
        let (sums, own) = (SumsFolder::new(&self.bills, holder), self.bills.join(holder));
        // Check before locking: most files are unchanged, and the lock keeps staff from accepting a
        // day.
        if sums.merged(file, theirs)?.is_none() {
            return Ok(());
        }
        files::make_folder(&own)?;
        let _lock =
            files::try_lock(&own)?.ok_or_else(|| io::Error::other("it is being reconciled"))?;
        let Some(text) = sums.merged(file, theirs)? else { return Ok(()) };
        files::replace(&own, &sums.0.join(file), text.as_bytes())
    }

    fn holders(&self) -> io::Result<Vec<String>> {
        let mut names = files::names(&self.bills.join(SUMS))?;
        names.retain(|name| is_holder(name));
        Ok(names)
    }

    fn current_versions(&self, holders: &[String]) -> io::Result<BTreeMap<String, u64>> {
        let mut versions = BTreeMap::<String, u64>::new();
        for folder in holders.iter().map(|holder| SumsFolder::new(&self.bills, holder).0) {
            for file in files::names(&folder)? {
                let name = if file == HOLDER { HOLDERS } else { file.trim_end_matches(".jsonl") };
                if file_of(name).is_ok_and(|it| it == file) {
                    let sum = versions.entry(name.to_owned()).or_default();
                    *sum = sum.wrapping_add(version(&folder.join(&file))?);
                }
            }
        }
        Ok(versions)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.bundles.join(format!("{name}.json"))
    }

    fn state_path(&self) -> PathBuf {
        self.bills.join(SUMS).join("copies.json")
    }

    /// Reads the state. Without a valid file, everything is merged and packed again.
    fn state(&self) -> io::Result<State> {
        let bytes = if_exists(fs::read(self.state_path()))?.unwrap_or_default();
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    fn save(&self, state: &State) -> io::Result<()> {
        files::replace(&self.bills, &self.state_path(), &serde_json::to_vec(state)?)
    }
}

/// The name of the file that a bundle contains for each holder.
fn file_of(name: &str) -> io::Result<String> {
    match name.parse::<Day>() {
        Ok(day) => Ok(format!("{day}.jsonl")),
        Err(_) if name == HOLDERS => Ok(HOLDER.to_owned()),
        Err(_) => Err(io::Error::other(format!("expected a day or `{HOLDERS}`"))),
    }
}

/// Returns a hash that changes whenever the file is replaced.
fn version(path: &Path) -> io::Result<u64> {
    let (meta, mut hasher) = (path.metadata().map_err(with_path(path))?, DefaultHasher::new());
    (path, meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec()).hash(&mut hasher);
    Ok(hasher.finish())
}

fn with_path(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}
