//! Finds a caller's IP address: the connection's peer, or the one that trusted proxies report.

use super::server::Peer;
use crate::engine::merchant::AddressRange;
use crate::merchants::directory::{contains, mapped};
use axum::http::HeaderMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const FORWARDED_FOR: &str = "x-forwarded-for";

/// The address of a caller that cannot be determined. Only a range of all addresses matches it.
const UNKNOWN: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Returns the nearest sender of the request that is not one of `proxies`.
///
/// Each proxy appends its own client to `X-Forwarded-For`, so the list is read from its end, and
/// only while a trusted proxy wrote the entry. Anybody may have written the entries further left.
pub fn caller(proxies: &[AddressRange], peer: Option<&Peer>, headers: &HeaderMap) -> IpAddr {
    let is_proxy = |at: IpAddr| proxies.iter().any(|range| contains(range, &mapped(at)));
    let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let Some(mut sender) = peer.map(|peer| peer.address.ip()) else { return UNKNOWN };
    while is_proxy(sender) {
        let Some(entry) = entries.next() else { break };
        // Never fall back to the proxy's address: it may be on a merchant's allowlist.
        let Some(client) = address(entry) else { return UNKNOWN };
        sender = client;
    }
    sender
}

/// Returns advice if the checkout cannot distinguish the clients of this request's proxy.
pub(super) fn misconfiguration(
    proxies: &[AddressRange],
    peer: Option<&Peer>,
    headers: &HeaderMap,
) -> Option<String> {
    let sender = peer?.address.ip().to_canonical();
    if proxies.iter().any(|range| contains(range, &mapped(sender))) {
        let is_silent =
            !headers.contains_key(FORWARDED_FOR) || caller(proxies, peer, headers) == UNKNOWN;
        return is_silent
            .then(|| format!("make {sender} append its client's address to X-Forwarded-For"));
    }
    // Advise only for internal addresses, or an outsider could make the log recommend trusting
    // them.
    let is_internal = match sender {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_private(),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local(),
    };
    (is_internal && is_proxied(headers))
        .then(|| format!("if {sender} is your proxy, add it to checkout.proxies"))
}

/// Reads an address as proxies write it. Some add the port, or brackets.
fn address(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    bare.parse().ok().or_else(|| entry.parse().ok().map(|socket: SocketAddr| socket.ip()))
}

/// Whether the request is from loopback or one of `ranges`, and not from a proxy there.
pub(super) fn comes_directly_from(
    ranges: &[AddressRange],
    peer: &Peer,
    headers: &HeaderMap,
) -> bool {
    let sender = peer.address.ip().to_canonical();
    let is_listed = ranges.iter().any(|range| contains(range, &mapped(sender)));
    (is_listed || sender.is_loopback()) && !is_proxied(headers)
}

/// Whether the request's headers show that it came through a proxy, trusted or not.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    let marks =
        [FORWARDED_FOR, "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "forwarded", "via"];
    marks.into_iter().any(|name| headers.contains_key(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::merchants::parse_range;

    fn request(from: &str, lines: &[&str]) -> ([AddressRange; 2], Peer, HeaderMap) {
        let proxies = ["127.0.0.1", "10.0.0.0/8"].map(|range| parse_range(range).unwrap());
        let peer = Peer {
            address: SocketAddr::new(from.parse().unwrap(), 1),
            identity: None,
            cert_expiry: None,
            hangup: Default::default(),
        };
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(FORWARDED_FOR, line.parse().unwrap());
        }
        (proxies, peer, headers)
    }

    fn check(from: &str, lines: &[&str], expected: &str) {
        let (proxies, peer, headers) = request(from, lines);
        assert_eq!(caller(&proxies, Some(&peer), &headers).to_string(), expected, "{lines:?}");
    }

    #[test]
    fn a_direct_request_is_from_a_listed_address_without_a_proxy() {
        for (from, lines, is_direct) in [
            ("::1", &[][..], true),
            ("10.1.1.1", &[], true),
            ("10.1.1.1", &["203.0.113.7"], false),
            ("192.0.2.1", &[], false),
            ("192.0.2.1", &["10.1.1.1"], false),
        ] {
            let (ranges, peer, headers) = request(from, lines);
            assert_eq!(
                comes_directly_from(&ranges, &peer, &headers),
                is_direct,
                "{from} {lines:?}"
            );
        }
    }

    #[test]
    fn silent_and_unlisted_proxies_are_faults() {
        for (from, lines, is_fault) in [
            ("127.0.0.1", &[][..], true),
            ("127.0.0.1", &["unknown"], true),
            ("192.168.0.1", &["203.0.113.7"], true),
            ("127.0.0.1", &["203.0.113.7"], false),
            ("192.168.0.1", &[], false),
            ("192.0.2.1", &["203.0.113.7"], false),
        ] {
            let (proxies, peer, headers) = request(from, lines);
            assert_eq!(
                misconfiguration(&proxies, Some(&peer), &headers).is_some(),
                is_fault,
                "{from} {lines:?}"
            );
        }
    }

    #[test]
    fn only_configured_proxies_are_trusted() {
        check("192.0.2.1", &["203.0.113.7"], "192.0.2.1");
        check("127.0.0.1", &["203.0.113.7"], "203.0.113.7");
        check("::ffff:127.0.0.1", &["203.0.113.7"], "203.0.113.7");
        check("127.0.0.1", &["203.0.113.7, 192.0.2.1"], "192.0.2.1");
        check("127.0.0.1", &["203.0.113.7", "192.0.2.1"], "192.0.2.1");
        check("127.0.0.1", &["nonsense, 203.0.113.7,10.1.1.1", "10.2.2.2"], "203.0.113.7");
    }

    #[test]
    fn a_caller_may_have_an_address_in_the_proxies_range() {
        check("127.0.0.1", &[], "127.0.0.1");
        check("127.0.0.1", &["10.1.1.1"], "10.1.1.1");
    }

    #[test]
    fn ports_and_brackets_are_read() {
        check("127.0.0.1", &["203.0.113.7:4711"], "203.0.113.7");
        for entry in ["2001:db8::7", "[2001:db8::7]", "[2001:db8::7]:4711"] {
            check("127.0.0.1", &[entry], "2001:db8::7");
        }
    }

    #[test]
    fn an_invalid_entry_does_not_fall_back_to_the_proxys_address() {
        for line in ["unknown", "", "203.0.113.7, unix:", "203.0.113.7,"] {
            check("127.0.0.1", &[line], "::");
        }
    }
}
