//! Sends a request to one of the provider's addresses, and probes those that have failed.
//!
//! A request of which no byte was written tries the next IP address, and then the next address,
//! until its deadline. Payments are never used as probes.

use super::addresses::Addresses;
use super::connection::{Connection, Exchange, HttpResponse};
use super::http::{LinkEvent, LinkThread, Settings};
use super::queue::Job;
use crate::channel::keys::ClientCertificate;
use crate::channel::{HttpRequest, ProbeError};
use crate::clock;
use crate::config::AccessUrl;
use crate::egress::Egress;
use crate::engine::signer;
use crate::link::provider_limit::Outcome;
use crate::link::send_by::SendBy;
use crate::link::stream;
use protocol::id::ShortText;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

/// Shortest and longest pause between probes of an address.
const PROBE_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));

/// The outcome of sending a request.
pub(super) enum Sent {
    /// A response, with its address's index. The caller records the address's health.
    Response(HttpResponse, usize),
    /// No byte was written.
    Never,
    Lost,
    /// The reply timed out: the outcome is unknown, and no response will come.
    Timeout,
}

impl Sent {
    pub(super) fn outcome(&self, elapsed: Duration) -> Outcome {
        match self {
            Self::Response(..) => Outcome::Response(elapsed),
            Self::Timeout => Outcome::Timeout,
            Self::Never | Self::Lost => Outcome::Unknown,
        }
    }
}

/// A holder for one connection, with the dialling state that is needed to replace it.
pub(super) struct ConnectionSlot {
    egress: Vec<Egress>,
    /// The connection, with the index of its address.
    connection: Option<(Connection, usize)>,
    /// Whether the connection has not carried a request yet.
    is_new: bool,
}

impl ConnectionSlot {
    pub(super) fn new(settings: &Settings) -> Self {
        let to_egress = |to: &AccessUrl| Egress::new(&to.host, to.port, settings.proxy.as_ref());
        Self {
            egress: settings.access.iter().map(to_egress).collect(),
            connection: None,
            is_new: true,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.connection.as_ref().is_some_and(|(open, _)| open.is_open())
    }

    pub(super) async fn connect(
        &mut self,
        settings: &Settings,
        address: usize,
        until: Instant,
    ) -> Result<(), String> {
        let handshake = |tcp| Connection::open(settings, &settings.access[address], tcp);
        self.connection = Some((self.egress[address].connect(until, handshake).await?, address));
        self.is_new = true;
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.connection = None;
    }

    /// Closes the connection; the next one to this address goes to another IP address.
    pub(super) fn abandon(&mut self, address: usize) {
        self.close();
        self.egress[address].skip_address();
    }
}

impl LinkThread {
    /// Writes a request once, at the first address that takes it before the job's deadline.
    pub(super) async fn send(self: &Rc<Self>, request: &HttpRequest, job: &Job) -> Sent {
        let (first, count) = (self.addresses.borrow().current(), self.connections.len());
        let queued = job.age();
        self.settings.state.contact.sent(clock::mono_us());
        for step in 0..count {
            let address = (first + step) % count;
            let until = if step + 1 == count { job.until } else { job.until.reserving(2) };
            let time = until.remaining() + queued;
            while !until.has_passed()
                && let Some(mut slot) = self.take_slot(address, until, time).await
            {
                let sent = self.exchange(request, until, &mut slot).await;
                self.connections[address].borrow_mut().put(slot);
                match sent {
                    None => {}
                    Some(Sent::Never) => break,
                    Some(sent) => return sent,
                }
            }
        }
        Sent::Never
    }

    /// Writes a request once, at one address and on the caller's own connection.
    pub(super) async fn send_to(
        &self,
        address: usize,
        request: &HttpRequest,
        until: SendBy,
        slot: &mut ConnectionSlot,
    ) -> Sent {
        self.settings.state.contact.sent(clock::mono_us());
        while !until.has_passed() {
            slot.connection.take_if(|(open, to)| *to != address || !open.is_open());
            if slot.connection.is_none()
                && let Err(why) = slot.connect(&self.settings, address, until.timer()).await
            {
                self.record_outcome(address, Err(&why));
                break;
            }
            if let Some(sent) = self.exchange(request, until, slot).await {
                return sent;
            }
        }
        Sent::Never
    }

    /// Returns `None` if nothing was written, through no fault of the address.
    async fn exchange(
        &self,
        request: &HttpRequest,
        until: SendBy,
        slot: &mut ConnectionSlot,
    ) -> Option<Sent> {
        let (open, address) = slot.connection.as_mut().filter(|_| !until.has_passed())?;
        let (address, is_new) = (*address, std::mem::take(&mut slot.is_new));
        let exchange =
            self.await_response(open.exchange(request, until), address, &mut slot.egress[address]);
        let (sent, why) = match exchange.await {
            Ok(Exchange::Response(response)) => {
                // A proxy that has lost its backends would keep the connection open.
                if matches!(response.status, 502..=504) {
                    slot.abandon(address);
                }
                return Some(Sent::Response(response, address));
            }
            Ok(Exchange::NotWritten) if is_new => {
                (Sent::Never, "cannot send the request on a new connection")
            }
            // The request is invalid, so every other connection would reject it too.
            Ok(Exchange::NotWritten) if slot.is_open() => {
                return Some(Sent::Never);
            }
            // The deadline has passed, or the provider had closed an old connection.
            Ok(Exchange::Late | Exchange::NotWritten) => {
                slot.close();
                return None;
            }
            Ok(Exchange::Lost) => (Sent::Lost, "the connection ended without a response"),
            Err(_) => (Sent::Timeout, "no response in time"),
        };
        slot.abandon(address);
        self.record_outcome(address, Err(why));
        Some(sent)
    }

    /// Waits until the timeout, but steers new requests elsewhere once the response is overdue.
    async fn await_response(
        &self,
        exchange: impl Future<Output = Exchange>,
        address: usize,
        egress: &mut Egress,
    ) -> Result<Exchange, Elapsed> {
        let (mut exchange, Settings { overdue, reply_timeout, .. }) =
            (pin!(exchange), &self.settings);
        let timely = timeout(*overdue, &mut exchange).await;
        let is_overdue = timely.is_err();
        if is_overdue {
            self.settings.state.overdue_us.set(clock::mono_us());
        }
        if overdue == reply_timeout {
            return timely;
        }
        self.addresses.borrow_mut().record_timing(address, is_overdue);
        if !is_overdue {
            return timely;
        }
        egress.skip_address();
        timeout(*reply_timeout - *overdue, exchange).await
    }

    /// As [`Self::send`], on a connection that presents the account's certificate and ends with
    /// this request. Any failure may mean that the provider has rejected the certificate, so none
    /// counts against the address. The account's keys are verified again instead.
    pub(super) async fn send_as(
        &self,
        account: ShortText,
        certificate: &ClientCertificate,
        request: &HttpRequest,
        until: SendBy,
    ) -> Sent {
        let slot = &mut ConnectionSlot::new(&self.settings);
        let (first, count) = (self.addresses.borrow().current(), slot.egress.len());
        let (name, wait) = (&self.settings.name, self.settings.reply_timeout);
        for step in 0..count {
            let address = (first + step) % count;
            let until = if step + 1 == count { until } else { until.reserving(2) };
            let (sent, why) = match self.connect_as(certificate, address, until, slot).await {
                Err(why) => (Sent::Never, why),
                Ok(mut open) => match timeout(wait, open.exchange(request, until)).await {
                    Ok(Exchange::Response(response)) => return Sent::Response(response, address),
                    Ok(Exchange::Late) => continue,
                    Ok(Exchange::NotWritten) => (Sent::Never, "the connection ended".into()),
                    Ok(Exchange::Lost) => (Sent::Lost, "the connection ended".into()),
                    Err(_) => (Sent::Timeout, "no response in time".into()),
                },
            };
            warn!("channel {name}: a request with the certificate of {account} failed: {why}");
            self.suspect(account);
            if !matches!(sent, Sent::Never) {
                return sent;
            }
        }
        Sent::Never
    }

    async fn connect_as(
        &self,
        certificate: &ClientCertificate,
        address: usize,
        until: SendBy,
        slot: &mut ConnectionSlot,
    ) -> Result<Connection, String> {
        let Settings { access, tls, write_timeout, .. } = &self.settings;
        // `Egress::connect` is not used, because it makes all accounts avoid an IP address whose
        // handshake fails. Here, the cause may be this account's certificate.
        let tcp = slot.egress[address].dial(until.timer()).await.map_err(|error| error.message)?;
        let handshake =
            stream::open(tcp, &access[address], certificate.added_to(tls), *write_timeout);
        let stream = timeout_at(until.timer(), handshake).await.map_err(|_| "TLS timed out")??;
        Connection::over(stream, &access[address]).await
    }

    /// Records a success or failure of the address with this index.
    pub(super) fn record_outcome(&self, address: usize, outcome: Result<(), &str>) {
        match outcome {
            Ok(()) => {
                self.settings.state.contact.responded(clock::mono_us());
                self.change_addresses("", |addresses| addresses.on_success(address));
            }
            Err(why) => self
                .change_addresses(why, |addresses| addresses.on_failure(address, Instant::now())),
        }
    }

    /// Records an overdue response as a success of the address, but not as contact with the
    /// provider, which decides which sites lead. An idle site's probe would have timed out by now,
    /// so counting the response would make busy sites look better connected than idle ones.
    pub(super) fn record_late_response(&self, address: usize) {
        self.change_addresses("", |addresses| addresses.on_success(address));
    }

    /// Changes the addresses' health, and reports what follows from that.
    fn change_addresses(&self, why: &str, change: impl FnOnce(&mut Addresses)) {
        let mut addresses = self.addresses.borrow_mut();
        let (was_failing, was_at) = (addresses.is_unreachable(), addresses.current());
        change(&mut addresses);
        self.settings.state.on_standby.set(addresses.is_on_standby().into());
        let (is_failing, address) = (addresses.is_unreachable(), addresses.current());
        if is_failing == was_failing && (is_failing || address == was_at) {
            return;
        }
        let (name, access) = (&self.settings.name, &self.settings.access[address]);
        match (is_failing, why.is_empty()) {
            (true, _) => warn!("channel {name}: all addresses are failing; last error: {why}"),
            (false, true) => info!("channel {name}: reachable again at {access}"),
            (false, false) => warn!("channel {name}: switching to {access}; last failure: {why}"),
        }
        if is_failing != was_failing {
            self.report_health(addresses.is_down());
            self.emit(LinkEvent::Reachable(!is_failing));
        }
        self.address_changed.notify_one();
    }

    /// Probes an unreachable provider, which may get no other traffic, and the first address while
    /// a stand-by is in use.
    pub(super) async fn watch_addresses(self: Rc<Self>) {
        let (mut pause, mut slot) = (PROBE_PAUSE.0, ConnectionSlot::new(&self.settings));
        for round in 0..usize::MAX {
            let (is_failing, address, may_return) = {
                let addresses = self.addresses.borrow();
                (
                    addresses.is_unreachable(),
                    addresses.current(),
                    addresses.may_return(Instant::now()),
                )
            };
            if !is_failing && address == 0 {
                pause = PROBE_PAUSE.0;
                self.address_changed.notified().await;
                continue;
            }
            for address in 0..if is_failing { slot.egress.len() } else { usize::from(may_return) } {
                let overdue = Instant::now() + self.settings.overdue;
                if self.probe_address(address, round, &mut slot).await
                    && (is_failing || Instant::now() < overdue)
                {
                    self.change_addresses("", |addresses| addresses.choose(address));
                    break;
                }
            }
            if is_failing {
                self.addresses.borrow_mut().end_probe_round();
            }
            slot.close();
            sleep(pause).await;
            pause = (pause * 2).min(PROBE_PAUSE.1);
        }
    }

    /// Leaves a slow address, if the next one responds to a probe in time.
    pub(super) async fn seek_faster_address(self: Rc<Self>) {
        let mut slot = ConnectionSlot::new(&self.settings);
        for round in 0..usize::MAX {
            sleep(PROBE_PAUSE.0).await;
            let Some(address) = self.addresses.borrow().alternative() else { continue };
            let probe = self.probe_address(address, round, &mut slot);
            if timeout(self.settings.overdue, probe).await == Ok(true) {
                self.change_addresses("slow responses", |it| it.prefer(address, Instant::now()));
            }
            slot.close();
            sleep(PROBE_PAUSE.1).await;
        }
    }

    /// Probes an address. Accounts take turns, because the provider may have closed one.
    pub(super) async fn probe_address(
        &self,
        address: usize,
        round: usize,
        slot: &mut ConnectionSlot,
    ) -> bool {
        let account = {
            let proven = self.proven.borrow();
            proven.iter().nth(round % proven.len().max(1)).copied()
        };
        let Some(account) = account else { return false };
        let (adapter, account) = (self.adapter(), account.as_str());
        let Ok(request) = self.sign_probe(&adapter, account).await else { return false };
        let until = SendBy::after(self.settings.write_timeout);
        let Sent::Response(response, _) = self.send_to(address, &request, until, slot).await else {
            return false;
        };
        if self.check_served(&response, address).is_err() {
            // As for any other request, throttling shows that this site reaches the provider.
            // Probing again at once would use up the quota that payments need.
            if response.status == 429 {
                self.settings.state.contact.responded(clock::mono_us());
            }
            return false;
        }
        let verdict = self.check_probe(&adapter, account, response).await;
        match verdict {
            Ok(()) => self.settings.state.contact.responded(clock::mono_us()),
            // The provider may have a new key, and no payment may come to reveal that.
            Err(ProbeError::Rejected(_)) => self.suspect(signer(account)),
            Err(_) => {}
        }
        verdict.is_ok()
    }
}
