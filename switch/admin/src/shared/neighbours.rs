//! A site's client of the other sites' admin servers. It shows the site's own certificate, which
//! may read figures and lists and change nothing.

use crate::client::{ClientError, Endpoint, Line, read};
use crate::config::{Address, Config, SiteConfig};
use crate::control::Control;
use crate::tls::{self, Credentials};
use bytes::Bytes;
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The time-out for another site's answer. The page waits for that answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// The time-out for a connection, with room for sites far apart.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Idle connections kept for each site. One of version 0.3 accepts only 64 from everybody.
const IDLE_MAX: usize = 8;

/// All other sites whose admin server the configuration names.
pub(crate) struct Neighbours {
    control: Arc<dyn Control>,
    own: u16,
    files: [PathBuf; 3],
    known: Mutex<Known>,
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
struct Known {
    sites: Arc<[SiteConfig]>,
    others: Vec<Arc<Neighbour>>,
}

struct Neighbour {
    site: u16,
    endpoint: Endpoint,
    /// Certificate, key and authorities: read again for each connection.
    files: [PathBuf; 3],
    /// A request takes its connection out while using it.
    idle: Mutex<Vec<Line>>,
}

impl Known {
    fn new(sites: Arc<[SiteConfig]>, own: u16, files: &[PathBuf; 3]) -> Self {
        let others = sites.iter().filter(|site| site.id != own).filter_map(|site| {
            let endpoint = Endpoint::new(site.admin.clone()?, &site.server_name).ok()?;
            let (files, idle) = (files.clone(), Mutex::default());
            Some(Arc::new(Neighbour { site: site.id, endpoint, files, idle }))
        });
        Self { others: others.collect(), sites }
    }
}

impl Neighbours {
    pub(crate) fn new(config: &Config, control: Arc<dyn Control>) -> Self {
        let (gateway, admin) = (&config.gateway, &config.admin);
        let files = [gateway.cert.clone(), gateway.key.clone(), admin.ca.clone()];
        let known = Mutex::new(Known::new(config.sites.as_slice().into(), config.site, &files));
        Self { control, own: config.site, files, known }
    }

    fn all(&self) -> Vec<Arc<Neighbour>> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sites) = self.control.reloaded_sites().filter(|it| *it != known.sites) {
            *known = Known::new(sites, self.own, &self.files);
        }
        known.others.clone()
    }

    /// Sends `GET path` to all other sites and returns their answers, sorted by site number.
    pub(crate) async fn ask(&self, path: &str) -> Vec<Other> {
        let mut asked = JoinSet::new();
        for neighbour in self.all() {
            let path = path.to_owned();
            asked.spawn(async move { neighbour.other(&path).await });
        }
        let mut others = asked.join_all().await;
        others.sort_by_key(|other| other.site);
        others
    }

    /// Sends `GET path` to one site.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        site: u16,
        path: &str,
        patience: Duration,
    ) -> Result<T, ClientError> {
        let neighbour = self.find(site)?;
        neighbour.within(patience, neighbour.get(path)).await
    }

    /// A new connection, for a request that must not be repeated. On an idle one that the other
    /// side closes just then, nobody could tell whether the request arrived.
    pub(crate) async fn connect(&self, site: u16) -> Result<Line, ClientError> {
        let neighbour = self.find(site)?;
        neighbour.within(CONNECT_MAX, neighbour.connect()).await
    }

    /// An idle connection, for a request that may be retried.
    pub(crate) fn take_idle(&self, site: u16) -> Option<Line> {
        self.find(site).ok()?.take_idle()
    }

    /// Keeps a connection whose response has been read.
    pub(crate) fn keep(&self, site: u16, line: Line) {
        if let Ok(neighbour) = self.find(site) {
            neighbour.keep(line);
        }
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
    async fn other(&self, path: &str) -> Other {
        let (sample, why) = match timeout(ANSWER_MAX, self.get(path)).await {
            Ok(Ok(sample)) => (Some(sample), None),
            Ok(Err(error)) => (None, Some(error.to_string())),
            Err(_) => (None, Some("no response".to_owned())),
        };
        Other { site: self.site, machine: self.endpoint.address.host(), sample, why }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let kept = self.take_idle();
        // The other side closes idle connections, so a failure there is worth a second try.
        if let Some(mut line) = kept
            && let Ok(answer) = line.ask(Method::GET, path, Bytes::new()).await
        {
            self.keep(line);
            return read(answer);
        }
        let mut line = self.connect().await?;
        let answer = line.ask(Method::GET, path, Bytes::new()).await?;
        self.keep(line);
        read(answer)
    }

    async fn connect(&self) -> Result<Line, ClientError> {
        let [cert, key, ca] = &self.files;
        let tls = Credentials::load(cert, key, ca)?.client(tls::ALPN_ADMIN)?;
        Line::open(&self.endpoint, Arc::new(tls)).await
    }

    async fn within<T>(
        &self,
        waited: Duration,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let late = |_| ClientError::Timeout { address: self.endpoint.address.clone(), waited };
        timeout(waited, work).await.map_err(late)?
    }

    fn take_idle(&self) -> Option<Line> {
        self.idle().pop()
    }

    fn keep(&self, line: Line) {
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(line);
        }
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<Line>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(Line::is_open);
        idle
    }
}
