//! The warnings of `payswitch check` about card channels: settings that only some hosts tolerate.

use super::files;
use crate::channel::iso8583::currency_number;
use crate::config::cards::CardSection;
use crate::config::{ChannelSection, Config};
use crate::engine::config::TraceRange;

const RISK: &str = "one payment's reversal can undo another";

type Channel<'a> = (&'a ChannelSection, &'a CardSection);

/// Returns the warnings, one line each.
pub fn warnings(config: &Config) -> Vec<String> {
    let channels: Vec<_> = card_channels(config).collect();
    let mut all = Vec::new();
    for (at, &(channel, cards)) in channels.iter().enumerate() {
        let name = &channel.name;
        for (other, _) in channels[..at].iter().filter(|it| may_collide(**it, (channel, cards))) {
            all.push(format!(
                "the trace numbers of channels {} and {name} overlap. At the same acquirer, \
                 {RISK}: give each its own trace_range. If the acquirers differ, set `acquirer` \
                 in each profile to its own institution ID",
                other.name
            ));
        }
        if overlaps_other_cells(config, cards) {
            all.push(format!(
                "the trace numbers of channel {name} overlap with other cells'. At the same \
                 acquirer, {RISK}: give each cell its own trace_range"
            ));
        }
        if files::acquirer(channel, cards).is_ok_and(|it| !it.profile.states_unmatched_reversals())
        {
            all.push(format!(
                "the profile of channel {name} lacks confirms_unmatched_reversals. Set it to \
                 true unless the acquirer never confirms a reversal that it cannot match; \
                 otherwise a failed payment may stay charged"
            ));
        }
        for (currency, number) in &cards.currencies {
            if let Some(standard) = currency_number(currency).filter(|it| it != number) {
                all.push(format!(
                    "channel {name} has {currency} = {number}; ISO 4217 has {standard}"
                ));
            }
        }
    }
    all
}

/// Whether another channel or cell may use this channel's trace numbers at its acquirer.
pub(super) fn has_trace_overlap(config: &Config, own: Channel<'_>) -> bool {
    overlaps_other_cells(config, own.1)
        || card_channels(config).any(|it| it.0.id != own.0.id && may_collide(it, own))
}

fn card_channels(config: &Config) -> impl Iterator<Item = Channel<'_>> {
    config.channels.iter().filter_map(|it| Some((it, it.cards.as_ref()?)))
}

fn overlaps_other_cells(config: &Config, cards: &CardSection) -> bool {
    config.cell.id() > 0 && cards.trace_range == TraceRange::ALL
}

/// One acquirer may have several addresses, so only different institution IDs exclude a collision.
fn may_collide(a: Channel<'_>, b: Channel<'_>) -> bool {
    let id = |(channel, cards): Channel<'_>| {
        files::acquirer(channel, cards).ok()?.profile.acquirer.parse::<u64>().ok()
    };
    let shares_host = a.0.access.iter().any(|address| b.0.access.contains(address));
    a.1.trace_range.overlaps(b.1.trace_range)
        && (shares_host || id(a).zip(id(b)).is_none_or(|(a, b)| a == b))
}
