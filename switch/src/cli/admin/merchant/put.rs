//! `payswitch admin merchant put`: sends a file's entries in batches, each entry to the leader of
//! its merchant's shard.

use super::{Client, Exit, Failure, Screen};
use crate::admin::api::{Done, EntryResponse, ErrorDetail, MerchantsRequest, Status};
use crate::config::merchants::{self, MerchantSpec};
use protocol::id::MchId;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// The most entries in one request. The limit on the body's size would allow far more.
const ENTRIES_MAX: usize = 500;
/// Up to this many entries are reported one by one.
const LINES_MAX: usize = 20;
/// How long the command waits without progress before it gives up.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    file: &Path,
    query: &str,
) -> Result<(), Failure> {
    let mut open = merchants::specs(file)?;
    if open.is_empty() {
        let text = format_args!("{} has no [[merchants]]", file.display());
        return Err(Failure::new(Exit::Usage, text));
    }
    let mut outcome =
        Outcome { one_by_one: screen.json || open.len() <= LINES_MAX, ..Outcome::default() };
    let mut progress_at = Instant::now();
    loop {
        let before = open.len();
        open = send_all(screen, client, open, query, &mut outcome)?;
        if open.is_empty() {
            return outcome.report(screen);
        }
        if open.len() < before {
            progress_at = Instant::now();
        } else if progress_at.elapsed() > STALL_TIMEOUT {
            outcome.unconfirmed = open.len();
            return outcome.report(screen);
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

/// Sends every entry once. Returns the entries to retry because their shard has no leader or its
/// leader has changed.
fn send_all<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    open: Vec<MerchantSpec>,
    query: &str,
    outcome: &mut Outcome,
) -> Result<Vec<MerchantSpec>, Failure> {
    let status: Status = client.get("/status")?;
    let mut by_leader: BTreeMap<u16, Vec<MerchantSpec>> = BTreeMap::new();
    for spec in open {
        by_leader.entry(leader(&status, &spec)).or_default().push(spec);
    }
    let (path, mut retry) = (format!("/v1/merchants?{query}"), Vec::new());
    for (site, entries) in by_leader {
        // For the site that gave the status, keep the address that has just worked.
        let peer = if site == status.site { None } else { client.at(site) };
        let reached = site == status.site || peer.is_some();
        let client = peer.as_ref().unwrap_or(client);
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let request =
                MerchantsRequest { merchants: entries.by_ref().take(ENTRIES_MAX).collect() };
            let responses: Vec<EntryResponse> = match client.post(&path, &request) {
                // The site does not respond, so its shards will get another leader.
                Err(error) if error.is_no_response() => {
                    retry.extend(request.merchants.into_iter().chain(entries));
                    break;
                }
                responses => responses?,
            };
            for (spec, response) in request.merchants.into_iter().zip(responses) {
                match response.error {
                    Some(error) if is_transient(&error, reached) => retry.push(spec),
                    _ => outcome.record(screen, response)?,
                }
            }
        }
    }
    Ok(retry)
}

fn leader(status: &Status, spec: &MerchantSpec) -> u16 {
    let shards = status.shards.len() as u16;
    // An invalid ID has no shard. Any site will reject it.
    let shard = MchId::parse(spec.id.as_bytes()).ok().filter(|_| shards > 0);
    let shard = shard.map(|mch_id| mch_id.shard(shards));
    status.shards.iter().find(|of| Some(of.shard) == shard).map_or(0, |of| of.leader)
}

/// Whether the error is transient. `reached`: the request went to the presumed leader.
fn is_transient(error: &ErrorDetail, reached: bool) -> bool {
    error.code == "no_leader" || error.code == "busy" || error.code == "not_leader" && reached
}

/// The results of the entries.
#[derive(Default)]
struct Outcome {
    one_by_one: bool,
    /// Each success message, with its count.
    done: BTreeMap<String, usize>,
    rejected: Vec<String>,
    /// The number of entries that may or may not have been applied.
    unconfirmed: usize,
}

impl Outcome {
    fn record<W: Write>(
        &mut self,
        screen: &mut Screen<'_, W>,
        response: EntryResponse,
    ) -> Result<(), Failure> {
        let EntryResponse { id, done, error } = response;
        if let Some(error) = error {
            self.rejected.push(format!("merchant {id}: {}", error.message));
            return Ok(());
        }
        let done = done.unwrap_or_default();
        // A remark follows a semicolon, and is of no use without its merchant.
        if self.one_by_one || done.contains(';') {
            return screen.done(&Done { done });
        }
        let what = done.strip_prefix(&format!("merchant {id} ")).unwrap_or(&done);
        *self.done.entry(what.to_owned()).or_default() += 1;
        Ok(())
    }

    fn report<W: Write>(mut self, screen: &mut Screen<'_, W>) -> Result<(), Failure> {
        for (what, count) in &self.done {
            screen.done(&Done { done: format!("{count} merchants {what}") })?;
        }
        let (all, mut problems) = (self.rejected.len(), Vec::new());
        self.rejected.truncate(LINES_MAX);
        if all > LINES_MAX {
            self.rejected.push(format!("and {} more", all - LINES_MAX));
        }
        if all > 0 {
            problems
                .push(format!("{all} entries were rejected:\n  {}", self.rejected.join("\n  ")));
        }
        if self.unconfirmed > 0 {
            problems.push(format!(
                "{} entries were not confirmed by their shard's leader: rerun the command to \
                 continue",
                self.unconfirmed
            ));
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Exit::Failed, problems.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_entries_are_reported_apart_from_rejected_ones() {
        let report = |rejected: usize| {
            let rejected = vec!["invalid".to_owned(); rejected];
            let outcome = Outcome { rejected, unconfirmed: 7, ..Outcome::default() };
            outcome.report(&mut Screen { out: &mut Vec::new(), json: false }).unwrap_err().message
        };
        let (alone, both) = (report(0), report(30));
        assert!(alone.starts_with("7 entries were not confirmed"), "{alone}");
        assert!(both.starts_with("30 entries were rejected") && both.ends_with(&alone), "{both}");
    }
}
