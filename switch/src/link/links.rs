//! The links to all payment services, and the gate that holds their requests while this site
//! may not send.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use crate::clock;
use crate::engine::input::Obstacle;
use crate::engine::output::Send;
use crate::engine::{Input, kind_of_set};
use crate::link::iso8583::CardLink;
use crate::link::native::Link;
use crate::link::service::ServiceLink;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::queues::lease_gate::{self, Fate, LeaseGate};

/// A channel's link, of any protocol.
#[derive(Clone)]
pub enum AnyLink {
    /// Our own frames.
    Native(Rc<Link>),
    /// A payment service over HTTPS.
    Service(Rc<ServiceLink>),
    /// An acquirer's host.
    Cards(Rc<CardLink>),
}

impl AnyLink {
    /// Takes a request. False: provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        match self {
            Self::Native(link) => link.send(send),
            Self::Service(link) => link.send(send),
            Self::Cards(link) => link.send(send),
        }
    }

    /// Wakes the writers of streams that have new data.
    pub fn wake_streams(&self) {
        if let Self::Native(link) = self {
            link.wake_streams();
        }
    }

    /// Waits until a connection attempt has succeeded or failed. Supports one waiter.
    pub async fn tried(&self) {
        match self {
            Self::Native(link) => link.tried().await,
            Self::Service(link) => link.tried().await,
            Self::Cards(link) => link.tried().await,
        }
    }
}

/// The links to all channels, behind the lease gate.
pub struct Links {
    /// By channel number - 1.
    links: Vec<AnyLink>,
    gate: RefCell<LeaseGate>,
    inbox: Rc<Inbox>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
}

impl Links {
    /// Takes the links of all configured channels, in channel order.
    pub fn new(
        links: Vec<AnyLink>,
        inbox: Rc<Inbox>,
        cluster_view: Arc<ClusterView>,
        metrics: Arc<Metrics>,
    ) -> Rc<Self> {
        Rc::new(Self { links, gate: RefCell::default(), inbox, cluster_view, metrics })
    }

    /// The links, by channel number - 1.
    pub fn all(&self) -> &[AnyLink] {
        &self.links
    }

    /// The links to acquirers' hosts.
    pub fn cards(&self) -> impl Iterator<Item = &CardLink> {
        self.links.iter().filter_map(|link| match link {
            AnyLink::Cards(link) => Some(&**link),
            _ => None,
        })
    }

    /// Why no channel of a set can charge an account. `None`: one can, or an unnamed set has no
    /// channel yet. `sets` has each channel's.
    pub fn cannot_charge(&self, sets: &[String], set: &str, account: &str) -> Option<String> {
        let (kind, is_configured) = (kind_of_set(set), sets.iter().any(|it| it == set));
        let mut why = (kind != set).then(|| format!("no channel has the account set {set}"));
        for (link, own) in self.links.iter().zip(sets) {
            match link {
                AnyLink::Service(link) if own == set => {
                    let fault = link.can_sign(account).err()?;
                    why = Some(format!(
                        "{fault}: first store its keys, or add them at every site and reload"
                    ));
                }
                AnyLink::Cards(link) if own == set => why = Some(link.can_charge(account).err()?),
                AnyLink::Cards(link) if kind_of_set(own) == kind => {
                    match link.can_charge(account) {
                        // Accounts are assigned before their channel moves into a new set.
                        Ok(()) if own == kind && !is_configured => return None,
                        Ok(()) => {
                            return Some(format!("this terminal's channel uses the set {own}"));
                        }
                        Err(_) => {}
                    }
                }
                _ => {}
            }
        }
        why
    }

    /// Sends the engines' requests, or queues them at the lease gate.
    pub fn send_all(&self, sends: &[Send]) {
        let now_us = clock::mono_us();
        for send in sends {
            let is_open = self.gate.borrow().is_empty();
            if is_open && lease_gate::fate(send, &self.cluster_view, now_us) == Some(Fate::Sent) {
                self.send(send);
                self.cluster_view.count_passed(send.operation.shard);
            } else {
                self.gate.borrow_mut().push(send);
            }
        }
        self.settle();
    }

    /// Whether requests wait for a lease.
    pub fn is_waiting(&self) -> bool {
        !self.gate.borrow().is_empty()
    }

    /// Sends or drops the queued requests that need not wait any longer.
    pub fn settle(&self) {
        let mut gate = self.gate.borrow_mut();
        if gate.is_empty() {
            return;
        }
        gate.settle(&self.cluster_view, clock::mono_us(), |send, fate| match fate {
            Fate::Sent => self.send(send),
            Fate::TooLate | Fate::Forgotten => self.report_unsent(send, Obstacle::Lease),
        });
    }

    /// Wakes the writers of all streams that have new data.
    pub fn wake_streams(&self) {
        self.links.iter().for_each(|link| link.wake_streams());
    }

    /// Gives a request to its channel's link.
    fn send(&self, send: &Send) {
        let link = usize::from(send.channel).checked_sub(1).and_then(|at| self.links.get(at));
        if !link.is_some_and(|link| link.send(send)) {
            self.report_unsent(send, Obstacle::Connection);
        } else if let Some(channel) = self.metrics.channel(send.channel) {
            channel.sent.add(1);
        }
    }

    fn report_unsent(&self, &Send { channel, operation, .. }: &Send, obstacle: Obstacle) {
        self.metrics.channel(channel).inspect(|it| it.not_sent.add(1));
        let input = Input::Evidence { operation, evidence: obstacle.evidence(operation) };
        self.inbox.push(operation.shard, Item::Input(input));
    }
}
