//! Tests the content and the signatures of requests.

use super::*;

#[test]
fn requests_are_signed_as_in_third_party_vectors() {
    let account = account(Vec::new());
    for vector in vectors()["requests"].as_array().unwrap() {
        let method = if text(vector, "method") == "GET" { "GET" } else { "POST" };
        let (path, body) = (text(vector, "url").to_owned(), text(vector, "body").to_owned());
        let call = Unsigned { method, path, body };
        let request = signed(&account, call, seconds(vector, "timestamp"), &nonce(vector));
        let (name, expected) = (text(vector, "name"), text(vector, "authorization"));
        assert_eq!(header(&request, "authorization"), Some(expected), "{name}");
        let has_body = !request.body.is_empty();
        assert_eq!(header(&request, "content-type").is_some(), has_body, "{name}");
    }
}

#[test]
fn queries_reversals_and_closes_match_the_vectors() {
    let vectors = vectors();
    let check = |name: &str, product, kind| {
        let all = vectors["requests"].as_array().unwrap();
        let vector = all.iter().find(|vector| text(vector, "name") == name).unwrap();
        let mut call = call_of(kind);
        if name == "reverse" {
            call.request.charge_no = ChannelNo::parse(b"SW20260101000000000002").unwrap();
        }
        let now = seconds(vector, "timestamp");
        let request = request_of(&adapter(product), &call, now, &nonce(vector));
        assert_eq!(
            (request.method, &*request.path, &*request.body),
            (text(vector, "method"), text(vector, "url"), text(vector, "body")),
        );
        assert_eq!(header(&request, "authorization"), Some(text(vector, "authorization")));
        assert_eq!(header(&request, "accept"), Some("application/json"));
        let platform_key = text(&vectors, "platform_public_key_id");
        assert_eq!(header(&request, "wechatpay-serial"), Some(platform_key));
    };
    check("query_by_out_trade_no", &BARCODE, kind::QUERY);
    check("reverse", &BARCODE, kind::REVERSE);
    check("close", &ORDER, kind::REVERSE);
    check("refund_query", &ORDER, kind::QUERY_REFUND);
}

#[test]
fn the_certificates_request_matches_its_vector() {
    let vectors = vectors();
    let all = vectors["requests"].as_array().unwrap();
    let vector = all.iter().find(|vector| text(vector, "name") == "certificates").unwrap();
    let now = seconds(vector, "timestamp");
    let request = certificates_request(&account(Vec::new()), now, &nonce(vector));
    assert_eq!(header(&request, "authorization"), Some(text(vector, "authorization")));
}

#[test]
fn a_repeated_refund_or_reversal_has_the_same_body() {
    for (kind, product) in
        [(kind::REFUND, &BARCODE), (kind::REVERSE, &BARCODE), (kind::REVERSE, &ORDER)]
    {
        let adapter = adapter(product);
        let sent = |is_repeat, now, nonce| {
            let call = ProviderCall { is_repeat, ..call_of(kind) };
            let request = request_of(&adapter, &call, HostTime(now), &[nonce; 16]);
            let authorization = header(&request, "authorization").map(str::to_owned);
            ((request.method, request.path, request.body), authorization)
        };
        let (first, later) = (sent(false, 1_767_225_600_000, 1), sent(true, 1_767_312_000_000, 2));
        assert_eq!(first.0, later.0);
        assert_ne!(first.1, later.1, "time and nonce are new");
    }
}

#[test]
fn a_refund_has_the_charge_id_and_both_amounts() {
    let body = body(&BARCODE, &call_of(kind::REFUND));
    let expected = r#"{"out_trade_no":"SW20260101000000000001","out_refund_no":"RF20260101000000000001","amount":{"refund":30,"total":100,"currency":"CNY"}}"#;
    assert_eq!(body, ("/v3/refund/domestic/refunds".to_owned(), expected.to_owned()));
}

#[test]
fn reasons_and_tags_arrive_as_written() {
    let json =
        |call: &ProviderCall<'_>| serde_json::from_str::<Value>(&body(&BARCODE, call).1).unwrap();
    let reason = |reason| json(&ProviderCall { reason, ..call_of(kind::REFUND) })["reason"].clone();
    assert_eq!(reason("顾客要求退货退款了"), "顾客要求退货退款了");
    assert_eq!(reason("cold 🍵"), "cold ?");
    let kept = content("130061098828009406", "", &[("goods_tag", "a%26b")]);
    let payer = Some(payer(Method::Micropay, Scene::Pos, &kept));
    let charge = json(&ProviderCall { payer, ..call_of(kind::CHARGE) });
    assert_eq!(text(&charge, "goods_tag"), "a&b");
}

#[test]
fn a_stores_name_is_not_sent_as_its_id() {
    let long = "a".repeat(65);
    for (tag, default, expected) in
        [("%E9%97%A8", "7", "7"), ("A-1", "7", "7"), (&*long, "7", "7"), ("", "SH-01", "SH-01")]
    {
        let (mut adapter, kept) = (adapter(&BARCODE), content("13", "", &[("store", tag)]));
        adapter.shop.store = default.into();
        let payer = Some(payer(Method::Micropay, Scene::Pos, &kept));
        let call = ProviderCall { payer, ..call_of(kind::CHARGE) };
        let body: Value = request_of(&adapter, &call, HostTime(0), &[0; 16]).body.parse().unwrap();
        assert_eq!(body["scene_info"]["store_info"]["out_id"], expected, "{tag}");
    }
}

#[test]
fn a_barcode_payment_sends_barcode_store_and_till() {
    let tags = [("store", "A17"), ("subject", "%E9%97%A8%E5%BA%97"), ("till_ip", "192.0.2.10")];
    let kept = content("130061098828009406", "POS-1", &tags);
    let payer = payer(Method::Micropay, Scene::Pos, &kept);
    let call = ProviderCall { payer: Some(payer), ..call_of(kind::CHARGE) };
    let expected = r#"{"appid":"wxd678efh567hg6787","mchid":"1900000109","description":"门店","out_trade_no":"SW20260101000000000001","attach":"till-7*42","payer":{"auth_code":"130061098828009406"},"amount":{"total":100,"currency":"CNY"},"scene_info":{"device_id":"POS-1","device_ip":"192.0.2.10","store_info":{"out_id":"A17"}}}"#;
    let path = "/v3/pay/transactions/codepay".to_owned();
    assert_eq!(body(&BARCODE, &call), (path, expected.to_owned()));
}

#[test]
fn orders_use_the_endpoint_for_their_method_and_scene() {
    let send = |method, scene, token| {
        let kept = content(token, "", &[]);
        let call =
            ProviderCall { payer: Some(payer(method, scene, &kept)), ..call_of(kind::CHARGE) };
        let (path, body) = body(&ORDER, &call);
        let body: Value = serde_json::from_str(&body).unwrap();
        let callbacks = "https://pay.example.com/notice/wechat/ADABAAAAAAAAO";
        assert_eq!(text(&body, "notify_url"), callbacks);
        assert_eq!(text(&body, "time_expire"), "2026-01-01T09:00:00+08:00", "rounded down");
        assert_eq!(text(&body, "description"), "Order till-7*42");
        let (payer, scene) = (body["payer"].to_string(), body["scene_info"].to_string());
        (path.trim_start_matches("/v3/pay/transactions/").to_owned(), payer, scene)
    };
    let expect = |path: &str, payer: &str, scene: &str| (path.into(), payer.into(), scene.into());
    let (null, openid) = ("null", r#"{"openid":"oUpF8"}"#);
    assert_eq!(send(Method::QrCode, Scene::Pos, ""), expect("native", null, null));
    assert_eq!(send(Method::Wallet, Scene::App, ""), expect("app", null, null));
    assert_eq!(send(Method::Wallet, Scene::Web, "oUpF8"), expect("jsapi", openid, null));
    let page = r#"{"h5_info":{"type":"Wap"},"payer_client_ip":"203.0.113.9"}"#;
    assert_eq!(send(Method::Wallet, Scene::Web, ""), expect("h5", null, page));
}

#[test]
fn a_partner_sends_requests_for_its_sub_merchant() {
    let kept = content("oUpF8", "", &[]);
    let send = |account, kind| {
        let payer = Some(payer(Method::Wallet, Scene::Web, &kept));
        body(&ORDER, &ProviderCall { account, payer, ..call_of(kind) })
    };
    let (plain, own) = ("1900000109/1900001234", "1900000109/1900001234/wxsub");
    let order = "/v3/pay/partner/transactions/out-trade-no/SW20260101000000000001";
    let query = format!("{order}?sp_mchid=1900000109&sub_mchid=1900001234");
    assert_eq!(send(plain, kind::QUERY), (query, String::new()));
    let close = r#"{"sp_mchid":"1900000109","sub_mchid":"1900001234"}"#;
    assert_eq!(send(own, kind::REVERSE), (format!("{order}/close"), close.to_owned()));
    let refund: Value = serde_json::from_str(&send(plain, kind::REFUND).1).unwrap();
    assert_eq!(text(&refund, "sub_mchid"), "1900001234");
    let refunds = "/v3/refund/domestic/refunds/RF20260101000000000001?sub_mchid=1900001234";
    assert_eq!(send(plain, kind::QUERY_REFUND).0, refunds);

    let charge = |account| serde_json::from_str::<Value>(&send(account, kind::CHARGE).1).unwrap();
    let (by_partner, by_merchant) = (charge(plain), charge(own));
    assert_eq!(text(&by_partner["payer"], "sp_openid"), "oUpF8");
    assert_eq!(text(&by_merchant["payer"], "sub_openid"), "oUpF8");
    assert_eq!(text(&by_merchant, "sub_appid"), "wxsub");
    assert_eq!(text(&by_merchant, "sp_appid"), "wxd678efh567hg6787");
}

#[test]
fn unsupported_payments_are_not_sent() {
    let rejected = |product, call: &ProviderCall<'_>| {
        adapter(product).request(call, HostTime(0), &[0; 16]).err().unwrap()
    };
    let charge = call_of(kind::CHARGE);
    assert!(matches!(rejected(&BARCODE, &charge), Unsent::Unsupported(_)), "nobody knows who pays");

    let kept = content("130061098828009406", "", &[]);
    let payer = Some(payer(Method::Micropay, Scene::Pos, &kept));
    assert!(matches!(rejected(&ORDER, &ProviderCall { payer, ..charge }), Unsent::Unsupported(_)));
    let mut yen = ProviderCall { payer, ..charge };
    yen.request.currency = Currency::new(*b"JPY").unwrap();
    assert!(matches!(rejected(&BARCODE, &yen), Unsent::Unsupported(_)), "100 yen are not 100 fen");
    for account in ["", "1900000110", "1900000109/", "1900000109/1?x=", "1900000109/1/a/b"] {
        assert_eq!(rejected(&BARCODE, &ProviderCall { account, payer, ..charge }), Unsent::NoKeys);
    }
}

#[test]
fn subjects_are_sanitised_and_truncated() {
    let check = |tags: &[(&str, &str)], expected: &str| {
        let kept = content("130061098828009406", "", tags);
        let payer = payer(Method::Micropay, Scene::Pos, &kept);
        let (_, body) =
            body(&BARCODE, &ProviderCall { payer: Some(payer), ..call_of(kind::CHARGE) });
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(text(&body, "description"), expected);
    };
    check(&[], "Order till-7*42");
    check(
        &[("subject", "Tea %F0%9F%8D%B5%0A"), ("subject2", "100%, %zz %4")],
        "Tea ??100%, %zz %4",
    );
    // A character may be split between the two tags.
    check(&[("subject", "%E9%97"), ("subject2", "%A8")], "门");
    let (long, half) = ("x".repeat(126), "%E9%97%A8");
    check(&[("subject", &long), ("subject2", half)], &long);
}

fn body(product: &'static Product, call: &ProviderCall<'_>) -> (String, String) {
    let request = request_of(&adapter(product), call, HostTime(0), &[0; 16]);
    (request.path, request.body)
}

fn header<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    request.headers.iter().find(|(known, _)| *known == name).map(|(_, value)| &**value)
}

#[test]
fn a_capture_is_never_sent_as_another_call() {
    let mut other = call_of(kind::REFUND);
    for unknown in [kind::AUTHORISE, kind::CAPTURE, kind::QUERY_CAPTURE] {
        other.request.kind = unknown;
        assert_eq!(
            adapter(&ORDER).request(&other, HostTime(0), &[0; 16]).err(),
            Some(Unsent::Unsupported("unsupported operation"))
        );
    }
}

#[test]
fn a_forwarded_tag_excludes_credit_cards_from_orders() {
    let tagged = |name, value| content("134567890123456789", "", &[(name, value)]);
    for (name, is_sent) in [("to.wechatpay.limit_pay", true), ("limit_pay", false)] {
        let kept = tagged(name, "no_credit");
        let details = Some(payer(Method::QrCode, Scene::Web, &kept));
        let (_, sent) = body(&ORDER, &ProviderCall { payer: details, ..call_of(kind::CHARGE) });
        assert_eq!(sent.contains(r#""limit_pay":["no_credit"]"#), is_sent);
        assert_eq!(
            (BARCODE.check_payer)(&payer(Method::Micropay, Scene::Pos, &kept)).is_err(),
            is_sent
        );
    }
    let kept = tagged("to.wechatpay.limit_pay", "credit");
    let fault = (ORDER.check_payer)(&payer(Method::QrCode, Scene::Web, &kept)).unwrap_err();
    assert!(fault.starts_with("tags: "), "{fault}");
}

#[test]
fn the_method_scene_and_token_choose_the_flow() {
    use crate::wechatpay::request::{Flow, choose_flow};
    for (product, method, scene, token, expected) in [
        (&BARCODE, Method::Micropay, Scene::Pos, "134567890123456789", Ok(Flow::Codepay)),
        (&BARCODE, Method::Micropay, Scene::Pos, "", Err("payer_token")),
        (&BARCODE, Method::QrCode, Scene::Pos, "", Err("method")),
        (&ORDER, Method::QrCode, Scene::Pos, "", Ok(Flow::Native)),
        (&ORDER, Method::Wallet, Scene::App, "", Ok(Flow::App)),
        (&ORDER, Method::Wallet, Scene::Web, "openid", Ok(Flow::Jsapi)),
        (&ORDER, Method::Wallet, Scene::Web, "", Err("client_ip")),
        (&ORDER, Method::Wallet, Scene::Pos, "", Err("scene")),
    ] {
        let kept = content(token, "", &[]);
        let payer = PayerDetails::read(method, scene, [0; 16], &kept).unwrap();
        assert_eq!(choose_flow(product, &payer), expected);
    }
}
