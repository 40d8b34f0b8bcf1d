//! QFPay's callbacks: JSON, with the MD5 of the body and the key in a header.
//!
//! Their age is not checked: what an old one says about a payment stays true.

use super::codes::Meaning;
use super::keys_file::Key;
use super::response::Fields;
use crate::{Callback, CallbackReply, HttpMessage, ProviderReply, Unverified};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::HEXUPPER_PERMISSIVE;
use md5::{Digest, Md5};
use protocol::id::ChannelNo;
use protocol::money::Currency;
use std::collections::BTreeMap;

/// Builds the reply to a callback. QFPay repeats it until it gets `SUCCESS`.
pub(super) fn reply(outcome: Result<(), (u16, &str)>) -> CallbackReply {
    let (status, body) = outcome.err().unwrap_or((200, "SUCCESS"));
    CallbackReply { status, content_type: "text/plain", body: body.to_owned() }
}

/// Verifies a callback, then interprets it. It names no app code, so its key must identify one.
pub(super) fn read(
    keys: &BTreeMap<String, Key>,
    callback: &HttpMessage<'_>,
) -> Result<Callback, Unverified> {
    let signature = callback.header("x-qf-sign").ok_or(Unverified::Unsigned)?;
    let signature = HEXUPPER_PERMISSIVE.decode(signature.as_bytes());
    let signature = signature.map_err(|_| Unverified::Forged)?;
    // The key comes last, so the body is hashed once for all accounts.
    let body = Md5::new().chain_update(callback.body);
    let has_signed = |key: &Key| {
        let expected = body.clone().chain_update(key.0.as_slice()).finalize();
        verify_slices_are_equal(&expected, &signature).is_ok()
    };
    let (app_code, _) = keys.iter().find(|(_, key)| has_signed(key)).ok_or(Unverified::Forged)?;
    let fields = Fields::parse(callback.body);
    fields.and_then(|it| interpret(app_code, &it)).ok_or(Unverified::Unreadable)
}

fn interpret(app_code: &str, fields: &Fields) -> Option<Callback> {
    let id = ChannelNo::parse(fields.out_trade_no.0.as_bytes()).ok()?;
    let currency = Currency::new(fields.txcurrcd.0.as_bytes().try_into().ok()?)?;
    // The response to a new order may be signed in the same way, and has the code of a success.
    let (refund_no, outcome) = match (fields.notify_type.0.as_str(), fields.meaning()) {
        ("payment", Meaning::Done) => (None, fields.paid(currency).ok()?),
        ("payment", _) => (None, ProviderReply::inconclusive(currency)),
        ("refund", _) => (Some(id), ProviderReply::inconclusive(currency)),
        _ => return None,
    };
    let account = match fields.mchid.0.as_str() {
        "" => app_code.to_owned(),
        mchid => format!("{app_code}/{mchid}"),
    };
    Some(Callback { account, charge_no: id, refund_no, begun_s: None, order: None, outcome })
}
