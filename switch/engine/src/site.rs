//! What this site knows: routes, the health and capacity of channels, and its copies from shard 0.
//!
//! None of it is replicated, and it outlasts a leadership. This code reads the state and changes
//! only [`Site`]; it calls the leader when a copy from shard 0 changes.

mod breaker;
pub mod capacity;
pub(crate) mod channels;
pub(crate) mod demand;
pub(crate) mod health;
mod late_successes;
pub mod routing;
mod shard0;
pub(crate) mod signers;
mod stalls;

use crate::collections::{Budget, Fifo, Heap};
use crate::config::{ChannelConfig, EngineConfig};
use crate::input::OperationId;
use crate::leader::pay::retries::RetryBudget;
use crate::leader::resolve::{Backlog, FirstSend};
use crate::output::Payer;
use crate::{ChannelNames, Drains, Ended, Engine, Now, RestoreWindow};
use capacity::Capacity;
use channels::fallback_contract;
use demand::Demand;
use health::LinkHealth;
use routing::{RecentSkips, Routes, SkipReason};
use signers::Signers;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The data of one shard at this site.
pub(crate) struct Site {
    pub(crate) shard0: Shard0,
    pub(crate) routes: Arc<Routes>,
    pub(crate) channels: Vec<Channel>,
    /// The settings for payments whose channel cannot be used here.
    fallback_contract: ChannelConfig,
    /// The site-wide capacity, while the worker thread lends it to this shard.
    capacity: Capacity,
    demand: Demand,
    pub(crate) skips: RecentSkips,
    /// The payer details of payments that may still be charged, by sequence. Checkpoints omit them.
    pub(crate) payers: HashMap<u64, Arc<Payer>>,
    /// Successes for open operations that arrived while this replica did not lead.
    pub(crate) late_successes: VecDeque<OperationId>,
    /// The newly final payments and refunds, in the engine that writes the books; otherwise `None`.
    pub(crate) ended: Option<Vec<Ended>>,
    /// The term in which this engine last led.
    pub(crate) last_term: Option<u64>,
    /// That term's requests whose records committed too late for this engine to send them.
    pub(crate) unsent: Vec<FirstSend>,
    /// Responses about payments that do not exist here.
    pub(crate) unmatched: u64,
    /// How far the site clock is known to be behind.
    clock_lag_us: u64,
    /// When the process last resumed after a stall, in monotonic microseconds.
    resumed_at_us: Option<u64>,
    /// Until when a cluster member was unreachable, or `u64::MAX` while one is.
    pub(crate) member_missing_until_us: u64,
}

/// What shard 0 has applied at this site.
#[derive(Clone, Default)]
pub(crate) struct Shard0 {
    pub(crate) names: Arc<ChannelNames>,
    drains: Arc<Drains>,
    /// The time of the worker's current iteration, for maintenance windows, in Unix microseconds.
    wall_us: u64,
    restore: Arc<RestoreWindow>,
    pub(crate) newest_restore: u64,
}

impl Site {
    pub(crate) fn new(config: &EngineConfig) -> Self {
        let channels = config.channels.iter().map(|channel| Channel {
            is_reachable: true,
            name_ok: true,
            backlog: Backlog::new(channel),
            budget: Budget::new(channel.resolver_per_second),
            ..Channel::default()
        });
        Self {
            shard0: Shard0::default(),
            routes: Arc::new(Routes::new(config.routes.clone(), config.default_route.clone())),
            channels: channels.collect(),
            fallback_contract: fallback_contract(),
            capacity: Capacity::default(),
            demand: Demand::default(),
            skips: RecentSkips::default(),
            payers: HashMap::new(),
            late_successes: VecDeque::new(),
            ended: None,
            last_term: None,
            unsent: Vec::new(),
            unmatched: 0,
            clock_lag_us: 0,
            resumed_at_us: None,
            member_missing_until_us: 0,
        }
    }

    /// Takes over from an engine that a checkpoint replaces.
    pub(crate) fn inherit(&mut self, from: &mut Self) {
        for (channel, old) in self.channels.iter_mut().zip(&mut from.channels) {
            (channel.up, channel.is_reachable) = (old.up, old.is_reachable);
            (channel.outage, channel.excused) = (old.outage.clone(), old.excused.clone());
            (channel.health, channel.undrains) = (old.health, old.undrains);
            channel.signers.inherit(&mut old.signers);
        }
        self.demand = std::mem::take(&mut from.demand);
        self.skips = std::mem::take(&mut from.skips);
        (self.shard0, self.routes) = (from.shard0.clone(), Arc::clone(&from.routes));
    }
}

/// One channel at this site. A step-down resets the leader's queues and counts.
#[derive(Default)]
pub(crate) struct Channel {
    pub(crate) up: bool,
    /// When the channel last came up, in monotonic microseconds.
    pub(crate) up_since_us: u64,
    /// From when the channel went down until another site should lead, in monotonic microseconds.
    pub(crate) outage: Range<u64>,
    /// The monotonic period of this site's last stalls, in which timeouts are not the channel's
    /// fault.
    excused: Range<u64>,
    /// Whether the provider responds, as far as the channel's link can tell.
    pub(crate) is_reachable: bool,
    pub(crate) health: LinkHealth,
    /// How often operators have undrained the channel. Each time closes its circuit breakers.
    pub(crate) undrains: u64,
    pub(crate) signers: Signers,
    /// Since when the channel has not responded, in monotonic microseconds.
    pub(crate) silent_since_us: Option<u64>,
    /// When it last responded, monotonic microseconds.
    pub(crate) responded_at_us: u64,
    /// Whether the configured channel matches its name in the log.
    pub(crate) name_ok: bool,
    /// Whether this leader has proposed the channel's name.
    pub(crate) name_proposed: bool,
    /// Requests without a response, including those reserved by proposed records.
    pub(crate) in_flight: u32,
    /// The part of `in_flight` that is the first request of an attempt.
    pub(crate) charges: u32,
    /// Attempts after a payment's first that the site's capacity has not counted yet.
    pub(crate) later_attempts: u32,
    /// When each attempt's first charge becomes overdue, with its payment sequence and attempt.
    pub(crate) reply_deadlines: Fifo<(u64, u8)>,
    /// When the overdue charges finally time out.
    pub(crate) grace_deadlines: Fifo<(u64, u8)>,
    pub(crate) retry_budget: RetryBudget,
    /// The open operations due to send a request, longest in doubt first: (slot, generation).
    pub(crate) ready: Heap<(u32, u32)>,
    /// The queued low-priority requests.
    pub(crate) backlog: Backlog,
    /// The rate limit on queries and retries.
    pub(crate) budget: Budget,
    /// How much of `budget` this leader has used.
    pub(crate) spent: u64,
    /// Attempts that ended while this site led: approved, declined, void.
    pub(crate) ended: [u64; 3],
    /// Requests that have timed out.
    pub(crate) timeouts: u64,
    /// Paid offers, by what reported them first: a callback, a poll, or a caller's refresh.
    pub(crate) found_by: [u64; 3],
    /// Payments that skipped the channel, by [`SkipReason::NAMES`].
    skipped: [u64; SkipReason::NAMES.len()],
}

impl Engine {
    /// Sets how far the site's wall clock is behind, as after a pause of its machine.
    #[inline]
    pub fn set_clock_lag(&mut self, lag_us: u64) {
        self.site.clock_lag_us = lag_us;
    }

    /// Returns the time for checking new requests' expiry. Open payments use the site clock.
    pub(crate) fn without_lag(&self, now: Now) -> Now {
        Now { wall_us: now.wall_us + self.site.clock_lag_us, ..now }
    }

    /// Returns a channel's configuration, if it matches its name in the log.
    pub(crate) fn channel(&self, id: u16) -> Option<&ChannelConfig> {
        let at = usize::from(id).checked_sub(1)?;
        self.config.channels.get(at).filter(|_| self.site.channels[at].name_ok)
    }

    pub(crate) fn live_channel(&mut self, id: u16) -> Option<&mut Channel> {
        self.site.channels.get_mut(usize::from(id).checked_sub(1)?)
    }

    pub(crate) fn release_in_flight(&mut self, id: u16) {
        if let Some(channel) = self.live_channel(id) {
            debug_assert!(channel.in_flight > 0);
            channel.in_flight = channel.in_flight.saturating_sub(1);
        }
    }

    /// Whether the channel takes requests.
    pub(crate) fn is_up(&self, id: u16) -> bool {
        self.channel(id).is_some() && self.site.channels[usize::from(id) - 1].up
    }

    /// Whether the channel takes one more operation now.
    pub(crate) fn has_capacity(&self, id: u16) -> bool {
        let Some(config) = self.channel(id) else { return false };
        let channel = &self.site.channels[usize::from(id) - 1];
        channel.up && channel.in_flight < config.in_flight_max
    }

    /// Whether the channel takes one more operation, now or once it has reconnected.
    pub(crate) fn has_capacity_soon(&self, id: u16) -> bool {
        let in_flight = || self.site.channels[usize::from(id) - 1].in_flight;
        self.has_capacity(id)
            || self.is_reconnecting(id) && in_flight() < self.contract(id).in_flight_max
    }

    /// What has become final since the last call, in the order of the log.
    pub fn take_endings(&mut self) -> impl Iterator<Item = Ended> {
        self.site.ended.iter_mut().flat_map(|ended| ended.drain(..))
    }

    #[inline]
    pub(super) fn note_ending(&mut self, sequence: u64, ordinal: u8) {
        if let Some(ended) = &mut self.site.ended {
            ended.push(Ended { sequence, ordinal });
        }
    }
}
