//! Recurring charges, orders that sign a contract, and their callbacks.

use super::responses::NOW;
use super::v2::{FILE, KEY, PAID, PARTNER, failure, fields, load, message};
use super::*;
use crate::wechatpay::recurring::{SIGN_ACCOUNT, SIGN_PLAN};
use crate::wechatpay::v2::Key;
use crate::xml::{self, Fields};
use protocol::channel::ChannelStatus::{
    Declined, NotFound, Pending, Reversed, Success, Unavailable,
};
use protocol::code::Reason;

const CONTRACT_ID: &str = "202701010000000001";
const TERMS: [(&str, &str); 2] = [(SIGN_PLAN, "1001"), (SIGN_ACCOUNT, "小王")];
const ORDER_IDS: &str = "mch_id=1900000109 out_trade_no=SW20260101000000000001";

fn loaded(product: &'static Product) -> Box<dyn Adapter> {
    load(product, FILE).unwrap().adapter
}

fn md5(fields: &Fields) -> String {
    Key::new(KEY).unwrap().sign_md5(fields)
}

fn body(text: &str) -> String {
    let mut fields = fields(&format!("return_code=SUCCESS result_code=SUCCESS {text}"));
    fields.insert("sign".into(), md5(&fields));
    xml::encode(&fields)
}

fn charge(scene: Scene, kept: &[u8]) -> ProviderCall<'_> {
    let (method, payer) = (Method::Wallet, Some(payer(Method::Wallet, scene, kept)));
    ProviderCall { method, scene, payer, ..call_of(kind::CHARGE) }
}

/// Returns a request's path and its fields, after checking and removing the signature and nonce.
fn sent(adapter: &dyn Adapter, call: &ProviderCall<'_>) -> (String, Fields) {
    let request = request_of(adapter, call, NOW, &[0; 16]);
    let mut fields = xml::decode(request.body.as_bytes()).unwrap();
    assert_eq!(fields.remove("sign"), Some(md5(&fields)));
    assert!(fields.remove("nonce_str").is_some());
    (request.path, fields)
}

fn reply(adapter: &dyn Adapter, call: &ProviderCall<'_>, body: &str) -> ProviderReply {
    adapter.response(call, &message(body), NOW, &[0; 16])
}

#[test]
fn md5_signatures_match_independent_vectors() {
    let key = Key::new(b"0123456789abcdef0123456789abcdef").unwrap();
    for (text, signature) in [
        (
            "appid=wx1 body=茶 contract_id=202701010000000001 mch_id=1900000001 nonce_str=n1 \
             notify_url=https://a.example/n out_trade_no=P1 spbill_create_ip=192.0.2.1 total_fee=1 \
             trade_type=PAP",
            "82A60E6D1656607DE99F930AD605A98E",
        ),
        (
            "appid=wx1 contract_code=P1 mch_id=1900000001 plan_id=123 version=1.0 empty= sign=x",
            "C53B223A05E0E498EB479C54EB5863D7",
        ),
        (
            "appId=wx1 nonceStr=n1 package=prepay_id=p1 signType=MD5 timeStamp=1767225600",
            "432A4ED13CDF0ABE09627F2C96E29080",
        ),
    ] {
        assert_eq!(key.sign_md5(&fields(text)), signature);
    }
}

#[test]
fn a_recurring_charge_has_only_the_documented_fields() {
    let (adapter, kept) = (loaded(&AGREEMENT), content(CONTRACT_ID, "", &[("subject", "茶")]));
    let call = charge(Scene::Recurring, &kept);
    let direct = format!(
        "{ORDER_IDS} appid=wx1 body=茶 attach=till-7*42 total_fee=100 trade_type=PAP \
         spbill_create_ip=192.0.2.1 contract_id={CONTRACT_ID} notify_url=/{}",
        crate::encode_operation(call.id)
    );
    assert_eq!(sent(&*adapter, &call), ("/pay/pappayapply".into(), fields(&direct)));
    let partner = fields(&format!("{direct} sub_mch_id=1900000110 sub_appid=wxsub"));
    let as_partner = sent(&*adapter, &ProviderCall { account: PARTNER, ..call });
    assert_eq!(as_partner, ("/pay/partner/pappayapply".into(), partner));
    assert_eq!(sent(&*adapter, &ProviderCall { is_repeat: true, ..call }), sent(&*adapter, &call));
    assert!(adapter.request(&ProviderCall { freezes: true, ..call }, NOW, &[0; 16]).is_err());
}

#[test]
fn queries_and_closes_use_v2_and_refunds_v3() {
    let ids = fields(&format!("{ORDER_IDS} appid=wx1"));
    for product in [&AGREEMENT, &SIGN_ORDER] {
        let adapter = loaded(product);
        assert_eq!(sent(&*adapter, &call_of(kind::QUERY)), ("/pay/orderquery".into(), ids.clone()));
        let close = call_of(kind::REVERSE);
        assert_eq!(sent(&*adapter, &close), ("/pay/closeorder".into(), ids.clone()));
        for text in
            ["", "result_code=FAIL err_code=ORDERCLOSED", "result_code=FAIL err_code=ORDERPAID"]
        {
            assert_eq!(reply(&*adapter, &close, &body(text)).status, Unavailable, "{text}");
        }
        let refund = request_of(&*adapter, &call_of(kind::REFUND), NOW, &[0; 16]);
        assert_eq!(refund.path, "/v3/refund/domestic/refunds");
        assert!(adapter.bills().is_some());
        let without = load(product, &FILE.replace("api_v2_key", "#")).unwrap();
        assert!(without.broken[0].1.message.ends_with(&format!("{} needs", product.name)));
    }
}

#[test]
fn only_a_listed_and_signed_code_declines_a_recurring_charge_and_never_its_repeat() {
    let adapter = loaded(&AGREEMENT);
    let declines = "CONTRACT_NOT_EXIST CONTRACTERROR RULELIMIT INVALID_REQUEST PARAM_ERROR \
                    SIGN_ERROR APPID_MCHID_NOT_MATCH ORDERCLOSED NOAUTH NOTENOUGH TRADE_ERROR";
    for (codes, charge, query) in [
        (declines, Declined, Unavailable),
        (
            "ORDERPAID SYSTEMERROR FREQUENCY_LIMITED BANKERROR ACCOUNTERROR NEW",
            Unavailable,
            Unavailable,
        ),
        ("ORDER_ACCEPTED", Pending, Unavailable),
        ("ORDERNOTEXIST", Unavailable, NotFound),
    ] {
        for code in codes.split(' ') {
            let text = format!("result_code=FAIL err_code={code}");
            let statuses = |body: &str| {
                let replies =
                    [kind::CHARGE, kind::QUERY].map(|it| reply(&*adapter, &call_of(it), body));
                assert!(replies.iter().all(|it| !it.unprocessed));
                assert!(code != "SIGN_ERROR" || replies.iter().all(|it| it.keys_rejected));
                replies.map(|it| it.status)
            };
            assert_eq!(statuses(&body(&text)), [charge, query], "{code}");
            assert_eq!(statuses(&failure(&format!("x {text}"))), [Unavailable; 2], "{code}");
            assert_eq!(statuses(&body(&text).replace("<xml>", "<xml><a>1</a>")), [Unavailable; 2]);
            let repeat = ProviderCall { is_repeat: true, ..call_of(kind::CHARGE) };
            let expected = if charge == Declined { Unavailable } else { charge };
            assert_eq!(reply(&*adapter, &repeat, &body(&text)).status, expected, "{code}");
        }
    }
}

/// The link derives the engine's reason to repeat a charge from these three signs.
#[test]
fn a_charge_that_may_not_be_accepted_is_marked_as_failed_throttled_or_blamed() {
    let adapter = loaded(&AGREEMENT);
    let signed = |code: &str| body(&format!("result_code=FAIL err_code={code}"));
    for (body, expected) in [
        (signed("SYSTEMERROR"), [true, false, false]),
        (signed("FREQUENCY_LIMITED"), [false, true, false]),
        (failure("频率限制"), [false, true, false]),
        (failure("受理关系不存在"), [false, false, true]),
        (signed("ORDERPAID"), [false; 3]),
        (signed("NEW"), [false; 3]),
    ] {
        let it = reply(&*adapter, &call_of(kind::CHARGE), &body);
        let is_blamed = adapter.blames_account(it.channel_ref.as_str());
        assert_eq!([it.failed, it.throttled, is_blamed], expected, "{body}");
    }
}

#[test]
fn a_throttled_renewal_is_not_reported_as_an_unknown_code() {
    let throttled = body("result_code=FAIL err_code=NEW err_code_des=频率限制");
    let it = reply(&*loaded(&AGREEMENT), &call_of(kind::CHARGE), &throttled);
    assert_eq!((it.throttled, it.unknown_code), (true, false));
}

#[test]
fn acceptance_is_no_payment_and_a_query_reports_the_state() {
    let adapter = loaded(&AGREEMENT);
    assert_eq!(reply(&*adapter, &call_of(kind::CHARGE), &body(PAID)).status, Pending);
    for (more, status) in [
        ("trade_state=SUCCESS", Success),
        ("trade_state=ACCEPT", Pending),
        ("trade_state=NOTPAY", Pending),
        ("trade_state=PAY_FAIL", Declined),
        ("trade_state=PAYERROR", Declined),
        ("trade_state=CLOSED", Declined),
        ("trade_state=CLOSED out_trade_no=other", Unavailable),
        ("trade_state=NEW", Unavailable),
        ("", Unavailable),
    ] {
        let it = reply(&*adapter, &call_of(kind::QUERY), &body(&format!("{PAID} {more}")));
        assert_eq!((it.status, it.needs_reversal), (status, false), "{more}");
    }
}

#[test]
fn only_the_sign_product_takes_sign_tags_and_it_takes_nothing_else() {
    let takers = |method, scene, tags: &[_]| {
        let kept = content("130061098828009406", "", tags);
        let takes = |it: &&&Product| (it.check_payer)(&payer(method, scene, &kept)).is_ok();
        Vec::from_iter(PROVIDER.products.iter().filter(takes).map(|it| it.name))
    };
    assert_eq!(takers(Method::Wallet, Scene::App, &TERMS), ["sign"]);
    assert_eq!(takers(Method::Wallet, Scene::App, &[]), ["order", "global-order"]);
    assert_eq!(takers(Method::Wallet, Scene::Recurring, &[]), ["agreement"]);
    for (method, scene) in [
        (Method::Wallet, Scene::Recurring),
        (Method::QrCode, Scene::Web),
        (Method::Micropay, Scene::Pos),
    ] {
        assert_eq!(takers(method, scene, &TERMS), [""; 0]);
    }
    let [plan, name] = TERMS;
    for tags in [
        &[plan][..],
        &[name],
        &[(SIGN_PLAN, "1a"), name],
        &[plan, (SIGN_ACCOUNT, " ")],
        &[(SIGN_PLAN, ""), (SIGN_ACCOUNT, "")],
        &[plan, name, ("to.wechatpay.limit_pay", "no_credit")],
    ] {
        assert_eq!(takers(Method::Wallet, Scene::App, tags), [""; 0], "{tags:?}");
    }
}

#[test]
fn a_signing_order_names_its_contract_by_the_charge_id() {
    let adapter = loaded(&SIGN_ORDER);
    for (scene, openid, trade_type) in
        [(Scene::App, "", "APP"), (Scene::Web, "", "MWEB"), (Scene::Web, "o1", "JSAPI openid=o1")]
    {
        let kept = content(openid, "", &[TERMS[0], TERMS[1], ("subject", "茶")]);
        let call = charge(scene, &kept);
        let (path, mut sent) = sent(&*adapter, &call);
        let serial = sent.remove("request_serial").unwrap();
        assert!(serial.parse::<i64>().unwrap() > 100_000_000 && !serial.starts_with('0'));
        let expected = format!(
            "{ORDER_IDS} appid=wx1 body=茶 attach=till-7*42 total_fee=100 trade_type={trade_type} \
             spbill_create_ip=203.0.113.9 time_expire=20260101090000 notify_url=/{url} \
             contract_notify_url=/{url} contract_mchid=1900000109 contract_appid=wx1 plan_id=1001 \
             contract_code=SW20260101000000000001 contract_display_account=小王",
            url = crate::encode_operation(call.id)
        );
        assert_eq!((&*path, sent), ("/pay/contractorder", fields(&expected)));
    }
}

#[test]
fn signing_needs_a_direct_merchant_and_the_appid_of_its_later_requests() {
    let file = format!("{FILE}\nappids = {{ code = 'wxm', page = ['wxp', 'wxm'] }}");
    let adapter = load(&SIGN_ORDER, &file).unwrap().adapter;
    let fits = |account, appid| {
        let kept = content("o1", "", &[TERMS[0], TERMS[1], ("appid", appid)]);
        adapter.fits(account, &payer(Method::Wallet, Scene::Web, &kept)).is_ok()
    };
    assert!(fits("1900000109", "wxm") && !fits("1900000109", "wxp") && !fits(PARTNER, "wxm"));
    assert_eq!(sent(&*adapter, &call_of(kind::QUERY)).1["appid"], "wxm");
    let (adapter, kept) = (load(&AGREEMENT, &file).unwrap().adapter, content("1", "", &[]));
    assert_eq!(sent(&*adapter, &charge(Scene::Recurring, &kept)).1["appid"], "wxm");
}

#[test]
fn a_waiting_charge_is_queried_and_closed_under_the_appid_that_its_replies_report() {
    let (before, absent) = (loaded(&AGREEMENT), body("result_code=FAIL err_code=ORDERNOTEXIST"));
    let channel_ref = reply(&*before, &call_of(kind::CHARGE), &body("")).channel_ref;
    let mut query = call_of(kind::QUERY);
    assert_eq!(reply(&*before, &query, &absent).channel_ref, channel_ref);

    let after = load(&AGREEMENT, &format!("{FILE}\nappids.code = 'wxm'")).unwrap().adapter;
    query = ProviderCall { account: PARTNER, channel_ref, ..query };
    let expected = fields(&format!("{ORDER_IDS} appid=wx1 sub_mch_id=1900000110"));
    assert_eq!(sent(&*after, &query).1, expected);
    let close = ProviderCall { account: PARTNER, channel_ref, ..call_of(kind::REVERSE) };
    assert_eq!(sent(&*after, &close).1, expected);
    query.id.phase = switch_contract::Phase::Quiet;
    assert_eq!(reply(&*after, &query, &absent).channel_ref.as_str(), "ORDERNOTEXIST");
}

#[test]
fn an_offer_is_signed_with_the_v2_key_and_withheld_without_its_contract() {
    let adapter = loaded(&SIGN_ORDER);
    for (scene, name, field) in
        [(Scene::Web, "paySign", "package=prepay_id=p1"), (Scene::App, "sign", "prepayid=p1")]
    {
        let kept = content("o1", "", &TERMS);
        let respond = |text| reply(&*adapter, &charge(scene, &kept), &body(text));
        let offer = respond("prepay_id=p1 contract_result_code=SUCCESS").offer.unwrap();
        let mut parameters: Fields = serde_json::from_str(&offer.text).unwrap();
        assert_eq!(parameters.remove(name), Some(md5(&parameters)));
        assert!(fields(field).iter().all(|(name, value)| parameters[name] == *value));
        assert!(parameters.get("signType").is_none_or(|it| it == "MD5"));
        let withheld = respond("prepay_id=p1 contract_result_code=FAIL");
        assert_eq!((withheld.status, withheld.offer), (Declined, None));
        assert_eq!(respond("").status, Unavailable);
    }
    for (state, status) in [("NOTPAY", Pending), ("CLOSED", Reversed), ("SUCCESS", Success)] {
        let response = body(&format!("{PAID} trade_state={state}"));
        assert_eq!(reply(&*adapter, &call_of(kind::QUERY), &response).status, status);
    }
}

#[test]
fn a_callback_is_paid_or_failed_only_by_the_full_rule() {
    let adapters = [loaded(&AGREEMENT), loaded(&SIGN_ORDER)];
    for (more, status) in [
        ("", Success),
        ("trade_state=SUCCESS", Success),
        ("total_fee=", Unavailable),
        ("total_fee= transaction_id=", Unavailable),
        ("transaction_id=", Unavailable),
        ("result_code=FAIL", Unavailable),
        ("err_code=NOTENOUGH", Unavailable),
        ("trade_state=ACCEPT err_code=NOTENOUGH", Unavailable),
        ("trade_state=PAY_FAIL", Declined),
        ("trade_state=PAY_FAIL err_code=SYSTEMERROR", Unavailable),
        ("transaction_id= err_code=NOTENOUGH", Declined),
        ("total_fee= err_code=NOTENOUGH", Declined),
        ("total_fee= err_code=NOTENOUGH trade_state=SUCCESS", Unavailable),
        ("result_code=FAIL err_code=BANKERROR", Declined),
        ("result_code=FAIL err_code=SYSTEMERROR", Unavailable),
        ("result_code=FAIL err_code=NEW", Unavailable),
    ] {
        let body = body(&format!("{PAID} {more}"));
        let [charge, order] =
            adapters.each_ref().map(|it| it.callback(&message(&body), NOW).unwrap());
        assert_eq!(charge.outcome.status, status, "{more}");
        assert_eq!(charge.reports_failure(&AGREEMENT), status == Declined);
        assert!(!charge.reports_failure(&ORDER));
        assert_eq!(charge.needs_query(&AGREEMENT), status == Unavailable, "{more}");
        assert!(!charge.needs_query(&ORDER) && !order.needs_query(&SIGN_ORDER));
        assert_eq!(order.outcome.status, if status == Success { Success } else { Unavailable });
    }
    let text = format!("{ORDER_IDS} sub_mch_id=7 attach=a1 result_code=FAIL err_code=NOTENOUGH");
    let it = adapters[0].callback(&message(&body(&text)), NOW).unwrap();
    assert_eq!((&*it.account, it.order.unwrap().as_str()), ("1900000109/7", "a1"));
    assert_eq!(it.outcome.detail, Reason::InsufficientFunds.wire());
}

#[test]
fn a_callback_needs_its_own_accounts_signature() {
    let adapter = loaded(&AGREEMENT);
    let read = |body: &str| adapter.callback(&message(body), NOW);
    for (body, why) in [
        (body(PAID).replace("[100]", "[101]"), Unverified::Forged),
        (body(&format!("{PAID} mch_id=1900000110")), Unverified::UnknownKey),
        (failure(&format!("x {PAID}")), Unverified::Unsigned),
        (body(&format!("{PAID} pad={}", "x".repeat(40_000))), Unverified::Unsigned),
        (body(&format!("{PAID} out_trade_no=")), Unverified::Unreadable),
    ] {
        assert_eq!(read(&body), Err(why));
    }
    let signed = read(&body("mch_id=1900000109 change_type=ADD contract_code=P1")).unwrap();
    assert_eq!((signed.outcome.status, signed.needs_query(&AGREEMENT)), (Unavailable, false));
    let [taken, rejected] =
        [Ok(()), Err((503, "later"))].map(|it| AGREEMENT.callback_reply(it).unwrap());
    assert_eq!(taken.body, "<xml><return_code>SUCCESS</return_code></xml>");
    assert_eq!(xml::decode(rejected.body.as_bytes()).unwrap()["return_code"], "FAIL");
    assert_eq!(ORDER.callback_reply(Ok(())), None);
}

#[test]
fn no_reply_remark_or_callback_has_the_contract_id() {
    let quote = format!("协议[Wx{CONTRACT_ID}]不存在");
    for product in [&AGREEMENT, &SIGN_ORDER] {
        let adapter = loaded(product);
        let signed = |text| body(&format!("{ORDER_IDS} contract_id={CONTRACT_ID} {text}"));
        for body in [
            failure(&quote),
            signed(format!("result_code=FAIL err_code=CONTRACTERROR err_code_des={quote}")),
            signed(format!("result_code=FAIL err_code=BAD_{CONTRACT_ID} err_code_des={quote}")),
            signed(format!("trade_state=PAY_FAIL trade_state_desc={quote}")),
            signed(format!("contract_result_code=FAIL contract_err_code_des={quote}")),
        ] {
            let remark = adapter.remark(&message(&body));
            assert_eq!(remark.message, "协议[(ID)]不存在");
            let replies =
                [kind::CHARGE, kind::QUERY].map(|it| reply(&*adapter, &call_of(it), &body));
            let callback = adapter.callback(&message(&body), NOW);
            let all = format!("{remark:?} {replies:?} {callback:?}");
            assert!(!all.contains(CONTRACT_ID), "{all}");
        }
    }
}
