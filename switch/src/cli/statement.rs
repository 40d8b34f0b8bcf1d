//! `payswitch statement`: shows a merchant's totals from the bills, or exports all merchants'.

use super::admin::show::table;
use super::reconcile::day;
use super::{Exit, Failure, check_write, print};
use crate::admin::api::{
    BookedRow, GapCause, MerchantStatement, PlatformStatement, StatementGap, StatementSums,
    percent_encode,
};
use crate::admin::client::Client;
use crate::admin::finance::statement::csv::{self, Language};
use crate::admin::finance::statement::problems;
use crate::channel::bill::currency_of;
use crate::config::AdminView;
use books::Day;
use clap::Args;
use protocol::money::Currency;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longer than the site's own limit, whose error says what to do.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(70);
/// The first column has a row's label, and the last one a remark.
const HEADINGS: [&str; 10] = [
    "",
    "gross",
    "refunded",
    "discounts",
    "fees",
    "expected",
    "net_of_fees",
    "books_net",
    "difference",
    "",
];

#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 complete, 1 a bill has differences, 3 otherwise incomplete.")]
pub(super) struct StatementArgs {
    /// The merchant. Without it, export all merchants as CSV, which fails unless it is complete.
    #[arg(long)]
    mch: Option<String>,
    /// A whole month, such as 2026-12.
    #[arg(long, value_parser = month, required_unless_present = "from", conflicts_with_all = ["from", "to"])]
    month: Option<(Day, Day)>,
    /// The first bill's day: 2026-12-01, or yesterday (in Beijing).
    #[arg(long, value_name = "DAY", value_parser = day, requires = "to")]
    from: Option<Day>,
    /// The last bill's day.
    #[arg(long, value_name = "DAY", value_parser = day, requires = "from")]
    to: Option<Day>,
    /// Write the CSV to this file instead of standard output.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["mch", "json"])]
    out: Option<PathBuf>,
    /// The language of the CSV: en or zh.
    #[arg(long, default_value = "en", conflicts_with_all = ["mch", "json"])]
    lang: Language,
    /// Take accepted days without a bill from the books. Their rows are marked, and have no fees.
    #[arg(long)]
    accepted_from_books: bool,
    /// Your certificate chain, PEM; default: admin.admin_cert.
    #[arg(long, requires = "key", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Its private key, PEM; default: admin.admin_key.
    #[arg(long, requires = "cert", value_name = "FILE")]
    key: Option<PathBuf>,
    /// Print JSON, with amounts in minor units.
    #[arg(long)]
    json: bool,
}

/// Parses a month, and returns its first and last day.
fn month(text: &str) -> Result<(Day, Day), &'static str> {
    let first: Day = format!("{text}-01").parse().map_err(|_| "expected a month like 2026-12")?;
    Ok((first, first.last_of_month()))
}

pub(super) fn run(
    out: &mut impl Write,
    config: &Path,
    args: &StatementArgs,
) -> Result<(), Failure> {
    let (from, to) = args.month.or(args.from.zip(args.to)).expect("the options require a period");
    let mut view = AdminView::load(config)?;
    if args.cert.is_some() {
        (view.admin.admin_cert, view.admin.admin_key) = (args.cert.clone(), args.key.clone());
    }
    let client = Client::from_view(&view)?.with_timeout(RESPONSE_TIMEOUT);
    let option = if args.accepted_from_books { "&accepted_from_books=true" } else { "" };
    let query = format!("from={from}&to={to}{option}");
    let Some(mch) = &args.mch else {
        return export(out, &client.get(&format!("/v1/statements?{query}"))?, args);
    };
    let path = format!("/v1/statement?mch={}&{query}", percent_encode(mch));
    let statement: MerchantStatement = client.get(&path)?;
    match args.json {
        true => print_json(out, &statement)?,
        false => print(out, format_args!("{}\n", lines(&statement).join("\n")))?,
    }
    if statement.complete { Ok(()) } else { Err(incomplete(&statement.gaps, "")) }
}

fn export(
    out: &mut impl Write,
    statement: &PlatformStatement,
    args: &StatementArgs,
) -> Result<(), Failure> {
    if args.json {
        print_json(out, statement)?;
        return if statement.complete { Ok(()) } else { Err(incomplete(&statement.gaps, "")) };
    }
    let file = csv::write(statement, args.lang).map_err(|why| incomplete(&statement.gaps, &why))?;
    match &args.out {
        Some(path) => super::books::to_file(path, |to| Ok(to.write_all(file.as_bytes()))),
        None => check_write(out.write_all(file.as_bytes())),
    }
}

fn print_json(out: &mut impl Write, value: &impl serde::Serialize) -> Result<(), Failure> {
    check_write(serde_json::to_writer(&mut *out, value).map_err(Into::into))?;
    print(out, format_args!("\n"))
}

fn incomplete(gaps: &[StatementGap], message: &str) -> Failure {
    let differs = gaps.iter().any(|gap| gap.why == GapCause::Differs);
    Failure::new(if differs { Exit::Failed } else { Exit::Environment }, message)
}

fn lines(statement: &MerchantStatement) -> Vec<String> {
    let MerchantStatement { mch, from, to, total, rows, from_books, gaps, .. } = statement;
    let title = |currency: &str| format!("Merchant {mch}, bills of {from} to {to}, in {currency}");
    let label = if statement.complete { "total" } else { "total so far" };
    let others = statement.other_currencies.iter().map(|it| (&it.total, &it.rows, &[][..]));
    let mut lines = Vec::new();
    for (total, rows, days) in [(total, rows, &from_books[..])].into_iter().chain(others) {
        let billed = rows.first().map(|it| currency_of(&it.provider, &it.account));
        let booked = days.first().map(|it| currency_of(&it.provider, &it.account));
        let Some(currency) = billed.or(booked) else { continue };
        lines.push(title(currency.as_str()));
        let mut rows = Vec::from_iter(rows.iter().map(|it| {
            let name = format!("{} {} {}", it.day, it.provider, it.account);
            row(&name, amounts(&it.sums, currency), "")
        }));
        match days.is_empty() {
            true => rows.push(row(label, amounts(total, currency), "")),
            false => rows.extend(with_books(label, total, days, currency)),
        }
        lines.extend(table(&HEADINGS, &rows).lines().map(String::from));
        if total.discounts.is_none() {
            lines.push("Discounts shown as - are not deducted: reconcile those days again.".into());
        }
    }
    if lines.is_empty() {
        lines.push(title(&statement.currency));
        let none = "No bill has a payment or refund of this merchant.";
        lines.extend(statement.complete.then(|| none.to_owned()));
    }
    let problems = problems(gaps, &statement.silent_sites, statement.books_error.as_deref());
    lines.extend(problems.iter().map(|problem| format!("Incomplete: {problem}.")));
    lines
}

/// The bills' total, the days without a bill, and the total of both, whose fees are unknown.
fn with_books(
    label: &str,
    bills: &StatementSums,
    days: &[BookedRow],
    currency: Currency,
) -> Vec<Vec<String>> {
    let without_fees = |paid, refunded, books_net| {
        cells([Some(paid), Some(refunded), None, None, None, None, books_net, None], currency)
    };
    let mut rows = vec![row("bills", amounts(bills, currency), "")];
    let (mut paid, mut refunded, mut books_net) = (bills.paid, bills.refunded, bills.books_net);
    for it in days {
        let (name, net) =
            (format!("{} {} {}", it.day, it.provider, it.account), it.paid - it.refunded);
        rows.push(row(&name, without_fees(it.paid, it.refunded, Some(net)), "bill missing"));
        (paid, refunded) = (paid + it.paid, refunded + it.refunded);
        books_net = books_net.map(|sum| sum + net);
    }
    rows.push(row(label, without_fees(paid, refunded, books_net), ""));
    rows
}

fn amounts(sums: &StatementSums, currency: Currency) -> [String; 8] {
    let [paid, refunded, fees, net] = [sums.paid, sums.refunded, sums.fees, sums.net].map(Some);
    let &StatementSums { discounts, expected_fees, books_net, difference, .. } = sums;
    cells([paid, refunded, discounts, fees, expected_fees, net, books_net, difference], currency)
}

fn cells(amounts: [Option<i64>; 8], currency: Currency) -> [String; 8] {
    amounts.map(|it| it.map_or_else(|| "-".to_owned(), |it| currency.decimal(it).to_string()))
}

fn row(label: &str, cells: [String; 8], remark: &str) -> Vec<String> {
    [label.to_owned()].into_iter().chain(cells).chain([remark.to_owned()]).collect()
}
