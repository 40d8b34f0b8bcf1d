//! A block of records, as logs, backups and replication messages carry it.
#![no_main]

#[path = "records/logs.rs"]
mod logs;

use fuzz::written;
use std::collections::BTreeMap;
use storage::FrameKind;
use switch_engine::record::{Records, Stamped};

fuzz::target!(check, seeds);

fn check(block: &[u8]) -> bool {
    let Ok(records) = Records::new(block) else { return false };
    for stamped in records {
        let Ok(stamped) = stamped else { return false };
        let encoded = encode(&stamped);
        assert_eq!(Records::new(&encoded).unwrap().next().unwrap().unwrap(), stamped);
        let mut dump = String::new();
        stamped.to_json(&mut dump);
        let parsed: serde_json::Value = serde_json::from_str(&dump).expect(&dump);
        assert_eq!(parsed["at_us"], stamped.at_us);
    }
    true
}

fn encode(stamped: &Stamped<'_>) -> Vec<u8> {
    written(|block| stamped.record.append(stamped.at_us, block))
}

/// A record of each kind and length.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = BTreeMap::new();
    let mut add = |block: &[u8]| {
        for stamped in Records::new(block).unwrap().map(Result::unwrap) {
            let seed = encode(&stamped);
            seeds.insert((stamped.record.name(), seed.len()), seed);
        }
    };
    logs::current().flatten().for_each(|block| add(&block));
    for dir in fuzz::released_logs() {
        let read = storage::read(dir, &mut |at| {
            if at.frame.kind == FrameKind::Block {
                add(at.frame.payload);
            }
        });
        read.unwrap();
    }
    seeds.into_values().collect()
}
