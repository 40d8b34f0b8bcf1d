//! This site's event subscriptions, by gateway, served round-robin. Subscriptions belong to this
//! site's connections, whichever site leads.

use crate::input::Waiter;

/// The maximum number of subscriptions per shard.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// How long a reported lag counts. A subscriber that is silent for longer has caught up or is
/// stuck.
const LAG_VALID_US: u64 = 10_000_000;
/// A margin on the lag, for the queues between engine and stream and for concurrent handlers.
const LAG_SLACK_US: u64 = 1_000_000;

#[derive(Clone, Copy)]
pub(super) struct Subscription {
    pub(super) waiter: Waiter,
    /// An ID that is unique within this site, and higher for later subscriptions.
    pub(super) serial: u32,
    /// Whether the stream has more unwritten events than it should buffer.
    paused: bool,
    /// The subscriber has not yet read the events that were sent from this time on.
    unread_from_us: u64,
    /// The time until which `unread_from_us` is assumed to hold.
    lag_valid_until_us: u64,
}

impl Subscription {
    /// Whether the subscriber has yet to read an event that was sent at `offered_us`.
    pub(super) fn is_behind(&self, offered_us: u64, now_us: u64) -> bool {
        now_us < self.lag_valid_until_us && self.unread_from_us <= offered_us
    }

    fn is_on(&self, waiter: &Waiter) -> bool {
        (self.waiter.connection, self.waiter.stream) == (waiter.connection, waiter.stream)
    }
}

/// A gateway's subscriptions, which take turns.
#[derive(Default)]
struct Gateway {
    /// Oldest first, so in the order of their serials.
    subscriptions: Vec<Subscription>,
    turn: usize,
}

impl Gateway {
    fn is_open(&self) -> bool {
        self.subscriptions.iter().any(|sub| !sub.paused)
    }
}

#[derive(Default)]
pub(crate) struct Subscribers {
    /// The subscriptions, by gateway ID.
    gateways: Vec<Gateway>,
    count: usize,
    serial: u32,
    /// The gateway that is tried first when none is preferred.
    pub(super) turn: usize,
}

impl Subscribers {
    /// Whether there is a subscription that is not paused.
    pub(super) fn any_open(&self) -> bool {
        self.gateways.iter().any(Gateway::is_open)
    }

    /// The gateways that have a subscription, paused or not.
    pub(super) fn gateways(&self) -> impl Iterator<Item = u16> + '_ {
        let all = (0..).zip(&self.gateways);
        all.filter(|(_, gateway)| !gateway.subscriptions.is_empty()).map(|(id, _)| id)
    }

    /// Returns `false` if there is no such subscription.
    pub(super) fn set_paused(&mut self, connection: u64, stream: u32, paused: bool) -> bool {
        let mut all = self.gateways.iter_mut().flat_map(|gateway| &mut gateway.subscriptions);
        let found = all.find(|it| (it.waiter.connection, it.waiter.stream) == (connection, stream));
        found.map(|sub| sub.paused = paused).is_some()
    }

    pub(super) fn set_lag(&mut self, waiter: &Waiter, lag_us: u64, now_us: u64) {
        let mut all = self.gateways.iter_mut().flat_map(|gateway| &mut gateway.subscriptions);
        if let Some(sub) = all.find(|it| it.is_on(waiter)) {
            sub.unread_from_us = now_us.saturating_sub(lag_us + LAG_SLACK_US);
            sub.lag_valid_until_us = now_us + LAG_VALID_US;
        }
    }

    /// Adds a subscription. Returns `false` if there are too many.
    pub(super) fn add(&mut self, waiter: Waiter, gateway: u16) -> bool {
        self.remove(|sub| sub.is_on(&waiter));
        if self.count >= SUBSCRIPTIONS_MAX {
            return false;
        }
        let at = usize::from(gateway);
        if self.gateways.len() <= at {
            self.gateways.resize_with(at + 1, Gateway::default);
        }
        self.serial += 1;
        self.count += 1;
        let subscription = Subscription {
            waiter,
            serial: self.serial,
            paused: false,
            unread_from_us: 0,
            lag_valid_until_us: 0,
        };
        self.gateways[at].subscriptions.push(subscription);
        true
    }

    /// Removes the subscriptions that match `ended`. Returns whether there were any.
    pub(super) fn remove(&mut self, ended: impl Fn(&Subscription) -> bool) -> bool {
        let all = self.count;
        for Gateway { subscriptions, .. } in &mut self.gateways {
            let before = subscriptions.len();
            subscriptions.retain(|sub| !ended(sub));
            self.count -= before - subscriptions.len();
        }
        self.count < all
    }

    /// The next open subscription of the first gateway, counted from `first` on, that may receive
    /// the event.
    pub(super) fn choose(
        &mut self,
        first: usize,
        eligible: impl Fn(u16) -> bool,
        is_ready: impl Fn(&Subscription) -> bool,
    ) -> Option<(u16, Subscription)> {
        let count = self.gateways.len();
        let takes = |sub: &Subscription| !sub.paused && is_ready(sub);
        let at = (0..count).map(|step| (first + step) % count).find(|at| {
            self.gateways[*at].subscriptions.iter().any(takes) && eligible(*at as u16)
        })?;
        self.turn = at + 1;
        let Gateway { subscriptions, turn } = &mut self.gateways[at];
        let mut turns = (1..=subscriptions.len()).map(|step| (*turn + step) % subscriptions.len());
        *turn = turns.find(|turn| takes(&subscriptions[*turn]))?;
        Some((at as u16, subscriptions[*turn]))
    }

    /// Whether a gateway's subscription still exists.
    pub(super) fn exists(&self, gateway: u16, serial: u32) -> bool {
        let gateway = self.gateways.get(usize::from(gateway));
        gateway.is_some_and(|Gateway { subscriptions, .. }| {
            subscriptions.binary_search_by_key(&serial, |sub| sub.serial).is_ok()
        })
    }

    /// Returns the gateway that subscribed on this stream. `first` is the likeliest candidate.
    pub(super) fn gateway_on(&self, waiter: &Waiter, first: u16) -> Option<u16> {
        let here = |at: &usize| {
            let gateway = self.gateways.get(*at);
            gateway.is_some_and(|gateway| gateway.subscriptions.iter().any(|s| s.is_on(waiter)))
        };
        let all = std::iter::once(usize::from(first)).chain(0..self.gateways.len());
        all.into_iter().find(here).map(|at| at as u16)
    }
}
