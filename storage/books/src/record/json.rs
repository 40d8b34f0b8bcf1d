//! The JSON form of a record, used in lists, exports and receipts.

use super::{BookRecord, FromText, Tags};
use serde::{Deserialize, Serialize};

/// Members that a later version adds are ignored.
#[derive(Serialize, Deserialize)]
pub(super) struct Json {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u64>,
    created_at: u64,
    transaction_id: String,
    ordinal: u8,
    mch_id: String,
    out_trade_no: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    out_refund_no: Option<String>,
    state: String,
    reason: String,
    method: String,
    scene: String,
    currency: String,
    amount: i64,
    moved: i64,
    net: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    channel: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    charge_no: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refund_no: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    channel_ref: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    capture_ref: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refund_reason: Option<String>,
    tags: Option<Tags>,
    #[serde(skip_serializing_if = "Option::is_none")]
    block: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    receiver: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<String>,
}

impl From<BookRecord> for Json {
    fn from(record: BookRecord) -> Self {
        Self {
            kind: record.kind.name().into(),
            at: record.state.is_final().then_some(record.at),
            created_at: record.created_at,
            transaction_id: record.transaction_id.to_string(),
            ordinal: record.ordinal,
            mch_id: record.mch_id.to_string(),
            out_trade_no: record.out_trade_no.to_string(),
            out_refund_no: record.out_refund_no.map(|id| id.to_string()),
            state: record.state.name().into(),
            reason: record.reason.name().into(),
            method: record.method.name().into(),
            scene: record.scene.name().into(),
            currency: record.currency.to_string(),
            amount: record.amount,
            moved: record.moved,
            net: record.net,
            channel: record.channel,
            account: record.account.as_deref().map(String::from),
            charge_no: record.charge_no.map(|id| id.to_string()),
            refund_no: record.refund_no.map(|id| id.to_string()),
            channel_ref: record.channel_ref.map(|id| id.to_string()),
            capture_ref: record.capture_ref.map(|id| id.to_string()),
            refund_reason: record.refund_reason.as_deref().map(String::from),
            tags: record.tags,
            block: record.block,
            receiver: record.receiver.as_deref().map(String::from),
            origin: record.origin.map(|origin| origin.name().into()),
            provider: record.provider.as_deref().map(String::from),
        }
    }
}

impl TryFrom<Json> for BookRecord {
    type Error = String;

    fn try_from(json: Json) -> Result<Self, String> {
        Ok(Self {
            kind: read("kind", &json.kind)?,
            at: json.at.unwrap_or(json.created_at),
            created_at: json.created_at,
            transaction_id: read("transaction_id", &json.transaction_id)?,
            ordinal: json.ordinal,
            mch_id: read("mch_id", &json.mch_id)?,
            out_trade_no: read("out_trade_no", &json.out_trade_no)?,
            out_refund_no: optional("out_refund_no", json.out_refund_no)?,
            state: read("state", &json.state)?,
            reason: read("reason", &json.reason)?,
            method: read("method", &json.method)?,
            scene: read("scene", &json.scene)?,
            currency: read("currency", &json.currency)?,
            amount: json.amount,
            moved: json.moved,
            net: json.net,
            channel: json.channel,
            account: json.account.map(Into::into),
            charge_no: optional("charge_no", json.charge_no)?,
            refund_no: optional("refund_no", json.refund_no)?,
            channel_ref: optional("channel_ref", json.channel_ref)?,
            capture_ref: optional("capture_ref", json.capture_ref)?,
            refund_reason: json.refund_reason.map(Into::into),
            tags: json.tags,
            block: json.block,
            receiver: json.receiver.map(Into::into),
            origin: optional("origin", json.origin)?,
            provider: json.provider.map(Into::into),
        })
    }
}

fn read<T: FromText>(member: &str, text: &str) -> Result<T, String> {
    T::from_text(text).ok_or_else(|| format!("{member}: expected {}", T::expected()))
}

fn optional<T: FromText>(member: &str, text: Option<String>) -> Result<Option<T>, String> {
    text.map(|text| read(member, &text)).transpose()
}
