//! Parses an authenticated request into an API call, and rejects what Alipay's docs forbid.

use super::config::{Account, QrProduct};
use super::error::{
    ACCESS_FORBIDDEN, AUTH_CODE_INVALID, BILL_ARGUMENTS, INVALID_METHOD, Rejection, business,
    parameter,
};
use super::sharing::{self, Step};
use super::sign_up;
use super::value::{self, DAY_MS, HOUR_MS, MINUTE_MS};
use crate::web::bill::Day;
use crate::web::book::Terms;
use crate::web::form::Form;
use crate::web::hash64;
use crate::web::quota::Class;
use serde::{Deserialize, Serialize};

/// The maximum time that a payer can be given to pay.
const LIFE_MAX_MS: u64 = 15 * DAY_MS;
/// The maximum time for which a QR code can be scanned.
const QR_CODE_MS: u64 = 2 * HOUR_MS;
/// The maximum lengths of an ID and of a text, in characters.
const ID_MAX: usize = 64;
const TEXT_MAX: usize = 256;

/// An API call from a merchant.
#[derive(Debug)]
pub(super) enum Call {
    Pay(Pay),
    Query(TradeId),
    Close(TradeId),
    Cancel(TradeId),
    QueryAgreement(sign_up::Key),
    Unsign(sign_up::Key),
    Refund(Refund),
    Sharing(Step, sharing::Request),
    /// A refund query: the trade, the refund ID, and whether the refund's time is requested.
    QueryRefund(TradeId, String, bool),
    /// Requests the URL of a day's trade bill.
    Bill(Day),
    /// Downloads one of Alipay's certificates by its `alipay_cert_sn`.
    Certificate(String),
    /// Queries the seller and state of an `app_auth_token`.
    Token(String),
    /// Exchanges an `app_auth_code` for a token.
    Exchange(String),
}

/// How the payer pays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Product {
    /// The merchant scans the payer's barcode.
    Code,
    /// The payer scans the merchant's QR code.
    Qr,
    App,
    Wap,
    Page,
    /// The merchant creates the trade for a mini program's user.
    Jsapi,
    /// The payer has signed an agreement, and is absent.
    Agreement,
}

/// A payment as the merchant has described it. It never holds the payer's barcode.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Pay {
    pub(super) app_id: String,
    pub(super) out_trade_no: String,
    pub(super) product: Product,
    /// The amount in fen.
    pub(super) total: i64,
    pub(super) subject: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) body: Option<String>,
    pub(super) notify_url: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_frozen: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) signing: Option<Box<sign_up::Terms>>,
    /// `time_expire`, Unix milliseconds.
    expires_ms: Option<u64>,
    /// `timeout_express`, which counts from the moment at which the trade is created.
    timeout_ms: u64,
    /// How long the payer can open or scan the offer, unless `time_expire` comes first.
    offer_ms: u64,
    /// A hash of what a repeated request must not change.
    pub(super) digest: u64,
    #[serde(skip)]
    pub(super) agreement_no: String,
}

/// Either of the two IDs of a trade, which is Alipay's term for a payment.
#[derive(Debug)]
pub(super) enum TradeId {
    /// The merchant's order ID.
    OutTradeNo(String),
    /// Alipay's transaction ID.
    TradeNo(String),
}

/// A merchant's refund request.
#[derive(Debug)]
pub(super) struct Refund {
    pub(super) trade: TradeId,
    /// The refund ID, or `None` to refund the whole trade.
    pub(super) out_request_no: Option<String>,
    /// The amount in fen.
    pub(super) amount: i64,
}

/// The fields of `biz_content` that matter here. Amounts are strings.
#[derive(Deserialize)]
struct BizContent {
    out_trade_no: Option<String>,
    trade_no: Option<String>,
    total_amount: Option<String>,
    subject: Option<String>,
    body: Option<String>,
    product_code: Option<String>,
    scene: Option<String>,
    auth_code: Option<String>,
    time_expire: Option<String>,
    timeout_express: Option<String>,
    qr_code_timeout_express: Option<String>,
    refund_amount: Option<String>,
    refund_reason: Option<String>,
    out_request_no: Option<String>,
    query_options: Option<Vec<String>>,
    bill_type: Option<String>,
    bill_date: Option<String>,
    alipay_cert_sn: Option<String>,
    op_app_id: Option<String>,
    buyer_id: Option<String>,
    buyer_open_id: Option<String>,
    op_buyer_open_id: Option<String>,
    agreement_params: Option<AgreementParams>,
    agreement_sign_params: Option<serde_json::Value>,
    extend_params: Option<ExtendParams>,
    disable_pay_channels: Option<String>,
    store_id: Option<String>,
    app_auth_token: Option<String>,
    grant_type: Option<String>,
    code: Option<String>,
}

#[derive(Deserialize)]
struct AgreementParams {
    agreement_no: String,
}

#[derive(Deserialize)]
struct ExtendParams {
    sys_service_provider_id: Option<String>,
    royalty_freeze: Option<String>,
    hb_fq_num: Option<String>,
    hb_fq_seller_percent: Option<String>,
}

impl Call {
    /// Parses the parameters that `account` has signed.
    pub(super) fn parse(form: &Form, account: &Account, now_ms: u64) -> Result<Self, Rejection> {
        let content = || {
            let content = serde_json::from_str::<BizContent>(form.get("biz_content").unwrap_or(""));
            content.map_err(|_| parameter("biz_content: a JSON object, with amounts as texts"))
        };
        let key = || {
            let key = serde_json::from_str(form.get("biz_content").unwrap_or(""));
            key.map_err(|_| parameter("biz_content: a JSON object of texts"))
        };
        let pay = |product| content()?.pay(product, form, account, now_ms).map(Self::Pay);
        let sharing =
            |step| Ok(Self::Sharing(step, sharing::Request::parse(form.get("biz_content"))?));
        match form.get("method").unwrap_or_default() {
            "alipay.open.auth.token.app" => match content()?.grant_type.as_deref() {
                Some("authorization_code") => {
                    Ok(Self::Exchange(content()?.code.unwrap_or_default()))
                }
                _ => Err(business("GRANT_TYPE_INVALID", "grant_type无效")),
            },
            "alipay.open.auth.token.app.query" => {
                content()?.app_auth_token.map(Self::Token).ok_or(parameter("app_auth_token"))
            }
            "alipay.trade.pay" if content()?.agreement_params.is_some() => pay(Product::Agreement),
            "alipay.trade.pay" => pay(Product::Code),
            "alipay.trade.precreate" => pay(Product::Qr),
            "alipay.trade.app.pay" => pay(Product::App),
            "alipay.trade.wap.pay" => pay(Product::Wap),
            "alipay.trade.page.pay" => pay(Product::Page),
            "alipay.trade.create" => pay(Product::Jsapi),
            "alipay.open.app.alipaycert.download" => {
                content()?.alipay_cert_sn.map(Self::Certificate).ok_or(parameter("alipay_cert_sn"))
            }
            "alipay.user.agreement.query" => key().map(Self::QueryAgreement),
            "alipay.user.agreement.unsign" => key().map(Self::Unsign),
            "alipay.trade.query" => content()?.trade_id().map(Self::Query),
            "alipay.trade.close" => content()?.trade_id().map(Self::Close),
            "alipay.trade.cancel" => content()?.trade_id().map(Self::Cancel),
            "alipay.trade.refund" => content()?.refund().map(Self::Refund),
            "alipay.trade.royalty.relation.bind" => sharing(Step::Bind),
            "alipay.trade.royalty.relation.unbind" => sharing(Step::Unbind),
            "alipay.trade.order.settle" => sharing(Step::Settle),
            "alipay.trade.order.settle.query" => sharing(Step::Query),
            "alipay.trade.fastpay.refund.query" => {
                let content = content()?;
                let id = content.out_request_no()?.ok_or(parameter("out_request_no"))?;
                let wants_time =
                    content.query_options.iter().flatten().any(|it| it == "gmt_refund_pay");
                Ok(Self::QueryRefund(content.trade_id()?, id, wants_time))
            }
            "alipay.data.dataservice.bill.downloadurl.query" => {
                let BizContent { bill_type, bill_date, .. } = content()?;
                let date = bill_date.filter(|_| bill_type.as_deref() == Some("trade"));
                date.as_deref().and_then(Day::parse).map(Self::Bill).ok_or(BILL_ARGUMENTS)
            }
            _ => Err(INVALID_METHOD),
        }
    }

    pub(super) const fn class(&self) -> Class {
        match self {
            Self::Pay(_) => Class::Charges,
            Self::Query(_) | Self::QueryRefund(..) => Class::Queries,
            Self::Refund(_) => Class::Refunds,
            _ => Class::Other,
        }
    }

    /// Returns the ID of the trade, refund, share or agreement that the call is about.
    pub(super) fn id(&self) -> &str {
        match self {
            Self::QueryAgreement(key) | Self::Unsign(key) => key.id(),
            Self::Refund(Refund { out_request_no: Some(id), .. }) | Self::QueryRefund(_, id, _) => {
                id
            }
            Self::Sharing(_, request) => &request.out_request_no,
            Self::Refund(Refund { trade, .. })
            | Self::Query(trade)
            | Self::Close(trade)
            | Self::Cancel(trade) => {
                let (TradeId::OutTradeNo(id) | TradeId::TradeNo(id)) = trade;
                id
            }
            Self::Pay(pay) => &pay.out_trade_no,
            Self::Bill(_) | Self::Certificate(_) | Self::Token(_) | Self::Exchange(_) => "",
        }
    }
}

impl Product {
    /// Whether the payer's device submits the signed request, instead of the merchant.
    pub(super) const fn is_sent_by_payer(self) -> bool {
        matches!(self, Self::App | Self::Wap | Self::Page)
    }
}

impl Pay {
    /// Returns the order of no amount that holds an agreement without a payment.
    pub(super) fn of_signing(
        app_id: &str,
        id: String,
        notify_url: Option<&str>,
        terms: sign_up::Terms,
    ) -> Self {
        Self {
            app_id: app_id.to_owned(),
            out_trade_no: id,
            product: Product::Agreement,
            total: 0,
            subject: String::new(),
            body: None,
            notify_url: notify_url.map(str::to_owned),
            is_frozen: false,
            signing: Some(Box::new(terms)),
            expires_ms: None,
            timeout_ms: 0,
            offer_ms: 0,
            digest: 0,
            agreement_no: String::new(),
        }
    }

    /// Returns the time at which an offer that was made at `made_ms` expires.
    pub(super) fn offer_expiry_ms(&self, made_ms: u64) -> u64 {
        self.expires_ms.unwrap_or(u64::MAX).min(made_ms + self.offer_ms)
    }

    /// When an unpaid trade that was created at `created_ms` closes itself.
    pub(super) fn closes_ms(&self, created_ms: u64) -> u64 {
        self.expires_ms.unwrap_or(created_ms + self.timeout_ms)
    }
}

impl Terms for Pay {
    fn account(&self) -> (&str, Option<&str>) {
        (&self.app_id, None)
    }

    fn id(&self) -> &str {
        &self.out_trade_no
    }

    fn total(&self) -> i64 {
        self.total
    }

    fn is_barcode(&self) -> bool {
        self.product == Product::Code
    }
}

impl BizContent {
    fn pay(
        &self,
        product: Product,
        form: &Form,
        account: &Account,
        now_ms: u64,
    ) -> Result<Pay, Rejection> {
        self.validate_product(product, account)?;
        self.validate_options()?;
        let out_trade_no = self.out_trade_no()?.ok_or(parameter("out_trade_no"))?;
        let total = amount(self.total_amount.as_deref())?;
        let subject =
            self.subject.clone().filter(|it| is_text(it) && !it.contains(['/', '=', '&']));
        let subject = subject.ok_or(parameter("subject: 1 to 256 characters, without / = &"))?;
        let (timeout_ms, offer_ms) = match product {
            Product::Code => (3 * HOUR_MS, LIFE_MAX_MS),
            Product::Qr => {
                let offer_ms = duration(self.qr_code_timeout_express.as_deref(), QR_CODE_MS)?;
                (QR_CODE_MS, offer_ms.unwrap_or(QR_CODE_MS))
            }
            Product::App | Product::Wap | Product::Page | Product::Jsapi | Product::Agreement => {
                (LIFE_MAX_MS, LIFE_MAX_MS)
            }
        };
        // A payer may submit an order long after it was signed.
        let signed_ms = form.get("timestamp").and_then(value::parse_time);
        let made_ms = signed_ms.filter(|_| product.is_sent_by_payer()).unwrap_or(now_ms);
        let signing = self.agreement_sign_params.as_ref().map(|params| {
            sign_up::Terms::parse(params, product, made_ms)
                .ok_or(parameter("agreement_sign_params"))
        });
        let agreement = self.agreement_params.as_ref();
        let agreement_no = agreement.map(|it| it.agreement_no.clone()).unwrap_or_default();
        let same = format!("{product:?}/{total}/{subject}/{:?}{agreement_no}", self.auth_code);
        Ok(Pay {
            app_id: account.app_id.clone(),
            out_trade_no,
            product,
            total,
            subject,
            body: self.body.clone(),
            notify_url: form.get("notify_url").map(str::to_owned),
            is_frozen: self
                .extend_params
                .iter()
                .any(|it| it.royalty_freeze.as_deref() == Some("true")),
            signing: signing.transpose()?.map(Box::new),
            expires_ms: self.time_expire(made_ms)?,
            timeout_ms: duration(self.timeout_express.as_deref(), LIFE_MAX_MS)?
                .unwrap_or(timeout_ms),
            offer_ms,
            digest: hash64(same.as_bytes()),
            agreement_no,
        })
    }

    fn validate_product(&self, product: Product, account: &Account) -> Result<(), Rejection> {
        const FACE_TO_FACE: &str = "FACE_TO_FACE_PAYMENT";
        let contracted = match (product, account.qr_product) {
            (Product::Code, _) | (Product::Qr, QrProduct::FaceToFacePayment) => FACE_TO_FACE,
            (Product::Qr, QrProduct::QrCodeOffline) => "QR_CODE_OFFLINE",
            (Product::App, _) => "QUICK_MSECURITY_PAY",
            (Product::Wap, _) => "QUICK_WAP_WAY",
            (Product::Page, _) => "FAST_INSTANT_TRADE_PAY",
            (Product::Jsapi, _) => "JSAPI_PAY",
            (Product::Agreement, _) => return self.validate_agreement(),
        };
        if self.product_code.as_deref().unwrap_or(FACE_TO_FACE) != contracted {
            return Err(ACCESS_FORBIDDEN);
        }
        if product == Product::Jsapi {
            return self.validate_buyer();
        }
        if product != Product::Code {
            return Ok(());
        }
        let code = self.auth_code.as_deref().ok_or(parameter("auth_code"))?;
        let is_valid = match self.scene.as_deref() {
            Some("bar_code") => {
                let fits = value::is_digits(code) && (16..=24).contains(&code.len());
                fits && ("25"..="30").contains(&&code[..2])
            }
            Some("security_code") => code.starts_with("fp") && code.len() == 35,
            _ => return Err(parameter("scene: bar_code or security_code")),
        };
        if is_valid { Ok(()) } else { Err(AUTH_CODE_INVALID) }
    }

    fn validate_options(&self) -> Result<(), Rejection> {
        let is_name =
            |it: &str| !it.is_empty() && it.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_');
        if self.disable_pay_channels.as_ref().is_some_and(|it| !it.split(',').all(is_name)) {
            return Err(parameter("disable_pay_channels: names, separated by commas"));
        }
        let store = self.store_id.as_deref().unwrap_or_default();
        if store.len() > 32
            || !store.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it))
        {
            return Err(business("ACQ.INVALID_STORE_ID", "商户门店编号无效"));
        }
        let Some(params) = &self.extend_params else { return Ok(()) };
        if !params.sys_service_provider_id.as_deref().is_none_or(is_user_id) {
            return Err(parameter("sys_service_provider_id: a PID"));
        }
        match (params.hb_fq_num.as_deref(), params.hb_fq_seller_percent.as_deref()) {
            (None, None) | (Some("3" | "6" | "12"), Some("0" | "100")) => Ok(()),
            _ => Err(parameter("hb_fq_num 3, 6 or 12, with hb_fq_seller_percent 0 or 100")),
        }
    }

    fn validate_agreement(&self) -> Result<(), Rejection> {
        if self.scene.is_some() || self.auth_code.is_some() {
            return Err(parameter("an agreement takes neither scene nor auth_code"));
        }
        match self.product_code.as_deref() {
            Some("GENERAL_WITHHOLDING" | "CYCLE_PAY_AUTH") => Ok(()),
            _ => Err(ACCESS_FORBIDDEN),
        }
    }

    fn validate_buyer(&self) -> Result<(), Rejection> {
        self.op_app_id
            .as_deref()
            .filter(|id| value::is_digits(id))
            .ok_or(parameter("op_app_id"))?;
        match (&self.buyer_id, self.buyer_open_id.as_ref().or(self.op_buyer_open_id.as_ref())) {
            (Some(id), None) if is_user_id(id) => Ok(()),
            (None, Some(id)) if !id.is_empty() && !is_user_id(id) => Ok(()),
            _ => Err(parameter("either buyer_id or an open ID")),
        }
    }

    fn time_expire(&self, made_ms: u64) -> Result<Option<u64>, Rejection> {
        let allowed = made_ms + MINUTE_MS..=made_ms + LIFE_MAX_MS;
        let read = |text| {
            let at_ms = value::parse_time(text).filter(|at_ms| allowed.contains(at_ms));
            at_ms.ok_or(parameter("time_expire: Beijing time, 1 minute to 15 days ahead"))
        };
        self.time_expire.as_deref().map(read).transpose()
    }

    /// Returns the trade's ID. Alipay's `trade_no` takes precedence if both are given.
    fn trade_id(&self) -> Result<TradeId, Rejection> {
        match (self.trade_no.as_ref().filter(|no| !no.is_empty()), self.out_trade_no()?) {
            (Some(id), _) => Ok(TradeId::TradeNo(id.clone())),
            (None, Some(id)) => Ok(TradeId::OutTradeNo(id)),
            (None, None) => Err(parameter("out_trade_no or trade_no")),
        }
    }

    fn refund(&self) -> Result<Refund, Rejection> {
        if self.refund_reason.as_ref().is_some_and(|it| it.chars().count() > TEXT_MAX) {
            return Err(parameter("refund_reason: at most 256 characters"));
        }
        let amount = amount(self.refund_amount.as_deref())?;
        Ok(Refund { trade: self.trade_id()?, out_request_no: self.out_request_no()?, amount })
    }

    fn out_trade_no(&self) -> Result<Option<String>, Rejection> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        match self.out_trade_no.clone().filter(|no| !no.is_empty()) {
            Some(no) if no.len() > ID_MAX || !no.bytes().all(is_allowed) => {
                Err(parameter("out_trade_no: at most 64 letters, digits and _"))
            }
            id => Ok(id),
        }
    }

    fn out_request_no(&self) -> Result<Option<String>, Rejection> {
        match self.out_request_no.clone().filter(|no| !no.is_empty()) {
            Some(no) if no.len() > ID_MAX => Err(parameter("out_request_no: at most 64 bytes")),
            id => Ok(id),
        }
    }
}

fn amount(text: Option<&str>) -> Result<i64, Rejection> {
    let rule = "an amount is 0.01 to 100000000 yuan, with up to two decimals";
    text.and_then(value::parse_yuan).ok_or(parameter(rule))
}

fn duration(text: Option<&str>, max_ms: u64) -> Result<Option<u64>, Rejection> {
    let read = |text| {
        let ms = value::parse_duration(text).filter(|ms| (MINUTE_MS..=max_ms).contains(ms));
        ms.ok_or(parameter("a timeout is 1m to 15d, and that of a QR code at most 2h"))
    };
    text.map(read).transpose()
}

pub(super) fn is_user_id(id: &str) -> bool {
    id.len() == 16 && id.starts_with("2088") && value::is_digits(id)
}

fn is_text(text: &str) -> bool {
    !text.trim().is_empty() && text.chars().count() <= TEXT_MAX
}
