//! Tests the simulator against `vectors.json`: requests, responses, errors and callbacks that other
//! programs produced and verified.

use crate::web::keys::{Certificate, Suite};
use crate::wechatpay::account::{Account, Appid};
use crate::wechatpay::call::request::{RawRequest, account};
use crate::wechatpay::keys::ApiKey;
use crate::wechatpay::rejection::{self, Rejected};
use crate::wechatpay::{call, signature};
use serde_json::Value;
use std::rc::Rc;

fn vectors() -> Value {
    serde_json::from_str(include_str!("vectors.json")).unwrap()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn certificate(pem: &Value) -> Certificate {
    Certificate::parse(text(pem)).unwrap()
}

#[test]
fn published_requests_are_verified_and_parsed() {
    let vectors = vectors();
    let requests = vectors["requests"].as_array().unwrap();
    let merchant = Account {
        mchid: text(&vectors["mchid"]),
        appids: vec![Appid::Any(text(&vectors["appid"]))],
        certificate: certificate(&vectors["merchant_certificate"]),
        api_key: ApiKey::new(text(&vectors["apiv3_key"]).as_bytes(), Suite::Rsa).unwrap(),
        api_v2_key: None,
        subs: Vec::new(),
        public_key_only: false,
        settlement_currency: None,
    };
    let accounts = [Rc::new(merchant)];
    for request in requests {
        let [name, method, url, body, authorization] =
            ["name", "method", "url", "body", "authorization"].map(|key| text(&request[key]));
        let mut raw = RawRequest {
            method: &method,
            url: &url,
            authorization: &authorization,
            has_headers: true,
            body: body.as_bytes(),
            ..RawRequest::default()
        };
        let at: u64 = text(&request["timestamp"]).parse().unwrap();
        assert!(account(&accounts, &raw, at + 300).is_ok(), "{name}");
        assert!(account(&accounts, &raw, at + 301).is_err(), "{name}");
        assert!(account(&accounts, &raw, at - 301).is_err(), "{name}");
        let (call, party) = call::parse(&raw, &accounts[0].mchid, false).unwrap();
        assert!(accounts[0].check_access(&call, &party).is_ok(), "{name}");
        let other = format!("{body} ");
        raw.body = other.as_bytes();
        let rejected = account(&accounts, &raw, at).err().unwrap();
        assert_eq!(rejected.rejection, rejection::SIGN_ERROR, "{name}");
    }
}

#[test]
fn signatures_and_encryption_match_the_published_vectors() {
    let vectors = vectors();
    let platform = certificate(&vectors["platform_certificate"]).verifier;
    for response in vectors["answers"].as_array().unwrap() {
        let [timestamp, nonce, body] = ["timestamp", "nonce", "body"].map(|it| text(&response[it]));
        let message = signature::message(&timestamp, &nonce, &body);
        assert!(platform.verifies(&message, &text(&response["signature"])), "{}", response["name"]);
    }
    let key = ApiKey::new(text(&vectors["apiv3_key"]).as_bytes(), Suite::Rsa).unwrap();
    for (sealed, data) in
        vectors["sealed"].as_array().unwrap().iter().zip(["transaction", "refund"])
    {
        assert_eq!(sealed["associated_data"], data);
        let ours = key.seal_under(text(&sealed["nonce"]), data, &text(&sealed["text"]));
        assert_eq!(sealed["ciphertext"], ours.ciphertext);
    }
}

#[test]
fn rejections_are_the_published_ones() {
    let published = vectors();
    let ours = [
        rejection::PARAM_ERROR,
        rejection::INVALID_REQUEST,
        rejection::ORDER_CLOSED,
        rejection::SIGN_ERROR,
        rejection::OUT_TRADE_NO_USED,
        rejection::TRADE_ERROR,
        rejection::NOT_ENOUGH,
        rejection::ORDER_NOT_EXIST,
        rejection::RESOURCE_NOT_EXISTS,
        rejection::FREQUENCY_LIMITED,
        rejection::SYSTEM_ERROR,
    ];
    for rejection in ours {
        let body = Rejected::from(rejection).body();
        let mut errors = published["errors"].as_array().unwrap().iter();
        let same = |error: &&Value| error["body"] == body && error["status"] == rejection.status;
        assert!(errors.any(|error| same(&error)), "{body}");
    }
}
