//! `payswitch admin switch`: moves every shard's leadership and votes to the named sites, or gives
//! all members their votes back. The command keeps no state, so a rerun continues where it stopped.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use super::member::{self, POLL, STALL_TIMEOUT};
use super::{Exit, Failure, Screen, print};
use crate::admin::api::{Done, ShardStatus, SiteState, SiteStatus, Status, SwitchStep};
use crate::admin::client::Client;

/// A shard that takes longer than this reports its progress.
const REPORT_EVERY: Duration = Duration::from_secs(3);
/// How long the command waits for the shards to return to the voters with the highest priority.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a site that has just recovered to become fit to lead.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args, Debug)]
pub(super) struct SwitchArgs {
    /// Only show which failures the cluster would tolerate.
    #[arg(long, global = true)]
    dry_run: bool,
    /// Confirm that one site commits alone. If it is lost, so are its newest payments.
    #[arg(long, global = true)]
    single_voter: bool,
    #[command(subcommand)]
    direction: Direction,
}

#[derive(Subcommand, Debug)]
enum Direction {
    /// Let only these sites vote and lead. The others keep copying the log, and may be disconnected.
    To {
        /// Site IDs.
        #[arg(required = true, value_name = "SITE")]
        sites: Vec<u16>,
    },
    /// Give every member its vote back.
    Back,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: SwitchArgs,
) -> Result<(), Failure> {
    let status: Status = client.get("/status")?;
    let voters = match args.direction {
        Direction::To { sites } => Vec::from_iter(BTreeSet::from_iter(sites)),
        Direction::Back => members(&status),
    };
    check(&status, &voters).map_err(|why| Failure::new(Exit::Failed, why))?;
    check_successors(client, &status, &voters)?;
    let preview = preview(&status, &voters);
    if args.dry_run {
        return screen.done(&Done { done: preview });
    }
    if !screen.json {
        print(screen.out, format_args!("{preview}\n"))?;
        super::super::finish(screen.out)?;
    }
    let single_voter = args.single_voter || members(&status).len() == 1;
    if voters.len() == 1 && !single_voter {
        let text = "nothing was changed: to accept a single voter, add --single-voter";
        return Err(Failure::new(Exit::Usage, text));
    }
    // One at a time: a shard returns to its preferred site unless the next step follows soon.
    for &ShardStatus { shard, .. } in &status.shards {
        switch_shard(screen, client, &SwitchStep { shard, voters: voters.clone(), single_voter })?;
    }
    let (shards, leaders) = (status.shards.len(), placed_leaders(client, &voters));
    let leaders = leaders.map(|sites| format!(", led by {}", names(&sites))).unwrap_or_default();
    screen.done(&Done { done: format!("all {shards} shards are switched{leaders}") })
}

/// The sites that hold every shard.
fn members(status: &Status) -> Vec<u16> {
    let holds =
        |site: &u16, it: &ShardStatus| it.voters.contains(site) || it.learners.contains(site);
    let all = status.sites.iter().map(|it| it.site);
    all.filter(|site| status.shards.iter().all(|shard| holds(site, shard))).collect()
}

/// Those of `voters` that can lead.
fn leaders<'s>(status: &'s Status, voters: &[u16]) -> Vec<&'s SiteStatus> {
    let may_lead = |it: &&SiteStatus| {
        it.state == SiteState::Serves && !it.disk_hung && voters.contains(&it.site)
    };
    status.sites.iter().filter(may_lead).collect()
}

/// Finds what would stop the switch halfway, or fail payments after it.
fn check(status: &Status, voters: &[u16]) -> Result<(), String> {
    if let Some(site) = voters.iter().find(|site| !members(status).contains(site)) {
        return Err(format!("site {site} is not a member, or not yet of every shard"));
    }
    if let Some(ShardStatus { shard, .. }) = status.shards.iter().find(|it| it.leader == 0) {
        return Err(format!(
            "shard {shard} has no leader, and a switch needs a majority of its voters. Retry, or \
             read docs/operate/cities.md#the-first-city-is-lost"
        ));
    }
    let is_down =
        |it: &&SiteStatus| it.state == SiteState::Unreachable && voters.contains(&it.site);
    if let Some(SiteStatus { site, .. }) = status.sites.iter().find(is_down) {
        return Err(format!(
            "site {} cannot reach site {site}: reconnect it, or name the voters with `switch to`",
            status.site
        ));
    }
    let is_hung = |it: &&SiteStatus| it.disk_hung && voters.contains(&it.site);
    if let Some(SiteStatus { site, .. }) = status.sites.iter().find(is_hung) {
        return Err(format!(
            "the disk of site {site} hangs: repair it, or name the voters with `switch to`"
        ));
    }
    if leaders(status, voters).is_empty() {
        return Err("none of these sites may lead: each is drained or a witness".to_owned());
    }
    lost_channel(status, voters).map_or(Ok(()), |(channel, leader)| {
        Err(format!(
            "none of these sites reaches channel {channel}, but site {leader} does. To switch \
             anyway, first move the shards with `payswitch admin drain {leader} --force`"
        ))
    })
}

/// Queries the sites that must hand over shards, because only a leader knows what its shard needs.
fn check_successors(client: &Client, status: &Status, voters: &[u16]) -> Result<(), Failure> {
    let (next, started) = (leaders(status, voters), Instant::now());
    let is_stuck = |it: &&ShardStatus| next.iter().all(|to| it.unfit_successors.contains(&to.site));
    let leaving = status.sites.iter().filter(|it| it.leads > 0 && !voters.contains(&it.site));
    for (site, leader) in leaving.filter_map(|it| Some((it.site, client.at(it.site)?))) {
        while let Some(stuck) = leader.get::<Status>("/status")?.shards.iter().find(is_stuck) {
            if started.elapsed() > RECOVERY_TIMEOUT {
                let text = format!(
                    "none of these sites is fit to lead shard {}: look for their alarms in \
                     `payswitch admin status`. A wrong clock must be corrected. To switch despite \
                     another fault, first move the shards with `payswitch admin drain {site} --force`",
                    stuck.shard
                );
                return Err(Failure::new(Exit::Failed, text));
            }
            sleep(POLL);
        }
    }
    Ok(())
}

/// Finds a channel in use that a current leader reaches, but no future leader does.
fn lost_channel<'s>(status: &'s Status, voters: &[u16]) -> Option<(&'s str, u16)> {
    let lacks = |site: u16, channel: &String| {
        status.reach.iter().any(|it| it.site == site && it.unreachable_channels.contains(channel))
    };
    let next = leaders(status, voters);
    let channels = status.channels.iter().filter(|it| it.recently_used).map(|it| &it.name);
    channels.filter(|name| next.iter().all(|it| lacks(it.site, name))).find_map(|name| {
        let leader = status.sites.iter().find(|it| it.leads > 0 && !lacks(it.site, name))?;
        Some((name.as_str(), leader.site))
    })
}

/// Says which failures the cluster will tolerate.
fn preview(status: &Status, voters: &[u16]) -> String {
    let mut text = format!("voting: {}\n", names(voters));
    let others = Vec::from_iter(members(status).into_iter().filter(|it| !voters.contains(it)));
    if !others.is_empty() {
        text += &format!("only copying, and free to fail: {}\n", names(&others));
    }
    let is_witness = |site: &u16| {
        status.sites.iter().any(|it| it.site == *site && it.state == SiteState::Witness)
    };
    let possible_leaders = voters.iter().filter(|site| !is_witness(site)).count();
    text + &match ((voters.len() - 1) / 2).min(possible_leaders - 1) {
        0 if voters.len() == 1 => format!(
            "{} commits alone: payments stop while it is down, and losing its disk loses those \
             that no other site has copied",
            names(voters)
        ),
        0 => "one failed voter can stop payments, but loses none".to_owned(),
        1 => "payments continue if any one voter fails".to_owned(),
        count => format!("payments continue if any {count} voters fail"),
    }
}

fn switch_shard<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    step: &SwitchStep,
) -> Result<(), Failure> {
    // A shard that keeps returning to its old leader repeats its texts, and that is no progress.
    let mut seen = BTreeSet::new();
    let [mut advanced, mut reported] = [Instant::now(); 2];
    loop {
        let progress = member::step(client, "/v1/switch/step", step.shard, step)?;
        if progress.done {
            return Ok(());
        }
        if reported.elapsed() > REPORT_EVERY {
            reported = Instant::now();
            member::print_progress(screen, &progress)?;
        }
        if seen.insert(progress.text.clone()) {
            advanced = Instant::now();
        } else if advanced.elapsed() > STALL_TIMEOUT {
            let text = format!(
                "shard {} is making no progress ({}); rerun the command to continue, or undo it \
                 with `payswitch admin switch back`",
                step.shard, progress.text
            );
            return Err(Failure::new(Exit::Failed, text));
        }
        sleep(POLL);
    }
}

/// The sites that lead once the preferred voters have taken over. An outage may keep a shard
/// elsewhere, which does not make the switch fail.
fn placed_leaders(client: &Client, voters: &[u16]) -> Option<Vec<u16>> {
    let started = Instant::now();
    loop {
        let status: Status = client.get("/status").ok()?;
        let able = leaders(&status, voters);
        let best = able.iter().map(|it| it.leader_priority).max();
        let preferred = able.iter().filter(|it| Some(it.leader_priority) == best);
        let is_placed = preferred.map(|it| it.leads).sum::<u64>() == status.shards.len() as u64;
        if is_placed || started.elapsed() > PLACEMENT_TIMEOUT {
            let sites = status.sites.iter().filter(|it| it.leads > 0).map(|it| it.site);
            return Some(Vec::from_iter(sites)).filter(|sites| !sites.is_empty());
        }
        sleep(POLL);
    }
}

/// Formats site IDs, for example as "sites 1, 2".
fn names(sites: &[u16]) -> String {
    let ids = Vec::from_iter(sites.iter().map(u16::to_string)).join(", ");
    format!("site{} {ids}", if sites.len() == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::api::ChannelStatus;

    /// Site 1 leads the only shard.
    fn status(states: &[&str]) -> Status {
        let site = |(site, state): (u16, _)| SiteStatus {
            site,
            state: serde_json::from_value(json!(state)).unwrap(),
            leads: (site == 1).into(),
            ..SiteStatus::default()
        };
        let voters = (1..=states.len() as u16).collect();
        Status {
            site: 1,
            sites: (1..).zip(states).map(site).collect(),
            shards: vec![ShardStatus { voters, leader: 1, ..ShardStatus::default() }],
            channels: vec![ChannelStatus {
                name: "wallet".into(),
                recently_used: true,
                ..ChannelStatus::default()
            }],
            ..Status::default()
        }
    }

    #[test]
    fn the_preview_counts_the_failures_that_payments_survive() {
        let five = status(&["serves", "serves", "serves", "serves", "witness"]);
        for (voters, tolerance) in [
            (&[3][..], "site 3 commits alone"),
            (&[3, 4], "one failed voter can stop payments"),
            (&[3, 4, 5], "any one voter"),
            (&[1, 2, 3, 4, 5], "any 2 voters"),
        ] {
            assert!(preview(&five, voters).contains(tolerance), "{voters:?}");
        }
        let one_leader = status(&["serves", "witness", "witness"]);
        assert!(preview(&one_leader, &[1, 2, 3]).contains("one failed voter can stop"));
    }

    #[test]
    fn a_switch_that_cannot_finish_does_not_begin() {
        let mut status = status(&["serves", "away", "drained", "witness", "serves"]);
        let rejects = |status: &Status, voters: &[u16], part: &str| {
            let why = check(status, voters).unwrap_err();
            assert!(why.contains(part), "{voters:?}: {why}");
        };
        assert_eq!(check(&status, &[3, 4, 5]), Ok(()));
        rejects(&status, &[6], "not a member");
        rejects(&status, &[2, 5], "cannot reach site 2");
        rejects(&status, &[3, 4], "may lead");
        let row = json!([{ "site": 5, "links": [], "unreachable_channels": ["wallet"], "gateways": 0, "gateways_missing": false }]);
        status.reach = serde_json::from_value(row).unwrap();
        rejects(&status, &[5], "channel wallet, but site 1 does");
        assert_eq!(check(&status, &[1, 5]), Ok(()));
        status.shards[0].leader = 0;
        rejects(&status, &[1], "needs a majority");
    }
}
