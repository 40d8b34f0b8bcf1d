//! The simulated `gateway.do`: checks each call's common parameters and its signature.
//!
//! As at the real Alipay, `timestamp` may have any age, so a delayed request is still executed.

use super::config::Account;
use super::error::{INVALID_APP_ID, INVALID_SIGNATURE, Rejection, invalid, missing};
use super::value;
use crate::web::form::{self, Form};
use crate::web::keys::Suite;
use crate::web::message::Request;
use std::rc::Rc;

const UNREADABLE: Rejection = invalid("isv.invalid-parameter", "参数无效");
/// The maximum length of `notify_url` and `return_url`, in bytes.
const URL_MAX: usize = 256;

/// The parameters of query and body together.
pub(super) fn parameters(request: &Request<'_>) -> Result<Form, Rejection> {
    let query = request.url.split_once('?').map_or("", |(_, query)| query);
    let query = Form::parse(query.as_bytes()).ok_or(UNREADABLE)?;
    if request.method != "POST" || !request.header("content-type").starts_with(form::MEDIA_TYPE) {
        return Ok(query);
    }
    let names_charset = query.get("charset").is_some();
    let all = query.merge(request.body).ok_or(UNREADABLE)?;
    // Unless the query names the charset, the real Alipay reads the body as GBK.
    if names_charset || all.is_ascii() { Ok(all) } else { Err(INVALID_SIGNATURE) }
}

/// The account that signed these parameters.
pub(super) fn account<'k>(
    accounts: &'k [Rc<Account>],
    form: &Form,
    now_ms: u64,
) -> Result<&'k Rc<Account>, Rejection> {
    let app_id = form.get("app_id").ok_or(missing("isv.missing-app-id", "缺少AppID参数"))?;
    let account = accounts.iter().find(|it| it.app_id == app_id).ok_or(INVALID_APP_ID)?;
    let sign = form.get("sign").ok_or(missing("isv.missing-signature", "缺少签名参数"))?;
    validate(form, account.verifier.suite())?;
    validate_serials(account, form, now_ms)?;
    if !account.verifier.verifies(form.signed_text(&["sign"]).as_bytes(), sign) {
        return Err(INVALID_SIGNATURE);
    }
    Ok(account)
}

/// The value of `sign_type`.
pub(super) const fn sign_type(suite: Suite) -> &'static str {
    match suite {
        Suite::Rsa => "RSA2",
        Suite::Sm2 => "SM2",
    }
}

fn validate(form: &Form, suite: Suite) -> Result<(), Rejection> {
    let required = |name, sub_code| form.get(name).ok_or(missing(sub_code, "缺少必选参数"));
    let is_url = |url: &str| {
        url.len() <= URL_MAX && (url.starts_with("https://") || url.starts_with("http://"))
    };
    required("method", "isv.missing-method")?;
    let timestamp = required("timestamp", "isv.missing-timestamp")?;
    let rules = [
        (
            required("sign_type", "isv.missing-signature-type")? == sign_type(suite),
            "isv.invalid-signature-type",
        ),
        (required("version", "isv.missing-version")? == "1.0", "isv.invalid-parameter"),
        (value::parse_time(timestamp).is_some(), "isv.invalid-timestamp"),
        (
            form.get("charset").is_some_and(|it| it.eq_ignore_ascii_case("utf-8")),
            "isv.invalid-charset",
        ),
        (form.get("format").is_none_or(|it| it.eq_ignore_ascii_case("json")), "isv.invalid-format"),
        (form.get("notify_url").is_none_or(is_url), "isv.invalid-parameter"),
        (form.get("return_url").is_none_or(is_url), "isv.invalid-parameter"),
    ];
    let broken = rules.into_iter().find(|(holds, _)| !holds);
    broken.map_or(Ok(()), |(_, sub_code)| Err(invalid(sub_code, "参数无效")))
}

fn validate_serials(account: &Account, form: &Form, now_ms: u64) -> Result<(), Rejection> {
    const NO_SUCH: Rejection = invalid("isv.app-cert-not-exist", "应用公钥证书不存在");
    let (app, root) = (form.get("app_cert_sn"), form.get("alipay_root_cert_sn"));
    let Some(certified) = &account.certified else {
        return app.map_or(Ok(()), |_| Err(NO_SUCH));
    };
    let app = app.ok_or(missing("isv.missing-app-cert-sn", "缺少应用公钥证书序列号"))?;
    let root = root.ok_or(missing("isv.missing-alipay-root-cert-sn", "缺少支付宝根证书序列号"))?;
    if app != certified.app_cert_sn {
        return Err(NO_SUCH);
    }
    if root != certified.root_cert_sn {
        return Err(invalid("isv.invalid-alipay-root-cert-sn", "无效的支付宝根证书序列号"));
    }
    if now_ms > certified.expires_ms {
        return Err(invalid("isv.app-cert-expired", "应用公钥证书已经过期"));
    }
    Ok(())
}
