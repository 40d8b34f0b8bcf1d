//! The operators' work after a restored cluster resumes. They import each provider's list of the
//! transactions since the backup, *finish* its channels (declare the list complete), and decide the
//! payments that became MANUAL. The simulators' ledgers stand in for the providers' portals.

use super::ledgers::{Ledgers, Movement, count};
use super::now_ms;
use super::shops::{FollowUp, Sale};
use crate::drill::operators::{MANUAL, list_in_doubt};
use crate::stage::Stage;
use loadgen_cluster::{ChannelIds, Deployment};
use loadgen_common::Failure;
use loadgen_simulators::web::{self, Kind, time};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeSet, HashMap};
use std::path::Path;

/// While shops trade, today's bill can be ahead of the books.
const RECONCILE_TRIES: u32 = 5;

/// The drill's own finding for a lost charge that the new cluster recorded again before the import.
pub(super) const ADOPTED: &str = "adopted";

/// Each difference that reconciliation found, such as `only_there`, by our ID at the provider.
pub(super) type Findings = HashMap<String, String>;

/// Part of the output of `payswitch reconcile --json`.
#[derive(Deserialize)]
struct Reconciled {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    finding: String,
    number: String,
}

/// Imports what each provider has moved since the backup's end, and finishes its channels.
pub(super) async fn finish(
    stage: &Stage,
    new: &Deployment,
    sales: &[Sale],
    end_ms: u64,
) -> Result<Findings, Failure> {
    let file = new.file("lost-native.csv");
    export(&file, 1, Ledgers::native(stage)?.iter().map(|it| (it, None)), end_ms)?;
    import(new, &file, 1).await?;
    new.wait_booked(1).await?;
    let mut findings = Findings::new();
    for (index, kind) in stage.providers.iter().map(|(provider, _)| provider.kind).enumerate() {
        if kind.is_wallet() {
            findings.extend(reconcile(stage, new, kind).await?);
        } else {
            let (file, channel) = (new.file("lost-cards.csv"), ChannelIds::at(index).order);
            let ledgers = Ledgers::read(stage)?;
            let cards = sales.iter().filter(|sale| sale.is_by_card());
            let rows =
                cards.flat_map(|sale| ledgers.of(sale).iter().map(move |it| (it, Some(sale))));
            export(&file, channel, rows, end_ms)?;
            import(new, &file, channel).await?;
        }
    }
    // A callback may have led to an adoption already, which leaves the bill nothing to show.
    let ledgers = Ledgers::read(stage)?;
    for sale in sales {
        let is_silent = sale.follow_up() == FollowUp::AfterImport && sale.began_ms > end_ms;
        let order = sale.order();
        if is_silent
            && new.admin_output(1, &["--json", "explain", sale.merchant(), &order]).await.is_ok()
        {
            for charge in ledgers.of(sale).iter().filter(|it| it.amount > 0) {
                findings.entry(charge.id.clone()).or_insert_with(|| ADOPTED.to_owned());
            }
        }
    }
    // The simulated payers have acted, and today's bills show that.
    new.retry_admin(&["restore", "bills", "--offer-minutes", "0"]).await?;
    println!("   all channels are imported and finished");
    Ok(findings)
}

/// Writes a portal's list. Shops have told the operators which order a card entry belongs to.
fn export<'a>(
    file: &Path,
    channel: u16,
    rows: impl Iterator<Item = (&'a Movement, Option<&'a Sale>)>,
    since_ms: u64,
) -> Result<(), Failure> {
    let mut text = "kind,id,amount,currency,mch,out_trade_no,from,to\n".to_owned();
    let (from, to) = (time::text(since_ms), time::text(now_ms().next_multiple_of(1_000)));
    text += &format!("period,channel {channel},,,,,{from},{to}\n");
    for (Movement { id, amount, .. }, sale) in rows.filter(|(it, _)| it.at_ms >= since_ms) {
        let kind = if *amount > 0 { "charge" } else { "refund" };
        let (merchant, order) = sale.map(|it| (it.merchant(), it.order())).unwrap_or_default();
        text += &format!("{kind},{id},{},CNY,{merchant},{order},,\n", amount.abs());
    }
    std::fs::write(file, text).map_err(|error| {
        Failure::environment(format_args!("cannot write {}: {error}", file.display()))
    })
}

/// Returns the findings in a wallet's bills before the import.
async fn reconcile(stage: &Stage, new: &Deployment, kind: &Kind) -> Result<Findings, Failure> {
    let mut days = BTreeSet::new();
    web::ledger::read(&stage.deployment.gateway.channel_ledger_dir, kind.name, |entry| {
        days.insert(time::plain(entry.at_ms + kind.cut_off_ms)[..10].to_owned());
    })?;
    let accounts = stage.deployment.accounts(kind)?;
    let holders = BTreeSet::from_iter(accounts.iter().filter_map(|it| it.1.split('/').next()));
    let mut findings = Findings::new();
    for (account, day) in holders.iter().flat_map(|it| days.iter().map(move |day| (*it, day))) {
        let args = ["--json", "--service", kind.name, "--account", account, "--day", day];
        let report: Reconciled = reconcile_day(new, &args).await?;
        findings.extend(report.findings.into_iter().map(|it| (it.number, it.finding)));
    }
    Ok(findings)
}

/// Runs `payswitch reconcile` until it prints a report as JSON.
pub(crate) async fn reconcile_day<T: DeserializeOwned>(
    new: &Deployment,
    args: &[&str],
) -> Result<T, Failure> {
    let mut printed = String::new();
    for _ in 0..RECONCILE_TRIES {
        printed = new.reconcile(1, args).await?;
        if let Some(report) = printed.lines().find_map(|line| serde_json::from_str(line).ok()) {
            return Ok(report);
        }
        new.wait_booked(1).await?;
    }
    Err(Failure::environment(format_args!("cannot reconcile: {}", printed.trim())))
}

async fn import(new: &Deployment, file: &Path, channel: u16) -> Result<(), Failure> {
    let channel = channel.to_string();
    new.retry_admin(&["restore", "import", &channel, &file.to_string_lossy()]).await?;
    new.retry_admin(&["restore", "finish", &channel]).await
}

/// Decides the shops' MANUAL payments and refunds. Returns their count.
pub(super) async fn decide(
    stage: &Stage,
    new: &Deployment,
    sales: &[Sale],
) -> Result<usize, Failure> {
    let (entries, mut decided) = (list_in_doubt(new, 1).await?, 0);
    let ledgers = Ledgers::read(stage)?;
    for entry in entries.iter().filter(|entry| entry.state == MANUAL) {
        let Some(sale) = sales.iter().find(|it| it.order() == entry.out_trade_no) else { continue };
        let charged = entry.amount.to_string();
        let (amount, mut decision) = match &entry.out_refund_no {
            Some(refund) => (-entry.amount, vec!["--refund", refund.as_str()]),
            None => (entry.amount, Vec::new()),
        };
        match count(ledgers.of(sale), amount) {
            0 => decision.push("--not-moved"),
            // After a lost refund, a query at WeChat Pay does not tell what remains charged.
            _ if amount > 0 => decision.extend(["--moved", "--amount", &charged]),
            _ => decision.push("--moved"),
        }
        // A decision that keeps failing leaves its sale without an outcome.
        match entry.decide(new, 1, &decision).await {
            Ok(()) => decided += 1,
            Err(failure) => println!("   operators try again: {}", failure.message),
        }
    }
    Ok(decided)
}
