//! Parses a merchant's request to UnionPay, and validates its fields.

use super::code::{BAD_CARD, Code, NOT_ALLOWED};
use crate::web::book::Terms;
use crate::web::form::Form;
use crate::web::time;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

pub(super) const FRONTEND: &str = "/gateway/api/frontTransReq.do";
pub(super) const BACKEND: &str = "/gateway/api/backTransReq.do";
pub(super) const APP: &str = "/gateway/api/appTransReq.do";
pub(super) const QUERY: &str = "/gateway/api/queryTrans.do";
/// The path for bill downloads. The real UnionPay serves them from a separate host.
pub(super) const FILE: &str = "/";

/// The fields of every request, response and callback.
pub(super) const COMMON: [(&str, &str); 4] =
    [("version", "5.1.0"), ("encoding", "UTF-8"), ("signMethod", "01"), ("accessType", "0")];
const BIZ_TYPES: [&str; 2] = [Product::Code.biz_type(), Product::App.biz_type()];

/// A request.
pub(super) enum Call {
    Purchase(Purchase),
    Refund(Refund),
    Query(TxnKey),
    /// A reversal of the barcode payment with this key.
    Reversal(TxnKey),
    /// The settlement file of a day, `MMDD`.
    File {
        mer_id: String,
        settle_date: String,
    },
}

/// The fields that together identify a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TxnKey {
    pub(super) mer_id: String,
    pub(super) order_id: String,
    /// `YYYYMMDDhhmmss`
    pub(super) txn_time: u64,
}

/// A payment method. `Code` is a barcode payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Product {
    Code,
    Qr,
    App,
    Page,
}

/// A barcode payment, or an order that waits for its payer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Purchase {
    pub(super) name: TxnKey,
    pub(super) product: Product,
    pub(super) total: i64,
    pub(super) back_url: String,
    pub(super) pay_timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) req_reserved: Option<String>,
}

pub(super) struct Refund {
    pub(super) name: TxnKey,
    /// The `queryId` of its purchase.
    pub(super) original: String,
    pub(super) biz_type: String,
    pub(super) amount: i64,
    pub(super) back_url: String,
}

impl Product {
    pub(super) const fn sub_type(self) -> &'static str {
        match self {
            Self::Code => "06",
            Self::Qr => "07",
            Self::App | Self::Page => "01",
        }
    }

    pub(super) const fn biz_type(self) -> &'static str {
        match self {
            Self::Code | Self::Qr => "000000",
            Self::App | Self::Page => "000201",
        }
    }
}

impl Terms for Purchase {
    fn account(&self) -> (&str, Option<&str>) {
        (&self.name.mer_id, None)
    }

    fn id(&self) -> &str {
        &self.name.order_id
    }

    fn total(&self) -> i64 {
        self.total
    }

    fn is_barcode(&self) -> bool {
        self.product == Product::Code
    }
}

impl Call {
    pub(super) fn parse(path: &str, form: &Form) -> Result<Self, Code> {
        let fields = Fields(form);
        for (name, value) in COMMON {
            fields.get(name, |text| text.eq_ignore_ascii_case(value))?;
        }
        fields.one_of("bizType", &BIZ_TYPES)?;
        match (path, fields.digits("txnType", 2..=2)?, fields.digits("txnSubType", 2..=2)?) {
            (BACKEND, "01", "06") => fields.purchase(Product::Code),
            (BACKEND, "01", "07") => fields.purchase(Product::Qr),
            (APP, "01", "01") => fields.purchase(Product::App),
            (FRONTEND, "01", "01") => fields.purchase(Product::Page),
            (BACKEND, "04", "00") => fields.refund(),
            (BACKEND, "99", "01") => fields.reversal(),
            (QUERY, "00", "00") => fields.txn_key().map(Self::Query),
            (FILE, "76", "01") => fields.file(),
            _ => Err(NOT_ALLOWED),
        }
    }
}

struct Fields<'a>(&'a Form);

impl Fields<'_> {
    fn purchase(&self, product: Product) -> Result<Call, Code> {
        self.one_of("bizType", &[product.biz_type()])?;
        self.one_of("channelType", &["07", "08"])?;
        self.one_of("currencyCode", &["156"])?;
        self.0.get("frontUrl").map(|_| self.url("frontUrl")).transpose()?;
        if product == Product::Code {
            self.alnum("termId", 8..=8)?;
            if !self.digits("qrNo", 19..=19)?.starts_with("62") {
                return Err(BAD_CARD);
            }
        }
        Ok(Call::Purchase(Purchase {
            name: self.txn_key()?,
            product,
            total: self.amount()?,
            back_url: self.url("backUrl")?,
            req_reserved: self.0.get("reqReserved").map(str::to_owned),
            pay_timeout_ms: self
                .0
                .get("payTimeout")
                .map(|_| self.time("payTimeout"))
                .transpose()?,
        }))
    }

    fn refund(&self) -> Result<Call, Code> {
        self.one_of("channelType", &["07", "08"])?;
        Ok(Call::Refund(Refund {
            name: self.txn_key()?,
            original: self.alnum("origQryId", 21..=21)?.to_owned(),
            biz_type: self.one_of("bizType", &BIZ_TYPES)?.to_owned(),
            amount: self.amount()?,
            back_url: self.url("backUrl")?,
        }))
    }

    fn reversal(&self) -> Result<Call, Code> {
        self.one_of("bizType", &[Product::Code.biz_type()])?;
        self.one_of("channelType", &["07", "08"])?;
        self.txn_key().map(Call::Reversal)
    }

    fn file(&self) -> Result<Call, Code> {
        self.one_of("fileType", &["00"])?;
        self.time("txnTime")?;
        Ok(Call::File {
            mer_id: self.alnum("merId", 15..=15)?.to_owned(),
            settle_date: self.digits("settleDate", 4..=4)?.to_owned(),
        })
    }

    fn txn_key(&self) -> Result<TxnKey, Code> {
        let (id, time) = ("orderId", "txnTime");
        self.time(time)?;
        Ok(TxnKey {
            mer_id: self.alnum("merId", 15..=15)?.to_owned(),
            order_id: self.alnum(id, 8..=40)?.to_owned(),
            txn_time: self.digits(time, 14..=14)?.parse().map_err(|_| Code::malformed(time))?,
        })
    }

    fn amount(&self) -> Result<i64, Code> {
        let fen = self.digits("txnAmt", 1..=12)?.parse().ok();
        fen.filter(|fen| *fen > 0).ok_or(Code::malformed("txnAmt"))
    }

    /// Parses a field in Beijing time into Unix milliseconds.
    fn time(&self, name: &'static str) -> Result<u64, Code> {
        time::parse_beijing(time::DIGITS, self.digits(name, 14..=14)?).ok_or(Code::malformed(name))
    }

    fn url(&self, name: &'static str) -> Result<String, Code> {
        let is_url = |text: &str| text.starts_with("http://") || text.starts_with("https://");
        self.get(name, |text| is_url(text) && text.len() <= 256).map(str::to_owned)
    }

    fn digits(&self, name: &'static str, length: RangeInclusive<usize>) -> Result<&str, Code> {
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        self.get(name, |text| length.contains(&text.len()) && is_number(text))
    }

    fn alnum(&self, name: &'static str, length: RangeInclusive<usize>) -> Result<&str, Code> {
        let is_alnum = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        self.get(name, |text| length.contains(&text.len()) && is_alnum(text))
    }

    fn one_of(&self, name: &'static str, values: &[&str]) -> Result<&str, Code> {
        self.get(name, |text| values.contains(&text))
    }

    fn get(&self, name: &'static str, fits: impl Fn(&str) -> bool) -> Result<&str, Code> {
        let text = self.0.get(name).ok_or(Code::missing(name))?;
        fits(text).then_some(text).ok_or(Code::malformed(name))
    }
}
