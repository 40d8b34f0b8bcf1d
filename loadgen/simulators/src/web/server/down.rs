//! Failures of a provider's individual addresses, as set with `--down`.

use crate::faults::Outage;
use std::time::Duration;

/// How an address fails. No request to it reaches the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DownMode {
    /// Its connections end, and new ones are refused.
    Refuses,
    /// Connections and requests are accepted, but get no response.
    Hangs,
    /// Requests get HTTP 502, and connections stay open.
    BadGateway,
}

/// An address that fails.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Down {
    /// The address, counted from 1, or `None` for all.
    address: Option<usize>,
    mode: DownMode,
    /// When the address fails, or `None` for as long as the plan applies.
    span: Option<Outage>,
}

impl Down {
    /// Reads `1:refuse`, `all:hang` or `2:502:5:8`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let usage =
            || format!("{text:?}: expected ADDRESS:WAY, such as 1:refuse, all:hang or 1:502:5:8");
        let mut parts = text.splitn(3, ':');
        let address = match parts.next().unwrap_or_default() {
            "all" => None,
            number => Some(number.parse().ok().filter(|number| *number > 0).ok_or_else(usage)?),
        };
        let mode = match parts.next() {
            Some("refuse") => DownMode::Refuses,
            Some("hang") => DownMode::Hangs,
            Some("502") => DownMode::BadGateway,
            _ => return Err(usage()),
        };
        Ok(Self { address, mode, span: parts.next().map(Outage::parse).transpose()? })
    }

    /// Returns how this fault makes `address` fail at the given time, if at all.
    pub(crate) fn mode_at(&self, address: usize, since_start: Duration) -> Option<DownMode> {
        let is_meant = self.address.is_none_or(|meant| meant == address);
        (is_meant && self.span.is_none_or(|span| span.contains(since_start))).then_some(self.mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_fails_in_the_given_mode_and_time_span() {
        let hits = |text, address, second| {
            Down::parse(text).unwrap().mode_at(address, Duration::from_secs(second))
        };
        assert_eq!(
            [hits("1:refuse", 1, 0), hits("1:refuse", 2, 0)],
            [Some(DownMode::Refuses), None]
        );
        assert_eq!(hits("all:hang", 2, 99), Some(DownMode::Hangs));
        let spanned = [4, 5, 8].map(|second| hits("2:502:5:8", 2, second));
        assert_eq!(spanned, [None, Some(DownMode::BadGateway), None]);
        for bad in ["", "1", "0:hang", "first:hang", "1:503", "1:hang:8:5", "1:hang:5"] {
            assert!(Down::parse(bad).is_err(), "{bad}");
        }
    }
}
