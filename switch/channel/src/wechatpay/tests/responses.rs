//! Tests how responses and callbacks are interpreted, and that unverified ones prove nothing.

use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::Reason;
use protocol::message::{Offer, OfferKind};
use switch_contract::Evidence;

pub(super) const NOW: HostTime = HostTime(1_767_225_700_000);

/// A recorded response, with its headers.
pub(super) struct Recorded {
    status: u16,
    pub(super) headers: Vec<(String, String)>,
    body: String,
}

impl Recorded {
    pub(super) fn of(vector: &Value) -> Self {
        let headers = vector["headers"].as_object().unwrap().iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.as_str().unwrap().into()));
        let status = vector["status"].as_u64().unwrap_or(200) as u16;
        Self { status, headers: headers.collect(), body: text(vector, "body").to_owned() }
    }

    /// Returns a response that the platform has signed at [`NOW`].
    pub(super) fn signed(status: u16, body: &str) -> Self {
        let timestamp = NOW.seconds().to_string();
        let message = format!("{timestamp}\nabc\n{body}\n");
        let signature = SigningKey::from_pem(PLATFORM_KEY).unwrap().sign(message.as_bytes());
        let headers = [
            ("wechatpay-timestamp", timestamp),
            ("wechatpay-nonce", "abc".into()),
            ("wechatpay-signature", signature),
            ("wechatpay-serial", text(&vectors(), "platform_public_key_id").into()),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value)).into();
        Self { status, headers, body: body.to_owned() }
    }

    pub(super) fn view<T>(&self, read: impl FnOnce(&HttpMessage<'_>) -> T) -> T {
        let headers: Vec<_> = self.headers.iter().map(|(n, v)| (&**n, &**v)).collect();
        read(&HttpMessage { status: self.status, headers: &headers, body: self.body.as_bytes() })
    }
}

fn interpret(
    product: &'static Product,
    call: &ProviderCall<'_>,
    recorded: &Recorded,
) -> ProviderReply {
    recorded.view(|message| adapter(product).response(call, message, NOW, &[0xcc; 16]))
}

#[test]
fn a_response_needs_a_valid_signature_and_timestamp() {
    let vectors = vectors();
    let refreshed = certificates(&vectors).unwrap();
    for vector in vectors["responses"].as_array().unwrap() {
        let verify = |known: &[PlatformKey]| {
            Recorded::of(vector)
                .view(|message| platform::verify(known, message, seconds(vector, "now")))
        };
        let (name, verdict) = (text(vector, "name"), verify(&platform()));
        match text(vector, "expect") {
            "accept" => assert_eq!(verdict, Ok(()), "{name}"),
            "accept_after_certificate_refresh" => {
                assert_eq!(verdict, Err(Unverified::UnknownKey), "{name}");
                assert_eq!(verify(&refreshed), Ok(()), "{name}");
            }
            _ => {
                let why = match name {
                    "stale_timestamp" | "future_timestamp" => Unverified::Clock,
                    "unsigned_200" => Unverified::Unsigned,
                    _ => Unverified::Forged,
                };
                assert_eq!(verdict, Err(why), "{name}");
            }
        }
    }
}

#[test]
fn an_unverified_response_leaves_the_outcome_in_doubt() {
    let vectors = vectors();
    let tampered = vectors["responses"].as_array().unwrap().iter();
    let tampered = tampered.filter(|vector| text(vector, "expect") == "reject").map(Recorded::of);
    let unsigned = vectors["error_responses"].as_array().unwrap().iter().map(|vector| {
        let (status, body) = (vector["status"].as_u64().unwrap() as u16, text(vector, "body"));
        Recorded { status, headers: Vec::new(), body: body.to_owned() }
    });
    let kept = content("130061098828009406", "", &[]);
    for recorded in tampered.chain(unsigned) {
        for kind in kind::CHARGE..=kind::QUERY_REFUND {
            let payer = (kind == kind::CHARGE).then(|| payer(Method::Micropay, Scene::Pos, &kept));
            let call = ProviderCall { payer, ..call_of(kind) };
            let ProviderReply { unverified, throttled, keys_rejected, .. } =
                interpret(&BARCODE, &call, &recorded);
            let why = unverified.expect("it does not verify");
            let doubt = ProviderReply::unverified(call.request.currency, why);
            assert_eq!(
                interpret(&BARCODE, &call, &recorded),
                ProviderReply { throttled, keys_rejected, ..doubt }
            );
            let hints = (recorded.status == 429, recorded.status == 401);
            assert_eq!(
                (throttled, keys_rejected),
                hints,
                "a pause or a probe is all that it brings about"
            );
        }
    }
}

#[test]
fn a_redirect_proves_nothing_about_money() {
    let paid = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","trade_state":"SUCCESS","amount":{"total":100,"currency":"CNY"}}"#;
    for status in [301, 302, 303, 307, 308] {
        let headers = vec![("location".to_owned(), "/elsewhere".to_owned())];
        let unsigned = Recorded { status, headers, body: String::new() };
        let signed = Recorded::signed(status, paid);
        for kind in kind::CHARGE..=kind::QUERY_REFUND {
            let call = call_of(kind);
            let doubt = |why| ProviderReply::unverified(call.request.currency, why);
            assert_eq!(interpret(&BARCODE, &call, &unsigned), doubt(Unverified::Unsigned));
            assert_eq!(interpret(&BARCODE, &call, &signed), doubt(Unverified::Unreadable));
        }
    }
}

#[test]
fn trade_states_map_to_the_specified_statuses() {
    let state = |product, state: &str| {
        let body = format!(
            r#"{{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","transaction_id":"4200","trade_state":"{state}","amount":{{"total":100,"payer_total":90,"currency":"CNY"}}}}"#
        );
        let reply = interpret(product, &call_of(kind::QUERY), &Recorded::signed(200, &body));
        (reply.status, reply.amount)
    };
    use ChannelStatus::{Declined, Pending, Reversed, Success, Unavailable};
    for (name, code, order) in [
        ("SUCCESS", (Success, 100), (Success, 100)),
        ("REFUND", (Success, 0), (Success, 0)),
        ("NOTPAY", (Unavailable, 0), (Pending, 0)),
        ("USERPAYING", (Unavailable, 0), (Pending, 0)),
        ("CLOSED", (Reversed, 0), (Reversed, 0)),
        ("REVOKED", (Reversed, 0), (Reversed, 0)),
        ("PAYERROR", (Declined, 0), (Declined, 0)),
        ("SOMETHING_NEW", (Unavailable, 0), (Unavailable, 0)),
    ] {
        assert_eq!((state(&BARCODE, name), state(&ORDER, name)), (code, order), "{name}");
    }
}

#[test]
fn only_a_waiting_barcode_is_found_without_an_outcome() {
    for (state, detail) in [("USERPAYING", switch_contract::Evidence::FOUND), ("NEW", 0)] {
        let body =
            format!(r#"{{"out_trade_no":"SW20260101000000000001","trade_state":"{state}"}}"#);
        assert_eq!(
            interpret(&BARCODE, &call_of(kind::QUERY), &Recorded::signed(200, &body)).detail,
            detail
        );
    }
}

#[test]
fn the_payers_amount_is_reported_only_in_the_orders_currency() {
    for (fields, expected) in [
        (r#""payer_total":8000"#, Some(8000)),
        (r#""payer_total":0,"payer_currency":"CNY""#, Some(0)),
        (r#""payer_total":8000,"payer_currency":"HKD""#, None),
        (r#""payer_total":10001"#, None),
        (r#""payer_total":"8000""#, None),
        (r#""currency":"CNY""#, None),
    ] {
        let body = format!(
            r#"{{"out_trade_no":"SW20260101000000000001","trade_state":"SUCCESS","amount":{{"total":10000,{fields}}}}}"#
        );
        let reply = interpret(&BARCODE, &call_of(kind::QUERY), &Recorded::signed(200, &body));
        assert_eq!((reply.status, reply.amount), (ChannelStatus::Success, 10_000));
        assert_eq!(reply.discount.map(|it| it.payer_amount(10_000)), expected, "{fields}");
    }
}

#[test]
fn a_probe_learns_the_total_of_a_refunded_charge() {
    let body =
        r#"{"out_trade_no":"SW20260101000000000001","trade_state":"REFUND","amount":{"total":70}}"#;
    let mut probe = call_of(kind::QUERY);
    probe.request.time_expire_ms = 0;
    let reply = interpret(&ORDER, &probe, &Recorded::signed(200, body));
    assert_eq!((reply.status, reply.amount), (ChannelStatus::Success, 70));
}

#[test]
fn a_response_about_another_order_proves_nothing() {
    let body = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","trade_state":"SUCCESS","amount":{"total":100,"currency":"CNY"}}"#;
    let reply =
        |body: &str| interpret(&BARCODE, &call_of(kind::QUERY), &Recorded::signed(200, body));
    assert_eq!(reply(body).status, ChannelStatus::Success);
    for (this, other) in [("000001\"", "000002\""), ("1900000109", "1900000110")] {
        let reply = reply(&body.replace(this, other));
        assert_eq!(reply.unverified, Some(Unverified::Unreadable));
        assert_eq!(reply.status, ChannelStatus::Unavailable);
    }
}

#[test]
fn the_acceptance_of_a_reversal_proves_nothing() {
    let body = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001"}"#;
    let call = call_of(kind::REVERSE);
    let inconclusive = ProviderReply::inconclusive(call.request.currency);
    assert_eq!(interpret(&BARCODE, &call, &Recorded::signed(200, body)), inconclusive);
    assert_eq!(interpret(&ORDER, &call, &Recorded::signed(204, "")), inconclusive);
}

#[test]
fn a_refunds_outcome_follows_its_reported_status() {
    let state = |kind, status: &str| {
        let body = format!(
            r#"{{"refund_id":"503","out_refund_no":"RF20260101000000000001","out_trade_no":"SW20260101000000000001","status":"{status}","amount":{{"total":100,"refund":30,"payer_refund":27,"currency":"CNY"}}}}"#
        );
        let reply = interpret(&BARCODE, &call_of(kind), &Recorded::signed(200, &body));
        assert_eq!(reply.channel_ref.as_str(), "503");
        (reply.status, reply.amount, reply.advice.is_some())
    };
    for kind in [kind::REFUND, kind::QUERY_REFUND] {
        assert_eq!(state(kind, "PROCESSING"), (ChannelStatus::Pending, 0, false));
        assert_eq!(state(kind, "SUCCESS"), (ChannelStatus::Success, 30, false));
        assert_eq!(state(kind, "CLOSED"), (ChannelStatus::Declined, 0, false));
        assert_eq!(state(kind, "ABNORMAL"), (ChannelStatus::Pending, 0, true));
    }
}

/// Returns each code of the reference list, after its kind of request and its class.
fn codes() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    CODES.lines().flat_map(|line| {
        let (head, codes) = line.split_once(": ").unwrap();
        let (request, class) = head.split_once(' ').unwrap();
        codes.split(' ').map(move |code| (request, class, code))
    })
}

#[test]
fn every_code_of_the_protocol_is_in_the_tables() {
    use super::super::codes::{
        ANY, CHARGE, Meaning, QUERY, QUERY_REFUND, RECURRING, REFUND, meaning,
    };
    for (request, class, code) in codes() {
        let table = match request {
            "pay" => CHARGE,
            "recurring" => RECURRING,
            "query" => QUERY,
            "refund" => REFUND,
            "query_refund" => QUERY_REFUND,
            _ => panic!("{request}"),
        };
        let plain = code.replace('_', "");
        assert!(table.iter().chain(ANY).any(|(known, _)| *known == plain), "{request}: {code}");
        let meant = match meaning(table, code) {
            Meaning::Declined(_) => "refused",
            Meaning::NotFound => "absent",
            Meaning::Throttled | Meaning::NotYet | Meaning::LowBalance => "later",
            Meaning::InDoubt => "unknown",
        };
        assert_eq!(meant, class, "{request}: {code}");
    }
    assert_eq!(meaning(CHARGE, "NEW_CODE"), Meaning::InDoubt);
}

#[test]
fn only_an_unknown_code_is_reported_as_such() {
    for kind in [kind::CHARGE, kind::QUERY, kind::REVERSE, kind::REFUND, kind::QUERY_REFUND] {
        let new = evidence(kind, false, &Recorded::signed(403, r#"{"code":"NEW_CODE"}"#));
        assert!(matches!(new, Evidence::Inconclusive { code } if code.as_str() == "NEW_CODE"));
        let known = Recorded::signed(500, r#"{"code":"SYSTEM_ERROR"}"#);
        assert!(!interpret(&BARCODE, &call_of(kind), &known).unknown_code);
    }
}

#[test]
fn rejections_count_for_the_first_request_only() {
    let vectors = vectors();
    for vector in vectors["error_responses"].as_array().unwrap() {
        let (status, body) = (vector["status"].as_u64().unwrap() as u16, text(vector, "body"));
        let recorded = Recorded::signed(status, body);
        let reply = |kind, again| {
            interpret(&BARCODE, &ProviderCall { is_repeat: again, ..call_of(kind) }, &recorded)
        };
        let first = reply(kind::CHARGE, false);
        let name = text(vector, "name");
        let reason = match name {
            "not_enough" | "notenough_old_spelling" => Some(Reason::InsufficientFunds),
            "rule_limit" => Some(Reason::ChannelRisk),
            "param_error" | "invalid_request" | "order_closed" | "sign_error" | "trade_error" => {
                Some(Reason::ChannelDeclined)
            }
            _ => None,
        };
        let declined = (first.status == ChannelStatus::Declined).then_some(first.detail);
        assert_eq!(declined, reason.map(Reason::wire), "{name}");
        assert_eq!(first.unprocessed, name == "frequency_limited");
        assert_eq!(first.failed, status >= 500, "{name}");
        let absent = name.contains("not_exist") || name.starts_with("ordernotexist");
        let queried = reply(kind::QUERY, false).status;
        let of_charge = absent && name != "resource_not_exists";
        assert_eq!(queried == ChannelStatus::NotFound, of_charge, "{name}");
        let refund = reply(kind::QUERY_REFUND, false).status;
        assert_eq!(refund == ChannelStatus::NotFound, absent, "{name}");
        for kind in [kind::CHARGE, kind::REVERSE, kind::REFUND] {
            let again = reply(kind, true);
            let finals = [ChannelStatus::Declined, ChannelStatus::Success];
            assert!(!finals.contains(&again.status), "{name}");
            assert!(!again.unprocessed || kind == kind::REFUND, "{name}");
        }
    }
}

/// Returns what the engine learns from a response to a request of this kind.
fn evidence(kind: u8, is_repeat: bool, recorded: &Recorded) -> Evidence {
    let call = ProviderCall { is_repeat, ..call_of(kind) };
    interpret(&BARCODE, &call, recorded).evidence(&call)
}

#[test]
fn a_temporarily_rejected_refund_is_retried_even_if_it_is_a_repeat() {
    let signed = |status, code: &str| Recorded::signed(status, &format!(r#"{{"code":"{code}"}}"#));
    let unsigned = Recorded { status: 429, headers: Vec::new(), body: String::new() };
    for (rejection, needs_money) in [
        (signed(429, "FREQUENCY_LIMITED"), false),
        (signed(429, "RATELIMIT_EXCEEDED"), false),
        (signed(429, "SOMETHING_NEW"), false),
        (unsigned, false),
        (signed(400, "ORDER_NOT_READY"), false),
        (signed(403, "NOT_ENOUGH"), true),
    ] {
        for again in [false, true] {
            let result = evidence(kind::REFUND, again, &rejection);
            assert!(
                matches!(result, Evidence::RetryLater { .. }),
                "{}: {result:?}",
                rejection.body
            );
            assert_eq!(result.advice(), needs_money.then_some(switch_contract::advice::TOP_UP));
        }
        let result = evidence(kind::QUERY_REFUND, true, &rejection);
        assert!(match rejection.body.contains("SOMETHING_NEW") {
            true => matches!(result, Evidence::Inconclusive { .. }),
            false =>
                matches!(result, Evidence::Response { status: ChannelStatus::Unavailable, .. }),
        });
    }
}

#[test]
fn an_abnormal_refund_is_stuck() {
    let body = r#"{"out_refund_no":"RF20260101000000000001","out_trade_no":"SW20260101000000000001","status":"ABNORMAL","amount":{"refund":30}}"#;
    for kind in [kind::REFUND, kind::QUERY_REFUND] {
        let result = evidence(kind, true, &Recorded::signed(200, body));
        assert!(matches!(result, Evidence::Stuck { .. }), "{result:?}");
    }
}

#[test]
fn a_failed_charge_needs_a_reversal_and_a_rejected_one_does_not() {
    let failed = r#"{"out_trade_no":"SW20260101000000000001","trade_state":"PAYERROR"}"#;
    for kind in [kind::CHARGE, kind::QUERY] {
        let result = evidence(kind, false, &Recorded::signed(200, failed));
        assert!(matches!(result, Evidence::NeedsReversal { .. }), "{result:?}");
    }
    let rejected = |status, body| evidence(kind::CHARGE, false, &Recorded::signed(status, body));
    let result = rejected(403, r#"{"code":"NOT_ENOUGH"}"#);
    assert!(matches!(result, Evidence::Response { status: ChannelStatus::Declined, .. }));
    assert!(matches!(rejected(429, r#"{"code":"RATELIMIT_EXCEEDED"}"#), Evidence::NotSentYet(_)));
}

#[test]
fn an_in_app_offer_names_the_owner_of_its_appid() {
    for (account, expected) in [
        ("1900000109/77", ["wxd678efh567hg6787", "1900000109"]),
        ("1900000109/77/wxsub", ["wxsub", "77"]),
    ] {
        let kept = content("", "", &[]);
        let payer = Some(payer(Method::Wallet, Scene::App, &kept));
        let call = ProviderCall { account, payer, ..call_of(kind::CHARGE) };
        let reply = interpret(&ORDER, &call, &Recorded::signed(200, r#"{"prepay_id":"wx201"}"#));
        let offer: Value = serde_json::from_str(&reply.offer.unwrap().text).unwrap();
        assert_eq!(["appid", "partnerid"].map(|name| text(&offer, name)), expected);
    }
}

#[test]
fn orders_return_the_offer_that_the_payer_needs() {
    let offer = |method, scene, token, body: &str| {
        let kept = content(token, "", &[]);
        let call =
            ProviderCall { payer: Some(payer(method, scene, &kept)), ..call_of(kind::CHARGE) };
        let reply = interpret(&ORDER, &call, &Recorded::signed(200, body));
        (reply.status, reply.offer)
    };
    let pending = |kind, life_ms, text: &str| {
        let offer = Offer { kind, until_ms: NOW.0 + life_ms, text: text.to_owned() };
        (ChannelStatus::Pending, Some(offer))
    };
    let url = "weixin://wxpay/bizpayurl/up?pr=NwY5Mz9&groupid=00";
    let offered = offer(Method::QrCode, Scene::Pos, "", &format!(r#"{{"code_url":"{url}"}}"#));
    // The order expires before the QR code does.
    let left = call_of(kind::CHARGE).request.time_expire_ms - NOW.0;
    assert_eq!(offered, pending(OfferKind::QrCode, left, url));
    let offered = offer(Method::Wallet, Scene::Web, "", r#"{"h5_url":"https://wx.tenpay"}"#);
    assert_eq!(offered, pending(OfferKind::Link, 300_000, "https://wx.tenpay"));

    let prepaid = r#"{"prepay_id":"wx201"}"#;
    let (_, wallet) = offer(Method::Wallet, Scene::App, "", prepaid);
    let wallet: Value = serde_json::from_str(&wallet.unwrap().text).unwrap();
    assert_eq!((text(&wallet, "prepayid"), text(&wallet, "partnerid")), ("wx201", "1900000109"));
    let empty = offer(Method::QrCode, Scene::Pos, "", prepaid);
    assert_eq!(empty, (ChannelStatus::Unavailable, None), "nothing to show the payer");
}

#[test]
fn wallet_parameters_are_signed_as_in_third_party_vectors() {
    let vectors = vectors();
    let vector = &vectors["client_invoke_signatures"];
    let (adapter, call) = (adapter(&ORDER), call_of(kind::CHARGE));
    let sent = response::SentRequest {
        not_found: &NotFoundCodes::default(),
        product: &ORDER,
        v2_key: None,
        key: &adapter.accounts["1900000109"].key,
        merchant: Merchant { appid: &adapter.shop.appid, ..Merchant::parse("1900000109").unwrap() },
        call: &call,
        now: seconds(vector, "timestamp"),
        nonce: &nonce(vector),
    };
    let prepay_id = text(vector, "prepay_id");
    let jsapi: Value = serde_json::from_str(&sent.jsapi(prepay_id)).unwrap();
    assert_eq!(text(&jsapi, "paySign"), text(vector, "jsapi_pay_sign"));
    assert_eq!(text(&jsapi, "package"), format!("prepay_id={prepay_id}"));
    assert_eq!(text(&jsapi, "timeStamp"), text(vector, "timestamp"));
    let app: Value = serde_json::from_str(&sent.app(prepay_id)).unwrap();
    assert_eq!(text(&app, "sign"), text(vector, "app_sign"));
    assert_eq!(text(&app, "noncestr"), text(vector, "nonce_str"));
}

fn certificates(vectors: &Value) -> Result<Vec<PlatformKey>, Unverified> {
    let vector = &vectors["certificates_response"];
    let now = seconds(vector, "now");
    Recorded::of(vector).view(|message| account(Vec::new()).certificates(message, now))
}

#[test]
fn platform_certificates_verify_the_response_that_carries_them() {
    let vectors = vectors();
    let fetched = certificates(&vectors).unwrap();
    let serials: Vec<_> = fetched.iter().map(|key| &*key.id).collect();
    let expected = ["platform_serial_no", "next_platform_serial_no"];
    assert_eq!(serials, expected.map(|name| text(&vectors, name)));

    let mut forged = vectors.clone();
    let (one, other) = (serials[0], serials[1]);
    let swapped = text(&vectors["certificates_response"], "body").replace(one, other);
    forged["certificates_response"]["body"] = swapped.into();
    assert_eq!(certificates(&forged).err(), Some(Unverified::Forged), "another one's serial");
}

#[test]
fn fetched_certificates_verify_later_responses() {
    let vectors = vectors();
    let all = vectors["responses"].as_array().unwrap();
    let vector = all.iter().find(|vector| text(vector, "name") == "rotated_certificate").unwrap();
    let call = call_of(kind::QUERY);
    let reply = |wechat: &dyn Adapter| {
        let now = seconds(vector, "now");
        Recorded::of(vector).view(|message| wechat.response(&call, message, now, &[0; 16]))
    };
    let shop = adapter(&BARCODE).shop;
    let new = WechatPay::new(&BARCODE, shop, vec![account(Vec::new())]);
    assert_eq!(reply(&new).unverified, Some(Unverified::UnknownKey));
    assert!(new.keys_request("1900000109", NOW, &[0; 16]).is_some());
    let list = &vectors["certificates_response"];
    let renewed = Recorded::of(list)
        .view(|message| new.with_keys("1900000109", message, seconds(list, "now")))
        .unwrap();
    assert_eq!(reply(&*renewed).status, ChannelStatus::Success);
}

#[test]
fn callbacks_are_verified_and_decrypted() {
    for vector in vectors()["notifications"].as_array().unwrap() {
        let callback = Recorded::of(vector)
            .view(|message| adapter(&ORDER).callback(message, seconds(vector, "now")));
        let name = text(vector, "name");
        if text(vector, "expect") != "accept" {
            assert!(
                matches!(callback, Err(Unverified::Forged | Unverified::Undecryptable)),
                "{name}"
            );
            continue;
        }
        let callback = callback.unwrap_or_else(|why| panic!("{name}: {why}"));
        assert_eq!(callback.account, "1900000109");
        assert_eq!(callback.charge_no.as_str(), "SW20260101000000000001");
        let refund = name.starts_with("refund").then_some("RF20260101000000000001");
        assert_eq!(callback.refund_no.as_ref().map(ChannelNo::as_str), refund, "{name}");
        let expected = match name {
            "refund_success" => (ChannelStatus::Success, 30),
            "refund_abnormal" => (ChannelStatus::Pending, 0),
            "refund_closed" => (ChannelStatus::Declined, 0),
            _ => (ChannelStatus::Success, 100),
        };
        assert_eq!((callback.outcome.status, callback.outcome.amount), expected, "{name}");
    }
}

/// Its offer came from a lost log. Ending the order as unseen would make the payer pay again.
#[test]
fn an_already_paid_order_is_a_success_of_unknown_amount() {
    let paid = Recorded::signed(400, r#"{"code":"ORDERPAID"}"#);
    let reply = interpret(&ORDER, &call_of(kind::CHARGE), &paid);
    assert_eq!((reply.status, reply.amount), (ChannelStatus::Success, 0));
    assert_eq!(
        interpret(&BARCODE, &call_of(kind::CHARGE), &paid).status,
        ChannelStatus::Unavailable
    );
}
