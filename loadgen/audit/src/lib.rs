//! `loadgen audit`: checks the gateways' acknowledgements, the providers' ledgers and the switch's
//! log against the invariants in `rule.rs`.
//!
//! This crate shares only `protocol` with the switch, which includes the derivation of IDs. `log`
//! and `merge` read the switch's dumps, `books` reads its books, `auditor` compares, and `timeline`
//! prints the history of a payment with a violation.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

mod ahead;
mod auditor;
mod books;
mod limits;
pub mod live;
mod log;
mod merge;
mod rule;
mod table;
mod tally;
#[cfg(test)]
mod tests;
mod timeline;

use ahead::read_ahead;
pub use auditor::cards::Purchases;
use auditor::responses::ResolvedAck;
use auditor::responses::Run;
use auditor::{Auditor, Checked, Sums, Violation};
use books::BooksReport;
use clap::Args;
use loadgen_common::config::GatewayFile;
use loadgen_common::{Exit, Failure, Stop, Watch, exit};
use loadgen_load::acks::{self, AckLog, AckWriter};
use loadgen_load::drive::{Options, Part, Session};
use loadgen_load::pace::{Pace, TICK};
use loadgen_load::plan::encode::Encoder;
use loadgen_load::plan::{Op, Plan};
use loadgen_simulators::native::book::Entry;
use loadgen_simulators::native::ledger;
use loadgen_simulators::{acquirer, qfpay};
pub use log::Source;
use merge::{Merged, SiteLog};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
pub use tally::tally;

/// The maximum number of payment timelines that are printed.
const TIMELINES_MAX: usize = 5;
/// The name of this step in the message when it is interrupted.
const AUDIT: &str = "the audit";
/// The maximum number of violations that are printed.
const PRINTED_MAX: usize = 20;

/// Arguments of `loadgen audit`.
#[derive(Args, Clone, Debug)]
pub struct AuditArgs {
    /// A deployment's directory: its acks/, data/channel, data/site-*.
    #[arg(required_unless_present_all = ["acks", "ledger"])]
    pub(crate) dir: Option<PathBuf>,
    /// Directory of acknowledgement logs.
    #[arg(long)]
    pub(crate) acks: Option<PathBuf>,
    /// Directory of the channel's ledger.
    #[arg(long)]
    pub(crate) ledger: Option<PathBuf>,
    /// Output of `payswitch log dump`, one per site.
    #[arg(long)]
    pub(crate) dump: Vec<PathBuf>,
    /// Output of `payswitch log dump --frames`, one per --dump. Required if the cluster has several
    /// sites.
    #[arg(long, requires = "dump")]
    pub(crate) frames: Vec<PathBuf>,
    /// A site's data directory, dumped here with --payswitch; one per site.
    #[arg(long, conflicts_with = "dump")]
    pub(crate) data: Vec<PathBuf>,
    /// Path to the `payswitch` binary. Default: next to `loadgen`.
    #[arg(long)]
    pub(crate) payswitch: Option<PathBuf>,
    /// The gateway's configuration, for --requery.
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// First query every payment at the running switch, and include the responses.
    #[arg(long, requires = "config")]
    pub(crate) requery: bool,
    /// Allow unfinished payments, for a switch that was stopped under load.
    #[arg(long)]
    pub(crate) unsettled: bool,
    /// The `cell` of the sites' configuration.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=55))]
    pub(crate) cell: u8,
    /// Write the result to this JSON file.
    #[arg(long)]
    pub(crate) json: Option<PathBuf>,
}

/// The audit's inputs.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// Directory of acknowledgement logs.
    pub acks: PathBuf,
    /// Directory of the channel's ledger.
    pub ledger: PathBuf,
    /// The switch's log.
    pub logs: Vec<Source>,
    /// The cluster's cell, which appears in transaction IDs but not in the log.
    pub cell: u8,
}

/// The audit's result, which is also its JSON report.
#[derive(Default, serde::Serialize)]
pub struct Audit {
    /// Counts of the items that were checked.
    pub checked: Checked,
    /// The totals of the log and of the provider.
    pub(crate) sums: Sums,
    /// The result of checking the sites' books.
    pub(crate) books: BooksReport,
    /// Number of violations.
    pub violation_count: u64,
    /// The first violations, with their details.
    pub(crate) violations: Vec<Violation>,
}

impl Audit {
    /// Succeeds if there was data to audit and no violation was found.
    pub fn verdict(&self) -> Result<(), Failure> {
        if self.violation_count > 0 {
            let text = format_args!("the audit found {} violations", self.violation_count);
            return Err(Failure::new(Exit::Audit, text));
        }
        if self.checked.payments == 0 || self.checked.acks == 0 {
            return Err(Failure::new(
                Exit::Invalid,
                "no data: there are no payments or acknowledgements to audit",
            ));
        }
        Ok(())
    }

    /// Prints the summary.
    pub fn print(&self) {
        let checked = &self.checked;
        println!(
            "audit     {} payments, {} refunds, {} log records, {} provider records, {} \
             acknowledgements ({} unknown), {} events: {}",
            checked.payments,
            checked.refunds,
            checked.records,
            checked.ledger_entries,
            checked.acks,
            checked.unknown,
            checked.events,
            match self.violation_count {
                0 => "clean".to_owned(),
                count => format!("{count} VIOLATIONS"),
            },
        );
        if checked.events_given_up > 0 {
            println!(
                "events    {} expired before a gateway acknowledged them",
                checked.events_given_up
            );
        }
        if checked.sites > 1 {
            println!("logs      {} sites, {} blocks on a majority", checked.sites, checked.blocks);
        }
        if checked.waited + checked.cancels > 0 {
            println!(
                "late      {} payments waited for their payer, {} still needed a reversal when \
                 their cancellation was confirmed",
                checked.waited, checked.cancels
            );
        }
        checked.purchases.print();
        let Checked { captures, voids, shares, .. } = checked;
        if captures + voids + shares > 0 {
            println!("lifecycle {captures} captures, {voids} voids, {shares} shares");
        }
        let sums = &self.sums;
        println!(
            "books     log: paid {} refunded {}; provider: charged {} refunded {} (minor units)",
            sums.log_paid, sums.log_refunded, sums.channel_charged, sums.channel_refunded
        );
        self.books.print();
        for violation in self.violations.iter().take(PRINTED_MAX) {
            println!(
                "  rule {:>2}: {} [{}]",
                violation.invariant as u8, violation.detail, violation.payment
            );
        }
    }
}

impl AuditArgs {
    fn evidence(&self) -> Result<Evidence, Failure> {
        let part = |given: &Option<PathBuf>, name: &str| {
            given.clone().or_else(|| self.dir.as_ref().map(|dir| dir.join(name))).ok_or_else(|| {
                Failure::usage(format_args!("give a deployment's directory, or --{name}"))
            })
        };
        let file = |(at, records): (usize, &PathBuf)| Source::File {
            records: records.clone(),
            frames: self.frames.get(at).cloned(),
        };
        let mut logs: Vec<Source> = self.dump.iter().enumerate().map(file).collect();
        if logs.is_empty() {
            let payswitch = self.payswitch.clone().map_or_else(payswitch_beside, Ok)?;
            let mut data = self.data.clone();
            if data.is_empty() {
                data = sites_of(&part(&None, "data")?)?;
            }
            let dump = |data| Source::Dump { payswitch: payswitch.clone(), data };
            logs = data.into_iter().map(dump).collect();
        }
        Ok(Evidence {
            acks: part(&self.acks, "acks")?,
            ledger: part(&self.ledger, "data/channel")?,
            logs,
            cell: self.cell,
        })
    }
}

/// Returns the data directories of all sites. Omitting one would lower the majority.
fn sites_of(data: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::usage(format_args!("no site's data in {}: {reason}", data.display()))
    };
    let entries = std::fs::read_dir(data).map_err(|error| failed(&error))?;
    let mut sites: Vec<PathBuf> = entries
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with("site-")
        })
        .collect();
    sites.sort();
    if sites.is_empty() { Err(failed(&"run the switch first")) } else { Ok(sites) }
}

/// Returns the path of the `payswitch` binary next to this executable.
pub fn payswitch_beside() -> Result<PathBuf, Failure> {
    let here = std::env::current_exe().map_err(|error| {
        Failure::environment(format_args!("cannot find the path of loadgen: {error}"))
    })?;
    let path = here.with_file_name("payswitch");
    if path.exists() {
        return Ok(path);
    }
    Err(Failure::usage(format_args!(
        "{} does not exist: build it, or pass --payswitch",
        path.display()
    )))
}

/// Runs the command.
pub async fn run(args: &AuditArgs, stop: &Stop) -> Result<(), Failure> {
    args.json.as_deref().map_or(Ok(()), exit::check_writable)?;
    let evidence = args.evidence()?;
    if let Some(config) = args.config.as_ref().filter(|_| args.requery) {
        requery(config, &evidence.acks, stop).await?;
    }
    let drained = !args.unsettled;
    let events = if drained { EventsDue::Payments } else { EventsDue::None };
    let state = AuditConditions { drained, events, stopped: false };
    let audit = audit(&evidence, state)?;
    audit.print();
    if let Some(path) = &args.json {
        let json = serde_json::to_string_pretty(&audit)
            .map_err(std::io::Error::from)
            .and_then(|json| std::fs::write(path, json + "\n"));
        json.map_err(|error| {
            Failure::environment(format_args!("cannot write {}: {error}", path.display()))
        })?;
    }
    audit.verdict()
}

/// Which outcome events must have arrived, in runs that subscribed to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventsDue {
    /// No event is required.
    None,
    /// Events of payments whose outcome was reported during their run. A gateway waits for these; a
    /// later event may find no subscriber.
    Payments,
    /// All events, including those of refunds, because the sites have none left to deliver.
    All,
}

/// The cluster's state when the evidence was collected, which decides what can be checked.
#[derive(Clone, Copy, Debug)]
pub struct AuditConditions {
    /// Whether all operations had time to end, so that none may still be open.
    pub drained: bool,
    /// The events that must have arrived.
    pub events: EventsDue,
    /// Whether all sites are stopped. A majority must then hold every block known as committed.
    pub stopped: bool,
}

/// Compares the evidence.
pub fn audit(evidence: &Evidence, state: AuditConditions) -> Result<Audit, Failure> {
    let (mut auditor, watch) = (Auditor::default(), Watch::new());
    auditor.ids.cell = evidence.cell;
    match evidence.logs.as_slice() {
        // Detecting replaced blocks needs frames. A site that was always alone replaces none.
        [only] if !only.has_frames() => {
            read_records(only, |_| true, &mut auditor, watch)?;
            auditor.note_compared(1, 0);
        }
        several => read_several(several, state, &mut auditor, watch)?,
    }
    read_ledger(&evidence.ledger, &mut auditor)?;
    acquirer::ledger::read(&evidence.ledger, |entry| auditor.check_host_entry(&entry))?;
    qfpay::cancellations(&evidence.ledger, |id| {
        let detail = format!("QFPay received a cancellation of {id:?}, which can return its money");
        auditor.report_log(rule::Rule::LoggedFirst, detail);
    })?;
    ledger::shares(&evidence.ledger, |charge, share| auditor.check_share_entry(charge, share))?;
    // After a restore, the switch looks for lost payments by querying every account for every
    // possible ID. Queries that found nothing then do not indicate a wrong account.
    let with_misses = auditor.restored.since_ms.is_none();
    ledger::requested_ids(&evidence.ledger, with_misses, |id, account| {
        auditor.check_account(id, account)
    })?;
    watch.check(AUDIT)?;
    for path in acks::logs_of(&evidence.acks)? {
        read_acks(&path, &mut auditor)?;
        watch.check(AUDIT)?;
    }
    let sums = auditor.finish(state.drained, state.events);
    let books = BooksReport::check(&evidence.logs, &mut auditor, watch)?;
    let (violation_count, violations) = auditor.violations();
    let violations = violations.to_vec();
    timeline::print(evidence, &auditor, TIMELINES_MAX)?;
    Ok(Audit { checked: auditor.checked(), sums, books, violation_count, violations })
}

fn read_ledger(dir: &Path, auditor: &mut Auditor) -> Result<(), Failure> {
    let read = |push: &mut dyn FnMut(Entry)| ledger::read(dir, |entry| push(*entry)).map(drop);
    read_ahead(read, |entries| {
        entries.iter().for_each(|entry| auditor.prefetch(&entry.charge.digest));
        entries.iter().for_each(|entry| auditor.check_provider_entry(entry));
    })
}

fn read_acks(path: &Path, auditor: &mut Auditor) -> Result<(), Failure> {
    let (run, log) = open_run(path)?;
    let read =
        |push: &mut dyn FnMut(ResolvedAck)| log.each(|ack| push(ResolvedAck::new(&run, &ack)));
    read_ahead(read, |acks| {
        acks.iter().for_each(|it| auditor.prefetch(&it.digest));
        acks.iter().for_each(|it| auditor.check_ack(&run, it));
    })
}

fn read_records(
    source: &Source,
    wanted: impl Fn(&log::DumpLine<'_>) -> bool,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<(), Failure> {
    source.read(&mut |number, text| {
        watch.check(AUDIT)?;
        let line = log::parse(text).map_err(|error| unreadable(number, &error))?;
        if wanted(&line) {
            auditor.check_record(&line);
        }
        Ok(())
    })
}

/// Reads the records that a majority of sites holds.
fn read_several(
    sources: &[Source],
    state: AuditConditions,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<(), Failure> {
    let sites = std::thread::scope(|scope| {
        let readers: Vec<_> =
            sources.iter().map(|source| scope.spawn(|| read_frames(source, watch))).collect();
        let panicked = |_| Err(Failure::environment("a log reader thread exited unexpectedly"));
        let read = readers.into_iter().map(|reader| reader.join().unwrap_or_else(panicked));
        read.collect::<Result<Vec<SiteLog>, Failure>>()
    })?;
    let merged = Merged::new(&sites, state.stopped, auditor);
    for (site, source) in sources.iter().enumerate().filter(|(site, _)| merged.uses_site(*site)) {
        let takes =
            |line: &log::DumpLine<'_>| merged.includes(site, line.shard, line.index, line.term);
        read_records(source, takes, auditor, watch)?;
    }
    auditor.note_compared(sources.len(), merged.blocks());
    Ok(())
}

fn read_frames(source: &Source, watch: Watch) -> Result<SiteLog, Failure> {
    let mut site = SiteLog::default();
    source.read_frames(&mut |number, text| {
        watch.check(AUDIT)?;
        site.add_frame(text).map_err(|error| unreadable(number, &error))
    })?;
    Ok(site)
}

fn unreadable(number: u64, reason: &str) -> Failure {
    Failure::environment(format_args!("line {number} of the log dump: {reason}"))
}

fn open_run(path: &Path) -> Result<(Run, AckLog), Failure> {
    let log = AckLog::open(path)?;
    if log.torn > 0 {
        println!("{}: ignored {} bytes of an incomplete record", path.display(), log.torn);
    }
    let run = Plan::new(log.params.clone()).and_then(Run::new);
    let run = run.ok_or_else(|| {
        Failure::environment(format_args!("{}: invalid load parameters", path.display()))
    })?;
    Ok((run, log))
}

/// Queries every payment of every run, with twice a gateway's timeout, and writes the responses to
/// new acknowledgement logs.
async fn requery(config: &Path, dir: &Path, stop: &Stop) -> Result<(), Failure> {
    let gateway = GatewayFile::load(config)?;
    let mut queried: Vec<u64> = Vec::new();
    for path in acks::logs_of(dir)? {
        let (run, log) = open_run(&path)?;
        if queried.contains(&run.plan.params().run_id) {
            continue;
        }
        queried.push(run.plan.params().run_id);
        let mut merchants = gateway.load_merchants()?;
        merchants.truncate(run.plan.params().merchants.len());
        let same = merchants.iter().map(|merchant| merchant.id.as_str()).eq(run
            .plan
            .params()
            .merchants
            .iter()
            .map(String::as_str));
        if !same {
            let path = path.display();
            return Err(Failure::usage(format_args!(
                "{path}: its merchants differ from those in --config"
            )));
        }
        let mut payments: Vec<u64> = Vec::new();
        log.each(|ack| {
            let k = run.plan.target(ack.n);
            if ack.flags & (acks::flag::REQUERY | acks::flag::EVENT) == 0
                && run.plan.op(k) == Op::Pay
            {
                payments.push(k);
            }
        })?;
        payments.sort_unstable();
        payments.dedup();
        let writer = AckWriter::create(dir, run.plan.params())?;
        let options = Options {
            connections: 2,
            grow_to: None,
            streams: 16,
            in_flight_max: 10_000,
            ignores_throttle: false,
            rejects_excess: false,
            deadline: Duration::from_secs(20),
            follow: Duration::ZERO,
            pace: Pace::Tick,
            tick: TICK,
            part: Part::ALL,
            stops_early: false,
            events: false,
        };
        let (plan, encoder) = (Rc::new(run.plan), Encoder::new(merchants));
        let session = Session::connect(&gateway, plan, encoder, Some(writer), options).await?;
        session.remember(payments.iter().copied());
        let measure = session.query(&payments, stop).await?;
        let watch = Watch::new();
        let left = session.await_final(Duration::from_secs(30), stop).await?;
        watch.check("the wait for open payments")?;
        session.close().await;
        println!(
            "requery   {} payments queried, {} responses, {left} not final",
            payments.len(),
            measure.responded
        );
    }
    Ok(())
}
