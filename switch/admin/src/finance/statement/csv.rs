//! The statement of all merchants as a file for Excel. It has no total row, so columns can be summed.

use super::problems;
use crate::api::{MerchantRow, PlatformStatement, UnbilledRow};
use crate::channel::bill::{CURRENCY, yuan};
use crate::channel::brands;
use books::spreadsheet_cell;
use std::str::FromStr;

/// In the order of [`Language`].
const HEADINGS: [&str; 2] = [
    "First day,Last day,Merchant ID,Merchant name,Provider or channel,Account,Source,Currency,\
     Payments,Refunds,Gross,Refunded,Net of refunds,Discounts,Fees,Expected fees,Net of fees",
    "开始日期,结束日期,商户号,商户名称,支付机构或渠道,收款账户,数据来源,币种,\
     支付笔数,退款笔数,交易总额,已退款,退款后净额,商家优惠,手续费,按费率应收手续费,扣费后净额",
];
const BILL: [&str; 2] = ["Bill", "渠道对账单"];
const ACCEPTED: [&str; 2] = ["Bill with accepted differences", "渠道对账单（有已确认差异）"];
const BOOKS: [&str; 2] = ["Books", "交易流水"];
const NO_MERCHANT: [&str; 2] = ["No merchant", "无对应商户"];
const PROBLEMS_LISTED: usize = 5;

/// The language of headings and labels.
#[derive(Clone, Copy, Debug)]
pub enum Language {
    /// `en`.
    English,
    /// `zh`.
    Chinese,
}

impl FromStr for Language {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "en" => Ok(Self::English),
            "zh" => Ok(Self::Chinese),
            _ => Err("expected en or zh"),
        }
    }
}

/// The whole file, with amounts in major units.
///
/// # Errors
/// The statement is incomplete, which a saved file could not show.
pub fn write(statement: &PlatformStatement, language: Language) -> Result<String, String> {
    require_complete(statement)?;
    let PlatformStatement { from, to, rows, unbilled, names, .. } = statement;
    let at = language as usize;
    let mut rows = Vec::from_iter(rows.iter().map(|row| (row.mch.as_str(), billed_cells(row, at))));
    for row in unbilled {
        rows.push((row.mch.as_str(), unbilled_cells(row, at)?));
    }
    rows.sort_by_key(|(mch, _)| (mch.is_empty(), *mch));
    let mut file = format!("\u{feff}{}\r\n", HEADINGS[at]);
    for (mch, cells) in rows {
        let unnamed = if mch.is_empty() { NO_MERCHANT[at] } else { "" };
        let [mch, name] =
            [mch, names.get(mch).map_or(unnamed, String::as_str)].map(spreadsheet_cell);
        file += &format!("{from},{to},{mch},{name},{cells}\r\n");
    }
    Ok(file)
}

fn require_complete(statement: &PlatformStatement) -> Result<(), String> {
    if statement.complete {
        return Ok(());
    }
    let mut all =
        problems(&statement.gaps, &statement.silent_sites, statement.books_error.as_deref());
    let more = all.len().saturating_sub(PROBLEMS_LISTED);
    all.truncate(PROBLEMS_LISTED);
    all.extend((more > 0).then(|| format!("and {more} more")));
    Err(format!("the statement is incomplete: {}", all.join("; ")))
}

fn billed_cells(
    MerchantRow { service, account, differs, sums, .. }: &MerchantRow,
    at: usize,
) -> String {
    let brand = brands().find(|(kind, _)| kind == service);
    let provider = brand.map_or(service.as_str(), |(_, brand)| brand.name[at]);
    let source = if *differs { ACCEPTED } else { BILL };
    let texts = [provider, account.as_str(), source[at], CURRENCY].map(spreadsheet_cell).join(",");
    let moved = [sums.paid, sums.refunded, sums.paid - sums.refunded].map(yuan).join(",");
    let costs = [sums.discounts, Some(sums.fees), sums.expected_fees, Some(sums.net)];
    let costs = costs.map(|it| it.map(yuan).unwrap_or_default()).join(",");
    format!("{texts},{},{},{moved},{costs}", sums.payments, sums.refunds)
}

fn unbilled_cells(row: &UnbilledRow, at: usize) -> Result<String, String> {
    let currency = crate::shared::request::currency(&row.currency).map_err(|it| it.message)?;
    let texts = [row.channel_name.as_str(), "", BOOKS[at], currency.as_str()];
    let texts = texts.map(spreadsheet_cell).join(",");
    let moved = [row.paid, row.refunded, row.paid - row.refunded];
    let moved = moved.map(|minor| currency.decimal(minor).to_string()).join(",");
    Ok(format!("{texts},{},{},{moved},,,,", row.payments, row.refunds))
}
