//! Bills: when they are served, what they hold, and which faults can be injected.

use super::{Fixture, json_of};
use crate::web::keys::hex;
use crate::web::message::{Reaction, Reply};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use protocol::channel::{NumberKind, channel_number};
use serde_json::Value;
use std::io::Read;
use std::time::Duration;

/// The fixture's clock starts at 08:00 on this day.
const DAY: &str = "2026-01-01";
const HOUR: Duration = Duration::from_secs(3_600);

/// A downloaded bill.
struct File {
    /// Each row's kind, charge ID, refund ID, gross paid and gross refunded.
    lines: Vec<[String; 5]>,
    summary: Vec<String>,
    hash_ok: bool,
}

fn charge_id(n: u8) -> String {
    channel_number(&[n; 16], NumberKind::Charge, 1).as_str().to_owned()
}

impl Fixture {
    fn bill_url(&mut self, day: &str) -> (u16, Value) {
        self.get(&format!("/v3/bill/tradebill?bill_date={day}&bill_type=ALL&tar_type=GZIP"))
    }

    fn rejection(&mut self, day: &str) -> String {
        let (status, body) = self.bill_url(day);
        assert_eq!(status, 400, "{body}");
        body["code"].as_str().unwrap().to_owned()
    }

    fn fetch(&mut self, partner: bool, address: &Value) -> Reaction {
        let url = address["download_url"].as_str().unwrap();
        self.send(partner, "GET", url.strip_prefix("https://").unwrap(), "")
    }

    fn bill(&mut self, day: &str) -> File {
        let address = self.bill_url(day).1;
        let Reaction::Reply(Reply { status: 200, headers, body }, _) = self.fetch(false, &address)
        else {
            panic!("no file behind {address}");
        };
        assert!(headers.iter().all(|(name, _)| !name.starts_with("Wechatpay")));
        let mut text = String::new();
        flate2::read::GzDecoder::new(&*body).read_to_string(&mut text).unwrap();
        let hash = hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref());
        let rows: Vec<&str> = text.strip_prefix('\u{feff}').unwrap().split("\r\n").collect();
        let [header, lines @ .., _, summary, ""] = rows.as_slice() else { panic!("{text}") };
        let cells = |row: &str| row[1..].split(",`").map(str::to_owned).collect::<Vec<_>>();
        let header: Vec<&str> = header.split(',').collect();
        let line = |row: &&str| {
            assert_eq!(cells(row).len(), header.len(), "{row}");
            ["交易状态", "商户订单号", "商户退款单号", "订单金额", "申请退款金额"]
                .map(|name| cells(row)[header.iter().position(|it| *it == name).unwrap()].clone())
        };
        let fits_hash = address["hash_value"] == hash;
        File {
            lines: lines.iter().map(line).collect(),
            summary: cells(summary),
            hash_ok: fits_hash,
        }
    }
}

#[test]
fn a_bill_is_served_from_ten_on_the_next_day_and_only_for_a_day_with_trade() {
    let mut it = Fixture::new("");
    it.scan("a", 100);
    for day in [DAY, "2026-01-02", "2025-09-01", "20260101"] {
        assert_eq!(it.rejection(day), "PARAM_ERROR", "{day}");
    }
    it.plan("--bill-early");
    assert_eq!(it.bill(DAY).lines.len(), 1);
    assert_eq!(it.rejection("2026-01-02"), "PARAM_ERROR");
    it.plan("");
    it.advance(HOUR * 26 - Duration::from_secs(1));
    assert_eq!(it.rejection(DAY), "STATEMENT_CREATING");
    it.advance(Duration::from_secs(1));
    assert_eq!(it.rejection("2025-12-31"), "NO_STATEMENT_EXIST");
    let address = it.bill_url(DAY).1;
    assert_eq!(json_of(it.fetch(true, &address)).1["code"], "NO_AUTH");
    it.advance(Duration::from_secs(30));
    assert_eq!(json_of(it.fetch(false, &address)).1["code"], "INVALID_REQUEST");
    let of_partner = it.send(true, "GET", &format!("/v3/bill/tradebill?bill_date={DAY}"), "");
    assert_eq!(json_of(of_partner).1["code"], "NO_STATEMENT_EXIST");
}

#[test]
fn a_record_is_billed_on_the_day_its_money_moved() {
    let mut it = Fixture::new("");
    it.advance(HOUR * 16 - Duration::from_secs(1));
    it.scan("kept", 100);
    it.scan("undone", 250);
    it.plan("--decline=100%");
    it.scan("declined", 7);
    it.advance(Duration::from_secs(1));
    it.cancel("undone", "reverse");
    it.cancel("declined", "reverse");
    it.refund("kept", "r-1", 40);
    it.advance(HOUR * 48);
    let first = it.bill(DAY);
    let paid =
        [["SUCCESS", "kept", "0", "1.00", "0.00"], ["SUCCESS", "undone", "0", "2.50", "0.00"]];
    assert_eq!(first.lines, paid);
    assert_eq!([&first.summary[0], &first.summary[5], &first.summary[6]], ["2", "3.50", "0.00"]);
    assert!(first.hash_ok);
    let made_up = format!("1{:035}", 1);
    let back = [
        ["REFUND", "kept", "r-1", "0.00", "0.40"],
        ["REVOKED", "undone", &made_up, "0.00", "2.50"],
    ];
    assert_eq!(it.bill("2026-01-02").lines, back);
    it.plan("--bill-skew=-1");
    assert_eq!(it.bill(DAY).lines.len(), 4);
}

#[test]
fn each_fault_changes_one_record_of_the_bill() {
    let mut it = Fixture::new("--decline=100%");
    it.scan(&charge_id(0), 100);
    it.plan("--bill-early");
    it.scan(&charge_id(1), 100);
    it.scan(&charge_id(2), 100);
    it.refund(&charge_id(2), "r-1", 40);
    it.advance(HOUR);
    let clean = it.bill(DAY).lines;
    let mut change = |fault: &str| {
        it.plan(&format!("--bill-early --bill-fault={fault}"));
        let File { mut lines, summary, hash_ok } = it.bill(DAY);
        let mut changes = vec![];
        changes.extend((summary[0] != lines.len().to_string()).then(|| "miscounted".to_owned()));
        changes.extend((!hash_ok).then(|| "corrupt".to_owned()));
        for line in &clean {
            match lines.iter().position(|other| other == line) {
                Some(at) => drop(lines.remove(at)),
                None => changes.push(format!("-{}", line.join(" "))),
            }
        }
        changes.extend(lines.iter().map(|line| format!("+{}", line.join(" "))));
        (0..3).fold(changes.join(", "), |changes, n| {
            changes.replace(&format!(" {}", &charge_id(n)[..26]), &format!(" #{n}"))
        })
    };
    for (fault, expected) in [
        ("missing", "-SUCCESS #1P01 0 1.00 0.00"),
        ("missing,missing", "-SUCCESS #1P01 0 1.00 0.00"),
        ("missing-refund", "-REFUND #2P01 r-1 0.00 0.40"),
        ("attempt", "+SUCCESS #1P02 0 1.00 0.00"),
        ("amount", "-SUCCESS #1P01 0 1.00 0.00, +SUCCESS #1P01 0 1.01 0.00"),
        ("refund-amount", "-REFUND #2P01 r-1 0.00 0.40, +REFUND #2P01 r-1 0.00 0.41"),
        ("state", "+REVOKED #1P01 100000000000000000000000000000000001 0.00 1.00"),
        ("unpaid", "+SUCCESS #0P01 0 1.00 0.00"),
        ("twice", "+SUCCESS #1P01 0 1.00 0.00"),
        ("summary", "miscounted"),
        ("hash", "corrupt"),
    ] {
        assert_eq!(change(fault), expected, "{fault}");
    }
    let extra = change("extra");
    assert!(extra.ends_with("P01 0 1.00 0.00") && !extra.contains(['#', '-']), "{extra}");
    assert!(change("foreign").starts_with("+SUCCESS TILL-7-"));
}
