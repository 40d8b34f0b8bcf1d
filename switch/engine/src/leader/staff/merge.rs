//! Combines the fields that an operator has given with a merchant's existing entry.

use crate::merchant::{Amounts, Limits, LimitsChange, Merchant};

/// The fields that a new entry states. The others keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Given {
    /// Whether it states the status.
    pub status: bool,
    /// Whether it states the keys.
    pub keys: bool,
    /// Whether it states the allowed gateways.
    pub gateways: bool,
    /// Whether it states the allowed addresses.
    pub addresses: bool,
    /// The limits that it states.
    pub limits: Vec<LimitsChange>,
}

impl Given {
    /// The entry to record: the given fields of `new`, and the others of `known`.
    pub(super) fn merge(&self, known: &Merchant, new: &Merchant) -> Merchant {
        let source = |is_given| if is_given { new } else { known };
        Merchant {
            status: source(self.status).status,
            keys: source(self.keys).keys.clone(),
            gateways: source(self.gateways).gateways.clone(),
            addresses: source(self.addresses).addresses.clone(),
            limits: known.limits.clone().with(&self.limits),
            ..new.clone()
        }
    }
}

/// The changes that recreate a merchant's temporary limits, each with its end.
pub(super) fn temporary_changes(merchant: &Merchant, now_ms: u64) -> Vec<(LimitsChange, u64)> {
    let (mut changes, mut next) = (Vec::new(), &merchant.limits);
    for it in merchant.temporary.iter().rev().filter(|it| it.until_ms > now_ms) {
        changes
            .extend(difference(next, &it.limits).into_iter().map(|change| (change, it.until_ms)));
        next = &it.limits;
    }
    changes
}

/// The changes that turn one set of limits into another with the same offset.
fn difference(from: &Limits, to: &Limits) -> Vec<LimitsChange> {
    let rate = |of: fn(&Limits) -> u32| Some(of(to)).filter(|rate| *rate != of(from));
    let amount = |of: fn(&Limits) -> i64| Some(of(to)).filter(|amount| *amount != of(from));
    let mut changes = vec![LimitsChange {
        pay_per_minute: rate(|it| it.pay_per_minute),
        query_per_minute: rate(|it| it.query_per_minute),
        refund_per_minute: rate(|it| it.refund_per_minute),
        burst: rate(|it| it.burst),
        amounts: Amounts {
            daily_cap: amount(|it| it.daily_cap),
            single_max: amount(|it| it.single_max),
            second_signature_from: amount(|it| it.second_signature_from),
        },
        ..LimitsChange::default()
    }];
    changes.retain(|it| *it != LimitsChange::default());
    let added = to.overrides.iter().filter(|it| from.own(it.0) == Amounts::default());
    for &(currency, _) in from.overrides.iter().chain(added) {
        let (old, new) = (from.own(currency), to.own(currency));
        // Only a change that clears the currency's amounts can remove one.
        let clear_overrides = new.or(old) != new;
        let changed = |of: fn(Amounts) -> Option<i64>| {
            of(new).filter(|_| clear_overrides || of(new) != of(old))
        };
        let amounts = Amounts {
            daily_cap: changed(|it| it.daily_cap),
            single_max: changed(|it| it.single_max),
            second_signature_from: changed(|it| it.second_signature_from),
        };
        if old != new {
            let currency = Some(currency);
            changes.push(LimitsChange { amounts, currency, clear_overrides, ..Default::default() });
        }
    }
    changes
}
