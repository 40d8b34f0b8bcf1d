//! Checks `Host` and `Origin` against the console's host names. This stops requests that another
//! website makes a browser send here, even under that website's own name (DNS rebinding).

use crate::config::{Address, Config, origin_host, url_host};
use crate::shared::request::ApiError;
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Names and IP addresses in lower case, without ports: a tunnel may change the port.
pub(super) struct Hosts {
    /// This site's configured names, in order of preference for login links.
    own: Vec<String>,
    /// `admin.console_urls`.
    urls: Vec<String>,
}

impl Hosts {
    pub(super) fn new(config: &Config) -> Self {
        let site = config.this_site();
        let listens = config.admin.console_listen.filter(|at| !at.ip().is_unspecified());
        let addresses = listens.map(Address::Ip).into_iter().chain(site.admin.clone());
        let own = addresses.chain([site.gateway.clone()]).map(|address| address.host());
        Self {
            own: own.chain([site.server_name.clone()]).map(|name| normalize(&name)).collect(),
            urls: config.admin.console_urls.clone(),
        }
    }

    /// Returns this site's URL for remote browsers. A login link works at no other site.
    pub(super) fn remote_url(&self, console_listen: Option<SocketAddr>) -> Option<String> {
        let is_own = |name: &str| self.own.iter().any(|own| own == name);
        let own = self.urls.iter().find(|url| origin_host(url).is_some_and(is_own));
        let guess = || Some(format!("https://{}:{}", self.preferred(), console_listen?.port()));
        own.or(self.urls.first()).cloned().or_else(guess)
    }

    /// The host for a link to `admin.console_listen`.
    fn preferred(&self) -> String {
        match self.own.first().map_or("localhost", String::as_str) {
            ipv6 if ipv6.contains(':') => format!("[{ipv6}]"),
            name => name.to_owned(),
        }
    }

    /// Rejects a request that is meant for another host, or that another website has caused.
    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(host) = host(headers).filter(|host| self.is_ours(&normalize(host.host()))) else {
            let message =
                "the console is not configured for this address: add it to admin.console_urls";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "foreign_host", message));
        };
        // A reverse proxy may replace the host, but not the origin.
        let is_listed =
            |origin: &HeaderValue| self.urls.iter().any(|it| it.as_bytes() == origin.as_bytes());
        let unlisted = headers.get(ORIGIN).filter(|origin| !is_listed(origin));
        if unlisted.is_some_and(|origin| authority(origin) != Some(host)) {
            let message = "cross-origin request: if this page is your console, add its address to \
                           admin.console_urls";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "foreign_origin", message));
        }
        Ok(())
    }

    fn is_ours(&self, name: &str) -> bool {
        is_loopback(name)
            || self.urls.iter().filter_map(|origin| url_host(origin)).any(|known| known == name)
            || self.own.iter().any(|known| known == name)
    }
}

/// The URL of `admin.listen`. Passkeys need a name, but `localhost` stands for only two addresses.
pub(super) fn local_url(listen: SocketAddr) -> String {
    if listen.ip() == Ipv4Addr::LOCALHOST || listen.ip() == Ipv6Addr::LOCALHOST {
        return format!("http://localhost:{}", listen.port());
    }
    format!("http://{listen}")
}

/// Whether the client addressed the request to its own machine.
pub(crate) fn is_for_loopback(headers: &HeaderMap) -> bool {
    host(headers).is_some_and(|host| is_loopback(&normalize(host.host())))
}

fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    Authority::try_from(headers.get(HOST)?.as_bytes()).ok()
}

fn authority(origin: &HeaderValue) -> Option<Authority> {
    let origin = origin.to_str().ok()?;
    origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"))?.parse().ok()
}

fn normalize(host: &str) -> String {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.map_or_else(|_| host.to_ascii_lowercase(), |address| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ErrorDetail;

    #[test]
    fn only_our_names_and_our_own_pages_pass() {
        let hosts = Hosts {
            own: vec!["2001:db8::1".into()],
            urls: vec!["https://desk.example".into(), "https://a.example:7404".into()],
        };
        let cases = [
            ("127.0.0.1:7402", "", ""),
            ("LOCALHOST:9000", "http://localhost:9000", ""),
            ("[::1]:7402", "http://[::1]:7402", ""),
            ("[2001:DB8:0::1]:7404", "", ""),
            ("desk.example", "https://desk.example", ""),
            ("127.0.0.1:7402", "https://desk.example", ""),
            ("a.example:7404", "https://a.example:7404", ""),
            ("127.0.0.1:7402", "https://a.example:7404", ""),
            ("127.0.0.1:7402", "https://a.example", "foreign_origin"),
            ("", "", "foreign_host"),
            ("other.example", "http://other.example", "foreign_host"),
            ("localhost.other.example", "", "foreign_host"),
            ("192.0.2.1", "", "foreign_host"),
            ("127.0.0.1:7402", "http://127.0.0.1:3000", "foreign_origin"),
            ("127.0.0.1:7402", "https://desk.example.other.example", "foreign_origin"),
            ("127.0.0.1:7402", "null", "foreign_origin"),
        ];
        for (host, origin, rejected) in cases {
            let sent =
                [(HOST, host), (ORIGIN, origin)].into_iter().filter(|(_, it)| !it.is_empty());
            let headers = sent.map(|(name, text)| (name, HeaderValue::from_static(text))).collect();
            let code =
                hosts.check(&headers).err().map(|rejection| ErrorDetail::from(rejection).code);
            assert_eq!(code.unwrap_or_default(), rejected, "{host} {origin}");
        }
        assert_eq!(hosts.preferred(), "[2001:db8::1]");
    }

    #[test]
    fn a_link_uses_the_url_with_this_sites_name_or_else_the_first() {
        let urls =
            ["https://a.example", "https://b.example", "https://127.0.0.1"].map(String::from);
        for (own, expected) in [("b.example", 1), ("c.example", 0), ("127.0.0.1", 0)] {
            let hosts = Hosts { own: vec![own.into()], urls: urls.to_vec() };
            assert_eq!(hosts.remote_url(None).as_ref(), Some(&urls[expected]));
        }
    }
}
