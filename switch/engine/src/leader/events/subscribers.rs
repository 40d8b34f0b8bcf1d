//! This site's event subscriptions, by gateway, served round-robin. Subscriptions belong to this
//! site's connections, whichever site leads. Tested through the engine.

use crate::input::Waiter;

/// Most subscriptions of a shard.
const SUBSCRIPTIONS_MAX: usize = 1024;

#[derive(Clone, Copy)]
pub(super) struct Subscription {
    pub(super) waiter: Waiter,
    /// Unique within this site; later subscriptions have higher numbers.
    pub(super) serial: u32,
    /// Its stream has more unwritten events than it should buffer.
    paused: bool,
}

impl Subscription {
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
        self.subscriptions.iter().any(|known| !known.paused)
    }
}

#[derive(Default)]
pub(crate) struct Subscribers {
    /// By the gateway's number.
    gateways: Vec<Gateway>,
    count: usize,
    serial: u32,
    /// The gateway that is asked first when none is preferred.
    pub(super) turn: usize,
}

impl Subscribers {
    /// Whether any subscription takes events.
    pub(super) fn any_open(&self) -> bool {
        self.gateways.iter().any(Gateway::is_open)
    }

    /// The gateways that have a subscription, paused or not.
    pub(super) fn gateways(&self) -> impl Iterator<Item = u16> + '_ {
        let all = (0..).zip(&self.gateways);
        all.filter(|(_, gateway)| !gateway.subscriptions.is_empty()).map(|(number, _)| number)
    }

    /// `false` when there is no such subscription.
    pub(super) fn set_paused(&mut self, connection: u64, stream: u32, paused: bool) -> bool {
        let mut all = self.gateways.iter_mut().flat_map(|gateway| &mut gateway.subscriptions);
        let found = all.find(|it| (it.waiter.connection, it.waiter.stream) == (connection, stream));
        found.map(|known| known.paused = paused).is_some()
    }

    /// `false` when there are too many.
    pub(super) fn add(&mut self, waiter: Waiter, gateway: u16) -> bool {
        self.remove(|known| known.is_on(&waiter));
        if self.count >= SUBSCRIPTIONS_MAX {
            return false;
        }
        let at = usize::from(gateway);
        if self.gateways.len() <= at {
            self.gateways.resize_with(at + 1, Gateway::default);
        }
        self.serial += 1;
        self.count += 1;
        let subscription = Subscription { waiter, serial: self.serial, paused: false };
        self.gateways[at].subscriptions.push(subscription);
        true
    }

    /// Ends all subscriptions that `ended` names; `false` when there is none.
    pub(super) fn remove(&mut self, ended: impl Fn(&Subscription) -> bool) -> bool {
        let all = self.count;
        for Gateway { subscriptions, .. } in &mut self.gateways {
            let before = subscriptions.len();
            subscriptions.retain(|known| !ended(known));
            self.count -= before - subscriptions.len();
        }
        self.count < all
    }

    /// The next open subscription of the first gateway, counted from `first` on, that may receive
    /// the event.
    pub(super) fn choose(
        &mut self,
        first: usize,
        may_have: impl Fn(u16) -> bool,
    ) -> Option<(u16, Subscription)> {
        let count = self.gateways.len();
        let at = (0..count)
            .map(|step| (first + step) % count)
            .find(|at| self.gateways[*at].is_open() && may_have(*at as u16))?;
        self.turn = at + 1;
        let Gateway { subscriptions, turn } = &mut self.gateways[at];
        let mut turns = (1..=subscriptions.len()).map(|step| (*turn + step) % subscriptions.len());
        *turn = turns.find(|turn| !subscriptions[*turn].paused)?;
        Some((at as u16, subscriptions[*turn]))
    }

    /// Whether a gateway's subscription has not ended.
    pub(super) fn lasts(&self, gateway: u16, serial: u32) -> bool {
        let gateway = self.gateways.get(usize::from(gateway));
        gateway.is_some_and(|Gateway { subscriptions, .. }| {
            subscriptions.binary_search_by_key(&serial, |known| known.serial).is_ok()
        })
    }

    /// The gateway that subscribed on this stream. `first`: the one that most likely did.
    pub(super) fn gateway_on(&self, waiter: &Waiter, first: u16) -> Option<u16> {
        let here = |at: &usize| {
            let gateway = self.gateways.get(*at);
            gateway.is_some_and(|gateway| gateway.subscriptions.iter().any(|s| s.is_on(waiter)))
        };
        let all = std::iter::once(usize::from(first)).chain(0..self.gateways.len());
        all.into_iter().find(here).map(|at| at as u16)
    }
}
