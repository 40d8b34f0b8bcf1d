//! Damage to data that a later batch or a seal (an empty batch) proves durable.

use storage::disk::{Fault, SimDisk, Tear};
use storage::{BLOCK_BYTES, DamageCause, FrameKind, Position, Settings};

use crate::Record;
use crate::node::{BLOCK, DiskBatch, Node, SEGMENT, for_each_seed};

#[test]
fn the_largest_epoch_does_not_wrap() {
    let mut node = Node::new(1);
    drop(node.recover());
    let last = *node.batches().last().unwrap();
    node.disk.edit(last.segment, |bytes| {
        let header = &mut bytes[last.offset as usize..];
        header[16..24].fill(0xff);
        let crc = crc32c::crc32c(&header[..124]);
        header[124..128].copy_from_slice(&crc.to_le_bytes());
    });
    for _ in 0..2 {
        drop(node.recover());
    }
}

/// Damages a batch that is proven durable, and expects the error to give its position.
fn check_damage(kind: &str, corrupt: impl Fn(&Node, &DiskBatch)) {
    for_each_seed(kind, |seed| {
        let (node, log) = Node::populated(seed);
        match seed % 3 {
            0 => log.close().unwrap(),
            1 => drop(log),
            _ => {
                let (mut log, ..) = {
                    drop(log);
                    node.open().unwrap()
                };
                log.idle(0).unwrap();
                drop(log);
            }
        }
        node.disk.crash(Tear::Nothing);
        let batches = node.batches();
        let proven = &batches[..batches.len() - 1];
        let target = proven[node.random().below(proven.len() as u64) as usize];
        corrupt(&node, &target);
        let damage = node.rejected();
        assert!(target.holds(&damage), "{target:?}: {damage}");
        // A rejected log is left unchanged.
        assert_eq!(node.rejected(), damage);
    });
}

fn flip(node: &Node, at: Position, bit: u64) {
    node.disk.edit(at.segment, |bytes| {
        bytes[at.offset as usize] ^= 1 << bit;
    });
}

fn flip_in(node: &Node, target: &DiskBatch, from: u64, to: u64) {
    let random = node.random();
    let offset = target.offset + from + random.below(to - from);
    flip(node, Position { segment: target.segment, offset }, random.below(8));
}

#[test]
fn flipped_bit_in_a_batch_header() {
    check_damage("header bit", |node, target| flip_in(node, target, 0, 128));
}

#[test]
fn flipped_bit_anywhere_in_a_batch() {
    check_damage("body bit", |node, target| flip_in(node, target, 0, target.bytes));
}

#[test]
fn flipped_bit_in_the_padding() {
    check_damage("padding bit", |node, target| {
        flip_in(node, target, target.bytes - 1, target.bytes)
    });
}

#[test]
fn zeroed_block() {
    check_damage("zeroed", |node, target| {
        node.disk.edit(target.segment, |bytes| {
            bytes[target.offset as usize..][..BLOCK_BYTES].fill(0);
        });
    });
}

#[test]
fn noise_over_a_whole_batch() {
    check_damage("noise", |node, target| {
        let random = node.random();
        let noise: Vec<u8> = (0..target.bytes).map(|_| random.below(256) as u8).collect();
        node.disk.edit(target.segment, |bytes| {
            bytes[target.offset as usize..][..noise.len()].copy_from_slice(&noise);
        });
    });
}

#[test]
fn block_replaced_by_an_older_one() {
    check_damage("stale", |node, target| {
        let other = node.batches()[0];
        let source = if other.batch == target.batch { node.batches()[1] } else { other };
        let stale = node.disk.contents(source.segment).unwrap();
        let stale = stale[source.offset as usize..][..BLOCK_BYTES].to_vec();
        node.disk.edit(target.segment, |bytes| {
            bytes[target.offset as usize..][..BLOCK_BYTES].copy_from_slice(&stale);
        });
    });
}

#[test]
fn unreadable_block() {
    check_damage("unreadable", |node, target| {
        node.disk.inject(Fault::Unreadable { at: target.at() });
    });
}

/// Every block from `at` to the end of its segment and of all later ones.
fn blocks_from(disk: &SimDisk, at: Position) -> Vec<Position> {
    let mut blocks = Vec::new();
    for segment in at.segment.. {
        let Some(bytes) = disk.contents(segment) else { break };
        let first = if segment == at.segment { at.offset } else { 0 };
        let offsets = (first..bytes.len() as u64).step_by(BLOCK_BYTES);
        blocks.extend(offsets.map(|offset| Position { segment, offset }));
    }
    blocks
}

/// Makes the `lost` blocks unreadable after a clean shutdown. A start must not overwrite them,
/// because their contents are unknown.
fn unreadable_after_close(kind: &str, lost: impl Fn(&Node) -> Vec<Position>) {
    for_each_seed(kind, |seed| {
        let (node, log) = Node::populated(seed);
        log.close().unwrap();
        let lost = lost(&node);
        for at in &lost {
            node.disk.inject(Fault::Unreadable { at: *at });
        }
        let damage = node.rejected();
        assert_eq!(damage.cause, DamageCause::Unreadable);
        let is_named = |at: &Position| {
            let file = format!("{:016x}.wal", at.segment);
            damage.offset == at.offset && damage.file.ends_with(file)
        };
        assert!(lost.iter().any(is_named), "{damage}");
        assert_eq!(node.rejected(), damage, "a rejection changes nothing");
    });
}

#[test]
fn unreadable_last_batch_and_seal() {
    unreadable_after_close("unreadable end", |node| {
        let batches = node.batches();
        let last = batches[batches.len() - 2];
        blocks_from(&node.disk, last.at())
            .into_iter()
            .filter(|at| batches.iter().any(|batch| batch.batch >= last.batch && batch.covers(*at)))
            .collect()
    });
}

#[test]
fn unreadable_seal() {
    unreadable_after_close("unreadable seal", |node| vec![node.batches().last().unwrap().at()]);
}

#[test]
fn unreadable_from_somewhere_to_the_end() {
    unreadable_after_close("unreadable from", |node| {
        let batches = node.batches();
        let from = batches[node.random().below(batches.len() as u64) as usize];
        blocks_from(&node.disk, from.at())
    });
}

#[test]
fn unreadable_whole_log() {
    unreadable_after_close("unreadable whole", |node| {
        blocks_from(&node.disk, Position { segment: 1, offset: 0 })
    });
}

/// Forges a batch header with a valid magic and checksum. Every byte is printable, unless `version`
/// is given.
fn forged(version: Option<u16>) -> Vec<u8> {
    let mut bytes = vec![b'a'; 128];
    bytes[..4].copy_from_slice(b"PSWB");
    bytes[4..6].copy_from_slice(&version.map_or(*b"zz", u16::to_le_bytes));
    for n in 0u32.. {
        bytes[8..16].copy_from_slice(format!("{n:08}").as_bytes());
        let crc = crc32c::crc32c(&bytes[..124]).to_le_bytes();
        if crc.iter().all(|byte| (b' '..=b'~').contains(byte)) {
            bytes[124..].copy_from_slice(&crc);
            return bytes;
        }
    }
    unreachable!("one in fifty has such a checksum")
}

/// A payload may contain a header at the beginning of a block. In a torn batch it is only data.
#[test]
fn a_payload_that_looks_like_a_header_is_torn_data() {
    for version in [None, Some(1)] {
        for_each_seed("forged header", |seed| {
            let (mut node, mut log) = Node::populated(3 * seed + 1);
            let mut payload = vec![b'x'; 9_000];
            // After the batch and frame headers, this is where the second block begins.
            payload[BLOCK_BYTES - 128 - 64..][..128].copy_from_slice(&forged(version));
            let record = Record::other(FrameKind::Note, 0, payload);
            log.append(&record.frame()).unwrap();
            assert!(log.submit().unwrap());
            drop(log);
            node.disk.crash(Tear::Everything);
            let torn = *node.batches().iter().rfind(|batch| batch.bytes == 3 * BLOCK).unwrap();
            node.disk.edit(torn.segment, |file| file[torn.offset as usize..][..512].fill(0));
            let (log, records, recovery) = node.open().expect("torn, not rejected");
            assert_eq!(records, node.appended);
            let cut = recovery.torn_tail.expect("the cut is told");
            assert_eq!((cut.offset + cut.bytes, cut.batch), (torn.offset + torn.bytes, torn.batch));
            drop(log);
            node.recover();
        });
    }
}

#[test]
fn headers_of_another_version_or_log_where_no_torn_write_reaches_are_rejected() {
    for_each_seed("version out of reach", |seed| {
        for (version, cause) in
            [(None, DamageCause::UnknownVersion(0x7a7a)), (Some(1), DamageCause::Foreign)]
        {
            let (mut node, mut log) = Node::populated(seed);
            while node.batches().last().unwrap().segment < 2 {
                node.write(&mut log, 1).unwrap();
            }
            log.close().unwrap();
            let seal = *node.batches().last().unwrap();
            let end = Position { segment: seal.segment, offset: seal.offset + seal.bytes };
            let reach = node.settings.batch_max_bytes as u64 + BLOCK;
            let beyond = Position { segment: seal.segment + 1, offset: reach };
            let at_the_end = if end.offset < SEGMENT { end } else { beyond };
            for at in [beyond, Position { segment: seal.segment + 2, offset: BLOCK }, at_the_end] {
                let whole = node.disk.contents(at.segment).unwrap();
                node.disk.edit(at.segment, |file| {
                    file[at.offset as usize..][..128].copy_from_slice(&forged(version));
                });
                let damage = node.rejected();
                assert_eq!((damage.cause, damage.offset), (cause, at.offset));
                node.disk.edit(at.segment, |file| *file = whole);
            }
        }
    });
}

#[test]
fn flipped_bit_and_a_torn_tail() {
    for_each_seed("bit and torn tail", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        assert!(node.submit(&mut log).unwrap());
        drop(log);
        let batches = node.batches();
        node.disk.crash(Tear::Sectors);
        let proven = &batches[..batches.len() - 1];
        let target = proven[node.random().below(proven.len() as u64) as usize];
        flip_in(&node, &target, 0, target.bytes);
        let damage = node.rejected();
        assert!(target.holds(&damage), "{target:?}: {damage}");
    });
}

#[test]
fn damaged_last_batch_is_noticed_after_a_seal() {
    for_each_seed("last batch", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let last = *node.batches().last().unwrap();
        if seed % 2 == 0 {
            log.idle(10).unwrap();
            assert!(!log.in_flight(), "not idle for long enough");
            log.idle(1_010).unwrap();
            assert!(log.in_flight());
            node.poll(&mut log).unwrap();
            log.idle(9_999).unwrap();
            assert!(!log.in_flight(), "sealed once");
            drop(log);
        } else {
            log.close().unwrap();
        }
        assert_eq!(node.batches().len() as u64, last.batch + 1);
        flip_in(&node, &last, 0, last.bytes);
        let damage = node.rejected();
        assert!(last.holds(&damage), "{damage}");
        assert!(damage.durable.is_none_or(|durable| durable == last.batch));
    });
}

/// Without a seal the last batch looks like one that was never confirmed. Only that batch may be
/// cut, and the cut is reported.
#[test]
fn damaged_last_batch_without_a_seal_is_truncated_and_reported() {
    for_each_seed("last batch unsealed", |seed| {
        let (node, log) = Node::populated(seed);
        drop(log);
        let last = *node.batches().last().unwrap();
        flip_in(&node, &last, 0, 128);
        let (_, records, recovery) = node.open().unwrap();
        let cut = recovery.torn_tail.expect("the cut is told");
        assert_eq!(cut.batch, last.batch);
        assert!(records.len() < node.acked && records == node.appended[..records.len()]);
    });
}

/// A valid header states the length of its write. Any data after that is from a later write, even
/// if it cannot be decoded.
#[test]
fn damage_to_the_last_batch_and_to_its_seal_is_no_torn_write() {
    for_each_seed("batch and seal", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let record = Record::other(FrameKind::Note, 0, vec![1; 100]);
        log.append(&record.frame()).unwrap();
        node.appended.push(record);
        log.submit().unwrap();
        node.poll(&mut log).unwrap();
        log.close().unwrap();
        let [.., last, seal] = node.batches()[..] else { panic!("too few batches") };
        flip_in(&node, &last, 128, 228);
        flip_in(&node, &seal, 0, 128);
        let damage = node.rejected();
        assert!(last.holds(&damage) || seal.holds(&damage), "{last:?}: {damage}");
    });
}

#[test]
fn a_damaged_seal_loses_nothing() {
    for_each_seed("seal damaged", |seed| {
        let (mut node, log) = Node::populated(seed);
        log.close().unwrap();
        let seal = *node.batches().last().unwrap();
        flip_in(&node, &seal, 0, 128);
        node.recover();
    });
}

#[test]
fn lost_write() {
    for_each_seed("lost write", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let next = node.disk.writes();
        node.disk.inject(Fault::LoseWrite { nth: next });
        let batch = node.batches().last().unwrap().batch + 1;
        node.write(&mut log, 1 + seed % 3).unwrap();
        log.close().unwrap();
        let damage = node.rejected();
        assert_eq!(damage.batch, batch, "{damage}");
    });
}

#[test]
fn misdirected_write() {
    for_each_seed("misdirected write", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let batches = node.batches();
        let (lost, over) = (batches.len() as u64 + 1, node.random().below(batches.len() as u64));
        let victim = batches[over as usize];
        let nth = node.disk.writes();
        node.disk.inject(Fault::Misdirect { nth, to: victim.at() });
        node.write(&mut log, 1 + seed % 2).unwrap();
        log.close().unwrap();
        let damage = node.rejected();
        assert!(damage.batch == victim.batch && damage.batch < lost, "{damage}");
    });
}

#[test]
fn misdirected_write_into_empty_space() {
    for_each_seed("misdirected ahead", |seed| {
        let (mut node, mut log) = Node::populated(seed);
        let last = *node.batches().last().unwrap();
        let nth = node.disk.writes();
        let to = Position { segment: last.segment + 1, offset: 5 * BLOCK };
        node.disk.inject(Fault::Misdirect { nth, to });
        node.write(&mut log, 1).unwrap();
        if seed % 2 == 0 {
            log.close().unwrap();
        }
        let damage = node.rejected();
        assert!(damage.batch <= last.batch + 1, "{damage}");
    });
}

fn check_file_damage(kind: &str, corrupt: impl Fn(&Node, u64), causes: &[DamageCause]) {
    for_each_seed(kind, |seed| {
        let (mut node, mut log) = Node::populated(seed);
        while node.batches().last().unwrap().segment < 4 {
            node.write(&mut log, 1).unwrap();
        }
        log.close().unwrap();
        corrupt(&node, seed);
        let damage = node.rejected();
        assert!(causes.contains(&damage.cause), "{damage}");
    });
}

#[test]
fn missing_segment_in_the_middle() {
    let corrupt = |node: &Node, seed| node.disk.remove(1 + seed % 3);
    check_file_damage("missing segment", corrupt, &[DamageCause::MissingSegment]);
}

#[test]
fn missing_segments_at_the_end() {
    let corrupt = |node: &Node, seed| {
        for segment in 2 + seed % 3..100 {
            node.disk.remove(segment);
        }
    };
    check_file_damage("missing end", corrupt, &[DamageCause::MissingSegment]);
}

#[test]
fn truncated_segment() {
    let corrupt = |node: &Node, seed| {
        let bytes = [0, 1_000, 8_192, 40_000, 61_440][(seed % 5) as usize];
        node.disk.edit(1 + seed % 4, |file| file.truncate(bytes));
    };
    check_file_damage("truncated", corrupt, &[DamageCause::SegmentLength]);
}

#[test]
fn swapped_segments() {
    let corrupt = |node: &Node, _| {
        let (two, three) = (node.disk.contents(2).unwrap(), node.disk.contents(3).unwrap());
        node.disk.edit(2, |file| *file = three);
        node.disk.edit(3, |file| *file = two);
    };
    check_file_damage("swapped", corrupt, &[DamageCause::Misplaced]);
}

#[test]
fn emptied_segment() {
    let corrupt = |node: &Node, seed| node.disk.edit(1 + seed % 3, |file| file.fill(0));
    check_file_damage("emptied", corrupt, &[DamageCause::SegmentHeader, DamageCause::BatchHeader]);
}

#[test]
fn segment_of_another_log() {
    let corrupt = |node: &Node, seed| {
        let (other, mut log) = Node::populated(seed + 1_000_000);
        let mut other = other;
        while other.batches().last().unwrap().segment < 4 {
            other.write(&mut log, 1).unwrap();
        }
        let foreign = other.disk.contents(1 + seed % 4).unwrap();
        node.disk.edit(1 + seed % 4, |file| *file = foreign);
    };
    check_file_damage("foreign segment", corrupt, &[DamageCause::Foreign]);
}

#[test]
fn segment_header_damaged() {
    let corrupt = |node: &Node, seed| {
        let offset = node.random().below(BLOCK);
        flip(node, Position { segment: 1 + seed % 4, offset }, seed % 8);
    };
    let causes = [DamageCause::SegmentHeader, DamageCause::BatchHeader, DamageCause::Misplaced];
    check_file_damage("segment header", corrupt, &causes);
}

#[test]
fn identity_lost_or_damaged() {
    let corrupt = |node: &Node, _| node.disk.set_identity(None);
    check_file_damage("no identity", corrupt, &[DamageCause::MissingIdentity]);
    let corrupt = |node: &Node, _| node.disk.set_identity(Some(vec![1; 4096]));
    check_file_damage("identity", corrupt, &[DamageCause::Identity]);
    let corrupt = |node: &Node, _| node.disk.set_identity(Some(Vec::new()));
    check_file_damage("empty identity", corrupt, &[DamageCause::Identity]);
}

/// Data far beyond the end cannot be a torn write.
#[test]
fn rot_where_nothing_was_written() {
    for_each_seed("rot in empty space", |seed| {
        let (node, log) = Node::populated(seed);
        log.close().unwrap();
        let last = node.batches().last().unwrap().segment;
        flip(&node, Position { segment: last + 2, offset: 7_000 + seed * 11 }, seed % 8);
        assert_eq!(node.rejected().cause, DamageCause::UnexpectedData);
    });
}

#[test]
fn another_cluster_or_worker_is_rejected() {
    let (mut node, log) = Node::populated(1);
    log.close().unwrap();
    let own = node.settings;
    let of_cluster = DamageCause::Cluster { found: own.cluster, configured: 8 };
    for (foreign, cause) in [
        (Settings { cluster: 8, ..own }, of_cluster),
        (Settings { worker: 3, ..own }, DamageCause::Foreign),
    ] {
        node.settings = foreign;
        assert_eq!(node.rejected().cause, cause);
    }
    node.settings = own;
    node.recover();
}
