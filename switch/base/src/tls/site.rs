//! All TLS settings of a site, read and validated together: at a start, at a reload and by
//! `payswitch check`.

use super::AdminTls;
use super::channel_client;
use super::gateway_server;
use super::require_site_name;
use super::require_site_role;
use super::{
    ApiServerTls, Audience, Certificate, CheckedTls, EndpointKeys, PeerTls, TlsError, http_server,
};
use crate::config::Config;
use std::sync::Arc;

/// The TLS settings of each port and link. Those that the configuration does not open are absent.
pub struct SiteTls {
    /// For gateways.
    pub gateways: Option<CheckedTls<quinn::ServerConfig>>,
    /// For other sites.
    pub sites: Option<CheckedTls<PeerTls>>,
    /// For operators and their browsers.
    pub admin: AdminTls,
    /// For the native channels, in their order.
    pub channels: Vec<CheckedTls<quinn::ClientConfig>>,
    /// For the HTTP API server.
    pub api_server: Option<ApiServerTls>,
    /// For providers that send callbacks. Also `None` if that port is plain HTTP.
    pub callbacks: Option<CheckedTls<Arc<rustls::ServerConfig>>>,
}

impl SiteTls {
    /// Reads the files, including unused ones.
    ///
    /// # Errors
    /// [`TlsError`] naming the file at fault. A certificate that would be rejected for its dates,
    /// purpose or CA is not an error: each part reports on its own certificate.
    pub fn read(config: &Config, keys: &EndpointKeys) -> Result<Self, TlsError> {
        require_site_name(config)?;
        require_site_role(config)?;
        let gateways = gateway_server(&config.gateway, keys)?;
        let has_others = config.sites.len() > 1;
        let sites = has_others.then(|| PeerTls::load(&config.gateway, keys)).transpose()?;
        let admin = AdminTls::read(&config.admin)?;
        let native = config.channels.iter().filter(|channel| channel.product().is_none());
        let channels = native.map(channel_client).collect::<Result<Vec<_>, _>>()?;
        let server = config.api_server().map(|server| ApiServerTls::read(&server));
        let callbacks = config.callbacks.as_ref();
        let callbacks =
            callbacks.map(|callbacks| http_server(&callbacks.port(), Audience::Providers));
        // A witness never leads, so it needs neither gateways nor channels.
        let serves = !config.this_site().witness;
        Ok(Self {
            gateways: serves.then_some(gateways),
            sites,
            admin,
            channels: if serves { channels } else { Vec::new() },
            api_server: server.transpose()?,
            callbacks: callbacks.transpose()?.flatten(),
        })
    }

    /// The certificates of all parts.
    pub fn certificates(&self) -> Vec<Certificate> {
        let gateways = self.gateways.as_ref().map(|part| &part.certificate);
        let sites = self.sites.as_ref().map(|part| &part.certificate);
        let channels = self.channels.iter().map(|part| &part.certificate);
        let server = self.api_server.iter().flat_map(ApiServerTls::certificates);
        let callbacks = self.callbacks.as_ref().map(|part| &part.certificate);
        let all = [gateways, sites].into_iter().flatten().chain(self.admin.certificates());
        all.chain(channels).chain(server).chain(callbacks).cloned().collect()
    }
}
