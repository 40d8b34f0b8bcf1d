//! Sends operators' requests about accounts to providers, over the channels' links.

use super::{NodeControl, spawn_reply};
use crate::admin::control::{ControlError, PendingReply};
use crate::channel::AccountCall;
use crate::engine::RejectKind;
use crate::engine::signer;
use crate::link::https::HttpLink;
use crate::link::links::{AnyLink, Links};
use std::sync::Arc;
use std::time::Duration;

/// Below the admin server's own timeout, whose message says that the change may still happen.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);

impl NodeControl {
    /// Makes the links available to the admin server's thread.
    pub fn use_links(&self, links: &Links) {
        let http = links.all().iter().filter_map(|link| match link {
            AnyLink::Provider(it) => Some(it.http().clone()),
            _ => None,
        });
        self.http_links.get_or_init(|| http.collect());
    }

    pub(super) fn call_provider(&self, account: String, call: AccountCall) -> PendingReply<String> {
        let links = self.http_links.get().cloned().unwrap_or_default();
        let metrics = Arc::clone(self.metrics());
        let field = match call {
            AccountCall::Agreement(_) | AccountCall::Offer(_) => "agreement",
            AccountCall::VerifyToken(_) => "app_auth_token",
            AccountCall::ExchangeCode(_) => "app_auth_code",
            AccountCall::Receiver(_) | AccountCall::AlipayReceiver(..) => "receiver",
            AccountCall::SignIn { .. } => "code",
        };
        spawn_reply(async move {
            let result = tokio::time::timeout(TIMEOUT, send(&links, &account, &call))
                .await
                .unwrap_or_else(|_| Err("the outcome is unknown: no response in time".to_owned()))
                .map_err(|why| {
                    ControlError::Rejected(
                        RejectKind::ProviderRejected.because(format!("{field}: {why}")),
                    )
                })?;
            if matches!(call, AccountCall::VerifyToken(_)) {
                let channels = (1..=u16::MAX).map_while(|id| metrics.channel(id));
                channels.for_each(|channel| channel.provider.accept_grant(&account));
            }
            Ok(result)
        })
    }
}

async fn send(links: &[HttpLink], account: &str, call: &AccountCall) -> Result<String, String> {
    for link in links {
        if let Some(result) = link.call_account(account, call.clone()).await {
            return result;
        }
    }
    let id = signer(account);
    Err(match call {
        AccountCall::Receiver(_) => format!("no keys file has mchid {id}"),
        AccountCall::AlipayReceiver(..) => format!("no keys file has app_id {id}"),
        _ => format!("no keys file has app_id {id} with service_provider = true"),
    })
}
