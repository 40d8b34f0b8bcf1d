//! Searches the merchants, and shows one with its accounts and today's usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::engine::settings::Owner;
use protocol::id::MchId;
use switch_http::assets::CURRENCIES;

use super::engines::Engines;
use crate::admin::api::{
    AccountView, DayUse, FoundStore, MerchantInUse, MerchantPage, MerchantView,
};
use crate::admin::control::ControlError;
use crate::admin::merchants::MerchantSearch;
use crate::clock;
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Kind, codes, stores};
use crate::engine::{AccountUse, DailyUse, Engine};

/// The number of merchants scanned per read. The worker serves payments between reads.
const BATCH: usize = 2048;
/// The batch size in a search for stores, of which each merchant may have hundreds.
const STORE_SEARCH_BATCH: usize = 256;

/// Returns one page of the matching merchants, sorted by ID.
///
/// # Errors
/// The site is stopping.
pub async fn page(engines: Engines, search: MerchantSearch) -> Result<MerchantPage, ControlError> {
    let search = Arc::new(search);
    let mut ids = Vec::new();
    for shard in 0..engines.shards {
        let count = engines.read(shard, Engine::merchant_count).await?;
        for first in (0..count).step_by(BATCH) {
            let search = Arc::clone(&search);
            ids.extend(
                engines.read(shard, move |engine| search_batch(engine, first, &search)).await?,
            );
        }
    }
    let total = ids.len() as u64;
    let next = retain_page(&mut ids, &search).map(|last| last.to_string());
    let mut merchants = Vec::new();
    for shard in 0..engines.shards {
        let in_shard: Vec<_> =
            ids.iter().copied().filter(|id| id.shard(engines.shards) == shard).collect();
        if !in_shard.is_empty() {
            let read = move |engine: &Engine| -> Vec<_> {
                in_shard.iter().filter_map(|mch_id| with_usage(engine, mch_id)).collect()
            };
            merchants.extend(engines.read(shard, read).await?);
        }
    }
    merchants.sort_by(|a, b| a.merchant.id.cmp(&b.merchant.id));
    Ok(MerchantPage { merchants, total, next, utc_offset: None })
}

fn search_batch(engine: &Engine, first: usize, search: &MerchantSearch) -> Vec<MchId> {
    let part: String = folded(&search.text).collect();
    let has_status =
        |merchant: &Merchant| search.status.is_none_or(|it| it == merchant.status_now().into());
    let has_part = |text: &str| match search.exact {
        true => folded(text).eq(part.chars()),
        false => contains(text, &part),
    };
    engine.merchant_ids(first..first + BATCH, has_status, has_part)
}

/// Returns up to `limit` stores whose name contains `text`. Shorter names come first, so exact
/// matches lead.
///
/// # Errors
/// The site is stopping.
pub async fn find_stores(
    engines: Engines,
    text: String,
    limit: usize,
) -> Result<Vec<FoundStore>, ControlError> {
    let (part, mut found) = (String::from_iter(folded(&text)), Vec::new());
    for shard in 0..engines.shards {
        let count = engines.read(shard, Engine::merchant_count).await?;
        for first in (0..count).step_by(STORE_SEARCH_BATCH) {
            let part = part.clone();
            let read = move |engine: &Engine| {
                let merchants = engine.merchants_from(first).take(STORE_SEARCH_BATCH);
                Vec::from_iter(merchants.flat_map(|it| stores_of(it, &part)))
            };
            found.extend(engines.read(shard, read).await?);
            found.sort_by_key(|store| store.name.chars().count());
            found.truncate(limit);
        }
    }
    Ok(found)
}

/// A store has a shopkeeper's page, a collection code, or both.
fn stores_of(Merchant { mch_id, settings, .. }: &Merchant, part: &str) -> Vec<FoundStore> {
    let pages = stores::list(settings).map(|it| it.name.to_owned());
    // Parsing every code would dominate the scan.
    let codes = settings.of(Kind::Code).filter(|it| contains(it.value, part));
    let names = pages.chain(codes.filter_map(codes::Code::read).map(|it| it.terms.store));
    let names = BTreeSet::from_iter(names.filter(|it| !it.is_empty() && contains(it, part)));
    names.into_iter().map(|name| FoundStore { mch_id: mch_id.to_string(), name }).collect()
}

/// Folds case, and the full-width forms that Chinese input methods produce.
fn folded(text: &str) -> impl Iterator<Item = char> {
    text.chars().map(|character| match character {
        '\u{ff01}'..='\u{ff5e}' => {
            char::from((u32::from(character) - 0xfee0) as u8).to_ascii_lowercase()
        }
        '\u{3000}' => ' ',
        // Chinese has no case, and the table lookup would dominate the scan.
        '\u{4e00}'..='\u{9fff}' => character,
        _ => character.to_lowercase().next().unwrap_or(character),
    })
}

/// `part` is already folded.
fn contains(text: &str, part: &str) -> bool {
    if text.is_ascii() {
        let is_part = |window: &[u8]| window.eq_ignore_ascii_case(part.as_bytes());
        return part.is_empty() || text.as_bytes().windows(part.len()).any(is_part);
    }
    text.char_indices().any(|(at, _)| {
        let mut rest = folded(&text[at..]);
        part.chars().all(|wanted| rest.next() == Some(wanted))
    })
}

/// Returns the names of those merchants that exist. An unnamed merchant gets an empty string.
///
/// # Errors
/// The site is stopping.
pub async fn names(
    engines: Engines,
    ids: Vec<MchId>,
) -> Result<Vec<(MchId, String)>, ControlError> {
    let mut by_shard = BTreeMap::<u16, Vec<MchId>>::new();
    for id in ids {
        by_shard.entry(id.shard(engines.shards)).or_default().push(id);
    }
    let mut names = Vec::new();
    for (shard, ids) in by_shard {
        let read = move |engine: &Engine| -> Vec<_> {
            let known = ids.iter().filter_map(|id| engine.merchant(id));
            known.map(|it| (it.mch_id, it.name().unwrap_or_default().to_owned())).collect()
        };
        names.extend(engines.read(shard, read).await?);
    }
    Ok(names)
}

/// Keeps the page's IDs, in any order. Returns the page's last ID if more pages follow.
fn retain_page(ids: &mut Vec<MchId>, search: &MerchantSearch) -> Option<MchId> {
    ids.retain(|id| search.after.is_none_or(|after| id.as_bytes() > after.as_bytes()));
    if ids.len() <= search.limit {
        return None;
    }
    let by_text = |a: &MchId, b: &MchId| a.as_bytes().cmp(b.as_bytes());
    let last = *ids.select_nth_unstable_by(search.limit - 1, by_text).1;
    ids.truncate(search.limit);
    Some(last)
}

/// As [`with_usage`], with the currencies that have a route. They would slow a list down.
pub fn with_currencies(engine: &Engine, mch_id: &MchId) -> Option<MerchantInUse> {
    let routed = CURRENCIES.iter().filter(|it| engine.has_checkout_route(mch_id, **it));
    let currencies = routed.map(ToString::to_string).collect();
    Some(MerchantInUse { currencies, ..with_usage(engine, mch_id)? })
}

/// Returns a merchant with its accounts and today's usage.
fn with_usage(engine: &Engine, mch_id: &MchId) -> Option<MerchantInUse> {
    let wall_us = clock::now().wall_us;
    let known = engine.merchant_use(mch_id, wall_us)?;
    let account = |it: &AccountUse| AccountView {
        provider: it.kind.to_string(),
        account: it.account.to_string(),
        own: it.own,
        profile: engine
            .store_profile(Owner::Merchant(*mch_id), &it.account)
            .map(|it| it.owned().into()),
        ..AccountView::default()
    };
    let day = |it: &DailyUse| DayUse {
        currency: it.currency.map(|currency| currency.to_string()).unwrap_or_default(),
        used: it.used,
        daily_cap: it.cap,
    };
    Some(MerchantInUse {
        merchant: MerchantView::at(&known.merchant, wall_us / 1000),
        accounts: known.accounts.iter().map(account).collect(),
        lost_wallets: known.lost_wallets.iter().map(ToString::to_string).collect(),
        currencies: Vec::new(),
        today: known.today.iter().map(day).collect(),
        day_ends_ms: known.day_ends_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_hold_every_id_once_in_byte_order() {
        let all = ["b", "a10", "B", "a2", "a", "c"].map(|id| MchId::parse(id.as_bytes()).unwrap());
        let mut search = MerchantSearch {
            text: String::new(),
            exact: false,
            status: None,
            after: None,
            limit: 2,
        };
        let mut pages = Vec::new();
        loop {
            let mut ids = all.to_vec();
            search.after = retain_page(&mut ids, &search);
            let mut page: Vec<_> = ids.iter().map(ToString::to_string).collect();
            page.sort();
            pages.push(page.join(" "));
            if search.after.is_none() {
                break;
            }
        }
        assert_eq!(pages, ["B a", "a10 a2", "b c"]);
    }
}
