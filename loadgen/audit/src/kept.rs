//! Reads the books that sites keep, through `payswitch books export`, and says what was checked.
//!
//! `lines` judges them. Tested with real processes.

use super::AUDIT;
use super::auditor::Auditor;
use super::auditor::lines::{Found, Total};
use super::log::{self, Source};
use crate::rule::Rule;
use loadgen_common::{Failure, Watch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// The sites' books, as they stand in the audit's JSON.
#[derive(Default, Serialize)]
pub(crate) struct Kept {
    /// What complete books add up to, by currency. It is derived from the log.
    sums: BTreeMap<String, Total>,
    sites: Vec<Found>,
}

/// What a site leaves in its books when it stops in order.
#[derive(Deserialize)]
struct Stopped {
    /// By shard, the last block whose lines are in the files.
    blocks: Vec<u64>,
}

impl Kept {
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
        Ok(Self { sums: auditor.totals_due(), sites })
    }

    pub(super) fn print(&self) {
        for (currency, Total { lines, paid, refunded, net }) in &self.sums {
            println!(
                "finished  {currency}: {lines} records, paid {paid} refunded {refunded} net {net}"
            );
        }
        for Found { site, lines, tags_unknown, unwritten, not_checked } in &self.sites {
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

fn unchecked(site: &Path, reason: &str) -> Found {
    Found { site: name(site), not_checked: Some(reason.to_owned()), ..Found::default() }
}

fn read(
    payswitch: &Path,
    data: &Path,
    auditor: &mut Auditor,
    watch: Watch,
) -> Result<Found, Failure> {
    let dir = data.join("books");
    if !dir.exists() {
        return Ok(unchecked(data, "its data directory has no books"));
    }
    if dir.join("kept-from").exists() {
        return Ok(unchecked(data, "books.keep_days has deleted some of its days"));
    }
    let stopped = std::fs::read(dir.join("state/stopped.json")).ok();
    let stopped = stopped.and_then(|json| serde_json::from_slice::<Stopped>(&json).ok());
    let is_at_rest = stopped.is_some();
    let mut reading = auditor.open_lines(&name(data), stopped.map(|stopped| stopped.blocks));
    let mut export = Command::new(payswitch);
    export
        .args(["books", "export", "--format", "jsonl", "--from", "2000-01-01", "--dir"])
        .arg(&dir);
    if !is_at_rest {
        // It would warn that the site is running, which the report says too.
        export.stderr(std::process::Stdio::null());
    }
    let mut stop = None;
    let exported = log::printed("books export", &mut export, &dir, &mut |number, text| {
        watch.check(AUDIT).inspect_err(|stopped| stop = Some(stopped.clone()))?;
        let line = serde_json::from_str(text).map_err(|error| {
            Failure::environment(format_args!("line {number} of the export: {error}"))
        })?;
        auditor.line(&mut reading, &line);
        Ok(())
    });
    stop.map_or(Ok(()), Err)?;
    let Err(failure) = exported else { return Ok(auditor.close_lines(reading)) };
    // A running site may replace a file while it is read.
    if is_at_rest {
        auditor.about_log(Rule::Books, format!("books of {}: {}", name(data), failure.message));
    }
    Ok(unchecked(data, &failure.message))
}
