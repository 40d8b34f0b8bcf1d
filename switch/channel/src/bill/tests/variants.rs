//! Features of real bills, their summaries, and oversized files.

use super::*;

const DETAILS: &str = "INN26121788ZM_777000000000001";

#[test]
fn variants_of_real_bills_give_their_totals_and_keep_their_ids() {
    let cases: [(_, &[u8], _); 5] = [
        (UNIONPAY, include_bytes!("../samples/unionpay-fee-zero.zip"), (2, 1_251, 0, 0, 8)),
        (
            UNIONPAY,
            include_bytes!("../samples/unionpay-begun-before-the-day.zip"),
            (2, 11_250, 0, 0, 68),
        ),
        (ALIPAY, include_bytes!("../samples/alipay-other-names.zip"), (1, 1_250, 1, 250, 6)),
        (ALIPAY, include_bytes!("../samples/alipay-comma-in-store.csv"), (1, 1_250, 0, 0, 8)),
        (ALIPAY, include_bytes!("../samples/alipay-commas-in-coupon.csv"), (1, 1_250, 1, 1_250, 0)),
    ];
    for (sample, file, expected) in cases {
        let sample = Sample { file, ..sample };
        let (Totals { payments, paid, refunds, refunded, fees, .. }, entries) =
            sample.read(file).unwrap();
        assert_eq!((payments, paid, refunds, refunded, fees), expected);
        assert!(entries.iter().all(|it| it.contains("Refund") == it.contains("NR01 ")));
        sample.reads_the_same(sample.unpacked());
        for day in ["2026-12-16", "2026-12-18"] {
            let other = Sample { day, ..sample };
            assert!(other.read(file).is_err() && other.read(&sample.unpacked()).is_err());
        }
    }
}

#[test]
fn an_oversized_fee_or_settlement_amount_is_rejected() {
    let cause = "fee or settled amount is too large";
    ALIPAY.rejects(ALIPAY.with(",-0.08,", ",-90000000000000.00,"), cause);
    ALIPAY.rejects(ALIPAY.with(",12.50,12.50,", ",12.50,1000000000.01,"), cause);
}

#[test]
fn too_many_line_breaks_in_a_row_are_rejected() {
    let with_breaks = |count| ALIPAY.with("咖啡", &format!("\"a{}b\"", "\n".repeat(count)));
    ALIPAY.reads_the_same(with_breaks(1_000));
    ALIPAY.rejects(with_breaks(1_001), "it has 4 of 25 cells");
}

#[test]
fn the_name_of_a_unionpay_file_proves_its_day() {
    // The test system's day ends near noon of the next day, and its file names and lines have
    // different merchant IDs.
    let late = UNIONPAY.with(" 1217121009 ", " 1218114324 ");
    assert_eq!(
        UNIONPAY
            .read(&zipped(&[("INN26121788ZM_898000000000001", late.as_bytes())]))
            .unwrap()
            .0
            .lines,
        3
    );
    UNIONPAY.rejects(late, "line 2: its time 1218114324");
    UNIONPAY.rejects(UNIONPAY.with("D000000000060", " 000000000060"), "its fee is not C or D");
}

#[test]
fn commas_in_an_alipay_rows_texts_do_not_shift_cells() {
    let (text, samples) = (ALIPAY.text(), ["", "a,b", "满100,5,5", "1,2,3,4"]);
    let refund = text.lines().find(|line| line.contains("NR01")).unwrap();
    // Product, store, coupons and remark, in every combination.
    for choice in 0..256 {
        let mut cells: Vec<_> = refund.split(',').collect();
        for (nth, column) in [3, 6, 18, 24].into_iter().enumerate() {
            cells[column] = samples[choice >> (2 * nth) & 3];
        }
        let bill = text.replace(refund, &cells.join(","));
        match ALIPAY.read(bill.as_bytes()) {
            // Coupons beside texts that look like amounts can be ambiguous, but are never misread.
            Err(error) if !cells[18].is_empty() && [cells[18], cells[24]].contains(&samples[3]) => {
                assert!(error.contains("ambiguous"), "{error}")
            }
            _ => ALIPAY.reads_the_same(bill),
        }
    }
}

/// Returns a copy of `row` for each number in it, with a 9 put before that number.
fn falsified(row: &str) -> impl Iterator<Item = String> {
    let begins = |(at, it): &(usize, char)| {
        it.is_ascii_digit() && row[..*at].ends_with([' ', ',', '`', '-'])
    };
    row.char_indices().filter(begins).map(|(at, _)| format!("{}9{}", &row[..at], &row[at..]))
}

#[test]
fn every_sum_of_a_wechat_pay_summary_is_checked() {
    let row = "`45.0,`0.47,`0.14,`0.0,`0.08,`0.47,`0.14";
    assert_eq!(falsified(row).count(), 7);
    falsified(row)
        .for_each(|it| WECHATPAY.rejects(WECHATPAY.with(row, &it), "lines above add up to"));
}

#[test]
fn every_sum_of_an_alipay_summary_is_checked() {
    ALIPAY.rejects(ALIPAY.with("优惠共10.00", "优惠共10.01"), "discounts of 10.00");
    ALIPAY.rejects(ALIPAY.with("优惠退款共0.00", "优惠退款共0.01"), "discounts of 0.00");
    let header = "门店编号,门店名称,交易订单总笔数,退款订单总笔数,订单金额（元）,商家实收（元）,\
                  支付宝优惠（元）,商家优惠（元）,卡消费金额（元）,服务费（元）,分润（元）";
    let bill = |row: &str| {
        let summary = format!("#支付宝业务汇总查询\n{header}\n{row}\n");
        zipped(&[("a_SUMMARY.csv", summary.as_bytes()), ("a_DETAILS.csv", &ALIPAY.unpacked())])
    };
    let row = "合计\t,\t,3,1,110.29,100.29,0.00,10.00,0.00,-0.60,0.00";
    ALIPAY.reads_the_same(bill(row));
    falsified(row).for_each(|row| ALIPAY.rejects(bill(&row), "but the details add up to"));
}

#[test]
fn every_sum_of_a_unionpay_summary_is_checked() {
    let name = "RD201026121701_777000000000001";
    let bill = |row: &str| zipped(&[(name, row.as_bytes()), (DETAILS, &UNIONPAY.unpacked())]);
    let row = "总计    3    2.50    112.50    0.67    0.01    2.49    111.83";
    UNIONPAY.reads_the_same(bill(row));
    falsified(row).for_each(|row| UNIONPAY.rejects(bill(&row), "line 1: the summary"));
    UNIONPAY.rejects(bill(""), "the file is empty");
    for unknown in ["交易类型", "总计    3    110.00"] {
        let (totals, _) = UNIONPAY.read(&bill(unknown)).unwrap();
        assert!(totals.remarks.concat().contains(name), "{unknown}");
        let wrong = format!("{unknown}\n{}", row.replace("112.50", "112.51"));
        UNIONPAY.rejects(bill(&wrong), "the summary has amounts");
    }
}

#[test]
fn an_oversized_id_is_rejected() {
    let long = format!("`1921000401,`{},", "7".repeat(60_000));
    WECHATPAY.rejects(WECHATPAY.with("`1921000401,`0,", &long), "line 2: it has an ID of 60000");
}

#[test]
fn an_oversized_zip_directory_is_rejected_before_it_is_loaded() {
    let count = 1_500_000_u64.to_le_bytes();
    let end: [&[u8]; 6] =
        [b"PK\x06\x06", &44_u64.to_le_bytes(), &[0; 12], &count, &count, &[0; 16]];
    // The record spans two chunks of the scan.
    ALIPAY.rejects([&b"PK"[..], &vec![0; 65_520], &end.concat()].concat(), "more than 1000 files");
    let names: Vec<_> = (0..80).map(|nth| format!("{nth:060000}")).collect();
    let parts: Vec<_> = names.iter().map(|name| (name.as_str(), &b""[..])).collect();
    ALIPAY.rejects(zipped(&parts), "its directory is missing or exceeds");
}

#[test]
fn a_unionpay_reversal_undoes_its_purchase_if_it_moves_money() {
    let bill = UNIONPAY.with(" 04 00 ", " 99 01 ").replace("78NR01", "78NP01");
    let last = |bill: &str| UNIONPAY.read(bill.as_bytes()).unwrap().1.pop().unwrap();
    assert_eq!(last(&bill), "840 Reversal /217P2QPTH4BPNA96135QS2T78NP01/ 250");
    assert!(last(&bill.replace("D000000000249", " 000000000000")).contains("Other"));
}
