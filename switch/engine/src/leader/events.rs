//! Delivers the outbox's events at least once. To "offer" an event is to send it to a subscriber.
//!
//! A merchant's event goes to the gateway that acknowledged its last one, then to the others in
//! turn. The back-off before the next offer depends only on the event's age, so that a new leader
//! continues the old one's back-off. An event that no subscriber may receive waits without a timer.
//! When a gateway subscribes, or a merchant's gateways change, the leader rescans all events in
//! batches.
//!
//! The site pauses a subscription whose stream is full, and resumes it when the stream has drained.
//! So a backlog leaves as fast as its subscribers read.
//!
//! A subscriber gets no retry while it is still reading earlier events, or the copies would keep it
//! from catching up.

pub(crate) mod given_up;
mod receivers;
mod resend;
mod subscribers;
pub(crate) mod webhooks;

use crate::Engine;
use crate::input::{FileWebhooks, Now, Waiter};
use crate::merchant::Merchant;
use crate::order::PayFlags;
use crate::output::{EventParts, Outputs};
use crate::record::Record;
use crate::state::outbox::queues::EventQueue;
use crate::state::outbox::schedule::BACKOFF_STEPS;
use crate::state::{Outbox, Stage, UndeliveredEvent};
use receivers::Receivers;
use std::collections::VecDeque;
use std::sync::Arc;
use subscribers::{Subscribers, Subscription};
use webhooks::{Attempts, Audience};

const FIRST_BACKOFF_S: u64 = 15;
const BACKOFF_MAX_S: u64 = 30 * 60;
/// For how long after its creation an event is retried.
const LIFE_MS: u64 = 24 * 3_600_000;
/// The maximum number of events that one call offers, scans or gives up, each counted separately. A
/// backlog must not stall the shard.
pub(super) const PER_CALL: usize = 1024;
/// The cooldown after a large batch of a backlog, microseconds. The site needs that time to pause a
/// subscription whose stream is full.
const COOLDOWN_US: u64 = 20_000;
/// The number of tag bytes that count as one more event in a batch.
const TAG_BYTES_PER_EVENT: usize = 128;

/// This site's subscribers, and the leader's progress in serving them.
#[derive(Default)]
pub(crate) struct Delivery {
    /// The subscribers, by [`Audience`] (gateways or webhooks). They outlast changes of leader.
    pub(crate) subscribers: [Subscribers; 2],
    /// They hold while their gateway is disconnected, so that no other subscriber takes its events.
    pub(crate) file_webhooks: Arc<FileWebhooks>,
    /// The outbox slots of the events that have not been offered yet.
    pub(crate) fresh: VecDeque<u32>,
    /// The number of changes to subscriptions and to merchants' allowed gateways.
    epoch: u32,
    /// The rescans after such a change, by [`Audience`]. Each waits while its audience is paused.
    scans: [Scan; 2],
    /// The rescan retries every event that was last offered before this `epoch`.
    retry_epoch: u32,
    attempts: Attempts,
    /// The time before which no backlog is offered, in monotonic microseconds.
    resume_at_us: u64,
    /// When the leader last warned of events that it gives up, Unix milliseconds.
    warned_ms: u64,
    /// The number of events resent by the operator's command that is being applied.
    pub(crate) resent: u32,
}

/// A rescan of all events.
#[derive(Default)]
pub(super) struct Scan {
    /// The current slot in the outbox's slab.
    at: u32,
    /// The slab's size when the rescan began.
    end: u32,
    /// The slots left to scan.
    left: u32,
}

/// Where an event goes next.
enum Choice {
    To(u16, Subscription),
    /// All eligible subscribers are still reading earlier events.
    Later,
    Nobody,
}

/// A function that handles one event of a backlog, or returns `None` if none is left.
type Step = fn(&mut Engine, Now, &mut Outputs) -> Option<()>;

/// Returns the back-off step and the delay in microseconds for an event of this age. Offers at 0,
/// 15, 45 and 105 s have delays of 15, 30, 60 and 120 s, and so on.
fn backoff(age_ms: u64) -> (u8, u64) {
    let doubled = (age_ms / 1000 / FIRST_BACKOFF_S + 1).ilog2().min(BACKOFF_STEPS as u32 - 1);
    let seconds = (FIRST_BACKOFF_S << doubled).min(BACKOFF_MAX_S);
    (doubled as u8, seconds * 1_000_000)
}

fn age_ms(event: &UndeliveredEvent, now: Now) -> u64 {
    (now.wall_us / 1000).saturating_sub(event.since_ms)
}

/// How many events of a batch this one counts as. Tags can make it twenty times as large.
fn weight(parts: &EventParts) -> usize {
    1 + parts.labels.as_ref().map_or(0, |labels| labels.bytes() / TAG_BYTES_PER_EVENT)
}

impl Delivery {
    pub(crate) fn new() -> Self {
        Self { epoch: 1, ..Self::default() }
    }

    /// The index of a rescan that can make progress.
    fn open_scan(&self) -> Option<usize> {
        (0..self.scans.len())
            .find(|at| self.scans[*at].left > 0 && self.subscribers[*at].any_open())
    }

    /// The next slab index of a rescan.
    fn next_slot(&mut self) -> Option<u32> {
        let open = self.open_scan()?;
        let scan = &mut self.scans[open];
        scan.left -= 1;
        // The position wraps around instead of restarting, so that repeated rescans starve no
        // event. Slots from `end` on are skipped, because `left` does not count them and their
        // events are in `fresh`.
        scan.at = if scan.at + 1 < scan.end { scan.at + 1 } else { 0 };
        Some(scan.at)
    }
}

impl Engine {
    /// Returns when event delivery next has work, in monotonic microseconds.
    pub(super) fn events_due(&self) -> Option<u64> {
        let (outbox, delivery) = (&self.state.outbox, &self.delivery);
        if !delivery.fresh.is_empty() || outbox.is_over_full() {
            return Some(0);
        }
        if delivery.open_scan().is_some() {
            return Some(delivery.resume_at_us);
        }
        let rows = outbox.offered.iter().filter_map(|row| outbox.events.get(row.first));
        rows.map(|event| event.due_us.max(delivery.resume_at_us)).min()
    }

    /// Ends every subscription of a connection. Its unacknowledged events go to other subscribers.
    pub(super) fn unsubscribe_all(&mut self, connection: u64) {
        self.rescan_if(|all| all.remove(|known| known.waiter.connection == connection));
    }

    /// As [`Self::unsubscribe_all`], for one subscription.
    pub(crate) fn unsubscribe(&mut self, connection: u64, stream: u32) {
        let target = (connection, stream);
        self.rescan_if(|all| all.remove(|s| (s.waiter.connection, s.waiter.stream) == target));
    }

    /// Pauses or resumes a subscription. Its acknowledgements count in both states.
    pub(crate) fn pause_events(&mut self, connection: u64, stream: u32, paused: bool) {
        self.rescan_if(|all| all.set_paused(connection, stream, paused) && !paused);
    }

    pub(crate) fn note_event_lag(&mut self, waiter: &Waiter, lag_us: u64, now: Now) {
        self.delivery.subscribers[Audience::Gateways as usize].set_lag(waiter, lag_us, now.mono_us);
    }

    pub(crate) fn set_file_webhooks(&mut self, webhooks: Arc<FileWebhooks>) {
        self.delivery.file_webhooks = webhooks;
        self.rescan_events();
    }

    /// Starts a rescan after subscriptions or allowed gateways changed: every event that no live
    /// subscription holds is offered again.
    pub(crate) fn rescan_events(&mut self) {
        self.rescan_if(|_| true);
    }

    /// Starts the rescan of each audience for which `change` returns `true`.
    fn rescan_if(&mut self, change: impl Fn(&mut Subscribers) -> bool) {
        let Delivery { subscribers, scans, epoch, .. } = &mut self.delivery;
        for (subscribers, scan) in subscribers.iter_mut().zip(scans) {
            if change(subscribers) {
                *epoch += 1;
                scan.end = self.state.outbox.events.slot_count();
                scan.left = scan.end;
            }
        }
    }

    /// Ends the back-off of one merchant's events, or of all. Returns the number of events.
    fn retry_waiting(&mut self, merchant: Option<u32>) -> usize {
        let queues = &self.state.outbox.queues;
        let count = merchant.map_or(queues.total(), |it| queues.count(it) as usize);
        if count > 0 {
            self.rescan_events();
            match merchant {
                Some(merchant) => {
                    self.state.event_queue_mut(merchant).retry_epoch = self.delivery.epoch
                }
                None => self.delivery.retry_epoch = self.delivery.epoch,
            }
        }
        count
    }

    /// Ends the back-off of one event. Returns `None` if no event with this ID waits.
    fn retry_one(&mut self, shown_id: u64) -> Option<()> {
        let outbox = &self.state.outbox;
        let slot = *outbox.slots.get(&outbox.logged_id(shown_id)?)?;
        matches!(outbox.events.get(slot)?.stage, Stage::Idle | Stage::Offered { .. }).then(|| {
            self.end_backoff(slot);
            self.delivery.fresh.push_back(slot);
        })
    }

    /// Also resets the delivery count, so an operator's retry cannot exhaust `event_tries_max`.
    fn end_backoff(&mut self, slot: u32) {
        self.state.mark_idle(slot);
        self.state.reset_offers(slot);
    }

    /// Resets the delivery state on step-down.
    pub(super) fn reset_delivery(&mut self) {
        self.state.reset_schedule();
        self.delivery.fresh.clear();
        self.delivery.scans.iter_mut().for_each(|scan| scan.left = 0);
        (self.delivery.attempts, self.delivery.resent) = Default::default();
    }

    /// Adds a subscription, on leaders and followers alike. It belongs to this site's connection,
    /// so a new leader already has those made while it followed.
    pub(crate) fn subscribe(
        &mut self,
        audience: Audience,
        waiter: Waiter,
        gateway: u16,
        now: Now,
        out: &mut Outputs,
    ) {
        let subscribers = &mut self.delivery.subscribers[audience as usize];
        if subscribers.add(waiter, gateway) && self.term.is_some() {
            self.rescan_events();
            self.deliver_backlog(now, out, Self::rescan_next);
        }
    }

    /// Whether a new payment has events although its request asks for none. This ignores current
    /// subscriptions, or payments made while a subscriber reconnects would have no events.
    #[inline]
    pub(super) fn always_notifies(&self, merchant: u32, flags: PayFlags) -> bool {
        let merchant = &self.state.merchants.at(merchant).merchant;
        Audience::of(merchant) == Audience::Webhooks
            || self.receivers(merchant, flags.has(PayFlags::CHECKOUT)).is_opt_in
    }

    #[inline]
    fn receivers<'a>(&'a self, merchant: &'a Merchant, is_checkout: bool) -> Receivers<'a> {
        Receivers::of(merchant, &self.config, &self.delivery.file_webhooks, is_checkout)
    }

    /// Whether the merchant has a stored webhook, or a subscriber that may receive its events.
    pub(super) fn has_audience(&self, merchant: u32) -> bool {
        self.audience(merchant) == Audience::Webhooks || self.has_subscriber(merchant, false)
    }

    /// Whether a payment's next event would have a receiver at present.
    pub(super) fn has_receiver(&self, merchant: u32, flags: PayFlags) -> bool {
        self.audience(merchant) == Audience::Webhooks
            || self.has_subscriber(merchant, flags.has(PayFlags::CHECKOUT))
    }

    fn has_subscriber(&self, merchant: u32, is_checkout: bool) -> bool {
        let merchant = &self.state.merchants.at(merchant).merchant;
        let receivers = self.receivers(merchant, is_checkout);
        let mut gateways = self.delivery.subscribers[Audience::of(merchant) as usize].gateways();
        gateways.any(|gateway| receivers.include(gateway))
    }

    /// Counts the waiting events that no subscriber may receive. Only the leader's subscribers
    /// count.
    pub(crate) fn events_unsubscribed(&self) -> u64 {
        if self.term.is_none() {
            return 0;
        }
        let unsubscribed =
            self.state.outbox.queues.counts().filter(|&(merchant, is_checkout, count)| {
                count > 0 && !self.has_subscriber(merchant, is_checkout)
            });
        unsubscribed.map(|(.., count)| u64::from(count)).sum()
    }

    /// Handles an acknowledgement. Event IDs can be guessed, so it counts only from a subscriber
    /// that may receive the event, and only after this leader offered it. Others are ignored: a
    /// subscriber with a new stream, or one that got the event from the previous leader, receives
    /// it again. A late acknowledgement takes the event off the given-up list.
    pub(crate) fn event_ack(
        &mut self,
        event_id: u64,
        waiter: &Waiter,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.term.is_none() {
            return;
        }
        let Some(&slot) = self.state.outbox.slots.get(&event_id) else { return };
        let Some(event) = self.state.outbox.events.get(slot) else { return };
        let merchant = &self.state.merchants.at(event.merchant).merchant;
        let subscribers = &self.delivery.subscribers[Audience::of(merchant) as usize];
        let gateway = subscribers.gateway_on(waiter, event.gateway);
        let receivers = self.receivers(merchant, event.is_checkout);
        let gateway =
            gateway.filter(|gateway| event.offer_count > 0 && receivers.include(*gateway));
        let Some(gateway) = gateway else { return };
        let (merchant, is_opt_in) = (event.merchant, receivers.is_opt_in);
        self.state.event_queue_mut(merchant).last_gateways[usize::from(is_opt_in)] = Some(gateway);
        // A second acknowledgement must not propose another record.
        self.state.reset_offers(slot);
        self.state.mark_removing(slot);
        self.propose(now, &Record::Delivered { event_id, acked: true }, out);
    }

    /// Offers new events, up to the limit for one call.
    pub(super) fn deliver_new(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..PER_CALL {
            let Some(slot) = self.delivery.fresh.pop_front() else { break };
            self.offer(slot, false, now, out);
        }
        self.trim_outbox(now, out);
    }

    /// Offers again the events that were not acknowledged in time.
    pub(super) fn deliver_due(&mut self, now: Now, out: &mut Outputs) {
        self.deliver_new(now, out);
        self.deliver_backlog(now, out, Self::repeat_due);
        self.deliver_backlog(now, out, Self::rescan_next);
    }

    /// Runs `step` until it finds no work or the batch is full, except during a cooldown.
    fn deliver_backlog(&mut self, now: Now, out: &mut Outputs, step: Step) {
        if now.mono_us < self.delivery.resume_at_us {
            return;
        }
        let (mut offered, max) = (0, self.config.event_batch_max);
        for _ in 0..PER_CALL {
            let before = out.events.len();
            if offered >= max || step(self, now, out).is_none() {
                break;
            }
            offered += out.events.get(before).map_or(0, |(.., parts)| weight(parts));
        }
        if offered > max / 8 {
            self.delivery.resume_at_us = now.mono_us + COOLDOWN_US;
        }
    }

    fn repeat_due(&mut self, now: Now, out: &mut Outputs) -> Option<()> {
        let Outbox { events, offered, .. } = &self.state.outbox;
        let is_due = |slot: &u32| events.get(*slot).is_some_and(|it| it.due_us <= now.mono_us);
        let slot = offered.iter().map(|row| row.first).find(is_due)?;
        self.state.mark_idle(slot);
        self.offer(slot, true, now, out);
        Some(())
    }

    /// Continues the rescan: offers an event that had no eligible subscriber, or lost its own.
    fn rescan_next(&mut self, now: Now, out: &mut Outputs) -> Option<()> {
        let slot = self.delivery.next_slot()?;
        if let Some(event) = self.state.outbox.events.get(slot).copied() {
            if matches!(event.stage, Stage::Offered { .. }) {
                let subscribers =
                    &self.delivery.subscribers[self.audience(event.merchant) as usize];
                let retried_in = self.state.event_queue_mut(event.merchant).retry_epoch;
                if event.offer_epoch < retried_in.max(self.delivery.retry_epoch) {
                    self.end_backoff(slot);
                } else if !subscribers.exists(event.gateway, event.subscription) {
                    self.state.mark_idle(slot);
                }
            }
            self.offer(slot, false, now, out);
        }
        Some(())
    }

    /// Offers an idle event. `is_retry` means that its back-off has ended.
    fn offer(&mut self, slot: u32, is_retry: bool, now: Now, out: &mut Outputs) {
        let Some(event) = self.state.outbox.events.get(slot).copied() else { return };
        if event.stage != Stage::Idle {
            return;
        }
        let (gateway, subscription) = match self.choose_subscriber(&event, now) {
            Choice::To(gateway, subscription) => (gateway, subscription),
            Choice::Later => return self.schedule_retry(slot, 0, now),
            Choice::Nobody => return,
        };
        let age_ms = age_ms(&event, now);
        let exhausted = match self.config.event_tries_max {
            0 => is_retry && age_ms >= LIFE_MS,
            max => event.offer_count >= max,
        };
        if exhausted {
            return self.give_up_event(slot, now, out);
        }
        let parts = self.event_parts(&event, self.audience(event.merchant));
        out.events.push((subscription.waiter, self.event_of(&event), parts));
        self.state.mark_offered(
            slot,
            gateway,
            subscription.serial,
            self.delivery.epoch,
            now.mono_us,
        );
        self.schedule_retry(slot, age_ms, now);
    }

    fn schedule_retry(&mut self, slot: u32, age_ms: u64, now: Now) {
        let (pause, pause_us) = match self.config.event_retry_us {
            0 => backoff(age_ms),
            retry_us => (0, retry_us),
        };
        self.state.schedule_retry(slot, (pause, now.mono_us + pause_us));
    }

    /// Chooses first the gateway that acknowledged the merchant's last event, then the next gateway
    /// on each retry.
    fn choose_subscriber(&mut self, event: &UndeliveredEvent, now: Now) -> Choice {
        let EventQueue { unserved_epoch, last_gateways, .. } =
            *self.state.event_queue_mut(event.merchant);
        if unserved_epoch == self.delivery.epoch {
            return Choice::Nobody;
        }
        let merchant = &self.state.merchants.at(event.merchant).merchant;
        let subscribers = &mut self.delivery.subscribers[Audience::of(merchant) as usize];
        let files = &self.delivery.file_webhooks;
        let receivers = Receivers::of(merchant, &self.config, files, event.is_checkout);
        let first = match (event.offer_count, last_gateways[usize::from(receivers.is_opt_in)]) {
            (0, Some(last)) => usize::from(last),
            (0, None) => subscribers.turn,
            _ => usize::from(event.gateway) + 1,
        };
        let eligible = |gateway| receivers.include(gateway);
        let awaits_ack =
            event.offer_count > 0 && subscribers.exists(event.gateway, event.subscription);
        let is_ready =
            |it: &Subscription| !awaits_ack || !it.is_behind(event.offered_at_us, now.mono_us);
        if let Some((gateway, subscription)) = subscribers.choose(first, eligible, is_ready) {
            return Choice::To(gateway, subscription);
        }
        if awaits_ack && subscribers.choose(first, eligible, |_| true).is_some() {
            return Choice::Later;
        }
        // The merchant's other events may still have a subscriber.
        if !receivers.is_opt_in {
            self.state.event_queue_mut(event.merchant).unserved_epoch = self.delivery.epoch;
        }
        Choice::Nobody
    }
}
