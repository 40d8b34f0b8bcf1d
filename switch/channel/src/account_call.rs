//! Requests to a provider that have no log record. They move no money, and may be retried.

use crate::agreement::Inquiry;
use crate::alipay::{self, sellers};
use crate::signing::Signing;
use crate::wechatpay::oauth::{self, ServiceAccount};
use crate::wechatpay::receivers::{self, Encrypt, ReceiverChange};
use crate::{Adapter, HostTime, HttpMessage, HttpRequest};

const NOT_SENT: &str = "an offer is not sent to the provider";

/// A request about an account. It holds secrets or a person's name, so it cannot be printed.
#[derive(Clone)]
pub enum AccountCall {
    /// The next request about a payer's agreement. It returns the verified content.
    Agreement(Inquiry),
    /// Signs an offer, and sends nothing. It returns the result of [`Signing::sign`].
    Offer(Signing),
    /// Has Alipay confirm that an `app_auth_token` belongs to the account's seller.
    VerifyToken(String),
    /// Exchanges an `app_auth_code` for a token, which must then be verified.
    ExchangeCode(String),
    /// Adds or removes a receiver of shares at WeChat Pay.
    Receiver(ReceiverChange),
    /// Adds or removes a receiver at Alipay. The string is the seller's `app_auth_token`, or empty.
    AlipayReceiver(ReceiverChange, String),
    /// Exchanges a payer's OAuth code at [`ServiceAccount::api`]. It returns the openid, or an
    /// empty string if the code names no payer.
    SignIn {
        /// The service account that issued the code.
        appid: String,
        /// The OAuth code.
        code: String,
    },
}

impl AccountCall {
    /// Whether this adapter has the keys for the call.
    pub fn is_served_by(&self, adapter: &dyn Adapter, account: &str) -> bool {
        match self {
            Self::Agreement(it) => it.is_served_by(adapter, account),
            Self::Offer(it) => it.is_served_by(adapter, account),
            Self::VerifyToken(_) | Self::ExchangeCode(_) => {
                sellers::is_service_provider(adapter, account)
            }
            Self::Receiver(_) => receivers::caller(adapter, account).is_ok(),
            Self::AlipayReceiver(..) => alipay::receivers::has_keys(adapter, account),
            Self::SignIn { appid, .. } => {
                ServiceAccount::of(adapter, account).is_some_and(|it| it.appid == *appid)
            }
        }
    }

    /// Builds and signs the request.
    ///
    /// # Errors
    /// Returns the reason why the request cannot be sent.
    pub fn request(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        now: HostTime,
        nonce: &[u8; 16],
        encrypt: Encrypt,
    ) -> Result<HttpRequest, String> {
        match self {
            Self::Agreement(it) => {
                it.request(adapter, account, now, nonce).map_err(|why| why.to_string())
            }
            Self::Offer(_) => Err(NOT_SENT.into()),
            Self::VerifyToken(token) => sellers::verification(adapter, account, token, now),
            Self::ExchangeCode(code) => sellers::exchange(adapter, account, code, now),
            Self::Receiver(change) => change.request(adapter, account, now, nonce, encrypt),
            Self::AlipayReceiver(change, token) => {
                alipay::receivers::request(adapter, account, token, change, now, nonce)
                    .map_err(|why| why.to_string())
            }
            Self::SignIn { code, .. } => {
                let own = ServiceAccount::of(adapter, account).ok_or("there is no app_secret")?;
                let (path, headers, body) = (own.exchange_path(code), Vec::new(), String::new());
                Ok(HttpRequest { method: "GET", path, headers, body })
            }
        }
    }

    /// Reads the response. Returns the token of an exchange, and otherwise an empty string.
    ///
    /// # Errors
    /// The provider did not confirm the request.
    pub fn response(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<String, String> {
        match self {
            Self::Agreement(it) => return it.verify(adapter, account, response, now),
            Self::Offer(_) => return Err(NOT_SENT.into()),
            Self::ExchangeCode(_) => return sellers::exchanged_token(response),
            Self::SignIn { .. } => return Ok(oauth::openid(response.body)?.unwrap_or_default()),
            Self::VerifyToken(_) => sellers::confirm(adapter, account, response)?,
            Self::Receiver(change) => change.confirm(adapter, account, response, now)?,
            Self::AlipayReceiver(change, _) => {
                alipay::receivers::confirm(adapter, account, change, response)?;
            }
        }
        Ok(String::new())
    }
}
