//! A gateway's report of the events that it cannot deliver to webhooks.

use super::{Parts, Ping, part, put_part};
use crate::frame::BODY_MAX;
use crate::id::ShortText;
use crate::wire::{Reader, put_short, short_text};
use std::time::Duration;

/// The webhooks that accept nothing while events wait for them ([`part::STALLED`], after a ping's
/// token). The site raises an alarm when a report persists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stalled {
    webhooks: Vec<ShortText>,
    uncovered: bool,
}

impl Stalled {
    /// The maximum number of webhooks in a report.
    pub const WEBHOOKS_MAX: usize = 255;
    /// How often a gateway repeats its report.
    pub const REPEAT: Duration = Duration::from_secs(1);
    /// How long a report stays valid at a site.
    pub const LIFE: Duration = Duration::from_secs(5);

    /// A report of the first [`Self::WEBHOOKS_MAX`] names.
    pub fn new(webhooks: impl IntoIterator<Item = ShortText>, uncovered: bool) -> Self {
        Self { webhooks: webhooks.into_iter().take(Self::WEBHOOKS_MAX).collect(), uncovered }
    }

    /// The webhooks' names.
    pub fn webhooks(&self) -> &[ShortText] {
        &self.webhooks
    }

    /// Whether events wait for which the gateway has no webhook.
    pub fn uncovered(&self) -> bool {
        self.uncovered
    }

    /// Reads it from a ping's body.
    pub fn of_ping(body: &[u8]) -> Option<Self> {
        let ping = &mut Reader::new(body);
        ping.u64("token").ok()?;
        let reader = &mut Reader::new(Parts::new(ping.remaining()).find(part::STALLED)?);
        let (uncovered, count) = (reader.u8("uncovered").ok()? == 1, reader.u8("count").ok()?);
        let webhooks = (0..count).map(|_| short_text(reader, "webhook").ok());
        Some(Self { webhooks: webhooks.collect::<Option<_>>()?, uncovered })
    }

    /// Appends the body of a ping that carries it.
    pub fn encode_ping(&self, ping: Ping, out: &mut Vec<u8>) {
        ping.encode(out);
        put_part(out, part::STALLED, |out| {
            out.extend_from_slice(&[self.uncovered.into(), self.webhooks.len() as u8]);
            self.webhooks.iter().for_each(|name| put_short(out, name));
        });
    }
}

const _: () = assert!(Stalled::WEBHOOKS_MAX * (1 + ShortText::MAX) + 64 <= BODY_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_these_bytes_and_leaves_the_ping_a_ping() {
        let (shop, ping) = (ShortText::new(b"shop").unwrap(), Ping { token: 7 });
        let (report, mut body) = (Stalled::new([shop], true), Vec::new());
        report.encode_ping(ping, &mut body);
        assert_eq!(body[8..], *b"\x08\x07\0\x01\x01\x04shop");
        assert_eq!((Ping::decode(&body), Stalled::of_ping(&body)), (Ok(ping), Some(report)));
        assert!((0..body.len()).all(|length| Stalled::of_ping(&body[..length]).is_none()));
        body.clear();
        Stalled::new([shop; 300], false).encode_ping(ping, &mut body);
        assert_eq!(Stalled::of_ping(&body), Some(Stalled::new([shop; 255], false)));
    }
}
