//! Tests of sites whose clocks are hours off. Of two sites that disagree, the *older* is the one
//! that has run longer.

use std::sync::atomic::Ordering;

use super::degraded::{play, steady};
use crate::worker::sim::faults::{Fault, Victim};
use crate::worker::sim::level::{NEW, add_merchants, make_first_lead};
use crate::worker::sim::manual::{ALL, Sites, round};
use crate::worker::sim::setup::{MS, SECOND};

const OFF_US: u64 = 8 * 3_600 * SECOND;
const EVERYONE: [usize; 3] = [0, 1, 2];

#[test]
fn a_site_that_restarts_with_a_fast_clock_never_leads() {
    play(steady(), |cluster| {
        cluster.run_load(|cluster, step| match step {
            10 => cluster.restart_ahead(1, OFF_US),
            40 | 90 => {
                let victim = Victim::Site(if step == 40 { 2 } else { 3 });
                cluster.inject(Fault::Cut {
                    victim,
                    to: true,
                    from: true,
                    for_us: SECOND,
                    hint: true,
                });
            }
            _ => {}
        });
        assert_eq!(cluster.terms_led(1), 0);
    });
}

fn run(sites: &mut Sites, among: &[usize], seconds: u64) {
    let until_us = sites.clock.get() + seconds * SECOND;
    while sites.clock.get() < until_us {
        sites.clock.set(sites.clock.get() + 2 * MS);
        assert_eq!(round(sites, among, &ALL), []);
        among.iter().for_each(|site| sites.work(*site));
    }
}

/// Three sites that have run for some seconds, with clocks at `OFF_US`.
fn running(witness: Option<u8>) -> Sites {
    let mut sites = Sites::with(3, crate::init::testing::history, |setup| {
        (setup.levels, setup.tail_bytes_max, setup.witness) = (NEW, 1 << 20, witness);
    });
    EVERYONE.into_iter().for_each(|site| sites.process(site).skews_us = (OFF_US, OFF_US));
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    run(&mut sites, &EVERYONE, 3);
    sites
}

fn restart(sites: &mut Sites, site: usize, skew_us: u64) {
    sites.restart(site);
    sites.process(site).skews_us = (skew_us, skew_us);
}

fn leads_all(sites: &mut Sites, site: usize) -> bool {
    sites.process(site).worker.shards.iter().all(|shard| shard.replica.leads())
}

fn has_led(sites: &mut Sites, site: usize) -> bool {
    sites.process(site).worker.shards.iter().any(|shard| shard.replica.counters().elections > 0)
}

#[test]
fn of_two_sites_that_disagree_the_older_leads_even_if_it_wants_to_leave() {
    for skew_us in [0, 2 * OFF_US] {
        let sites = &mut running(None);
        restart(sites, 0, skew_us);
        sites.process(1).shared.leave.store(true, Ordering::Release);
        run(sites, &[0, 1], 4);
        assert!(leads_all(sites, 1) && !has_led(sites, 0), "{skew_us}");
    }
}

#[test]
fn after_a_blackout_the_earlier_of_two_clocks_leads() {
    let sites = &mut running(None);
    restart(sites, 0, 2 * OFF_US);
    run(sites, &[0], 5);
    restart(sites, 1, OFF_US);
    run(sites, &[0, 1], 4);
    assert!(leads_all(sites, 1) && !has_led(sites, 0));
}

#[test]
fn a_clock_that_a_majority_has_contradicted_wins_no_tie_by_its_age() {
    let sites = &mut running(None);
    restart(sites, 0, 2 * OFF_US);
    run(sites, &EVERYONE, 1);
    sites.clock.set(sites.clock.get() + 600 * SECOND);
    restart(sites, 1, OFF_US);
    run(sites, &[0, 1], 4);
    assert!(leads_all(sites, 1) && !has_led(sites, 0));
}

#[test]
fn a_fast_clock_leads_while_no_other_site_can() {
    let sites = &mut running(Some(3));
    restart(sites, 0, 2 * OFF_US);
    run(sites, &EVERYONE, 2);
    assert!(leads_all(sites, 1));
    run(sites, &[0, 2], 2);
    assert!(leads_all(sites, 0));
    run(sites, &EVERYONE, 3);
    assert!(leads_all(sites, 1));
}

#[test]
fn a_step_of_the_hosts_clock_counts_only_if_most_hosts_agree() {
    let sites = &mut running(None);
    for (site, lag_us) in [(0, 0), (1, OFF_US)] {
        sites.process(site).worker.probes.host_ahead_us = OFF_US as i64;
        run(sites, &EVERYONE, 1);
        let now_us = sites.clock.get();
        let process = sites.process(0);
        let (worker, now) = (&process.worker, process.clocks(now_us));
        assert_eq!(worker.probes.clock_lag_us(&worker.shards, now), lag_us);
    }
}
