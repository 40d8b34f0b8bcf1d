//! A page: the states of up to 64 consecutive payments of one shard, in one value.
//!
//! An eight-byte bitmap says which of them are present. Each state then follows its length: one
//! byte, or 255 and two more. Tested by `tests/parts.rs`.

use crate::error::Damage;

/// Payments of a page.
pub(crate) const PAGE: u64 = 64;
const HEADER: usize = 8;
const LONG: usize = 255;

/// Adds a payment behind those that are in the page. An empty page is no bytes at all.
pub(crate) fn push(page: &mut Vec<u8>, sequence: u64, state: &[u8]) {
    page.resize(page.len().max(HEADER), 0);
    let slot = sequence % PAGE;
    page[slot as usize / 8] |= 1 << (slot % 8);
    match state.len() {
        length if length < LONG => page.push(length as u8),
        length => {
            page.push(LONG as u8);
            page.extend((length as u16).to_le_bytes());
        }
    }
    page.extend(state);
}

/// The states of a page and their places in it.
pub(crate) fn states(page: &[u8]) -> impl Iterator<Item = Result<(u64, &[u8]), Damage>> {
    let (there, mut rest) = page.split_first_chunk().unwrap_or((&[0; HEADER], page));
    let there = u64::from_le_bytes(*there);
    let slots = (0..PAGE).filter(move |slot| there >> slot & 1 == 1);
    slots.map(move |slot| take(&mut rest).map(|state| (slot, state)).ok_or(Damage::Row))
}

/// Takes the first state off.
fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&length, mut bytes) = rest.split_first()?;
    let mut length = usize::from(length);
    if length == LONG {
        let (long, after) = bytes.split_first_chunk()?;
        (length, bytes) = (usize::from(u16::from_le_bytes(*long)), after);
    }
    let (state, after) = bytes.split_at_checked(length)?;
    *rest = after;
    Some(state)
}

/// The state at a place in a page.
pub(crate) fn state(page: &[u8], sequence: u64) -> Result<Option<Vec<u8>>, Damage> {
    for row in states(page) {
        let (slot, state) = row?;
        if slot == sequence % PAGE {
            return Ok(Some(state.to_vec()));
        }
    }
    Ok(None)
}
