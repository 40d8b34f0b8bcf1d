//! Formats the results of `payswitch books` as tables.

use super::Report;
use crate::cli::admin::show::{amount, table, time, time_in};
use crate::engine::text::Printable;
use books::{BookRecord, Group, Page, Totals, Zone};
use jiff::tz::{Offset, TimeZone};
use std::collections::BTreeMap;

const TAGS_MISSING: &str =
    "Some records were backfilled without their tags. Tag filters skip them.";

pub(super) fn page(page: &Page) -> String {
    let head = [
        "at",
        "kind",
        "state",
        "mch_id",
        "out_trade_no",
        "out_refund_no",
        "amount",
        "moved",
        "currency",
        "channel",
        "tags",
    ];
    let since = page.from.map(|from| format!(" since {}", time(from))).unwrap_or_default();
    let mut text = match (page.records.len(), page.days) {
        (0, Some(days)) if page.from.is_none() => {
            format!("No records. The UTC days {} to {} were searched.\n", days.first, days.last)
        }
        (0, _) => format!("No records{since}.\n"),
        (count, _) => {
            let rows: Vec<_> = page.records.iter().map(row).collect();
            let end = match page.next {
                Some(next) => format!(". For older ones add --after {next}"),
                None => format!("{since}."),
            };
            format!("{}{}{end}\n", table(&head, &rows), counted(count as u64, "record"))
        }
    };
    text.extend(notes(page.as_of, page.deleted_before, page.tags_missing));
    text
}

fn row(record: &BookRecord) -> Vec<String> {
    vec![
        time(record.at),
        record.kind.name().into(),
        record.state.name().into(),
        record.mch_id.to_string(),
        record.out_trade_no.to_string(),
        record.out_refund_no.map_or("-".into(), |id| id.to_string()),
        amount(record.amount, record.currency.as_str()),
        amount(record.moved, record.currency.as_str()),
        record.currency.to_string(),
        record.channel.map_or("-".into(), |id| id.to_string()),
        match record.tags.as_ref().map(|tags| tags.as_json()) {
            None => "(unknown)".into(),
            Some("{}") => String::new(),
            Some(json) => json.into(),
        },
    ]
}

pub(super) fn totals(totals: &Totals) -> String {
    let by = totals.by.as_ref().map(|by| Printable(&by.to_string()).to_string());
    let mut head = vec!["day", "currency"];
    head.extend(by.as_deref());
    head.extend(["payments", "failed", "closed", "refunds"]);
    head.extend(["gross", "refunded", "net_of_refunds", "returned"]);
    let has_shares = totals.groups.iter().any(|group| group.shared != 0);
    head.extend(has_shares.then_some("shared"));
    let row = |day: String, group: &Group, name: String| {
        let counts = [group.paid_count, group.failed_count, group.closed_count, group.refund_count];
        let sums = [group.paid, group.refunded, group.net, group.returned];
        let sums = sums.into_iter().chain(has_shares.then_some(group.shared));
        let mut row = vec![day, group.currency.clone()];
        row.extend(by.is_some().then_some(name));
        row.extend(counts.map(|count| count.to_string()));
        row.extend(sums.map(|sum| match i64::try_from(sum) {
            Ok(sum) => amount(sum, &group.currency),
            Err(_) => format!("{sum} minor units"),
        }));
        row
    };
    let mut rows: Vec<_> =
        totals.groups.iter().map(|it| row(it.day.to_string(), it, name(it))).collect();
    let overall = by_currency(&totals.groups);
    if overall.len() < rows.len() {
        rows.extend(overall.iter().map(|sums| row("all".into(), sums, String::new())));
    }
    let mut text = if rows.is_empty() { "No records.\n".into() } else { table(&head, &rows) };
    let since =
        totals.from.map(|from| format!(" Counted since {}.", time_in(from, start_zone(totals))));
    let zone = totals.time_zone.as_ref().unwrap_or(&totals.utc_offset);
    text += &format!("Days begin at 00:00 {zone}.{}\n", since.unwrap_or_default());
    if has_shares {
        text += "Shared amounts include what refunds at Alipay took back from receivers.\n";
    }
    text.extend(notes(totals.as_of, None, totals.tags_missing));
    text
}

/// The zone of the totals' start. The site reports its offset, so this host need not know its name.
fn start_zone(totals: &Totals) -> TimeZone {
    let Ok(Zone::Fixed(minutes)) = totals.utc_offset.parse::<Zone>() else { return TimeZone::UTC };
    Offset::from_seconds(i32::from(minutes) * 60).map_or(TimeZone::UTC, TimeZone::fixed)
}

fn name(group: &Group) -> String {
    match &group.group {
        Some(name) => name.clone(),
        None if group.tags_unknown => "(unknown)".into(),
        None => "(none)".into(),
    }
}

fn by_currency(groups: &[Group]) -> Vec<Group> {
    let mut sums: BTreeMap<&str, Group> = BTreeMap::new();
    for group in groups {
        let add = |sum: &mut Group| {
            sum.paid_count += group.paid_count;
            sum.failed_count += group.failed_count;
            sum.closed_count += group.closed_count;
            sum.refund_count += group.refund_count;
            sum.paid += group.paid;
            sum.refunded += group.refunded;
            sum.net += group.net;
            sum.returned += group.returned;
            sum.shared += group.shared;
        };
        sums.entry(&group.currency).and_modify(add).or_insert_with(|| group.clone());
    }
    sums.into_values().collect()
}

fn notes(
    as_of: Option<u64>,
    deleted_before: Option<u64>,
    tags_missing: bool,
) -> impl Iterator<Item = String> {
    let deleted = deleted_before.map(|ms| format!("Records before {} were deleted.\n", time(ms)));
    let label = if deleted.is_some() || tags_missing { "Recorded" } else { "Complete" };
    let end = match as_of {
        Some(as_of) => format!("{label} up to {}.\n", time(as_of)),
        None => "These books may lack recent records.\n".into(),
    };
    [Some(end), deleted, tags_missing.then(|| format!("{TAGS_MISSING}\n"))].into_iter().flatten()
}

pub(super) fn report(report: &Report) -> String {
    let problems = report.problems.iter().map(|problem| format!("{}\n", Printable(problem)));
    let summary = format!(
        "{} with {} verified; {} without a seal yet; {}.\n",
        counted(report.sealed, "file"),
        counted(report.lines, "line"),
        counted(report.growing.len() as u64, "growing file"),
        counted(report.problems.len() as u64, "problem"),
    );
    problems.chain([summary]).collect()
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
