//! A deployment of real processes: sites, simulated providers and the relay between the sites
//! (`wan`). Drills and the system tests start them, inject faults and stop them.
//!
//! It knows the switch from outside only: its command line, files and ports. It sends no load. A
//! dropped handle ends its process.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

mod backup;
mod checkout;
mod cores;
mod dedicated;
mod folder;
mod front;
mod process;
mod provider_relay;
mod relay;
mod services;
pub mod shim;
#[cfg(test)]
mod tests;
pub mod under;
pub mod wan;

pub use checkout::MANUAL_PAYERS;
pub use cores::Cores;
pub use dedicated::{DedicatedRoute, SECOND_ACQUIRER};
use folder::Folder;
use loadgen_common::admin;
use loadgen_common::admin::{Status, total};
use loadgen_common::config::{GatewayFile, PLACES_MAX};
use loadgen_common::interrupt::apart;
use loadgen_common::{Exit, Failure};
pub use process::Process;
use process::{POLL, READY_MAX};
pub use provider_relay::Provider;
pub use relay::{Packets, Relay, Stats, Way};
pub use services::{Channels, Served};
use shim::Shim;
pub use shim::{Done, SiteFaults};
use std::io::Error;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use wan::Link;

/// Maximum age of the data in `/status`.
pub const STATUS_AGE: Duration = Duration::from_millis(300);
/// Books have a low priority, so after a full load they may be far behind.
const BOOKED_MAX: Duration = Duration::from_secs(120);
/// Offsets from the base port: for each site, the relay and the channel.
const SITE_PORTS: [u16; 8] = [0, 1, 2, 3, services::NOTICES_PORT, checkout::PORT, front::PORT, 7];
const SITE_STEP: u16 = 10;
const RELAY_FIRST: u16 = 60;
const RELAY_PORTS: u16 = (PLACES_MAX as u16) * (PLACES_MAX as u16 - 1);
const CHANNEL_PORT: u16 = 90;
const CONTROL_PORT: u16 = 91;

const _: () = assert!((PLACES_MAX as u16) * SITE_STEP <= RELAY_FIRST);
const _: () = assert!(RELAY_FIRST + RELAY_PORTS <= CHANNEL_PORT);

/// The parts of a deployment.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The binary `payswitch`.
    pub payswitch: PathBuf,
    /// The binary of an earlier version, which makes the files and which all sites run at first.
    pub earlier: Option<PathBuf>,
    /// The folder for its files, which is kept; `None`: a temporary folder.
    pub dir: Option<PathBuf>,
    /// The first of its hundred ports; `None`: any free ones.
    pub port_base: Option<u16>,
    /// Demo merchants.
    pub merchants: u32,
    /// Number of founding members.
    pub founders: u8,
    /// Number of further sites, which are configured everywhere but are not members.
    pub spares: u8,
    /// Whether the last founder only votes.
    pub witness: bool,
    /// The number of its cell; `None`: `init` is told none.
    pub cell: Option<u8>,
}

/// The files of a deployment and the binaries that run it.
pub struct Deployment {
    folder: Folder,
    /// The binary of the version under test.
    pub payswitch: PathBuf,
    /// The binary of an earlier version, and the sites that run it, a bit each.
    earlier: Option<(PathBuf, AtomicU64)>,
    base: u16,
    /// Number of members. Sites with higher numbers are spares.
    founders: u8,
    /// Its `gateway.toml`.
    pub gateway: GatewayFile,
    shim: OnceLock<Shim>,
    /// The channel, the services and the front read the clock of site 1.
    shares_clock: AtomicBool,
    /// Added to the sites' nice values.
    nice: AtomicU8,
    /// Where the sites and the HTTP API server start; `None`: on any core.
    pub cores: Option<Cores>,
}

impl Deployment {
    /// Runs `payswitch init`.
    ///
    /// # Errors
    /// There are no free ports, or `init` fails.
    pub fn init(setup: Setup) -> Result<Self, Failure> {
        let Setup { payswitch, earlier, founders, .. } = setup;
        let sites = founders + setup.spares;
        let folder = Folder::new(setup.dir)?;
        let base = setup.port_base.map_or_else(|| free_ports(sites), Ok)?;
        let maker = earlier.as_ref().unwrap_or(&payswitch);
        let output = Command::new(maker)
            .args(["init", "--merchants", &setup.merchants.to_string()])
            .args(["--sites", &sites.to_string()])
            .args(setup.witness.then_some("--witness"))
            .args(setup.cell.map(|cell| format!("--cell={cell}")))
            .args(["--port-base", &base.to_string(), "--dir"])
            .arg(folder.path())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| {
                let path = maker.display();
                Failure::environment(format_args!("cannot run {path}: {error}"))
            })?;
        if !output.status.success() {
            return Err(not_made(output.status.code(), &output.stderr));
        }
        let earlier = earlier.map(|earlier| (earlier, AtomicU64::new(u64::MAX)));
        let made = Self { earlier, ..Self::load(folder, payswitch, base, founders)? };
        // Only root can keep idle cores awake, and figures should hold for the packaged service.
        made.configure("[worker]\n", "[worker]\nawake_from_rate = 0\n")?;
        for spare in founders + 1..=sites {
            let entry = format!("id = {spare}\n");
            made.configure(&entry, &format!("{entry}voter = false\n"))?;
        }
        Ok(made)
    }

    /// Uses the files that [`Self::init`] has made for the same setup, with its folder and ports.
    pub fn reopen(setup: Setup) -> Result<Self, Failure> {
        let base = setup.port_base.ok_or_else(|| Failure::usage("the first port is unknown"))?;
        Self::load(Folder::new(setup.dir)?, setup.payswitch, base, setup.founders)
    }

    fn load(folder: Folder, payswitch: PathBuf, base: u16, founders: u8) -> Result<Self, Failure> {
        let gateway = GatewayFile::load(&folder.path().join("gateway.toml"))?;
        let (earlier, shim, shares_clock, nice, cores) = Default::default();
        Ok(Self {
            folder,
            payswitch,
            earlier,
            base,
            founders,
            gateway,
            shim,
            shares_clock,
            nice,
            cores,
        })
    }

    /// The first of its hundred ports.
    pub fn port_base(&self) -> u16 {
        self.base
    }

    /// Sets the version that a site runs from its next start on.
    pub fn set_earlier(&self, site: u8, is: bool) {
        if let Some((_, sites)) = &self.earlier {
            let others = sites.load(Relaxed) & !(1 << site);
            sites.store(others | u64::from(is) << site, Relaxed);
        }
    }

    /// Lowers the priority of the sites that start from now on.
    pub fn set_nice(&self, nice: u8) {
        self.nice.store(nice, Relaxed);
    }

    fn binary(&self, site: u8) -> &Path {
        match &self.earlier {
            Some((earlier, sites)) if sites.load(Relaxed) >> site & 1 == 1 => earlier,
            _ => &self.payswitch,
        }
    }

    /// A file of the deployment.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The members, from 1.
    pub fn sites(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.founders
    }

    /// All sites, the spare included.
    pub fn places(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.gateway.sites.len() as u8
    }

    /// The first site that is not a member.
    pub fn spare(&self) -> Option<u8> {
        self.places().find(|site| *site > self.founders)
    }

    /// A site's configuration.
    pub fn site_file(&self, site: u8) -> PathBuf {
        self.file(&format!("site-{site}.toml"))
    }

    /// A site's data directory.
    pub fn data(&self, site: u8) -> PathBuf {
        self.file(&format!("data/site-{site}"))
    }

    /// A site's log.
    pub fn log_dir(&self, site: u8) -> PathBuf {
        self.file("").join(log_dir(site))
    }

    /// Changes a line in the configuration of all sites, which must not run yet.
    pub fn configure(&self, from: &str, to: &str) -> Result<(), Failure> {
        let change = |text: &str| text.contains(from).then(|| text.replace(from, to));
        self.places().try_for_each(|site| self.rewrite(site, &format!("{from:?}"), change))
    }

    /// Changes a site's configuration.
    ///
    /// # Errors
    /// `change` returns `None`, because the file has no `what`.
    pub fn rewrite(
        &self,
        site: u8,
        what: &str,
        change: impl FnOnce(&str) -> Option<String>,
    ) -> Result<(), Failure> {
        let path = self.site_file(site);
        let missing = || Error::other(format!("it has no {what}"));
        std::fs::read_to_string(&path)
            .and_then(|text| std::fs::write(&path, change(&text).ok_or_else(missing)?))
            .map_err(|error| {
                Failure::environment(format_args!("cannot change {}: {error}", path.display()))
            })
    }

    /// Sites that start from now on obey a plan of faults.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn install_shim(&self) -> Result<(), Failure> {
        drop(self.shim.set(Shim::compile(self.folder.path())?));
        // Only this backend writes through the C library.
        self.configure("[log]", "[log]\nbackend = \"blocking\"")
    }

    /// The faults of a site that may not run yet.
    ///
    /// # Errors
    /// The deployment has no fault library.
    pub fn plan_of_faults(&self, site: u8) -> Result<SiteFaults, Failure> {
        self.shim()?.plan(site)
    }

    /// Puts the sites, the channel, the services and the front on one clock that is so many seconds
    /// ahead. The first call comes before any of them starts, and needs a C compiler.
    pub fn set_clock(&self, ahead_s: i64) -> Result<(), Failure> {
        if self.shim.get().is_none() {
            drop(self.shim.set(Shim::compile(self.folder.path())?));
        }
        self.shares_clock.store(true, Relaxed);
        self.places().try_for_each(|site| self.plan_of_faults(site)?.step_clock(ahead_s))
    }

    /// Starts a process that is no site.
    fn beside(&self, name: &str, mut command: Command, output: &str) -> Result<Process, Failure> {
        if self.shares_clock.load(Relaxed) {
            self.shim()?.preload(1, &log_dir(1), &mut command)?;
        }
        let output = self.file(output);
        // It may not be there.
        drop(std::fs::remove_file(&output));
        Process::start(name, &mut under::wrapped(&command)?, &output)
    }

    fn shim(&self) -> Result<&Shim, Failure> {
        let without =
            || Failure::usage("the fault injection library is not loaded in this deployment");
        self.shim.get().ok_or_else(without)
    }

    /// The faults of a running site.
    pub fn faults(&self, site: u8) -> Result<SiteFaults, Failure> {
        self.shim()?.faults(site)
    }

    fn admin(&self, site: u8) -> SocketAddr {
        // Sites are numbered from 1 without gaps.
        self.gateway.sites[usize::from(site) - 1].admin
    }

    /// Starts the native simulator with these fault options.
    pub async fn channel(&self, faults: &[String]) -> Result<Process, Failure> {
        let mut command = Command::new(here()?);
        command.args(["channel", "--config"]).arg(self.file("channel.toml")).args(faults);
        self.printing_ready("loadgen channel", command, "channel.out").await
    }

    /// The plan of faults of the native `channel`, or of a service by its kind.
    pub fn plan_file(&self, name: &str) -> PathBuf {
        self.file(&format!("{name}.plan"))
    }

    /// Replaces a plan of faults as a whole.
    pub fn write_plan(&self, name: &str, faults: &[String]) -> Result<(), Failure> {
        let (path, fresh) = (self.plan_file(name), self.file(&format!("{name}.plan.new")));
        let written = std::fs::write(&fresh, faults.join("\n") + "\n");
        written.and_then(|()| std::fs::rename(&fresh, &path)).map_err(|error| {
            Failure::environment(format_args!("cannot write {}: {error}", path.display()))
        })
    }

    /// Puts a relay between the sites, which must not run yet.
    pub async fn relay(&self, seed: u64) -> Result<Relay, Failure> {
        let links = self.relay_links();
        for site in self.places() {
            self.rewrite(site, "peer address of another site", |text| {
                let mut links = links.iter().filter(|link| link.from == site);
                let through = |text: String, link: &Link| redirected(&text, link.to, link.listen);
                links.try_fold(text.to_owned(), through)
            })?;
        }
        self.start_relay(&links, CONTROL_PORT, seed, "wan.out").await
    }

    async fn start_relay(
        &self,
        links: &[Link],
        control_port: u16,
        seed: u64,
        output: &str,
    ) -> Result<Relay, Failure> {
        let control = loopback(self.base + control_port);
        let mut command = Command::new(here()?);
        command.args(["wan", "--control", &control.to_string(), "--seed", &seed.to_string()]);
        links.iter().for_each(|link| {
            command.arg("--link").arg(link.to_string());
        });
        let process = self.printing_ready("loadgen wan", command, output).await?;
        Ok(Relay::new(process, control))
    }

    /// One port per pair that dials, towards the peer port that `init` gave.
    fn relay_links(&self) -> Vec<Link> {
        let pairs = self
            .places()
            .flat_map(|from| self.places().filter(move |to| *to != from).map(move |to| (from, to)));
        let link = |(at, (from, to)): (usize, (u8, u8))| {
            let listen = loopback(self.base + RELAY_FIRST + at as u16);
            let target = loopback(self.base + u16::from(to - 1) * SITE_STEP + 1);
            Link { from, to, listen, target }
        };
        pairs.enumerate().map(link).collect()
    }

    async fn printing_ready(
        &self,
        name: &str,
        command: Command,
        output: &str,
    ) -> Result<Process, Failure> {
        let mut process = self.beside(name, command, output)?;
        let ready = async |process: &Process| process.printed().contains("ready");
        until(&mut process, "is not ready", ready).await?;
        Ok(process)
    }

    /// The command that serves a site.
    ///
    /// # Errors
    /// The plan of faults cannot be written.
    pub fn site_command(&self, site: u8) -> Result<Command, Failure> {
        let mut command = Command::new(self.binary(site));
        command.args(["serve", "--config"]).arg(self.site_file(site));
        if let Some(shim) = self.shim.get() {
            shim.preload(site, &log_dir(site), &mut command)?;
        }
        Ok(command)
    }

    /// Starts a site and does not wait for it.
    pub fn start(&self, site: u8) -> Result<Process, Failure> {
        let output = self.file(&format!("site-{site}.out"));
        let mut command = under::niced(&self.site_command(site)?, self.nice.load(Relaxed))?;
        let name = format!("payswitch serve (site {site})");
        self.pinned(|| Process::start(&name, &mut command, &output))
    }

    /// Waits until a site is ready.
    pub async fn ready(&self, site: u8, process: &mut Process) -> Result<(), Failure> {
        until(process, "is not ready", async |_| admin::ready(self.admin(site)).await).await
    }

    /// Waits until a site reaches every channel. It is ready before, and refuses payments
    /// meanwhile.
    pub async fn linked(&self, site: u8, process: &mut Process) -> Result<(), Failure> {
        let linked = async |_: &Process| {
            let status = self.status(site).await;
            status.is_some_and(|status| {
                !status.channels.is_empty() && status.channels.iter().all(|channel| channel.up)
            })
        };
        until(process, "cannot reach its providers", linked).await
    }

    /// `None`: the site is down.
    pub async fn status(&self, site: u8) -> Option<Status> {
        admin::status(self.admin(site)).await
    }

    /// A site's metrics page; `None`: the site is down.
    pub async fn metrics(&self, site: u8) -> Option<String> {
        admin::metrics(self.admin(site)).await
    }

    /// The format level of each replica at the members that respond.
    pub async fn levels(&self) -> Vec<u16> {
        let mut levels = Vec::new();
        for site in self.sites() {
            let shards = self.status(site).await.map(|status| status.shards);
            levels.extend(shards.unwrap_or_default().iter().map(|shard| shard.level));
        }
        levels
    }

    /// The site that leads each shard, as the leaders say; 0: none.
    pub async fn leaders(&self) -> Vec<u8> {
        let mut leaders = vec![0; self.gateway.shards.into()];
        for site in self.places() {
            let Some(status) = self.status(site).await else { continue };
            for shard in status.shards.iter().filter(|shard| shard.leads()) {
                if let Some(leader) = leaders.get_mut(usize::from(shard.shard)) {
                    *leader = site;
                }
            }
        }
        leaders
    }

    /// Waits until every shard has a leader and, for at most `bound`, until the sites lead equal
    /// shares. Sites are ready earlier, while the first to start still hand shards over.
    pub async fn balanced(&self, bound: Duration) -> Result<(), Failure> {
        let sites = self.sites().count();
        quiet(bound, || async { Some(unplaced(&self.leaders().await, sites)) }).await;
        self.answers(1, true).await
    }

    /// Waits until a site answers. With `is_led`, every shard must have a leader too.
    pub async fn answers(&self, site: u8, is_led: bool) -> Result<(), Failure> {
        let started = Instant::now();
        while self.status(site).await.is_none() || is_led && self.leaders().await.contains(&0) {
            if started.elapsed() > READY_MAX {
                return Err(Failure::environment(format_args!("site {site} is not ready")));
            }
            tokio::time::sleep(STATUS_AGE / 4).await;
        }
        Ok(())
    }

    /// Runs `payswitch admin`, which must succeed.
    pub async fn operate(&self, site: u8, words: &[&str]) -> Result<(), Failure> {
        self.operator(site, words, "admin.out")?.finish().await
    }

    /// As [`Self::operate`]; returns the answer.
    pub async fn ask(&self, site: u8, words: &[&str]) -> Result<String, Failure> {
        // Concurrent commands must not share a file.
        static ASKED: AtomicU64 = AtomicU64::new(0);
        let output = format!("admin-{}.answer", ASKED.fetch_add(1, Relaxed));
        drop(std::fs::remove_file(self.file(&output)));
        let mut process = self.operator(site, words, &output)?;
        let printed = process.finish().await.map(|()| process.printed());
        drop(std::fs::remove_file(self.file(&output)));
        printed
    }

    /// Runs `payswitch reconcile`, and returns what it printed, whatever it found.
    pub async fn reconcile(&self, site: u8, words: &[&str]) -> Result<String, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.args(["reconcile", "--config"]).arg(self.site_file(site)).args(words);
        let output = "reconcile.out";
        self.beside("payswitch reconcile", command, output)?.end_by_itself(READY_MAX).await?;
        Ok(std::fs::read_to_string(self.file(output)).unwrap_or_default())
    }

    fn operator(&self, site: u8, words: &[&str], output: &str) -> Result<Process, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.args(["admin", "--config"]).arg(self.site_file(site)).args(words);
        let name = format!("payswitch admin {}", words.join(" "));
        Process::start(&name, &mut under::wrapped(&command)?, &self.file(output))
    }

    /// Waits until the leaders say that no payment or refund is open. Returns how many are open
    /// after `bound`. This only picks the moment for the audit, which trusts no site.
    pub async fn settled(&self, bound: Duration) -> u64 {
        quiet(bound, || self.open_payments()).await
    }

    /// Waits until no site says that an event is undelivered. Returns how many are after `bound`.
    pub async fn delivered(&self, bound: Duration) -> u64 {
        quiet(bound, || self.undelivered()).await
    }

    /// Waits until a site has booked all that has happened until now, if it keeps books.
    pub async fn booked(&self, site: u8) -> Result<(), Failure> {
        let (started, mut now_ms, mut state) = (Instant::now(), None, "silent".to_owned());
        while started.elapsed() < BOOKED_MAX {
            if let Some(status) = self.status(site).await {
                let Some(books) = status.books else { return Ok(()) };
                // By the site's own time, which a drill may have set off.
                now_ms = now_ms.or(books.as_of.map(|as_of| as_of + books.lag_ms.unwrap_or(0)));
                if books.as_of > now_ms {
                    return Ok(());
                }
                state = books.state;
            }
            tokio::time::sleep(STATUS_AGE / 4).await;
        }
        let text =
            format_args!("the books of site {site} did not catch up; their state is {state}");
        Err(Failure::new(Exit::Missed, text))
    }

    /// `None`: no site answers.
    async fn undelivered(&self) -> Option<u64> {
        let mut most = None;
        for site in self.places() {
            let Some(page) = self.metrics(site).await else { continue };
            most = most.max(Some(total(&page, "payswitch_outbox_events")?));
        }
        most
    }

    /// `None`: a shard has no leader.
    async fn open_payments(&self) -> Option<u64> {
        let mut open = vec![None; self.gateway.shards.into()];
        for site in self.places() {
            let Some(status) = self.status(site).await else { continue };
            for shard in status.shards.iter().filter(|shard| shard.leads()) {
                *open.get_mut(usize::from(shard.shard))? = Some(shard.open);
            }
        }
        open.into_iter().sum()
    }

    /// Checks every checksum and chain of a site's log.
    pub fn verify_log(&self, site: u8) -> Result<(), Failure> {
        let output = apart(&mut Command::new(&self.payswitch))
            .args(["log", "verify"])
            .arg(self.data(site))
            .stdin(Stdio::null())
            .output()
            .map_err(|error| {
                Failure::environment(format_args!("cannot verify the log: {error}"))
            })?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(Failure::new(Exit::Audit, format_args!("site {site}: the log is damaged: {reason}")))
    }
}

/// Waits until `holds` is true. Fails if the process exits or [`READY_MAX`] passes first.
async fn until(
    process: &mut Process,
    or: &str,
    holds: impl AsyncFn(&Process) -> bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    while !holds(process).await {
        if process.ended() || started.elapsed() > READY_MAX {
            return Err(process.failure(or));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// The shards without a leader, or with one that leads more than its share.
fn unplaced(leaders: &[u8], sites: usize) -> u64 {
    let led_by = |site: u8| leaders.iter().filter(|leader| **leader == site).count();
    let share = leaders.len().div_ceil(sites);
    leaders.iter().filter(|leader| **leader == 0 || led_by(**leader) > share).count() as u64
}

/// Polls `left` until it returns 0 twice in a row. Returns the remaining count after `bound`.
async fn quiet<F: Future<Output = Option<u64>>>(bound: Duration, left: impl Fn() -> F) -> u64 {
    let started = Instant::now();
    let mut quiet = 0;
    loop {
        let now = left().await;
        quiet = if now == Some(0) { quiet + 1 } else { 0 };
        // One answer may be outdated.
        if quiet == 2 || started.elapsed() > bound {
            return now.unwrap_or(1);
        }
        tokio::time::sleep(STATUS_AGE).await;
    }
}

/// Reports wrong usage, unless `init` says that the environment is at fault, such as a full disk.
fn not_made(code: Option<i32>, errors: &[u8]) -> Failure {
    let exit = if code == Some(Exit::Usage as i32) { Exit::Usage } else { Exit::Environment };
    Failure::new(exit, String::from_utf8_lossy(errors).trim())
}

/// The configuration with another peer address for site `to`; `None` unless it names exactly one.
fn redirected(text: &str, to: u8, peer: SocketAddr) -> Option<String> {
    let (mut site, mut found) = (0, 0);
    let mut lines = Vec::new();
    for line in text.lines() {
        let (key, value) = line.split_once('=').map_or((line, ""), |(k, v)| (k.trim(), v.trim()));
        match key {
            "id" => site = value.parse().unwrap_or(0),
            _ if line.starts_with('[') => site = 0,
            _ => {}
        }
        match key == "peer" && site == to {
            true => {
                found += 1;
                lines.push(format!("peer = \"{peer}\""));
            }
            false => lines.push(line.to_owned()),
        }
    }
    (found == 1).then(|| lines.join("\n") + "\n")
}

/// Relative to the deployment's folder.
fn log_dir(site: u8) -> PathBuf {
    PathBuf::from(format!("data/site-{site}/worker-0"))
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn here() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| {
        Failure::environment(format_args!("cannot find the path of loadgen: {error}"))
    })
}

/// Whether the hundred ports from `base` on are free now, as far as a deployment uses them.
pub fn are_free(base: u16, sites: u8) -> bool {
    let free = |port: u16| {
        UdpSocket::bind(loopback(port)).is_ok() && TcpListener::bind(loopback(port)).is_ok()
    };
    let of_site = || SITE_PORTS.into_iter().chain(provider_relay::PORTS);
    (0..u16::from(sites))
        .flat_map(|site| of_site().map(move |port| site * SITE_STEP + port))
        .chain(RELAY_FIRST..RELAY_FIRST + RELAY_PORTS)
        .chain([CHANNEL_PORT, CONTROL_PORT, provider_relay::CONTROL_PORT])
        .chain(services::ports().flat_map(|(_, offsets)| offsets))
        .all(|offset| base.checked_add(offset).is_some_and(free))
}

/// The first of a hundred ports that are free now.
fn free_ports(sites: u8) -> Result<u16, Failure> {
    // Below the ports that Linux gives to outgoing connections, which come and go between this
    // check and the use.
    let first = (std::process::id() % 120) as u16 * 100;
    (0..120_u16)
        .map(|step| 20_000 + (first + step * 100) % 12_000)
        .find(|base| are_free(*base, sites))
        .ok_or_else(|| Failure::environment("no free ports between 20000 and 32000"))
}
