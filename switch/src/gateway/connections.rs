//! The registry of gateway connections. It routes responses and events to their connection by the
//! waiter's id, and counts them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use protocol::code::Code;
use protocol::message::{Endpoint, Event, kind};

use crate::engine::input::Waiter;
use crate::engine::output::{EventParts, Fields, Reply};
use crate::gateway::Connection;
use crate::gateway::stream::stamp_age_us;
use crate::metrics::{Metrics, Op};
use crate::queues::cluster_view::ClusterView;
use crate::queues::inbox::Inbox;
use crate::queues::overload::Load;

struct Slot {
    generation: u32,
    /// Whether the connection came from another machine.
    is_remote: bool,
    connection: Option<Rc<Connection>>,
}

/// The open connections of all gateways.
pub struct Connections {
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<u32>>,
    /// The number of outstanding requests, by gateway ID.
    by_gateway: RefCell<Vec<Rc<Cell<usize>>>>,
    /// Connections with buffered responses whose writers must be woken.
    dirty: RefCell<Vec<Rc<Connection>>>,
    load: Rc<Load>,
    metrics: Arc<Metrics>,
}

impl Connections {
    /// Creates an empty registry.
    pub fn new(load: Rc<Load>, metrics: Arc<Metrics>) -> Rc<Self> {
        Rc::new(Self {
            slots: RefCell::default(),
            free: RefCell::default(),
            by_gateway: RefCell::default(),
            dirty: RefCell::default(),
            load,
            metrics,
        })
    }

    /// Registers a connection and gives it its id.
    pub fn register(&self, make: impl FnOnce(u64) -> Connection) -> Rc<Connection> {
        let mut slots = self.slots.borrow_mut();
        let slot = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot { generation: 0, is_remote: false, connection: None });
            (slots.len() - 1) as u32
        });
        let entry = &mut slots[slot as usize];
        entry.generation = entry.generation.wrapping_add(1);
        let id = u64::from(entry.generation) << 32 | u64::from(slot);
        let connection = Rc::new(make(id));
        entry.connection = Some(Rc::clone(&connection));
        self.metrics.connections.add(1);
        let from = connection.quic.remote_address().ip().to_canonical();
        let to = connection.quic.local_ip().map(|ip| ip.to_canonical());
        entry.is_remote = !from.is_loopback() && Some(from) != to;
        self.metrics.remote_connections.add(entry.is_remote.into());
        connection
    }

    /// The count of a gateway's outstanding requests, which its connections share.
    pub fn outstanding_of(&self, gateway: u16) -> Rc<Cell<usize>> {
        let mut counts = self.by_gateway.borrow_mut();
        let at = usize::from(gateway);
        if counts.len() <= at {
            counts.resize_with(at + 1, Rc::default);
        }
        Rc::clone(&counts[at])
    }

    /// Removes a connection. Frames that are read from it later are ignored.
    pub fn remove(&self, connection: &Connection) {
        connection.gone.set(true);
        let slot = connection.id as u32;
        if let Some(entry) = self.slots.borrow_mut().get_mut(slot as usize) {
            entry.connection = None;
            self.metrics.remote_connections.sub(std::mem::take(&mut entry.is_remote).into());
            self.free.borrow_mut().push(slot);
        }
        self.metrics.connections.sub(1);
        let pending = connection.in_flight.get() as usize;
        self.load.done(pending);
        let of_gateway = &connection.gateway_load;
        of_gateway.set(of_gateway.get().saturating_sub(pending));
    }

    /// Every live connection.
    pub fn all(&self) -> Vec<Rc<Connection>> {
        self.slots.borrow().iter().filter_map(|slot| slot.connection.clone()).collect()
    }

    fn find(&self, id: u64) -> Option<Rc<Connection>> {
        let slots = self.slots.borrow();
        let slot = slots.get(id as u32 as usize)?;
        (slot.generation == (id >> 32) as u32).then(|| slot.connection.clone()).flatten()
    }

    /// Sends responses to gateways.
    pub fn respond_all(&self, replies: &[Reply], now_us: u64) {
        let mut last: Option<Rc<Connection>> = None;
        for reply in replies {
            let id = reply.waiter.connection;
            if last.as_ref().is_none_or(|connection| connection.id != id) {
                last = self.find(id);
            }
            let Some(connection) = &last else { continue };
            self.count(connection, reply, now_us);
            connection.reply(reply, &[], &mut self.dirty.borrow_mut());
        }
    }

    /// Sends a response to a gateway, with the `parts` that another site appended.
    pub fn respond(&self, reply: &Reply, parts: &[u8], now_us: u64) {
        let Some(connection) = self.find(reply.waiter.connection) else { return };
        self.count(&connection, reply, now_us);
        connection.reply(reply, parts, &mut self.dirty.borrow_mut());
    }

    /// Sends an event to a subscriber. If it has gone, another gets the event later.
    pub fn send_event(
        &self,
        waiter: &Waiter,
        event: &Event,
        parts: (&EventParts, Option<Endpoint<'_>>),
        inbox: &Inbox,
    ) {
        if let Some(connection) = self.find(waiter.connection)
            && connection.event(waiter, event, parts, inbox, &mut self.dirty.borrow_mut())
        {
            self.metrics.events.add(1);
        }
    }

    /// Wakes the writers of all streams that have new output.
    pub fn wake_streams(&self) {
        for connection in self.dirty.borrow_mut().drain(..) {
            connection.wake_streams();
        }
    }

    /// Notifies every gateway whenever a shard's leader changes.
    pub async fn announce_leaders(self: Rc<Self>, cluster_view: Arc<ClusterView>) {
        let mut announced = 0;
        loop {
            // Register for the notification before checking, so that no change is missed.
            let mut changed = std::pin::pin!(cluster_view.leaders_changed.notified());
            changed.as_mut().enable();
            let changes = cluster_view.changes();
            if changes == announced {
                changed.await;
                continue;
            }
            announced = changes;
            self.all().iter().for_each(|connection| connection.announce_leaders());
        }
    }

    fn count(&self, connection: &Connection, reply: &Reply, now_us: u64) {
        self.load.done(1);
        connection.in_flight.set(connection.in_flight.get().saturating_sub(1));
        connection.gateway_load.set(connection.gateway_load.get().saturating_sub(1));
        let code = reply.code();
        if let Some(op) = Op::from_kind(reply.waiter.kind) {
            self.metrics.replies.of(op).add(1);
        }
        self.metrics.rejections.of(code).add(1);
        self.count_outcome(reply);
        if reply.waiter.kind == kind::PAY && code == Code::Ok {
            self.metrics.total.record(stamp_age_us(reply.waiter.stream, now_us));
        }
    }

    fn count_outcome(&self, reply: &Reply) {
        let replayed = match &reply.body.fields {
            Fields::Order(fields) => {
                if reply.waiter.kind == kind::PAY {
                    self.metrics.outcomes.order(fields.state).add(1);
                }
                fields.replayed
            }
            Fields::Refund(fields) => {
                if reply.waiter.kind == kind::REFUND {
                    self.metrics.outcomes.refund(fields.state).add(1);
                }
                fields.replayed
            }
        };
        if replayed {
            self.metrics.replayed.add(1);
        }
    }
}
