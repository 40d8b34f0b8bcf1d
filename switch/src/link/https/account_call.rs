//! Sends requests about an account, an agreement or a payer's sign-in.

use super::http::{LinkThread, host_time, nonce};
use crate::channel::wechatpay::oauth::{ServiceAccount, secret_verdict};
use crate::channel::{AccountCall, Adapter, HttpMessage};
use crate::config::AccessUrl;
use crate::egress;
use crate::engine::output::Priority;
use crate::engine::signer;
use crate::link::send_by::SendBy;
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use std::sync::Arc;
use tracing::warn;

impl LinkThread {
    /// See [`super::HttpLink::call_account`].
    pub(super) async fn call_account(
        &self,
        account: &str,
        call: AccountCall,
    ) -> Option<Result<String, String>> {
        call.is_served_by(&*self.adapter(), account).then_some(())?;
        Some(match call {
            AccountCall::SignIn { .. } => self.sign_in(account, call).await,
            AccountCall::Offer(signing) => {
                let sign =
                    move |it: &dyn Adapter, account: &str| signing.sign(it, account, host_time());
                self.sign_queued(&self.adapter(), account, sign).await
            }
            _ => self.send_account_call(account, call).await,
        })
    }

    /// Anyone can start a sign-in, so it uses neither the signing threads nor the payments'
    /// connections, and a failure puts no keys in doubt.
    async fn sign_in(&self, account: &str, call: AccountCall) -> Result<String, String> {
        let (adapter, settings) = (self.adapter(), &self.settings);
        let own = ServiceAccount::of(&*adapter, account).ok_or("there is no app_secret")?;
        let api = AccessUrl::parse(&own.api);
        let AccessUrl { host, port, .. } = api.ok_or("oauth_api is not a valid address")?;
        let path = call.request(&*adapter, account, host_time(), &[0; 16], encrypt)?.path;
        let body = egress::get((&host, port), settings.proxy.as_ref(), &settings.tls, path).await?;
        if let Some(verdict) = secret_verdict(&body)
            && settings.state.record_secret(account, own.digest(), verdict)
            && let Err(errcode) = verdict
        {
            let name = &settings.name;
            warn!("channel {name}: WeChat rejects the AppSecret of {account}, errcode {errcode}");
        }
        let response = HttpMessage { status: 200, headers: &[], body: &body };
        call.response(&*adapter, account, &response, host_time())
    }

    /// Signs in the payments' queue, because merchants poll agreements and must not overtake it.
    async fn sign_queued<T: Send + 'static>(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        sign: impl FnOnce(&dyn Adapter, &str) -> T + Send + 'static,
    ) -> Result<T, String> {
        let (adapter, account) = (Arc::clone(adapter), account.to_owned());
        let until = SendBy::after(self.settings.reply_timeout);
        let signed = self.threads.sign(Priority::Normal, until, move || sign(&*adapter, &account));
        signed.await.ok_or_else(|| "the signing threads are busy".to_owned())
    }

    async fn send_account_call(&self, account: &str, call: AccountCall) -> Result<String, String> {
        let (adapter, copy) = (self.adapter(), call.clone());
        let nonce = nonce().ok_or("the random number generator failed")?;
        let sign = move |it: &dyn Adapter, account: &str| {
            copy.request(it, account, host_time(), &nonce, encrypt)
        };
        let request = if matches!(call, AccountCall::Agreement(_)) {
            self.sign_queued(&adapter, account, sign).await??
        } else {
            self.offload(&adapter, account, sign).await?
        };
        let response = self.send_to_any(&request).await;
        let (response, _) = response.map_err(|why| format!("the outcome is unknown: {why}"))?;
        let read = move |it: &dyn Adapter, account: &str| {
            response.view(|message| call.response(it, account, message, host_time()))
        };
        // The provider may have changed its certificate, which a probe downloads for the next try.
        self.offload(&adapter, account, read).await.inspect_err(|_| self.suspect(signer(account)))
    }
}

fn encrypt(key: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    let key = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(key).ok()?).ok()?;
    let mut buffer = vec![0; key.ciphertext_size()];
    Some(key.encrypt(&OAEP_SHA1_MGF1SHA1, text, &mut buffer, None).ok()?.to_vec())
}
