//! What this site can serve, which decides where shards are led.

use crate::{Engine, Target};
use protocol::id::ShortText;

/// The failure rate of something that serves no request, in percent.
pub const ALL_FAIL: u8 = 100;

/// How well a link's requests are served.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkHealth {
    /// Requests have failed, and probes after them too. New payments are rejected.
    pub is_down: bool,
    /// Failure rates in percent, by signer. The empty signer stands for the whole channel.
    pub failing: Vec<(ShortText, u8)>,
}

impl LinkHealth {
    /// The highest failure rate, in percent.
    pub fn worst(&self) -> u8 {
        let rates = self.failing.iter().map(|(_, percent)| *percent);
        if self.is_down { ALL_FAIL } else { rates.max().unwrap_or(0) }
    }
}

impl Engine {
    /// The channels that new payments may be routed to, ascending.
    pub fn routed_channels(&self) -> impl Iterator<Item = u16> {
        (1..=self.site.channels.len() as u16).filter(|number| self.is_routed(*number))
    }

    pub(super) fn is_routed(&self, number: u16) -> bool {
        self.site.routes.names(number) && !self.is_drained(number)
    }

    /// The failure rates that the links report, in percent. A target may appear twice.
    pub fn link_failures(&self) -> impl Iterator<Item = (Target, u8)> {
        (1..).zip(&self.site.channels).flat_map(|(number, channel)| {
            let is_down = !channel.up || !channel.fits || channel.health.is_down;
            let down = is_down.then_some((ShortText::EMPTY, ALL_FAIL));
            let all = channel.health.failing.iter().copied().chain(down);
            all.map(move |(signer, percent)| ((number, signer), percent))
        })
    }

    /// The signers in demand for which this site has no confirmed keys, at channels that are up.
    pub fn unconfirmed_demand(&self) -> impl Iterator<Item = Target> {
        self.demand().map(|(target, _)| target).filter(|(number, signer)| {
            let channel = &self.site.channels[usize::from(*number) - 1];
            channel.up && !signer.is_empty() && channel.signers.is_unconfirmed(signer.as_str())
        })
    }

    /// Whether this site has confirmed keys for all of the shard's accounts.
    pub fn has_all_keys(&self) -> bool {
        self.site.channels.iter().all(|channel| channel.signers.has_all())
    }
}
