//! Keeps checking at every site that the drill can move no real money, and notes who leads. The
//! test merchants' routes must lead only to the drill's simulated provider.
//!
//! A site that does not respond may be down, which is the point of a drill. That is tolerated after
//! the start, unless there is evidence that the site still processes payments.

use super::profile::Site;
use super::routes::Routes;
use loadgen_common::Failure;
use loadgen_load::http::server::Error;
use loadgen_simulators::native::confined::Simulator;
use serde::Deserialize;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause between two checks of a site.
const INTERVAL: Duration = Duration::from_millis(200);
/// The time limit of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// How much later than the site the simulator may finish a handshake.
const HANDSHAKE_LAG: Duration = Duration::from_secs(1);
/// How long a site may stay unchecked at the start, or while it processes payments.
const UNCHECKED_MAX: Duration = Duration::from_secs(10);
/// How often the sites' results are evaluated.
const TICK: Duration = Duration::from_millis(20);

/// The part of `GET /status` that matters here.
#[derive(Deserialize)]
struct Status {
    sites: Vec<Peer>,
    shards: Vec<Shard>,
    channels: Vec<Channel>,
    routes: RoutesStatus,
}

#[derive(Deserialize)]
struct Peer {
    site: u16,
    state: String,
    leads: u64,
}

#[derive(Deserialize)]
struct Shard {
    shard: u16,
    role: String,
}

#[derive(Deserialize)]
struct Channel {
    #[serde(rename = "number")]
    id: u16,
    name: String,
    up: bool,
    tls_binding: Option<String>,
}

#[derive(Deserialize)]
struct RoutesStatus {
    digest: String,
}

/// A time, and the shards that a site has led since then.
pub(super) type Leadership = (Instant, Vec<u16>);

pub(super) struct Guard {
    simulator: Rc<Simulator>,
    /// The name of the simulator's channel.
    channel: String,
    merchants: Vec<String>,
    /// Each site's status at its last check, or why that failed.
    sites: RefCell<BTreeMap<u16, Result<Status, String>>>,
    /// The first reason found why the drill is unsafe.
    danger: RefCell<Option<String>>,
    pub(super) leaders: RefCell<BTreeMap<u16, Vec<Leadership>>>,
}

impl Guard {
    /// Starts a task for each site.
    pub(super) fn start(
        sites: Vec<Site>,
        simulator: Rc<Simulator>,
        channel: String,
        merchants: Vec<String>,
    ) -> Rc<Self> {
        let unchecked = sites.iter().map(|site| (site.id, Err("no response".to_owned())));
        let (seen, danger) = (RefCell::new(unchecked.collect()), RefCell::default());
        let leaders = RefCell::default();
        let guard = Rc::new(Self { simulator, channel, merchants, sites: seen, danger, leaders });
        for site in sites {
            tokio::task::spawn_local(Rc::clone(&guard).watch(site));
        }
        guard
    }

    /// Waits until every member has passed. Returns the number of shards.
    pub(super) async fn wait_until_safe(&self) -> Result<u16, Failure> {
        let started = Instant::now();
        loop {
            if let Some(danger) = self.danger.take() {
                return Err(Failure::usage(format_args!("not started: {danger}")));
            }
            match self.check_members() {
                Ok(shards) => return Ok(shards),
                Err(why) if started.elapsed() > UNCHECKED_MAX => {
                    return Err(Failure::environment(format_args!("not started: {why}")));
                }
                Err(_) => sleep(TICK).await,
            }
        }
    }

    /// Waits until the drill must stop.
    pub(super) async fn tripped(&self) -> Failure {
        let mut all_checked = Instant::now();
        loop {
            let unchecked = self.unchecked_leader();
            if unchecked.is_none() {
                all_checked = Instant::now();
            }
            let overdue = unchecked.filter(|_| all_checked.elapsed() > UNCHECKED_MAX);
            if let Some(danger) = self.danger.take().or(overdue) {
                return Failure::usage(format_args!("stopped: {danger}"));
            }
            sleep(TICK).await;
        }
    }

    fn check_members(&self) -> Result<u16, String> {
        let sites = self.sites.borrow();
        let statuses = || sites.values().flatten();
        // A profile may also list former and future sites.
        let members = statuses().flat_map(|it| &it.sites).filter(|it| it.state != "no_member");
        let mut shards = None;
        for Peer { site, state, .. } in members {
            let Some(Ok(status)) = sites.get(site) else { return Err(self.why_unchecked(*site)) };
            let is_connected = status.channels.iter().any(|it| it.name == self.channel && it.up);
            if !is_connected && state != "witness" {
                let name = &self.channel;
                return Err(format!(
                    "site {site} has not connected to the simulator, channel {name}"
                ));
            }
            shards = Some(status.shards.len() as u16);
        }
        shards.ok_or_else(|| self.why_unchecked(sites.keys().next().copied().unwrap_or(1)))
    }

    /// Describes a site that seems to process payments although it cannot be checked.
    fn unchecked_leader(&self) -> Option<String> {
        let sites = self.sites.borrow();
        if sites.values().all(Result::is_err) {
            self.simulator.last_charge().filter(|at| at.elapsed() < CHECK_TIMEOUT)?;
            let why = self.why_unchecked(*sites.keys().next()?);
            return Some(format!("payments continue, but no site responds to checks; {why}"));
        }
        let peers = sites.values().flatten().flat_map(|status| &status.sites);
        let mut leaders = peers.filter(|it| it.leads > 0 && it.state != "away").map(|it| it.site);
        let site = leaders.find(|site| !matches!(sites.get(site), Some(Ok(_))))?;
        Some(format!("{}, and it leads shards", self.why_unchecked(site)))
    }

    fn why_unchecked(&self, site: u16) -> String {
        match self.sites.borrow().get(&site) {
            Some(Err(why)) => format!("site {site} cannot be checked: {why}"),
            Some(Ok(_)) => format!("site {site} is not a member of a cluster"),
            None => format!("site {site} is not in the profile"),
        }
    }

    async fn watch(self: Rc<Self>, mut site: Site) {
        let mut routes = Routes::default();
        loop {
            let began = Instant::now();
            let checked = timeout(CHECK_TIMEOUT, self.check(&mut site, &mut routes)).await;
            let status = checked.unwrap_or_else(|_| Err("no response".into()));
            let shards = status.iter().flat_map(|status| &status.shards);
            let led = shards.filter(|it| it.role == "leader").map(|it| it.shard).collect();
            self.note_leadership(site.id, (began, led));
            self.sites.borrow_mut().insert(site.id, status.map_err(|error| error.to_string()));
            sleep(INTERVAL).await;
        }
    }

    fn note_leadership(&self, site: u16, now: Leadership) {
        let mut leaders = self.leaders.borrow_mut();
        let history = leaders.entry(site).or_default();
        if history.last().is_none_or(|(_, shards)| *shards != now.1) {
            history.push(now);
        }
    }

    /// Records any danger. `routes` are those of the last check, and are read only if they changed.
    async fn check(&self, site: &mut Site, routes: &mut Routes) -> Result<Status, Error> {
        let status: Status = site.get("/status").await?;
        if status.routes.digest != routes.digest {
            *routes = site.get("/v1/routes").await?;
        }
        let simulated = self.simulated(&status.channels).await;
        if let Err(why) = simulated.and_then(|it| routes.check_isolation(&self.merchants, &it)) {
            self.danger.borrow_mut().get_or_insert(format!("at site {}, {why}", site.id));
        }
        Ok(status)
    }

    /// The channels that lead to the simulator. A name or an address proves nothing, so the site
    /// and the simulator must know the same TLS connection.
    async fn simulated(&self, channels: &[Channel]) -> Result<Vec<u16>, String> {
        let is_ours = |channel: &Channel| {
            channel.tls_binding.as_ref().is_some_and(|it| self.simulator.has_accepted(it))
        };
        let name = &self.channel;
        let named = channels.iter().find(|it| it.name == *name);
        let named = named.ok_or_else(|| format!("no channel is named {name}"))?;
        if named.up && !is_ours(named) {
            sleep(HANDSHAKE_LAG).await;
            if !is_ours(named) {
                return Err(match named.tls_binding {
                    Some(_) => {
                        format!("channel {name} is connected to something else than this drill")
                    }
                    None => format!("channel {name} is not native"),
                });
            }
        }
        let simulated = channels.iter().filter(|it| it.name == *name || is_ours(it));
        Ok(simulated.map(|it| it.id).collect())
    }
}
