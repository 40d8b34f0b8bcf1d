//! The permit that lets a new site create its log once, despite `log.create = false`.
//!
//! `init` cannot create the log: it often runs on another machine. So the permit is a file that
//! travels with the configuration, and the site empties it before it first serves. It also expires,
//! because images and saved copies of the configuration keep an unused one.
//!
//! `init --like` issues one permit for each site, and registers it in the directory that it copies.

use super::NewFile;
use crate::config::{AdminView, Config, HISTORY};
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::path::PathBuf;

/// The permit's file, beside the configuration file.
pub(super) const FILE: &str = "first-start";
/// The file that lists the sites which were given a permit, also beside the configuration.
pub(super) const REGISTER: &str = "issued-sites";
const FILE_MAX: u64 = 256;
/// How long a permit is valid, seconds.
const VALID_S: u64 = 24 * 3600;

/// A valid permit.
#[derive(Debug)]
pub struct FirstStart {
    /// The permit's file.
    pub path: PathBuf,
}

impl FirstStart {
    pub(super) fn issue(config: &Config, now_s: u64) -> NewFile {
        NewFile::public(file_name(config), format!("{}{now_s}\n", prefix(config)))
    }

    /// This site's permit, unless it is missing, used or expired. A read-only file could not be
    /// used up, so it permits nothing.
    pub fn find(config: &Config, now_s: u64) -> Option<Self> {
        let path = config.path.with_file_name(file_name(config));
        let file = OpenOptions::new().read(true).write(true).open(&path).ok()?;
        let text = io::read_to_string(file.take(FILE_MAX)).ok()?;
        let issued_s: u64 = text.strip_prefix(&prefix(config))?.trim().parse().ok()?;
        // In both directions: a rebuilt machine may start with a clock far in the past.
        (now_s.abs_diff(issued_s) < VALID_S).then_some(Self { path })
    }

    /// Empties the file durably. The daemon's user owns it, but not its directory.
    ///
    /// # Errors
    /// The file is not writable.
    pub fn revoke(&self) -> io::Result<()> {
        OpenOptions::new().write(true).truncate(true).open(&self.path)?.sync_all()
    }
}

/// The register of a new cluster.
pub(super) fn new_register(config: &Config) -> NewFile {
    NewFile::public(REGISTER, heading(config))
}

/// Whether `new`, which is being derived from `like`, may have had a log before.
pub(super) fn may_have_run(like: &Config, new: &Config) -> bool {
    let register = fs::read_to_string(like.path.with_file_name(REGISTER)).unwrap_or_default();
    let is_same = |old: AdminView| {
        old.cluster.zip(old.this_site.map(|it| it.id)) == Some((new.cluster, new.site))
    };
    let has_run_in_place = is_used(new) && AdminView::load(&new.path).is_ok_and(is_same);
    // Only the cluster's original register shows which founding sites are not set up yet.
    let is_untracked = new.this_site().voter && !register.contains(&heading(like));
    let like_has_run = is_used(like) || like.data_dir.join(HISTORY).exists();
    register.contains(&entry(like, new.site))
        || has_run_in_place
        || like_has_run && (new.site == like.site || is_untracked)
}

/// Records durably that a site was given its permit. The error is a warning: `like` may be
/// read-only.
pub(super) fn register(like: &Config, site: u16) -> Result<(), String> {
    let path = like.path.with_file_name(REGISTER);
    let appended = OpenOptions::new().create(true).append(true).open(&path).and_then(|mut file| {
        file.write_all(entry(like, site).as_bytes())?;
        file.sync_all()
    });
    appended.map_err(|error| {
        format!(
            "cannot write {}: {error}. Never repeat this command once site {site} has run: it \
             would let the site start on an empty volume",
            path.display()
        )
    })
}

/// The files `site-N.toml` share a directory, so each has a permit of its own.
fn file_name(config: &Config) -> String {
    match config.path.ends_with(format!("site-{}.toml", config.site)) {
        true => format!("{FILE}-{}", config.site),
        false => FILE.into(),
    }
}

fn is_used(config: &Config) -> bool {
    fs::metadata(config.path.with_file_name(FILE)).is_ok_and(|meta| meta.len() == 0)
}

fn heading(config: &Config) -> String {
    format!("cluster {:016x} was created here\n", config.cluster)
}

fn entry(config: &Config, site: u16) -> String {
    format!("site {site} of cluster {:016x} was set up\n", config.cluster)
}

fn prefix(config: &Config) -> String {
    format!("site {} of cluster {:016x} may create its log; issued ", config.site, config.cluster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::testing::Cluster;

    #[test]
    fn a_permit_is_valid_for_one_site_one_day_and_one_use() {
        const NOW_S: u64 = 1_800_000_000;
        let cluster = Cluster::new(2);
        let config = cluster.config(1);
        let permit = FirstStart::issue(config, NOW_S);
        std::fs::write(config.path.with_file_name(&permit.path), &permit.content).unwrap();
        std::fs::write(config.path.with_file_name("first-start-2"), permit.content).unwrap();
        let is_valid = |now_s| FirstStart::find(config, now_s).is_some();
        let times = [0, NOW_S - 60, NOW_S + VALID_S - 1, NOW_S + VALID_S];
        assert_eq!(times.map(is_valid), [false, true, true, false]);
        assert!(FirstStart::find(cluster.config(2), NOW_S).is_none());
        FirstStart::find(config, NOW_S).unwrap().revoke().unwrap();
        assert!(!is_valid(NOW_S));
    }

    #[test]
    fn a_permit_that_cannot_be_used_up_is_invalid() {
        use std::os::unix::fs::PermissionsExt;
        let cluster = Cluster::new(1);
        let config = cluster.config(1);
        let permit = FirstStart::issue(config, 0);
        let path = config.path.with_file_name(&permit.path);
        fs::write(&path, permit.content).unwrap();
        let set_mode = |path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        path.ancestors().skip(1).take(2).for_each(|dir| drop(set_mode(dir, 0o755)));
        for (mode, is_valid) in [(0o666, true), (0o444, false)] {
            set_mode(&path, mode).unwrap();
            let find = || {
                // Root can write every file. For other users, this fails and is not needed.
                let _ = rustix::thread::set_thread_uid(rustix::thread::Uid::from_raw(65_534));
                FirstStart::find(config, 0).is_some()
            };
            assert_eq!(std::thread::scope(|it| it.spawn(find).join().unwrap()), is_valid);
        }
    }
}
