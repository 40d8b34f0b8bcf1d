//! QFPay (钱方), which aggregates the wallets of Hong Kong (`docs/providers/qfpay.md`).
//!
//! There are two products: `code` charges the payer's barcode, and `order` returns a QR code.
//! Nothing is ever cancelled: QFPay's manuals disagree on which call does that, and on whether it
//! returns a payment's money. The connection authenticates responses, and a key everything else.

mod callback;
mod codes;
mod keys_file;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod time;

use super::bill::Downloads;
use super::http::IRREVERSIBLE_CHARGE;
use super::{
    Adapter, Brand, Call, Callback, Contract, HostTime, HttpMessage, HttpRequest, ProbeError,
    Product, Provider, ProviderCall, ProviderReply, Remark, Unsent, Unverified,
};
use crate::adapter::gather;
use crate::setup::Setup;
use keys_file::Key;
use protocol::code::Method;
use std::collections::BTreeMap;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

/// QFPay. An account is `APP_CODE`, or `APP_CODE/MCHID` if QFPay has issued an `mchid`.
pub static PROVIDER: Provider = Provider {
    kind: "qfpay",
    brand: Some(Brand {
        name: ["QFPay", "钱方"],
        account_hint: ["App code, or APP_CODE/MCHID", "App Code，或 APP_CODE/MCHID"],
        wallet: None,
    }),
    bill: None,
    products: &[&BARCODE, &ORDER],
    setup: Setup {
        entry: r#"access = ["https://openapi-hk.qfapi.com"]"#,
        keys_file: include_str!("qfpay/keys_template.toml"),
    },
    is_account: |text| text.splitn(2, '/').all(keys_file::is_id),
    is_same_account: |named, account| named == account,
    load: keys_file::load,
    callback_reply: callback::reply,
};

/// The default `idle_probe_ms`. Probes and polls count towards 400 requests a minute.
pub const IDLE_PROBE_MS: i64 = 30_000;

/// The default `wallet` of an `order` channel. It matches the template's `pay_type`.
pub const DEFAULT_WALLET: &str = "alipayhk";

/// QFPay's requests never expire. A barcode does, in half this time.
const MESSAGE_LIFE_MS: u64 = 120_000;

/// The merchant scans the payer's barcode, of any wallet that QFPay takes.
pub static BARCODE: Product = Product {
    kind: "qfpay",
    name: "code",
    contract: Contract {
        max_msg_life_ms: MESSAGE_LIFE_MS,
        reverse_after_ms: 0,
        query_plan_ms: &[5_000, 5_000, 10_000, 10_000, 30_000],
        // Most payers pay within a minute, and callbacks may never reach the site.
        payer_plan_ms: &[3_000, 3_000, 4_000, 5_000, 5_000, 10_000, 10_000, 10_000, 10_000, 30_000],
        rules: Rules {
            rejected_repeat_counts: true,
            may_miss_refunds: true,
            // A query needs the month of a charge, which a restore loses with it.
            held_after_restore: true,
            ..IRREVERSIBLE_CHARGE.contract.rules
        },
        ..IRREVERSIBLE_CHARGE.contract
    },
    methods: &[Method::Micropay],
    // QFPay also lists IDR, JPY and MMK, but not their units.
    currencies: &["HKD", "AED", "AUD", "CAD", "CNY", "EUR", "MYR", "SGD", "THB", "USD"],
    wallet: None,
    payer_prefixes: &[],
    // Nothing in a signed text is escaped, so a barcode must not look like further fields.
    check_payer: |payer| match payer.payer_token.as_bytes() {
        [] => Err("payer_token"),
        code => code.iter().all(u8::is_ascii_alphanumeric).then_some(()).ok_or("payer_token"),
    },
};

/// The payer scans a QR code, which is for the wallet that the keys file names.
pub static ORDER: Product = Product {
    name: "order",
    contract: Contract {
        rules: Rules { offers: true, may_fail_over: true, ..BARCODE.contract.rules },
        ..BARCODE.contract
    },
    methods: &[Method::QrCode],
    check_payer: |_| Ok(()),
    ..BARCODE
};

/// The adapter for one product, with this site's accounts.
struct QfPay {
    product: &'static Product,
    /// The base URL for callbacks, or empty without `[notices]`.
    callbacks: String,
    pay_type: u32,
    /// The wallet that an order's payer needs. Barcodes have none.
    wallet: Option<&'static str>,
    /// The keys, by app code.
    keys: BTreeMap<String, Key>,
}

/// An account, with its key.
struct Account<'a> {
    app_code: &'a str,
    /// Empty unless QFPay has issued one.
    mchid: &'a str,
    key: &'a Key,
}

impl QfPay {
    fn account<'a>(&'a self, id: &'a str) -> Result<Account<'a>, Unsent> {
        let (app_code, mchid) = id.split_once('/').unwrap_or((id, ""));
        Ok(Account { app_code, mchid, key: self.keys.get(app_code).ok_or(Unsent::NoKeys)? })
    }
}

impl Adapter for QfPay {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn wallet(&self) -> Option<&'static str> {
        self.wallet
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let keys = gather(sources, |from: &Self, id| from.keys.get(id));
        Box::new(Self { keys, callbacks: self.callbacks.clone(), ..*self })
    }

    fn accounts(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let account = self.account(call.account)?;
        request::RequestBuilder { adapter: self, account, call, now, nonce }.build()
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        response: &HttpMessage<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> ProviderReply {
        let is_order = self.product.contract.rules.offers;
        response::SentRequest { call, is_order, now }.interpret(response)
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        response::remark(response)
    }

    fn blames_account(&self, code: &str) -> bool {
        codes::blames_account(code)
    }

    fn keys_request(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Option<HttpRequest> {
        None
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        None
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        _: &str,
        _: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        Err("QFPay has no keys to download".into())
    }

    fn probe(&self, account: &str, _: HostTime, _: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        Ok(request::probe(&self.account(account)?))
    }

    fn check_probe(
        &self,
        _: &str,
        response: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<(), ProbeError> {
        response::check_probe(response)
    }

    fn callback(&self, callback: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        callback::read(&self.keys, callback)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        None
    }
}
