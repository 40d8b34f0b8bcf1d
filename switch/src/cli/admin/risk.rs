//! `payswitch admin risk`: frozen merchants, findings, and a merchant's daily averages.

use super::Failure;
use super::show::{Screen, amount, percent_encode, table, time};
use crate::admin::api::{RiskFinding, RiskReport, RiskStatus};
use crate::admin::client::Client;
use crate::risk::{Frozen, Means};
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct RiskArgs {
    /// Only this merchant, with its daily average.
    mch: Option<String>,
    /// Maximum number of findings.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    RiskArgs { mch, limit }: RiskArgs,
) -> Result<(), Failure> {
    let only = mch.map(|mch| format!("&mch={}", percent_encode(&mch))).unwrap_or_default();
    screen.show(&client.get(&format!("/v1/risk?cards=true&limit={limit}{only}"))?, text)
}

/// The risk rules' line in `payswitch admin status`.
pub(super) fn status_line(RiskStatus { digest, differs_at }: &RiskStatus) -> String {
    let mut text = format!("risk rules: {digest}");
    text.extend(differs_at.iter().map(|site| format!("; site {site} has other rules, or none")));
    text + "\n"
}

fn text(report: &RiskReport) -> String {
    let modes = report.modes.iter().map(|(rule, mode)| format!("{rule} {}", mode.name()));
    let mut text = format!("rules: {}\n", modes.collect::<Vec<_>>().join(", "));
    text += &match report.as_of {
        Some(ms) => format!("payments are counted up to {}\n", time(ms)),
        None => {
            "some payments are not counted yet: check the state of the books in `payswitch admin \
             status`\n"
                .into()
        }
    };
    text += &section(&["frozen", "since", "note"], &report.frozen, frozen);
    let head = ["currency", "today", "payments", "daily average", "payments", "days"];
    text += &section(&head, &report.means, means);
    let head = ["found", "merchant", "rule", "figures", "outcome"];
    text += &section(&head, &report.findings, finding);
    if report.findings.is_empty() {
        text += "\nno findings since the site started\n";
    } else if report.more {
        text += "there are more findings: raise --limit\n";
    }
    text
}

fn section<T>(head: &[&str], items: &[T], row: fn(&T) -> Vec<String>) -> String {
    let rows: Vec<_> = items.iter().map(row).collect();
    if rows.is_empty() { String::new() } else { format!("\n{}", table(head, &rows)) }
}

fn frozen(it: &Frozen) -> Vec<String> {
    vec![it.mch_id.into(), time(it.since_ms), it.note.clone()]
}

fn means(it: &Means) -> Vec<String> {
    let money = |minor: u64| amount(minor.try_into().unwrap_or(i64::MAX), it.currency.0.as_str());
    let (count, mean_count) = (it.count.to_string(), it.mean_count.to_string());
    vec![
        it.currency.into(),
        money(it.sum),
        count,
        money(it.mean_sum),
        mean_count,
        it.days.to_string(),
    ]
}

fn finding(it: &RiskFinding) -> Vec<String> {
    let RiskFinding { rule, finding, figures_text, outcome_text } = it.clone();
    vec![time(finding.at_ms), finding.mch_id.into(), rule, figures_text, outcome_text]
}
