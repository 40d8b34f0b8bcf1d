//! A block of records, as logs, backups and replication messages carry it.
#![no_main]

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

/// A record of each kind and length that earlier releases wrote.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = BTreeMap::new();
    for dir in fuzz::released_logs() {
        let read = storage::read(dir, &mut |at| {
            if at.frame.kind == FrameKind::Block {
                for stamped in Records::new(at.frame.payload).unwrap().map(Result::unwrap) {
                    let block = encode(&stamped);
                    seeds.insert((stamped.record.name(), block.len()), block);
                }
            }
        });
        read.unwrap();
    }
    seeds.into_values().collect()
}
