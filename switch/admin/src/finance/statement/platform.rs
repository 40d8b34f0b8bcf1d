//! The statement of all merchants. Sites add up their own days, because a row for each merchant and
//! day would be too large to send.

use super::csv::{self, Language};
use super::{
    Bills, BySigner, StatementQuery, book_totals, by_currency, from_books, gaps, gather,
    have_books, is_in, key, latest, limit_csv_bills, parse_day, period, rounded, sites, with_site,
};
use crate::api::{
    ExactSums, HolderDay, HolderPart, HolderSums, InCurrency, MerchantRow, PlatformStatement,
    StatementSums,
};
use crate::channel::bill::{self, currency_of};
use crate::engine::signer;
use crate::finance::bills::{BillError, with_store};
use crate::finance::books::QUERY_TIMEOUT;
use crate::shared::request::{ApiError, ApiResult, Query, json, mch_id};
use crate::shared::{Context, Site};
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use books::Day;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const DAYS_MAX: i32 = 31;
/// A site reads a file for each account and day.
const SITE_TIMEOUT: Duration = Duration::from_secs(20);

/// Selects the days and the bill holder for which a site returns its sums.
#[derive(Clone, Debug)]
pub struct SumsQuery {
    /// The days of bills.
    pub days: BTreeSet<Day>,
    /// Only this holder, as `SERVICE-ACCOUNT`.
    pub holder: Option<String>,
}

impl SumsQuery {
    fn path(&self) -> String {
        let days = Vec::from_iter(self.days.iter().map(Day::to_string)).join(",");
        let holder = self.holder.as_ref().map(|it| format!("&holder={it}")).unwrap_or_default();
        format!("/v1/statements/part?days={days}{holder}")
    }
}

pub(crate) async fn part(State(site): Site, query: Query) -> ApiResult {
    let days = query.required("days")?;
    let days =
        days.split(',').map(|day| parse_day("days", day)).collect::<Result<BTreeSet<_>, _>>()?;
    if days.len() > DAYS_MAX as usize {
        return Err(ApiError::bad_request(format!("days: at most {DAYS_MAX}")));
    }
    let query = SumsQuery { days, holder: query.optional("holder")? };
    Ok(json(&with_store(&site, move |store| store.sums(&query)).await?))
}

pub(crate) async fn show(State(site): Site, query: Query) -> ApiResult {
    Ok(json(&statement(&site, &query).await?))
}

pub(crate) async fn export(State(site): Site, query: Query) -> ApiResult {
    let language = query.optional("lang")?.as_deref().unwrap_or("en").parse::<Language>();
    let language = language.map_err(|why| ApiError::bad_request(format!("lang: {why}")))?;
    let statement = statement(&site, &query).await?;
    let file = csv::write(&statement, language)
        .map_err(|why| ApiError::new(StatusCode::CONFLICT, "statement_incomplete", why))?;
    let name =
        format!("attachment; filename=\"statements_{}_{}.csv\"", statement.from, statement.to);
    let headers =
        [(CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()), (CONTENT_DISPOSITION, name)];
    Ok((headers, file).into_response())
}

async fn statement(site: &Arc<Context>, query: &Query) -> Result<PlatformStatement, ApiError> {
    let (from, to) = period(query, DAYS_MAX)?;
    let uses_books = from_books::is_requested(query)?;
    let mut statement = tokio::time::timeout(QUERY_TIMEOUT, collect(site, from, to, uses_books))
        .await
        .map_err(|_| {
            let message =
                format!("timed out after {} s: request fewer days", QUERY_TIMEOUT.as_secs());
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, "too_long", message)
        })??;
    let mut ids = BTreeSet::from_iter(statement.rows.iter().filter_map(|it| mch_id(&it.mch).ok()));
    ids.extend(statement.unbilled.iter().filter_map(|it| mch_id(&it.mch).ok()));
    ids.extend(statement.from_books.iter().filter_map(|it| mch_id(&it.mch).ok()));
    let others = statement.other_currencies.iter().flat_map(|it| &it.rows);
    ids.extend(others.filter_map(|it| mch_id(&it.mch).ok()));
    let names = crate::merchants::names::look_up(site, Vec::from_iter(ids)).await?;
    statement.names = names.into_iter().map(|(id, name)| (id.to_string(), name)).collect();
    Ok(statement)
}

async fn collect(
    site: &Arc<Context>,
    from: Day,
    to: Day,
    uses_books: bool,
) -> Result<PlatformStatement, ApiError> {
    let (here, others) = sites(site);
    let query = StatementQuery { mch: String::new(), from, to, accounts: Vec::new() };
    let accounts = book_totals::accounts(site, &others, &query).await;
    let books_error = accounts.as_ref().err().cloned();
    let days = SumsQuery { days: (from.0..=to.0).map(Day).collect(), holder: None };
    let (mut found, silent_sites) =
        gather::<HolderSums>(site, &others, &days.path(), SITE_TIMEOUT).await;
    let own = with_store(site, move |store| store.sums(&days)).await?;
    found.extend(own.into_iter().map(|sums| (here, sums)));
    let first_day = book_totals::first_day(site, &others).await;
    let mut bills = needed_bills(&query, &accounts.unwrap_or_default(), &found, first_day);
    limit_csv_bills(&mut bills, &site.csv_bills);
    let holders = Vec::from_iter(found.iter().map(|(_, it)| &it.holder));
    let unbilled = book_totals::unbilled(site, &others, &query, &covered(&bills, &holders)).await;
    let mut books_error = books_error.or(unbilled.as_ref().err().cloned());
    let mut from_books = Vec::new();
    if uses_books {
        match from_books::take(site, &others, &query, holders, &mut bills).await {
            Ok(rows) => from_books = rows,
            Err(why) => books_error = Some(why),
        }
    }
    let mut counted = Vec::new();
    for (source, sums) in found {
        counted.extend(without_superseded(site, source, source == here, sums, &bills).await?);
    }
    let (rows, gaps) = (rows(counted), gaps(&bills));
    let (InCurrency { currency, total, rows }, other_currencies) =
        by_currency(&bills, |currency| {
            let rows = rows.iter().filter(|it| is_in(currency, &it.provider, &it.account));
            let rows = Vec::from_iter(rows.cloned());
            let total = total(&rows, have_books(bills.values()));
            (rows, total)
        });
    Ok(PlatformStatement {
        from: from.to_string(),
        to: to.to_string(),
        currency,
        complete: gaps.is_empty() && silent_sites.is_empty() && books_error.is_none(),
        total,
        rows,
        from_books,
        other_currencies,
        unbilled: unbilled.unwrap_or_default(),
        names: BTreeMap::new(),
        gaps,
        silent_sites,
        books_error,
    })
}

/// An account needs no bills from before it was first used or reconciled, or every new account would
/// reopen the closed months.
pub(super) fn needed_bills(
    query: &StatementQuery,
    accounts: &book_totals::Accounts,
    found: &[(u16, HolderSums)],
    first_day: book_totals::FirstDay<'_>,
) -> Bills {
    let holders = BySigner::new(found.iter().map(|(_, it)| &it.holder));
    let (mut used_from, mut unknown) = (BTreeMap::<_, Day>::new(), Bills::new());
    for (account, &first) in accounts {
        let covering = holders.covering(account);
        if covering.is_empty() {
            // A partner lacks one bill a day, not one for each sub-merchant.
            for day in
                first.max(first_day.of(&account.0, &account.1)).max(query.from).0..=query.to.0
            {
                let bill =
                    (Day(day).to_string(), account.0.clone(), signer(&account.1).to_string());
                unknown.insert(bill, HolderDay::MISSING);
            }
        }
        for holder in covering {
            let known = used_from.entry((&holder.provider, &holder.account)).or_insert(first);
            *known = first.min(*known);
        }
    }
    let mut parts = Vec::new();
    for (site, HolderSums { holder, expected_from, .. }) in found {
        let used = used_from.get(&(&holder.provider, &holder.account)).map(Day::to_string);
        let first = used.iter().chain(expected_from).min();
        let mut part = with_site(*site, holder.clone());
        part.days.retain(|day, state| state.compared_ms > 0 || first.is_some_and(|it| it <= day));
        parts.push(part);
    }
    latest(query, &parts, first_day).into_iter().chain(unknown).collect()
}

fn covered(bills: &Bills, holders: &[&HolderPart]) -> book_totals::Covered {
    let mut covered = book_totals::Covered::new();
    for ((day, provider, name), state) in bills {
        for id in &state.channels {
            let key = (day.clone(), *id, currency_of(provider, name).to_string());
            covered.entry(key).or_default().insert(csv_account(holders, provider, name));
        }
    }
    covered
}

/// The account to which a CSV bill is limited. Its holder stores it as a signer, beside its name.
fn csv_account(holders: &[&HolderPart], provider: &str, name: &str) -> Option<String> {
    let own = holders.iter().filter(|it| provider == bill::csv::KIND && it.account == name);
    own.flat_map(|it| &it.signers).find(|it| *it != name).cloned()
}

/// Reads a holder's sums again if some of its days were reconciled later at another site, or under
/// another name. Those days would count twice.
async fn without_superseded(
    site: &Context,
    source: u16,
    is_here: bool,
    sums: HolderSums,
    bills: &Bills,
) -> Result<Option<HolderSums>, BillError> {
    let mut days = sums.holder.days.clone();
    days.retain(|_, state| state.compared_ms > 0);
    let compared = days.len();
    days.retain(|day, _| {
        bills.get(&key(day, &sums.holder)).is_some_and(|it| it.site == Some(source))
    });
    if days.is_empty() || days.len() == compared {
        return Ok((!days.is_empty()).then_some(sums));
    }
    let holder = Some(format!("{}-{}", sums.holder.provider, sums.holder.account));
    let query =
        SumsQuery { days: days.keys().filter_map(|day| day.parse().ok()).collect(), holder };
    let mut again = if is_here {
        with_store(site, move |store| store.sums(&query)).await?
    } else {
        let response =
            site.neighbours.get::<Vec<HolderSums>>(source, &query.path(), SITE_TIMEOUT).await;
        response.map_err(|error| BillError::Unavailable(format!("site {source}: {error}")))?
    };
    let changed = || {
        BillError::Unavailable(
            "a day was reconciled while the statement was being built: retry".to_owned(),
        )
    };
    again.pop().filter(|it| it.holder.days == days).map(Some).ok_or_else(changed)
}

pub(super) fn rows(counted: Vec<HolderSums>) -> Vec<MerchantRow> {
    let mut all = BTreeMap::<_, Vec<ExactSums>>::new();
    let (mut differing, mut without_books) = (BTreeSet::new(), BTreeSet::new());
    for HolderSums { holder: HolderPart { provider, account, days, .. }, merchants, .. } in counted
    {
        if days.values().any(|day| day.has_bill() && day.differences > 0) {
            differing.insert((provider.clone(), account.clone()));
        }
        if !have_books(days.values()) {
            without_books.insert((provider.clone(), account.clone()));
        }
        for (mch, sums) in merchants {
            all.entry((mch, provider.clone(), account.clone())).or_default().push(sums);
        }
    }
    let rows = all.into_iter().map(|((mch, provider, account), sums)| MerchantRow {
        differs: differing.contains(&(provider.clone(), account.clone())),
        sums: rounded(&sums, !without_books.contains(&(provider.clone(), account.clone()))),
        mch,
        provider,
        account,
    });
    // Every bill has a row without a merchant, which is usually empty.
    let amounts = |it: &StatementSums| [it.paid, it.refunded, it.fees, it.books_net.unwrap_or(0)];
    rows.filter(|it| amounts(&it.sums) != [0; 4]).collect()
}

/// Adds the rounded rows, as a spreadsheet would.
fn total(rows: &[MerchantRow], has_books: bool) -> StatementSums {
    let all = || rows.iter().map(|row| &row.sums);
    StatementSums {
        payments: all().map(|it| it.payments).sum(),
        paid: all().map(|it| it.paid).sum(),
        refunds: all().map(|it| it.refunds).sum(),
        refunded: all().map(|it| it.refunded).sum(),
        discounts: all().map(|it| it.discounts).sum(),
        fees: all().map(|it| it.fees).sum(),
        expected_fees: all().map(|it| it.expected_fees).sum(),
        net: all().map(|it| it.net).sum(),
        books_net: all().map(|it| it.books_net).sum::<Option<_>>().filter(|_| has_books),
        difference: all().map(|it| it.difference).sum::<Option<_>>().filter(|_| has_books),
    }
}
