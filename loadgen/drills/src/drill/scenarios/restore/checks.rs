//! Checks the guarantees of a restore, for one payment at a time.
//!
//! A *lost* payment is newer than the backup. The new cluster *adopts* it (records it again) from
//! its provider. During the *hold*, until operators resume the cluster, no money may move. `moved`
//! is what the provider has charged and refunded for a sale, and `FollowUp` is its shop's next
//! request.

use super::ledgers::{Movement, count, net};
use super::operators::{ADOPTED, Findings};
use super::shops::{EARLY_REFUND, FollowUp, LATE_REFUND, Sale};
use serde::Serialize;
use std::fmt::Debug;

/// Failures of each check that are printed.
const PRINTED_MAX: u64 = 5;

/// How many payments a check applied to, and how many failed it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(in crate::drill) struct Check {
    pub(in crate::drill) of: u64,
    pub(in crate::drill) failed: u64,
}

impl Check {
    pub(super) fn count(&mut self, evidence: &dyn Debug, holds: bool) {
        self.of += 1;
        self.failed += u64::from(!holds);
        if !holds && self.failed <= PRINTED_MAX {
            println!("   a payment fails a check: {evidence:?}");
        }
    }
}

/// The drill's figures, and the results of all checks.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(in crate::drill) struct RestoreReport {
    /// The age of the shipped copy when shipping was cut: what a sudden disaster loses.
    pub(in crate::drill) lag_s: Option<f64>,
    /// Its age when the sites were killed.
    pub(super) lost_s: Option<f64>,
    /// From the start of the restore to the first new wallet payment, before any import.
    pub(in crate::drill) resumed_s: Option<f64>,
    pub(super) payments_kept: Check,
    pub(super) refunds_kept: Check,
    pub(super) lost_found: Check,
    pub(super) codes_found: Check,
    held: Check,
    pub(super) states_true: Check,
    refunds_true: Check,
    pub(super) charges_kept: Check,
    charges_listed: Check,
    refunds_listed: Check,
    others_unlisted: Check,
    charged_once: Check,
    refunded_once: Check,
}

impl RestoreReport {
    /// Each check, with what its failure means.
    pub(in crate::drill) fn checks(self) -> [(&'static str, Check); 13] {
        [
            ("acknowledged payment lost or changed", self.payments_kept),
            ("acknowledged refund lost", self.refunds_kept),
            ("lost payment reported as unpaid", self.lost_found),
            ("lost offer of a code paid, but not recorded", self.codes_found),
            ("money moved during the hold", self.held),
            ("final state that contradicts the provider", self.states_true),
            ("refund that contradicts the provider", self.refunds_true),
            ("paid order refunded or reversed", self.charges_kept),
            ("lost wallet charge missed by reconciliation", self.charges_listed),
            ("lost wallet refund missed by reconciliation", self.refunds_listed),
            ("intact payment flagged by reconciliation", self.others_unlisted),
            ("retried payment charged twice", self.charged_once),
            ("retried refund paid twice", self.refunded_once),
        ]
    }

    /// Checks, just before the resume, that the hold has let no request about a sale move money.
    pub(super) fn check_held(&mut self, sale: &Sale, moved: &[Movement]) {
        let holds = match sale.follow_up() {
            _ if sale.is_new => moved.is_empty(),
            FollowUp::Refund => count(moved, -LATE_REFUND) == 0,
            FollowUp::Close | FollowUp::Reverse if sale.paid_ms.is_some() => net(moved) > 0,
            _ => return,
        };
        self.held.count(&(sale, moved), holds);
    }

    /// Checks that reconciliation reports what was lost, as `only_there` (only in the bill) or as
    /// adopted, and nothing else. The backup has everything until `end_ms`, and nothing after
    /// `cut_ms`.
    pub(super) fn check_findings(
        &mut self,
        sale: &Sale,
        moved: &[Movement],
        findings: &Findings,
        end_ms: u64,
        cut_ms: u64,
    ) {
        let found = Vec::from_iter(moved.iter().map(|it| (it, findings.get(&it.id))));
        let evidence = &(sale, &found);
        let listed = |amount: i64| {
            let classes = found.iter().filter(|it| it.0.amount == amount).filter_map(|it| it.1);
            classes.filter(|class| *class == "only_there" || *class == ADOPTED).count() as i64
        };
        // The other shops' requests make the new cluster adopt their lost payments.
        if sale.follow_up() == FollowUp::AfterImport {
            let active = active_charges(sale, moved);
            if sale.began_ms > cut_ms && active > 0 {
                self.charges_listed.count(evidence, listed(sale.amount()) >= active);
            }
            if sale.refund_began_ms > Some(cut_ms) && count(moved, -EARLY_REFUND) > 0 {
                self.refunds_listed.count(evidence, listed(-EARLY_REFUND) == 1);
            }
        }
        let final_ms = match sale.follow_up() {
            FollowUp::Reverse | FollowUp::Refund => None,
            FollowUp::RetryRefund | FollowUp::AfterImport => sale.refunded_ms,
            _ => sale.paid_ms,
        };
        if final_ms.is_some_and(|final_ms| final_ms < end_ms) {
            self.others_unlisted.count(evidence, found.iter().all(|it| it.1.is_none()));
        }
    }

    /// Checks that only a shop undoes a charge that was in effect `before` the restore.
    pub(super) fn check_kept(&mut self, sale: &Sale, before: &[Movement], moved: &[Movement]) {
        if active_charges(sale, before) > 0 && !sale.is_cancelled {
            self.charges_kept.count(&(sale, before, moved), active_charges(sale, moved) > 0);
        }
    }

    /// Checks every response that a shop received. The backup has everything until `end_ms`.
    pub(super) fn check_sale(&mut self, sale: &Sale, moved: &[Movement], end_ms: u64) {
        let evidence = &(sale, moved);
        let active = active_charges(sale, moved);
        self.charged_once.count(evidence, active <= 1);
        let is_paid = sale.paid_ms.is_some() && !sale.is_cancelled;
        if sale.paid_ms.is_some_and(|paid_ms| paid_ms < end_ms) {
            self.payments_kept
                .count(evidence, sale.transactions.len() == 1 && !sale.reported_unpaid);
        } else if is_paid && !sale.is_new {
            self.lost_found.count(evidence, !sale.reported_unpaid);
        }
        if is_paid {
            self.states_true.count(evidence, active == 1);
        }
        if sale.reported_unpaid {
            self.states_true.count(evidence, net(moved) == 0);
        }
        for (amount, outcomes) in &sale.refunds {
            let has_moved = count(moved, -amount) > 0;
            self.refunds_true.count(evidence, outcomes.iter().all(|it| *it == has_moved));
        }
        if moved.iter().any(|it| it.amount < 0) {
            let is_once = [EARLY_REFUND, LATE_REFUND].iter().all(|it| count(moved, -it) <= 1);
            self.refunded_once.count(evidence, is_once && net(moved) >= 0);
        }
    }
}

/// The charges that are neither reversed nor fully refunded.
fn active_charges(sale: &Sale, moved: &[Movement]) -> i64 {
    count(moved, sale.amount()) as i64 - count(moved, -sale.amount()) as i64
}

/// Whether a shop still lacks a response, or the outcome of a charge that the provider keeps.
pub(super) fn is_waiting(sale: &Sale, moved: &[Movement]) -> bool {
    let is_kept = net(moved) > 0 && !sale.reported_unpaid;
    if is_kept && sale.paid_ms.is_none() {
        return true;
    }
    if !sale.is_by_card() {
        return !sale.is_followed_up || is_kept && sale.is_cancelled;
    }
    // A card channel accepts no new purchase or unrecorded refund until
    // the restore's trace number period ends.
    let needs_trace = match sale.follow_up() {
        FollowUp::Refund | FollowUp::RetryRefund | FollowUp::AfterImport | FollowUp::Reverse => {
            true
        }
        _ => moved.is_empty(),
    };
    !(sale.is_followed_up || needs_trace && sale.last == "CHANNEL_UNAVAILABLE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn movements(amounts: &[i64]) -> Vec<Movement> {
        amounts
            .iter()
            .map(|&amount| Movement { id: amount.to_string(), amount, at_ms: 0 })
            .collect()
    }

    fn failures(sale: &Sale, amounts: &[i64]) -> Vec<&'static str> {
        let (moved, mut restored) = (movements(amounts), RestoreReport::default());
        restored.check_kept(sale, &moved[..1], &moved);
        restored.check_held(sale, &moved);
        restored.check_sale(sale, &moved, 10);
        restored.checks().iter().filter(|(_, check)| check.failed > 0).map(|it| it.0).collect()
    }

    #[test]
    fn the_json_has_every_released_key() {
        let json = serde_json::to_value(RestoreReport::default()).unwrap();
        let keys = "payments_kept refunds_kept states_true charges_kept charges_listed \
                    refunds_listed others_unlisted charged_once refunded_once";
        for key in keys.split(' ') {
            assert_eq!(json[key], serde_json::json!({"of": 0, "failed": 0}), "{key}");
        }
    }

    #[test]
    fn reconciliation_must_list_exactly_what_is_lost() {
        let failed = |began_ms: u64, listed: &[&str]| {
            let (refund_began_ms, refunded_ms) = (Some(began_ms), Some(began_ms));
            let sale = Sale { index: 3, began_ms, refund_began_ms, refunded_ms, ..Sale::default() };
            let findings: Findings =
                listed.iter().map(|&id| (id.into(), "only_there".into())).collect();
            let mut all = RestoreReport::default();
            all.check_findings(&sale, &movements(&[1_003, -300]), &findings, 10, 20);
            [all.charges_listed, all.refunds_listed, all.others_unlisted].map(|it| it.failed)
        };
        assert_eq!([failed(9, &[]), failed(21, &["1003", "-300"])], [[0; 3]; 2]);
        assert_eq!(failed(21, &["-300"]), [1, 0, 0]);
        assert_eq!(failed(21, &["1003"]), [0, 1, 0]);
        assert_eq!(failed(9, &["-300"]), [0, 0, 1]);
    }

    #[test]
    fn every_wrong_outcome_and_extra_movement_fails() {
        let transactions = vec!["old".to_owned(), "new".to_owned()];
        let paid = Sale { paid_ms: Some(11), transactions, ..Sale::default() };
        let refunded = Sale { refunds: [(300, vec![true])].into(), ..paid.clone() };
        let denied = Sale { reported_unpaid: true, ..paid.clone() };
        let closed = Sale { is_cancelled: true, ..denied.clone() };
        assert!(failures(&refunded, &[1_000, -300]).is_empty());
        assert!(failures(&closed, &[1_000, -1_000]).is_empty());
        for (sale, amounts, failure) in [
            (&Sale { paid_ms: Some(9), ..paid.clone() }, &[1_000][..], "acknowledged payment"),
            (&Sale { is_new: true, ..paid.clone() }, &[1_000], "money moved during the hold"),
            (&denied, &[1_000], "lost payment reported as unpaid"),
            (&closed, &[1_000], "final state that contradicts"),
            (&paid, &[1_000, -1_000], "final state that contradicts"),
            (&paid, &[1_000, -1_000], "paid order refunded"),
            (&paid, &[1_000, 1_000], "retried payment charged twice"),
            (&refunded, &[1_000], "refund that contradicts"),
            (&refunded, &[1_000, -300, -300], "retried refund paid twice"),
        ] {
            let failures = failures(sale, amounts);
            assert!(failures.iter().any(|it| it.starts_with(failure)), "{failure}: {failures:?}");
        }
    }
}
