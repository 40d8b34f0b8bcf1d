//! The simulated Alipay's daily bill: the call for its URL, the download, and the ZIP's layout.
//!
//! The format follows what publicly available parsers expect.

use super::call::Pay;
use super::config::Account;
use super::error::{BILL_ARGUMENTS, BILL_NOT_EXIST, Rejection, SYSTEM_ERROR};
use super::provider::{Alipay, CallResult, HTML};
use super::view::{self, Member};
use crate::web::bill::zip::zip;
use crate::web::bill::{Bill, BillQuery, BillRecord, Day, NoBill, RecordKind, fee, yuan};
use crate::web::book::{Book, BookRefund};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::message::{Reply, Request};
use crate::web::{hash64, time};
use serde_json::json;

/// The same path as at the real Alipay, which serves it from another host than the gateway.
pub(super) const DOWNLOAD: &str = "/downloadBillFile.resource";
const HEADER: &str = "支付宝交易号,商户订单号,业务类型,商品名称,创建时间,完成时间,门店编号,门店名称,\
    操作员,终端号,对方账户,订单金额（元）,商家实收（元）,支付宝红包（元）,集分宝（元）,支付宝优惠（元）,\
    商家优惠（元）,券核销金额（元）,券名称,商家红包消费金额（元）,卡消费金额（元）,退款批次号/请求号,\
    服务费（元）,分润（元）,备注";
/// Field values that contain commas but are not quoted.
const STORE: &str = "城北店,二层";
const COUPONS: &str = "甲券,乙券,丙券";
const SEPARATOR: &str = "-----------------------------------------";
/// One trade in this many has a merchant's discount of 10 %.
const DISCOUNTED_ONE_IN: u64 = 3;

impl Alipay {
    /// `alipay.data.dataservice.bill.downloadurl.query`
    pub(super) fn bill_url(
        &mut self,
        account: &Account,
        day: Day,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let refund_ms = |it: &BookRefund| (it.state == State::Success).then_some(it.since_ms);
        let wanted = BillQuery { account: (&account.app_id, None), day, refund_ms };
        let bill = self.base.bill(wanted, now_ms).map_err(|absent| match absent {
            NoBill::DayNotOver => BILL_ARGUMENTS,
            // Both get the same error, so a merchant can tell them apart only by the time.
            NoBill::NotReady | NoBill::NoRecords => BILL_NOT_EXIST,
        })?;
        let (seller, date) = (seller(account), &time::digits(day.begins_ms)[..8]);
        let name = format!("{seller}_{date}");
        let (begins, ends) = (chinese_time(day.begins_ms), chinese_time(day.ends_ms()));
        let head = format!("#账号：[{seller}]\r\n#起始日期：[{begins}]   终止日期：[{ends}]\r\n");
        let foot = format!("#导出时间：[{}]\r\n", chinese_time(now_ms.min(day.ready_ms())));
        let (details, total) = (details(&self.base.book, &bill), total(&bill));
        // The summary comes first, and its name begins like that of the details.
        let file = zip(&[
            (
                format!("{name}_业务明细(汇总).csv"),
                format!("#支付宝业务汇总查询\r\n{head}{total}{foot}"),
            ),
            (
                format!("{name}_业务明细.csv"),
                format!("#支付宝业务明细查询\r\n{head}{details}{foot}"),
            ),
        ]);
        let token = self.base.downloads.add(&account.app_id, file.ok_or(SYSTEM_ERROR)?, now_ms);
        let url = format!(
            "{}{DOWNLOAD}?bizType=trade&userId={seller}&fileType=csv.zip&bizDates={date}\
             &downloadFileName={name}.csv.zip&token={token}",
            self.origin
        );
        Ok(CallResult::unchanged(Member::success(json!({"bill_download_url": url}))))
    }

    /// Serves a bill to anyone who has its URL.
    pub(super) fn download(&self, request: &Request<'_>, now_ms: u64) -> Reply {
        let query = request.url.split_once('?').and_then(|(_, it)| Form::parse(it.as_bytes()));
        let token = query.as_ref().and_then(|query| query.get("token"));
        match token.and_then(|token| self.base.downloads.find(token, now_ms)) {
            Some(download) => Reply::new(200, "application/octet-stream", download.file.clone()),
            None => Reply::new(403, HTML, "<!doctype html><title>Error</title><p>链接已失效"),
        }
    }
}

/// Returns the seller's CNY account, which a bill shows instead of the application's ID.
fn seller(account: &Account) -> String {
    if let Some((_, seller_id)) = account.app_id.split_once('/') {
        return format!("{seller_id}0156");
    }
    let last: Vec<char> = account.app_id.chars().rev().take(12).collect();
    format!("2088{:0>12}0156", last.iter().rev().collect::<String>())
}

/// Formats a time as `2026年01月01日 08:00:05`.
fn chinese_time(at_ms: u64) -> String {
    time::beijing(at_ms).strftime("%Y年%m月%d日 %T").to_string()
}

/// A line's gross amount and the merchant's discount, in fen. Both are negative for a refund.
fn amounts(line: &BillRecord) -> (i64, i64) {
    let gross = if line.kind == RecordKind::Paid { line.amount } else { -line.amount };
    let has_discount = (hash64(line.id.as_bytes()) >> 1).is_multiple_of(DISCOUNTED_ONE_IN);
    (gross, if has_discount { gross / 10 } else { 0 })
}

/// Formats the detail rows between the header and the footer, with their sums.
fn details(book: &Book<Pay>, bill: &Bill) -> String {
    let mut text = format!("#{SEPARATOR}业务明细列表{SEPARATOR}\r\n{HEADER}\r\n");
    bill.records.iter().for_each(|line| text += &row(book, line));
    let sums = |is_paid: bool, more: usize| {
        let lines = bill.records.iter().filter(|line| (line.kind == RecordKind::Paid) == is_paid);
        let add = |(count, received, off), (gross, discount)| {
            (count + 1, received + gross - discount, off + discount)
        };
        let (count, received, off): (usize, i64, i64) = lines.map(amounts).fold((more, 0, 0), add);
        (count, yuan(received), yuan(off))
    };
    let (count, received, off) = sums(true, bill.miscounted);
    text += &format!("#{SEPARATOR}业务明细列表结束{SEPARATOR}\r\n");
    text += &format!("#交易合计：{count}笔，商家实收共{received}元，商家优惠共{off}元\r\n");
    let (count, received, off) = sums(false, 0);
    text + &format!("#退款合计：{count}笔，商家实收退款共{received}元，商家优惠退款共{off}元\r\n")
}

/// The table of the summary file.
fn total(bill: &Bill) -> String {
    let payments = bill.records.iter().filter(|line| line.kind == RecordKind::Paid).count();
    let (gross, off) = bill.records.iter().map(amounts).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    format!(
        "门店编号,门店名称,交易订单总笔数,退款订单总笔数,订单金额（元）,商家实收（元）,商家优惠（元）\r\n\
         合计\t,\t,{payments}\t,{}\t,{}\r\n",
        bill.records.len() - payments,
        [gross, gross - off, off].map(yuan).join("\t,"),
    )
}

fn row(book: &Book<Pay>, line: &BillRecord) -> String {
    let order = book.order(line.order);
    let trade_no = view::trade_no(order, line.serial);
    let (kind, refund) = match line.kind {
        RecordKind::Paid => ("交易", ""),
        RecordKind::Reversed => ("退款", trade_no.as_str()),
        RecordKind::Refunded(at) => ("退款", book.refund(at).terms.out_refund_no.as_str()),
    };
    let (gross, discount) = amounts(line);
    let received = gross - discount;
    format!(
        "{}\t,{}\t,{kind}\t,{},{},{},\t,{STORE}\t,\t,\t,*某({})\t,{},{},0.00,0.00,0.00,{},0.00,\
         {COUPONS},0.00\t,0.00,{refund}\t,{},0.00,\r\n",
        trade_no,
        line.id,
        quoted(&order.terms.subject),
        time::plain(order.created_ms),
        time::plain(line.at_ms),
        view::BUYER_LOGON_ID,
        yuan(gross),
        yuan(received),
        yuan(discount),
        yuan(-received.signum() * fee(received.abs()) - line.surcharge),
    )
}

fn quoted(text: &str) -> String {
    match text.contains([',', '"', '\r', '\n']) {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.to_owned(),
    }
}
