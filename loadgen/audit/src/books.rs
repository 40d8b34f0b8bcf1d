//! Reads each site's books through `payswitch books export`, and reports what was checked.
//!
//! The checks themselves are in `auditor/books.rs`.

use super::AUDIT;
use super::auditor::Auditor;
use super::auditor::books::{SiteReport, Total};
use super::log::{self, Source};
use crate::rule::Rule;
use loadgen_common::{Failure, Watch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// The part of the audit's JSON report that covers the sites' books.
#[derive(Default, Serialize)]
pub(crate) struct BooksReport {
    /// What complete books add up to, by currency. It is derived from the log.
    sums: BTreeMap<String, Total>,
    sites: Vec<SiteReport>,
}

/// The file that a site leaves in its books after a clean shutdown.
#[derive(Deserialize)]
struct Stopped {
    /// For each shard, the last block whose records are in the files.
    blocks: Vec<u64>,
}

impl BooksReport {
    /// Checks the books of every site whose log is evidence.
    pub(super) fn check(
        logs: &[Source],
        auditor: &mut Auditor,
        watch: Watch,
    ) -> Result<Self, Failure> {
        let site = |log: &Source| match log {
            Source::Dump { payswitch, data } => read(payswitch, data, auditor, watch),
            Source::File { records, .. } => {
                Ok(unchecked(records, "a log dump does not include the books"))
            }
        };
        let sites = logs.iter().map(site).collect::<Result<_, _>>()?;
        Ok(Self { sums: auditor.expected_totals(), sites })
    }

    pub(super) fn print(&self) {
        for (currency, Total { lines, paid, refunded, net }) in &self.sums {
            println!(
                "finished  {currency}: {lines} records, paid {paid} refunded {refunded} net {net}"
            );
        }
        for SiteReport { site, lines, tags_unknown, unwritten, not_checked } in &self.sites {
            if let Some(reason) = not_checked {
                println!("booked    {site}: NOT CHECKED: {reason}");
                continue;
            }
            let mut text = format!("{lines} records checked");
            if *tags_unknown > 0 {
                text += &format!(", {tags_unknown} of them without tags");
            }
            if *unwritten > 0 {
                text += &format!(
                    "; {unwritten} NOT CHECKED: the site is still running, or stopped before \
                         writing them"
                );
            }
            println!("booked    {site}: {text}");
        }
    }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}

fn unchecked(site: &Path, reason: &str) -> SiteReport {
    SiteReport { site: name(site), not_checked: Some(reason.to_owned()), ..SiteReport::default() }
}

fn read(
    payswitch: &Path,
    data: &Path,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<SiteReport, Failure> {
    let dir = data.join("books");
    if !dir.exists() {
        return Ok(unchecked(data, "its data directory has no books"));
    }
    if dir.join("kept-from").exists() {
        return Ok(unchecked(data, "books.keep_days has deleted some of its days"));
    }
    let stopped = std::fs::read(dir.join("state/stopped.json")).ok();
    let stopped = stopped.and_then(|json| serde_json::from_slice::<Stopped>(&json).ok());
    let is_stopped = stopped.is_some();
    let mut check = auditor.begin_books(&name(data), stopped.map(|stopped| stopped.blocks));
    let mut export = Command::new(payswitch);
    export
        .args(["books", "export", "--format", "jsonl", "--from", "2000-01-01", "--dir"])
        .arg(&dir);
    if !is_stopped {
        // The export would warn that the site is running, which the report says too.
        export.stderr(std::process::Stdio::null());
    }
    let mut stop = None;
    let exported = log::read_output("books export", &mut export, &dir, &mut |number, text| {
        watch.check(AUDIT).inspect_err(|stopped| stop = Some(stopped.clone()))?;
        let record = serde_json::from_str(text).map_err(|error| {
            Failure::environment(format_args!("line {number} of the export: {error}"))
        })?;
        auditor.check_booked(&mut check, &record);
        Ok(())
    });
    stop.map_or(Ok(()), Err)?;
    let Err(failure) = exported else { return Ok(auditor.finish_books(check)) };
    // A running site may replace a file while it is read.
    if is_stopped {
        auditor.report_log(Rule::Books, format!("books of {}: {}", name(data), failure.message));
    }
    Ok(unchecked(data, &failure.message))
}
