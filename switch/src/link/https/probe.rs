//! Has the provider confirm an account's keys, without moving money.

use super::connection::Answer;
use super::http::{Link, host_time, nonce};
use super::sources::Trust;
use super::transport::{Line, Sent};
use crate::channel::{Adapter, HttpRequest, ProbeError};
use crate::link::send_by::SendBy;
use std::sync::Arc;

const WRONG_API_KEY: &str = "api_key does not decrypt the provider's messages";
const OTHER_SIGNER: &str = "the provider does not sign with the key that was entered as its own: \
                            check public_key, public_key_id or alipay_certificate";

impl Link {
    /// Downloads the provider's keys where it has no fixed ones, then queries a charge that does
    /// not exist: a verified response proves keys, ID and clock. Returns the adapter with the
    /// downloads.
    ///
    /// No download may stand in for a provider's key that is not trusted yet. It would hide a
    /// false key, whose owner could then forge callbacks.
    pub(super) async fn prove(
        &self,
        entered: Arc<dyn Adapter>,
        account: &str,
        trust: Trust,
    ) -> Result<Arc<dyn Adapter>, ProbeError> {
        let mut fetched = self.download_keys(&entered, account, trust == Trust::Full).await?;
        let mut service = Arc::clone(fetched.as_ref().unwrap_or(&entered));
        let request = self.probe(&service, account).await?;
        let (answer, at) = self.ask(&request).await?;
        self.check_served(&answer, at)?;
        if let Some(download) = self.download_signer(&service, account, answer.clone()).await? {
            service = self.with_keys(&service, account, download).await?;
            fetched = Ok(Arc::clone(&service));
        }
        let verdict = self.proves(&service, account, answer.clone()).await;
        let is_served = !matches!(verdict, Err(ProbeError::Unavailable | ProbeError::Foreign(_)));
        self.judge(
            at,
            is_served.then_some(()).ok_or("the response to a probe did not come from the provider"),
        );
        if is_served {
            fetched?;
        }
        verdict?;
        if trust == Trust::None && entered.has_provider_key(account) {
            let verdict = self.proves(&entered, account, answer).await;
            verdict.map_err(|_| ProbeError::Rejected(OTHER_SIGNER.into()))?;
        }
        self.prove_second(&*service, account).await.map(|()| service)
    }

    /// The inner error counts only if a probe shows that it was the provider that responded.
    async fn download_keys(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        is_trusted: bool,
    ) -> Result<Result<Arc<dyn Adapter>, ProbeError>, ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let sign =
            move |it: &dyn Adapter, account: &str| it.keys_request(account, host_time(), &nonce);
        let Some(request) = self.on_pool(service, account, sign).await else {
            return Ok(Ok(Arc::clone(service)));
        };
        let (answer, at) = self.ask(&request).await?;
        let renewed = self.with_keys(service, account, answer.clone()).await;
        if renewed.is_err() || !is_trusted {
            self.check_served(&answer, at)?;
        }
        let decrypts = move |it: &dyn Adapter, account: &str| {
            answer.heard(|heard| it.decrypts(account, heard, host_time()))
        };
        if !is_trusted && self.on_pool(service, account, decrypts).await == Some(false) {
            return Err(ProbeError::Rejected(WRONG_API_KEY.into()));
        }
        Ok(renewed)
    }

    /// Verifies the key of the product's second API, if it has one.
    async fn prove_second(&self, service: &dyn Adapter, account: &str) -> Result<(), ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let Some(request) = service.second_probe(account, &nonce) else { return Ok(()) };
        let (response, at) = self.ask(&request).await?;
        self.check_served(&response, at)?;
        response.heard(|it| service.check_second_probe(account, it))
    }

    /// Downloads the key that signed a response, if the adapter asks for it.
    async fn download_signer(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        response: Answer,
    ) -> Result<Option<Answer>, ProbeError> {
        let sign = move |it: &dyn Adapter, account: &str| {
            response.heard(|heard| it.signer_request(account, heard, host_time()))
        };
        let Some(request) = self.on_pool(service, account, sign).await else { return Ok(None) };
        let (download, at) = self.ask(&request).await?;
        self.check_served(&download, at)?;
        Ok(Some(download))
    }

    /// Signs a probe.
    pub(super) async fn probe(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
    ) -> Result<HttpRequest, ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let sign = move |it: &dyn Adapter, account: &str| it.probe(account, host_time(), &nonce);
        self.on_pool(service, account, sign)
            .await
            .map_err(|why| ProbeError::Rejected(why.to_string()))
    }

    /// Verifies the answer to a probe.
    pub(super) async fn proves(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        answer: Answer,
    ) -> Result<(), ProbeError> {
        let verify = move |it: &dyn Adapter, account: &str| {
            answer.heard(|heard| it.check_probe(account, heard, host_time()))
        };
        self.on_pool(service, account, verify).await
    }

    /// Verifies fetched keys, and returns an adapter that has them.
    async fn with_keys(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        fetched: Answer,
    ) -> Result<Arc<dyn Adapter>, ProbeError> {
        let verify = move |it: &dyn Adapter, account: &str| {
            fetched.heard(|heard| it.with_keys(account, heard, host_time()))
        };
        self.on_pool(service, account, verify).await.map(Arc::from).map_err(ProbeError::Rejected)
    }

    pub(super) async fn on_pool<T: Send + 'static>(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        work: impl FnOnce(&dyn Adapter, &str) -> T + Send + 'static,
    ) -> T {
        let (service, account) = (Arc::clone(service), account.to_owned());
        self.pool.run_first(move || work(&*service, &account)).await
    }

    /// Returns the answer, and the place of the address that gave it. Unlike a payment, such a
    /// request may be repeated, so it goes on to the next address after any failure.
    pub(super) async fn ask(&self, request: &HttpRequest) -> Result<(Answer, usize), ProbeError> {
        let (first, count) = (self.addresses.borrow().current(), self.settings.access.len());
        let (mut line, mut last) = (Line::new(&self.settings), Err(ProbeError::Unavailable));
        for at in (first..first + count).map(|at| at % count) {
            let until = SendBy::after(self.settings.write_timeout);
            if let Sent::Answered(answer, _) = self.send_to(at, request, until, &mut line).await {
                let has_erred = answer.status >= 500;
                last = Ok((answer, at));
                if !has_erred {
                    break;
                }
            }
        }
        last
    }

    /// Checks that the service has looked at a request. A server error counts against the address.
    pub(super) fn check_served(&self, answer: &Answer, at: usize) -> Result<(), ProbeError> {
        if answer.status >= 500 {
            self.judge(at, Err(&format!("HTTP status {}", answer.status)));
        }
        answer.is_served().then_some(()).ok_or(ProbeError::Unavailable)
    }
}
