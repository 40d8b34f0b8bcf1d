//! Tests of format levels (versions of the log's records): a new log's first level, and how
//! requests wait during a change.

use protocol::id::ShortText;

use super::manual::Sites;
use super::setup::SECOND;
use crate::config::LevelSettings;
use crate::engine::Input;
use crate::engine::record::{Record, Records};
use crate::engine::{AdminResult, Level, Namespace};
use crate::queues::exchange::Item;
use crate::replica::{ChangeOrigin, Stage};

/// The settings of a new log, as `payswitch init` writes them, but no level rises by itself.
pub(super) const NEW: LevelSettings =
    LevelSettings { first: Level::NEWEST, namespace: Namespace::NONE, after_us: 0 };
const OLD: LevelSettings = LevelSettings { first: Level::FIRST, ..NEW };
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

#[test]
fn a_new_log_does_not_wait_for_ever_for_a_missing_site() {
    let mut sites = Sites::new(3, NEW);
    sites.old_version = Some(2);
    make_first_lead(&mut sites);
    let merchant = sites.records(0, 1);
    sites.push(0, merchant);
    let from_us = sites.clock.get();
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND);
    assert!(log_kinds(&mut sites, 0).is_empty(), "the merchant waits for the level");
    sites.clock.set(from_us + 10 * SECOND);
    sites.run_until(|sites| !log_kinds(sites, 0).is_empty());
    assert_eq!(log_kinds(&mut sites, 0), ["M"], "it begins at the first level");
}

fn namespaces(sites: &mut Sites) -> [Namespace; 2] {
    [0, 1].map(|shard| sites.process(0).worker.shards[shard].engine.namespace())
}

#[test]
fn every_shard_gets_the_namespace_before_a_merchant_despite_a_missing_site() {
    let mut sites = Sites::new(3, PRODUCTION);
    sites.old_version = Some(2);
    make_first_lead(&mut sites);
    let merchant = sites.records(1, 1);
    sites.push(0, merchant);
    let from_us = sites.clock.get();
    // Only half a second runs, because after a whole one shard 1 returns to its preferred site.
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND / 2);
    sites.clock.set(from_us + 10 * SECOND);
    sites.run_until(|sites| log_kinds(sites, 1).contains(&"M".to_owned()));
    assert_eq!(log_kinds(&mut sites, 1), ["L", "M"]);
    assert_eq!(namespaces(&mut sites), [NAMESPACE; 2]);
}

#[test]
fn an_old_log_with_a_blank_first_shard_draws_no_namespace() {
    let mut sites = led_by_first(1, OLD);
    let merchant = sites.records(1, 1);
    sites.push(0, merchant);
    sites.run_until(|sites| !log_kinds(sites, 1).is_empty());
    let worker = &mut sites.process(0).worker;
    worker.levels = crate::worker::level::Levels::new(PRODUCTION, &worker.shared.cluster_view);
    assert_eq!(raise_level(&mut sites), Ok(newest_in_force()));
    sites.run_until(|sites| log_kinds(sites, 1) == ["M", "L"]);
    assert_eq!(namespaces(&mut sites), [Namespace::NONE; 2]);
}

#[test]
fn a_higher_first_level_does_not_raise_the_blank_shard_of_an_old_log() {
    let mut sites = led_by_first(1, OLD);
    let merchant = sites.records(1, 1);
    sites.push(0, merchant);
    sites.run_until(|sites| !log_kinds(sites, 1).is_empty());
    let now = crate::engine::Now { mono_us: sites.clock.get(), wall_us: 0 };
    let worker = &mut sites.process(0).worker;
    worker.levels = crate::worker::level::Levels::new(PRODUCTION, &worker.shared.cluster_view);
    worker.shards[0].await_first_level(Level::NEWEST, now);
    add_merchants(&mut sites);
    assert_eq!(log_kinds(&mut sites, 0), ["M"]);
}

#[test]
fn a_level_record_has_its_own_block_and_other_input_waits() {
    for count in [1, 3] {
        let mut sites = led_by_first(count, OLD);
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
        let at = kinds.iter().position(|block| block.contains('L')).unwrap();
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
        (setup.levels, setup.timing) = (OLD, crate::replica::Timing::of_round_trip(ROUND_TRIP_US));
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
fn a_site_must_announce_its_level_again_after_reconnecting() {
    let mut sites = led_by_first(3, OLD);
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
    assert!(error.contains("site 3"), "{error}");
    // Once upgraded, site 3 announces its level in response to the leader's announcement.
    sites.old_version = None;
    sites.clock.set(sites.clock.get() + 11 * SECOND);
    make_first_lead(&mut sites);
    let from_us = sites.clock.get();
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND);
    assert_eq!(raise_level(&mut sites), Ok(newest_in_force()));
}

#[test]
fn a_site_that_cannot_read_the_next_level_holds_it_up_and_is_named() {
    let mut sites = Sites::new(3, OLD);
    sites.old_version = Some(2);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let error = raise_level(&mut sites).unwrap_err();
    assert!(error.contains("level 1 is in force") && error.contains("site 3"), "{error}");
    // Site 3 is upgraded, and announces its level when it connects.
    sites.old_version = None;
    sites.clock.set(sites.clock.get() + 11 * SECOND);
    make_first_lead(&mut sites);
    let from_us = sites.clock.get();
    sites.run_until(|sites| sites.clock.get() > from_us + SECOND);
    assert_eq!(raise_level(&mut sites), Ok(newest_in_force()));
    let again = raise_level(&mut sites).unwrap();
    assert!(again.starts_with(&newest_in_force()), "{again}");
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
