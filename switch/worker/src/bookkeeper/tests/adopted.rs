//! Tests of *adopted* payments: those that a restore lost, and that were recreated from a
//! provider's data, without the merchant's request.

use super::*;
use crate::engine::order::PayFlags;
use crate::engine::record::{Begin, Record};

/// A payment's tags name its store. If they counted as empty instead of unknown, that store's page
/// and reports would show a total without the payment as complete.
#[test]
fn a_payment_whose_request_was_lost_has_unknown_tags() {
    let cluster = Cluster::new(1);
    for (flag, is_known) in [(PayFlags::NONE, true), (PayFlags::ADOPTED, false)] {
        let without_content = |block: &Vec<u8>| {
            let mut changed = Vec::new();
            for mut stamped in Records::new(block).unwrap().map(Result::unwrap) {
                if let Record::Begin(begin) = &mut stamped.record {
                    *begin = Begin { content: &[0; 4], flags: begin.flags | flag, ..*begin };
                }
                stamped.record.append(stamped.at_us, &mut changed);
            }
            changed
        };
        let blocks = Vec::from_iter(seeded_log(0).0.iter().map(without_content));
        let mut ledgers = (1..=blocks.len()).map(|count| replayed(&cluster, &blocks[..count]).0);
        let first = ledgers.find_map(|ledger| ledger.records(1).next()).unwrap();
        assert_eq!(first.tags.is_some(), is_known);
    }
}
