//! Converts the file's settings to the engine's: microseconds and parsed ids.

use super::{ChannelSection, Config};
use crate::channel::iso8583::PURCHASE;
use crate::engine::config::{ChannelConfig, EngineConfig, Rules};
use protocol::code::Method;
use protocol::id::ShortText;
use protocol::money::Currency;

/// The longest that a request to a provider waits for its site's lease, in microseconds. It is
/// added to the time for which a request may be in flight.
pub const LEASE_WAIT_US: u64 = 500_000;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const HOUR: u64 = 3_600_000_000;
/// How long a payment loaded from history stays in memory. Clients often query it again soon.
const HISTORY_CACHE_US: u64 = 10 * SECOND;
/// The most backlogged events that all shards together send at a time.
const EVENT_BATCHES_MAX: usize = 16_384;
/// The delivery attempts that all shards keep together.
const WEBHOOK_ATTEMPTS_MAX: usize = 200_000;
/// The open payments that a new leader resumes per step. All shards may step in one turn.
const LEADER_CHANGE_BATCH: usize = 512;
const SLOW_POLL_MS: u64 = 300_000;
/// The most refunds in flight on one card channel, per shard.
const CARD_REFUNDS_MAX: u32 = 128;

impl ChannelSection {
    fn slow_poll_us(&self) -> u64 {
        let is_faster = self.payer_plan_ms.iter().all(|delay| *delay < SLOW_POLL_MS);
        if is_faster && !self.sets_payer_plan { SLOW_POLL_MS * MS } else { 0 }
    }

    /// A native channel's connections are multiplexed, so they limit nothing. A card channel's
    /// connections go to its vault.
    fn bulk_in_flight_max(&self) -> u32 {
        match (&self.cards, self.product()) {
            (Some(_), _) => CARD_REFUNDS_MAX,
            (None, Some(_)) => u32::from(self.connections) / 2,
            (None, None) => u32::MAX,
        }
    }
}

impl Config {
    /// The settings of `shard`'s engine.
    pub fn engine(&self, shard: u16) -> EngineConfig {
        let engine = &self.engine;
        EngineConfig {
            shard,
            cell: self.cell,
            sync_wait_us: engine.sync_wait_ms * MS,
            orders_max: engine.orders_max_per_shard,
            history_cache_us: HISTORY_CACHE_US,
            verifies_copies: false,
            waiters_per_order_max: engine.waiters_per_order_max,
            refunds_per_order_max: engine.refunds_per_order_max,
            refund_window_us: engine.refund_window_h * HOUR,
            reverse_window_us: engine.reverse_window_h * HOUR,
            expire_max_us: engine.expire_max_h * HOUR,
            outbox_max: engine.outbox_max_per_shard as usize,
            event_retry_us: engine.event_retry_ms.unwrap_or(0) * MS,
            event_tries_max: engine.event_tries_max.unwrap_or(0),
            event_batch_max: (EVENT_BATCHES_MAX / usize::from(self.shards)).min(1_024),
            webhook_attempts_max: WEBHOOK_ATTEMPTS_MAX / usize::from(self.shards),
            leader_change_batch: LEADER_CHANGE_BATCH,
            gateways: self
                .gateways
                .iter()
                .map(|gateway| ShortText::new(gateway.name.as_bytes()).unwrap_or_default())
                .collect(),
            checkout_gateways: self
                .gateways
                .iter()
                .filter(|it| it.checkout_events)
                .map(|it| it.id)
                .collect(),
            utc_offset_min: self.books.as_ref().map_or(0, |books| books.utc_offset_min),
            channels: self.channels.iter().map(|section| self.channel(section)).collect(),
            routes: self.routes.iter().map(super::routes::rule).collect(),
            default_route: self.default_route.clone(),
        }
    }

    fn channel(&self, section: &ChannelSection) -> ChannelConfig {
        // A deposed leader may keep sending until its lease ends. A request may then wait in the
        // queue to the channel's link, and again for the link's writer.
        let lease_us = if self.sites.len() > 1 { self.timing().lease_max_us() } else { 0 };
        let local_us = lease_us + LEASE_WAIT_US + section.link_idle_ms() * MS;
        let life_us = section.max_msg_life_ms * MS;
        let channel = ChannelConfig {
            id: section.id,
            name: section.logged_name(),
            // A repeated charge could not carry the payer's details.
            idempotent_pay: section.idempotent_pay && !section.details,
            takes_payer_details: section.details,
            queryable: section.queryable,
            reversible: section.reversible,
            fence_on_cancel: section.fence_on_cancel,
            max_msg_life_us: if life_us == 0 { 0 } else { life_us + local_us },
            reply_timeout_us: section.reply_timeout_ms * MS,
            reply_grace_us: section.reply_grace_ms * MS,
            first_query_after_us: section.first_query_after_ms * MS,
            query_plan_us: section.query_plan_ms.iter().map(|delay| delay * MS).collect(),
            payer_plan_us: section.payer_plan_ms.iter().map(|delay| delay * MS).collect(),
            slow_poll_us: section.slow_poll_us(),
            reverse_after_us: section.reverse_after_ms * MS,
            authorise_max_us: section.authorise_max_h * HOUR,
            sharing: section.sharing,
            share_after_us: section.share_after_ms * MS,
            in_doubt_alarm_us: section.in_doubt_alarm_ms * MS,
            manual_after_us: section.manual_after_ms * MS,
            in_flight_max: section.in_flight_max,
            bulk_in_flight_max: section.bulk_in_flight_max(),
            resolver_per_second: section.resolver_per_second,
            refund_plan_us: section.refund_plan_ms.iter().map(|delay| delay * MS).collect(),
            rules: Rules { hashed_refund_ids: section.hashed_refund_ids, ..Rules::NATIVE },
            provider: None,
        };
        let keys = section.keys.display().to_string();
        match (&section.cards, section.product()) {
            (Some(cards), _) => channel.for_cards(
                &section.accounts_key(),
                &PURCHASE.contract,
                cards.engine(self.shards),
                keys,
            ),
            (None, Some(product)) => {
                let mut contract = product.contract;
                if let Some(within_ms) = section.executes_within_ms {
                    contract.rules.executes_within_us = within_ms * MS;
                }
                channel.under_contract(&section.accounts_key(), &contract, keys)
            }
            (None, None) => channel,
        }
    }
}

pub(super) fn method(name: &str) -> Option<Method> {
    Method::ALL.iter().copied().find(|method| method.name() == name)
}

/// Parses an ISO 4217 currency code.
pub(super) fn currency(code: &str) -> Option<Currency> {
    let currency = Currency::new(code.as_bytes().try_into().ok()?)?;
    currency.exponent().map(|_| currency)
}
