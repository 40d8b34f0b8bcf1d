//! Support finds merchants by name and payments by amount, sees refunds, and exports for Excel.

use serde_json::{Value, json};
use tests::wait_until;

use super::desk::{Desk, MARKUP, ORDER, story_of};
use crate::http::order;

const CAFE: &str = "朝阳咖啡（7号店）";
const LONG_ID: &str = "00123456789012345678";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn support_finds_payments_and_exports_them() {
    let mut desk = Desk::with_a_refunded_payment();
    desk.log_in("admin");
    let before_refund = prepare(&mut desk);
    refunds_are_shown(&mut desk, &before_refund);
    names_are_searched(&mut desk);
    names_are_typed(&mut desk);
    search_text_is_parsed(&mut desk);
    typed_amounts_are_parsed(&mut desk);
    amounts_are_searched(&mut desk);
    other_words_are_ignored(&mut desk);
    the_export_is_readable(&mut desk, &before_refund);
    stores_and_last_digits_are_searched(&mut desk);
    an_incomplete_export_fails(&mut desk);
    desk.page.click("中文");
    desk.page.shows("tbody", "已全额退款");
    let file = export(&mut desk, "{}");
    assert!(file.contains("\"商户 ID\"") && file.contains("\"部分退款\",CNY,1234.50,"), "{file}");
    assert_eq!(desk.page.errors, Vec::<String>::new());
}

/// Evaluates an expression in which `it` is one of the console's modules.
fn call(desk: &mut Desk, module: &str, expression: &str) -> Value {
    desk.page.value(&format!(
        "window.result = undefined; void load_module('{module}').then(async it => {expression})
            .catch(error => `error: ${{error.message}}`).then(it => window.result = it ?? null)"
    ));
    desk.page.until("window.result !== undefined");
    desk.page.value("window.result")
}

fn export(desk: &mut Desk, query: &str) -> String {
    let text = call(desk, "export", &format!("(await it.payments_file({query})).text()"));
    text.as_str().unwrap().to_owned()
}

/// Returns the filter of a period that ends before `LONG_ID` is refunded.
fn prepare(desk: &mut Desk) -> String {
    let names = [CAFE, "Tea House", "Tea House North", "Twin", "Twin", MARKUP];
    for (number, name) in (1..).zip(names) {
        let body = json!({ "mch": format!("M00000{number}"), "name": name });
        assert!(call(desk, "api", &format!("it.post('/v1/merchant/name', {body})")).is_object());
    }
    let orders = [
        (LONG_ID, 2580, "CNY"),
        ("yen", 500, "JPY"),
        ("dinar", 1250, "KWD"),
        ("20270108", 1250, "KWD"),
    ];
    for (id, amount, currency) in orders {
        let mut body: Value = serde_json::from_str(&order(amount)).unwrap();
        body["currency"] = currency.into();
        desk.put(id, &body, "PAID");
    }
    let mut hold: Value = serde_json::from_str(&order(4_000)).unwrap();
    hold["capture"] = "manual".into();
    desk.put("hold", &hold, "AUTHORISED");
    let refund = json!({ "amount": 2580, "currency": "CNY", "reason": "=1+1" });
    desk.put(&format!("{LONG_ID}/refunds/all"), &refund, "SUCCESS");
    let mut refunded_ms = None;
    wait_until("the refund is in the books", || {
        let page = call(desk, "api", "it.get('/v1/books/lines', { out_refund_no: 'all' })");
        refunded_ms = page["lines"][0]["at"].as_u64().filter(|_| page["as_of"].is_u64());
        refunded_ms.is_some()
    });
    let to = refunded_ms.unwrap();
    format!("from={}&to={to}", to - 3_600_000)
}

fn refunds_are_shown(desk: &mut Desk, before_refund: &str) {
    desk.visit(&format!("payments?{before_refund}"));
    desk.page.shows("tbody", &format!("25.80 CNY Fully refunded {LONG_ID} {CAFE} M000001"));
    desk.page.shows("tbody", &format!("Partly refunded -2.50 CNY {ORDER}"));
    desk.page.shows("tbody", "500 JPY Paid");
    assert!(!desk.page.text("tbody").contains("-25.80"));
    desk.visit(&story_of(LONG_ID));
    desk.page.shows("h1", "25.80 CNY Fully refunded");
    desk.page.click("Receipt");
    desk.page.shows(".sheet", "25.80 CNY Fully refunded");
}

fn names_are_searched(desk: &mut Desk) {
    for (text, expected) in [
        ("咖啡(７号", json!(["M000001"])),
        ("8号店", json!([])),
        ("tea house", json!(["M000002"])),
        ("a hou", json!(["M000002", "M000003"])),
        ("商户号：M000004", json!(["M000004"])),
        ("Twin (M000005)", json!(["M000005"])),
    ] {
        let found = call(desk, "names", &format!("it.find_merchants('{text}')"));
        assert_eq!(found["ids"], expected, "{text}");
    }
    let many = "[...Array(2500).keys()].map(String).concat('M000002')";
    let names = call(desk, "names", &format!("[...await it.merchant_names({many})]"));
    assert_eq!(names, json!([["M000002", "Tea House"]]));
    for (path, size) in [("/v1/merchants/names", 1001), ("/v1/payments/refunded", 1)] {
        let request = format!("it.post('{path}', {{ ids: Array({size}).fill('x') }})");
        assert!(call(desk, "api", &request).as_str().unwrap().starts_with("error: ids: "));
        desk.expect_rejection(path, 400);
    }
    desk.visit("totals?by=mch");
    desk.page.shows("tbody", CAFE);
    desk.visit("search?q=店");
    desk.page.shows("main", MARKUP);
    desk.has_no_markup();
}

fn names_are_typed(desk: &mut Desk) {
    let enter = |desk: &mut Desk, text: &str| {
        desk.page.fill("mch", text);
        desk.page.press("Enter");
    };
    for view in ["totals", "statement", "changes", "routes", "payments"] {
        desk.visit(view);
        enter(desk, "朝阳");
        desk.page.until("location.hash.includes('mch=M000001')");
    }
    desk.visit("payments");
    enter(desk, "nobody");
    desk.page.shows(".picker", "No merchant matches");
    enter(desk, "Twin");
    desk.page.shows(".picker", "Twin M000004");
    assert_eq!(desk.page.value("location.hash"), "#/payments");
    desk.page.click("Twin M000005");
    desk.page.until("location.hash.includes('mch=M000005')");
}

fn search_text_is_parsed(desk: &mut Desk) {
    for (text, expected) in [
        ("25.80 at about 14:30", "25.80||14:30|2026-03-10|"),
        ("２５。８０　１４：３０左右", "25.80||14:30|2026-03-10|"),
        ("昨天下午2点半 7号店 26元", "26|CNY|14:30|2026-03-09|7号店"),
        ("1,200 JPY 9 pm at Tea House", "1,200|JPY|21:00|2026-03-09|Tea House"),
        ("12月31日 ￥25.8", "25.8|||2025-12-31|"),
        ("2026-01-02 8:05:59 30 M000001", "30||08:05|2026-01-02|M000001"),
        ("1点点 25.8 rmb 14:30.", "25.8|CNY|14:30|2026-03-10|1点点"),
        ("25块8", "25.8|CNY|||"),
        ("25元8角5分 14:30", "25.85|CNY|14:30|2026-03-10|"),
        ("25元3号店", "25|CNY|||3号店"),
        ("昨天 尾号0427 望京店", "|||2026-03-09|望京店尾号0427"),
        ("14:30 尾号0427", "||14:30|2026-03-10|尾号0427"),
        ("8 Jan, 05:27 25.80", "25.80||05:27|2026-01-08|"),
        ("25.80 CNY 30 Sept 2025, 05:27:10", "25.80|CNY|05:27|2025-09-30|"),
        ("Dec 31 HK$48.50", "48.50|HKD||2025-12-31|"),
        ("6,95", "6,95||||"),
        ("晚上12点半 25.80", "25.80||00:30|2026-03-10|"),
        ("前天晚上12点半 25.80", "25.80||00:30|2026-03-09|"),
        ("昨晚11点 25.80", "25.80||23:00|2026-03-09|"),
        ("中午12点半 25.80", "25.80||12:30|2026-03-10|"),
        ("2580", ""),
        ("123CNY", ""),
        ("M000001 2026-01-02-7", ""),
        ("4.2E+27", ""),
    ] {
        let clues = format!("it.read_clues('{text}', Date.parse('2026-03-10T16:00'))");
        let read = call(desk, "clues", &format!("Object.values({clues} ?? []).join('|')"));
        assert_eq!(read, expected, "{text}");
    }
}

fn typed_amounts_are_parsed(desk: &mut Desk) {
    for case in include_str!("../../../switch/web/shared/amounts.tsv").lines().skip(1) {
        let [currency, typed, expected, _] = Vec::from_iter(case.split('\t'))[..] else {
            panic!("{case}")
        };
        let parsed =
            call(desk, "format", &format!("`${{it.parse_amount('{typed}', '{currency}')}}`"));
        let message = match expected {
            "invalid" => "error: Enter an amount like",
            "comma" => "error: The comma is unclear",
            "decimals" => "error: Too many decimals",
            "currency" => "is another currency",
            "too_large" => "error: The maximum amount",
            minor => {
                assert_eq!(parsed, minor, "{case}");
                continue;
            }
        };
        assert!(parsed.as_str().unwrap().contains(message), "{case}: {parsed}");
    }
    let proposals = "[['CNY'], ['CNY', 'HKD'], ['CNY', 'USD']]\
                     .map(routed => it.proposed_of({ routed, last_sale: 'HKD' }))";
    assert_eq!(call(desk, "currency", proposals), json!(["CNY", "HKD", ""]));
}

fn other_words_are_ignored(desk: &mut Desk) {
    for (text, expected, ignored) in [
        ("order 20270108 5:30", "1.250 KWD", "order"),
        ("20270108 5:30", "1.250 KWD", ""),
        ("500", "500 JPY Paid yen", ""),
        ("25.80 微信", LONG_ID, "微信"),
        ("25.80 朝阳 via wechat", LONG_ID, "via wechat"),
        ("25.80 微信 order-404", "with the ID order-404", "25.80 微信"),
        ("25.80 微信 dinar", "1.250 KWD", "25.80 微信"),
    ] {
        desk.visit(&format!("search?q={text}"));
        desk.page.shows("main", expected);
        if !ignored.is_empty() {
            desk.page.shows("main", &format!("Ignored in this search: {ignored}"));
        }
    }
}

fn amounts_are_searched(desk: &mut Desk) {
    let [near, far] = [10, 120].map(|minutes| {
        let time = format!("new Date(Date.now() - {minutes} * 60_000).toTimeString().slice(0, 5)");
        desk.page.value(&time).as_str().unwrap().to_owned()
    });
    for (text, expected) in [
        (format!("25.80 at about {far}"), "No payment matches"),
        (format!("25.80 {near} Tea House"), "No payment matches"),
        (format!("40 {near}"), "hold"),
        (format!("朝阳 25.8 {near}"), LONG_ID),
    ] {
        desk.visit(&format!("search?q={text}"));
        desk.page.shows("main .card", expected);
    }
    desk.page.click("Full list");
    desk.page.shows(".foot", "2 records within 30 minutes");

    let capture = r#"{"amount":3300,"currency":"CNY"}"#;
    wait_until("a partial capture is found by what was charged", || {
        desk.caller.send("POST", "hold/capture", capture);
        desk.visit("search?q=33.00");
        desk.page.text("tbody").contains("hold")
    });
    let timeline = desk.cluster.admin(1, &["explain", "M000001", "hold"]);
    assert!(timeline.contains(" capture_end ") && !timeline.contains(" refund "), "{timeline}");
}

fn stores_and_last_digits_are_searched(desk: &mut Desk) {
    desk.assign_wallet("M000001");
    desk.cluster.admin(1, &["merchant", "code", "create", "M000001", "--store", "望京一店"]);
    desk.cluster.admin(1, &["merchant", "store", "create", "M000002", "望京二店"]);
    let mut body: Value = serde_json::from_str(&order(777)).unwrap();
    for (id, store) in [("only-tagged", "Kiosk 1920"), ("scanned", "望京一店")] {
        body["tags"] = json!({ "store": store, "checkout": "x", "code": "y", "table": "7" });
        desk.put(id, &body, "PAID");
    }
    let mut record = Value::Null;
    wait_until("the payment is in the books", || {
        record = call(desk, "api", "it.get('/v1/books/lines', { number: 'scanned' })")["lines"][0]
            .clone();
        record.is_object()
    });
    wait_until("this site has applied both stores, whose shards it may only follow", || {
        call(desk, "api", "it.get('/v1/merchants/stores', { q: '望京' })")[1].is_object()
    });
    let [ours, wallets] = ["transaction_id", "channel_ref"]
        .map(|name| record[name].as_str().unwrap())
        .map(|id| &id[id.len() - 4..]);
    for (text, expected) in [
        ("望京".to_owned(), "望京二店 Tea House (M000002)"),
        (ours.to_owned(), "望京一店 table: 7"),
        (format!("一店尾号{wallets}"), "scanned"),
        (format!("7.77 {ours}"), "scanned"),
        (format!("{ours} 望京二店"), "No payment matches"),
        (format!("Kiosk 1920 {ours}"), "No payment matches"),
        ("7.77 Kiosk 1920".to_owned(), "only-tagged"),
        ("京一".to_owned(), "望京一店"),
    ] {
        desk.visit(&format!("search?q={text}"));
        desk.page.shows("main", expected);
    }
    desk.page.click("View payments");
    desk.page.shows(".foot", "1 record ");
}

fn the_export_is_readable(desk: &mut Desk, before_refund: &str) {
    let early =
        export(desk, &format!("Object.fromEntries(new URLSearchParams('{before_refund}'))"));
    assert!(early.contains("Fully refunded") && !early.contains("-25.80"), "{early}");
    desk.visit("payments?mch=M000001&utc_offset=%2B08:00&from=2020-01-01&to=2099-01-01");
    desk.page.click("Save as CSV");
    let file = desk.saved("payments_");
    let channel = desk.cluster.deployment.config()["channels"][0]["name"].to_string();
    let first = "(await it.get('/v1/books/lines')).lines.at(-1).at + 8 * 3_600_000";
    let time = call(desk, "api", &format!("new Date({first}).toISOString()"));
    let time = time.as_str().unwrap()[..19].replace('T', " ");
    for expected in [
        "\u{feff}\"Finished (UTC+08:00)\",\"Merchant\",",
        &format!("\r\n{time},\"{CAFE}\",\"M000001\",\"{ORDER}\","),
        &format!(
            r#""'{LONG_ID}","Payment","Fully refunded",CNY,25.80,25.80,25.80,25.80,{channel}"#
        ),
        r#""Refund","Refunded",CNY,2.50,2.50,-2.50,,"#,
        r#""Paid",JPY,500,500,500,0,"#,
        r#""Paid",KWD,1.250,1.250,1.250,0.000,"#,
        "till: =1+1;'=2",
    ] {
        assert!(file.contains(expected), "{expected}\n{file}");
    }
    let name = call(desk, "export", "(await it.payments_file({})).name");
    assert!(name.as_str().unwrap().contains("_as-of_20"), "{name}");
    let texts = r#"['=1', '007', '1E5', 'MAR1', '3月4日', 'true', '7号店', 'a"b']"#;
    let cells = call(desk, "csv", &format!("{texts}.map(it.text_cell).join()"));
    assert_eq!(cells, r#""'=1","'007","'1E5","'MAR1","'3月4日","'true","7号店","a""b""#);

    // Large exports take the same amounts from the books.
    let paid = call(desk, "api", "it.get('/v1/books/lines', { state: 'PAID' })")["lines"].take();
    let scanned = format!("[...(await it.scan_refunds({paid}.reverse(), {{}})).values()]");
    assert_eq!(call(desk, "export", &scanned), json!([250, 2580, 0, 0, 0, 0]));
}

fn an_incomplete_export_fails(desk: &mut Desk) {
    desk.page.value("void (window.real_fetch = fetch)");
    for (path, body, error) in [
        ("/v1/books/export", r#"{"kind":"pay"#, "error: The download was interrupted"),
        ("/v1/payments/refunded", r#"{"refunded":{}}"#, "error: The refunds of order"),
    ] {
        desk.page.value(&format!(
            "void (window.fetch = async (path, options) =>
                path.startsWith('{path}') ? new Response('{body}') : real_fetch(path, options))"
        ));
        let outcome = export(desk, "{ tag: 'till', tag_value: '=1+1;=2' }");
        assert!(outcome.starts_with(error), "{outcome}");
    }
    desk.visit("payments");
    desk.page.shows("tbody", "Paid Refunds unknown");

    desk.page.value(
        r"void (window.fetch = async (path, options) => !path.includes('/export') ? real_fetch(path, options)
            : new Response(new ReadableStream({ pull: it => it.enqueue(new TextEncoder().encode('{}\n'.repeat(9999))) })))",
    );
    assert!(export(desk, "{}").starts_with("error: More than 500,000"), "an endless download");
}
