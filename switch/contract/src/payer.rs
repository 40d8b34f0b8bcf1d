//! The details that only the first request of a charge carries: payer, purpose and origin.
//!
//! The log stores them in encoded form, as the payment's `content`.

use protocol::code::{Method, Scene};
use protocol::message::{Pay, Tags};
use protocol::text::decode;
use std::borrow::Cow;
use std::net::Ipv6Addr;

/// The payer, purpose and origin of a charge.
#[derive(Clone, Copy)]
pub struct PayerDetails<'a> {
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The payer's IP address, if it is known.
    pub client_ip: Option<Ipv6Addr>,
    /// The provider's token for the payer, such as a barcode or an openid.
    pub payer_token: &'a str,
    /// The paying device; may be empty.
    pub device_id: &'a str,
    /// The merchant's tags.
    pub tags: Tags<'a>,
}

/// The validation error for a `to.` tag that its provider's adapter does not forward.
pub const UNKNOWN_TAG: &str = "tags: a `to.` tag is unknown to its provider";

/// Splits a validation error of the form `FIELD` or `FIELD: REASON`.
pub fn split_fault(fault: &str) -> (&str, Option<&str>) {
    fault.split_once(": ").map_or((fault, None), |(field, reason)| (field, Some(reason)))
}

/// Whether payer and shop are at the same place.
pub fn is_in_person(scene: Scene) -> bool {
    matches!(scene, Scene::Pos | Scene::Unattended)
}

/// Encodes the fields of a pay request that only routing and providers read: notify target, payer
/// token, device ID and tags, each length-prefixed.
pub fn encode_content(pay: &Pay<'_>, out: &mut Vec<u8>) {
    encode_fields([pay.notify, pay.payer_token, pay.device_id], pay.tags, out);
}

/// As [`encode_content`], from the fields alone.
pub fn encode_fields(texts: [&[u8]; 3], tags: Tags<'_>, out: &mut Vec<u8>) {
    for field in texts {
        out.push(field.len() as u8);
        out.extend_from_slice(field);
    }
    out.push(tags.count);
    out.extend_from_slice(tags.encoded);
}

impl<'a> PayerDetails<'a> {
    /// Decodes what [`encode_content`] wrote. Returns `None` if it is damaged.
    pub fn read(
        method: Method,
        scene: Scene,
        client_ip: [u8; 16],
        content: &'a [u8],
    ) -> Option<Self> {
        let (_notify, rest) = take_text(content)?;
        let (payer_token, rest) = take_text(rest)?;
        let (device_id, rest) = take_text(rest)?;
        let tags = rest.split_first().map(|(&count, encoded)| Tags { count, encoded })?;
        let client_ip = Some(Ipv6Addr::from(client_ip)).filter(|ip| !ip.is_unspecified());
        Some(Self { method, scene, client_ip, payer_token, device_id, tags })
    }

    /// Returns a tag's decoded text, or `None` if it is absent or empty.
    pub fn tag(&self, name: &str) -> Option<Cow<'a, str>> {
        self.encoded_tag(name).map(decode)
    }

    /// Returns the text shown to the payer: the tags `subject` and `subject2`, joined bytewise.
    pub fn subject(&self) -> Option<String> {
        let parts =
            [self.encoded_tag("subject")?, self.encoded_tag("subject2").unwrap_or_default()];
        Some(decode(&parts.concat()).into_owned())
    }

    /// Returns a tag in its wire form, or `None` if it is absent or empty.
    pub fn encoded_tag(&self, name: &str) -> Option<&'a [u8]> {
        let (_, value) = self.tags.pairs().find(|(known, _)| *known == name.as_bytes())?;
        Some(value).filter(|value| !value.is_empty())
    }
}

/// Returns the notify target in what [`encode_content`] wrote, or "" if that is damaged.
pub fn notify_of(content: &[u8]) -> &str {
    take_text(content).map_or("", |(notify, _)| notify)
}

/// Returns the payer's token in what [`encode_content`] wrote, or "" if that is damaged.
pub fn token_of(content: &[u8]) -> &str {
    take_text(content).and_then(|(_notify, rest)| take_text(rest)).map_or("", |(token, _)| token)
}

/// Copies what [`encode_content`] wrote, with an empty payer token; nothing if it is damaged.
pub fn encode_without_token(content: &[u8], out: &mut Vec<u8>) {
    if let Some((notify, rest)) = take_text(content)
        && let Some((_token, rest)) = take_text(rest)
    {
        out.extend_from_slice(&content[..=notify.len()]);
        out.push(0);
        out.extend_from_slice(rest);
    }
}

fn take_text(from: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = from.split_first()?;
    let (text, rest) = rest.split_at_checked(usize::from(*len))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::content;

    #[test]
    fn every_tag_is_read_as_it_was_written_in_either_form() {
        let tags =
            [("plain", "%E9%97%A8 5%25"), ("subject", "门店 A%26B"), ("subject2", "%E9%97%A8")];
        let encoded = content("", "", &tags);
        let details = PayerDetails::read(Method::QrCode, Scene::Web, [0; 16], &encoded).unwrap();
        assert_eq!(details.tag("plain").unwrap(), "门 5%");
        assert_eq!(details.subject().unwrap(), "门店 A&B门");
    }

    #[test]
    fn content_round_trips() {
        let encoded = content("130061098828009406", "POS-1", &[("empty", ""), ("store", "7")]);
        let ip = Ipv6Addr::from([0, 0, 0, 0, 0, 0xffff, 0xc000, 0x020a]).octets();
        let first = PayerDetails::read(Method::Micropay, Scene::Pos, ip, &encoded).unwrap();
        assert_eq!((first.payer_token, first.device_id), ("130061098828009406", "POS-1"));
        assert_eq!(first.client_ip.map(|ip| ip.to_canonical().to_string()).unwrap(), "192.0.2.10");
        let tags = ["store", "empty", "other"].map(|name| first.tag(name));
        assert_eq!(tags, [Some("7".into()), None, None]);

        let unknown = PayerDetails::read(Method::Micropay, Scene::Pos, [0; 16], &encoded).unwrap();
        assert_eq!(unknown.client_ip, None);
        for len in 0..encoded.len() {
            let cut = PayerDetails::read(Method::Micropay, Scene::Pos, ip, &encoded[..len]);
            assert!(cut.is_none_or(|first| first.tag("store").is_none()), "cut at {len}");
        }
    }
}
