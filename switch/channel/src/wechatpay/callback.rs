//! WeChat Pay's callbacks: verified like responses, then decrypted with the merchant's API key.

use super::platform::{Sealed, verify};
use super::response::{Refund, Transaction};
use super::{Account, Merchant};
use crate::{Callback, CallbackReply, HostTime, HttpMessage, Product, Unverified, order_id_in};
use protocol::id::ChannelNo;
use serde::Deserialize;

#[derive(Deserialize)]
struct Event<'a> {
    event_type: Option<String>,
    #[serde(borrow)]
    resource: Sealed<'a>,
}

impl Event<'_> {
    /// Returns the type of the encrypted resource. The global API may name only the event.
    fn resource_type(&self) -> Option<&str> {
        self.resource.original_type.as_deref().or_else(|| match self.event_type.as_deref()? {
            "TRANSACTION.SUCCESS" => Some("transaction"),
            other => other.starts_with("REFUND.").then_some("refund"),
        })
    }
}

/// Builds the reply to a callback, which WeChat Pay repeats until it gets status 200 or 204.
pub(super) fn reply(outcome: Result<(), (u16, &str)>) -> CallbackReply {
    let (status, body) = match outcome {
        Ok(()) => (204, String::new()),
        Err((status, why)) => {
            (status, serde_json::json!({ "code": "FAIL", "message": why }).to_string())
        }
    };
    CallbackReply { status, content_type: "application/json", body }
}

/// Reads a callback. It belongs to the account whose keys verify and decrypt it.
pub(super) fn read<'a>(
    product: &'static Product,
    accounts: impl Iterator<Item = &'a Account>,
    message: &HttpMessage<'_>,
    now: HostTime,
) -> Result<Callback, Unverified> {
    let serial = message.header("Wechatpay-Serial").ok_or(Unverified::Unsigned)?;
    let mut why = Unverified::UnknownKey;
    // Thousands of accounts may list one key, and a forgery must not cost a verification for each.
    let mut last = None;
    for account in accounts {
        let Some(named) = account.platform.iter().find(|it| it.id == serial) else { continue };
        let verdict = match last {
            Some((key, verdict)) if named.key.is_same(key) => verdict,
            _ => verify(&account.platform, message, now),
        };
        last = Some((&named.key, verdict));
        match verdict.and_then(|()| decrypt(product, account, message.body)) {
            Ok(callback) => return Ok(callback),
            Err(other) => why = other,
        }
    }
    Err(why)
}

fn decrypt(product: &Product, account: &Account, body: &[u8]) -> Result<Callback, Unverified> {
    let unreadable = Unverified::Unreadable;
    let event: Event<'_> = serde_json::from_slice(body).map_err(|_| unreadable)?;
    let text = event.resource.open(&account.seal)?;
    let parse_id = |text: &str| ChannelNo::parse(text.as_bytes()).map_err(|_| unreadable);
    let merchant = Merchant { mchid: &account.mchid, sub_mchid: None, sub_appid: None, appid: "" };
    match event.resource_type() {
        Some("transaction") => {
            let paid: Transaction<'_> = serde_json::from_slice(&text).map_err(|_| unreadable)?;
            if !paid.of.matches(&merchant) {
                return Err(unreadable);
            }
            let charge_no = parse_id(&paid.out_trade_no)?;
            let outcome = paid.outcome(product, None).ok_or(unreadable)?;
            Ok(Callback {
                account: paid.of.account(&account.mchid),
                charge_no,
                refund_no: None,
                begun_s: None,
                order: paid.attach.as_ref().and_then(|it| order_id_in(it.as_str()?.as_bytes())),
                outcome,
            })
        }
        Some("refund") => {
            let refund: Refund<'_> = serde_json::from_slice(&text).map_err(|_| unreadable)?;
            if !refund.of.matches(&merchant) {
                return Err(unreadable);
            }
            let charge_no = parse_id(&refund.out_trade_no)?;
            let refund_no = Some(parse_id(&refund.out_refund_no)?);
            let outcome = refund.outcome(product, None).ok_or(unreadable)?;
            Ok(Callback {
                account: refund.of.account(&account.mchid),
                charge_no,
                refund_no,
                begun_s: None,
                order: None,
                outcome,
            })
        }
        _ => Err(unreadable),
    }
}
