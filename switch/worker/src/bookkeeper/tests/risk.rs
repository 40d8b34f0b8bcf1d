//! The risk rules count each paid record once, whatever happens to the books. The *watcher* applies
//! the rules, and keeps merchants' daily *means*. A *recount* rebuilds those from the books' files,
//! as after a *backfill* of missing records from the history.

use super::*;
use crate::bookkeeper::risk::{Recount, Source, Watcher};
use crate::bookkeeper::watch::payment;
use crate::engine::merchant::MerchantStatus;
use crate::engine::testing::paid_with_status;
use crate::risk::Means;

/// Compares a restarted watcher's sums with the records. Returns how many were paid.
fn assert_counted_once(scene: &Scene, seed: u64) -> usize {
    let (keeper, mut paid) = (scene.open(u64::MAX).unwrap(), scene.records());
    paid.retain(|record| record.state == State::Paid);
    let watcher = keeper.site.view.watch().lock();
    assert_eq!(watcher.recount(0), None, "seed {seed}");
    for record in &paid {
        let group = |it: &BookRecord| (it.mch_id, it.currency, it.day());
        let same = || paid.iter().filter(|it| group(it) == group(record));
        let expected = (same().map(|it| it.moved as u64).sum(), same().count() as u64);
        let mut means = watcher.means(record.mch_id, 0, record.at).into_iter();
        let Means { sum, count, .. } = means.find(|it| it.currency.0 == record.currency).unwrap();
        assert_eq!((sum, count), expected, "seed {seed}");
    }
    paid.len()
}

#[test]
fn the_means_survive_crashes_a_backfill_and_a_lost_state() {
    let (cluster, mut paid) = (Cluster::new(3), 0);
    for seed in 0..8 {
        let (blocks, mut scene) = (seeded_log(seed).0, Scene::new(&cluster));
        let (from, to) = (blocks.len() / 3, blocks.len() * 2 / 3);
        scene.commit(&blocks[..from]);
        crash_at_each_write(|writes| survived(scene.book(writes)));
        match seed % 2 {
            0 => scene.commit(&blocks[from..to]),
            _ => scene.install(&blocks[from..to]),
        }
        crash_at_each_write(|writes| survived(scene.book(writes)));
        scene.commit(&blocks[to..]);
        crash_at_each_write(|writes| survived(scene.book(writes)));
        paid += assert_counted_once(&scene, seed);

        fs::remove_dir_all(scene.books().dir().join("state")).unwrap();
        scene.book(u64::MAX).unwrap();
        assert_counted_once(&scene, seed);
    }
    assert!(paid > 5, "{paid}");
}

#[test]
fn a_recount_omits_the_records_that_were_read_meanwhile() {
    let cluster = Cluster::new(1);
    for seed in 0..8 {
        let (blocks, mut scene) = (seeded_log(seed).0, Scene::new(&cluster));
        let (early, late) = blocks.split_at(blocks.len() / 2);
        let mut keeper = scene.open(u64::MAX).unwrap();
        keeper.site.file_records = usize::MAX;
        scene.commit(early);
        scene.run_until_idle(&mut keeper).unwrap();
        // This simulates a state that an earlier version wrote.
        keeper.site.view.watch().load(&keeper.site.view.ledger(0).engine, None);
        scene.commit(late);
        scene.run_until_idle(&mut keeper).unwrap();
        keeper.finish(TIMEOUT).unwrap();
        assert_counted_once(&scene, seed);
    }
}

#[test]
fn a_merchant_whose_status_forbids_payments_counts_as_suspended() {
    for (status, expected) in [
        (MerchantStatus::Active, false),
        (MerchantStatus::Limited, false),
        (MerchantStatus::Suspended, true),
        (MerchantStatus::Dormant, true),
    ] {
        let engine = paid_with_status(status);
        let record = engine.book_record(engine.next_sequence() - 1, 0).unwrap();
        assert_eq!(payment(&engine, &record, Source::default()).unwrap().is_suspended, expected);
    }
}

#[test]
fn takings_and_night_skip_renewals_at_wallets() {
    use crate::engine::testing::driver::{World, channel, config};
    use protocol::code::Scene::{App, Recurring};
    for (has_agreements, scene, expected) in
        [(true, Recurring, (0, 0)), (true, App, (1, 31)), (false, Recurring, (1, 31))]
    {
        let mut wallet = channel(1);
        wallet.rules.needs_own_account = has_agreements;
        let mut world = World::with(config(vec![wallet]));
        world.paid("A", 100);
        let engine = world.engine;
        let record = engine.book_record(engine.next_sequence() - 1, 0).unwrap();
        let record = BookRecord { scene, ..record };
        let paid = payment(&engine, &record, Source::default()).unwrap();
        let rules = toml::from_str("night.hours = [0, 24]").unwrap();
        let mut watcher = Watcher::new(rules, 1, std::hash::RandomState::new());
        let findings = (0..30).flat_map(|_| watcher.count_paid(0, &paid)).count();
        watcher.advance_recount(0, &[paid], Recount { through: 0, next: None });
        let means = watcher.means(paid.mch_id, paid.utc_offset_min, paid.at_ms);
        let counted: u64 = means.iter().map(|it| it.count).sum();
        assert_eq!((findings, counted), expected, "{has_agreements} {scene:?}");
    }
}
