//! Connects the server for payment services' notices to the running site.

use std::rc::Rc;
use std::sync::Arc;

use rustls::ServerConfig;
use tokio::sync::mpsc;

use super::net::Net;
use crate::config::Config;
use crate::engine::Input;
use crate::failure::ServeError;
use crate::link::links::AnyLink;
use crate::notices::{NoticeServer, Service};
use crate::queues::exchange::Item;
use crate::tls::Shown;

/// Items that may wait for the network thread.
const ITEMS_MAX: usize = 256;

/// Starts the server, where `[notices]` and payment services are configured. A witness has no
/// links to any.
pub fn start(
    config: &Config,
    tls: Option<Shown<Arc<ServerConfig>>>,
    net: &Net,
) -> Result<Option<Rc<NoticeServer>>, ServeError> {
    let service = |(channel, link): (&crate::config::ChannelSection, &AnyLink)| match link {
        AnyLink::Native(_) | AnyLink::Cards(_) => None,
        AnyLink::Provider(link) => {
            let kind = link.product().provider()?;
            let (number, name, link) = (channel.number, channel.name.clone(), link.http().clone());
            Some(Service { number, name, kind, link })
        }
    };
    let services: Vec<_> =
        config.channels.iter().zip(net.links.all()).filter_map(service).collect();
    let Some(section) = config.notices.clone().filter(|_| !services.is_empty()) else {
        return Ok(None);
    };
    let (items, mut brought) = mpsc::channel(ITEMS_MAX);
    let server = NoticeServer::start(&section, tls, services, config.shards, items)?;
    let (inbox, forward) = (Rc::clone(&net.front.inbox), net.front.forward.clone());
    tokio::task::spawn_local(async move {
        while let Some((shard, item)) = brought.recv().await {
            match (&forward, item) {
                (Some(forward), Item::Input(Input::Evidence { operation: charge, evidence })) => {
                    forward.tell_leader(charge, evidence);
                }
                (_, item) => inbox.push(shard, item),
            }
        }
    });
    Ok(Some(Rc::new(server)))
}
