//! The scenarios of `bad-days`: each one's incident, and the sales that remain possible in it.

use crate::peak::Product::{self, QrOrder, WechatBarcode};
use Limit::{Declines, Fails, Nothing, Quota, Workers};

/// What keeps even an ideal switch from completing every sale.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Limit {
    /// Waiting, or retrying what provably was not sent, completes every sale.
    Nothing,
    /// This share of the charges fails, without proof that they were not executed.
    Fails(f64),
    /// This share of the payers is declined.
    Declines(f64),
    /// The provider accepts this many charges per second.
    Quota(f64),
    /// The provider completes this many requests per second, and queues the others.
    Workers(f64),
}

/// A part of an incident: its length in seconds, the simulator's faults, and their effect.
pub(super) type Step = (u32, &'static str, Limit);

/// The route's second channel.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Standby {
    None,
    Healthy,
    /// The standby channel has the same faults as the first.
    Bad,
    /// The standby channel rejects the shop's account during the incident.
    Blocked,
}

/// What happens besides the provider's faults.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Extra {
    Nothing,
    ShopPolls,
    /// At the default rate limit, the shop refunds its earlier sales and cancels some new ones.
    RefundBatch,
    /// The shop refunds its earlier sales, and its stored webhook hangs on their events.
    WebhookHangs,
    /// This many sites freeze at a time, repeatedly.
    Freeze(u8),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) product: Product,
    /// Sales per second.
    pub(super) rate: f64,
    /// The factor by which the sales rise during the incident.
    pub(super) surge: f64,
    pub(super) standby: Standby,
    pub(super) extra: Extra,
    /// The channels' `queue_budget_ms`.
    pub(super) budget_ms: Option<u32>,
    /// Faults before, during and after the incident.
    pub(super) always: &'static str,
    pub(super) before_s: u32,
    pub(super) incident: &'static [Step],
    pub(super) after_s: u32,
    /// The first seconds of each step are not scored.
    pub(super) detection_s: u32,
    /// Sales must be back to normal this many seconds after the incident.
    pub(super) recovery_s: u32,
    /// Time from a sale's start until its shop must know the outcome.
    pub(super) deadline_s: u32,
    /// The target, in percent of the possible sales.
    pub(super) target: u32,
}

impl Scenario {
    /// The bound of a known miss, in percent. It replaces the target as the pass mark.
    pub(super) fn floor(&self) -> Option<u32> {
        crate::drill::known_misses::bound(self.name)
    }

    /// The bound of a known miss for the admitted sales that fail at a queue, in percent.
    pub(super) fn failed_ceiling(&self) -> Option<u32> {
        crate::drill::known_misses::bound(&format!("{}-failed", self.name))
    }

    /// The share of sales that an ideal switch completes.
    pub(super) fn possible(&self, limit: Limit) -> f64 {
        match limit {
            Nothing => 1.0,
            Fails(_) | Workers(_) if self.standby == Standby::Healthy => 1.0,
            // Nobody has seen its offer, so an order gets a second attempt. A barcode works once.
            Fails(share) if self.product == QrOrder => 1.0 - share * share,
            Fails(share) | Declines(share) => 1.0 - share,
            Quota(per_second) | Workers(per_second) => {
                (per_second / (self.rate * self.surge)).min(1.0)
            }
        }
    }
}

pub(super) const TARGET: u32 = 95;
const RECOVERY_S: u32 = 10;

/// The drill fills in the shop's account.
pub(super) const BLOCKED: &str = "--blocked=ACCOUNT";

const BARCODES: Scenario = Scenario {
    name: "",
    product: WechatBarcode,
    rate: 2.0,
    surge: 1.0,
    standby: Standby::None,
    extra: Extra::Nothing,
    budget_ms: None,
    always: "",
    before_s: 3,
    incident: &[(20, "", Nothing)],
    after_s: RECOVERY_S + 5,
    detection_s: 0,
    recovery_s: RECOVERY_S,
    deadline_s: 10,
    target: TARGET,
};
const ORDERS: Scenario = Scenario { product: QrOrder, deadline_s: 15, ..BARCODES };
const SHED: Scenario = Scenario { rate: 8.0, target: 80, ..BARCODES };
const QUOTA: Scenario = Scenario { rate: 9.0, detection_s: 5, ..BARCODES };
const STANDBY: Scenario =
    Scenario { rate: 4.0, standby: Standby::Healthy, detection_s: 10, after_s: 28, ..BARCODES };
const BOTH_BAD: Scenario = Scenario { standby: Standby::Bad, ..BARCODES };
const SLOW: Scenario = Scenario { rate: 1.0, deadline_s: 25, ..BARCODES };
/// Three healthy workers complete ten requests a second.
const QUEUE: Scenario = Scenario {
    budget_ms: Some(2_000),
    rate: 4.0,
    always: "--workers=3",
    incident: &[(90, "", Workers(10.0))],
    after_s: 30,
    detection_s: 45,
    recovery_s: 20,
    target: 85,
    ..BARCODES
};
/// Without a budget, the limit tightens only near the timeout, so the whole incident is scored.
const UNKNOWN_QUEUE: Scenario =
    Scenario { budget_ms: None, detection_s: 0, deadline_s: 18, target: 79, ..QUEUE };
const SLOWER: Scenario = Scenario {
    rate: 10.0,
    always: "--workers=6",
    incident: &[(90, "--latency=uniform:1s..2s", Workers(4.0))],
    ..QUEUE
};
const HANG: &[Step] = &[(60, "--reject=all:100%:hang", Fails(1.0))];
/// A wallet without a queue rises to 8 s, and then wavers.
#[rustfmt::skip]
const WAVERS: &[Step] = &[
    (5, "--latency=2s", Nothing), (5, "--latency=3500ms", Nothing), (5, "--latency=5s", Nothing),
    (5, "--latency=6500ms", Nothing), (15, "--latency=8s", Nothing), (8, "--latency=2s", Nothing),
    (8, "--latency=6s", Nothing), (8, "--latency=3s", Nothing), (8, "--latency=6s", Nothing),
];
/// Payers act only after the first polls, when a switch may be relying on callbacks.
const POLLED: Scenario = Scenario {
    extra: Extra::ShopPolls,
    incident: &[(10, "--payers=48s", Nothing)],
    after_s: 0,
    deadline_s: 90,
    ..ORDERS
};
const FREEZE: Scenario = Scenario {
    rate: 8.0,
    incident: &[(25, "", Nothing)],
    after_s: RECOVERY_S + 2,
    deadline_s: 25,
    target: 100,
    ..ORDERS
};

/// The scenarios of a round run side by side. Those that leave payments in doubt for minutes come
/// early, so that the audit need not wait for them. `--quick` runs the first round and the last.
#[rustfmt::skip]
pub(super) const ROUNDS: &[&[Scenario]] = &[
    &[
        Scenario { name: "shed-10", incident: &[(25, "--reject=all:10%:throttle", Nothing)], ..SHED },
        Scenario { name: "quota-after-503", rate: 6.0, always: "--rate-limit=10", incident: &[(10, "--reject=charges:100%:503", Fails(1.0))], after_s: 30, ..BARCODES },
        Scenario { name: "fail-30-standby", incident: &[(25, "--reject=charges:30%:503", Fails(0.3))], ..STANDBY },
        Scenario { name: "fail-100-standby", incident: &[(25, "--reject=charges:100%:503", Fails(1.0))], ..STANDBY },
        Scenario { name: "fail-30-orders", incident: &[(25, "--reject=charges:30%:503", Fails(0.3))], ..ORDERS },
        Scenario { name: "slow-6-orders", product: QrOrder, incident: &[(20, "--latency=6s", Nothing)], ..SLOW },
        Scenario { name: "refund-batch", extra: Extra::RefundBatch, before_s: 20, incident: &[(15, "--payers=6s", Nothing)], after_s: 0, ..ORDERS },
        Scenario { name: "webhook-hangs", extra: Extra::WebhookHangs, before_s: 12, incident: &[(25, "", Nothing)], after_s: 0, ..ORDERS },
        Scenario { name: "calm-0.2", rate: 0.2, incident: &[(40, "", Nothing)], after_s: 0, target: 100, ..ORDERS },
    ],
    &[
        Scenario { name: "fail-30", incident: &[(30, "--reject=charges:30%:503", Fails(0.3))], ..BARCODES },
        Scenario { name: "fail-100", rate: 1.0, after_s: 25, incident: &[(20, "--reject=charges:100%:503", Fails(1.0))], ..BARCODES },
        Scenario { name: "fail-30-both", incident: &[(30, "--reject=charges:30%:503", Fails(0.3))], ..BOTH_BAD },
        Scenario { name: "fail-100-both", rate: 1.0, after_s: 25, incident: &[(20, "--reject=charges:100%:503", Fails(1.0))], ..BOTH_BAD },
        Scenario { name: "hang-30", incident: &[(30, "--reject=charges:30%:hang", Fails(0.3))], ..BARCODES },
        Scenario { name: "hang-100", rate: 1.0, after_s: 25, incident: &[(20, "--reject=charges:100%:hang", Fails(1.0))], ..BARCODES },
        Scenario { name: "hang-30-both", incident: &[(30, "--reject=charges:30%:hang", Fails(0.3))], ..BOTH_BAD },
        Scenario { name: "hang-100-both", rate: 1.0, after_s: 25, incident: &[(20, "--reject=charges:100%:hang", Fails(1.0))], ..BOTH_BAD },
        Scenario { name: "hang-30-standby", detection_s: 15, incident: &[(30, "--reject=charges:30%:hang", Fails(0.3))], ..STANDBY },
        Scenario { name: "hang-100-standby", incident: &[(30, "--reject=charges:100%:hang", Fails(1.0))], ..STANDBY },
    ],
    &[
        Scenario { name: "shed-1-unsigned", incident: &[(25, "--reject=all:1%:429", Fails(0.01))], ..SHED },
        Scenario { name: "shed-10-unsigned", incident: &[(25, "--reject=all:10%:429", Fails(0.1))], ..SHED },
        Scenario { name: "shed-20-unsigned", incident: &[(25, "--reject=all:20%:429", Fails(0.2))], ..SHED },
        Scenario { name: "down-10", incident: &[(10, "--down=all:502", Fails(1.0))], ..BARCODES },
    ],
    &[
        Scenario { name: "slow-2", incident: &[(30, "--latency=2s", Nothing)], ..SLOW },
        Scenario { name: "slow-6", incident: &[(50, "--latency=6s", Nothing)], ..SLOW },
        Scenario { name: "slow-12", incident: &[(50, "--latency=12s", Nothing)], ..SLOW },
        Scenario { name: "slow-wavers", rate: 8.0, incident: WAVERS, ..SLOW },
        Scenario { name: "slow-exponential", product: QrOrder, rate: 3.0, incident: &[(40, "--latency=exp:2s", Nothing)], ..SLOW },
        Scenario { name: "lost-responses", deadline_s: 45, incident: &[(30, "--drop-reply=20%", Nothing)], ..BARCODES },
        Scenario { name: "lost-offers", rate: 4.0, deadline_s: 45, incident: &[(30, "--drop-reply=20%", Fails(0.2))], ..ORDERS },
        Scenario { name: "declines", detection_s: 0, incident: &[(30, "--decline=50%", Declines(0.5))], ..STANDBY },
        Scenario { name: "blocked-account", incident: &[(25, BLOCKED, Fails(1.0))], ..STANDBY },
        Scenario { name: "worse-standby", standby: Standby::Blocked, rate: 4.0, target: 85, incident: &[(45, "--reject=charges:15%:503", Fails(0.15))], ..BARCODES },
        Scenario { name: "shed-1", incident: &[(25, "--reject=all:1%:throttle", Nothing)], ..SHED },
        Scenario { name: "shed-20", incident: &[(25, "--reject=all:20%:throttle", Nothing)], ..SHED },
    ],
    &[
        Scenario { name: "queue-1.2", surge: 3.0, ..UNKNOWN_QUEUE },
        Scenario { name: "queue-2", surge: 5.0, ..UNKNOWN_QUEUE },
        Scenario { name: "queue-5", surge: 12.5, ..UNKNOWN_QUEUE },
        Scenario { name: "queue-slower", budget_ms: None, detection_s: 0, deadline_s: 18, target: 75, ..SLOWER },
        Scenario { name: "queue-outage", budget_ms: None, incident: HANG, after_s: 60, ..QUEUE },
        Scenario { name: "queue-standby", budget_ms: None, surge: 5.0, standby: Standby::Healthy, target: TARGET, ..QUEUE },
        Scenario { name: "budget-1.2", surge: 3.0, deadline_s: 15, ..QUEUE },
        Scenario { name: "budget-2", surge: 5.0, ..QUEUE },
        Scenario { name: "budget-5", surge: 12.5, ..QUEUE },
        Scenario { name: "budget-slower", ..SLOWER },
        Scenario { name: "budget-outage", incident: HANG, after_s: 60, ..QUEUE },
        Scenario { name: "budget-standby", surge: 5.0, standby: Standby::Healthy, target: TARGET, ..QUEUE },
    ],
    &[
        Scenario { name: "quota-charges", incident: &[(60, "--quota=charges:6", Quota(6.0))], after_s: 0, ..QUOTA },
        Scenario { name: "quota-all-calls", incident: &[(60, "--rate-limit=6", Quota(6.0))], after_s: 0, ..QUOTA },
        Scenario { name: "quota-shrinks", incident: &[(30, "--quota=charges:8", Quota(8.0)), (30, "--quota=charges:4", Quota(4.0))], after_s: 0, ..QUOTA },
        Scenario { name: "quota-lifted", incident: &[(30, "--quota=charges:6", Quota(6.0))], after_s: 45, ..QUOTA },
        Scenario { name: "lost-callback", rate: 1.0, always: "--notice-never=10", target: 100, ..POLLED },
        Scenario { name: "lost-callbacks-10", rate: 3.0, always: "--notice-never=10", ..POLLED },
        Scenario { name: "lost-callbacks-all", incident: &[(10, "--payers=48s --notice-never=1", Nothing)], before_s: 5, ..POLLED },
    ],
    &[Scenario { name: "calm-40", rate: 40.0, incident: &[(15, "", Nothing)], after_s: 0, target: 100, ..BARCODES }],
    &[Scenario { name: "freeze-one", extra: Extra::Freeze(1), ..FREEZE }],
    &[Scenario { name: "freeze-all", extra: Extra::Freeze(3), ..FREEZE }],
    &[Scenario { name: "freeze-two", extra: Extra::Freeze(2), ..FREEZE }],
];
