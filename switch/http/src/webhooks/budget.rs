//! Divides the available file descriptors among webhooks. Stored webhooks come first.

use super::pace::WINDOW;
use crate::config::http::HttpConfig;
use crate::config::webhooks::WebhookSection;
use crate::{checkout, open_files};
use tracing::warn;

pub(crate) struct Budget<'a> {
    config: &'a HttpConfig,
    files: usize,
}

impl<'a> Budget<'a> {
    pub(crate) fn of(config: &'a HttpConfig) -> Self {
        let incoming = config.http.connections_max + checkout::connections_max(config);
        Self { config, files: open_files::for_webhooks(config.site_connections + incoming as u64) }
    }

    /// Returns the connection limit of all stored webhooks together.
    pub(super) fn stored(&self) -> usize {
        self.config.http.webhook_connections_max.min(self.files)
    }

    /// Returns one stored webhook's request limit. Above [`WINDOW`], that is at most half of what
    /// all stored webhooks may use for parallel requests (`Lane::Further`).
    pub(super) fn per_stored(&self) -> usize {
        self.config.http.webhook_requests_max.min(WINDOW.max(self.stored() / 10))
    }

    /// Returns a file webhook's request limit: its part of the spare descriptors, plus [`WINDOW`]
    /// reserved ones.
    pub(super) fn for_file(&self, webhook: &WebhookSection) -> usize {
        let share = (self.files - self.stored()) / self.config.webhooks.len().max(1);
        webhook.requests_max.min(share.saturating_add(WINDOW))
    }

    pub(crate) fn warn_if_short(&self) {
        let stored = self.stored();
        if stored < self.config.http.webhook_connections_max {
            warn!("note: `ulimit -Hn` lowers http.webhook_connections_max to {stored}");
        }
        for webhook in &self.config.webhooks {
            let (name, most) = (&webhook.name, self.for_file(webhook));
            if most < webhook.requests_max {
                warn!("note: `ulimit -Hn` lowers requests_max of webhook {name} to {most}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhooks::tests::section;

    #[test]
    fn webhooks_stay_within_the_open_files() {
        let (_dir, mut config) = crate::tests::config();
        let url = "http://127.0.0.1/";
        config.webhooks = vec![section(url), WebhookSection { requests_max: 8, ..section(url) }];
        for (files, expected) in [
            (usize::MAX, [5_120, 256, 1_024, 8]),
            (6_000, [5_120, 256, 504, 8]),
            (1_000, [1_000, 100, 64, 8]),
            (128, [128, 64, 64, 8]),
        ] {
            let budget = Budget { config: &config, files };
            let [first, second] = [0, 1].map(|at| budget.for_file(&config.webhooks[at]));
            assert_eq!([budget.stored(), budget.per_stored(), first, second], expected);
        }
    }
}
