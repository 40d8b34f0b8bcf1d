//! Network addresses: `IP:PORT`, or `NAME:PORT` for a host whose IP address may change.

use rustls_pki_types::DnsName;
use serde::Deserialize;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// An address to connect to. `crate::lookup` turns a name into IP addresses, before every
/// attempt to connect.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
pub enum Address {
    /// A fixed IP address and port.
    Ip(SocketAddr),
    /// A host name, resolved by DNS or the machine's hosts file.
    Name {
        /// The name.
        name: String,
        /// The port.
        port: u16,
    },
}

impl Address {
    /// The name or IP address, without the port.
    pub fn host(&self) -> String {
        match self {
            Self::Ip(address) => address.ip().to_string(),
            Self::Name { name, .. } => name.clone(),
        }
    }
}

/// The address of a provider or vault, parsed from an `access` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessUrl {
    /// The host name, which its certificate must also carry.
    pub host: String,
    /// Port.
    pub port: u16,
    /// Whether to connect without TLS, which is allowed only on loopback.
    pub is_plain: bool,
}

impl AccessUrl {
    /// Reads `https://NAME` or `https://NAME:PORT`, and the same with `http://` for loopback.
    pub fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.strip_suffix('/').unwrap_or(url).split_once("://")?;
        let is_plain = scheme == "http";
        let (host, port) = match rest.split_once(':') {
            Some((host, port)) => (host, parse_port(port)?),
            None => (rest, default_port(is_plain)),
        };
        rustls_pki_types::ServerName::try_from(host).ok()?;
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        (scheme == "https" || is_plain && is_local).then(|| Self {
            host: host.to_owned(),
            port,
            is_plain,
        })
    }

    /// Reads `tls://NAME:PORT`, and the same with `tcp://` for loopback.
    pub fn parse_stream(url: &str) -> Option<Self> {
        match url.split_once("://").filter(|(_, rest)| rest.contains(':'))? {
            ("tls", rest) => Self::parse(&format!("https://{rest}")),
            ("tcp", rest) => Self::parse(&format!("http://{rest}")),
            _ => None,
        }
    }
}

fn default_port(is_plain: bool) -> u16 {
    if is_plain { 80 } else { 443 }
}

/// Formats the address as in the `Host` header.
impl fmt::Display for AccessUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port == default_port(self.is_plain) {
            true => f.write_str(&self.host),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Parses a non-zero port. Only digits are allowed, because Rust's parser also accepts a sign.
fn parse_port(text: &str) -> Option<u16> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|port| is_digits && *port != 0)
}

/// The error for a string that is not a valid address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an address; expected IP:PORT or NAME:PORT, for example 127.0.0.1:7400 or \
     pay.example.com:7400"
)]
pub struct NotAnAddress(String);

impl FromStr for Address {
    type Err = NotAnAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let named = text.rsplit_once(':').and_then(|(name, port)| {
            // This rejects malformed IP addresses such as 10.0.0.256.
            DnsName::try_from(name).ok()?;
            Some(Self::Name { name: name.to_owned(), port: parse_port(port)? })
        });
        named.ok_or_else(|| NotAnAddress(text.to_owned()))
    }
}

impl TryFrom<String> for Address {
    type Error = NotAnAddress;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Name { name, port } => write!(f, "{name}:{port}"),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_an_ip_or_a_name_with_a_port() {
        for good in [
            "127.0.0.1:7400",
            "[::1]:7400",
            "localhost:1",
            "payswitch-0.payswitch.pay.svc.cluster.local.:7401",
            "bank_gateway:65535",
        ] {
            let address: Address = good.parse().unwrap();
            assert_eq!(address.to_string(), good);
            let is_ip = good.parse::<SocketAddr>().is_ok();
            assert_eq!(matches!(address, Address::Ip(_)), is_ip, "{good}");
        }
        for bad in [
            "",
            "here",
            "here:",
            ":7400",
            "here:0",
            "here:65536",
            "here:+1",
            "10.0.0.256:7400",
            "10.0.0:7400",
            "::1:7400",
            "a..b:7400",
            "a b:7400",
            "https://here:7400",
        ] {
            assert!(bad.parse::<Address>().is_err(), "{bad}");
        }
    }
}
