//! The thread that encodes and writes the books' files, throttled so that it does not delay
//! payments. The bookkeeper keeps applying blocks meanwhile, so risk rules and queries do not wait.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};

use storage::pace::{Backlog, Job};

use super::IDLE_PAUSE;

pub(super) struct FileThread(Option<(Sender<Task>, JoinHandle<()>)>);

type Task = Box<dyn FnOnce() + Send>;

impl FileThread {
    /// The thread inherits the caller's priority.
    pub(super) fn start() -> io::Result<Self> {
        let (tasks, inbox) = mpsc::channel::<Task>();
        let thread = thread::Builder::new().name("books-files".into());
        Ok(Self(Some((tasks, thread.spawn(move || inbox.into_iter().for_each(|task| task()))?))))
    }
}

impl Drop for FileThread {
    /// Joins the thread, so that no old write overlaps a bookkeeper that restarts after a panic.
    fn drop(&mut self) {
        if let Some((tasks, thread)) = self.0.take() {
            drop(tasks);
            drop(thread.join());
        }
    }
}

/// Where the slow steps of a write run.
pub(super) enum Offload<'a> {
    /// In the caller, at full speed.
    Inline,
    /// In the thread. The caller runs `meanwhile` at intervals.
    Thread { thread: &'a FileThread, backlog: Backlog, meanwhile: &'a mut dyn FnMut() },
}

impl Offload<'_> {
    pub(super) fn run<T: Send + 'static>(
        &mut self,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let Self::Thread { thread: FileThread(Some((tasks, _))), backlog, meanwhile } = self else {
            return step();
        };
        let ((done, result), backlog) = (mpsc::channel(), *backlog);
        drop(tasks.send(Box::new(move || drop(done.send(Job::Books.run(&backlog, step))))));
        loop {
            meanwhile();
            match result.recv_timeout(IDLE_PAUSE) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => panic!("the books' file thread panicked"),
            }
        }
    }
}
