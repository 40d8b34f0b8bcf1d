//! Retries requests that wait for a leader, and refuses those that find none in time.

use std::time::Duration;

use protocol::code::Code;
use protocol::message::Parts;

use super::pending::{PendingRequest, Place};
use super::{Forwarder, Target};
use crate::clock;
use crate::engine::input::Waiter;
use crate::engine::output::{Fields, Reply, ReplyBody};
use crate::queues::requests::Delivery;

/// How long a request waits for a leader that takes it.
pub const PATIENCE_US: u64 = 1_500_000;
/// Shortest and longest pause before a site that refused a request is asked again.
const AGAIN_US: (u64, u64) = (20_000, 200_000);
/// Time for an answer beyond the gateway's wait.
const GRACE_US: u64 = 1_000_000;
const TICK: Duration = Duration::from_millis(5);
/// How often requests at other sites are checked.
const SWEEP: Duration = Duration::from_millis(250);

/// A site did not take a request.
#[derive(Clone, Copy)]
pub struct Refusal {
    by: u8,
    pause_us: u64,
}

impl Refusal {
    pub const NONE: Self = Self { by: 0, pause_us: 0 };

    /// Chooses the pause: short for a non-leader, which may lead soon, otherwise the advised delay.
    pub fn by(by: u8, body: &ReplyBody) -> Self {
        let (code, retry_ms) = match &body.fields {
            Fields::Order(fields) => (fields.code, fields.retry_after_ms),
            Fields::Refund(fields) => (fields.code, fields.retry_after_ms),
        };
        let pause_us = match code {
            Code::NotLeader | Code::NoLeader => AGAIN_US.0,
            _ => (u64::from(retry_ms) * 1_000).clamp(AGAIN_US.0, AGAIN_US.1),
        };
        Self { by, pause_us }
    }
}

impl Forwarder {
    pub(super) fn park(&self, ticket: u64, refusal: Refusal, now_us: u64) {
        let mut held = self.held.borrow_mut();
        let Some(ticket) = held.renew(ticket) else { return };
        let Some(request) = held.get(ticket) else { return };
        self.left(request.place);
        if request.patience_us == 0 {
            request.patience_us = (now_us + self.patience_us.get()).min(request.until_us);
        }
        let Refusal { by, pause_us } = refusal;
        request.place = Place::Waiting { refused_by: by, again_us: now_us + pause_us };
        self.waiting.borrow_mut().push_back(ticket);
        self.waits.notify_one();
    }

    /// Lets the matching requests wait for a leader again.
    pub(super) fn recall(&self, wanted: impl Fn(&PendingRequest) -> bool) {
        let tickets = self.held.borrow().tickets(wanted);
        let now_us = clock::mono_us();
        for ticket in tickets {
            if let Some(request) = self.held.borrow_mut().get(ticket) {
                request.copies.abandon();
            }
            self.park(ticket, Refusal::NONE, now_us);
        }
    }

    /// Signals that this site has all the merchants that it needs to lead some shard.
    pub fn has_heard(&self) {
        self.heard.notify_one();
    }

    /// Passes waiting requests to their leaders as soon as there are any, and refuses those that
    /// time out.
    pub async fn run(&self) {
        let (mut changes, mut sweep_us) = (0, 0);
        loop {
            // Registers before it looks, so that it misses no change.
            let mut changed = std::pin::pin!(self.cluster_view().leaders_changed.notified());
            changed.as_mut().enable();
            let now_us = clock::mono_us();
            if std::mem::replace(&mut changes, self.cluster_view().changes()) != changes {
                self.follow_leaders();
            }
            self.place_waiting(now_us);
            if now_us >= sweep_us {
                sweep_us = now_us + SWEEP.as_micros() as u64;
                self.sweep(now_us);
            }
            if !self.answered.borrow().is_empty() {
                // The task that handles arrivals also hands out these answers.
                self.around.peer_inbox.wake();
            }
            let idle = self.waiting.borrow().is_empty();
            tokio::select! {
                () = changed => {}
                () = self.heard.notified() => {}
                () = self.waits.notified(), if idle => {}
                () = tokio::time::sleep(if idle { SWEEP } else { TICK }) => {}
            }
        }
    }

    /// Takes requests back from sites that no longer lead their shards. A site that died or hangs
    /// cannot say so itself.
    fn follow_leaders(&self) {
        self.recall(|held| match held.place {
            Place::At(site) => {
                let leader = self.cluster_view().leader(held.incoming.shard);
                leader != 0 && leader != site
            }
            _ => false,
        });
    }

    fn place_waiting(&self, now_us: u64) {
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        for ticket in waiting {
            let Some((shard, patience_us, place, tried)) =
                self.held.borrow_mut().get(ticket).map(|held| {
                    (held.incoming.shard, held.patience_us, held.place, !held.copies.is_empty())
                })
            else {
                continue;
            };
            let Place::Waiting { refused_by, again_us } = place else { continue };
            let target = self.target(shard);
            if now_us >= patience_us {
                // No site ever had the request, so "no money moved" is true.
                let full = !tried && !matches!(target, Target::Nobody);
                let code = if full { Code::Overloaded } else { Code::NoLeader };
                self.give_up(ticket, code);
                continue;
            }
            let asked = |site: u8| site == refused_by && now_us < again_us;
            match target {
                Target::Here
                    if !asked(self.cluster_view().site()) && !self.around.inbox.is_full() =>
                {
                    self.keep_here(ticket, now_us);
                }
                Target::Site(site) if !asked(site) && self.has_room(site) => {
                    if self.is_authorised(ticket) {
                        self.send(ticket, site, now_us);
                    } else {
                        self.give_up(ticket, Code::NoLeader);
                    }
                }
                _ => self.waiting.borrow_mut().push_back(ticket),
            }
        }
        self.around.metrics.leaderless.set(self.waiting.borrow().len() as u64);
    }

    /// Whether the merchant's record is still the one that authorised the request. Otherwise its
    /// gateway has to ask again.
    fn is_authorised(&self, ticket: u64) -> bool {
        let mut held = self.held.borrow_mut();
        let Some(request) = held.get(ticket) else { return false };
        self.around.merchants.authority(&request.incoming.mch_id)
            == Some(request.incoming.authority)
    }

    /// Gives a waiting request to this site's own worker.
    fn keep_here(&self, ticket: u64, now_us: u64) {
        if !self.is_authorised(ticket) {
            return self.give_up(ticket, Code::NoLeader);
        }
        let delivered = {
            let mut held = self.held.borrow_mut();
            let Some(request) = held.get(ticket) else { return };
            request.place = Place::Here;
            let delivery = Delivery {
                waiter: Waiter { correlation: ticket, ..request.incoming.waiter },
                gateway: request.incoming.gateway,
                wait_us: request.until_us.saturating_sub(now_us).max(1),
                second: request.incoming.second,
                term: request.next_copy(self.cluster_view()),
            };
            self.around.requests.deliver(&delivery, &request.body, |_, _| Ok(()))
        };
        if let Err(code) = delivered {
            self.give_up(ticket, code);
        }
    }

    /// Refuses a held request, and names its leader if it is known.
    fn give_up(&self, ticket: u64, code: Code) {
        let Some((waiter, shard)) = self
            .held
            .borrow_mut()
            .get(ticket)
            .map(|held| (held.incoming.waiter, held.incoming.shard))
        else {
            return;
        };
        let leader = self.cluster_view().leader(shard);
        let elsewhere = leader != 0 && leader != self.cluster_view().site();
        let code = match code {
            Code::NoLeader if elsewhere => Code::NotLeader,
            code => code,
        };
        let mut body = Reply::rejection(waiter, code, self.around.load.retry_after_ms()).body;
        if elsewhere {
            body.set_leader_hint(leader);
        }
        self.finish(ticket, body, Parts::default());
    }

    /// Ends requests that a site should have answered long ago.
    fn sweep(&self, now_us: u64) {
        let overdue = self.held.borrow().tickets(|held| {
            matches!(held.place, Place::At(_)) && held.until_us + GRACE_US < now_us
        });
        for ticket in overdue {
            self.give_up(ticket, Code::NoLeader);
        }
    }
}
