//! `bills/reports/SERVICE-ACCOUNT/DAY.json`: each day's last report, for the console.

use super::compare::{Adjustment, BookTotals, Class, Finding, Scope};
use super::{Report, file_name, files};
use crate::channel::bill::Totals;
use books::Day;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The most findings to save; a day may have millions. The command counts and lists all.
const FINDINGS_MAX: usize = 500;

#[derive(Serialize)]
struct SavedReport<'a> {
    at_ms: u64,
    /// Ties the report to a result, which is in another file.
    fingerprint: &'a str,
    bill: &'a Totals,
    books: BookTotals,
    bridge: Vec<Adjustment>,
    counts: &'a BTreeMap<Class, u64>,
    findings: Vec<Finding>,
}

/// Where a day's report is saved.
pub fn path(bills: &Path, scope: &Scope, day: Day) -> PathBuf {
    bills.join("reports").join(file_name(scope.layout, &scope.name)).join(format!("{day}.json"))
}

/// Atomically saves a report at `path`, using a temporary file in `drafts`.
pub(super) fn write(
    drafts: &Path,
    path: &Path,
    report: &Report,
    fingerprint: &str,
    at_ms: u64,
) -> io::Result<()> {
    let Report { totals, comparison, .. } = report;
    let differences = comparison.findings().filter(|it| it.class.is_difference());
    let others = comparison.findings().filter(|it| !it.class.is_difference());
    let saved = SavedReport {
        at_ms,
        fingerprint,
        bill: totals,
        books: comparison.book_totals(),
        bridge: comparison.bridge().collect(),
        counts: comparison.counts(),
        findings: differences.chain(others).take(FINDINGS_MAX).collect(),
    };
    files::replace(drafts, path, &serde_json::to_vec(&saved)?)
}
