//! An HTTP API server's announcement of the merchants that its own webhooks serve.

use super::{Parts, Ping, kind, part, put_part};
use crate::frame::{self, BODY_MAX};
use crate::id::{MchId, ShortText};
use crate::wire::{Reader, mch_id, put_short};
use std::collections::BTreeSet;

const FIRST: u8 = 1;
const LAST: u8 = 2;
const ALL: u8 = 4;
const STANDALONE: u8 = 8;
/// The most merchants in one ping.
const PER_PING_MAX: usize = (BODY_MAX - 64) / (1 + ShortText::MAX);

/// The merchants for which a gateway's configuration has a webhook ([`part::WEBHOOK_MERCHANTS`],
/// after a ping's token). A site sends their events to no other gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookMerchants {
    /// Whether the server runs outside a site. Both kinds may share a gateway's name, and neither
    /// replaces the other's announcement.
    pub is_standalone: bool,
    /// Whether a webhook serves all merchants.
    pub is_all: bool,
    /// The merchants that webhooks name.
    pub listed: BTreeSet<MchId>,
}

impl WebhookMerchants {
    /// The most merchants that a site keeps. A longer list counts as all merchants.
    pub const MAX: usize = 1 << 20;

    /// Whether a webhook serves this merchant.
    pub fn covers(&self, mch_id: &MchId) -> bool {
        self.is_all || self.listed.contains(mch_id)
    }

    /// Appends the frames of as many pings as it needs.
    pub fn encode_pings(&self, out: &mut Vec<u8>) {
        let mut rest = self.listed.iter();
        let mut flags = FIRST | if self.is_all { ALL } else { 0 };
        flags |= if self.is_standalone { STANDALONE } else { 0 };
        while flags & LAST == 0 {
            flags |= if rest.len() <= PER_PING_MAX { LAST } else { 0 };
            let start = frame::begin(out, kind::PING, 0);
            Ping { token: 0 }.encode(out);
            put_part(out, part::WEBHOOK_MERCHANTS, |out| {
                out.push(flags);
                rest.by_ref().take(PER_PING_MAX).for_each(|it| put_short(out, it.short()));
            });
            frame::end(out, start);
            flags &= !FIRST;
        }
    }

    /// Adds the merchants in a ping's body. The last ping returns the whole announcement.
    pub fn read_ping(&mut self, body: &[u8]) -> Option<Self> {
        let ping = &mut Reader::new(body);
        ping.u64("token").ok()?;
        let reader = &mut Reader::new(Parts::new(ping.remaining()).find(part::WEBHOOK_MERCHANTS)?);
        let flags = reader.u8("flags").ok()?;
        if flags & FIRST != 0 {
            *self = Self { is_standalone: flags & STANDALONE != 0, ..Self::default() };
        }
        self.is_all |= flags & ALL != 0 || self.listed.len() > Self::MAX;
        while !self.is_all && !reader.remaining().is_empty() {
            self.listed.insert(mch_id(reader).ok()?);
        }
        (flags & LAST != 0).then(|| std::mem::take(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{HEADER_LEN, Header};

    #[test]
    fn a_list_of_any_length_arrives_whole() {
        for count in [0, 1, PER_PING_MAX, PER_PING_MAX + 1, 3 * PER_PING_MAX] {
            let ids = (0..count).map(|at| MchId::parse(format!("{at:032}").as_bytes()).unwrap());
            let sent = WebhookMerchants {
                is_standalone: count > 1,
                is_all: count == 0,
                listed: ids.collect(),
            };
            let (mut frames, mut partial) = (Vec::new(), WebhookMerchants::default());
            sent.encode_pings(&mut frames);
            let (mut rest, mut received) = (frames.as_slice(), Vec::new());
            while let Some((header, after)) = rest.split_first_chunk::<HEADER_LEN>() {
                let body;
                (body, rest) = after.split_at(Header::decode(header).unwrap().length as usize);
                received.extend(partial.read_ping(body));
            }
            assert_eq!(received, [sent]);
        }
    }
}
