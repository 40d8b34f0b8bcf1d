//! Tests a card channel's connections for `payswitch try`, without any financial message.

use super::files::{self, CardTls};
use super::host::{HostLink, Settings};
use super::session::Session;
use crate::channel::iso8583::Function;
use crate::channel::{FileError, HttpRequest};
use crate::config::cards::CardSection;
use crate::config::{AccessUrl, ChannelSection, Config, Proxy};
use crate::egress::Egress;
use crate::link::blocking::block_on;
use crate::link::https::Client;
use crate::queues::cluster_view::ClusterView;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, timeout_at};

pub(crate) struct CardTrial {
    link: Rc<HostLink>,
    proxy: Option<Proxy>,
}

impl CardTrial {
    pub(crate) fn load(
        config: &Config,
        channel: &ChannelSection,
        cards: &CardSection,
    ) -> Result<Self, FileError> {
        files::check(channel, cards)?;
        let (site, sites) = (config.site.into(), config.sites.len() as u32);
        let without_shards = Arc::new(ClusterView::new(1, 1, 0));
        let mut settings =
            Settings::new(channel, cards, site, sites, Arc::default(), without_shards);
        settings.is_trial = true;
        let (acquirer, tls) = (files::acquirer(channel, cards)?, CardTls::read(channel, cards)?);
        let link = Rc::new(HostLink::new(settings, acquirer, tls, unbounded_channel().0));
        Ok(Self { link, proxy: channel.proxy.clone() })
    }

    pub(crate) fn addresses(&self) -> &[AccessUrl] {
        &self.link.settings.access
    }

    pub(crate) fn signs_on(&self) -> bool {
        self.link.acquirer.profile.sign_on
    }

    pub(crate) fn fits_terminal(&self, account: &str) -> Result<(), String> {
        files::check_terminal(account, self.link.acquirer.terminal_max())
    }

    /// Opens a session, and returns the result of an echo if the profile has one. It never signs
    /// off, because a host may apply that to all our connections.
    pub(crate) fn session(
        &self,
        at: usize,
        timeout: Duration,
    ) -> Result<Option<Result<(), String>>, String> {
        let access = &self.addresses()[at];
        let late = |_| "no response in time".to_owned();
        block_on(async {
            let mut egress = Egress::new(&access.host, access.port, self.proxy.as_ref());
            let until = Instant::now() + timeout;
            let opened = timeout_at(until, Session::open(&self.link, at, &mut egress)).await;
            let mut session = opened.map_err(late)??;
            if !self.link.acquirer.profile.has_network() {
                return Ok(None);
            }
            let echo = timeout_at(until, session.exchange(Function::Echo)).await;
            Ok(Some(echo.map_err(late).flatten()))
        })
    }

    /// Returns the HTTP status of a request that names no card. Under TLS 1.3, only a response shows
    /// that the vault accepts our certificate.
    pub(crate) fn vault_status(&self, timeout: Duration) -> Result<u16, String> {
        let client = Client::new(Arc::clone(&self.link.tls.borrow().vault), timeout);
        let request = HttpRequest {
            method: "GET",
            path: "/health".into(),
            headers: Vec::new(),
            body: String::new(),
        };
        Ok(client.exchange(&self.link.settings.vault, &request)?.status)
    }
}
