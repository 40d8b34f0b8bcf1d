//! Agreements that payers sign: their terms, query, cancellation and callback.
//!
//! An agreement appears some time after its signing, and outlives any refund. `--older-forms`
//! selects the other reading wherever Alipay's documents conflict.

use super::call::{Pay, Product};
use super::error::{Rejection, business, parameter};
use super::provider::{Alipay, CallResult};
use super::value::{DAY_MS, parse_time, parse_yuan};
use super::view::{BUYER_ID, Member};
use crate::test_values::TestValue;
use crate::web::{hash64, time};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const LAG_MS: u64 = 1_000;
const PERSONAL_PRODUCT: &str = "CYCLE_PAY_AUTH_P";
const INVALID: Rejection = business("INVALID_PARAMETER", "参数有误");
const NOT_EXIST: Rejection = business("USER_AGREEMENT_NOT_EXIST", "用户协议不存在");

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Terms {
    external_no: String,
    scene: String,
    /// The start of the first charge's day, in Unix milliseconds.
    first_ms: u64,
    /// The largest charge, in fen.
    pub(super) single_max: i64,
    period: u64,
    in_days: bool,
}

impl Terms {
    /// Reads `agreement_sign_params`.
    pub(super) fn parse(params: &Value, product: Product, created_ms: u64) -> Option<Self> {
        let rule = &params["period_rule_params"];
        let (scene, date) = (params["sign_scene"].as_str()?, rule["execute_time"].as_str()?);
        let external_no = params["external_agreement_no"].as_str()?;
        let period = rule["period"].as_u64().or_else(|| rule["period"].as_str()?.parse().ok())?;
        let first_ms = parse_time(&format!("{date} 00:00:00"))?;
        let in_days = rule["period_type"] == "DAY";
        let is_valid = matches!(product, Product::App | Product::Jsapi | Product::Page)
            && matches!(params["product_code"].as_str()?, "GENERAL_WITHHOLDING" | "CYCLE_PAY_AUTH")
            && params["personal_product_code"] == PERSONAL_PRODUCT
            && params["access_params"]["channel"] == "ALIPAYAPP"
            && scene.starts_with("INDUSTRY|")
            && (1..=32).contains(&external_no.len())
            && external_no.bytes().all(|it| it.is_ascii_alphanumeric())
            && (1..1_000).contains(&period)
            && created_ms < first_ms + DAY_MS
            && (in_days || rule["period_type"] == "MONTH" && time::beijing(first_ms).day() <= 28);
        is_valid.then_some(Self {
            external_no: external_no.to_owned(),
            scene: scene.to_owned(),
            first_ms,
            single_max: parse_yuan(rule["single_amount"].as_str()?)?,
            period,
            in_days,
        })
    }
}

/// How a request names an agreement.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Key {
    agreement_no: Option<String>,
    external_agreement_no: String,
    sign_scene: String,
    personal_product_code: String,
    alipay_user_id: Option<String>,
}

impl Key {
    pub(super) fn id(&self) -> &str {
        self.agreement_no.as_ref().unwrap_or(&self.external_agreement_no)
    }
}

impl Alipay {
    fn follows_older_documents(&self, id: &str) -> bool {
        self.has_older_form(hash64(id.as_bytes()))
    }

    pub(super) fn check_period(&self, pay: &Pay) -> Result<(), Rejection> {
        match &pay.signing {
            Some(it)
                if it.in_days && it.period < 7 && self.follows_older_documents(&it.external_no) =>
            {
                Err(parameter("period: at least 7 days"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the terms that an order's payer has signed by `now_ms`, even if they have ended.
    pub(super) fn signed(&self, at: u32, now_ms: u64) -> Option<&Terms> {
        let order = self.base.book.order(at);
        order.terms.signing.as_deref().filter(|_| {
            (1..=now_ms - LAG_MS).contains(&order.agreed_ms())
                && self.base.args.test_value(order.terms.total) != Some(TestValue::Unsigned)
        })
    }

    /// Whether the account has an agreement with the external ID of these terms.
    pub(super) fn is_in_force(&self, account: &str, terms: &Terms) -> bool {
        let book = &self.base.book;
        (0..book.len().0 as u32).any(|at| {
            self.signed(at, u64::MAX).is_some_and(|it| it.external_no == terms.external_no)
                && book.order(at).terms.app_id == account
                && !book.order(at).agreement_ended
        })
    }

    fn agreement_no(&self, at: u32) -> String {
        format!("{}55{at:010}", &time::digits(self.base.book.order(at).agreed_ms())[..8])
    }

    /// Finds the order with which the account's agreement `id` was signed.
    pub(super) fn find_signed(
        &self,
        account: &str,
        id: &str,
        now_ms: u64,
    ) -> Option<(u32, &Terms)> {
        let (book, at) = (&self.base.book, id.get(10..)?.parse::<u32>().ok()?);
        let exists = (at as usize) < book.len().0 && self.agreement_no(at) == id;
        (exists && book.order(at).terms.app_id == account).then_some(())?;
        Some((at, self.signed(at, now_ms)?))
    }

    fn find_agreement(&self, account: &str, key: &Key, now_ms: u64) -> Option<(u32, &Terms)> {
        if let Some(id) = &key.agreement_no {
            return self.find_signed(account, id, now_ms);
        }
        let orders = (0..self.base.book.len().0 as u32).rev();
        orders.filter_map(|at| Some((at, self.signed(at, now_ms)?))).find(|(at, terms)| {
            (&terms.external_no, &terms.scene) == (&key.external_agreement_no, &key.sign_scene)
                && self.base.book.order(*at).terms.app_id == account
                && key.personal_product_code == PERSONAL_PRODUCT
                && key.alipay_user_id.as_deref().is_none_or(|it| it == BUYER_ID)
        })
    }

    /// Returns when the next period begins. Each paid charge but `except` has used up one period.
    pub(super) fn due_ms(&self, at: u32, terms: &Terms, except: &str) -> u64 {
        let (book, id) = (&self.base.book, self.agreement_no(at));
        let charges = (at..book.len().0 as u32).map(|at| book.order(at)).filter(|it| {
            it.paid_ms > 0 && it.terms.agreement_no == id && it.terms.out_trade_no != except
        });
        (0..charges.count() as u64 * terms.period).fold(terms.first_ms, |ms, _| {
            ms + DAY_MS * if terms.in_days { 1 } else { time::beijing(ms).days_in_month() as u64 }
        })
    }

    /// The fields that the query and the callback share.
    pub(super) fn describe(&self, at: u32, terms: &Terms) -> [(&'static str, String); 5] {
        [
            ("agreement_no", self.agreement_no(at)),
            ("external_agreement_no", terms.external_no.clone()),
            ("personal_product_code", PERSONAL_PRODUCT.to_owned()),
            ("sign_scene", terms.scene.clone()),
            ("status", "NORMAL".to_owned()),
        ]
    }

    /// `alipay.user.agreement.query`
    pub(super) fn query_agreement(
        &self,
        account: &str,
        key: &Key,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let is_older = self.follows_older_documents(key.id());
        if is_older && key.agreement_no.is_none() && key.alipay_user_id.is_none() {
            return Err(INVALID);
        }
        let (at, terms) = self.find_agreement(account, key, now_ms).ok_or(NOT_EXIST)?;
        if self.base.book.order(at).agreement_ended {
            let ended = business("AGREEMENT_HAS_UNSIGNED", "协议已解约");
            return Err(if is_older { NOT_EXIST } else { ended });
        }
        let member = Member::success(Value::from_iter(self.describe(at, terms)));
        Ok(CallResult::unchanged(
            member.with("next_deduct_time", &time::plain(self.due_ms(at, terms, ""))[..10]),
        ))
    }

    /// `alipay.user.agreement.unsign`
    pub(super) fn unsign(
        &mut self,
        account: &str,
        key: &Key,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        key.agreement_no.as_ref().or(key.alipay_user_id.as_ref()).ok_or(INVALID)?;
        let is_older = self.follows_older_documents(key.id());
        let code = if is_older { "AGREEMENT_NOT_EXSIT" } else { "AGREEMENT_NOT_EXIST" };
        let found = self.find_agreement(account, key, now_ms).map(|(at, _)| at);
        let found = found.filter(|at| !self.base.book.order(*at).agreement_ended);
        self.base.book.unsign(found.ok_or(business(code, "协议不存在"))?, now_ms);
        Ok(CallResult::changed(Member::success(json!({}))))
    }
}
