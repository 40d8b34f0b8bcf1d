//! The terms of an agreement, as the tags of its payment or offer give them.

use super::{Shop, yuan};
use books::Day;
use protocol::id::ChannelNo;
use protocol::money::Amount;
use serde_json::{Value, json};
use switch_contract::payer::PayerDetails;

pub(super) const SCENE: &str = "to.alipay.sign_scene";
pub(super) const PERIOD: &str = "to.alipay.sign_period";
pub(super) const FIRST_DATE: &str = "to.alipay.sign_first_date";
pub(super) const MAX_AMOUNT: &str = "to.alipay.sign_max_amount";

/// Alipay's largest amount.
const FEN_MAX: i64 = 10_000_000_000;

/// Describes the valid values of a term's tag. Returns `None` for other tags.
pub fn rule(tag: &str) -> Option<&'static str> {
    Some(match tag {
        SCENE => SCENE_RULE,
        PERIOD => "expected 1 to 999 days or months, such as 7D or 1M",
        FIRST_DATE => "expected YYYY-MM-DD from today in Beijing, and for months a day up to 28",
        MAX_AMOUNT => "expected 1 to 10000000000 minor units",
        _ => return None,
    })
}

/// Describes what [`is_scene`] accepts.
pub const SCENE_RULE: &str = "expected the contract's scene, such as INDUSTRY|DIGITAL_MEDIA";

/// Whether this is a valid scene. Alipay forbids the default with an `external_agreement_no`.
pub fn is_scene(text: &str) -> bool {
    let is_name =
        |it: &str| !it.is_empty() && it.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    let is_pair = text.split_once('|').is_some_and(|(group, name)| is_name(group) && is_name(name));
    is_pair && text.len() <= 64 && text != "DEFAULT|DEFAULT"
}

/// Returns the fields by which Alipay finds an attempt's agreement.
pub(super) fn key(charge_no: &ChannelNo, scene: &str) -> Value {
    json!({
        "personal_product_code": "CYCLE_PAY_AUTH_P",
        "sign_scene": scene,
        "external_agreement_no": charge_no.as_str(),
    })
}

pub(super) struct Terms<'a> {
    pub(super) scene: &'a str,
    unit: &'static str,
    count: i64,
    pub(super) first_date: &'a str,
    max_amount: Amount,
}

impl<'a> Terms<'a> {
    /// Reads the terms, if the payment has any. The error names a missing or invalid tag.
    pub(super) fn of(payer: &PayerDetails<'a>) -> Result<Option<Self>, &'static str> {
        if !payer.tags.pairs().any(|(name, _)| name.starts_with(b"to.alipay.sign_")) {
            return Ok(None);
        }
        Self::read(|name| str::from_utf8(payer.encoded_tag(name)?).ok()).map(Some)
    }

    /// As [`Self::of`], given a function that finds a tag.
    pub(super) fn read(tag: impl Fn(&str) -> Option<&'a str>) -> Result<Self, &'static str> {
        let scene = tag(SCENE).filter(|it| is_scene(it)).ok_or(SCENE)?;
        let (unit, count) = tag(PERIOD).and_then(period).ok_or(PERIOD)?;
        let is_date = |it: &&str| it.parse::<Day>().is_ok();
        let recurs = |it: &&str| unit == "DAY" || it.get(8..) <= Some("28");
        let first_date = tag(FIRST_DATE).filter(is_date).filter(recurs).ok_or(FIRST_DATE)?;
        let max_amount = tag(MAX_AMOUNT).and_then(|it| Amount::new(number(it, FEN_MAX)?));
        Ok(Self { scene, unit, count, first_date, max_amount: max_amount.ok_or(MAX_AMOUNT)? })
    }

    /// Returns the value of `agreement_sign_params`.
    pub(super) fn parameters(&self, shop: &Shop, charge_no: &ChannelNo) -> Value {
        let mut fields = key(charge_no, self.scene);
        fields["product_code"] = shop.agreement_product_code.into();
        fields["access_params"] = json!({ "channel": "ALIPAYAPP" });
        fields["period_rule_params"] = json!({
            "period_type": self.unit,
            "period": self.count,
            "execute_time": self.first_date,
            "single_amount": yuan::format(self.max_amount),
        });
        fields
    }
}

fn period(text: &str) -> Option<(&'static str, i64)> {
    match text.strip_suffix('D') {
        Some(days) => Some(("DAY", number(days, 999)?)),
        None => Some(("MONTH", number(text.strip_suffix('M')?, 999)?)),
    }
}

fn number(text: &str, max: i64) -> Option<i64> {
    text.parse().ok().filter(|it| (1..=max).contains(it))
}
