//! Providers' bills. Input: a provider, and a file. With [`ZIP`], the file is a list of names and
//! contents, separated by zero bytes, which is zipped with valid checksums.
#![no_main]

use fuzz::prefixed;
use std::io::{Cursor, Read, Write};
use switch_channel::bill::{Expected, Kind, Layout, PARTS, printable, rounded_fen};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipArchive, ZipWriter};

fuzz::target!(check, seeds);

const ZIP: u8 = 0x80;
/// The provider, account and day of the samples.
const BILLS: [[&str; 3]; 4] = [
    ["wechatpay", "1921000401", "2019-02-19"],
    ["alipay", "20880000000000010156", "2026-12-17"],
    ["unionpay", "777000000000001", "2026-12-17"],
    ["csv", "aEUR", "2026-12-17"],
];
const CSV: &str = "\u{feff}kind,id,reference,amount,currency,fee,time,bill\n\
                   charge,,000123,1250,EUR,8,2026-12-17 09:00:04,aEUR\n\
                   refund,R1,,250,EUR,-1,2026-12-17T23:59:59-08:00,aEUR\n";
/// Keeps the sums of 50 million lines from overflowing.
const FEN_MAX: i64 = i64::MAX / 50_000_000;

fn check(data: &[u8]) -> bool {
    let Some((&which, file)) = data.split_first() else { return false };
    let bill = BILLS[usize::from(which & !ZIP) % BILLS.len()];
    if which & ZIP == 0 { read(bill, file) } else { zipped(file).is_some_and(|it| read(bill, &it)) }
}

fn read([provider, account, day]: [&str; 3], file: &[u8]) -> bool {
    let expected = Expected { account, day: day.parse().unwrap(), is_delivered: false };
    let (mut lines, mut paid, mut refunded, mut fees) = (0_u64, 0_i64, 0_i64, 0_i128);
    let read =
        Layout::of(provider).unwrap().read(&mut Cursor::new(file), &expected, &mut |entry| {
            assert!(entry.second < 86_400);
            for fen in [entry.fen, entry.fee.parts.abs() / PARTS, entry.fee.base.abs() / PARTS] {
                assert!((0..=FEN_MAX).contains(&fen), "{entry:?}");
            }
            lines += 1;
            fees += i128::from(entry.fee.parts);
            match entry.kind {
                Kind::Charge => paid += entry.fen,
                Kind::Other => {}
                _ => refunded += entry.fen,
            }
        });
    let Ok(totals) = read else { return false };
    assert_eq!((totals.lines, totals.paid, totals.refunded), (lines, paid, refunded));
    assert_eq!(i128::from(totals.fees), rounded_fen(fees));
    true
}

fn zipped(list: &[u8]) -> Option<Vec<u8>> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let mut parts = list.split(|byte| *byte == 0);
    while let (Some(name), Some(content)) = (parts.next(), parts.next()) {
        zip.start_file(printable(name).as_str(), options).ok()?;
        zip.write_all(content).ok()?;
    }
    Some(zip.finish().ok()?.into_inner())
}

fn unzipped(file: &[u8]) -> Option<Vec<u8>> {
    let mut zip = ZipArchive::new(Cursor::new(file)).ok()?;
    let names: Vec<Vec<u8>> = zip.file_names_raw().map(|name| name.to_vec()).collect();
    let mut list = Vec::new();
    for (index, name) in names.iter().enumerate() {
        list.extend_from_slice(name);
        list.push(0);
        zip.by_index(index).unwrap().read_to_end(&mut list).unwrap();
        list.push(0);
    }
    Some(list)
}

fn seeds() -> Vec<Vec<u8>> {
    let utf16 = Vec::from_iter(CSV.encode_utf16().flat_map(u16::to_le_bytes));
    let mut seeds = vec![prefixed(3, CSV.as_bytes()), prefixed(3, &utf16)];
    for (provider, name) in [
        (0, "wechatpay-all.csv"),
        (1, "made-alipay.zip"),
        (1, "alipay-other-names.zip"),
        (1, "alipay-comma-in-store.csv"),
        (1, "alipay-commas-in-coupon.csv"),
        (2, "made-unionpay.zip"),
        (2, "unionpay-fee-zero.zip"),
        (2, "unionpay-begun-before-the-day.zip"),
    ] {
        let file = fuzz::file(&format!("switch/channel/src/bill/samples/{name}"));
        seeds.push(prefixed(provider, &file));
        seeds.extend(unzipped(&file).map(|list| prefixed(provider | ZIP, &list)));
    }
    seeds
}
