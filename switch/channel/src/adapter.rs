//! The [`Adapter`] trait, which builds a provider's HTTP requests and verifies its responses. The
//! channel's link (its connection to the provider) calls it and does the I/O.

use super::bill::Downloads;
use super::keys::ClientCertificate;
use super::{
    Callback, HostTime, HttpMessage, HttpRequest, Product, ProviderCall, ProviderReply, Unsent,
    Unverified,
};
use protocol::id::ShortText;
use std::any::Any;
use switch_contract::payer::PayerDetails;

/// The action into which an adapter translates a request of the engine.
pub enum Call {
    /// A request to send.
    Send(HttpRequest),
    /// A request whose connection presents the account's certificate and serves no other account.
    SendAs(HttpRequest, ClientCertificate),
    /// A reply that needs no request: an offer that the adapter signs by itself.
    Reply(ProviderReply),
    /// A refund lacks the provider's ID of its charge. The link queries the charge and calls again
    /// with that ID. The enclosed request is the fallback, sent only if the query's response has no
    /// such ID.
    QueryFirst(HttpRequest),
}

/// Why the response to a probe (a test query) does not confirm an account's keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The provider was unavailable, so nothing is known about the keys.
    #[error("the provider is unreachable or unavailable")]
    Unavailable,
    /// The keys, the account ID or the clock are wrong. The text is for operators.
    #[error("{0}")]
    Rejected(String),
    /// The response violates the protocol, so it may be a proxy's. It counts as a rejection, and as
    /// a failure of the provider's address.
    #[error("{0}")]
    Foreign(String),
}

/// A provider's error details, for operators. They may be unverified, and decide nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remark {
    /// The provider's error code, or empty if the response is not an error.
    pub code: String,
    /// The provider's error message.
    pub message: String,
    /// The ID by which the provider's support finds the request.
    pub request_id: String,
}

/// The maximum number of characters shown of each field of a [`Remark`].
const CHARS_MAX: usize = 200;

/// Writes each non-empty field after a comma. Control characters become spaces.
impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts = [("", &self.code), ("", &self.message), ("request ", &self.request_id)];
        for (label, text) in parts.into_iter().filter(|(_, text)| !text.is_empty()) {
            let plain = text.chars().map(|letter| if letter.is_control() { ' ' } else { letter });
            write!(f, ", {label}{}", plain.take(CHARS_MAX).collect::<String>())?;
        }
        Ok(())
    }
}

/// The adapter for a provider's HTTP API, with the keys of its accounts.
pub trait Adapter: Any + Send + Sync {
    /// The product that this adapter serves.
    fn product(&self) -> &'static Product;

    /// Sets the channel's `max_msg_life_ms`, for adapters that make their charges expire within it.
    fn set_message_life(&mut self, _life_ms: u64) {}

    /// The wallet that its offers are for, if the keys file decides that.
    fn wallet(&self) -> Option<&'static str> {
        None
    }

    /// The accounts that the adapter has keys for.
    fn accounts(&self) -> Vec<String>;

    /// Returns a copy with exactly these accounts, each taken from the adapter paired with it.
    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter>;

    /// Whether the account has the provider's public key. Otherwise it must download one.
    fn has_provider_key(&self, _account: &str) -> bool {
        true
    }

    /// Returns when the last of the provider's downloaded certificates expires, in Unix seconds, or
    /// `None` if the account does not depend on any.
    fn platform_expiry_s(&self, _account: &str) -> Option<i64> {
        None
    }

    /// Like [`Product::check_payer`], for the checks that depend on the keys file. It must not
    /// allocate.
    ///
    /// # Errors
    /// Returns the name of the request's invalid field.
    fn fits(&self, account: &str, payer: &PayerDetails<'_>) -> Result<(), &'static str>;

    /// Returns the application in which the account would look up the payer's openid, or `None` if
    /// the payment has none. It must not allocate.
    fn appid(&self, _account: &str, _payer: &PayerDetails<'_>) -> Option<ShortText> {
        None
    }

    /// Builds and signs a request.
    ///
    /// # Errors
    /// Returns the reason why nothing can be sent.
    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent>;

    /// Verifies a response, then interprets it. `nonce` goes into the payer's wallet parameters.
    fn response(
        &self,
        call: &ProviderCall<'_>,
        response: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply;

    /// Extracts the provider's error details from a response. The link truncates them, and redacts
    /// the payer's barcode.
    fn remark(&self, response: &HttpMessage<'_>) -> Remark;

    /// Whether the code of a declined charge is about the merchant's account, not this payment.
    fn blames_account(&self, _code: &str) -> bool {
        false
    }

    /// Builds the request for the provider's signing keys, or returns `None` if they are fixed.
    fn keys_request(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Option<HttpRequest>;

    /// Whether the key that decrypts callbacks also decrypts the response to
    /// [`Self::keys_request`]; `None` if the response does not show it.
    fn decrypts(&self, account: &str, response: &HttpMessage<'_>, now: HostTime) -> Option<bool>;

    /// Builds the request for the key that signed `response`, if that key is unknown and the
    /// provider hands out keys by name.
    fn signer_request(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Option<HttpRequest>;

    /// Returns a copy of the adapter with the keys from the response to [`Self::keys_request`] or
    /// [`Self::signer_request`]. Old keys that are still valid are kept.
    ///
    /// # Errors
    /// The reason why the keys are rejected.
    fn with_keys(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Box<dyn Adapter>, String>;

    /// Builds a probe: a query for a charge that does not exist, which tests the account's keys.
    ///
    /// # Errors
    /// [`Unsent::NoKeys`].
    fn probe(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Result<HttpRequest, Unsent>;

    /// Checks that the response to [`Self::probe`] confirms the keys, account ID and clock. The
    /// link does not call this for HTTP status 429 or 5xx.
    ///
    /// # Errors
    /// [`ProbeError`].
    fn check_probe(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError>;

    /// As [`Self::probe`], for a product that also uses a second API with its own key. `account`
    /// may include a sub-merchant.
    fn second_probe(&self, _account: &str, _nonce: &[u8; 16]) -> Option<HttpRequest> {
        None
    }

    /// As [`Self::check_probe`], for [`Self::second_probe`].
    ///
    /// # Errors
    /// [`ProbeError`].
    fn check_second_probe(
        &self,
        _account: &str,
        _response: &HttpMessage<'_>,
    ) -> Result<(), ProbeError> {
        Err(ProbeError::Unavailable)
    }

    /// Verifies a callback, then interprets it.
    ///
    /// # Errors
    /// Returns [`Unverified`] if the callback proves nothing.
    fn callback(&self, callback: &HttpMessage<'_>, now: HostTime) -> Result<Callback, Unverified>;

    /// Returns the interface for downloading bills, or `None` if the provider has none.
    fn bills(&self) -> Option<&dyn Downloads>;
}

impl dyn Adapter {
    /// Returns the concrete adapter if its type is `T`.
    pub fn downcast<T: Adapter>(&self) -> Option<&T> {
        (self as &dyn Any).downcast_ref()
    }
}

/// Collects the accounts of [`Adapter::with_accounts`].
pub(crate) fn gather<T: Adapter, A: Clone, M: FromIterator<(String, A)>>(
    sources: &[(&str, &dyn Adapter)],
    find: impl for<'a> Fn(&'a T, &str) -> Option<&'a A>,
) -> M {
    let found = sources.iter().filter_map(|(id, from)| Some((*id, find(from.downcast()?, id)?)));
    found.map(|(id, account)| (id.to_owned(), account.clone())).collect()
}
