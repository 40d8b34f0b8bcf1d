//! The leader's fields in the outbox: to whom and when each event is *offered* (sent). Nothing here
//! adds, removes or gives up an event.

use super::list::{BY_STAGE, EventList};
use super::queues::EventQueue;
use super::{Outbox, Stage};
use crate::state::State;

impl State {
    /// The leader's delivery state for a merchant.
    pub(crate) fn event_queue_mut(&mut self, merchant: u32) -> &mut EventQueue {
        self.inner.outbox.queues.of(merchant)
    }

    /// Notes that an event was offered to this gateway and subscription.
    pub(crate) fn mark_offered(
        &mut self,
        slot: u32,
        gateway: u16,
        subscription: u32,
        epoch: u32,
        now_us: u64,
    ) {
        let Some(event) = self.inner.outbox.events.get_mut(slot) else { return };
        event.offer_count = event.offer_count.saturating_add(1);
        (event.gateway, event.subscription) = (gateway, subscription);
        (event.offer_epoch, event.offered_at_us) = (epoch, now_us);
    }

    /// Queues an idle event for its retry.
    pub(crate) fn schedule_retry(&mut self, slot: u32, (step, due_us): Retry) {
        let Outbox { events, offered, .. } = &mut self.inner.outbox;
        let Some(event) = events.get_mut(slot).filter(|it| it.stage == Stage::Idle) else {
            return;
        };
        (event.stage, event.due_us) = (Stage::Offered { step }, due_us);
        offered[usize::from(step)].push(events, slot, BY_STAGE);
    }

    /// Makes an offered event idle again.
    pub(crate) fn mark_idle(&mut self, slot: u32) {
        let Outbox { events, offered, .. } = &mut self.inner.outbox;
        if let Some(event) = events.get_mut(slot)
            && let Stage::Offered { step: pause } = event.stage
        {
            event.stage = Stage::Idle;
            offered[usize::from(pause)].remove(events, slot, BY_STAGE);
        }
    }

    /// Marks an event whose removal is about to be proposed.
    pub(crate) fn mark_removing(&mut self, slot: u32) {
        let outbox = &mut self.inner.outbox;
        // Only a record changes the list of given-up events.
        if outbox.events.get(slot).is_some_and(|event| event.stage != Stage::GivenUp) {
            outbox.unlink(slot);
            if let Some(event) = outbox.events.get_mut(slot) {
                event.stage = Stage::Removing;
            }
        }
    }

    /// Counts an event as never offered.
    pub(crate) fn reset_offers(&mut self, slot: u32) {
        if let Some(event) = self.inner.outbox.events.get_mut(slot) {
            event.offer_count = 0;
        }
    }

    /// Resets all events on step-down. The next leader offers them anew.
    pub(crate) fn reset_schedule(&mut self) {
        let Outbox { events, offered, queues, .. } = &mut self.inner.outbox;
        for slot in 0..events.slot_count() {
            let Some(event) = events.get_mut(slot) else { continue };
            event.offer_count = 0;
            match event.stage {
                Stage::Idle | Stage::GivenUp => {}
                Stage::Offered { .. } => event.stage = Stage::Idle,
                Stage::Removing => {
                    event.stage = Stage::Idle;
                    queues.add_oldest(events, slot);
                }
            }
        }
        offered.fill(EventList::EMPTY);
    }
}

/// A retry's backoff step, and its due time in monotonic microseconds.
type Retry = (u8, u64);

/// The number of backoff steps: 15 s, doubled up to 30 min.
pub(crate) const BACKOFF_STEPS: usize = 8;
