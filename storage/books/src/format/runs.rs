//! Parquet's hybrid of run-length encoding and bit packing, for levels and dictionary indexes.

/// The most values that other writers put into one bit-packed run. Some readers rely on it.
const PACKED_MAX: usize = 63 * 8;

/// A sequence of small integers, as pairs of a value and its repeat count.
#[derive(Default)]
pub(super) struct Runs(Vec<(u32, u32)>);

impl Runs {
    #[inline]
    pub(super) fn push(&mut self, value: u32, count: u32) {
        match self.0.last_mut() {
            Some(last) if last.0 == value => last.1 += count,
            _ => self.0.push((value, count)),
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Appends the numbers, which have `width` bits, in whichever form is shorter.
    pub(super) fn encode(&self, width: u32, out: &mut Vec<u8>) {
        let bytes = width.div_ceil(8) as usize;
        let total: usize = self.0.iter().map(|(_, count)| *count as usize).sum();
        if self.0.len() * (1 + bytes) * 8 > total * width as usize {
            let each = |&(value, count): &(u32, u32)| std::iter::repeat_n(value, count as usize);
            let mut values: Vec<_> = self.0.iter().flat_map(each).collect();
            values.resize(total.next_multiple_of(8), 0);
            return values.chunks(PACKED_MAX).for_each(|values| put_packed(values, width, out));
        }
        for (value, count) in &self.0 {
            put_varint(count << 1, out);
            out.extend_from_slice(&value.to_le_bytes()[..bytes]);
        }
    }
}

/// Appends a bit-packed run. The count must be a multiple of eight, to end on a byte boundary.
fn put_packed(values: &[u32], width: u32, out: &mut Vec<u8>) {
    put_varint((values.len() as u32 / 8) << 1 | 1, out);
    let (mut pending, mut bits) = (0_u64, 0);
    for value in values {
        (pending, bits) = (pending | u64::from(*value) << bits, bits + width);
        while bits >= 8 {
            out.push(pending as u8);
            (pending, bits) = (pending >> 8, bits - 8);
        }
    }
}

fn put_varint(mut value: u32, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Decodes the first `count` numbers, which have `width` bits. Returns `None` if there are fewer.
pub(super) fn decode(mut bytes: &[u8], width: u32, count: usize) -> Option<Vec<u32>> {
    if width > u32::BITS {
        return None;
    }
    let mut values = Vec::with_capacity(count);
    while values.len() < count {
        let header = take_varint(&mut bytes)? as usize;
        let (length, left) = (header >> 1, count - values.len());
        if header & 1 == 1 {
            take_packed(&mut bytes, width, left.min(8 * length), &mut values)?;
        } else {
            let value = bytes.split_off(..width.div_ceil(8) as usize)?;
            let value = value.iter().rev().fold(0_u32, |all, byte| all << 8 | u32::from(*byte));
            values.extend(std::iter::repeat_n(value, left.min(length)));
        }
    }
    Some(values)
}

fn take_packed(bytes: &mut &[u8], width: u32, count: usize, out: &mut Vec<u32>) -> Option<()> {
    let (mut pending, mut bits) = (0_u64, 0_u32);
    for _ in 0..count {
        while bits < width {
            (pending, bits) = (pending | u64::from(*bytes.split_off_first()?) << bits, bits + 8);
        }
        out.push((pending & ((1_u64 << width) - 1)) as u32);
        (pending, bits) = (pending >> width, bits - width);
    }
    Some(())
}

fn take_varint(bytes: &mut &[u8]) -> Option<u32> {
    let mut value = 0_u32;
    for shift in (0..u32::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_prefix_round_trips_and_truncation_is_detected(
            width in 1..=32_u32,
            pairs in prop::collection::vec((any::<u32>(), 1..40_u32), 1..60),
            cut in any::<prop::sample::Index>(),
        ) {
            let (mut runs, mut values, mut out) = (Runs::default(), Vec::new(), Vec::new());
            for (value, count) in pairs {
                runs.push(value >> (32 - width), count);
                values.extend(std::iter::repeat_n(value >> (32 - width), count as usize));
            }
            runs.encode(width, &mut out);
            let count = cut.index(values.len() + 1);
            prop_assert_eq!(decode(&out, width, count), Some(values[..count].to_vec()));
            let short = decode(&out[..cut.index(out.len())], width, values.len());
            prop_assert!(short.is_none_or(|it| it == values));
        }
    }

    #[test]
    fn both_forms_are_those_of_the_specification() {
        let (mut runs, mut out) = (Runs::default(), Vec::new());
        (0..8).for_each(|value| runs.push(value, 1));
        runs.encode(3, &mut out);
        assert_eq!(std::mem::take(&mut out), [3, 0b1000_1000, 0b1100_0110, 0b1111_1010]);
        runs.clear();
        (0..100).for_each(|_| runs.push(258, 1));
        runs.encode(9, &mut out);
        assert_eq!(out, [0xc8, 1, 2, 1]);
    }
}
