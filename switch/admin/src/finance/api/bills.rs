//! Reconciliation results. Amounts are in minor units, and days are written like `2026-12-17`.

use crate::api::{SilentLeader, percent_encode};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// `GET /v1/bills`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillList {
    /// Days that need attention come first, then the newest.
    pub days: Vec<BillDay>,
    /// Whether the list was truncated at `limit`.
    pub more: bool,
    /// The sites whose results are missing, in whole or in part.
    pub silent: Vec<SilentLeader>,
    /// The accounts whose bills can be uploaded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub csv_accounts: Vec<String>,
}

impl BillList {
    /// Sorts the days, and keeps the first `limit`.
    pub fn truncate(&mut self, limit: usize) {
        self.days.sort_by(|a, b| a.rank().cmp(&b.rank()));
        self.more |= self.days.len() > limit;
        self.days.truncate(limit);
    }
}

/// Identifies one day's bill of one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillId {
    /// The site that reconciles it.
    pub site: u16,
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account at the provider.
    pub account: String,
    /// The provider's day.
    pub day: String,
}

impl BillId {
    /// The path and query of its [`BillDetails`].
    pub fn report_path(&self) -> String {
        let [provider, account, day] =
            [&self.provider, &self.account, &self.day].map(|it| percent_encode(it));
        format!(
            "/v1/bills/report?site={}&service={provider}&account={account}&day={day}",
            self.site
        )
    }
}

/// The result of one day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillDay {
    /// The bill.
    pub id: BillId,
    /// Its state.
    pub state: BillState,
    /// How many differences the last run found.
    pub differences: u64,
    /// Identifies those differences. Empty if the day was never reconciled.
    pub fingerprint: String,
    /// Who accepted them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<BillAcceptance>,
}

impl BillDay {
    fn rank(&self) -> (bool, Reverse<&str>, &str, &str, u16) {
        let BillId { site, provider, account, day } = &self.id;
        let needs_attention = matches!(self.state, BillState::Differs | BillState::Overdue);
        (!needs_attention, Reverse(day.as_str()), provider.as_str(), account.as_str(), *site)
    }
}

/// The state of a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BillState {
    /// It has differences that nobody has accepted.
    Differs,
    /// Its bill, or one that it depends on, is overdue.
    Overdue,
    /// Somebody has accepted it.
    Accepted,
    /// A later run may find differences.
    Unfinished,
    /// It has no differences.
    Matched,
}

/// Who accepted a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillAcceptance {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// A member of staff, or a user of the site's machine.
    pub by: String,
    /// The reason.
    pub note: String,
}

/// An acceptance in the replicated log. It applies wherever a run finds the same differences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AcceptedDay {
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account at the provider.
    pub account: String,
    /// The provider's day.
    pub day: String,
    /// Identifies the differences.
    pub fingerprint: String,
    /// Who accepted them.
    pub accepted: BillAcceptance,
}

/// `POST /v1/bills/reconcile`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReconcileRequest {
    /// 1 to 500 bills of the same site, which must have books.
    pub bills: Vec<BillId>,
}

/// A site's latest run of `POST /v1/bills/reconcile` or `/v1/bills/upload` since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReconcileRun {
    /// When it began, Unix milliseconds, or 0 if there was none.
    pub started_ms: u64,
    /// The number of bills.
    pub total: usize,
    /// How many are finished, including failures.
    pub finished: usize,
    /// The bills that could not be reconciled.
    pub failures: Vec<ReconcileFailure>,
}

/// A bill that could not be reconciled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReconcileFailure {
    /// The bill.
    pub id: BillId,
    /// The cause.
    pub message: String,
}

/// `GET /v1/bills/report`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillDetails {
    /// The day's result.
    pub result: BillDay,
    /// Absent if no report was saved for this result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<BillReport>,
    /// The name of the provider's file, if the site has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The day's uploads, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uploads: Vec<BillUpload>,
}

/// An upload whose file was stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillUpload {
    /// The bill.
    pub id: BillId,
    /// Unix milliseconds. It rises with each of a site's uploads.
    pub at_ms: u64,
    /// A member of staff.
    pub by: String,
    /// Whether the day had a file before.
    pub replaced: bool,
}

/// What a run of `payswitch reconcile` found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillReport {
    /// When it ran, Unix milliseconds.
    pub at_ms: u64,
    /// Identifies its differences.
    pub fingerprint: String,
    /// The bill's totals.
    pub bill: BillTotals,
    /// The books' totals.
    pub books: BillTotals,
    /// Explains the gap between the two.
    pub bridge: Vec<BillAdjustment>,
    /// The number of findings of each kind, including those that are not listed.
    pub counts: BTreeMap<String, u64>,
    /// At most 500, differences first.
    pub findings: Vec<BillFinding>,
}

/// A day's totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillTotals {
    /// The number of payments.
    pub payments: u64,
    /// Their sum.
    pub paid: i128,
    /// The number of refunds.
    pub refunds: u64,
    /// Their sum.
    pub refunded: i128,
    /// The provider's fees. The books have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fees: Option<i64>,
    /// Notes about the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

/// What one cause adds to the bill's totals to reach the books'.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillAdjustment {
    /// The cause, such as `booked_on_another_day`.
    pub cause: String,
    /// Added to the payments.
    pub paid: i128,
    /// Added to the refunds.
    pub refunded: i128,
}

/// A listed entry of the bill or the books.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BillFinding {
    /// Its kind, such as `only_there`.
    pub finding: String,
    /// Our ID at the provider.
    pub number: String,
    /// The line in the bill.
    pub line: Option<u32>,
    /// The amount in the bill.
    pub billed: Option<i64>,
    /// The amount in the books.
    pub booked: Option<i64>,
    /// The payment, if the books have it.
    pub transaction_id: Option<String>,
    /// The merchant, if the books have the payment. For `fee`: if only one is concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// For `fee`: the IDs sent to the provider of the first deviating charges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
    /// The finding in words.
    pub text: String,
}

/// `POST /v1/bills/accept`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptBillRequest {
    /// The bill.
    pub id: BillId,
    /// The fingerprint that the operator saw.
    pub fingerprint: String,
    /// The reason, at most 1,000 bytes.
    pub note: String,
}
