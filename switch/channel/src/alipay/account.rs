//! The keys of one Alipay application, which sign its requests and verify Alipay's messages.

use super::certificate::Trust;
use crate::Unverified;
use crate::keys::{SigningKey, VerifyingKey};
use std::sync::Arc;

/// An application at Alipay.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) app_id: String,
    /// The seller whose bill lists the application's payments, if the keys file names one.
    pub(super) seller_id: Option<String>,
    /// Whether it acts only for sellers that have authorised it, and has no trades of its own.
    pub(super) is_service_provider: bool,
    /// Overrides the `qr_product_code` that all accounts share.
    pub(super) qr_product_code: Option<&'static str>,
    pub(super) key: Arc<SigningKey>,
    /// The SNs (see `serial`) of its certificate and of Alipay's roots; empty in public-key mode.
    pub(super) app_cert_sn: String,
    pub(super) root_cert_sn: String,
    pub(super) alipay_keys: Vec<AlipayKey>,
    /// What a downloaded certificate must satisfy; `None` in public-key mode.
    pub(super) trust: Option<Arc<Trust>>,
}

/// A key with which Alipay signs.
#[derive(Clone)]
pub(super) struct AlipayKey {
    /// The SN of the key's certificate, or `None` in public-key mode.
    pub(super) serial: Option<String>,
    pub(super) key: VerifyingKey,
}

impl Account {
    /// Verifies Alipay's signature with the key's algorithm. A message that names no certificate
    /// may be signed by any of the keys.
    pub(super) fn verify(
        &self,
        signed: &[u8],
        sign: Option<&str>,
        serial: Option<&str>,
    ) -> Result<(), Unverified> {
        let sign = sign.ok_or(Unverified::Unsigned)?;
        let is_named = |known: &&AlipayKey| {
            known.serial.as_deref().zip(serial).is_none_or(|(known, named)| known == named)
        };
        let mut why = Unverified::UnknownKey;
        for known in self.alipay_keys.iter().filter(is_named) {
            if known.key.verifies(signed, sign) {
                return Ok(());
            }
            why = Unverified::Forged;
        }
        Err(why)
    }
}
