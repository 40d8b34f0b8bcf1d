//! Probes: test queries with which the provider confirms an account's keys, without moving money.

use super::connection::HttpResponse;
use super::http::{LinkThread, host_time, nonce};
use super::sources::Trust;
use super::transport::{ConnectionSlot, Sent};
use crate::channel::{Adapter, HttpRequest, ProbeError};
use crate::link::send_by::SendBy;
use std::sync::Arc;

const WRONG_API_KEY: &str = "api_key does not decrypt the provider's messages";
const OTHER_SIGNER: &str = "the provider does not sign with the key that was entered as its own: \
                            check public_key, public_key_id or alipay_certificate";

impl LinkThread {
    /// Checks an account's keys by querying a charge that does not exist: a verified response
    /// proves the keys, the account ID and the clock. First downloads the provider's public keys,
    /// unless they are fixed, and returns an adapter that has them.
    ///
    /// If an operator entered a provider key that is not trusted yet, the response must also verify
    /// without the downloaded keys. Otherwise a false key would pass unnoticed, and its owner could
    /// forge callbacks.
    pub(super) async fn prove_keys(
        &self,
        entered: Arc<dyn Adapter>,
        account: &str,
        trust: Trust,
    ) -> Result<Arc<dyn Adapter>, ProbeError> {
        let mut fetched = self.download_keys(&entered, account, trust == Trust::Full).await?;
        let mut adapter = Arc::clone(fetched.as_ref().unwrap_or(&entered));
        let request = self.sign_probe(&adapter, account).await?;
        let (response, address) = self.send_to_any(&request).await?;
        self.check_served(&response, address)?;
        if let Some(download) = self.download_signer(&adapter, account, response.clone()).await? {
            adapter = self.with_keys(&adapter, account, download).await?;
            fetched = Ok(Arc::clone(&adapter));
        }
        let verdict = self.check_probe(&adapter, account, response.clone()).await;
        let is_served = !matches!(verdict, Err(ProbeError::Unavailable | ProbeError::Foreign(_)));
        self.record_outcome(
            address,
            is_served.then_some(()).ok_or("the response to a probe did not come from the provider"),
        );
        if is_served {
            fetched?;
        }
        verdict?;
        if trust == Trust::None && entered.has_provider_key(account) {
            let verdict = self.check_probe(&entered, account, response).await;
            verdict.map_err(|_| ProbeError::Rejected(OTHER_SIGNER.into()))?;
        }
        self.prove_second_api(&*adapter, account).await.map(|()| adapter)
    }

    /// Downloads the provider's keys. The inner error means that the download did not verify. The
    /// caller reports it only if a probe then shows that the address really is the provider.
    async fn download_keys(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        is_trusted: bool,
    ) -> Result<Result<Arc<dyn Adapter>, ProbeError>, ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let sign =
            move |it: &dyn Adapter, account: &str| it.keys_request(account, host_time(), &nonce);
        let Some(request) = self.offload(adapter, account, sign).await else {
            return Ok(Ok(Arc::clone(adapter)));
        };
        let (response, address) = self.send_to_any(&request).await?;
        let renewed = self.with_keys(adapter, account, response.clone()).await;
        if renewed.is_err() || !is_trusted {
            self.check_served(&response, address)?;
        }
        let decrypts = move |it: &dyn Adapter, account: &str| {
            response.view(|message| it.decrypts(account, message, host_time()))
        };
        if !is_trusted && self.offload(adapter, account, decrypts).await == Some(false) {
            return Err(ProbeError::Rejected(WRONG_API_KEY.into()));
        }
        Ok(renewed)
    }

    /// Verifies the key of the product's second API, if it has one.
    async fn prove_second_api(
        &self,
        adapter: &dyn Adapter,
        account: &str,
    ) -> Result<(), ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let Some(request) = adapter.second_probe(account, &nonce) else { return Ok(()) };
        let (response, address) = self.send_to_any(&request).await?;
        self.check_served(&response, address)?;
        response.view(|it| adapter.check_second_probe(account, it))
    }

    /// Downloads the key that signed a response, if the adapter asks for it.
    async fn download_signer(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        response: HttpResponse,
    ) -> Result<Option<HttpResponse>, ProbeError> {
        let sign = move |it: &dyn Adapter, account: &str| {
            response.view(|message| it.signer_request(account, message, host_time()))
        };
        let Some(request) = self.offload(adapter, account, sign).await else { return Ok(None) };
        let (download, address) = self.send_to_any(&request).await?;
        self.check_served(&download, address)?;
        Ok(Some(download))
    }

    pub(super) async fn sign_probe(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
    ) -> Result<HttpRequest, ProbeError> {
        let nonce = nonce().ok_or(ProbeError::Unavailable)?;
        let sign = move |it: &dyn Adapter, account: &str| it.probe(account, host_time(), &nonce);
        self.offload(adapter, account, sign)
            .await
            .map_err(|why| ProbeError::Rejected(why.to_string()))
    }

    /// Verifies the response to a probe.
    pub(super) async fn check_probe(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        response: HttpResponse,
    ) -> Result<(), ProbeError> {
        let verify = move |it: &dyn Adapter, account: &str| {
            response.view(|message| it.check_probe(account, message, host_time()))
        };
        self.offload(adapter, account, verify).await
    }

    /// Verifies fetched keys, and returns an adapter that has them.
    async fn with_keys(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        fetched: HttpResponse,
    ) -> Result<Arc<dyn Adapter>, ProbeError> {
        let verify = move |it: &dyn Adapter, account: &str| {
            fetched.view(|message| it.with_keys(account, message, host_time()))
        };
        self.offload(adapter, account, verify).await.map(Arc::from).map_err(ProbeError::Rejected)
    }

    pub(super) async fn offload<T: Send + 'static>(
        &self,
        adapter: &Arc<dyn Adapter>,
        account: &str,
        work: impl FnOnce(&dyn Adapter, &str) -> T + Send + 'static,
    ) -> T {
        let (adapter, account) = (Arc::clone(adapter), account.to_owned());
        self.threads.run_first(move || work(&*adapter, &account)).await
    }

    /// Sends a request that is safe to repeat, unlike a payment, and tries the next address after
    /// any failure. Returns the response, and the index of the address that gave it.
    pub(super) async fn send_to_any(
        &self,
        request: &HttpRequest,
    ) -> Result<(HttpResponse, usize), ProbeError> {
        let (first, count) = (self.addresses.borrow().current(), self.settings.access.len());
        let (mut slot, mut last) =
            (ConnectionSlot::new(&self.settings), Err(ProbeError::Unavailable));
        for address in (first..first + count).map(|address| address % count) {
            let until = SendBy::after(self.settings.write_timeout);
            if let Sent::Response(response, _) =
                self.send_to(address, request, until, &mut slot).await
            {
                let is_error = response.status >= 500;
                last = Ok((response, address));
                if !is_error {
                    break;
                }
            }
        }
        last
    }

    /// Checks that the provider has processed a request. A 5xx status counts against the address.
    pub(super) fn check_served(
        &self,
        response: &HttpResponse,
        address: usize,
    ) -> Result<(), ProbeError> {
        if response.status >= 500 {
            self.record_outcome(address, Err(&format!("HTTP status {}", response.status)));
        }
        response.is_served().then_some(()).ok_or(ProbeError::Unavailable)
    }
}
