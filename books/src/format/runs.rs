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

#[cfg(test)]
mod tests {
    use super::*;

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
