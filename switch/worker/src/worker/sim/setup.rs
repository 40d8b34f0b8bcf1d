//! The parameters that a seed picks before a run: sites, shards, channels' contracts, merchants,
//! payments.

use std::collections::BTreeSet;

use protocol::channel::{charge_number, order_digest};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::Currency;

use super::random::Random;
use crate::channel::iso8583::PURCHASE;
use crate::channel::{Product, iso8583, products, wechatpay};
use crate::config::{HOLD_US, LevelSettings};
use crate::engine::config::{
    CardConfig, CardRefunds, ChannelConfig, Rules, TracePeriod, TraceRange,
};
use crate::engine::merchant::{Limits, Merchant, MerchantStatus};
use crate::engine::mutation::Mutation;
use crate::engine::testing::mix::Mix;
use crate::engine::testing::providers::ProviderSetup;
use crate::engine::{EngineConfig, Level};
use crate::replica::Timing;
use crate::worker::WorkerSettings;

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000_000;
/// The true time when a run begins.
pub(super) const START_WALL: u64 = 1_764_000_000 * SECOND;
/// Faults happen before this.
pub(super) const HEAL_US: u64 = 7 * SECOND;
/// The longest message lifetime that the channels guarantee.
pub(super) const WANDER_US: u64 = 1_400 * MS;
/// The longest time that a late answer takes. No contract bounds it.
pub(super) const LATE_US: u64 = 6 * SECOND;
/// A product's times are divided by this, so that they fit into a run.
pub(super) const HASTE: u64 = 30;

/// The parameters of a run, apart from its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) sites: u8,
    /// The number of founding voters. The other sites join later.
    pub(super) voters: u8,
    /// The last of the voters never leads.
    pub(super) witness: bool,
    /// The deliberately injected bug, if any.
    pub(super) flaw: Option<Flaw>,
    /// The sites are this far apart, one way, microseconds.
    pub(super) far_us: u64,
    /// The sites' configured time-outs.
    pub(super) timing: Timing,
    /// Sites forward pays, while leaders move and merchants are suspended.
    pub(super) forwards: bool,
    /// Every payment is an authorisation.
    pub(super) authorises: bool,
    /// Every payment is frozen for profit sharing.
    pub(super) shares: bool,
    /// A minority stays faulty after the other faults have ended.
    pub(super) lasting: bool,
    /// Nothing goes wrong.
    pub(super) calm: bool,
    /// Clients send no requests.
    pub(super) quiet: bool,
    /// The seed also draws payment services, late answers and small blocks.
    pub(super) varied: bool,
    /// Every channel charges with the product at this position in [`products`].
    pub(super) product: Option<usize>,
    /// The log has three shards, and stays at this level.
    pub(super) level: Option<Level>,
    /// Logs are compacted, whatever the seed.
    pub(super) compacts: bool,
    /// Site 2 has twice the timeouts of the others.
    pub(super) mixed: bool,
    /// The leadership priorities of the first sites.
    pub(super) priorities: &'static [u8],
    /// The charges per second that each channel is configured for.
    pub(super) rate: Option<u32>,
}

impl Shape {
    /// Sites beside each other.
    pub(super) fn of(sites: u8) -> Self {
        Self {
            sites,
            voters: sites,
            witness: false,
            flaw: None,
            far_us: 0,
            timing: Timing::default(),
            forwards: false,
            authorises: false,
            shares: false,
            lasting: false,
            calm: false,
            quiet: false,
            varied: false,
            product: None,
            level: None,
            compacts: false,
            mixed: false,
            priorities: &[],
            rate: None,
        }
    }

    /// Only the faults and payments of a scenario happen.
    pub(super) fn steady(self, level: Level) -> Self {
        Self { calm: true, quiet: true, level: Some(level), ..self }
    }

    /// As during a rolling change of the timeouts.
    pub(super) fn mixed(self) -> Self {
        Self { mixed: true, level: Some(Level::NEWEST), ..self }
    }

    pub(super) fn authorising(self) -> Self {
        Self { authorises: true, level: Some(Level::NEWEST), ..self }
    }

    pub(super) fn sharing(self) -> Self {
        Self { shares: true, level: Some(Level::NEWEST), ..self }
    }

    pub(super) fn varied(self) -> Self {
        Self { varied: true, ..self }
    }

    /// In a third of the seeds, a minority stays faulty.
    pub(super) fn for_seed(self, seed: u64) -> Self {
        Self { lasting: seed % 3 == 1, ..self }
    }

    /// The last site joins while the others serve with compacted logs. Sometimes one of those
    /// leaves.
    pub(super) fn joined_by_one(self) -> Self {
        Self { sites: self.sites + 1, ..self }
    }

    pub(super) fn with_witness(self) -> Self {
        Self { witness: true, ..self }
    }

    pub(super) fn with(self, flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..self }
    }

    /// Sites with a round trip of `round_trip_us`, and time-outs configured for it.
    pub(super) fn apart(self, round_trip_us: u64) -> Self {
        let timing = Timing::of_round_trip(round_trip_us);
        Self { far_us: round_trip_us / 2, timing, ..self }
    }
}

/// Pays of the limited merchant: so many at once, then one per interval.
pub(super) const LIMITED_BURST: u32 = 5;
pub(super) const LIMITED_INTERVAL_US: u64 = 500 * MS;

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A rule of the engine or the worker.
    Rule(Mutation),
    /// The vote is not found again after a restart.
    ForgetVote,
    /// Writes are confirmed before they are durable.
    SkipSync,
    /// As `SkipSync`, and a site that detects the loss is simply restarted.
    SkipSyncStartAgain,
    /// A snapshot is installed before its file is durable.
    HastyState,
    /// A split block that consensus refuses is joined with a stamp in its middle, and proposed.
    JoinsStamp,
    /// A forwarding site assumes that a copy without a response is lost.
    ForgetsCopies,
}

/// A payment that clients may make.
pub(super) struct Key {
    pub(super) mch_id: MchId,
    pub(super) shard: u16,
    pub(super) out_trade_no: OutTradeNo,
    pub(super) digest: [u8; 16],
    pub(super) time_expire_ms: u64,
    /// Whether its outcomes are told as events.
    pub(super) notify: bool,
    /// The common prefix of its charge numbers.
    pub(super) prefix: String,
}

/// A run's constants.
pub(super) struct Setup {
    /// The weights of the faults, the requests and the providers' behaviours.
    pub(super) mix: Mix,
    pub(super) lasting: bool,
    pub(super) sites: u8,
    pub(super) voters: u8,
    pub(super) witness: Option<u8>,
    rate: Option<u32>,
    mixed: bool,
    priorities: &'static [u8],
    pub(super) timing: Timing,
    pub(super) far_us: u64,
    pub(super) shards: u16,
    pub(super) flaw: Option<Flaw>,
    pub(super) channels: Vec<ChannelConfig>,
    /// The product of each channel; `None`: it is a native one.
    products: Vec<Option<&'static Product>>,
    /// So many of a hundred answers of the channels come late, while there are faults.
    pub(super) late_percent: u64,
    /// Bytes of blocks in one log write.
    blocks_bytes_max: usize,
    /// Consensus refuses a block while so many are uncommitted.
    pub(super) uncommitted_max: Option<u64>,
    /// One per shard, and a limited one.
    pub(super) merchants: Vec<Merchant>,
    pub(super) keys: Vec<Key>,
    /// An answer is waited for this long before another site is asked.
    pub(super) patience_us: u64,
    /// No payment is handed to an operator.
    pub(super) patient: bool,
    /// Applied entries that a replica keeps in memory, bytes.
    pub(super) tail_bytes_max: usize,
    /// How far a site's wall clock may be off, microseconds.
    pub(super) skew_us: u64,
    /// Log growth between two checkpoints, bytes; 0: no checkpoints.
    pub(super) checkpoint_bytes: u64,
    /// Log that stays, bytes; 0: all of it.
    pub(super) keep_bytes: u64,
    /// Segments are archived before they are deleted.
    pub(super) archives: bool,
    pub(super) segment_bytes: u64,
    pub(super) levels: LevelSettings,
    pub(super) recent_payments: u64,
    pub(super) shares: bool,
    pub(super) authorises: bool,
    /// Bulk work waits and is throttled, and a takeover has many slices.
    pub(super) is_tight: bool,
    /// No worker pretends to be busy.
    pub(super) is_ordinary: bool,
}

impl Setup {
    pub(super) fn new(shape: Shape, random: &mut Random) -> Self {
        let Shape { sites, voters, witness, flaw, far_us, timing, .. } = shape;
        let shards = random.between(1, 3) as u16;
        let levels = levels(&mut random.fork());
        let fixed = shape
            .level
            .map(|first| (3, LevelSettings { first, after_us: 0, ..Default::default() }));
        let (shards, levels) = fixed.unwrap_or((shards, levels));
        let patient = random.percent(70);
        let own_us = timing.lease_max_us() + HOLD_US;
        let mut setup = Self {
            mix: if shape.calm { Mix::EVEN } else { Mix::from_seed(random.fork().next()) },
            lasting: shape.lasting,
            sites,
            voters,
            witness: witness.then_some(voters),
            rate: shape.rate,
            mixed: shape.mixed,
            authorises: shape.authorises,
            shares: shape.shares,
            is_tight: shape.varied && flaw.is_none() && random.fork().fork().percent(35),
            is_ordinary: false,
            priorities: shape.priorities,
            timing,
            far_us,
            shards,
            flaw,
            channels: (1..=2).map(|number| channel(number, own_us, patient, random)).collect(),
            products: vec![None; 2],
            late_percent: 0,
            blocks_bytes_max: 48 << 10,
            uncommitted_max: None,
            merchants: (0..shards).map(|shard| merchant(shard, shards, false)).collect(),
            keys: Vec::new(),
            patience_us: *random.pick(&[80 * MS, 500 * MS]),
            patient,
            tail_bytes_max: *random.pick(&[0, 2 << 10, 1 << 20]),
            skew_us: if random.percent(30) { 5 * SECOND } else { 150 * MS },
            checkpoint_bytes: 0,
            keep_bytes: 0,
            archives: random.fork().percent(50),
            segment_bytes: 256 << 10,
            levels,
            recent_payments: random.fork().below(3),
        };
        // Other flaws are looked for in whole logs.
        let needs = [Flaw::HastyState, Flaw::Rule(Mutation::LeavesUnstored)];
        let releases =
            flaw.is_some_and(|flaw| needs.contains(&flaw)) || voters < sites || shape.compacts;
        if releases || flaw.is_none() && random.percent(60) {
            setup.checkpoint_bytes = *random.pick(&[1 << 10, 4 << 10, 16 << 10]);
            setup.segment_bytes = 68 << 10;
            setup.keep_bytes = if releases || random.percent(80) { 1 } else { 0 };
        }
        setup.merchants.push(merchant(random.below(u64::from(shards)) as u16, shards, true));
        for number in 0..random.between(4, 10) {
            let at = random.below(u64::from(shards)) as usize;
            let lives_ms = random.between(5_000, 9_000);
            setup.keys.push(setup.key(&setup.merchants[at], number, lives_ms));
        }
        for number in 0..24 {
            setup.keys.push(setup.key(setup.limited(), 100 + number, 12_000));
        }
        if shape.authorises {
            setup.draw_authorising_channel(&mut random.fork());
        } else if shape.shares {
            setup.draw_sharing_channel(&mut random.fork());
        } else if shape.varied {
            setup.vary(shape.product.and_then(|at| products().nth(at)), &mut random.fork());
        }
        for channel in setup.channels.iter_mut().filter(|_| setup.is_tight) {
            (channel.bulk_in_flight_max, channel.slow_poll_us) = (1, 3 * SECOND);
        }
        // These deadlines fit into the run, and are long enough for leaders to change meanwhile.
        for channel in setup.channels.iter_mut().filter(|_| shape.lasting) {
            channel.in_doubt_alarm_us = random.between(3, 6) * SECOND;
            channel.reverse_after_us *= random.between(1, 6);
        }
        setup
    }

    /// Takes back the seed's choices that no deployment would make.
    pub(super) fn make_ordinary(&mut self) {
        (self.skew_us, self.patience_us) = (1, SECOND);
        (self.checkpoint_bytes, self.keep_bytes, self.tail_bytes_max) = (0, 0, 1 << 20);
        (self.blocks_bytes_max, self.uncommitted_max) = (48 << 10, None);
        self.is_ordinary = true;
    }

    /// The first channel is native, an own service or a host. The second takes no authorisations.
    fn draw_authorising_channel(&mut self, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 10, 40]);
        let native = ChannelConfig {
            reversible: true,
            authorise_max_us: 3_600 * SECOND,
            ..self.channels[0].clone()
        };
        let own_service = products().find(|it| (it.kind, it.name) == ("http", "charge"));
        self.products[0] = *random.pick(&[None, own_service, Some(&PURCHASE)]);
        self.channels[0] = match self.products[0] {
            None => native,
            Some(cards) if *cards == PURCHASE => {
                host(&service(cards, &native), (self.shards, self.patient), random)
            }
            Some(product) => service(product, &native),
        };
    }

    /// The first channel is WeChat Pay. The second takes no frozen payments.
    fn draw_sharing_channel(&mut self, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 10, 40]);
        let product = *random.pick(&[&wechatpay::BARCODE, &wechatpay::ORDER]);
        let (share_after_us, plain) = (random.below(SECOND), service(product, &self.channels[0]));
        self.channels[0] = ChannelConfig { sharing: true, share_after_us, ..plain };
        self.products[0] = Some(product);
    }

    fn vary(&mut self, only: Option<&'static Product>, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 0, 10, 40]);
        if random.percent(25) {
            // One to six records.
            self.blocks_bytes_max = *random.pick(&[64, 256]);
            self.uncommitted_max = Some(random.between(1, 2));
        }
        for channel in &mut self.channels {
            channel.rules.hashed_refund_ids = random.percent(50);
        }
        if random.percent(50) && only.is_none() {
            return;
        }
        for (channel, product) in self.channels.iter_mut().zip(&mut self.products) {
            if random.percent(70) || only.is_some() {
                let drawn = only.unwrap_or(*random.pick(&drawn_products()));
                (*channel, *product) = (service(drawn, channel), Some(drawn));
                if *drawn == iso8583::PURCHASE {
                    *channel = host(channel, (self.shards, self.patient), random);
                }
            }
        }
        if self.levels.after_us == 0 {
            // The first level has no accounts.
            self.levels.first = Level::NEWEST;
        }
    }

    /// The product that a channel charges with; `None`: it is a native channel.
    pub(super) fn product(&self, channel: u16) -> Option<&'static Product> {
        self.products[usize::from(channel) - 1]
    }

    pub(super) fn terms(&self, channel: u16) -> ProviderSetup<'_> {
        ProviderSetup {
            channel: &self.channels[usize::from(channel) - 1],
            defers_outcomes: self.product(channel).is_some_and(|it| it.contract.defers_outcomes),
            authorises: self.authorises,
            shares: self.shares,
            // The simulated operators decide only whole amounts.
            approves_parts: self.patient,
        }
    }

    /// When an offer that cannot be withdrawn stops working, microseconds of the run: as late as
    /// the contract allows by the fastest clock of a site. `None`: the channel has no such offers.
    pub(super) fn offer_end_us(&self, channel: u16, time_expire_ms: u64) -> Option<u64> {
        self.product(channel).filter(|it| it.contract.rules.offers && !it.contract.reversible)?;
        let life_us = self.channels[usize::from(channel) - 1].max_msg_life_us;
        Some((time_expire_ms * MS + 2 * life_us - self.skew_us).saturating_sub(START_WALL))
    }

    /// The kinds of payment services at which merchants need an account.
    pub(super) fn kinds(&self) -> BTreeSet<ShortText> {
        self.channels.iter().filter_map(|channel| Some(channel.provider.as_ref()?.kind)).collect()
    }

    /// How long a leader that was replaced may still send: what every program that can succeed it
    /// at this level allows for.
    pub(super) fn lease_us(&self, level: Level) -> u64 {
        if level.extends_leases() { self.timing.lease_max_us() } else { self.timing.lease_us() }
    }

    fn timing_of(&self, site: u8) -> Timing {
        match self.mixed && site == 2 {
            true => Timing::of_election(2 * self.timing.election_us()),
            false => self.timing,
        }
    }

    /// How long a request may be under way because of us.
    pub(super) fn own_us(&self) -> u64 {
        self.timing.lease_max_us() + HOLD_US
    }

    pub(super) fn limited(&self) -> &Merchant {
        &self.merchants[usize::from(self.shards)]
    }

    pub(super) fn key(&self, merchant: &Merchant, number: u64, lives_ms: u64) -> Key {
        let out_trade_no = OutTradeNo::parse(format!("order-{number}").as_bytes()).unwrap();
        let digest = order_digest(&merchant.mch_id, &out_trade_no);
        Key {
            mch_id: merchant.mch_id,
            shard: merchant.mch_id.shard(self.shards),
            out_trade_no,
            digest,
            time_expire_ms: START_WALL / 1000 + lives_ms,
            notify: !number.is_multiple_of(3),
            prefix: charge_number(&digest, 1).to_string()[..26].to_owned(),
        }
    }

    pub(super) fn rule(&self) -> Option<Mutation> {
        match self.flaw {
            Some(Flaw::Rule(rule)) => Some(rule),
            _ => None,
        }
    }

    pub(super) fn engine(&self, shard: u16) -> EngineConfig {
        EngineConfig {
            shard,
            cell: Default::default(),
            sync_wait_us: 600 * MS,
            orders_max: 100_000,
            history_cache_us: 200 * MS,
            compares_rows: true,
            waiters_per_order_max: 4,
            refunds_per_order_max: 5,
            refund_window_us: 86_400 * SECOND,
            reverse_window_us: 86_400 * SECOND,
            tombstone_us: 600 * SECOND,
            expire_max_us: 86_400 * SECOND,
            outbox_max: 1_000,
            event_retry_us: 400 * MS,
            event_tries_max: 250,
            event_batch_max: 1_024,
            webhook_attempts_max: 1_024,
            leader_change_batch: if self.is_tight { 1 } else { 512 },
            checkout_gateways: Vec::new(),
            gateways: vec![ShortText::new(b"gw-1").unwrap()],
            channels: self.channels.clone(),
            routes: Vec::new(),
            default_route: vec![1, 2],
        }
    }

    pub(super) fn worker(&self, site: u8) -> WorkerSettings {
        WorkerSettings {
            config: Default::default(),
            site: u64::from(site),
            queue_delay_max_us: SECOND,
            commit_interval_us: 400,
            blocks_bytes_max: self.blocks_bytes_max,
            engines: (0..self.shards).map(|shard| self.engine(shard)).collect(),
            channel_rates: self
                .channels
                .iter()
                .filter_map(|it| Some((it.id, self.rate?)))
                .collect(),
            recent_payments: self.recent_payments,
            sites: u64::from(self.sites),
            voters: (1..=u64::from(self.voters)).collect(),
            witnesses: self.witness.map(u64::from).into_iter().collect(),
            cluster: 7,
            timing: self.timing_of(site),
            leader_priority: self.priorities.get(usize::from(site) - 1).copied().unwrap_or(0),
            tail_bytes_max: self.tail_bytes_max,
            checkpoint_bytes: self.checkpoint_bytes,
            keep_bytes: self.keep_bytes,
            archive_bytes: self.archives.then_some(0),
            segment_bytes: self.segment_bytes,
            levels: self.levels,
        }
    }

    pub(super) fn log(&self) -> storage::Settings {
        storage::Settings {
            cluster: 7,
            worker: 0,
            segment_bytes: self.segment_bytes,
            batch_max_bytes: 64 << 10,
            idle_seal_us: 40 * MS,
        }
    }
}

/// The log begins at either level, or rises while there are faults.
fn levels(random: &mut Random) -> LevelSettings {
    let first = if random.percent(30) { Level::NEWEST } else { Level::FIRST };
    let after_us = if random.percent(80) { random.between(1, 3 * SECOND) } else { 0 };
    LevelSettings { first, after_us, ..Default::default() }
}

/// The products of runs that name none. Agreements would only repeat the contract of Alipay's codes.
/// Like them, WeChat Pay's API v2 is played in the runs of single products.
pub(super) fn drawn_products() -> Vec<&'static Product> {
    let skipped = [&crate::channel::alipay::AGREEMENT, &wechatpay::BARCODE_V2];
    products().filter(|product| !skipped.contains(product)).collect()
}

pub(super) fn cny() -> Currency {
    Currency::new(*b"CNY").unwrap()
}

fn channel(number: u16, own_us: u64, patient: bool, random: &mut Random) -> ChannelConfig {
    let reversible = random.percent(70);
    ChannelConfig {
        id: number,
        name: format!("channel-{number}"),
        idempotent_pay: random.percent(60),
        queryable: random.percent(90) || !reversible,
        reversible,
        fence_on_cancel: random.percent(80),
        max_msg_life_us: WANDER_US + own_us,
        reply_timeout_us: 300 * MS,
        reply_grace_us: 0,
        first_query_after_us: 100 * MS,
        query_plan_us: vec![100 * MS, 200 * MS, 400 * MS],
        payer_plan_us: vec![500 * MS, 1000 * MS],
        slow_poll_us: 0,
        reverse_after_us: if random.percent(50) { SECOND } else { 0 },
        authorise_max_us: 0,
        sharing: false,
        share_after_us: 0,
        in_doubt_alarm_us: 3_600 * SECOND,
        manual_after_us: if patient { 86_400 * SECOND } else { random.between(300, 1_500) * MS },
        in_flight_max: 1_000,
        bulk_in_flight_max: u32::MAX,
        resolver_per_second: 50,
        refund_plan_us: Vec::new(),
        rules: Rules::NATIVE,
        provider: None,
        details: false,
    }
}

/// A product's channel, with the number and the times of `native`.
fn service(product: &Product, native: &ChannelConfig) -> ChannelConfig {
    let mut channel = native.clone().under_contract(product.kind, &product.contract, String::new());
    // The simulated merchants share the default account.
    channel.rules.needs_own_account = false;
    channel.rules.reverse_not_before_us /= HASTE;
    channel.rules.refund_spacing_us /= HASTE;
    channel.rules.share_spacing_us /= HASTE;
    if product.wallet.is_some() {
        channel.reply_grace_us = 2 * channel.reply_timeout_us;
        channel.reply_timeout_us += channel.reply_grace_us;
    }
    channel.refund_plan_us = vec![200 * MS, 600 * MS];
    channel
}

/// A card channel with one of the contracts that hosts have. Refund requests need operators.
fn host(
    channel: &ChannelConfig,
    (shards, patient): (u16, bool),
    random: &mut Random,
) -> ChannelConfig {
    let refunds =
        if patient || random.percent(50) { CardRefunds::Advice } else { CardRefunds::Request };
    let range = TraceRange::new(500_000, 599_999).unwrap();
    let cards = CardConfig {
        shards,
        period: TracePeriod::Hour,
        range,
        refunds,
        terminals: vec!["*".into()],
    };
    let channel = ChannelConfig { fence_on_cancel: random.percent(50), ..channel.clone() };
    channel.for_cards(PURCHASE.kind, &PURCHASE.contract, cards, String::new())
}

fn merchant(shard: u16, shards: u16, limited: bool) -> Merchant {
    let name = if limited { "limited" } else { "shop" };
    let ids = (0..).map(|n| MchId::parse(format!("{name}{n}").as_bytes()).unwrap());
    let (rate, burst) = match limited {
        true => ((60 * SECOND / LIMITED_INTERVAL_US) as u32, LIMITED_BURST),
        false => (60_000_000, 1_000_000),
    };
    Merchant {
        mch_id: ids.into_iter().find(|id: &MchId| id.shard(shards) == shard).unwrap(),
        status: MerchantStatus::Active,
        keys: Vec::new(),
        gateways: Vec::new(),
        addresses: Vec::new(),
        limits: Limits {
            pay_per_minute: rate,
            query_per_minute: 60_000_000,
            refund_per_minute: 60_000_000,
            burst,
            daily_cap: 0,
            single_max: 0,
            second_signature_from: 0,
            ..Limits::default()
        },
        temporary: Vec::new(),
        suspended: None,
        settings: Default::default(),
    }
}
