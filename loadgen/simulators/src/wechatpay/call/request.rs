//! Authenticates a request: verifies its signature over the received bytes.
//!
//! A repeated signature is not an error: merchants resend a request to another address of the
//! provider. So only the format of a nonce is checked.

use crate::web::message::Request;
use crate::wechatpay::account::Account;
use crate::wechatpay::keys::{lines, scheme};
use crate::wechatpay::rejection::{CERTIFICATE_EXPIRED, PARAM_ERROR, Rejected, SIGN_ERROR};
use std::rc::Rc;

/// The maximum clock skew, in seconds.
const SKEW_S: u64 = 300;
/// The maximum length of a nonce, in characters.
const NONCE_MAX: usize = 32;
/// The prefix of a public key's ID. Other keys are named by their certificate's serial number.
pub(crate) const PUBLIC_KEY: &str = "PUB_KEY_ID_";

/// A received request, before authentication.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RawRequest<'a> {
    /// GET or POST.
    pub(crate) method: &'a str,
    /// Path and query, as they were sent.
    pub(crate) url: &'a str,
    /// The simulator's origin, as the sender addressed it.
    pub(crate) origin: &'a str,
    pub(crate) authorization: &'a str,
    /// The ID of the key that must sign the response, or empty if the provider may choose.
    pub(crate) serial: &'a str,
    /// Whether `Accept` and `User-Agent` are present, and any body has a JSON `Content-Type`.
    pub(crate) has_headers: bool,
    pub(crate) body: &'a [u8],
}

impl<'a> RawRequest<'a> {
    pub(crate) fn of(request: &Request<'a>, origin: &'a str) -> Self {
        Self {
            method: request.method,
            url: request.url,
            origin,
            authorization: request.header("authorization"),
            serial: request.header("wechatpay-serial"),
            has_headers: ["accept", "user-agent"]
                .iter()
                .all(|name| !request.header(name).is_empty())
                && (request.body.is_empty()
                    || request.header("content-type").starts_with("application/json")),
            body: request.body,
        }
    }

    /// Whether the caller verifies with the provider's public key rather than a certificate.
    pub(crate) fn wants_public_key(&self) -> bool {
        self.serial.starts_with(PUBLIC_KEY)
    }
}

/// The header `Authorization`.
#[derive(Default)]
struct Authorization<'a> {
    scheme: &'a str,
    mchid: &'a str,
    nonce: &'a str,
    timestamp: &'a str,
    serial: &'a str,
    signature: &'a str,
}

impl<'a> Authorization<'a> {
    /// Parses the header, whose parameters may come in any order.
    fn parse(header: &'a str) -> Option<Self> {
        let (scheme, parameters) = header.split_once(' ')?;
        let mut it = Self { scheme, ..Self::default() };
        for parameter in parameters.split(',') {
            let (name, value) = parameter.trim().split_once('=')?;
            let value = value.strip_prefix('"')?.strip_suffix('"')?;
            match name {
                "mchid" => it.mchid = value,
                "nonce_str" => it.nonce = value,
                "timestamp" => it.timestamp = value,
                "serial_no" => it.serial = value,
                "signature" => it.signature = value,
                _ => return None,
            }
        }
        Some(it)
    }

    fn is_fresh(&self, now_s: u64) -> bool {
        self.timestamp.parse::<u64>().is_ok_and(|at| at.abs_diff(now_s) <= SKEW_S)
    }

    fn has_nonce(&self) -> bool {
        (1..=NONCE_MAX).contains(&self.nonce.len())
            && self.nonce.bytes().all(|byte| byte.is_ascii_alphanumeric())
    }
}

/// Verifies a request's signature, and returns the account that signed it.
pub(crate) fn account<'k>(
    accounts: &'k [Rc<Account>],
    raw: &RawRequest<'_>,
    now_s: u64,
) -> Result<&'k Rc<Account>, Rejected> {
    if !raw.has_headers {
        let issue = "Accept, User-Agent and a body's Content-Type are mandatory";
        return Err(Rejected::because(PARAM_ERROR, issue));
    }
    let wrong = |issue| Rejected::because(SIGN_ERROR, issue);
    let auth = Authorization::parse(raw.authorization)
        .ok_or_else(|| wrong("Authorization is missing or has another form"))?;
    let account = accounts
        .iter()
        .find(|account| account.mchid == auth.mchid)
        .ok_or_else(|| wrong("no such mchid"))?;
    if auth.scheme != scheme(account.certificate.verifier.suite()) {
        return Err(wrong("the scheme is not that of the merchant's key"));
    }
    if !account.certificate.serial.eq_ignore_ascii_case(auth.serial) {
        return Err(wrong("serial_no is not that of the merchant's certificate"));
    }
    if now_s > account.certificate.expires_ms / 1_000 {
        return Err(CERTIFICATE_EXPIRED.into());
    }
    if !auth.is_fresh(now_s) {
        return Err(wrong("timestamp is off by more than five minutes"));
    }
    if !auth.has_nonce() {
        return Err(wrong("nonce_str: 1 to 32 letters and digits"));
    }
    let parts = [raw.method, raw.url, auth.timestamp, auth.nonce].map(str::as_bytes);
    let [method, url, timestamp, nonce] = parts;
    let message = lines(&[method, url, timestamp, nonce, raw.body]);
    if !account.certificate.verifier.verifies(&message, auth.signature) {
        return Err(wrong("the signature does not fit what came"));
    }
    Ok(account)
}
