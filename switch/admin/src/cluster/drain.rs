//! The drain of a site and its end: what will happen, the command, and what did happen.

#[cfg(test)]
mod tests;

use crate::api::{
    DrainDone, DrainOutcome, DrainPlan, DrainRequest, ReachStatus, ShardMove, ShardStatus,
    SiteState, Status,
};
use crate::engine::Ground;
use crate::replica::Priorities;
use crate::shared::request::{Json, Query, Refusal, Routed, json, site_number, wait};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a drain waits for the shards to be led elsewhere.
pub const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How often it looks.
pub const DRAIN_POLL: Duration = Duration::from_millis(20);

/// The cluster as a drain finds it.
struct Before<'a> {
    status: Status,
    witnesses: &'a [u64],
    /// Sites whose disks are full. One that does not answer is not among them.
    full: Vec<u16>,
}

pub(crate) async fn show_plan(State(site): Site, query: Query) -> Routed {
    let number = query.required("site")?.parse();
    let number = number.map_err(|_| Refusal::bad_request("site: expected a site ID"))?;
    let request = DrainRequest { site: number, drained: query.flag("drained")?.unwrap_or(true) };
    Ok(json(&Before::ask(&site).await.plan(&request)))
}

pub(crate) async fn drain(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(request): Json<DrainRequest>,
) -> Routed {
    let (number, waits) = (site_number(request.site)?, query.flag("wait")?.unwrap_or(false));
    let until = Instant::now() + DRAIN_MAX;
    let before = Before::ask(&site).await;
    // The log judges the rest. It does not know the disks.
    if let Some(why) = before.lacks_room(&request) {
        return Err(Ground::DisksFull.because(why).into());
    }
    let done = wait(site.control.drain(operator, number, request.drained)).await?;
    if !waits {
        return Ok(json(&DrainDone { done, outcome: None }));
    }
    let plan = before.plan(&request);
    loop {
        let outcome = outcome(&plan, &before.status, &site.control.status());
        if outcome.left == 0 || Instant::now() >= until {
            return Ok(json(&DrainDone { done, outcome: Some(outcome) }));
        }
        sleep(DRAIN_POLL).await;
    }
}

impl<'a> Before<'a> {
    async fn ask(site: &'a Context) -> Self {
        let others = site.neighbours.ask("/status").await.into_iter();
        let others =
            others.filter_map(|other| serde_json::from_value::<Status>(other.sample?).ok());
        let status = site.control.status();
        let all = others.chain([status.clone()]);
        let full = all.filter(|of| of.log.disk_full).map(|of| of.site).collect();
        Self { status, witnesses: &site.witnesses, full }
    }

    fn plan(&self, request: &DrainRequest) -> DrainPlan {
        let DrainRequest { site, drained } = *request;
        let plan = DrainPlan { site, drained, ..DrainPlan::default() };
        if let Some(why) = self.refusal(request) {
            return DrainPlan { text: why.clone(), refused: Some(why), ..plan };
        }
        let moves = self.status.shards.iter().filter_map(|shard| {
            let (from, to) = (shard.leader, self.next_leader(shard, request)?);
            let is_concerned = if drained { from == site } else { to == site && from != site };
            (is_concerned && from != 0).then_some(ShardMove { shard: shard.shard, from, to })
        });
        let moves: Vec<_> = moves.collect();
        let leads = self.status.shards.iter().any(|shard| shard.leader == site);
        let will = match (drained, moves.is_empty()) {
            (true, false) => {
                format!("will hand {}, and lead none until it is undrained", spread(&moves, true))
            }
            (true, true) if leads => "will keep its shards until another site can take them".into(),
            (true, true) if unknown_leaders(&self.status) > 0 => {
                "will give up any shards that it leads; some leaders are unknown here".into()
            }
            (true, true) => "leads no shard, and will lead none until it is undrained".into(),
            (false, false) => format!("will take {}", spread(&moves, false)),
            (false, true) => "may lead again; no shard will move now".into(),
        };
        let text = format!("site {site} {will}{}", self.warnings(&moves));
        DrainPlan { moves, text, ..plan }
    }

    fn refusal(&self, request: &DrainRequest) -> Option<String> {
        let (site, status) = (request.site, &self.status);
        if !status.sites.iter().any(|known| known.site == site) {
            return Some(format!("there is no site {site}"));
        }
        let may_lead = |it: &&u16| !status.drained.contains(it) && !self.is_witness(**it);
        let voters = status.shards.first().map_or(&[][..], |shard| &shard.voters);
        if request.drained && voters.iter().filter(may_lead).eq([&site]) {
            return Some(format!(
                "site {site} is the last one that may lead: no shard would have a leader. First \
                 undrain another site, or add one"
            ));
        }
        self.lacks_room(request)
    }

    /// Refuses to drain a site that takes payments if all other serving sites have full disks.
    fn lacks_room(&self, &DrainRequest { site, drained }: &DrainRequest) -> Option<String> {
        let serving = self.status.sites.iter().filter(|of| of.state == SiteState::Serves);
        let with_room = serving.clone().map(|of| of.site).filter(|it| !self.full.contains(it));
        (drained && serving.count() > 1 && with_room.eq([site])).then(|| {
            format!(
                "site {site} is the last available one with free disk space: new payments would \
                 be rejected. First free some space at another site, or undrain one"
            )
        })
    }

    /// The site that a shard prefers once the request is carried out.
    fn next_leader(&self, shard: &ShardStatus, request: &DrainRequest) -> Option<u16> {
        let will_serve = |site: &u16| {
            let state = self.status.sites.iter().find(|of| of.site == *site).map(|of| of.state);
            match *site == request.site {
                true => {
                    !request.drained
                        && matches!(state, Some(SiteState::Serves | SiteState::Drained))
                }
                false => state == Some(SiteState::Serves),
            }
        };
        let voters: Vec<u64> = shard.voters.iter().copied().map(u64::from).collect();
        let mut priorities = Priorities::default();
        self.status.sites.iter().for_each(|of| priorities.set(of.site.into(), of.leader_priority));
        let order = priorities.preference(shard.shard, &voters, self.witnesses).into_iter();
        let order = order.map(|site| site as u16).filter(will_serve);
        let order: Vec<_> = order.filter(|site| !self.full.contains(site)).collect();
        // A successor may pass the shard on.
        let first = self.successor(shard.leader, &order)?;
        order.iter().try_fold(first, |leader, _| self.successor(leader, &order))
    }

    /// Whom a leader chooses, perhaps itself. As in the replica, channels outrank the order.
    fn successor(&self, leader: u16, order: &[u16]) -> Option<u16> {
        let links = self.reach(leader).map_or(&[][..], |row| &row.links);
        let linked =
            || order.iter().copied().filter(|site| links.iter().all(|it| it.to != *site || it.up));
        let no_worse = || linked().filter(|site| self.lost_channels(leader, *site).is_empty());
        let better = no_worse().find(|site| !self.lost_channels(*site, leader).is_empty());
        better.or_else(|| no_worse().next()).or_else(|| linked().next())
    }

    /// The channels that `from` reaches and `to` does not, if both have reported.
    fn lost_channels(&self, from: u16, to: u16) -> Vec<&str> {
        let Some((from, to)) = self.reach(from).zip(self.reach(to)) else { return Vec::new() };
        let lost =
            to.unreachable_channels.iter().filter(|it| !from.unreachable_channels.contains(it));
        lost.map(String::as_str).collect()
    }

    /// Warns of the channels that these moves take away from merchants.
    fn warnings(&self, moves: &[ShardMove]) -> String {
        let mut warnings = BTreeSet::new();
        for &ShardMove { from, to, .. } in moves {
            let lost = self.lost_channels(from, to).into_iter();
            warnings.extend(lost.map(|name| format!("; site {to} cannot reach channel {name}")));
        }
        warnings.into_iter().collect()
    }

    fn reach(&self, site: u16) -> Option<&ReachStatus> {
        self.status.reach.iter().find(|row| row.site == site)
    }

    fn is_witness(&self, site: u16) -> bool {
        self.witnesses.contains(&site.into())
    }
}

/// How far a plan has come.
pub fn outcome(plan: &DrainPlan, before: &Status, now: &Status) -> DrainOutcome {
    let (site, mut moves, mut left) = (plan.site, Vec::new(), 0);
    for (at, is) in now.shards.iter().enumerate().filter(|(_, is)| is.leader != 0) {
        let from = before.shards.get(at).map_or(0, |was| was.leader);
        let (shard, to) = (is.shard, is.leader);
        let (has_moved, is_left) = match plan.drained {
            true => (from == site && to != site, to == site),
            false => (
                to == site && ![0, site].contains(&from),
                to != site && plan.moves.iter().any(|it| it.shard == shard),
            ),
        };
        if has_moved {
            moves.push(ShardMove { shard, from, to });
        } else if is_left {
            left += 1;
        }
    }
    let unknown = unknown_leaders(now);
    let did = match (plan.drained, left, moves.is_empty()) {
        _ if unknown > 0 => format!(
            "is not confirmed to {}: site {} knows no leader of {}; ask another site",
            if plan.drained { "have given up its shards" } else { "have taken its shards" },
            now.site,
            shards(unknown)
        ),
        (true, 0, true) => "leads no shard".to_owned(),
        (true, 0, false) => format!("handed {}", spread(&moves, true)),
        (true, ..) => format!(
            "still leads {}: no other site has caught up with it; leadership moves as soon as one \
             has",
            shards(left)
        ),
        (false, 0, true) => "took no shard".to_owned(),
        (false, 0, false) => format!("took {}", spread(&moves, false)),
        (false, ..) => format!("has yet to take {}, when it has caught up", shards(left)),
    };
    DrainOutcome { moves, left: left + unknown, text: format!("site {site} {did}") }
}

/// The shards that any site may be leading. A site that has just started lists none yet.
fn unknown_leaders(status: &Status) -> usize {
    let unknown = status.shards.iter().filter(|shard| shard.leader == 0).count();
    unknown.max(status.shards.is_empty().into())
}

/// For example "3 shards to site 1 and 1 shard to site 3".
fn spread(moves: &[ShardMove], away: bool) -> String {
    let mut counts = BTreeMap::<u16, usize>::new();
    for it in moves {
        *counts.entry(if away { it.to } else { it.from }).or_default() += 1;
    }
    let way = if away { "to" } else { "from" };
    let parts = counts.iter().map(|(site, count)| format!("{} {way} site {site}", shards(*count)));
    parts.collect::<Vec<_>>().join(" and ")
}

fn shards(count: usize) -> String {
    format!("{count} shard{}", if count == 1 { "" } else { "s" })
}
