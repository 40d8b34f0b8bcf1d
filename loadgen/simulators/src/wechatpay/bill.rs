//! The trade bill: the call that names its address, the download, and the file's layout.
//!
//! Written from the service's documents and a bill of its SDK. Tested with the service.

use super::call::{Party, Trade, TradeBill};
use super::refusal::{
    INVALID_REQUEST, NO_AUTH, NO_STATEMENT_EXIST, PARAM_ERROR, Refused, STATEMENT_CREATING,
};
use super::rules::Book;
use super::service::WechatPay;
use super::view;
use crate::web::bill::{Absent, Bill, Line, Moved, Wanted, fee, yuan};
use crate::web::entry::State;
use crate::web::keys::hex;
use crate::web::time;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use flate2::{Compression, read::GzEncoder};
use serde_json::{Value, json};
use std::io::Read;

/// How long the service keeps a bill: three months.
const KEPT_MS: u64 = 92 * 86_400_000;
const HEADER: &str = "交易时间,公众账号ID,商户号,特约商户号,设备号,微信订单号,商户订单号,用户标识,\
    交易类型,交易状态,付款银行,货币种类,应结订单金额,代金券金额,微信退款单号,商户退款单号,退款金额,\
    充值券退款金额,退款类型,退款状态,商品名称,商户数据包,手续费,费率,订单金额,申请退款金额,费率备注";
const SUMMARY: &str =
    "总交易单数,应结订单总金额,退款总金额,充值券退款总金额,手续费总金额,订单总金额,申请退款总金额";
/// The book keeps no description. This one has what a reader must get over.
const GOODS: &str = "茶, \"大杯\" `热`";

impl WechatPay {
    /// `GET /v3/bill/tradebill`. The file waits at an address below `origin`.
    pub(super) fn trade_bill(
        &mut self,
        asked: &TradeBill,
        party: &Party,
        now_ms: u64,
    ) -> Result<Value, Refused> {
        if now_ms > asked.day.ends_ms() + KEPT_MS {
            return Err(Refused::because(PARAM_ERROR, "bill_date: at most three months back"));
        }
        // A refund is billed when it is accepted, whatever becomes of it.
        let wanted =
            Wanted { account: party.account(), day: asked.day, refund_ms: |it| Some(it.taken_ms) };
        let bill = self.frame.bill(wanted, now_ms).map_err(|absent| match absent {
            Absent::DayNotOver => Refused::because(PARAM_ERROR, "bill_date: a day that is over"),
            Absent::NotReady => STATEMENT_CREATING.into(),
            Absent::NoLines => NO_STATEMENT_EXIST.into(),
        })?;
        let mut text = written(&self.frame.book, &bill);
        let hash = hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref());
        if bill.is_corrupt {
            // Only the hash tells.
            text = text.replacen("`OTHERS", "`OTHERZ", 1);
        }
        let file = if asked.is_gzip { gzip(text.as_bytes()) } else { text.into_bytes() };
        let token = self.frame.downloads.offer(&party.mchid, file, now_ms);
        let url = format!("{}/v3/billdownload/file?token={token}", asked.origin);
        Ok(json!({"hash_type": "SHA1", "hash_value": hash, "download_url": url}))
    }

    /// `GET /v3/billdownload/file`
    pub(super) fn download(
        &self,
        token: &str,
        mchid: &str,
        now_ms: u64,
    ) -> Result<Vec<u8>, Refused> {
        match self.frame.downloads.find(token, now_ms) {
            Some(download) if download.account == mchid => Ok(download.file.clone()),
            Some(_) => Err(Refused::because(NO_AUTH, "the bill is another merchant's")),
            None => Err(Refused::because(INVALID_REQUEST, "the download URL has expired")),
        }
    }
}

/// A line's amounts in the order of the summary, fen.
#[derive(Clone, Copy, Default)]
struct Amounts {
    /// The order without its coupon.
    settled: i64,
    /// The refund without its share of the coupon.
    refunded: i64,
    fee: i64,
    total: i64,
    refund_asked: i64,
}

impl Amounts {
    fn of(book: &Book, line: &Line) -> Self {
        let order = book.order(line.order);
        let share = i128::from(line.amount) * i128::from(view::payer_total(order));
        let net = (share / i128::from(order.terms.total)) as i64;
        let none = Self::default();
        match line.moved {
            Moved::Paid => {
                Self { settled: net, fee: fee(net) + line.surcharge, total: line.amount, ..none }
            }
            _ => Self { refunded: net, fee: -fee(net), refund_asked: line.amount, ..none },
        }
    }
}

fn written(book: &Book, bill: &Bill) -> String {
    let mut text = format!("\u{feff}{HEADER}\r\n");
    let amounts: Vec<Amounts> = bill.lines.iter().map(|line| Amounts::of(book, line)).collect();
    for (line, amounts) in bill.lines.iter().zip(&amounts) {
        text += &row(&cells(book, bill, line, *amounts));
    }
    let sum = |part: fn(&Amounts) -> i64| yuan(amounts.iter().map(part).sum());
    let summary = [
        (bill.lines.len() + bill.miscounted).to_string(),
        sum(|it| it.settled),
        sum(|it| it.refunded),
        yuan(0),
        sum(|it| it.fee) + "000",
        sum(|it| it.total),
        sum(|it| it.refund_asked),
    ];
    format!("{text}{SUMMARY}\r\n{}", row(&summary))
}

fn row(cells: &[String]) -> String {
    format!("`{}\r\n", cells.join(",`"))
}

fn cells(book: &Book, bill: &Bill, line: &Line, amounts: Amounts) -> Vec<String> {
    let order = book.order(line.order);
    let (pay, party) = (&order.terms, &order.terms.party);
    let paid_ms = if order.paid_ms > 0 { order.paid_ms } else { line.at_ms };
    let state = match line.moved {
        Moved::Paid => "SUCCESS",
        Moved::Undone => "REVOKED",
        Moved::Refunded(_) => "REFUND",
    };
    let trade = match pay.trade {
        Trade::Micropay => "MICROPAY",
        Trade::Native => "NATIVE",
        Trade::Jsapi => "JSAPI",
        Trade::App => "APP",
        Trade::Mweb => "MWEB",
    };
    let [refund_id, out_refund_no, way, refund_state] = refund_cells(book, bill, line);
    vec![
        time::plain(line.at_ms),
        party.appid.clone(),
        party.mchid.clone(),
        party.sub_mchid.clone().unwrap_or_else(|| "0".to_owned()),
        String::new(),
        view::paid_number(paid_ms, line.serial),
        line.number.clone(),
        view::openid(order),
        trade.to_owned(),
        state.to_owned(),
        "OTHERS".to_owned(),
        "CNY".to_owned(),
        yuan(amounts.settled),
        yuan(amounts.total - amounts.settled),
        refund_id,
        out_refund_no,
        yuan(amounts.refunded),
        yuan(0),
        way,
        refund_state,
        escaped(GOODS),
        escaped(pay.attach.as_deref().unwrap_or_default()),
        yuan(amounts.fee) + "000",
        "0.60%".to_owned(),
        yuan(amounts.total),
        yuan(amounts.refund_asked),
        String::new(),
    ]
}

/// Both numbers of a refund, its way, and its state when the bill was made.
fn refund_cells(book: &Book, bill: &Bill, line: &Line) -> [String; 4] {
    let at = match line.moved {
        Moved::Paid => return ["0", "0", "", ""].map(str::to_owned),
        Moved::Undone => {
            // WeChat Pay makes up the merchant's refund ID.
            let number = format!("1{:035}", line.serial);
            return ["0", &number, "ORIGINAL", "SUCCESS"].map(str::to_owned);
        }
        Moved::Refunded(at) => at,
    };
    let refund = book.refund(at);
    let state = match refund.state {
        _ if refund.since_ms >= bill.day.ready_ms() => "PROCESSING",
        State::Success => "SUCCESS",
        State::Closed => "FAIL",
        _ => "PROCESSING",
    };
    let number = refund.terms.out_refund_no.clone();
    [view::refund_id(refund, at), number, "ORIGINAL".to_owned(), state.to_owned()]
}

/// A merchant's text. The bill is no quoted CSV.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for char in text.chars() {
        match char {
            '\\' | ',' | '"' | '\'' | '`' => escaped.extend(['\\', char]),
            '\r' => escaped += r"\r",
            '\n' => escaped += r"\n",
            _ => escaped.push(char),
        }
    }
    escaped
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    // Memory is read and written without errors.
    drop(GzEncoder::new(bytes, Compression::fast()).read_to_end(&mut packed));
    packed
}
