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
    let is_serve = std::env::args_os().nth(1).is_some_and(|command| command == "serve");
    let signals = is_serve.then(Signals::listen);
    cli::run(build_version::version!(), |path| serve(path, signals.unwrap_or_else(Signals::listen)))
}

/// Runs a site. The reason for its exit goes through the message queue like every other line, so a
/// blocked output cannot delay a restart.
fn serve(path: &Path, signals: io::Result<Signals>) -> Result<(), Failure> {
    let config = Config::load(path);
    let format = config.as_ref().map_or(MessageFormat::Text, |config| config.messages.format);
    messages::start(format).map_err(|error| Failure::new(Exit::Environment, error))?;
    messages::exit_on_panic(Exit::Environment as i32);
    let result = run(config, signals);
    if let Err(failure) = &result {
        error!(exit = failure.exit as u8, "payswitch: {}", failure.message);
    }
    messages::flush();
    result.map_err(Failure::already_reported)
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
