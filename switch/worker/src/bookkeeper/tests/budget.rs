//! Tests which writes of the books are throttled in favour of payments, and what runs meanwhile.

use super::*;
use crate::bookkeeper::keeper::Keeper;
use crate::risk::Rules;

/// Whether the write of a closed (complete) file is throttled as background work to its end, and
/// never hurried. `write` must cause that write. Before it runs, one more block with records is
/// committed, but not delivered to the bookkeeper.
fn is_paced(write: impl FnOnce(&mut Scene, &mut Keeper)) -> bool {
    let cluster = Cluster::new(1);
    let (blocks, mut scene) = (seeded_log(1).0, Scene::new(&cluster));
    let records = replayed(&cluster, &blocks).1;
    let mut ends = BTreeSet::from_iter(records.iter().map(|record| record.block.unwrap() as usize));
    let (first, second) = (ends.pop_first().unwrap(), ends.pop_first().unwrap());
    let mut keeper = scene.open(u64::MAX).unwrap();
    keeper.site.file_records = usize::MAX;
    scene.commit(&blocks[..first]);
    scene.enqueue(&keeper);
    keeper.book_queue().unwrap();
    keeper.site.view.ledger(0).close(|_| true);
    scene.commit(&blocks[first..second]);
    write(&mut scene, &mut keeper);
    assert!(!scene.records().is_empty(), "the file was not written");
    keeper.site.was_throttled.get()
}

#[test]
fn queries_see_records_that_arrive_during_a_paced_write() {
    assert!(is_paced(|scene, keeper| {
        scene.enqueue(keeper);
        keeper.work_once().unwrap();
        let (books, live) = keeper.site.view.live(None).unwrap();
        assert!(books.view(live).all(&Filter::default()).unwrap().len() > scene.records().len());
    }));
}

#[test]
fn new_risk_rules_are_not_throttled() {
    assert!(!is_paced(|_, keeper| {
        keeper.site.view.watch().set_rules(Rules { freezes_per_hour_max: 7, ..Rules::default() });
        // The main loop would see the rules before it begins the write.
        keeper.write_throttled(0).unwrap();
        assert!(!keeper.site.was_throttled.get());
        assert!(keeper.work_once().unwrap(), "the rules need a write of their own");
    }));
}

#[test]
fn recovery_is_not_throttled() {
    assert!(!is_paced(|_, keeper| {
        // The mark is the site's last reported position. Without `current`, it means that the site
        // has not caught up with the log.
        keeper.mark.as_mut().unwrap().current = None;
        keeper.work_once().unwrap();
    }));
    assert!(!is_paced(|scene, keeper| {
        scene.drop_blocks();
        scene.enqueue(keeper);
        keeper.work_once().unwrap();
    }));
}

#[test]
fn a_stop_is_not_throttled() {
    assert!(!is_paced(|_, keeper| {
        keeper.site.view.request_stop();
        keeper.work_once().unwrap();
    }));
}
