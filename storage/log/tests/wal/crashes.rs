//! Crashes and failing writes at any moment.

use storage::disk::{Fault, Tear};
use storage::{BLOCK_BYTES, FrameKind, LogError, Lsn, Space};

use crate::Record;
use crate::node::{Node, for_each_seed};

const EIO: i32 = 5;

fn crashes(kind: &str, tear: impl Fn(&Node) -> Tear) {
    for_each_seed(kind, |seed| {
        let mut node = Node::new(seed);
        for _ in 0..4 {
            let mut log = node.recover();
            let batches = node.random().below(12);
            node.write(&mut log, batches).unwrap();
            if node.random().below(3) > 0 {
                node.submit(&mut log).unwrap();
            }
            drop(log);
            let tear = tear(&node);
            node.disk.crash(tear);
        }
        node.recover();
    });
}

#[test]
fn a_torn_write_loses_nothing_acknowledged() {
    for tear in [Tear::Nothing, Tear::Everything, Tear::Prefix, Tear::Sectors] {
        crashes(&format!("{tear:?}"), |_| tear);
    }
}

/// Only the header of a segment's first write reaches the disk. The restart continues in the
/// previous segment, where a seal still fits. The orphaned header must not make the next restart
/// fail.
#[test]
fn crash_that_leaves_only_a_segment_header() {
    for_each_seed("header alone", |seed| {
        let mut node = Node::new(seed);
        let mut log = node.recover();
        let before = log.stats().segment;
        while log.stats().segment == before {
            node.poll(&mut log).unwrap();
            node.submit(&mut log).unwrap();
        }
        drop(log);
        node.disk.crash(Tear::Everything);
        node.disk.edit(before + 1, |bytes| bytes[BLOCK_BYTES..].fill(0));
        for _ in 0..3 {
            drop(node.recover());
            node.disk.crash(Tear::Nothing);
        }
        let mut log = node.recover();
        node.write(&mut log, 5).unwrap();
        drop(log);
        node.recover();
    });
}

#[test]
fn crash_while_sealing() {
    for_each_seed("seal torn", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        log.idle(0).unwrap();
        log.idle(5_000).unwrap();
        assert!(log.in_flight());
        drop(log);
        node.disk.crash([Tear::Sectors, Tear::Prefix][(seed % 2) as usize]);
        node.recover();
    });
}

#[test]
fn crash_while_recovering() {
    for_each_seed("recovery torn", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        node.submit(&mut log).unwrap();
        drop(log);
        node.disk.crash(Tear::Sectors);
        for _ in 0..3 {
            // The seal that opening writes fails and leaves some of its sectors.
            node.disk.inject(Fault::FailWrite { nth: node.disk.writes(), errno: EIO });
            assert!(matches!(node.open(), Err(LogError::Poisoned(_))));
            node.disk.crash(Tear::Sectors);
        }
        let mut log = node.recover();
        node.write(&mut log, 3).unwrap();
        drop(log);
        node.recover();
    });
}

#[test]
fn delayed_writes_are_waited_for() {
    for_each_seed("delay", |seed| {
        let mut node = Node::new(seed);
        let mut log = node.recover();
        let nth = node.disk.writes();
        node.disk.inject(Fault::Delay { nth, polls: 3 });
        assert!(node.submit(&mut log).unwrap());
        for _ in 0..3 {
            assert_eq!(log.poll().unwrap(), None);
            assert!(!log.submit().unwrap(), "one batch in flight");
        }
        assert_eq!(log.poll().unwrap(), Some(Lsn(node.appended.len() as u64)));
    });
}

fn failing(kind: &str, fault: impl Fn(u64) -> Fault) {
    for_each_seed(kind, |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let acked = node.acked;
        node.disk.inject(fault(node.disk.writes()));
        assert!(node.submit(&mut log).unwrap());
        let Err(LogError::Poisoned(first)) = node.poll(&mut log) else { panic!("not stopped") };
        for _ in 0..3 {
            let record = node.next_record();
            let append = log.append(&record.frame());
            assert!(matches!(append, Err(LogError::Poisoned(error)) if error == first));
            assert!(matches!(log.submit(), Err(LogError::Poisoned(error)) if error == first));
            assert!(matches!(log.poll(), Err(LogError::Poisoned(error)) if error == first));
            assert!(matches!(log.idle(9), Err(LogError::Poisoned(error)) if error == first));
        }
        assert_eq!(log.durable(), Lsn(acked as u64));
        assert!(matches!(log.close(), Err(LogError::Poisoned(error)) if error == first));
        node.disk.crash(Tear::Sectors);
        node.recover();
    });
}

#[test]
fn a_failed_write_stops_the_log_for_ever() {
    failing("failed write", |nth| Fault::FailWrite { nth, errno: EIO });
}

#[test]
fn a_short_write_stops_the_log_for_ever() {
    failing("short write", |nth| Fault::ShortWrite { nth });
}

#[test]
fn the_log_waits_on_a_full_disk_and_resumes() {
    for_each_seed("full", |seed| {
        let mut node = Node::new(seed);
        node.disk.set_capacity(2);
        let mut log = node.recover();
        let full = loop {
            if !node.submit(&mut log).unwrap() {
                break node.acked;
            }
            node.poll(&mut log).unwrap();
        };
        assert_eq!(log.space(), Space::Reserve);
        assert!(log.stats().segment_waits > 0);
        assert!(!log.submit().unwrap() && log.poll().unwrap().is_none());
        assert_eq!(log.durable(), Lsn(full as u64));
        node.disk.set_capacity(8);
        assert!(log.submit().unwrap());
        node.poll(&mut log).unwrap();
        assert_eq!(node.acked, node.appended.len());
        assert_eq!(log.space(), Space::Ok);
        log.close().unwrap();
        node.recover();
    });
}

/// A prepared segment that cannot hold the batch stops the log before anything of the
/// batch is written.
#[test]
fn a_spare_that_is_too_small_stops_the_log() {
    for_each_seed("small spare", |seed| {
        let mut node = Node::new(seed);
        let mut log = node.recover();
        node.disk.edit(2, |bytes| bytes.truncate(2 * BLOCK_BYTES));
        node.disk.edit(3, |bytes| bytes.truncate(2 * BLOCK_BYTES));
        let record = Record::other(FrameKind::Note, 0, vec![1; 5_000]);
        let error = loop {
            log.append(&record.frame()).unwrap();
            match log.submit() {
                Ok(started) => assert!(started),
                Err(error) => break error,
            }
            node.appended.push(record.clone());
            node.poll(&mut log).unwrap();
        };
        assert!(matches!(error, LogError::Poisoned(_)), "{error}");
        assert!(matches!(log.append(&record.frame()), Err(LogError::Poisoned(_))));
        drop(log);
        node.disk.crash(Tear::Nothing);
        let mut log = node.recover();
        node.write(&mut log, 30).unwrap();
        log.close().unwrap();
        node.recover();
    });
}
