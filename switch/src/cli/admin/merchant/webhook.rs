//! `payswitch admin merchant webhook`: manages a merchant's webhook.

use super::{Client, Failure, Screen};
use crate::admin::api::{
    WebhookAttemptView, WebhookChanged, WebhookOfRequest, WebhookSetRequest, WebhookView,
};
use crate::cli::admin::show::{percent_encode, table, time};
use clap::Subcommand;
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(in crate::cli::admin) enum WebhookCommand {
    /// Set the URL. A first webhook gets a secret, which is shown once.
    Set {
        /// Merchant.
        mch: String,
        /// An https URL.
        url: String,
    },
    /// Create a new secret. The previous one also signs for 24 hours.
    Rotate {
        /// Merchant.
        mch: String,
    },
    /// Remove the webhook.
    Remove {
        /// Merchant.
        mch: String,
    },
    /// Show the URL, the last delivery attempts and the next retry.
    Attempts {
        /// Merchant.
        mch: String,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: WebhookCommand,
) -> Result<(), Failure> {
    let changed: WebhookChanged = match command {
        WebhookCommand::Set { mch, url } => {
            client.post("/v1/merchant/webhook/set", &WebhookSetRequest { mch, url })?
        }
        WebhookCommand::Rotate { mch } => {
            client.post("/v1/merchant/webhook/rotate", &WebhookOfRequest { mch })?
        }
        WebhookCommand::Remove { mch } => {
            client.post("/v1/merchant/webhook/remove", &WebhookOfRequest { mch })?
        }
        WebhookCommand::Attempts { mch } => {
            let path = format!("/v1/merchant/webhook?mch={}", percent_encode(&mch));
            return screen.show(&client.get::<WebhookView>(&path)?, text);
        }
    };
    screen.show(&changed, |it| match &it.webhook_secret {
        Some(secret) => format!("{}. The secret is shown only once.\n{secret}\n", it.done),
        None => format!("{}\n", it.done),
    })
}

fn text(view: &WebhookView) -> String {
    let rows = [
        ("url", Some(view.url.as_deref().unwrap_or("none").to_owned())),
        ("old secret until", view.old_secret_until_ms.map(time)),
        ("waiting events", Some(view.waiting.to_string())),
        ("next retry", view.next_retry_ms.map(time)),
    ];
    let rows =
        rows.into_iter().filter_map(|(name, value)| Some(format!("{name:<17} {}\n", value?)));
    let head: String = rows.collect();
    if view.attempts.is_empty() {
        return head + "no delivery attempts since the shard's leader changed\n";
    }
    let row = |it: &WebhookAttemptView| {
        let duration = format!("{} ms", it.duration_ms);
        vec![time(it.at_ms), it.event_id.clone(), it.out_trade_no.clone(), it.outcome(), duration]
    };
    let attempts = Vec::from_iter(view.attempts.iter().map(row));
    head + "\n" + &table(&["time", "event", "out_trade_no", "result", "took"], &attempts)
}
