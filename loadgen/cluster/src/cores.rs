//! Keeps the switch and its load on separate cores.
//!
//! A process inherits the cores of the thread that starts it, and sizes its thread pools by them.

use loadgen_common::{Exit, Failure};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The cores of the sites and the HTTP API server, and those of everything else.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cores {
    reserved: CpuSet,
    others: CpuSet,
}

impl Cores {
    /// Reserves `count` cores, which this thread and whatever it starts later no longer use.
    pub fn reserve(count: u8) -> Result<Self, Failure> {
        let (all, mut cores) = (sched_getaffinity(None).map_err(failed)?, Self::default());
        if all.count() <= count.into() {
            let text = format_args!("--cores {count} leaves no core for the simulators");
            return Err(Failure::new(Exit::Invalid, text));
        }
        for (at, core) in (0..CpuSet::MAX_CPU).rev().filter(|it| all.is_set(*it)).enumerate() {
            if at < count.into() { cores.reserved.set(core) } else { cores.others.set(core) }
        }
        sched_setaffinity(None, &cores.others).map(|()| cores).map_err(failed)
    }
}

impl crate::Deployment {
    /// Starts a process on the reserved cores, if there are any.
    pub(crate) fn pinned<T>(
        &self,
        start: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(cores) = &self.cores else { return start() };
        sched_setaffinity(None, &cores.reserved).map_err(failed)?;
        let started = start();
        sched_setaffinity(None, &cores.others).map_err(failed).and(started)
    }
}

fn failed(error: rustix::io::Errno) -> Failure {
    Failure::environment(format_args!("cannot set the CPU affinity: {error}"))
}
