//! `payswitch admin member`: adds or removes a site in every shard, at each shard's leader, and
//! waits until the last change has finished. A repeated command resumes where the previous one
//! stopped, because every step reports the progress already made.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::print;
use super::{Exit, Failure, Screen};
use crate::admin::api::{Done, MemberProgress, MemberRequest, MemberStep, Status};
use crate::admin::client::{Client, ClientError};
use crate::cli::progress_line::ProgressLine;
use crate::progress::{self, Unit};

/// How long the command waits without progress before it gives up.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL: Duration = Duration::from_millis(50);

/// Makes `site` a member of all shards, or of none.
pub(super) fn change<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    site: u16,
    member: bool,
) -> Result<(), Failure> {
    let _: Done = client.post("/v1/member", &MemberRequest { site, member })?;
    let status: Status = client.get("/status")?;
    let mut open: BTreeMap<u16, String> =
        status.shards.iter().map(|shard| (shard.shard, "not started".to_owned())).collect();
    let all = open.len();
    let mut progress_at = Instant::now();
    let line = ProgressLine::show("changing members", Unit::Items("shards done"));
    while !open.is_empty() {
        for shard in open.keys().copied().collect::<Vec<_>>() {
            // Shard 0 holds the channel drains. A site that led without it would ignore them.
            if member && shard != 0 && open.contains_key(&0) {
                break;
            }
            let progress =
                step(client, "/v1/member/step", shard, &MemberStep { shard, site, member })?;
            if open.get(&shard).is_none_or(|last| *last == progress.text) {
                continue;
            }
            progress_at = Instant::now();
            line.set_detail(format!("shard {shard}: {}", progress.text));
            if progress.done {
                progress::add(1);
                line.suspend(|| print_progress(screen, &progress))?;
                open.remove(&shard);
            } else {
                open.insert(shard, progress.text);
            }
        }
        if progress_at.elapsed() > STALL_TIMEOUT {
            return Err(stuck(&open, all));
        }
        if !open.is_empty() {
            std::thread::sleep(POLL);
        }
    }
    drop(line);
    let what = if member { "a member of" } else { "removed from" };
    screen.done(&Done { done: format!("site {site} is {what} all {all} shards") })
}

/// Takes one shard's next step. A transient error is reported as unfinished progress.
pub(super) fn step(
    client: &Client,
    path: &str,
    shard: u16,
    step: &impl Serialize,
) -> Result<MemberProgress, Failure> {
    match client.post(path, step) {
        Ok(progress) => Ok(progress),
        Err(error) if is_transient(&error) => {
            Ok(MemberProgress { shard, done: false, text: error.to_string() })
        }
        Err(error) => {
            let mut failure = Failure::from(error);
            failure.message = format!("shard {shard}: {}", failure.message);
            Err(failure)
        }
    }
}

/// Whether the error is transient: an election, a leadership transfer, or a restarting site.
fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Rejected { code, leader, .. } => {
            leader.is_some() || code == "no_leader" || code == "busy"
        }
        ClientError::Unreachable { .. }
        | ClientError::Broken { .. }
        | ClientError::Timeout { .. } => true,
        ClientError::NotConfigured(_)
        | ClientError::Tls(_)
        | ClientError::InvalidCertificate(_)
        | ClientError::BadResponse(_) => false,
    }
}

pub(super) fn print_progress<W: Write>(
    screen: &mut Screen<'_, W>,
    progress: &MemberProgress,
) -> Result<(), Failure> {
    if screen.json {
        return Ok(());
    }
    print(screen.out, format_args!("shard {}: {}\n", progress.shard, progress.text))?;
    super::super::finish(screen.out)
}

fn stuck(open: &BTreeMap<u16, String>, all: usize) -> Failure {
    let left: Vec<_> = open.iter().map(|(shard, last)| format!("shard {shard}: {last}")).collect();
    let text = format!(
        "{} of {all} shards are making no progress; rerun the command to continue\n  {}",
        open.len(),
        left.join("\n  ")
    );
    Failure::new(Exit::Failed, text)
}
