//! `payswitch admin restore`: the steps from a restored site to normal operation.

mod bills;
mod list;

use super::show::{Screen, amount, now_ms, table, time};
use super::{Exit, Failure};
use crate::admin::api::{
    Done, ForeignCharges, LostPeriod, RestoreDismissRequest, RestoreFinishRequest,
    RestoreImportRequest, RestorePlan, RestoreResumeRequest, RestoreStatus, Unclaimed,
    UnclaimedCharge,
};
use crate::admin::client::Client;
use crate::channel::bill::{CURRENCY, yuan};
use crate::cli::duration::{MINUTES, whole};
use crate::cli::print_err;
use crate::engine::exact_account;
use clap::{Args, Subcommand};
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub(super) enum RestoreCommand {
    /// Resume payments and refunds. First redo any revocations (of portal links too), receivers and
    /// account assignments made since the backup.
    Resume,
    /// Import the bills of all wallets' accounts and sellers. Finish each wallet whose bills reach
    /// the expiry of the lost offers; until then the exit code is 3.
    Bills(bills::BillsArgs),
    /// Add a provider's charges and refunds since the backup to the list of lost ones.
    Import {
        /// Channel ID.
        channel: u16,
        /// CSV from `reconcile --lost`, or in its format (docs/reference/restore-window.md).
        file: PathBuf,
    },
    /// Declare that the list has every lost charge of a mistyped or closed former account, and that
    /// none can follow. Its failing queries then block no payments. This cannot be undone, and the
    /// retry of a charge that you have not imported is charged again.
    Period {
        /// The account, as the alarm FormerAccountFails names it.
        account: String,
    },
    /// Declare a channel's list complete. This releases the channel, and stops querying the
    /// provider for unknown orders. Until the list reaches the expiry of the channel's lost offers,
    /// the exit code is 3.
    Finish {
        /// Channel ID.
        channel: u16,
        #[command(flatten)]
        offers: Offers,
    },
    /// List the lost charges that no merchant was told about.
    Unclaimed,
    /// Stop reporting unclaimed charges that you have refunded or settled with their merchant.
    Dismiss {
        /// Channel ID.
        channel: u16,
        /// The charges' IDs, from `restore unclaimed`.
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub(super) struct Offers {
    /// No lost offer could be paid later than so many minutes after the restore; default:
    /// engine.expire_max_h.
    #[arg(long, value_name = "MINUTES", value_parser = whole(MINUTES, 0..=u32::MAX))]
    offer_minutes: Option<u32>,
}

impl Offers {
    /// When the last lost offer expires, Unix milliseconds.
    fn end_ms(&self, plan: &RestorePlan) -> u64 {
        let stated_ms = self.offer_minutes.map(|it| plan.since_ms + u64::from(it) * 60_000);
        plan.offers_end_ms.min(stated_ms.unwrap_or(u64::MAX))
    }
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: RestoreCommand,
) -> Result<(), Failure> {
    screen.done(&match command {
        RestoreCommand::Resume => client.post("/v1/restore/resume", &RestoreResumeRequest {})?,
        RestoreCommand::Bills(args) => bills::run(client, &args)?,
        RestoreCommand::Import { channel, file } => {
            let invalid = |why| Failure::new(Exit::Usage, format!("{}: {why}", file.display()));
            let mut list =
                File::open(&file).map_err(Box::from).and_then(list::read).map_err(invalid)?;
            print_err(format_args!("{}: {}", file.display(), list.summary()));
            if list.is_empty() {
                print_err(format_args!(
                    "Before `restore finish`, check at the provider that no rows are missing."
                ));
            }
            let plan: RestorePlan = client.get("/v1/restore/plan")?;
            if plan.channels.iter().any(|it| it.channel == channel && it.offers) {
                // No list can show the offers that are paid after its import.
                list.end_at(now_ms().max(plan.since_ms));
            }
            list.import(client, channel)?
        }
        RestoreCommand::Period { account } => import_period(client, &account)?,
        RestoreCommand::Finish { channel, offers } => finish(client, channel, &offers)?,
        RestoreCommand::Unclaimed => {
            let describe = |it: &Unclaimed| describe_unclaimed(it) + &describe_foreign(&it.foreign);
            return screen.show(&client.get("/v1/restore/unclaimed")?, describe);
        }
        RestoreCommand::Dismiss { channel, ids } => {
            return ids.into_iter().try_for_each(|id| {
                let request = RestoreDismissRequest { channel, id };
                screen.done(&client.post("/v1/restore/dismiss", &request)?)
            });
        }
    })
}

/// Finishes a channel, unless a lost offer can be paid after its list's end. Only a callback could
/// then keep that order from counting as unpaid.
fn finish(client: &Client, channel: u16, offers: &Offers) -> Result<Done, Failure> {
    let plan: RestorePlan = client.get("/v1/restore/plan")?;
    let end_ms = offers.end_ms(&plan);
    let own = plan.channels.iter().find(|it| it.channel == channel && it.offers);
    // Other programs can import a period that ends in the future. The site itself rejects a list
    // that ends before the restore.
    let listed_ms = own.map(|it| it.covered_ms.min(now_ms().max(plan.since_ms)));
    if listed_ms.is_some_and(|ms| (plan.since_ms..end_ms).contains(&ms)) {
        let why = format!(
            "lost offers at channel {channel} can be paid until {}. Import a list that reaches \
             that time once it has passed, or state a shorter time with --offer-minutes",
            time(end_ms)
        );
        return Err(Failure::new(Exit::Environment, why));
    }
    Ok(client.post("/v1/restore/finish", &RestoreFinishRequest { channel })?)
}

/// Declares the list complete for a former account until no lost order can be paid, at every
/// channel that queries that account.
fn import_period(client: &Client, account: &str) -> Result<Done, Failure> {
    let RestorePlan { mut channels, offers_end_ms, .. } = client.get("/v1/restore/plan")?;
    channels.retain(|it| it.former_accounts.iter().any(|it| it == account));
    if channels.is_empty() {
        let why =
            format!("no restore window reports {account} as a former account: check its spelling");
        return Err(Failure::new(Exit::Failed, why));
    }
    // A period is the last batch of an import, so it would complete any that has begun.
    if let Some(channel) = channels.iter().find(|it| it.importing).map(|it| it.channel) {
        let why = format!(
            "the last import of channel {channel} is incomplete: wait for it, or run `payswitch \
             admin restore import {channel} FILE` or `restore bills` again"
        );
        return Err(Failure::new(Exit::Failed, why));
    }
    for (channel, to_ms) in channels.iter().map(|it| (it.channel, it.end_ms(offers_end_ms))) {
        let (provider, account) = (format!("channel {channel}"), exact_account(account));
        let periods = vec![LostPeriod { provider, account, from_ms: 0, to_ms }];
        let request =
            RestoreImportRequest { channel, entries: Vec::new(), complete: true, periods };
        client.post::<Done>("/v1/restore/import", &request)?;
    }
    Ok(Done { done: format!("the list now replaces failed queries of account {account}") })
}

fn describe_unclaimed(Unclaimed { count, charges, .. }: &Unclaimed) -> String {
    if charges.is_empty() {
        return "no charge is unclaimed\n".into();
    }
    let row = |it: &UnclaimedCharge| {
        let (channel, money) = (
            it.channel.to_string(),
            format!("{} {}", amount(it.amount, &it.currency), it.currency),
        );
        let adopted = if it.adopted { "yes" } else { "no" }.to_owned();
        let cells = [&channel, &it.id, &money, &it.reference, &it.mch, &it.out_trade_no, &adopted];
        Vec::from(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell.clone() }))
    };
    let rows: Vec<_> = charges.iter().map(row).collect();
    let head = ["channel", "id", "amount", "reference", "merchant", "order", "adopted"];
    format!(
        "{}{} of {count} shown. Name or dismiss each (docs/reference/restore-window.md)\n",
        table(&head, &rows),
        rows.len()
    )
}

fn describe_foreign(all: &[ForeignCharges]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let row = |it: &ForeignCharges| {
        vec![it.account.clone(), it.count.to_string(), yuan(it.amount), it.example.clone()]
    };
    format!(
        "\nThis cell has no record of these sub-merchants. Do not refund their charges.\n{}\
         If no other cell has one, the restore has lost its onboarding: repeat that.\n",
        table(&["account", "charges", CURRENCY, "example"], &Vec::from_iter(all.iter().map(row)))
    )
}

/// What operators still have to do, for `admin status`.
pub(super) fn next_steps(restore: &RestoreStatus) -> Vec<String> {
    let resume = "payments and refunds are paused. Redo any revocations (of portal links too), \
                  receivers and account assignments made since the backup, then run: payswitch \
                  admin restore resume";
    let windows = restore.windows.iter().map(|it| {
        let step = match (it.has_bills, it.imported) {
            (true, _) => "bills".to_owned(),
            (false, true) => format!("finish {}", it.channel),
            (false, false) => format!("import {} FILE", it.channel),
        };
        format!(
            "channel {} is in its restore window; run: payswitch admin restore {step}",
            it.channel
        )
    });
    restore.held.then(|| resume.to_owned()).into_iter().chain(windows).collect()
}
