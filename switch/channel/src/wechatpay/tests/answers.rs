//! Tests how answers and notices are interpreted, and that unverified ones settle nothing.

use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::Reason;
use protocol::message::{Offer, OfferKind};
use switch_contract::Evidence;

pub(super) const NOW: HostTime = HostTime(1_767_225_700_000);

/// An answer as it came, with its headers.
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

    /// Signed by the platform at [`NOW`].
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

    pub(super) fn heard<T>(&self, hear: impl FnOnce(&HttpMessage<'_>) -> T) -> T {
        let headers: Vec<_> = self.headers.iter().map(|(n, v)| (&**n, &**v)).collect();
        hear(&HttpMessage { status: self.status, headers: &headers, body: self.body.as_bytes() })
    }
}

fn answer(product: &'static Product, asked: &ServiceCall<'_>, recorded: &Recorded) -> ServiceReply {
    recorded.heard(|heard| adapter(product).answer(asked, heard, NOW, &[0xcc; 16]))
}

#[test]
fn answers_count_when_their_signature_and_time_fit() {
    let vectors = vectors();
    let refreshed = certificates(&vectors).unwrap();
    for vector in vectors["responses"].as_array().unwrap() {
        let verify = |known: &[PlatformKey]| {
            Recorded::of(vector)
                .heard(|heard| platform::verify(known, heard, seconds(vector, "now")))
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
fn what_does_not_verify_says_no_more_than_in_doubt() {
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
            let asked = ServiceCall { payer, ..asked(kind) };
            let ServiceReply { unverified, slow, keys_refused, .. } =
                answer(&CODE, &asked, &recorded);
            let why = unverified.expect("it does not verify");
            let doubt = ServiceReply::unverified(asked.request.currency, why);
            assert_eq!(
                answer(&CODE, &asked, &recorded),
                ServiceReply { slow, keys_refused, ..doubt }
            );
            let hints = (recorded.status == 429, recorded.status == 401);
            assert_eq!(
                (slow, keys_refused),
                hints,
                "a pause or a probe is all that it brings about"
            );
        }
    }
}

#[test]
fn a_redirect_says_nothing_about_money() {
    let paid = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","trade_state":"SUCCESS","amount":{"total":100,"currency":"CNY"}}"#;
    for status in [301, 302, 303, 307, 308] {
        let headers = vec![("location".to_owned(), "/elsewhere".to_owned())];
        let unsigned = Recorded { status, headers, body: String::new() };
        let signed = Recorded::signed(status, paid);
        for kind in kind::CHARGE..=kind::QUERY_REFUND {
            let asked = asked(kind);
            let doubt = |why| ServiceReply::unverified(asked.request.currency, why);
            assert_eq!(answer(&CODE, &asked, &unsigned), doubt(Unverified::Unsigned));
            assert_eq!(answer(&CODE, &asked, &signed), doubt(Unverified::Unreadable));
        }
    }
}

#[test]
fn states_of_a_charge_mean_what_the_design_says() {
    let state = |product, state: &str| {
        let body = format!(
            r#"{{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","transaction_id":"4200","trade_state":"{state}","amount":{{"total":100,"payer_total":90,"currency":"CNY"}}}}"#
        );
        let said = answer(product, &asked(kind::QUERY), &Recorded::signed(200, &body));
        (said.status, said.amount)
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
        assert_eq!((state(&CODE, name), state(&ORDER, name)), (code, order), "{name}");
    }
}

#[test]
fn only_a_waiting_barcode_is_found_without_an_outcome() {
    for (state, detail) in [("USERPAYING", switch_contract::Evidence::FOUND), ("NEW", 0)] {
        let body =
            format!(r#"{{"out_trade_no":"SW20260101000000000001","trade_state":"{state}"}}"#);
        assert_eq!(
            answer(&CODE, &asked(kind::QUERY), &Recorded::signed(200, &body)).detail,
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
        let said = answer(&CODE, &asked(kind::QUERY), &Recorded::signed(200, &body));
        assert_eq!((said.status, said.amount), (ChannelStatus::Success, 10_000));
        assert_eq!(said.discount.map(|it| it.payer_amount(10_000)), expected, "{fields}");
    }
}

#[test]
fn a_probe_learns_the_total_of_a_refunded_charge() {
    let body =
        r#"{"out_trade_no":"SW20260101000000000001","trade_state":"REFUND","amount":{"total":70}}"#;
    let mut probe = asked(kind::QUERY);
    probe.request.time_expire_ms = 0;
    let said = answer(&ORDER, &probe, &Recorded::signed(200, body));
    assert_eq!((said.status, said.amount), (ChannelStatus::Success, 70));
}

#[test]
fn an_answer_about_something_else_says_nothing() {
    let body = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001","trade_state":"SUCCESS","amount":{"total":100,"currency":"CNY"}}"#;
    let said = |body: &str| answer(&CODE, &asked(kind::QUERY), &Recorded::signed(200, body));
    assert_eq!(said(body).status, ChannelStatus::Success);
    for (this, other) in [("000001\"", "000002\""), ("1900000109", "1900000110")] {
        let said = said(&body.replace(this, other));
        assert_eq!(said.unverified, Some(Unverified::Unreadable));
        assert_eq!(said.status, ChannelStatus::Unavailable);
    }
}

#[test]
fn that_a_reversal_was_taken_settles_nothing() {
    let body = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001"}"#;
    let asked = asked(kind::REVERSE);
    let nothing = ServiceReply::nothing(asked.request.currency);
    assert_eq!(answer(&CODE, &asked, &Recorded::signed(200, body)), nothing);
    assert_eq!(answer(&ORDER, &asked, &Recorded::signed(204, "")), nothing);
}

#[test]
fn a_refund_is_done_when_its_state_says_so() {
    let state = |kind, status: &str| {
        let body = format!(
            r#"{{"refund_id":"503","out_refund_no":"RF20260101000000000001","out_trade_no":"SW20260101000000000001","status":"{status}","amount":{{"total":100,"refund":30,"payer_refund":27,"currency":"CNY"}}}}"#
        );
        let said = answer(&CODE, &asked(kind), &Recorded::signed(200, &body));
        assert_eq!(said.channel_ref.as_str(), "503");
        (said.status, said.amount, said.advice.is_some())
    };
    for kind in [kind::REFUND, kind::QUERY_REFUND] {
        assert_eq!(state(kind, "PROCESSING"), (ChannelStatus::Pending, 0, false));
        assert_eq!(state(kind, "SUCCESS"), (ChannelStatus::Success, 30, false));
        assert_eq!(state(kind, "CLOSED"), (ChannelStatus::Declined, 0, false));
        assert_eq!(state(kind, "ABNORMAL"), (ChannelStatus::Pending, 0, true));
    }
}

/// The lines of the list of codes: question, class, codes.
fn codes() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    CODES.lines().flat_map(|line| {
        let (head, codes) = line.split_once(": ").unwrap();
        let (question, class) = head.split_once(' ').unwrap();
        codes.split(' ').map(move |code| (question, class, code))
    })
}

#[test]
fn every_code_of_the_protocol_stands_in_the_tables() {
    use super::super::codes::{ANY, CHARGE, Meaning, QUERY, QUERY_REFUND, REFUND, meaning};
    for (question, class, code) in codes() {
        let table = match question {
            "pay" => CHARGE,
            "query" => QUERY,
            "refund" => REFUND,
            "query_refund" => QUERY_REFUND,
            _ => panic!("{question}"),
        };
        let plain = code.replace('_', "");
        assert!(table.iter().chain(ANY).any(|(known, _)| *known == plain), "{question}: {code}");
        let meant = match meaning(table, code) {
            Meaning::Declined(_) => "refused",
            Meaning::Absent => "absent",
            Meaning::Slow | Meaning::NotYet | Meaning::TopUp => "later",
            Meaning::Doubt => "unknown",
        };
        assert_eq!(meant, class, "{question}: {code}");
    }
    assert_eq!(meaning(CHARGE, "NEW_CODE"), Meaning::Doubt);
}

#[test]
fn only_an_unknown_code_is_reported_as_such() {
    for kind in [kind::CHARGE, kind::QUERY, kind::REVERSE, kind::REFUND, kind::QUERY_REFUND] {
        let new = evidence(kind, false, &Recorded::signed(403, r#"{"code":"NEW_CODE"}"#));
        assert!(matches!(new, Evidence::Inconclusive { code } if code.as_str() == "NEW_CODE"));
        let known = Recorded::signed(500, r#"{"code":"SYSTEM_ERROR"}"#);
        assert!(!answer(&CODE, &asked(kind), &known).unknown_code);
    }
}

#[test]
fn refusals_count_for_the_first_request_only() {
    let vectors = vectors();
    for vector in vectors["error_responses"].as_array().unwrap() {
        let (status, body) = (vector["status"].as_u64().unwrap() as u16, text(vector, "body"));
        let recorded = Recorded::signed(status, body);
        let said = |kind, again| answer(&CODE, &ServiceCall { again, ..asked(kind) }, &recorded);
        let first = said(kind::CHARGE, false);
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
        assert_eq!(first.turned_away, name == "frequency_limited");
        assert_eq!(first.failed, status >= 500, "{name}");
        let absent = name.contains("not_exist") || name.starts_with("ordernotexist");
        let asked = said(kind::QUERY, false).status;
        let of_charge = absent && name != "resource_not_exists";
        assert_eq!(asked == ChannelStatus::NotFound, of_charge, "{name}");
        let refund = said(kind::QUERY_REFUND, false).status;
        assert_eq!(refund == ChannelStatus::NotFound, absent, "{name}");
        for kind in [kind::CHARGE, kind::REVERSE, kind::REFUND] {
            let again = said(kind, true);
            let settles = [ChannelStatus::Declined, ChannelStatus::Success];
            assert!(!settles.contains(&again.status), "{name}");
            assert!(!again.turned_away || kind == kind::REFUND, "{name}");
        }
    }
}

/// What the engine learns from an answer to a request of this kind.
fn evidence(kind: u8, again: bool, recorded: &Recorded) -> Evidence {
    let call = ServiceCall { again, ..asked(kind) };
    answer(&CODE, &call, recorded).evidence(&call)
}

#[test]
fn a_refund_that_is_refused_for_now_is_turned_away_also_when_it_is_a_repeat() {
    let signed = |status, code: &str| Recorded::signed(status, &format!(r#"{{"code":"{code}"}}"#));
    let unsigned = Recorded { status: 429, headers: Vec::new(), body: String::new() };
    for (refusal, needs_money) in [
        (signed(429, "FREQUENCY_LIMITED"), false),
        (signed(429, "RATELIMIT_EXCEEDED"), false),
        (signed(429, "SOMETHING_NEW"), false),
        (unsigned, false),
        (signed(400, "ORDER_NOT_READY"), false),
        (signed(403, "NOT_ENOUGH"), true),
    ] {
        for again in [false, true] {
            let heard = evidence(kind::REFUND, again, &refusal);
            assert!(matches!(heard, Evidence::RetryLater { .. }), "{}: {heard:?}", refusal.body);
            assert_eq!(
                heard.advice().map(|it| it.contains("top it up")),
                needs_money.then_some(true)
            );
        }
        let heard = evidence(kind::QUERY_REFUND, true, &refusal);
        assert!(match refusal.body.contains("SOMETHING_NEW") {
            true => matches!(heard, Evidence::Inconclusive { .. }),
            false => matches!(heard, Evidence::Response { status: ChannelStatus::Unavailable, .. }),
        });
    }
}

#[test]
fn an_abnormal_refund_is_stuck() {
    let body = r#"{"out_refund_no":"RF20260101000000000001","out_trade_no":"SW20260101000000000001","status":"ABNORMAL","amount":{"refund":30}}"#;
    for kind in [kind::REFUND, kind::QUERY_REFUND] {
        let heard = evidence(kind, true, &Recorded::signed(200, body));
        assert!(matches!(heard, Evidence::Stuck { .. }), "{heard:?}");
    }
}

#[test]
fn a_charge_that_has_failed_needs_a_reversal_and_one_that_is_refused_needs_none() {
    let failed = r#"{"out_trade_no":"SW20260101000000000001","trade_state":"PAYERROR"}"#;
    for kind in [kind::CHARGE, kind::QUERY] {
        let heard = evidence(kind, false, &Recorded::signed(200, failed));
        assert!(matches!(heard, Evidence::NeedsReversal { .. }), "{heard:?}");
    }
    let refused = |status, body| evidence(kind::CHARGE, false, &Recorded::signed(status, body));
    let heard = refused(403, r#"{"code":"NOT_ENOUGH"}"#);
    assert!(matches!(heard, Evidence::Response { status: ChannelStatus::Declined, .. }));
    assert!(matches!(refused(429, r#"{"code":"RATELIMIT_EXCEEDED"}"#), Evidence::NotSentYet(_)));
}

#[test]
fn an_in_app_offer_names_the_owner_of_its_appid() {
    for (account, expected) in [
        ("1900000109/77", ["wxd678efh567hg6787", "1900000109"]),
        ("1900000109/77/wxsub", ["wxsub", "77"]),
    ] {
        let kept = content("", "", &[]);
        let payer = Some(payer(Method::Wallet, Scene::App, &kept));
        let call = ServiceCall { account, payer, ..asked(kind::CHARGE) };
        let reply = answer(&ORDER, &call, &Recorded::signed(200, r#"{"prepay_id":"wx201"}"#));
        let offer: Value = serde_json::from_str(&reply.offer.unwrap().text).unwrap();
        assert_eq!(["appid", "partnerid"].map(|name| text(&offer, name)), expected);
    }
}

#[test]
fn orders_bring_what_the_payer_needs() {
    let offer = |method, scene, token, body: &str| {
        let kept = content(token, "", &[]);
        let asked = ServiceCall { payer: Some(payer(method, scene, &kept)), ..asked(kind::CHARGE) };
        let said = answer(&ORDER, &asked, &Recorded::signed(200, body));
        (said.status, said.offer)
    };
    let pending = |kind, life_ms, text: &str| {
        let offer = Offer { kind, until_ms: NOW.0 + life_ms, text: text.to_owned() };
        (ChannelStatus::Pending, Some(offer))
    };
    let url = "weixin://wxpay/bizpayurl/up?pr=NwY5Mz9&groupid=00";
    let answered = offer(Method::QrCode, Scene::Pos, "", &format!(r#"{{"code_url":"{url}"}}"#));
    // The order expires before the code does.
    let left = asked(kind::CHARGE).request.time_expire_ms - NOW.0;
    assert_eq!(answered, pending(OfferKind::QrCode, left, url));
    let answered = offer(Method::Wallet, Scene::Web, "", r#"{"h5_url":"https://wx.tenpay"}"#);
    assert_eq!(answered, pending(OfferKind::Link, 300_000, "https://wx.tenpay"));

    let prepaid = r#"{"prepay_id":"wx201"}"#;
    let (_, wallet) = offer(Method::Wallet, Scene::App, "", prepaid);
    let wallet: Value = serde_json::from_str(&wallet.unwrap().text).unwrap();
    assert_eq!((text(&wallet, "prepayid"), text(&wallet, "partnerid")), ("wx201", "1900000109"));
    let empty = offer(Method::QrCode, Scene::Pos, "", prepaid);
    assert_eq!(empty, (ChannelStatus::Unavailable, None), "nothing to show the payer");
}

#[test]
fn wallets_are_called_with_signatures_as_third_programs_make_them() {
    let vectors = vectors();
    let vector = &vectors["client_invoke_signatures"];
    let (adapter, asked) = (adapter(&ORDER), asked(kind::CHARGE));
    let question = answer::Question {
        product: &ORDER,
        key: &adapter.accounts["1900000109"].key,
        merchant: Merchant { appid: &adapter.shop.appid, ..Merchant::parse("1900000109").unwrap() },
        asked: &asked,
        now: seconds(vector, "timestamp"),
        nonce: &nonce(vector),
    };
    let prepay_id = text(vector, "prepay_id");
    let jsapi: Value = serde_json::from_str(&question.jsapi(prepay_id)).unwrap();
    assert_eq!(text(&jsapi, "paySign"), text(vector, "jsapi_pay_sign"));
    assert_eq!(text(&jsapi, "package"), format!("prepay_id={prepay_id}"));
    assert_eq!(text(&jsapi, "timeStamp"), text(vector, "timestamp"));
    let app: Value = serde_json::from_str(&question.app(prepay_id)).unwrap();
    assert_eq!(text(&app, "sign"), text(vector, "app_sign"));
    assert_eq!(text(&app, "noncestr"), text(vector, "nonce_str"));
}

fn certificates(vectors: &Value) -> Result<Vec<PlatformKey>, Unverified> {
    let vector = &vectors["certificates_response"];
    let now = seconds(vector, "now");
    Recorded::of(vector).heard(|heard| account(Vec::new()).certificates(heard, now))
}

#[test]
fn platform_certificates_verify_the_answer_that_brings_them() {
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
fn fetched_certificates_verify_what_follows() {
    let vectors = vectors();
    let all = vectors["responses"].as_array().unwrap();
    let vector = all.iter().find(|vector| text(vector, "name") == "rotated_certificate").unwrap();
    let asked = asked(kind::QUERY);
    let said = |service: &dyn Adapter| {
        let now = seconds(vector, "now");
        Recorded::of(vector).heard(|heard| service.answer(&asked, heard, now, &[0; 16]))
    };
    let shop = adapter(&CODE).shop;
    let new = WechatPay::new(&CODE, shop, vec![account(Vec::new())]);
    assert_eq!(said(&new).unverified, Some(Unverified::UnknownKey));
    assert!(new.keys_request("1900000109", NOW, &[0; 16]).is_some());
    let list = &vectors["certificates_response"];
    let renewed = Recorded::of(list)
        .heard(|heard| new.with_keys("1900000109", heard, seconds(list, "now")))
        .unwrap();
    assert_eq!(said(&*renewed).status, ChannelStatus::Success);
}

#[test]
fn notices_are_verified_and_opened() {
    for vector in vectors()["notifications"].as_array().unwrap() {
        let notice = Recorded::of(vector)
            .heard(|heard| adapter(&ORDER).notice(heard, seconds(vector, "now")));
        let name = text(vector, "name");
        if text(vector, "expect") != "accept" {
            assert!(
                matches!(notice, Err(Unverified::Forged | Unverified::Undecryptable)),
                "{name}"
            );
            continue;
        }
        let notice = notice.unwrap_or_else(|why| panic!("{name}: {why}"));
        assert_eq!(notice.account, "1900000109");
        assert_eq!(notice.charge_no.as_str(), "SW20260101000000000001");
        let refund = name.starts_with("refund").then_some("RF20260101000000000001");
        assert_eq!(notice.refund_no.as_ref().map(ChannelNo::as_str), refund, "{name}");
        let expected = match name {
            "refund_success" => (ChannelStatus::Success, 30),
            "refund_abnormal" => (ChannelStatus::Pending, 0),
            "refund_closed" => (ChannelStatus::Declined, 0),
            _ => (ChannelStatus::Success, 100),
        };
        assert_eq!((notice.said.status, notice.said.amount), expected, "{name}");
    }
}

/// Only a lost log can have shown it. Ending it as unseen would make the payer pay again.
#[test]
fn an_order_that_is_paid_already_is_no_silence() {
    let paid = Recorded::signed(400, r#"{"code":"ORDERPAID"}"#);
    let said = answer(&ORDER, &asked(kind::CHARGE), &paid);
    assert_eq!((said.status, said.amount), (ChannelStatus::Success, 0));
    assert_eq!(answer(&CODE, &asked(kind::CHARGE), &paid).status, ChannelStatus::Unavailable);
}
