//! Runs the program that `--ship` names, which transfers, lists and deletes off-site backup files.
//! A *folder* is the part of the remote storage that belongs to one local backup directory.

use std::io::{self, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::backup::{Action, Error, Remote};

const UPLOADS_PER_RUN: usize = 256;
const OTHER_FILES_PER_RUN: usize = 16_384;
/// An upload gets this time, and a second more for each file and each `BYTES_PER_SECOND_MIN`.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const LIST_TIMEOUT: Duration = Duration::from_secs(1200);
const POLL: Duration = Duration::from_millis(10);
/// The placeholder folder name when all folders are listed. A program that only uploads must never
/// get an empty name, which it could take for the whole bucket.
const NO_FOLDER: &str = "none";

pub(super) struct Program<'a> {
    pub(super) path: &'a Path,
    /// Replaces `RCLONE_CONFIG`.
    pub(super) rclone_config: Option<PathBuf>,
    /// Whether runs have a time limit. Untimed runs stay in our process group, so Ctrl-C ends them.
    pub(super) is_timed: bool,
}

impl Program<'_> {
    fn command(&self, action: &str, folder: &str, dir: &Path) -> io::Result<Command> {
        let is_name = self.path.components().count() == 1;
        let path = if is_name { self.path.to_owned() } else { std::path::absolute(self.path)? };
        let mut command = Command::new(path);
        command.current_dir(dir).env("PAYSWITCH_BACKUP_FOLDER", folder);
        command.env("PAYSWITCH_BACKUP_ACTION", action);
        command.envs(self.rclone_config.iter().map(|path| ("RCLONE_CONFIG", path)));
        Ok(command)
    }

    fn run(&self, command: &mut Command, timeout: Duration) -> io::Result<()> {
        match self.is_timed {
            true => wait(command.process_group(0).spawn()?, timeout),
            false => require_success(command.status()?),
        }
    }

    fn send(&self, action: &str, folder: &str, dir: &Path, files: &[PathBuf]) -> io::Result<()> {
        // A pipe would block if the program did not read it.
        let (mut list, mut timeout) = (tempfile::tempfile_in(dir)?, TIMEOUT_MIN);
        for file in files {
            if self.is_timed {
                timeout += Duration::from_secs(1 + file.metadata()?.len() / BYTES_PER_SECOND_MIN);
            }
            writeln!(list, "{}", file.strip_prefix(dir).map_err(io::Error::other)?.display())?;
        }
        list.rewind()?;
        self.run(self.command(action, folder, dir)?.stdin(list), timeout)
    }

    fn output(&self, mut command: Command, dir: &Path) -> io::Result<String> {
        let mut output = tempfile::tempfile_in(dir)?;
        self.run(command.stdin(Stdio::null()).stdout(output.try_clone()?), LIST_TIMEOUT)?;
        output.rewind()?;
        io::read_to_string(output)
    }

    fn failed(&self, action: &str, error: &io::Error) -> Error {
        Error::unavailable(format_args!("{action} by {} failed: {error}", self.path.display()))
    }
}

impl Remote for Program<'_> {
    fn transfer(
        &self,
        action: Action,
        folder: &str,
        dir: &Path,
        files: &[PathBuf],
    ) -> Result<(), Error> {
        let (action, per_run) = match action {
            Action::Upload => ("upload", UPLOADS_PER_RUN),
            Action::Download => ("download", OTHER_FILES_PER_RUN),
            Action::Delete => ("delete", OTHER_FILES_PER_RUN),
        };
        let sent =
            files.chunks(per_run).try_for_each(|files| self.send(action, folder, dir, files));
        sent.map_err(|error| self.failed(action, &error))
    }

    fn folders(&self, dir: &Path) -> Result<Vec<String>, Error> {
        let text = self.command("folders", NO_FOLDER, dir).and_then(|it| self.output(it, dir));
        let text = text.map_err(|error| self.failed("listing", &error))?;
        Ok(text.lines().map(|line| line.trim_end_matches('/').to_owned()).collect())
    }

    fn list(&self, folder: &str, dir: &Path, part: &str) -> Result<Vec<(String, u64)>, Error> {
        let parse = |line: &str| {
            let (bytes, path) = line.split_once(' ')?;
            Some((path.to_owned(), bytes.parse().ok()?))
        };
        let list = || {
            let mut command = self.command("list", folder, dir)?;
            command.env("PAYSWITCH_BACKUP_PART", part);
            let files: Option<_> = self.output(command, dir)?.lines().map(parse).collect();
            files.ok_or_else(|| io::Error::other("expected LENGTH PATH on each line"))
        };
        list().map_err(|error| self.failed("listing", &error))
    }
}

fn require_success(status: ExitStatus) -> io::Result<()> {
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

/// `child` must lead its process group.
fn wait(mut child: Child, timeout: Duration) -> io::Result<()> {
    let started = Instant::now();
    loop {
        match child.try_wait()? {
            Some(status) => return require_success(status),
            None if started.elapsed() >= timeout => break,
            None => std::thread::sleep(POLL),
        }
    }
    kill_process_group(Pid::from_child(&child), Signal::KILL)?;
    child.wait()?;
    Err(io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_program_that_hangs_is_killed_with_its_children() {
        let mut command = Command::new("sh");
        command.args(["-c", "(echo; sleep 60; echo survived) & wait"]).stdout(Stdio::piped());
        let mut child = command.process_group(0).spawn().unwrap();
        let mut output = child.stdout.take().unwrap();
        output.read_exact(&mut [0]).unwrap();
        assert_eq!(wait(child, Duration::ZERO).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(io::read_to_string(output).unwrap(), "");
    }
}
