//! The bookkeeper: derives the books (docs/reference/books-format.md) from the blocks (Raft
//! entries) that the site has applied.
//!
//! The bookkeeper applies them to engines (payment state machines) of its own, so no payment logic
//! is duplicated. It never changes a payment, and no payment waits for it: its threads have a low
//! priority, and their failure only raises an alarm. After a failure it starts again from its
//! files, as after a crash.
//!
//! | file | what |
//! |---|---|
//! | `keeper` | the writer thread's main loop |
//! | `ledger` | a shard in memory: its engine, open payments' tags, unsealed files' records |
//! | `tags` | the tags of recent and open payments |
//! | `shard` | what a shard writes, and in which order |
//! | `offload` | the thread for the slow steps of a write |
//! | `state` | the file from which a shard resumes after a restart |
//! | `site` | the disk, the log and the history, as the writer thread uses them |
//! | `catch_up` | blocks that are read from the log |
//! | `backfill` | rebuilding records whose blocks are gone |
//! | `copies` | their tags and the audit trail, from other sites |
//! | `retention` | the time by which `keep_days` deletes |
//! | `lost` | records that a restored log has lost |
//! | `risk`, `watch`, `recount` | the risk rules, their feed, and their means after a backfill |
//! | `changes` | the audit trail |
//! | `queries` | the thread that runs queries, and the limits of its queue |
//! | `tally` | stores' totals for shopkeepers' pages |
//! | `view` | the books as queries see them |

mod backfill;
mod catch_up;
pub mod changes;
pub mod copies;
mod error;
mod keeper;
mod ledger;
mod lost;
mod offload;
pub mod queries;
mod recount;
mod retention;
pub mod risk;
mod shard;
mod site;
mod state;
mod tags;
mod tally;
#[cfg(test)]
pub(crate) mod tests;
mod view;
mod watch;

pub use retention::RetentionClock;
pub use site::may_be_incomplete;
pub use tally::TallyReader;
pub use view::{Unavailable, View};
pub use watch::Watch;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use books::{KeyError, ReceiptKey};
use history::History;
use storage::WholeLog;
use tracing::{error, info, warn};

use crate::clock;
use crate::config::Config;
use crate::messages::NON_CRITICAL;
use crate::secret::{SecretError, read_private};
use error::Error;
use keeper::Keeper;
use site::Site;

/// The writer thread's nice value. Payment threads use up spare CPU time by processing smaller
/// batches, so even a machine with enough capacity may never be idle. At the lowest priority, the
/// books and risk rules would therefore starve.
const WRITER_NICE: i32 = 5;
/// The query thread's nice value: the lowest priority, because queries can wait for idle time.
const QUERY_NICE: i32 = 19;
const IDLE_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a failure. It doubles while failures follow each other.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How long a stopping site waits for its books, whose last writes sync several files for each
/// shard. Supervisors allow 60 s for a stop, and waiting for providers may take 35 s of that.
const STOP_MAX: Duration = Duration::from_secs(20);
/// The part of `STOP_MAX` that lagging books may spend catching up.
const CATCH_UP_MAX: Duration = Duration::from_millis(2500);

/// Why the key for receipts cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read, or others can read it too.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The file holds no Ed25519 private key.
    #[error("{}: {source}. Create one with `openssl genpkey -algorithm ed25519`", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: KeyError,
    },
}

/// Reads the key that signs files and receipts.
///
/// # Errors
/// [`KeyFileError`].
pub fn read_key(path: &Path) -> Result<ReceiptKey, KeyFileError> {
    let key = ReceiptKey::from_pem(&String::from_utf8_lossy(read_private(path)?.expose()));
    key.map_err(|source| KeyFileError::Malformed { path: path.to_owned(), source })
}

/// Starts a thread with this nice value, whose panic does not end the site.
///
/// # Errors
/// The thread cannot be spawned.
pub fn spawn<T: Send + 'static>(
    name: &str,
    nice: i32,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    debug_assert!(name.starts_with(NON_CRITICAL));
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Linux keeps the value for each thread. A failure leaves it as it was.
        let _ = rustix::process::setpriority_process(None, nice);
        work()
    })
}

/// The thread that writes the books.
pub struct Bookkeeper {
    view: View,
    thread: JoinHandle<Option<Keeper>>,
}

impl Bookkeeper {
    /// Starts the thread, if the site keeps books.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        config: &Config,
        view: Option<&View>,
        history: Arc<dyn History>,
    ) -> io::Result<Option<Self>> {
        let Some(view) = view.cloned() else {
            release_archives(config);
            return Ok(None);
        };
        let (config, shared) = (config.clone(), view.clone());
        let thread = spawn("books", WRITER_NICE, move || {
            let site = || Site::open(&config, &shared, Arc::clone(&history));
            supervise(&shared, &|since_us| Keeper::open(site()?, since_us))
        })?;
        Ok(Some(Self { view, thread }))
    }

    /// Books what the stopped worker has left in the queue, and writes the growing files. Gives up
    /// after `STOP_MAX`: the next start books the rest.
    pub fn stop(self) {
        let Self { view, thread } = self;
        view.request_stop();
        thread.thread().unpark();
        let (done, result) = mpsc::channel();
        // A new thread has the caller's priority, so a busy machine does not starve the last writes.
        let finishing = thread::Builder::new().name("books-stop".into()).spawn(move || {
            let finished = thread.join().ok().flatten().map(|keeper| keeper.finish(CATCH_UP_MAX));
            drop(done.send(finished));
        });
        match finishing.ok().and_then(|_| result.recv_timeout(STOP_MAX).ok()) {
            Some(None | Some(Ok(()))) => {}
            Some(Some(Err(error))) => warn!("books: could not flush at shutdown: {error}"),
            None => warn!("books: could not flush within {} s at shutdown", STOP_MAX.as_secs()),
        }
    }
}

/// Releases the log archives that were retained for books which the site no longer keeps.
fn release_archives(config: &Config) {
    let Ok(mut log) = WholeLog::open(config.worker_log().dir) else { return };
    if let Err(error) = log.hold_archives(None) {
        warn!("cannot release the log archives retained for the books: {error}");
    }
}

/// Runs and restarts the keeper until the site stops. Returns it, unless it has failed.
fn supervise(view: &View, open: &dyn Fn(u64) -> Result<Keeper, Error>) -> Option<Keeper> {
    let (mut pause, mut since_us) = (RETRY, 0);
    loop {
        let why = match catch_unwind(AssertUnwindSafe(|| run(open(since_us)?, view, &mut pause))) {
            Ok(Ok(keeper)) => return Some(keeper),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the books' thread panicked, which is a bug in payswitch".to_owned(),
        };
        // Each start may repeat its warnings, which would bury a cause that was logged only once.
        error!("books: stopped, will retry: {why}");
        view.disable_queries(why);
        thread::park_timeout(pause);
        pause = (pause * 2).min(RETRY_MAX);
        if view.is_stopping() {
            return None;
        }
        since_us = clock::mono_us();
    }
}

fn run(mut keeper: Keeper, view: &View, retry_pause: &mut Duration) -> Result<Keeper, Error> {
    if view.metrics().stopped().is_some() {
        // The failure is over only when writing works again.
        keeper.write_soon();
    }
    while !view.is_stopping() {
        match keeper.round() {
            Ok(true) | Err(Error::Interrupted) => {}
            Ok(false) => {
                if keeper.has_booked() && view.metrics().stopped().is_some() {
                    info!("books: resumed");
                    view.metrics().set_stopped(None);
                    *retry_pause = RETRY;
                }
                thread::park_timeout(IDLE_PAUSE);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(keeper)
}
