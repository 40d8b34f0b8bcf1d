//! Helpers shared by the tests of the ISO 8583 adapter and of the channel's link.
#![allow(missing_docs)] // Reason: test helpers, whose names say what they do.

use super::*;
use protocol::channel::{ChannelRequest, charge_number, kind};
use protocol::code::Scene;
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use std::collections::BTreeMap;
use switch_contract::CardRefunds;
use switch_contract::{CardRequest, ProviderRequest, Send};
use switch_contract::{Operation, OperationId, Phase};

pub const ASCII: &str = include_str!("../../../cards/ascii.toml");
pub const POSTILION: &str = include_str!("../../../cards/postilion.toml");
pub const PAN: &str = "6200000000000005";
pub const CARD: &str = r#"{"pan": "6200000000000005", "expiry": "3012"}"#;
/// 2028-12-31 23:59:58 UTC, the 366th day.
pub const PURCHASE_MS: u64 = 1_861_919_998_000;

pub type Fields = BTreeMap<u8, String>;

pub fn load(profile: &str, refunds: CardRefunds) -> Result<Acquirer, String> {
    Acquirer::new(Profile::parse(profile.as_bytes())?, [("EUR".into(), 978)].into(), refunds)
}

pub fn acquirer(profile: &str) -> Acquirer {
    load(profile, CardRefunds::Advice).unwrap()
}

/// Builds a request for the purchase with this trace number. A refund uses `trace + 1`, 3 s later.
pub fn send(operation: Operation, trace: u32, again: bool) -> Send {
    let (amount, is_refund) = (Amount::new(1_250).unwrap(), operation == Operation::FollowUp);
    let card = CardRequest {
        token: "tok_1".into(),
        trace: trace + u32::from(is_refund),
        purchase_trace: trace,
        authorised: None,
    };
    let details = ProviderRequest {
        account: "SHOP/T1/5411".into(),
        grant: None,
        total: amount,
        begun_ms: PURCHASE_MS + 3_000 * u64::from(is_refund),
        charge_begun_ms: PURCHASE_MS,
        freezes: false,
        store: None,
        receiver: None,
        channel_ref: ShortText::new(b"A1B2C3/REF/7").filter(|_| is_refund).unwrap_or_default(),
        reason: None,
        mch_id: MchId::parse(b"M1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"order-1").unwrap(),
        may_be_retry: again,
        method: Method::Card,
        scene: Scene::Web,
        payer: None,
        card: Some(card),
    };
    let request = ChannelRequest {
        kind: match operation {
            Operation::Charge => kind::CHARGE,
            Operation::Query => kind::QUERY,
            Operation::Reverse => kind::REVERSE,
            Operation::FollowUp => kind::REFUND,
            Operation::QueryFollowUp => kind::QUERY_REFUND,
        },
        charge_no: charge_number(&[1; 16], 1),
        refund_no: None,
        amount,
        currency: Currency::new(*b"EUR").unwrap(),
        time_expire_ms: 0,
    };
    let operation =
        OperationId { shard: 0, sequence: trace.into(), operation, ordinal: 1, phase: Phase::Open };
    let (priority, details) =
        (switch_contract::Priority::of(operation.operation), Some(details.into()));
    Send { channel: 1, operation, term: 1, since_us: 0, priority, request, provider: details }
}

pub fn fields_of(message: &Message<'_>) -> Fields {
    (0..=128).filter_map(|number| Some((number, message.field(number)?))).collect()
}

/// Builds a frame from `fields`, with `changes` applied.
pub fn frame(acquirer: &Acquirer, mti: u16, fields: &Fields, changes: &[(u8, &str)]) -> Wire {
    let all = fields.iter().map(|(number, value)| (*number, value.as_str()));
    let all: BTreeMap<_, _> = all.chain(changes.iter().copied()).collect();
    acquirer.frame(None, mti, &Vec::from_iter(all)).unwrap()
}
