//! Request and response bodies for merchants and their limits.

use crate::api::ErrorDetail;
use crate::config::Problem;
use crate::config::merchants::{
    AmountsSpec, KindSpec, LimitsSpec, MerchantSpec, StatusSpec, format_range, parse_currency,
    parse_offset,
};
use crate::engine::merchant::{Limits, LimitsChange, Merchant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most merchants on a page.
pub const MERCHANTS_MAX: usize = 1_000;

/// `GET /v1/merchants`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantPage {
    /// The merchants, ordered by ID.
    pub merchants: Vec<MerchantInUse>,
    /// The number of matches on all pages.
    pub total: u64,
    /// The `after` of the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The time zone of a merchant that names none, such as `+08:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utc_offset: Option<String>,
}

/// `GET /v1/merchant`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantInUse {
    /// Its entry.
    #[serde(flatten)]
    pub merchant: MerchantView,
    /// The accounts that receive its payments.
    pub accounts: Vec<AccountView>,
    /// The wallets whose default account it cannot use, because it has its own at another wallet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_wallets: Vec<String>,
    /// The currencies in which its links and codes can be paid. Absent in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub currencies: Vec<String>,
    /// Today's usage of its daily cap, by currency.
    pub today: Vec<DayUse>,
    /// When its next day begins, Unix milliseconds.
    pub day_ends_ms: u64,
}

/// An account at a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountView {
    /// Kind of the provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account.
    pub account: String,
    /// `true` for the merchant's own account, `false` for the default account.
    pub own: bool,
    /// Why the provider rejects its payments, by channel. Only the site that sent them knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<String>,
    /// An API v2 channel takes none of its payments, because it has no API v2 key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_v2_key: bool,
    /// The account's keys mark it as one of WeChat Pay's global API.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_global: bool,
    /// Its store profile, without which a global account takes no payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<crate::api::StoreProfileView>,
}

/// Today's total and the daily cap, minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DayUse {
    /// ISO 4217 code. Empty for a stored sum that applies to every currency.
    pub currency: String,
    /// The sum of today's payments, except those that ended unpaid.
    pub used: i64,
    /// The cap, or 0 if there is none.
    pub daily_cap: i64,
}

/// A merchant's entry: keys without their material.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantView {
    /// Merchant ID.
    pub id: String,
    /// Its display name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether refunds at the provider and chargebacks produce events.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_refund_events: bool,
    /// The wallets whose H5 payments the hosted checkout does not offer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_h5: Vec<String>,
    /// Whether its payments with `profit_sharing` can go to Alipay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alipay_sharing: bool,
    /// Its present status.
    pub status: StatusSpec,
    /// Its suspension, if an operator suspended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<SuspendedBy>,
    /// Signing keys.
    pub keys: Vec<KeyView>,
    /// Allowed gateways; empty: all.
    pub gateways: Vec<String>,
    /// Allowed IP address ranges; empty: all.
    pub addresses: Vec<String>,
    /// Limits in force.
    pub limits: LimitsSpec,
    /// The limits that apply as temporary ones expire, in order. The last entry is permanent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<LaterLimits>,
}

/// An operator has suspended a merchant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SuspendedBy {
    /// The operator.
    pub operator: String,
    /// The reason for the suspension.
    pub note: String,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
}

/// Limits that take effect at a given time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LaterLimits {
    /// Unix milliseconds.
    pub from_ms: u64,
    /// The limits.
    pub limits: LimitsSpec,
}

/// A key without its material.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyView {
    /// The key ID that signed requests carry.
    pub key_id: u32,
    /// Kind.
    pub kind: KindSpec,
}

impl MerchantView {
    /// Returns the merchant's state at `now_ms`.
    pub fn at(merchant: &Merchant, now_ms: u64) -> Self {
        let key = |key: &crate::engine::merchant::MerchantKey| KeyView {
            key_id: key.key_id,
            kind: key.kind.into(),
        };
        let ends = merchant.temporary.iter().map(|temporary| temporary.until_ms);
        let ends = ends.filter(|end| *end > now_ms);
        Self {
            id: merchant.mch_id.to_string(),
            name: merchant.name().map(str::to_owned),
            external_refund_events: merchant.wants_external_events(),
            alipay_sharing: merchant.settings.shares_at_alipay(),
            without_h5: merchant.settings.without_h5().wallets().map(str::to_owned).collect(),
            status: merchant.status_now().into(),
            suspended: merchant.suspended.as_ref().map(|by| SuspendedBy {
                operator: by.operator.to_string(),
                note: by.note.to_string(),
                since_ms: by.since_ms,
            }),
            keys: merchant.keys.iter().map(key).collect(),
            gateways: merchant.gateways.iter().map(ToString::to_string).collect(),
            addresses: merchant.addresses.iter().map(format_range).collect(),
            limits: merchant.limits_at(now_ms).into(),
            later: ends
                .map(|from_ms| LaterLimits { from_ms, limits: merchant.limits_at(from_ms).into() })
                .collect(),
        }
    }
}

/// `POST /v1/merchants`: entries as `POST /v1/merchant` takes them, many at once.
#[derive(Clone, Deserialize, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MerchantsRequest {
    /// The entries.
    pub merchants: Vec<MerchantSpec>,
}

/// The outcome of one entry: either `done` or `error`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "EntryAnswer"))]
pub struct EntryResponse {
    /// Merchant.
    pub id: String,
    /// The result, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<String>,
    /// Why the entry was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorDetail>,
}

/// `POST /v1/merchant/suspend`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SuspendRequest {
    /// Merchant.
    pub mch: String,
    /// `true` suspends the merchant's new payments; `false` resumes them.
    pub suspended: bool,
    /// The reason, at most 32 characters. Required when suspending.
    #[serde(default)]
    pub note: String,
}

/// `POST /v1/limit`. Absent limits stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LimitRequest {
    /// Merchant.
    pub mch: String,
    /// When to restore the previous limits, Unix milliseconds, or 0 for never.
    #[serde(default)]
    pub until_ms: u64,
    /// Instead of `until_ms`: how long the new limits apply, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// Payments per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pay_per_minute: Option<u32>,
    /// Queries per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_per_minute: Option<u32>,
    /// Refunds per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refund_per_minute: Option<u32>,
    /// Requests allowed in a burst before the rate limits apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// Maximum sum of payments per day, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daily_cap: Option<i64>,
    /// Largest single payment, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single_max: Option<i64>,
    /// Payments of at least this amount need a second signature, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_signature_from: Option<i64>,
    /// The currency of the three amounts. Default: every currency without limits of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// First reset the amount limits of `currency` to the merchant's general ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forget: bool,
    /// The merchant's time zone, such as `+08:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utc_offset: Option<String>,
}

/// The response to `POST /v1/limit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitDone {
    /// The result, as text.
    pub done: String,
    /// Why the limits may not work as meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl LimitRequest {
    /// Warns if `burst` exceeds a per-minute rate that this request affects. `known` may be the
    /// limits from before the request.
    pub fn burst_warning(&self, known: &Limits) -> Option<String> {
        let burst = self.burst.unwrap_or(known.burst);
        let rates = [
            ("payments", self.pay_per_minute, known.pay_per_minute),
            ("queries", self.query_per_minute, known.query_per_minute),
            ("refunds", self.refund_per_minute, known.refund_per_minute),
        ];
        let touched = rates.into_iter().filter_map(|(what, named, known)| {
            Some((named.or(self.burst.and(Some(known)))?, what))
        });
        // A rate of 0 rejects everything, whatever the burst.
        let (rate, what) = touched.filter(|(rate, _)| (1..burst).contains(rate)).min()?;
        Some(format!(
            "burst is {burst}, so {burst} {what} are allowed at once before the limit of {rate} a \
             minute applies; set a burst of {rate} or less to enforce it within a minute"
        ))
    }

    /// When to restore the previous limits, Unix milliseconds, or 0 for never.
    pub fn end_ms(&self, now_ms: u64) -> u64 {
        self.for_ms.map_or(self.until_ms, |for_ms| now_ms.saturating_add(for_ms))
    }

    /// Converts the request into a change for the engine.
    ///
    /// # Errors
    /// Lists every invalid value.
    pub fn parse(&self) -> Result<LimitsChange, Vec<Problem>> {
        let mut problems = Vec::new();
        let problem =
            |key: &str, message: &str| Problem { key: key.into(), message: message.into() };
        if self.burst == Some(0) {
            problems.push(problem("burst", "must be at least 1"));
        }
        if self.for_ms.is_some_and(|for_ms| for_ms == 0 || self.until_ms != 0) {
            problems.push(problem(
                "for_ms",
                "must be at least 1, and cannot be combined with until_ms",
            ));
        }
        if self.forget && self.currency.is_none() {
            problems.push(problem("forget", "requires currency"));
        }
        let amounts = AmountsSpec {
            daily_cap: self.daily_cap,
            single_max: self.single_max,
            second_signature_from: self.second_signature_from,
        };
        let code = self.currency.as_deref();
        let offset = self.utc_offset.as_deref();
        let change = LimitsChange {
            pay_per_minute: self.pay_per_minute,
            query_per_minute: self.query_per_minute,
            refund_per_minute: self.refund_per_minute,
            burst: self.burst,
            amounts: amounts.parse("limits", &mut problems),
            currency: code.and_then(|code| parse_currency("currency", code, &mut problems)),
            clear_overrides: self.forget,
            utc_offset_min: offset
                .and_then(|offset| parse_offset("utc_offset", offset, &mut problems)),
        };
        if problems.is_empty() { Ok(change) } else { Err(problems) }
    }
}

/// `POST /v1/merchants/names`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NamesRequest {
    /// At most 1,000 merchant IDs.
    pub ids: Vec<String>,
}

/// The response to a [`NamesRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantNames {
    /// By merchant ID; empty if it has no name. Unknown merchants are omitted.
    pub names: BTreeMap<String, String>,
}
