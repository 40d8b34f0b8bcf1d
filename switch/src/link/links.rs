//! Dispatches requests to the channels' links, which are their connections to the providers. The
//! lease gate holds a request while this site lacks the leader's lease for its shard.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use crate::clock;
use crate::engine::input::Obstacle;
use crate::engine::output::Send;
use crate::engine::{Input, kind_of_set};
use crate::link::iso8583::CardLink;
use crate::link::native::NativeLink;
use crate::link::provider::ProviderLink;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::queues::lease_gate::{self, GateDecision, LeaseGate};

/// A channel's link, of any protocol.
#[derive(Clone)]
pub enum AnyLink {
    /// A native channel, over payswitch's own QUIC protocol.
    Native(Rc<NativeLink>),
    /// A provider's API, over HTTPS.
    Provider(Rc<ProviderLink>),
    /// An acquirer's host, over ISO 8583.
    Cards(Rc<CardLink>),
}

impl AnyLink {
    /// Queues a request. Returns `false` if it is provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        match self {
            Self::Native(link) => link.send(send),
            Self::Provider(link) => link.send(send),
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
    pub async fn wait_for_attempt(&self) {
        match self {
            Self::Native(link) => link.wait_for_attempt().await,
            Self::Provider(link) => link.wait_for_attempt().await,
            Self::Cards(link) => link.wait_for_attempt().await,
        }
    }
}

/// The links to all channels, behind the lease gate.
pub struct Links {
    /// Indexed by channel ID - 1.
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

    /// Returns the links, indexed by channel ID - 1.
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

    /// Returns why no channel of the account set `set` can take payments for an account. Returns
    /// `None` if one can, or if `set` is a provider's default set and has no channel yet. `sets`
    /// holds each channel's account set.
    pub fn account_problem(&self, sets: &[String], set: &str, account: &str) -> Option<String> {
        let (kind, is_configured) = (kind_of_set(set), sets.iter().any(|it| it == set));
        let mut why = (kind != set).then(|| format!("no channel has the account set {set}"));
        for (link, own) in self.links.iter().zip(sets) {
            match link {
                AnyLink::Provider(link) if own == set => {
                    let fault = link.can_sign(account).err()?;
                    why = Some(format!(
                        "{fault}: first store its keys, or add them at every site and reload"
                    ));
                }
                AnyLink::Cards(link) if own == set => {
                    why = Some(link.check_account(account).err()?)
                }
                AnyLink::Cards(link) if kind_of_set(own) == kind => {
                    match link.check_account(account) {
                        // Allow this, as an operator fills a new set before moving the channel into
                        // it.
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
            if is_open
                && lease_gate::gate_decision(send, &self.cluster_view, now_us)
                    == Some(GateDecision::Pass)
            {
                self.send(send);
                self.cluster_view.count_gate_exit(send.operation.shard);
            } else {
                self.gate.borrow_mut().push(send);
            }
        }
        self.flush_gate();
    }

    /// Whether requests wait for a lease.
    pub fn is_waiting(&self) -> bool {
        !self.gate.borrow().is_empty()
    }

    /// Sends or drops the queued requests that need not wait any longer.
    pub fn flush_gate(&self) {
        let mut gate = self.gate.borrow_mut();
        if gate.is_empty() {
            return;
        }
        gate.release(&self.cluster_view, clock::mono_us(), |send, decision| match decision {
            GateDecision::Pass => self.send(send),
            GateDecision::TooLate | GateDecision::StaleTerm => {
                self.report_unsent(send, Obstacle::Lease)
            }
        });
    }

    /// Wakes the writers of all streams that have new data.
    pub fn wake_streams(&self) {
        self.links.iter().for_each(|link| link.wake_streams());
    }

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
