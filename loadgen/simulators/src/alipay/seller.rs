//! Sellers that have authorised a service provider. The token alone selects the seller.

use super::config::Account;
use super::error::{INVALID_TOKEN, Rejection, business};
use super::provider::{Alipay, CallResult};
use super::view::Member;
use crate::web::form::Form;
use serde::Deserialize;
use serde_json::json;
use std::rc::Rc;

const SELF_INVOKE: Rejection = Rejection {
    code: "40006",
    msg: "Insufficient Permissions",
    sub_code: "isv.self-invoke-forbidden",
    sub_msg: "此用户不允许自调用",
};

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seller {
    /// The `app_id` of the service provider.
    pub(super) provider: String,
    pub(super) seller_id: String,
    /// The seller's tokens, oldest first. Only the first that the fault plan has not revoked is
    /// valid.
    tokens: Vec<String>,
    /// The `app_auth_code` of each token, in the same order.
    #[serde(default)]
    codes: Vec<String>,
    #[serde(skip)]
    used_codes: Vec<String>,
}

/// The ID of a seller's own application.
pub(super) fn own_app(seller_id: &str) -> String {
    seller_id.replacen("2088", "2019", 1)
}

impl Alipay {
    pub(super) fn is_service_provider(&self, app: &Account) -> bool {
        self.keys.sellers.iter().any(|(seller, _)| seller.provider == app.app_id)
    }

    /// The account for which an authenticated application makes this call.
    pub(super) fn acting_account(
        &self,
        app: &Rc<Account>,
        form: &Form,
    ) -> Result<Rc<Account>, Rejection> {
        let is_about_itself = form.get("method").is_some_and(|it| it.starts_with("alipay.open."));
        match form.get("app_auth_token") {
            None if self.is_service_provider(app) && !is_about_itself => Err(SELF_INVOKE),
            None => Ok(Rc::clone(app)),
            Some(token) => match self.seller(app, token) {
                Some((seller, account)) if self.is_valid(seller, token) => Ok(Rc::clone(account)),
                _ => Err(INVALID_TOKEN),
            },
        }
    }

    /// `alipay.open.auth.token.app.query`
    pub(super) fn query_token(&self, app: &Account, token: &str) -> Result<CallResult, Rejection> {
        if !self.is_service_provider(app) {
            return Err(business("APP_NOT_ISV", "应用不是第三方应用"));
        }
        let unknown = business("AUTH_TOKEN_NOT_EXISTED", "授权令牌不存在");
        let (seller, _) = self.seller(app, token).ok_or(unknown)?;
        let status = if self.is_valid(seller, token) { "valid" } else { "invalid" };
        let (id, app_id) = (&seller.seller_id, own_app(&seller.seller_id));
        Ok(CallResult::unchanged(Member::success(
            json!({"user_id": id, "auth_app_id": app_id, "status": status}),
        )))
    }

    /// `alipay.open.auth.token.app`
    pub(super) fn exchange_code(
        &mut self,
        app: &Account,
        code: &str,
    ) -> Result<CallResult, Rejection> {
        let found = self.keys.sellers.iter_mut().find_map(|(seller, _)| {
            let token = seller.tokens.get(seller.codes.iter().position(|it| it == code)?)?.clone();
            Some((seller, token))
        });
        let (seller, token) = found.ok_or(business("AUTH_CODE_NOT_EXIST", "auth_code不存在"))?;
        if seller.provider != app.app_id {
            return Err(business("APP_ID_NOT_CONSISTENT", "应用AppId不一致"));
        }
        if seller.used_codes.iter().any(|it| it == code) {
            return Err(business("AUTH_CODE_NOT_VALID", "无效的auth_code"));
        }
        seller.used_codes.push(code.to_owned());
        let grant = json!({
            "app_auth_token": token, "user_id": seller.seller_id,
            "auth_app_id": own_app(&seller.seller_id), "expires_in": 31_536_000,
        });
        Ok(CallResult::changed(Member::success(json!({ "tokens": [grant] }))))
    }

    fn seller(&self, app: &Account, token: &str) -> Option<&(Seller, Rc<Account>)> {
        let mut sellers = self.keys.sellers.iter().filter(|(it, _)| it.provider == app.app_id);
        sellers.find(|(seller, _)| seller.tokens.iter().any(|it| it == token))
    }

    fn is_valid(&self, seller: &Seller, token: &str) -> bool {
        let revoked = &self.base.args.wechat.revoked;
        seller.tokens.iter().find(|it| !revoked.contains(it)).is_some_and(|it| it == token)
    }
}
