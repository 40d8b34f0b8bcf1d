//! Checks that a list is its channel's, and covers the lost period. Any other list would pass for
//! "nothing was lost".

use crate::{Engine, Ground, Rejection};

/// A period for which a list has all of a provider's lost charges and refunds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPeriod {
    /// A wallet's kind, or `channel N`.
    pub provider: String,
    /// Its start, Unix milliseconds.
    pub from_ms: u64,
    /// Its end, Unix milliseconds.
    pub to_ms: u64,
}

impl Engine {
    /// Until when the channel's imports have no gap once these periods are added, Unix milliseconds.
    pub(crate) fn coverage(
        &self,
        channel: u16,
        mut periods: Vec<ListPeriod>,
    ) -> Result<u64, Rejection> {
        let config = self.config.channels.get(usize::from(channel).wrapping_sub(1));
        let service = config.and_then(|it| it.service.as_ref());
        // These kinds are protocols, which many providers share.
        let wallet = service.filter(|it| it.cards.is_none() && it.kind.as_str() != "http");
        let numbered = format!("channel {channel}");
        let expected = wallet.map_or(numbered.as_str(), |it| it.kind.as_str());
        let is_own = |it: &ListPeriod| it.provider == expected || it.provider == numbered;
        let is_named = periods.iter().any(is_own);
        let fits = |it: &ListPeriod| is_own(it) || is_named && it.provider.starts_with("channel ");
        if let Some(ListPeriod { provider, .. }) = periods.iter().find(|it| !fits(it)) {
            return Err(Ground::Invalid.because(format!(
                "the list is for provider `{provider}`, but this channel needs `{expected}`"
            )));
        }
        periods.retain(is_own);
        periods.sort_unstable_by_key(|it| it.from_ms);
        let covered_ms = self.state.restore.channels.get(&channel).map_or(0, |it| it.covered_ms);
        let extend =
            |ms: u64, it: &ListPeriod| if it.from_ms <= ms { ms.max(it.to_ms) } else { ms };
        Ok(periods.iter().fold(covered_ms, extend))
    }
}
