//! `plain_from`: lets a load balancer on another machine terminate TLS.

use super::Problem;
use super::merchants::parse_range;
use crate::engine::merchant::AddressRange;
use serde::Deserialize;
use std::net::SocketAddr;

/// The ranges from which a listener accepts plain HTTP, besides loopback.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct PlainFrom(Vec<AddressRange>);

impl TryFrom<Vec<String>> for PlainFrom {
    type Error = &'static str;

    fn try_from(texts: Vec<String>) -> Result<Self, Self::Error> {
        let ranges: Option<_> = texts.iter().map(|text| parse_range(text)).collect();
        ranges.map(Self).ok_or("plain_from: expected addresses or ranges, such as 10.0.0.0/24")
    }
}

impl PlainFrom {
    /// The only peers that may connect. `None`: the listener has TLS or a loopback address.
    pub fn peers(&self) -> Option<Vec<AddressRange>> {
        let loopback = ["127.0.0.0/8", "::1"].into_iter().filter_map(parse_range);
        (!self.0.is_empty()).then(|| self.0.iter().copied().chain(loopback).collect())
    }

    pub(super) fn check(
        &self,
        section: &str,
        listen: SocketAddr,
        has_tls: bool,
    ) -> Option<Problem> {
        let (key, message) = match (has_tls, self.0.is_empty()) {
            (true, false) => ("plain_from", format!("cannot be combined with {section}.cert")),
            (false, true) if !listen.ip().is_loopback() => {
                let only =
                    format!("a loopback address, because it is plain HTTP without {section}.cert");
                ("listen", format!("{listen}; allowed: {only}. Behind a proxy, set plain_from"))
            }
            _ => return None,
        };
        Some(Problem { key: format!("{section}.{key}"), message })
    }
}
