//! `proxy`: the HTTP proxy of a network without direct egress.

use super::Address;
use data_encoding::BASE64;
use serde::Deserialize;
use std::fmt;

/// An HTTP proxy that opens tunnels: `http://HOST:PORT`, or `http://USER:PASSWORD@HOST:PORT`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Proxy {
    /// The proxy's address.
    pub address: Address,
    /// `USER:PASSWORD`, as written.
    credentials: Option<String>,
}

impl Proxy {
    /// The value of `Proxy-Authorization`. It is a secret.
    pub fn authorization(&self) -> Option<String> {
        self.credentials.as_ref().map(|it| format!("Basic {}", BASE64.encode(it.as_bytes())))
    }
}

impl TryFrom<String> for Proxy {
    /// The error does not quote the URL, which may hold a password.
    type Error = &'static str;

    fn try_from(url: String) -> Result<Self, Self::Error> {
        let expected = "proxy: expected http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT";
        let rest = url.strip_prefix("http://").ok_or(expected)?;
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((credentials, address)) => (Some(credentials.to_owned()), address),
            None => (None, rest),
        };
        let address = address.trim_end_matches('/').parse().map_err(|_| expected)?;
        Ok(Self { address, credentials })
    }
}

/// Omits the credentials.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_an_http_url_whose_password_is_never_shown() {
        let proxy = Proxy::try_from("http://pay:p@ss@proxy.example:3128/".to_owned()).unwrap();
        assert_eq!(format!("{proxy:?}"), "http://proxy.example:3128");
        assert_eq!(proxy.authorization().unwrap(), "Basic cGF5OnBAc3M=");
        let unclosed = "proxy = \"http://pay:hunter2@proxy.example:3128\n";
        let error = crate::config::Config::parse("site.toml".as_ref(), unclosed).err().unwrap();
        assert!(!error.to_string().contains("hunter2"), "{error}");
        for wrong in ["proxy:3128", "https://proxy:3128", "http://proxy", "socks5://proxy:1080"] {
            assert!(Proxy::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }
}
