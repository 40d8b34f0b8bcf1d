//! `loadgen audit`: checks the gateways' acknowledgements, the providers' ledgers and the switch's
//! log against the rules of money.
//!
//! It shares only `protocol` with the switch, which includes the derivation of IDs.
//! `log` and `merge` read the switch's dumps, `kept` reads its books,
//! `auditor` compares, and `timeline` prints the history of a payment with a violation.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

mod ahead;
mod auditor;
mod kept;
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

use ahead::ahead;
pub use auditor::cards::Purchases;
use auditor::told::Run;
use auditor::told::Told;
use auditor::{Auditor, Checked, Sums, Violation};
use clap::Args;
use kept::Kept;
use loadgen_common::config::GatewayFile;
use loadgen_common::{Exit, Failure, Stop, Watch, exit};
use loadgen_load::acks::{self, AckLog, AckWriter};
use loadgen_load::drive::{Options, Part, Session};
use loadgen_load::pace::{Pace, TICK};
use loadgen_load::plan::encode::Encoder;
use loadgen_load::plan::{Op, Plan};
use loadgen_simulators::acquirer;
use loadgen_simulators::native::book::Entry;
use loadgen_simulators::native::ledger;
pub use log::Source;
use merge::{Merged, SiteLog};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
pub use tally::tally;

/// Time lines printed.
const TIMELINES_MAX: usize = 5;
/// The name of this step in the message when it is interrupted.
const AUDIT: &str = "the audit";
/// Violations printed.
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
    /// The cluster's cell, which its ids name and its log does not.
    pub cell: u8,
}

/// The audit's result, as it stands in the JSON.
#[derive(Default, serde::Serialize)]
pub struct Audit {
    /// Counts of the items that were checked.
    pub checked: Checked,
    /// Money on both sides.
    pub(crate) sums: Sums,
    /// The books that the sites keep.
    pub(crate) books: Kept,
    /// Number of violations.
    pub violation_count: u64,
    /// The first of them.
    pub(crate) violations: Vec<Violation>,
}

impl Audit {
    /// Nothing found, and there was something to look at.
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

/// The data directories of a deployment's sites. All of them: a site left out would
/// make a majority of fewer.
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

/// The binary `payswitch` in the directory of this one.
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
    args.json.as_deref().map_or(Ok(()), exit::writable)?;
    let evidence = args.evidence()?;
    if let Some(config) = args.config.as_ref().filter(|_| args.requery) {
        requery(config, &evidence.acks, stop).await?;
    }
    let settled = !args.unsettled;
    let events = if settled { EventsDue::Payments } else { EventsDue::None };
    let moment = Moment { settled, events, at_rest: false };
    let audit = audit(&evidence, moment)?;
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

/// Which outcome events had time to come, of runs that listened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventsDue {
    /// None for certain.
    None,
    /// Events of payments whose outcome was reported during their run. A gateway waits for these; a
    /// later event may find no subscriber.
    Payments,
    /// Those of refunds, too: the sites hold none back.
    All,
}

/// When the evidence was taken.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Everything had time to end: nothing may be open any more.
    pub settled: bool,
    /// Which events had time to come: none of those may be missing.
    pub events: EventsDue,
    /// No site runs, so a majority must hold every block that one knows as committed.
    pub at_rest: bool,
}

/// Compares the evidence.
pub fn audit(evidence: &Evidence, moment: Moment) -> Result<Audit, Failure> {
    let (mut auditor, watch) = (Auditor::default(), Watch::new());
    auditor.numbers.cell = evidence.cell;
    match evidence.logs.as_slice() {
        // Detecting replaced blocks needs frames. A site that was always alone replaces none.
        [only] if !only.has_frames() => {
            read_records(only, |_| true, &mut auditor, watch)?;
            auditor.compared(1, 0);
        }
        several => read_several(several, moment, &mut auditor, watch)?,
    }
    read_ledger(&evidence.ledger, &mut auditor)?;
    acquirer::ledger::read(&evidence.ledger, |entry| auditor.host_entry(&entry))?;
    ledger::shares(&evidence.ledger, |charge, share| auditor.share_entry(charge, share))?;
    // After a restore, probes ask every account for every possible ID.
    let with_misses = auditor.restored.since_ms.is_none();
    ledger::asked(&evidence.ledger, with_misses, |number, account| auditor.asked(number, account))?;
    watch.check(AUDIT)?;
    for path in acks::logs_of(&evidence.acks)? {
        read_acks(&path, &mut auditor)?;
        watch.check(AUDIT)?;
    }
    let sums = auditor.finish(moment.settled, moment.events);
    let kept = Kept::check(&evidence.logs, &mut auditor, watch)?;
    let (violation_count, violations) = auditor.violations();
    let violations = violations.to_vec();
    timeline::print(evidence, &auditor, TIMELINES_MAX)?;
    Ok(Audit { checked: auditor.checked(), sums, books: kept, violation_count, violations })
}

fn read_ledger(dir: &Path, auditor: &mut Auditor) -> Result<(), Failure> {
    let read = |push: &mut dyn FnMut(Entry)| ledger::read(dir, |entry| push(*entry)).map(drop);
    ahead(read, |entries| {
        entries.iter().for_each(|entry| auditor.warm(&entry.charge.digest));
        entries.iter().for_each(|entry| auditor.provider_entry(entry));
    })
}

fn read_acks(path: &Path, auditor: &mut Auditor) -> Result<(), Failure> {
    let (run, log) = open_run(path)?;
    let read = |push: &mut dyn FnMut(Told)| log.each(|ack| push(Told::new(&run, &ack)));
    ahead(read, |acks| {
        acks.iter().for_each(|told| auditor.warm(&told.digest));
        acks.iter().for_each(|told| auditor.told(&run, told));
    })
}

fn read_records(
    source: &Source,
    wanted: impl Fn(&log::Line<'_>) -> bool,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<(), Failure> {
    source.read(&mut |number, text| {
        watch.check(AUDIT)?;
        let line = log::parse(text).map_err(|error| unreadable(number, &error))?;
        if wanted(&line) {
            auditor.record(&line);
        }
        Ok(())
    })
}

/// Reads the records that a majority of sites holds.
fn read_several(
    sources: &[Source],
    moment: Moment,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<(), Failure> {
    let sites = std::thread::scope(|scope| {
        let readers: Vec<_> =
            sources.iter().map(|source| scope.spawn(|| read_frames(source, watch))).collect();
        let gone = |_| Err(Failure::environment("a log reader thread exited unexpectedly"));
        let read = readers.into_iter().map(|reader| reader.join().unwrap_or_else(gone));
        read.collect::<Result<Vec<SiteLog>, Failure>>()
    })?;
    let merged = Merged::new(&sites, moment.at_rest, auditor);
    for (site, source) in sources.iter().enumerate().filter(|(site, _)| merged.wants(*site)) {
        let takes = |line: &log::Line<'_>| merged.takes(site, line.shard, line.index, line.term);
        read_records(source, takes, auditor, watch)?;
    }
    auditor.compared(sources.len(), merged.blocks());
    Ok(())
}

fn read_frames(source: &Source, watch: Watch) -> Result<SiteLog, Failure> {
    let mut site = SiteLog::default();
    source.read_frames(&mut |number, text| {
        watch.check(AUDIT)?;
        site.frame(text).map_err(|error| unreadable(number, &error))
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

/// Asks the switch for every payment of every run, twice as patient as a
/// gateway, and writes the answers to new acknowledgement logs.
async fn requery(config: &Path, dir: &Path, stop: &Stop) -> Result<(), Failure> {
    let gateway = GatewayFile::load(config)?;
    let mut asked: Vec<u64> = Vec::new();
    for path in acks::logs_of(dir)? {
        let (run, log) = open_run(&path)?;
        if asked.contains(&run.plan.params().run_id) {
            continue;
        }
        asked.push(run.plan.params().run_id);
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
        let left = session.settle(Duration::from_secs(30), stop).await?;
        watch.check("the wait for open payments")?;
        session.close().await;
        println!(
            "requery   {} payments queried, {} responses, {left} not final",
            payments.len(),
            measure.answered
        );
    }
    Ok(())
}
