//! A provider's quotas: the charges, queries and refunds that each account may send per second.

use crate::faults::RateCounter;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::Duration;

/// The requests that share a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Class {
    /// Orders and barcode payments.
    Charges,
    /// Queries of payments and of refunds.
    Queries,
    /// New refunds.
    Refunds,
    /// Closes, reversals, shares and downloads, which have no quota.
    Other,
}

/// One `--quota`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Quota {
    class: Class,
    per_second: u64,
    /// The account that has this quota, or `None` if each account has it.
    account: Option<String>,
}

impl Quota {
    /// Reads `charges:33` or `refunds:150:1900000109`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected charges:N, queries:N or refunds:N[:ACCOUNT]");
        let mut parts = text.splitn(3, ':');
        let class = match parts.next() {
            Some("charges") => Class::Charges,
            Some("queries") => Class::Queries,
            Some("refunds") => Class::Refunds,
            _ => return Err(usage()),
        };
        let per_second = parts.next().and_then(|number| number.parse().ok()).ok_or_else(usage)?;
        match parts.next() {
            Some("") => Err(usage()),
            account => Ok(Self { class, per_second, account: account.map(str::to_owned) }),
        }
    }
}

/// What each account has used of its quotas in the current second.
#[derive(Default)]
pub(super) struct Usage(HashMap<(Class, String), RateCounter>);

impl Usage {
    /// Counts a request, and returns whether it exceeds a quota. An account's own quota replaces
    /// the general one.
    pub(super) fn exceeds(
        &mut self,
        quotas: &[Quota],
        class: Class,
        account: &str,
        since_start: Duration,
    ) -> bool {
        let applies =
            |it: &&Quota| it.class == class && it.account.as_ref().is_none_or(|id| id == account);
        let quota = quotas.iter().filter(applies).max_by_key(|it| it.account.is_some());
        quota.is_some_and(|quota| {
            let used = self.0.entry((class, account.to_owned())).or_default();
            used.is_over(Some(quota.per_second), since_start)
        })
    }
}

/// A line of `--log-requests`.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoggedRequest {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// The quota that it counts towards.
    pub class: Class,
    /// The order or refund ID that the request names, if any.
    pub id: String,
    /// Whether it was rejected for exceeding the quota, or by `--reject`.
    pub throttled: bool,
}

/// The name of a provider's request log, beside its ledger.
pub fn log_name(kind: &str) -> String {
    format!("{kind}-requests")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_account_and_class_has_its_own_quota_each_second() {
        let quotas = ["charges:1:b", "charges:3", "refunds:0"].map(|it| Quota::parse(it).unwrap());
        let mut usage = Usage::default();
        let mut passed = |class, account, ms| {
            let at = Duration::from_millis(ms);
            (0..5).filter(|_| !usage.exceeds(&quotas, class, account, at)).count()
        };
        assert_eq!(["a", "b", "c"].map(|account| passed(Class::Charges, account, 0)), [3, 1, 3]);
        assert_eq!([999, 1_000].map(|ms| passed(Class::Charges, "a", ms)), [0, 3]);
        let others = [Class::Queries, Class::Refunds, Class::Other];
        assert_eq!(others.map(|class| passed(class, "a", 1_000)), [5, 0, 5]);
        for bad in ["", "33", "charges", "charges:x", "other:1", "charges:1:"] {
            assert!(Quota::parse(bad).is_err(), "{bad}");
        }
    }
}
