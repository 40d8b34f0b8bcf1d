//! `payswitch admin`: operators' queries and commands, as tables or JSON.

mod account;
mod agreement;
mod certificate;
mod console;
mod decide;
mod doubt;
mod drain;
mod events;
mod explain;
mod kek;
mod keys;
mod level;
pub(super) mod limit;
mod lists;
mod maintenance;
mod member;
mod merchant;
mod payment;
mod policy;
mod reach;
mod receiver;
mod refund;
mod restore;
mod returned;
mod risk;
mod route;
mod routes;
pub(super) mod show;
mod staff;
mod status;
mod switch;
mod timeline;

pub(super) use account::AlipayToken;

use super::print;
use super::{Exit, Failure};
use crate::admin::api::{
    ChannelDrainRequest, ChannelRequest, QueryChannelRequest, Status, TransferRequest,
};
use crate::admin::client::{Client, ClientError};
use crate::config::AdminView;
use account::AccountArgs;
use clap::{Args, Subcommand};
use decide::DecideArgs;
use drain::DrainAction;
use merchant::MerchantCommand;
use show::Screen;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct AdminArgs {
    /// The operator's certificate chain, PEM; default: admin.admin_cert.
    #[arg(long, global = true, requires = "key", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The operator's private key, PEM; default: admin.admin_key.
    #[arg(long, global = true, requires = "cert", value_name = "FILE")]
    key: Option<PathBuf>,
    /// JSON instead of tables.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: AdminCommand,
}

#[derive(Subcommand, Debug)]
enum AdminCommand {
    /// Show whether payments work, the state of the sites, and active alarms.
    Status {
        /// Show every link, shard, channel and certificate. This is the default when the output is
        /// not a terminal.
        #[arg(long)]
        all: bool,
    },
    /// Print a link that logs a browser in to the console.
    Console(console::ConsoleArgs),
    /// List payments that are in doubt or need a manual decision, with causes and proposals.
    InDoubt {
        /// Maximum records.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
        limit: u16,
    },
    /// List or retry webhook events whose delivery was abandoned.
    Events(events::EventsArgs),
    /// Query all of a channel's open payments and refunds now, including those that need a manual
    /// decision. Use it after an outage.
    Ask {
        /// Channel ID.
        #[arg(long)]
        channel: u16,
    },
    /// Find a payment by any of its IDs, and show its timeline.
    Explain(explain::ExplainArgs),
    /// Create, inspect and change merchants.
    #[command(subcommand)]
    Merchant(MerchantCommand),
    /// Change a merchant's limits.
    #[command(subcommand)]
    Limit(LimitCommand),
    /// Show the risk rules' findings, and the merchants that they have frozen.
    Risk(risk::RiskArgs),
    /// Set the provider account that receives a merchant's payments.
    Account(AccountArgs),
    /// List the accounts that wait for a second operator.
    AccountProposals,
    /// Store the keys of WeChat Pay, Alipay and QFPay accounts in the cluster.
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Manage a merchant's profit-sharing receivers.
    #[command(subcommand)]
    Receiver(receiver::ReceiverCommand),
    /// Rotate the key-encryption key (docs/operate/keys.md).
    #[command(subcommand)]
    Kek(kek::KekCommand),
    /// Choose which changes need a second operator's approval.
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Drain, undrain or rename channels.
    #[command(subcommand)]
    Channel(ChannelCommand),
    /// Show the routing rules, the channels' health, and their recent traffic.
    Routes,
    /// Preview how a payment would be routed, without making it.
    Route(route::RouteArgs),
    /// Move leadership of all shards to other sites, until this site is undrained.
    Drain {
        #[command(flatten)]
        args: drain::DrainArgs,
        /// Drain even if the other sites have full disks or cannot reach a channel in use.
        #[arg(long)]
        force: bool,
    },
    /// Let a drained site lead shards again.
    Undrain {
        #[command(flatten)]
        args: drain::DrainArgs,
        /// Wait until the site leads its shards again.
        #[arg(long, conflicts_with = "dry_run")]
        wait: bool,
    },
    /// Manage the format level, the version of the on-disk format that all sites must support.
    #[command(subcommand)]
    Level(LevelCommand),
    /// Transfer a shard's leadership to a site. It moves back automatically when its preferred site
    /// is healthy and not drained.
    Transfer {
        /// Shard ID.
        shard: u16,
        /// Site ID.
        site: u16,
    },
    /// Add a site to the cluster, or remove one.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Move leadership and votes to other sites, such as those of another city, or back.
    Switch(switch::SwitchArgs),
    /// Decide a payment that waits for an operator. Two operators must send
    /// the same decision, each with their own certificate.
    Decide(DecideArgs),
    /// Refund a payment for its merchant. `admin explain` shows the outcome.
    Refund(refund::RefundArgs),
    /// Close, capture, void or finish a payment for its merchant, or resend its event.
    #[command(subcommand)]
    Payment(payment::PaymentCommand),
    /// Query or cancel a payer's agreement to recurring charges, at its wallet.
    #[command(subcommand)]
    Agreement(agreement::AgreementCommand),
    /// After a restore: resume payments, then import what the providers have moved.
    #[command(subcommand)]
    Restore(restore::RestoreCommand),
    /// Record a refund made at the provider, or a chargeback. Two operators must run the same
    /// command.
    Returned(returned::ReturnedArgs),
    /// Manage staff, their roles and their passkeys.
    #[command(subcommand)]
    Staff(staff::StaffCommand),
}

#[derive(Subcommand, Debug)]
enum ChannelCommand {
    /// Stop sending new charges to a channel, at every site. Queries, reversals, refunds and
    /// callbacks continue.
    Drain {
        /// Channel ID.
        number: u16,
        #[command(flatten)]
        times: maintenance::WindowArgs,
    },
    /// Send new charges to a drained channel again. In a restore window, this lifts only an
    /// operator's drain.
    Undrain {
        /// Channel ID.
        number: u16,
        /// Cancel maintenance windows instead: those that include this time, `now`, or `all`.
        #[arg(long, value_name = "TIME")]
        window: Option<String>,
    },
    /// Confirm that a renamed channel is still the same provider. Sites that have a different name
    /// for this channel ID do not use the channel.
    Rename {
        /// Channel ID.
        number: u16,
        /// The new name, or NAME:SET to give a card channel its account_set. This site must already
        /// be running with it.
        name: String,
    },
}

#[derive(Subcommand, Debug)]
enum MemberCommand {
    /// Add a site to every shard. It replicates the log, and votes once it has caught up. First add
    /// it to [[sites]] in every site's configuration.
    Add {
        /// Site ID.
        site: u16,
    },
    /// Remove a site from every shard. Its ID can never be reused.
    Remove {
        /// Site ID.
        site: u16,
    },
}

#[derive(Subcommand, Debug)]
enum LimitCommand {
    /// Change the given limits, and keep the others.
    Set(limit::LimitArgs),
}

#[derive(Subcommand, Debug)]
enum LevelCommand {
    /// Raise the format level now. After that, you cannot downgrade to an earlier version.
    Raise,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = match error {
            ClientError::Rejected { status: 500.., .. } => Exit::Environment,
            ClientError::Rejected { .. } => Exit::Failed,
            ClientError::NotConfigured(_)
            | ClientError::Tls(_)
            | ClientError::InvalidCertificate(_) => Exit::Usage,
            ClientError::Unreachable { .. }
            | ClientError::Broken { .. }
            | ClientError::Timeout { .. }
            | ClientError::BadResponse(_) => Exit::Environment,
        };
        Self::new(exit, error)
    }
}

/// Runs one admin command against the site of the configuration.
pub(super) fn run(out: &mut impl Write, config: &Path, args: AdminArgs) -> Result<(), Failure> {
    let mut config = AdminView::load(config)?;
    if args.cert.is_some() {
        (config.admin.admin_cert, config.admin.admin_key) = (args.cert, args.key);
    }
    let client = Client::from_view(&config)?;
    let mut screen = Screen { out, json: args.json };
    match args.command {
        AdminCommand::Status { all } => {
            let mut status: Status = client.get("/status")?;
            status.alarms = client.get("/alarms")?;
            // Without the comparison of the sites, the rest is still worth showing.
            status.risk = status.risk.map(|own| client.get("/v1/risk/rules").unwrap_or(own));
            if let Ok(of_all_sites) = client.get("/v1/limit/hits") {
                status.limited_merchants = of_all_sites;
            }
            let is_short = !all && std::io::stdout().is_terminal();
            screen.show(&status, if is_short { status::summary::text } else { status::text })
        }
        AdminCommand::Console(args) => console::run(&mut screen, &client, &config, &args),
        AdminCommand::InDoubt { limit } => doubt::run(&mut screen, &client, limit.into()),
        AdminCommand::Events(args) => events::run(&mut screen, &client, args),
        AdminCommand::Ask { channel } => {
            screen.done(&client.post("/v1/ask", &QueryChannelRequest { channel })?)
        }
        AdminCommand::Explain(args) => explain::run(&mut screen, &client, args),
        AdminCommand::Merchant(command) => merchant::run(&mut screen, &client, command),
        AdminCommand::Limit(LimitCommand::Set(args)) => limit::run(&mut screen, &client, args),
        AdminCommand::Risk(args) => risk::run(&mut screen, &client, args),
        AdminCommand::Kek(command) => kek::run(&mut screen, &client, command),
        AdminCommand::Keys(command) => keys::run(&mut screen, &client, &config, command),
        AdminCommand::Policy(command) => policy::run(&mut screen, &client, command),
        AdminCommand::Receiver(command) => receiver::run(&mut screen, &client, command),
        AdminCommand::AccountProposals => account::list(&mut screen, &client),
        AdminCommand::Account(args) => account::run(&mut screen, &client, args),
        AdminCommand::Channel(ChannelCommand::Rename { number: id, name }) => {
            check_name(&client.get("/status")?, id, &name)?;
            screen.done(&client.post("/v1/channel", &ChannelRequest { channel: id, name })?)
        }
        AdminCommand::Channel(ChannelCommand::Drain { number: id, times }) => {
            let windows = times.windows(show::now_ms())?;
            let request = ChannelDrainRequest { channel: id, drained: true, windows };
            maintenance::send(&mut screen, &client, &request)
        }
        AdminCommand::Channel(ChannelCommand::Undrain { number: id, window }) => {
            let windows = window.map(|it| maintenance::find(&client, id, &it)).transpose()?;
            let request = ChannelDrainRequest { channel: id, drained: false, windows };
            maintenance::send(&mut screen, &client, &request)
        }
        AdminCommand::Routes => screen.show(&client.get("/v1/routes")?, routes::text),
        AdminCommand::Route(args) => route::run(&mut screen, &client, args),
        AdminCommand::Drain { args, force } => {
            drain::run(&mut screen, &client, args, DrainAction::Drain { force })
        }
        AdminCommand::Undrain { args, wait } => {
            drain::run(&mut screen, &client, args, DrainAction::Undrain { wait })
        }
        AdminCommand::Transfer { shard, site } => {
            screen.done(&client.post("/v1/transfer", &TransferRequest { shard, site })?)
        }
        AdminCommand::Member(MemberCommand::Add { site }) => {
            member::change(&mut screen, &client, site, true)
        }
        AdminCommand::Member(MemberCommand::Remove { site }) => {
            member::change(&mut screen, &client, site, false)
        }
        AdminCommand::Switch(args) => switch::run(&mut screen, &client, args),
        AdminCommand::Level(LevelCommand::Raise) => level::raise(&mut screen, &client),
        AdminCommand::Payment(command) => payment::run(&mut screen, &client, command),
        AdminCommand::Agreement(command) => agreement::run(&mut screen, &client, command),
        AdminCommand::Refund(args) => refund::run(&mut screen, &client, args),
        AdminCommand::Restore(command) => restore::run(&mut screen, &client, command),
        AdminCommand::Returned(args) => returned::run(&mut screen, &client, args),
        AdminCommand::Staff(command) => staff::run(&mut screen, &client, command),
        AdminCommand::Decide(args) => decide::run(&mut screen, &client, args),
    }
}

/// Checks that this site already has the new name. Only sites with that name use a renamed channel,
/// so its payments would stall until one has it.
fn check_name(status: &Status, id: u16, name: &str) -> Result<(), Failure> {
    let channel = status.channels.iter().find(|channel| channel.number == id);
    let found = channel.map_or("no channel", |channel| &channel.name);
    let set = channel.and_then(|it| it.account_set.as_ref()?.split_once(':'));
    if found == name || set.is_some_and(|(_, set)| name.split_once(':') == Some((found, set))) {
        return Ok(());
    }
    let name = name.replace(':', " and account_set to ");
    let text = format!(
        "site {} has {found} configured for channel ID {id}: set the name to {name} in its \
         configuration and restart it first",
        status.site
    );
    Err(Failure::new(Exit::Failed, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_is_renamed_once_a_site_uses_the_new_name() {
        let channel = crate::admin::api::ChannelStatus {
            number: 2,
            name: "new-name".to_owned(),
            ..Default::default()
        };
        let status = Status { site: 1, channels: vec![channel], ..Default::default() };
        assert_eq!(check_name(&status, 2, "new-name"), Ok(()));
        for (id, name) in [(2, "other"), (3, "new-name")] {
            let rejected = check_name(&status, id, name).unwrap_err();
            assert!(rejected.message.contains("restart it"), "{}", rejected.message);
        }
    }
}
