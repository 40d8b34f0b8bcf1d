//! Uses the books for accepted days without a bill, so that a lost bill does not block a month.

use super::{Bills, StatementQuery, book_totals};
use crate::api::{BookedRow, HolderPart};
use crate::channel::bill::Layout;
use crate::shared::Context;
use crate::shared::request::{ApiError, Query};
use books::{Day, Group};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn is_requested(query: &Query) -> Result<bool, ApiError> {
    Ok(query.flag("accepted_from_books")?.unwrap_or(false))
}

/// Removes such days from `bills`, and returns their rows. An error leaves `bills` unchanged.
pub(super) async fn take(
    site: &Context,
    others: &[u16],
    query: &StatementQuery,
    holders: Vec<&HolderPart>,
    bills: &mut Bills,
) -> Result<Vec<BookedRow>, String> {
    let (mut rows, mut taken) = (Vec::new(), Vec::new());
    for (bill, state) in bills.iter().filter(|(_, state)| state.accepted) {
        let (day, provider, account) = bill;
        let (Some(layout), Ok(date)) = (Layout::of(provider), day.parse::<Day>()) else { continue };
        let Some(signers) = signers(&holders, provider, account) else { continue };
        let span = layout.start_ms(date)..layout.end_ms(date);
        let groups =
            book_totals::of_bill(site, others, query, span, (&signers, &state.channels)).await?;
        let (day, provider, account) = bill.clone();
        rows.extend(by_merchant(
            &BookedRow { day, provider, account, ..Default::default() },
            groups,
        )?);
        taken.push(bill.clone());
    }
    for bill in taken {
        bills.remove(&bill);
    }
    Ok(rows)
}

/// Returns the accounts that a holder's bills cover. Returns `None` for a service provider, whose
/// records are in its sellers' bills and would count twice. Reconciling its day needs no bill.
pub(super) fn signers(
    holders: &[&HolderPart],
    provider: &str,
    account: &str,
) -> Option<BTreeSet<String>> {
    let all = holders.iter().filter(|it| it.provider == provider);
    let own = all.clone().filter(|it| it.account == account).flat_map(|it| it.signers.clone());
    let own = BTreeSet::from_iter(own);
    let has_sellers = all
        .filter(|it| it.account != account)
        .flat_map(|it| &it.signers)
        .any(|it| it.split_once('/').is_some_and(|(partner, _)| own.contains(partner)));
    (!has_sellers && !own.is_empty()).then_some(own)
}

fn by_merchant(empty: &BookedRow, groups: Vec<Group>) -> Result<Vec<BookedRow>, String> {
    let mut rows = BTreeMap::new();
    for group in groups.into_iter().filter(|it| it.paid + it.refunded > 0) {
        let mch = group.group.unwrap_or_default();
        let row = rows.entry(mch.clone()).or_insert_with(|| BookedRow { mch, ..empty.clone() });
        row.payments += group.paid_count;
        row.refunds += group.refund_count;
        row.paid = book_totals::add(row.paid, group.paid)?;
        row.refunded = book_totals::add(row.refunded, group.refunded)?;
    }
    Ok(rows.into_values().collect())
}
