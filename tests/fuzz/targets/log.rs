//! Log recovery. Input: a mask of the blocks whose checksums are not repaired, and the first
//! [`PREFIX`] bytes of each block of two segments. Offsets are those of docs/internals/log.md.
#![no_main]

use crc32c::crc32c;
use sha2::{Digest, Sha256};
use storage::{BLOCK_BYTES, CHAIN_START, Frame, FrameKind, Log, LogError, Recovery};
use storage::{Settings, SimDisk, chain_next};

fuzz::target!(check, seeds);

const PREFIX: usize = 320;
const SEGMENT: usize = 4 * BLOCK_BYTES;
const SETTINGS: Settings = Settings {
    cluster: 9,
    worker: 0,
    segment_bytes: SEGMENT as u64,
    batch_max_bytes: BLOCK_BYTES,
    idle_seal_us: 1_000,
};

/// A log that opens must open again with the same frames, and without a torn tail.
fn check(data: &[u8]) -> bool {
    let Some((&unrepaired, prefixes)) = data.split_first() else { return false };
    let mut image = vec![0_u8; 2 * SEGMENT];
    for (block, prefix) in image.chunks_mut(BLOCK_BYTES).zip(prefixes.chunks(PREFIX)) {
        block[..prefix.len()].copy_from_slice(prefix);
    }
    let mut hash = [0; 32];
    for block in (0..8_usize).filter(|block| unrepaired & (1_u8 << *block) == 0) {
        repair(&mut image[block * BLOCK_BYTES..], &mut hash);
    }
    let (disk, _) = new_log();
    for (segment, content) in (1..).zip(image.chunks(SEGMENT)) {
        disk.edit(segment, |file| *file = content.to_vec());
    }
    let Ok((frames, first)) = recover(&disk) else { return false };
    assert_eq!(first.frames, frames.len() as u64);
    let (again, second) = recover(&disk).unwrap();
    assert_eq!((again, second.shards, second.torn_tail), (frames, first.shards, None));
    first.frames > 0
}

/// Repairs the header at the start of `rest`. `hash` is that of the previous batch.
fn repair(rest: &mut [u8], hash: &mut [u8; 32]) {
    let (header, rest) = rest.split_at_mut(128);
    let is_batch = header.starts_with(b"PSWB");
    if is_batch {
        let length = u32::from_le_bytes(header[64..68].try_into().unwrap()) as usize;
        header[72..88].copy_from_slice(&hash[..16]);
        header[88..92].copy_from_slice(&rest.get(..length).map_or(0_u32, crc32c).to_le_bytes());
    } else if header.starts_with(b"PSWS") {
        header[64..96].copy_from_slice(&hash[..]);
    } else {
        return;
    }
    let sum = crc32c(&header[..124]);
    header[124..].copy_from_slice(&sum.to_le_bytes());
    if is_batch {
        *hash = Sha256::digest(&header[..]).into();
    }
}

/// The fixed seed gives every log the same identity.
fn new_log() -> (SimDisk, Log<SimDisk>) {
    let disk = SimDisk::new(1, SEGMENT as u64);
    let (log, _) = Log::with_disk(disk.clone(), SETTINGS, &mut |_| Ok(())).unwrap();
    (disk, log)
}

fn recover(disk: &SimDisk) -> Result<(Vec<String>, Recovery), LogError> {
    let mut frames = Vec::new();
    let (_, recovery) = Log::with_disk(disk.clone(), SETTINGS, &mut |frame| {
        frames.push(format!("{frame:?}"));
        Ok(())
    })?;
    Ok((frames, recovery))
}

/// Returns an image of a log after each of its writes. The third write replaces a block.
fn seeds() -> Vec<Vec<u8>> {
    use FrameKind::{Base, Block, HardState};
    let ((disk, mut log), mut seeds) = (new_log(), Vec::new());
    let payload = &b"block"[..];
    let one = chain_next(&CHAIN_START, payload);
    let two = chain_next(&one, payload);
    for (kind, index, chain) in
        [(Block, 1, one), (Block, 2, two), (Block, 2, two), (Base, 9, one), (Block, 10, two)]
    {
        let frame = Frame { kind, shard: 1, term: 1, index, chain, payload };
        log.append(&frame).unwrap();
        log.append(&Frame { kind: HardState, chain: CHAIN_START, ..frame }).unwrap();
        assert!(log.submit().unwrap());
        while log.in_flight() {
            log.poll().unwrap();
        }
        let image = [1, 2].map(|segment| disk.contents(segment).unwrap()).concat();
        let prefixes: Vec<_> = image.chunks(BLOCK_BYTES).map(|block| &block[..PREFIX]).collect();
        seeds.push(fuzz::prefixed(0, &prefixes.concat()));
    }
    seeds
}
