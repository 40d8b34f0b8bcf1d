//! Remembers each site's log ID, to detect a wiped or replaced disk.
//!
//! A site's votes and acknowledgements are in its log. If its disk is wiped or exchanged, it has
//! forgotten them, and could vote twice under its old site ID. So every log has a random ID
//! (docs/internals/log.md), and greetings carry it. A site durably records every other site's log
//! ID at their first contact, before it accepts any message. Another log under a known site ID is
//! rejected permanently: the site must come back under a new ID.
//!
//! The file is text with a checksum in its last line, and is always rewritten as a whole.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::config::Config;
use crate::failure::{ServeError, environment};

/// The file's name in the site's `data_dir`.
const FILE: &str = "peers";
/// The file's maximum size in bytes, far more than the largest cluster needs.
const FILE_MAX: u64 = 64 << 10;

pub struct OwnLog {
    pub id: u64,
    /// Whether the log is empty, and so holds no votes or acknowledgements.
    pub is_empty: Arc<AtomicBool>,
    /// Called once, on the peer thread, when another site knows a different log of this site and
    /// this one is empty: the site has lost its data.
    pub on_data_lost: Box<dyn Fn(u8) + Send>,
    /// Called on the peer thread whenever a site says that a forced quorum has removed this one.
    pub on_forced_out: Box<dyn Fn(u8) + Send>,
}

/// Returns the sites whose log IDs are recorded, one bit per site ID. Start-up calls this before it
/// writes anything, because the file also shows which site owns the data.
pub fn known_peers(config: &Config) -> Result<u64, ServeError> {
    if config.sites.len() < 2 {
        return Ok(0);
    }
    let known = KnownLogs::load(&config.data_dir, config.cluster)?;
    let others = known.logs.keys().fold(0_u64, |set, site| set | 1 << site);
    let site = config.site;
    if others >> site & 1 == 0 {
        return Ok(others);
    }
    let owners: Vec<_> =
        config.sites.iter().map(|of| of.id).filter(|id| others >> id & 1 == 0).collect();
    let owner = match owners[..] {
        [owner] => format!("site {owner}"),
        _ => "another site".to_owned(),
    };
    Err(ServeError::Damaged(format!(
        "site = {site} in this configuration, but {} holds the data of {owner}, a peer of site \
         {site}: give each site its own data_dir",
        config.data_dir.display()
    )))
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LogError {
    #[error(
        "its log {found:016x} is not the one that site {site} had ({known:016x}): its disk was \
         wiped or replaced, so its votes and blocks are lost. A site ID cannot be reused: run \
         `payswitch admin member remove {site}` if it is still a member, then add it under a new \
         ID with `member add` (docs/operate/sites.md#replace-a-site)"
    )]
    Mismatch { site: u8, known: u64, found: u64 },
    #[error("cannot save its log ID in {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

/// The other sites' log IDs, as recorded at the first contact.
pub(super) struct KnownLogs {
    path: PathBuf,
    cluster: u64,
    logs: BTreeMap<u8, u64>,
}

impl KnownLogs {
    pub(super) fn load(data_dir: &Path, cluster: u64) -> Result<Self, ServeError> {
        let path = data_dir.join(FILE);
        let damaged = || ServeError::Damaged(format!("{}: {DAMAGED}", path.display()));
        let bytes = match fs::metadata(&path) {
            Ok(found) if found.len() > FILE_MAX => return Err(damaged()),
            Ok(_) => fs::read(&path).map_err(|error| environment(&path, &error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self { path, cluster, logs: BTreeMap::new() });
            }
            Err(error) => return Err(environment(&path, &error)),
        };
        let (found, logs) = std::str::from_utf8(&bytes).ok().and_then(parse).ok_or_else(damaged)?;
        if found != cluster {
            let path = path.display();
            return Err(ServeError::Damaged(format!(
                "{path} belongs to cluster {found:016x}, and the configuration says {cluster:016x}"
            )));
        }
        Ok(Self { path, cluster, logs })
    }

    /// Records a site's first log ID and rejects any other. After an error the site's messages must
    /// be ignored.
    pub(super) fn check(&mut self, site: u8, found: u64) -> Result<(), LogError> {
        match self.logs.get(&site).copied() {
            Some(known) if known == found => return Ok(()),
            Some(known) => return Err(LogError::Mismatch { site, known, found }),
            None => {}
        }
        self.logs.insert(site, found);
        self.write().map_err(|error| {
            self.logs.remove(&site);
            LogError::Write { path: self.path.clone(), error }
        })
    }

    fn write(&self) -> io::Result<()> {
        let new = self.path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(render(&self.logs, self.cluster).as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &self.path)?;
        let dir = self.path.parent().unwrap_or(Path::new("."));
        File::open(dir)?.sync_all()
    }
}

const DAMAGED: &str = "damaged. It records the other sites' log IDs; restore it, or delete it to \
                       fetch them again from the running sites";

fn render(logs: &BTreeMap<u8, u64>, cluster: u64) -> String {
    let mut text = format!("payswitch-peers 1 cluster {cluster:016x}\n");
    for (site, log) in logs {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "site {site} log {log:016x}");
    }
    let sum = crc32c::crc32c(text.as_bytes());
    let _ = writeln!(text, "crc32c {sum:08x}");
    text
}

/// Parses the file. Returns `None` unless [`render`] reproduces exactly this text.
fn parse(text: &str) -> Option<(u64, BTreeMap<u8, u64>)> {
    let (_, cluster) = text.lines().next()?.rsplit_once(' ')?;
    let cluster = u64::from_str_radix(cluster, 16).ok()?;
    let mut logs = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("site ")) {
        let (site, log) = line.split_once(" log ")?;
        logs.insert(site.parse().ok()?, u64::from_str_radix(log, 16).ok()?);
    }
    (render(&logs, cluster) == text).then_some((cluster, logs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_log_of_a_site_is_remembered_over_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let load = || KnownLogs::load(dir.path(), 7).unwrap();
        let mut known = load();
        known.check(2, 0xfeed).unwrap();
        known.check(2, 0xfeed).unwrap();
        known.check(3, 1).unwrap();
        assert!(matches!(known.check(2, 1), Err(LogError::Mismatch { known: 0xfeed, .. })));
        let mut again = load();
        assert_eq!(again.logs, BTreeMap::from([(2, 0xfeed), (3, 1)]));
        let error = again.check(3, 2).unwrap_err().to_string();
        assert!(error.contains("member remove 3") && error.contains("member add"), "{error}");
    }

    #[test]
    fn a_log_id_that_could_not_be_saved_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let mut known = KnownLogs::load(dir.path(), 7).unwrap();
        fs::create_dir(dir.path().join("peers.new")).unwrap();
        assert!(matches!(known.check(2, 5), Err(LogError::Write { .. })));
        fs::remove_dir(dir.path().join("peers.new")).unwrap();
        known.check(2, 6).unwrap();
    }

    #[test]
    fn a_damaged_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let mut known = KnownLogs::load(dir.path(), 7).unwrap();
        known.check(2, 5).unwrap();
        known.check(3, 6).unwrap();
        let path = dir.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        let is_damaged = || match KnownLogs::load(dir.path(), 7) {
            Err(ServeError::Damaged(text)) => text.contains("restore it"),
            _ => false,
        };
        for end in 0..text.len() {
            fs::write(&path, &text[..end]).unwrap();
            assert!(is_damaged(), "cut at {end}");
        }
        for at in 0..text.len() {
            // The second flip makes the text invalid UTF-8.
            for flip in [1, 0x80] {
                let mut bytes = text.clone().into_bytes();
                bytes[at] ^= flip;
                fs::write(&path, bytes).unwrap();
                assert!(is_damaged(), "changed at {at}");
            }
        }
        fs::write(&path, vec![b' '; FILE_MAX as usize + 1]).unwrap();
        assert!(is_damaged(), "too long");
        fs::write(&path, &text).unwrap();
        let other = KnownLogs::load(dir.path(), 8).err().unwrap().to_string();
        assert!(other.contains("cluster 0000000000000007"), "{other}");
        assert_eq!(KnownLogs::load(dir.path(), 7).unwrap().logs.len(), 2);
    }
}
