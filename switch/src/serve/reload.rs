//! Reloads certificates, keys, CAs, routes, risk rules, API tokens and webhooks at SIGHUP.
//!
//! A reload is all or nothing: everything is read and validated before anything is replaced. An
//! invalid certificate is rejected if it would replace a good one. New connections use the new
//! certificates, and existing connections continue. `[[sites]]` are applied first and on their own:
//! a broken key file must not prevent the replacement of a site. Providers' key files come last,
//! also on their own: one merchant's bad file must not block the revocation of another's token. The
//! same goes for the key-encryption keys.

use std::rc::Rc;
use std::sync::{Arc, mpsc};

use tracing::{error, info, warn};

use super::certificates::Certificates;
use super::control::NodeControl;
use crate::admin::control::Control;
use crate::admin::server::AdminKeys;
use crate::callbacks::CallbackServer;
use crate::cluster::peer::Peers;
use crate::config::{Config, SiteConfig};
use crate::engine::Input;
use crate::http::{HttpServer, ReloadedSettings};
use crate::link::iso8583::{CardLink, CardTls};
use crate::link::links::{AnyLink, Links};
use crate::merchants::Merchants;
use crate::metrics::Metrics;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::risk::Rules;
use crate::secret::Kek;
use crate::signals::Signals;
use crate::tls::{CheckedTls, EndpointKeys, SiteTls};

/// The components whose TLS settings a reload replaces.
pub struct Reload {
    /// The configuration at startup, which names the files.
    pub config: Rc<Config>,
    /// The gateway endpoint's own keys, which a reload does not replace.
    pub keys: EndpointKeys,
    /// The QUIC endpoint for gateways.
    pub endpoint: quinn::Endpoint,
    /// The admin server's TLS settings.
    pub admin: AdminKeys,
    /// The admin API's handle, which tracks the certificates and routes in use.
    pub control: Arc<NodeControl>,
    /// The merchants' unwrapped secrets.
    pub merchants: Rc<Merchants>,
    /// The queue to the engines.
    pub inbox: Rc<Inbox>,
    /// The channel links.
    pub links: Rc<Links>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// The connections to other sites, if there are any.
    pub peers: Option<Arc<Peers>>,
    /// The HTTP API server, if there is one.
    pub http: Option<Rc<HttpServer>>,
    /// The callback server, if there is one.
    pub callbacks: Option<Rc<CallbackServer>>,
    /// Sends new rules to the risk thread, if the site runs one.
    pub risk: Option<mpsc::Sender<Rules>>,
}

/// Everything that a reload has read and validated.
struct Loaded {
    /// The running configuration with the routes, risk rules and tokens of the file.
    routed: Config,
    /// The configuration keys that have changed in the file but need a restart.
    wait_for_restart: Vec<String>,
    tls: SiteTls,
    /// The HTTP API server's tokens and webhooks, if there is one.
    http_settings: Option<ReloadedSettings>,
    /// Keys for the card channels, in their order.
    cards: Vec<CardTls>,
}

impl Reload {
    /// Reloads at every SIGHUP, also at those that came while the site started.
    pub fn start(self, mut signals: Signals) {
        tokio::task::spawn_local(async move {
            loop {
                signals.hangup().await;
                self.reload().await;
            }
        });
    }

    async fn reload(&self) {
        let metrics = &self.metrics;
        let file = self.config.reload().map_err(|error| error.to_string());
        match file.inspect(|file| self.replace_sites(file)).and_then(|file| self.load(&file)) {
            Ok(fresh) => {
                self.replace(fresh);
                if let Err(error) = self.reload_kek().await {
                    metrics.tls_reloads_rejected.add(1);
                    error!("reload failed for keys.kek: {error}; keeping the current keys");
                }
                self.reload_provider_keys().await;
                metrics.tls_reloads.add(1);
                info!("reload: new connections use the reloaded certificates and keys");
            }
            Err(error) => {
                metrics.tls_reloads_rejected.add(1);
                error!(
                    "reload failed: {error}; keeping the current certificates, keys, routes, \
                     tokens and webhooks"
                );
            }
        }
    }

    async fn reload_kek(&self) -> Result<(), String> {
        // A deployment may supply the key only for the start, or through a pipe.
        let Some(path) = Some(&self.config.keys.kek).filter(|it| it.is_file()) else {
            return Ok(());
        };
        let fresh = Kek::load(path).map_err(|error| error.to_string())?;
        if fresh.check_value() == self.merchants.directory.borrow().kek().check_value() {
            return Ok(());
        }
        self.control.check_kek(&fresh).await?;
        info!("reload: the key-encryption keys are {}", fresh.check_value());
        let mut directory = self.merchants.directory.borrow_mut();
        directory.replace_kek(fresh);
        self.control.update_kek_stats(directory.kek_stats());
        Ok(())
    }

    async fn reload_provider_keys(&self) {
        for (channel, link) in self.config.channels.iter().zip(self.links.all()) {
            if let AnyLink::Provider(link) = link
                && let Err(error) = link.reload().await
            {
                self.metrics.tls_reloads_rejected.add(1);
                error!(
                    "reload failed for channel {}: {error}; keeping the current keys",
                    channel.name
                );
            }
        }
    }

    fn sites_in_use(&self) -> Arc<[SiteConfig]> {
        self.control.reloaded_sites().unwrap_or_else(|| self.config.sites.as_slice().into())
    }

    fn replace_sites(&self, file: &Config) {
        let in_use = self.sites_in_use();
        let sites = self.config.reloaded_sites(&in_use, file);
        let Some(peers) = self.peers.as_ref().filter(|_| sites[..] != in_use[..]) else { return };
        self.control.use_sites(&sites);
        peers.set_sites(&sites);
        self.links.cards().for_each(|link| link.set_sites(sites.len() as u32));
        let config = Config { sites, ..Config::clone(&self.config) };
        if let Some((http, settings)) = self.http.as_ref().zip(config.api_server()) {
            http.set_sites(&settings);
        }
        info!("reload: {} [[sites]] are in use", config.sites.len());
    }

    fn load(&self, file: &Config) -> Result<Loaded, String> {
        let tls = SiteTls::read(&self.config, &self.keys).map_err(|error| error.to_string())?;
        if let Some(lost) = self.control.certificates.find_regression(&tls.certificates()) {
            return Err(lost.to_string());
        }
        let cards = self.links.cards().map(CardLink::read_tls).collect::<Result<_, _>>();
        let cards = cards.map_err(|error| error.to_string())?;
        let http_settings = self.http.as_deref().map(HttpServer::read_settings).transpose();
        let http_settings = http_settings.map_err(|error| error.to_string())?;
        let routed = self.config.with_routes_of(file).map_err(|error| error.to_string())?;
        let routed = Config { tokens: file.tokens.clone(), ..routed };
        let mut wait_for_restart = self.config.fixed_keys.changed(&file.fixed_keys);
        wait_for_restart.extend(file.pending_site_keys(&self.sites_in_use()));
        Ok(Loaded { routed, wait_for_restart, tls, http_settings, cards })
    }

    fn replace_routes(&self, routed: &Config, wait_for_restart: Vec<String>) {
        self.inbox.push_for_all(Item::Input(Input::Routes(Arc::new(routed.routing()))));
        self.inbox.push_for_all(Item::Rates(routed.channel_rates()));
        info!("reload: new payments use the routing rules with digest {}", routed.routes_digest());
        if !wait_for_restart.is_empty() {
            warn!("reload: these settings need a restart: {}", wait_for_restart.join(", "));
        }
        self.control.use_routes(routed, wait_for_restart);
    }

    fn replace(
        &self,
        Loaded { routed, wait_for_restart, tls: fresh, http_settings, cards }: Loaded,
    ) {
        self.replace_routes(&routed, wait_for_restart);
        if let Some((risk, rules)) = self.risk.as_ref().zip(routed.risk_rules())
            && risk.send(rules).is_err()
        {
            error!(
                "reload: cannot update the risk rules, because their thread has failed: restart \
                 the site"
            );
        }
        self.control.certificates.replace(fresh.certificates());
        self.endpoint.set_server_config(fresh.gateways.and_then(CheckedTls::usable));
        self.admin.replace(&fresh.admin);
        let mut clients = fresh.channels.into_iter();
        let mut cards = cards.into_iter();
        for link in self.links.all() {
            match link {
                AnyLink::Native(link) => {
                    link.replace_client(clients.next().and_then(CheckedTls::usable));
                }
                AnyLink::Cards(link) => {
                    cards.next().into_iter().for_each(|tls| link.replace_tls(tls))
                }
                AnyLink::Provider(_) => {}
            }
        }
        if let Some(peers) = &self.peers {
            peers.set_tls(fresh.sites.and_then(CheckedTls::usable));
        }
        if let (Some(http), Some(http_tls), Some(http_settings)) =
            (&self.http, fresh.api_server, http_settings)
        {
            http.replace(http_tls, http_settings);
            self.control.use_tokens(routed.tokens_digest());
        }
        if let Some(callbacks) = &self.callbacks {
            callbacks.replace_tls(fresh.callbacks);
        }
        log_rejected(&self.control.certificates);
    }
}

/// Logs each port or link that stays closed for lack of a valid certificate.
pub fn log_rejected(certificates: &Certificates) {
    for certificate in certificates.rejected() {
        error!("port or link disabled: {certificate}; replace it and send SIGHUP");
    }
}
