//! The command line: arguments, dispatch, and how a failure ends the process.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use loadgen_audit::AuditArgs;
use loadgen_cluster::under::{self, UnderArgs};
use loadgen_cluster::wan::{self, WanArgs};
use loadgen_common::config::SiteFile;
use loadgen_common::{Exit, Failure, exit, interrupt, on_runtime, output};
use loadgen_drills::drill::{self, DrillArgs};
use loadgen_drills::examine::{self, ExamineArgs};
use loadgen_drills::live::{self, LiveArgs};
use loadgen_drills::sandbox::{self, SandboxArgs};
use loadgen_drills::soak::{self, DemoArgs, SoakArgs};
use loadgen_drills::sustain::{self, SustainArgs};
use loadgen_load::null;
use loadgen_load::report::{self, ReportArgs};
use loadgen_load::run::{self, RunArgs};
use loadgen_load::search::{self, SearchArgs};
use loadgen_simulators::ChannelArgs;
use loadgen_simulators::phone::{self, PhoneArgs};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

/// A sandbox, load tests, drills and simulated providers for payswitch.
///
/// Exit codes: 0 fine; 1 a goal was missed or a promise broken; 2 wrong usage or configuration;
/// 3 environment; 4 the audit found a violation; 5 the run is invalid.
#[derive(Parser, Debug)]
#[command(name = "loadgen", version, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run three sites, simulated providers, a few shops and the console on this machine, until
    /// Ctrl-C.
    Sandbox(Box<SandboxArgs>),
    /// Send load at a fixed rate, and measure latency from each request's planned send time.
    Run(Box<RunArgs>),
    /// Find the highest rate that meets the goals.
    Search(Box<SearchArgs>),
    /// Test whether a new deployment holds a rate for ten minutes, with nothing falling behind.
    Sustain(Box<SustainArgs>),
    /// Simulate a payment provider.
    Channel(Box<ChannelArgs>),
    /// Simulate a payer's phone, to pay links and codes at simulated wallets in your browser.
    Phone(PhoneArgs),
    /// Check that acknowledgements, the provider's ledger, the log and the books agree.
    Audit(Box<AuditArgs>),
    /// Start a deployment, kill a site under load, and audit the result.
    Demo(Box<DemoArgs>),
    /// Kill the switch again and again under load, and audit every time.
    Soak(Box<SoakArgs>),
    /// Inject faults into a cluster under load, let it recover, and audit it.
    Drill(Box<DrillArgs>),
    /// Pay for test merchants at a deployed cluster while you inject faults, and report what was
    /// interrupted or lost.
    LiveDrill(Box<LiveArgs>),
    /// Test a provider of kind "http", and report which guarantees it violates.
    Examine(Box<ExamineArgs>),
    /// Make an offline HTML report from results: one, two compared, or many drills. Or plot runs.
    Report(ReportArgs),
    /// Relay traffic between sites with delay, packet loss, bandwidth limits or partitions.
    Wan(Box<WanArgs>),
    /// Act as a site that responds immediately, to measure the generator's own limit.
    Null {
        /// The site's configuration, site-1.toml.
        #[arg(long)]
        config: PathBuf,
        /// Requests that a connection may have in flight.
        #[arg(long, default_value_t = null::IN_FLIGHT_MAX, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        window: u32,
    },
    /// Write manual pages and shell completions below DIR/usr/share.
    #[command(hide = true)]
    Pages {
        /// The directory.
        dir: PathBuf,
    },
    /// Exec a program that dies with this one's parent.
    #[command(hide = true)]
    Under(UnderArgs),
}

/// The headings of `loadgen --help`, with their commands.
const GROUPS: &pages::Groups = &[
    ("Get started", &["sandbox", "demo"]),
    ("Load tests", &["run", "search", "sustain", "report", "audit"]),
    ("Faults", &["drill", "live-drill", "soak", "examine"]),
    ("Simulators", &["channel", "phone", "wan", "null"]),
];

impl Command {
    /// Whether the command reports rates or latencies.
    fn measures(&self) -> bool {
        match self {
            Self::Drill(args) => !args.is_list(),
            Self::Run(_) | Self::Search(_) | Self::Sustain(_) | Self::Demo(_) | Self::Soak(_) => {
                true
            }
            _ => false,
        }
    }
}

const DEVELOPMENT_BUILD: &str = "warning: this is a development build, which is several times \
    slower; measure with `cargo build --release`";

/// Parses the process's arguments and runs the command.
pub fn main(version: &'static str) -> ExitCode {
    let program = Cli::command();
    if cfg!(debug_assertions) {
        pages::assert_all_grouped(&program, GROUPS);
    }
    let matches = pages::grouped(program, GROUPS).version(version).get_matches();
    let command = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command;
    let measures = command.measures();
    let result = check_output(dispatch(command));
    let has_figures = !matches!(result, Err(Failure { exit: Exit::Usage | Exit::Environment, .. }));
    // The warning comes after the figures, so that it stays on screen.
    if cfg!(debug_assertions) && measures && has_figures {
        drop(writeln!(std::io::stderr(), "{DEVELOPMENT_BUILD}"));
    }
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            exit::print_error(&failure.message);
            ExitCode::from(failure.exit as u8)
        }
    }
}

/// Turns lost output into an environment failure, unless the command failed in a worse way. It
/// replaces `Exit::Invalid`, because lost output is what stops the load.
fn check_output(result: Result<(), Failure>) -> Result<(), Failure> {
    match (output::write_error(), result) {
        (Some(reason), Ok(()) | Err(Failure { exit: Exit::Invalid, .. })) => {
            Err(Failure::environment(format_args!("cannot print to stdout: {reason}")))
        }
        (_, result) => result,
    }
}

fn dispatch(command: Command) -> Result<(), Failure> {
    match command {
        Command::Under(args) => Err(under::run(&args)),
        Command::Report(args) => report::run(&args),
        Command::Pages { dir } => pages::write(Cli::command(), &dir)
            .map_err(|error| Failure::new(Exit::Environment, error)),
        command => run_stoppable(command),
    }
}

/// Runs the commands that a signal can stop.
fn run_stoppable(command: Command) -> Result<(), Failure> {
    // The channel uses SIGHUP to reload its fault plan.
    let stop = interrupt::listen(!matches!(command, Command::Channel(_)))?;
    match command {
        Command::Run(args) => on_runtime(async {
            let report = run::run(&args, &stop).await?;
            report.print_conclusion();
            report.verdict()
        }),
        Command::Channel(args) => on_runtime(async { loadgen_simulators::run(&args, &stop).await }),
        Command::Phone(args) => on_runtime(async { phone::run(&args, &stop).await }),
        Command::Audit(args) => on_runtime(async { loadgen_audit::run(&args, &stop).await }),
        Command::Sandbox(args) => on_runtime(async { sandbox::run(&args, &stop).await }),
        Command::Demo(args) => on_runtime(async { soak::demo(&args, &stop).await }),
        Command::Soak(args) => on_runtime(async { soak::soak(&args, &stop).await }),
        Command::Drill(args) => on_runtime(async { drill::run(&args, &stop).await }),
        Command::LiveDrill(args) => on_runtime(async { live::run(&args, &stop).await }),
        Command::Examine(args) => on_runtime(async { examine::run(&args, &stop).await }),
        Command::Wan(args) => on_runtime(async { wan::run(&args, &stop).await }),
        Command::Search(args) => on_runtime(async { search::run(&args, &stop).await }),
        Command::Sustain(args) => on_runtime(async { sustain::run(&args, &stop).await }),
        Command::Null { config, window } => {
            let site = SiteFile::load(&config)?;
            on_runtime(async {
                tokio::select! {
                    served = null::serve(&site, window) => served,
                    () = stop.notified() => Ok(()),
                }
            })
        }
        Command::Under(_) | Command::Report(_) | Command::Pages { .. } => Ok(()),
    }
}
