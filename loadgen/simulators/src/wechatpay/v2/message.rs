//! The XML messages of API v2: their signatures, and the rules for their fields.

use super::contracts::{Papay, Signing};
use crate::web::keys::hex;
use crate::web::{hash64, time};
use crate::wechatpay::call::{Call, OrderKey, Party, Pay, Trade, check_url};
use aws_lc_rs::hmac;
use md5::{Digest, Md5};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) const CHARGE: &str = "/pay/micropay";
pub(super) const QUERY: &str = "/pay/orderquery";
pub(super) const REVERSE: &str = "/secapi/pay/reverse";
pub(super) const CLOSE: &str = "/pay/closeorder";
pub(super) const APPLY: &str = "/pay/pappayapply";
pub(super) const PARTNER_APPLY: &str = "/pay/partner/pappayapply";
pub(super) const SIGN_ORDER: &str = "/pay/contractorder";
pub(super) const CONTRACT: &str = "/papay/querycontract";
pub(super) const PARTNER_CONTRACT: &str = "/papay/partner/querycontract";
pub(super) const END_CONTRACT: &str = "/papay/deletecontract";

/// A field's name, and its minimum and maximum length. Counting bytes is the stricter reading.
type Rule = (&'static str, usize, usize);

const COMMON_FIELDS: &[Rule] = &[
    ("appid", 1, 32),
    ("mch_id", 1, 32),
    ("sub_appid", 0, 32),
    ("sub_mch_id", 0, 32),
    ("sign", 1, 64),
];
const NONCE: &[Rule] = &[("nonce_str", 1, 32)];
const SIGN_TYPE: &[Rule] = &[("sign_type", 0, 32)];
const ORDER_FIELDS: &[Rule] = &[("out_trade_no", 0, 32), ("transaction_id", 0, 32)];
const PAYMENT_FIELDS: &[Rule] = &[
    ("body", 1, 128),
    ("out_trade_no", 1, 32),
    ("total_fee", 1, 10),
    ("spbill_create_ip", 1, 64),
    ("attach", 0, 127),
    ("detail", 0, 6_000),
    ("goods_tag", 0, 32),
];
const BARCODE_FIELDS: &[Rule] = &[
    ("auth_code", 18, 18),
    ("device_info", 0, 32),
    ("fee_type", 0, 16),
    ("limit_pay", 0, 32),
    ("profit_sharing", 0, 16),
    ("scene_info", 0, 256),
    ("time_start", 0, 14),
    ("time_expire", 0, 14),
];
const APPLY_FIELDS: &[Rule] =
    &[("notify_url", 1, 256), ("trade_type", 3, 3), ("contract_id", 1, 32), ("fee_type", 0, 16)];
const SIGN_FIELDS: &[Rule] = &[
    ("notify_url", 1, 256),
    ("trade_type", 1, 16),
    ("contract_mchid", 1, 32),
    ("contract_appid", 1, 32),
    ("plan_id", 1, 28),
    ("contract_code", 1, 64),
    ("request_serial", 9, 19),
    ("contract_display_account", 1, 64),
    ("contract_notify_url", 1, 256),
    ("openid", 0, 128),
    ("product_id", 0, 32),
    ("device_info", 0, 32),
    ("limit_pay", 0, 32),
    ("time_start", 0, 14),
    ("time_expire", 0, 14),
];
const OFFER_FIELDS: &[Rule] = &[
    ("plan_id", 1, 28),
    ("contract_code", 1, 32),
    ("request_serial", 9, 19),
    ("contract_display_account", 1, 32),
    ("notify_url", 1, 256),
    ("timestamp", 10, 10),
    ("outerid", 0, 32),
];
const PAGE_FIELDS: &[Rule] = &[("version", 3, 3), ("return_web", 0, 1)];
const CONTRACT_FIELDS: &[Rule] =
    &[("plan_id", 0, 28), ("contract_code", 0, 64), ("contract_id", 0, 32), ("version", 3, 3)];
const END_FIELDS: &[Rule] = &[("contract_termination_remark", 1, 256)];

#[derive(Default)]
pub(crate) struct Message(BTreeMap<String, String>);

impl Message {
    pub(crate) fn parse(body: &[u8]) -> Option<Self> {
        let options =
            roxmltree::ParsingOptions { allow_dtd: false, nodes_limit: 128, ..Default::default() };
        let text = str::from_utf8(body).ok()?;
        let document = roxmltree::Document::parse_with_options(text, options).ok()?;
        let (root, mut message) = (document.root_element(), Self::default());
        for node in root.children().filter(|node| node.is_element()) {
            let name = node.tag_name().name();
            if node.first_element_child().is_some() || message.0.contains_key(name) {
                return None;
            }
            message.set(name, node.text().unwrap_or_default());
        }
        root.has_tag_name("xml").then_some(message)
    }

    /// Returns a field's value, or an empty string if it is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn optional(&self, name: &str) -> Option<String> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }

    pub(crate) fn set(&mut self, name: &str, value: impl ToString) -> &mut Self {
        self.0.insert(name.to_owned(), value.to_string());
        self
    }

    pub(crate) fn signature(&self, sign_type: &str, key: &str) -> String {
        let signed = self.0.iter().filter(|(name, value)| *name != "sign" && !value.is_empty());
        let text = String::from_iter(signed.map(|(name, value)| format!("{name}={value}&")));
        let text = format!("{text}key={key}");
        let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
        match sign_type {
            "HMAC-SHA256" => hex(hmac::sign(&key, text.as_bytes()).as_ref()).to_uppercase(),
            _ => hex(&Md5::digest(text)).to_uppercase(),
        }
    }

    pub(crate) fn xml(&self) -> String {
        let element = |(name, value): (&String, &String)| match name.ends_with("_fee") {
            true => format!("<{name}>{value}</{name}>\n"),
            false => {
                format!("<{name}><![CDATA[{}]]></{name}>\n", value.replace("]>", "]]]><![CDATA[>"))
            }
        };
        format!("<xml>{}</xml>", String::from_iter(self.0.iter().map(element)))
    }

    /// Parses the message as a call to `path`. The error is the name of an invalid field.
    pub(super) fn call(&self, path: &str) -> Result<(Call, Party), &str> {
        self.validate(match path {
            CHARGE => &[NONCE, SIGN_TYPE, PAYMENT_FIELDS, BARCODE_FIELDS],
            APPLY | PARTNER_APPLY => &[NONCE, PAYMENT_FIELDS, APPLY_FIELDS],
            SIGN_ORDER => &[NONCE, PAYMENT_FIELDS, SIGN_FIELDS],
            CONTRACT | PARTNER_CONTRACT => &[CONTRACT_FIELDS],
            END_CONTRACT => &[CONTRACT_FIELDS, END_FIELDS],
            _ => &[NONCE, SIGN_TYPE, ORDER_FIELDS],
        })?;
        let party = self.party();
        let has_partner_path = [APPLY, PARTNER_APPLY, CONTRACT, PARTNER_CONTRACT].contains(&path);
        if has_partner_path && path.contains("/partner/") != party.sub_mchid.is_some() {
            return Err("sub_mch_id");
        }
        let by_id = self.optional("transaction_id").map(OrderKey::Transaction);
        let order = by_id.or(self.optional("out_trade_no").map(OrderKey::OutTradeNo));
        let call = match path {
            CHARGE => Call::Pay(Box::new(self.charge(party.clone()))),
            QUERY => Call::Query(order.ok_or("out_trade_no")?),
            REVERSE => Call::Reverse(order.ok_or("out_trade_no")?),
            CLOSE => Call::Close(OrderKey::OutTradeNo(
                self.optional("out_trade_no").ok_or("out_trade_no")?,
            )),
            APPLY | PARTNER_APPLY | SIGN_ORDER => Call::Pay(Box::new(self.papay(path, &party)?)),
            _ => Call::Contract,
        };
        Ok((call, party))
    }

    /// Parses the message as an offer to sign without paying, for a page or a mini program.
    pub(super) fn offer(&self, is_page: bool) -> Result<Pay, &str> {
        self.validate(&[OFFER_FIELDS, if is_page { PAGE_FIELDS } else { &[] }])?;
        let papay = Some(Papay::Signs(self.contract_terms("notify_url")));
        Ok(Pay { trade: Trade::Jsapi, papay, ..self.charge(self.party()) })
    }

    fn party(&self) -> Party {
        Party {
            mchid: self.get("mch_id").into(),
            appid: self.get("appid").into(),
            sub_mchid: self.optional("sub_mch_id"),
            sub_appid: self.optional("sub_appid"),
        }
    }

    fn validate(&self, own: &[&[Rule]]) -> Result<(), &str> {
        let rules = || COMMON_FIELDS.iter().chain(own.iter().copied().flatten());
        let unknown = self.0.keys().find(|name| rules().all(|rule| rule.0 != *name));
        let broken = rules().find(|&&(name, min, max)| {
            let value = self.get(name);
            !(min..=max).contains(&value.len()) || !value.is_empty() && !is_valid(name, value)
        });
        unknown.map(String::as_str).or(broken.map(|rule| rule.0)).map_or(Ok(()), Err)
    }

    fn charge(&self, party: Party) -> Pay {
        let terms = ["sub_mch_id", "body", "total_fee", "auth_code"].map(|name| self.get(name));
        Pay {
            trade: Trade::Micropay,
            party,
            out_trade_no: self.get("out_trade_no").into(),
            total: self.get("total_fee").parse().unwrap_or_default(),
            expires_ms: time::parse_beijing(time::DIGITS, self.get("time_expire")),
            attach: self.optional("attach"),
            notify_url: None,
            openid: None,
            is_sub_openid: false,
            public_key: false,
            is_frozen: self.get("profit_sharing") == "Y",
            is_v2: true,
            global: None,
            papay: None,
            digest: hash64(terms.join("\n").as_bytes()),
        }
    }

    /// The terms of a recurring charge, or of an order that signs a contract.
    fn papay(&self, path: &str, party: &Party) -> Result<Pay, &str> {
        let trade = serde_json::from_value(self.get("trade_type").into()).ok();
        let (trade, papay) = match (trade, path == SIGN_ORDER) {
            (Some(Trade::Pap), false) => {
                (Trade::Pap, Papay::Charges(self.get("contract_id").into()))
            }
            (Some(Trade::Jsapi), true) if self.get("openid").is_empty() => return Err("openid"),
            (Some(it @ (Trade::Jsapi | Trade::App | Trade::Mweb | Trade::Native)), true) => {
                (it, Papay::Signs(self.signing(party)?))
            }
            _ => return Err("trade_type"),
        };
        let terms =
            self.0.iter().filter(|(name, _)| !matches!(name.as_str(), "nonce_str" | "sign"));
        Ok(Pay {
            trade,
            notify_url: self.optional("notify_url"),
            openid: self.optional("openid"),
            papay: Some(papay),
            digest: hash64(format!("{:?}", Vec::from_iter(terms)).as_bytes()),
            ..self.charge(party.clone())
        })
    }

    fn signing(&self, party: &Party) -> Result<Signing, &str> {
        for (name, own) in [("contract_mchid", &party.mchid), ("contract_appid", &party.appid)] {
            if self.get(name) != own {
                return Err(name);
            }
        }
        Ok(self.contract_terms("contract_notify_url"))
    }

    fn contract_terms(&self, url_field: &str) -> Signing {
        Signing {
            plan: self.get("plan_id").into(),
            code: self.get("contract_code").into(),
            serial: self.get("request_serial").into(),
            display_account: self.get("contract_display_account").into(),
            notify_url: self.get(url_field).into(),
            outerid: self.get("outerid").into(),
            is_rejected: false,
            is_duplicate: false,
        }
    }
}

fn is_valid(name: &str, value: &str) -> bool {
    let is_id = |id: &str| {
        id.len() <= 32 && id.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-|*".contains(&it))
    };
    match name {
        "out_trade_no" | "nonce_str" => is_id(value),
        "sign_type" => matches!(value, "MD5" | "HMAC-SHA256"),
        "total_fee" => value.parse::<i32>().is_ok_and(|fen| fen > 0),
        "spbill_create_ip" => value.parse::<IpAddr>().is_ok(),
        "auth_code" => value.parse::<u64>().is_ok() && ("10".."16").contains(&value),
        "contract_code" => value.bytes().all(|it| it.is_ascii_alphanumeric()),
        "plan_id" => value.bytes().all(|it| it.is_ascii_digit()),
        "request_serial" => value.parse::<i64>().is_ok() && ("1"..":").contains(&value),
        "notify_url" | "contract_notify_url" => check_url(Some(value)).is_ok(),
        "version" => value == "1.0",
        "fee_type" => value == "CNY",
        "limit_pay" => value == "no_credit",
        "profit_sharing" => matches!(value, "Y" | "N"),
        "time_start" | "time_expire" => time::parse_beijing(time::DIGITS, value).is_some(),
        "scene_info" => serde_json::from_str::<Value>(value).is_ok_and(|scene| {
            scene["store_info"].is_object() && scene["store_info"]["id"].as_str().is_none_or(is_id)
        }),
        _ => value.chars().all(|letter| letter.len_utf8() < 4),
    }
}
