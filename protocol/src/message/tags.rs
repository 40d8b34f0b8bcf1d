//! The tags of a payment: pairs of [free texts](crate::text), in ascending order of name.

use super::{DecodeError, Tags};
use crate::text::{self, TAG_NAME_MAX, TAG_VALUE_MAX, is_free, is_plain};
use crate::wire::{Reader, put_text};
use std::borrow::Cow;

/// The maximum number of tags of a payment.
pub const TAGS_MAX: u8 = 12;

impl<'a> Tags<'a> {
    /// Reads and checks `count` pairs of free texts: names of 1-32 bytes in strictly ascending
    /// order, values of at most 128.
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let count = reader.u8("tags")?;
        if count > TAGS_MAX {
            return Err(DecodeError::invalid("tags"));
        }
        let all = reader.remaining();
        let mut last: &[u8] = &[];
        for _ in 0..count {
            let name = reader.text(TAG_NAME_MAX, "tags")?;
            let value = reader.text(TAG_VALUE_MAX, "tags")?;
            if name <= last || !is_free(name) || !is_free(value) {
                return Err(DecodeError::invalid("tags"));
            }
            last = name;
        }
        let encoded = &all[..all.len() - reader.remaining().len()];
        Ok(Self { count, encoded })
    }

    /// Encodes pairs for [`Pay::tags`](super::Pay::tags) from texts as people write them, in any
    /// script and order. Returns `None` if there are too many, a name is empty or repeated, or a
    /// text is [too long](text::encode).
    pub fn from_texts(pairs: &[(&str, &str)], buffer: &'a mut Vec<u8>) -> Option<Self> {
        let encode = |(name, value): &(&str, &str)| {
            Some((text::encode(name, TAG_NAME_MAX)?, text::encode(value, TAG_VALUE_MAX)?))
        };
        let mut pairs = pairs.iter().map(encode).collect::<Option<Vec<_>>>()?;
        pairs.sort_unstable();
        Self::write(&pairs, buffer)
    }

    /// As [`Self::from_texts`], from pairs that are in the plain form already. `None` also when
    /// they are not in ascending order of name, or a text is not [plain](is_plain).
    pub fn build(pairs: &[(&str, &str)], buffer: &'a mut Vec<u8>) -> Option<Self> {
        Self::write(pairs, buffer).filter(Self::is_plain)
    }

    fn write<T: AsRef<[u8]>>(pairs: &[(T, T)], buffer: &'a mut Vec<u8>) -> Option<Self> {
        buffer.clear();
        buffer.push(u8::try_from(pairs.len()).ok()?);
        for (name, value) in pairs {
            put_text(buffer, name.as_ref());
            put_text(buffer, value.as_ref());
        }
        Self::decode(&mut Reader::new(buffer)).ok()
    }

    /// Appends the count and the pairs.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.count);
        out.extend_from_slice(self.encoded);
    }

    /// Appends the tags for a reader that accepts only plain forms. A value is cut to what fits,
    /// and a tag whose name does not fit is left out.
    pub(crate) fn encode_plain(&self, out: &mut Vec<u8>) {
        let plain = |wire: &[u8], max| match is_plain(wire) {
            true => (wire.to_vec(), true),
            false => {
                let (plain, whole) = text::encode_plain(&text::decode(wire), max);
                (plain.into_bytes(), whole)
            }
        };
        let pair = |(name, value)| {
            let (name, whole) = plain(name, TAG_NAME_MAX);
            whole.then(|| (name, plain(value, TAG_VALUE_MAX).0))
        };
        let pairs: std::collections::BTreeMap<_, _> = self.pairs().filter_map(pair).collect();
        out.push(pairs.len() as u8);
        for (name, value) in &pairs {
            put_text(out, name);
            put_text(out, value);
        }
    }

    /// The pairs in their wire form, in ascending order of name.
    pub fn pairs(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let mut reader = Reader::new(self.encoded);
        std::iter::from_fn(move || {
            Some((
                reader.text(TAG_NAME_MAX, "tags").ok()?,
                reader.text(TAG_VALUE_MAX, "tags").ok()?,
            ))
        })
    }

    /// The decoded pairs, as the merchant wrote them.
    pub fn texts(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> + use<'a> {
        self.pairs().map(|(name, value)| (text::decode(name), text::decode(value)))
    }

    /// Whether all texts have the plain form.
    pub fn is_plain(&self) -> bool {
        self.pairs().all(|(name, value)| is_plain(name) && is_plain(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_any_script_round_trip() {
        let subject = "星".repeat(42) + "ab";
        let written = [("店", "A&B=1%"), ("subject", subject.as_str()), ("收银台编号", "a\r\nb")];
        let mut buffer = Vec::new();
        let tags = Tags::from_texts(&written, &mut buffer).unwrap();
        let read: Vec<_> = tags.texts().collect();
        assert_eq!(read, written.map(|(name, value)| (name.into(), value.into())));
        assert!(!tags.is_plain());
        assert!(Tags::from_texts(&written[..1], &mut buffer).unwrap().is_plain());

        let longer = subject + "c";
        for pairs in [&[("a", longer.as_str())][..], &[("", "1")], &[("店", "1"), ("店", "2")]] {
            assert!(Tags::from_texts(pairs, &mut buffer).is_none(), "{pairs:?}");
        }
    }
}
