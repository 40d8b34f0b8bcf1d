use super::*;
use crate::api::LinkStatus;
use SiteState::{Drained, Serves, Unreachable, Witness};

fn status(states: [SiteState; 3], leaders: [u16; 4]) -> Status {
    let site = |(site, state)| SiteStatus { site, state, ..SiteStatus::default() };
    let shard = |(shard, leader)| ShardStatus {
        shard,
        leader,
        voters: vec![1, 2, 3],
        ..ShardStatus::default()
    };
    Status {
        drained: (1..).zip(states).filter(|(_, it)| *it == Drained).map(|(site, _)| site).collect(),
        sites: (1..).zip(states).map(site).collect(),
        shards: (0..).zip(leaders).map(shard).collect(),
        ..Status::default()
    }
}

fn plan(status: Status, full: &[u16], site: u16, drained: bool) -> DrainPlan {
    let witnesses: &[u64] = if status.sites[2].state == Witness { &[3] } else { &[] };
    let before = ClusterState {
        status,
        witnesses,
        full_sites: full.to_vec(),
        used_channels: BTreeSet::new(),
    };
    before.plan(&DrainRequest { site, drained, force: false })
}

/// The wallet is in use, and these sites cannot reach it.
fn with_wallet(states: [SiteState; 3], lacking: &[u16]) -> ClusterState<'static> {
    let row = |site| ReachStatus {
        site,
        unreachable_channels: Vec::from_iter(lacking.contains(&site).then(|| "wallet".to_owned())),
        ..ReachStatus::default()
    };
    let status = Status { reach: (1..=3).map(row).collect(), ..status(states, [1; 4]) };
    ClusterState {
        status,
        witnesses: &[],
        full_sites: Vec::new(),
        used_channels: ["wallet".to_owned()].into(),
    }
}

const DRAIN_1: DrainRequest = DrainRequest { site: 1, drained: true, force: false };

#[test]
fn only_the_last_eligible_leader_of_a_used_channel_needs_force() {
    type Change = fn(&mut ClusterState<'_>);
    let cases: [(_, &[u16], Change, _); 13] = [
        ([Serves; 3], &[2, 3], |_| (), true),
        ([Serves; 3], &[2, 3], |it| it.used_channels.clear(), false),
        ([Serves; 3], &[2, 3], |it| it.status.reach.truncate(2), false),
        ([Serves; 3], &[1, 2, 3], |_| (), false),
        ([Serves; 3], &[3], |_| (), false),
        ([Serves; 3], &[3], |it| it.full_sites.push(2), true),
        ([Serves; 3], &[3], |it| it.status.sites[1].disk_hung = true, true),
        ([Serves; 3], &[3], |it| it.status.shards[0].voters = vec![1, 3], true),
        ([Serves, Drained, Serves], &[3], |_| (), true),
        ([Serves, Unreachable, Serves], &[3], |_| (), true),
        ([Serves, Serves, Witness], &[2], |_| (), true),
        ([Serves, Unreachable, Witness], &[2], |_| (), false),
        ([Drained, Serves, Serves], &[2, 3], |_| (), false),
    ];
    for (at, (states, lacking, change, is_rejected)) in cases.into_iter().enumerate() {
        let mut before = with_wallet(states, lacking);
        change(&mut before);
        let plan = before.plan(&DRAIN_1);
        assert_eq!(plan.needs_force.as_deref(), is_rejected.then_some("last_reach"), "{at}");
        assert_eq!(plan.rejected.is_some_and(|why| why.contains("wallet")), is_rejected, "{at}");
        assert_eq!(before.plan(&DrainRequest { force: true, ..DRAIN_1 }).rejected, None, "{at}");
        assert_eq!(before.plan(&DrainRequest { drained: false, ..DRAIN_1 }).rejected, None, "{at}");
    }
}

#[test]
fn force_overrides_full_disks_but_not_the_last_site() {
    let forced = DrainRequest { force: true, ..DRAIN_1 };
    let full = ClusterState { full_sites: vec![2, 3], ..with_wallet([Serves; 3], &[]) };
    assert_eq!(full.plan(&DRAIN_1).needs_force.as_deref(), Some("disks_full"));
    assert_eq!(full.plan(&forced).rejected, None);
    let last = with_wallet([Serves, Drained, Drained], &[]).plan(&forced);
    assert!(last.rejected.is_some() && last.needs_force.is_none(), "{last:?}");
}

#[test]
fn a_drain_warns_if_the_others_cannot_commit() {
    type Change = fn(&mut Status);
    let cases: [(Change, _); 9] = [
        (|_| (), ""),
        (|it| it.sites[1].state = Drained, ""),
        (|it| it.sites[0].disk_hung = true, ""),
        (|it| it.sites[1].lag_s = Some(4), ""),
        (|it| it.sites[1].lag_s = Some(75), "site 2 is 75 s behind"),
        (|it| it.sites[1].disk_hung = true, "the disk of site 2 hangs"),
        (|it| it.sites[1].state = Unreachable, "site 2 is not responding"),
        (|it| it.reach.truncate(2), "site 3 is not responding"),
        (|it| it.shards[0].voters = vec![1, 2], "too few sites vote"),
    ];
    for (change, expected) in cases {
        let mut before = with_wallet([Serves; 3], &[]);
        change(&mut before.status);
        let warning = before.plan(&DRAIN_1).warning.unwrap_or_default();
        assert!(
            warning.contains(expected) && warning.is_empty() == expected.is_empty(),
            "{expected}: {warning}"
        );
        assert_eq!(before.plan(&DrainRequest { drained: false, ..DRAIN_1 }).warning, None);
    }
    let mut five = with_wallet([Serves, Unreachable, Serves], &[]);
    five.status.shards[0].voters = (1..=5).collect();
    assert_eq!(five.plan(&DRAIN_1).warning, None);
    five.status.sites[2].disk_hung = true;
    assert!(five.plan(&DRAIN_1).warning.is_some());
}

#[test]
fn a_plan_follows_the_priorities() {
    let mut status = status([Serves; 3], [3; 4]);
    status.sites[2].leader_priority = 1;
    assert!(plan(status, &[], 1, false).moves.is_empty());
}

#[test]
fn a_plan_lists_where_the_shards_go() {
    let cases = [
        ([Serves; 3], [1, 2, 3, 1], 1, true, "site 1 will hand 2 shards to site 2, and"),
        ([Serves, Unreachable, Serves], [1, 3, 3, 1], 1, true, "will hand 2 shards to site 3"),
        ([Serves, Serves, Witness], [1, 2, 1, 2], 2, true, "will hand 2 shards to site 1"),
        ([Serves, Unreachable, Witness], [1; 4], 1, true, "will keep its shards until"),
        ([Serves, Drained, Serves], [1, 3, 3, 1], 2, true, "leads no shard"),
        ([Serves, Unreachable, Witness], [1, 0, 1, 0], 2, true, "some leaders are unknown"),
        ([Drained, Drained, Serves], [3; 4], 1, false, "will take 2 shards from site 3"),
        ([Serves, Serves, Drained], [1, 2, 1, 1], 3, false, "will take 1 shard from site 1"),
        ([Serves, Serves, Unreachable], [1, 2, 1, 1], 3, false, "no shard will move"),
    ];
    for (states, leaders, site, drained, expected) in cases {
        let plan = plan(status(states, leaders), &[], site, drained);
        assert!(plan.text.contains(expected) && plan.rejected.is_none(), "{expected}: {plan:?}");
    }
    let moves = plan(status([Serves; 3], [1, 2, 3, 1]), &[3], 2, true).moves;
    assert_eq!(moves, [ShardMove { shard: 1, from: 2, to: 1 }], "past the full disk");
}

#[test]
fn a_plan_explains_why_it_would_be_rejected() {
    let cases: [(_, &[u16], _, _); 6] = [
        ([Serves; 3], &[], 4, "there is no site 4"),
        ([Serves, Drained, Witness], &[], 1, "the last one that may lead"),
        ([Serves; 3], &[2, 3], 1, "with free disk space"),
        ([Serves, Serves, Unreachable], &[2], 1, "with free disk space"),
        ([Serves; 3], &[2], 1, ""),
        ([Serves; 3], &[1, 2, 3], 1, ""),
    ];
    for (states, full, site, expected) in cases {
        let why = plan(status(states, [1; 4]), full, site, true).rejected.unwrap_or_default();
        assert!(
            why.contains(expected) && why.is_empty() == expected.is_empty(),
            "{expected}: {why}"
        );
    }
}

#[test]
fn an_outcome_reports_what_actually_moved() {
    let check = |before: Status, drained, leaders, left, expected: &str| {
        let plan = plan(before.clone(), &[], 1, drained);
        let outcome = outcome(&plan, &before, &status([Serves; 3], leaders));
        assert!(outcome.left == left && outcome.text.contains(expected), "{outcome:?}");
    };
    let home = || status([Serves; 3], [1, 2, 3, 1]);
    check(home(), true, [2, 2, 3, 3], 0, "handed 1 shard to site 2 and 1 shard to site 3");
    check(home(), true, [1, 2, 3, 1], 2, "still leads 2 shards");
    check(home(), true, [0, 2, 3, 1], 2, "knows no leader of 1 shard");
    let cut_off = status([Unreachable, Serves, Witness], [0, 2, 0, 2]);
    check(cut_off, true, [0, 2, 0, 2], 2, "site 1 is not confirmed to have given up");
    check(home(), true, [2, 1, 3, 2], 1, "still leads 1 shard:");
    let drained = || status([Drained, Serves, Serves], [2, 2, 3, 2]);
    check(drained(), false, [1, 2, 3, 2], 1, "has yet to take 1 shard");
    check(drained(), false, [1, 2, 3, 1], 0, "took 2 shards from site 2");
}

#[test]
fn a_plan_follows_what_the_sites_reach() {
    let lacking = |sites: &[u16], leaders| {
        let row = |site| ReachStatus {
            site,
            unreachable_channels: sites
                .contains(&site)
                .then(|| "wallet".to_owned())
                .into_iter()
                .collect(),
            ..ReachStatus::default()
        };
        Status { reach: (1..=3).map(row).collect(), ..status([Serves; 3], leaders) }
    };
    let drain = |status| plan(status, &[], 1, true).text;
    for sites in [&[2][..], &[1, 2]] {
        let text = drain(lacking(sites, [1, 3, 3, 1]));
        assert!(text.contains("2 shards to site 3") && !text.contains("wallet"), "{text}");
    }
    assert!(drain(lacking(&[2, 3], [1; 4])).contains("; site 2 cannot reach channel wallet"));
    assert_eq!(drain(lacking(&[1, 2, 3], [1; 4])), drain(lacking(&[], [1; 4])));

    let mut cut = lacking(&[], [1; 4]);
    cut.reach[0].links = [2, 3].map(|to| LinkStatus { to, ..LinkStatus::default() }).into();
    assert!(drain(cut).contains("will keep its shards"));

    let returning = |sites: &[u16]| plan(lacking(sites, [2, 2, 3, 2]), &[], 1, false).moves.len();
    assert_eq!([returning(&[]), returning(&[1]), returning(&[2, 3])], [2, 0, 4]);
}
