//! The signature headers of a response or callback, and the flaws that can be injected.

use super::config::PlatformKey;
use super::keys::{lines, scheme};
use crate::web::keys::random_hex;
use crate::web::message::Headers;

/// The age of a stale signature, in seconds. No merchant accepts one so old.
const STALE_S: u64 = 600;
/// The prefix of probe signatures, which test whether merchants verify.
const PROBE: &str = "WECHATPAY/SIGNTEST/";

/// A defect of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The signature is missing.
    Missing,
    /// The signature covers another body.
    Wrong,
    /// The signature is valid, but too old.
    Stale,
    /// A probe, with which WeChat Pay tests whether the merchant verifies.
    Probe,
}

impl Flaw {
    /// Picks a flaw from 64 random bits.
    pub(super) fn of(bits: u64) -> Self {
        [Self::Missing, Self::Wrong, Self::Stale, Self::Probe][(bits >> 62) as usize]
    }
}

/// Builds the text to sign for a response or callback.
pub(super) fn message(timestamp: &str, nonce: &str, body: &str) -> Vec<u8> {
    lines(&[timestamp, nonce, body].map(str::as_bytes))
}

/// Signs a body.
pub(super) fn headers(key: &PlatformKey, body: &str, now_s: u64, flaw: Option<Flaw>) -> Headers {
    if flaw == Some(Flaw::Missing) {
        return Headers::new();
    }
    let at_s = if flaw == Some(Flaw::Stale) { now_s.saturating_sub(STALE_S) } else { now_s };
    let (timestamp, nonce) = (at_s.to_string(), random_hex::<16>());
    let signed = if flaw == Some(Flaw::Wrong) { "{}" } else { body };
    let message = message(&timestamp, &nonce, signed);
    let mut signature = key.signer.sign(&message);
    if flaw == Some(Flaw::Probe) {
        signature.insert_str(0, PROBE);
    }
    vec![
        ("Wechatpay-Timestamp", timestamp),
        ("Wechatpay-Nonce", nonce),
        ("Wechatpay-Serial", key.serial.clone()),
        ("Wechatpay-Signature-Type", scheme(key.signer.suite()).to_owned()),
        ("Wechatpay-Signature", signature),
    ]
}
