//! Tests messages that follow docs/own_service/openapi.yaml, and messages that violate it.

use super::*;
use crate::{FileError, KeysFile, Loaded};
use protocol::channel::{ChannelRequest, ChannelStatus};
use protocol::code::{Reason, Scene};
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::Path;
use switch_contract::testing::content;
use switch_contract::{Operation, OperationId, Phase};

const TOKENS: [&str; 2] = ["first-0123456789abcdef", "second-0123456789abcdef"];
const TWO_ACCOUNTS: &str =
    r#"accounts = [{ id = "one", token = "1.token" }, { id = "two", token = "2.token" }]"#;
/// Thu, 01 Jan 2026 00:00:00 GMT.
const NOW: HostTime = HostTime(1_767_225_600_000);
const EXPIRE_MS: u64 = NOW.0 + 600_000;
const NONCE: &[u8; 16] = &[0; 16];
const CALLS: [u8; 5] = [kind::CHARGE, kind::QUERY, kind::REVERSE, kind::REFUND, kind::QUERY_REFUND];

fn load(product: &'static Product, keys: &str, tokens: [&str; 2]) -> Result<Loaded, FileError> {
    let files = [("own.toml", keys), ("1.token", tokens[0]), ("2.token", tokens[1])];
    let files = files.map(|(name, text)| (name, format!("{text}\r\n").into_bytes())).to_vec();
    let (path, callbacks) = (Path::new("own.toml"), "https://pay.example.com/notice/own");
    (PROVIDER.load)(product, &KeysFile { path, callbacks, access: "", now_s: 0, files: &files })
}

fn adapter(product: &'static Product) -> Box<dyn Adapter> {
    load(product, TWO_ACCOUNTS, TOKENS).unwrap().adapter
}

fn call(kind: u8) -> ProviderCall<'static> {
    let is_refund = matches!(kind, kind::REFUND | kind::QUERY_REFUND);
    let (operation, phase) = (Operation::Charge, Phase::Open);
    ProviderCall {
        id: OperationId { shard: 3, sequence: 7, operation, ordinal: 1, phase },
        request: ChannelRequest {
            kind,
            charge_no: ChannelNo::parse(b"P1").unwrap(),
            refund_no: is_refund.then(|| ChannelNo::parse(b"R1").unwrap()),
            amount: Amount::new(if is_refund { 30 } else { 100 }).unwrap(),
            currency: Currency::new(*b"EUR").unwrap(),
            time_expire_ms: EXPIRE_MS,
        },
        account: "two",
        grant: "",
        total: Amount::new(100).unwrap(),
        begun_ms: NOW.0 - 900,
        charge_begun_ms: NOW.0 - 900,
        freezes: false,
        store: None,
        receiver: None,
        method: Method::Micropay,
        scene: Scene::Pos,
        channel_ref: ShortText::EMPTY,
        reason: "",
        mch_id: MchId::parse(b"M1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"till-7").unwrap(),
        payer: None,
        is_repeat: false,
    }
}

fn request_for(product: &'static Product, call: &ProviderCall<'_>) -> HttpRequest {
    match adapter(product).request(call, NOW, NONCE) {
        Ok(Call::Send(request)) => request,
        _ => panic!("nothing is sent"),
    }
}

/// Builds the body of a response to `call(kind)`. `fields` adds or replaces fields.
fn body(kind: u8, status: &str, fields: Value) -> String {
    let request = call(kind).request;
    let mut body = json!({
        "status": status, "charge_no": "P1", "amount": request.amount.minor(), "currency": "EUR",
        "refund_no": request.refund_no.map(|_| "R1"), "unknown": [1],
    });
    body.as_object_mut().unwrap().extend(fields.as_object().cloned().unwrap_or_default());
    body.to_string()
}

fn interpret(product: &'static Product, kind: u8, status: u16, body: &str) -> ProviderReply {
    let response = HttpMessage { status, headers: &[], body: body.as_bytes() };
    adapter(product).response(&call(kind), &response, NOW, NONCE)
}

fn reply_for(product: &'static Product, kind: u8, status: &str, fields: Value) -> ProviderReply {
    interpret(product, kind, 200, &body(kind, status, fields))
}

fn unreadable() -> ProviderReply {
    ProviderReply::unverified(Currency::new(*b"EUR").unwrap(), Unverified::Unreadable)
}

fn bad(field: &'static str) -> ProviderReply {
    ProviderReply { bad_field: Some(field), ..unreadable() }
}

#[test]
fn a_charge_carries_the_payers_details_as_the_merchant_wrote_them() {
    let tags = [("a%3Db", "50%25"), ("subject", "%E8%8C"), ("subject2", "%B6 \"tea\"")];
    let kept = content("tok_1", "", &tags);
    let ip = Ipv4Addr::new(192, 0, 2, 7).to_ipv6_mapped().octets();
    let payer = PayerDetails::read(Method::Card, Scene::Web, ip, &kept);
    let charge = ProviderCall { payer, ..call(kind::CHARGE) };
    let request = request_for(&CHARGE, &charge);
    assert_eq!((request.method, &*request.path), ("PUT", "/charges/P1"));
    let callback =
        format!("https://pay.example.com/notice/own/{}", crate::encode_operation(charge.id));
    let expected = json!({
        "product": "charge", "amount": 100, "currency": "EUR", "time_expire": EXPIRE_MS,
        "sent_at": NOW.0, "method": "CARD", "scene": "WEB", "mch_id": "M1",
        "out_trade_no": "till-7", "payer_token": "tok_1", "client_ip": "192.0.2.7",
        "tags": {"a=b": "50%", "subject": "茶 \"tea\""}, "notice": callback,
    });
    assert_eq!(serde_json::from_str::<Value>(&request.body).unwrap(), expected);
    assert!(request_for(&ORDER, &charge).body.contains(r#""product":"order""#));
}

#[test]
fn the_other_calls_carry_the_token_of_their_account() {
    for (kind, line) in [
        (kind::QUERY, "GET /charges/P1 "),
        (kind::REVERSE, "POST /charges/P1/reverse {}"),
        (
            kind::REFUND,
            r#"PUT /charges/P1/refunds/R1 {"amount":30,"currency":"EUR","reason":"茶"}"#,
        ),
        (kind::QUERY_REFUND, "GET /charges/P1/refunds/R1 "),
    ] {
        let request = request_for(&CHARGE, &ProviderCall { reason: "茶", ..call(kind) });
        assert_eq!(format!("{} {} {}", request.method, request.path, request.body), line);
        assert!(request.headers.contains(&("Authorization", format!("Bearer {}", TOKENS[1]))));
    }
    let stranger = ProviderCall { account: "three", ..call(kind::QUERY) };
    assert_eq!(adapter(&CHARGE).request(&stranger, NOW, NONCE).err(), Some(Unsent::NoKeys));
}

#[test]
fn only_http_status_200_proves_an_outcome() {
    for kind in CALLS {
        for status in [201, 202, 204, 302, 400, 401, 403, 404, 409, 429, 500, 503] {
            for state in ["SUCCESS", "DECLINED", "NOT_FOUND", "REVERSED"] {
                let reply = interpret(&CHARGE, kind, status, &body(kind, state, Value::Null));
                let (slow, keys_rejected) = (status == 429, matches!(status, 401 | 403));
                let (failed, nothing) =
                    (!slow && !keys_rejected, ProviderReply::inconclusive(reply.currency));
                assert_eq!(
                    reply,
                    ProviderReply { throttled: slow, keys_rejected, failed, ..nothing }
                );
            }
        }
    }
}

#[test]
fn a_response_must_be_complete_and_have_the_requests_ids() {
    for kind in CALLS {
        assert_eq!(reply_for(&CHARGE, kind, "SUCCESS", Value::Null).unverified, None);
        for fields in [
            json!({"charge_no": "P2"}),
            json!({"refund_no": "R2"}),
            json!({"status": "success"}),
            json!({"amount": null}),
            json!({"amount": 0}),
            json!({"amount": "100"}),
            json!({"amount": 1.5}),
            json!({"currency": null}),
            json!({"channel_ref": ["t-1"]}),
            json!({"currency": "euro"}),
        ] {
            let reply = reply_for(&CHARGE, kind, "SUCCESS", fields.clone());
            let field = reply.bad_field.filter(|field| fields.get(field).is_some());
            assert_eq!(Some(reply), field.map(bad), "{fields}");
        }
        let twice = body(kind, "SUCCESS", Value::Null).replace('}', r#","status":"DECLINED"}"#);
        for text in ["", "<html>", &twice] {
            assert_eq!(interpret(&CHARGE, kind, 200, text), unreadable(), "{text}");
        }
    }
    // The state of a charge is not that of its refund.
    let of_charge = json!({"refund_no": null});
    assert_eq!(reply_for(&CHARGE, kind::QUERY_REFUND, "SUCCESS", of_charge), bad("refund_no"));
    assert_eq!(reply_for(&CHARGE, kind::REFUND, "REVERSED", Value::Null), bad("status"));
}

#[test]
fn a_success_has_the_providers_amount_and_a_decline_its_reason() {
    let fields = json!({"amount": 99, "currency": "USD", "channel_ref": "7".repeat(40)});
    let paid = reply_for(&CHARGE, kind::QUERY, "SUCCESS", fields);
    assert_eq!((paid.status, paid.amount), (ChannelStatus::Success, 99));
    assert_eq!((paid.currency.bytes(), paid.channel_ref.as_str()), (*b"USD", &*"7".repeat(32)));
    for (named, reason) in [
        (json!("INSUFFICIENT_FUNDS"), Reason::InsufficientFunds),
        (json!("CHANNEL_DECLINED"), Reason::ChannelDeclined),
        (Value::Null, Reason::ChannelDeclined),
    ] {
        let reply = reply_for(&CHARGE, kind::CHARGE, "DECLINED", json!({"reason": named}));
        assert_eq!(reply, ProviderReply::declined(reply.currency, reason));
    }
    assert!(reply_for(&CHARGE, kind::QUERY, "UNAVAILABLE", Value::Null).failed);
}

#[test]
fn a_currency_may_be_in_lower_case_and_an_id_a_number() {
    let paid =
        reply_for(&CHARGE, kind::CHARGE, "SUCCESS", json!({"currency": "eur", "channel_ref": 981}));
    let read = (paid.status, paid.currency.as_str(), paid.channel_ref.as_str());
    assert_eq!(read, (ChannelStatus::Success, "EUR", "981"));
}

#[test]
fn an_unknown_reason_is_reported_unless_it_may_be_a_token() {
    for (fields, shown) in [
        (json!({"reason": "OPERATOR"}), "OPERATOR"),
        (json!({"reason": 51}), "51"),
        (json!({"reason": "E51", "channel_ref": "t-1"}), "t-1"),
        (json!({"reason": "4111111111111111"}), ""),
    ] {
        let reply = reply_for(&CHARGE, kind::CHARGE, "DECLINED", fields);
        let declined = ProviderReply::declined(reply.currency, Reason::ChannelDeclined);
        let channel_ref = crate::message::short_text(shown);
        assert_eq!(reply, ProviderReply { unknown_code: true, channel_ref, ..declined });
    }
}

#[test]
fn what_a_state_means_depends_on_product_and_call() {
    use ChannelStatus as S;
    let products = [&CHARGE, &IRREVERSIBLE_CHARGE, &ORDER];
    for (kind, state, expected) in [
        (kind::QUERY, "PENDING", [S::Unavailable, S::Pending, S::Pending]),
        (kind::REFUND, "PENDING", [S::Pending; 3]),
        (kind::REVERSE, "SUCCESS", [S::Declined, S::Declined, S::Pending]),
        (kind::REVERSE, "REVERSED", [S::Reversed; 3]),
        (kind::QUERY, "NOT_FOUND", [S::NotFound; 3]),
    ] {
        let replies = products.map(|product| reply_for(product, kind, state, Value::Null));
        assert!(replies.iter().all(|reply| !reply.failed), "{state}");
        assert_eq!(replies.map(|reply| reply.status), expected, "{state}");
    }
}

#[test]
fn a_pending_charge_is_unpaid() {
    let reply = reply_for(&CHARGE, kind::QUERY, "PENDING", Value::Null);
    assert_eq!(reply.detail, switch_contract::Evidence::UNPAID);
}

#[test]
fn a_provider_that_cannot_reverse_gets_no_reversal() {
    for product in [&IRREVERSIBLE_CHARGE, &IRREVERSIBLE_ORDER] {
        let call = adapter(product).request(&call(kind::REVERSE), NOW, NONCE);
        assert!(
            matches!(call, Ok(Call::Reply(reply)) if reply.status == ChannelStatus::Unavailable)
        );
    }
}

#[test]
fn only_a_pending_order_has_an_offer_and_both_expire_together() {
    let offered =
        |product, state, offer| reply_for(product, kind::CHARGE, state, json!({"offer": offer}));
    for (until, until_ms) in [(None, EXPIRE_MS), (Some(u64::MAX), EXPIRE_MS), (Some(NOW.0), NOW.0)]
    {
        let offer = json!({"kind": 2, "data": "https://pay.example.com/1", "until": until});
        let shown = offered(&ORDER, "PENDING", offer.clone()).offer.unwrap();
        assert_eq!((shown.kind.wire(), shown.until_ms), (2, until_ms));
        assert_eq!(shown.text, "https://pay.example.com/1");
        // The engine would treat an offer as "pending".
        assert_eq!(offered(&ORDER, "SUCCESS", offer.clone()).offer, None);
        assert_eq!(offered(&IRREVERSIBLE_CHARGE, "PENDING", offer).offer, None);
    }
    let offer = |kind: u8, len: usize| json!({"kind": kind, "data": "x".repeat(len)});
    assert_eq!(offered(&ORDER, "PENDING", offer(3, 8192)).unverified, None);
    for unfit in [Value::Null, offer(0, 1), offer(4, 1), offer(1, 0), offer(1, 8193)] {
        assert_eq!(offered(&ORDER, "PENDING", unfit), bad("offer"));
    }
}

#[test]
fn a_callback_belongs_to_the_account_whose_token_it_has() {
    let callback = |authorization: &str, body: &str| {
        let headers = [("authorization", authorization)];
        adapter(&ORDER)
            .callback(&HttpMessage { status: 200, headers: &headers, body: body.as_bytes() }, NOW)
    };
    let (paid, bearer) =
        (body(kind::QUERY, "SUCCESS", Value::Null), format!("Bearer {}", TOKENS[1]));
    let taken = callback(&bearer, &paid).unwrap();
    assert!(taken.reports_payment());
    assert_eq!(
        (&*taken.account, taken.charge_no.as_str(), taken.outcome.amount),
        ("two", "P1", 100)
    );
    assert_eq!(callback(&format!("bearer {}", TOKENS[0]), &paid).unwrap().account, "one");
    for wrong in [&format!("{bearer}0"), &bearer[..bearer.len() - 1]] {
        assert_eq!(callback(wrong, &paid), Err(Unverified::Forged));
    }
    for none in ["", "Bearer ", TOKENS[1], &format!("Basic {}", TOKENS[1])] {
        assert_eq!(callback(none, &paid), Err(Unverified::Unsigned));
    }
    assert_eq!(callback(&bearer, "{}"), Err(Unverified::Unreadable));
    for other in
        [body(kind::REFUND, "SUCCESS", Value::Null), body(kind::QUERY, "REVERSED", Value::Null)]
    {
        assert!(!callback(&bearer, &other).unwrap().reports_payment());
    }
}

#[test]
fn the_probe_confirms_token_and_clock() {
    let adapter = adapter(&CHARGE);
    let path = adapter.probe("one", NOW, NONCE).unwrap().path;
    let proves = |status, state: &str, time: &str| {
        let body =
            json!({"status": state, "charge_no": path.strip_prefix("/charges/")}).to_string();
        // A wrong weekday does not hide a wrong clock.
        let date = format!("Fri, 01 Jan 2026 {time} GMT");
        let response = HttpMessage { status, headers: &[("Date", &date)], body: body.as_bytes() };
        adapter.check_probe("one", &response, NOW)
    };
    assert_eq!(proves(200, "NOT_FOUND", "00:00:15"), Ok(()));
    assert_eq!(proves(200, "NOT_FOUND", "no time"), Ok(()));
    assert_eq!(proves(200, "UNAVAILABLE", "00:00:00"), Err(ProbeError::Unavailable));
    for (rejected, why) in [
        (proves(200, "NOT_FOUND", "00:00:16"), "clock differs from this host's by 16 s"),
        (proves(401, "NOT_FOUND", "00:00:00"), "rejected the token"),
    ] {
        assert!(
            matches!(&rejected, Err(ProbeError::Rejected(text)) if text.contains(why)),
            "{rejected:?}"
        );
    }
    for (foreign, why) in [
        (proves(404, "NOT_FOUND", "00:00:00"), "with status 404"),
        (proves(200, "DECLINED", "00:00:00"), "must return NOT_FOUND"),
    ] {
        assert!(
            matches!(&foreign, Err(ProbeError::Foreign(text)) if text.contains(why)),
            "{foreign:?}"
        );
    }
}

#[test]
fn a_reason_that_may_quote_the_payer_is_not_shown() {
    for (reason, shown) in [("CARD_EXPIRED", "CARD_EXPIRED"), ("134567890123456789 is used", "")] {
        let body = body(kind::QUERY, "DECLINED", json!({ "reason": reason }));
        let response = HttpMessage { status: 200, headers: &[], body: body.as_bytes() };
        assert_eq!(adapter(&CHARGE).remark(&response).code, shown);
    }
}

#[test]
fn a_bad_token_disables_only_its_account() {
    for bad in
        ["short", "with a space 0123456789", "0123456789abcdef\r\nX-Other: 1", &"7".repeat(513)]
    {
        let Loaded { adapter, broken, .. } = load(&CHARGE, TWO_ACCOUNTS, [bad, TOKENS[1]]).unwrap();
        assert_eq!((adapter.accounts(), &*broken[0].0), (vec!["two".to_owned()], "one"));
        assert!(broken[0].1.message.starts_with("1.token: is not a valid token"));
    }
    let rejection = |keys: &str, tokens| load(&CHARGE, keys, tokens).err().unwrap().message;
    assert!(
        rejection(TWO_ACCOUNTS, [TOKENS[0]; 2]).ends_with(r#""one" and "two" have the same token"#)
    );
    assert!(
        rejection(&TWO_ACCOUNTS.replace("two", "a/b"), TOKENS)
            .ends_with("is not a valid account ID")
    );
}

#[test]
fn authorised_has_an_amount_and_is_invalid_for_a_charge_or_capture() {
    for kind in [kind::AUTHORISE, kind::QUERY] {
        let evidence = reply_for(&CHARGE, kind, "AUTHORISED", Value::Null).evidence(&call(kind));
        assert!(matches!(evidence, switch_contract::Evidence::Authorised { amount: 100, .. }));
        assert_eq!(reply_for(&CHARGE, kind, "AUTHORISED", json!({"amount": null})), bad("amount"));
    }
    for kind in [kind::CHARGE, kind::CAPTURE, kind::QUERY_CAPTURE, kind::REFUND] {
        assert_eq!(reply_for(&CHARGE, kind, "AUTHORISED", Value::Null), bad("status"));
    }
    assert_eq!(
        reply_for(&CHARGE, kind::CAPTURE, "PENDING", Value::Null).status,
        ChannelStatus::Pending
    );
    let query = request_for(&CHARGE, &call(kind::QUERY_CAPTURE));
    assert_eq!((query.method, &*query.path), ("GET", "/charges/P1/capture"));
}
