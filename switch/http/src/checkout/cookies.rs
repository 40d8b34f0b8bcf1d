//! The checkout's cookies. All are sealed (encrypted), and the server enforces their expiry.

use super::Checkout;
use super::rejection::Rejection;
use crate::routes::now_ms;
use axum::http::HeaderMap;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::response::Response;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A cookie's lifetime, which is longer than a try (one payment for a link) can stay open.
const TTL_S: u64 = 1_800;

pub(super) trait Cookie: Serialize + DeserializeOwned {
    const NAME: &'static str;
}

/// The try that this browser started. No other browser gets its offer and receipt.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnTry {
    pub(super) transaction_id: u64,
    pub(super) expire_ms: u64,
    /// The transaction ID and wallet of this try, and of the browser's declined ones before it.
    #[serde(default)]
    pub(super) choices: Vec<(u64, String)>,
}

/// The path of the link on which this browser last started a try.
#[derive(Serialize, Deserialize)]
pub(super) struct LastLink(pub(super) String);

/// The path of the last purchase that this browser has seen paid. It outlasts later, unpaid ones.
#[derive(Serialize, Deserialize)]
pub(super) struct LastPaid(pub(super) String);

/// The payer's identity inside WeChat.
#[derive(Serialize, Deserialize)]
pub(super) struct Payer {
    pub(super) appid: String,
    pub(super) openid: String,
}

/// An OAuth redirect in progress.
#[derive(Serialize, Deserialize)]
pub(super) struct SignIn {
    pub(super) state: String,
    pub(super) path: String,
    /// Whether WeChat's first code was unusable, so that this is the last redirect.
    #[serde(default)]
    pub(super) is_retry: bool,
}

impl Cookie for OwnTry {
    const NAME: &'static str = "try";
}

impl Cookie for LastLink {
    const NAME: &'static str = "back";
}

impl Cookie for LastPaid {
    const NAME: &'static str = "paid";
}

impl Cookie for Payer {
    const NAME: &'static str = "payer";
}

impl Cookie for SignIn {
    const NAME: &'static str = "oauth";
}

impl Checkout {
    pub(super) fn cookie<C: Cookie>(&self, headers: &HeaderMap) -> Option<C> {
        // Another host of the domain may have set cookies that are not ASCII, or have our names.
        let lines = headers.get_all(COOKIE).into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        pairs.filter(|(name, _)| *name == C::NAME).take(4).find_map(|(_, sealed)| {
            let (until_ms, cookie) = self.keys().sealer.open::<(u64, C)>(C::NAME, sealed)?;
            (now_ms() < until_ms).then_some(cookie)
        })
    }

    pub(super) fn set_cookie<C: Cookie>(
        &self,
        response: &mut Response,
        path: &str,
        cookie: &C,
    ) -> Result<(), Rejection> {
        let name = C::NAME;
        let sealed = self.keys().sealer.seal(name, &(now_ms() + TTL_S * 1000, cookie))?;
        let secure = if self.url().starts_with("https:") { "; Secure" } else { "" };
        let line = format!(
            "{name}={sealed}; Path={path}; Max-Age={TTL_S}; HttpOnly; SameSite=Lax{secure}"
        );
        response.headers_mut().append(SET_COOKIE, line.parse().map_err(|_| Rejection::BadRequest)?);
        Ok(())
    }
}
