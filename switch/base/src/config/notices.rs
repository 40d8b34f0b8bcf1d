//! `[notices]`: the endpoint that receives payment services' notifications about payments.
//!
//! Tested with the other sections.

use super::http::HttpSection;
use super::sections::address;
use super::webhooks::WebhookUrl;
use super::{Config, PlainFrom, Problem};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The `[notices]` section.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoticesSection {
    /// TCP address to listen on. Without `cert` or `plain_from`, a loopback address.
    #[serde(deserialize_with = "address")]
    pub listen: SocketAddr,
    /// Certificate chain, PEM.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// Private key, PEM.
    #[serde(default)]
    pub key: Option<PathBuf>,
    /// The ranges that may connect with plain HTTP, besides loopback.
    #[serde(default)]
    pub plain_from: PlainFrom,
    /// The URL that services are given: `https://HOST/PATH`. It must lead to `listen` of any site.
    pub public: WebhookUrl,
    /// Connections at once: one more is closed.
    #[serde(default = "connections_max")]
    pub connections_max: usize,
    /// Threads that serve them.
    #[serde(default = "threads")]
    pub threads: usize,
}

fn connections_max() -> usize {
    4_096
}

/// Anybody can keep these threads busy with TLS handshakes, so most cores stay free of them.
fn threads() -> usize {
    (std::thread::available_parallelism().map_or(1, usize::from) / 4).clamp(1, 16)
}

/// The longest `public`. Services accept 255 characters, and channel and operation are appended.
const PUBLIC_MAX: usize = 200;

impl NoticesSection {
    /// Where the services of a channel send their notices; the operation follows.
    fn address(&self, channel: &str) -> String {
        format!("{}/{channel}", self.public.0.to_string().trim_end_matches('/'))
    }

    /// The listener's settings, in the form that the other HTTP servers use.
    pub fn port(&self) -> HttpSection {
        HttpSection {
            listen: self.listen,
            cert: self.cert.clone(),
            key: self.key.clone(),
            ca: None,
            threads: 1,
            connections_max: 0,
            deadline_ms: 0,
            proxies: Vec::new(),
            plain_from: self.plain_from.clone(),
            metrics_from: Vec::new(),
            books: Vec::new(),
            webhook_networks: Vec::new(),
            webhook_ca: None,
            webhook_proxy: None,
            webhook_requests_max: 0,
            webhook_connections_max: 0,
            gateway_cert: None,
            gateway_key: None,
        }
    }

    /// Every path in it.
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.cert, &mut self.key].into_iter().flatten()
    }
}

/// Sets each channel's notification URL.
pub(super) fn spread(config: &mut Config) {
    let Some(notices) = &config.notices else { return };
    for channel in &mut config.channels {
        channel.notices = notices.address(&channel.name);
    }
}

pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let mut refuse = |key: &str, message: String| {
        problems.push(Problem { key: key.to_owned(), message });
    };
    let Some(notices) = &config.notices else {
        let needs = |channel: &&super::ChannelSection| {
            channel.service().is_some_and(|it| it.needs_callbacks())
        };
        if let Some(channel) = config.channels.iter().find(needs) {
            let (name, product) = (&channel.name, &channel.product);
            refuse(
                "notices",
                format!("missing; channel {name:?} with product {product:?} needs it"),
            );
        }
        return;
    };
    if notices.cert.is_some() != notices.key.is_some() {
        refuse("notices.cert", "set both notices.cert and notices.key, or neither".into());
    }
    for (key, value, least, most) in [
        ("notices.connections_max", notices.connections_max, 16, 65_536),
        ("notices.threads", notices.threads, 1, 64),
    ] {
        if !(least..=most).contains(&value) {
            refuse(key, format!("{value}; allowed: {least} to {most}"));
        }
    }
    let public = &notices.public.0;
    if public.query().is_some() || public.to_string().len() > PUBLIC_MAX {
        let allowed = format!("at most {PUBLIC_MAX} characters, without a query");
        refuse("notices.public", format!("{public}; allowed: {allowed}"));
    }
    problems.extend(notices.plain_from.check("notices", notices.listen, notices.cert.is_some()));
}
