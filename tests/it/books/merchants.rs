//! Merchants' lists, totals, exports and receipts, at the HTTP API server and at the site behind
//! it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use books::{BookRecord, Books, ChainPosition, Day, FileName, GrowingFile, Part, ReceiptKey, Tags};
use protocol::id::TransactionId;
use serde_json::{Value, json};
use switch::admin::client::{Client, ClientError};
use switch::tls::Credentials;
use tests::gateway::now_ms;
use tests::http::{Response, exchange, send};
use tests::{Deployment, Process, done, text, wait_until};

use crate::documents;
use crate::http::{Caller, order};

/// The token `shop` is for this merchant only. All merchants share one shard, and so its files.
const OWN: &str = "M000001";
const OTHER: &str = "M000002";
/// A merchant that allows only the gateway `gw-1`.
const GW_1_ONLY: &str = "M000003";
/// A merchant that allows only another IP address.
const OTHER_IP: &str = "M000004";
const SHOP: (&str, &str) = ("Authorization", "Bearer test");
const SHA256_OF_TEST: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
const TAG: &str = "=1+1,\"朝阳\" ☕\r\nمتجر<b>";
const REASON: &str = "@太小; zu klein";

struct Shop {
    deployment: Deployment,
    /// A caller whose token covers all merchants.
    all: Caller,
    channel: Process,
    _switch: Process,
}

#[test]
fn merchants_read_their_own_books_and_nobody_elses() {
    let shop = Shop::open();
    shop.sell();
    lists_are_paged_and_added_up(&shop);
    texts_stay_text(&shop);
    receipts_match_their_records(&shop);
    only_a_token_for_the_merchant_opens_its_books(&shop);
    no_filter_leads_to_another_merchant(&shop);
    a_gateway_is_held_to_one_merchant_that_allows_it(&shop);
    invalid_queries_are_explained(&shop);
    an_empty_id_matches_no_path(&shop);
    operators_changes_are_paged(&shop);
    an_unread_export_keeps_nobody_waiting(&shop);
    a_damaged_file_gives_no_partial_result(&shop);
    an_open_refund_is_listed_and_has_no_receipt(&shop);
    deleted_days_give_no_partial_result(&shop);
}

fn deleted_days_give_no_partial_result(shop: &Shop) {
    let (dir, kept) = (shop.deployment.file("data/site-1/books"), Day::of(now_ms()).plus(-1));
    assert!(!Books::open(dir).unwrap().delete_before(kept).unwrap().is_empty());
    for path in ["totals", "export"] {
        let response = shop.get(&format!("/v1/{path}/{OWN}?from={}", kept.plus(-80)));
        // The unreachable site may keep more days.
        assert_error(&response, 503, "BOOKS_UNAVAILABLE");
        let at_site = shop.at_site("viewer", &format!("/v1/books/{path}?from={}", kept.plus(-80)));
        assert_eq!(at_site.unwrap_err().0, "not_kept");
        shop.get_own(&format!("/v1/{path}/{OWN}?from={kept}T00:00:00Z"));
    }
    for (from, end) in [(kept.plus(-80), true), (kept, false)] {
        let page = shop.get(&format!("/v1/payments/{OWN}?from={from}T00:00:00Z"));
        assert_eq!((page.status, page.json()["deleted_before"].is_u64()), (200, end));
        let list = done(&shop.deployment.run(&format!("books list --from {from}T00:00:00Z")));
        assert_eq!((list.contains("were deleted"), list.contains("Complete")), (end, !end));
    }
}

impl Shop {
    fn open() -> Self {
        let deployment = Deployment::init(4);
        deployment.edit("shards = 12", "shards = 1");
        let shop =
            format!("name = \"shop\"\nsha256 = \"{SHA256_OF_TEST}\"\nmerchants = [\"{OWN}\"]");
        deployment.edit("[[tokens]]", &format!("[[tokens]]\n{shop}\n[[tokens]]"));
        // The first is the port of a second site, which this deployment does not have.
        let sites = [13, 3].map(|port| {
            let port = deployment.port_base() + port;
            format!("{{ address = \"127.0.0.1:{port}\", server_name = \"site-1.site.payswitch\" }}")
        });
        deployment
            .edit("gateway_cert = ", &format!("books = [{}]\ngateway_cert = ", sites.join(",")));
        let mut merchants = std::fs::read_to_string(deployment.file("merchants.toml")).unwrap();
        for (id, rule) in
            [(GW_1_ONLY, r#"gateways = ["gw-1"]"#), (OTHER_IP, r#"addresses = ["203.0.113.7"]"#)]
        {
            let entry = format!("id = \"{id}\"\n");
            merchants = merchants.replace(&entry, &format!("{entry}{rule}\n"));
        }
        std::fs::write(deployment.file("merchants.toml"), merchants).unwrap();
        let (channel, _switch) = (deployment.channel(&[]), deployment.serve());
        Self { all: Caller::new(&deployment), deployment, channel, _switch }
    }

    /// Both merchants use the order ID `o|1` and refund ID `r-1`. `OTHER`'s amounts begin with 9.
    fn sell(&self) {
        let put = |path: String, body: &Value| {
            let path = format!("/v1/payments/{path}");
            let request = || self.send("PUT", &path, &body.to_string());
            wait_until("it is final", || request().status != 202);
            assert_eq!(request().status, 200, "{:?}", request());
        };
        let own = (1..=5).map(|at| (OWN, format!("o|{at}"), at * 100));
        for (mch, no, amount) in own.chain([(OTHER, "o|1".into(), 900), (OTHER, "x".into(), 901)]) {
            let mut body: Value = serde_json::from_str(&order(amount)).unwrap();
            body["tags"] = json!({ "店": if no == "o|2" { TAG } else { mch } });
            put(format!("{mch}/{no}"), &body);
        }
        for (mch, no, amount) in [(OWN, "r-1", 10), (OWN, "r-2", 20), (OTHER, "r-1", 90)] {
            let body = json!({ "amount": amount, "currency": "CNY", "reason": REASON });
            put(format!("{mch}/o|1/refunds/{no}"), &body);
        }
        wait_until("the last one is booked", || {
            let receipt = self.get(&format!("/v1/payments/{OTHER}/o|1/refunds/r-1/receipt"));
            assert!([200, 202, 503].contains(&receipt.status), "{receipt:?}");
            receipt.status == 200
        });
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let headers = [("Authorization", &*self.all.authorization)];
        send(&self.all.address, method, path, &headers, body).unwrap()
    }

    /// Sends a GET with the token for all merchants.
    fn get(&self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    fn get_with(&self, headers: &[(&str, &str)], path: &str) -> Response {
        send(&self.all.address, "GET", path, headers, "").unwrap()
    }

    /// Sends a GET with the token `shop`, and expects success.
    fn get_own(&self, path: &str) -> Response {
        let response = self.get_with(&[SHOP], path);
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response
    }

    /// Returns every record of a list, by following `next`.
    fn list(&self, query: &str) -> Vec<Value> {
        let (mut records, mut after) = (Vec::new(), String::new());
        loop {
            let page = self.get_own(&format!("/v1/payments/{OWN}?{query}{after}")).json();
            records.extend(page["lines"].as_array().unwrap().iter().cloned());
            let Some(next) = page["next"].as_str() else { return records };
            after = format!("&after={next}");
        }
    }

    /// Queries the site directly, with the named certificate.
    fn at_site(&self, name: &str, path: &str) -> Result<Value, (String, String)> {
        let [cert, key] =
            ["pem", "key"].map(|end| self.deployment.file(&format!("certs/{name}.{end}")));
        let credentials = Credentials::load(&cert, &key, &self.deployment.file("certs/ca.pem"));
        let address = self.deployment.address("admin", "tls_listen").parse().unwrap();
        let client =
            Client::with_credentials(address, "site-1.site.payswitch", &credentials.unwrap());
        client.unwrap().get(path).map_err(|error| match error {
            ClientError::Rejected { code, message, .. } => (code, message),
            other => panic!("{path}: {other}"),
        })
    }

    /// Puts a sealed file of an earlier day into the books, as an operator who copies a day does.
    fn plant(&self, days_ago: i32, count: u64, tags: &Tags) -> PathBuf {
        let dir = self.deployment.file("data/site-1/books");
        let name =
            FileName { day: Day::of(now_ms()).plus(-days_ago), shard: 0, part: Part::Backfill(1) };
        let model: BookRecord =
            serde_json::from_value(self.list("kind=payment").remove(0)).unwrap();
        let mut file = GrowingFile::new(name);
        for nth in 0..count {
            let transaction_id = TransactionId::new(0, 1_000_000 * days_ago as u64 + nth);
            let (at, tags) = (name.day.start_ms() + nth, Some(tags.clone()));
            file.push(BookRecord {
                at,
                created_at: at,
                transaction_id,
                tags,
                block: None,
                ..model.clone()
            });
        }
        let key = std::fs::read_to_string(self.deployment.file("receipt.key")).unwrap();
        let (key, chain) =
            (ReceiptKey::from_pem(&key).unwrap(), ChainPosition { last_block: 0, value: [0; 32] });
        Books::open(&dir).unwrap().seal(&file, chain, &key).unwrap();
        dir.join("lines").join(name.to_string())
    }
}

/// Returns the paths of all of a merchant's reports.
fn paths(mch: &str) -> [String; 6] {
    [
        "payments/@",
        "totals/@",
        "export/@",
        "payments/@/o|1/refunds",
        "payments/@/o|1/receipt",
        "payments/@/o|1/refunds/r-1/receipt",
    ]
    .map(|path| format!("/v1/{}", path.replace('@', mch)))
}

fn amounts(records: &[Value]) -> Vec<u64> {
    records.iter().map(|record| record["amount"].as_u64().unwrap()).collect()
}

/// Decodes a chunked body. Returns `None` if the last chunk is missing.
pub(super) fn file(response: &Response) -> Option<String> {
    assert_eq!((response.status, response.header("transfer-encoding")), (200, Some("chunked")));
    let (mut rest, mut file) = (response.body.as_str(), String::new());
    loop {
        let (length, after) = rest.split_once("\r\n")?;
        match usize::from_str_radix(length, 16).unwrap() {
            0 => return Some(file),
            length => {
                file += after.get(..length)?;
                rest = after.get(length + 2..)?;
            }
        }
    }
}

#[track_caller]
pub(super) fn assert_error(response: &Response, status: u16, code: &str) {
    assert_eq!(
        (response.status, response.json()["code"].as_str()),
        (status, Some(code)),
        "{response:?}"
    );
}

fn lists_are_paged_and_added_up(shop: &Shop) {
    let all = shop.list("");
    assert_eq!(amounts(&all), [20, 10, 500, 400, 300, 200, 100]);
    assert_eq!(shop.list("limit=2"), all);
    let page = shop.get_own(&format!("/v1/payments/{OWN}?limit=2")).json();
    assert_eq!(page["lines"].as_array().unwrap()[..], all[..2]);
    assert!(page["as_of"].is_u64(), "{page}");
    assert_eq!(amounts(&shop.list("kind=payment&amount_min=200&amount_max=300")), [300, 200]);
    assert!(shop.list("scene=RECURRING").is_empty());
    let refunds = shop.get_own(&format!("/v1/payments/{OWN}/o%7C1/refunds")).json();
    assert_eq!(refunds["lines"], json!([all[1], all[0]]));
    assert_eq!(shop.get_own(&format!("/v1/payments/{OWN}/o|2/refunds")).json()["lines"], json!([]));
    assert_error(&shop.get(&format!("/v1/payments/{OWN}/x/refunds")), 404, "ORDER_NOT_FOUND");

    let totals = shop.get_own(&format!("/v1/totals/{OWN}?utc_offset=+08:00")).json();
    let groups = totals["groups"].as_array().unwrap();
    // Midnight may split the payments into two groups.
    let sum = |name: &str| groups.iter().map(|group| group[name].as_i64().unwrap()).sum::<i64>();
    assert_eq!(["paid_count", "paid", "refunded", "net"].map(sum), [5, 1_500, 30, 1_470]);
    assert_eq!(totals["utc_offset"], "+08:00");

    let export = shop.get_own(&format!("/v1/export/{OWN}?format=jsonl"));
    assert!(export.header("payswitch-as-of").is_some(), "{export:?}");
    let exported = file(&export).unwrap();
    let exported: Vec<Value> =
        exported.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    assert!(exported.len() == all.len() && all.iter().all(|line| exported.contains(line)));
}

fn texts_stay_text(shop: &Shop) {
    let encoded: String = TAG.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let found = shop.list(&format!("tag.%E5%BA%97={}", encoded.replace("%20", "+")));
    assert_eq!((amounts(&found), &found[0]["tags"]), (vec![200], &json!({ "店": TAG })));
    assert_eq!(shop.list("kind=refund")[0]["refund_reason"], REASON);
    let totals = shop.get_own(&format!("/v1/totals/{OWN}?by=tag.%E5%BA%97")).json();
    assert!(totals["groups"].as_array().unwrap().iter().any(|it| it["group"] == TAG), "{totals}");

    let csv = file(&shop.get_own(&format!("/v1/export/{OWN}"))).unwrap();
    let cell = format!(",\"{}\",", json!({ "店": TAG }).to_string().replace('"', "\"\""));
    assert!(csv.contains(&cell) && csv.contains(&format!(",{REASON},")), "{csv}");
    assert_eq!(csv.lines().count(), 1 + 7, "{csv}");
    let excel = file(&shop.get_own(&format!("/v1/export/{OWN}?excel=true"))).unwrap();
    assert!(excel.starts_with('\u{feff}') && excel.contains(&format!("'{REASON}")), "{excel}");
    let chinese = file(&shop.get_own(&format!("/v1/export/{OWN}?lang=zh"))).unwrap();
    assert!(
        chinese.contains(",CNY,0.10,-0.10,") && chinese.contains(&format!("\"'{REASON}")),
        "{chinese}"
    );
}

fn receipts_match_their_records(shop: &Shop) {
    let keys = shop.get_with(&[], "/v1/receipt-keys");
    let keys = books::KeySet::from_json(&keys.body).unwrap();
    let records = shop.list("out_trade_no=o%7C1");
    for (path, record) in
        [("refunds/r-2/", &records[0]), ("refunds/r-1/", &records[1]), ("", &records[2])]
    {
        let receipt = shop.get_own(&format!("/v1/payments/{OWN}/o|1/{path}receipt"));
        assert_eq!(&json!(keys.verify_receipt(&receipt.body).unwrap().record), record);
    }
    let unknown = shop.get(&format!("/v1/payments/{OWN}/o|1/refunds/r-3/receipt"));
    assert_error(&unknown, 404, "REFUND_NOT_FOUND");
    let unbooked = |at: &str| {
        let path = format!("/v1/books/receipt?mch={OWN}&out_trade_no=x{at}");
        shop.at_site("viewer", &path).unwrap_err().0
    };
    assert_eq!(unbooked(&format!("&at={}", now_ms())), "not_booked");
    assert_eq!(unbooked(&format!("&at={}", now_ms() - 3_600_000)), "not_found");
    assert_eq!(unbooked(""), "not_found");
}

fn only_a_token_for_the_merchant_opens_its_books(shop: &Shop) {
    let made_up =
        format!("key_id=1, timestamp={}, nonce=1, signature={}", now_ms(), "ab".repeat(32));
    let signature = ("Payswitch-Signature", made_up.as_str());
    // The signature is well-formed, so the HTTP API server passes it on to the site.
    let queried = shop.get_with(&[signature], &format!("/v1/payments/{OTHER}/o|1"));
    assert_error(&queried, 401, "BAD_SIGNATURE");
    for path in paths(OTHER) {
        assert_eq!(shop.get(&path).status, 200, "{path}");
        for headers in [&[][..], &[signature], &[("Authorization", "Bearer guess")]] {
            assert_error(&shop.get_with(headers, &path), 401, "UNAUTHORISED");
        }
        for headers in [&[SHOP][..], &[SHOP, signature]] {
            assert_error(&shop.get_with(headers, &path), 403, "GATEWAY_NOT_ALLOWED");
        }
    }
    let rejections = [
        (GW_1_ONLY, "GATEWAY_NOT_ALLOWED"),
        (OTHER_IP, "ADDRESS_NOT_ALLOWED"),
        ("M9", "UNKNOWN_MERCHANT"),
    ];
    // Only the HTTP API server may name a caller to the site.
    let claims = ["Payswitch-Caller", "X-Forwarded-For"].map(|name| (name, "203.0.113.7"));
    let headers = [("Authorization", &*shop.all.authorization), claims[0], claims[1]];
    for (mch, code) in rejections {
        paths(mch).iter().for_each(|path| assert_error(&shop.get_with(&headers, path), 403, code));
    }
}

fn no_filter_leads_to_another_merchant(shop: &Shop) {
    for path in paths(OWN) {
        for query in [
            "mch=M000002",
            "m%63h=M000002",
            "mch=M000001&mch=M000002",
            "mch",
            "mch_id=M000002",
            "kind=payment;mch=M000002",
        ] {
            assert_error(&shop.get_with(&[SHOP], &format!("{path}?{query}")), 400, "INVALID_FIELD");
        }
    }
    for mch in [
        "M00000%32",
        "M000001%2F..%2FM000002",
        "M000001%3Fmch=M000002",
        "M000001/../M000002",
        "m000001",
        "*",
    ] {
        for path in paths(mch) {
            let response = shop.get_with(&[SHOP], &path);
            assert!([400, 403, 404].contains(&response.status), "{path}: {response:?}");
        }
    }
    let theirs = shop.get(&format!("/v1/payments/{OTHER}?limit=1")).json();
    let (refund, next) = (&theirs["lines"][0], theirs["next"].as_str().unwrap());
    let ids = ["transaction_id", "channel_ref", "refund_no"].map(|it| refund[it].as_str().unwrap());
    let [id, channel_ref, refund_no] = ids;
    let filters = [
        ("transaction_id", id),
        ("number", id),
        ("ref", channel_ref),
        ("ref", refund_no),
        ("out_trade_no", "x"),
        ("tag.%E5%BA%97", OTHER),
    ];
    for query in filters.map(|(name, value)| format!("{name}={value}")) {
        assert_ne!(shop.get(&format!("/v1/payments/{OTHER}?{query}")).json()["lines"], json!([]));
        assert_eq!(shop.list(&query), [] as [Value; 0], "{query}");
        assert_eq!(shop.get_own(&format!("/v1/totals/{OWN}?{query}")).json()["groups"], json!([]));
        assert_eq!(
            file(&shop.get_own(&format!("/v1/export/{OWN}?format=jsonl&{query}"))).unwrap(),
            ""
        );
    }
    let page = shop.get_own(&format!("/v1/payments/{OWN}?after={next}")).json();
    let records = page["lines"].as_array().unwrap();
    assert!(!records.is_empty() && records.iter().all(|line| line["mch_id"] == OWN), "{page}");
    let totals = shop.get_own(&format!("/v1/totals/{OWN}?by=mch")).json();
    assert!(totals["groups"].as_array().unwrap().iter().all(|it| it["group"] == OWN), "{totals}");
    assert_error(
        &shop.get_with(&[SHOP], &format!("/v1/payments/{OWN}/x/receipt")),
        404,
        "ORDER_NOT_FOUND",
    );
}

fn a_gateway_is_held_to_one_merchant_that_allows_it(shop: &Shop) {
    let rejection = |name: &str, path: &str| shop.at_site(name, path).unwrap_err().0;
    let order_query = "?out_trade_no=o%7C1";
    for what in ["lines", "totals", "export", "refunds", "receipt"] {
        let of = |mch: &str| format!("/v1/books/merchants/{mch}/{what}{order_query}");
        assert_eq!(
            rejection("http", &format!("/v1/books/{what}{order_query}&mch={OWN}")),
            "wrong_role"
        );
        assert_eq!(rejection("http", &format!("{}&mch={OTHER}", of(OWN))), "bad_request");
        assert_eq!(rejection("http", &of(GW_1_ONLY)), "gateway_not_allowed");
        assert_eq!(rejection("http", &of(OTHER_IP)), "address_not_allowed");
        // The merchant allows it, but it has no `trust_certificate`.
        assert_eq!(rejection("gw-1", &of(GW_1_ONLY)), "gateway_not_allowed");
        assert_eq!(rejection("site-1", &of(OWN)), "wrong_role");
        let plain = shop.deployment.address("admin", "listen");
        for path in [of(OWN), format!("/v1/books/{what}{order_query}&mch={OWN}")] {
            assert_eq!(tests::http::get(&plain, &path).unwrap().status, 403, "{path}");
        }
    }
    for path in ["/v1/books/changes", "/v1/merchant?mch=M000001", "/v1/in-doubt"] {
        assert_eq!(rejection("http", path), "wrong_role");
    }
    let records =
        |name, path: &str| amounts(shop.at_site(name, path).unwrap()["lines"].as_array().unwrap());
    assert_eq!(
        records("http", &format!("/v1/books/merchants/{OWN}/lines{order_query}")),
        [20, 10, 100]
    );
    assert_eq!(records("viewer", &format!("/v1/books/lines{order_query}")), [90, 20, 10, 900, 100]);
}

fn invalid_queries_are_explained(shop: &Shop) {
    let cases = [
        ("payments", "form=2026-12-17", "form", "unknown parameter"),
        ("payments", "from=03/04/2026", "from", "year first"),
        ("payments", "limit=1001", "limit", "1 to 1000"),
        ("payments", "amount_min=12.50", "amount_min", "minor units"),
        ("payments", "state=", "state", "empty"),
        ("payments", "after=x", "after", "\"x\""),
        ("payments", "tag.a=%FF", "tag.a", "UTF-8"),
        ("totals", "from=2020-01-01", "from", "92 days"),
        ("totals", "by=store", "by", "tag.NAME"),
        ("export", "format=xlsx", "format", "csv"),
        ("export", "kind=payment&kind=refund", "kind", "more than once"),
    ];
    for (what, query, field, cause) in cases {
        let response = shop.get(&format!("/v1/{what}/{OWN}?{query}"));
        assert_error(&response, 400, "INVALID_FIELD");
        let problem = response.json();
        assert_eq!(problem["field"], field, "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
    let old = format!("GET /v1/export/{OWN} HTTP/1.0\r\n{}: {}\r\n\r\n", SHOP.0, SHOP.1);
    assert_error(&exchange(&shop.all.address, &old).unwrap(), 400, "OLD_HTTP");
}

/// A caller whose variable is empty must not get status 200, which says that a state is final.
fn an_empty_id_matches_no_path(shop: &Shop) {
    for path in ["/", "//", "/o|1/refunds/"] {
        for method in ["GET", "PUT"] {
            let response = shop.send(method, &format!("/v1/payments/{OWN}{path}"), "");
            assert_error(&response, 404, "NO_SUCH_PATH");
        }
    }
    assert_error(
        &shop.get(&format!("/v1/payments/{OWN}/o|1/refunds/receipt")),
        404,
        "REFUND_NOT_FOUND",
    );
}

fn operators_changes_are_paged(shop: &Shop) {
    done(&shop.deployment.admin(&["merchant", "suspend", OTHER_IP, "--note", "T-1207"]));
    let changes = |query: &str| shop.at_site("viewer", &format!("/v1/books/changes?{query}"));
    let newest = || changes(&format!("mch={OTHER_IP}&limit=1")).unwrap();
    wait_until("the change is booked", || newest()["changes"][0]["note"] == "T-1207");
    let after = newest()["next"].as_str().unwrap().to_owned();
    let older = changes(&format!("mch={OTHER_IP}&after={after}")).unwrap();
    assert_eq!((&older["changes"][0]["kind"], &older["next"]), (&json!("merchant"), &Value::Null));
    assert!(changes("merchant=M1").unwrap_err().1.starts_with("merchant: unknown parameter"));
}

fn an_unread_export_keeps_nobody_waiting(shop: &Shop) {
    // The export has 24 MB, more than the socket buffers hold.
    shop.plant(20, 3_000, &Tags::new([("filler", "x".repeat(8_000))]));
    let path = format!("/v1/export/{OWN}?day={}", Day::of(now_ms()).plus(-20));
    let mut unread = TcpStream::connect(&shop.all.address).unwrap();
    write!(unread, "GET {path} HTTP/1.1\r\nHost: shop\r\n{}: {}\r\n\r\n", SHOP.0, SHOP.1).unwrap();
    let mut status = [0; 12];
    unread.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert_eq!(shop.list("").len(), 7);
    shop.get_own(&format!("/v1/totals/{OWN}"));
    assert!(file(&shop.get(&format!("/v1/export/{OTHER}"))).is_some());
    // The first export is still running.
    let second = || shop.get(&format!("/v1/export/{OWN}"));
    assert_error(&second(), 503, "OVERLOADED");
    drop(unread);
    wait_until("its place is free", || second().status == 200);
}

fn a_damaged_file_gives_no_partial_result(shop: &Shop) {
    shop.plant(11, 3, &Tags::default());
    let damaged = shop.plant(10, 3, &Tags::default());
    let bytes = std::fs::read(&damaged).unwrap();
    std::fs::write(&damaged, &bytes[..bytes.len() - 1]).unwrap();
    let (from, name) =
        (Day::of(now_ms()).plus(-11), damaged.file_name().unwrap().to_str().unwrap());
    assert!(file(&shop.get_own(&format!("/v1/export/{OWN}?day={from}"))).is_some());
    // The connection may break before the response headers are sent.
    let (path, headers) = (format!("/v1/export/{OWN}?from={from}"), [SHOP]);
    match send(&shop.all.address, "GET", &path, &headers, "") {
        Ok(response) if response.status == 200 => assert_eq!(file(&response), None),
        Ok(response) => assert_error(&response, 503, "BOOKS_UNAVAILABLE"),
        Err(_) => {}
    }
    for what in ["payments", "totals"] {
        let response = shop.get(&format!("/v1/{what}/{OWN}?from={from}"));
        assert_error(&response, 503, "BOOKS_UNAVAILABLE");
        assert!(!response.body.contains(name), "{response:?}");
    }
    let (code, message) =
        shop.at_site("viewer", &format!("/v1/books/totals?from={from}")).unwrap_err();
    assert!(code == "books_damaged" && message.contains(name), "{code}: {message}");
}

fn an_open_refund_is_listed_and_has_no_receipt(shop: &Shop) {
    shop.channel.signal("STOP");
    let refunds = format!("/v1/payments/{OWN}/o|1/refunds");
    let response = shop.all.impatient().send(
        "PUT",
        &format!("{refunds}/r-3"),
        r#"{"amount": 30, "currency": "CNY"}"#,
    );
    assert_eq!(response.status, 202, "{response:?}");
    let listed = || shop.get_own(&refunds).json()["lines"].as_array().unwrap().clone();
    wait_until("the books have it", || listed().len() == 3);
    assert_eq!((amounts(&listed()), &listed()[2]["at"]), (vec![10, 20, 30], &Value::Null));
    assert_eq!(shop.list("state=open"), listed()[2..]);
    let receipt = shop.get(&format!("{refunds}/r-3/receipt"));
    assert_eq!((receipt.status, receipt.json()), (202, json!({ "final": false })));
    assert_eq!(receipt.header("retry-after"), Some("1"));
}

/// Runs the page's commands, and its Python on the receipt that they fetch.
#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_page_leads_to_a_receipt_that_pyjwt_verifies_unless_it_is_changed() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let caller = Caller::new(&deployment);
    let mut paid: Value = serde_json::from_str(&order(1_250)).unwrap();
    paid["tags"] = json!({ "store": "朝阳" });
    let refund = r#"{"amount": 250, "currency": "CNY", "reason": "one cup too many"}"#;
    for (path, body) in [("order-1001", &*paid.to_string()), ("order-1001/refunds/r-1", refund)] {
        wait_until("it is final", || caller.send("PUT", path, body).status == 200);
        wait_until("it is booked", || {
            caller.send("GET", &format!("{path}/receipt"), "").status == 200
        });
    }
    let (page, dir) = (documents::page("docs/reference/reports-api.md"), deployment.file(""));
    let blocks = documents::blocks(&page);
    let of = |kind| blocks.iter().filter(move |(it, _)| *it == kind).map(|(_, text)| *text);
    let commands = Vec::from_iter(of("sh")).join("\necho\n");
    let output =
        done(&documents::run(&dir, deployment.port_base(), &format!("cd /tmp/ps\n{commands}")));
    let responses: Vec<_> =
        output.lines().filter(|line| line.starts_with('{')).map(shape).collect();
    assert_eq!(responses, Vec::from_iter(of("json").map(shape)));

    let verify = || {
        let mut python = Command::new(tests::python());
        python.args(["-c", of("python").next().unwrap()]).current_dir(&dir).output().unwrap()
    };
    assert_eq!(done(&verify()), "M000001 order-1001 PAID 1250 CNY\n");
    let receipt = std::fs::read_to_string(dir.join("receipt.jws")).unwrap();
    let (base64, payload) = (data_encoding::BASE64URL_NOPAD, receipt.split('.').nth(1).unwrap());
    let stated = String::from_utf8(base64.decode(payload.as_bytes()).unwrap()).unwrap();
    let changed = base64.encode(stated.replace(":1250,", ":9250,").as_bytes());
    std::fs::write(dir.join("receipt.jws"), receipt.replace(payload, &changed)).unwrap();
    assert!(text(&verify()).contains("InvalidSignatureError"), "{}", text(&verify()));
}

/// Returns a response's field names, without its values.
fn shape(json: &str) -> Value {
    fn of(value: Value) -> Value {
        match value {
            Value::Object(members) => {
                members.into_iter().map(|(name, it)| (name, of(it))).collect()
            }
            Value::Array(items) => items.into_iter().map(of).collect(),
            _ => Value::Null,
        }
    }
    of(serde_json::from_str(json).unwrap())
}
