//! Counts the secrets and offers that each key-encryption key (KEK) protects. The worker only
//! copies them, and the calling task decrypts.

use super::engines::Engines;
use crate::admin::api::KekUsage;
use crate::admin::control::ControlError;
use crate::clock;
use crate::engine::Engine;
use crate::engine::keys::Slot;
use crate::link::https::offer_token::{is_concealed, original};
use crate::secret::Kek;

/// The number of items to process before yielding to other work.
const BATCH: usize = 128;

/// Returns the usage of each key.
///
/// # Errors
/// The site is stopping.
pub async fn usage(engines: Engines, keys: Vec<Kek>) -> Result<Vec<KekUsage>, ControlError> {
    let mut all = Vec::new();
    for key in &keys {
        let mut usage = KekUsage { check: key.check_value(), ..KekUsage::default() };
        usage.secrets = count_provider_keys(&engines, key).await?;
        for shard in 0..engines.shards {
            usage.secrets += count_secrets(&engines, shard, key).await?;
            add_offers(&engines, shard, key, &mut usage).await?;
        }
        all.push(usage);
    }
    Ok(all)
}

async fn count_secrets(engines: &Engines, shard: u16, key: &Kek) -> Result<usize, ControlError> {
    let mut count = 0;
    for first in (0..engines.read(shard, Engine::merchant_count).await?).step_by(BATCH) {
        let copy = move |it: &Engine| Vec::from_iter(it.merchants_from(first).take(BATCH).cloned());
        let merchants = engines.read(shard, copy).await?;
        count += merchants.iter().map(|it| key.count_secrets(it)).sum::<usize>();
    }
    Ok(count)
}

async fn count_provider_keys(engines: &Engines, key: &Kek) -> Result<usize, ControlError> {
    let (store, mut count) = (engines.read(0, |it| it.stored_keys().clone()).await?, 0);
    for (kind, id) in store.all() {
        for slot in Slot::ALL {
            let version = store.get(kind, id, slot);
            count += usize::from(
                version.is_some_and(|it| key.unwrap_keys(kind, id, it.wrapped).is_ok()),
            );
        }
        tokio::task::yield_now().await;
    }
    Ok(count)
}

async fn add_offers(
    engines: &Engines,
    shard: u16,
    key: &Kek,
    usage: &mut KekUsage,
) -> Result<(), ControlError> {
    let copy = |engine: &Engine| {
        let open = engine.open_offers(clock::now().wall_us / 1000);
        Vec::from_iter(open.filter(|offer| is_concealed(offer)).cloned())
    };
    for batch in engines.read(shard, copy).await?.chunks(BATCH) {
        for offer in batch.iter().filter(|offer| original(key, &offer.text).is_some()) {
            usage.offers += 1;
            usage.offers_until_ms = usage.offers_until_ms.max(offer.until_ms);
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}
