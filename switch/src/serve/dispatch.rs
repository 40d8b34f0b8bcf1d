//! Dispatches the output of the worker and of other sites on the network thread: requests to
//! providers, responses and events to gateways, updates to the directory and operators.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tracing::error;

use super::control::NodeControl;
use crate::clock;
use crate::cluster::forward::Forwarder;
use crate::engine::merchant::Merchant;
use crate::engine::output::Reply;
use crate::gateway::connections::Connections;
use crate::link::https::offer_token;
use crate::link::links::Links;
use crate::merchants::Merchants;
use crate::queues::exchange::{Exchange, OutBatch};
use crate::queues::inbox::Inbox;

/// The pause between two checks of requests that wait for a lease.
const LEASE_POLL: Duration = Duration::from_millis(5);

/// The network thread's task that routes output to its receivers.
pub struct Dispatcher {
    /// The queues to the worker.
    pub exchange: Arc<Exchange>,
    /// The queue back to the worker, for subscriptions that must pause.
    pub inbox: Rc<Inbox>,
    /// The gateways' connections, which get the responses.
    pub connections: Rc<Connections>,
    /// The channels' links, which carry requests to providers.
    pub links: Rc<Links>,
    /// The directory that authorises requests for merchants.
    pub merchants: Rc<Merchants>,
    /// Forwards requests to other sites; `None` with a single site.
    pub forward: Option<Rc<Forwarder>>,
    /// Passes command results and changed merchants to the admin API.
    pub control: Arc<NodeControl>,
}

impl Dispatcher {
    /// Runs until the process ends. `wake` signals new output.
    pub async fn run(self, wake: Arc<Notify>) {
        loop {
            let mut has_work = false;
            while let Some(mut out) = self.exchange.pop_out() {
                has_work = true;
                self.dispatch(&mut out);
                self.exchange.recycle_out(out);
            }
            if let Some(forward) = &self.forward {
                has_work |= forward.poll_arrivals();
                let now_us = clock::mono_us();
                has_work |= forward.drain_replies(|reply, parts| {
                    self.connections.respond(reply, parts, now_us);
                });
            }
            if !has_work {
                if !self.links.is_waiting() {
                    wake.notified().await;
                    continue;
                }
                // The timer only wakes the task. The state found afterwards decides.
                drop(tokio::time::timeout(LEASE_POLL, wake.notified()).await);
            }
            self.links.flush_gate();
            self.connections.wake_streams();
            self.links.wake_streams();
            tokio::task::yield_now().await;
        }
    }

    /// Updates the directory. A wrong key-encryption key fails all merchants, so it logs one line.
    fn update_merchants(&self, merchants: &[Merchant]) {
        let mut directory = self.merchants.directory.borrow_mut();
        // A recovery also reports superseded entries, whose key may have been rotated out since.
        let mut seen = HashSet::new();
        let newest = merchants.iter().rev().filter(|merchant| seen.insert(merchant.mch_id));
        let mut undecryptable = newest.filter(|merchant| directory.put(merchant) > 0);
        if let Some(Merchant { mch_id, .. }) = undecryptable.next() {
            let others = undecryptable.count();
            error!(
                %mch_id,
                others,
                "keys of merchant {mch_id} and {others} others cannot be decrypted: check keys.kek"
            );
        }
    }

    fn reveal_offers(&self, replies: &mut [Reply]) {
        let directory = self.merchants.directory.borrow();
        replies.iter_mut().for_each(|reply| offer_token::reveal(directory.kek(), &mut reply.body));
    }

    fn dispatch(&self, out: &mut OutBatch) {
        if !out.merchants.is_empty() {
            self.update_merchants(&out.merchants);
            self.control.update_kek_stats(self.merchants.directory.borrow().kek_stats());
        }
        for &(shard, term) in &out.newly_led {
            self.merchants.mark_synced(shard, term);
        }
        if let Some(forward) = self.forward.as_ref().filter(|_| !out.newly_led.is_empty()) {
            forward.on_merchants_ready();
        }
        // Requests go out first, so that providers work while we encode the responses.
        self.links.send_all(&out.sends);
        self.reveal_offers(&mut out.replies);
        let now_us = clock::mono_us();
        match &self.forward {
            None => self.connections.respond_all(&out.replies, now_us),
            Some(forward) => {
                for reply in out.replies.iter().filter_map(|reply| forward.on_reply(reply)) {
                    self.connections.respond(&reply, &[], now_us);
                }
            }
        }
        for (waiter, event, parts) in &out.events {
            let directory = self.merchants.directory.borrow();
            // Without its webhook endpoint, the event waits for the next delivery attempt.
            let endpoint = parts.needs_endpoint.then(|| directory.webhook(&event.mch_id)).flatten();
            if endpoint.is_some() == parts.needs_endpoint {
                self.connections.send_event(waiter, event, (parts, endpoint), &self.inbox);
            }
        }
        for (ticket, result) in &out.admin {
            self.control.respond(*ticket, result.clone());
        }
    }
}
