//! Offers to sign an agreement without paying, on Alipay's page or in a mini program.

use super::sellers::TOKEN;
use super::terms::{self, FIRST_DATE, MAX_AMOUNT, PERIOD, SCENE};
use super::{Alipay, request};
use crate::signing::{Form, LIFE_S, Signing, Terms, notify_url};
use crate::{Adapter, HostTime, Unsent, percent};
use books::Day;
use serde_json::json;

pub(crate) const TAGS: [&str; 4] = [SCENE, PERIOD, FIRST_DATE, MAX_AMOUNT];
const METHOD: &str = "alipay.user.agreement.page.sign";
/// Opens the page in Alipay's app: from another app, a browser or a QR code.
const PAGE: &str = "alipays://platformapi/startapp?appId=60000157&appClearTop=false\
    &startMultApp=YES&sign_params=";
const BEIJING_OFFSET_MIN: i16 = 8 * 60;

/// See [`Terms::check`].
pub(crate) fn check(all: &Terms) -> Result<&str, String> {
    match (&all.appid, &all.outerid) {
        (Some(_), _) => Err("appid: only WeChat Pay takes it".into()),
        (_, Some(_)) => Err("outerid: only WeChat Pay takes it".into()),
        (None, None) => Ok(read(all)?.scene),
    }
}

fn read(all: &Terms) -> Result<terms::Terms<'_>, String> {
    terms::Terms::read(|name| all.tag(name)).map_err(fault)
}

fn fault(tag: &str) -> String {
    format!("tags: `{tag}`: {}", terms::rule(tag).unwrap_or_default())
}

/// Returns the page's URL, or the arguments of `my.paySignCenter` as JSON.
pub(crate) fn offer(
    adapter: &dyn Adapter,
    account: &str,
    signing: &Signing,
    now: HostTime,
) -> Result<String, String> {
    let terms = read(&signing.terms)?;
    if terms.first_date.parse::<Day>().is_ok_and(|it| it < Day::local(now.0, BEIJING_OFFSET_MIN)) {
        return Err(fault(FIRST_DATE));
    }
    let sign = || {
        let alipay = adapter.downcast::<Alipay>().ok_or(Unsent::NoKeys)?;
        let mut content = terms.parameters(&alipay.shop, &signing.code);
        content["effect_time"] = LIFE_S.into();
        let callback = notify_url(&alipay.shop.callbacks);
        let common = [("notify_url", &*callback), (TOKEN, &*signing.token)];
        let keys = alipay.acting_account(account, &signing.token)?;
        request::signed(keys, METHOD, &content, &common, now)
    };
    let signed = sign().map_err(|why: Unsent| format!("account: {why}"))?;
    let query = percent::encode(&format!("{}&{signed}", request::CHARSET));
    Ok(match signing.terms.form {
        Form::Page => format!("{PAGE}{query}"),
        Form::MiniProgram => json!({ "signStr": query }).to_string(),
    })
}
