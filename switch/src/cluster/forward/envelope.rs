//! The wire format of forwarded requests and their responses. A packet between two sites holds any
//! number of either. All integers are little-endian.
//!
//! Request: u64 ticket, u64 `auth_hash` (a hash of what the forwarding site knows of the merchant's
//! keys, gateways and addresses), u32 wait (ms), u16 gateway, u16 body length, u8 kind, u8 flags
//! (bit 0: a second signature was verified; bit 1: a u64 term follows), body as the gateway sent
//! it. Sites reject unknown flags, so a change here needs a format level.
//!
//! Response: u64 ticket, u16 body length, u8 kind (the reply's), body as in
//! docs/reference/quic-protocol.md.

use protocol::frame::BODY_MAX;

const FLAG_SECOND: u8 = 1;
const FLAG_TERM: u8 = 2;

/// A forwarded request. The forwarding site has decoded and authorised it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// The request's ID at the forwarding site, which the response echoes.
    pub ticket: u64,
    /// The only term in which the request may execute, or 0 for any.
    pub term: u64,
    /// A hash of the merchant data that authorised the request.
    pub auth_hash: u64,
    /// How much longer the gateway waits, or 0 for the engine's maximum.
    pub wait_ms: u32,
    pub gateway: u16,
    pub kind: u8,
    /// Whether a second signature was verified.
    pub second_signed: bool,
    pub body: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Response<'a> {
    pub ticket: u64,
    pub kind: u8,
    pub body: &'a [u8],
}

/// The packet is truncated or a length is too large. The entries before that are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl<'a> Request<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(self.body.len() <= BODY_MAX);
        out.extend_from_slice(&self.ticket.to_le_bytes());
        out.extend_from_slice(&self.auth_hash.to_le_bytes());
        out.extend_from_slice(&self.wait_ms.to_le_bytes());
        out.extend_from_slice(&self.gateway.to_le_bytes());
        out.extend_from_slice(&(self.body.len() as u16).to_le_bytes());
        let flags = if self.second_signed { FLAG_SECOND } else { 0 }
            | if self.term != 0 { FLAG_TERM } else { 0 };
        out.extend_from_slice(&[self.kind, flags]);
        if self.term != 0 {
            out.extend_from_slice(&self.term.to_le_bytes());
        }
        out.extend_from_slice(self.body);
    }

    /// Decodes the next request, or returns `None` at the end of the packet.
    pub fn decode(packet: &mut &'a [u8]) -> Result<Option<Self>, Malformed> {
        if packet.is_empty() {
            return Ok(None);
        }
        let ticket = u64::from_le_bytes(array(packet)?);
        let auth_hash = u64::from_le_bytes(array(packet)?);
        let wait_ms = u32::from_le_bytes(array(packet)?);
        let gateway = u16::from_le_bytes(array(packet)?);
        let length = u16::from_le_bytes(array(packet)?);
        let [kind, flags] = array(packet)?;
        let term = if flags & FLAG_TERM != 0 { u64::from_le_bytes(array(packet)?) } else { 0 };
        let body = body(packet, length)?;
        if flags & !(FLAG_SECOND | FLAG_TERM) != 0 {
            return Err(Malformed);
        }
        let second_signed = flags & FLAG_SECOND != 0;
        Ok(Some(Self { ticket, term, auth_hash, wait_ms, gateway, kind, second_signed, body }))
    }
}

impl<'a> Response<'a> {
    /// Starts a response at the end of a packet. Call [`Self::end`] after writing its body.
    pub fn begin(ticket: u64, kind: u8, out: &mut Vec<u8>) -> usize {
        out.extend_from_slice(&ticket.to_le_bytes());
        out.extend_from_slice(&[0, 0, kind]);
        out.len()
    }

    /// Writes the length of the response whose body starts at `start`.
    pub fn end(start: usize, out: &mut [u8]) {
        let length = out.len() - start;
        debug_assert!(length <= BODY_MAX);
        out[start - 3..start - 1].copy_from_slice(&(length as u16).to_le_bytes());
    }

    /// Decodes the next response, or returns `None` at the end of the packet.
    pub fn decode(packet: &mut &'a [u8]) -> Result<Option<Self>, Malformed> {
        if packet.is_empty() {
            return Ok(None);
        }
        let ticket = u64::from_le_bytes(array(packet)?);
        let length = u16::from_le_bytes(array(packet)?);
        let [kind] = array(packet)?;
        Ok(Some(Self { ticket, kind, body: body(packet, length)? }))
    }
}

fn array<const N: usize>(packet: &mut &[u8]) -> Result<[u8; N], Malformed> {
    let (taken, rest) = packet.split_first_chunk::<N>().ok_or(Malformed)?;
    *packet = rest;
    Ok(*taken)
}

fn body<'a>(packet: &mut &'a [u8], length: u16) -> Result<&'a [u8], Malformed> {
    let length = usize::from(length);
    if length > BODY_MAX {
        return Err(Malformed);
    }
    let (body, rest) = packet.split_at_checked(length).ok_or(Malformed)?;
    *packet = rest;
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn requests_round_trip(
            sent in vec(
                (any::<(u64, u64, u32, u16, u8, bool)>(), vec(any::<u8>(), 0..300)), 0..6),
            term in prop_oneof![Just(0), any::<u64>()],
            cut in 1..40_usize,
        ) {
            let mut packet = Vec::new();
            for ((ticket, auth_hash, wait_ms, gateway, kind, second), body) in &sent {
                Request {
                    ticket: *ticket, auth_hash: *auth_hash, wait_ms: *wait_ms, gateway: *gateway, kind: *kind,
                    second_signed: *second, term, body,
                }.encode(&mut packet);
            }
            let mut rest = packet.as_slice();
            for ((ticket, auth_hash, wait_ms, gateway, kind, second), body) in &sent {
                let got = Request::decode(&mut rest).unwrap().unwrap();
                prop_assert_eq!(
                    (got.ticket, got.auth_hash, got.wait_ms, got.gateway, got.kind),
                    (*ticket, *auth_hash, *wait_ms, *gateway, *kind)
                );
                prop_assert_eq!((got.second_signed, got.term, got.body), (*second, term, body.as_slice()));
            }
            prop_assert_eq!(Request::decode(&mut rest), Ok(None));
            // A truncated packet yields only whole requests, and the rest is rejected.
            let kept = packet.len().saturating_sub(cut);
            let mut rest = &packet[..kept];
            let mut whole = 0;
            while let Ok(Some(_)) = Request::decode(&mut rest) {
                whole += 1;
            }
            prop_assert!(whole < sent.len().max(1));
        }

        #[test]
        fn responses_round_trip(sent in vec((any::<u64>(), any::<u8>(), vec(any::<u8>(), 0..300)), 0..6)) {
            let mut packet = Vec::new();
            for (ticket, kind, body) in &sent {
                let start = Response::begin(*ticket, *kind, &mut packet);
                packet.extend_from_slice(body);
                Response::end(start, &mut packet);
            }
            let mut rest = packet.as_slice();
            for (ticket, kind, body) in &sent {
                let expected = Response { ticket: *ticket, kind: *kind, body };
                prop_assert_eq!(Response::decode(&mut rest), Ok(Some(expected)));
            }
            prop_assert_eq!(Response::decode(&mut rest), Ok(None));
        }

        #[test]
        fn noise_is_read_to_an_end(noise in vec(any::<u8>(), 0..400)) {
            let mut rest = noise.as_slice();
            while let Ok(Some(request)) = Request::decode(&mut rest) {
                prop_assert!(request.body.len() <= BODY_MAX);
            }
            let mut rest = noise.as_slice();
            while let Ok(Some(response)) = Response::decode(&mut rest) {
                prop_assert!(response.body.len() <= BODY_MAX);
            }
        }
    }
}
