//! Tests that reports name the wallet, and the export for merchants.

use super::*;

/// Channel 1 is WeChat Pay, 2 serves several wallets, and 3 was removed.
pub(super) fn providers() -> Providers {
    let wechat = Provider::new("wechatpay", ["WeChat Pay", "微信支付"]);
    [(1, wechat), (2, Provider::other())].into_iter().collect()
}

#[test]
fn every_report_names_the_wallet_and_the_files_do_not() {
    let mut site = Site::new();
    site.live.providers = providers();
    let cases = [
        (Some(1), Method::Micropay, Some("wechatpay")),
        (Some(2), Method::Micropay, Some("other")),
        (Some(2), Method::Card, Some("card")),
        (Some(3), Method::QrCode, Some("unknown")),
        (None, Method::Card, None),
    ];
    let records = Vec::from_iter((0..).zip(cases).map(|(n, (channel, method, _))| BookRecord {
        channel,
        method,
        ..payment("M1", n, MIDNIGHT + n)
    }));
    site.seal(1, &records);
    let expected = cases.map(|case| case.2);

    let page = site.view().page(&ListQuery::of(Filter::default()), None).unwrap();
    assert_eq!(
        Vec::from_iter(page.records.iter().rev().map(|it| it.provider.as_deref())),
        expected
    );
    for format in [Format::Csv, Format::Excel] {
        let file = String::from_utf8(site.export(format).unwrap()).unwrap();
        let last = Vec::from_iter(file.lines().skip(1).map(|it| it.rsplit(',').next().unwrap()));
        assert_eq!(last, expected.map(Option::unwrap_or_default));
    }
    let BookRecord { mch_id, out_trade_no, .. } = records[0];
    let (wanted, keys) = (
        ReceiptQuery { mch_id, out_trade_no, out_refund_no: None, at: None },
        site.books.keys().unwrap(),
    );
    let receipt = site.view().receipt(&wanted, "1", &key(), &keys).unwrap().unwrap();
    assert_eq!(keys.verify_receipt(&receipt).unwrap().record.provider.as_deref(), expected[0]);

    let by = Some(GroupBy::Channel);
    let query = TotalsQuery { filter: Filter::default(), zone: Zone::Fixed(0), by };
    let groups = site.view().totals(&query).finish().unwrap().groups;
    assert_eq!(
        Vec::from_iter(groups.iter().map(|it| it.provider.as_deref())),
        [Some("wechatpay"), Some("other"), Some("unknown"), None]
    );
    assert_eq!(site.records().unwrap(), records);
}

#[test]
fn the_chinese_export_has_words_local_times_and_yuan_in_their_own_columns() {
    let mut site = Site::new();
    site.live.providers = providers();
    let head = "\u{feff}完成时间（UTC+08:00）,创建时间（UTC+08:00）,类型,状态,门店名称,钱包,支付方式,币种,\
                金额（元）,收支金额（元）,外币金额,外币收支金额,原因,商户号,商户订单号,退款单号,\
                平台交易号,支付机构交易号,退款原因,分账接收方,标签,场景,支付链接单号\r\n";
    assert_eq!(site.export(Format::Chinese).unwrap(), head.as_bytes());

    let paid = |n| payment("M1", n, MIDNIGHT + 16 * HOUR + n);
    let in_currency = |n, code| BookRecord { currency: Currency::new(code).unwrap(), ..paid(n) };
    let in_store = |n, name| BookRecord { tags: Some(Tags::new([("store", name)])), ..paid(n) };
    let (state, reason) = (State::Failed, Reason::InsufficientFunds);
    let records = [
        refund(&in_store(0, "望京店"), 1, MIDNIGHT + 16 * HOUR),
        BookRecord { scene: Scene::Recurring, ..in_currency(1, *b"JPY") },
        in_currency(2, *b"ZZZ"),
        BookRecord { state, reason, moved: 0, net: 0, channel: Some(3), tags: None, ..paid(3) },
        in_store(4, "=cmd|\"a\",<b>\r\n;@x"),
        in_store(5, "3月1日"),
    ];
    site.seal(1, &records);
    let bytes = site.export(Format::Chinese).unwrap();
    let rows = Vec::from_iter(csv::Reader::from_reader(&*bytes).records().map(Result::unwrap));
    let cells =
        |row: usize, range: std::ops::Range<usize>| Vec::from_iter(&rows[row])[range].join("|");
    assert_eq!(
        cells(0, 0..21),
        format!(
            "2026-12-18 00:00:00|2026-12-17 23:59:59|退款|成功|望京店|微信支付|钱包|CNY|2.50|-2.50||||\
             M1|order-0|r-1|'{}|R0-1|one cup too many||{{\"store\":\"望京店\"}}",
            records[0].transaction_id
        )
    );
    assert_eq!([&rows[0][21], &rows[1][21]], ["App", "周期扣款"]);
    assert_eq!(cells(1, 7..12), "JPY|||1250|1250");
    assert_eq!(cells(2, 7..11), "ZZZ|||最小货币单位 1250");
    assert_eq!(cells(3, 3..13), "失败|（未知）|未知|钱包|CNY|12.50|0.00|||余额不足");
    assert_eq!([&rows[4][4], &rows[5][4]], ["'=cmd|\"a\",<b>\r\n;'@x", "'3月1日"]);
}

#[test]
fn the_english_sheet_keeps_ids_as_text_and_names_the_link_of_a_try() {
    let site = Site::new();
    let record = |n, id: &str, tag| BookRecord {
        out_trade_no: protocol::id::OutTradeNo::parse(id.as_bytes()).unwrap(),
        tags: Some(Tags::new([("store", "Harbour"), (tag, "1")])),
        ..payment("M1", n, MIDNIGHT + 16 * HOUR + n)
    };
    let scan = Some(Tags::new([("checkout", "1"), ("code", "c")]));
    let records = [
        record(0, "JAN-08*2", "checkout"),
        record(1, "own*1", "till"),
        record(2, "TRUE", "checkout"),
        BookRecord { tags: scan, ..record(3, "Q1*1", "till") },
    ];
    site.seal(1, &records);
    let bytes = site.export(Format::English).unwrap();
    assert!(bytes.starts_with("\u{feff}Finished (UTC+08:00),Created (UTC+08:00),Kind,".as_bytes()));
    let rows = Vec::from_iter(csv::Reader::from_reader(&*bytes).records().map(Result::unwrap));
    assert_eq!(
        [0, 2, 3, 4, 8].map(|at| &rows[0][at]),
        ["2026-12-18 00:00:00", "Payment", "Paid", "Harbour", "12.50"]
    );
    assert_eq!([&rows[1][14], &rows[2][14]], ["own*1", "'TRUE"]);
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row[22])), ["'JAN-08", "", "", ""]);
}
