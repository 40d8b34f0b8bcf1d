//! Authenticates a request: verifies its signature over the received bytes.
//!
//! A repeated signature is not an error: merchants resend a request to another address of the
//! service. So only the format of a nonce is checked.
//!
//! Pure. Tested against the published vectors.

use crate::web::message::Request;
use crate::wechatpay::account::Account;
use crate::wechatpay::keys::{ALGORITHM, lines};
use crate::wechatpay::refusal::{CERTIFICATE_ENDED, PARAM_ERROR, Refused, SIGN_ERROR};
use std::rc::Rc;

/// Largest allowed clock skew, seconds.
const SKEW_S: u64 = 300;
/// Longest nonce, characters.
const NONCE_MAX: usize = 32;
/// How the id of a public key begins; other keys go by their certificate's serial number.
pub(crate) const PUBLIC_KEY: &str = "PUB_KEY_ID_";

/// A request as it came.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heard<'a> {
    /// GET or POST.
    pub(crate) method: &'a str,
    /// Path and query, as they were sent.
    pub(crate) url: &'a str,
    /// The service's address, as the sender knows it.
    pub(crate) origin: &'a str,
    pub(crate) authorization: &'a str,
    /// The key that the answer shall be signed with; empty when the service may choose.
    pub(crate) serial: &'a str,
    /// Whether `Accept` and `User-Agent` are there, and a body is called JSON.
    pub(crate) polite: bool,
    pub(crate) body: &'a [u8],
}

impl<'a> Heard<'a> {
    pub(crate) fn of(request: &Request<'a>, origin: &'a str) -> Self {
        Self {
            method: request.method,
            url: request.url,
            origin,
            authorization: request.header("authorization"),
            serial: request.header("wechatpay-serial"),
            polite: ["accept", "user-agent"].iter().all(|name| !request.header(name).is_empty())
                && (request.body.is_empty()
                    || request.header("content-type").starts_with("application/json")),
            body: request.body,
        }
    }

    /// Whether the caller verifies with the service's public key rather than a certificate.
    pub(crate) fn wants_public_key(&self) -> bool {
        self.serial.starts_with(PUBLIC_KEY)
    }
}

/// The header `Authorization`.
#[derive(Default)]
struct Authorization<'a> {
    mchid: &'a str,
    nonce: &'a str,
    timestamp: &'a str,
    serial: &'a str,
    signature: &'a str,
}

impl<'a> Authorization<'a> {
    /// The parameters come in any order.
    fn parse(header: &'a str) -> Option<Self> {
        let (scheme, parameters) = header.split_once(' ')?;
        if scheme != ALGORITHM {
            return None;
        }
        let mut it = Self::default();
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

    fn is_in_time(&self, now_s: u64) -> bool {
        self.timestamp.parse::<u64>().is_ok_and(|at| at.abs_diff(now_s) <= SKEW_S)
    }

    fn has_nonce(&self) -> bool {
        (1..=NONCE_MAX).contains(&self.nonce.len())
            && self.nonce.bytes().all(|byte| byte.is_ascii_alphanumeric())
    }
}

/// The account that signed a request.
pub(crate) fn account<'k>(
    accounts: &'k [Rc<Account>],
    heard: &Heard<'_>,
    now_s: u64,
) -> Result<&'k Rc<Account>, Refused> {
    if !heard.polite {
        let issue = "Accept, User-Agent and a body's Content-Type are mandatory";
        return Err(Refused::because(PARAM_ERROR, issue));
    }
    let wrong = |issue| Refused::because(SIGN_ERROR, issue);
    let said = Authorization::parse(heard.authorization)
        .ok_or_else(|| wrong("Authorization is missing or has another form"))?;
    let account = accounts
        .iter()
        .find(|account| account.mchid == said.mchid)
        .ok_or_else(|| wrong("no such mchid"))?;
    if !account.certificate.serial.eq_ignore_ascii_case(said.serial) {
        return Err(wrong("serial_no is not that of the merchant's certificate"));
    }
    if now_s > account.certificate.expires_ms / 1_000 {
        return Err(CERTIFICATE_ENDED.into());
    }
    if !said.is_in_time(now_s) {
        return Err(wrong("timestamp is off by more than five minutes"));
    }
    if !said.has_nonce() {
        return Err(wrong("nonce_str: 1 to 32 letters and digits"));
    }
    let parts = [heard.method, heard.url, said.timestamp, said.nonce].map(str::as_bytes);
    let [method, url, timestamp, nonce] = parts;
    let message = lines(&[method, url, timestamp, nonce, heard.body]);
    if !account.certificate.verifier.verifies(&message, said.signature) {
        return Err(wrong("the signature does not fit what came"));
    }
    Ok(account)
}
