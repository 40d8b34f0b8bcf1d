//! The payment state machine of one shard: pure and deterministic.
//!
//! Knows no file, socket, thread, clock or random source: everything comes in
//! as [`Input`] with [`Now`], everything it wants goes out through [`Outputs`].
//!
//! State changes in one place only: when a committed record is applied. On the
//! leader a request is decided against that state *plus what is proposed but
//! not yet committed* (fields named `live`, `proposed`, `admitted`); this view
//! is volatile and vanishes on step-down. Answers that promise durability, and
//! sends to channels, are emitted when their record is applied, never earlier.
//!
//! A channel is down until [`Input::ChannelUp`] says otherwise.
//!
//! | file | what |
//! |---|---|
//! | `admit`, `cancel`, `refund`, `admin` | requests, decided and turned into records |
//! | `settled`, `postponed` | payments that leave memory; refunds that wait until theirs stands still |
//! | `follow_up`, `pay_flags` | what shares the mechanism of refunds; what sets a payment apart |
//! | `external` | refunds and chargebacks that were made elsewhere |
//! | `authorise`, `capture` | payments that reserve their amount, and take it later |
//! | `checkout` | requests that payers cause through links and collection codes |
//! | `markers` | the records of payment links |
//! | `shut` | numbers cancelled before their payment came |
//! | `channels`, `accounts` | which service a channel's number means; whose account it charges |
//! | `signers` | which accounts this site has keys for |
//! | `demand`, `reach` | what the shard's requests need, and what this site can serve |
//! | `drains` | channels that get no new charges |
//! | `offers` | QR codes and other data that payers must act on |
//! | `cards`, `traces` | purchases at an acquirer's host; their trace numbers |
//! | `decision` | what operators say about money, judged and applied |
//! | `capacity` | which new payments a channel can carry |
//! | `routing`, `send` | which channel a payment goes to; requests to channels |
//! | `leading` | what only a leader holds; how leadership begins and ends |
//! | `takeover` | the walks over the open payments when leadership begins and ends |
//! | `channel_answer`, `attempt` | channel statements; the transition table |
//! | `deferred`, `late_answer`, `overheard` | statements that cross an outcome, come after it, or reach a follower |
//! | `in_doubt`, `deadline`, `timer` | what is open: what is asked, what time decides, what is due when |
//! | `apply`, `record` | committed records; their bytes |
//! | `checkpoint` | the whole state as bytes, in slices, and back |
//! | `outbox`, `waiter`, `watch` | outcome events; requests that wait for an answer |
//! | `context` | the tags and discounts that events report |
//! | `ids` | the ids of payments and events, which survive a restore |
//! | `namespace` | the IDs that providers see |
//! | `restored` | payments whose outcome a restore may have lost |
//! | `window` | orders and refunds that a restore has lost altogether |
//! | `invariants` | the last check before a record that moves money is proposed |
//! | `payer`, `text` | who pays and for what; notes and reasons in any script |
//! | `view`, `search` | what operators see, and search for |
//! | `lines` | payments and refunds as the books show them |
//! | `level` | which rules records are applied by |
//! | `merchants/` | merchants' entries, operators' changes to them, their limits |
//! | `settings` | names, tokens, webhooks and other values of merchants and of the cluster |
//! | `order`, `store/` | a payment; the data structures that hold payments |
//!
//! The rules are written in docs/internals/state-machine.md. Tested in `tests/`: the rules one by
//! one, replay at every log prefix, and a seeded model with faults that must catch every mutated
//! rule.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod capacity;
pub mod config;
pub mod input;
pub mod order;
pub mod output;
pub mod record;
pub mod routing;
pub mod settings;
pub mod text;

mod accounts;
mod admin;
mod admit;
mod agreements;
mod apply;
mod attempt;
mod authorise;
mod cancel;
mod capture;
mod cards;
mod cell;
mod channel_answer;
mod channels;
mod checkout;
mod checkpoint;
mod conflict;
mod context;
mod deadline;
mod decision;
mod deferred;
mod demand;
mod drains;
mod external;
mod follow_up;
mod ids;
mod in_doubt;
mod invariants;
mod late_answer;
mod leading;
pub mod level;
mod lines;
mod markers;
mod merchants;
pub mod mutation;
mod namespace;
mod offers;
mod outbox;
mod overheard;
mod pay_flags;
mod postponed;
mod reach;
mod refund;
mod rejection;
mod restored;
mod search;
mod send;
mod settled;
mod share;
mod shut;
mod signers;
mod staff_action;
mod staff_refund;
mod store;
mod takeover;
pub mod testing;
#[cfg(test)]
mod tests;
mod timer;
mod traces;
mod view;
mod waiter;
mod watch;
mod window;

pub use accounts::{ACCOUNT_MAX, is_account};
pub use apply::ApplyError;
pub use cell::Cell;
pub use channels::{ChannelName, ChannelNames, ChannelUse, Misfit};
pub use checkout::LINK_LIFE_MAX_MS;
pub use checkpoint::{CHUNK_BYTES_MAX, Restore, RestoreError, Slice, checkpoint_namespace};
pub use config::EngineConfig;
pub use context::CHECKOUT_TAGS;
pub use demand::Target;
pub use drains::{Drain, Drains, RECOVERY, RESTORE};
pub use external::{EXTERNAL_REFUND_EVENTS, ExternalRefund, Returned};
pub use ids::first_id;
pub use in_doubt::FirstSend;
pub use input::{Input, Now};
pub use level::Level;
pub use lines::Ended;
pub use markers::StaffLink;
pub use merchants::entry::{Effect, Existing, RISK_OPERATOR};
pub use merchants::hits::{LimitHit, LimitHits};
pub use merchants::merchant;
pub use namespace::{Namespace, parse_digest};
pub use outbox::{EventView, GIVEN_UP_MAX, GivenUpEvents, HeldEvent, WebhookAttempt, WebhookState};
pub use output::{Done, NotDone, Outputs};
pub use reach::{ALL_FAIL, LinkHealth};
pub use rejection::{Ground, Rejection};
pub use search::{AccountUse, DailyUse, MerchantUse};
pub use settled::{Wanted, digest_of, put_row, rows};
pub use signers::{Verdicts, signer};
pub use staff_action::{Action, StaffAction};
pub use staff_refund::StaffRefund;
pub use store::{hasher::FoldHasher, prefetch};
pub use switch_contract::payer;
pub use traces::{TRACE_MAX, TraceUsage};
pub use view::{
    AttemptView, ChannelStats, ChargeView, DoubtView, OrderView, Progress, RefundView, Stats,
};
pub use window::{
    IMPORT_BATCH_MAX, ListPeriod, LostEntry, RestoreRecord, RestoreStep, Window, lost_callback,
    stray_callback,
};

use accounts::{AccountTexts, Accounts};
use leading::Leading;
use merchants::directory::Directory;
use outbox::{Audience, Outbox};
use protocol::message::Offer;
use record::Record;
use routing::{Passed, Routes};
use settled::Stored;
use shut::ShutNumbers;
use signers::Signers;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use store::orders::Orders;
use timer::{Budget, Fifo, Heap};

/// The engine of one shard.
pub struct Engine {
    config: EngineConfig,
    merchants: Directory,
    orders: Orders,
    shut: ShutNumbers,
    outbox: Outbox,
    counters: Counters,
    ids: ids::Ids,
    /// Sites that shall not lead, a bit per number; kept in shard 0.
    drained: u64,
    /// The rules that records are applied by.
    level: Level,
    /// Which service each channel's number means.
    names: Arc<ChannelNames>,
    /// The same, as shard 0 has it.
    guide: Arc<ChannelNames>,
    /// Channels that get no new charges; kept in shard 0.
    drains: Arc<Drains>,
    /// The same, as shard 0 has them.
    drains_of_first: Arc<Drains>,
    /// The newest restore that shard 0 has applied at this site.
    restore_of_first: u64,
    /// The restore window, as this shard's log has it.
    window: Arc<Window>,
    /// The same, as shard 0 has it.
    window_of_first: Arc<Window>,
    /// This site's routing table.
    routes: Arc<Routes>,
    /// Accounts that attempts name.
    accounts: AccountTexts,
    /// Accounts of merchants that have none of their own.
    accounts_of_all: Accounts,
    /// The cluster's settings; kept in shard 0.
    settings: settings::Settings,
    /// Offers, such as QR codes, of payments that wait for their payer.
    offers: HashMap<u64, Arc<Offer>>,
    /// The payers of open payments that a provider may still charge. Checkpoints omit them.
    payers: HashMap<u64, Arc<output::Payer>>,
    /// The trace numbers that committed records have taken.
    traces: traces::Traces,
    /// The time of the last input, for routing.
    now: Now,
    /// For payments whose channel cannot be asked.
    no_contract: config::ChannelConfig,
    /// Index of the last block applied.
    applied: u64,
    /// No later block has an H record. A restored engine takes the block of its checkpoint.
    last_suspension: u64,
    /// The term this replica leads in.
    term: Option<u64>,
    channels: Vec<Channel>,
    /// The site's, while the worker lends it.
    capacity: capacity::Capacity,
    demand: demand::Demand,
    leading: Leading,
    /// The payments that still hold the fields of this replica's last leadership.
    uncleared: store::slab::Snapshot,
    /// Successes that came while this replica did not lead, about what is still open.
    overheard: VecDeque<input::OperationId>,
    /// Which payments the site's history store has.
    stored: Stored,
    /// The checkpoint being written.
    freeze: Option<Box<checkpoint::Freeze>>,
    /// What has become final, for the bookkeeper; `None` in an engine that serves.
    ended: Option<Vec<Ended>>,
    mutation: Option<mutation::Mutation>,
    salt: std::cell::Cell<u8>,
}

/// Counters of this replica.
#[derive(Clone, Copy, Default)]
struct Counters {
    ignored_records: u64,
    unmatched: u64,
    manual_attempts: u64,
    manual_refunds: u64,
    markers: u64,
}

/// The volatile side of one channel.
struct Channel {
    up: bool,
    /// While it is down: from when another site should lead for it, monotonic microseconds.
    missed_us: u64,
    /// Its service answers, as far as its link can tell.
    reached: bool,
    health: Arc<LinkHealth>,
    signers: Signers,
    /// Since when nothing comes back from it, monotonic microseconds.
    silent_us: Option<u64>,
    /// It is the service that the log means.
    fits: bool,
    /// This leader has proposed its name.
    naming: bool,
    /// Operations without answer, reservations of proposals included.
    in_flight: u32,
    /// Those of them that are the first request of an attempt.
    charges: u32,
    /// Attempts after a payment's first that the site's capacity has not counted yet.
    later_attempts: u32,
    /// Time-outs of first sends.
    replies: Fifo<(u64, u8)>,
    /// Cases that want to ask, oldest doubt first.
    ready: Heap<(u32, u32)>,
    backlog: in_doubt::Backlog,
    budget: Budget,
    /// How much of that this leader has used.
    spent: u64,
    /// Attempts that ended while this site led: approved, declined, void.
    ended: [u64; 3],
    /// Requests whose answer did not come in time.
    timeouts: u64,
    /// Payments that passed it over, by [`Passed::NAMES`].
    passed: [u64; Passed::NAMES.len()],
}

impl Engine {
    /// An engine without state: the log or a checkpoint brings it.
    pub fn new(config: EngineConfig) -> Self {
        let channels = config.channels.iter().map(|channel| Channel {
            up: false,
            missed_us: 0,
            reached: true,
            health: Arc::default(),
            signers: Signers::default(),
            silent_us: None,
            fits: true,
            naming: false,
            in_flight: 0,
            charges: 0,
            later_attempts: 0,
            replies: Fifo::new(),
            ready: Heap::new(),
            backlog: in_doubt::Backlog::new(channel),
            budget: Budget::new(channel.resolver_per_second),
            spent: 0,
            ended: [0; 3],
            timeouts: 0,
            passed: Default::default(),
        });
        Self {
            channels: channels.collect(),
            merchants: Directory::default(),
            orders: Orders::new(),
            shut: ShutNumbers::default(),
            outbox: Outbox::new(config.cell.event_prefix(config.shard), config.outbox_max),
            counters: Counters::default(),
            ids: ids::Ids::default(),
            drained: 0,
            level: Level::FIRST,
            names: Arc::default(),
            guide: Arc::default(),
            drains: Arc::default(),
            drains_of_first: Arc::default(),
            restore_of_first: 0,
            window: Arc::default(),
            window_of_first: Arc::default(),
            routes: Arc::new(Routes::new(config.routes.clone(), config.default_route.clone())),
            accounts: AccountTexts::new(),
            accounts_of_all: Accounts::default(),
            settings: settings::Settings::default(),
            offers: HashMap::new(),
            payers: HashMap::new(),
            traces: traces::Traces::default(),
            now: Now::default(),
            no_contract: channels::no_contract(),
            applied: 0,
            last_suspension: 0,
            term: None,
            capacity: capacity::Capacity::default(),
            demand: demand::Demand::default(),
            leading: Leading::new(),
            uncleared: Default::default(),
            overheard: VecDeque::new(),
            stored: Stored::nothing(),
            freeze: None,
            ended: None,
            mutation: None,
            salt: std::cell::Cell::new(0),
            config,
        }
    }

    /// Takes one input.
    ///
    /// # Errors
    /// [`ApplyError`] for a committed block that cannot be applied: the replica
    /// must stop, its state no longer follows the log.
    pub fn handle(
        &mut self,
        input: Input<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (before, replied) = (out.sends.len(), out.replies.len());
        self.now = now;
        if !self.leading.untouched.is_empty() {
            self.take_over_named(&input, now, out);
        }
        let is_screened = self.window.since_ms().is_some() && self.screen(&input, now, out);
        let taken = if is_screened { Ok(()) } else { self.take(input, now, out) };
        offers::withhold_ended(&mut out.replies[replied..], now);
        if let Some(term) = self.term {
            for send in out.sends.iter_mut().skip(before) {
                (send.term, send.since_us) = (term, now.mono_us);
            }
        }
        taken
    }

    // In one frame with its caller, which would copy the input for it.
    #[inline(always)]
    fn take(&mut self, input: Input<'_>, now: Now, out: &mut Outputs) -> Result<(), ApplyError> {
        match input {
            Input::Pay(ref pay) => self.pay(pay, now, out),
            _ if self.intercept_marker(&input, out) => {}
            Input::Query(query) => self.query(&query, now, out),
            Input::Close(close) => self.close(&close, now, out),
            Input::Reverse(reverse) => self.reverse(&reverse, now, out),
            Input::Capture(capture) => self.capture(&capture, now, out),
            Input::Refund(refund) => self.refund(&refund, now, out),
            Input::Share(share) => self.share(&share, now, out),
            Input::QueryRefund(query) => self.query_refund(&query, now, out),
            Input::Subscribe { waiter, gateway } => {
                self.subscribe(Audience::Gateways, waiter, gateway, now, out);
            }
            Input::SubscribeWebhooks { waiter, gateway } => {
                self.subscribe(Audience::Webhooks, waiter, gateway, now, out);
            }
            Input::WebhookAttempt(attempt, cause) => self.note_webhook_attempt(attempt, cause),
            Input::Unsubscribe { connection, stream } => {
                self.outbox.unsubscribe(connection, stream);
            }
            Input::PauseEvents { connection, stream, paused } => {
                self.outbox.set_paused(connection, stream, paused);
            }
            Input::EventAck { event_id, waiter } => {
                if let Some(event_id) = self.outbox.logged_id(event_id) {
                    self.event_ack(event_id, &waiter, now, out);
                }
            }
            Input::EndWatches => self.end_watches(out),
            Input::ConnectionClosed { connection } => self.connection_closed(connection),
            Input::Evidence { operation, ref evidence } => {
                self.evidence(operation, evidence, now, out);
            }
            Input::Forwarded { operation, ref evidence, is_only_copy } => {
                self.forwarded(operation, (evidence, is_only_copy), now, out);
            }
            Input::LinkLost { channel } => self.link_lost(channel, now, out),
            Input::ChannelUp { channel, up } => self.channel_up(channel, up, now, out),
            Input::ChannelReached { channel, reached } => {
                if let Some(channel) = self.live_channel(channel) {
                    channel.reached = reached;
                }
            }
            Input::ChannelHealth { channel, health } => self.set_health(channel, health, now),
            Input::Routes(routes) => self.routes = routes,
            Input::ChannelOpen { channel, signer, open } => {
                if let Some(channel) = self.live_channel(channel) {
                    channel.signers.set_open(signer, open);
                }
            }
            Input::ChannelKeys { channel, verdicts } => {
                if let Some(channel) = self.live_channel(channel) {
                    channel.signers.judge(verdicts);
                }
            }
            Input::Admin(admin) => self.admin(admin, now, out),
            Input::Tick => self.tick(now, out),
            Input::Committed { index, term, block } => {
                return self.apply(index, term, block, now, out);
            }
            Input::Lead { term } => self.lead(term, now, out),
            Input::StepDown => self.step_down(out),
        }
        Ok(())
    }

    /// Whether a payment of this merchant and number exists.
    pub fn knows(&self, pay: &input::PayInput<'_>) -> bool {
        let merchant = self.merchants.find(&pay.origin.mch_id);
        merchant
            .is_some_and(|place| self.orders.find(&pay.digest, place, &pay.out_trade_no).is_some())
    }

    /// Asks for the memory that a pay or query of this digest will read first.
    /// Called for a whole batch ahead of handling it, the cache misses of its
    /// payments overlap instead of adding up.
    #[inline]
    pub fn warm_key(&self, digest: &[u8; 16]) {
        self.orders.index.warm(digest);
    }

    /// As [`Self::warm_key`], for a merchant's limits.
    #[inline]
    pub fn warm_merchant(&self, mch_id: &protocol::id::MchId) {
        if let Some(place) = self.merchants.find(mch_id) {
            prefetch::prefetch(self.merchants.at(place));
        }
    }

    /// As [`Self::warm_key`], for what concerns a known payment.
    #[inline]
    pub fn warm_order(&self, sequence: u64) {
        self.orders.warm(sequence);
    }

    /// The shard.
    pub fn shard(&self) -> u16 {
        self.config.shard
    }

    /// Sites that shall not lead any shard, a bit per site number. Kept by the
    /// engine of shard 0 only.
    pub fn drained(&self) -> u64 {
        self.drained
    }

    /// Index of the last block applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The level of the state.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Whether its log has said nothing yet that the state is made of: payments need
    /// a merchant.
    pub fn is_blank(&self) -> bool {
        self.merchants.entries().is_empty()
            && self.drained == 0
            && self.settings.is_empty()
            && *self.drains == Drains::default()
    }

    /// Proposes a higher level. Its record must be alone in its block, and nothing
    /// else may be proposed until it is applied: what was decided by the rules of
    /// one level is never applied by those of another.
    pub fn raise_level(&mut self, level: Level, namespace: Namespace, now: Now, out: &mut Outputs) {
        debug_assert!(out.block.is_empty(), "a new level is alone in its block");
        self.propose(now, &Record::Level(level.number(), namespace), out);
    }

    /// When [`Input::Tick`] is wanted next, monotonic microseconds.
    pub fn next_due(&self) -> Option<u64> {
        if self.is_walking() {
            return Some(self.now.mono_us);
        }
        self.term?;
        let replies = self.channels.iter().filter_map(|channel| channel.replies.front());
        // Where there is no room the next answer makes some.
        let ready =
            self.channels.iter().zip(&self.config.channels).filter_map(|(channel, config)| {
                let room = channel.up && channel.fits && channel.in_flight < config.in_flight_max;
                let due_us =
                    channel.ready.first().map(|_| 0).or_else(|| channel.backlog.next_due());
                due_us.filter(|_| room).map(|due_us| due_us.max(channel.budget.ready_at()))
            });
        let (waiters, outbox) = (self.leading.waiters.next_due(), self.outbox.next_due());
        [waiters, outbox, self.leading.resolver.next_due(), self.leading.contradictions.next_due()]
            .into_iter()
            .flatten()
            .chain(self.probes_due())
            .chain(replies.map(|(due, _)| due))
            .chain(ready)
            .min()
    }

    fn tick(&mut self, now: Now, out: &mut Outputs) {
        if self.term.is_none() {
            return self.clear_leader_fields(self.config.takeover_slice);
        }
        self.continue_takeover(now, out);
        self.waits_over(now, out);
        self.reply_timeouts(now, out);
        self.work_due(now, out);
        self.ask_again_due(now, out);
        self.deliver_due(now, out);
        self.run_probes(now, out);
    }

    fn propose(&self, now: Now, record: &Record<'_>, out: &mut Outputs) {
        debug_assert!(self.term.is_some(), "only a leader proposes");
        record::append(&mut out.block, now.wall_us, record);
        out.block_records += 1;
    }

    /// The channel, where it is the service that the log means.
    fn channel(&self, number: u16) -> Option<&config::ChannelConfig> {
        let at = usize::from(number).checked_sub(1)?;
        self.config.channels.get(at).filter(|_| self.channels[at].fits)
    }

    fn live_channel(&mut self, number: u16) -> Option<&mut Channel> {
        self.channels.get_mut(usize::from(number).checked_sub(1)?)
    }

    fn release_in_flight(&mut self, number: u16) {
        if let Some(channel) = self.live_channel(number) {
            debug_assert!(channel.in_flight > 0);
            channel.in_flight = channel.in_flight.saturating_sub(1);
        }
    }

    /// Whether the channel takes requests.
    fn is_up(&self, number: u16) -> bool {
        self.channel(number).is_some() && self.channels[usize::from(number) - 1].up
    }

    /// Whether the channel takes one more operation now.
    fn has_room(&self, number: u16) -> bool {
        let Some(config) = self.channel(number) else { return false };
        let channel = &self.channels[usize::from(number) - 1];
        channel.up && channel.in_flight < config.in_flight_max
    }
}
