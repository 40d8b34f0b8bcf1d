//! `payswitch admin kek`: rotation of the key-encryption key.

use super::Failure;
use super::show::{Screen, table, time};
use crate::admin::api::{Done, KekUsage, RewrapProgress, RewrapRequest, SiteState, Status};
use crate::admin::client::{Client, ClientError};
use crate::cli::Exit;
use clap::Subcommand;
use std::collections::BTreeMap;
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(super) enum KekCommand {
    /// Show each site's keys, and what still needs them.
    Status,
    /// Encrypt all stored secrets with the first key of keys.kek. It is safe to repeat.
    Rewrap,
}

type BySite = BTreeMap<u16, Vec<KekUsage>>;

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: KekCommand,
) -> Result<(), Failure> {
    let status: Status = client.get("/status")?;
    if status.shards.is_empty() {
        return Err(Failure::new(Exit::Environment, "the site is starting: retry"));
    }
    match command {
        KekCommand::Status => screen.show(&usage(client, &status)?, text),
        KekCommand::Rewrap => screen.done(&rewrap(client, &status)?),
    }
}

fn usage(client: &Client, status: &Status) -> Result<BySite, ClientError> {
    let mut all = BySite::from([(status.site, client.get("/v1/kek")?)]);
    for other in &status.sites {
        if other.site != status.site && other.state != SiteState::NoMember {
            let peer = client.at(other.site).ok_or(ClientError::NotConfigured("sites.admin"))?;
            all.insert(other.site, peer.get("/v1/kek")?);
        }
    }
    Ok(all)
}

fn rewrap(client: &Client, status: &Status) -> Result<Done, ClientError> {
    for shard in status.shards.iter().map(|it| it.shard) {
        let mut progress = RewrapProgress { next: Some(0) };
        while let Some(from) = progress.next {
            progress = client.post("/v1/kek/rewrap", &RewrapRequest { shard, from })?;
        }
    }
    let first = status.kek_check.split(',').next();
    Ok(Done { done: format!("the stored secrets use key {}", first.unwrap_or_default()) })
}

fn text(all: &BySite) -> String {
    let mut rows = Vec::new();
    for (site, keys) in all {
        for (at, key) in keys.iter().enumerate() {
            let state = match (at, key.secrets, key.offers) {
                (0, ..) => "active".to_owned(),
                (_, 0, 0) => "unused".to_owned(),
                (_, 0, _) => format!("needed until {}", time(key.offers_until_ms)),
                _ => "needed until a rewrap".to_owned(),
            };
            let [secrets, offers] = [key.secrets, key.offers].map(|it| it.to_string());
            rows.push(vec![site.to_string(), key.check.clone(), secrets, offers, state]);
        }
    }
    table(&["site", "key", "secrets", "offers", "state"], &rows)
}
