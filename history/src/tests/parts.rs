//! Pages and the filter, each by itself.

use super::{digest, mix};
use crate::filter::Filter;
use crate::page;

#[test]
fn pages_keep_states_of_any_length() {
    let mut bytes = Vec::new();
    let states: Vec<_> =
        [1, 254, 255, 256, 65535].iter().map(|length| vec![*length as u8; *length]).collect();
    for (state, sequence) in states.iter().zip([128, 130, 131, 190, 191]) {
        page::push(&mut bytes, sequence, state);
    }
    let found: Vec<_> = page::states(&bytes).map(Result::unwrap).collect();
    let expected: Vec<_> =
        [0, 2, 3, 62, 63].into_iter().zip(states.iter().map(Vec::as_slice)).collect();
    assert_eq!(found, expected);
    assert_eq!(page::state(&bytes, 129).unwrap(), None);
    bytes.pop();
    assert!(page::state(&bytes, 191).is_err());
}

/// A small site pays 5 MB, and a filter that has grown still knows nearly all new digests, also
/// when they came sorted, as they do at a start.
#[test]
fn filter_grows_and_stays_sharp() {
    let filter = Filter::new();
    filter.reserve(1);
    filter.insert(&digest(0, 0));
    assert_eq!(filter.newest_bytes(), (1 << 21) * 18 / 8);
    let mut digests: Vec<_> = (0..6_000_000).map(|sequence| digest(0, sequence)).collect();
    for some in digests.chunks_mut(1_500_000) {
        some.sort_unstable();
        filter.reserve(some.len() as u64);
        some.iter().for_each(|digest| filter.insert(digest));
    }
    assert_eq!(filter.part_count(), 2);
    assert!(digests.iter().all(|digest| filter.contains(digest)));
    let wrong = (0..1_000_000).filter(|n| filter.contains(&digest(1, mix(*n)))).count();
    assert!(wrong < 600, "{wrong} of a million new digests were perhaps stored");
}
