//! Bills: when they are served, and what their zip holds.

use super::super::value::HOUR_MS;
use super::{Fixture, barcode, result, with};
use encoding_rs::GBK;
use serde_json::{Value, json};
use std::io::{Cursor, Read};

/// The fixture's clock starts at 08:00 on this day.
const DAY: &str = "2026-01-01";

impl Fixture {
    fn bill_url(&mut self, day: &str) -> Value {
        let mut form = self.form("", &json!({"bill_type": "trade", "bill_date": day}));
        form.set("method", "alipay.data.dataservice.bill.downloadurl.query");
        let whole: Value = serde_json::from_str(&self.post(form)).unwrap();
        assert!(whole["sign"].is_string());
        whole["alipay_data_dataservice_bill_downloadurl_query_response"].clone()
    }

    fn fetch(&mut self, address: &Value) -> (u16, Vec<u8>) {
        let url = address["bill_download_url"].as_str().unwrap();
        let reply = self.send("GET", url.strip_prefix("https://").unwrap(), "").unwrap();
        (reply.status, reply.body)
    }
}

#[test]
fn a_bill_that_is_not_ready_is_rejected_like_one_without_trade() {
    let mut it = Fixture::new("");
    it.call("pay", &barcode("a"));
    assert_eq!([DAY, "2026-1-1"].map(|day| result(&it.bill_url(day))), ["invalid_arguments"; 2]);
    it.advance(26 * HOUR_MS - 1);
    assert_eq!([DAY, "2025-12-01"].map(|day| result(&it.bill_url(day))), ["isp.bill_not_exist"; 2]);
    it.advance(1);
    let address = it.bill_url(DAY);
    it.advance(29_999);
    assert_eq!(it.fetch(&address).0, 200);
    it.advance(1);
    assert_eq!(it.fetch(&address).0, 403);
    it.account = 1;
    assert_eq!(result(&it.bill_url(DAY)), "isp.bill_not_exist");
}

#[test]
fn a_bill_is_a_gbk_zip_whose_totals_match_its_rows() {
    let mut it = Fixture::new("--bill-early");
    it.call("pay", &with(barcode("kept"), json!({"subject": "茶,\"大\""})));
    it.call("pay", &barcode("undone"));
    it.refund("kept", "r1", "2.5");
    it.call_for("cancel", "undone");
    let address = it.bill_url(DAY);
    let mut zip = zip::ZipArchive::new(Cursor::new(it.fetch(&address).1)).unwrap();
    let (mut entry, mut bytes) = (zip.by_index(1).unwrap(), Vec::new());
    let name = GBK.decode(entry.name_raw()).0.into_owned();
    assert!(name.starts_with("2088") && name.ends_with("0156_20260101_业务明细.csv"), "{name}");
    entry.read_to_end(&mut bytes).unwrap();
    let text = GBK.decode(&bytes).0.replace("\"茶,\"\"大\"\"\"", "quoted").replace('\t', "");
    let text = text.replace("城北店,二层", "store").replace("甲券,乙券,丙券", "coupons");
    assert!(
        text.contains("#起始日期：[2026年01月01日 00:00:00]   终止日期：[2026年01月02日 00:00:00]")
    );
    let rows = text.lines().filter(|row| !row.starts_with('#'));
    let rows: Vec<Vec<&str>> = rows.map(|row| row.split(',').collect()).collect();
    assert!(rows.iter().all(|row| row.len() == 25), "{text}");
    let actual: Vec<_> = rows.iter().map(|row| [1, 2, 11, 21].map(|at| row[at])).collect();
    let expected = [
        ["商户订单号", "业务类型", "订单金额（元）", "退款批次号/请求号"],
        ["kept", "退款", "-2.50", "r1"],
        ["undone", "退款", "-10.00", rows[2][0]],
        ["kept", "交易", "10.00", ""],
        ["undone", "交易", "10.00", ""],
    ];
    assert_eq!(actual, expected);
    let received = |at: usize| rows[at][12].parse::<f64>().unwrap();
    let (refunded, paid) = (received(1) + received(2), received(3) + received(4));
    assert!(text.contains(&format!("#交易合计：2笔，商家实收共{paid:.2}元")), "{text}");
    assert!(text.contains(&format!("#退款合计：2笔，商家实收退款共{refunded:.2}元")), "{text}");
}
