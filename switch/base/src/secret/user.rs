//! Users of this machine: finds a file's owner, and runs code with a user's permissions.

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

/// A user account of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user name, or the UID if the user has none.
    pub name: String,
    /// The UID.
    pub id: u32,
    /// The primary group's GID.
    pub group: u32,
}

impl User {
    /// The user of this name.
    pub fn named(name: &str) -> Option<Self> {
        read_database("/etc/passwd")
            .lines()
            .filter_map(Self::parse_passwd)
            .find(|user| user.name == name)
    }

    /// The owner of a file or folder, or `None` if it does not exist.
    pub fn owner_of(path: &Path) -> Option<Self> {
        let meta = fs::metadata(path).ok()?;
        let (id, group) = (meta.uid(), meta.gid());
        let users = read_database("/etc/passwd");
        let known = users.lines().filter_map(Self::parse_passwd).find(|user| user.id == id);
        Some(known.unwrap_or_else(|| Self { name: id.to_string(), id, group }))
    }

    /// Runs `task` with this user's permissions if the process is root. Any other process keeps its
    /// own permissions.
    ///
    /// # Errors
    /// Root is not permitted to switch to the user here.
    pub fn run<T: Send>(&self, task: impl FnOnce() -> T + Send) -> io::Result<T> {
        if !geteuid().is_root() || self.id == 0 {
            return Ok(task());
        }
        // Linux keeps credentials per thread, so the other threads stay root.
        let limited = || {
            set_thread_groups(&self.groups())?;
            set_thread_gid(Gid::from_raw(self.group))?;
            set_thread_uid(Uid::from_raw(self.id))?;
            Ok(task())
        };
        thread::scope(|scope| scope.spawn(limited).join())
            .unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn parse_passwd(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.split(':').collect();
        let [name, _, id, group, ..] = fields[..] else { return None };
        Some(Self { name: name.to_owned(), id: id.parse().ok()?, group: group.parse().ok()? })
    }

    fn groups(&self) -> Vec<Gid> {
        let gid = |line: &str| {
            let fields: Vec<_> = line.split(':').collect();
            let [_, _, gid, members] = fields[..] else { return None };
            let is_member = members.split(',').any(|member| member == self.name);
            gid.parse().ok().filter(|_| is_member).map(Gid::from_raw)
        };
        read_database("/etc/group").lines().filter_map(gid).collect()
    }
}

/// Reads a user or group database. A missing file counts as empty.
fn read_database(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
