//! The fields that each call may have, and their length limits. WeChat Pay rejects all others.

use super::Trade;
use crate::wechatpay::rejection::{PARAM_ERROR, Rejected};
use serde_json::Value;

/// Paths of fields, each with its maximum length in characters, or 0 if it is not a string.
type Fields = &'static [(&'static str, usize)];

const DIRECT: Fields = &[("appid", 32), ("mchid", 32)];
const PARTNER: Fields = &[("sp_appid", 32), ("sp_mchid", 32), ("sub_appid", 32), ("sub_mchid", 32)];
const PAYMENT: Fields = &[
    ("description", 127),
    ("out_trade_no", 32),
    ("attach", 128),
    ("goods_tag", 32),
    ("support_fapiao", 0),
    ("amount.total", 0),
    ("amount.currency", 16),
    ("detail", 0),
    ("settle_info", 0),
    ("scene_info.device_id", 32),
    ("scene_info.store_info.id", 32),
];
const BARCODE: Fields =
    &[("payer.auth_code", 128), ("scene_info.device_ip", 45), ("scene_info.store_info.out_id", 64)];
const ORDER: Fields = &[
    ("time_expire", 64),
    ("limit_pay", 0),
    ("notify_url", 255),
    ("scene_info.payer_client_ip", 45),
    ("scene_info.store_info.name", 256),
    ("scene_info.store_info.area_code", 32),
    ("scene_info.store_info.address", 512),
];
const DIRECT_PAYER: Fields = &[("payer.openid", 128)];
const PARTNER_PAYER: Fields = &[("payer.sp_openid", 128), ("payer.sub_openid", 128)];
const BROWSER: Fields = &[
    ("scene_info.h5_info.type", 32),
    ("scene_info.h5_info.app_name", 64),
    ("scene_info.h5_info.app_url", 128),
    ("scene_info.h5_info.bundle_id", 128),
    ("scene_info.h5_info.package_name", 128),
];
const REFUND: Fields = &[
    ("sub_mchid", 32),
    ("transaction_id", 32),
    ("out_trade_no", 32),
    ("out_refund_no", 64),
    ("reason", 80),
    ("notify_url", 255),
    ("funds_account", 32),
    ("amount", 0),
    ("goods_detail", 0),
];

const DIRECT_IDS: Fields = &[("mchid", 32)];
const PARTNER_IDS: Fields = &[("sp_mchid", 32), ("sub_mchid", 32)];
const GLOBAL_PAYMENT: Fields = &[
    ("description", 127),
    ("out_trade_no", 32),
    ("attach", 128),
    ("goods_tag", 32),
    ("trade_type", 16),
    ("merchant_category_code", 16),
    ("limit_pay", 32),
    ("amount.total", 0),
    ("amount.currency", 16),
    ("detail", 0),
    ("scene_info.device_id", 32),
    ("scene_info.store_info.id", 32),
    ("scene_info.store_info.name", 256),
    ("scene_info.store_info.address", 512),
];
const GLOBAL_BARCODE: Fields = &[("payer.auth_code", 128), ("scene_info.device_ip", 45)];
const GLOBAL_ORDER: Fields =
    &[("time_expire", 64), ("notify_url", 255), ("scene_info.payer_client_ip", 45)];
const GLOBAL_REFUND: Fields = &[
    ("out_trade_no", 32),
    ("out_refund_no", 64),
    ("reason", 80),
    ("notify_url", 255),
    ("amount.refund", 0),
    ("amount.total", 0),
    ("amount.currency", 16),
];

const fn party(partner: bool) -> Fields {
    if partner { PARTNER } else { DIRECT }
}

/// Checks the body of an order or a barcode payment.
pub(super) fn check_payment(body: &Value, trade: Trade, partner: bool) -> Result<(), Rejected> {
    if body.get("limit_pay").is_some_and(|it| *it != serde_json::json!(["no_credit"])) {
        return Err(Rejected::because(PARAM_ERROR, "limit_pay: a list with no_credit"));
    }
    let own: [Fields; 2] = match trade {
        Trade::Micropay => [BARCODE, &[]],
        Trade::Native | Trade::App | Trade::Pap => [ORDER, &[]],
        Trade::Jsapi => [ORDER, if partner { PARTNER_PAYER } else { DIRECT_PAYER }],
        Trade::Mweb => [ORDER, BROWSER],
    };
    check(body, "", &[party(partner), PAYMENT, own[0], own[1]])
}

/// Checks the body of a close or a reversal.
pub(super) fn check_cancel(body: &Value, partner: bool) -> Result<(), Rejected> {
    check(body, "", &[party(partner)])
}

pub(super) fn check_refund(body: &Value) -> Result<(), Rejected> {
    check(body, "", &[REFUND])
}

/// Returns the estimated amount, in fen.
pub(super) fn check_reminder(body: &Value, partner: bool) -> Result<i64, Rejected> {
    check(body, "", &[party(partner), &[("estimated_amount", 0), ("deduct_duration", 0)]])?;
    let estimate = &body["estimated_amount"];
    let is_cny = estimate.get("currency").is_none_or(|it| it == "CNY");
    let amount = estimate["amount"].as_i64().filter(|fen| *fen > 0 && is_cny);
    amount.ok_or_else(|| Rejected::because(PARAM_ERROR, "estimated_amount: at least 1 fen, in CNY"))
}

pub(super) fn check_global_payment(
    body: &Value,
    trade: Trade,
    partner: bool,
) -> Result<(), Rejected> {
    let own: [Fields; 2] = match trade {
        Trade::Micropay => [GLOBAL_BARCODE, &[]],
        Trade::Native | Trade::App | Trade::Mweb | Trade::Pap => [GLOBAL_ORDER, &[]],
        Trade::Jsapi => [GLOBAL_ORDER, if partner { PARTNER_PAYER } else { DIRECT_PAYER }],
    };
    check(body, "", &[party(partner), GLOBAL_PAYMENT, own[0], own[1]])
}

pub(super) fn check_global_cancel(body: &Value, partner: bool) -> Result<(), Rejected> {
    check(body, "", &[if partner { PARTNER_IDS } else { DIRECT_IDS }])
}

pub(super) fn check_global_refund(body: &Value, partner: bool) -> Result<(), Rejected> {
    check(body, "", &[party(partner), GLOBAL_REFUND])
}

fn check(value: &Value, path: &str, known: &[Fields]) -> Result<(), Rejected> {
    let wrong = |issue: &str| Err(Rejected::because(PARAM_ERROR, format!("{path}: {issue}")));
    let fields = || known.iter().copied().flatten();
    let is_child = |field: &str| field.strip_prefix(path).is_some_and(|rest| rest.starts_with('.'));
    match (fields().find(|field| field.0 == path), value) {
        (Some((_, 0)), _) => Ok(()),
        (Some((_, max)), Value::String(text)) if (1..=*max).contains(&text.chars().count()) => {
            // WeChat Pay accepts UTF-8 of up to three bytes: no emoji, and few rare characters.
            match text.chars().all(|char| char.len_utf8() < 4) {
                true => Ok(()),
                false => wrong("no characters of four bytes"),
            }
        }
        (Some((_, max)), _) => wrong(&format!("a text of 1 to {max} characters")),
        (None, Value::Object(members)) if path.is_empty() || fields().any(|it| is_child(it.0)) => {
            let dot = if path.is_empty() { "" } else { "." };
            let mut members = members.iter();
            members.try_for_each(|(name, value)| check(value, &format!("{path}{dot}{name}"), known))
        }
        (None, _) => wrong("no field of this call"),
    }
}
