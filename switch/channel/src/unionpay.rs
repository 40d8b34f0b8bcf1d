//! UnionPay's gateway (全渠道), version 5.1.0 with RSA signatures.
//!
//! There are two products: `code`, where the merchant scans the payer's barcode, and `order`, where
//! the payer acts on an offer. Only a barcode payment can be reversed.

pub mod bill;
mod ca;
mod callback;
mod codes;
mod download;
mod fields;
mod keys_file;
mod request;
mod response;
#[cfg(test)]
mod tests;

use super::bill::Downloads;
use super::keys::SigningKey;
use super::{
    Adapter, Brand, Call, Callback, Contract, HostTime, HttpMessage, HttpRequest, ProbeError,
    Product, Provider, ProviderCall, ProviderReply, Remark, Unsent, Unverified, Wallet,
};
use crate::adapter::gather;
use crate::setup::Setup;
use ca::Ca;
use protocol::code::Method;
use std::collections::HashMap;
use std::sync::Arc;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

const NAME: [&str; 2] = ["UnionPay", "银联"];

/// UnionPay. An account is a merchant's `merId`.
pub static PROVIDER: Provider = Provider {
    kind: "unionpay",
    brand: Some(Brand {
        name: NAME,
        account_hint: ["UnionPay merchant ID", "银联商户代码"],
        wallet: Some(Wallet {
            name: ["UnionPay", "云闪付"],
            app: ["UnionPay", "云闪付"],
            colour: "#d3202f",
            icon: None,
            closes_unscanned: false,
        }),
    }),
    bill: Some(&bill::LAYOUT),
    products: &[&BARCODE, &ORDER],
    setup: Setup {
        entry: r#"access = ["https://gateway.95516.com"]"#,
        keys_file: include_str!("unionpay/keys_template.toml"),
    },
    is_account: is_mer_id,
    is_same_account: |named, account| named == account,
    load: keys_file::load,
    callback_reply: callback::reply,
};

/// The merchant scans the payer's barcode, which works once.
pub static BARCODE: Product = Product {
    kind: "unionpay",
    name: "code",
    contract: Contract {
        // Only the first request has the payer's details, so a charge cannot be resent.
        idempotent: false,
        queryable: true,
        reversible: true,
        // A reversal counts only once a query confirms it, and the purchase's ID cannot be reused.
        fences: true,
        defers_outcomes: true,
        max_msg_life_ms: 60_000,
        reverse_after_ms: 60_000,
        // UnionPay limits queries, and advises six with pauses that double.
        query_plan_ms: &[1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 300_000],
        // For orders it advises queries after 5, 10, 30, 60 and 120 minutes.
        payer_plan_ms: &[300_000, 300_000, 1_200_000, 1_800_000, 3_600_000],
        refund_plan_ms: &[2_000, 10_000, 60_000, 300_000, 1_800_000],
        rules: Rules {
            offers: false,
            final_by_state: true,
            rejected_repeat_counts: true,
            hides_rejected_reversals: true,
            may_miss_refunds: true,
            repeats_unconfirmed_refunds: false,
            may_miss_shares: false,
            first_query_waits: true,
            may_fail_over: false,
            reverse_not_before_us: 0,
            refund_spacing_us: 0,
            share_spacing_us: 0,
            hashed_refund_ids: true,
            // UnionPay identifies a transaction by ID and `txnTime`. The retry of one that a
            // restore has lost gets a new `txnTime`, so it would move money again.
            held_after_restore: true,
            needs_own_account: false,
            recalls_reversals: false,
            executes_within_us: 0,
        },
    },
    methods: &[Method::Micropay],
    currencies: &[request::CURRENCY],
    wallet: Some("unionpay"),
    payer_prefixes: &["62"],
    check_payer: |payer| request::choose_flow(&BARCODE, payer).map(drop),
};

/// The payer acts on an offer, and may try again until it expires. It cannot be closed.
pub static ORDER: Product = Product {
    kind: "unionpay",
    name: "order",
    contract: Contract {
        reversible: false,
        fences: false,
        reverse_after_ms: 0,
        // A payer may still be at the bank's page when the order expires.
        max_msg_life_ms: 150_000,
        rules: Rules { offers: true, may_fail_over: true, ..BARCODE.contract.rules },
        ..BARCODE.contract
    },
    methods: &[Method::QrCode, Method::Wallet, Method::Bank],
    currencies: &[request::CURRENCY],
    wallet: Some("unionpay"),
    payer_prefixes: &[],
    check_payer: |payer| request::choose_flow(&ORDER, payer).map(drop),
};

/// The adapter for one UnionPay product, with this site's accounts.
#[derive(Clone)]
struct UnionPay {
    product: &'static Product,
    urls: Urls,
    accounts: HashMap<String, Account>,
}

/// The addresses that all accounts share.
#[derive(Clone)]
struct Urls {
    /// Where a page sends the payer afterwards; may be empty.
    return_url: String,
    /// The base URL for callbacks, to which the operation ID is appended.
    callbacks: String,
    /// The gateway that payers post forms to.
    access: String,
    /// The address from which bills are downloaded.
    bills: String,
}

/// A merchant at UnionPay.
#[derive(Clone)]
struct Account {
    mer_id: String,
    /// The terminal ID, which only barcode payments need.
    term_id: String,
    /// The serial number of its certificate, in decimal digits.
    cert_id: String,
    key: Arc<SigningKey>,
    ca: Arc<Ca>,
}

fn is_mer_id(text: &str) -> bool {
    is_id(text, 15)
}

fn is_id(text: &str, len: usize) -> bool {
    text.len() == len && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl UnionPay {
    fn account(&self, mer_id: &str) -> Result<&Account, Unsent> {
        self.accounts.get(mer_id).ok_or(Unsent::NoKeys)
    }
}

impl Adapter for UnionPay {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let accounts = gather(sources, |from: &Self, id| from.accounts.get(id));
        Box::new(Self { accounts, urls: self.urls.clone(), ..*self })
    }

    fn accounts(&self) -> Vec<String> {
        self.accounts.keys().cloned().collect()
    }

    /// Only an account with a terminal accepts barcode payments.
    fn fits(&self, account: &str, payer: &PayerDetails<'_>) -> Result<(), &'static str> {
        let lacks_terminal = || self.account(account).is_ok_and(|it| it.term_id.is_empty());
        match request::choose_flow(self.product, payer)? {
            request::Flow::Barcode if lacks_terminal() => Err("method"),
            _ => Ok(()),
        }
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let account = self.account(call.account)?;
        request::RequestBuilder { product: self.product, urls: &self.urls, account, call, now }
            .sign()
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        response: &HttpMessage<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> ProviderReply {
        let Ok(account) = self.account(call.account) else {
            return ProviderReply::unverified(call.request.currency, Unverified::UnknownKey);
        };
        response::SentRequest { product: self.product, call }.interpret(account, response, now)
    }

    fn blames_account(&self, code: &str) -> bool {
        codes::blames_account(code)
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        response::remark(response)
    }

    /// Every message includes its signer's certificate.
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
        Err("UnionPay's CA certificates cannot be downloaded; set them in the keys file".into())
    }

    fn probe(&self, account: &str, now: HostTime, _: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        // No payment has this ID, because charge IDs are longer.
        Ok(request::query(self.account(account)?, "PAYSWITCHPROBE", now.0))
    }

    fn check_probe(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        let account = self.account(account).map_err(|why| ProbeError::Rejected(why.to_string()))?;
        response::check_probe(account, response, now)
    }

    fn callback(&self, callback: &HttpMessage<'_>, now: HostTime) -> Result<Callback, Unverified> {
        callback::read(&self.accounts, callback.body, now)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        Some(self)
    }
}
