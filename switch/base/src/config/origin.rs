//! The console's addresses, and those among them at which browsers allow passkeys.

use super::AdminConfig;
use rustls_pki_types::DnsName;
use std::net::SocketAddr;

impl AdminConfig {
    /// The origins at which passkeys work. If there are none, they work at `localhost`.
    pub fn origins_with_passkeys(&self) -> impl Iterator<Item = &String> {
        self.console_urls.iter().filter(|origin| origin_host(origin).is_some())
    }

    /// The warnings of `payswitch check` about the console's addresses.
    pub fn console_warnings(&self) -> Vec<String> {
        let at_ip = self.console_urls.iter().filter(|url| origin_host(url).is_none());
        let mut all = Vec::from_iter(at_ip.map(|url| {
            format!("passkeys do not work at {url}: use a host name in admin.console_urls")
        }));
        if self.console_listen.is_some() && self.console_urls.is_empty() {
            all.push("passkeys work only at localhost: list the console's addresses in admin.console_urls".to_owned());
        }
        all
    }
}

/// As [`origin_host`], but also for `https://IP[:PORT]`.
pub fn url_host(url: &str) -> Option<String> {
    if let Some(name) = origin_host(url) {
        return Some(name.to_owned());
    }
    let rest = url.strip_prefix("https://")?;
    let with_port = rest.parse::<SocketAddr>().ok().filter(|it| it.port() != 443);
    Some(with_port.or_else(|| format!("{rest}:443").parse().ok())?.ip().to_string())
}

/// The host of `https://NAME[:PORT]` or `http://localhost[:PORT]`, written as browsers send it.
pub fn origin_host(origin: &str) -> Option<&str> {
    let (scheme, rest) = origin.split_once("://")?;
    let (host, port) = match rest.split_once(':') {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (rest, None),
    };
    let default_port = match (scheme, host) {
        ("https", _) => 443,
        ("http", "localhost") => 80,
        _ => return None,
    };
    let is_name = DnsName::try_from(host).is_ok() && !host.contains(char::is_uppercase);
    (is_name && port != Some(default_port)).then_some(host)
}

/// Whether the host is this domain, or below it.
pub(super) fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_that_no_browser_would_send_with_a_passkey_is_rejected() {
        assert_eq!(origin_host("https://desk.example:7404"), Some("desk.example"));
        assert_eq!(origin_host("http://localhost"), Some("localhost"));
        for rest in ["desk.example/", "Desk.example", "desk.example:443", "127.0.0.1", "[::1]", ""]
        {
            assert_eq!(origin_host(&format!("https://{rest}")), None, "{rest}");
        }
        assert_eq!(origin_host("http://desk.example"), None);
        assert!(is_within("a.desk.example", "desk.example"));
        assert!(!is_within("adesk.example", "desk.example"));
    }
}
