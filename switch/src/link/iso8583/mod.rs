//! The link to an acquirer's host (docs/providers/cards.md). This file is the network thread's end
//! of it.
//!
//! The link's own thread asks the vault and writes to the host, so no queue between threads holds
//! a card number. It writes each request at most once: only the engine repeats. Tested on loopback.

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
pub use warnings::warnings;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use tokio::sync::{Notify, mpsc, oneshot};

use super::health::REPORT_EVERY;
use super::open_requests::OpenRequests;
use super::service::Hold;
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
use crate::metrics::service::ServiceState;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use host::{Command, Event, Settings};

/// How long a stopping site waits for the answer to its sign-off.
const SIGN_OFF_MAX: Duration = Duration::from_secs(1);

/// The network thread's handle to the link of one card channel.
pub struct CardLink {
    channel: ChannelSection,
    cards: CardSection,
    contract: CardConfig,
    terminal_max: usize,
    hold: Hold,
    state: Arc<ServiceState>,
    commands: mpsc::UnboundedSender<Command>,
    up: Cell<bool>,
    tried: Notify,
    /// Purchases and first copies of refunds without an outcome, with when they came; oldest first.
    open: RefCell<VecDeque<(Instant, OperationId)>>,
    requests: RefCell<OpenRequests>,
}

impl CardLink {
    /// Starts the link's thread. From now on the process writes no core dump.
    ///
    /// # Errors
    /// [`ServeError`]: profile, certificates, or the system.
    pub fn start(
        config: &Config,
        (channel, cards): (&ChannelSection, &CardSection),
        inbox: &Rc<Inbox>,
        metrics: &Arc<Metrics>,
        cluster_view: Arc<ClusterView>,
    ) -> Result<Rc<Self>, ServeError> {
        let unfit = |error: FileError| ServeError::Config(error.to_string());
        let acquirer = files::acquirer(channel, cards).map_err(unfit)?;
        for mistake in &acquirer.mistakes {
            tracing::error!("channel {}: {mistake}", channel.name);
        }
        let terminal_max = acquirer.terminal_max();
        let tls = CardTls::read(channel, cards).map_err(unfit)?;
        let state = metrics.channel(channel.number).map(|it| Arc::clone(&it.service));
        let state = state.unwrap_or_default();
        state.trace_overlap.set(warnings::has_trace_overlap(config, (channel, cards)).into());
        let place = (config.site.into(), config.sites.len() as u32);
        let settings = Settings::new(channel, cards, place, Arc::clone(&state), cluster_view);
        let (events, heard) = mpsc::unbounded_channel();
        let commands = forbid_core_dumps()
            .and_then(|()| host::start(settings, acquirer, tls, events))
            .map_err(|error| ServeError::Environment(format!("{}: {error}", channel.name)))?;
        let link = Rc::new(Self {
            channel: channel.clone(),
            cards: cards.clone(),
            contract: cards.engine(config.shards),
            terminal_max,
            hold: Hold::of(channel),
            state,
            commands,
            up: Cell::new(false),
            tried: Notify::new(),
            open: RefCell::default(),
            requests: OpenRequests::new(Duration::from_millis(channel.reply_timeout_ms)).into(),
        });
        let listening = Rc::clone(&link).listen(Rc::clone(inbox), Arc::clone(metrics), heard);
        tokio::task::spawn_local(listening);
        tokio::task::spawn_local(Rc::clone(&link).report_capacity(Rc::clone(inbox)));
        Ok(link)
    }

    /// Hands a request over. False: provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        let now = Instant::now();
        let command = Command::Request(Box::new(send.clone()), self.hold.until(send));
        let is_taken = self.up.get() && self.commands.send(command).is_ok();
        let is_first = send.provider.as_ref().is_some_and(|service| !service.again);
        if is_taken && is_first && send.operation.operation != Operation::Reverse {
            let mut open = self.open.borrow_mut();
            while open.pop_front_if(|(since, _)| !self.is_in_time(*since)).is_some() {}
            open.push_back((now, send.operation));
        }
        if is_taken {
            self.requests.borrow_mut().begin(send.operation, clock::mono_us());
        }
        is_taken
    }

    /// Whether a site that has been `stopping` since then should still wait for an answer.
    pub fn awaits_host(&self, stopping: Instant) -> bool {
        self.open.borrow().back().is_some_and(|(since, _)| self.is_in_time(stopping.min(*since)))
    }

    /// Waits until the first sign-on has succeeded or failed.
    pub async fn tried(&self) {
        self.tried.notified().await;
    }

    /// Signs off, if the profile says so.
    pub async fn sign_off(&self) {
        let (done, ended) = oneshot::channel();
        if self.commands.send(Command::SignOff(done)).is_ok() {
            // The site stops whatever the host says.
            drop(tokio::time::timeout(SIGN_OFF_MAX, ended).await);
        }
    }

    /// Whether an account is at one of the channel's terminals.
    ///
    /// # Errors
    /// A message with the remedy.
    pub fn can_charge(&self, account: &str) -> Result<(), String> {
        self.contract.charges(account).then_some(()).ok_or_else(|| {
            format!("no channel has {account} in its `terminals`: add it at every site and restart")
        })?;
        files::fits_terminal(account, self.terminal_max)
    }

    /// Reads the certificates again.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn read_tls(&self) -> Result<CardTls, FileError> {
        CardTls::read(&self.channel, &self.cards)?.valid(&self.state.certificates())
    }

    /// Uses these certificates for new connections.
    pub fn replace(&self, tls: CardTls) {
        // A stopped link needs none.
        drop(self.commands.send(Command::Replace(tls)));
    }

    /// Shares the network trace numbers among this many sites.
    pub fn set_sites(&self, count: u32) {
        // A stopped link uses none.
        drop(self.commands.send(Command::Sites(count)));
    }

    fn is_in_time(&self, since: Instant) -> bool {
        since.elapsed() < Duration::from_millis(self.channel.reply_timeout_ms)
    }

    async fn report_capacity(self: Rc<Self>, inbox: Rc<Inbox>) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            if let Some(report) = self.requests.borrow_mut().report(clock::mono_us()) {
                inbox.push(0, Item::Link(self.channel.number, report));
            }
        }
    }

    async fn listen(
        self: Rc<Self>,
        inbox: Rc<Inbox>,
        metrics: Arc<Metrics>,
        mut heard: mpsc::UnboundedReceiver<Event>,
    ) {
        let conflicts = metrics.alarm(AlarmKind::Conflict);
        let (channel, metrics) = (self.channel.number, metrics.channel(self.channel.number));
        let mut has_vault = true;
        while let Some(event) = heard.recv().await {
            match event {
                Event::Evidence(operation, evidence) => {
                    self.open.borrow_mut().retain(|(_, open)| *open != operation);
                    self.requests.borrow_mut().end(operation, &evidence, clock::mono_us());
                    metrics.inspect(|it| it.count(&evidence));
                    inbox.push(
                        operation.shard,
                        Item::Input(Input::Evidence { operation, evidence }),
                    );
                }
                Event::Up(up) => {
                    self.up.set(up);
                    metrics.inspect(|it| it.up.set((up && has_vault).into()));
                    inbox.push_for_all(Item::Input(Input::ChannelUp { channel, up }));
                    self.tried.notify_one();
                }
                Event::Health(health) => {
                    has_vault = !health.is_down;
                    metrics.inspect(|it| it.up.set((self.up.get() && has_vault).into()));
                    inbox.push_for_all(Item::Input(Input::ChannelHealth { channel, health }));
                }
                Event::Objection => conflicts.add(1),
                Event::Dropped => {
                    metrics.inspect(|it| it.unmatched.add(1));
                }
            }
        }
    }
}

/// The limit alone would not stop a dump that the kernel pipes to a program.
fn forbid_core_dumps() -> std::io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}
