//! The sites' processes. No site ever has two.

use loadgen_cluster::Process;
use loadgen_common::{Exit, Failure};
use std::cell::RefCell;

enum Place {
    Empty,
    /// Its process is starting or ending.
    Busy,
    /// It runs, or ended by itself.
    Runs(Process),
}

/// By site, from 1.
pub(super) struct Switches(RefCell<Vec<Place>>);

impl Switches {
    /// The `absent` sites after the running ones have no process yet.
    pub(super) fn new(running: Vec<Process>, absent: usize) -> Self {
        let empty = std::iter::repeat_with(|| Place::Empty).take(absent);
        Self(RefCell::new(running.into_iter().map(Place::Runs).chain(empty).collect()))
    }

    fn with<T>(
        &self,
        site: u8,
        run: impl FnOnce(&mut Place) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut places = self.0.borrow_mut();
        match usize::from(site).checked_sub(1).and_then(|at| places.get_mut(at)) {
            Some(place) => run(place),
            None => Err(Failure::usage(format_args!("there is no site {site}"))),
        }
    }

    pub(super) fn running<T>(
        &self,
        site: u8,
        run: impl FnOnce(&Process) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.with(site, |place| match place {
            Place::Runs(process) => match process.ended() {
                true => Err(process.failure("exited before the fault could be injected")),
                false => run(process),
            },
            Place::Empty | Place::Busy => {
                let text = format_args!("cannot inject the fault: site {site} is not running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    /// Removes a running process in order to end it. Its place stays busy until [`Self::leave`].
    pub(super) fn take(&self, site: u8) -> Result<Process, Failure> {
        self.running(site, |_| Ok(()))?;
        self.take_ended(site)
    }

    /// As [`Self::take`], of a process that may have ended.
    pub(super) fn take_ended(&self, site: u8) -> Result<Process, Failure> {
        self.with(site, |place| match std::mem::replace(place, Place::Busy) {
            Place::Runs(process) => Ok(process),
            other => {
                *place = other;
                let text = format_args!("cannot wait for site {site} to exit: it is not running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    pub(super) fn leave(&self, site: u8) -> Result<(), Failure> {
        self.with(site, |place| {
            *place = Place::Empty;
            Ok(())
        })
    }

    /// Claims the place of a site without a process, for one that is about to start.
    pub(super) fn claim(&self, site: u8) -> Result<(), Failure> {
        self.with(site, |place| match place {
            Place::Empty => {
                *place = Place::Busy;
                Ok(())
            }
            Place::Busy | Place::Runs(_) => {
                let text = format_args!("cannot start site {site}: it is already running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    pub(super) fn put(&self, site: u8, process: Process) -> Result<(), Failure> {
        self.with(site, |place| {
            *place = Place::Runs(process);
            Ok(())
        })
    }

    pub(super) fn take_all(&self) -> Vec<Process> {
        let places = self.0.take().into_iter();
        let process = |place| match place {
            Place::Runs(process) => Some(process),
            Place::Empty | Place::Busy => None,
        };
        places.filter_map(process).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn sleeper(dir: &tempfile::TempDir, seconds: &str) -> Process {
        let mut command = Command::new("sleep");
        Process::start("sleep", command.arg(seconds), &dir.path().join("out")).ok().unwrap()
    }

    fn told<T>(result: Result<T, Failure>) -> (Exit, String) {
        let failure = result.err().unwrap();
        (failure.exit, failure.message)
    }

    #[test]
    fn what_does_not_run_cannot_be_broken_and_what_runs_cannot_be_started() {
        let dir = tempfile::tempdir().unwrap();
        let switches = Switches::new(vec![sleeper(&dir, "60")], 1);
        assert_eq!(switches.running(1, |_| Ok(7)), Ok(7));
        let absent = (Exit::Invalid, "cannot inject the fault: site 2 is not running".to_owned());
        assert_eq!(told(switches.running(2, |_| Ok(()))), absent);
        assert_eq!(told(switches.take(2)), absent);
        assert_eq!(told(switches.take(3)).0, Exit::Usage);
        assert_eq!(told(switches.claim(1)).0, Exit::Invalid);
        // No second process can start while the first is ending.
        let process = switches.take(1).ok().unwrap();
        assert_eq!(told(switches.take(1)).0, Exit::Invalid);
        assert_eq!(told(switches.claim(1)).0, Exit::Invalid);
        drop(process);
        switches.leave(1).unwrap();
        switches.claim(1).unwrap();
        assert_eq!(told(switches.claim(1)).1, "cannot start site 1: it is already running");
        switches.put(1, sleeper(&dir, "60")).unwrap();
        assert_eq!(switches.take_all().len(), 1);
    }

    #[test]
    fn a_process_that_ended_by_itself_is_told_with_what_it_said() {
        let dir = tempfile::tempdir().unwrap();
        let switches = Switches::new(vec![sleeper(&dir, "no number")], 0);
        while switches.running(1, |_| Ok(())).is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        let (exit, message) = told(switches.take(1));
        assert_eq!(exit, Exit::Environment);
        assert!(message.contains("exited before") && message.contains("no number"), "{message}");
        assert!(switches.take_ended(1).is_ok());
    }
}
