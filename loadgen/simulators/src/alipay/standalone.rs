//! Signing without paying: the payer opens `alipay.user.agreement.page.sign`, and signs it.

use super::call::{Pay, Product};
use super::callback;
use super::error::{ACCESS_FORBIDDEN, INVALID_METHOD, Rejection, business, parameter};
use super::provider::Alipay;
use super::sign_up::Terms;
use super::value::{parse_time, yuan};
use crate::web::form::Form;
use crate::web::message::Reply;
use crate::web::payer::offers::signing_sheet;
use serde_json::Value;

const PAGE: &str = "alipays://platformapi/startapp?appId=60000157&appClearTop=false\
    &startMultApp=YES&sign_params=";
const EFFECT_MAX_S: u64 = 86_400;

/// Returns the signed query in a page's link, or in the arguments of `my.paySignCenter`.
pub(super) fn query_in(offer: &[u8]) -> Option<Form> {
    let offer = str::from_utf8(offer).ok()?;
    let arguments: Value = offer.parse().unwrap_or_default();
    let encoded = offer.strip_prefix(PAGE).or(arguments["signStr"].as_str())?;
    let once = Form::parse(format!("query={encoded}").as_bytes())?;
    Form::parse(once.get("query")?.as_bytes())
}

impl Alipay {
    /// Shows an offer to its payer.
    pub(super) fn open_signing(&mut self, form: &Form, now_ms: u64) -> Result<Reply, Rejection> {
        let max = self.accept_offer(form, now_ms)?.signing.map_or(0, |it| it.single_max);
        Ok(signing_sheet(format!("Recurring charges of up to ¥{}", yuan(max))))
    }

    /// Signs an offer for its payer.
    pub(super) fn sign_offer(&mut self, form: &Form, now_ms: u64) -> Result<(), Rejection> {
        let pay = self.accept_offer(form, now_ms)?;
        let at = self.base.book.add_signing(&pay, now_ms);
        let fields = pay.signing.as_deref().map(|terms| self.describe(at, terms));
        let callback =
            fields.and_then(|it| callback::for_agreement(&self.base.book, at, &it, now_ms));
        self.base.callbacks.extend(callback);
        Ok(())
    }

    fn accept_offer(&mut self, form: &Form, now_ms: u64) -> Result<Pay, Rejection> {
        let app = self.authenticate(form, now_ms)?;
        let account = self.acting_account(&app, form)?;
        if form.get("method") != Some("alipay.user.agreement.page.sign") {
            return Err(INVALID_METHOD);
        }
        if self.base.plan.no_standalone_signing {
            return Err(ACCESS_FORBIDDEN);
        }
        let content: Value =
            form.get("biz_content").and_then(|it| it.parse().ok()).unwrap_or_default();
        let made_ms = form.get("timestamp").and_then(parse_time).unwrap_or_default();
        let life_s = content.get("effect_time").map_or(Some(EFFECT_MAX_S), Value::as_u64);
        let life_s = life_s.filter(|it| *it <= EFFECT_MAX_S).ok_or(parameter("effect_time"))?;
        if now_ms > made_ms + life_s * 1_000 {
            return Err(parameter("the offer has expired"));
        }
        let terms =
            Terms::parse(&content, Product::Page, made_ms).ok_or(parameter("biz_content"))?;
        if self.is_in_force(&account.app_id, &terms) {
            return Err(business("AGREEMENT_ALREADY_EXIST", "协议已存在"));
        }
        let id = self.base.book.next_signing_id();
        let pay = Pay::of_signing(&account.app_id, id, form.get("notify_url"), terms);
        self.check_period(&pay).map(|()| pay)
    }
}
