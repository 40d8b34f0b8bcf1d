//! Reconciles today's bill of each acquirer, and then a falsified copy of the second one's.

use super::super::restore::{now_ms, reconcile_day};
use super::{ACQUIRERS, Goal, SECOND_ACQUIRER, at_least, none};
use loadgen_cluster::Deployment;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::acquirer::bill::{self, Row};
use loadgen_simulators::web::time;
use serde::Deserialize;

/// The line of a bill's first row, after the header.
const FIRST_LINE: usize = 2;

/// Part of the output of `payswitch reconcile --json`.
#[derive(Deserialize)]
struct Reconciled {
    books: Totals,
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Totals {
    paid: i64,
    refunds: u32,
    refunded: i64,
}

#[derive(Deserialize)]
struct Finding {
    finding: String,
    line: Option<usize>,
    text: String,
}

fn today() -> String {
    time::plain(now_ms())[..10].to_owned()
}

pub(super) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    let entries = ACQUIRERS.map(|(name, channel)| {
        format!(
            "[[bills]]\nname = {name:?}\nchannels = [{channel}]\ncurrencies = [\"CNY\"]\n\
             from = {:?}\nclearing_days = 0\n\n",
            today()
        )
    });
    deployment.configure("\n[notices]\n", &format!("\n{}[notices]\n", entries.concat()))
}

pub(super) async fn evaluate(deployment: &Deployment) -> Result<Vec<Goal>, Failure> {
    let read = |name: &str| bill::read(&deployment.file(&format!("{name}.toml")), &today());
    let mut goals = Vec::new();
    for (name, channel) in ACQUIRERS {
        let (rows, file) = (read(name)?, format!("bill-{channel}.csv"));
        let Reconciled { books, findings } = reconcile(deployment, name, &file, &rows).await?;
        // Before the day ends, a record that the bill lacks is not yet a finding.
        let gap = books.paid - books.refunded - rows.iter().map(|row| row.amount).sum::<i64>();
        goals.extend([
            at_least(format!("channel {channel}: refunds"), 1.0, books.refunds.into()),
            none(format!("channel {channel}: findings in its bill"), findings.len() as f64),
            none(format!("channel {channel}: fen between bill and books"), gap.abs() as f64),
        ]);
    }
    let mut rows = read(SECOND_ACQUIRER)?;
    let planted = plant(&mut rows).ok_or_else(|| {
        Failure::new(Exit::Missed, "the second acquirer's bill lacks sales or a reversal")
    })?;
    let mut rest =
        reconcile(deployment, SECOND_ACQUIRER, "bill-planted.csv", &rows).await?.findings;
    for (what, class, row) in planted {
        let at =
            rest.iter().position(|it| it.finding == class && it.line == Some(FIRST_LINE + row));
        let is_found = at.map(|at| rest.remove(at)).is_some();
        goals.push(at_least(format!("planted {what} found"), 1.0, is_found.into()));
    }
    goals.push(none("findings that were not planted".to_owned(), rest.len() as f64));
    Ok(goals)
}

/// Falsifies three purchases. Returns each fault, with the finding and row that must be reported.
fn plant(rows: &mut Vec<Row>) -> Option<[(&'static str, &'static str, usize); 3]> {
    let is_sale = |row: &Row| {
        row.kind == "charge" && rows.iter().filter(|it| it.reference == row.reference).count() == 1
    };
    // These sales precede the reversal, so its removal does not move them.
    let reversal = rows.iter().rposition(|row| row.kind == "reversal")?;
    let mut sales = (0..reversal).filter(|at| is_sale(&rows[*at]));
    let (doubled, raised) = (sales.next()?, sales.next()?);
    let reference = rows.remove(reversal).reference;
    let unreversed = rows.iter().position(|row| row.reference == reference)?;
    rows[raised].amount += 1;
    rows.push(rows[doubled].clone());
    Some([
        ("missing reversal", "state", unreversed),
        ("duplicate", "twice", rows.len() - 1),
        ("wrong amount", "amount", raised),
    ])
}

async fn reconcile(
    deployment: &Deployment,
    name: &str,
    file: &str,
    rows: &[Row],
) -> Result<Reconciled, Failure> {
    deployment.write(file, &bill::csv(rows))?;
    let (account, day) = (format!("--account={name}CNY"), format!("--day={}", today()));
    let path = format!("--bill={}", deployment.file(file).display());
    let report: Reconciled =
        reconcile_day(deployment, &["--json", "--service=csv", &account, &day, &path]).await?;
    println!("   {file}: {} rows, {} findings", rows.len(), report.findings.len());
    for Finding { finding, text, .. } in report.findings.iter().take(10) {
        println!("      {finding}: {text}");
    }
    Ok(report)
}
