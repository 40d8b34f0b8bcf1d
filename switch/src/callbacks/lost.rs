//! Handles callbacks after a restore. The sequence number in their URL may now be another
//! payment's, so they are matched by charge ID (docs/internals/state-machine.md, C23).

use super::{CallbackChannel, NOT_YET, POLL_BACKOFF, Receiver, Rejection, evidence, is_about};
use crate::channel::Callback;
use crate::clock;
use crate::engine::input::{Evidence, OperationId};
use crate::engine::{Engine, HistoryKey, Input, lost_callback, order_id_callback, stray_callback};
use crate::queues::exchange::Item;
use std::cell::Cell;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// What a restored log knows of a callback's charge ID.
pub(super) enum Lookup {
    Attempt(OperationId),
    /// No attempt has the ID. Holds the sequence number of its order's payment, if there is one.
    Lost(Option<u64>),
}

impl Receiver {
    /// Looks up the callback's charge ID. Returns `None` if the shard expects no lost orders.
    pub(super) async fn find_by_id(
        &self,
        provider: &CallbackChannel,
        charge: OperationId,
        callback: &Callback,
    ) -> Option<Lookup> {
        let (channel, id) = (provider.id, callback.charge_no);
        let order = move |engine: &Engine| {
            let order = engine.order_of_id(channel, id.as_bytes());
            order.filter(|_| engine.expects_lost_orders(clock::now()))
        };
        let digest = self.inspect(charge.shard, None, order).await??;
        let attempts = move |engine: &Engine| {
            let sequence = engine.view_by_digest(&digest)?.sequence;
            let all = (1..).map_while(|at| Some((at, engine.charge_view(sequence, at)?)));
            Some((sequence, all.collect::<Vec<_>>()))
        };
        let known = self.inspect(charge.shard, Some(HistoryKey::Digest(digest)), attempts).await?;
        let Some((sequence, attempts)) = known else { return Some(Lookup::Lost(None)) };
        Some(match attempts.iter().find(|(_, it)| is_about(callback, it, provider)) {
            Some(&(ordinal, _)) => Lookup::Attempt(OperationId { sequence, ordinal, ..charge }),
            None => Lookup::Lost(Some(sequence)),
        })
    }

    /// Adds the charge to the list of lost charges, and waits until that is recorded.
    pub(super) async fn record_lost(
        &self,
        provider: &CallbackChannel,
        shard: u16,
        payment: Option<u64>,
        callback: &Callback,
        deadline: Instant,
    ) -> Result<(), Rejection> {
        let (channel, id) = (provider.id, callback.charge_no);
        let is_listed = move |engine: &Engine| engine.lists_charge(channel, id);
        let mut is_sent = false;
        while !self.inspect(0, None, is_listed).await.ok_or(NOT_YET)? {
            if Instant::now() >= deadline {
                return Err(NOT_YET);
            }
            if !std::mem::replace(&mut is_sent, true) {
                warn!(
                    "channel {}: charge {id} is paid, but the restored log lacks it",
                    provider.name
                );
                let stray = payment.map(|sequence| stray_callback(shard, sequence));
                for operation in stray.into_iter().chain([lost_callback(channel)]) {
                    let item =
                        Item::Input(Input::Evidence { operation, evidence: evidence(callback) });
                    self.items.send((operation.shard, item)).await.map_err(|_| NOT_YET)?;
                }
            }
            sleep(POLL_BACKOFF.1).await;
        }
        self.record_order_id(channel, callback, deadline).await
    }

    /// Adds the callback's order ID to the list and waits for it, since the bill may not carry it.
    async fn record_order_id(
        &self,
        channel: u16,
        callback: &Callback,
        deadline: Instant,
    ) -> Result<(), Rejection> {
        let (id, Some(name)) = (callback.charge_no, callback.order) else { return Ok(()) };
        let lacks = move |engine: &Engine| engine.wants_order_id(channel, id, name);
        let mut unsent = Some(evidence(callback));
        if let Some(Evidence::Response { channel_ref, .. }) = &mut unsent {
            *channel_ref = name.into();
        }
        while self.inspect(0, None, lacks).await.ok_or(NOT_YET)? {
            if Instant::now() >= deadline {
                return Err(NOT_YET);
            }
            if let Some(evidence) = unsent.take() {
                let input = Input::Evidence { operation: order_id_callback(channel), evidence };
                self.items.send((0, Item::Input(input))).await.map_err(|_| NOT_YET)?;
            }
            sleep(POLL_BACKOFF.1).await;
        }
        Ok(())
    }

    /// Reads this site's state of a shard, whether or not the site leads it.
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        shard: u16,
        payment: Option<HistoryKey>,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        // If the result comes late, the receiver is gone.
        let job = move |engine: &Engine| drop(sender.send(read(engine)));
        let item = match payment {
            Some(key) => Item::InspectPayment(key, Cell::new(Some(Box::new(job)))),
            None => Item::Inspect(Cell::new(Some(Box::new(job)))),
        };
        self.items.send((shard, item)).await.ok()?;
        receiver.await.ok()
    }
}
