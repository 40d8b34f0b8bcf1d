//! Tracks each site's process, and ensures that no site ever has two.

use loadgen_cluster::Process;
use loadgen_common::{Exit, Failure};
use std::cell::RefCell;

enum Slot {
    Empty,
    /// The process is starting or stopping.
    Busy,
    /// The process is running, or has exited on its own.
    Running(Process),
}

/// One slot per site, starting with site 1.
pub(super) struct SiteProcesses(RefCell<Vec<Slot>>);

impl SiteProcesses {
    /// The `absent` sites after the running ones have no process yet.
    pub(super) fn new(running: Vec<Process>, absent: usize) -> Self {
        let empty = std::iter::repeat_with(|| Slot::Empty).take(absent);
        Self(RefCell::new(running.into_iter().map(Slot::Running).chain(empty).collect()))
    }

    fn with<T>(
        &self,
        site: u8,
        run: impl FnOnce(&mut Slot) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut slots = self.0.borrow_mut();
        match usize::from(site).checked_sub(1).and_then(|at| slots.get_mut(at)) {
            Some(slot) => run(slot),
            None => Err(Failure::usage(format_args!("there is no site {site}"))),
        }
    }

    pub(super) fn running<T>(
        &self,
        site: u8,
        run: impl FnOnce(&Process) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.with(site, |slot| match slot {
            Slot::Running(process) => match process.has_exited() {
                true => Err(process.failure("exited before the fault could be injected")),
                false => run(process),
            },
            Slot::Empty | Slot::Busy => {
                let text = format_args!("cannot inject the fault: site {site} is not running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    /// Removes a running process to stop it. Its slot stays busy until [`Self::release`].
    pub(super) fn take(&self, site: u8) -> Result<Process, Failure> {
        self.running(site, |_| Ok(()))?;
        self.take_ended(site)
    }

    /// Like [`Self::take`], but the process may have exited.
    pub(super) fn take_ended(&self, site: u8) -> Result<Process, Failure> {
        self.with(site, |slot| match std::mem::replace(slot, Slot::Busy) {
            Slot::Running(process) => Ok(process),
            other => {
                *slot = other;
                let text = format_args!("cannot wait for site {site} to exit: it is not running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    pub(super) fn release(&self, site: u8) -> Result<(), Failure> {
        self.with(site, |slot| {
            *slot = Slot::Empty;
            Ok(())
        })
    }

    /// Reserves a site's empty slot for a process that is about to start.
    pub(super) fn claim(&self, site: u8) -> Result<(), Failure> {
        self.with(site, |slot| match slot {
            Slot::Empty => {
                *slot = Slot::Busy;
                Ok(())
            }
            Slot::Busy | Slot::Running(_) => {
                let text = format_args!("cannot start site {site}: it is already running");
                Err(Failure::new(Exit::Invalid, text))
            }
        })
    }

    pub(super) fn put(&self, site: u8, process: Process) -> Result<(), Failure> {
        self.with(site, |slot| {
            *slot = Slot::Running(process);
            Ok(())
        })
    }

    pub(super) fn take_all(&self) -> Vec<Process> {
        let slots = self.0.take().into_iter();
        let process = |slot| match slot {
            Slot::Running(process) => Some(process),
            Slot::Empty | Slot::Busy => None,
        };
        slots.filter_map(process).collect()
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

    fn error_of<T>(result: Result<T, Failure>) -> (Exit, String) {
        let failure = result.err().unwrap();
        (failure.exit, failure.message)
    }

    #[test]
    fn only_running_sites_take_faults_and_only_stopped_ones_start() {
        let dir = tempfile::tempdir().unwrap();
        let sites = SiteProcesses::new(vec![sleeper(&dir, "60")], 1);
        assert_eq!(sites.running(1, |_| Ok(7)), Ok(7));
        let absent = (Exit::Invalid, "cannot inject the fault: site 2 is not running".to_owned());
        assert_eq!(error_of(sites.running(2, |_| Ok(()))), absent);
        assert_eq!(error_of(sites.take(2)), absent);
        assert_eq!(error_of(sites.take(3)).0, Exit::Usage);
        assert_eq!(error_of(sites.claim(1)).0, Exit::Invalid);
        // No second process can start while the first is ending.
        let process = sites.take(1).ok().unwrap();
        assert_eq!(error_of(sites.take(1)).0, Exit::Invalid);
        assert_eq!(error_of(sites.claim(1)).0, Exit::Invalid);
        drop(process);
        sites.release(1).unwrap();
        sites.claim(1).unwrap();
        assert_eq!(error_of(sites.claim(1)).1, "cannot start site 1: it is already running");
        sites.put(1, sleeper(&dir, "60")).unwrap();
        assert_eq!(sites.take_all().len(), 1);
    }

    #[test]
    fn an_unexpected_exit_is_reported_with_its_output() {
        let dir = tempfile::tempdir().unwrap();
        let sites = SiteProcesses::new(vec![sleeper(&dir, "no number")], 0);
        while sites.running(1, |_| Ok(())).is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        let (exit, message) = error_of(sites.take(1));
        assert_eq!(exit, Exit::Environment);
        assert!(message.contains("exited before") && message.contains("no number"), "{message}");
        assert!(sites.take_ended(1).is_ok());
    }
}
