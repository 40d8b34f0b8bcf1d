//! Reconciliation: compares a provider's bill with the books (docs/back-office/reconciliation.md).
//!
//! `payswitch reconcile` does that in a process of its own, and only reads the books. The site sees
//! only the files of [`results`], from which [`watch`] raises its alarms, and the [`saved`] reports
//! that the console shows. The [`runner`] starts the command for staff.

mod account;
pub mod compare;
pub mod copies;
pub(crate) mod fetch;
mod files;
pub mod results;
pub mod retention;
mod run;
pub mod runner;
pub mod saved;
mod sellers;
mod store;
pub(crate) mod stored_keys;
pub mod sums;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod uploads;
pub mod watch;

pub use account::{Account, Accounts};
pub use run::{ReconcileError, Reconciler, Report};
pub(crate) use store::unpacked_sha1;

use crate::channel::bill::{Layout, UTC_OFFSET_MIN};
use books::Day;
use std::path::{Path, PathBuf};

const HOUR_MS: u64 = 3_600_000;
/// How many days of bills providers offer: three months.
const LOOKBACK_DAYS: i32 = 92;

/// Where a site keeps bills and results.
pub fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join("bills")
}

/// The provider's file of a day, if it is stored below `bills`.
pub fn stored_bill(bills: &Path, scope: &compare::Scope, day: Day) -> Option<PathBuf> {
    store::stored_path(&bills.join(file_name(scope.layout, &scope.name)), day)
}

/// The time at which providers publish a day's bill: 10:00 on the next day.
fn due_ms(day: Day) -> u64 {
    day.plus(1).local_start_ms(UTC_OFFSET_MIN) + 10 * HOUR_MS
}

/// The latest day whose bill is due.
pub(crate) fn last_due(now_ms: u64) -> Day {
    Day::local(now_ms.saturating_sub(10 * HOUR_MS), UTC_OFFSET_MIN).plus(-1)
}

/// The latest day whose bill is overdue: a whole day has passed since its end.
fn last_overdue(now_ms: u64) -> Day {
    Day::local(now_ms, UTC_OFFSET_MIN).plus(-2)
}

fn days(first: Day, last: Day) -> impl Iterator<Item = Day> {
    (first.0..=last.0).map(Day)
}

/// The name of an account's files.
fn file_name(layout: &Layout, account: &str) -> String {
    format!("{}-{account}", layout.kind)
}
