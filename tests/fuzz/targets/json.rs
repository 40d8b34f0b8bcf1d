//! Request bodies of the HTTP API, compared with `serde_json::Value`.
#![no_main]

#[path = "../../../switch/http/src/fields.rs"]
mod fields;
#[path = "../../../switch/base/src/hex.rs"]
mod hex;
#[path = "../../../switch/http/src/json.rs"]
mod json;

/// Replaces the HTTP error response.
mod problem {
    pub struct Problem;

    impl Problem {
        pub fn of(_: protocol::code::Code) -> Self {
            Self
        }

        pub fn because(self, _: String) -> Self {
            self
        }

        pub fn field(self, _: &str, _: &str) -> Self {
            self
        }
    }
}

mod body {
    use crate::fields::{ClientIp, FreeText, Millis, Named, Notify, Tags};
    use protocol::code::Method;
    use protocol::money::{Amount, Currency};

    crate::json::request! {
        /// Has a field of each type.
        struct Request {
            /// A number.
            amount: Amount,
            /// A code.
            currency: Option<Currency>,
            /// An enum.
            method: Option<Named<Method>>,
            /// A time.
            time: Option<Millis>,
            /// An address.
            ip: Option<ClientIp>,
            /// A boolean or a string.
            notify: Option<Notify>,
            /// A string that is escaped on the wire.
            reason: Option<FreeText<64>>,
            /// An object.
            tags: Tags,
        }
    }
}

use body::Request;
use json::{Body, Fields, Json};
use protocol::money::Amount;
use serde_json::Value;
use std::collections::BTreeMap;

fuzz::target!(check, seeds);

fn check(data: &[u8]) -> bool {
    let text = data.strip_prefix(b"\xef\xbb\xbf").unwrap_or(data);
    let (fields, expected) = (Fields::parse(data), serde_json::from_slice::<Value>(text));
    if let Ok(expected) = &expected {
        assert!(agree(&serde_json::from_slice::<Json>(text).unwrap(), expected));
        assert_eq!(fields.is_ok(), expected.is_object() || *expected == Value::Array(Vec::new()));
    }
    let Ok(request) = fields.and_then(Request::read) else { return false };
    check_request(request, &expected.unwrap());
    true
}

fn agree(ours: &Json, theirs: &Value) -> bool {
    let whole = theirs.as_u64().filter(|number| *number < (1 << 53));
    match (ours, theirs) {
        (Json::Null, Value::Null) => true,
        (Json::Bool(ours), Value::Bool(theirs)) => ours == theirs,
        (Json::Text(ours), Value::String(theirs)) => ours == theirs,
        (Json::Integer(ours), _) => whole == Some(*ours),
        (Json::Other(_), Value::Number(_)) => whole.is_none(),
        (Json::EmptyList, Value::Array(list)) => list.is_empty(),
        (Json::Other(_), Value::Array(list)) => !list.is_empty(),
        (Json::Object(ours), Value::Object(theirs)) => {
            // `Value` keeps the last of repeated names.
            let ours: BTreeMap<_, _> = ours.iter().map(|(name, it)| (name.as_str(), it)).collect();
            ours.len() == theirs.len() && ours.iter().all(|(name, it)| agree(it, &theirs[*name]))
        }
        _ => false,
    }
}

fn check_request(request: Request, expected: &Value) {
    assert_eq!(Some(request.amount), expected["amount"].as_i64().and_then(Amount::new));
    assert_eq!(request.currency.map(|it| it.to_string()).as_deref(), expected["currency"].as_str());
    assert_eq!(request.method.map(|it| it.0.name()), expected["method"].as_str());
    assert_eq!(request.time.map(|it| it.0), expected["time"].as_u64());
    let reason = request.reason.map(|it| protocol::text::decode(it.0.as_bytes()).to_string());
    assert_eq!(reason.as_deref(), expected["reason"].as_str());
    let tags = request.tags.wire();
    assert_eq!(usize::from(tags.count), expected["tags"].as_object().map_or(0, |it| it.len()));
    for (name, value) in tags.texts() {
        assert_eq!(expected["tags"][&*name].as_str(), Some(&*value));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let bodies = [
        r#"{"amount":1250,"currency":"CNY","method":"WALLET","time":1800000000000,"notify":true}"#,
        r#"{"amount":1,"reason":"咖啡 %41&=\ud83d\ude00","tags":{"store":"7","a=b":"50%"}}"#,
        r#"{"\u0061mount":1000000000000000,"ip":"2001:db8::7","notify":"yes","tags":[]}"#,
        "\u{feff}{\"amount\":1,\"ip\":\"203.0.113.7\",\"reason\":null}",
    ];
    bodies.iter().map(|body| body.as_bytes().to_vec()).collect()
}
