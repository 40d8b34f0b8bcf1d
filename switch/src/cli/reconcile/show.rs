//! A day's report as text and as JSON. Findings are written one by one: there may be millions.

use crate::bills::Report;
use crate::bills::compare::{Adjustment, BookTotals, Class, Finding, Scope};
use crate::bills::results::Acceptance;
use crate::channel::bill::Totals;
use crate::cli::{Failure, check_write, print};
use books::Day;
use protocol::money::Currency;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::io::Write;

/// The most findings of one class that the text lists, unless they are differences.
const LISTED_MAX: u64 = 10;

pub(super) fn title(scope: &Scope, day: Day) -> String {
    format!("{}, account {}, {day}", scope.layout.title, scope.name)
}

pub(super) fn counted(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

fn decimal(minor: i128, currency: Currency) -> String {
    let too_large = |_| format!("{minor} minor units of");
    i64::try_from(minor).map_or_else(too_large, |it| currency.decimal(it).to_string())
}

fn sums(
    BookTotals { payments, paid, refunds, refunded }: BookTotals,
    currency: Currency,
) -> String {
    let (payments, refunds) = (counted(payments, "payment"), counted(refunds, "refund"));
    let [paid, refunded] = [paid, refunded].map(|it| decimal(it, currency));
    format!("{payments} of {paid} {currency}, {refunds} of {refunded} {currency}")
}

pub(super) fn text(out: &mut impl Write, scope: &Scope, report: &Report) -> Result<(), Failure> {
    let Report { day, totals, comparison, .. } = report;
    print(out, format_args!("{}\n", title(scope, *day)))?;
    if let Some(file) = &report.file {
        print(out, format_args!("file   {}\n", file.display()))?;
    }
    let &Totals { payments, paid, refunds, refunded, fees, .. } = totals;
    let currency = scope.currency();
    let billed = sums(
        BookTotals { payments, paid: paid.into(), refunds, refunded: refunded.into() },
        currency,
    );
    print(out, format_args!("bill   {billed}, fees of {}\n", currency.display(fees)))?;
    for Adjustment { cause, paid, refunded } in comparison.bridge() {
        let signed = |fen| format!("{}{}", if fen < 0 { "" } else { "+" }, decimal(fen, currency));
        let (paid, refunded, why) = (signed(paid), signed(refunded), cause.text());
        print(out, format_args!("       payments {paid}, refunds {refunded}: {why}\n"))?;
    }
    print(out, format_args!("books  {}\n", sums(comparison.book_totals(), currency)))?;
    for remark in &totals.remarks {
        print(out, format_args!("note   {remark}\n"))?;
    }
    let mut listed = BTreeMap::<Class, u64>::new();
    for finding in comparison.findings() {
        let count = listed.entry(finding.class).or_default();
        *count += 1;
        if finding.class.is_difference() || *count <= LISTED_MAX {
            list(out, &finding)?;
        } else if *count == LISTED_MAX + 1 {
            let (name, more) =
                (finding.class.name(), comparison.counts()[&finding.class] - LISTED_MAX);
            print(out, format_args!("\n{name:<10}  {more} more; use --json to list all\n"))?;
        }
    }
    print(out, format_args!("\n{}\n", verdict(report)))
}

/// The end of a finding's heading.
pub(super) fn merchant(mch: Option<&str>) -> String {
    mch.map(|mch| format!(", merchant {mch}")).unwrap_or_default()
}

fn list(out: &mut impl Write, finding: &Finding) -> Result<(), Failure> {
    let Finding { class, id, line, mch, text, next, .. } = finding;
    let line = line.map(|line| format!(", line {line}")).unwrap_or_default();
    let mch = merchant(mch.as_deref());
    print(out, format_args!("\n{:<10}  {id}{line}{mch}\n{:12}{text}\n", class.name(), ""))?;
    next.iter().try_for_each(|next| print(out, format_args!("{:12}Next: {next}\n", "")))
}

fn verdict(Report { comparison, is_over, is_overdue, accepted, .. }: &Report) -> String {
    let differences = comparison.differences();
    let missing = comparison.missing_bill().filter(|_| *is_over);
    let mut text = match differences {
        0 if missing.is_some() => "Undecided.".to_owned(),
        0 if *is_over => "No differences.".to_owned(),
        0 => "No difference so far.".to_owned(),
        _ => format!("{}.", counted(differences, "difference")),
    };
    if let Some(day) = missing {
        let state = if *is_overdue { "overdue" } else { "not due yet" };
        text += &format!(" The bill of {day} is needed, and is {state}.");
    }
    match accepted {
        _ if !is_over => text += " The day is not over: reconcile it again tomorrow.",
        Some(Acceptance { by, note, .. }) => text += &format!(" Accepted by {by}: {note}"),
        None => {}
    }
    let others = comparison.counts().iter().filter(|(class, _)| !class.is_difference());
    let others: Vec<_> = others.map(|(class, count)| format!("{count} {}", class.name())).collect();
    if !others.is_empty() {
        text += &format!("\nNot counted as differences: {}.", others.join(", "));
    }
    if *is_over && comparison.is_unfinished() {
        text += " Reconcile this day again later, or let the timer do it.";
    }
    text
}

/// Prints the command that accepts the day, which clears the site's alarm.
pub(super) fn hint(out: &mut impl Write, scope: &Scope, day: Day) -> Result<(), Failure> {
    print(
        out,
        format_args!(
            "To accept this day after review: {} --accept --note TEXT\n",
            scope.command(day)
        ),
    )
}

#[derive(Serialize)]
struct Json<'a> {
    #[serde(rename = "service")]
    provider: &'a str,
    account: &'a str,
    day: Day,
    day_is_over: bool,
    file: Option<String>,
    bill: &'a Totals,
    books: BookTotals,
    bridge: Vec<Adjustment>,
    differences: u64,
    unfinished: bool,
    overdue: bool,
    accepted: &'a Option<Acceptance>,
    counts: &'a BTreeMap<Class, u64>,
    #[serde(serialize_with = "findings")]
    findings: &'a Report,
}

fn findings<S: Serializer>(report: &&Report, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(report.comparison.findings())
}

pub(super) fn json(out: &mut impl Write, scope: &Scope, report: &Report) -> Result<(), Failure> {
    let comparison = &report.comparison;
    let json = Json {
        provider: scope.layout.kind,
        account: &scope.name,
        day: report.day,
        day_is_over: report.is_over,
        file: report.file.as_ref().map(|path| path.display().to_string()),
        bill: &report.totals,
        books: comparison.book_totals(),
        bridge: comparison.bridge().collect(),
        differences: comparison.differences(),
        unfinished: comparison.is_unfinished() || !report.is_over,
        overdue: report.is_overdue,
        accepted: &report.accepted,
        counts: comparison.counts(),
        findings: report,
    };
    check_write(serde_json::to_writer(&mut *out, &json).map_err(Into::into))?;
    print(out, format_args!("\n"))
}

pub(super) fn acceptance(
    out: &mut impl Write,
    scope: &Scope,
    day: Day,
    differences: u64,
    is_json: bool,
) -> Result<(), Failure> {
    let (provider, account) = (scope.layout.kind, &scope.name);
    let text = match differences {
        _ if is_json => serde_json::json!({
            "service": provider, "account": account, "day": day, "accepted_differences": differences
        })
        .to_string(),
        0 => format!("{}: accepted without a bill.", title(scope, day)),
        _ => format!("{}: {} accepted.", title(scope, day), counted(differences, "difference")),
    };
    print(out, format_args!("{text}\n"))
}
