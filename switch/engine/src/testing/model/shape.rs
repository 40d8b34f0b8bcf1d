//! The shape of a run, which its seed decides: the channels, their timers, and the main failure.

use crate::config::{
    CardConfig, CardRefunds, ChannelConfig, Contract, EngineConfig, TracePeriod, TraceRange,
};
use crate::order::PayFlags;
use crate::testing::Random;
use crate::testing::driver::{SECOND, channel, config};
use crate::testing::mix::Mix;

/// A provider's product, such as WeChat Pay's barcode payments, with what it guarantees (its
/// contract). The engine does not depend on the provider adapters, so callers list the products.
#[derive(Clone, Copy)]
pub struct Product {
    pub kind: &'static str,
    pub name: &'static str,
    pub contract: Contract,
}

impl std::fmt::Debug for Product {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// The main failure of a run, in addition to the random faults that its `Mix` enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    Ordinary,
    /// Only leaders change, so no other fault excuses a delay or the need for operators (MANUAL).
    OnlyFailovers,
    /// The leader changes every 10 to 40 s, so deadlines span several leaders.
    Flapping,
    /// A restore loses the log's end. For a time (the window), the engine then asks providers about
    /// unknown order IDs.
    Restore,
    /// A restore without a window. Only the payments that are open in the backup are protected.
    BareRestore,
    /// The channels break their contract: a charge can arrive later than `max_msg_life_us`.
    LateCharges,
    /// The channels charge late, and also confirm reversals that they do not execute.
    FalseReversals,
}

/// The kind of all payments in a run: plain, with profit sharing, or authorised and then captured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Business {
    Sales,
    Sharing,
    Authorisations,
}

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The products of both channels. `None` is a native channel, which uses payswitch's protocol.
    pub products: [Option<Product>; 2],
    pub business: Business,
    pub failure: FailureMode,
    /// Whether payments in doubt become MANUAL after a minute instead of two hours.
    pub escalates_early: bool,
}

impl Shape {
    pub fn from_seed(seed: u64, all: &[Product]) -> Self {
        use FailureMode::*;
        let random = &mut Random::new(seed).fork();
        let failure = match random.below(20) {
            0..=6 => Ordinary,
            7..=8 => OnlyFailovers,
            9..=11 => Flapping,
            12..=16 => Restore,
            17 => BareRestore,
            18 => LateCharges,
            _ => FalseReversals,
        };
        let mut draw = |other: Option<Product>| {
            // The kind comes first, so that cards are as common as a wallet with many products.
            let kind = *random.pick(&["native", "wechatpay", "alipay", "unionpay", "http", CARDS]);
            let fits = |it: &&Product| it.kind == kind && other.is_none_or(|it| it.kind != kind);
            let fitting = Vec::from_iter(all.iter().filter(fits));
            (!fitting.is_empty() && !failure.breaks_contract()).then(|| **random.pick(&fitting))
        };
        let first = draw(None);
        let products = [first, draw(first)];
        let business = match first.map(|it| it.kind) {
            Some("wechatpay" | "alipay") if random.percent(40) => Business::Sharing,
            None | Some(CARDS) if matches!(failure, Ordinary | Flapping) && random.percent(25) => {
                Business::Authorisations
            }
            _ => Business::Sales,
        };
        Self { products, business, failure, escalates_early: random.percent(30) }
    }

    /// Gives the first channel this product. An adapter's provider never breaks its contract.
    pub fn with_first(self, product: Product) -> Self {
        let second = self.products[1].filter(|it| it.kind != product.kind);
        let failure =
            if self.failure.breaks_contract() { FailureMode::Flapping } else { self.failure };
        Self { products: [Some(product), second], business: Business::Sales, failure, ..self }
    }

    pub(super) fn flags(&self) -> PayFlags {
        match self.business {
            Business::Sales => PayFlags::NONE,
            Business::Sharing => PayFlags::SHARING,
            Business::Authorisations => PayFlags::AUTHORISE,
        }
    }

    pub(crate) fn config(&self, mix: Mix, random: &mut Random) -> EngineConfig {
        let mut config = config(Vec::from_iter((1..=2).map(|id| self.channel(id, random))));
        let first = &mut config.channels[0];
        match self.business {
            Business::Sales => {}
            Business::Sharing => (first.sharing, first.share_after_us) = (true, 60 * SECOND),
            Business::Authorisations => {
                (first.reversible, first.authorise_max_us) = (true, 86_400 * SECOND);
            }
        }
        if mix.happens(random, "little capacity", 40) {
            config.leader_change_batch = 1;
            for channel in &mut config.channels {
                (channel.bulk_in_flight_max, channel.slow_poll_us) = (1, 120 * SECOND);
                channel.resolver_per_second = 5;
            }
        }
        // Lost offers end within a run, so that a restore's tombstones get their markers.
        config.expire_max_us = 3_600 * SECOND;
        EngineConfig { sync_wait_us: 3 * SECOND, event_tries_max: 200, ..config }
    }

    fn channel(&self, id: u16, random: &mut Random) -> ChannelConfig {
        let mut channel = native(id, random);
        if let Some(product) = self.products[usize::from(id) - 1] {
            channel = with_defaults(product, channel, random);
        }
        if self.failure.breaks_contract() {
            (channel.reversible, channel.queryable) =
                (self.failure == FailureMode::FalseReversals, true);
            (channel.idempotent_pay, channel.fence_on_cancel) = (false, true);
        }
        if self.escalates_early {
            channel.manual_after_us = channel.in_doubt_alarm_us;
        }
        channel
    }
}

impl FailureMode {
    pub(super) fn breaks_contract(self) -> bool {
        matches!(self, Self::LateCharges | Self::FalseReversals)
    }

    pub(super) fn restores(self) -> bool {
        matches!(self, Self::Restore | Self::BareRestore)
    }
}

const CARDS: &str = "iso8583";

fn native(id: u16, random: &mut Random) -> ChannelConfig {
    let mut channel = channel(id);
    channel.reversible = random.percent(70);
    channel.queryable = random.percent(80) || !channel.reversible;
    channel.idempotent_pay = random.percent(60);
    channel.fence_on_cancel = random.percent(70);
    channel.rules.hashed_refund_ids = random.percent(50);
    channel.reverse_after_us = random.below(2) * 30 * SECOND;
    channel.query_plan_us = [1, 2, 4, 8, 15, 30, 60, 300].map(|it| it * SECOND).into();
    channel
}

/// A product's channel with the timers of docs/reference/configuration.md.
fn with_defaults(product: Product, native: ChannelConfig, random: &mut Random) -> ChannelConfig {
    let Product { kind, mut contract, .. } = product;
    if contract.rules.executes_within_us > 0 {
        // These deadlines fit into a run. The longer one allows for hourly polls.
        contract.rules.executes_within_us = *random.pick(&[900, 900, 9_000]) * SECOND;
    }
    let micros = |plan: &[u64]| plan.iter().map(|ms| ms * 1000).collect();
    let reply_grace_us = if matches!(kind, "http" | CARDS) { 0 } else { 10 * SECOND };
    let channel = ChannelConfig {
        max_msg_life_us: contract.max_msg_life_ms * 1000,
        reply_timeout_us: native.reply_timeout_us + reply_grace_us,
        reply_grace_us,
        first_query_after_us: contract.query_plan_ms[0] * 1000,
        query_plan_us: micros(contract.query_plan_ms),
        payer_plan_us: micros(contract.payer_plan_ms),
        refund_plan_us: micros(contract.refund_plan_ms),
        reverse_after_us: contract.reverse_after_ms * 1000,
        ..native
    };
    if kind != CARDS {
        return channel.under_contract(kind, &contract, String::new());
    }
    let cards = CardConfig {
        shards: 4,
        period: TracePeriod::Hour,
        range: TraceRange::new(500_000, 599_999).expect("a range"),
        refunds: *random.pick(&[CardRefunds::Advice, CardRefunds::Request]),
        terminals: vec!["*".into()],
    };
    let channel = channel.for_cards(kind, &contract, cards, String::new());
    ChannelConfig { reply_timeout_us: 30 * SECOND, first_query_after_us: 1000, ..channel }
}
