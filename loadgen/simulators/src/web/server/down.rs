//! Faults of single addresses of a service, as `--down` names them.
//!
//! Pure. Tested beside the code.

use crate::faults::Outage;
use std::time::Duration;

/// How an address fails. The service behind it hears nothing from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Its connections end, and new ones are refused.
    Refuses,
    /// It takes connections and requests, and stays silent.
    Hangs,
    /// It answers 502, and keeps its connections.
    BadGateway,
}

/// An address that fails.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Down {
    /// From 1; `None`: all of them.
    address: Option<usize>,
    way: Way,
    /// `None`: as long as the plan counts.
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
        let way = match parts.next() {
            Some("refuse") => Way::Refuses,
            Some("hang") => Way::Hangs,
            Some("502") => Way::BadGateway,
            _ => return Err(usage()),
        };
        Ok(Self { address, way, span: parts.next().map(Outage::parse).transpose()? })
    }

    /// How it makes this address fail at this moment, if at all.
    pub(crate) fn hits(&self, address: usize, since_start: Duration) -> Option<Way> {
        let is_meant = self.address.is_none_or(|meant| meant == address);
        (is_meant && self.span.is_none_or(|span| span.holds(since_start))).then_some(self.way)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_fails_in_its_way_and_its_time() {
        let hits = |text, address, second| {
            Down::parse(text).unwrap().hits(address, Duration::from_secs(second))
        };
        assert_eq!([hits("1:refuse", 1, 0), hits("1:refuse", 2, 0)], [Some(Way::Refuses), None]);
        assert_eq!(hits("all:hang", 2, 99), Some(Way::Hangs));
        let spanned = [4, 5, 8].map(|second| hits("2:502:5:8", 2, second));
        assert_eq!(spanned, [None, Some(Way::BadGateway), None]);
        for bad in ["", "1", "0:hang", "first:hang", "1:503", "1:hang:8:5", "1:hang:5"] {
            assert!(Down::parse(bad).is_err(), "{bad}");
        }
    }
}
