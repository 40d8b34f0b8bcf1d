//! The configuration directory of a restored cluster, derived from a saved one.
//!
//! The cluster gets a new ID, so no old site or client can mix with it. The restored site is its
//! only founder, and the others join it.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use toml::{Table, Value};

use super::production::{chown_to_daemon, timers_request};
use super::{FirstStart, InitError, first_start, new_cluster_id, now_s, read, write};
use crate::config::Config;

/// How the names of files begin that concern only the old cluster's logs.
const OBSOLETE: [&str; 2] = [first_start::FILE, first_start::REGISTER];

/// The files to be written.
pub struct RestoredFiles {
    config: Config,
    from: PathBuf,
    to: PathBuf,
    /// Relative paths that are copied unchanged. A directory sorts before its content.
    copied: BTreeSet<PathBuf>,
    /// The sites' files: old path, new path and new text. The restored site's comes last.
    configurations: Vec<(PathBuf, PathBuf, String)>,
}

impl RestoredFiles {
    /// Plans a copy of the files beside `saved`, and of the subdirectories in which those name a
    /// file. Writes nothing.
    ///
    /// # Errors
    /// A file is unreadable, or the options give an invalid configuration.
    pub fn plan(
        saved: &Config,
        to: &Path,
        hosts: &[String],
        data_dir: Option<&Path>,
    ) -> Result<Self, InitError> {
        if !hosts.is_empty() && hosts.len() != saved.sites.len() {
            return Err(InitError::HostCount(saved.sites.len()));
        }
        let changes = Changes { cluster: new_cluster_id(saved.cell)?, founder: saved.site, hosts };
        // If the file is no longer valid TOML, parsing the result fails below.
        let old: Table = read(&saved.path)?.parse().unwrap_or_default();
        let mut new = changes.apply(&old);
        if let Some(dir) = data_dir {
            let dir = std::path::absolute(dir).map_err(unreadable(dir))?;
            new.insert("data_dir".into(), dir.to_string_lossy().into_owned().into());
        }
        let (path, text) = (to.join("site.toml"), new.to_string());
        let mut files = Self {
            config: Config::parse(&path, &text)?,
            from: parent(&saved.path).to_owned(),
            to: to.to_owned(),
            copied: BTreeSet::new(),
            configurations: Vec::new(),
        };
        files.add_siblings(&saved.path, &old, &changes)?;
        files.add_referenced(&Value::Table(old))?;
        files.configurations.push((saved.path.clone(), path, text));
        Ok(files)
    }

    /// The restored site's configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    fn add_siblings(
        &mut self,
        saved: &Path,
        old: &Table,
        changes: &Changes<'_>,
    ) -> Result<(), InitError> {
        for name in visible(&self.from)? {
            let path = self.from.join(&name);
            let is_obsolete = OBSOLETE.iter().any(|it| name.to_string_lossy().starts_with(it));
            if !path.is_file() || is_obsolete || saved.ends_with(&name) {
                continue;
            }
            let is_toml = name.extension().is_some_and(|extension| extension == "toml");
            let text = if is_toml { read(&path)? } else { String::new() };
            let table: Table = text.parse().unwrap_or_default();
            if table.get("cluster") == old.get("cluster") {
                let text = changes.apply(&table).to_string();
                self.configurations.push((path, self.to.join(name), text));
            } else {
                self.copied.insert(name);
            }
            self.add_referenced(&Value::Table(table))?;
        }
        Ok(())
    }

    /// Adds whole subdirectories, because they also hold the CA's key and other sites' certificates.
    fn add_referenced(&mut self, value: &Value) -> Result<(), InitError> {
        match value {
            Value::Table(table) => table.values().try_for_each(|value| self.add_referenced(value)),
            Value::Array(values) => values.iter().try_for_each(|value| self.add_referenced(value)),
            Value::String(text) if text.contains('/') && self.from.join(text).is_file() => {
                match Path::new(text).components().find(|part| *part != Component::CurDir) {
                    Some(Component::Normal(first)) => self.add_tree(Path::new(first)),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn add_tree(&mut self, name: &Path) -> Result<(), InitError> {
        let path = self.from.join(name);
        if path.is_file() {
            self.copied.insert(name.to_owned());
        } else if path.is_dir() && self.copied.insert(name.to_owned()) {
            visible(&path)?.iter().try_for_each(|entry| self.add_tree(&name.join(entry)))?;
        }
        Ok(())
    }

    /// Copies everything except the sites' configurations, with its permissions.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn copy_keys(&self) -> Result<(), InitError> {
        let made = storage::disk::make_dir(&self.to);
        made.map_err(|source| InitError::Write { path: self.to.clone(), source })?;
        self.copied.iter().try_for_each(|it| copy(&self.from.join(it), &self.to.join(it), None))
    }

    /// Writes the sites' configurations. The other sites are new, and may create their logs.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_configurations(&self) -> Result<(), InitError> {
        write(&self.to, &timers_request())?;
        for (from, to, text) in &self.configurations {
            if let Ok(config) = Config::parse(to, text)
                && config.site != self.config.site
            {
                chown_to_daemon(write(&self.to, &FirstStart::issue(&config, now_s()))?)?;
            }
            copy(from, to, Some(text))?;
        }
        Ok(())
    }
}

/// The changes that a restore makes to every site's file.
struct Changes<'a> {
    cluster: u64,
    founder: u16,
    hosts: &'a [String],
}

impl Changes<'_> {
    fn apply(&self, old: &Table) -> Table {
        let mut table = old.clone();
        table.insert("cluster".into(), format!("{:016x}", self.cluster).into());
        let sites = table.get_mut("sites").and_then(Value::as_array_mut).into_iter().flatten();
        for (at, site) in sites.filter_map(Value::as_table_mut).enumerate() {
            let is_founder = at + 1 == usize::from(self.founder);
            site.insert("voter".into(), is_founder.into());
            if is_founder {
                site.remove("witness");
            }
            let Some(host) = self.hosts.get(at) else { continue };
            for key in ["gateway", "peer", "admin"] {
                if let Some(address) = site.get(key).and_then(|old| with_host(old.as_str()?, host))
                {
                    site.insert(key.into(), address.into());
                }
            }
        }
        table
    }
}

/// The same port at another host.
fn with_host(address: &str, host: &str) -> Option<String> {
    let port: u16 = address.rsplit_once(':')?.1.parse().ok()?;
    Some(match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    })
}

fn parent(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> InitError {
    move |source| InitError::Read { path: path.to_owned(), source }
}

/// The names in a directory that are not hidden.
fn visible(dir: &Path) -> Result<Vec<PathBuf>, InitError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable(dir))? {
        let name = entry.map_err(unreadable(dir))?.file_name();
        if !name.as_encoded_bytes().starts_with(b".") {
            names.push(name.into());
        }
    }
    Ok(names)
}

/// Creates a directory or file like `from`, durably. `text` replaces a file's content.
fn copy(from: &Path, to: &Path, text: Option<&str>) -> Result<(), InitError> {
    let mut source = File::open(from).map_err(unreadable(from))?;
    let metadata = source.metadata().map_err(unreadable(from))?;
    let protect = |path: &Path, mode: u32| -> io::Result<()> {
        if rustix::process::geteuid().is_root() {
            chown(path, Some(metadata.uid()), Some(metadata.gid()))?;
        }
        fs::set_permissions(path, Permissions::from_mode(mode & 0o777))
    };
    let mut write = || -> io::Result<()> {
        if metadata.is_dir() {
            storage::disk::make_dir(to)?;
            // The saved directory may be read-only.
            return protect(to, metadata.mode() | 0o700);
        }
        let dir = parent(to);
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        match text {
            Some(text) => io::copy(&mut text.as_bytes(), &mut file)?,
            None => io::copy(&mut source, &mut file)?,
        };
        protect(file.path(), metadata.mode())?;
        file.persist(to)?.sync_all()?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|source| InitError::Write { path: to.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Cell;
    use crate::init::{InitOptions, init};
    use crate::secret::Kek;

    #[test]
    fn any_saved_site_becomes_the_only_founder_of_a_new_cluster_in_its_cell() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path(), dir.path().join("new"));
        let cell = Cell::new(3).unwrap();
        init(&InitOptions { witness: true, cell, ..InitOptions::for_test(old, 3) }).unwrap();
        fs::create_dir_all(old.join("data/channel")).unwrap();
        fs::write(old.join(first_start::FILE), "").unwrap();
        fs::set_permissions(old.join("certs"), Permissions::from_mode(0o700)).unwrap();
        let saved = Config::load(&old.join("site-3.toml")).unwrap();
        let hosts = ["localhost", "::1", "127.0.0.3"].map(String::from);
        assert!(RestoredFiles::plan(&saved, &new, &hosts[..2], None).is_err());

        let files = RestoredFiles::plan(&saved, &new, &hosts, None).unwrap();
        files.copy_keys().unwrap();
        assert!(!new.join("site.toml").exists() && !new.join("site-1.toml").exists());
        files.write_configurations().unwrap();
        assert_ne!(files.config().cluster, saved.cluster);
        for (name, site) in [("site.toml", 3), ("site-1.toml", 1)] {
            let config = Config::load(&new.join(name)).unwrap();
            assert_eq!((config.site, config.cell), (site, cell));
            assert_eq!(FirstStart::find(&config, now_s()).is_some(), site != 3);
            assert_eq!(config.cluster, files.config().cluster);
            assert_eq!((config.first_voters(), config.witnesses()), (vec![3], vec![]));
            assert!(config.sites[1].peer.to_string().starts_with("[::1]:"));
            assert!(Kek::load(&config.keys.kek).is_ok() && config.gateway.key.exists());
        }
        assert_eq!(fs::metadata(new.join("certs")).unwrap().mode() & 0o777, 0o700);
        assert!(!new.join("data").exists() && !new.join(first_start::FILE).exists());
        assert!(!new.join("first-start-3").exists() && new.join("enable-timers").exists());
    }
}
