//! Retries requests that wait for a leader, and rejects those that find none in time.

use std::time::Duration;

use protocol::code::Code;
use protocol::message::Parts;

use super::pending::{Location, PendingRequest};
use super::{Forwarder, Target};
use crate::clock;
use crate::engine::input::Waiter;
use crate::engine::output::{Fields, Reply, ReplyBody};
use crate::queues::requests::RequestContext;

/// How long a request waits for a leader that accepts it.
pub const LEADER_WAIT_US: u64 = 1_500_000;
/// The shortest and longest delay before a retry at a site that rejected the request.
const RETRY_US: (u64, u64) = (20_000, 200_000);
/// How long a response may take beyond the gateway's own wait.
const GRACE_US: u64 = 1_000_000;
const TICK: Duration = Duration::from_millis(5);
/// How often requests at other sites are checked.
const SWEEP: Duration = Duration::from_millis(250);

/// Which site rejected a request, and the delay before a retry there.
#[derive(Clone, Copy)]
pub struct Rejection {
    by: u8,
    pause_us: u64,
}

impl Rejection {
    pub const NONE: Self = Self { by: 0, pause_us: 0 };

    /// Chooses the pause: short for a non-leader, which may lead soon, otherwise the advised delay.
    pub fn by(by: u8, body: &ReplyBody) -> Self {
        let (code, retry_ms) = match &body.fields {
            Fields::Order(fields) => (fields.code, fields.retry_after_ms),
            Fields::Refund(fields) => (fields.code, fields.retry_after_ms),
        };
        let pause_us = match code {
            Code::NotLeader | Code::NoLeader => RETRY_US.0,
            _ => (u64::from(retry_ms) * 1_000).clamp(RETRY_US.0, RETRY_US.1),
        };
        Self { by, pause_us }
    }
}

impl Forwarder {
    pub(super) fn park(&self, ticket: u64, rejection: Rejection, now_us: u64) {
        let mut held = self.pending.borrow_mut();
        let Some(ticket) = held.renew(ticket) else { return };
        let Some(request) = held.get(ticket) else { return };
        self.release(request.location);
        if request.give_up_us == 0 {
            request.give_up_us = (now_us + self.leader_wait_us.get()).min(request.until_us);
        }
        let Rejection { by, pause_us } = rejection;
        request.location = Location::Waiting { rejected_by: by, retry_us: now_us + pause_us };
        self.waiting.borrow_mut().push_back(ticket);
        self.parked.notify_one();
    }

    /// Lets the matching requests wait for a leader again.
    pub(super) fn recall(&self, wanted: impl Fn(&PendingRequest) -> bool) {
        let tickets = self.pending.borrow().tickets(wanted);
        let now_us = clock::mono_us();
        for ticket in tickets {
            if let Some(request) = self.pending.borrow_mut().get(ticket) {
                request.copies.abandon();
            }
            self.park(ticket, Rejection::NONE, now_us);
        }
    }

    /// Signals that this site has all the merchants that it needs to lead some shard.
    pub fn on_merchants_ready(&self) {
        self.merchants_ready.notify_one();
    }

    /// Passes waiting requests to their leaders as soon as there are any, and rejects those that
    /// time out.
    pub async fn run(&self) {
        let (mut changes, mut sweep_us) = (0, 0);
        loop {
            // Register before checking, so that no change is missed.
            let mut changed = std::pin::pin!(self.cluster_view().leaders_changed.notified());
            changed.as_mut().enable();
            let now_us = clock::mono_us();
            if std::mem::replace(&mut changes, self.cluster_view().changes()) != changes {
                self.follow_leaders();
            }
            self.dispatch_waiting(now_us);
            if now_us >= sweep_us {
                sweep_us = now_us + SWEEP.as_micros() as u64;
                self.sweep(now_us);
            }
            if !self.replies.borrow().is_empty() {
                // The task that handles arrivals also sends these responses.
                self.ctx.peer_inbox.wake();
            }
            let idle = self.waiting.borrow().is_empty();
            tokio::select! {
                () = changed => {}
                () = self.merchants_ready.notified() => {}
                () = self.parked.notified(), if idle => {}
                () = tokio::time::sleep(if idle { SWEEP } else { TICK }) => {}
            }
        }
    }

    /// Takes requests back from sites that no longer lead their shards. A site that died or hangs
    /// cannot say so itself.
    fn follow_leaders(&self) {
        self.recall(|held| match held.location {
            Location::At(site) => {
                let leader = self.cluster_view().leader(held.incoming.shard);
                leader != 0 && leader != site
            }
            _ => false,
        });
    }

    fn dispatch_waiting(&self, now_us: u64) {
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        for ticket in waiting {
            let Some((shard, give_up_us, location, tried)) =
                self.pending.borrow_mut().get(ticket).map(|held| {
                    (held.incoming.shard, held.give_up_us, held.location, !held.copies.is_empty())
                })
            else {
                continue;
            };
            let Location::Waiting { rejected_by, retry_us } = location else { continue };
            let target = self.target(shard);
            if now_us >= give_up_us {
                // `Overloaded` promises that no money moved, so no site may have had the request.
                let full = !tried && !matches!(target, Target::Nobody);
                let code = if full { Code::Overloaded } else { Code::NoLeader };
                self.give_up(ticket, code);
                continue;
            }
            let too_soon = |site: u8| site == rejected_by && now_us < retry_us;
            match target {
                Target::Local
                    if !too_soon(self.cluster_view().site()) && !self.ctx.inbox.is_full() =>
                {
                    self.execute_locally(ticket, now_us);
                }
                Target::Site(site) if !too_soon(site) && self.has_capacity(site) => {
                    if self.is_authorised(ticket) {
                        self.send(ticket, site, now_us);
                    } else {
                        self.give_up(ticket, Code::NoLeader);
                    }
                }
                _ => self.waiting.borrow_mut().push_back(ticket),
            }
        }
        self.ctx.metrics.leaderless.set(self.waiting.borrow().len() as u64);
    }

    /// Whether the merchant's record is still the one that authorised the request. Otherwise its
    /// gateway has to retry.
    fn is_authorised(&self, ticket: u64) -> bool {
        let mut held = self.pending.borrow_mut();
        let Some(request) = held.get(ticket) else { return false };
        self.ctx.merchants.auth_hash(&request.incoming.mch_id) == Some(request.incoming.auth_hash)
    }

    /// Gives a waiting request to this site's own worker.
    fn execute_locally(&self, ticket: u64, now_us: u64) {
        if !self.is_authorised(ticket) {
            return self.give_up(ticket, Code::NoLeader);
        }
        let delivered = {
            let mut held = self.pending.borrow_mut();
            let Some(request) = held.get(ticket) else { return };
            request.location = Location::Local;
            let delivery = RequestContext {
                waiter: Waiter { correlation: ticket, ..request.incoming.waiter },
                gateway: request.incoming.gateway,
                wait_us: request.until_us.saturating_sub(now_us).max(1),
                second_signed: request.incoming.second_signed,
                term: request.next_copy(self.cluster_view()),
            };
            self.ctx.requests.deliver(&delivery, &request.body, |_, _| Ok(()))
        };
        if let Err(code) = delivered {
            self.give_up(ticket, code);
        }
    }

    /// Rejects a pending request, and names its leader if it is known.
    fn give_up(&self, ticket: u64, code: Code) {
        let Some((waiter, shard)) = self
            .pending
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
        let mut body = Reply::rejection(waiter, code, self.ctx.load.retry_after_ms()).body;
        if elsewhere {
            body.set_leader_hint(leader);
        }
        self.finish(ticket, body, Parts::default());
    }

    /// Fails the forwarded requests whose responses are long overdue.
    fn sweep(&self, now_us: u64) {
        let overdue = self.pending.borrow().tickets(|held| {
            matches!(held.location, Location::At(_)) && held.until_us + GRACE_US < now_us
        });
        for ticket in overdue {
            self.give_up(ticket, Code::NoLeader);
        }
    }
}
