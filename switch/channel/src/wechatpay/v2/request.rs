//! Builds and signs API v2 requests.

use super::Caller;
use crate::message::beijing_time;
use crate::wechatpay::recurring::{SIGN_ACCOUNT, SIGN_PLAN, has_contracts};
use crate::wechatpay::request::{CURRENCY, Flow, choose_flow, sanitise, subject};
use crate::wechatpay::{AGREEMENT, SIGN_ORDER, Shop};
use crate::xml::{self, Fields};
use crate::{Call, HostTime, HttpRequest, ProviderCall, Unsent};
use protocol::channel::kind;
use serde_json::json;
use sha2::{Digest, Sha256};
use switch_contract::payer::PayerDetails;

const QUERY: &str = "/pay/orderquery";
const APPLY: &str = "/pay/pappayapply";
const APPLY_AS_PARTNER: &str = "/pay/partner/pappayapply";
const DISPLAY_NAME_MAX: usize = 64;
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
        let product = self.credentials.product;
        if has_contracts(product) && call.freezes {
            return Err(Unsent::Unsupported("agreements have no profit sharing"));
        }
        let sign = |path, fields| self.about(call.request.charge_no.as_str(), path, fields, nonce);
        Ok(match (call.request.kind, &self.credentials.certificate) {
            (kind::CHARGE, _) => {
                let (path, fields) = self.charge(shop, call, expiry)?;
                Call::Send(sign(path, fields))
            }
            (kind::REVERSE, Some(certificate)) => {
                Call::SendAs(sign("/secapi/pay/reverse", Vec::new()), certificate.clone())
            }
            (kind::REVERSE, None) => Call::Send(sign("/pay/closeorder", Vec::new())),
            _ => Call::Send(sign(QUERY, Vec::new())),
        })
    }

    /// Queries an ID that is too short for any payment.
    pub(in crate::wechatpay) fn probe(&self, nonce: &[u8; 16]) -> HttpRequest {
        self.about("PAYSWITCHPROBE", QUERY, Vec::new(), nonce)
    }

    /// Returns a charge's path and fields. `expiry` is that of a barcode payment.
    fn charge(
        &self,
        shop: &Shop,
        call: &ProviderCall<'_>,
        expiry: HostTime,
    ) -> Result<(&'static str, Vec<Field>), Unsent> {
        let missing = Unsent::Unsupported("the payer's details are not available at this site");
        let payer = call.payer.as_ref().ok_or(missing)?;
        let (product, order_id) = (self.credentials.product, call.out_trade_no.to_string());
        let body = Some(subject(shop, call, payer)).filter(|text| !text.trim().is_empty());
        let ip = match *product == SIGN_ORDER {
            true => payer.client_ip.map(|ip| ip.to_canonical()),
            false => payer.tag("till_ip").and_then(|ip| ip.parse().ok()),
        };
        let (path, mut fields) = if *product == SIGN_ORDER {
            ("/pay/contractorder", self.sign_order(shop, call, payer)?)
        } else if *product == AGREEMENT {
            let path = self.merchant.sub_mchid.map_or(APPLY, |_| APPLY_AS_PARTNER);
            (path, recurring(shop, call, payer))
        } else {
            ("/pay/micropay", barcode(shop, call, payer, expiry)?)
        };
        fields.extend([
            ("body", body.unwrap_or_else(|| order_id.clone())),
            ("attach", order_id),
            ("total_fee", call.request.amount.minor().to_string()),
            ("spbill_create_ip", ip.unwrap_or(self.credentials.server_ip).to_string()),
        ]);
        Ok((path, fields))
    }

    fn sign_order(
        &self,
        shop: &Shop,
        call: &ProviderCall<'_>,
        payer: &PayerDetails<'_>,
    ) -> Result<Vec<Field>, Unsent> {
        let flow = choose_flow(&SIGN_ORDER, payer).map_err(Unsent::Unsupported)?;
        let tag = |name| payer.tag(name).unwrap_or_default();
        let charge_id = call.request.charge_no.as_str();
        Ok(vec![
            ("trade_type", flow.trade_type().into()),
            ("openid", if flow == Flow::Jsapi { payer.payer_token } else { "" }.into()),
            ("time_expire", timestamp(call.request.time_expire_ms)?),
            ("notify_url", shop.notify_url(call)),
            ("contract_notify_url", shop.notify_url(call)),
            ("contract_mchid", self.merchant.mchid.into()),
            ("contract_appid", self.merchant.appid.into()),
            ("plan_id", tag(SIGN_PLAN).into()),
            ("contract_code", charge_id.into()),
            ("request_serial", request_serial(charge_id).to_string()),
            ("contract_display_account", sanitise(&tag(SIGN_ACCOUNT), DISPLAY_NAME_MAX)),
        ])
    }

    /// Builds a request about the order with this ID.
    fn about(&self, id: &str, path: &str, more: Vec<Field>, nonce: &[u8; 16]) -> HttpRequest {
        let nonce = data_encoding::HEXUPPER.encode(nonce);
        let sign_type = if has_contracts(self.credentials.product) { "" } else { "HMAC-SHA256" };
        let common = [("out_trade_no", id), ("nonce_str", &nonce), ("sign_type", sign_type)];
        self.signed(path, common.into_iter().chain(more.iter().map(|it| (it.0, &*it.1))))
    }

    /// Builds a request from the [signed fields](Self::signed_fields).
    pub(in crate::wechatpay) fn signed<'a>(
        &'a self,
        path: &str,
        more: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> HttpRequest {
        let body = xml::encode(&self.signed_fields(more));
        let headers = vec![
            ("content-type", "text/xml; charset=utf-8".into()),
            ("user-agent", concat!("payswitch/", env!("CARGO_PKG_VERSION")).into()),
        ];
        HttpRequest { method: "POST", path: path.into(), headers, body }
    }

    /// Adds the merchant's IDs and appids, omits empty fields, and adds the signature.
    pub(in crate::wechatpay) fn signed_fields<'a>(
        &'a self,
        more: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Fields {
        let ids = [
            ("appid", self.merchant.appid),
            ("mch_id", self.merchant.mchid),
            ("sub_appid", self.merchant.sub_appid.unwrap_or_default()),
            ("sub_mch_id", self.merchant.sub_mchid.unwrap_or_default()),
        ];
        let all = ids.into_iter().chain(more);
        // XML forbids these two characters, and a server that trims would break the signature.
        let clean = |value: &str| value.trim().replace(['\u{fffe}', '\u{ffff}'], "?");
        let mut fields: Fields = all.map(|(name, value)| (name.into(), clean(value))).collect();
        fields.retain(|_, value| !value.is_empty());
        fields.insert("sign".into(), self.credentials.sign(&fields));
        fields
    }
}

fn barcode(
    shop: &Shop,
    call: &ProviderCall<'_>,
    payer: &PayerDetails<'_>,
    expiry: HostTime,
) -> Result<Vec<Field>, Unsent> {
    let id = |id: &str| if id.len() <= ID_MAX { sanitise(id, ID_MAX) } else { String::new() };
    Ok(vec![
        ("fee_type", CURRENCY.into()),
        ("auth_code", payer.payer_token.into()),
        ("time_expire", timestamp(expiry.0)?),
        ("device_info", id(payer.device_id)),
        ("goods_tag", id(&payer.tag("goods_tag").unwrap_or_default())),
        ("scene_info", scene(payer.tag("store").as_deref().unwrap_or(&shop.store))),
        ("profit_sharing", if call.freezes { "Y" } else { "" }.into()),
    ])
}

fn recurring(shop: &Shop, call: &ProviderCall<'_>, payer: &PayerDetails<'_>) -> Vec<Field> {
    vec![
        ("trade_type", "PAP".into()),
        ("contract_id", payer.payer_token.into()),
        ("notify_url", shop.notify_url(call)),
    ]
}

/// Derives 18 digits from the charge ID, so that an order repeated after a restore is identical.
pub(in crate::wechatpay) fn request_serial(charge_id: &str) -> u64 {
    const FIRST: u64 = 10_u64.pow(17);
    let hash = Sha256::digest(charge_id)[..8].iter().fold(0, |sum, it| sum << 8 | u64::from(*it));
    FIRST + hash % (9 * FIRST)
}

/// Formats a time as `yyyyMMddHHmmss` in UTC+8.
fn timestamp(unix_ms: u64) -> Result<String, Unsent> {
    beijing_time("%Y%m%d%H%M%S", unix_ms / 1000)
}

/// The store is optional, so a name that is not a valid ID is omitted.
fn scene(store: &str) -> String {
    let is_id = (1..=ID_MAX).contains(&store.len())
        && store.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_id { json!({ "store_info": { "id": store } }).to_string() } else { String::new() }
}
