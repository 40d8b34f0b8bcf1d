//! The binary `payswitch`: allocator, arguments, exit code.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use std::io;
use std::path::Path;
use std::process::ExitCode;

use switch::cli::{self, Exit, Failure};
use switch::config::{Config, ConfigError, MessageFormat};
use switch::messages;
use switch::serve::{self, ServeError};
use switch::signals::Signals;
use tracing::error;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // Install the signal handlers first, and only for `serve`: other commands may simply end.
    let serves = std::env::args_os().nth(1).is_some_and(|command| command == "serve");
    let signals = serves.then(Signals::listen);
    cli::run(build_version::version!(), |path| serve(path, signals.unwrap_or_else(Signals::listen)))
}

/// Runs a site. The reason for its exit goes through the message queue like every other line, so a
/// blocked output cannot delay a restart.
fn serve(path: &Path, signals: io::Result<Signals>) -> Result<(), Failure> {
    let config = Config::load(path);
    let format = config.as_ref().map_or(MessageFormat::Text, |config| config.messages.format);
    messages::start(format).map_err(|error| Failure::new(Exit::Environment, error))?;
    messages::end_at_panic(Exit::Environment as i32);
    let served = run(config, signals);
    if let Err(failure) = &served {
        error!(exit = failure.exit as u8, "payswitch: {}", failure.message);
    }
    messages::flush();
    served.map_err(Failure::told)
}

fn run(config: Result<Config, ConfigError>, signals: io::Result<Signals>) -> Result<(), Failure> {
    let signals = signals.map_err(|error| {
        Failure::new(Exit::Environment, format_args!("cannot install signal handlers: {error}"))
    })?;
    serve::serve(config?, signals).map_err(|error| {
        let exit = match error {
            ServeError::Config(_) | ServeError::Damaged(_) => Exit::Usage,
            _ => Exit::Environment,
        };
        Failure::new(exit, error)
    })
}
