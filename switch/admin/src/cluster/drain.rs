//! Drains or undrains a site: predicts which shards will move, runs the command, reports the
//! result.

#[cfg(test)]
mod tests;

use crate::api::{
    DrainDone, DrainOutcome, DrainPlan, DrainRequest, ReachStatus, ShardMove, ShardStatus,
    SiteState, SiteStatus, Status,
};
use crate::engine::{RejectKind, Rejection};
use crate::replica::Priorities;
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, parse_site_id, wait};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a drain waits for the shards to be led elsewhere.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How often a drain checks its progress.
const DRAIN_POLL: Duration = Duration::from_millis(20);
/// A voter with this lag would not help to commit at once.
const LAGGING_S: u32 = 5;

/// The cluster's state before a drain.
struct ClusterState<'a> {
    status: Status,
    witnesses: &'a [u64],
    /// The sites whose disks are full, among those that responded.
    full_sites: Vec<u16>,
    /// The names of the channels that any site has used recently.
    used_channels: BTreeSet<String>,
}

pub(crate) async fn show_plan(State(site): Site, query: Query) -> ApiResult {
    let site_id = query.required("site")?.parse();
    let site_id = site_id.map_err(|_| ApiError::bad_request("site: expected a site ID"))?;
    let drained = query.flag("drained")?.unwrap_or(true);
    let request =
        DrainRequest { site: site_id, drained, force: query.flag("force")? == Some(true) };
    Ok(json(&ClusterState::fetch(&site).await.plan(&request)))
}

pub(crate) async fn drain(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(request): Json<DrainRequest>,
) -> ApiResult {
    let (site_id, waits) = (parse_site_id(request.site)?, query.flag("wait")?.unwrap_or(false));
    let until = Instant::now() + DRAIN_MAX;
    let guard = site.draining.lock().await;
    let before = ClusterState::fetch(&site).await;
    // The log's state machine checks the rest, but does not know about disks and channels.
    if let Some(rejection) = before.needs_force(&request) {
        return Err(rejection.into());
    }
    let warning = before.quorum_warning(&request);
    let done = wait(site.control.drain(operator, site_id, request.drained)).await?;
    drop(guard);
    if !waits {
        return Ok(json(&DrainDone { done, outcome: None, warning }));
    }
    let plan = before.plan(&request);
    loop {
        let outcome = outcome(&plan, &before.status, &site.control.status());
        if outcome.left == 0 || Instant::now() >= until {
            return Ok(json(&DrainDone { done, outcome: Some(outcome), warning }));
        }
        sleep(DRAIN_POLL).await;
    }
}

impl<'a> ClusterState<'a> {
    async fn fetch(site: &'a Context) -> Self {
        let others = site.neighbours.get_all("/status").await.into_iter();
        let others =
            others.filter_map(|other| serde_json::from_value::<Status>(other.sample?).ok());
        let status = site.control.status();
        let all: Vec<_> = others.chain([status.clone()]).collect();
        let full_sites = all.iter().filter(|of| of.log.disk_full).map(|of| of.site).collect();
        let used = all.into_iter().flat_map(|of| of.channels).filter(|it| it.recently_used);
        Self {
            status,
            witnesses: &site.witnesses,
            full_sites,
            used_channels: used.map(|it| it.name).collect(),
        }
    }

    fn plan(&self, request: &DrainRequest) -> DrainPlan {
        let DrainRequest { site, drained, .. } = *request;
        let plan = DrainPlan { site, drained, ..DrainPlan::default() };
        if let Some(why) = self.rejection(request) {
            return DrainPlan { text: why.clone(), rejected: Some(why), ..plan };
        }
        if let Some(Rejection { kind: ground, message }) = self.needs_force(request) {
            let needs_force = Some(ground.code().to_owned());
            return DrainPlan {
                text: message.clone(),
                rejected: Some(message),
                needs_force,
                ..plan
            };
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
                format!(
                    "will hand {}, and lead none until it is undrained",
                    describe_moves(&moves, true)
                )
            }
            (true, true) if leads => "will keep its shards until another site can take them".into(),
            (true, true) if unknown_leaders(&self.status) > 0 => {
                "will give up any shards that it leads; some leaders are unknown here".into()
            }
            (true, true) => "leads no shard, and will lead none until it is undrained".into(),
            (false, false) => format!("will take {}", describe_moves(&moves, false)),
            (false, true) => "may lead again; no shard will move now".into(),
        };
        let text = format!("site {site} {will}{}", self.warnings(&moves));
        DrainPlan { moves, text, warning: self.quorum_warning(request), ..plan }
    }

    fn rejection(&self, request: &DrainRequest) -> Option<String> {
        let (site, status) = (request.site, &self.status);
        if !status.sites.iter().any(|known| known.site == site) {
            return Some(format!("there is no site {site}"));
        }
        let may_lead = |it: &&u16| !status.drained.contains(it) && !self.is_witness(**it);
        (request.drained && self.voters().iter().filter(may_lead).eq([&site])).then(|| {
            format!(
                "site {site} is the last one that may lead: no shard would have a leader. First \
                 undrain another site, switch back, or add one"
            )
        })
    }

    /// Rejects the drain of a site that takes payments which its successors would reject.
    fn needs_force(&self, request: &DrainRequest) -> Option<Rejection> {
        let site = request.site;
        let may_lead = |of: &&SiteStatus| {
            of.state == SiteState::Serves && !of.disk_hung && self.voters().contains(&of.site)
        };
        let serving = self.status.sites.iter().filter(may_lead).map(|of| of.site);
        // Without a successor, the site keeps its shards.
        if !request.drained || request.force || serving.clone().count() < 2 {
            return None;
        }
        let with_space = serving.filter(|it| !self.full_sites.contains(it));
        if with_space.clone().eq([site]) {
            return Some(RejectKind::DisksFull.because(format!(
                "site {site} is the last available one with free disk space: new payments would \
                 be rejected. First free some space at another site, or undrain one; or use --force"
            )));
        }
        let reaches = |site: u16, name: &String| {
            self.reach(site).is_none_or(|row| !row.unreachable_channels.contains(name))
        };
        let is_lost =
            |name: &&String| with_space.clone().filter(|it| reaches(*it, name)).eq([site]);
        let lost: Vec<_> = self.used_channels.iter().filter(is_lost).map(String::as_str).collect();
        (!lost.is_empty()).then(|| {
            RejectKind::LastReach.because(format!(
                "site {site} is the last available one that reaches channel {}: its payments \
                 would be rejected. First restore another site's connection, or undrain a site \
                 that has one; or use --force",
                lost.join(", ")
            ))
        })
    }

    /// A drain usually precedes a stop, for which the other voters must form a majority.
    fn quorum_warning(&self, &DrainRequest { site, drained, .. }: &DrainRequest) -> Option<String> {
        let voters = self.voters();
        let others = self.status.sites.iter().filter(|of| of.site != site);
        let others = others.filter(|of| voters.contains(&of.site));
        let faults: Vec<_> = others.filter_map(|of| self.fault(of)).collect();
        let is_needed = voters.contains(&site) && (faults.len() + 1) * 2 >= voters.len();
        (drained && is_needed).then(|| {
            let why = match faults.is_empty() {
                true => "too few sites vote".to_owned(),
                false => faults.join(", and "),
            };
            format!(
                "the other sites cannot commit without site {site}, because {why}. Stopping site \
                 {site} now would stop all payments"
            )
        })
    }

    /// Why a voter cannot help to commit.
    fn fault(
        &self,
        &SiteStatus { site, state, disk_hung, lag_s, .. }: &SiteStatus,
    ) -> Option<String> {
        if state == SiteState::Unreachable || self.reach(site).is_none() {
            Some(format!("site {site} is not responding"))
        } else if disk_hung {
            Some(format!("the disk of site {site} hangs"))
        } else {
            lag_s.filter(|it| *it >= LAGGING_S).map(|it| format!("site {site} is {it} s behind"))
        }
    }

    fn voters(&self) -> &[u16] {
        self.status.shards.first().map_or(&[][..], |shard| &shard.voters)
    }

    /// The site that a shard prefers once the request is executed.
    fn next_leader(&self, shard: &ShardStatus, request: &DrainRequest) -> Option<u16> {
        let will_serve = |site: &u16| {
            let of = self.status.sites.iter().find(|of| of.site == *site && !of.disk_hung);
            let state = of.map(|of| of.state);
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
        let order: Vec<_> = order.filter(|site| !self.full_sites.contains(site)).collect();
        // A successor may pass the shard on.
        let first = self.successor(shard.leader, &order)?;
        order.iter().try_fold(first, |leader, _| self.successor(leader, &order))
    }

    /// Returns the site that a leader would choose, perhaps itself. As in the replica, reaching the
    /// channels matters more than the order.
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

    /// Warns of the channels that become unreachable through these moves.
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

/// Compares the shards' current leaders with the plan.
fn outcome(plan: &DrainPlan, before: &Status, now: &Status) -> DrainOutcome {
    let (site, mut moves, mut left) = (plan.site, Vec::new(), 0);
    for (at, current) in now.shards.iter().enumerate().filter(|(_, current)| current.leader != 0) {
        let from = before.shards.get(at).map_or(0, |was| was.leader);
        let (shard, to) = (current.shard, current.leader);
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
        (true, 0, false) => format!("handed {}", describe_moves(&moves, true)),
        (true, ..) => format!(
            "still leads {}: no other site has caught up with it; leadership moves as soon as one \
             has",
            shards(left)
        ),
        (false, 0, true) => "took no shard".to_owned(),
        (false, 0, false) => format!("took {}", describe_moves(&moves, false)),
        (false, ..) => format!("has yet to take {}, when it has caught up", shards(left)),
    };
    DrainOutcome { moves, left: left + unknown, text: format!("site {site} {did}") }
}

/// Counts the shards without a known leader. A site that has just started lists none yet.
fn unknown_leaders(status: &Status) -> usize {
    let unknown = status.shards.iter().filter(|shard| shard.leader == 0).count();
    unknown.max(status.shards.is_empty().into())
}

/// For example "3 shards to site 1 and 1 shard to site 3".
fn describe_moves(moves: &[ShardMove], outgoing: bool) -> String {
    let mut counts = BTreeMap::<u16, usize>::new();
    for it in moves {
        *counts.entry(if outgoing { it.to } else { it.from }).or_default() += 1;
    }
    let direction = if outgoing { "to" } else { "from" };
    let parts =
        counts.iter().map(|(site, count)| format!("{} {direction} site {site}", shards(*count)));
    parts.collect::<Vec<_>>().join(" and ")
}

fn shards(count: usize) -> String {
    format!("{count} shard{}", if count == 1 { "" } else { "s" })
}
