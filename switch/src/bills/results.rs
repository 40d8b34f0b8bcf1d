//! `bills/results/`: one small file per account, with each day's reconciliation result. "The timer"
//! is the scheduled run of `payswitch reconcile`.

use super::compare::Scope;
use super::{LOOKBACK_DAYS, days, file_name, files, last_due, last_overdue};
use crate::admin::api::AcceptedDay;
use crate::config::bills::BillSection;
use books::Day;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The reconciliation results of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Results {
    /// The provider's kind, such as `alipay`.
    #[serde(rename = "service")]
    pub provider: String,
    /// The account to which the bills are issued.
    pub account: String,
    /// The channels that were last specified for the account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub channels: Vec<u16>,
    /// From this day on every bill is expected. The timer's first run sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_from: Option<Day>,
    /// No CSV bill is expected after this day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_to: Option<Day>,
    /// A seller's bills are expected only for these days.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub expected: BTreeSet<Day>,
    /// How many days later than a wallet's bill a CSV bill is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clearing_days: Option<u8>,
    /// The state of the stored keys, unless the timer has seen none or a keys file replaced them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_keys: Option<StoredKeys>,
    /// The days that were compared, or accepted without a bill.
    pub days: BTreeMap<Day, Outcome>,
}

/// What the timer last saw of an account's stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoredKeys {
    /// The cluster has the keys, whether or not they work.
    Present,
    /// No daily bills are expected. If the keys return, the skipped days are expected again.
    Removed,
}

/// One day's reconciliation result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// How many differences the last run found.
    pub differences: u64,
    /// A hash of the differences. Empty if the day was never compared.
    pub fingerprint: String,
    /// Whether a later run may find more.
    pub unfinished: bool,
    /// While another day's bill is needed: when this day becomes overdue, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_from: Option<u64>,
    /// A person's confirmation that these differences, or the missing bill, need no alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<Acceptance>,
    /// Whether the run checked a CSV bill's voids and fee rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_all_rows: bool,
    /// Whether its report has records that no CSV bill had so far.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unbilled: bool,
}

/// Who accepted a day, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    /// The time, in Unix milliseconds.
    pub at: u64,
    /// A member of staff, or the user of the machine.
    pub by: String,
    /// The reason.
    pub note: String,
}

impl From<&AcceptedDay> for Acceptance {
    fn from(AcceptedDay { accepted, .. }: &AcceptedDay) -> Self {
        Self { at: accepted.at_ms, by: accepted.by.clone(), note: accepted.note.clone() }
    }
}

impl Outcome {
    fn is_overdue(&self, now_ms: u64) -> bool {
        self.overdue_from.is_some_and(|from| from <= now_ms) && self.accepted.is_none()
    }

    /// Whether it has differences that nobody has accepted.
    pub fn differs(&self) -> bool {
        self.differences > 0 && self.accepted.is_none()
    }
}

impl Results {
    /// The results' files below `bills`; none if there is no such folder.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn files(bills: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(folder(bills)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut paths = entries.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|it| it == "json"));
        paths.sort();
        Ok(paths)
    }

    /// Reads a results file.
    ///
    /// # Errors
    /// The file is missing or damaged.
    pub fn read(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }

    /// The file of an account.
    pub fn path_of(bills: &Path, scope: &Scope) -> PathBuf {
        Self::path(bills, &file_name(scope.layout, &scope.name))
    }

    pub(super) fn path(bills: &Path, file_name: &str) -> PathBuf {
        folder(bills).join(format!("{file_name}.json"))
    }

    /// Atomically replaces the file at `path`, using a temporary file in `drafts`.
    pub(super) fn write(&self, drafts: &Path, path: &Path) -> io::Result<()> {
        files::replace(drafts, path, &serde_json::to_vec_pretty(self)?)
    }

    /// Records a run. An acceptance holds only for the differences that were accepted.
    pub(super) fn record(&mut self, day: Day, mut outcome: Outcome) -> &Outcome {
        let known = self.days.entry(day).or_default();
        outcome.accepted =
            known.accepted.take().filter(|_| known.fingerprint == outcome.fingerprint);
        *known = outcome;
        known
    }

    /// Adds the days of another account. Of two outcomes, keeps the one that needs more work.
    pub(super) fn merge(&mut self, other: Self) {
        self.expected_from = self.expected_from.into_iter().chain(other.expected_from).min();
        let work = |it: &Outcome| (it.differs(), it.is_overdue(u64::MAX), it.unfinished);
        for (day, outcome) in other.days {
            if self.days.get(&day).is_none_or(|own| work(own) < work(&outcome)) {
                self.days.insert(day, outcome);
            }
        }
    }

    /// The day that a replicated acceptance applies to, unless these results have it already.
    pub(super) fn day_to_accept(&self, logged: &AcceptedDay, now_ms: u64) -> Option<Day> {
        let day: Day = logged.day.parse().ok()?;
        let outcome = self.days.get(&day).cloned().unwrap_or_default();
        if (&self.provider, &self.account, &outcome.fingerprint)
            != (&logged.provider, &logged.account, &logged.fingerprint)
        {
            return None;
        }
        let is_new = match outcome.accepted {
            Some(known) => known != Acceptance::from(logged),
            None => outcome.differences > 0 || self.overdue(now_ms).any(|it| it == day),
        };
        is_new.then_some(day)
    }

    /// The days with differences that nobody has accepted.
    pub fn differing(&self) -> impl Iterator<Item = Day> {
        self.days.iter().filter(|(_, outcome)| outcome.differs()).map(|(day, _)| *day)
    }

    /// The days that should have been decided by now, even if the timer has not run.
    pub fn overdue(&self, now_ms: u64) -> impl Iterator<Item = Day> {
        let undecided = self.days.iter().filter(|(_, it)| it.is_overdue(now_ms)).map(|it| *it.0);
        BTreeSet::from_iter(
            self.missing(last_overdue(now_ms).plus(-self.delay_days())).chain(undecided),
        )
        .into_iter()
    }

    /// Expects the bills of a `[[bills]]` entry, except for days that were pruned.
    pub(super) fn expect_csv_bills(&mut self, section: &BillSection, now_ms: u64) {
        let pruned = self.expected_from.filter(|it| *it <= last_due(now_ms).plus(-LOOKBACK_DAYS));
        self.expected_from = pruned.max(Some(section.from));
        self.expected_to = section.to;
        self.expected.retain(|day| *day >= section.from);
        self.clearing_days = Some(section.due_days());
    }

    pub(super) fn delay_days(&self) -> i32 {
        self.clearing_days.map_or(0, i32::from)
    }

    pub(super) fn keys_removed(&self) -> bool {
        self.stored_keys == Some(StoredKeys::Removed)
    }

    pub(super) fn missing(&self, last: Day) -> impl Iterator<Item = Day> {
        let last = self.expected_to.map_or(last, |to| to.min(last));
        let first = self.expected_from.filter(|_| !self.keys_removed());
        let expected = first.into_iter().flat_map(move |first| days(first, last));
        let expected = BTreeSet::from_iter(expected.chain(self.expected.range(..=last).copied()));
        expected.into_iter().filter(|day| !self.days.contains_key(day))
    }

    /// The days that the timer reconciles, oldest first.
    pub(super) fn days_to_reconcile(&self, now_ms: u64) -> Vec<Day> {
        let again = self.days.iter().filter(|(_, it)| it.unfinished || it.differs());
        let last = last_due(now_ms);
        let mut pending: Vec<_> =
            self.missing(last.plus(-self.delay_days())).chain(again.map(|(day, _)| *day)).collect();
        pending.retain(|day| *day > last.plus(-LOOKBACK_DAYS));
        pending.sort_unstable();
        pending
    }

    /// Forgets old days that need no attention, so that the file stays small.
    pub(super) fn prune(&mut self, now_ms: u64) {
        let oldest = last_due(now_ms).plus(-LOOKBACK_DAYS);
        self.expected.retain(|day| !self.days.contains_key(day));
        let first = self.missing(oldest).next().unwrap_or(oldest);
        self.expected_from = self.expected_from.map(|from| from.max(first));
        self.days.retain(|day, outcome| {
            *day >= first || outcome.differs() || outcome.is_overdue(now_ms)
        });
    }
}

pub(super) fn folder(bills: &Path) -> PathBuf {
    bills.join("results")
}
