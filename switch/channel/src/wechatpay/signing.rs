//! Offers to sign a contract without paying (纯签约), on a page inside WeChat or in a mini program.

use super::WechatPay;
use super::recurring::{ACCOUNT_FAULT, PLAN_FAULT, SIGN_ACCOUNT, SIGN_PLAN, is_plan};
use super::request::{Flow, sanitise};
use super::v2::Caller;
use super::v2::request::request_serial;
use crate::signing::{Form, Signing, Terms, notify_url};
use crate::{Adapter, HostTime, Unsent, form};
use protocol::channel::kind;
use serde_json::json;

pub(crate) const TAGS: [&str; 2] = [SIGN_PLAN, SIGN_ACCOUNT];
/// WeChat Pay's own mini program, in which the payer signs.
const PROGRAM: &str = "wxbd687630cd02ce1d";
/// The longest displayed account and `outerid`, in bytes because the documents give no unit.
const NAME_MAX: usize = 32;
const URL_MAX: usize = 1024;

/// See [`Terms::check`].
pub(crate) fn check(terms: &Terms) -> Result<&str, String> {
    let plan = terms.tag(SIGN_PLAN).filter(|it| is_plan(it.as_bytes())).ok_or(PLAN_FAULT)?;
    terms.tag(SIGN_ACCOUNT).filter(|it| !it.trim().is_empty()).ok_or(ACCOUNT_FAULT)?;
    // It identifies a contract, so it must reach WeChat Pay unchanged.
    let is_valid = |it: &str| !it.is_empty() && sanitise(it.trim(), NAME_MAX) == it;
    match terms.outerid.as_deref().is_none_or(is_valid) {
        true => Ok(plan),
        false => Err("outerid: expected 1 to 32 bytes, without emoji or outer spaces".into()),
    }
}

/// Returns the page's URL, or the arguments of `wx.navigateToMiniProgram` as JSON.
pub(crate) fn offer(
    adapter: &dyn Adapter,
    account: &str,
    Signing { terms, code, .. }: &Signing,
    now: HostTime,
) -> Result<String, String> {
    let wechat = adapter.downcast::<WechatPay>().ok_or_else(no_keys)?;
    let caller = caller(wechat, account, terms.appid.as_deref())?;
    let page = |value: &'static str| if terms.form == Form::Page { value } else { "" };
    let name = sanitise(terms.tag(SIGN_ACCOUNT).unwrap_or_default().trim(), NAME_MAX);
    let (serial, timestamp) =
        (request_serial(code.as_str()).to_string(), now.seconds().to_string());
    let callback = notify_url(&wechat.shop.callbacks);
    let fields = caller.signed_fields([
        ("plan_id", terms.tag(SIGN_PLAN).unwrap_or_default()),
        ("contract_code", code.as_str()),
        ("request_serial", &*serial),
        ("contract_display_account", &*name),
        ("outerid", terms.outerid.as_deref().unwrap_or_default()),
        ("notify_url", &*callback),
        ("timestamp", &*timestamp),
        ("version", page("1.0")),
        ("return_web", page("1")),
    ]);
    if terms.form == Form::MiniProgram {
        let arguments =
            json!({ "appId": PROGRAM, "path": "pages/index/index", "extraData": fields });
        return Ok(arguments.to_string());
    }
    let partner = caller.merchant.sub_mchid.map_or("", |_| "/partner");
    // Every decoder reads `%20` as a space, but not every one reads `+` so.
    let query = form::encode(fields.iter().map(|it| (&**it.0, &**it.1))).replace('+', "%20");
    let url = format!("{}/papay{partner}/entrustweb?{query}", wechat.shop.access);
    match url.len() <= URL_MAX {
        true => Ok(url),
        false => Err("tags: the page's URL would exceed 1,024 bytes; shorten the texts".into()),
    }
}

/// Chooses the appids as for a JSAPI payment.
fn caller<'a>(
    wechat: &'a WechatPay,
    account: &'a str,
    appid: Option<&str>,
) -> Result<Caller<'a>, String> {
    let (keys, merchant) = wechat.account(account).map_err(|_| no_keys())?;
    let chosen =
        keys.apps.select(&wechat.shop.appid, merchant, Flow::Jsapi, appid.map(str::as_bytes));
    let chosen = chosen
        .ok()
        .filter(|it| appid.is_none_or(|id| id == it.sub_appid.unwrap_or(it.appid)))
        .ok_or("appid: the keys of the `agreement` channel list no such appid for pages")?;
    keys.v2_caller(chosen, kind::QUERY).ok_or_else(no_keys)
}

fn no_keys() -> String {
    format!("account: {}", Unsent::NoKeys)
}
