//! The payment state machine of one shard: pure and deterministic.
//!
//! The engine uses no file, socket, thread, clock or random source. Everything arrives as an
//! [`Input`] with the time [`Now`], and every effect leaves through [`Outputs`].
//!
//! Replicated state changes only when a committed record is applied. The leader validates a request
//! against that state *plus its own proposals*, which it rolls back on step-down. Responses that
//! promise durability, and sends to channels, are emitted when their record is applied.
//!
//! The code also calls a payment an *order*, and identifies it by its *sequence*: its position in
//! the shard. A *block* is one Raft entry, with several records. A channel is down until
//! [`Input::ChannelUp`] says otherwise.
//!
//! | folder | what |
//! |---|---|
//! | `state/` | what every replica has. The other folders can only read it |
//! | `leader/` | request handlers, and the data that ends with a leadership |
//! | `site/` | routes, channel health and capacity, copies from shard 0 |
//! | `codec/` | the bytes of records and checkpoints; format levels |
//! | `query/` | response bodies, views, searches and the books' records |
//!
//! The rules are sections C1, C2 and so on of docs/internals/state-machine.md. `tests/` checks them
//! one by one, replays every log prefix, and runs a seeded model with faults that must catch every
//! mutated rule.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
// A running site's logging must never block on a reader, as printing can.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cell;
mod codec;
mod collections;
pub mod config;
pub mod input;
mod leader;
pub mod mutation;
pub mod output;
mod query;
mod rejection;
mod site;
mod state;
pub mod testing;
#[cfg(test)]
mod tests;
pub mod text;

pub use cell::Cell;
pub use codec::checkpoint::CHUNK_BYTES_MAX;
pub use codec::checkpoint::decode::{Restore, RestoreError, checkpoint_namespace};
pub use codec::level::{self, Level};
pub use codec::record;
pub use codec::restore::{RestoreRecord, RestoreStep};
pub use collections::hasher::FoldHasher;
pub use collections::prefetch;
pub use config::EngineConfig;
pub use input::{Input, Now};
pub use leader::checkout::LINK_LIFE_MAX_MS;
pub use leader::checkout::create_link::StaffLink;
pub use leader::events::given_up::GivenUpEvents;
pub use leader::events::webhooks::{WebhookAttempt, WebhookState};
pub use leader::limit_hits::{LimitHit, LimitHits};
pub use leader::refund::external::{ExternalRefund, ExternalRefundInput};
pub use leader::resolve::FirstSend;
pub use leader::restore::commands::{lost_callback, order_id_callback, stray_callback};
pub use leader::restore::coverage::{ListPeriod, exact_account};
pub use leader::restore::import::{IMPORT_BATCH_MAX, LOST_MAX};
pub use leader::restore::links::restore_stamp;
pub use leader::staff::action::{Action, StaffAction};
pub use leader::staff::merchants::IfExists;
pub use leader::staff::merge::Given;
pub use leader::staff::refund::{Refundable, StaffRefund};
pub use output::{AdminError, AdminResult, Outputs};
pub use query::accounts::AccountInSet;
pub use query::agreements::AgreementAttempt;
pub use query::books::Ended;
pub use query::events::{EventView, HeldEvent};
pub use query::search::{AccountUse, DailyUse, MerchantUse};
pub use query::view::{
    AttemptView, ChannelStats, ChargeView, DoubtView, FollowUpView, OrderView, Progress, Stats,
};
pub use rejection::{RejectKind, Rejection};
pub use site::channels::ChannelUse;
pub use site::demand::Target;
pub use site::health::{ALL_FAIL, LinkHealth, OpenBreaker, OpenBreakers};
pub use site::signers::{KeyVerdicts, signer};
pub use site::{capacity, routing};
pub use state::apply::ApplyError;
pub use state::channel_names::{ChannelMismatch, ChannelName, ChannelNames};
pub use state::checkpoint::CheckpointProgress;
pub use state::drains::{Drain, Drains, RECOVERY, RESTORE};
pub use state::eviction::{HistoryKey, digest_of, put_row, rows};
pub use state::ids::first_id;
pub use state::keys;
pub use state::maintenance::{Maintenance, Period};
pub use state::merchants::accounts::{ACCOUNT_MAX, is_account, kind_of_set};
pub use state::merchants::merchant::{self, EXTERNAL_REFUND_EVENTS, RISK_OPERATOR};
pub use state::namespace::{Namespace, parse_digest};
pub use state::orders::context::CHECKOUT_TAGS;
pub use state::orders::order;
pub use state::outbox::GIVEN_UP_MAX;
pub use state::restore::{ChargeSource, LostEntry, RestoreWindow, are_twins, for_accounts};
pub use state::settings;
pub use state::traces::{TRACE_MAX, TraceUsage};
pub use switch_contract::payer;

use leader::Leader;
use leader::events::Delivery;
use leader::events::webhooks::Audience;
use leader::pay::offers::hide_expired_offers;
use mutation::Mutation;
use site::Site;
use state::{Replicated, State, Stored};

/// The engine of one shard.
pub struct Engine {
    config: EngineConfig,
    state: State,
    leader: Leader,
    site: Site,
    /// The subscribers, and the progress of sending events to them.
    delivery: Delivery,
    /// The term in which this replica leads, or `None` if it does not.
    term: Option<u64>,
    /// The time of the last input, for routing.
    now: Now,
    /// The rule that a test has deliberately broken.
    mutation: Option<Mutation>,
    mutation_salt: std::cell::Cell<u8>,
}

impl Engine {
    /// Creates an empty engine, which gets its state from the log or a checkpoint.
    pub fn new(config: EngineConfig) -> Self {
        let state = State::new(Replicated::new(&config), Stored::empty());
        Self::with_state(config, state)
    }

    fn with_state(config: EngineConfig, state: State) -> Self {
        Self {
            state,
            leader: Leader::default(),
            site: Site::new(&config),
            delivery: Delivery::new(),
            term: None,
            now: Now::default(),
            mutation: None,
            mutation_salt: std::cell::Cell::new(0),
            config,
        }
    }

    /// Processes one input.
    ///
    /// # Errors
    /// [`ApplyError`] for a committed block that cannot be applied. The replica must stop, because
    /// its state no longer follows the log.
    pub fn handle(
        &mut self,
        mut input: Input<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let (before, replied) = (out.sends.len(), out.replies.len());
        self.now = now;
        if let Input::Pay(pay) = &mut input {
            self.default_expiry(pay, now);
        }
        if !self.leader.to_resume.is_empty() {
            self.take_over_named(&input, now, out);
        }
        let is_screened =
            self.state.restore.since_ms().is_some() && self.screen_input(&input, now, out);
        let result = if is_screened { Ok(()) } else { self.dispatch(input, now, out) };
        hide_expired_offers(&mut out.replies[replied..], now);
        if let Some(term) = self.term {
            for send in out.sends.iter_mut().skip(before) {
                (send.term, send.since_us) = (term, now.mono_us);
            }
        }
        result
    }

    // Inlined, because a call would copy the input.
    #[inline(always)]
    fn dispatch(
        &mut self,
        input: Input<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        match input {
            Input::Pay(ref pay) => self.pay(pay, now, out),
            _ if self.intercept_marker(&input, out) => {}
            Input::Query(query) => self.query(&query, now, out),
            Input::Close(cancel) | Input::Reverse(cancel) => self.cancel(&cancel, now, out),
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
            Input::FileWebhooks(claims) => self.set_file_webhooks(claims),
            Input::WebhookAttempt(attempt, cause) => self.note_webhook_attempt(attempt, cause),
            Input::Unsubscribe { connection, stream } => self.unsubscribe(connection, stream),
            Input::EventLag { waiter, lag_us } => self.note_event_lag(&waiter, lag_us, now),
            Input::PauseEvents { connection, stream, paused } => {
                self.pause_events(connection, stream, paused);
            }
            Input::EventAck { event_id, waiter } => {
                if let Some(event_id) = self.state.outbox.logged_id(event_id) {
                    self.event_ack(event_id, &waiter, now, out);
                }
            }
            Input::EndWatches => self.end_watches(out),
            Input::ConnectionClosed { connection } => self.connection_closed(connection),
            Input::Evidence { operation, ref evidence } => {
                self.on_evidence(operation, evidence, now, out);
            }
            Input::Forwarded { operation, ref evidence, is_only_copy } => {
                self.on_forwarded(operation, evidence, is_only_copy, now, out);
            }
            Input::LinkLost { channel } => self.link_lost(channel, now, out),
            Input::ChannelUp { channel, up } => self.set_channel_up(channel, up, now, out),
            Input::ChannelReached { channel, reached } => {
                if let Some(channel) = self.live_channel(channel) {
                    channel.is_reachable = reached;
                }
            }
            Input::ChannelHealth { channel, health } => self.set_health(channel, health, now),
            Input::Routes(routes) => self.site.routes = routes,
            Input::ChannelKeys { channel, verdicts } => {
                if let Some(channel) = self.live_channel(channel) {
                    channel.signers.set_verdicts(verdicts);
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

    /// Prefetches the memory that a pay or query with this digest reads first. Calling it for a
    /// whole batch beforehand makes the cache misses overlap instead of adding up.
    #[inline]
    pub fn prefetch_key(&self, digest: &[u8; 16]) {
        self.state.orders.index.prefetch(digest);
    }

    /// As [`Self::prefetch_key`], for a merchant's limits.
    #[inline]
    pub fn prefetch_merchant(&self, mch_id: &protocol::id::MchId) {
        if let Some(index) = self.state.merchants.find(mch_id) {
            prefetch::prefetch(self.state.merchants.at(index));
        }
    }

    /// As [`Self::prefetch_key`], for a known payment.
    #[inline]
    pub fn prefetch_order(&self, sequence: u64) {
        self.state.orders.prefetch(sequence);
    }
}
