//! A part of a HELLO or LEADER frame, which lists the sites removed by forced quorums.

use super::{Hello, Leaders, Parts, kind, part, put_part};
use crate::frame;

/// The length of HELLO's fields.
const HELLO_LEN: usize = 24;

/// The sites that forced quorums have removed ([`part::FORCED_OUT`]), with bit `id - 1` for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForcedQuorum(pub u32);

impl ForcedQuorum {
    /// Reads it from the body of a HELLO. Without the part, no site was removed.
    pub fn of_hello(body: &[u8]) -> Self {
        Self::after(body, HELLO_LEN)
    }

    /// Reads it from the body of a LEADER.
    pub fn of_leaders(body: &[u8]) -> Self {
        Leaders::decode(body).map_or(Self(0), |it| Self::after(body, 2 + it.encoded.len()))
    }

    fn after(body: &[u8], fields: usize) -> Self {
        let content = body.get(fields..).and_then(|rest| Parts::new(rest).find(part::FORCED_OUT));
        Self(content.and_then(<[u8]>::first_chunk).map_or(0, |mask| u32::from_le_bytes(*mask)))
    }

    /// Appends the frame of a HELLO that carries it.
    pub fn encode_hello(self, hello: &Hello, out: &mut Vec<u8>) {
        self.encode_frame(kind::HELLO, out, |out| hello.encode(out));
    }

    /// Appends the frame of a LEADER that carries only this.
    pub fn encode_leaders(self, out: &mut Vec<u8>) {
        self.encode_frame(kind::LEADER, out, |out| out.extend_from_slice(&[0; 2]));
    }

    fn encode_frame(self, kind: u8, out: &mut Vec<u8>, fields: impl FnOnce(&mut Vec<u8>)) {
        let start = frame::begin(out, kind, 0);
        fields(out);
        if self.0 != 0 {
            put_part(out, part::FORCED_OUT, |out| out.extend_from_slice(&self.0.to_le_bytes()));
        }
        frame::end(out, start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_LEN;

    #[test]
    fn the_part_follows_unchanged_fields() {
        let hello =
            Hello { in_flight_max: 9, shards: 1, site: 3, sites: 3, time_ms: 1, cluster: 2 };
        let [mut plain, mut empty, mut greeting, mut leader] = [const { Vec::new() }; 4];
        hello.encode_frame(0, &mut plain);
        ForcedQuorum(0).encode_hello(&hello, &mut empty);
        assert_eq!(plain, empty);

        ForcedQuorum(3).encode_hello(&hello, &mut greeting);
        let body = &greeting[HEADER_LEN..];
        assert_eq!(body, [&plain[HEADER_LEN..], &b"\x23\x04\0\x03\0\0\0"[..]].concat());
        assert_eq!((Hello::decode(body), ForcedQuorum::of_hello(body).0), (Ok(hello), 3));
        assert!((0..body.len()).all(|length| ForcedQuorum::of_hello(&body[..length]).0 == 0));

        ForcedQuorum(3).encode_leaders(&mut leader);
        let body = &leader[HEADER_LEN..];
        assert_eq!(Leaders::decode(body).unwrap().iter().count(), 0);
        assert_eq!(ForcedQuorum::of_leaders(body).0, 3);
    }
}
