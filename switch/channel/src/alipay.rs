//! The adapter for Alipay, which uses `gateway.do` with RSA2 or SM2 signatures.
//!
//! It has three products: `code`, where the merchant scans the payer's barcode or face; `order`,
//! where the payer acts on an offer; and `agreement`, for recurring charges.

mod account;
pub mod agreement;
pub mod bill;
mod callback;
mod certificate;
mod codes;
mod download;
mod envelope;
mod keys_file;
mod parameters;
pub(crate) mod receivers;
mod request;
mod response;
pub mod sellers;
mod serial;
mod sharing;
pub(crate) mod signing;
pub mod terms;
#[cfg(test)]
mod tests;
mod yuan;

use super::bill::Downloads;
use super::{
    Adapter, Brand, Call, Callback, Contract, HostTime, HttpMessage, HttpRequest, ProbeError,
    Product, Provider, ProviderCall, ProviderReply, Remark, Unsent, Unverified, Wallet, form,
};
use crate::adapter::gather;
use crate::setup::Setup;
use account::Account;
use protocol::code::Method;
use protocol::id::ShortText;
use std::collections::HashMap;
use std::sync::Arc;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

const NAME: [&str; 2] = ["Alipay", "支付宝"];

/// Alipay. An account is the `app_id` of a merchant's own application, or `APP_ID/SELLER_ID` (see
/// [`sellers`]).
pub static PROVIDER: Provider = Provider {
    kind: "alipay",
    brand: Some(Brand {
        name: NAME,
        account_hint: ["APP_ID, or APP_ID/SELLER_ID", "APPID，或 APPID/商家 PID"],
        wallet: Some(Wallet {
            name: NAME,
            app: NAME,
            colour: "#1268e3",
            icon: Some("M5 7h14M12 4v7M7 11h10c-2 6-6 9-10 8.5s-3-5 1-4.5 8 2.5 12 4"),
            closes_unscanned: false,
        }),
    }),
    bill: Some(&bill::LAYOUT),
    products: &[&BARCODE, &ORDER, &AGREEMENT],
    setup: Setup {
        entry: r#"access = ["https://openapi.alipay.com"]"#,
        keys_file: include_str!("alipay/keys_template.toml"),
    },
    is_account: |text| is_app_id(text) || sellers::seller_of(text).is_some(),
    is_same_account: sellers::is_same_account,
    load: keys_file::load,
    callback_reply: callback::reply,
};

/// Barcode payments: the merchant scans the payer's single-use barcode.
pub static BARCODE: Product = Product {
    kind: "alipay",
    name: "code",
    contract: Contract {
        // Only the first request has the payer's details, so a charge cannot be resent.
        idempotent: false,
        queryable: true,
        reversible: true,
        fences: true,
        defers_outcomes: false,
        max_msg_life_ms: 60_000,
        reverse_after_ms: 45_000,
        query_plan_ms: &[5_000],
        payer_plan_ms: Contract::PAYER_PLAN_MS,
        // Alipay asks for ten seconds between a refund and its query.
        refund_plan_ms: &[10_000, 60_000, 300_000, 1_800_000],
        rules: Rules {
            offers: false,
            final_by_state: true,
            rejected_repeat_counts: true,
            hides_rejected_reversals: false,
            may_miss_refunds: false,
            repeats_unconfirmed_refunds: false,
            may_miss_shares: true,
            first_query_waits: true,
            may_fail_over: false,
            reverse_not_before_us: 0,
            refund_spacing_us: 3_000_000,
            share_spacing_us: 3_000_000,
            hashed_refund_ids: true,
            held_after_restore: false,
            needs_own_account: false,
            recalls_reversals: false,
            executes_within_us: 0,
        },
    },
    methods: &[Method::Micropay],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &["25", "26", "27", "28", "29", "30", request::FACE_PREFIX],
    check_payer: |payer| request::flow(&BARCODE, payer).map(drop),
};

/// The payer scans, opens or confirms an offer. Alipay knows no trade until then, so an offer
/// cannot be withdrawn.
pub static ORDER: Product = Product {
    kind: "alipay",
    name: "order",
    contract: Contract {
        reversible: false,
        fences: false,
        rules: Rules { offers: true, may_fail_over: true, ..BARCODE.contract.rules },
        ..BARCODE.contract
    },
    methods: &[Method::QrCode, Method::Wallet],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &[],
    check_payer: |payer| request::flow(&ORDER, payer).map(drop),
};

/// A charge under an agreement that the payer has signed. The `agreement_no` is reusable, so only
/// the order ID prevents a double charge.
pub static AGREEMENT: Product = Product {
    kind: "alipay",
    name: "agreement",
    contract: Contract {
        // No payer is waiting, and a cancel may use up the period's only charge.
        reverse_after_ms: 300_000,
        rules: Rules { needs_own_account: true, ..BARCODE.contract.rules },
        ..BARCODE.contract
    },
    methods: &[Method::Wallet],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &[],
    check_payer: |payer| request::flow(&AGREEMENT, payer).map(drop),
};

/// The adapter for one of Alipay's products, with this site's accounts.
#[derive(Clone)]
struct Alipay {
    product: &'static Product,
    shop: Shop,
    accounts: HashMap<String, Arc<Account>>,
}

/// The settings that all accounts share.
#[derive(Clone)]
struct Shop {
    /// The subject of payments without the tag `subject`. `{out_trade_no}` becomes the order ID.
    subject: String,
    /// Where a page sends the payer afterwards; may be empty.
    return_url: String,
    /// Replaces `return_url` for payments with the tag `checkout`.
    checkout_return_url: Option<String>,
    qr_product_code: &'static str,
    agreement_product_code: &'static str,
    /// The service provider that earns Alipay's commission for the charges.
    sys_service_provider_id: Option<String>,
    /// The base URL for callbacks, to which the operation ID is appended. Barcodes get none.
    callbacks: String,
    /// Alipay's base URL, with which the links in offers begin.
    access: String,
}

fn is_app_id(text: &str) -> bool {
    (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

impl Alipay {
    fn account(&self, account: &str) -> Result<&Account, Unsent> {
        self.accounts.get(sellers::app_of(account)).map(Arc::as_ref).ok_or(Unsent::NoKeys)
    }
}

impl Adapter for Alipay {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let accounts = gather(sources, |from: &Self, id| from.accounts.get(id));
        Box::new(Self { accounts, shop: self.shop.clone(), ..*self })
    }

    fn accounts(&self) -> Vec<String> {
        self.accounts.keys().cloned().collect()
    }

    fn fits(&self, account: &str, payer: &PayerDetails<'_>) -> Result<(), &'static str> {
        // A service provider's application is never the mini program itself.
        let needs_appid = request::flow(self.product, payer)? == request::Flow::MiniProgram
            && sellers::seller_of(account).is_some();
        if needs_appid && payer.encoded_tag("appid").is_none() {
            Err("tags: a seller's mini program payment needs `appid`")
        } else {
            Ok(())
        }
    }

    fn appid(&self, account: &str, payer: &PayerDetails<'_>) -> Option<ShortText> {
        request::flow(self.product, payer).ok().filter(|it| *it == request::Flow::MiniProgram)?;
        let own = account.split('/').next()?;
        ShortText::new(payer.encoded_tag("appid").unwrap_or(own.as_bytes()))
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let account = self.acting_account(call.account, call.grant)?;
        request::Draft { product: self.product, shop: &self.shop, account, call, now }.sign()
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
        response::SentRequest { product: self.product, call, now }.interpret(account, response)
    }

    fn blames_account(&self, code: &str) -> bool {
        codes::blames_account(code)
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        response::remark(response)
    }

    /// Alipay provides a certificate only by its SN.
    fn keys_request(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Option<HttpRequest> {
        None
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        None
    }

    fn signer_request(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Option<HttpRequest> {
        certificate::request(self.account(account).ok()?, response.body, now)
    }

    fn with_keys(
        &self,
        account: &str,
        download: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        let mut renewed = self.clone();
        let account = renewed.accounts.get_mut(account).ok_or(Unsent::NoKeys.to_string())?;
        certificate::add(Arc::make_mut(account), download, now)
            .map_err(|why| format!("Alipay's new certificate: {why}"))?;
        Ok(Box::new(renewed))
    }

    fn probe(&self, account: &str, now: HostTime, _: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        request::probe(self.account(account)?, now)
    }

    fn check_probe(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<(), ProbeError> {
        let account = self.account(account).map_err(|why| ProbeError::Rejected(why.to_string()))?;
        response::check_probe(account, response)
    }

    fn callback(&self, callback: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        callback::read(self.product, &self.accounts, callback.body)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        Some(self)
    }
}
