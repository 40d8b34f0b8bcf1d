//! The merchants for which the HTTP API servers have announced `[[webhooks]]` entries.
//!
//! The site keeps the latest announcements in a file. After a restart, another subscriber could
//! otherwise take the waiting events before the server has reconnected.

use super::GatewayServer;
use crate::config::webhooks::WebhookSection;
use crate::engine::Input;
use crate::queues::exchange::Item;
use crate::tls::identity;
use protocol::id::MchId;
use protocol::message::WebhookMerchants;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::fs;
use std::sync::Arc;
use tracing::warn;

/// In the data directory. Each line has a gateway's name, `standalone` or `site`, and then its
/// merchants or `*`.
const FILE: &str = "webhook-merchants";

impl GatewayServer {
    /// Passes the saved announcements to the engines. That of the site's own server comes from the
    /// configuration, because a new or restored site has saved none.
    pub(super) fn load_file_webhooks(&self) {
        let text = fs::read_to_string(self.config.data_dir.join(FILE)).unwrap_or_default();
        let read = |line: &str| {
            let mut words = line.split(' ');
            let (name, is_standalone) = (words.next()?, words.next()? == "standalone");
            let gateway =
                self.config.gateways.iter().find(|it| it.name == name && it.is_http_server())?;
            let listed = words.filter_map(|it| MchId::parse(it.as_bytes()).ok()).collect();
            Some((
                gateway.id,
                WebhookMerchants { is_standalone, is_all: line.ends_with('*'), listed },
            ))
        };
        self.file_webhooks.replace(text.lines().filter_map(read).collect());
        if !text.is_empty() {
            self.publish_file_webhooks();
        }
        let own = self.own_server_name();
        for gateway in &self.config.gateways {
            if own.as_ref() == Some(&gateway.name) {
                let served = WebhookSection::served(&self.config.webhooks, false);
                self.announce_file_webhooks(gateway.id, served);
            } else if self.config.sites.len() == 1 {
                // With several sites, it may be the announcement of another site's server.
                self.announce_file_webhooks(gateway.id, WebhookMerchants::default());
            }
        }
    }

    /// The gateway name of the site's own HTTP API server, if it has one.
    fn own_server_name(&self) -> Option<String> {
        let path = self.config.http.as_ref()?.gateway_cert.as_ref()?;
        Some(identity(&CertificateDer::from_pem_file(path).ok()?).ok()?.name)
    }

    /// Replaces an HTTP API server's announcement, and ignores that of any other gateway. Only a
    /// change is written, so the disk rarely blocks.
    pub(super) fn announce_file_webhooks(&self, gateway: u16, new: WebhookMerchants) {
        if !self.config.gateways.iter().any(|it| it.id == gateway && it.is_http_server()) {
            return;
        }
        let mut all = self.file_webhooks.borrow_mut();
        let at =
            all.iter().position(|(id, it)| (*id, it.is_standalone) == (gateway, new.is_standalone));
        let new = Some((gateway, new)).filter(|(_, it)| it.is_all || !it.listed.is_empty());
        let is_same = at.map(|at| all.remove(at)) == new;
        all.extend(new);
        drop(all);
        if !is_same {
            self.publish_file_webhooks();
            if let Err(error) = self.save_file_webhooks() {
                warn!("cannot write {FILE} in the data directory: {error}");
            }
        }
    }

    fn publish_file_webhooks(&self) {
        let all = Arc::new(self.file_webhooks.borrow().clone());
        self.inbox.push_for_all(Item::Input(Input::FileWebhooks(all)));
    }

    fn save_file_webhooks(&self) -> std::io::Result<()> {
        let mut text = String::new();
        for (id, it) in self.file_webhooks.borrow().iter() {
            let Some(gateway) = self.config.gateways.iter().find(|it| it.id == *id) else {
                continue;
            };
            let kind = if it.is_standalone { "standalone" } else { "site" };
            let listed = Vec::from_iter(it.listed.iter().map(MchId::as_str)).join(" ");
            text += &format!("{} {kind} {}\n", gateway.name, if it.is_all { "*" } else { &listed });
        }
        let path = self.config.data_dir.join(FILE);
        fs::write(path.with_extension("new"), text)?;
        fs::rename(path.with_extension("new"), path)
    }
}
