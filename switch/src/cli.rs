//! The command line: arguments, dispatch, and how a failure ends the process.
//!
//! A failure prints one line (a list for configurations) that says what is wrong and what to do,
//! and ends with an exit code that scripts may rely on. The module knows nothing of a running node:
//! the binary passes `serve` in.

mod admin;
mod backup;
mod books;
mod check;
mod duration;
mod format;
mod help;
mod history;
mod init;
mod log;
mod progress_line;
mod receipt;
mod reconcile;
mod recover;
mod restore;
mod statement;
#[cfg(test)]
mod tests;
mod trial;

use crate::config::ConfigError;
use crate::config::http::HttpConfig;
use crate::http::{self, HttpError};
use crate::messages;
use crate::secret::User;
use crate::signals::Signals;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use rustix::fs::Mode;
use rustix::process::umask;
use std::ffi::OsString;
use std::fmt;
use std::io::{BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The payment switch. To try it with simulated providers, run `loadgen sandbox`.
#[derive(Parser, Debug)]
#[command(name = "payswitch", version, propagate_version = true)]
pub struct Cli {
    /// The site's configuration file. Default: $PAYSWITCH_CONFIG, or /etc/payswitch/site.toml.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Generate a development deployment with demo merchants, or a production site's files.
    Init(Box<init::InitArgs>),
    /// Issue a certificate and its private key.
    Certificate(init::CertificateArgs),
    /// Create a new CA.
    Ca {
        /// The directory for ca.pem and ca.key.
        dir: PathBuf,
    },
    /// Create the empty log of a site that has never run. Never run it automatically.
    Format,
    /// Run a site.
    Serve,
    /// Run a standalone HTTP API server, which forwards requests to the sites.
    Http,
    /// Validate a configuration, its keys, certificates and merchants; start nothing.
    Check,
    /// Test an account at its provider. It moves no money without --pay.
    Try(Box<trial::TryArgs>),
    /// Inspect or manage a running site.
    Admin(Box<admin::AdminArgs>),
    /// List, add up, export or verify finished payments and refunds.
    Books(Box<books::BooksArgs>),
    /// Create or verify the signed receipt of a payment or refund.
    #[command(subcommand)]
    Receipt(receipt::ReceiptCommand),
    /// Reconcile a provider's bill with the books, and list every difference.
    Reconcile(Box<reconcile::ReconcileArgs>),
    /// Show a merchant's statement with fees, or export those of all merchants as CSV.
    Statement(statement::StatementArgs),
    /// Back up the running site, or verify, fetch or prune backups.
    Backup(Box<backup::BackupArgs>),
    /// Build a new cluster from a backup, after all sites were lost.
    Restore(Box<restore::RestoreArgs>),
    /// Recover a stopped site, accepting the loss of acknowledged payments.
    #[command(group = clap::ArgGroup::new("loss").required(true))]
    Recover {
        /// Continue with this site alone, because a majority of the sites is permanently lost.
        #[arg(long, group = "loss")]
        force_quorum: bool,
        /// After restoring a copy of a single site's data_dir, prevent the reuse of lost IDs.
        #[arg(long, group = "loss")]
        restored: bool,
        /// Confirm that no money moves until `admin restore resume`. Without this, a terminal
        /// asks, and a script is rejected.
        #[arg(long)]
        hold: bool,
    },
    /// Check or print a log.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Keep a spare copy of a single site's history.
    #[command(subcommand)]
    History(history::HistoryCommand),
    /// Write manual pages and shell completions below DIR/usr/share.
    #[command(hide = true)]
    Pages {
        /// The directory.
        dir: PathBuf,
    },
}

/// Exit codes; 0 is success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// A check did not pass, or a request was rejected.
    Failed = 1,
    /// Wrong usage or configuration, or a damaged log.
    Usage = 2,
    /// A problem in the environment, such as a port in use, a full disk or an unreachable site.
    Environment = 3,
    /// The audit found a violation.
    Audit = 4,
}

/// How a command failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// Exit code.
    pub exit: Exit,
    /// The problem and its remedy. Empty if the failure has already been reported.
    pub message: String,
}

impl Failure {
    /// This failure without its message, because it has already been reported.
    pub fn already_reported(self) -> Self {
        Self { message: String::new(), ..self }
    }

    /// A failure with this code.
    pub fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string() }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::Usage, error)
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        let exit = if error.is_configuration() { Exit::Usage } else { Exit::Environment };
        Self::new(exit, error)
    }
}

/// Parses the process's arguments and runs the command; `serve` runs the site of a
/// configuration until it is told to stop.
pub fn run(version: &'static str, serve: impl FnOnce(&Path) -> Result<(), Failure>) -> ExitCode {
    let cli = help::parse(Cli::command().version(version), &Vec::from_iter(std::env::args_os()))
        .and_then(|matches| Cli::from_arg_matches(&matches))
        .unwrap_or_else(|error| error.exit());
    cli.command.close_new_files();
    let mut out = std::io::BufWriter::new(std::io::stdout());
    let result = cli.run(&mut out, serve).and(finish(&mut out));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                print_err(format_args!("payswitch: {}", failure.message));
            }
            ExitCode::from(failure.exit as u8)
        }
    }
}

impl Command {
    /// Closes all that this process and its children create to other users, because data, books,
    /// bills and backups identify payers. The inherited umask still decides about the group.
    fn close_new_files(&self) {
        // Root runs these for other users. They write no data, and set their secrets' modes.
        if !matches!(
            self,
            Self::Init(_) | Self::Certificate(_) | Self::Ca { .. } | Self::Pages { .. }
        ) {
            umask(umask(Mode::RWXO) | Mode::RWXO);
        }
    }
}

impl Cli {
    fn run(
        self,
        out: &mut (impl std::io::Write + Send),
        serve: impl FnOnce(&Path) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let config = || config_file(self.config, std::env::var_os(CONFIG_VARIABLE));
        match self.command {
            Command::Init(args) => init::run(out, &mut std::io::stdin().lock(), *args),
            Command::Certificate(args) => init::run_certificate(out, &args),
            Command::Ca { dir } => init::run_ca(out, &dir),
            Command::Format => format::run(out, &config()?),
            Command::Serve => serve(&config()?),
            Command::Http => run_http(&config()?),
            Command::Check => check::check(out, &config()?),
            Command::Try(args) => trial::run(out, &config()?, &args),
            Command::Admin(args) => admin::run(out, &config()?, *args),
            Command::Books(args) => books::run(out, config(), *args),
            Command::Receipt(command) => receipt::run(out, config(), command),
            Command::Reconcile(args) => reconcile::run(out, config(), &args),
            Command::Statement(args) => statement::run(out, &config()?, &args),
            Command::Backup(args) => backup::run(out, config(), *args),
            Command::Restore(args) => restore::run(out, &mut std::io::stdin().lock(), &args),
            Command::Recover { restored, hold, .. } => {
                let config = config()?;
                if !hold {
                    recover::confirm_hold()?;
                }
                match restored {
                    true => recover::restored(out, &config),
                    false => recover::run(out, &mut BufReader::new(std::io::stdin()), &config),
                }
            }
            Command::Log(command) => log::run(out, command),
            Command::History(command) => history::run(out, &config()?, command),
            Command::Pages { dir } => pages::write(Self::command(), &dir)
                .map_err(|error| Failure::new(Exit::Environment, error)),
        }
    }
}

/// Runs `work` as the owner of a site's data, who could not open files that root has created.
fn as_owner(dir: &Path, work: impl FnOnce() -> Result<(), Failure> + Send) -> Result<(), Failure> {
    let Some(user) = User::owner_of(dir) else { return work() };
    user.run(work).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot switch to user {}: {error}", user.name))
    })?
}

/// The environment variable that names the configuration if `--config` is absent.
const CONFIG_VARIABLE: &str = "PAYSWITCH_CONFIG";
/// The default path of the configuration.
const CONFIG_FILE: &str = "/etc/payswitch/site.toml";

fn config_file(named: Option<PathBuf>, variable: Option<OsString>) -> Result<PathBuf, Failure> {
    let variable = variable.filter(|path| !path.is_empty()).map(PathBuf::from);
    let Some(path) = named.or(variable) else {
        let path = PathBuf::from(CONFIG_FILE);
        return match path.exists() {
            true => Ok(path),
            false => Err(Failure::new(
                Exit::Usage,
                format_args!(
                    "{CONFIG_FILE} does not exist: specify the site's configuration with --config \
                     FILE or {CONFIG_VARIABLE}"
                ),
            )),
        };
    };
    Ok(path)
}

/// Runs an HTTP API server until it is signalled to stop.
fn run_http(path: &Path) -> Result<(), Failure> {
    let signals = Signals::listen().map_err(|error| Failure::new(Exit::Environment, error))?;
    let config = HttpConfig::load(path)?;
    messages::start(config.messages.format)
        .map_err(|error| Failure::new(Exit::Environment, error))?;
    messages::exit_on_panic(Exit::Environment as i32);
    let served = http::run(config, signals);
    messages::flush();
    Ok(served?)
}

/// Writes to the standard output; a closed pipe (`| head`) is the reader's
/// choice and no failure.
fn print(out: &mut impl std::io::Write, text: fmt::Arguments<'_>) -> Result<(), Failure> {
    check_write(out.write_fmt(text))
}

/// Writes a line to the standard error, and ignores errors such as a closed pipe.
fn print_err(text: fmt::Arguments<'_>) {
    drop(writeln!(std::io::stderr(), "{text}"));
}

fn finish(out: &mut impl std::io::Write) -> Result<(), Failure> {
    check_write(out.flush())
}

fn check_write(result: std::io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Exit::Environment, format_args!("cannot write the output: {error}")))
        }
        _ => Ok(()),
    }
}
