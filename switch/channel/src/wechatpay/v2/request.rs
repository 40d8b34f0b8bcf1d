//! Builds and signs API v2 requests.

use super::Caller;
use crate::wechatpay::Shop;
use crate::wechatpay::request::{CURRENCY, rfc3339, sanitise, subject};
use crate::xml::{self, Fields};
use crate::{Call, HostTime, HttpRequest, ProviderCall, Unsent};
use protocol::channel::kind;
use serde_json::json;

const QUERY: &str = "/pay/orderquery";
/// The longest device ID, goods tag and store ID, in bytes.
const ID_MAX: usize = 32;

type Field = (&'static str, String);

impl Caller<'_> {
    pub(in crate::wechatpay) fn request(
        &self,
        shop: &Shop,
        call: &ProviderCall<'_>,
        expiry: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent> {
        if call.request.currency.as_str() != CURRENCY {
            return Err(Unsent::Unsupported("the currency is not CNY"));
        }
        let sign = |path, fields| self.signed(path, call.request.charge_no.as_str(), fields, nonce);
        Ok(match call.request.kind {
            kind::CHARGE => Call::Send(sign("/pay/micropay", self.charge(shop, call, expiry)?)),
            kind::REVERSE => Call::SendAs(
                sign("/secapi/pay/reverse", Vec::new()),
                self.credentials.certificate.clone(),
            ),
            _ => Call::Send(sign(QUERY, Vec::new())),
        })
    }

    /// Queries an ID that is too short for any payment.
    pub(in crate::wechatpay) fn probe(&self, nonce: &[u8; 16]) -> HttpRequest {
        self.signed(QUERY, "PAYSWITCHPROBE", Vec::new(), nonce)
    }

    fn charge(
        &self,
        shop: &Shop,
        call: &ProviderCall<'_>,
        expiry: HostTime,
    ) -> Result<Vec<Field>, Unsent> {
        let missing = Unsent::Unsupported("the payer's details are not available at this site");
        let payer = call.payer.as_ref().ok_or(missing)?;
        let order_id = call.out_trade_no.to_string();
        let body = Some(subject(shop, call, payer)).filter(|text| !text.trim().is_empty());
        let till_ip = payer.tag("till_ip").and_then(|ip| ip.parse().ok());
        let expiry = rfc3339(expiry.0)?;
        let id = |id: &str| if id.len() <= ID_MAX { sanitise(id, ID_MAX) } else { String::new() };
        Ok(vec![
            ("body", body.unwrap_or_else(|| order_id.clone())),
            ("attach", order_id),
            ("total_fee", call.request.amount.minor().to_string()),
            ("fee_type", CURRENCY.into()),
            ("auth_code", payer.payer_token.into()),
            ("spbill_create_ip", till_ip.unwrap_or(self.credentials.server_ip).to_string()),
            ("time_expire", expiry.chars().filter(char::is_ascii_digit).take(14).collect()),
            ("device_info", id(payer.device_id)),
            ("goods_tag", id(&payer.tag("goods_tag").unwrap_or_default())),
            ("scene_info", scene(payer.tag("store").as_deref().unwrap_or(&shop.store))),
            ("profit_sharing", if call.freezes { "Y" } else { "" }.into()),
        ])
    }

    /// Adds the common fields, omits empty ones, and signs the request.
    fn signed(&self, path: &str, id: &str, more: Vec<Field>, nonce: &[u8; 16]) -> HttpRequest {
        let (merchant, nonce) = (&self.merchant, data_encoding::HEXUPPER.encode(nonce));
        let common = [
            ("appid", merchant.appid),
            ("mch_id", merchant.mchid),
            ("sub_appid", merchant.sub_appid.unwrap_or_default()),
            ("sub_mch_id", merchant.sub_mchid.unwrap_or_default()),
            ("out_trade_no", id),
            ("nonce_str", &nonce),
            ("sign_type", "HMAC-SHA256"),
        ];
        let all = common.into_iter().chain(more.iter().map(|(name, value)| (*name, &**value)));
        // XML forbids these two characters, and a server that trims would break the signature.
        let clean = |value: &str| value.trim().replace(['\u{fffe}', '\u{ffff}'], "?");
        let mut fields: Fields = all.map(|(name, value)| (name.into(), clean(value))).collect();
        fields.retain(|_, value| !value.is_empty());
        fields.insert("sign".into(), self.credentials.key.sign(&fields));
        let headers = vec![
            ("content-type", "text/xml; charset=utf-8".into()),
            ("user-agent", concat!("payswitch/", env!("CARGO_PKG_VERSION")).into()),
        ];
        HttpRequest { method: "POST", path: path.into(), headers, body: xml::encode(&fields) }
    }
}

/// The store is optional, so a name that is not a valid ID is omitted.
fn scene(store: &str) -> String {
    let is_id = (1..=ID_MAX).contains(&store.len())
        && store.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_id { json!({ "store_info": { "id": store } }).to_string() } else { String::new() }
}
