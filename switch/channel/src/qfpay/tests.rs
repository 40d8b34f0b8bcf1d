//! Tests the adapter against QFPay's signature rule and codes. The other signatures are from
//! `md5sum` and `sha256sum`.

use super::*;
use crate::stored::{Bundle, PATH, SharedSettings};
use crate::{FileError, KeysFile, Loaded, encode_operation, form, redact};
use ChannelStatus::{Declined, NotFound, Pending, Reversed, Success, Unavailable};
use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::{Reason, Scene};
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use serde_json::{Value, json};
use std::path::Path;
use switch_contract::testing::content;
use switch_contract::{Evidence, Operation, OperationId, Phase};

const KEY: &str = "0123456789ABCDEF0123456789ABCDEF";
const KEYS: &str = "pay_type = 801501\n[[accounts]]\napp_code = 'A0'\nkey = 'other'\n\
                    [[accounts]]\napp_code = 'A1'\nkey = 'key'";
const SYSSN: &str = "20270115000200020012345678";
const CODE: &str = "281234567890123456";
/// 2027-01-15 16:00:00 in Hong Kong.
const NOW_MS: u64 = 1_800_000_000_000;
/// 2027-02-01 00:00:00 in Hong Kong.
const FEBRUARY_MS: u64 = 1_801_411_200_000;
const MINUTE_MS: u64 = 60_000;
const NONCE: &[u8; 16] = &[0; 16];

fn load(product: &'static Product, keys: &str) -> Result<Loaded, FileError> {
    let files = [("keys", keys), ("key", KEY), ("other", "FEDCBA9876543210\n"), ("weak", "abcd")];
    let files = Vec::from_iter(files.map(|(name, text)| (name, text.as_bytes().to_vec())));
    let (path, callbacks) = (Path::new("keys"), "https://pay.example/qf");
    (PROVIDER.load)(product, &KeysFile { path, callbacks, access: "", now_s: 0, files: &files })
}

fn adapter(product: &'static Product) -> Box<dyn Adapter> {
    load(product, KEYS).unwrap().adapter
}

fn call(kind: u8) -> ProviderCall<'static> {
    let is_refund = matches!(kind, kind::REFUND | kind::QUERY_REFUND);
    let operation = if is_refund { Operation::FollowUp } else { Operation::Charge };
    ProviderCall {
        id: OperationId { shard: 3, sequence: 7, operation, ordinal: 1, phase: Phase::Open },
        request: ChannelRequest {
            kind,
            charge_no: ChannelNo::parse(b"C1").unwrap(),
            refund_no: is_refund.then(|| ChannelNo::parse(b"R1").unwrap()),
            amount: Amount::new(250).unwrap(),
            currency: Currency::new(*b"HKD").unwrap(),
            time_expire_ms: NOW_MS + 30 * MINUTE_MS - 1,
        },
        account: "A1",
        grant: "",
        total: Amount::new(250).unwrap(),
        begun_ms: NOW_MS,
        charge_begun_ms: NOW_MS,
        freezes: false,
        store: None,
        receiver: None,
        method: Method::Micropay,
        scene: Scene::Pos,
        channel_ref: ShortText::new(SYSSN.as_bytes()).unwrap(),
        reason: "",
        mch_id: MchId::parse(b"M1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"a").unwrap(),
        payer: None,
        is_repeat: false,
    }
}

/// A query that is sent when the charge can no longer arrive, or after the payer's deadline.
fn late_query() -> ProviderCall<'static> {
    let query = call(kind::QUERY);
    let id = OperationId { operation: Operation::Query, phase: Phase::Quiet, ..query.id };
    ProviderCall { id, ..query }
}

fn payer(content: &[u8]) -> PayerDetails<'_> {
    PayerDetails::read(Method::Micropay, Scene::Pos, [0; 16], content).unwrap()
}

fn request(product: &'static Product, call: &ProviderCall<'_>, now_ms: u64) -> Call {
    adapter(product).request(call, HostTime(now_ms), NONCE).unwrap()
}

fn sent(call: Call) -> HttpRequest {
    let Call::Send(request) = call else { panic!("nothing is sent") };
    request
}

/// Returns the path, and the text that is signed.
fn describe(request: &HttpRequest) -> String {
    let fields = form::decode(request.body.as_bytes()).unwrap();
    let text = form::signed_text(fields.iter().map(|(name, value)| (&**name, &**value)));
    format!("{} {text}", request.path)
}

fn message(status: u16, body: &str) -> HttpMessage<'_> {
    HttpMessage { status, headers: &[], body: body.as_bytes() }
}

fn read(
    product: &'static Product,
    call: &ProviderCall<'_>,
    body: &Value,
    now_ms: u64,
) -> ProviderReply {
    adapter(product).response(call, &message(200, &body.to_string()), HostTime(now_ms), NONCE)
}

fn row(call: &ProviderCall<'_>, code: &str) -> Value {
    let order_type = if call.request.refund_no.is_some() { "refund" } else { "payment" };
    json!({
        "respcd": code, "out_trade_no": request::transaction_id(call), "order_type": order_type,
        "txamt": "250", "txcurrcd": "HKD", "syssn": SYSSN, "cancel": "0", "qrcode": "https://qr/1",
    })
}

fn found(rows: &[Value]) -> Value {
    json!({ "respcd": "0000", "data": rows })
}

#[test]
fn the_vectors_hold() {
    let key = |text: &str| Key(text.as_bytes().to_vec().into());
    let merchant = "username=some_user&address=XX区XX路XX号&bankaccount=1234567890&\
        bankaddr=银行详细地址&bankcity=成都&bankcode=123&bankcountry=中国&bankname=中国建设银行&\
        bankswiftcode=001&bankuser=王&channel_type=1&city=成都&country=中国&\
        email=email@example.com&idnumber=110000201608220123&licenseactive_date=2016-07-10&\
        licensenumber=12345678&mcc_id=6125485337528623306&mobile=14401234567&name=测试企业&\
        shopname=XX商店";
    let fields = Vec::from_iter(merchant.split('&').map(|it| it.split_once('=').unwrap()));
    let signature = request::signature::<md5::Md5>(&fields, &key("789012"));
    assert_eq!(signature, "E019253E135863C335333C983DF05359");
    let fields = [("txdtm", "2027-01-01 08:00:00"), ("txamt", "250"), ("goods_name", "茶 & 1")];
    let signature = request::signature::<sha2::Sha256>(&fields, &key("abcd1234"));
    assert_eq!(signature, "062F31DB6CD9CDC11D9207898807D67CBA3C7C9B4721D8E79859C9AADADD62CC");
}

#[test]
fn requests_have_their_fields_and_omit_empty_ones() {
    let details = content(CODE, "", &[("subject", "茶&a=b 0123456789012345")]);
    let charge = ProviderCall { payer: Some(payer(&details)), ..call(kind::CHARGE) };
    let url = format!("https://pay.example/qf/{}", encode_operation(charge.id));
    let rest = |pay_type: u32| {
        format!(
            "goods_name=茶 a b 01234567890123&notify_url={url}&out_trade_no=C1&\
             pay_type={pay_type}&txamt=250&txcurrcd=HKD&txdtm=2027-01-15 16:00:00"
        )
    };
    let [barcode, order] = [&BARCODE, &ORDER].map(|it| sent(request(it, &charge, NOW_MS)));
    assert_eq!(describe(&barcode), format!("/trade/v1/payment auth_code={CODE}&{}", rest(800_008)));
    assert_eq!(describe(&order), format!("/trade/v1/payment expired_time=29&{}", rest(801_501)));

    let refund = ProviderCall { account: "A1/M7", ..call(kind::REFUND) };
    let refund = sent(request(&ORDER, &refund, NOW_MS));
    let text =
        format!("mchid=M7&out_trade_no=R1&syssn={SYSSN}&txamt=250&txdtm=2027-01-15 16:00:00");
    assert_eq!(describe(&refund), format!("/trade/v1/refund {text}"));
    let headers = Vec::from_iter(refund.headers[2..].iter().map(|(name, it)| (*name, &**it)));
    let signature = "36EDF3B73FA24FA93974C1F2FB30F080A99FF5712B242E1183588D33BA28670F";
    assert_eq!(
        headers,
        [("X-QF-APPCODE", "A1"), ("X-QF-SIGNTYPE", "SHA256"), ("X-QF-SIGN", signature)]
    );
    for code in ["", "28&txamt=1"] {
        assert_eq!((BARCODE.check_payer)(&payer(&content(code, "", &[]))), Err("payer_token"));
    }
}

#[test]
fn no_cancellation_is_sent() {
    for product in [&BARCODE, &ORDER] {
        assert!(!product.contract.reversible && !product.contract.fences);
        let close = request(product, &call(kind::REVERSE), NOW_MS);
        assert!(matches!(close, Call::Reply(it) if it.status == Unavailable));
    }
}

#[test]
fn a_lifetime_is_rounded_down_and_a_payment_of_five_minutes_gets_five() {
    let details = content("", "", &[]);
    for (left_ms, expected) in [
        (0, None),
        (3 * MINUTE_MS, None),
        (269_999, None),
        (270_000, Some(5)),
        (5 * MINUTE_MS - 1, Some(5)),
        (7 * MINUTE_MS - 1, Some(6)),
        (1_440 * MINUTE_MS, Some(120)),
    ] {
        let mut charge = ProviderCall { payer: Some(payer(&details)), ..call(kind::CHARGE) };
        charge.request.time_expire_ms = NOW_MS + left_ms;
        let call = request(&ORDER, &charge, NOW_MS);
        let Some(minutes) = expected else {
            assert!(matches!(call, Call::Reply(it) if it.status == Declined), "{left_ms}");
            continue;
        };
        assert!(describe(&sent(call)).contains(&format!(" expired_time={minutes}&")), "{left_ms}");
        let offer = read(&ORDER, &charge, &row(&charge, "0000"), NOW_MS).offer.unwrap();
        assert_eq!(offer.until_ms, NOW_MS + left_ms.min(minutes * MINUTE_MS));
        // Even an order that arrives as late as it can expires before the payer's deadline.
        let life_ms = ORDER.contract.max_msg_life_ms;
        assert!(life_ms + minutes * MINUTE_MS < left_ms + 2 * life_ms);
    }
}

/// Tries every code up to 2999, and two that look like a success.
#[test]
fn only_the_listed_codes_decide_anything() {
    const PAYER: &str = "1201 1202 1212 1294 2004 2005 2006 2007";
    const REQUEST: &str = "1103 1104 1105 1106 1107 1203 1241 1242 1243 1250 1251";
    // The columns: a barcode's response, its query and a late one; the same for an order; a
    // refund's response, its retry's, and its query. `-` is inconclusive.
    let table = [
        ("0000", "SSS PSS SSS"),
        ("1143 1145", "PPP PPN PPP"),
        (PAYER, "DDD DPN D-D"),
        (REQUEST, "DDD DPN D-D"),
        ("1142 1181 1263 1264", "RRR RPR ---"),
        ("1155 1265 1266 1267 1270 1271 1272", "--- --- D-D"),
        ("1147 1204 1205", "--D -PN ---"),
    ];
    let (charge, query, late) = (call(kind::CHARGE), call(kind::QUERY), late_query());
    let (refund, refund_query) = (call(kind::REFUND), call(kind::QUERY_REFUND));
    let retry = ProviderCall { is_repeat: true, ..refund };
    let [barcodes, orders] = [&BARCODE, &ORDER].map(adapter);
    let groups = [
        (&barcodes, [&charge, &query, &late]),
        (&orders, [&charge, &query, &late]),
        (&orders, [&refund, &retry, &refund_query]),
    ];
    for code in (0..3_000).map(|it| format!("{it:04}")).chain(["0".into(), "+000".into()]) {
        let letter = |adapter: &dyn Adapter, call: &ProviderCall<'_>| {
            let body = match call.request.kind {
                kind::CHARGE | kind::REFUND => row(call, &code),
                _ => found(&[row(call, &code)]),
            };
            let now = HostTime(NOW_MS + 4 * MINUTE_MS);
            match adapter.response(call, &message(200, &body.to_string()), now, NONCE).status {
                Success => 'S',
                Pending => 'P',
                Declined => 'D',
                Reversed => 'R',
                NotFound => 'N',
                Unavailable => '-',
            }
        };
        let actual = groups.map(|(it, calls)| String::from_iter(calls.map(|of| letter(&**it, of))));
        let listed = table.iter().find(|(codes, _)| codes.split(' ').any(|it| it == code));
        assert_eq!(actual.join(" "), listed.map_or("--- --- ---", |it| it.1), "{code}");
        // The outer code of a query says nothing about its transaction.
        let failed = json!({ "respcd": code }).to_string();
        let reply = barcodes.response(&late, &message(200, &failed), HostTime(NOW_MS), NONCE);
        assert_eq!(reply.status, Unavailable, "{code}");
    }
}

#[test]
fn a_code_tells_the_engine_its_cause() {
    let reply = |call: &ProviderCall<'_>, code| read(&BARCODE, call, &row(call, code), NOW_MS);
    let (charge, refund) = (call(kind::CHARGE), call(kind::REFUND));
    let reasons = [Reason::InsufficientFunds, Reason::ChannelRisk, Reason::PayerInvalid];
    assert_eq!(
        ["1201", "1294", "2005"].map(|it| reply(&charge, it).detail),
        reasons.map(Reason::wire)
    );
    assert!(reply(&charge, "1108").keys_rejected && reply(&charge, "1298").failed);
    assert!(reply(&charge, "9999").unknown_code && !reply(&charge, "2011").unknown_code);
    for code in ["1269", "1108"] {
        let evidence = reply(&refund, code).evidence(&refund);
        assert!(matches!(evidence, Evidence::RetryLater { advice: Some(_) }), "{code}");
    }
    // With this detail, a refund that the next queries miss becomes MANUAL.
    let retry = ProviderCall { is_repeat: true, ..refund };
    assert!(["2011", "1102", "1266"].iter().all(|it| reply(&retry, it).detail != 0));
    let early = read(&BARCODE, &late_query(), &found(&[row(&charge, "1147")]), NOW_MS + 239_999);
    assert_eq!(early.status, Unavailable);
}

#[test]
fn no_status_but_200_is_a_result() {
    for (kind, status) in
        [kind::CHARGE, kind::QUERY, kind::REFUND].map(|it| [(it, 429), (it, 502)]).concat()
    {
        let (call, now) = (call(kind), HostTime(NOW_MS));
        let body = row(&call, "1201").to_string();
        let reply = adapter(&BARCODE).response(&call, &message(status, &body), now, NONCE);
        assert_eq!((reply.status, reply.detail, reply.unprocessed), (Unavailable, 0, false));
        assert_eq!((reply.throttled, reply.failed), (status == 429, status == 502));
    }
}

#[test]
fn a_row_counts_only_for_its_own_transaction_and_money() {
    let (query, refund) = (call(kind::QUERY), call(kind::QUERY_REFUND));
    let with = |call: &ProviderCall<'_>, name: &str, value: Value| {
        let mut row = row(call, "0000");
        row[name] = value;
        read(&BARCODE, call, &found(&[row]), NOW_MS)
    };
    let paid = with(&query, "txamt", json!(251));
    assert_eq!((paid.status, paid.amount, paid.channel_ref.as_str()), (Success, 251, SYSSN));
    assert_eq!(with(&query, "txcurrcd", json!("CNY")).currency.as_str(), "CNY");
    assert_eq!(with(&query, "cancel", json!(5)).status, Success);
    for cancel in 1..=3 {
        let returned = with(&query, "cancel", json!(cancel));
        assert_eq!((returned.status, returned.detail), (Reversed, Evidence::WAS_PAID));
    }
    for (call, name, value) in [
        (&query, "out_trade_no", "C2"),
        (&query, "order_type", "refund"),
        (&query, "txamt", "2.50"),
        (&query, "cancel", "4"),
        (&refund, "origssn", "20270115000200020000000000"),
    ] {
        let reply = with(call, name, json!(value));
        assert!(reply.status == Unavailable && reply.bad_field.is_some(), "{name}");
    }
    let twice = |codes: [&str; 2]| {
        let reply = read(&BARCODE, &refund, &found(&codes.map(|it| row(&refund, it))), NOW_MS);
        (reply.status, reply.amount)
    };
    assert_eq!(twice(["1266", "0000"]), (Success, 250));
    assert_eq!(twice(["1266", "1143"]), (Unavailable, 0));
    assert_eq!(twice(["0000", "0000"]), (Success, 0));
}

#[test]
fn nothing_is_absent_or_repeated_across_the_end_of_a_month() {
    let (january, february) = ("2027-01-31 23:59:59", "2027-02-28 23:59:59");
    let [before, after] = [FEBRUARY_MS - 3 * MINUTE_MS, FEBRUARY_MS + 3 * MINUTE_MS];
    for (begun_ms, now_ms, ends, is_current) in [
        (NOW_MS, before, [january, january], true),
        (NOW_MS, FEBRUARY_MS - 1, [january, january], false),
        (before, after, [january, january], false),
        (FEBRUARY_MS - 1, after, [january, february], false),
        (FEBRUARY_MS, after, [january, february], false),
        (after, after, [february, february], true),
    ] {
        let query = ProviderCall { begun_ms, ..late_query() };
        for (nonce, end) in [[0; 16], [1; 16]].iter().zip(ends) {
            let text =
                describe(&sent(adapter(&ORDER).request(&query, HostTime(now_ms), nonce).unwrap()));
            let start = format!("{}-01 00:00:00", &end[..7]);
            assert_eq!(
                text,
                format!("/trade/v1/query end_time={end}&out_trade_no=C1&start_time={start}")
            );
        }
        let absent = read(&BARCODE, &query, &found(&[]), now_ms).status;
        assert_eq!(absent, if is_current { NotFound } else { Unavailable }, "{begun_ms} {now_ms}");
        let abandoned = read(&ORDER, &query, &found(&[row(&query, "1143")]), now_ms);
        assert_eq!(abandoned.status, NotFound);
        let sends = [false, true].map(|is_repeat| {
            let refund = ProviderCall { begun_ms, is_repeat, ..call(kind::REFUND) };
            matches!(request(&ORDER, &refund, now_ms), Call::Send(_))
        });
        assert_eq!(sends, [true, is_current]);
    }
}

#[test]
fn a_refund_that_waits_for_sales_outlasts_the_night() {
    // 2027-01-16 00:00:00 in Hong Kong.
    let midnight_ms = NOW_MS + 480 * MINUTE_MS;
    let retry = ProviderCall { is_repeat: true, ..call(kind::REFUND) };
    let waits = |code: &str, now_ms: u64| {
        let evidence = read(&ORDER, &retry, &row(&retry, code), now_ms).evidence(&retry);
        matches!(evidence, Evidence::RetryLater { .. })
    };
    let times = [0, 10, 40, 70, 80].map(|it| midnight_ms - 40 * MINUTE_MS + it * MINUTE_MS);
    assert_eq!(times.map(|it| waits("1265", it)), [false, true, true, true, false]);
    assert!(!waits("1266", midnight_ms));
}

#[test]
fn a_refund_that_is_first_sent_in_a_later_month_is_searched_there_too() {
    let now = HostTime(FEBRUARY_MS + 60 * MINUTE_MS);
    for (nonce, start) in [([0; 16], "2027-01-01"), ([1; 16], "2027-02-01")] {
        let query = adapter(&ORDER).request(&call(kind::QUERY_REFUND), now, &nonce).unwrap();
        let text = describe(&sent(query));
        assert!(text.ends_with(&format!("start_time={start} 00:00:00")), "{text}");
    }
}

#[test]
fn a_refund_without_the_id_of_its_charge_is_only_queried() {
    for known in ["", "1201", "10001", "SYSTEM_ERROR", "EXPIRES_WITHIN_5_MINUTES"] {
        let channel_ref = ShortText::new(known.as_bytes()).unwrap();
        let refund = ProviderCall { channel_ref, ..call(kind::REFUND) };
        let Call::QueryFirst(fallback) = request(&ORDER, &refund, NOW_MS) else { panic!() };
        assert_eq!(fallback.path, "/trade/v1/query");
        assert_eq!(read(&ORDER, &refund, &found(&[]), NOW_MS).status, NotFound);
    }
}

#[test]
fn a_callback_needs_its_signature_and_type_and_names_its_account_and_money() {
    let verify = |body: &str, signature: &str| {
        let headers = [("X-Qf-Sign", signature)];
        let callback = HttpMessage { headers: &headers, ..message(200, body) };
        adapter(&ORDER).callback(&callback, HostTime(NOW_MS))
    };
    let body = |more: &str| {
        format!(r#"{{"respcd":"0000","out_trade_no":"C1","txamt":"250","txcurrcd":"HKD"{more}}}"#)
    };
    let (payment, signature) =
        (body(r#","notify_type":"payment""#), "8F9B4151660A83AA021C2F4995AD3337");
    let paid = verify(&payment, signature).unwrap();
    assert!(paid.reports_payment() && paid.charge_no.as_str() == "C1");
    let ProviderReply { amount, currency, .. } = paid.outcome;
    assert_eq!((paid.account.as_str(), amount, currency.as_str()), ("A1", 250, "HKD"));

    let of_agent = verify(
        &body(r#","notify_type":"payment","mchid":"M7""#),
        "7F07D729455F14CF98B1F66D72FBC1E6",
    );
    let account = of_agent.unwrap().account;
    let matches = ["A1/M7", "A1/M8", "A1"].map(|it| (PROVIDER.is_same_account)(&account, it));
    assert_eq!(matches, [true, false, false]);
    let refund = verify(&body(r#","notify_type":"refund""#), "C3FC47BC8AEE2272123D6089C28E5ED7");
    assert!(!refund.unwrap().reports_payment());
    // This is the response to a new order.
    assert_eq!(verify(&body(""), "00D555A3CB7EBDE9E657AC59BF210263"), Err(Unverified::Unreadable));

    assert_eq!(verify(&payment.replace("250", "251"), signature), Err(Unverified::Forged));
    for wrong in ["", "not hex", &signature[..30]] {
        assert_eq!(verify(&payment, wrong), Err(Unverified::Forged));
    }
    let unsigned = adapter(&ORDER).callback(&message(200, &payment), HostTime(NOW_MS));
    assert_eq!(unsigned, Err(Unverified::Unsigned));
    assert_eq!((PROVIDER.callback_reply)(Ok(())).body, "SUCCESS");
}

#[test]
fn a_probe_tells_a_wrong_key_from_an_outage() {
    let check = |body| adapter(&ORDER).check_probe("A1", &message(200, body), HostTime(NOW_MS));
    assert_eq!(check(r#"{"respcd":"0000","data":[]}"#), Ok(()));
    assert!(matches!(check(r#"{"respcd":"1108"}"#), Err(ProbeError::Rejected(_))));
    assert_eq!(check(r#"{"respcd":"1100"}"#), Err(ProbeError::Unavailable));
    assert!(matches!(check("<html>"), Err(ProbeError::Foreign(_))));
}

#[test]
fn keys_and_barcodes_are_not_shown() {
    let text = format!("bad sign: auth_code={CODE}&txdtm=08:00:00{KEY}");
    let body = json!({ "respcd": "1108", "resperr": text, "qrcode": "secret" }).to_string();
    let remark = adapter(&BARCODE).remark(&message(200, &body)).to_string();
    assert_eq!(remark, ", 1108, bad sign: auth_code=[redacted]&txdtm=08:00:[redacted]");
    let outline = redact::Redactor::default().outline(body.as_bytes());
    assert_eq!(outline, "qrcode respcd=1108 resperr");
}

#[test]
fn the_type_of_an_order_names_its_wallet() {
    let wallet = |product, pay_type| {
        load(product, &KEYS.replace("801501", pay_type)).unwrap().adapter.wallet()
    };
    let orders = ["801501", "800101", "800201"].map(|it| wallet(&ORDER, it));
    assert_eq!(orders, [DEFAULT_WALLET, "alipay", "wechatpay"].map(Some));
    assert_eq!(wallet(&BARCODE, "801501"), None);
}

#[test]
fn keys_load_from_files_and_from_the_store() {
    // UnionPay's and Octopus's orders do not expire.
    for pay_type in ["", "pay_type = 800701", "pay_type = 803701"] {
        assert!(load(&ORDER, pay_type).err().unwrap().message.contains("pay_type: expected"));
    }
    let loaded = load(&ORDER, &KEYS.replace("'other'", "'weak'")).unwrap();
    assert_eq!((loaded.adapter.accounts(), &*loaded.broken[0].0), (vec!["A1".to_owned()], "A0"));
    let are_accounts = ["A1", "A1/M7", "A1/", "A1/M7/2", "A&1"].map(PROVIDER.is_account);
    assert_eq!(are_accounts, [true, true, false, false, false]);

    let bundle = |key: &str| Bundle::from_iter([("key".to_owned(), key.to_owned())]);
    let errors = [bundle("abcd"), Bundle::default()].map(|it| it.check("qfpay", "A1", 0));
    assert_eq!(errors.map(|it| it.unwrap_err().code), [Some("key_not_token"), Some("key_missing")]);
    let (stored, files) = (bundle(KEY), vec![("keys", b"pay_type = 800101".to_vec())]);
    assert_eq!(stored.check("qfpay", "A1", 0), Ok(None));
    let file =
        KeysFile { path: Path::new("keys"), callbacks: "", access: "", now_s: 0, files: &files };
    let shared = SharedSettings::read(&file).unwrap();
    let files = stored.files("qfpay", "A1", &shared);
    let loaded =
        (PROVIDER.load)(&ORDER, &KeysFile { path: Path::new(PATH), files: &files, ..file });
    let refund = call(kind::REFUND);
    let by_store = loaded.unwrap().adapter.request(&refund, HostTime(NOW_MS), NONCE).unwrap();
    assert_eq!(sent(by_store).headers, sent(request(&ORDER, &refund, NOW_MS)).headers);
}
