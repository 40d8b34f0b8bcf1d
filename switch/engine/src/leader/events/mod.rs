//! Event delivery: the leader's choice of subscriber, and its retries.
//!
//! A merchant's event goes to the gateway that acknowledged its last one, then to the others in
//! turn. The pause before the next offer depends only on the event's age, so that a new leader
//! continues the old one's back-off. An event that no subscriber may receive waits without a timer.
//! When a gateway subscribes, or a merchant's gateways change, the leader rescans all events in
//! batches.
//!
//! The site pauses a subscription whose stream is full, and resumes it when the stream has drained.
//! So a backlog leaves as fast as its subscribers read.

use super::receivers::Receivers;
use super::row::BY_TURN;
use super::subscribers::Subscribers;
use super::{Audience, Outbox, Stage, UndeliveredEvent};
use crate::Engine;
use crate::input::{Now, Waiter};
use crate::order::PayFlags;
use crate::output::{EventParts, Outputs};
use crate::record::Record;

/// Pauses between offers: 15 s, doubled up to 30 min.
pub(super) const PAUSES: usize = 8;
const FIRST_PAUSE_S: u64 = 15;
const LAST_PAUSE_S: u64 = 30 * 60;
/// How long after its creation an event is offered.
const LIFE_MS: u64 = 24 * 3_600_000;
/// Most events that one call offers, scans or gives up, each counted separately: a backlog must not
/// stall the shard.
pub(super) const PER_CALL: usize = 1024;
/// The rest after a large batch of a backlog, microseconds. The site needs that time to pause a
/// subscription whose stream is full.
const REST_US: u64 = 20_000;
/// In a batch, so many bytes of tags count as one more event.
const TAG_BYTES_PER_EVENT: usize = 128;

/// A rescan of all events.
#[derive(Default)]
pub(super) struct Scan {
    /// Its position in the slab.
    at: u32,
    /// The slab's size when it began.
    end: u32,
    /// The slots left to scan.
    left: u32,
}

/// Handles one event of a backlog; `None`: there is none.
type Step = fn(&mut Engine, Now, &mut Outputs) -> Option<()>;

/// The pause of an event that is offered at this age. Offers at 0, 15, 45, 105 s and so on
/// have pauses of 15, 30, 60, 120 s.
fn pause(age_ms: u64) -> (u8, u64) {
    let doubled = (age_ms / 1000 / FIRST_PAUSE_S + 1).ilog2().min(PAUSES as u32 - 1);
    let seconds = (FIRST_PAUSE_S << doubled).min(LAST_PAUSE_S);
    (doubled as u8, seconds * 1_000_000)
}

fn age_ms(event: &UndeliveredEvent, now: Now) -> u64 {
    (now.wall_us / 1000).saturating_sub(event.since_ms)
}

/// How many events of a batch this one counts as. Tags can make it twenty times as large.
fn weight(parts: &EventParts) -> usize {
    1 + parts.labels.as_ref().map_or(0, |labels| labels.bytes() / TAG_BYTES_PER_EVENT)
}

impl Outbox {
    /// Takes the subscribers over.
    pub(crate) fn inherit(&mut self, from: &mut Self) {
        self.subscribers = std::mem::take(&mut from.subscribers);
    }

    /// When the leader has something to do.
    pub(crate) fn next_due(&self) -> Option<u64> {
        if !self.fresh.is_empty() || self.is_over_full() {
            return Some(0);
        }
        if self.open_scan().is_some() {
            return Some(self.rests_until_us);
        }
        let rows = self.offered.iter().filter_map(|row| self.events.get(row.first));
        rows.map(|event| event.due_us.max(self.rests_until_us)).min()
    }

    /// Ends every subscription of a connection. Its unacknowledged events go to other subscribers.
    pub(crate) fn unsubscribe_all(&mut self, connection: u64) {
        self.rescan_if(|all| all.remove(|known| known.waiter.connection == connection));
    }

    /// As [`Self::unsubscribe_all`], for one subscription.
    pub(crate) fn unsubscribe(&mut self, connection: u64, stream: u32) {
        let itself = (connection, stream);
        self.rescan_if(|all| all.remove(|s| (s.waiter.connection, s.waiter.stream) == itself));
    }

    /// Pauses or resumes a subscription. Its acknowledgements count in both states.
    pub(crate) fn set_paused(&mut self, connection: u64, stream: u32, paused: bool) {
        self.rescan_if(|all| all.set_paused(connection, stream, paused) && !paused);
    }

    /// Starts a rescan after subscriptions or allowed gateways changed: every event that no live
    /// subscription holds is offered again.
    pub(crate) fn look_again(&mut self) {
        self.rescan_if(|_| true);
    }

    /// Starts the rescan of each audience for which `change` returns `true`.
    fn rescan_if(&mut self, change: impl Fn(&mut Subscribers) -> bool) {
        for (subscribers, scan) in self.subscribers.iter_mut().zip(&mut self.scans) {
            if change(subscribers) {
                self.edition += 1;
                scan.end = self.events.places();
                scan.left = scan.end;
            }
        }
    }

    /// Ends the pauses of a merchant's waiting events, or of all. Returns their number.
    pub(super) fn retry_waiting(&mut self, merchant: Option<u32>) -> usize {
        let count = merchant.map_or(self.shares.total(), |it| self.shares.count(it) as usize);
        if count > 0 {
            self.look_again();
            match merchant {
                Some(merchant) => self.shares.of(merchant).retried_in = self.edition,
                None => self.retried_in = self.edition,
            }
        }
        count
    }

    /// Ends the pause of one event. `None`: no event with this ID waits.
    pub(super) fn retry_one(&mut self, shown_id: u64) -> Option<()> {
        let place = *self.places.get(&self.logged_id(shown_id)?)?;
        matches!(self.events.get(place)?.stage, Stage::Idle | Stage::Offered { .. }).then(|| {
            self.end_pause(place);
            self.fresh.push_back(place);
        })
    }

    /// An operator's retry must not use up the last of `event_tries_max`.
    fn end_pause(&mut self, place: u32) {
        self.take_back(place);
        if let Some(event) = self.events.get_mut(place) {
            event.offers = 0;
        }
    }

    /// Resets the delivery state on step-down. The next leader offers the events anew.
    pub(crate) fn forget_offers(&mut self) {
        for place in 0..self.events.places() {
            let Some(event) = self.events.get_mut(place) else { continue };
            event.offers = 0;
            match event.stage {
                Stage::Idle | Stage::GivenUp => {}
                Stage::Offered { .. } => event.stage = Stage::Idle,
                Stage::Leaving => {
                    event.stage = Stage::Idle;
                    self.shares.add_oldest(&mut self.events, place);
                }
            }
        }
        self.offered.fill(super::Row::EMPTY);
        self.fresh.clear();
        self.scans.iter_mut().for_each(|scan| scan.left = 0);
        self.attempts = Default::default();
        self.sent_again = 0;
    }

    pub(super) fn is_over_full(&self) -> bool {
        self.shares.total() > self.max
    }

    /// The removal of a waiting event is about to be proposed.
    pub(super) fn leave(&mut self, place: u32) {
        self.take_out(place);
        if let Some(event) = self.events.get_mut(place) {
            event.stage = Stage::Leaving;
        }
    }

    /// Notes a gateway's acknowledgement, so that its record is proposed only once.
    fn take_over(&mut self, place: u32, gateway: u16, is_opt_in: bool) {
        let Some(event) = self.events.get_mut(place) else { return };
        event.offers = 0;
        self.shares.of(event.merchant).takers[usize::from(is_opt_in)] = Some(gateway);
        // Only a record changes the list of given-up events.
        if event.stage != Stage::GivenUp {
            self.leave(place);
        }
    }

    /// An offered event whose pause is over.
    fn pop_due(&mut self, now_us: u64) -> Option<u32> {
        let due = |place: u32| self.events.get(place).is_some_and(|event| event.due_us <= now_us);
        let at = self.offered.iter().position(|row| due(row.first))?;
        let place = self.offered[at].first;
        self.take_back(place);
        Some(place)
    }

    /// Makes an offered event idle again.
    fn take_back(&mut self, place: u32) {
        let Some(event) = self.events.get_mut(place) else { return };
        if let Stage::Offered { pause } = std::mem::replace(&mut event.stage, Stage::Idle) {
            self.offered[usize::from(pause)].remove(&mut self.events, place, BY_TURN);
        }
    }

    /// The index of a rescan that can make progress.
    fn open_scan(&self) -> Option<usize> {
        (0..self.scans.len())
            .find(|at| self.scans[*at].left > 0 && self.subscribers[*at].any_open())
    }

    /// The next slab index of a rescan.
    fn next_look(&mut self) -> Option<u32> {
        let open = self.open_scan()?;
        let scan = &mut self.scans[open];
        scan.left -= 1;
        // The position wraps around, so that repeated rescans starve no event. Slots that were added
        // since the rescan began would use up the steps of older ones; `fresh` has their events.
        scan.at = if scan.at + 1 < scan.end { scan.at + 1 } else { 0 };
        Some(scan.at)
    }
}

impl Engine {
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
        if self.outbox.subscribers[audience as usize].add(waiter, gateway) && self.term.is_some() {
            self.outbox.look_again();
            self.deliver_backlog(now, out, Self::look_over);
        }
    }

    /// Whether a new payment has events although its request asks for none. Subscriptions do not
    /// count, or a reconnect would lose events.
    #[inline]
    pub(crate) fn always_notifies(&self, merchant: u32, flags: PayFlags) -> bool {
        let merchant = &self.merchants.at(merchant).merchant;
        Audience::of(merchant) == Audience::Webhooks
            || Receivers::of(merchant, &self.config, flags.has(PayFlags::CHECKOUT)).is_opt_in
    }

    /// Whether the merchant has a stored webhook, or a subscriber that may receive its events.
    pub(crate) fn has_audience(&self, merchant: u32) -> bool {
        self.audience(merchant) == Audience::Webhooks || self.has_subscriber(merchant, false)
    }

    fn has_subscriber(&self, merchant: u32, is_checkout: bool) -> bool {
        let merchant = &self.merchants.at(merchant).merchant;
        let receivers = Receivers::of(merchant, &self.config, is_checkout);
        let mut gateways = self.outbox.subscribers[Audience::of(merchant) as usize].gateways();
        gateways.any(|gateway| receivers.include(gateway))
    }

    /// The waiting events that no subscriber may receive. Only the leader's subscribers count.
    pub(crate) fn events_unsubscribed(&self) -> u64 {
        if self.term.is_none() {
            return 0;
        }
        let unsubscribed = self.outbox.shares.counts().filter(|&(merchant, is_checkout, count)| {
            count > 0 && !self.has_subscriber(merchant, is_checkout)
        });
        unsubscribed.map(|(.., count)| u64::from(count)).sum()
    }

    /// Handles an acknowledgement. Event ids can be guessed, so it counts only from a subscriber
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
        let Some(&place) = self.outbox.places.get(&event_id) else { return };
        let Some(event) = self.outbox.events.get(place) else { return };
        let merchant = &self.merchants.at(event.merchant).merchant;
        let subscribers = &self.outbox.subscribers[Audience::of(merchant) as usize];
        let gateway = subscribers.gateway_on(waiter, event.gateway);
        let receivers = Receivers::of(merchant, &self.config, event.is_checkout);
        let Some(gateway) =
            gateway.filter(|gateway| event.offers > 0 && receivers.include(*gateway))
        else {
            return;
        };
        self.outbox.take_over(place, gateway, receivers.is_opt_in);
        self.propose(now, &Record::Delivered { event_id, taken: true }, out);
    }

    /// Offers new events, within the budget of one call.
    pub(crate) fn deliver_new(&mut self, now: Now, out: &mut Outputs) {
        for _ in 0..PER_CALL {
            let Some(place) = self.outbox.fresh.pop_front() else { break };
            self.offer(place, false, now, out);
        }
        self.make_room(now, out);
    }

    /// Offers again the events that were not acknowledged in time.
    pub(crate) fn deliver_due(&mut self, now: Now, out: &mut Outputs) {
        self.deliver_new(now, out);
        self.deliver_backlog(now, out, Self::repeat_due);
        self.deliver_backlog(now, out, Self::look_over);
    }

    /// Takes steps until one finds no work or the batch is full, unless the outbox rests.
    fn deliver_backlog(&mut self, now: Now, out: &mut Outputs, step: Step) {
        if now.mono_us < self.outbox.rests_until_us {
            return;
        }
        let (mut offered, most) = (0, self.config.event_batch_max);
        for _ in 0..PER_CALL {
            let before = out.events.len();
            if offered >= most || step(self, now, out).is_none() {
                break;
            }
            offered += out.events.get(before).map_or(0, |(.., parts)| weight(parts));
        }
        if offered > most / 8 {
            self.outbox.rests_until_us = now.mono_us + REST_US;
        }
    }

    fn repeat_due(&mut self, now: Now, out: &mut Outputs) -> Option<()> {
        let place = self.outbox.pop_due(now.mono_us)?;
        self.offer(place, true, now, out);
        Some(())
    }

    /// Continues the rescan: offers an event that had no eligible subscriber, or lost its own.
    fn look_over(&mut self, now: Now, out: &mut Outputs) -> Option<()> {
        let place = self.outbox.next_look()?;
        if let Some(event) = self.outbox.events.get(place).copied() {
            if matches!(event.stage, Stage::Offered { .. }) {
                let (audience, outbox) = (self.audience(event.merchant), &mut self.outbox);
                let retried_in = outbox.retried_in.max(outbox.shares.of(event.merchant).retried_in);
                if event.offered_in < retried_in {
                    outbox.end_pause(place);
                } else if !outbox.subscribers[audience as usize]
                    .lasts(event.gateway, event.subscription)
                {
                    outbox.take_back(place);
                }
            }
            self.offer(place, false, now, out);
        }
        Some(())
    }

    /// Offers an idle event. `again`: its pause is over.
    fn offer(&mut self, place: u32, again: bool, now: Now, out: &mut Outputs) {
        let Some(event) = self.outbox.events.get(place).copied() else { return };
        if event.stage != Stage::Idle {
            return;
        }
        let Some((gateway, subscription)) = self.choose_subscriber(&event) else { return };
        let age_ms = age_ms(&event, now);
        let spent = match self.config.event_tries_max {
            0 => again && age_ms >= LIFE_MS,
            max => event.offers >= max,
        };
        if spent {
            return self.give_up_event(place, now, out);
        }
        let (pause, pause_us) = match self.config.event_retry_us {
            0 => pause(age_ms),
            retry_us => (0, retry_us),
        };
        let parts = self.parts_of(&event, self.audience(event.merchant));
        out.events.push((subscription.waiter, self.event_of(&event), parts));
        let outbox = &mut self.outbox;
        outbox.offered[usize::from(pause)].push(&mut outbox.events, place, BY_TURN);
        if let Some(event) = outbox.events.get_mut(place) {
            event.stage = Stage::Offered { pause };
            event.offers = event.offers.saturating_add(1);
            (event.gateway, event.subscription) = (gateway, subscription.serial);
            event.offered_in = outbox.edition;
            event.due_us = now.mono_us + pause_us;
        }
    }

    /// Chooses first the gateway that acknowledged the merchant's last event, then the next gateway
    /// on each retry.
    fn choose_subscriber(
        &mut self,
        event: &UndeliveredEvent,
    ) -> Option<(u16, super::subscribers::Subscription)> {
        let outbox = &mut self.outbox;
        let share = outbox.shares.of(event.merchant);
        if share.deserted_in == outbox.edition {
            return None;
        }
        let merchant = &self.merchants.at(event.merchant).merchant;
        let subscribers = &mut outbox.subscribers[Audience::of(merchant) as usize];
        let receivers = Receivers::of(merchant, &self.config, event.is_checkout);
        let first = match (event.offers, share.takers[usize::from(receivers.is_opt_in)]) {
            (0, Some(taker)) => usize::from(taker),
            (0, None) => subscribers.turn,
            _ => usize::from(event.gateway) + 1,
        };
        let chosen = subscribers.choose(first, |gateway| receivers.include(gateway));
        // The merchant's other events may still have a subscriber.
        if chosen.is_none() && !receivers.is_opt_in {
            share.deserted_in = outbox.edition;
        }
        chosen
    }
}
