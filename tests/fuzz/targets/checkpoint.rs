//! A shard's state, as checkpoint files, backups and snapshots carry it. Input: its chunks, whose
//! shard, sequence number and hash are repaired.
#![no_main]

#[path = "records/logs.rs"]
mod logs;

use sha2::{Digest, Sha256};
use switch_engine::merchant::MerchantStatus;
use switch_engine::testing::driver::{World, channel, config};
use switch_engine::{Engine, Restore, testing};

fuzz::target!(check, seeds);

const HEADER: usize = 64;

fn check(data: &[u8]) -> bool {
    let Some(engine) = restore(data) else { return false };
    let saved = save(&engine);
    assert_eq!(save(&restore(&saved).expect("its own checkpoint")), saved);
    true
}

fn save(engine: &Engine) -> Vec<u8> {
    let mut chunks = Vec::new();
    engine.checkpoint(&mut |chunk| chunks.extend_from_slice(chunk));
    chunks
}

fn restore(mut data: &[u8]) -> Option<Engine> {
    let mut restore = Restore::new(config(vec![channel(1)]));
    let (mut number, mut hash) = (0_u32, [0_u8; 32]);
    while let Some(length) = data.get(24..28) {
        let length = u32::from_le_bytes(length.try_into().unwrap()) as usize;
        let mut chunk = data.split_off(..HEADER + length)?.to_vec();
        chunk[8..10].copy_from_slice(&restore.shard().to_le_bytes());
        chunk[12..16].copy_from_slice(&number.to_le_bytes());
        hash = Sha256::digest([&hash[..], &chunk[..32], &chunk[HEADER..]].concat()).into();
        chunk[32..HEADER].copy_from_slice(&hash);
        restore.chunk(&chunk).ok()?;
        number += 1;
    }
    restore.finish().ok()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![save(&testing::paid_with_status(MerchantStatus::Active))];
    let mut world = World::new();
    for log in logs::current() {
        world.log = log;
        seeds.extend((1..=4).map(|part| save(&world.replay(world.log.len() * part / 4))));
    }
    for dir in fuzz::released_logs() {
        let mut files = storage::checkpoints(dir).unwrap();
        for (shard, index) in files.list_all().unwrap() {
            let mut chunks = Vec::new();
            files.read(shard, index, &mut |chunk| chunks.extend_from_slice(chunk)).unwrap();
            seeds.push(chunks);
        }
    }
    seeds
}
