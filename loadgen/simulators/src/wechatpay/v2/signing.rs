//! Signing without paying (纯签约): the payer opens the merchant's signed offer, and signs it.

use super::contracts::key;
use super::message::Message;
use crate::web::form::Form;
use crate::web::message::{Reply, Request};
use crate::web::payer::offers::signing_sheet;
use crate::wechatpay::call::{Call, Pay};
use crate::wechatpay::payer::oauth::{is_in_wechat, openid};
use crate::wechatpay::provider::WechatPay;
use serde_json::Value;

/// WeChat Pay's mini program for signing, and its page.
const PROGRAM: [&str; 2] = ["wxbd687630cd02ce1d", "pages/index/index"];
const PAGES: [&str; 2] = ["/papay/entrustweb?", "/papay/partner/entrustweb?"];
const URL_MAX: usize = 1_024;
const TIMESTAMP_LIFE_S: u64 = 300;

/// Whether a text is an offer to sign, even an invalid one.
pub(crate) fn is_offer(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    text.contains("\"extraData\"") || PAGES.iter().any(|page| text.contains(page))
}

/// Reads the fields of a page's URL.
fn page_fields(url: &str) -> Option<Message> {
    let is_upper = |it: &str| it.bytes().take(2).all(|digit| !digit.is_ascii_lowercase());
    (url.len() <= URL_MAX && url.split('%').skip(1).all(is_upper)).then_some(())?;
    let (form, mut fields) = (Form::parse(url.split_once('?')?.1.as_bytes())?, Message::default());
    form.fields().for_each(|(name, value)| _ = fields.set(name, value));
    url.contains(PAGES[usize::from(form.get("sub_mch_id").is_some())]).then_some(fields)
}

/// Reads the fields in the arguments of `wx.navigateToMiniProgram`.
fn program_fields(json: &str) -> Option<Message> {
    let (arguments, mut fields): (Value, _) = (json.parse().ok()?, Message::default());
    (arguments["appId"] == PROGRAM[0] && arguments["path"] == PROGRAM[1]).then_some(())?;
    for (name, value) in arguments["extraData"].as_object()? {
        fields.set(name, value.as_str()?);
    }
    Some(fields)
}

impl WechatPay {
    /// Shows an offer to its payer, who may then abandon it.
    pub(crate) fn open_signing(
        &mut self,
        request: &Request<'_>,
        now_ms: u64,
    ) -> Result<Reply, &'static str> {
        let pay = self.accept_offer(request, now_ms)?;
        let signing = pay.signing().ok_or("The offer has no contract")?;
        self.contracts.opened.insert(key(&pay.party, &[&signing.plan, &signing.code]));
        Ok(signing_sheet(format!("Plan {} for {}", signing.plan, signing.display_account)))
    }

    /// Signs an offer for its payer.
    pub(crate) fn sign_offer(
        &mut self,
        request: &Request<'_>,
        now_ms: u64,
    ) -> Result<Reply, &'static str> {
        let pay = self.accept_offer(request, now_ms)?;
        let at = self.base.book.add_signing(&pay, now_ms);
        self.contracts.index(&self.base.book, at);
        let callback =
            pay.signing().and_then(|it| self.contract_callback(at, "ADD", &it.notify_url, now_ms));
        self.base.callbacks.extend(callback);
        Ok(Reply::new(204, "text/plain", ""))
    }

    /// Checks that this payer can sign the offer in the request's body, and returns its terms.
    fn accept_offer(&self, request: &Request<'_>, now_ms: u64) -> Result<Pay, &'static str> {
        let text = str::from_utf8(request.body).unwrap_or_default();
        let is_page = !text.starts_with('{');
        let fields = if is_page { page_fields(text) } else { program_fields(text) };
        let fields = fields.ok_or("The offer is malformed")?;
        if is_page && !is_in_wechat(request) {
            return Err("Open this page in WeChat");
        }
        if is_page && self.is_harsh() && request.header("referer").is_empty() {
            return Err("Open this page from the merchant's page, and not from a QR code");
        }
        let mut pay =
            fields.offer(is_page).map_err(|_| "A parameter is missing, unknown or invalid")?;
        let account = self.keys.account(&pay.party.mchid).ok_or("The merchant is unknown")?;
        if account
            .api_v2_key
            .as_ref()
            .is_none_or(|it| fields.signature("MD5", it) != fields.get("sign"))
        {
            return Err("The offer's signature is invalid");
        }
        let made_s = fields.get("timestamp").parse::<u64>().unwrap_or_default();
        if made_s.abs_diff(now_ms / 1_000) > TIMESTAMP_LIFE_S {
            return Err("The offer has expired");
        }
        let call = Call::Pay(Box::new(pay.clone()));
        account.check_access(&call, &pay.party).map_err(|it| it.rejection.message)?;
        pay.openid = Some(openid(request, &pay.party.appid));
        pay.out_trade_no = self.base.book.next_signing_id();
        match pay
            .signing()
            .is_some_and(|it| self.can_sign(&pay, it) && !self.has_contract(&pay, it))
        {
            true => Ok(pay),
            false => Err("The plan is unknown, or this offer or payer has already signed it"),
        }
    }
}
