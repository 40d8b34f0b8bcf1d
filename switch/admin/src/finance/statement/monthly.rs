//! The statement that a merchant fetches for itself. A bill may cover other merchants too, so it
//! names no holder, and does not say why a day is incomplete.

use super::book_totals::{self, FirstDay};
use super::{Bills, StatementQuery, all_parts, current_accounts, latest, limit_csv_bills, rounded};
use crate::api::{
    ExactSums, MonthlyPart, MonthlyRow, MonthlyStatement, MonthlySums, ProviderDay, StatementSums,
};
use crate::bookkeeper::queries::{Querier, QueryRunner};
use crate::channel::bill::{UTC_OFFSET_MIN, csv, currency_of};
use crate::clock;
use crate::finance::books::parameters::ParamReader;
use crate::finance::books::scope::{BooksRequest, Merchant};
use crate::finance::books::{start, with_timeout};
use crate::shared::request::{ApiError, ApiResult, json};
use crate::shared::{Context, Site};
use axum::extract::State;
use axum::http::StatusCode;
use books::{Day, Provider, Zone};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) async fn show(State(site): Site, request: BooksRequest<Merchant>) -> ApiResult {
    let Querier::Merchant(mch_id) = request.querier else {
        unreachable!("the route's scope is a merchant")
    };
    let mut params = ParamReader::new(request.parameters);
    let days = params.take("month", |text| days_of(text, clock::now().wall_us / 1000))?;
    let (from, to) = days.ok_or_else(|| ApiError::bad_request("month: it is missing"))?;
    params.finish()?;
    let mut query = StatementQuery { mch: mch_id.to_string(), from, to, accounts: Vec::new() };
    if to < from {
        return Ok(json(&assemble(&query, &Bills::new(), true)));
    }
    let runner = with_timeout(site.books.runner()?.reserve(request.querier)).await?;
    // This code makes the HTTP API server try another site, and keep the cause to itself.
    let unavailable =
        |why| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "books_unavailable", why);
    let (bills, silent) = read_bills(&site, &runner, &mut query).await.map_err(unavailable)?;
    Ok(json(&assemble(&query, &bills, silent.is_empty())))
}

/// The first and the last day of a month that can have bills. Today's do not exist yet.
pub(super) fn days_of(month: &str, now_ms: u64) -> Result<(Day, Day), ApiError> {
    let zone = Zone::Fixed(UTC_OFFSET_MIN);
    let invalid = || ApiError::bad_request("month: expected a month such as 2026-12");
    let first: Day =
        format!("{month}-01").parse().ok().filter(|it| *it > Day(0)).ok_or_else(invalid)?;
    match zone.day_of(now_ms) {
        today if today < first => Err(ApiError::bad_request("month: it has not begun")),
        today => Ok((first, first.last_of_month().min(today.plus(-1)))),
    }
}

/// Returns the merchant's bills, and the sites that did not respond.
async fn read_bills(
    site: &Arc<Context>,
    runner: &QueryRunner,
    query: &mut StatementQuery,
) -> Result<(Bills, Vec<u16>), String> {
    query.accounts = current_accounts(site, &query.mch).await.map_err(|it| it.message)?;
    let used = book_totals::accounts_in_slot(site, runner, query).await?;
    query.accounts.extend(used.into_keys());
    let start_ms = start(runner).await.map_err(|it| it.message)?.start_ms.unwrap_or(0);
    let (parts, silent) = all_parts(site, query).await.map_err(|it| it.message)?;
    let mut bills = latest(query, &parts, FirstDay { start_ms, csv_bills: &site.csv_bills });
    limit_csv_bills(&mut bills, &site.csv_bills);
    Ok((bills, silent))
}

pub(super) fn assemble(
    query: &StatementQuery,
    bills: &Bills,
    all_responded: bool,
) -> MonthlyStatement {
    let (mut incomplete, mut currencies) = (BTreeSet::new(), BTreeMap::<_, Rows>::new());
    for ((day, kind, holder), state) in bills {
        let provider =
            if kind == csv::KIND { Provider::other().id.to_string() } else { kind.clone() };
        let bill = ProviderDay { day: day.clone(), provider };
        incomplete.extend(state.gap.map(|_| bill.clone()));
        if let Some(sums) = state.sums {
            let rows = currencies.entry(currency_of(kind, holder).to_string()).or_default();
            rows.entry(bill).or_default().push(sums);
        }
    }
    let from = query.from.to_string();
    MonthlyStatement {
        mch_id: query.mch.clone(),
        month: from[..7].to_owned(),
        from,
        to: query.to.to_string(),
        complete: all_responded && incomplete.is_empty(),
        partial: !all_responded,
        incomplete_days: incomplete.into_iter().collect(),
        currencies: currencies.into_iter().map(part).collect(),
    }
}

/// The merchant's share of each holder's bill.
type Rows = BTreeMap<ProviderDay, Vec<ExactSums>>;

fn part((currency, rows): (String, Rows)) -> MonthlyPart {
    let total = sum(&Vec::from_iter(rows.values().flatten().copied()));
    let rows = rows.into_iter().map(|(bill, shares)| MonthlyRow { bill, sums: sum(&shares) });
    MonthlyPart { currency, total, rows: rows.collect() }
}

fn sum(shares: &[ExactSums]) -> MonthlySums {
    let StatementSums { payments, paid, refunds, refunded, discounts, fees, net, .. } =
        rounded(shares, false);
    MonthlySums { payments, paid, refunds, refunded, discounts, fees, net }
}
