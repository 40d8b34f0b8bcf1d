//! Recognises other cells' sales in a WeChat Pay partner's bill, which covers every cell that uses
//! the partner. Their IDs look like ours, so only the sub-merchant tells them apart.

use super::Ledger;
use super::sides::{Owner, Payment, Sides};
use std::collections::HashSet;

/// Returns an account's `PARTNER/SUB_MERCHANT`, if it has both, without any application ID.
pub fn sub_merchant(account: &str) -> Option<&str> {
    let mut slashes = account.match_indices('/').map(|(at, _)| at);
    slashes.next().map(|_| &account[..slashes.next().unwrap_or(account.len())])
}

/// The bill's sub-merchants that this cell never had.
#[derive(Clone, Default)]
pub(super) struct ForeignOwners(HashSet<Owner>);

impl ForeignOwners {
    /// Finds the sub-merchants that are neither among the accounts in the audit trail nor in the
    /// day's records. Both are checked, because a restore can leave a gap in the audit trail.
    pub(super) fn find(sides: &Sides, ledger: &mut dyn Ledger) -> Result<Self, String> {
        let mut owners = sides.sub_merchants();
        for record in &sides.booked {
            owners.remove(&record.owner);
        }
        let known = if owners.is_empty() { None } else { ledger.accounts()? };
        let Some(known) = known else { return Ok(Self::default()) };
        let known: HashSet<_> = known.iter().filter_map(|it| sub_merchant(it)).collect();
        owners.retain(|owner| !known.contains(sides.name(*owner)));
        Ok(Self(owners))
    }

    /// Whether all of a payment's rows are of these owners, and no record was found for it.
    pub(super) fn owns(&self, payment: Payment<'_>) -> bool {
        payment.booked.is_empty() && payment.billed.iter().all(|it| self.0.contains(&it.owner))
    }
}
