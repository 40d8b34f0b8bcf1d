//! Wires the network thread's components together. No other module knows them all.

use std::rc::Rc;
use std::sync::Arc;

use super::control::NodeControl;
use super::dispatch::Dispatcher;
use crate::cluster::forward::{ForwardContext, Forwarder};
use crate::config::Config;
use crate::gateway::GatewayServer;
use crate::gateway::clocks::Clocks;
use crate::gateway::connections::Connections;
use crate::gateway::service_accounts::ServiceAccounts;
use crate::gateway::throttle::Backlog;
use crate::link::links::{AnyLink, Links};
use crate::merchants::Merchants;
use crate::merchants::directory::Directory;
use crate::queues::inbox::Inbox;
use crate::queues::overload::{Load, LoadSettings};
use crate::queues::peer_inbox::PeerInbox;
use crate::queues::requests::Requests;

/// The network thread's components. All of them live on one thread.
pub struct Net {
    /// The QUIC server for gateways.
    pub server: Rc<GatewayServer>,
    /// The channels' links to providers.
    pub links: Rc<Links>,
    /// The interface for operators' requests.
    pub control: Arc<NodeControl>,
}

impl Net {
    /// `peer_inbox` holds input from other sites, and is `None` with a single site. `links` creates
    /// the links to providers, which report to the worker through the inbox.
    ///
    /// # Errors
    /// Any error that `links` returns.
    pub fn new<E>(
        config: Rc<Config>,
        control: &Arc<NodeControl>,
        directory: Directory,
        peer_inbox: Option<Arc<PeerInbox>>,
        links: impl FnOnce(&Rc<Inbox>) -> Result<Vec<AnyLink>, E>,
    ) -> Result<Self, E> {
        let (exchange, cluster_view, metrics) =
            (control.exchange(), control.cluster_view(), control.metrics());
        let inbox = Inbox::new(Arc::clone(exchange));
        let clocks =
            Clocks::new(directory.window_ms(), Arc::clone(cluster_view), Arc::clone(metrics));
        let merchants = Merchants::new(directory, Arc::clone(cluster_view));
        let settings = LoadSettings {
            outstanding_max: config.worker.outstanding_max as usize,
            gateways: config.gateways.len(),
            queue_delay_max_ms: config.worker.queue_delay_max_ms,
        };
        let load =
            Load::new(settings, Arc::clone(exchange), Arc::clone(cluster_view), Rc::clone(&inbox));
        let requests = Requests::new(
            Rc::clone(&inbox),
            Arc::clone(metrics),
            config.shards,
            &config.gateway,
            &config.gateways,
        );
        let forward = peer_inbox.map(|peer_inbox| {
            let context = ForwardContext {
                cluster_view: Arc::clone(cluster_view),
                peer_inbox,
                inbox: Rc::clone(&inbox),
                requests: Rc::clone(&requests),
                load: Rc::clone(&load),
                merchants: Rc::clone(&merchants),
                metrics: Arc::clone(metrics),
            };
            Rc::new(Forwarder::new(context, config.engine.sync_wait_ms * 1000))
        });
        let links = links(&inbox)?;
        let links =
            Links::new(links, Rc::clone(&inbox), Arc::clone(cluster_view), Arc::clone(metrics));
        let server = GatewayServer {
            file_webhooks: Default::default(),
            backlog: Backlog::new(settings.queue_delay_max_ms * 1_000).into(),
            config,
            connections: Connections::new(Rc::clone(&load), Arc::clone(metrics)),
            load,
            prehasher: hashing::prefers_batches().then(Default::default).into(),
            turns: Default::default(),
            merchants,
            requests,
            service_accounts: ServiceAccounts::new(&links),
            inbox,
            forward,
            clocks: Rc::new(clocks),
            cluster_view: Arc::clone(cluster_view),
            metrics: Arc::clone(metrics),
        };
        Ok(Self { server: Rc::new(server), links, control: Arc::clone(control) })
    }

    /// Starts the tasks that move whole batches. `wake` signals new output to dispatch.
    pub fn start(&self, wake: Arc<tokio::sync::Notify>) {
        let server = &self.server;
        tokio::task::spawn_local(Rc::clone(&server.inbox).run());
        if let Some(forward) = &server.forward {
            let (run, packets) = (Rc::clone(forward), Rc::clone(forward));
            tokio::task::spawn_local(async move { run.run().await });
            tokio::task::spawn_local(async move { packets.run_packets().await });
            let connections = Rc::clone(&server.connections);
            tokio::task::spawn_local(
                connections.announce_leaders(Arc::clone(&server.cluster_view)),
            );
        }
        let dispatcher = Dispatcher {
            exchange: Arc::clone(self.control.exchange()),
            inbox: Rc::clone(&server.inbox),
            connections: Rc::clone(&server.connections),
            links: Rc::clone(&self.links),
            merchants: Rc::clone(&server.merchants),
            forward: server.forward.clone(),
            control: Arc::clone(&self.control),
        };
        tokio::task::spawn_local(dispatcher.run(wake));
    }
}
