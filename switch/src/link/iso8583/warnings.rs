//! Settings of card channels that could lose money: those that prevent a start, and the warnings
//! of `payswitch check`.

use super::files;
use crate::channel::FileError;
use crate::channel::iso8583::currency_number;
use crate::config::cards::CardSection;
use crate::config::{ChannelSection, Config};
use crate::engine::config::TraceRange;

const RISK: &str = "one payment's reversal can undo another";

type Channel<'a> = (&'a ChannelSection, &'a CardSection);

/// Checks that no two channels use the same trace numbers at one acquirer.
///
/// # Errors
/// Names the first two that may, or a profile that cannot be read.
pub fn check_traces(config: &Config) -> Result<(), FileError> {
    for (at, one) in card_channels(config).enumerate() {
        for other in card_channels(config).take(at) {
            if may_collide(one, other)? {
                let why = format!(
                    "the trace numbers of channels {} and {} overlap. At the same acquirer, \
                     {RISK}: give each its own trace_range. If the acquirers differ, set \
                     `acquirer` in each profile to its own institution ID",
                    other.0.name, one.0.name
                );
                return Err(FileError::new(&config.path, why));
            }
        }
    }
    Ok(())
}

/// Returns the warnings, one line each.
pub fn warnings(config: &Config) -> Vec<String> {
    let mut all = Vec::new();
    for (ChannelSection { name, .. }, cards) in card_channels(config) {
        if overlaps_other_cells(config, cards) {
            all.push(format!(
                "the trace numbers of channel {name} overlap with other cells'. At the same \
                 acquirer, {RISK}: give each cell its own trace_range"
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

fn card_channels(config: &Config) -> impl Iterator<Item = Channel<'_>> {
    config.channels.iter().filter_map(|it| Some((it, it.cards.as_ref()?)))
}

/// This is only a suspicion, because a site cannot see which acquirers the other cells use.
pub(super) fn overlaps_other_cells(config: &Config, cards: &CardSection) -> bool {
    config.cell.id() > 0 && cards.trace_range == TraceRange::ALL
}

/// One acquirer may have several addresses, so only different institution IDs exclude a collision.
fn may_collide(a: Channel<'_>, b: Channel<'_>) -> Result<bool, FileError> {
    let id = |(channel, cards): Channel<'_>| {
        files::acquirer(channel, cards).map(|it| it.profile.acquirer.parse::<u64>().ok())
    };
    let shares_host = a.0.access.iter().any(|address| b.0.access.contains(address));
    Ok(a.1.trace_range.overlaps(b.1.trace_range)
        && (shares_host || id(a)?.zip(id(b)?).is_none_or(|(a, b)| a == b)))
}
