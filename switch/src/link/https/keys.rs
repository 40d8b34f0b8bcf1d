//! Checks each account's keys with a probe (a signed test query) when the [`Keyring`] says that one
//! is due, and then publishes the keys that work, so that the channel's link signs with them.
//!
//! One task does this, so key changes never overlap. No probe waits for another's result.

use super::http::{LinkEvent, LinkThread};
use super::keyring::{Keyring, Published, Verdict};
use super::sources::{Cause, ChannelKeys, Keys, Trust};
use crate::channel::{Adapter, ProbeError};
use crate::engine::KeyVerdicts;
use crate::link::send_by::SendBy;
use protocol::id::ShortText;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::info;

/// Shortest interval between downloads that an unknown signing key triggers.
const RENEW_PAUSE: Duration = Duration::from_secs(60);
/// The maximum number of key versions that are probed at once.
const PROBES_MAX: usize = 16;
/// At startup, the channel waits this long for its slowest account.
const START_MAX: Duration = Duration::from_secs(5);
/// How long a probe may take before another one starts, which can still end within [`START_MAX`].
const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// The pause between publications, per account: a larger keyring takes longer to publish.
const PUBLISH_PAUSE: Duration = Duration::from_micros(40);
/// How long a request may wait for new keys to be probed, and the minimum time between such waits.
const ROTATION_WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

type Probes = JoinSet<(ShortText, Keys, Verdict)>;

impl LinkThread {
    /// Confirms, replaces and renews the keys until the link stops.
    pub(super) async fn manage_keys(
        self: Rc<Self>,
        mut keyring: Keyring,
        mut configured: mpsc::UnboundedReceiver<ChannelKeys>,
    ) {
        let (mut probes, started) = (Probes::new(), Instant::now());
        let (mut publish_from, mut renew_from) = (started, started);
        let (mut is_stale, mut updates, mut reported) = (true, Vec::new(), None);
        loop {
            let due = self.start_probes(&mut keyring, &mut probes);
            let unknown_key = async {
                sleep_until(renew_from).await;
                self.unknown_key.notified().await;
            };
            tokio::select! {
                keys = configured.recv() => {
                    let Some(keys) = keys else { return };
                    // Each update replaces the older ones, but a reload must still report its
                    // outcome.
                    updates.retain(|older: &ChannelKeys| older.cause == Cause::Reload);
                    updates.push(keys);
                    is_stale = true;
                }
                Some(probe) = probes.join_next() => {
                    let (id, keys, verdict) = probe.expect("a probe does not panic");
                    keyring.end_probe(id, &keys, verdict, Instant::now());
                    is_stale = true;
                }
                () = self.suspect_added.notified() => {
                    let suspects = self.suspects.take().into_iter();
                    suspects.for_each(|id| keyring.suspect(id, Instant::now()));
                }
                () = unknown_key => {
                    keyring.renew(Instant::now());
                    renew_from = Instant::now() + RENEW_PAUSE;
                }
                () = sleep_until(publish_from), if is_stale => {
                    let published;
                    (keyring, published) = self.update(keyring, std::mem::take(&mut updates)).await;
                    publish_from = Instant::now() + PUBLISH_PAUSE * published.accounts;
                    self.apply(published, &mut reported, started.elapsed() >= START_MAX);
                    is_stale = false;
                }
                () = sleep_until(started + START_MAX),
                    if reported.is_none() && started.elapsed() < START_MAX => is_stale = true,
                () = sleep_until(due.unwrap_or(started)), if due.is_some() => {}
            }
        }
    }

    /// Returns when the next probe is due, or `None` if a running one must end first.
    fn start_probes(
        self: &Rc<Self>,
        keyring: &mut Keyring,
        probes: &mut Probes,
    ) -> Option<Instant> {
        while probes.len() < PROBES_MAX {
            let (link, (id, keys)) = match keyring.next_probe(Instant::now()) {
                Ok(probe) => (Rc::clone(self), probe),
                Err(due) => return Some(due),
            };
            probes.spawn_local(async move {
                let verdict = match keys.adapter.clone() {
                    Ok(adapter) => link.prove_keys_hedged(adapter, id, keys.trust).await,
                    Err(why) => Err(ProbeError::Rejected(why.to_string())),
                };
                (id, keys, verdict)
            });
        }
        None
    }

    /// Probes an account's keys. While the account can take no charges, a slow probe gets another
    /// one beside it, so that one lost request does not keep it out for a whole timeout.
    async fn prove_keys_hedged(
        &self,
        adapter: Arc<dyn Adapter>,
        id: ShortText,
        trust: Trust,
    ) -> Verdict {
        let prove = || self.prove_keys(Arc::clone(&adapter), id.as_str(), trust);
        let hedge = async {
            sleep(HEDGE_AFTER).await;
            prove().await
        };
        let is_unproven = !self.proven.borrow().contains(&id);
        tokio::select! {
            verdict = prove() => verdict,
            Ok(proven) = hedge, if is_unproven => Ok(proven),
        }
    }

    /// Updates the keyring on another thread, so that thousands of accounts delay no payment.
    async fn update(
        &self,
        mut keyring: Keyring,
        updates: Vec<ChannelKeys>,
    ) -> (Keyring, Published) {
        let state = Arc::clone(&self.settings.state);
        let update = spawn_blocking(move || {
            updates.into_iter().for_each(|keys| keyring.configure(keys, Instant::now()));
            let published = keyring.publish(&state);
            (keyring, published)
        });
        update.await.expect("the keyring does not panic")
    }

    /// Starts using the published keys. `reported` holds the verdicts last sent to the engines.
    fn apply(&self, new: Published, reported: &mut Option<Arc<KeyVerdicts>>, is_overdue: bool) {
        self.adapter.replace(new.adapter);
        self.proven.replace(new.proven);
        self.rotating.replace_with(|old| {
            new.rotating.iter().map(|id| (*id, old.remove(id).flatten())).collect()
        });
        self.keys_changed.notify_waiters();
        if new.reload_failed {
            self.emit(LinkEvent::KeysRejected);
        }
        let is_new = |it: &Arc<KeyVerdicts>| match &*reported {
            Some(old) => {
                let signers = [it, old].map(|it| {
                    [&it.confirmed, &it.unchecked, &it.rejected, &it.unsupported, &it.other_kind]
                });
                new.has_changed || signers[0] != signers[1]
            }
            None => new.all_probed || is_overdue && !it.confirmed.is_empty(),
        };
        if let Some(verdicts) = new.verdicts.filter(is_new) {
            self.emit(LinkEvent::Verdicts(Arc::clone(reported.insert(verdicts))));
        }
        if new.has_reloaded {
            info!("channel {}: now using the reloaded keys that work", self.settings.name);
        }
    }

    /// Pauses the requests of an account whose keys were rejected while newer keys await their
    /// probe. The provider has probably switched to the newer keys.
    pub(super) fn hold_for_rotation(&self, signer: ShortText) {
        if let Some(since) = self.rotating.borrow_mut().get_mut(&signer)
            && since.is_none_or(|since| since.elapsed() >= ROTATION_WAIT.1)
        {
            *since = Some(Instant::now());
        }
    }

    /// Waits for the pending keys' probe, so that a rotation loses only the requests in flight.
    pub(super) async fn await_rotation(&self, signer: ShortText, sign_by: SendBy) {
        let held_since = || self.rotating.borrow().get(&signer).copied().flatten();
        while let Some(until) =
            held_since().map(|since| sign_by.timer().min(since + ROTATION_WAIT.0))
            && Instant::now() < until
            && timeout_at(until, self.keys_changed.notified()).await.is_ok()
        {}
    }
}
