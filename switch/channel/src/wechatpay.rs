//! WeChat Pay, API v3.
//!
//! There are two products: `code`, where the merchant scans the payer's barcode, and `order`, where
//! the payer acts on an offer in the response. `v2` adds barcodes over the older API, which also
//! serves the products in `recurring`. `global` has products for merchants outside mainland China.

pub mod agreement;
mod apps;
pub mod bill;
mod callback;
mod codes;
mod download;
mod global;
mod keys_file;
pub mod oauth;
mod platform;
pub mod receivers;
pub mod recurring;
mod reminder;
mod request;
mod response;
mod sharing;
pub(crate) mod signing;
#[cfg(test)]
mod tests;
mod v2;

pub use apps::{has_sm2_key, lacks_page_appid, page_apps, shared_appid};
pub(crate) use global::check_sale;
pub use global::{GLOBAL_BARCODE, GLOBAL_ORDER, lacks_refund_not_found, may_mean_not_found};
pub use platform::PlatformKey;
pub use recurring::{AGREEMENT, SIGN_ORDER};
pub use request::certificates_request;
pub use v2::BARCODE_V2;
pub(crate) use v2::callback::reply as v2_callback_reply;

use super::bill::Downloads;
use super::keys::{KeyError, SealingKey, SigningKey, Suite};
use super::{
    Adapter, Brand, Call, Callback, Contract, HostTime, HttpMessage, HttpRequest, ProbeError,
    Product, Provider, ProviderCall, ProviderReply, Remark, Unsent, Unverified, Wallet,
};
use crate::adapter::gather;
use crate::setup::Setup;
use apps::Apps;
use global::NotFoundCodes;
use protocol::code::Method;
use protocol::id::ShortText;
use protocol::message::DomainToken;
use recurring::{has_contracts, without_ids};
use request::Flow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

const NAME: [&str; 2] = ["WeChat Pay", "微信支付"];

/// WeChat Pay.
pub static PROVIDER: Provider = Provider {
    kind: "wechatpay",
    brand: Some(Brand {
        name: NAME,
        account_hint: ["MCHID, or MCHID/SUB_MCHID", "商户号，或 服务商商户号/子商户号"],
        wallet: Some(Wallet {
            name: NAME,
            app: ["WeChat", "微信"],
            colour: "#078743",
            icon: Some(
                "M18.5 7A8.5 7.2 0 1 0 7 17.3L6.5 20l3-1.6a8.5 7.2 0 0 0 11-7.4M8.5 11l2 3L20 8",
            ),
            closes_unscanned: true,
        }),
    }),
    bill: Some(&bill::LAYOUT),
    products: &[
        &BARCODE,
        &ORDER,
        &BARCODE_V2,
        &GLOBAL_BARCODE,
        &GLOBAL_ORDER,
        &AGREEMENT,
        &SIGN_ORDER,
    ],
    setup: Setup {
        entry: r#"access = ["https://api.mch.weixin.qq.com", "https://api2.mch.weixin.qq.com"]"#,
        keys_file: include_str!("wechatpay/keys_template.toml"),
    },
    is_account: |account| Merchant::parse(account).is_some(),
    // The third part of an account names an application, which callbacks omit.
    is_same_account: |named, account| named.split('/').eq(account.split('/').take(2)),
    load: keys_file::load,
    callback_reply: callback::reply,
};

/// HTTP status of a request whose signature WeChat Pay does not accept.
const UNAUTHORIZED: u16 = 401;

/// The merchant scans the payer's barcode, which works once and for a minute.
pub static BARCODE: Product = Product {
    kind: "wechatpay",
    name: "code",
    contract: Contract {
        rules: Rules {
            offers: false,
            // A payer's barcode works once.
            may_fail_over: false,
            reverse_not_before_us: 15_000_000,
            ..ORDER.contract.rules
        },
        ..ORDER.contract
    },
    methods: &[Method::Micropay],
    currencies: &[request::CURRENCY],
    wallet: Some("wechatpay"),
    payer_prefixes: &["10", "11", "12", "13", "14", "15"],
    check_payer: |payer| request::choose_flow(&BARCODE, payer).map(drop),
};

/// The payer scans, opens or confirms the offer that WeChat Pay returns for the order.
pub static ORDER: Product = Product {
    kind: "wechatpay",
    name: "order",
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
        refund_plan_ms: &[10_000, 60_000, 300_000, 1_800_000],
        rules: Rules {
            offers: true,
            final_by_state: true,
            rejected_repeat_counts: true,
            hides_rejected_reversals: false,
            may_miss_refunds: false,
            repeats_unconfirmed_refunds: false,
            may_miss_shares: false,
            first_query_waits: true,
            may_fail_over: true,
            reverse_not_before_us: 0,
            refund_spacing_us: 0,
            // WeChat Pay limits this rate without publishing a figure.
            share_spacing_us: 3_000_000,
            hashed_refund_ids: true,
            held_after_restore: false,
            needs_own_account: false,
            recalls_reversals: false,
            executes_within_us: 0,
        },
    },
    methods: &[Method::QrCode, Method::Wallet],
    currencies: &[request::CURRENCY],
    wallet: Some("wechatpay"),
    payer_prefixes: &[],
    check_payer: |payer| request::choose_flow(&ORDER, payer).map(drop),
};

/// The adapter for one WeChat Pay product, with this site's accounts.
#[derive(Clone)]
pub struct WechatPay {
    product: &'static Product,
    shop: Shop,
    accounts: HashMap<String, Arc<Account>>,
    /// All accounts' domain tokens. Anyone can request one, so a lookup must not scan accounts.
    domain_tokens: HashSet<DomainToken>,
    message_life_ms: u64,
    not_found: NotFoundCodes,
}

/// The settings that all accounts share.
#[derive(Clone, Debug)]
pub struct Shop {
    /// The appid of accounts that configure none; may be empty.
    pub appid: String,
    /// The store ID of payments without the tag `store`.
    pub store: String,
    /// The description of payments without the tag `subject`. `{out_trade_no}` is the order ID.
    pub subject: String,
    /// The base URL for callbacks, without the operation ID. Barcode payments have no callbacks.
    pub callbacks: String,
    /// WeChat Pay's base URL, with which the links to sign a contract begin.
    pub access: String,
}

/// The keys of one merchant ID.
#[derive(Clone)]
pub struct Account {
    mchid: String,
    /// Whether the account uses the global API.
    is_global: bool,
    /// The serial number of the merchant's certificate.
    serial: String,
    key: Arc<SigningKey>,
    seal: Arc<SealingKey>,
    /// WeChat Pay's keys, which verify responses. Requests ask it to sign with the first one.
    platform: Vec<PlatformKey>,
    /// The appids that the account's payments may use.
    apps: Apps,
    /// The API v2 credentials, set if and only if [`Product::needs_v2_key`].
    v2: Option<Arc<v2::Credentials>>,
    /// The service account that identifies payers inside WeChat, instead of the checkout's.
    service_account: Option<Arc<oauth::ServiceAccount>>,
    /// The token with which that service account registers the checkout's domain.
    domain_token: Option<DomainToken>,
}

impl Account {
    /// Creates an account. `api_key` is the 32-character API v3 key. `platform` has WeChat Pay's
    /// public keys, if the merchant has any. Platform certificates are downloaded later.
    ///
    /// # Errors
    /// [`KeyError::WrongLength`].
    pub fn new(
        mchid: String,
        serial: String,
        key: SigningKey,
        api_key: &[u8],
        platform: Vec<PlatformKey>,
    ) -> Result<Self, KeyError> {
        let seal = Arc::new(SealingKey::new(key.suite(), api_key)?);
        Ok(Self {
            mchid,
            is_global: false,
            serial,
            key: Arc::new(key),
            seal,
            platform,
            apps: Apps::default(),
            v2: None,
            service_account: None,
            domain_token: None,
        })
    }

    /// Adds downloaded certificates, and sorts the preferred signing key first: a public key, or
    /// else the certificate that expires last.
    fn add_certificates(&mut self, fetched: Vec<PlatformKey>, now: HostTime) {
        self.platform.retain(|key| {
            key.expiry_s.is_none_or(|expiry| expiry > now.seconds() as i64)
                && !fetched.iter().any(|new| new.id == key.id)
        });
        self.platform.extend(fetched);
        self.platform.sort_by_key(|key| std::cmp::Reverse(key.expiry_s.unwrap_or(i64::MAX)));
    }

    fn is_sm2(&self) -> bool {
        self.key.suite() == Suite::Sm2
    }

    fn has_public_key(&self) -> bool {
        self.platform.iter().any(|key| key.expiry_s.is_none())
    }

    /// Reads the keys in a response to [`certificates_request`]. This needs no platform key.
    ///
    /// # Errors
    /// [`Unverified`]: none of the keys can be trusted.
    pub fn certificates(
        &self,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Vec<PlatformKey>, Unverified> {
        platform::certificates(&self.seal, &self.platform, message, now)
    }
}

/// An account name: `mchid`, or in partner mode `mchid/sub_mchid` with an optional `/sub_appid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Merchant<'a> {
    /// The merchant ID that signs requests.
    pub mchid: &'a str,
    /// The sub-merchant, in partner mode.
    pub sub_mchid: Option<&'a str>,
    /// The sub-merchant's own appid.
    pub sub_appid: Option<&'a str>,
    /// The signing merchant's appid for this call. It is not part of the account's name.
    pub appid: &'a str,
}

impl<'a> Merchant<'a> {
    /// Parses the account in a payment's record; `None` if it is not a WeChat Pay account.
    pub fn parse(account: &'a str) -> Option<Self> {
        let mut parts = account.split('/');
        let (mchid, sub_mchid, sub_appid) = (parts.next()?, parts.next(), parts.next());
        let is_id = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let is_appid =
            |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric());
        let is_valid = is_id(mchid)
            && sub_mchid.is_none_or(is_id)
            && sub_appid.is_none_or(is_appid)
            && parts.next().is_none();
        is_valid.then_some(Self { mchid, sub_mchid, sub_appid, appid: "" })
    }
}

impl WechatPay {
    /// Creates the adapter for a product, with the accounts that this site has keys for.
    pub fn new(product: &'static Product, shop: Shop, accounts: Vec<Account>) -> Self {
        let accounts = accounts.into_iter().map(|it| (it.mchid.clone(), Arc::new(it))).collect();
        Self::with(product, shop, accounts, product.contract.max_msg_life_ms)
    }

    fn with(
        product: &'static Product,
        shop: Shop,
        accounts: HashMap<String, Arc<Account>>,
        message_life_ms: u64,
    ) -> Self {
        let domain_tokens = accounts.values().filter_map(|it| it.domain_token).collect();
        let not_found = NotFoundCodes::default();
        Self { product, shop, accounts, domain_tokens, message_life_ms, not_found }
    }

    fn account<'a>(&self, account: &'a str) -> Result<(&Account, Merchant<'a>), Unsent> {
        let merchant = Merchant::parse(account).ok_or(Unsent::NoKeys)?;
        let account = self.accounts.get(merchant.mchid).ok_or(Unsent::NoKeys)?;
        Ok((account, merchant))
    }

    /// Returns the account of a call, with the appids that the call uses.
    fn caller<'a>(
        &'a self,
        call: &'a ProviderCall<'a>,
    ) -> Result<(&'a Account, Merchant<'a>), Unsent> {
        let (account, merchant) = self.account(call.account)?;
        if let Some(payer) = &call.payer {
            let chosen = self.for_charge(account, merchant, payer).map_err(Unsent::Unsupported)?;
            return Ok((account, chosen));
        }
        // A waiting charge keeps its appid. A query needs no `sub_appid`, which may change too.
        if let Some(appid) = switch_contract::code::appid(&call.channel_ref) {
            return Ok((account, Merchant { appid, sub_appid: None, ..merchant }));
        }
        // Of the other calls, only shares and those about barcodes or contracts need an appid.
        let flow = if account.is_global { Flow::of_record(call) } else { Flow::Codepay };
        match account.apps.choose(&self.shop.appid, merchant, flow, None) {
            Ok(merchant) => Ok((account, merchant)),
            Err(_) if call.is_sharing() || account.is_global => {
                Ok((account, Merchant { appid: account.apps.first_listed(), ..merchant }))
            }
            Err(_) => Ok((account, merchant)),
        }
    }

    /// Fills in the appids of a charge, or returns the request's field at fault.
    fn for_charge<'a>(
        &'a self,
        account: &'a Account,
        merchant: Merchant<'a>,
        payer: &PayerDetails<'_>,
    ) -> Result<Merchant<'a>, &'static str> {
        let choose = |flow, payer| account.apps.choose(&self.shop.appid, merchant, flow, payer);
        let flow = request::choose_flow(self.product, payer)?;
        // WeChat Pay does not say how SM2 signs the parameters that start its wallet.
        if account.is_sm2() && matches!(flow, Flow::Jsapi | Flow::App) {
            // With the checkout's tags at fault, the payer is not told that the link is void.
            return Err(match payer.encoded_tag("checkout") {
                Some(_) => "tags: an account with an SM2 key cannot be paid inside WeChat",
                None => "scene: an account with an SM2 key cannot be paid inside WeChat or an app",
            });
        }
        let chosen = choose(flow, Some(payer))?;
        if *self.product != SIGN_ORDER {
            return Ok(chosen);
        }
        if merchant.sub_mchid.is_some() {
            return Err("mch_id: a partner's sub-merchant cannot sign an agreement while paying");
        }
        // Under another appid, WeChat Pay might find neither the paid order nor its contract.
        match choose(Flow::Codepay, None) == Ok(chosen) {
            true => Ok(chosen),
            false => Err("tags: signing needs the appid of the account's recurring charges; \
                          send it as the tag `appid`, or change the account's `appids.code`"),
        }
    }
}

impl Adapter for WechatPay {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn set_message_life(&mut self, life_ms: u64) {
        self.message_life_ms = life_ms;
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let accounts = gather(sources, |from: &Self, id| from.accounts.get(id));
        let copy = Self::with(self.product, self.shop.clone(), accounts, self.message_life_ms);
        Box::new(Self { not_found: self.not_found.clone(), ..copy })
    }

    fn has_provider_key(&self, account: &str) -> bool {
        self.accounts.get(account).is_some_and(|it| !it.platform.is_empty())
    }

    fn platform_expiry_s(&self, account: &str) -> Option<i64> {
        let account = self.accounts.get(account).filter(|it| !it.has_public_key())?;
        account.platform.iter().filter_map(|key| key.expiry_s).max()
    }

    fn accounts(&self) -> Vec<String> {
        self.accounts.keys().cloned().collect()
    }

    fn fits(&self, account: &str, payer: &PayerDetails<'_>) -> Result<(), &'static str> {
        // Missing keys are the site's fault, not the request's.
        let Ok((account, merchant)) = self.account(account) else { return Ok(()) };
        self.for_charge(account, merchant, payer).map(drop)
    }

    fn appid(&self, account: &str, payer: &PayerDetails<'_>) -> Option<ShortText> {
        let (account, merchant) = self.account(account).ok()?;
        let flow =
            request::choose_flow(self.product, payer).ok().filter(|it| *it == Flow::Jsapi)?;
        let chosen = account.apps.choose(&self.shop.appid, merchant, flow, Some(payer)).ok()?;
        ShortText::new(chosen.sub_appid.unwrap_or(chosen.appid).as_bytes())
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let (account, merchant) = self.caller(call)?;
        if let Some(caller) = account.v2_caller(merchant, call.request.kind) {
            return caller.request(&self.shop, call, v2::expiry(now, self.message_life_ms), nonce);
        }
        let receiver = sharing::paid_receiver(call);
        let Some(merchant) = account.apps.for_receiver(merchant, receiver) else {
            return Ok(Call::Reply(sharing::without_sub_appid(call)));
        };
        let unsigned = request::build(self.product, &self.shop, &merchant, call)?;
        Ok(Call::Send(request::signed(account, unsigned, now, nonce)))
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        message: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply {
        let unverified = |why| ProviderReply::unverified(call.request.currency, why);
        let Ok((account, merchant)) = self.caller(call) else {
            return unverified(Unverified::UnknownKey);
        };
        let (product, key, not_found) = (self.product, &*account.key, &self.not_found);
        let v2_key = account.v2.as_deref().map(|it| &it.key);
        let sent =
            response::SentRequest { product, key, v2_key, not_found, merchant, call, now, nonce };
        if let Some(caller) = account.v2_caller(merchant, call.request.kind) {
            return recurring::with_appid(&sent, caller.response(&sent, message));
        }
        let reply = match platform::verify(&account.platform, message, now) {
            Ok(()) => sent.interpret(message).unwrap_or_else(unverified),
            // Honour an unverified request to back off too: it only costs time.
            Err(why) => {
                ProviderReply { throttled: message.status == response::TOO_MANY, ..unverified(why) }
            }
        };
        ProviderReply { keys_rejected: message.status == UNAUTHORIZED, ..reply }
    }

    fn blames_account(&self, code: &str) -> bool {
        codes::blames_account(code)
    }

    fn remark(&self, message: &HttpMessage<'_>) -> Remark {
        let remark = v2::response::remark(message).unwrap_or_else(|| response::remark(message));
        if !has_contracts(self.product) {
            return remark;
        }
        Remark { code: without_ids(&remark.code), message: without_ids(&remark.message), ..remark }
    }

    /// Downloads certificates even if there is a public key: for a week after a merchant changes to
    /// one, callbacks may be signed with either.
    fn keys_request(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Option<HttpRequest> {
        Some(certificates_request(self.accounts.get(account)?, now, nonce))
    }

    fn decrypts(&self, account: &str, response: &HttpMessage<'_>, now: HostTime) -> Option<bool> {
        match self.accounts.get(account)?.certificates(response, now) {
            Ok(certificates) => (!certificates.is_empty()).then_some(true),
            Err(why) => (why == Unverified::Undecryptable).then_some(false),
        }
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        account: &str,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        let mut renewed = self.clone();
        let known = renewed.accounts.get_mut(account).ok_or_else(|| Unsent::NoKeys.to_string())?;
        match known.certificates(message, now) {
            Ok(fetched) => Arc::make_mut(known).add_certificates(fetched, now),
            // Newer merchants get no certificates.
            Err(_) if known.has_public_key() => {}
            Err(_) if rejects_credentials(message) => return Err(rejection(REJECTED, message)),
            Err(why) => {
                return Err(rejection(
                    &format!("cannot load WeChat Pay's platform certificates: {why}"),
                    message,
                ));
            }
        }
        Ok(Box::new(renewed))
    }

    fn probe(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        let account = self.accounts.get(account).ok_or(Unsent::NoKeys)?;
        Ok(request::signed(account, request::probe(account), now, nonce))
    }

    /// WeChat Pay checks a request's signature first, so a signed rejection for any other reason
    /// proves the keys. A direct merchant gets "no such order", and a partner an error about the
    /// path.
    fn check_probe(
        &self,
        account: &str,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        let rejected = |why: &str| Err(ProbeError::Rejected(rejection(why, message)));
        let Some(account) = self.accounts.get(account) else {
            return rejected("no keys are configured for this account");
        };
        let code = response::remark(message).code.replace('_', "");
        if rejects_credentials(message) {
            return rejected(REJECTED);
        }
        match platform::verify(&account.platform, message, now) {
            Ok(()) if code.is_empty() => rejected("unexpected response to a test query"),
            Ok(()) => Ok(()),
            // The response did not come from WeChat Pay.
            Err(Unverified::Unsigned) if code.is_empty() => Err(ProbeError::Unavailable),
            Err(why) => rejected(&format!("cannot verify the response: {why}")),
        }
    }

    fn second_probe(&self, account: &str, nonce: &[u8; 16]) -> Option<HttpRequest> {
        Some(self.v2_sender(account)?.probe(nonce))
    }

    fn check_second_probe(
        &self,
        account: &str,
        response: &HttpMessage<'_>,
    ) -> Result<(), ProbeError> {
        self.v2_sender(account).ok_or(ProbeError::Unavailable)?.check_probe(response)
    }

    fn callback(&self, message: &HttpMessage<'_>, now: HostTime) -> Result<Callback, Unverified> {
        if has_contracts(self.product) {
            return v2::callback::read(self, message);
        }
        callback::read(self.product, self.accounts.values().map(Arc::as_ref), message, now)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        // The layout of the global API's bills is not published.
        (!self.product.is_global()).then_some(self)
    }
}

const REJECTED: &str = "WeChat Pay rejected the account's certificate, key or mchid";

fn rejects_credentials(message: &HttpMessage<'_>) -> bool {
    let code = response::remark(message).code.replace('_', "");
    message.status == UNAUTHORIZED || code == "SIGNERROR" || code == "MCHNOTEXISTS"
}

/// Appends WeChat Pay's error to a reason. Even an unsigned one gives the operator a hint.
fn rejection(why: &str, message: &HttpMessage<'_>) -> String {
    format!("{why} (HTTP {}{})", message.status, response::remark(message))
}
