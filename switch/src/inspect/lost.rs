//! Plans and checks the imports of providers' transaction lists, which recover payments lost in a
//! restore. Both steps read all shards, which shard 0 cannot do when it records an import.

use std::collections::{BTreeMap, BTreeSet};

use protocol::id::MchId;

use super::engines::Engines;
use crate::admin::api::{ChannelPlan, ListAccount, RestorePlan};
use crate::admin::control::ControlError;
use crate::engine::{Engine, HistoryKey, LostEntry, RejectKind, Rejection};

/// Returns each channel's open restore window, with its accounts sorted.
///
/// # Errors
/// The site is stopping.
pub async fn plan(engines: Engines) -> Result<RestorePlan, ControlError> {
    let mut plan = engines.read(0, windows).await?;
    for ChannelPlan { channel, covered_ms, accounts, former_accounts, .. } in &mut plan.channels {
        let channel = *channel;
        let former = move |engine: &Engine| Vec::from_iter(engine.former_accounts(channel));
        former_accounts.extend(BTreeSet::from_iter(engines.clone().gather(former).await?));
        let of_shard = move |engine: &Engine| Vec::from_iter(engine.list_accounts(channel));
        let mut all = BTreeSet::from_iter(engines.clone().gather(of_shard).await?);
        let recorded =
            BTreeMap::from_iter(accounts.drain(..).map(|it| (it.account, it.covered_ms)));
        // An account that an import has named still needs its list after its keys are removed.
        let names = BTreeSet::from_iter(all.iter().map(|it| it.0.clone()));
        all.extend(recorded.keys().filter(|it| !names.contains(*it)).map(|it| (it.clone(), None)));
        let common_ms = *covered_ms;
        accounts.extend(all.into_iter().map(|(account, mch_id)| ListAccount {
            covered_ms: recorded.get(&account).map_or(common_ms, |ms| common_ms.max(*ms)),
            account,
            mch: mch_id.map(|it| it.to_string()),
        }));
        *covered_ms = accounts.iter().map(|it| it.covered_ms).min().unwrap_or(common_ms);
    }
    Ok(plan)
}

/// Returns the restore windows as shard 0 has recorded them.
fn windows(engine: &Engine) -> RestorePlan {
    let window = engine.restore_window();
    let account = |(account, covered_ms): (&str, u64)| ListAccount {
        account: account.to_owned(),
        mch: None,
        covered_ms,
    };
    let channels = window.channels().map(|(channel, _)| ChannelPlan {
        channel,
        provider: engine.bill_kind(channel).unwrap_or_default().to_string(),
        covered_ms: window.covered_ms(channel, "").unwrap_or_default(),
        executes_by_ms: engine.lost_charges_end_ms(channel),
        accounts: window
            .recorded_accounts(channel)
            .filter(|it| !engine.is_part_of_bill(channel, it.0))
            .map(account)
            .collect(),
        former_accounts: Vec::new(),
        offers: engine.has_offers(channel),
        importing: window.is_importing(channel),
    });
    RestorePlan {
        since_ms: window.since_ms().unwrap_or_default(),
        offers_end_ms: engine.lost_orders_end_ms(),
        channels: channels.collect(),
    }
}

/// Returns for each row the entry to record, or why it could never match a payment. `accounts` are
/// the former card accounts.
///
/// # Errors
/// The channel accepts no import, or the history cannot be read.
pub async fn check(
    engines: Engines,
    channel: u16,
    rows: Vec<(LostEntry, Option<MchId>)>,
    mut accounts: BTreeSet<String>,
) -> Result<Vec<Result<LostEntry, Rejection>>, ControlError> {
    let check_rows = move |engine: &Engine| {
        engine.check_import(channel)?;
        let check = |(entry, mch_id): (LostEntry, _)| {
            let changed = engine.order_with_other_amount(channel, &entry);
            engine.check_entry(channel, &entry).map(|_| (entry, mch_id, changed))
        };
        let rows = Vec::from_iter(rows.into_iter().map(check));
        Ok::<_, Rejection>((engine.is_card_channel(channel), rows))
    };
    let (is_card, rows) = engines.read(0, check_rows).await??;
    let entries = || rows.iter().flatten().map(|(entry, ..)| entry);
    if is_card && entries().any(|it| !it.account.is_empty()) {
        accounts.extend(engines.clone().gather(move |it| it.card_accounts(channel)).await?);
    }
    let charges = entries().filter(|it| !it.is_refund && it.amount > 0);
    let charged: BTreeSet<_> = charges.filter_map(|it| it.order).collect();
    let mut results = Vec::new();
    for row in rows {
        results.push(match row {
            Err(why) => Err(RejectKind::Invalid.because(why)),
            // A removal may concern a stored entry that today's checks would reject.
            Ok((entry, ..)) if entry.amount == 0 => Ok(entry),
            Ok((entry, _, Some(order))) if !is_card => check_amount(&engines, order, entry).await?,
            Ok((entry, ..)) if !is_card => Ok(entry),
            Ok((entry, ..)) if !is_prefix_of_any(&entry.account, &accounts) => {
                let why = "account: no terminal of the channel begins so. Correct it, with any \
                           leading zeros, or empty it";
                Err(RejectKind::Invalid.because(why))
            }
            Ok((entry @ LostEntry { order: Some(order), .. }, Some(mch_id), _)) => {
                let has_charge = charged.contains(&order);
                let read = move |it: &Engine| it.check_card_order(&mch_id, entry, has_charge);
                engines
                    .read_payment(mch_id.shard(engines.shards), HistoryKey::Digest(order), read)
                    .await?
            }
            Ok((entry, ..)) => Ok(entry),
        });
    }
    Ok(results)
}

/// Checks the amount in every shard, because a wallet's entry does not name its merchant.
async fn check_amount(
    engines: &Engines,
    order: [u8; 16],
    entry: LostEntry,
) -> Result<Result<LostEntry, Rejection>, ControlError> {
    let amount = entry.amount;
    for shard in 0..engines.shards {
        let read = move |it: &Engine| it.check_adopted_amount(order, amount);
        if let Err(why) = engines.read_payment(shard, HistoryKey::Digest(order), read).await? {
            return Ok(Err(why));
        }
    }
    Ok(Ok(entry))
}

fn is_prefix_of_any(prefix: &str, accounts: &BTreeSet<String>) -> bool {
    prefix.is_empty()
        || accounts.range(prefix.to_owned()..).next().is_some_and(|it| it.starts_with(prefix))
}
