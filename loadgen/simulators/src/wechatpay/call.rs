//! Parses the paths, queries and bodies of WeChat Pay's API calls, and validates their fields.

mod fields;
pub(super) mod global;
pub(super) mod request;
pub(super) mod sharing;

use super::global::GlobalTerms;
use super::rejection::{INVALID_REQUEST, PARAM_ERROR, RESOURCE_NOT_EXISTS, Rejected};
use super::v2::contracts::Papay;
use crate::web::bill::Day;
use crate::web::book::RefundTerms;
use crate::web::form::percent_decode;
use crate::web::quota::Class;
use crate::web::{hash64, time};
use request::RawRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;

/// How the payer pays: `trade_type` in transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Trade {
    /// The merchant scans the payer's barcode.
    Micropay,
    /// A QR code.
    Native,
    /// A page or mini program within WeChat.
    Jsapi,
    /// Another app.
    App,
    /// A page in a browser.
    Mweb,
    /// A recurring charge, without the payer.
    Pap,
}

impl Trade {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Micropay => "MICROPAY",
            Self::Native => "NATIVE",
            Self::Jsapi => "JSAPI",
            Self::App => "APP",
            Self::Mweb => "MWEB",
            Self::Pap => "PAP",
        }
    }
}

/// The merchant that a request is made for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Party {
    /// The signer: a merchant or a partner.
    pub(super) mchid: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) appid: String,
    /// The sub-merchant that a partner acts for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sub_mchid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sub_appid: Option<String>,
}

impl Party {
    /// The account, as the ledger names it.
    pub(super) fn account(&self) -> (&str, Option<&str>) {
        (&self.mchid, self.sub_mchid.as_deref())
    }
}

/// The terms of an order or barcode payment, as requested and as stored in the ledger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Pay {
    pub(super) trade: Trade,
    pub(super) party: Party,
    pub(super) out_trade_no: String,
    pub(super) total: i64,
    /// The deadline for paying, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expires_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) attach: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) notify_url: Option<String>,
    /// The payer's id, if the merchant knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) openid: Option<String>,
    /// Whether `openid` belongs to the sub-merchant's application.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_sub_openid: bool,
    /// Whether the merchant verifies callbacks with the public key instead of certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) public_key: bool,
    /// Whether the money is frozen for profit sharing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_frozen: bool,
    /// Whether the request came over API v2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_v2: bool,
    /// Set if the request came over the global API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) global: Option<GlobalTerms>,
    /// Set if the order charges or signs a contract.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) papay: Option<Papay>,
    /// A hash of all parameters, to recognise a retry.
    pub(super) digest: u64,
}

/// A refund request.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Refund {
    pub(super) order: OrderKey,
    /// The order's amount, in the currency's smallest unit.
    pub(super) total: i64,
    pub(super) currency: String,
    pub(super) terms: RefundTerms,
}

/// The request for a day's bill.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TradeBill {
    pub(super) day: Day,
    pub(super) is_gzip: bool,
    /// The simulator's origin, as the merchant addressed it.
    pub(super) origin: String,
}

/// How a request identifies an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OrderKey {
    /// By the merchant's order ID.
    OutTradeNo(String),
    /// By the provider's transaction ID.
    Transaction(String),
}

/// A parsed API call.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Call {
    Pay(Box<Pay>),
    Query(OrderKey),
    Close(OrderKey),
    Reverse(OrderKey),
    Refund(Box<Refund>),
    QueryRefund(String),
    Sharing(Box<sharing::Sharing>),
    Receiver(Box<super::sharing::receivers::Change>),
    /// API v2's query or termination of a contract.
    Contract,
    /// The notice of a coming charge, with the contract's ID and the most that it may take.
    Reminder(String, i64),
    Certificates,
    TradeBill(TradeBill),
    /// A bill download, with the token from its URL.
    Download(String),
}

impl Call {
    pub(super) const fn class(&self) -> Class {
        match self {
            Self::Pay(_) => Class::Charges,
            Self::Query(_) | Self::QueryRefund(_) => Class::Queries,
            Self::Refund(_) => Class::Refunds,
            _ => Class::Other,
        }
    }

    /// Returns the ID of the order, refund or share, or an empty string if there is none.
    pub(super) fn id(&self) -> &str {
        match self {
            Self::Pay(pay) => &pay.out_trade_no,
            Self::Query(key) | Self::Close(key) | Self::Reverse(key) => match key {
                OrderKey::OutTradeNo(no) | OrderKey::Transaction(no) => no,
            },
            Self::Refund(refund) => &refund.terms.out_refund_no,
            Self::QueryRefund(no) => no,
            Self::Sharing(sharing) => &sharing.out_order_no,
            Self::Contract
            | Self::Reminder(..)
            | Self::Receiver(_)
            | Self::Certificates
            | Self::TradeBill(_)
            | Self::Download(_) => "",
        }
    }
}

/// Parses a request that `mchid` has signed into its call and party. With `any_code`, any text is
/// accepted as a barcode.
pub(super) fn parse(
    raw: &RawRequest<'_>,
    mchid: &str,
    any_code: bool,
) -> Result<(Call, Party), Rejected> {
    let (path, query) = raw.url.split_once('?').unwrap_or((raw.url, ""));
    let plain = path.replacen("/v3/pay/partner/", "/v3/pay/", 1);
    let parser = Parser { raw, query, mchid, partner: plain != path };
    let parts: Vec<&str> = plain.split('/').skip(1).collect();
    match (raw.method, parts.as_slice()) {
        ("POST", ["v3", "pay", "transactions", kind]) => parser.pay(kind, any_code),
        ("GET", ["v3", "pay", "transactions", "out-trade-no", no]) => {
            Ok((Call::Query(OrderKey::OutTradeNo(decoded(no)?)), parser.party_of_query()?))
        }
        ("GET", ["v3", "pay", "transactions", "id", id]) => {
            Ok((Call::Query(OrderKey::Transaction(decoded(id)?)), parser.party_of_query()?))
        }
        ("POST", ["v3", "pay", "transactions", "out-trade-no", no, "close"]) => {
            Ok((Call::Close(OrderKey::OutTradeNo(decoded(no)?)), parser.party_of_cancel()?))
        }
        ("POST", ["v3", "pay", "transactions", "out-trade-no", no, "reverse"]) => {
            Ok((Call::Reverse(OrderKey::OutTradeNo(decoded(no)?)), parser.party_of_cancel()?))
        }
        ("POST", ["v3", "refund", "domestic", "refunds"]) => parser.refund(),
        ("GET", ["v3", "refund", "domestic", "refunds", no]) => {
            Ok((Call::QueryRefund(decoded(no)?), parser.signer_for(parser.parameter("sub_mchid")?)))
        }
        ("POST", ["v3", "profitsharing", "orders"]) => parser.share(),
        ("POST", ["v3", "profitsharing", "orders", "unfreeze"]) => parser.finish(),
        ("GET", ["v3", "profitsharing", "orders", id]) => parser.query_share(id),
        ("POST", ["v3", "profitsharing", "receivers", "add"]) => parser.receiver(true),
        ("POST", ["v3", "profitsharing", "receivers", "delete"]) => parser.receiver(false),
        ("POST", ["v3", "papay", "contracts", id, "notify"]) => parser.reminder(id),
        ("POST", ["v3", "partner-papay", "contracts", id, "notify"]) => {
            Parser { partner: true, ..parser }.reminder(id)
        }
        ("GET", ["v3", "certificates"]) => Ok((Call::Certificates, parser.signer_for(None))),
        ("GET", ["v3", "bill", "tradebill"]) => parser.trade_bill(),
        ("GET", ["v3", "billdownload", "file"]) => {
            let token = parser.parameter("token")?.ok_or_else(|| invalid("token is missing"))?;
            Ok((Call::Download(token), parser.signer_for(None)))
        }
        _ => Err(no_such_call()),
    }
}

/// The party, as request bodies name it.
#[derive(Deserialize)]
struct PartyBody {
    #[serde(alias = "sp_appid")]
    appid: Option<String>,
    #[serde(alias = "sp_mchid")]
    mchid: Option<String>,
    sub_appid: Option<String>,
    sub_mchid: Option<String>,
}

#[derive(Deserialize)]
struct PayBody {
    #[serde(rename = "description")]
    _description: String,
    out_trade_no: String,
    notify_url: Option<String>,
    time_expire: Option<String>,
    attach: Option<String>,
    amount: TotalBody,
    #[serde(default)]
    payer: PayerBody,
    #[serde(default)]
    scene_info: Option<SceneBody>,
}

#[derive(Deserialize)]
struct TotalBody {
    total: i64,
    currency: Option<String>,
}

#[derive(Default, Deserialize)]
struct PayerBody {
    auth_code: Option<String>,
    #[serde(alias = "sp_openid")]
    openid: Option<String>,
    sub_openid: Option<String>,
}

#[derive(Deserialize)]
struct SceneBody {
    payer_client_ip: Option<String>,
    h5_info: Option<H5Body>,
    store_info: Option<StoreBody>,
}

#[derive(Deserialize)]
struct H5Body {
    #[serde(rename = "type")]
    _type: String,
}

#[derive(Deserialize)]
struct StoreBody {
    id: Option<String>,
    out_id: Option<String>,
}

#[derive(Deserialize)]
struct RefundBody {
    transaction_id: Option<String>,
    out_trade_no: Option<String>,
    out_refund_no: String,
    reason: Option<String>,
    notify_url: Option<String>,
    sub_mchid: Option<String>,
    amount: RefundAmount,
}

#[derive(Deserialize)]
struct RefundAmount {
    refund: i64,
    total: i64,
    currency: String,
}

/// An authenticated request that is being parsed.
#[derive(Clone, Copy)]
struct Parser<'a> {
    raw: &'a RawRequest<'a>,
    query: &'a str,
    mchid: &'a str,
    partner: bool,
}

impl Parser<'_> {
    fn body<'b, T: Deserialize<'b>>(&'b self) -> Result<T, Rejected> {
        serde_json::from_slice(self.raw.body).map_err(|error| invalid(error.to_string()))
    }

    /// A parameter of the query.
    fn parameter(&self, name: &str) -> Result<Option<String>, Rejected> {
        let mut pairs = self.query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|pair| pair.0 == name).map(|pair| decoded(pair.1)).transpose()
    }

    /// The party of a call that names no merchant: its signer.
    fn signer_for(&self, sub_mchid: Option<String>) -> Party {
        Party { mchid: self.mchid.to_owned(), sub_mchid, ..Party::default() }
    }

    fn party_of_query(&self) -> Result<Party, Rejected> {
        let mchid = self.parameter(if self.partner { "sp_mchid" } else { "mchid" })?;
        let sub_mchid = self.parameter("sub_mchid")?;
        self.party(PartyBody { appid: None, mchid, sub_appid: None, sub_mchid })
    }

    fn party_of_cancel(&self) -> Result<Party, Rejected> {
        fields::check_cancel(&self.body()?, self.partner)?;
        self.party(self.body()?)
    }

    fn party(&self, body: PartyBody) -> Result<Party, Rejected> {
        if body.mchid.as_deref() != Some(self.mchid) {
            return Err(invalid("mchid is not the one that signed"));
        }
        if self.partner != body.sub_mchid.is_some() {
            return Err(invalid("sub_mchid: in partner mode, and only there"));
        }
        let PartyBody { appid, sub_appid, sub_mchid, .. } = body;
        Ok(Party { appid: appid.unwrap_or_default(), sub_appid, ..self.signer_for(sub_mchid) })
    }

    fn party_with_appid(&self) -> Result<Party, Rejected> {
        let party = self.party(self.body()?)?;
        if party.appid.is_empty() { Err(invalid("appid is missing")) } else { Ok(party) }
    }

    fn pay(&self, kind: &str, any_code: bool) -> Result<(Call, Party), Rejected> {
        let trade = match kind {
            "codepay" => Trade::Micropay,
            "native" => Trade::Native,
            "jsapi" => Trade::Jsapi,
            "app" => Trade::App,
            "h5" => Trade::Mweb,
            _ => return Err(no_such_call()),
        };
        let (value, body): (Value, PayBody) = (self.body()?, self.body()?);
        fields::check_payment(&value, trade, self.partner)?;
        let party = self.party_with_appid()?;
        check_id(trade, &body)?;
        if body.amount.total < 1 || body.amount.currency.as_deref().is_some_and(|it| it != "CNY") {
            return Err(invalid("amount: total of at least 1 fen, in CNY"));
        }
        match trade {
            Trade::Micropay => check_barcode(&body, any_code)?,
            _ => check_order(trade, &body, &party).and(check_scene(trade, &body))?,
        }
        Ok((Call::Pay(Box::new(self.terms(trade, &party, body, &value)?)), party))
    }

    /// The terms of a valid payment, whose whole body is `value`.
    fn terms(
        &self,
        trade: Trade,
        party: &Party,
        body: PayBody,
        value: &Value,
    ) -> Result<Pay, Rejected> {
        let expires_ms = match &body.time_expire {
            None => None,
            Some(text) => Some(time::parse(text).ok_or_else(|| invalid("time_expire: RFC 3339"))?),
        };
        Ok(Pay {
            trade,
            party: party.clone(),
            out_trade_no: body.out_trade_no,
            total: body.amount.total,
            expires_ms,
            attach: body.attach,
            notify_url: body.notify_url,
            is_sub_openid: body.payer.sub_openid.is_some(),
            openid: body.payer.sub_openid.or(body.payer.openid),
            public_key: self.raw.wants_public_key(),
            is_frozen: value["settle_info"]["profit_sharing"] == true,
            is_v2: false,
            global: None,
            papay: None,
            // `Value` sorts its fields, so their order does not affect the digest.
            digest: hash64(value.to_string().as_bytes()),
        })
    }

    fn reminder(&self, contract_id: &str) -> Result<(Call, Party), Rejected> {
        let amount = fields::check_reminder(&self.body()?, self.partner)?;
        Ok((Call::Reminder(decoded(contract_id)?, amount), self.party_with_appid()?))
    }

    fn trade_bill(&self) -> Result<(Call, Party), Rejected> {
        let day = self.parameter("bill_date")?.as_deref().and_then(Day::parse);
        let day = day.ok_or_else(|| invalid("bill_date: YYYY-MM-DD"))?;
        if self.parameter("bill_type")?.is_some_and(|kind| kind != "ALL") {
            return Err(invalid("bill_type: only ALL is simulated"));
        }
        let is_gzip = match self.parameter("tar_type")?.as_deref() {
            None => false,
            Some("GZIP") => true,
            Some(_) => return Err(invalid("tar_type: GZIP")),
        };
        let bill = TradeBill { day, is_gzip, origin: self.raw.origin.to_owned() };
        Ok((Call::TradeBill(bill), self.signer_for(self.parameter("sub_mchid")?)))
    }

    fn refund(&self) -> Result<(Call, Party), Rejected> {
        fields::check_refund(&self.body()?)?;
        Ok((self.refund_call()?, self.signer_for(self.body::<RefundBody>()?.sub_mchid)))
    }

    fn refund_call(&self) -> Result<Call, Rejected> {
        let (value, body): (Value, RefundBody) = (self.body()?, self.body()?);
        let order = match (body.transaction_id, body.out_trade_no) {
            (Some(id), _) => OrderKey::Transaction(id),
            (None, Some(no)) => OrderKey::OutTradeNo(no),
            (None, None) => return Err(invalid("transaction_id or out_trade_no")),
        };
        let RefundAmount { refund, total, currency } = body.amount;
        if !is_id(&body.out_refund_no, 1..=64, "_-|*@") {
            return Err(invalid("out_refund_no: 1 to 64 letters, digits and _-|*@"));
        }
        if refund <= 0 || refund > total {
            return Err(invalid("amount: 0 < refund <= total"));
        }
        if body.reason.is_some_and(|reason| reason.len() > 80) {
            return Err(invalid("reason: at most 80 bytes"));
        }
        check_url(body.notify_url.as_deref())?;
        let (out_refund_no, notify_url) = (body.out_refund_no, body.notify_url);
        let digest = hash64(value.to_string().as_bytes());
        let terms = RefundTerms { out_refund_no, amount: refund, notify_url, digest };
        Ok(Call::Refund(Box::new(Refund { order, total, currency, terms })))
    }
}

fn invalid(issue: impl Into<String>) -> Rejected {
    Rejected::because(PARAM_ERROR, issue)
}

pub(super) fn no_such_call() -> Rejected {
    Rejected::because(RESOURCE_NOT_EXISTS, "no such call")
}

fn check_id(trade: Trade, body: &PayBody) -> Result<(), Rejected> {
    let shortest = if trade == Trade::Micropay { 1 } else { 6 };
    if !is_id(&body.out_trade_no, shortest..=32, "_-|*") {
        return Err(invalid(format!("out_trade_no: {shortest} to 32 letters, digits and _-|*")));
    }
    Ok(())
}

fn is_barcode(body: &PayBody, any_code: bool) -> bool {
    let code = body.payer.auth_code.as_deref().unwrap_or_default();
    let is_barcode = code.len() == 18
        && code.bytes().all(|byte| byte.is_ascii_digit())
        && ("10"..="15").contains(&&code[..2]);
    is_barcode || any_code && !code.is_empty()
}

fn check_barcode(body: &PayBody, any_code: bool) -> Result<(), Rejected> {
    if !is_barcode(body, any_code) {
        return Err(invalid("payer.auth_code: 18 digits that begin with 10 to 15"));
    }
    let store = body.scene_info.as_ref().and_then(|scene| scene.store_info.as_ref());
    if store.is_none_or(|store| store.id.is_none() && store.out_id.is_none()) {
        return Err(invalid("scene_info.store_info needs id or out_id"));
    }
    let own_id = store.and_then(|store| store.out_id.as_deref()).unwrap_or_default();
    if !own_id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(invalid("scene_info.store_info.out_id: letters and digits"));
    }
    Ok(())
}

fn check_order(trade: Trade, body: &PayBody, party: &Party) -> Result<(), Rejected> {
    if body.notify_url.is_none() {
        return Err(invalid("notify_url is missing"));
    }
    check_url(body.notify_url.as_deref())?;
    let payer = &body.payer;
    if payer.sub_openid.is_some() && party.sub_appid.is_none() {
        return Err(invalid("payer.sub_openid needs sub_appid"));
    }
    if trade == Trade::Jsapi && payer.openid.is_none() && payer.sub_openid.is_none() {
        return Err(invalid("payer.openid is missing"));
    }
    Ok(())
}

/// Checks the `scene_info` of a mainland order.
fn check_scene(trade: Trade, body: &PayBody) -> Result<(), Rejected> {
    let scene = body.scene_info.as_ref();
    let address = |scene: &SceneBody| scene.payer_client_ip.as_ref()?.parse::<IpAddr>().ok();
    if scene.is_some_and(|scene| address(scene).is_none()) {
        return Err(invalid("scene_info.payer_client_ip: an IPv4 or IPv6 address"));
    }
    if trade == Trade::Mweb && scene.is_none_or(|scene| scene.h5_info.is_none()) {
        return Err(invalid("scene_info: payer_client_ip and h5_info.type"));
    }
    Ok(())
}

pub(super) fn check_url(url: Option<&str>) -> Result<(), Rejected> {
    let fine = |url: &str| {
        let known = url.starts_with("https://") || url.starts_with("http://");
        known && url.len() <= 255 && !url.contains('?')
    };
    if url.is_none_or(fine) {
        return Ok(());
    }
    Err(invalid("notify_url: http or https, at most 255 characters, no query"))
}

fn is_id(text: &str, length: std::ops::RangeInclusive<usize>, others: &str) -> bool {
    let allowed = |char: char| char.is_ascii_alphanumeric() || others.contains(char);
    length.contains(&text.len()) && text.chars().all(allowed)
}

/// Decodes a percent-encoded part of a URL.
fn decoded(text: &str) -> Result<String, Rejected> {
    percent_decode(text.as_bytes()).ok_or_else(|| INVALID_REQUEST.into())
}
