//! Tests that no site applies a record whose time is before one of its earlier watermarks. A
//! *watermark* is a time up to which a site claims to have applied all records.

use super::level::NEW;
use super::manual::{ALL, Sites, round};
use super::setup::{MS, SECOND, START_WALL};
use super::trace::Random;
use crate::engine::record::Records;
use crate::queues::cluster_view::Traffic;
use crate::worker::watermark::SKEW_MAX_MS;

const EVERYONE: [usize; 3] = [0, 1, 2];
/// All traffic except blocks (Raft entries), so that records get timestamps but do not commit.
const NO_BLOCKS: [Traffic; 2] = [Traffic::Urgent, Traffic::Snapshots];

struct Watched {
    sites: Sites,
    watermarks_ms: Vec<u64>,
    records: usize,
}

impl Watched {
    fn new(skews_us: &[u64]) -> Self {
        let mut sites = Sites::with(skews_us.len() as u8, crate::init::testing::history, |setup| {
            (setup.levels, setup.checkpoint_bytes, setup.keep_bytes) = (NEW, 0, 0);
            // Nothing here reads old blocks back from the log for a site that was cut off.
            (setup.voters, setup.tail_bytes_max) = (setup.sites, 8 << 20);
        });
        for (site, skew_us) in skews_us.iter().enumerate() {
            sites.process(site).skews_us = (*skew_us, *skew_us);
        }
        Self { sites, watermarks_ms: vec![0; skews_us.len()], records: 0 }
    }

    /// Runs the groups apart from each other, while every leader makes records.
    fn run(&mut self, groups: &[&[usize]], arrives: &[Traffic], for_us: u64) {
        for step in 0..for_us / (4 * MS) {
            self.sites.clock.set(self.sites.clock.get() + 3 * MS);
            for group in groups {
                for site in group.iter().filter(|_| step % 3 == 0) {
                    self.sites.push(*site, self.sites.records((step % 2) as u16, 1));
                }
                assert_eq!(round(&mut self.sites, group, arrives), []);
                group.iter().for_each(|site| self.check(*site));
            }
        }
    }

    fn check(&mut self, site: usize) {
        self.sites.work(site);
        let process = self.sites.process(site);
        while process.shared.exchange.pop_out().is_some() {}
        let worker = &mut process.worker;
        for (.., block) in worker.shards.iter_mut().flat_map(|shard| shard.tap.drain(..)) {
            for record in Records::new(&block).unwrap() {
                assert!(record.unwrap().at_us / MS >= self.watermarks_ms[site], "site {site}");
                self.records += 1;
            }
        }
        self.watermarks_ms[site] = worker.watermark.ms();
    }

    /// Returns how far a site's watermark is behind the true time.
    fn lag_ms(&self, site: usize) -> u64 {
        ((START_WALL + self.sites.clock.get()) / MS).saturating_sub(self.watermarks_ms[site])
    }

    fn leads(&mut self, site: usize) -> bool {
        self.sites.process(site).worker.shards.iter().any(|shard| shard.replica.leads())
    }
}

#[test]
fn a_single_site_waits_for_the_blocks_that_it_has_stamped() {
    let mut watched = Watched::new(&[0]);
    watched.run(&[&[0]], &ALL, SECOND);
    assert!(watched.records > 50 && watched.lag_ms(0) < 100);
}

#[test]
fn watermarks_hold_with_skewed_clocks_through_stalls_partitions_and_transfers() {
    for seed in 0..4 {
        let mut random = Random::new(seed);
        let mut watched = Watched::new(&EVERYONE.map(|_| random.below(SKEW_MAX_MS * MS)));
        watched.run(&[&EVERYONE], &ALL, SECOND);
        for _ in 0..6 {
            let (one, for_us) = (random.below(3) as usize, random.below(2 * SECOND));
            let others = [(one + 1) % 3, (one + 2) % 3];
            match random.below(3) {
                0 => watched.run(&[&EVERYONE], &NO_BLOCKS, for_us),
                1 => watched.run(&[&[one], &others], &ALL, for_us),
                _ => {
                    for shard in &mut watched.sites.process(one).worker.shards {
                        shard.replica.transfer(others[0] as u64 + 1);
                    }
                }
            }
            watched.run(&[&EVERYONE], &ALL, SECOND / 2);
        }
        watched.run(&[&EVERYONE], &ALL, 2 * SECOND);
        assert!(watched.records > 500, "seed {seed}");
        assert!(EVERYONE.iter().all(|site| watched.lag_ms(*site) < 1_000), "seed {seed}");
    }
}

#[test]
fn the_watermark_stops_only_at_a_site_that_is_cut_off() {
    let mut watched = Watched::new(&[0; 3]);
    watched.run(&[&EVERYONE], &ALL, SECOND);
    watched.run(&[&[0], &[1, 2]], &ALL, 8 * SECOND);
    assert!(watched.lag_ms(0) > 7_000 && watched.lag_ms(1) < SKEW_MAX_MS + 500);
    watched.run(&[&EVERYONE], &ALL, SECOND);
}

#[test]
fn a_site_that_returns_with_a_clock_far_behind_does_not_lead() {
    let mut watched = Watched::new(&[3_600 * SECOND; 3]);
    watched.run(&[&EVERYONE], &ALL, 2 * SECOND);
    assert!(watched.leads(0));
    watched.run(&[&[1, 2]], &ALL, SECOND);
    watched.sites.restart(0);
    watched.watermarks_ms[0] = 0;
    let before_ms = watched.watermarks_ms[1];
    watched.run(&[&EVERYONE], &ALL, 12 * SECOND);
    assert!(!watched.leads(0) && watched.watermarks_ms[1] > before_ms + 5_000);
    watched.sites.process(0).skews_us = (3_600 * SECOND, 3_600 * SECOND);
    watched.run(&[&EVERYONE], &ALL, 12 * SECOND);
    assert!(watched.leads(0), "its clock is right again");
}
