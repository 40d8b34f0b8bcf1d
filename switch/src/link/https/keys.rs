//! Manages a link's keys: has the service confirm them before a payer depends on them, replaces
//! them on reload, and renews them when the service rotates its own. An account whose keys the
//! service stops accepting is taken out, and probed until they work again.
//!
//! One task does all of this, so key changes never overlap.

use super::connection::Answer;
use super::http::{Link, LinkEvent, host_time, nonce};
use super::transport::{Line, Sent};
use crate::channel::{Adapter, HttpRequest, Loaded, Unproven};
use crate::engine::{Verdicts, signer};
use crate::link::send_by::SendBy;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{info, warn};

/// Shortest and longest pause between attempts to have an account's keys confirmed.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// The service's own keys are fetched again after this.
const RENEWED_AFTER: Duration = Duration::from_secs(12 * 3_600);
/// Shortest interval between fetches that an unknown signing key triggers.
const UNKNOWN_AFTER: Duration = Duration::from_secs(60);
/// Shortest interval between probes that refused requests trigger.
const SUSPECTED_AFTER: Duration = Duration::from_secs(1);
/// Refused probes in a row that take an account out. A single answer may be garbled on purpose.
const REFUSALS_MAX: usize = 3;
/// Accounts that are probed at the same time.
const PROBES_MAX: usize = 16;

/// An account, and whether the service has confirmed its keys.
type Verdict = (String, Result<(), Unproven>);

/// Waits for a signal, but at least until `not_before`.
async fn signalled(signal: &Notify, not_before: Instant) {
    sleep_until(not_before).await;
    signal.notified().await;
}

impl Link {
    /// Confirms, replaces and renews the keys until the link stops.
    pub(super) async fn keep_keys(self: Rc<Self>, mut fresh: mpsc::UnboundedReceiver<Loaded>) {
        let (mut pause, mut renewed, mut told) = (PAUSE.0, Instant::now(), None);
        let (mut not_before, mut pending) = ([renewed; 2], None);
        loop {
            if let Some(keys) = pending.take() {
                pending = self.replace(keys, pause >= PAUSE.1).await;
                // Other keys may fit other payers.
                told = told.filter(|_| pending.is_some());
            }
            let verdicts = Arc::new(self.prove_missing(pause >= PAUSE.1).await);
            let missing = verdicts.confirmed.len() < self.service.borrow().accounts().len();
            let signers = Some((verdicts.confirmed.clone(), verdicts.open.clone()));
            if told != signers {
                told = signers;
                self.tell(LinkEvent::Verdicts(verdicts));
            }
            let missing = missing || pending.is_some();
            let next = if missing { Instant::now() + pause } else { renewed + RENEWED_AFTER };
            pause = if missing { (pause * 2).min(PAUSE.1) } else { PAUSE.0 };
            tokio::select! {
                replaced = timeout_at(next, fresh.recv()) => match replaced {
                    Ok(Some(keys)) => (pending, pause) = (Some(keys.into()), PAUSE.0),
                    Ok(None) => return,
                    // An account that is never confirmed must not block key renewal for others.
                    Err(_) if Instant::now() < renewed + RENEWED_AFTER => {}
                    Err(_) => (self.renew().await, renewed = Instant::now()).0,
                },
                () = signalled(&self.unknown_key, not_before[0]) => {
                    self.renew().await;
                    (renewed, not_before[0]) = (Instant::now(), Instant::now() + UNKNOWN_AFTER);
                }
                () = signalled(&self.suspected, not_before[1]) => {
                    self.try_suspects().await;
                    not_before[1] = Instant::now() + SUSPECTED_AFTER;
                }
            }
        }
    }

    /// Takes out the suspected accounts whose probes the service refuses again and again.
    async fn try_suspects(self: &Rc<Self>) {
        let mut accounts = self.service.borrow().accounts();
        let suspects = self.suspects.take();
        accounts.retain(|account| suspects.contains(&signer(account)));
        for _ in 0..REFUSALS_MAX {
            let verdicts = self.prove_all(&self.service, accounts).await.into_iter();
            let refused =
                verdicts.filter(|(_, verdict)| matches!(verdict, Err(Unproven::Refused(_))));
            accounts = refused.map(|(account, _)| account).collect();
        }
        for account in accounts {
            self.proven.borrow_mut().remove(&signer(&account));
        }
    }

    /// Asks the service to confirm the keys of all unconfirmed accounts.
    async fn prove_missing(self: &Rc<Self>, tells: bool) -> Verdicts {
        let (name, state, mut open) = (&self.settings.name, &self.settings.state, BTreeSet::new());
        for (account, verdict) in self.prove_all(&self.service, self.unproven()).await {
            let is_new = match &verdict {
                Ok(()) => {
                    self.proven.borrow_mut().insert(signer(&account));
                    state.set_refused(&account, None)
                }
                Err(Unproven::Unasked) => {
                    open.insert(signer(&account));
                    false
                }
                Err(Unproven::Refused(why) | Unproven::Foreign(why)) => {
                    state.set_refused(&account, Some(why))
                }
            };
            match verdict {
                Ok(()) if is_new => info!("channel {name}: {account} is enabled for charges again"),
                Err(why) if tells || is_new => {
                    warn!("channel {name}: {account} is disabled for new charges: {why}")
                }
                _ => {}
            }
        }
        let (confirmed, adapter) = (self.proven.borrow().clone(), self.adapter());
        let apps = self.adapter();
        Verdicts {
            appid: Some(Arc::new(move |account, payer| apps.appid(account, payer))),
            confirmed,
            open,
            fits: Some(Arc::new(move |account, payer| adapter.fits(account, payer))),
        }
    }

    /// The accounts in use whose keys the service has not confirmed.
    fn unproven(&self) -> Vec<String> {
        let mut accounts = self.service.borrow().accounts();
        accounts.retain(|account| !self.proven.borrow().contains(&signer(account)));
        accounts
    }

    /// Probes accounts side by side, and puts the service's fetched keys into `service`.
    pub(super) async fn prove_all(
        self: &Rc<Self>,
        service: &RefCell<Arc<dyn Adapter>>,
        accounts: Vec<String>,
    ) -> Vec<Verdict> {
        let (mut accounts, mut probes, mut verdicts) =
            (accounts.into_iter(), JoinSet::new(), vec![]);
        loop {
            for account in accounts.by_ref().take(PROBES_MAX - probes.len()) {
                let (link, service) = (Rc::clone(self), Arc::clone(&service.borrow()));
                probes.spawn_local(async move { (link.prove(service, &account).await, account) });
            }
            let Some(probe) = probes.join_next().await else { return verdicts };
            let (proven, account) = probe.expect("a probe does not panic");
            // Other probes have changed the adapter meanwhile, so the keys are read once more.
            let verdict = match proven {
                Ok(Some(fetched)) => {
                    let current = Arc::clone(&service.borrow());
                    let renewed = self.with_keys(&current, &account, fetched).await;
                    renewed.map(|renewed| drop(service.replace(renewed)))
                }
                other => other.map(drop),
            };
            verdicts.push((account, verdict));
        }
    }

    /// Fetches the service's keys where it has no fixed ones, then asks for a charge that
    /// does not exist: a verified answer proves keys, number and clock. Returns the answer that
    /// holds the fetched keys.
    pub(super) async fn prove(
        &self,
        mut service: Arc<dyn Adapter>,
        account: &str,
    ) -> Result<Option<Answer>, Unproven> {
        let nonce = nonce().ok_or(Unproven::Unasked)?;
        let mut fetched = Ok(None);
        let sign =
            move |it: &dyn Adapter, account: &str| it.keys_request(account, host_time(), &nonce);
        if let Some(request) = self.on_pool(&service, account, sign).await {
            let (answer, at) = self.ask(&request).await?;
            match self.with_keys(&service, account, answer.clone()).await {
                Ok(renewed) => (service, fetched) = (renewed, Ok(Some(answer))),
                // The probe tells whether it was the service that answered.
                Err(why) => {
                    self.check_served(&answer, at)?;
                    fetched = Err(why);
                }
            }
        }
        let request = self.probe(&service, account).await?;
        let (answer, at) = self.ask(&request).await?;
        self.check_served(&answer, at)?;
        if let Some(download) = self.download_signer(&service, account, answer.clone()).await? {
            service = self.with_keys(&service, account, download.clone()).await?;
            fetched = Ok(Some(download));
        }
        let verdict = self.proves(&service, account, answer).await;
        let is_served = !matches!(verdict, Err(Unproven::Unasked | Unproven::Foreign(_)));
        self.judge(
            at,
            is_served.then_some(()).ok_or("the response to a probe did not come from the provider"),
        );
        match verdict {
            Err(Unproven::Unasked) => Err(Unproven::Unasked),
            Err(Unproven::Foreign(why)) => Err(Unproven::Refused(why)),
            verdict => {
                let fetched = fetched.and_then(|fetched| verdict.map(|()| fetched))?;
                self.prove_second(&*service, account).await.map(|()| fetched)
            }
        }
    }

    /// Verifies the key of the product's second API, if it has one.
    async fn prove_second(&self, service: &dyn Adapter, account: &str) -> Result<(), Unproven> {
        let nonce = nonce().ok_or(Unproven::Unasked)?;
        let Some(request) = service.second_probe(account, &nonce) else { return Ok(()) };
        let (response, at) = self.ask(&request).await?;
        self.check_served(&response, at)?;
        response.heard(|it| service.proves_second(account, it))
    }

    /// Downloads the key that signed a response, if the adapter asks for it.
    async fn download_signer(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        response: Answer,
    ) -> Result<Option<Answer>, Unproven> {
        let sign = move |it: &dyn Adapter, account: &str| {
            response.heard(|heard| it.signer_request(account, heard, host_time()))
        };
        let Some(request) = self.on_pool(service, account, sign).await else { return Ok(None) };
        let (download, at) = self.ask(&request).await?;
        self.check_served(&download, at)?;
        Ok(Some(download))
    }

    /// Signs a probe.
    pub(super) async fn probe(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
    ) -> Result<HttpRequest, Unproven> {
        let nonce = nonce().ok_or(Unproven::Unasked)?;
        let sign = move |it: &dyn Adapter, account: &str| it.probe(account, host_time(), &nonce);
        self.on_pool(service, account, sign).await.map_err(|why| Unproven::Refused(why.to_string()))
    }

    /// Verifies the answer to a probe.
    pub(super) async fn proves(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        answer: Answer,
    ) -> Result<(), Unproven> {
        let verify = move |it: &dyn Adapter, account: &str| {
            answer.heard(|heard| it.proves(account, heard, host_time()))
        };
        self.on_pool(service, account, verify).await
    }

    /// Verifies fetched keys, and returns an adapter that has them.
    async fn with_keys(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        fetched: Answer,
    ) -> Result<Arc<dyn Adapter>, Unproven> {
        let verify = move |it: &dyn Adapter, account: &str| {
            fetched.heard(|heard| it.with_keys(account, heard, host_time()))
        };
        self.on_pool(service, account, verify).await.map(Arc::from).map_err(Unproven::Refused)
    }

    pub(super) async fn on_pool<T: Send + 'static>(
        &self,
        service: &Arc<dyn Adapter>,
        account: &str,
        work: impl FnOnce(&dyn Adapter, &str) -> T + Send + 'static,
    ) -> T {
        let (service, account) = (Arc::clone(service), account.to_owned());
        self.pool.run_first(move || work(&*service, &account)).await
    }

    /// Returns the answer, and the place of the address that gave it. Unlike a payment, such a
    /// request may be repeated, so it goes on to the next address after any failure.
    pub(super) async fn ask(&self, request: &HttpRequest) -> Result<(Answer, usize), Unproven> {
        let (first, count) = (self.addresses.borrow().current(), self.settings.access.len());
        let (mut line, mut last) = (Line::new(&self.settings), Err(Unproven::Unasked));
        for at in (first..first + count).map(|at| at % count) {
            let until = SendBy::after(self.settings.write_timeout);
            if let Sent::Answered(answer, _) = self.send_to(at, request, until, &mut line).await {
                let has_erred = answer.status >= 500;
                last = Ok((answer, at));
                if !has_erred {
                    break;
                }
            }
        }
        last
    }

    /// Checks that the service has looked at a request. A server error counts against the address.
    pub(super) fn check_served(&self, answer: &Answer, at: usize) -> Result<(), Unproven> {
        if answer.status >= 500 {
            self.judge(at, Err(&format!("HTTP status {}", answer.status)));
        }
        answer.is_served().then_some(()).ok_or(Unproven::Unasked)
    }

    /// Fetches the service's keys again. If that fails, the current keys stay in use.
    async fn renew(self: &Rc<Self>) {
        let (name, accounts) = (&self.settings.name, self.service.borrow().accounts());
        for (account, verdict) in self.prove_all(&self.service, accounts).await {
            if let Err(why) = verdict {
                warn!("channel {name}: {account}: cannot refresh the provider's keys: {why}");
                self.suspects.borrow_mut().insert(signer(&account));
                self.suspected.notify_one();
            }
        }
    }
}
