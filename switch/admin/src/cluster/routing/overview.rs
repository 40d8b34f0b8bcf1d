//! Combines this site's routing rules with all sites' statistics about the channels.

use crate::api::{
    ApprovalCount, ChannelHealth, ChannelOverview, RoutesOverview, RuleChannel, RuleOverview,
    SilentSite, SiteState, Status,
};
use crate::cluster::live::{Approvals, RECENT_S};
use crate::config::RouteSection;
use crate::engine::ALL_FAIL;
use crate::engine::routing::{Candidate, Choice, SkipReason};
use crate::shared::Site;
use crate::shared::request::{ApiResult, json, wait};
use axum::extract::State;
use serde::Deserialize;

/// What is needed of a site's `GET /v1/sample`.
#[derive(Deserialize)]
struct SiteStats {
    status: Status,
    approvals: Vec<Approvals>,
}

pub(crate) async fn overview(State(site): Site) -> ApiResult {
    let (mut others, mut silent) = (Vec::new(), Vec::new());
    for other in site.neighbours.get_all(&format!("/v1/sample?since={}", u64::MAX)).await {
        let sample = other.sample.ok_or(other.why.unwrap_or_default());
        match sample.and_then(|it| serde_json::from_value(it).map_err(|error| error.to_string())) {
            Ok(stats) => others.push(stats),
            Err(why) => silent.push(SilentSite { site: other.site, why }),
        }
    }
    let own = site.live.sample(u64::MAX);
    let own = SiteStats { status: own.status, approvals: own.approvals };
    let usable = wait(site.control.usable_routes()).await?;
    Ok(json(&RoutesOverview { silent, ..combine(&site.control.rules(), &usable, &own, &others) }))
}

/// The last of `rules` is the default route.
fn combine(
    rules: &[RouteSection],
    usable: &[(usize, u16)],
    own: &SiteStats,
    others: &[SiteStats],
) -> RoutesOverview {
    let all: Vec<_> = others.iter().chain([own]).collect();
    let channels = own.status.channels.iter().map(|it| channel(it.number, &own.status, &all));
    let mut channels: Vec<_> = channels.flatten().collect();
    let finished: u64 = channels.iter().map(|it| it.recent.finished).sum();
    for channel in &mut channels {
        channel.share = channel.recent.finished as f64 / finished.max(1) as f64;
    }
    let index = |at: usize| (at + 1 < rules.len()).then_some(at);
    let rules = rules.iter().enumerate().map(|(at, it)| {
        let obstacle = |channel| match usable.contains(&(at, channel)) {
            true => failure_rate(channel, &all).map(|it| SkipReason::Unhealthy(it, None)),
            false => Some(SkipReason::NoAccount),
        };
        rule(index(at), it, obstacle, &mut channels)
    });
    let rules = rules.collect();
    let digest = &own.status.routes.digest;
    let differ = others.iter().filter(|it| it.status.routes.digest != *digest);
    RoutesOverview {
        site: own.status.site,
        digest: digest.clone(),
        seconds: RECENT_S,
        rules,
        channels,
        other_routes: differ.map(|it| it.status.site).collect(),
        silent: Vec::new(),
    }
}

fn channel(id: u16, own: &Status, all: &[&SiteStats]) -> Option<ChannelOverview> {
    let known = own.channels.iter().find(|it| it.number == id)?;
    // A site that leads no shard sends no payments, so its connectivity is ignored.
    let serves = |site| own.sites.iter().any(|it| it.site == site && it.state == SiteState::Serves);
    let serving = all.iter().map(|it| &it.status).filter(|it| serves(it.site));
    let is_up = |at: &&Status| {
        at.channels.iter().any(|it| it.number == id && it.up && it.misfit.is_empty())
    };
    let mut down_at: Vec<_> = serving.clone().filter(|at| !is_up(at)).map(|at| at.site).collect();
    down_at.sort_unstable();
    let counted = all.iter().flat_map(|it| &it.approvals).filter(|it| it.channel == known.name);
    let sum = |part: fn(&Approvals) -> (u64, u64)| ApprovalCount {
        approved: counted.clone().map(|it| part(it).0).sum(),
        finished: counted.clone().map(|it| part(it).1).sum(),
    };
    let at_sites = all.iter().flat_map(|it| &it.status.channels).filter(|it| it.number == id);
    let mut breakers = Vec::from_iter(at_sites.filter_map(|it| it.breakers.clone()));
    breakers.retain(|it| !it.open.is_empty());
    breakers.sort_by_key(|it| it.site);
    Some(ChannelOverview {
        number: id,
        name: known.name.clone(),
        health: match down_at.len() {
            0 => ChannelHealth::Up,
            down if down < serving.count() => ChannelHealth::PartlyDown,
            _ => ChannelHealth::Down,
        },
        down_at,
        breakers,
        drained: known.drained.clone(),
        maintenance: known.maintenance.clone(),
        recent: sum(|it| it.recent),
        hour_before: sum(|it| it.hour_before),
        share: 0.0,
        last_of: Vec::new(),
    })
}

/// `None` if the channel is healthy at a site that uses it, or fails nowhere.
fn failure_rate(id: u16, all: &[&SiteStats]) -> Option<u8> {
    let rates = all.iter().filter_map(|site| {
        let channel = site.status.channels.iter().find(|it| it.number == id && it.up)?;
        let is_used = site.approvals.iter().any(|it| it.channel == channel.name && it.recent.1 > 0);
        let percent = match &channel.breakers {
            Some(breakers) if channel.failing_percent < ALL_FAIL => breakers.lost_percent,
            _ => Some(channel.failing_percent).filter(|percent| *percent > 0),
        };
        (percent.is_some() || is_used).then_some(percent)
    });
    rates.min().flatten()
}

/// Describes a rule with the current traffic shares. If only one channel is left, marks it in
/// `all`.
fn rule(
    index: Option<usize>,
    section: &RouteSection,
    obstacle: impl Fn(u16) -> Option<SkipReason>,
    all: &mut [ChannelOverview],
) -> RuleOverview {
    let candidates = section.channels.iter().enumerate().map(|(at, &channel)| {
        let takes = |it: &ChannelOverview| it.drained.is_none() && it.health != ChannelHealth::Down;
        let is_open = all.iter().any(|it| it.number == channel && takes(it));
        let weight = section.weights.get(at).copied().unwrap_or(0);
        Candidate {
            channel,
            weight,
            skip_reason: if is_open { obstacle(channel) } else { Some(SkipReason::Down) },
        }
    });
    let choice = Choice::new(index, candidates);
    let is_open =
        |it: &&Candidate| matches!(it.skip_reason, None | Some(SkipReason::Unhealthy(..)));
    let open: Vec<_> = choice.candidates().iter().filter(is_open).collect();
    if let [last] = open[..] {
        all.iter_mut().filter(|it| it.number == last.channel).for_each(|it| it.last_of.push(index));
    }
    let share = |it: &Candidate| RuleChannel {
        number: it.channel,
        weight: it.weight,
        share: choice.share(it),
        why: match it.skip_reason {
            Some(SkipReason::NoAccount) => Some("unusable".to_owned()),
            Some(SkipReason::Unhealthy(..)) => Some("unhealthy".to_owned()),
            _ => None,
        },
    };
    RuleOverview {
        index,
        methods: section.methods.clone(),
        scenes: section.scenes.clone(),
        currencies: section.currencies.clone(),
        amount_min: section.amount_min,
        amount_max: section.amount_max,
        merchants: section.merchants.clone(),
        any_wallet: section.any_wallet,
        channels: choice.candidates().iter().map(share).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{BreakerList, ChannelStatus, DrainStatus, RoutesStatus, SiteStatus};

    /// One of three sites, of which the last is a witness. Each channel finished `finished` attempts.
    fn stats(site: u16, up: [bool; 3], finished: [u64; 3]) -> SiteStats {
        let state = |site| if site == 3 { SiteState::Witness } else { SiteState::Serves };
        let sites =
            (1..=3).map(|site| SiteStatus { site, state: state(site), ..SiteStatus::default() });
        let channel = |(id, up): (u16, _)| ChannelStatus {
            number: id,
            name: id.to_string(),
            up,
            ..ChannelStatus::default()
        };
        let approvals = (1_u16..).zip(finished).map(|(id, all)| Approvals {
            channel: id.to_string(),
            recent: (all / 2, all),
            hour_before: (0, 0),
        });
        let status = Status {
            site,
            sites: sites.collect(),
            channels: (1..).zip(up).map(channel).collect(),
            routes: RoutesStatus { digest: (site / 3).to_string(), ..RoutesStatus::default() },
            ..Status::default()
        };
        SiteStats { status, approvals: approvals.collect() }
    }

    const USABLE: [(usize, u16); 5] = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3)];

    #[test]
    fn a_channel_without_accounts_or_health_has_no_share() {
        let rules =
            [RouteSection { channels: vec![1, 2], weights: vec![1, 1], ..Default::default() }];
        let mut own = stats(1, [true; 3], [9; 3]);
        own.status.channels[0].failing_percent = 40;
        let shares = |usable, elsewhere| {
            let all = combine(&rules, usable, &own, &[stats(2, [true; 3], [elsewhere; 3])]);
            [0, 1].map(|at| all.rules[0].channels[at].share)
        };
        assert_eq!(shares(&USABLE[..], 0), [0.0, 1.0]);
        assert_eq!(shares(&USABLE[..], 9), [0.5, 0.5], "it works at the other site");
        assert_eq!(shares(&USABLE[..1], 0), [1.0, 0.0], "there is no better one");
    }

    #[test]
    fn breakers_decide_the_failure_rate_unless_every_request_fails() {
        let rate = |failing_percent, lost_percent| {
            let mut own = stats(1, [true; 3], [9; 3]);
            let channel = &mut own.status.channels[0];
            channel.failing_percent = failing_percent;
            channel.breakers = Some(BreakerList { lost_percent, ..BreakerList::default() });
            failure_rate(1, &[&own])
        };
        assert_eq!([rate(40, None), rate(40, Some(60))], [None, Some(60)]);
        assert_eq!([rate(ALL_FAIL, None), rate(ALL_FAIL, Some(60))], [Some(ALL_FAIL); 2]);
    }

    #[test]
    fn shares_follow_health_and_drains_and_counts_add_up() {
        let rules = [
            RouteSection { channels: vec![1, 2, 3], weights: vec![1, 3, 4], ..Default::default() },
            RouteSection { channels: vec![3, 2], ..Default::default() },
        ];
        let mut own = stats(1, [true, true, false], [10, 20, 0]);
        let others = [stats(2, [true, false, false], [50, 0, 0]), stats(3, [false; 3], [0; 3])];
        let shares = |rule: &RuleOverview| rule.channels.iter().map(|it| it.share).collect();
        let all = combine(&rules, &USABLE, &own, &others);
        let health: Vec<_> = all.channels.iter().map(|it| (it.health, &it.down_at[..])).collect();
        use ChannelHealth::{Down, PartlyDown, Up};
        assert_eq!(health, [(Up, &[][..]), (PartlyDown, &[2]), (Down, &[1, 2])]);
        assert_eq!(all.channels[0].recent, ApprovalCount { approved: 30, finished: 60 });
        assert_eq!(all.channels[0].share, 0.75);
        assert_eq!(
            all.rules.iter().map(shares).collect::<Vec<Vec<_>>>(),
            [vec![0.25, 0.75, 0.0], vec![0.0, 1.0]]
        );
        assert_eq!((&all.channels[1].last_of[..], &all.other_routes[..]), (&[None][..], &[3][..]));

        own.status.channels[1].drained = Some(DrainStatus::default());
        let all = combine(&rules, &USABLE, &own, &others);
        assert_eq!(
            all.rules.iter().map(shares).collect::<Vec<Vec<_>>>(),
            [vec![1.0, 0.0, 0.0], vec![0.0, 0.0]]
        );
        assert_eq!(all.channels[0].last_of, [Some(0)]);
    }
}
