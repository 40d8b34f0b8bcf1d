//! API v2: the charges, queries and reversals of barcodes and of the products in `recurring`. Their
//! refunds, shares and bills use API v3.

pub(super) mod callback;
pub(super) mod request;
pub(super) mod response;

use super::recurring::has_contracts;
use super::request::{Flow, check_barcode};
use super::{BARCODE, Merchant};
use crate::keys::{ClientCertificate, KeyError};
use crate::xml::Fields;
use crate::{Contract, HostTime, Product};
use aws_lc_rs::hmac;
use data_encoding::HEXUPPER;
use md5::{Digest, Md5};
use protocol::channel::kind;
use std::net::IpAddr;
use switch_contract::Rules;
use zeroize::Zeroizing;

const CLOCK_MARGIN_MS: u64 = 30_000;

/// As [`BARCODE`], for merchants for whom WeChat Pay has not enabled barcodes in API v3.
pub static BARCODE_V2: Product = Product {
    name: "code-v2",
    contract: Contract {
        // WeChat Pay does not say that reversing an unknown order blocks its charge.
        fences: false,
        // The charge's `time_expire` is derived from this time, and must be over a minute ahead.
        // Even if WeChat Pay ignores it, a barcode expires in half this time. A channel may raise
        // it.
        max_msg_life_ms: 120_000,
        rules: Rules { recalls_reversals: true, ..BARCODE.contract.rules },
        ..BARCODE.contract
    },
    check_payer: |payer| check_barcode(&BARCODE_V2, payer),
    ..BARCODE
};

/// Returns a charge's `time_expire`. API v2 signatures never expire, so only this field stops
/// WeChat Pay from executing a request that is delayed for longer than `life_ms`.
pub(super) fn expiry(now: HostTime, life_ms: u64) -> HostTime {
    HostTime(now.0 + life_ms.saturating_sub(CLOCK_MARGIN_MS))
}

/// An account's additional credentials for API v2.
pub(super) struct Credentials {
    pub(super) product: &'static Product,
    pub(super) key: Key,
    /// The TLS client certificate, which only the reversal of a barcode payment needs.
    pub(super) certificate: Option<ClientCertificate>,
    /// The IP address that is sent for charges without the tag `till_ip`.
    pub(super) server_ip: IpAddr,
}

impl Credentials {
    /// The calls about contracts have no `sign_type`, so their products use MD5 throughout.
    fn sign(&self, fields: &Fields) -> String {
        if has_contracts(self.product) { self.key.sign_md5(fields) } else { self.key.sign(fields) }
    }
}

/// The API v2 key, which signs requests and responses.
pub(super) struct Key(Zeroizing<Vec<u8>>);

impl Key {
    pub(super) fn new(text: &[u8]) -> Result<Self, KeyError> {
        let key = Some(text.trim_ascii()).filter(|key| key.len() == 32);
        key.map(|key| Self(key.to_vec().into())).ok_or(KeyError::WrongLength)
    }

    /// Signs with HMAC-SHA256.
    pub(super) fn sign(&self, fields: &Fields) -> String {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        self.signed_parts(fields).for_each(|part| mac.update(part));
        HEXUPPER.encode(mac.sign().as_ref())
    }

    pub(super) fn sign_md5(&self, fields: &Fields) -> String {
        HEXUPPER.encode(&self.signed_parts(fields).fold(Md5::new(), Md5::chain_update).finalize())
    }

    /// A signature covers all non-empty fields except `sign`, and then the key.
    fn signed_parts<'a>(&'a self, fields: &'a Fields) -> impl Iterator<Item = &'a [u8]> {
        let signed = fields.iter().filter(|it| it.0 != "sign" && !it.1.is_empty());
        let text = signed.flat_map(|(name, value)| [name, "=", value, "&"]).chain(["key="]);
        text.map(str::as_bytes).chain([&self.0[..]])
    }
}

/// The sender of a request.
pub(super) struct Caller<'a> {
    credentials: &'a Credentials,
    pub(super) merchant: Merchant<'a>,
}

impl super::Account {
    /// Returns the API v2 sender, or `None` if this kind of request uses API v3.
    pub(super) fn v2_caller<'a>(&'a self, merchant: Merchant<'a>, kind: u8) -> Option<Caller<'a>> {
        let credentials = self.v2.as_deref()?;
        matches!(kind, kind::CHARGE | kind::QUERY | kind::REVERSE)
            .then_some(Caller { credentials, merchant })
    }
}

impl super::WechatPay {
    /// Returns the sender of requests that concern no payment, such as a probe or a contract's
    /// query, or `None` if the adapter has no API v2 key for the account.
    pub(super) fn v2_sender<'a>(&'a self, account: &'a str) -> Option<Caller<'a>> {
        let (account, merchant) = self.account(account).ok()?;
        let chosen = account.apps.choose(&self.shop.appid, merchant, Flow::Codepay, None);
        account.v2_caller(chosen.unwrap_or(merchant), kind::QUERY)
    }
}
