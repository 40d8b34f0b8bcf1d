//! A part of a LEADER frame, in which a site reports that it cannot serve requests.

use super::{Leaders, Parts, kind, part, put_part};
use crate::frame;

/// Whether the site has reached no shard's leader for some time ([`part::CUT_OFF`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CutOff(pub bool);

impl CutOff {
    /// Reads the report from a LEADER's body. `None` means that the previous report still applies.
    pub fn of_leaders(body: &[u8]) -> Option<Self> {
        let parts = body.get(2 + Leaders::decode(body).ok()?.encoded.len()..)?;
        Some(Self(*Parts::new(parts).find(part::CUT_OFF)?.first()? != 0))
    }

    /// Appends the frame of a LEADER that carries only this.
    pub fn encode_leaders(self, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind::LEADER, 0);
        out.extend_from_slice(&[0; 2]);
        put_part(out, part::CUT_OFF, |out| out.push(self.0.into()));
        frame::end(out, start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_LEN;

    #[test]
    fn only_a_whole_part_is_a_report() {
        for report in [CutOff(true), CutOff(false)] {
            let mut frame = Vec::new();
            report.encode_leaders(&mut frame);
            let body = &frame[HEADER_LEN..];
            assert_eq!(Leaders::decode(body).unwrap().iter().count(), 0);
            assert_eq!(CutOff::of_leaders(body), Some(report));
            assert!((0..body.len()).all(|length| CutOff::of_leaders(&body[..length]).is_none()));
        }
    }
}
