//! The async runtime of one thread.

use crate::exit::{Exit, Failure};

/// Runs a future on this thread, with tasks that need not be `Send`.
pub fn on_runtime<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
            Failure::new(Exit::Environment, format_args!("cannot start a runtime: {error}"))
        })?;
    tokio::task::LocalSet::new().block_on(&runtime, future)
}
