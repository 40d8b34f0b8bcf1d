//! Alipay, through `gateway.do` with RSA2 signatures.
//!
//! Three products: `code`, where the merchant scans the payer's code; `order`, where the payer acts
//! on an offer; and `agreement`, for recurring charges. Tested against the vectors in this folder.

mod account;
pub mod agreement;
mod answer;
pub mod bill;
mod certificate;
mod codes;
mod download;
mod envelope;
mod keys_file;
mod notice;
mod parameters;
pub(crate) mod receivers;
mod request;
pub mod sellers;
mod serial;
mod sharing;
pub mod terms;
#[cfg(test)]
mod tests;
mod yuan;

use super::bill::Downloads;
use super::{
    Adapter, Brand, Call, Contract, HostTime, HttpMessage, HttpRequest, Notice, Product, Remark,
    Service, ServiceCall, ServiceReply, Unproven, Unsent, Unverified, Wallet, form,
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

/// Alipay. An account is the `app_id` of a merchant's own application, or see [`sellers`].
pub static SERVICE: Service = Service {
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
    products: &[&CODE, &ORDER, &AGREEMENT],
    setup: Setup {
        entry: r#"access = ["https://openapi.alipay.com"]"#,
        keys_file: include_str!("keys_template.toml"),
    },
    is_account: |text| is_app_id(text) || sellers::seller_of(text).is_some(),
    is_same_account: sellers::is_same_account,
    load: keys_file::load,
    notice_reply: notice::reply,
};

/// The merchant scans the payer's code, which works once.
pub static CODE: Product = Product {
    kind: "alipay",
    name: "code",
    contract: Contract {
        // A repeated charge could not carry the payer's details.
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
        },
    },
    methods: &[Method::Micropay],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &["25", "26", "27", "28", "29", "30"],
    fits: |payer| request::way(&CODE, payer).map(drop),
};

/// The payer scans, opens or confirms an offer. Alipay knows no trade until then, so an offer
/// cannot be withdrawn.
pub static ORDER: Product = Product {
    kind: "alipay",
    name: "order",
    contract: Contract {
        reversible: false,
        fences: false,
        rules: Rules { offers: true, may_fail_over: true, ..CODE.contract.rules },
        ..CODE.contract
    },
    methods: &[Method::QrCode, Method::Wallet],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &[],
    fits: |payer| request::way(&ORDER, payer).map(drop),
};

/// A charge under an agreement that the payer has signed. The agreement's number works many times,
/// so only the order ID prevents a double charge.
pub static AGREEMENT: Product = Product {
    kind: "alipay",
    name: "agreement",
    contract: Contract {
        // No payer is waiting, and a cancel may use up the period's only charge.
        reverse_after_ms: 300_000,
        rules: Rules { needs_own_account: true, ..CODE.contract.rules },
        ..CODE.contract
    },
    methods: &[Method::Wallet],
    currencies: &[request::CURRENCY],
    wallet: Some("alipay"),
    payer_prefixes: &[],
    fits: |payer| request::way(&AGREEMENT, payer).map(drop),
};

/// A product of Alipay with the accounts of a site.
#[derive(Clone)]
struct Alipay {
    product: &'static Product,
    shop: Shop,
    accounts: HashMap<String, Arc<Account>>,
}

/// The settings that all accounts share.
#[derive(Clone)]
struct Shop {
    /// Text of payments without the tag `subject`; `{out_trade_no}` is the merchant's number.
    subject: String,
    /// Where a page sends the payer afterwards; may be empty.
    return_url: String,
    /// Replaces it for payments with the tag `checkout`.
    checkout_return_url: Option<String>,
    qr_product_code: &'static str,
    agreement_product_code: &'static str,
    /// Who earns Alipay's commission for the charges.
    sys_service_provider_id: Option<String>,
    /// Base URL for notices; the operation id is appended. Code payments have no notices.
    notices: String,
    /// The address that links begin with.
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
        let needs_appid = request::way(self.product, payer)? == request::Way::MiniProgram
            && sellers::seller_of(account).is_some();
        if needs_appid && payer.encoded_tag("appid").is_none() {
            Err("tags: a seller's mini program payment needs `appid`")
        } else {
            Ok(())
        }
    }

    fn appid(&self, account: &str, payer: &PayerDetails<'_>) -> Option<ShortText> {
        request::way(self.product, payer).ok().filter(|it| *it == request::Way::MiniProgram)?;
        let own = account.split('/').next()?;
        ShortText::new(payer.encoded_tag("appid").unwrap_or(own.as_bytes()))
    }

    fn request(&self, call: &ServiceCall<'_>, now: HostTime, _: &[u8; 16]) -> Result<Call, Unsent> {
        let account = self.acting_account(call.account, call.grant)?;
        request::Draft { product: self.product, shop: &self.shop, account, call, now }.sign()
    }

    fn answer(
        &self,
        call: &ServiceCall<'_>,
        answer: &HttpMessage<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> ServiceReply {
        let Ok(account) = self.account(call.account) else {
            return ServiceReply::unverified(call.request.currency, Unverified::UnknownKey);
        };
        answer::Question { product: self.product, call, now }.answer(account, answer)
    }

    fn blames_account(&self, code: &str) -> bool {
        codes::blames_account(code)
    }

    fn remark(&self, answer: &HttpMessage<'_>) -> Remark {
        answer::remark(answer)
    }

    /// Alipay hands out a certificate only by its name.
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

    fn proves(&self, account: &str, answer: &HttpMessage<'_>, _: HostTime) -> Result<(), Unproven> {
        let account = self.account(account).map_err(|why| Unproven::Refused(why.to_string()))?;
        answer::proves(account, answer)
    }

    fn notice(&self, notice: &HttpMessage<'_>, _: HostTime) -> Result<Notice, Unverified> {
        notice::read(self.product, &self.accounts, notice.body)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        Some(self)
    }
}
