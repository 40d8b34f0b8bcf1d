//! WeChat as a payer uses it. The paths below `/payer/` stand for the app, and are not part of the
//! protocol.

pub(super) mod oauth;

use super::call::{Pay, Trade};
use super::keys::lines;
use super::provider::WechatPay;
use super::v2::{Message, signing};
use crate::web::entry::{Op, State};
use crate::web::form::Form;
use crate::web::keys::Suite;
use crate::web::message::{Reaction, Reply, Request};
use crate::web::payer::offers::{OPEN, SIGN};
use oauth::{ACCESS_TOKEN, AUTHORIZE, is_in_wechat, openid};
use serde_json::Value;
use std::time::Duration;

/// A result whose error is the message shown to the payer.
type AppResult<T> = Result<T, &'static str>;

impl WechatPay {
    /// Handles a payer's request, without faults. Returns `None` for requests to the payment API.
    pub(super) fn for_payer(&mut self, request: &Request<'_>, now_ms: u64) -> Option<Reaction> {
        let (path, query) = request.url.split_once('?').unwrap_or((request.url, ""));
        let result = match (request.method, path) {
            ("GET", AUTHORIZE) => Ok(self.oauth.as_mut()?.authorize(request, query, now_ms)),
            ("GET", ACCESS_TOKEN) => Ok(self.oauth.as_mut()?.access_token(query, now_ms)),
            ("POST", SIGN) => self.sign_offer(request, now_ms),
            ("POST", OPEN) if signing::is_offer(request.body) => self.open_signing(request, now_ms),
            ("POST", OPEN) => self.open_offer(request, now_ms),
            ("POST", _) => self.pay_manually(path.strip_prefix("/payer/pay/")?, now_ms),
            _ => return None,
        };
        let reply = result.unwrap_or_else(|why| Reply::new(409, "text/plain", why));
        Some(match self.base.flush() {
            true => Reaction::Reply(reply, Duration::ZERO),
            false => Reaction::Lost { closes: true },
        })
    }

    fn open_offer(&self, request: &Request<'_>, now_ms: u64) -> AppResult<Reply> {
        if let Some(id) = request.body.strip_prefix(b"weixin://wxpay/bizpayurl?pr=") {
            return Ok(self.base.cashier(self.offered(id, Trade::Native, now_ms)?, None, None));
        }
        let Some(query) = request.body.strip_prefix(b"https://h5.example/pay?") else {
            let parameters: Value = serde_json::from_slice(request.body).unwrap_or_default();
            return match parameters["package"] == "Sign=WXPay" {
                true => self.open_app(&parameters, now_ms),
                false => self.open_jsapi(request, &parameters, now_ms),
            };
        };
        if is_in_wechat(request) {
            return Err("Open this order outside WeChat");
        }
        if request.header("referer").is_empty() {
            return Err("An H5 payment needs a Referer");
        }
        let form = Form::parse(query).unwrap_or_default();
        let id = form.get("prepay_id").unwrap_or_default().as_bytes();
        let back = form.get("redirect_url");
        Ok(self.base.cashier(self.offered(id, Trade::Mweb, now_ms)?, back, back))
    }

    /// Opens an order from the parameters of the app SDK's `PayReq`.
    fn open_app(&self, parameters: &Value, now_ms: u64) -> AppResult<Reply> {
        let field = |name: &str| parameters[name].as_str().unwrap_or_default();
        let at = self.offered(field("prepayid").as_bytes(), Trade::App, now_ms)?;
        let Pay { party, global, .. } = &self.base.book.order(at).terms;
        let signed =
            lines(&["appid", "timestamp", "noncestr", "prepayid"].map(|it| field(it).as_bytes()));
        if !self.is_signed(at, parameters, &signed, "sign") {
            return Err("The payment's signature is invalid");
        }
        let named = (field("appid"), field("partnerid"));
        // Abroad, the `partnerid` is always the institution.
        let sub_partner =
            if global.is_some() { Some(&party.mchid) } else { party.sub_mchid.as_ref() };
        let of_sub = party.sub_appid.as_deref().zip(sub_partner.map(String::as_str));
        if named != (&*party.appid, &*party.mchid) && Some(named) != of_sub {
            return Err("The appid does not belong to the partnerid");
        }
        Ok(self.base.cashier(at, None, None))
    }

    /// Opens an order from the parameters of `getBrandWCPayRequest`.
    fn open_jsapi(
        &self,
        request: &Request<'_>,
        parameters: &Value,
        now_ms: u64,
    ) -> AppResult<Reply> {
        let field = |name: &str| parameters[name].as_str().unwrap_or_default();
        let id = field("package").strip_prefix("prepay_id=").unwrap_or_default();
        let at = self.offered(id.as_bytes(), Trade::Jsapi, now_ms)?;
        let pay = &self.base.book.order(at).terms;
        let signed =
            lines(&["appId", "timeStamp", "nonceStr", "package"].map(|it| field(it).as_bytes()));
        let sign_type = if pay.is_v2 { "MD5" } else { "RSA" };
        if field("signType") != sign_type || !self.is_signed(at, parameters, &signed, "paySign") {
            return Err("The payment's signature is invalid");
        }
        if pay.openid != Some(openid(request, field("appId"))) {
            return Err("The order was made for another user");
        }
        Ok(self.base.cashier(at, None, None))
    }

    /// Verifies the signature in the parameter `name`. API v3 signs the text `signed` with RSA, and
    /// API v2 all other parameters with its key.
    fn is_signed(&self, at: u32, parameters: &Value, signed: &[u8], name: &str) -> bool {
        let pay = &self.base.book.order(at).terms;
        let Some(account) = self.keys.account(&pay.party.mchid) else { return false };
        let signature = parameters[name].as_str().unwrap_or_default();
        if !pay.is_v2 {
            // No source says that WeChat accepts SM2 here.
            let key = &account.certificate.verifier;
            return key.suite() == Suite::Rsa && key.verifies(signed, signature);
        }
        let mut message = Message::default();
        for (field, value) in parameters.as_object().into_iter().flatten().filter(|it| it.0 != name)
        {
            message.set(field, value.as_str().unwrap_or_default());
        }
        account.api_v2_key.as_ref().is_some_and(|key| message.signature("MD5", key) == signature)
    }

    fn offered(&self, id: &[u8], trade: Trade, now_ms: u64) -> AppResult<u32> {
        let at = self.base.offers.find(id, now_ms);
        let at = at.filter(|at| self.base.book.order(*at).terms.trade == trade);
        self.payable(at.ok_or("The offer is unknown or has expired")?, now_ms)
    }

    fn pay_manually(&mut self, id: &str, now_ms: u64) -> AppResult<Reply> {
        self.base.book.advance(now_ms);
        let at = self.keys.accounts.iter().find_map(|it| self.base.book.find_order(&it.mchid, id));
        let at = self.payable(at.ok_or("There is no such order")?, now_ms)?;
        // A recurring charge that is going to fail has no payer who could change that.
        let order = self.base.book.order(at);
        let due = order.next.first().filter(|_| order.state == State::Accept);
        let end = due.map_or(State::Success, |it| it.1);
        self.base.book.update(at, Op::Charge, end, Vec::new(), now_ms);
        Ok(Reply::new(204, "text/plain", ""))
    }

    fn payable(&self, at: u32, now_ms: u64) -> AppResult<u32> {
        let order = self.base.book.order(at);
        match order.state {
            State::Success => Err("The order is already paid"),
            state if !state.is_open() => Err("The order is closed"),
            _ if order.terms.expires_ms.is_some_and(|ms| ms <= now_ms) => {
                Err("The order has expired")
            }
            _ => Ok(at),
        }
    }
}
