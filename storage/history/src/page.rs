//! A page: the states of up to 64 consecutive payments of one shard, in one value.
//!
//! An eight-byte bitmap marks the payments that are present. Each state is prefixed with its
//! length: one byte, or 255 followed by a `u16`.

use crate::error::Damage;

/// The number of payments per page.
pub(crate) const PAGE: u64 = 64;
const HEADER: usize = 8;
const LONG_MARKER: usize = 255;

/// Appends a payment to the page. An empty page has no bytes, not even a header.
pub(crate) fn push(page: &mut Vec<u8>, sequence: u64, state: &[u8]) {
    page.resize(page.len().max(HEADER), 0);
    let slot = sequence % PAGE;
    page[slot as usize / 8] |= 1 << (slot % 8);
    match state.len() {
        length if length < LONG_MARKER => page.push(length as u8),
        length => {
            page.push(LONG_MARKER as u8);
            page.extend((length as u16).to_le_bytes());
        }
    }
    page.extend(state);
}

/// Returns the slot and state of each payment in a page.
pub(crate) fn states(page: &[u8]) -> impl Iterator<Item = Result<(u64, &[u8]), Damage>> {
    let (present, mut rest) = page.split_first_chunk().unwrap_or((&[0; HEADER], page));
    let present = u64::from_le_bytes(*present);
    let slots = (0..PAGE).filter(move |slot| present >> slot & 1 == 1);
    slots.map(move |slot| take(&mut rest).map(|state| (slot, state)).ok_or(Damage::Row))
}

/// Removes and returns the first state.
fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&length, mut bytes) = rest.split_first()?;
    let mut length = usize::from(length);
    if length == LONG_MARKER {
        let (long, after) = bytes.split_first_chunk()?;
        (length, bytes) = (usize::from(u16::from_le_bytes(*long)), after);
    }
    let (state, after) = bytes.split_at_checked(length)?;
    *rest = after;
    Some(state)
}

/// Returns a payment's state, if the page has it.
pub(crate) fn state(page: &[u8], sequence: u64) -> Result<Option<Vec<u8>>, Damage> {
    for row in states(page) {
        let (slot, state) = row?;
        if slot == sequence % PAGE {
            return Ok(Some(state.to_vec()));
        }
    }
    Ok(None)
}
