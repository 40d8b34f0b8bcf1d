//! Simulated providers (`loadgen channel`), and the payer's phone (`loadgen phone`).
//!
//! Each provider has a folder, and `providers` lists them. `web` has the common code of those that
//! use HTTPS. Simulators write the ledgers that the audit reads, and share no code with the
//! switch's adapters.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

pub mod acquirer;
pub mod alipay;
mod faults;
pub mod native;
mod pending;
pub mod phone;
mod plan;
pub mod providers;
pub mod qfpay;
pub mod test_values;
pub mod unionpay;
pub mod web;
pub mod wechatpay;
mod workers;

use clap::Args;
pub use faults::Distribution;
use loadgen_common::config::channel_kind;
use loadgen_common::{Failure, Stop};
pub use plan::FaultArgs;
use std::net::SocketAddr;
use std::path::PathBuf;

/// A simulator prints one of these after SIGHUP. Drills and scripts wait for them.
pub const PLAN_LOADED: &str = "plan taken over";
/// The new plan is invalid, and the old one stays.
pub const PLAN_REJECTED: &str = "fault plan rejected";

/// Arguments of `loadgen channel`.
#[derive(Args, Clone, Debug)]
pub struct ChannelArgs {
    /// The channel's configuration, channel.toml.
    #[arg(long)]
    pub(crate) config: PathBuf,
    #[command(flatten)]
    pub(crate) faults: FaultArgs,
    /// A file of fault options, one per line, that replace those on the command line. SIGHUP
    /// reloads it and restarts the clock for timed faults such as --outage.
    #[arg(long)]
    pub(crate) plan: Option<PathBuf>,
    /// Seed that selects the operations that get faults.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Write the configuration, with new keys for the provider and its merchants, and exit.
    #[arg(long, value_name = "KIND", value_parser = providers::names())]
    pub(crate) init: Option<String>,
    /// Make the keys of --init SM2 instead of RSA. Only for wechatpay and alipay.
    #[arg(long, requires = "init")]
    pub(crate) sm2: bool,
    /// Where the provider of --init will listen.
    #[arg(long, requires = "init", default_value = "127.0.0.1:7491")]
    pub(crate) listen: SocketAddr,
    /// Print a card acquirer's bill in CNY for this Beijing day, as CSV, and exit.
    #[arg(long, value_name = "DAY", conflicts_with_all = ["init", "bill_fault", "bill_skew"])]
    pub(crate) bill: Option<String>,
}

impl ChannelArgs {
    /// Returns the fault plan from `--plan`, or else from the command line.
    fn fault_plan(&self) -> Result<FaultArgs, Failure> {
        let planned = self.plan.as_deref().map(FaultArgs::load).transpose()?;
        Ok(planned.unwrap_or_else(|| self.faults.clone()))
    }
}

/// Runs a simulator until `stop`, or executes `--init` or `--bill`.
pub async fn run(args: &ChannelArgs, stop: &Stop) -> Result<(), Failure> {
    if let Some(kind) = args.init.as_deref().and_then(providers::by_name) {
        let kind = if args.sm2 { providers::with_sm2(kind)? } else { kind };
        println!("{}", (kind.create)(&args.config, args.listen)?);
        return Ok(());
    }
    if let Some(day) = &args.bill {
        println!("{}", acquirer::bill::csv(&acquirer::bill::read(&args.config, day)?).trim_end());
        return Ok(());
    }
    let Some(name) = channel_kind(&args.config)? else { return native::run(args, stop).await };
    let kind = providers::by_name(&name).ok_or_else(|| {
        let (path, known) = (args.config.display(), providers::names().join(", "));
        Failure::usage(format_args!(
            "{path}: unknown kind {name:?}; expected one of native, {known}"
        ))
    })?;
    (kind.serve)(args, stop).await
}

/// Calls `replan` with the reloaded plan and the seed on SIGHUP. An invalid plan is ignored.
fn on_sighup(args: &ChannelArgs, replan: impl Fn(&FaultArgs, u64) + 'static) {
    use tokio::signal::unix::{SignalKind, signal};
    let args = args.clone();
    // Register before spawning the task: once "ready" is printed, SIGHUP must not kill us.
    let Ok(mut hangups) = signal(SignalKind::hangup()) else { return };
    tokio::task::spawn_local(async move {
        while hangups.recv().await.is_some() {
            match args.fault_plan() {
                Ok(plan) => {
                    replan(&plan, args.seed);
                    println!("{PLAN_LOADED}");
                }
                Err(failure) => println!("{PLAN_REJECTED}: {}", failure.message),
            }
        }
    });
}
