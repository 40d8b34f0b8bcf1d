//! Manages a link's keys: has the service confirm them before a payer depends on them, replaces
//! them on reload, and renews them when the service rotates its own.
//!
//! One task does all of this, so key changes never overlap.

use super::http::{Answer, Line, Link, News, Sent, host_time, nonce};
use crate::channel::{Http, HttpRequest};
use crate::engine::{Verdicts, signer};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{info, warn};

/// Shortest and longest pause between attempts to have an account's keys confirmed.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// The service's own keys are fetched again after this.
const RENEWED_AFTER: Duration = Duration::from_secs(12 * 3_600);
/// Shortest interval between fetches that an unknown signing key triggers.
const UNKNOWN_AFTER: Duration = Duration::from_secs(60);

/// Why keys are not confirmed.
#[derive(Debug, thiserror::Error)]
enum Unproven {
    #[error("the service was not reached, or does not work")]
    Unasked,
    #[error("{0}")]
    Refused(String),
}

impl Link {
    /// Confirms, replaces and renews the keys until the link stops.
    pub(super) async fn keep_keys(
        self: Rc<Self>,
        mut fresh: mpsc::UnboundedReceiver<Rc<dyn Http>>,
    ) {
        let (mut pause, mut renewed, mut told) = (PAUSE.0, Instant::now(), None);
        let mut not_before = renewed;
        loop {
            let verdicts = Arc::new(self.prove_missing(pause >= PAUSE.1).await);
            let missing = verdicts.confirmed.len() < self.service.borrow().accounts().len();
            if told.replace(Arc::clone(&verdicts)).as_ref() != Some(&verdicts) {
                self.tell(News::Verdicts(verdicts));
            }
            let missing = self.stays_away().await || missing;
            let next = if missing { Instant::now() + pause } else { renewed + RENEWED_AFTER };
            pause = if missing { (pause * 2).min(PAUSE.1) } else { PAUSE.0 };
            let unknown = async {
                sleep_until(not_before).await;
                self.unknown_key.notified().await;
            };
            tokio::select! {
                replaced = timeout_at(next, fresh.recv()) => match replaced {
                    Ok(Some(service)) => self.replace(service).await,
                    Ok(None) => return,
                    // An account that is never confirmed must not block key renewal for others.
                    Err(_) if Instant::now() < renewed + RENEWED_AFTER => {}
                    Err(_) => (self.renew().await, renewed = Instant::now()).0,
                },
                () = self.went_away.notified() => {}
                () = unknown => {
                    self.renew().await;
                    (renewed, not_before) = (Instant::now(), Instant::now() + UNKNOWN_AFTER);
                }
            }
        }
    }

    /// Asks the service to confirm the keys of all unconfirmed accounts.
    async fn prove_missing(&self, tells: bool) -> Verdicts {
        let (name, mut open) = (&self.settings.name, BTreeSet::new());
        let accounts = self.service.borrow().accounts();
        for account in accounts {
            if self.proven.borrow().contains(&signer(&account)) {
                continue;
            }
            let service = Rc::clone(&self.service.borrow());
            match self.prove(service, &account).await {
                Ok(service) => {
                    self.service.replace(service);
                    self.proven.borrow_mut().insert(signer(&account));
                }
                Err(why) => {
                    open.extend(matches!(why, Unproven::Unasked).then(|| signer(&account)));
                    if tells {
                        warn!("channel {name}: {account} takes no new charge: {why}");
                    }
                }
            }
        }
        Verdicts { confirmed: self.proven.borrow().clone(), open }
    }

    /// Probes an unreachable service, which may get no other traffic. True if it is still down.
    async fn stays_away(&self) -> bool {
        let account = self.proven.borrow().first().copied();
        if let Some(account) = account.filter(|_| self.is_away.get()) {
            let service = Rc::clone(&self.service.borrow());
            // Any answer counts.
            drop(self.prove(service, account.as_str()).await);
        }
        self.is_away.get()
    }

    /// Fetches the service's keys where it has no fixed ones, then asks for a charge that
    /// does not exist: a verified answer proves keys, number and clock.
    async fn prove(
        &self,
        mut service: Rc<dyn Http>,
        account: &str,
    ) -> Result<Rc<dyn Http>, Unproven> {
        let nonce = nonce().ok_or(Unproven::Unasked)?;
        if let Some(request) = service.keys_request(account, host_time(), &nonce) {
            let answer = self.ask(&request).await?;
            let read = answer.heard(|heard| service.with_keys(account, heard, host_time()));
            service = read.map_err(Unproven::Refused)?.into();
        }
        let request = service.probe(account, host_time(), &nonce);
        let request = request.map_err(|why| Unproven::Refused(why.to_string()))?;
        let answer = self.ask(&request).await?;
        answer
            .heard(|heard| service.proves(account, heard, host_time()))
            .map_err(Unproven::Refused)?;
        Ok(service)
    }

    async fn ask(&self, request: &HttpRequest) -> Result<Answer, Unproven> {
        let until = Instant::now() + self.settings.reply_timeout;
        match self.send(request, until, &mut Line::new(&self.settings)).await {
            Sent::Answered(answer) if answer.heard(|it| it.status < 500 && it.status != 429) => {
                Ok(answer)
            }
            _ => Err(Unproven::Unasked),
        }
    }

    /// Switches to new keys once the service has confirmed all of them.
    async fn replace(&self, mut service: Rc<dyn Http>) {
        let name = &self.settings.name;
        let accounts = service.accounts();
        for account in &accounts {
            match self.prove(service, account).await {
                Ok(proven) => service = proven,
                Err(why) => {
                    return warn!("channel {name}: {account}: {why}; the keys in use stay");
                }
            }
        }
        self.service.replace(service);
        self.proven.replace(accounts.iter().map(|account| signer(account)).collect());
        info!("channel {name}: uses the keys read now");
    }

    /// Fetches the service's keys again. If that fails, the current keys stay in use.
    async fn renew(&self) {
        let name = &self.settings.name;
        let accounts = self.service.borrow().accounts();
        for account in accounts {
            let service = Rc::clone(&self.service.borrow());
            match self.prove(service, &account).await {
                Ok(service) => drop(self.service.replace(service)),
                Err(why) => warn!("channel {name}: {account}: the service's keys: {why}"),
            }
        }
    }
}
