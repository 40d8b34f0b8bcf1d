//! The network thread's end of a card channel's link, which is its connection to an acquirer's ISO
//! 8583 host (docs/providers/cards.md).
//!
//! The link's own thread queries the token vault and writes to the host, so no card number crosses
//! threads. Each request is written at most once: only the engine retries.

mod files;
mod host;
mod outstanding;
mod session;
#[cfg(test)]
mod tests;
pub(crate) mod trial;
mod vault;
mod warnings;

pub use files::{CardTls, check};
pub use warnings::{check_traces, warnings};

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use tokio::sync::{Notify, mpsc, oneshot};

use super::health::REPORT_EVERY;
use super::open_requests::OpenRequests;
use super::provider::SendTimeouts;
use crate::channel::FileError;
use crate::clock;
use crate::config::cards::CardSection;
use crate::config::{ChannelSection, Config};
use crate::engine::Input;
use crate::engine::config::CardConfig;
use crate::engine::input::{Operation, OperationId};
use crate::engine::output::{AlarmKind, Send};
use crate::failure::ServeError;
use crate::metrics::Metrics;
use crate::metrics::provider::ProviderState;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use host::{Command, Event, Settings};

/// How long a stopping site waits for the response to its sign-off.
const SIGN_OFF_MAX: Duration = Duration::from_secs(1);

/// The network thread's handle to the link of one card channel.
pub struct CardLink {
    channel: ChannelSection,
    cards: CardSection,
    contract: CardConfig,
    terminal_max: usize,
    timeouts: SendTimeouts,
    state: Arc<ProviderState>,
    commands: mpsc::UnboundedSender<Command>,
    up: Cell<bool>,
    attempted: Notify,
    /// The purchases and refunds (not retransmissions) that await an outcome, oldest first.
    open: RefCell<VecDeque<(Instant, OperationId)>>,
    requests: RefCell<OpenRequests>,
}

impl CardLink {
    /// Starts the link's thread. From now on the process writes no core dump.
    ///
    /// # Errors
    /// The profile or a certificate is unusable, or a system call fails.
    pub fn start(
        config: &Config,
        channel: &ChannelSection,
        cards: &CardSection,
        inbox: &Rc<Inbox>,
        metrics: &Arc<Metrics>,
        cluster_view: Arc<ClusterView>,
    ) -> Result<Rc<Self>, ServeError> {
        let invalid = |error: FileError| ServeError::Config(error.to_string());
        let acquirer = files::acquirer(channel, cards).map_err(invalid)?;
        for mistake in &acquirer.mistakes {
            tracing::error!("channel {}: {mistake}", channel.name);
        }
        let terminal_max = acquirer.terminal_max();
        let tls = CardTls::read(channel, cards).map_err(invalid)?;
        let state = metrics.channel(channel.id).map(|it| Arc::clone(&it.provider));
        let state = state.unwrap_or_default();
        state.trace_overlap.set(warnings::overlaps_other_cells(config, cards).into());
        let (site, sites) = (config.site.into(), config.sites.len() as u32);
        let settings = Settings::new(channel, cards, site, sites, Arc::clone(&state), cluster_view);
        let (events, receiver) = mpsc::unbounded_channel();
        let commands = forbid_core_dumps()
            .and_then(|()| host::start(settings, acquirer, tls, events))
            .map_err(|error| ServeError::Environment(format!("{}: {error}", channel.name)))?;
        let link = Rc::new(Self {
            channel: channel.clone(),
            cards: cards.clone(),
            contract: cards.engine(config.shards),
            terminal_max,
            timeouts: SendTimeouts::of(channel),
            state,
            commands,
            up: Cell::new(false),
            attempted: Notify::new(),
            open: RefCell::default(),
            requests: OpenRequests::new(
                Duration::from_millis(channel.reply_timeout_ms),
                channel.queue_budget_ms.map(Duration::from_millis),
            )
            .into(),
        });
        let listening =
            Rc::clone(&link).forward_events(Rc::clone(inbox), Arc::clone(metrics), receiver);
        tokio::task::spawn_local(listening);
        tokio::task::spawn_local(Rc::clone(&link).report_capacity(Rc::clone(inbox)));
        Ok(link)
    }

    /// Passes a request to the link's thread. Returns `false` if it is provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        let now = Instant::now();
        let command = Command::Request(Box::new(send.clone()), self.timeouts.deadline(send));
        let is_queued = self.up.get() && self.commands.send(command).is_ok();
        let is_first = send.provider.as_ref().is_some_and(|provider| !provider.may_be_retry);
        if is_queued && is_first && send.operation.operation != Operation::Reverse {
            let mut open = self.open.borrow_mut();
            while open.pop_front_if(|(since, _)| !self.is_in_time(*since)).is_some() {}
            open.push_back((now, send.operation));
        }
        if is_queued {
            self.requests.borrow_mut().begin(send.operation, clock::mono_us());
        }
        is_queued
    }

    /// Whether a site that began to stop at `stopping` should still wait for a response.
    pub fn awaits_host(&self, stopping: Instant) -> bool {
        self.open.borrow().back().is_some_and(|(since, _)| self.is_in_time(stopping.min(*since)))
    }

    /// Waits until the first sign-on has succeeded or failed.
    pub async fn wait_for_attempt(&self) {
        self.attempted.notified().await;
    }

    /// Signs off, if the card profile requires it.
    pub async fn sign_off(&self) {
        let (done, ended) = oneshot::channel();
        if self.commands.send(Command::SignOff(done)).is_ok() {
            // The site stops regardless of the host's response.
            drop(tokio::time::timeout(SIGN_OFF_MAX, ended).await);
        }
    }

    /// Checks that an account is one of the channel's terminals.
    ///
    /// # Errors
    /// The channel cannot take payments for the account. The message names the remedy.
    pub fn check_account(&self, account: &str) -> Result<(), String> {
        self.contract.serves_account(account).then_some(()).ok_or_else(|| {
            format!("no channel has {account} in its `terminals`: add it at every site and restart")
        })?;
        files::check_terminal(account, self.terminal_max)
    }

    /// Reads the certificates again.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn read_tls(&self) -> Result<CardTls, FileError> {
        CardTls::read(&self.channel, &self.cards)?.check_expiry(&self.state.certificates())
    }

    /// Uses these certificates for new connections.
    pub fn replace_tls(&self, tls: CardTls) {
        // This fails only if the link has stopped.
        drop(self.commands.send(Command::ReplaceTls(tls)));
    }

    /// Shares the network trace numbers among this many sites.
    pub fn set_sites(&self, count: u32) {
        // This fails only if the link has stopped.
        drop(self.commands.send(Command::SetSiteCount(count)));
    }

    fn is_in_time(&self, since: Instant) -> bool {
        since.elapsed() < Duration::from_millis(self.channel.reply_timeout_ms)
    }

    async fn report_capacity(self: Rc<Self>, inbox: Rc<Inbox>) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            if let Some(report) = self.requests.borrow_mut().report(clock::mono_us()) {
                inbox.push(0, Item::LinkReport(self.channel.id, report));
            }
        }
    }

    async fn forward_events(
        self: Rc<Self>,
        inbox: Rc<Inbox>,
        metrics: Arc<Metrics>,
        mut receiver: mpsc::UnboundedReceiver<Event>,
    ) {
        let conflicts = metrics.alarm(AlarmKind::Conflict);
        let (channel, metrics) = (self.channel.id, metrics.channel(self.channel.id));
        let mut has_vault = true;
        while let Some(event) = receiver.recv().await {
            match event {
                Event::Evidence(operation, evidence) => {
                    self.open.borrow_mut().retain(|(_, open)| *open != operation);
                    self.requests.borrow_mut().end(operation, &evidence, clock::mono_us());
                    metrics.inspect(|it| it.count(operation.operation, &evidence));
                    inbox.push(
                        operation.shard,
                        Item::Input(Input::Evidence { operation, evidence }),
                    );
                }
                Event::Up(up) => {
                    self.up.set(up);
                    metrics.inspect(|it| it.up.set((up && has_vault).into()));
                    inbox.push_for_all(Item::Input(Input::ChannelUp { channel, up }));
                    self.attempted.notify_one();
                }
                Event::Health(health) => {
                    has_vault = !health.is_down;
                    metrics.inspect(|it| it.up.set((self.up.get() && has_vault).into()));
                    inbox.push_for_all(Item::Input(Input::ChannelHealth { channel, health }));
                }
                Event::Objection => conflicts.add(1),
                Event::FrameDropped => {
                    metrics.inspect(|it| it.unmatched.add(1));
                }
            }
        }
    }
}

/// Disables core dumps, which could contain card numbers. The size limit does not stop dumps that
/// are piped to a program, so this also clears the dumpable flag.
fn forbid_core_dumps() -> std::io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}
