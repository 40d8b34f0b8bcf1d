//! The thread of a card channel's link. It keeps a session with the acquirer's host, fetches each
//! request's card from the token vault, and writes the request to the host.

use super::files::CardTls;
use super::outstanding::Outstanding;
use super::session::{Job, Session};
use super::vault::Vault;
use crate::channel::iso8583::{Acquirer, Call, Card, MatchKey, Message, Wire, declined};
use crate::clock;
use crate::config::cards::CardSection;
use crate::config::{AccessUrl, ChannelSection, Proxy};
use crate::egress::Egress;
use crate::engine::LinkHealth;
use crate::engine::input::{Evidence, Operation, OperationId};
use crate::engine::output::Send;
use crate::link::health::REPORT_EVERY;
use crate::link::health::addresses::Addresses;
use crate::link::send_by::SendBy;
use crate::metrics::provider::{KeptRemark, ProviderState};
use crate::queues::cluster_view::ClusterView;
use crate::queues::lease_gate::{GateDecision, decide_after_vault};
use protocol::channel::kind;
use protocol::code::Reason;
use protocol::id::ShortText;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

/// Shortest and longest pause between attempts to sign on.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How often a waiting request checks whether the shard's leader has its lease again.
const LEASE_POLL: Duration = Duration::from_millis(5);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How often the link checks whether a probe of the vault is due, and its pause after a failure.
const PROBE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(1));
/// The number of sweeps before a warning may repeat, and the most warnings logged in that time.
const WARNINGS: (u64, usize) = (30, 32);

pub(super) struct Settings {
    name: String,
    pub(super) access: Vec<AccessUrl>,
    proxy: Option<Proxy>,
    pub(super) vault: AccessUrl,
    vault_connections: u16,
    vault_details: bool,
    network_traces: Range<u32>,
    /// Set by `payswitch try`, which raises no alarms and so leaves the host's reversals
    /// unacknowledged. The host then repeats them.
    pub(super) is_trial: bool,
    pub(super) reply_timeout: Duration,
    pub(super) write_timeout: Duration,
    message_life: Duration,
    /// This site's ID, counted from 1.
    site: u32,
    /// The number of sites.
    sites: u32,
    state: Arc<ProviderState>,
    cluster_view: Arc<ClusterView>,
}

impl Settings {
    pub(super) fn new(
        channel: &ChannelSection,
        cards: &CardSection,
        site: u32,
        sites: u32,
        state: Arc<ProviderState>,
        cluster_view: Arc<ClusterView>,
    ) -> Self {
        let vault = AccessUrl::parse(&cards.vault.access);
        Self {
            name: channel.name.clone(),
            access: channel.access.iter().filter_map(|url| AccessUrl::parse_stream(url)).collect(),
            proxy: channel.proxy.clone(),
            vault: vault.unwrap_or_else(|| unreachable!("the configuration is validated")),
            vault_connections: channel.connections,
            vault_details: cards.vault.details,
            network_traces: cards.trace_range.network(),
            is_trial: false,
            reply_timeout: Duration::from_millis(channel.reply_timeout_ms),
            write_timeout: Duration::from_millis(channel.link_idle_ms()),
            message_life: Duration::from_millis(channel.max_msg_life_ms),
            site,
            sites,
            state,
            cluster_view,
        }
    }
}

/// A command from the network thread. The engines' `in_flight_max` bounds the requests.
pub(super) enum Command {
    /// A request, and the deadline for writing it.
    Request(Box<Send>, SendBy),
    ReplaceTls(CardTls),
    SetSiteCount(u32),
    /// Signs off, then drops the sender to signal completion.
    SignOff(oneshot::Sender<()>),
}

/// An event that the link reports to the network thread.
#[derive(Debug)]
pub(super) enum Event {
    Evidence(OperationId, Evidence),
    /// Whether a session is signed on.
    Up(bool),
    /// Whether the vault is down, or the host silent.
    Health(LinkHealth),
    /// A frame could not be decoded, or matches no request.
    FrameDropped,
    /// The host has sent an unsolicited reversal or rejection.
    Objection,
}

/// Starts the link's thread, which ends when the returned sender is dropped.
pub(super) fn start(
    settings: Settings,
    acquirer: Acquirer,
    tls: CardTls,
    events: UnboundedSender<Event>,
) -> std::io::Result<UnboundedSender<Command>> {
    let (commands, receiver) = unbounded_channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name(format!("link-{}", settings.name)).spawn(move || {
        let link = Rc::new(HostLink::new(settings, acquirer, tls, events));
        tokio::task::LocalSet::new().block_on(&runtime, link.run(receiver));
    })?;
    Ok(commands)
}

pub(super) struct HostLink {
    pub(super) settings: Settings,
    pub(super) acquirer: Acquirer,
    pub(super) tls: RefCell<CardTls>,
    pub(super) outstanding: RefCell<Outstanding>,
    vault: Vault,
    events: UnboundedSender<Event>,
    /// The ID and the job queue of the session that accepts requests.
    current: RefCell<Option<(u64, UnboundedSender<Job>)>>,
    network_messages: Cell<u64>,
    /// How many sites share the trace numbers (STANs) of network management messages.
    sites: Cell<u32>,
    pub(super) is_silent: Cell<bool>,
    /// The recently logged warnings, which are not repeated.
    warned: RefCell<BTreeSet<String>>,
}

enum PrepareError {
    UnknownToken,
    Vault(String),
    Invalid(String),
}

impl HostLink {
    pub(super) fn new(
        settings: Settings,
        acquirer: Acquirer,
        tls: CardTls,
        events: UnboundedSender<Event>,
    ) -> Self {
        settings.state.set_accounts([].into(), tls.certificates.clone());
        Self {
            outstanding: Outstanding::new(settings.reply_timeout, settings.message_life).into(),
            vault: Vault::new(
                settings.vault.clone(),
                settings.vault_connections,
                settings.write_timeout,
                Arc::clone(&settings.state),
            ),
            // Starting from the clock resumes near the trace numbers used before a restart.
            network_messages: Cell::new(
                clock::now().wall_us / 1_000 / acquirer.profile.echo_after_ms,
            ),
            sites: Cell::new(settings.sites),
            settings,
            acquirer,
            tls: tls.into(),
            events,
            current: RefCell::default(),
            is_silent: Cell::new(false),
            warned: RefCell::default(),
        }
    }

    async fn run(self: Rc<Self>, mut commands: UnboundedReceiver<Command>) {
        let connecting = spawn_local(Rc::clone(&self).keep_session());
        spawn_local(Rc::clone(&self).sweep());
        spawn_local(Rc::clone(&self).probe_vault());
        spawn_local(Rc::clone(&self).watch_health());
        while let Some(command) = commands.recv().await {
            match command {
                Command::Request(send, until) => {
                    drop(spawn_local(Rc::clone(&self).submit(send, until)))
                }
                Command::ReplaceTls(tls) => {
                    self.settings.state.set_accounts([].into(), tls.certificates.clone());
                    self.tls.replace(tls);
                }
                Command::SetSiteCount(count) => self.sites.set(count),
                Command::SignOff(done) if self.acquirer.profile.sign_off => {
                    connecting.abort();
                    self.queue(Job::SignOff(done));
                }
                Command::SignOff(_) => {}
            }
        }
    }

    /// Keeps a session open: tries each address in turn, and fails back to the first.
    async fn keep_session(self: Rc<Self>) {
        let Settings { name, access, proxy, state, .. } = &self.settings;
        let mut egresses: Vec<_> =
            access.iter().map(|to| Egress::new(&to.host, to.port, proxy.as_ref())).collect();
        let (mut addresses, mut pause, mut ready) =
            (Addresses::new(egresses.len()), RECONNECT.0, None);
        for session_id in 0.. {
            let (at, opened) = match ready.take() {
                Some(session) => (0, Ok(session)),
                None => {
                    let at = addresses.current();
                    (at, Session::open(&self, at, &mut egresses[at]).await)
                }
            };
            match opened {
                Ok(session) => {
                    let since = Instant::now();
                    info!("channel {name}: signed on at {}", access[at]);
                    addresses.choose(at);
                    state.on_standby.set(addresses.is_on_standby().into());
                    let (queue, jobs) = unbounded_channel();
                    self.current.replace(Some((session_id, queue)));
                    self.emit(Event::Up(true));
                    tokio::select! {
                        _ = spawn_local(Rc::clone(&self).serve(session, session_id, jobs)) => {}
                        first = self.probe_first(&addresses, &mut egresses[0]), if at > 0 => {
                            ready = Some(first);
                            continue;
                        }
                    }
                    if since.elapsed() > RECONNECT.1 {
                        pause = RECONNECT.0;
                    }
                }
                Err(why) => {
                    self.warn(format!("sign-on failed at {}: {why}", access[at]));
                    self.emit(Event::Up(false));
                }
            }
            state.on_standby.set(0);
            egresses[at].skip_address();
            addresses.give_up(Instant::now());
            sleep(pause).await;
            pause = (pause * 2).min(RECONNECT.1);
        }
    }

    /// Returns when the first address has accepted a sign-on.
    async fn probe_first(self: &Rc<Self>, addresses: &Addresses, egress: &mut Egress) -> Session {
        loop {
            sleep(RECONNECT.1).await;
            if addresses.may_return(Instant::now())
                && let Ok(session) = Session::open(self, 0, egress).await
            {
                return session;
            }
        }
    }

    /// Runs a session. When it ends, requeues unwritten jobs and reports open requests as lost.
    async fn serve(
        self: Rc<Self>,
        session: Session,
        session_id: u64,
        mut jobs: UnboundedReceiver<Job>,
    ) {
        if let Err(why) = session.run(session_id, &mut jobs).await {
            self.warn(format!("the connection is closed: {why}"));
        }
        // Report the link as down first, so that the engine does not try to reverse the lost
        // requests until the next session is up.
        if self.current.borrow_mut().take_if(|(current, _)| *current == session_id).is_some() {
            self.emit(Event::Up(false));
        }
        while let Ok(job) = jobs.try_recv() {
            self.queue(job);
        }
        for send in self.outstanding.borrow_mut().end_session(session_id) {
            self.emit(Event::Evidence(send.operation, Evidence::Lost));
        }
    }

    /// Gives a job to the current session. Without one, a request counts as not sent.
    fn queue(&self, job: Job) {
        let unqueued = match &*self.current.borrow() {
            Some((_, queue)) => queue.send(job).err().map(|rejected| rejected.0),
            None => Some(job),
        };
        if let Some(Job::Request { send, .. }) = unqueued {
            self.emit(Event::Evidence(send.operation, Evidence::NotSent));
        }
    }

    /// Decides whether a request may be written now, or `None` if it must wait for the lease.
    pub(super) fn check_gate(&self, send: &Send, until: SendBy) -> Option<GateDecision> {
        match until.has_passed() {
            true => Some(GateDecision::TooLate),
            false => decide_after_vault(send, &self.settings.cluster_view, clock::mono_us()),
        }
    }

    /// Queues a job again after a pause, so that it holds up no other shard's requests.
    pub(super) async fn queue_later(self: Rc<Self>, job: Job) {
        sleep(LEASE_POLL).await;
        self.queue(job);
    }

    async fn submit(self: Rc<Self>, mut send: Box<Send>, until: SendBy) {
        if send.operation.operation == Operation::Reverse
            && Call::of(&send).is_some_and(|call| self.acquirer.needs_fresh_stamp(&call))
        {
            self.outstanding
                .borrow()
                .stamp(&mut send, || (self.network_trace(), clock::now().wall_us / 1_000));
        }
        let why = match self.prepare(&send, until).await {
            Ok((key, frame)) => return self.queue(Job::Request { send, key, frame, until }),
            Err(PrepareError::UnknownToken) => {
                let why = "the card vault does not know the token".to_owned();
                if send.operation.operation == Operation::Charge {
                    self.remark(&send, &why);
                    let evidence = declined(&send, Reason::PayerInvalid, ShortText::EMPTY);
                    return self.emit(Event::Evidence(send.operation, evidence));
                }
                why
            }
            Err(PrepareError::Vault(why)) => {
                format!("the vault: {why}")
            }
            Err(PrepareError::Invalid(why)) => why,
        };
        self.remark(&send, &why);
        self.warn(format!("a {} was not sent: {why}", request_name(&send)));
        self.emit(Event::Evidence(send.operation, Evidence::NotSent));
    }

    async fn prepare(&self, send: &Send, until: SendBy) -> Result<(MatchKey, Wire), PrepareError> {
        let keyed = Call::of(send).and_then(|call| Some((call, self.acquirer.key(&call)?)));
        let (call, key) = keyed.ok_or_else(|| {
            PrepareError::Invalid(
                "it has no trace number (STAN), or the profile defines no message for it".into(),
            )
        })?;
        let mut card = None;
        if self.acquirer.needs_card(&call) {
            let tls = Arc::clone(&self.tls.borrow().vault);
            let found = self
                .vault
                .card(&Card::request(&call, self.settings.vault_details), &tls, until)
                .await;
            card = Some(found.map_err(PrepareError::Vault)?.ok_or(PrepareError::UnknownToken)?);
        }
        let frame = self.acquirer.request(&call, card.as_ref());
        Ok((key, frame.map_err(|why| PrepareError::Invalid(why.to_string()))?))
    }

    /// Passes a response on to the engine. Returns `None` if it matches no request.
    pub(super) fn on_response(&self, response: &Message<'_>) -> Option<()> {
        let (key, mut outstanding) =
            (self.acquirer.response_key(response)?, self.outstanding.borrow_mut());
        let send = outstanding.find(&key)?;
        let mut evidence = self.acquirer.evidence(send, response)?;
        self.settings.state.unknown_codes.add(self.acquirer.is_unlisted(&evidence).into());
        if !self.acquirer.is_routine(response.code().as_str()) {
            self.remark(send, &format!("{:04} with code {}", response.mti, response.code()));
        }
        self.track_account_faults(send, response.code(), &mut evidence);
        self.emit(Event::Evidence(outstanding.on_response(&key, Instant::now())?, evidence));
        Some(())
    }

    fn track_account_faults(&self, send: &Send, code: ShortText, evidence: &mut Evidence) {
        let (Some(provider), Operation::Charge) = (&send.provider, send.operation.operation) else {
            return;
        };
        if self.acquirer.blames_account(code.as_str()) {
            self.settings.state.blame_account(&provider.account, provider.mch_id, code);
            // Mark only a generic decline, to keep any specific reason that the profile maps the
            // code to.
            if let Evidence::Response { detail, .. } = evidence
                && *detail == Reason::ChannelDeclined.wire()
            {
                *detail = Evidence::ACCOUNT_BLAMED;
            }
        } else if self.acquirer.is_routine(code.as_str()) {
            self.settings.state.clear_account(&provider.account);
        }
    }

    /// Raises an alarm. The log message is the only record, so it is never suppressed.
    pub(super) fn report_objection(&self, mti: u16, details: &str) {
        let name = &self.settings.name;
        error!("channel {name}: the acquirer sent a reversal or rejection, {mti:04}: {details}");
        self.emit(Event::Objection);
    }

    /// Probes a vault that fails or gets no traffic.
    async fn probe_vault(self: Rc<Self>) {
        loop {
            sleep(PROBE.0).await;
            if !self.vault.needs_probe() {
                continue;
            }
            let tls = Arc::clone(&self.tls.borrow().vault);
            if let Err(why) = self.vault.probe(&tls).await {
                self.warn(format!("the vault is unreachable: {why}"));
                sleep(PROBE.1).await;
            }
        }
    }

    async fn sweep(self: Rc<Self>) {
        for round in 1..u64::MAX {
            sleep(SWEEP_EVERY).await;
            self.outstanding.borrow_mut().sweep(Instant::now());
            self.vault.sweep();
            if round.is_multiple_of(WARNINGS.0) {
                self.warned.take();
            }
        }
    }

    /// Returns the trace number of the next network message or fresh reversal. Sites share the
    /// range above the engines' trace numbers, and wrap around at its end.
    pub(super) fn network_trace(&self) -> u32 {
        let (site, sites) = (self.settings.site, self.sites.get());
        let count = self.network_messages.replace(self.network_messages.get() + 1);
        let Range { start, end } = self.settings.network_traces;
        start + site - 1 + (count % u64::from((end - start) / sites)) as u32 * sites
    }

    async fn watch_health(self: Rc<Self>) {
        let mut reported = LinkHealth::default();
        loop {
            sleep(REPORT_EVERY).await;
            let health =
                LinkHealth { is_down: self.vault.is_down(), is_silent: self.is_silent.get() };
            if std::mem::replace(&mut reported, health) != health {
                self.emit(Event::Health(health));
            }
        }
    }

    pub(super) fn emit(&self, event: Event) {
        // The network thread ends only with the process.
        drop(self.events.send(event));
    }

    pub(super) fn warn(&self, text: String) {
        let mut warned = self.warned.borrow_mut();
        if warned.len() < WARNINGS.1 && !warned.contains(&text) {
            warn!("channel {}: {text}", self.settings.name);
            warned.insert(text);
        }
    }

    /// Stores a note that operators see with the payment.
    fn remark(&self, send: &Send, note: &str) {
        let Some(provider) = &send.provider else { return };
        let (mch_id, out_trade_no) = (provider.mch_id, provider.out_trade_no);
        let (at_ms, text) =
            (clock::now().wall_us / 1_000, format!("{}: {note}", request_name(send)));
        self.settings.state.add_remark(KeptRemark { mch_id, out_trade_no, at_ms, text }, true);
    }
}

fn request_name(send: &Send) -> &'static str {
    match send.operation.operation {
        _ if send.request.kind == kind::AUTHORISE => "card authorisation",
        _ if send.request.kind == kind::CAPTURE => "capture",
        Operation::Charge => "purchase",
        Operation::Reverse => "reversal",
        Operation::FollowUp => "refund",
        Operation::Query | Operation::QueryFollowUp => "query",
    }
}
