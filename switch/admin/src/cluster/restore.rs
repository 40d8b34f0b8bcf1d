//! The commands that end a restore (docs/reference/restore-window.md).

use crate::api::{
    LostRow, RestoreBillsRequest, RestoreDismissRequest, RestoreFinishRequest,
    RestoreImportRequest, RestorePlan, RestoreResumeRequest, RowProblem,
};
use crate::engine::input::AdminCommand;
use crate::engine::settings::Owner;
use crate::engine::{IMPORT_BATCH_MAX, ListPeriod, LostEntry, RejectKind, for_accounts};
use crate::finance::{bills::with_store, books};
use crate::shared::command::{Command, command};
use crate::shared::request::{
    ApiError, ApiResult, Json, Query, currency, json, mch_id, out_trade_no, text, wait,
};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use axum::response::IntoResponse;
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::collections::BTreeSet;
use switch_base::queues::card::contains_card_number;

/// The maximum number of periods in an import. A platform has one per seller and day.
const PERIODS_MAX: usize = 100_000;
const IMPORT_BYTES_MAX: usize = 16 << 20;

/// What operators do about a former account whose queries will never succeed.
pub(crate) fn period_advice(account: &str) -> String {
    format!(
        "import any lost charges that it has, then run `payswitch admin restore period {account}`"
    )
}

pub(crate) async fn unclaimed(State(site): Site) -> ApiResult {
    Ok(json(&wait(site.control.unclaimed()).await?))
}

impl Command for RestoreDismissRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        Ok(AdminCommand::DismissCharge { channel: self.channel, id: text("id", &self.id)? })
    }
}

impl Command for RestoreResumeRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        Ok(AdminCommand::ResumeRestore)
    }
}

pub(crate) async fn finish(
    State(site): Site,
    Extension(operator): Operator,
    Json(RestoreFinishRequest { channel }): Json<RestoreFinishRequest>,
) -> ApiResult {
    site.control.check_leads(Owner::CLUSTER)?;
    check_accounts(&wait(site.control.restore_plan()).await?, channel)?;
    command(&site, operator, AdminCommand::FinishRestore { channel }).await
}

/// Checks that no account lacks a list, because shard 0 knows only the accounts of the last import.
/// Shard 0 itself rejects the step if no account has a list.
fn check_accounts(plan: &RestorePlan, channel: u16) -> Result<(), ApiError> {
    let Some(own) = plan.channels.iter().find(|it| it.channel == channel) else { return Ok(()) };
    let behind = own.accounts.iter().filter(|it| it.covered_ms < own.end_ms(plan.since_ms));
    let mut behind = Vec::from_iter(behind.map(|it| it.account.as_str()));
    if (1..own.accounts.len()).contains(&behind.len()) {
        behind.dedup();
        let why = format!(
            "channel {channel} lacks a list{}: run `payswitch admin restore bills`, or import one \
             with a `period` row (docs/reference/restore-window.md#periods)",
            for_accounts(&behind)
        );
        return Err(RejectKind::RestoreStep.because(why).into());
    }
    Ok(())
}

pub(crate) async fn plan(State(site): Site) -> ApiResult {
    // Only the leader is sure to have applied the last import.
    site.control.check_leads(Owner::CLUSTER)?;
    Ok(json(&wait(site.control.restore_plan()).await?))
}

pub(crate) async fn fetch_bills(
    State(site): Site,
    Json(RestoreBillsRequest { provider }): Json<RestoreBillsRequest>,
) -> ApiResult {
    site.control.books().ok_or_else(books::no_books)?;
    Ok(json(&with_store(&site, move |store| store.find_lost(&provider)).await?))
}

pub(crate) async fn lost_in_bills(State(site): Site, query: Query) -> ApiResult {
    let provider = query.required("service")?;
    Ok(with_store(&site, move |store| store.lost(&provider)).await?.into_response())
}

pub(crate) async fn check(
    State(site): Site,
    Json(request): Json<RestoreImportRequest, IMPORT_BYTES_MAX>,
) -> ApiResult {
    site.control.check_leads(Owner::CLUSTER)?;
    let results = check_rows(&site, &request).await?.into_iter().enumerate();
    let problems = results.filter_map(|(row, result)| {
        let error = result.err()?;
        Some(RowProblem {
            row,
            needs_charge: error.has_reason(RejectKind::NoPayment),
            message: error.message,
        })
    });
    Ok(json(&Vec::from_iter(problems)))
}

pub(crate) async fn import(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<RestoreImportRequest, IMPORT_BYTES_MAX>,
) -> ApiResult {
    site.control.check_leads(Owner::CLUSTER)?;
    let results = check_rows(&site, &request).await?.into_iter().enumerate();
    let entries = results.map(|(row, result)| {
        result.map_err(|mut error| {
            error.message.insert_str(0, &format!("entries[{row}]: "));
            error
        })
    });
    let entries = entries.collect::<Result<_, _>>()?;
    let names = request.entries.iter().filter_map(charge_and_order).collect();
    let RestoreImportRequest { channel, complete: is_complete, periods, .. } = request;
    let mut accounts = Vec::new();
    if is_complete {
        let plan = wait(site.control.restore_plan()).await?;
        let own = plan.channels.into_iter().filter(|it| it.channel == channel);
        accounts.extend(own.flat_map(|it| it.accounts).map(|it| it.account));
        accounts.dedup();
    }
    let periods = periods.into_iter().map(|it| ListPeriod {
        provider: it.provider,
        account: it.account,
        from_ms: it.from_ms,
        to_ms: it.to_ms,
    });
    let periods = periods.collect();
    let import = AdminCommand::ImportLost {
        channel,
        entries,
        order_ids: names,
        periods,
        accounts,
        is_complete,
    };
    command(&site, operator, import).await
}

/// Each row's entry, or why it cannot be imported.
async fn check_rows(
    site: &Context,
    request: &RestoreImportRequest,
) -> Result<Vec<Result<LostEntry, ApiError>>, ApiError> {
    if request.entries.len() > IMPORT_BATCH_MAX || request.periods.len() > PERIODS_MAX {
        let why = format!("at most {IMPORT_BATCH_MAX} entries and {PERIODS_MAX} periods");
        return Err(ApiError::bad_request(why));
    }
    let parsed: Vec<_> = request.entries.iter().map(entry).collect();
    let rows: Vec<_> = parsed.iter().flatten().cloned().collect();
    let is_card = |it: &LostEntry| crate::engine::parse_digest(it.id.as_bytes()).is_none();
    let former = match rows.iter().any(|(it, _)| is_card(it) && !it.account.is_empty()) {
        true => former_card_accounts(site).await,
        false => BTreeSet::new(),
    };
    let mut checked =
        wait(site.control.check_lost(request.channel, rows, former)).await?.into_iter();
    let mut next = || checked.next().unwrap_or_else(|| Err(RejectKind::Internal.into()));
    Ok(parsed.into_iter().map(|row| row.and_then(|_| Ok(next()?))).collect())
}

/// Returns former card accounts from the audit trail. Without it, rows must omit such accounts.
async fn former_card_accounts(site: &Context) -> BTreeSet<String> {
    let accounts = books::recorded_accounts(site).await.unwrap_or_default();
    accounts.into_iter().filter(|it| it.split('/').count() == 3).collect()
}

/// Returns a row's charge ID and order ID, if it is a charge that has both.
fn charge_and_order(row: &LostRow) -> Option<(ShortText, OutTradeNo)> {
    (row.kind == "charge" && row.amount > 0).then_some(())?;
    ShortText::new(row.id.as_bytes()).zip(OutTradeNo::parse(row.out_trade_no.as_bytes()).ok())
}

/// A row's entry, and the merchant that it names.
fn entry(row: &LostRow) -> Result<(LostEntry, Option<MchId>), ApiError> {
    let is_refund = match &*row.kind {
        "charge" => false,
        "refund" => true,
        _ => return Err(ApiError::bad_request("kind: expected charge or refund")),
    };
    // An acquirer's list has card numbers in its other columns.
    let is_ours = crate::engine::parse_digest(row.id.as_bytes()).is_some();
    if !is_ours
        && [&row.id, &row.reference].iter().any(|it| contains_card_number(it.as_bytes(), b""))
    {
        return Err(ApiError::bad_request("id or reference: it looks like a card number"));
    }
    let order = match (&*row.mch, &*row.out_trade_no) {
        ("", "") => None,
        // One of our charge IDs tells which merchant's order it is, if any.
        ("", _) if is_ours && row.id.as_bytes().get(26) == Some(&b'P') => None,
        ("", _) | (_, "") => {
            return Err(ApiError::bad_request("mch and out_trade_no: fill in both, or empty both"));
        }
        (mch, order) => Some((mch_id(mch)?, out_trade_no(order)?)),
    };
    let reference = ShortText::truncated(row.reference.as_bytes());
    let entry = LostEntry {
        order: order.map(|(mch_id, id)| order_digest(&mch_id, &id)),
        is_refund,
        id: text("id", &row.id)?,
        amount: row.amount,
        currency: currency(&row.currency)?,
        account: row.account.as_str().into(),
        reference: reference
            .ok_or_else(|| ApiError::bad_request("reference: expected printable ASCII"))?,
        is_imported: true,
    };
    Ok((entry, order.map(|(mch_id, _)| mch_id)))
}
