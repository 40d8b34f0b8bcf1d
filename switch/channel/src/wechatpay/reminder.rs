//! The advance notice of a renewal (预扣费通知), which WeChat Pay shows to the payer. The code calls
//! it a *reminder*. Its path has the contract's ID, so errors quote only codes.

use super::recurring::without_ids;
use super::request::{CURRENCY, Unsigned, signed};
use super::{WechatPay, platform, response};
use crate::agreement::Failure;
use crate::message::short_text;
use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent, Unverified};
use protocol::money::Amount;
use serde_json::{Value, json};

const RULES: &str = "; a notice needs a plan with notices, a time from 07:00 to 22:00 in Beijing, \
    and the same amount as any unused notice";

/// The notice of one contract's next charge.
#[derive(Clone)]
pub(super) struct Reminder {
    pub(super) contract_id: String,
    /// The most that the charge may take.
    pub(super) amount: Amount,
}

impl Reminder {
    pub(super) fn request(
        &self,
        wechat: &WechatPay,
        account: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        // This is the appid of the charge.
        let merchant = wechat.v2_sender(account).ok_or(Unsent::NoKeys)?.merchant;
        let (mchid, appid) = (merchant.mchid, merchant.appid);
        let (api, mut body) = match merchant.sub_mchid {
            None => ("papay", json!({ "mchid": mchid, "appid": appid })),
            Some(sub) => {
                ("partner-papay", json!({ "sp_mchid": mchid, "sp_appid": appid, "sub_mchid": sub }))
            }
        };
        body["estimated_amount"] = json!({ "amount": self.amount.minor(), "currency": CURRENCY });
        let path = format!("/v3/{api}/contracts/{}/notify", self.contract_id);
        Ok(signed(wechat.account(account)?.0, Unsigned::post(path, &body), now, nonce))
    }
}

/// Verifies a response. Returns its content for [`confirm`], or "" if it has none.
pub(super) fn verify(
    adapter: &dyn Adapter,
    account: &str,
    message: &HttpMessage<'_>,
    now: HostTime,
) -> Result<String, String> {
    let keys = adapter.downcast::<WechatPay>().and_then(|it| it.account(account).ok());
    match keys.map(|(keys, _)| platform::verify(&keys.platform, message, now)) {
        Some(Ok(())) => {
            let code = without_ids(&response::remark(message).code);
            Ok(json!({ "status": message.status, "code": code }).to_string())
        }
        // The body may be a proxy's error page. Returning `Err` would wrongly blame the keys.
        None | Some(Err(Unverified::Unsigned)) => Ok(String::new()),
        Some(Err(why)) => Err(format!("cannot verify WeChat Pay's response: {why}")),
    }
}

/// Checks that WeChat Pay has sent this notice, now or after an earlier copy of the request.
pub(super) fn confirm(content: &Value) -> Result<(), Failure> {
    let Some((status, code)) = content["status"].as_u64().zip(content["code"].as_str()) else {
        return Err(Failure::Unavailable("WeChat Pay's response is unsigned".into()));
    };
    let why = format!("WeChat Pay responded with {status} {}", short_text(code));
    match (status, code) {
        (204, _) | (_, "RESOURCE_ALREADY_EXISTS") => Ok(()),
        (400..=428, "INVALID_REQUEST") => Err(Failure::Rejected(why + RULES)),
        (400..=428, _) => Err(Failure::Rejected(why)),
        _ => Err(Failure::Unavailable(why)),
    }
}
