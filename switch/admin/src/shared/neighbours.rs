//! A client for the admin servers of the other sites, the *neighbours*. It presents this site's
//! certificate, which may read statistics and lists but change nothing.

use crate::client::{
    AdminConnection, AdminRequest, ClientError, Endpoint, REQUEST_TIMEOUT, WholeResponse,
    decode_response,
};
use crate::config::{Address, Config, SiteConfig};
use crate::control::Control;
use crate::tls::{self, Credentials};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;

/// The time-out for another site's response. The console waits for that response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The time-out for connecting, long enough for distant sites.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Idle connections kept for each site.
const IDLE_MAX: usize = 8;

/// All other sites whose admin server the configuration names.
pub(crate) struct Neighbours {
    control: Arc<dyn Control>,
    site_id: u16,
    tls_files: [PathBuf; 3],
    known: Mutex<KnownSites>,
}

/// Another site's response.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Other {
    pub(crate) site: u16,
    /// The site's host name or IP address.
    pub(crate) machine: String,
    /// The site's response to `GET /v1/sample`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::cluster::live::Sample>"))]
    pub(crate) sample: Option<Value>,
    /// Why the site did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<String>,
}

/// The neighbours in one version of `[[sites]]`.
struct KnownSites {
    sites: Arc<[SiteConfig]>,
    others: Vec<Arc<Neighbour>>,
}

struct Neighbour {
    site: u16,
    endpoint: Endpoint,
    /// The certificate, key and CAs, which are read again for each connection.
    tls_files: [PathBuf; 3],
    /// Idle connections. A request removes one while using it.
    idle: Mutex<Vec<AdminConnection>>,
}

impl KnownSites {
    fn new(sites: Arc<[SiteConfig]>, own_id: u16, tls_files: &[PathBuf; 3]) -> Self {
        let others = sites.iter().filter(|site| site.id != own_id).filter_map(|site| {
            let endpoint = Endpoint::new(site.admin.clone()?, &site.server_name).ok()?;
            let (tls_files, idle) = (tls_files.clone(), Mutex::default());
            Some(Arc::new(Neighbour { site: site.id, endpoint, tls_files, idle }))
        });
        Self { others: others.collect(), sites }
    }
}

impl Neighbours {
    pub(crate) fn new(config: &Config, control: Arc<dyn Control>) -> Self {
        let (gateway, admin) = (&config.gateway, &config.admin);
        let tls_files = [gateway.cert.clone(), gateway.key.clone(), admin.ca.clone()];
        let known =
            Mutex::new(KnownSites::new(config.sites.as_slice().into(), config.site, &tls_files));
        Self { control, site_id: config.site, tls_files, known }
    }

    fn all(&self) -> Vec<Arc<Neighbour>> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sites) = self.control.reloaded_sites().filter(|it| *it != known.sites) {
            *known = KnownSites::new(sites, self.site_id, &self.tls_files);
        }
        known.others.clone()
    }

    /// Sends `GET path` to all other sites and returns their responses, sorted by site ID.
    pub(crate) async fn get_all(&self, path: &str) -> Vec<Other> {
        let mut requests = JoinSet::new();
        for neighbour in self.all() {
            let path = path.to_owned();
            requests.spawn(async move { neighbour.sample(&path).await });
        }
        let mut others = requests.join_all().await;
        others.sort_by_key(|other| other.site);
        others
    }

    /// Sends `GET path` to one site.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        site: u16,
        path: &str,
        time_limit: Duration,
    ) -> Result<T, ClientError> {
        self.find(site)?.get(path, time_limit).await
    }

    /// Forwards a browser's request. The outer error proves that a change was not sent.
    pub(crate) async fn forward(
        &self,
        site: u16,
        request: &AdminRequest<'_>,
    ) -> Result<WholeResponse, ClientError> {
        self.find(site)?.send(request, CONNECT_TIMEOUT, REQUEST_TIMEOUT).await
    }

    pub(crate) fn address(&self, site: u16) -> Option<Address> {
        self.find(site).ok().map(|neighbour| neighbour.endpoint.address.clone())
    }

    fn find(&self, site: u16) -> Result<Arc<Neighbour>, ClientError> {
        let found = self.all().into_iter().find(|neighbour| neighbour.site == site);
        found.ok_or(ClientError::NotConfigured("`admin` of its [[sites]] entry"))
    }
}

impl Neighbour {
    async fn sample(&self, path: &str) -> Other {
        let (sample, why) = match self.get(path, RESPONSE_TIMEOUT).await {
            Ok(sample) => (Some(sample), None),
            Err(ClientError::Timeout { .. }) => (None, Some("no response".to_owned())),
            Err(error) => (None, Some(error.to_string())),
        };
        Other { site: self.site, machine: self.endpoint.address.host(), sample, why }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str, wait: Duration) -> Result<T, ClientError> {
        let request = AdminRequest::get(path);
        decode_response(self.endpoint.within(wait, self.send(&request, wait, wait)).await??)
    }

    /// Hundreds of consoles refresh their pages, so reads reuse connections. The other site may just
    /// have closed one, and the request is then sent again. So a change always takes a new one.
    async fn send(
        &self,
        request: &AdminRequest<'_>,
        connect_max: Duration,
        response_max: Duration,
    ) -> Result<WholeResponse, ClientError> {
        let idle = if request.method.is_safe() { self.idle().pop() } else { None };
        if let Some(connection) = idle
            && let Ok(response) = self.exchange(connection, request, response_max).await
        {
            return Ok(Ok(response));
        }
        let [cert, key, ca] = &self.tls_files;
        let tls = Arc::new(Credentials::load(cert, key, ca)?.client(tls::ALPN_ADMIN)?);
        let opened = AdminConnection::open(&self.endpoint, tls);
        let connection = self.endpoint.within(connect_max, opened).await?;
        Ok(self.exchange(connection, request, response_max).await)
    }

    async fn exchange(
        &self,
        mut connection: AdminConnection,
        request: &AdminRequest<'_>,
        wait: Duration,
    ) -> WholeResponse {
        let response = self.endpoint.within(wait, connection.send(request)).await?;
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
        Ok(response)
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<AdminConnection>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(AdminConnection::is_open);
        idle
    }
}
