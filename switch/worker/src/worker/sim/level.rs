//! Tests of format levels (versions of the log's records): a new log's first level, the raise
//! of an old log before its shards get leaders, and how requests wait during a change.

use protocol::id::ShortText;

use super::manual::{ALL, Sites, round};
use super::setup::{SECOND, last_release};
use crate::config::LevelSettings;
use crate::engine::Input;
use crate::engine::record::{Record, Records};
use crate::engine::{AdminResult, Level, Namespace};
use crate::queues::exchange::Item;
use crate::replica::{ChangeOrigin, Stage};

/// The settings of a new log, as `payswitch init` writes them, but no level rises by itself.
pub(super) const NEW: LevelSettings = LevelSettings {
    floor: Level::FLOOR,
    first: Level::NEWEST,
    namespace: Namespace::NONE,
    after_us: 0,
};
/// A deployment's mask for the IDs that it sends to providers. It must precede all merchants.
const NAMESPACE: Namespace = Namespace::from_bytes([7; 16]);
const PRODUCTION: LevelSettings = LevelSettings { namespace: NAMESPACE, ..NEW };

/// Returns sites of which the first leads both shards and has its channels up.
fn led_by_first(count: u8, levels: LevelSettings) -> Sites {
    let mut sites = Sites::new(count, levels);
    make_first_lead(&mut sites);
    sites
}

pub(super) fn make_first_lead(sites: &mut Sites) {
    sites.run_until(|sites| {
        for other in 1..sites.count() {
            for shard in 0..2 {
                sites.process(other).worker.shards[shard].replica.transfer(1);
            }
        }
        (0..2).all(|shard| sites.process(0).worker.shards[shard].replica.leads())
    });
    sites.push(
        0,
        vec![
            (0, Item::Input(Input::ChannelUp { channel: 1, up: true })),
            (0, Item::Input(Input::ChannelUp { channel: 2, up: true })),
        ],
    );
}

/// Summarises a shard's log at the first site, block by block: L for a level, M for a merchant, P
/// for a payment, o for anything else.
fn log_kinds(sites: &mut Sites, shard: usize) -> Vec<String> {
    // Channel names are logged automatically, so they are skipped.
    let letter = |record: &Record<'_>| match record {
        Record::ChannelNamed(_) => None,
        Record::Level(..) => Some('L'),
        Record::MerchantPut(_) => Some('M'),
        Record::Begin(_) => Some('P'),
        _ => Some('o'),
    };
    let tap = &sites.process(0).worker.shards[shard].tap;
    let blocks = tap.iter().filter(|(_, _, block)| !block.is_empty());
    let records = |block| Records::new(block).unwrap().filter_map(|r| letter(&r.unwrap().record));
    let kinds = blocks.map(|(_, _, block)| records(block).collect::<String>());
    kinds.filter(|block| !block.is_empty()).collect()
}

pub(super) fn add_merchants(sites: &mut Sites) {
    for shard in 0..2 {
        let merchant = sites.records(shard, 1);
        sites.push(0, merchant);
    }
    sites.run_until(|sites| {
        (0..2).all(|shard| !sites.process(0).worker.shards[shard].engine.is_blank())
    });
}

/// Takes the first site's responses to admin commands.
fn admin_responses(sites: &mut Sites) -> Vec<AdminResult> {
    let mut all = Vec::new();
    while let Some(out) = sites.process(0).shared.exchange.pop_out() {
        all.extend(out.admin.iter().map(|(_, response)| response.clone()));
    }
    all
}

fn newest_in_force() -> String {
    format!("format level {} is in force", Level::NEWEST.number())
}

fn raise_level(sites: &mut Sites) -> Result<String, String> {
    admin_responses(sites);
    sites.push(0, vec![(0, Item::RaiseLevel(9, ShortText::new(b"ops").unwrap()))]);
    let mut responses = Vec::new();
    sites.run_until(|sites| {
        responses.extend(admin_responses(sites));
        !responses.is_empty()
    });
    responses.remove(0).map_err(|error| error.to_string())
}

#[test]
fn a_new_log_begins_at_its_first_level() {
    for count in [1, 3] {
        let mut sites = led_by_first(count, NEW);
        add_merchants(&mut sites);
        for shard in 0..2 {
            assert_eq!(log_kinds(&mut sites, shard), ["L", "M"], "{count} sites");
        }
    }
}

fn namespaces(sites: &mut Sites, site: usize) -> [Namespace; 2] {
    [0, 1].map(|shard| sites.process(site).worker.shards[shard].engine.namespace())
}

fn levels(sites: &mut Sites, site: usize) -> [Level; 2] {
    [0, 1].map(|shard| sites.process(site).worker.shards[shard].engine.level())
}

fn leads(sites: &mut Sites, site: usize, shard: usize) -> bool {
    sites.process(site).worker.shards[shard].engine.leads()
}

/// Runs only these sites, until `done` returns true.
fn run_among(sites: &mut Sites, among: &[usize], mut done: impl FnMut(&mut Sites) -> bool) {
    while !done(sites) {
        assert!(sites.clock.get() < 40 * SECOND, "it never comes");
        assert_eq!(round(sites, among, &ALL), []);
    }
}

fn run_for(sites: &mut Sites, duration_us: u64) {
    let until_us = sites.clock.get() + duration_us;
    sites.run_until(|sites| sites.clock.get() > until_us);
}

/// Makes the first two sites see that the third is down.
fn disconnect_third(sites: &mut Sites) {
    (0..2).for_each(|site| sites.process(site).shared.cluster_view.route(3).unwrap().set_up(false));
}

fn all_are_led(sites: &mut Sites) -> bool {
    (0..2).all(|shard| (0..2).any(|site| leads(sites, site, shard)))
}

#[test]
fn every_shard_of_a_new_log_gets_the_namespace_despite_a_missing_site() {
    let mut sites = Sites::new(3, PRODUCTION);
    disconnect_third(&mut sites);
    run_among(&mut sites, &[0, 1], all_are_led);
    run_among(&mut sites, &[0, 1], |sites| levels(sites, 0) == [Level::NEWEST; 2]);
    assert_eq!(namespaces(&mut sites, 0), [NAMESPACE; 2]);
}

/// Returns sites with the last release's log, in which only shard 1 has a merchant.
fn old_cluster(count: u8) -> Sites {
    let mut sites = led_by_first(count, last_release());
    let merchant = sites.records(1, 1);
    sites.push(0, merchant);
    run_for(&mut sites, SECOND / 2);
    assert_eq!(log_kinds(&mut sites, 1), ["L", "M"]);
    (sites.setup.levels, sites.setup.tail_bytes_max) = (PRODUCTION, 1 << 20);
    sites
}

#[test]
fn an_old_log_is_raised_before_it_is_led_and_draws_no_namespace() {
    let mut sites = old_cluster(1);
    sites.restart(0);
    sites.run_until(|sites| leads(sites, 0, 0) && leads(sites, 0, 1));
    assert_eq!(levels(&mut sites, 0), [Level::FLOOR; 2]);
    assert_eq!(namespaces(&mut sites, 0), [Namespace::NONE; 2]);
}

#[test]
fn a_majority_raises_an_old_log() {
    let mut sites = old_cluster(3);
    (0..2).for_each(|site| sites.restart(site));
    disconnect_third(&mut sites);
    run_among(&mut sites, &[0, 1], all_are_led);
    (0..2).for_each(|site| sites.process(site).shared.cluster_view.route(3).unwrap().set_up(true));
    sites.restart(2);
    sites.run_until(|sites| levels(sites, 2) == [Level::FLOOR; 2]);
}

#[test]
fn the_raise_waits_for_a_connected_site_that_cannot_read_the_level_and_names_it() {
    let mut sites = old_cluster(3);
    (0..3).for_each(|site| sites.restart(site));
    sites.old_version = Some(2);
    // The third site is only silent about its level, so it must not be elected.
    sites.process(2).worker.shards.iter_mut().for_each(|it| it.replica.set_incomplete(true));
    run_for(&mut sites, 5 * SECOND);
    assert!(levels(&mut sites, 0).iter().all(|level| *level < Level::FLOOR));
    // The elected sites report no leader, so they are not ready, and raise an alarm.
    for shard in 0..2 {
        let reported = [0, 1].map(|it| sites.process(it).worker.shards[shard].replica.leader());
        assert!(reported.contains(&0), "{reported:?}");
    }
    let status = sites.process(0).worker.levels.report().to_string();
    assert!(status.contains("waits for site 3") && status.contains("or stop it"), "{status}");
    disconnect_third(&mut sites);
    run_among(&mut sites, &[0, 1], all_are_led);
}

#[test]
fn an_upgraded_site_takes_no_shard_while_the_last_release_keeps_shard_0_below_the_floor() {
    let mut sites = old_cluster(3);
    // Site 2 is the preferred leader of shard 1, and site 1 that of shard 0.
    sites.restart(1);
    run_for(&mut sites, 5 * SECOND);
    assert!(levels(&mut sites, 1).iter().all(|level| *level < Level::FLOOR));
    let is_served = |sites: &mut Sites| leads(sites, 0, 1) || leads(sites, 2, 1);
    assert!(is_served(&mut sites));
    // If it is elected anyway, it gives the shard back.
    sites.run_until(|sites| {
        for site in [0, 2] {
            sites.process(site).worker.shards[1].replica.transfer(2);
        }
        sites.process(1).worker.shards[1].replica.is_elected()
    });
    sites.run_until(is_served);
    assert!(levels(&mut sites, 1).iter().all(|level| *level < Level::FLOOR));
    sites.restart(0);
    sites.run_until(|sites| leads(sites, 1, 1));
    assert_eq!(levels(&mut sites, 1), [Level::FLOOR; 2]);
}

#[test]
fn a_level_record_has_its_own_block_and_other_input_waits() {
    for count in [1, 3] {
        let mut sites = led_by_first(count, last_release());
        add_merchants(&mut sites);
        let before: Vec<_> = (0..2).map(|shard| sites.pay(shard, 20 + u64::from(shard))).collect();
        sites.push(0, before);
        sites.turn(0);
        let raise = (0, Item::RaiseLevel(9, ShortText::new(b"ops").unwrap()));
        sites.push(0, vec![raise]);
        sites.turn(0);
        // Merchant records are used, because a repeated payment would log nothing.
        let merchants = sites.records(0, 3);
        sites.push(0, merchants);
        sites.run_until(|sites| {
            (0..2).all(|s| sites.process(0).worker.shards[s].engine.level() == Level::NEWEST)
                && log_kinds(sites, 0).last().is_some_and(|block| block.contains('M'))
        });
        let kinds = log_kinds(&mut sites, 0);
        let at = kinds.iter().rposition(|block| block.contains('L')).unwrap();
        assert_eq!(kinds[at], "L", "{kinds:?}");
        assert!(kinds[..at].concat().contains('P') && kinds[at + 1..].concat().contains("MMM"));
        let responses = admin_responses(&mut sites);
        assert!(responses.contains(&Ok(newest_in_force())), "{responses:?}");
    }
}

#[test]
fn a_busy_shard_waits_for_distant_sites_before_its_level_rises() {
    const ROUND_TRIP_US: u64 = 160_000;
    let mut sites = Sites::with(3, crate::init::testing::history, |setup| {
        (setup.levels, setup.timing) =
            (last_release(), crate::replica::Timing::of_round_trip(ROUND_TRIP_US));
    });
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let pay = sites.pay(0, 20);
    sites.push(0, vec![pay]);
    sites.turn(0);
    sites.push(0, vec![(0, Item::RaiseLevel(9, ShortText::new(b"ops").unwrap()))]);
    // The other sites' responses are still in transit.
    let arrival_us = sites.clock.get() + ROUND_TRIP_US;
    while sites.clock.get() < arrival_us {
        sites.turn(0);
    }
    assert!(sites.process(0).worker.shards[0].is_changing_level());
    sites.run_until(|sites| sites.process(0).worker.shards[0].engine.level() == Level::NEWEST);
}

#[test]
fn a_site_that_has_not_announced_the_next_level_since_it_connected_holds_it_up() {
    let mut sites = led_by_first(3, last_release());
    add_merchants(&mut sites);
    // Site 3 restarts with an older release.
    let route = |sites: &mut Sites| std::sync::Arc::clone(&sites.process(0).shared.cluster_view);
    sites.old_version = Some(2);
    let cluster_view = route(&mut sites);
    cluster_view.route(3).unwrap().set_up(false);
    cluster_view.route(3).unwrap().set_up(true);
    let from_us = sites.clock.get();
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND / 10);
    let error = raise_level(&mut sites).unwrap_err();
    assert!(error.contains("level 13 is in force") && error.contains("site 3"), "{error}");
    // Once upgraded, site 3 announces its level in response to the leader's announcement.
    sites.old_version = None;
    sites.clock.set(sites.clock.get() + 11 * SECOND);
    make_first_lead(&mut sites);
    let from_us = sites.clock.get();
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND);
    assert_eq!(raise_level(&mut sites), Ok(newest_in_force()));
}

#[test]
fn a_site_that_cannot_read_the_level_in_force_does_not_become_a_member() {
    let mut sites = Sites::with_voters(3, 2, NEW);
    sites.old_version = Some(2);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let add = |sites: &mut Sites| {
        let replica = &mut sites.process(0).worker.shards[0].replica;
        (replica.seek_member(3, true, ChangeOrigin::default()).unwrap(), replica.members())
    };
    assert_eq!(sites.process(0).worker.shards[0].engine.level(), Level::NEWEST);
    for _ in 0..3 {
        let from_us = sites.clock.get();
        sites.run_until(|sites| sites.clock.get() > from_us + SECOND / 10);
        let (stage, members) = add(&mut sites);
        assert_eq!(stage, Stage::CannotRead);
        assert!(!members.contains(3), "{members:?}");
    }
    // Site 3 is upgraded.
    sites.old_version = None;
    sites.clock.set(sites.clock.get() + 11 * SECOND);
    make_first_lead(&mut sites);
    sites.run_until(|sites| add(sites).0 == Stage::Done);
    assert!(add(&mut sites).1.is_voter(3));
}
