//! Takes accepted days without a bill from the books, so that one lost bill blocks no month.

use super::{Bills, StatementQuery, used};
use crate::api::{BookedRow, HolderPart};
use crate::channel::bill::Layout;
use crate::shared::Context;
use crate::shared::request::{Query, Refusal};
use books::{Day, Group};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn is_requested(query: &Query) -> Result<bool, Refusal> {
    Ok(query.flag("accepted_from_books")?.unwrap_or(false))
}

/// Removes those days from `bills`, and returns their rows. An error leaves `bills` unchanged.
pub(super) async fn take(
    site: &Context,
    others: &[u16],
    query: &StatementQuery,
    holders: Vec<&HolderPart>,
    bills: &mut Bills,
) -> Result<Vec<BookedRow>, String> {
    let (mut rows, mut taken) = (Vec::new(), Vec::new());
    for (bill, state) in bills.iter().filter(|(_, state)| state.accepted) {
        let (day, service, account) = bill;
        let (Some(layout), Ok(date)) = (Layout::of(service), day.parse::<Day>()) else { continue };
        let Some(signers) = signers(&holders, service, account) else { continue };
        let span = layout.start_ms(date)..layout.end_ms(date);
        let groups = used::of_bill(site, others, query, span, (&signers, &state.channels)).await?;
        let (day, service, account) = bill.clone();
        rows.extend(by_merchant(
            &BookedRow { day, service, account, ..Default::default() },
            groups,
        )?);
        taken.push(bill.clone());
    }
    for bill in taken {
        bills.remove(&bill);
    }
    Ok(rows)
}

/// The accounts that a holder's bills cover. `None`: it is a service provider, whose records are in
/// its sellers' bills and would count twice. Reconciling its day needs no bill.
pub(super) fn signers(
    holders: &[&HolderPart],
    service: &str,
    account: &str,
) -> Option<BTreeSet<String>> {
    let all = holders.iter().filter(|it| it.service == service);
    let own = all.clone().filter(|it| it.account == account).flat_map(|it| it.signers.clone());
    let own = BTreeSet::from_iter(own);
    let has_sellers = all
        .filter(|it| it.account != account)
        .flat_map(|it| &it.signers)
        .any(|it| it.split_once('/').is_some_and(|(provider, _)| own.contains(provider)));
    (!has_sellers && !own.is_empty()).then_some(own)
}

fn by_merchant(empty: &BookedRow, groups: Vec<Group>) -> Result<Vec<BookedRow>, String> {
    let mut rows = BTreeMap::new();
    for group in groups.into_iter().filter(|it| it.paid + it.refunded > 0) {
        let mch = group.group.unwrap_or_default();
        let row = rows.entry(mch.clone()).or_insert_with(|| BookedRow { mch, ..empty.clone() });
        row.payments += group.paid_count;
        row.refunds += group.refund_count;
        row.paid = used::add(row.paid, group.paid)?;
        row.refunded = used::add(row.refunded, group.refunded)?;
    }
    Ok(rows.into_values().collect())
}
