//! `payswitch admin merchant list`: searches the merchants, a page at a time.

use crate::admin::api::{DayUse, MERCHANTS_MAX, MerchantInUse, MerchantPage};
use crate::admin::client::Client;
use crate::cli::Failure;
use crate::cli::admin::show::{Screen, amount, percent_encode, table};
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(in crate::cli::admin) struct ListArgs {
    /// Only merchants whose ID, name or own account contains this text, ignoring case.
    text: Option<String>,
    /// Only merchants with this status.
    #[arg(long, value_parser = ["active", "limited", "suspended", "dormant"])]
    status: Option<String>,
    /// Start after this merchant ID, the last one on the previous page.
    #[arg(long, value_name = "MCH", allow_hyphen_values = true)]
    after: Option<String>,
    /// Maximum records.
    #[arg(long, default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MERCHANTS_MAX as i64))]
    limit: u16,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    ListArgs { text: part, status, after, limit }: ListArgs,
) -> Result<(), Failure> {
    let mut path = format!("/v1/merchants?limit={limit}");
    for (name, value) in [("q", part), ("status", status), ("after", after)] {
        path.extend(value.map(|value| format!("&{name}={}", percent_encode(&value))));
    }
    screen.show(&client.get::<MerchantPage>(&path)?, text)
}

fn text(MerchantPage { merchants, total, next, .. }: &MerchantPage) -> String {
    if merchants.is_empty() {
        return if *total == 0 { "no such merchant\n" } else { "no more merchants\n" }.to_owned();
    }
    let head = ["merchant", "status", "payments/min", "used today", "own accounts", "name"];
    let row = |it: &MerchantInUse| {
        let own = it.accounts.iter().filter(|account| account.own);
        let own = own.map(|it| format!("{} {}", it.provider, it.account));
        let own =
            Vec::from_iter(own.chain(it.lost_wallets.iter().map(|it| format!("{it} missing"))));
        vec![
            it.merchant.id.clone(),
            format!("{:?}", it.merchant.status).to_lowercase(),
            it.merchant.limits.pay_per_minute.unwrap_or_default().to_string(),
            it.today.iter().map(day_use).collect::<Vec<_>>().join(", "),
            own.join(", "),
            it.merchant.name.clone().unwrap_or_default(),
        ]
    };
    let next = next.as_ref().map(|last| format!("; the next page: --after {last}"));
    let rows = table(&head, &merchants.iter().map(row).collect::<Vec<_>>());
    format!("{rows}{} of {total}{}\n", merchants.len(), next.unwrap_or_default())
}

/// Formats a day's usage, such as `12.50 of 100.00 CNY`.
pub(super) fn day_use(DayUse { currency, used, daily_cap }: &DayUse) -> String {
    let unit = if currency.is_empty() { "minor units" } else { currency };
    match daily_cap {
        0 => format!("{} {unit}", amount(*used, currency)),
        cap => format!("{} of {} {unit}", amount(*used, currency), amount(*cap, currency)),
    }
}
