//! Helpers for the tests of this crate and of the adapters.

use crate::payer::encode_content;
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, Pay, Tags};
use protocol::money::{Amount, Currency};

/// Encodes a payment's content. The tags must be sorted by name.
pub fn content(payer_token: &str, device_id: &str, tags: &[(&str, &str)]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for text in tags.iter().flat_map(|(name, value)| [name, value]) {
        encoded.push(text.len() as u8);
        encoded.extend_from_slice(text.as_bytes());
    }
    let pay = Pay {
        mch_id: MchId::parse(b"m").unwrap(),
        out_trade_no: OutTradeNo::parse(b"o").unwrap(),
        amount: Amount::new(1).unwrap(),
        currency: Currency::new(*b"CNY").unwrap(),
        method: Method::Micropay,
        scene: Scene::Pos,
        payer_token: payer_token.as_bytes(),
        device_id: device_id.as_bytes(),
        client_ip: [0; 16],
        time_expire_ms: 0,
        notify: b"orders",
        wait_ms: 0,
        tags: Tags { count: tags.len() as u8, encoded: &encoded },
        auth: Auth::NONE,
        second: Auth::NONE,
    };
    let mut out = Vec::new();
    encode_content(&pay, &mut out);
    out
}
