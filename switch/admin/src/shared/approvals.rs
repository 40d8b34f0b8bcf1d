//! Two-person approval: a change takes effect once two operators have requested it.
//!
//! Proposals are kept in the leader's memory, so a restart or failover discards them.

use super::Context;
use super::request::{ApiError, json};
use crate::api::Approval;
use crate::auth::session::now_ms;
use crate::auth::staff::{self, Person};
use crate::engine::settings::Settings;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::id::ShortText;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a proposal waits for the second operator.
pub(crate) const PROPOSAL_TTL: Duration = Duration::from_secs(15 * 60);

const PROPOSALS_MAX: usize = 10_000;

/// At most one open proposal `V` for each subject `K`.
pub(crate) struct Approvals<K, V>(Mutex<HashMap<K, Proposal<V>>>);

#[derive(Clone)]
pub(crate) struct Proposal<V> {
    pub(crate) change: V,
    pub(crate) operator: ShortText,
    expires: Instant,
}

/// The current time and staff list, which decide whether a proposal is still valid.
pub(crate) struct Validity {
    now: Instant,
    settings: Option<Settings>,
}

impl Validity {
    pub(crate) fn current(site: &Context) -> Self {
        let settings = site.control.cluster_settings().map(|(settings, _)| settings);
        Self { now: Instant::now(), settings }
    }

    /// Whether a proposal's author is an operator and has not been disabled since making it. A
    /// proposal may come from a stolen key, so re-enabling its author must not revive it.
    pub(crate) fn is_valid(&self, author: ShortText, expires: Instant) -> bool {
        let age = PROPOSAL_TTL.saturating_sub(expires.saturating_duration_since(self.now));
        let made_ms = now_ms().saturating_sub(age.as_millis() as u64);
        self.settings.as_ref().is_some_and(|settings| {
            staff::is_operator(settings, author)
                && Person::named(author.as_str(), settings).disabled_ms < made_ms
        })
    }
}

impl<K, V> Default for Approvals<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash, V: Clone + PartialEq> Approvals<K, V> {
    /// If another operator has proposed this change, ends that proposal and returns the operator.
    /// Otherwise the change becomes the subject's proposal.
    pub(crate) fn submit(
        &self,
        request: (K, V),
        operator: ShortText,
        validity: &Validity,
    ) -> Result<Option<ShortText>, ApiError> {
        Ok(self.confirm(request, operator, validity)?.map(|first| first.operator))
    }

    /// As [`Self::submit`], but returns the whole proposal.
    pub(crate) fn confirm(
        &self,
        (subject, change): (K, V),
        operator: ShortText,
        validity: &Validity,
    ) -> Result<Option<Proposal<V>>, ApiError> {
        let mut open = self.lock_valid(validity);
        if let Some(first) = open.remove(&subject)
            && first.operator != operator
            && first.change == change
        {
            return Ok(Some(first));
        }
        if open.len() >= PROPOSALS_MAX {
            let message = "too many proposals are open";
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", message));
        }
        open.insert(subject, Proposal { change, operator, expires: validity.now + PROPOSAL_TTL });
        Ok(None)
    }

    /// The open proposals about these subjects, in any order.
    pub(crate) fn list(
        &self,
        is_wanted: impl Fn(&K) -> bool,
        validity: &Validity,
    ) -> Vec<(K, Proposal<V>)> {
        let open = self.lock_valid(validity);
        let wanted = open.iter().filter(|(subject, _)| is_wanted(subject));
        wanted.map(|(subject, proposal)| (subject.clone(), proposal.clone())).collect()
    }

    fn lock_valid(&self, validity: &Validity) -> MutexGuard<'_, HashMap<K, Proposal<V>>> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, proposal| {
            proposal.expires > validity.now
                && validity.is_valid(proposal.operator, proposal.expires)
        });
        open
    }
}

/// The response to the first operator.
pub(crate) fn pending(change: &str) -> Response {
    let done = pending_text(change, false);
    (StatusCode::ACCEPTED, json(&Approval { done, pending: true })).into_response()
}

pub(crate) fn pending_text(change: &str, survives_failover: bool) -> String {
    let minutes = PROPOSAL_TTL.as_secs() / 60;
    let caveat = if survives_failover { "" } else { "; a failover discards the proposal" };
    format!(
        "proposed: {change}. A second operator must confirm it within {minutes} minutes{caveat}"
    )
}

/// The response once the change is in effect.
pub(crate) fn in_effect(done: String) -> Response {
    json(&Approval { done, pending: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::settings::{Change, Kind};

    #[test]
    fn enabling_an_operator_does_not_revive_their_proposals() {
        let mut entry = serde_json::to_value(Person::default()).unwrap();
        entry["disabled_ms"] = (now_ms() - PROPOSAL_TTL.as_millis() as u64 / 2).into();
        let change = Change::set(Kind::Staff, "anna", &entry.to_string(), b"");
        let at =
            Validity { now: Instant::now(), settings: Some(Settings::default().with(&[change])) };
        let is_valid = |left| at.is_valid(ShortText::new(b"anna").unwrap(), at.now + left);
        assert_eq!([PROPOSAL_TTL / 10, PROPOSAL_TTL].map(is_valid), [false, true]);
    }

    #[test]
    fn only_another_operator_confirms_the_same_change_in_time_and_once() {
        let [anna, ben] = ["anna", "ben"].map(|name| ShortText::new(name.as_bytes()).unwrap());
        let (approvals, now) = (Approvals::<u8, char>::default(), Instant::now());
        for (request, operator, at, first) in [
            ((1, 'a'), anna, now, None),
            ((1, 'a'), anna, now, None),
            ((2, 'a'), ben, now, None),
            ((1, 'b'), ben, now, None),
            ((1, 'b'), anna, now, Some(ben)),
            ((1, 'b'), anna, now, None),
            ((1, 'b'), ben, now + PROPOSAL_TTL, None),
        ] {
            let at = Validity { now: at, settings: Some(Settings::default()) };
            assert_eq!(approvals.submit(request, operator, &at).unwrap(), first, "{request:?}");
        }
    }
}
