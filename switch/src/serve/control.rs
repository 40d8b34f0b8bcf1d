//! Implements the admin API's `Control` for a running site. It reads the state that the threads
//! publish, and hands commands to the network thread, which adds them to the worker's batches.

mod account_calls;
mod agreements;
mod kek;
mod members;
mod positions;
pub(super) mod providers;
mod ready;
mod routing;
mod sites;
mod status;
#[cfg(test)]
mod tests;
pub(super) mod unclaimed;

pub use ready::NotReadyReason;
use routing::RoutesInUse;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use tokio::sync::{mpsc, oneshot};

use super::backup::RowReader;
use super::certificates::Certificates;
use crate::admin::api::{
    Explain, FoundStore, GivenUpEvent, Hit, InDoubt, KekUsage, KnownChannel, ListEntry,
    MemberProgress, MerchantInUse, MerchantPage, RestorePlan, Route, Status, StoryAttempt,
    Unclaimed, UnusedLink,
};
use crate::admin::auth::AuthControl;
use crate::admin::cluster::backup::Positions;
use crate::admin::cluster::{ClusterControl, ReadyFor, RouteQuery};
use crate::admin::control::{Control, ControlError, PendingReply};
use crate::admin::finance::FinanceControl;
use crate::admin::finance::bills::BillStore;
use crate::admin::merchants::agreements::{AgreementRequest, AgreementResult};
use crate::admin::merchants::{MerchantControl, MerchantSearch};
use crate::admin::payments::{PaymentControl, SearchKey};
use crate::backup::RowQuery;
use crate::bills::copies::Copies;
use crate::bills::runner::Runner;
use crate::bookkeeper::View;
use crate::clock;
use crate::config::{Config, RouteSection, SiteConfig};
use crate::engine::Input;
use crate::engine::input::{AccountOf, AdminCommand, AdminInput};
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Owner, Settings};
use crate::engine::{
    AccountInSet, AdminResult, Engine, GivenUpEvents, HistoryKey, LostEntry, Refundable,
    RejectKind, Rejection,
};
use crate::inspect::bill_files::BillFiles;
use crate::inspect::engines::Engines;
use crate::inspect::{doubt, explain, find, links, lost, merchants, offline};
use crate::link::links::Links;
use crate::merchants::KekStats;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::{Exchange, Item};
use crate::queues::inbox::Inbox;
use crate::secret::Kek;
use crate::worker::Shared;

/// The command queue's capacity, besides one slot per shard. Further commands are rejected as busy.
const COMMANDS_MAX: usize = 256;

/// Receives an engine's response to an operator's command.
pub type CommandResponse = oneshot::Receiver<AdminResult>;

/// The admin API's handle to the running site.
pub struct NodeControl {
    site: u16,
    cluster: u64,
    keys: Arc<Kek>,
    shards: u16,
    log_dir: PathBuf,
    bills_dir: PathBuf,
    bill_runner: Arc<Runner>,
    bill_copies: Copies,
    /// The channels whose provider has bills.
    billed_channels: Vec<u16>,
    segment_bytes: u64,
    orders_max: u64,
    routes: Mutex<RoutesInUse>,
    tokens_digest: Mutex<Option<String>>,
    passkeys_digest: String,
    reloaded_sites: Mutex<Option<Arc<[SiteConfig]>>>,
    /// The names that the configured channels get in the log.
    logged_names: Vec<String>,
    /// The account set of each configured channel.
    account_sets: Vec<String>,
    shared: Arc<Shared>,
    started: Instant,
    commands: mpsc::Sender<(u16, Item)>,
    inbox: Mutex<Option<mpsc::Receiver<(u16, Item)>>>,
    tickets: Mutex<HashMap<u64, oneshot::Sender<AdminResult>>>,
    next_ticket: AtomicU64,
    /// The sites that never lead, as one bit per site ID.
    witnesses: u64,
    /// Why a configured merchant could not be recorded, or empty if nothing is wrong.
    bootstrap_error: Mutex<String>,
    /// The certificates that the site presents.
    pub certificates: Certificates,
    /// The books, if the site keeps them.
    pub books: Option<View>,
    /// Reads the history for backups.
    pub backup: Option<RowReader>,
    /// The channels' links that carry operators' requests about accounts.
    http_links: std::sync::OnceLock<Vec<crate::link::https::HttpLink>>,
    /// The metrics of the HTTP API server, if the site runs one.
    pub http_metrics: std::sync::OnceLock<crate::http::HttpMetrics>,
    /// Makes the requests to providers for the `try` and `reconcile` commands.
    pub(super) wallets: std::sync::OnceLock<Arc<providers::Wallets>>,
    listening: AtomicBool,
    bootstrapped: AtomicBool,
    draining: AtomicBool,
    /// What keeps the site from being ready, each with a message for operators.
    not_ready: Mutex<BTreeMap<NotReadyReason, String>>,
    /// The key-encryption key's file; `None` at a witness, which unwraps nothing.
    kek: Option<PathBuf>,
    /// Whether any gateway's requests need a merchant's signature.
    checks_signatures: bool,
    /// The newest result of the search for unclaimed charges.
    unclaimed: Arc<Mutex<unclaimed::Outcome>>,
}

impl NodeControl {
    /// Creates the handle over the state that the worker shares.
    pub fn new(config: &Config, kek: &Arc<Kek>, shared: Arc<Shared>, started: Instant) -> Self {
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX + usize::from(config.shards));
        Self {
            site: config.site,
            cluster: config.cluster,
            keys: Arc::clone(kek),
            shards: config.shards,
            log_dir: config.data_dir.join("worker-0"),
            bills_dir: crate::bills::folder(&config.data_dir),
            bill_runner: Arc::new(Runner::new(config)),
            bill_copies: Copies::of(config),
            billed_channels: config.billed_channels(),
            logged_names: config.channels.iter().map(|it| it.logged_name()).collect(),
            account_sets: config.channels.iter().map(|it| it.accounts_key()).collect(),
            segment_bytes: u64::from(config.log.segment_mib) << 20,
            orders_max: config.engine.orders_max_per_shard,
            routes: Mutex::new(RoutesInUse::of(config, Vec::new())),
            tokens_digest: Mutex::new(config.tokens_digest()),
            passkeys_digest: config.passkeys_digest(),
            shared,
            started,
            commands,
            inbox: Mutex::new(Some(inbox)),
            tickets: Mutex::new(HashMap::new()),
            next_ticket: AtomicU64::new(1),
            witnesses: config.witnesses().iter().fold(0, |set, site| set | 1 << site),
            reloaded_sites: Mutex::default(),
            bootstrap_error: Mutex::default(),
            certificates: Certificates::default(),
            books: None,
            backup: None,
            http_links: Default::default(),
            http_metrics: std::sync::OnceLock::new(),
            wallets: std::sync::OnceLock::new(),
            listening: AtomicBool::new(false),
            bootstrapped: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            not_ready: Mutex::default(),
            kek: (!config.this_site().witness).then(|| config.keys.kek.clone()),
            checks_signatures: config.gateways.iter().any(|gateway| !gateway.trust_certificate),
            unclaimed: Arc::default(),
        }
    }

    /// The queues to the worker.
    pub fn exchange(&self) -> &Arc<Exchange> {
        &self.shared.exchange
    }

    /// The shared view of the other sites.
    pub fn cluster_view(&self) -> &Arc<ClusterView> {
        &self.shared.cluster_view
    }

    /// The metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// Allocates a ticket, which identifies a command, and the receiver for its response.
    pub fn ticket(&self) -> (u64, CommandResponse) {
        let ticket = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        if let Ok(mut tickets) = self.tickets.lock() {
            tickets.insert(ticket, sender);
        }
        (ticket, receiver)
    }

    /// Delivers an engine's response to the holder of the ticket.
    pub fn respond(&self, ticket: u64, result: AdminResult) {
        let sender = self.tickets.lock().ok().and_then(|mut tickets| tickets.remove(&ticket));
        if let Some(sender) = sender {
            // The caller may have stopped waiting. The command has taken effect regardless.
            drop(sender.send(result));
        }
    }

    /// Whether every shard has a leader that this site knows of.
    pub fn all_have_leaders(&self) -> bool {
        (0..self.shards).all(|shard| self.cluster_view().leader(shard) != 0)
    }

    /// Number of shards.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    /// The shard of a merchant.
    pub fn shard(&self, mch_id: &MchId) -> u16 {
        mch_id.shard(self.shards)
    }

    /// Whether this site leads any shard.
    pub fn leads_any(&self) -> bool {
        (0..self.shards).any(|shard| u16::from(self.cluster_view().leader(shard)) == self.site)
    }

    /// Whether this site leads a shard that another member may lead.
    pub fn awaits_successor(&self) -> bool {
        let Ok(report) = self.shared.report.lock() else { return false };
        report.shards.iter().any(|it| self.leads(it.shard) && it.candidates != 1 << self.site)
    }

    /// Whether a shard that no other member may lead still expects a provider's response. Requests
    /// were accepted until `closed_us`, so an earlier report cannot rule that out.
    pub fn awaits_provider(&self, closed_us: u64) -> bool {
        let Ok(report) = self.shared.report.lock() else { return false };
        let mut kept = report.shards.iter().filter(|it| it.candidates == 1 << self.site);
        self.cluster_view().sites() > 1
            && kept.any(|it| it.awaits_provider || report.at_us < closed_us)
    }

    /// Whether this site leads the shard.
    pub fn leads(&self, shard: u16) -> bool {
        u16::from(self.cluster_view().leader(shard)) == self.site
    }

    /// Makes the worker hand its shards to other sites.
    pub fn leave(&self) {
        self.shared.leave.store(true, Ordering::Release);
        self.shared.exchange.wake();
    }

    /// Returns the error that redirects a command, unless this site leads the shard.
    fn not_leader(&self, shard: u16) -> Option<ControlError> {
        match u16::from(self.cluster_view().leader(shard)) {
            0 => Some(ControlError::NoLeader),
            leader if leader == self.site => None,
            leader => Some(ControlError::NotLeader { leader }),
        }
    }

    /// Sends an item with a ticket to a shard led here.
    fn submit(&self, shard: u16, item: impl FnOnce(u64) -> Item) -> PendingReply<String> {
        if shard >= self.shards {
            return rejected(ControlError::NotFound);
        }
        if let Some(error) = self.not_leader(shard) {
            return rejected(error);
        }
        let (ticket, response) = self.ticket();
        if self.commands.try_send((shard, item(ticket))).is_err() {
            if let Ok(mut tickets) = self.tickets.lock() {
                tickets.remove(&ticket);
            }
            return rejected(ControlError::Busy);
        }
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            // A dropped ticket means that the site is stopping, so we drop our sender too.
            if let Ok(result) = response.await {
                drop(sender.send(result.map_err(ControlError::from)));
            }
        });
        receiver
    }

    /// Executes a command and blocks for its result. Returns `None` if the site is busy or
    /// stopping.
    pub fn command_and_wait(
        &self,
        shard: u16,
        operator: ShortText,
        command: AdminCommand,
    ) -> Option<AdminResult> {
        let permit = self.commands.try_reserve().ok()?;
        let (ticket, response) = self.ticket();
        permit.send((shard, Item::Input(Input::Admin(AdminInput { ticket, operator, command }))));
        response.blocking_recv().ok()
    }

    /// Notes that the gateway port is open and each channel has tried to connect.
    pub fn set_listening(&self) {
        self.listening.store(true, Ordering::Release);
    }

    /// Whether the site is listening and knows all configured merchants.
    pub fn has_started(&self) -> bool {
        self.listening.load(Ordering::Acquire) && self.bootstrapped.load(Ordering::Acquire)
    }

    /// Notes that all configured merchants are known.
    pub fn set_bootstrapped(&self) {
        self.bootstrapped.store(true, Ordering::Release);
    }

    /// Notes why a configured merchant could not be recorded.
    pub fn set_bootstrap_error(&self, why: String) {
        if let Ok(mut error) = self.bootstrap_error.lock() {
            *error = why;
        }
    }

    /// Stores the digest of the `[[tokens]]` after a reload.
    pub fn use_tokens(&self, digest: Option<String>) {
        if let Ok(mut in_use) = self.tokens_digest.lock() {
            *in_use = digest;
        }
    }

    /// Notes that the site is stopping.
    pub fn set_draining(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Updates metrics and readiness from how many merchants' secrets the KEK can decrypt.
    pub fn update_kek_stats(&self, stats: KekStats) {
        self.metrics().merchants_locked_out.set(stats.locked_out as u64);
        let Some(kek) = &self.kek else { return };
        let is_needed = self.checks_signatures || stats.settings_lost > 0;
        let reason = (is_needed && stats.is_wrong_kek()).then(|| stats.describe(kek));
        self.set_not_ready(NotReadyReason::Keys, reason);
    }

    /// Runs `read` on an engine, on its worker's thread.
    fn inspect(&self, shard: u16, read: impl FnOnce(&Engine) + Send + 'static) -> bool {
        self.commands.try_send((shard, inspection(read))).is_ok()
    }

    /// Runs `read` on the engine of an owner's shard.
    fn inspect_owner<T: Send + 'static>(
        &self,
        owner: Owner,
        read: impl FnOnce(&Engine) -> Option<T> + Send + 'static,
    ) -> PendingReply<T> {
        let (engines, shard) = (self.engines(), owner.shard(self.shards));
        if shard >= self.shards {
            return rejected(ControlError::NotFound);
        }
        spawn_reply(async move { engines.read(shard, read).await?.ok_or(ControlError::NotFound) })
    }

    fn engines(&self) -> Engines {
        Engines { items: self.commands.clone(), shards: self.shards }
    }

    /// Joins the lists of `only` these shards or of all: highest rank first, at most `limit`.
    fn list<T: ListEntry>(
        &self,
        only: Option<BTreeSet<u16>>,
        limit: usize,
        read: impl Fn(&Engine) -> Vec<T> + Clone + Send + 'static,
    ) -> PendingReply<Vec<T>> {
        let is_wanted = |shard: &u16| only.as_ref().is_none_or(|only| only.contains(shard));
        let shards: Vec<u16> = (0..self.shards).filter(is_wanted).collect();
        self.inspect_all(shards.into_iter(), read, move |lists| {
            let mut all: Vec<T> = lists.into_iter().flatten().collect();
            all.sort_by_key(|item| std::cmp::Reverse(item.rank()));
            all.truncate(limit);
            all
        })
    }

    /// Runs `read` on the engines of these shards, and `merge` on the results. The response covers
    /// all shards or none, because a partial list would look complete.
    fn inspect_all<T: Send + 'static, U: Send + 'static>(
        &self,
        shards: impl ExactSizeIterator<Item = u16>,
        read: impl Fn(&Engine) -> T + Clone + Send + 'static,
        merge: impl FnOnce(Vec<T>) -> U + Send + 'static,
    ) -> PendingReply<U> {
        let Ok(permits) = self.commands.try_reserve_many(shards.len()) else {
            return rejected(ControlError::Busy);
        };
        let mut parts = Vec::new();
        for (permit, shard) in permits.zip(shards) {
            let ((part, response), read) = (oneshot::channel(), read.clone());
            permit.send((shard, inspection(move |engine| drop(part.send(read(engine))))));
            parts.push(response);
        }
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let mut all = Vec::new();
            for part in parts {
                // The site is stopping, so we drop our sender too.
                let Ok(part) = part.await else { return };
                all.push(part);
            }
            drop(sender.send(Ok(merge(all))));
        });
        receiver
    }
}

/// Puts operators' commands into the workers' batches.
pub async fn run_commands(batch: Rc<Inbox>, links: Rc<Links>, control: Arc<NodeControl>) {
    let inbox = control.inbox.lock().ok().and_then(|mut inbox| inbox.take());
    let Some(mut inbox) = inbox else { return };
    while let Some((shard, item)) = inbox.recv().await {
        if let Item::Input(Input::Admin(input)) = &item
            && let Some(why) = cannot_charge(&links, &control.account_sets, &input.command)
        {
            control.respond(input.ticket, Err(RejectKind::AccountKeys.because(why).into()));
            continue;
        }
        batch.push(shard, item);
    }
}

/// Why charges with the account that a command names would fail here.
fn cannot_charge(links: &Links, sets: &[String], command: &AdminCommand) -> Option<String> {
    let check = |kind: &ShortText, account: &str| {
        (!account.is_empty()).then(|| links.account_problem(sets, kind.as_str(), account))?
    };
    match command {
        AdminCommand::PutAccount { kind, account, .. } => check(kind, account),
        AdminCommand::EditSettings(edit) => {
            edit.accounts.iter().find_map(|(kind, account)| check(kind, account))
        }
        _ => None,
    }
}

fn inspection(read: impl FnOnce(&Engine) + Send + 'static) -> Item {
    Item::Inspect(Cell::new(Some(Box::new(read))))
}

/// Runs `work` in its own task, and cancels it if the returned receiver is dropped.
fn spawn_reply<T: Send + 'static>(
    work: impl Future<Output = Result<T, ControlError>> + Send + 'static,
) -> PendingReply<T> {
    let (mut sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            result = work => drop(sender.send(result)),
            () = sender.closed() => {}
        }
    });
    receiver
}

fn rejected<T>(error: ControlError) -> PendingReply<T> {
    let (sender, receiver) = oneshot::channel();
    drop(sender.send(Err(error)));
    receiver
}

impl Control for NodeControl {
    fn status(&self) -> Status {
        self.site_status()
    }

    fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    fn settings(&self, owner: Owner) -> PendingReply<Settings> {
        self.inspect_owner(owner, move |engine| engine.settings(owner).cloned())
    }

    fn check_leads(&self, owner: Owner) -> Result<(), ControlError> {
        let shard = Some(owner.shard(self.shards)).filter(|shard| *shard < self.shards);
        self.not_leader(shard.ok_or(ControlError::NotFound)?).map_or(Ok(()), Err)
    }

    fn check_lease(&self, owner: Owner) -> PendingReply<()> {
        let (engines, shard) = (self.engines(), owner.shard(self.shards));
        let view = Arc::clone(self.cluster_view());
        let holds = move |engine: &Engine| engine.leads() && view.may_send(shard, clock::mono_us());
        spawn_reply(async move {
            engines.read(shard, holds).await?.then_some(()).ok_or(ControlError::NoLeader)
        })
    }

    fn command(&self, operator: ShortText, command: AdminCommand) -> PendingReply<String> {
        let shard = match &command {
            AdminCommand::PutMerchant { merchant, .. } => merchant.mch_id.shard(self.shards),
            AdminCommand::EditSettings(edit) => edit.owner.shard(self.shards),
            AdminCommand::PutAccount { owner: AccountOf::Merchant(mch_id), .. } => {
                mch_id.shard(self.shards)
            }
            AdminCommand::PutAccount { owner: AccountOf::Others(shard), .. }
            | AdminCommand::ResendEvents(GivenUpEvents::All(shard)) => *shard,
            AdminCommand::ResendEvents(GivenUpEvents::One(event_id)) => {
                crate::engine::Cell::of_cluster(self.cluster).event_shard(*event_id)
            }
            AdminCommand::ResendEvents(GivenUpEvents::Of(mch_id))
            | AdminCommand::SuspendMerchant { mch_id, .. }
            | AdminCommand::FreezeMerchant { mch_id, .. }
            | AdminCommand::ChangeLimits { mch_id, .. }
            | AdminCommand::Claim { mch_id, .. }
            | AdminCommand::PreviewDecision { mch_id, .. }
            | AdminCommand::Decide { mch_id, .. } => mch_id.shard(self.shards),
            AdminCommand::CreateLink(link) => link.mch_id.shard(self.shards),
            AdminCommand::Refund(refund) => refund.mch_id.shard(self.shards),
            AdminCommand::Act(request) => request.mch_id.shard(self.shards),
            AdminCommand::ExternalRefund(request) => request.mch_id.shard(self.shards),
            // Concerns every shard: see `query_channel`.
            AdminCommand::QueryChannel { .. } => return rejected(ControlError::NotFound),
            AdminCommand::SetDrained { site, .. } | AdminCommand::SetMember { site, .. } => {
                if !(1..=self.cluster_view().sites()).contains(site) {
                    return rejected(
                        RejectKind::NoSite.because(format!("there is no site {site}")).into(),
                    );
                }
                0
            }
            &AdminCommand::DismissCharge { channel, id } if !self.lists_charge(channel, id) => {
                let why = format!("the list of channel {channel} has no charge {id}");
                return rejected(RejectKind::Invalid.because(why).into());
            }
            AdminCommand::RenameChannel { .. }
            | AdminCommand::DrainChannel { .. }
            | AdminCommand::PlanMaintenance { .. }
            | AdminCommand::ImportLost { .. }
            | AdminCommand::FinishRestore { .. }
            | AdminCommand::DismissCharge { .. }
            | AdminCommand::ResumeRestore => 0,
        };
        self.submit(shard, |ticket| {
            Item::Input(Input::Admin(AdminInput { ticket, operator, command }))
        })
    }

    fn reloaded_sites(&self) -> Option<Arc<[SiteConfig]>> {
        self.reloaded_sites.lock().ok()?.clone()
    }
}

impl AuthControl for NodeControl {
    fn cluster_settings(&self) -> Option<(Settings, Duration)> {
        let report = self.shared.report.lock().ok()?;
        let age_us = report.settings_current_us.map(|at_us| clock::mono_us().saturating_sub(at_us));
        Some((report.settings.clone()?, age_us.map_or(Duration::MAX, Duration::from_micros)))
    }
}

impl MerchantControl for NodeControl {
    fn merchant(&self, mch_id: MchId) -> PendingReply<Merchant> {
        let (sender, receiver) = oneshot::channel();
        let read = move |engine: &Engine| {
            let found = engine.merchant(&mch_id).cloned();
            drop(sender.send(found.ok_or(ControlError::NotFound)));
        };
        match self.inspect(mch_id.shard(self.shards), read) {
            true => receiver,
            false => rejected(ControlError::Busy),
        }
    }

    fn merchant_in_use(&self, mch_id: MchId) -> PendingReply<MerchantInUse> {
        let (engines, shard) = (self.engines(), self.shard(&mch_id));
        spawn_reply(async move {
            let found = engines
                .read(shard, move |engine| merchants::with_currencies(engine, &mch_id))
                .await?;
            found.ok_or(ControlError::NotFound)
        })
    }

    fn merchants(&self, search: MerchantSearch) -> PendingReply<MerchantPage> {
        spawn_reply(merchants::page(self.engines(), search))
    }

    fn find_stores(&self, text: String, limit: usize) -> PendingReply<Vec<FoundStore>> {
        spawn_reply(merchants::find_stores(self.engines(), text, limit))
    }

    fn merchant_names(&self, ids: Vec<MchId>) -> PendingReply<Vec<(MchId, String)>> {
        spawn_reply(merchants::names(self.engines(), ids))
    }

    fn own_account(&self, owner: Owner, provider: ShortText) -> PendingReply<String> {
        self.inspect_owner(owner, move |engine| {
            Some(engine.own_account(owner, &provider).unwrap_or_default().to_owned())
        })
    }

    fn accounts_after(
        &self,
        owner: Owner,
        set: ShortText,
        new: &str,
    ) -> PendingReply<Vec<AccountInSet>> {
        let new = new.to_owned();
        self.inspect_owner(owner, move |engine| Some(engine.accounts_after(owner, set, &new)))
    }

    fn assigned_accounts(&self) -> PendingReply<Vec<Arc<str>>> {
        spawn_reply(self.engines().gather(|engine| engine.assigned_accounts()))
    }

    fn account_holders(
        &self,
        provider: ShortText,
        account: &str,
        limit: usize,
    ) -> PendingReply<Vec<MchId>> {
        let account = account.to_owned();
        spawn_reply(
            self.engines().gather(move |engine| engine.account_holders(&provider, &account, limit)),
        )
    }

    fn uses_keys(&self, kind: &str, id: ShortText) -> PendingReply<bool> {
        let kind = kind.to_owned();
        let shards = self.engines().gather(move |engine| vec![engine.uses_keys(&kind, id)]);
        spawn_reply(async move { Ok(shards.await?.contains(&true)) })
    }

    fn newest_restore(&self) -> PendingReply<u64> {
        self.inspect_owner(Owner::CLUSTER, |engine| Some(engine.newest_restore()))
    }

    fn settings_with_proposals(&self) -> PendingReply<Vec<(Owner, Settings)>> {
        spawn_reply(self.engines().gather(Engine::settings_with_proposals))
    }

    fn call_account(
        &self,
        account: &str,
        call: crate::channel::AccountCall,
    ) -> PendingReply<String> {
        self.call_provider(account.to_owned(), call)
    }

    fn agreement(&self, request: AgreementRequest) -> PendingReply<AgreementResult> {
        self.query_agreement(request)
    }

    fn providers(&self) -> Option<Arc<dyn crate::admin::merchants::providers::Providers>> {
        Some(self.wallets.get()?.clone())
    }

    fn webhook_state(&self, mch_id: MchId) -> PendingReply<crate::engine::WebhookState> {
        let (engines, shard) = (self.engines(), mch_id.shard(self.shards));
        spawn_reply(async move {
            let found = engines.read(shard, move |engine| engine.webhook_state(&mch_id)).await?;
            found.ok_or(ControlError::NotFound)
        })
    }
}

impl PaymentControl for NodeControl {
    fn find(
        &self,
        search: SearchKey,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> PendingReply<Vec<Hit>> {
        spawn_reply(find::find(self.engines(), search, only, limit))
    }

    fn unused_links(&self, search: SearchKey) -> PendingReply<Vec<UnusedLink>> {
        spawn_reply(links::unused(self.engines(), search))
    }

    fn explain(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Explain> {
        spawn_reply(explain::explain(self.engines(), self.log_dir.clone(), mch_id, out_trade_no))
    }

    fn attempts(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Vec<StoryAttempt>> {
        spawn_reply(explain::attempts(self.engines(), mch_id, out_trade_no))
    }

    fn refunded(&self, ids: Vec<TransactionId>) -> PendingReply<Vec<(TransactionId, i64)>> {
        spawn_reply(find::refunded(self.engines(), ids))
    }

    fn refundable(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Refundable> {
        let (engines, shard) = (self.engines(), self.shard(&mch_id));
        let key = HistoryKey::Digest(order_digest(&mch_id, &out_trade_no));
        let read = move |engine: &Engine| engine.refund_view(mch_id, out_trade_no);
        spawn_reply(async move { Ok(engines.read_payment(shard, key, read).await??) })
    }

    fn in_doubt(&self, only: Option<BTreeSet<u16>>, limit: usize) -> PendingReply<Vec<InDoubt>> {
        self.list(only, limit, move |engine| doubt::in_doubt(engine, limit))
    }

    fn query_channel(&self, operator: ShortText, channel: u16) -> PendingReply<String> {
        if self.metrics().channel(channel).is_none() {
            return rejected(
                RejectKind::NoChannel.because(format!("there is no channel {channel}")).into(),
            );
        }
        let command = AdminCommand::QueryChannel { channel };
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            (0..self.shards).partition(|shard| self.leads(*shard));
        let item = |ticket| {
            Item::Input(Input::Admin(AdminInput { ticket, operator, command: command.clone() }))
        };
        let parts: Vec<_> = here.into_iter().map(|shard| self.submit(shard, item)).collect();
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let mut queried = 0;
            for part in parts {
                match part.await {
                    Ok(Ok(count)) => queried += count.parse::<u64>().unwrap_or_default(),
                    Ok(Err(error)) => return drop(sender.send(Err(error))),
                    // The site is stopping, so we drop our sender too.
                    Err(_) => return,
                }
            }
            let mut done =
                format!("querying channel {channel} about {queried} payments and refunds");
            if !elsewhere.is_empty() {
                done += &format!(
                    "; {} shards are led by other sites: run the command there too",
                    elsewhere.len()
                );
            }
            drop(sender.send(Ok(done)));
        });
        receiver
    }

    fn given_up_events(
        &self,
        mch_id: Option<MchId>,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> PendingReply<Vec<GivenUpEvent>> {
        self.list(only, limit, move |engine| {
            explain::given_up_events(engine, mch_id.as_ref(), limit)
        })
    }
}

impl FinanceControl for NodeControl {
    fn books(&self) -> Option<View> {
        self.books.clone()
    }

    fn bill_store(&self) -> Option<Arc<dyn BillStore>> {
        let (folder, runner) = (self.bills_dir.clone(), Arc::clone(&self.bill_runner));
        let settings = self.cluster_settings().unwrap_or_default().0;
        let copies = self.bill_copies.clone();
        Some(Arc::new(BillFiles { site: self.site, folder, settings, runner, copies }))
    }
}

impl ClusterControl for NodeControl {
    fn ready(&self, work: ReadyFor) -> Result<(), String> {
        self.why_not_ready(work).map_or(Ok(()), Err)
    }

    fn set_client_certificates(&self, certificates: Vec<crate::tls::Certificate>) {
        self.certificates.replace_clients(certificates);
    }

    fn render_metrics(&self, out: &mut String) {
        self.report();
        self.metrics().render(out);
        if let Some(http) = self.http_metrics.get() {
            http.render(self.site, out);
        }
    }

    fn channels(&self) -> PendingReply<Vec<KnownChannel>> {
        let names = self.logged_names.clone();
        let merge = move |all| offline::with_configured(offline::merge(all), &names);
        self.inspect_all(0..self.shards, Engine::channel_uses, merge)
    }

    fn rules(&self) -> Vec<RouteSection> {
        self.routes().rules.to_vec()
    }

    fn usable_routes(&self) -> PendingReply<Vec<(usize, u16)>> {
        spawn_reply(self.engines().gather(Engine::usable_routes))
    }

    fn route(&self, query: RouteQuery) -> PendingReply<Route> {
        self.preview_route(query)
    }

    fn transfer(&self, shard: u16, site: u16) -> PendingReply<String> {
        self.submit(shard, |ticket| Item::Transfer(ticket, site))
    }

    fn drain(&self, operator: ShortText, site: u8, drained: bool) -> PendingReply<String> {
        let voters = self.report().shards.first().map_or(0, |shard| shard.members.voters);
        let others = voters & !self.witnesses & !(1_u64.checked_shl(site.into()).unwrap_or(0));
        self.command(operator, AdminCommand::SetDrained { site, drained, others })
    }

    fn step_membership(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> PendingReply<MemberProgress> {
        self.member_step(operator, shard, site, member)
    }

    fn step_voters(
        &self,
        operator: ShortText,
        shard: u16,
        voters: u64,
    ) -> PendingReply<MemberProgress> {
        self.switch_step(operator, shard, voters)
    }

    fn raise_level(&self, operator: ShortText) -> PendingReply<String> {
        self.submit(0, |ticket| Item::RaiseLevel(ticket, operator))
    }

    fn unclaimed(&self) -> PendingReply<Unclaimed> {
        self.unclaimed_charges()
    }

    fn kek_usage(&self) -> PendingReply<Vec<KekUsage>> {
        spawn_reply(crate::inspect::kek::usage(self.engines(), self.keys.split()))
    }

    fn merchant_entries(
        &self,
        shard: u16,
        first: usize,
        count: usize,
    ) -> PendingReply<Vec<Merchant>> {
        self.inspect_owner(Owner::Shard(shard), move |engine| {
            Some(engine.merchants_from(first).take(count).cloned().collect())
        })
    }

    fn restore_plan(&self) -> PendingReply<RestorePlan> {
        spawn_reply(lost::plan(self.engines()))
    }

    fn check_lost(
        &self,
        channel: u16,
        rows: Vec<(LostEntry, Option<MchId>)>,
        former: BTreeSet<String>,
    ) -> PendingReply<Vec<Result<LostEntry, Rejection>>> {
        spawn_reply(lost::check(self.engines(), channel, rows, former))
    }

    fn backup_positions(&self) -> PendingReply<Positions> {
        self.positions()
    }

    fn backup_rows(&self, query: RowQuery) -> PendingReply<bytes::Bytes> {
        let response = self.backup.as_ref().and_then(|reader| reader.read(query));
        response.unwrap_or_else(|| rejected(ControlError::Busy))
    }
}
