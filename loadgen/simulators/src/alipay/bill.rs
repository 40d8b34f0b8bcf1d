//! The trade bill: the call that names its address, the download, and the layout of its zip.
//!
//! Written from what public readers expect. Tested with the service.

use super::call::Pay;
use super::code::{BILL_ARGUMENTS, BILL_NOT_EXIST, Refusal, SYSTEM_ERROR};
use super::config::Account;
use super::service::{Alipay, Done, HTML};
use super::view::{self, Member};
use crate::web::bill::zip::zip;
use crate::web::bill::{Absent, Bill, Day, Line, Moved, Wanted, fee, yuan};
use crate::web::book::{Book, Returned};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::message::{Reply, Request};
use crate::web::{fold, time};
use serde_json::json;

/// The real path. The real host is another one than the gateway's.
pub(super) const DOWNLOAD: &str = "/downloadBillFile.resource";
const HEADER: &str = "支付宝交易号,商户订单号,业务类型,商品名称,创建时间,完成时间,门店编号,门店名称,\
    操作员,终端号,对方账户,订单金额（元）,商家实收（元）,支付宝红包（元）,集分宝（元）,支付宝优惠（元）,\
    商家优惠（元）,券核销金额（元）,券名称,商家红包消费金额（元）,卡消费金额（元）,退款批次号/请求号,\
    服务费（元）,分润（元）,备注";
/// Texts whose commas are not quoted.
const STORE: &str = "城北店,二层";
const COUPONS: &str = "甲券,乙券,丙券";
const RULE: &str = "-----------------------------------------";
/// One trade in so many has the merchant's discount of a tenth.
const DISCOUNTS: u64 = 3;

impl Alipay {
    /// `alipay.data.dataservice.bill.downloadurl.query`
    pub(super) fn bill_address(
        &mut self,
        account: &Account,
        day: Day,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let refund_ms = |it: &Returned| (it.state == State::Success).then_some(it.since_ms);
        let wanted = Wanted { account: (&account.app_id, None), day, refund_ms };
        let bill = self.frame.bill(wanted, now_ms).map_err(|absent| match absent {
            Absent::DayNotOver => BILL_ARGUMENTS,
            // Only the clock tells a merchant which it is.
            Absent::NotReady | Absent::NoLines => BILL_NOT_EXIST,
        })?;
        let (seller, date) = (seller(account), &time::digits(day.begins_ms)[..8]);
        let name = format!("{seller}_{date}");
        let (begins, ends) = (chinese(day.begins_ms), chinese(day.ends_ms()));
        let head = format!("#账号：[{seller}]\r\n#起始日期：[{begins}]   终止日期：[{ends}]\r\n");
        let foot = format!("#导出时间：[{}]\r\n", chinese(now_ms.min(day.ready_ms())));
        let (details, total) = (details(&self.frame.book, &bill), total(&bill));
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
        let token = self.frame.downloads.offer(&account.app_id, file.ok_or(SYSTEM_ERROR)?, now_ms);
        let url = format!(
            "{}{DOWNLOAD}?bizType=trade&userId={seller}&fileType=csv.zip&bizDates={date}\
             &downloadFileName={name}.csv.zip&token={token}",
            self.origin
        );
        Ok(Done::shows(Member::success(json!({"bill_download_url": url}))))
    }

    /// Whoever has the address gets the file.
    pub(super) fn download(&self, request: &Request<'_>, now_ms: u64) -> Reply {
        let query = request.url.split_once('?').and_then(|(_, it)| Form::parse(it.as_bytes()));
        let token = query.as_ref().and_then(|query| query.get("token"));
        match token.and_then(|token| self.frame.downloads.find(token, now_ms)) {
            Some(download) => Reply::new(200, "application/octet-stream", download.file.clone()),
            None => Reply::new(403, HTML, "<!doctype html><title>Error</title><p>链接已失效"),
        }
    }
}

/// A bill names the seller's account in yuan, and not the application that asks for it.
fn seller(account: &Account) -> String {
    if let Some((_, seller_id)) = account.app_id.split_once('/') {
        return format!("{seller_id}0156");
    }
    let last: Vec<char> = account.app_id.chars().rev().take(12).collect();
    format!("2088{:0>12}0156", last.iter().rev().collect::<String>())
}

/// `2026年01月01日 08:00:05`
fn chinese(at_ms: u64) -> String {
    time::plain(at_ms).replacen('-', "年", 1).replacen('-', "月", 1).replacen(' ', "日 ", 1)
}

/// A line's gross amount and the merchant's discount, fen. Both are negative for a refund.
fn amounts(line: &Line) -> (i64, i64) {
    let gross = if line.moved == Moved::Paid { line.amount } else { -line.amount };
    let has_discount = (fold(line.number.as_bytes()) >> 1).is_multiple_of(DISCOUNTS);
    (gross, if has_discount { gross / 10 } else { 0 })
}

/// The lines between head and foot, with their sums.
fn details(book: &Book<Pay>, bill: &Bill) -> String {
    let mut text = format!("#{RULE}业务明细列表{RULE}\r\n{HEADER}\r\n");
    bill.lines.iter().for_each(|line| text += &row(book, line));
    let sums = |is_paid: bool, more: usize| {
        let lines = bill.lines.iter().filter(|line| (line.moved == Moved::Paid) == is_paid);
        let add = |(count, received, off), (gross, discount)| {
            (count + 1, received + gross - discount, off + discount)
        };
        let (count, received, off): (usize, i64, i64) = lines.map(amounts).fold((more, 0, 0), add);
        (count, yuan(received), yuan(off))
    };
    let (count, received, off) = sums(true, bill.miscounted);
    text += &format!("#{RULE}业务明细列表结束{RULE}\r\n");
    text += &format!("#交易合计：{count}笔，商家实收共{received}元，商家优惠共{off}元\r\n");
    let (count, received, off) = sums(false, 0);
    text + &format!("#退款合计：{count}笔，商家实收退款共{received}元，商家优惠退款共{off}元\r\n")
}

/// The table of the summary file.
fn total(bill: &Bill) -> String {
    let payments = bill.lines.iter().filter(|line| line.moved == Moved::Paid).count();
    let (gross, off) = bill.lines.iter().map(amounts).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    format!(
        "门店编号,门店名称,交易订单总笔数,退款订单总笔数,订单金额（元）,商家实收（元）,商家优惠（元）\r\n\
         合计\t,\t,{payments}\t,{}\t,{}\r\n",
        bill.lines.len() - payments,
        [gross, gross - off, off].map(yuan).join("\t,"),
    )
}

fn row(book: &Book<Pay>, line: &Line) -> String {
    let order = book.order(line.order);
    let trade_no = view::trade_no(order, line.serial);
    let (kind, refund) = match line.moved {
        Moved::Paid => ("交易", ""),
        Moved::Undone => ("退款", trade_no.as_str()),
        Moved::Refunded(at) => ("退款", book.refund(at).terms.out_refund_no.as_str()),
    };
    let (gross, discount) = amounts(line);
    let received = gross - discount;
    format!(
        "{}\t,{}\t,{kind}\t,{},{},{},\t,{STORE}\t,\t,\t,*某({})\t,{},{},0.00,0.00,0.00,{},0.00,\
         {COUPONS},0.00\t,0.00,{refund}\t,{},0.00,\r\n",
        trade_no,
        line.number,
        quoted(&order.terms.subject),
        time::plain(order.taken_ms),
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
