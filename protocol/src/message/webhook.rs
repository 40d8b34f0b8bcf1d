//! The parts that HTTP API servers need to deliver webhooks.

use super::{Parts, Ping, part, put_part};
use crate::code::wire_enum;
use crate::id::ShortText;
use crate::wire::{Reader, put_short, short_text};

/// The provider's ID of an event's payment or refund ([`part::CHANNEL_REF`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelRef(pub ShortText);

/// A merchant's stored webhook ([`part::ENDPOINT`]). It has no `Debug`, because all of it is secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// Where events are posted.
    pub url: &'a str,
    /// The signing key.
    pub key: [u8; 32],
    /// The key before the last rotation.
    pub old_key: [u8; 32],
    /// Until when `old_key` signs too, Unix milliseconds.
    pub old_until_ms: u64,
}

/// One request to a stored webhook ([`part::DELIVERY`], after a ping's token).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryAttempt {
    /// The event.
    pub event_id: u64,
    /// When the request began, Unix milliseconds.
    pub at_ms: u64,
    /// How long it took.
    pub duration_ms: u32,
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    /// How it ended.
    pub result: DeliveryResult,
}

wire_enum! {
    /// How a [`DeliveryAttempt`] ended.
    DeliveryResult: u8 {
        /// A 2xx status.
        Delivered = 1,
        /// Any other status.
        Rejected = 2,
        /// No response in time.
        Timeout = 3,
        /// The host name did not resolve.
        Dns = 4,
        /// No TCP connection.
        Connect = 5,
        /// The TLS handshake failed.
        Tls = 6,
        /// The connection ended without a valid response.
        Broken = 7,
        /// The address is neither public nor allowed.
        AddressBlocked = 8,
    }
}

wire_enum! {
    /// Why a [`DeliveryAttempt`] ended in [`DeliveryResult::Connect`] or [`DeliveryResult::Tls`].
    DeliveryCause: u8 {
        /// Nothing listens on the port.
        Refused = 1,
        /// The host did not accept the connection in time.
        Timeout = 2,
        /// Any other network error, such as a missing route.
        Unreachable = 3,
        /// No connection to the proxy.
        ProxyUnreachable = 4,
        /// The proxy declined to open a tunnel.
        ProxyRejected = 5,
        /// The proxy opened no tunnel in time.
        ProxyTimeout = 6,
        /// The certificate has no valid chain to a trusted CA.
        CertificateUntrusted = 7,
        /// The certificate has expired.
        CertificateExpired = 8,
        /// The certificate is not valid yet.
        CertificateNotYetValid = 9,
        /// The certificate is for another host.
        CertificateWrongName = 10,
    }
}

impl DeliveryCause {
    /// Reads it from a ping's body, where it may follow a [`DeliveryAttempt`].
    pub fn of_ping(body: &[u8]) -> Option<Self> {
        let (_token, parts) = body.split_first_chunk::<8>()?;
        Self::from_wire(*Parts::new(parts).find(part::DELIVERY)?.get(DeliveryAttempt::LEN)?)
    }
}

impl ChannelRef {
    /// Reads it from an event's parts.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        short_text(&mut Reader::new(parts.find(part::CHANNEL_REF)?), "channel_ref").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::CHANNEL_REF, |out| put_short(out, &self.0));
    }
}

impl<'a> Endpoint<'a> {
    /// The longest URL, in bytes.
    pub const URL_MAX: usize = 1_024;

    /// Reads it from an event's parts.
    pub fn of(parts: Parts<'a>) -> Option<Self> {
        Self::from_content(parts.find(part::ENDPOINT)?)
    }

    /// Reads what [`Self::write_content`] wrote.
    pub fn from_content(content: &'a [u8]) -> Option<Self> {
        let (key, rest) = content.split_first_chunk::<32>()?;
        let (old_key, rest) = rest.split_first_chunk::<32>()?;
        let (until, url) = rest.split_first_chunk::<8>()?;
        let url = std::str::from_utf8(url).ok().filter(|url| url.len() <= Self::URL_MAX)?;
        Some(Self { url, key: *key, old_key: *old_key, old_until_ms: u64::from_le_bytes(*until) })
    }

    /// Appends the part's content.
    pub fn write_content(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.key);
        out.extend_from_slice(&self.old_key);
        out.extend_from_slice(&self.old_until_ms.to_le_bytes());
        out.extend_from_slice(self.url.as_bytes());
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::ENDPOINT, |out| self.write_content(out));
    }

    /// The keys that sign at this time.
    pub fn keys(&self, now_ms: u64) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.key).chain((now_ms < self.old_until_ms).then_some(&self.old_key))
    }
}

impl DeliveryAttempt {
    /// Its encoded length.
    const LEN: usize = 23;

    /// Reads it from a ping's body.
    pub fn of_ping(body: &[u8]) -> Option<Self> {
        let (_token, parts) = body.split_first_chunk::<8>()?;
        let reader = &mut Reader::new(Parts::new(parts).find(part::DELIVERY)?);
        Some(Self {
            event_id: reader.u64("event_id").ok()?,
            at_ms: reader.u64("at").ok()?,
            duration_ms: reader.u32("duration").ok()?,
            status: reader.u16("status").ok()?,
            result: DeliveryResult::from_wire(reader.u8("result").ok()?)?,
        })
    }

    /// Appends the body of a ping that carries it, with the cause of a failure.
    pub fn encode_ping(&self, cause: Option<DeliveryCause>, out: &mut Vec<u8>) {
        Ping { token: 0 }.encode(out);
        put_part(out, part::DELIVERY, |out| {
            out.extend_from_slice(&self.event_id.to_le_bytes());
            out.extend_from_slice(&self.at_ms.to_le_bytes());
            out.extend_from_slice(&self.duration_ms.to_le_bytes());
            out.extend_from_slice(&self.status.to_le_bytes());
            out.push(self.result.wire());
            out.extend(cause.map(DeliveryCause::wire));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log stores the same content, so these bytes can never change.
    #[test]
    fn an_endpoint_has_these_bytes_and_its_old_key_expires() {
        let endpoint = Endpoint { url: "u", key: [1; 32], old_key: [2; 32], old_until_ms: 9 };
        let mut out = Vec::new();
        endpoint.encode(&mut out);
        let expected: [&[u8]; 4] = [&[17, 73, 0], &[1; 32], &[2; 32], b"\x09\0\0\0\0\0\0\0u"];
        assert_eq!(out, expected.concat());
        assert!(Endpoint::of(Parts::new(&out)) == Some(endpoint));
        assert_eq!([8, 9].map(|now_ms| endpoint.keys(now_ms).count()), [2, 1]);
    }

    #[test]
    fn a_delivery_attempt_is_read_only_when_complete() {
        let result = DeliveryResult::Rejected;
        let attempt =
            DeliveryAttempt { event_id: 1, at_ms: 2, duration_ms: 3, status: 500, result };
        let mut body = Vec::new();
        attempt.encode_ping(None, &mut body);
        assert_eq!(DeliveryAttempt::of_ping(&body), Some(attempt));
        assert!((0..body.len()).all(|length| DeliveryAttempt::of_ping(&body[..length]).is_none()));
        assert_eq!(DeliveryCause::of_ping(&body), None);

        let (mut body, cause) = (Vec::new(), Some(DeliveryCause::CertificateExpired));
        attempt.encode_ping(cause, &mut body);
        assert_eq!(DeliveryAttempt::of_ping(&body), Some(attempt));
        assert_eq!(DeliveryCause::of_ping(&body), cause);
    }
}
