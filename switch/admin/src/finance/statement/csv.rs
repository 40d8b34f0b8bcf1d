//! The statement of all merchants as a file for Excel. It has no total row, so columns can be summed.

use super::problems;
use crate::api::{BookedRow, MerchantRow, PlatformStatement, UnbilledRow};
use crate::channel::bill::currency_of;
use crate::channel::brands;
use books::spreadsheet_cell;
use std::str::FromStr;

/// The header row. This and the following arrays are indexed by [`Language`].
const HEADINGS: [&str; 2] = [
    "First day,Last day,Merchant ID,Merchant name,Provider or channel,Account,Source,Currency,\
     Payments,Refunds,Gross,Refunded,Net of refunds,Discounts,Fees,Expected fees,Net of fees,\
     Net of refunds in books,Difference",
    "开始日期,结束日期,商户号,商户名称,支付机构或渠道,收款账户,数据来源,币种,\
     支付笔数,退款笔数,交易总额,已退款,退款后净额,商家优惠,手续费,按费率应收手续费,扣费后净额,\
     账本退款后净额,差额",
];
const BILL: [&str; 2] = ["Bill", "渠道对账单"];
const ACCEPTED: [&str; 2] = ["Bill with accepted differences", "渠道对账单（有已确认差异）"];
const BOOKS: [&str; 2] = ["Books", "交易流水"];
const BILL_MISSING: [&str; 2] = ["Books (bill missing)", "交易流水（缺对账单）"];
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
    let PlatformStatement { from, to, rows, from_books, unbilled, names, .. } = statement;
    let lang = language as usize;
    let period = [from, to];
    let rows = rows.iter().chain(statement.other_currencies.iter().flat_map(|it| &it.rows));
    let mut rows = Vec::from_iter(rows.map(|row| (&*row.mch, period, billed_cells(row, lang))));
    rows.extend(from_books.iter().map(|row| (&*row.mch, [&row.day; 2], booked_cells(row, lang))));
    for row in unbilled {
        rows.push((&*row.mch, period, unbilled_cells(row, lang)?));
    }
    rows.sort_by_key(|(mch, ..)| (mch.is_empty(), *mch));
    let mut file = format!("\u{feff}{}\r\n", HEADINGS[lang]);
    for (mch, [from, to], cells) in rows {
        let unnamed = if mch.is_empty() { NO_MERCHANT[lang] } else { "" };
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
    MerchantRow { provider, account, differs, sums, .. }: &MerchantRow,
    lang: usize,
) -> String {
    let texts = account_cells(provider, account, if *differs { ACCEPTED } else { BILL }, lang);
    let major = |minor| currency_of(provider, account).decimal(minor).to_string();
    let moved = [sums.paid, sums.refunded, sums.paid - sums.refunded].map(major).join(",");
    let (fees, net) = (Some(sums.fees), Some(sums.net));
    let rest = [sums.discounts, fees, sums.expected_fees, net, sums.books_net, sums.difference];
    let rest = rest.map(|it| it.map(major).unwrap_or_default()).join(",");
    format!("{texts},{},{},{moved},{rest}", sums.payments, sums.refunds)
}

fn booked_cells(row: &BookedRow, lang: usize) -> String {
    let texts = account_cells(&row.provider, &row.account, BILL_MISSING, lang);
    let major = |minor| currency_of(&row.provider, &row.account).decimal(minor).to_string();
    let [paid, refunded, net] = [row.paid, row.refunded, row.paid - row.refunded].map(major);
    format!("{texts},{},{},{paid},{refunded},{net},,,,,{net},", row.payments, row.refunds)
}

fn account_cells(provider: &str, account: &str, source: [&str; 2], lang: usize) -> String {
    let brand = brands().find(|(kind, _)| *kind == provider);
    let name = brand.map_or(provider, |(_, brand)| brand.name[lang]);
    let currency = currency_of(provider, account);
    [name, account, source[lang], currency.as_str()].map(spreadsheet_cell).join(",")
}

fn unbilled_cells(row: &UnbilledRow, lang: usize) -> Result<String, String> {
    let currency = crate::shared::request::currency(&row.currency).map_err(|it| it.message)?;
    let texts = [row.channel_name.as_str(), "", BOOKS[lang], currency.as_str()];
    let texts = texts.map(spreadsheet_cell).join(",");
    let moved = [row.paid, row.refunded, row.paid - row.refunded];
    let [paid, refunded, net] = moved.map(|minor| currency.decimal(minor).to_string());
    Ok(format!("{texts},{},{},{paid},{refunded},{net},,,,,{net},", row.payments, row.refunds))
}
