//! `admin restore bills`: finds what a restore lost in the wallets' bills. The site downloads the
//! bills, because only it has the providers' keys. This command imports the result, because only an
//! operator may.

use super::super::show::time;
use super::{Offers, list};
use crate::admin::api::{
    ChannelPlan, Done, ReconcileRun, RestoreBillsRequest, RestoreFinishRequest, RestorePlan, Status,
};
use crate::admin::client::Client;
use crate::channel::bill::Layout;
use crate::cli::{Exit, Failure, print_err};
use crate::engine::for_accounts;
use clap::Args;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub(in crate::cli::admin) struct BillsArgs {
    #[command(flatten)]
    offers: Offers,
    /// The site that downloads the bills. It must keep books.
    #[arg(long, value_name = "ID")]
    site: Option<u16>,
}

/// Imports each wallet's bills. One wallet's failure does not keep the others from finishing.
pub(super) fn run(client: &Client, args: &BillsArgs) -> Result<Done, Failure> {
    let chosen = args.site.map(|site| {
        client.at(site).ok_or_else(|| Failure::new(Exit::Usage, "--site: no such site"))
    });
    let chosen = chosen.transpose()?;
    let client = chosen.as_ref().unwrap_or(client);
    let plan: RestorePlan = client.get("/v1/restore/plan")?;
    if plan.since_ms == 0 {
        return Err(Failure::new(Exit::Failed, "this cluster was not restored with a hold"));
    }
    let until_ms = args.offers.end_ms(&plan);
    let (mut finished, mut failures) = (Vec::new(), Vec::new());
    for layout in Layout::all() {
        let windows = plan.channels.iter().filter(|it| it.provider == layout.kind);
        let channels = Vec::from_iter(windows.map(|it| it.channel));
        if !channels.is_empty() {
            match finish(client, layout, &channels, until_ms) {
                Ok(()) => finished.push(layout.title),
                Err(failure) => failures.push((layout.title, failure)),
            }
        }
    }
    let done = match &finished[..] {
        [] => "no wallet was finished now".to_owned(),
        titles => format!("finished: {}", titles.join(", ")),
    };
    let causes = failures.iter().map(|(title, it)| format!("\n{title}: {}", it.message));
    let others = plan.channels.iter().filter(|it| Layout::of(&it.provider).is_none());
    let done = done + &causes.chain(others.map(needs_import)).collect::<String>();
    match failures.iter().map(|(_, it)| it.exit).min_by_key(|it| *it as u8) {
        Some(exit) => Err(Failure::new(exit, done)),
        None => Ok(Done { done }),
    }
}

/// The line about an open channel that no bill covers.
fn needs_import(ChannelPlan { channel, accounts, .. }: &ChannelPlan) -> String {
    format!(
        "\nchannel {channel} still needs its list{}: run `payswitch admin restore import {channel} \
         FILE`, then `restore finish {channel}`",
        for_accounts(&Vec::from_iter(accounts.iter().map(|it| it.account.as_str())))
    )
}

fn finish(
    client: &Client,
    layout: &Layout,
    channels: &[u16],
    until_ms: u64,
) -> Result<(), Failure> {
    let missing = search(client, layout)?;
    let unfinished = |why: String| Failure::new(Exit::Environment, why + &missing);
    let mut csv = Vec::new();
    let downloaded =
        client.download(&format!("/v1/restore/lost?service={}", layout.kind), &mut csv);
    downloaded.map_err(|error| unfinished(format!("the site has made no list: {error}")))?;
    let list = list::read(&csv[..]).map_err(|why| unfinished(why.to_string()))?;
    print_err(format_args!("{}: {}", layout.title, list.summary()));
    for &channel in channels {
        list.import(client, channel).map_err(|it| Failure::new(it.exit, it.message + &missing))?;
    }
    let RestorePlan { channels: mut windows, .. } = client.get("/v1/restore/plan")?;
    windows.retain(|it| channels.contains(&it.channel));
    let covered_ms = windows.iter().map(|it| it.covered_ms).min().unwrap_or(u64::MAX);
    if covered_ms < until_ms {
        return Err(unfinished(format!(
            "its bills reach {}, but lost offers can be paid until {}. Run this command again \
             when the later bills are due, or state a shorter time with --offer-minutes",
            time(covered_ms),
            time(until_ms)
        )));
    }
    // The other channels do not wait for delayed charges, because a window slows their payments.
    let (complete, waiting): (Vec<_>, Vec<_>) =
        windows.iter().partition(|it| covered_ms >= it.end_ms(until_ms));
    for channel in complete.iter().map(|it| it.channel) {
        client.post::<Done>("/v1/restore/finish", &RestoreFinishRequest { channel })?;
    }
    waiting.into_iter().max_by_key(|it| it.executes_by_ms).map_or(Ok(()), |last| {
        Err(unfinished(format!(
            "its bills reach {}, but a lost charge at channel {} can execute until {}. Run this \
             command again when the later bills are due",
            time(covered_ms),
            last.channel,
            time(last.end_ms(until_ms))
        )))
    })
}

/// Has the site search the bills. Returns its error messages, each on a new line.
fn search(client: &Client, layout: &Layout) -> Result<String, Failure> {
    let site = client.get::<Status>("/status")?.site;
    let request = RestoreBillsRequest { provider: layout.kind.to_owned() };
    let mut run: ReconcileRun = client.post("/v1/restore/bills", &request)?;
    let started_ms = run.started_ms;
    while run.finished < run.total {
        std::thread::sleep(POLL);
        run = client.get(&format!("/v1/bills/progress?site={site}"))?;
        if run.started_ms != started_ms {
            let why = "the site has restarted or begun another run: retry";
            return Err(Failure::new(Exit::Environment, why));
        }
    }
    let lines = run.failures.iter().flat_map(|it| it.message.lines());
    Ok(lines.map(|line| format!("\n  {}", line.trim_start_matches("payswitch: "))).collect())
}
