//! Load shedding: which new requests a site refuses before it spends work on them. The worker sets
//! how many may wait (`worker/load.rs`).

use std::cell::{Cell, RefCell};
use std::hash::RandomState;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::id::MchId;

use crate::engine::capacity::FairShares;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Exchange;
use crate::queues::inbox::Inbox;

#[derive(Clone, Copy, Debug)]
pub struct LoadSettings {
    /// Unanswered requests.
    pub outstanding_max: usize,
    /// Configured gateways, which share them.
    pub gateways: usize,
    /// How long a request may wait in the site itself.
    pub queue_delay_max_ms: u64,
}

/// Length of one span over which refusals are counted, microseconds.
const SPAN_US: u64 = 100_000;
/// This many consecutive spans with many refusals count as overload, not as a burst.
const SPANS: u8 = 3;
/// "Many" means more than one request in this number. A busy host delays a few requests by a tenth
/// of their time in every span: if any refusal counted, overload would never end.
const MANY: u32 = 4;

/// How long a request may wait for the network thread. In a burst: the callers' wait, less the
/// quarter that log and channel need. In overload a queue gains nothing: a tenth keeps both busy.
#[derive(Default)]
struct Patience {
    /// How long callers wait, microseconds.
    wait_us: u64,
    span_ends_us: Cell<u64>,
    /// Requests of this span, and those of them that were refused.
    asked: Cell<u32>,
    refused: Cell<u32>,
    /// Spans in a row with many refusals.
    spans: Cell<u8>,
}

impl Patience {
    fn limit_us(&self) -> u64 {
        if self.spans.get() < SPANS { self.wait_us * 3 / 4 } else { self.wait_us / 10 }
    }

    fn refuses(&self, waited_us: u64, now_us: u64) -> bool {
        if let Some(over_us) = now_us.checked_sub(self.span_ends_us.get()) {
            let goes_on = self.refused.take() > self.asked.take() / MANY && over_us < SPAN_US;
            self.spans.update(|spans| if goes_on { spans.saturating_add(1) } else { 0 });
            self.span_ends_us.set(now_us + SPAN_US);
        }
        let refuses = waited_us > self.limit_us();
        self.asked.update(|asked| asked + 1);
        self.refused.update(|refused| refused + u32::from(refuses));
        refuses
    }
}

/// Merchants are told apart for this long after the site was near a limit, microseconds.
const WATCH_US: u64 = 1_000_000;
/// Small merchants together use at most this part of the site's throughput. If all counted as
/// small, nobody would be shed first.
const SMALL_PART: f32 = 0.75;

/// A request's merchant, while the site is near a limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Caller {
    merchant: Option<MchId>,
    /// It asks for less than a fair share, and is shed last.
    is_small: bool,
}

pub struct Load {
    /// Callers choose the keys, and are not authenticated yet.
    shares: RefCell<FairShares<RandomState>>,
    /// The last request found a limit near.
    is_filling: Cell<bool>,
    watch_until_us: Cell<u64>,
    /// Until when room is kept for small merchants.
    reserve_until_us: Cell<u64>,
    patience: Patience,
    settings: LoadSettings,
    exchange: Arc<Exchange>,
    cluster_view: Arc<ClusterView>,
    inbox: Rc<Inbox>,
    /// Unanswered requests.
    pub outstanding: Cell<usize>,
    /// The site stops, and takes nothing new but queries.
    pub draining: Cell<bool>,
}

impl Load {
    pub fn new(
        settings: LoadSettings,
        exchange: Arc<Exchange>,
        cluster_view: Arc<ClusterView>,
        inbox: Rc<Inbox>,
    ) -> Rc<Self> {
        let (outstanding, draining) = (Cell::new(0), Cell::new(false));
        let patience =
            Patience { wait_us: settings.queue_delay_max_ms * 1_000, ..Patience::default() };
        Rc::new(Self {
            shares: RefCell::default(),
            is_filling: Cell::new(false),
            watch_until_us: Cell::new(0),
            reserve_until_us: Cell::new(0),
            patience,
            settings,
            exchange,
            cluster_view,
            inbox,
            outstanding,
            draining,
        })
    }

    /// Counts a request towards its merchant. That costs nothing while the site has room.
    #[inline]
    pub fn caller(
        &self,
        merchant: impl FnOnce() -> Option<MchId>,
        waited_us: u64,
        now_us: u64,
    ) -> Caller {
        if self.is_filling.take() || self.is_late(2 * waited_us) {
            self.watch_until_us.set(now_us + WATCH_US);
        }
        let is_watched = now_us < self.watch_until_us.get();
        let Some(merchant) = is_watched.then(merchant).flatten() else { return Caller::default() };
        let mut shares = self.shares.borrow_mut();
        let (asked, throughput) = (shares.record(&merchant, now_us).requested, shares.throughput());
        let is_small = asked <= shares.fair_share(throughput * SMALL_PART);
        if is_small {
            self.reserve_until_us.set(now_us + WATCH_US);
        }
        Caller { merchant: Some(merchant), is_small }
    }

    #[inline]
    pub fn taken(&self, caller: &Caller) {
        if let Some(merchant) = &caller.merchant {
            self.shares.borrow_mut().admit(merchant);
        }
        self.outstanding.set(self.outstanding.get() + 1);
    }

    /// Counts off requests that were answered or are no longer awaited.
    pub fn done(&self, requests: usize) {
        self.outstanding.set(self.outstanding.get().saturating_sub(requests));
    }

    /// Whether a new request of any kind must be refused. `waited_us`: since it was read.
    pub fn is_overloaded(&self, caller: &Caller, waited_us: u64, now_us: u64) -> bool {
        let is_late = self.patience.refuses(waited_us, now_us)
            && !(caller.is_small && waited_us <= self.patience.wait_us);
        is_late || self.is_full(caller, now_us)
    }

    /// Whether there is no room for another unanswered request.
    pub fn is_full(&self, caller: &Caller, now_us: u64) -> bool {
        self.reaches((self.outstanding.get(), self.settings.outstanding_max), caller, now_us)
    }

    /// Whether a limit on unanswered requests is reached for a caller. While small merchants are
    /// active, the others leave them an eighth.
    #[inline]
    pub fn reaches(&self, (used, limit): (usize, usize), caller: &Caller, now_us: u64) -> bool {
        if used < limit / 2 {
            return false;
        }
        self.is_filling.set(true);
        let yields = !caller.is_small && now_us < self.reserve_until_us.get();
        used >= if yields { limit - limit / 8 } else { limit }
    }

    /// Whether requests that were read `waited_us` ago will be refused.
    pub fn is_late(&self, waited_us: u64) -> bool {
        waited_us > self.patience.limit_us()
    }

    /// Whether a new request for a shard must be refused. `own` are the unanswered requests of its
    /// gateway: one with less than half an equal share gets a little more room, so that a busy
    /// gateway cannot starve the others. A small merchant gets as much again.
    pub fn is_congested(&self, shard: u16, own: usize, caller: &Caller) -> bool {
        // Another site's worker has its own limit.
        if self.cluster_view.sites() > 1
            && self.cluster_view.leader(shard) != self.cluster_view.site()
        {
            return false;
        }
        let room = self.exchange.room.load(Ordering::Relaxed);
        let parts = 2 * self.settings.gateways.max(1);
        let is_modest = own.saturating_mul(parts) < self.outstanding.get();
        let extra = room / 4 * (u64::from(is_modest) + u64::from(caller.is_small));
        let load = self.exchange.load();
        self.is_filling.update(|was| was || load > room / 2);
        load > room.saturating_add(extra) || self.inbox.is_full()
    }

    /// Unanswered requests that one gateway may have: half of all, where there are other gateways.
    pub fn of_gateway_max(&self) -> usize {
        let all = self.settings.outstanding_max;
        if self.settings.gateways > 1 { all.div_ceil(2) } else { all }
    }

    /// Whether a long poll may be held. They leave half of each limit to other requests. `own` are
    /// the unanswered requests of its gateway.
    pub fn may_hold(&self, own: usize) -> bool {
        !self.draining.get()
            && own < self.of_gateway_max() / 2
            && self.outstanding.get() < self.settings.outstanding_max / 2
    }

    /// At most a second: clients obey it, and a tolerant queue must not use up their deadlines.
    pub fn retry_after_ms(&self) -> u32 {
        self.settings.queue_delay_max_ms.clamp(1, 1_000) as u32
    }

    pub fn publish(&self, metrics: &Metrics) {
        metrics.in_flight.set(self.outstanding.get() as u64);
        metrics.waiting.set(self.exchange.load());
        metrics.waiting_max.set(self.exchange.room.load(Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_short_only_while_refusals_go_on() {
        let patience = Patience { wait_us: 100_000, ..Patience::default() };
        let refused = |waited_ms: u64, during_ms: std::ops::Range<u64>| {
            during_ms.filter(|at_ms| patience.refuses(waited_ms * 1_000, at_ms * 1_000)).count()
        };
        assert_eq!(refused(40, 0..1_000), 0, "it can be answered in time");
        assert_eq!((refused(80, 1_000..1_150), refused(40, 1_150..2_000)), (150, 0), "a burst");
        assert_eq!((refused(80, 2_000..2_400), refused(20, 2_400..3_000)), (400, 600), "overload");
        assert_eq!((refused(5, 3_000..3_200), refused(40, 3_200..4_000)), (0, 0), "it is over");
        refused(80, 4_000..4_400);
        let now_and_then =
            (4_400..5_000).map(|ms| refused(if ms % 10 == 0 { 20 } else { 5 }, ms..ms + 1));
        assert_eq!(now_and_then.sum::<usize>(), 10, "a few refusals keep no overload up");
    }

    fn load() -> Rc<Load> {
        let settings = LoadSettings { outstanding_max: 100, gateways: 2, queue_delay_max_ms: 100 };
        let exchange = Arc::new(Exchange::new(1, storage::Notify::new().unwrap(), Arc::default()));
        let inbox = Inbox::new(Arc::clone(&exchange));
        Load::new(settings, exchange, Arc::new(ClusterView::new(1, 1, 1)), inbox)
    }

    #[test]
    fn merchants_are_counted_once_requests_wait_for_half_of_their_limit() {
        let is_counted = |waited_ms: u64| {
            load().caller(|| MchId::parse(b"shop").ok(), waited_ms * 1_000, 0).merchant.is_some()
        };
        assert_eq!([37, 38].map(is_counted), [false, true]);
    }

    #[test]
    fn long_polls_leave_half_of_each_limit_to_other_requests() {
        let may_hold = |(own, all)| {
            let load = load();
            load.outstanding.set(all);
            load.may_hold(own)
        };
        assert_eq!([(24, 49), (25, 49), (24, 50)].map(may_hold), [true, false, false]);
    }
}
