//! The parameters that a seed picks before a run: sites, shards, channels' contracts, merchants,
//! payments.

use std::collections::BTreeSet;

use protocol::channel::{charge_number, order_digest};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::Currency;

use super::trace::Random;
use crate::channel::iso8583::PURCHASE;
use crate::channel::{Product, iso8583, products, wechatpay};
use crate::config::{LEASE_WAIT_US, LevelSettings};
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
/// The time at which all faults end.
pub(super) const HEAL_US: u64 = 7 * SECOND;
/// The longest time after sending at which a request may still take effect at a provider.
pub(super) const MSG_LIFE_US: u64 = 1_400 * MS;
/// The longest time that a late response takes. No contract bounds it.
pub(super) const LATE_US: u64 = 6 * SECOND;
/// The delays of a *product* (one payment method of a provider) are divided by this, so that they
/// fit into a run.
pub(super) const SPEEDUP: u64 = 30;

/// The parameters of a run, apart from its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) sites: u8,
    /// The number of founding voters. The other sites join later.
    pub(super) voters: u8,
    /// Whether the last of the voters never leads.
    pub(super) witness: bool,
    /// The deliberately injected bug, if any.
    pub(super) flaw: Option<Flaw>,
    /// The one-way latency between sites.
    pub(super) one_way_us: u64,
    /// The sites' configured timeouts.
    pub(super) timing: Timing,
    /// Whether sites forward pay requests, while leaders move and merchants are suspended.
    pub(super) forwards: bool,
    /// Whether every payment is an authorisation.
    pub(super) authorises: bool,
    /// Whether the provider holds every payment's funds for profit sharing.
    pub(super) shares: bool,
    /// Whether a minority stays faulty after the other faults have ended.
    pub(super) faulty_minority: bool,
    /// Whether the run has no random faults.
    pub(super) calm: bool,
    /// Whether the run has no random client requests.
    pub(super) quiet: bool,
    /// Whether the seed also picks providers' products, late responses and small blocks.
    pub(super) varied: bool,
    /// The index in [`products`] of the product that every channel uses, if it is fixed.
    pub(super) product: Option<usize>,
    /// Whether the log has exactly three shards, and begins at the newest format level.
    pub(super) is_fixed: bool,
    /// Whether the sites' clocks differ by no more than a moment.
    pub(super) has_close_clocks: bool,
    /// Whether logs are compacted, whatever the seed.
    pub(super) compacts: bool,
    /// Whether site 2 has twice the timeouts of the others.
    pub(super) mixed_timeouts: bool,
    /// The leadership priorities of the first sites.
    pub(super) priorities: &'static [u8],
    /// The charges per second that each channel is configured for.
    pub(super) rate: Option<u32>,
}

impl Shape {
    /// Returns the default shape: `sites` voters with no added latency.
    pub(super) fn of(sites: u8) -> Self {
        Self {
            sites,
            voters: sites,
            witness: false,
            flaw: None,
            one_way_us: 0,
            timing: Timing::default(),
            forwards: false,
            authorises: false,
            shares: false,
            faulty_minority: false,
            calm: false,
            quiet: false,
            varied: false,
            product: None,
            is_fixed: false,
            has_close_clocks: false,
            compacts: false,
            mixed_timeouts: false,
            priorities: &[],
            rate: None,
        }
    }

    /// Turns off random faults and requests, so that only a test's own happen.
    pub(super) fn steady(self) -> Self {
        Self { calm: true, quiet: true, is_fixed: true, ..self }
    }

    /// Gives the sites different timeouts, as during a rolling change of the configuration.
    pub(super) fn with_mixed_timeouts(self) -> Self {
        Self { mixed_timeouts: true, is_fixed: true, ..self }
    }

    pub(super) fn authorising(self) -> Self {
        Self { authorises: true, is_fixed: true, ..self }
    }

    pub(super) fn sharing(self) -> Self {
        Self { shares: true, is_fixed: true, ..self }
    }

    pub(super) fn varied(self) -> Self {
        Self { varied: true, ..self }
    }

    /// In a third of the seeds, a minority stays faulty.
    pub(super) fn for_seed(self, seed: u64) -> Self {
        Self { faulty_minority: seed % 3 == 1, ..self }
    }

    /// Adds a site that joins once the founders have compacted their logs. Sometimes one leaves.
    pub(super) fn joined_by_one(self) -> Self {
        Self { sites: self.sites + 1, ..self }
    }

    pub(super) fn with_witness(self) -> Self {
        Self { witness: true, ..self }
    }

    pub(super) fn with(self, flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..self }
    }

    /// Gives the sites a round trip of `round_trip_us`, and timeouts configured for it.
    pub(super) fn apart(self, round_trip_us: u64) -> Self {
        let timing = Timing::of_round_trip(round_trip_us);
        Self { one_way_us: round_trip_us / 2, timing, ..self }
    }
}

/// The rate-limited merchant may make this many payments at once, then one per interval.
pub(super) const LIMITED_BURST: u32 = 5;
pub(super) const LIMITED_INTERVAL_US: u64 = 500 * MS;

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The engine or the worker breaks one of its rules.
    Rule(Mutation),
    /// A site forgets its Raft vote when it restarts.
    ForgetVote,
    /// Writes are confirmed before they are durable.
    SkipSync,
    /// As `SkipSync`, and a site that detects the loss is simply restarted.
    SkipSyncStartAgain,
    /// A snapshot is installed before its file is durable.
    EarlyInstall,
    /// A split block that Raft rejects is rejoined with a timestamp in its middle, and proposed.
    JoinsStamp,
    /// A site that forwarded a request and got no response assumes that it was never executed.
    ForgetsCopies,
}

/// The identity of a payment that clients may make. Elsewhere, `key` is its index in `keys`.
pub(super) struct PaymentKey {
    pub(super) mch_id: MchId,
    pub(super) shard: u16,
    pub(super) out_trade_no: OutTradeNo,
    pub(super) digest: [u8; 16],
    pub(super) time_expire_ms: u64,
    /// Whether its outcomes are delivered as events.
    pub(super) notify: bool,
    /// The common prefix of its charge IDs.
    pub(super) prefix: String,
}

/// A run's constants.
pub(super) struct Setup {
    /// The weights of the faults, the requests and the providers' behaviours.
    pub(super) mix: Mix,
    pub(super) faulty_minority: bool,
    pub(super) sites: u8,
    pub(super) voters: u8,
    pub(super) witness: Option<u8>,
    rate: Option<u32>,
    mixed_timeouts: bool,
    priorities: &'static [u8],
    pub(super) timing: Timing,
    pub(super) one_way_us: u64,
    pub(super) shards: u16,
    pub(super) flaw: Option<Flaw>,
    pub(super) channels: Vec<ChannelConfig>,
    /// The provider product of each channel, or `None` for a native channel.
    products: Vec<Option<&'static Product>>,
    /// The percentage of providers' responses that are late, while there are faults.
    pub(super) late_percent: u64,
    /// Bytes of blocks in one log write.
    blocks_bytes_max: usize,
    /// Raft rejects a block while this many blocks are uncommitted.
    pub(super) uncommitted_max: Option<u64>,
    /// One merchant per shard, followed by a rate-limited one.
    pub(super) merchants: Vec<Merchant>,
    pub(super) keys: Vec<PaymentKey>,
    /// How long a client waits for a response before it retries at any site.
    pub(super) client_timeout_us: u64,
    /// Whether payments in doubt never reach the deadline for a manual decision.
    pub(super) no_manual: bool,
    /// The bytes of applied entries that a replica keeps in memory.
    pub(super) tail_bytes_max: usize,
    /// How far a site's wall clock may be off.
    pub(super) skew_us: u64,
    /// The log's growth between two checkpoints, or 0 for no checkpoints.
    pub(super) checkpoint_bytes: u64,
    /// The size of log that compaction keeps, or 0 to keep all.
    pub(super) keep_bytes: u64,
    /// Whether segments are archived before they are deleted.
    pub(super) archives: bool,
    pub(super) segment_bytes: u64,
    pub(super) levels: LevelSettings,
    /// A site that starts from this time on has today's floor, whatever `levels` says.
    pub(super) upgrade_us: u64,
    pub(super) recent_payments: u64,
    pub(super) shares: bool,
    pub(super) authorises: bool,
    /// Whether bulk work is queued and throttled, and a new leader resumes work in many slices.
    pub(super) is_tight: bool,
    /// Whether workers behave as in production, and never pretend to be busy.
    pub(super) is_ordinary: bool,
}

impl Setup {
    pub(super) fn new(shape: Shape, random: &mut Random) -> Self {
        let Shape { sites, voters, witness, flaw, one_way_us, timing, .. } = shape;
        let shards = random.between(1, 3) as u16;
        let (levels, upgrade_us) = levels(shape, &mut random.fork());
        let shards = if shape.is_fixed { 3 } else { shards };
        let no_manual = random.percent(70);
        let delay_us = timing.lease_max_us() + LEASE_WAIT_US;
        let mut setup = Self {
            mix: if shape.calm { Mix::EVEN } else { Mix::from_seed(random.fork().next()) },
            faulty_minority: shape.faulty_minority,
            sites,
            voters,
            witness: witness.then_some(voters),
            rate: shape.rate,
            mixed_timeouts: shape.mixed_timeouts,
            authorises: shape.authorises,
            shares: shape.shares,
            is_tight: shape.varied && flaw.is_none() && random.fork().fork().percent(35),
            is_ordinary: false,
            priorities: shape.priorities,
            timing,
            one_way_us,
            shards,
            flaw,
            channels: (1..=2).map(|id| channel(id, delay_us, no_manual, random)).collect(),
            products: vec![None; 2],
            late_percent: 0,
            blocks_bytes_max: 48 << 10,
            uncommitted_max: None,
            merchants: (0..shards).map(|shard| merchant(shard, shards, false)).collect(),
            keys: Vec::new(),
            client_timeout_us: *random.pick(&[80 * MS, 500 * MS]),
            no_manual,
            tail_bytes_max: *random.pick(&[0, 2 << 10, 1 << 20]),
            skew_us: if random.percent(30) && !shape.has_close_clocks {
                5 * SECOND
            } else {
                150 * MS
            },
            checkpoint_bytes: 0,
            keep_bytes: 0,
            archives: random.fork().percent(50),
            segment_bytes: 256 << 10,
            levels,
            upgrade_us,
            recent_payments: random.fork().below(3),
        };
        // Other flaws are searched for without log compaction.
        let needs = [Flaw::EarlyInstall, Flaw::Rule(Mutation::LeavesUnstored)];
        let compacts =
            flaw.is_some_and(|flaw| needs.contains(&flaw)) || voters < sites || shape.compacts;
        if compacts || flaw.is_none() && random.percent(60) {
            setup.checkpoint_bytes = *random.pick(&[1 << 10, 4 << 10, 16 << 10]);
            setup.segment_bytes = 68 << 10;
            setup.keep_bytes = if compacts || random.percent(80) { 1 } else { 0 };
        }
        setup.merchants.push(merchant(random.below(u64::from(shards)) as u16, shards, true));
        for id in 0..random.between(4, 10) {
            let at = random.below(u64::from(shards)) as usize;
            let ttl_ms = random.between(5_000, 9_000);
            setup.keys.push(setup.key(&setup.merchants[at], id, ttl_ms));
        }
        for id in 0..24 {
            setup.keys.push(setup.key(setup.limited_merchant(), 100 + id, 12_000));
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
        // A delayed charge may arrive after twice `max_msg_life_us` by any site's clock.
        for channel in setup.channels.iter_mut().filter(|it| it.rules.executes_within_us > 0) {
            let arrival_us = 2 * (channel.max_msg_life_us + setup.skew_us);
            channel.rules.executes_within_us = arrival_us + 2 * SECOND;
        }
        // These deadlines fit into the run, and are long enough for leaders to change meanwhile.
        for channel in setup.channels.iter_mut().filter(|_| shape.faulty_minority) {
            channel.in_doubt_alarm_us = random.between(3, 6) * SECOND;
            channel.reverse_after_us *= random.between(1, 6);
        }
        setup
    }

    /// Undoes the seed's choices that no deployment would make.
    pub(super) fn make_ordinary(&mut self) {
        (self.skew_us, self.client_timeout_us) = (1, SECOND);
        (self.checkpoint_bytes, self.keep_bytes, self.tail_bytes_max) = (0, 0, 1 << 20);
        (self.blocks_bytes_max, self.uncommitted_max) = (48 << 10, None);
        self.is_ordinary = true;
    }

    /// Makes channel 1 a native, `http` or card channel that authorises. Channel 2 does not.
    fn draw_authorising_channel(&mut self, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 10, 40]);
        let native = ChannelConfig {
            reversible: true,
            authorise_max_us: 3_600 * SECOND,
            ..self.channels[0].clone()
        };
        let http = products().find(|it| (it.kind, it.name) == ("http", "charge"));
        self.products[0] = *random.pick(&[None, http, Some(&PURCHASE)]);
        self.channels[0] = match self.products[0] {
            None => native,
            Some(cards) if *cards == PURCHASE => {
                acquirer(&adapter(cards, &native), self.shards, self.no_manual, random)
            }
            Some(product) => adapter(product, &native),
        };
    }

    /// Makes channel 1 WeChat Pay with profit sharing. Channel 2 does not support sharing.
    fn draw_sharing_channel(&mut self, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 10, 40]);
        let product = *random.pick(&[&wechatpay::BARCODE, &wechatpay::ORDER]);
        let (share_after_us, plain) = (random.below(SECOND), adapter(product, &self.channels[0]));
        self.channels[0] = ChannelConfig { sharing: true, share_after_us, ..plain };
        self.products[0] = Some(product);
    }

    fn vary(&mut self, only: Option<&'static Product>, random: &mut Random) {
        self.late_percent = *random.pick(&[0, 0, 10, 40]);
        if random.percent(25) {
            // These sizes hold one to six records.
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
                (*channel, *product) = (adapter(drawn, channel), Some(drawn));
                if *drawn == iso8583::PURCHASE {
                    *channel = acquirer(channel, self.shards, self.no_manual, random);
                }
            }
        }
    }

    /// Returns a channel's provider product, or `None` for a native channel.
    pub(super) fn product(&self, channel: u16) -> Option<&'static Product> {
        self.products[usize::from(channel) - 1]
    }

    pub(super) fn provider_setup(&self, channel: u16) -> ProviderSetup<'_> {
        ProviderSetup {
            clock_lag_ms: (self.skew_us / 2).div_ceil(MS),
            channel: &self.channels[usize::from(channel) - 1],
            defers_outcomes: self.product(channel).is_some_and(|it| it.contract.defers_outcomes),
            authorises: self.authorises,
            shares: self.shares,
            // The simulated operators decide only whole amounts.
            approves_parts: self.no_manual,
        }
    }

    /// Returns the run's time at which an offer that cannot be withdrawn stops working: as late as
    /// the contract allows by the fastest site clock. Returns `None` without such offers.
    pub(super) fn offer_end_us(&self, channel: u16, time_expire_ms: u64) -> Option<u64> {
        self.product(channel).filter(|it| it.contract.rules.offers && !it.contract.reversible)?;
        let life_us = self.channels[usize::from(channel) - 1].max_msg_life_us;
        Some((time_expire_ms * MS + 2 * life_us - self.skew_us).saturating_sub(START_WALL))
    }

    /// Returns the run's time by which a delayed charge executes: its deadline by the fastest clock.
    pub(super) fn execution_end_us(&self, channel: u16, began_ms: u64) -> u64 {
        let within_us = self.channels[usize::from(channel) - 1].rules.executes_within_us;
        began_ms * MS + within_us - self.skew_us - START_WALL
    }

    /// Returns the kinds of providers at which merchants need an account.
    pub(super) fn provider_kinds(&self) -> BTreeSet<ShortText> {
        self.channels.iter().filter_map(|channel| Some(channel.provider.as_ref()?.kind)).collect()
    }

    fn timing_of(&self, site: u8) -> Timing {
        match self.mixed_timeouts && site == 2 {
            true => Timing::of_election(2 * self.timing.election_us()),
            false => self.timing,
        }
    }

    /// Returns the longest time by which payswitch itself may delay a request.
    pub(super) fn own_delay_us(&self) -> u64 {
        self.timing.lease_max_us() + LEASE_WAIT_US
    }

    pub(super) fn limited_merchant(&self) -> &Merchant {
        &self.merchants[usize::from(self.shards)]
    }

    pub(super) fn key(&self, merchant: &Merchant, index: u64, ttl_ms: u64) -> PaymentKey {
        let out_trade_no = OutTradeNo::parse(format!("order-{index}").as_bytes()).unwrap();
        let digest = order_digest(&merchant.mch_id, &out_trade_no);
        PaymentKey {
            mch_id: merchant.mch_id,
            shard: merchant.mch_id.shard(self.shards),
            out_trade_no,
            digest,
            time_expire_ms: START_WALL / 1000 + ttl_ms,
            notify: !index.is_multiple_of(3),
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
            verifies_copies: true,
            waiters_per_order_max: 4,
            refunds_per_order_max: 5,
            refund_window_us: 86_400 * SECOND,
            reverse_window_us: 86_400 * SECOND,
            // A log that begins with markers must not depend on it, so late repeats outlast it.
            expire_max_us: 86_400 * SECOND,
            outbox_max: 1_000,
            event_retry_us: 400 * MS,
            event_tries_max: 250,
            event_batch_max: 1_024,
            webhook_attempts_max: 1_024,
            leader_change_batch: if self.is_tight { 1 } else { 512 },
            checkout_gateways: Vec::new(),
            utc_offset_min: 0,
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

/// Draws the sites' first settings for format levels, and when the sites are upgraded.
fn levels(shape: Shape, random: &mut Random) -> (LevelSettings, u64) {
    // Only the products that seeds draw make the same records at both levels.
    if random.percent(60) || shape.is_fixed || shape.product.is_some() {
        return (LevelSettings::default(), 0);
    }
    let after_us = if random.percent(30) { random.between(1, 3 * SECOND) } else { 0 };
    (LevelSettings { after_us, ..last_release() }, random.below(3 * SECOND))
}

/// The settings with which a site acts as the last release does after its own upgrade: it can read
/// the newest level, but leads at the one before.
pub(super) fn last_release() -> LevelSettings {
    let level = Level::known(Level::FLOOR.number() - 1).unwrap();
    LevelSettings { floor: level, first: level, ..Default::default() }
}

/// Returns the products that a seed may pick. Agreements, and WeChat Pay's API v2 and global API,
/// run only in single-product tests.
pub(super) fn drawn_products() -> Vec<&'static Product> {
    products().filter(|it| !(it.is_recurring() || it.needs_v2_key() || it.is_global())).collect()
}

pub(super) fn cny() -> Currency {
    Currency::new(*b"CNY").unwrap()
}

fn channel(id: u16, delay_us: u64, no_manual: bool, random: &mut Random) -> ChannelConfig {
    let reversible = random.percent(70);
    ChannelConfig {
        id,
        name: format!("channel-{id}"),
        idempotent_pay: random.percent(60),
        queryable: random.percent(90) || !reversible,
        reversible,
        fence_on_cancel: random.percent(80),
        max_msg_life_us: MSG_LIFE_US + delay_us,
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
        manual_after_us: if no_manual { 86_400 * SECOND } else { random.between(300, 1_500) * MS },
        in_flight_max: 1_000,
        bulk_in_flight_max: u32::MAX,
        resolver_per_second: 50,
        refund_plan_us: Vec::new(),
        rules: Rules::NATIVE,
        provider: None,
        takes_payer_details: false,
    }
}

/// Returns a product's channel, with the ID and the timeouts of `native`.
fn adapter(product: &Product, native: &ChannelConfig) -> ChannelConfig {
    let mut channel = native.clone().under_contract(product.kind, &product.contract, String::new());
    // The simulated merchants share the default account.
    channel.rules.needs_own_account = false;
    channel.rules.reverse_not_before_us /= SPEEDUP;
    channel.rules.refund_spacing_us /= SPEEDUP;
    channel.rules.share_spacing_us /= SPEEDUP;
    if product.wallet.is_some() {
        channel.reply_grace_us = 2 * channel.reply_timeout_us;
        channel.reply_timeout_us += channel.reply_grace_us;
    }
    channel.refund_plan_us = vec![200 * MS, 600 * MS];
    channel
}

/// Returns a card channel with a random acquirer contract. Runs without operators send refunds as
/// advices, because a `CardRefunds::Request` may need an operator's decision.
fn acquirer(
    channel: &ChannelConfig,
    shards: u16,
    no_manual: bool,
    random: &mut Random,
) -> ChannelConfig {
    let refunds =
        if no_manual || random.percent(50) { CardRefunds::Advice } else { CardRefunds::Request };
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
