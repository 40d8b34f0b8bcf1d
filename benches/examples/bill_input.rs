//! Writes books and their bills, for `benches/back_office.py`:
//!
//! ```text
//! bill_input DIR RECORDS FIRST_DAY DAYS ACCOUNTS [wechatpay] [alipay] [csv]
//! ```
//! The books are in `DIR/books`, and each account's bill is in `DIR/FORMAT-ACCOUNT.csv`. Bills are
//! valid only if `DAYS` is 1. One record in fifty is a refund, of which every fifth ends on the
//! next day. The bills lack one payment and have one with another amount. Their fee is 0.6%.

use books::{
    BookRecord, Books, ChainPosition, Day, FILE_RECORDS, FileName, GrowingFile, Kind, Part,
    ReceiptKey,
};
use books::{State, Tags};
use protocol::channel::{charge_number, hashed_refund_number, order_digest};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::money::Currency;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use switch::channel::bill::{UTC_OFFSET_MIN, yuan};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str =
    "usage: bill_input DIR RECORDS FIRST_DAY DAYS ACCOUNTS [wechatpay] [alipay] [csv]";
const DAY_MS: u64 = 86_400_000;
const FIRST_ACCOUNT: u64 = 1_900_000_000;
const MERCHANTS: u64 = 2_000;
/// As `payswitch init` sets it. A site looks for a merchant's records only in its shard's files.
const SHARDS: u16 = 12;
const WECHATPAY_HEADER: &str = "交易时间,公众账号ID,商户号,特约商户号,设备号,微信订单号,商户订单号,用户标识,交易类型,\
    交易状态,付款银行,货币种类,应结订单金额,代金券金额,微信退款单号,商户退款单号,退款金额,充值券退款金额,\
    退款类型,退款状态,商品名称,商户数据包,手续费,费率,订单金额,申请退款金额,费率备注";
const ALIPAY_HEADER: &str = "支付宝交易号,商户订单号,业务类型,商品名称,创建时间,完成时间,门店编号,门店名称,操作员,\
    终端号,对方账户,订单金额（元）,商家实收（元）,支付宝红包（元）,集分宝（元）,支付宝优惠（元）,商家优惠（元）,\
    券核销金额（元）,券名称,商家红包消费金额（元）,卡消费金额（元）,退款批次号/请求号,服务费（元）,分润（元）,备注";

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [dir, records, first, days, accounts, formats @ ..] = &args[..] else {
        return Err(USAGE.into());
    };
    let input = Input {
        records: records.parse()?,
        first: first.parse::<Day>()?,
        days: days.parse()?,
        accounts: accounts.parse()?,
    };
    let dir = Path::new(dir);
    for (account, mut indexes) in write_books(&input, &dir.join("books"))? {
        // A bill is only roughly in the order of the books.
        indexes.sort_by_cached_key(|index| *index + random(*index, 0) % 10_000);
        for layout in formats {
            let file = File::create(dir.join(format!("{layout}-{account}.csv")))?;
            let mut out = BufWriter::new(file);
            let rows = indexes.iter().filter_map(|index| input.row(*index));
            match layout.as_str() {
                "wechatpay" => write_wechatpay(&mut out, account, rows)?,
                "alipay" => write_alipay(&mut out, input.first, rows)?,
                "csv" => write_csv(&mut out, rows)?,
                _ => return Err(USAGE.into()),
            }
            out.flush()?;
        }
    }
    Ok(())
}

/// SplitMix64, which gives an index the same values in every pass. `field` is below 8.
fn random(index: u64, field: u64) -> u64 {
    let mut bits = (index * 8 + field + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The index of a record's payment. A refund directly follows its payment.
fn payment_of(index: u64) -> u64 {
    index - u64::from(index % 50 == 49)
}

/// The merchant's number, from 1. The first 15 merchants have a quarter of the payments.
fn merchant_of(index: u64) -> u64 {
    let payment = payment_of(index);
    1 + random(payment, 1) % (MERCHANTS >> (random(payment, 2) % 8))
}

struct Input {
    records: u64,
    first: Day,
    days: u64,
    accounts: u64,
}

/// What a bill says about a record.
struct Row {
    time: String,
    order: OutTradeNo,
    reference: String,
    charge_no: String,
    refund_no: Option<String>,
    fen: i64,
    /// Negative for a refund.
    fee: i64,
}

impl Input {
    fn account(&self, index: u64) -> u64 {
        FIRST_ACCOUNT + merchant_of(index) % self.accounts
    }

    fn record(&self, index: u64) -> Option<BookRecord> {
        let payment = payment_of(index);
        let is_refund = payment != index;
        let start_ms = self.first.local_start_ms(UTC_OFFSET_MIN);
        let created_at = start_ms + index * self.days * DAY_MS / self.records;
        let mch_id = MchId::parse(format!("M{:06}", merchant_of(index)).as_bytes()).ok()?;
        let out_trade_no = OutTradeNo::parse(format!("order-{payment}").as_bytes()).ok()?;
        let out_refund_no = OutRefundNo::parse(b"refund-1").ok().filter(|_| is_refund);
        let digest = order_digest(&mch_id, &out_trade_no);
        let amount = 100 + (random(payment, 3) % (1_000_u64 << (random(payment, 4) % 8))) as i64;
        let reference = format!("42{:014}{index:012}", random(index, 5) % 100_000_000_000_000);
        Some(BookRecord {
            kind: if is_refund { Kind::Refund } else { Kind::Payment },
            at: created_at + if index % 250 == 249 { DAY_MS } else { 0 },
            created_at,
            transaction_id: TransactionId::new(mch_id.shard(SHARDS), payment),
            ordinal: is_refund.into(),
            mch_id,
            out_trade_no,
            out_refund_no,
            state: if is_refund { State::Success } else { State::Paid },
            reason: Reason::None,
            method: Method::Micropay,
            scene: Scene::Pos,
            currency: Currency::new(*b"CNY")?,
            amount,
            moved: amount,
            net: if is_refund { -amount } else { amount },
            channel: Some(1),
            account: Some(self.account(index).to_string().into()),
            charge_no: Some(charge_number(&digest, 1)),
            refund_no: out_refund_no.map(|no| hashed_refund_number(&digest, &no)),
            channel_ref: ShortText::new(reference.as_bytes()),
            capture_ref: None,
            refund_reason: None,
            receiver: None,
            origin: None,
            provider: None,
            tags: Some(Tags::new([("store", (random(payment, 6) % 97).to_string())])),
            block: Some(index),
        })
    }

    /// Returns `None` for the payment that the bills lack.
    fn row(&self, index: u64) -> Option<Row> {
        // A multiple of 50 is a payment without a refund.
        let [missing, different] = [2, 3].map(|part: u64| self.records / part / 50 * 50);
        let record = self.record(index).filter(|_| index != missing)?;
        let fen = record.moved + i64::from(index == different);
        Some(Row {
            time: books::rfc3339(record.created_at, UTC_OFFSET_MIN)[..19].replace('T', " "),
            order: record.out_trade_no,
            reference: record.channel_ref?.to_string(),
            charge_no: record.charge_no?.to_string(),
            refund_no: record.refund_no.map(|id| id.to_string()),
            fen,
            fee: (fen * 6 + 500) / 1_000 * record.net.signum(),
        })
    }
}

/// Returns the indexes of each account's records.
fn write_books(input: &Input, dir: &Path) -> Result<BTreeMap<u64, Vec<u64>>> {
    let (books, key) = (Books::create(dir)?, ReceiptKey::from_seed([7; 32]));
    let seal = |file: &GrowingFile| {
        books.seal(file, ChainPosition { last_block: input.records, value: [0; 32] }, &key)
    };
    let mut files = BTreeMap::<(Day, u16), GrowingFile>::new();
    let mut accounts = BTreeMap::<u64, Vec<u64>>::new();
    for index in 0..input.records {
        let record = input.record(index).ok_or("a record is invalid")?;
        accounts.entry(input.account(index)).or_default().push(index);
        let (day, shard) = (record.day(), record.transaction_id.shard());
        let name = FileName { day, shard, part: Part::Block(index) };
        let file = files.entry((day, shard)).or_insert_with(|| GrowingFile::new(name));
        file.push(record);
        if file.len() == FILE_RECORDS {
            files.remove(&(day, shard)).iter().try_for_each(seal)?;
        }
    }
    files.values().try_for_each(seal)?;
    Ok(accounts)
}

fn write_wechatpay(
    out: &mut impl Write,
    account: u64,
    rows: impl Iterator<Item = Row>,
) -> Result<()> {
    write!(out, "\u{feff}{WECHATPAY_HEADER}\r\n")?;
    let (mut count, mut sums) = (0_u64, [0_i64; 2]);
    for Row { time, order, reference, charge_no, refund_no, fen, fee } in rows {
        count += 1;
        sums[usize::from(refund_no.is_some())] += fen;
        let (state, refund_no, refund_state, amounts) = match refund_no.as_deref() {
            Some(id) => ("REFUND", id, "PROCESSING", [0, fen]),
            None => ("SUCCESS", "0", "", [fen, 0]),
        };
        let ([paid, refunded], fee) = (amounts.map(yuan), yuan(fee));
        write!(
            out,
            "`{time},`wxab8acd895ab1638a,`{account},`0,`till-7,`{reference},`{charge_no},\
             `oPayer0000000000000000000001,`MICROPAY,`{state},`OTHERS,`CNY,`{paid},`0.00,`0,\
             `{refund_no},`{refunded},`0.00,`,`{refund_state},`咖啡,`{order},`{fee}000,`0.60%,\
             `{paid},`{refunded},`\r\n"
        )?;
    }
    let [paid, refunded] = sums.map(yuan);
    Ok(write!(out, "总交易单数,订单总金额,申请退款总金额\r\n`{count},`{paid},`{refunded}\r\n")?)
}

fn write_alipay(out: &mut impl Write, day: Day, rows: impl Iterator<Item = Row>) -> Result<()> {
    write!(
        out,
        "#支付宝业务明细查询\r\n#账号：[20880000000000010156]\r\n\
         #起始日期：[{day} 00:00:00]   终止日期：[{day} 23:59:59]\r\n{ALIPAY_HEADER}\r\n"
    )?;
    let (mut counts, mut sums) = ([0_u64; 2], [0_i64; 2]);
    for Row { time, order, reference, charge_no, refund_no, fen, fee } in rows {
        let (at, kind, fen): (usize, _, _) =
            if refund_no.is_some() { (1, "退款", -fen) } else { (0, "交易", fen) };
        counts[at] += 1;
        sums[at] += fen;
        let (refund_no, amount, fee) = (refund_no.unwrap_or_default(), yuan(fen), yuan(-fee));
        write!(
            out,
            "{reference}\t,{charge_no}\t,{kind}\t,{order},{time},{time},\t,城北店\t,\t,\t,\
             *某(100****0000)\t,{amount},{amount},0.00,0.00,0.00,0.00,0.00,,0.00\t,0.00,\
             {refund_no}\t,{fee},0.00,\r\n"
        )?;
    }
    let ([payments, refunds], [paid, refunded]) = (counts, sums.map(yuan));
    Ok(write!(
        out,
        "#交易合计：{payments}笔，商家实收共{paid}元，商家优惠共0.00元\r\n\
         #退款合计：{refunds}笔，商家实收退款共{refunded}元，商家优惠退款共0.00元\r\n"
    )?)
}

fn write_csv(out: &mut impl Write, rows: impl Iterator<Item = Row>) -> Result<()> {
    writeln!(out, "kind,reference,amount,currency,fee,time")?;
    for Row { time, reference, refund_no, fen, fee, .. } in rows {
        let kind = if refund_no.is_some() { "refund" } else { "charge" };
        writeln!(out, "{kind},{reference},{fen},CNY,{fee},{time}")?;
    }
    Ok(())
}
