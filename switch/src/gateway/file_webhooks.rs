//! The merchants for which the HTTP API servers have announced `[[webhooks]]` entries.
//!
//! The site keeps the latest announcements in a file. After a restart, another subscriber could
//! otherwise take the waiting events before the server has reconnected.

use super::GatewayServer;
use crate::engine::Input;
use crate::queues::exchange::Item;
use protocol::id::MchId;
use protocol::message::WebhookMerchants;
use std::fs;
use std::sync::Arc;
use tracing::warn;

/// In the data directory. Each line has a gateway's name, `standalone` or `site`, and then its
/// merchants or `*`.
const FILE: &str = "webhook-merchants";

impl GatewayServer {
    /// Passes the saved announcements to the engines.
    pub(super) fn load_file_webhooks(&self) {
        let Ok(text) = fs::read_to_string(self.config.data_dir.join(FILE)) else { return };
        let read = |line: &str| {
            let mut words = line.split(' ');
            let (name, is_standalone) = (words.next()?, words.next()? == "standalone");
            let gateway = self.config.gateways.iter().find(|it| it.name == name)?;
            let listed = words.filter_map(|it| MchId::parse(it.as_bytes()).ok()).collect();
            Some((
                gateway.id,
                WebhookMerchants { is_standalone, is_all: line.ends_with('*'), listed },
            ))
        };
        self.file_webhooks.replace(text.lines().filter_map(read).collect());
        self.publish_file_webhooks();
    }

    /// Replaces a gateway's announcement. Only a change is written, so the disk rarely blocks.
    pub(super) fn announce_file_webhooks(&self, gateway: u16, new: WebhookMerchants) {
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
