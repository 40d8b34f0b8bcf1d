//! A deployment of real processes: sites, simulated providers and the relay between the sites
//! (`wan`). Drills and the system tests start them, inject faults and stop them.
//!
//! This crate knows the switch from outside only: its command line, files and ports. It sends no
//! load. Dropping a handle kills its process.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

mod api_server;
mod backup;
mod checkout;
mod cores;
mod dedicated;
mod folder;
mod patience;
mod process;
mod provider_relay;
mod providers;
mod relay;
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
use loadgen_common::config::{ALL_SITES_MAX, GatewayFile};
use loadgen_common::interrupt::in_own_group;
use loadgen_common::{Exit, Failure};
use patience::Patience;
pub use process::Process;
use process::READY_TIMEOUT;
pub use provider_relay::Provider;
pub use providers::{ChannelIds, ProviderSetup};
pub use relay::{CutScope, Packets, Relay, Stats};
use shim::Shim;
pub use shim::{SiteFaults, WriteEffect};
use std::io::Error;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use wan::RelayRoute;

/// Maximum age of the data in `/status`.
pub const STATUS_AGE: Duration = Duration::from_millis(300);
/// Books have a low priority, so after a full load they may be far behind.
const BOOKS_TIMEOUT: Duration = Duration::from_secs(120);
/// Offsets from the base port: for each site, the relay and the channel.
const SITE_PORTS: [u16; 8] =
    [0, 1, 2, 3, providers::CALLBACKS_PORT, checkout::PORT, api_server::PORT, 7];
const SITE_STEP: u16 = 10;
const RELAY_FIRST: u16 = 60;
const RELAY_PORTS: u16 = (ALL_SITES_MAX as u16) * (ALL_SITES_MAX as u16 - 1);
const CHANNEL_PORT: u16 = 90;
const CONTROL_PORT: u16 = 91;

const _: () = assert!((ALL_SITES_MAX as u16) * SITE_STEP <= RELAY_FIRST);
const _: () = assert!(RELAY_FIRST + RELAY_PORTS <= CHANNEL_PORT);

/// The parameters of a new deployment.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The binary `payswitch`.
    pub payswitch: PathBuf,
    /// An earlier version's binary, which creates the files and which all sites run at first.
    pub earlier: Option<PathBuf>,
    /// The folder for the files, which is kept, or `None` for a temporary folder.
    pub dir: Option<PathBuf>,
    /// The first of the deployment's 100 ports, or `None` to pick a free range.
    pub port_base: Option<u16>,
    /// Number of demo merchants.
    pub merchants: u32,
    /// Number of founding members.
    pub founders: u8,
    /// Number of further sites, which are configured everywhere but are not members.
    pub spares: u8,
    /// Whether the last founder only votes.
    pub witness: bool,
    /// The cell ID to pass to `payswitch init`, if any.
    pub cell: Option<u8>,
}

/// The files of a deployment and the binaries that run it.
pub struct Deployment {
    folder: Folder,
    /// The binary of the version under test.
    pub payswitch: PathBuf,
    /// The binary of an earlier version, and a bit mask of the sites that run it.
    earlier: Option<(PathBuf, AtomicU64)>,
    base: u16,
    /// Number of members. Sites with higher IDs are spares.
    founders: u8,
    /// Its `gateway.toml`.
    pub gateway: GatewayFile,
    shim: OnceLock<Shim>,
    /// Whether the simulators and the HTTP API server use site 1's shifted clock.
    shares_clock: AtomicBool,
    /// Added to the sites' nice values.
    nice: AtomicU8,
    /// The cores reserved for the sites and the HTTP API server, if any.
    pub cores: Option<Cores>,
    /// The number of sites that lead while all run, from site 1 on.
    leading: AtomicU8,
    patience: Patience,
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
        let binary = earlier.as_ref().unwrap_or(&payswitch);
        let output = in_own_group(&mut Command::new(binary))
            .args(["init", "--merchants", &setup.merchants.to_string()])
            .args(["--sites", &sites.to_string()])
            .args(setup.witness.then_some("--witness"))
            .args(setup.cell.map(|cell| format!("--cell={cell}")))
            .args(["--port-base", &base.to_string(), "--dir"])
            .arg(folder.path())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| {
                let path = binary.display();
                Failure::environment(format_args!("cannot run {path}: {error}"))
            })?;
        if !output.status.success() {
            return Err(init_failure(output.status.code(), &output.stderr));
        }
        let earlier = earlier.map(|earlier| (earlier, AtomicU64::new(u64::MAX)));
        let made = Self { earlier, ..Self::load(folder, payswitch, base, founders)? };
        // Only root can keep idle cores awake, and figures should hold for the systemd service.
        made.configure("[worker]\n", "[worker]\nawake_from_rate = 0\n")?;
        // A shifted clock would invalidate the first start's permit. And simulators derive their
        // behaviour from IDs, so a random namespace would make a seed's run differ each time.
        made.configure("[log]\n", "[log]\ncreate = true\nnamespace = false\n")?;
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
        let (earlier, shim, shares_clock, nice, cores, patience) = Default::default();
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
            leading: founders.into(),
            patience,
        })
    }

    /// Returns the first of the deployment's 100 ports.
    pub fn port_base(&self) -> u16 {
        self.base
    }

    /// Sets whether a site runs the earlier version from its next start on.
    pub fn set_earlier(&self, site: u8, is_earlier: bool) {
        if let Some((_, sites)) = &self.earlier {
            let others = sites.load(Relaxed) & !(1 << site);
            sites.store(others | u64::from(is_earlier) << site, Relaxed);
        }
    }

    /// Lowers the priority of the sites that start from now on.
    pub fn set_nice(&self, nice: u8) {
        self.nice.store(nice, Relaxed);
    }

    /// Gives the first `count` sites a higher `leader_priority`. They must not run yet.
    pub fn prefer_sites(&self, count: u8) -> Result<(), Failure> {
        self.leading.store(count, Relaxed);
        (1..=count).try_for_each(|site| {
            let entry = format!("\nid = {site}\n");
            self.configure(&entry, &format!("{entry}leader_priority = 1\n"))
        })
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

    /// Returns the site IDs of the members, from 1.
    pub fn sites(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.founders
    }

    /// Returns the IDs of all sites, including spares.
    pub fn all_sites(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.gateway.sites.len() as u8
    }

    /// The first site that is not a member.
    pub fn spare(&self) -> Option<u8> {
        self.all_sites().find(|site| *site > self.founders)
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
        self.all_sites().try_for_each(|site| self.rewrite(site, &format!("{from:?}"), change))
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

    /// Builds the fault injection library, which every site that starts later will load.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn install_shim(&self) -> Result<(), Failure> {
        drop(self.shim.set(Shim::compile(self.folder.path())?));
        // Only this backend writes through the C library.
        self.configure("[log]", "[log]\nbackend = \"blocking\"")
    }

    /// Returns the fault plan of a site, which need not be running.
    ///
    /// # Errors
    /// The deployment has no fault library.
    pub fn fault_plan(&self, site: u8) -> Result<SiteFaults, Failure> {
        self.shim()?.plan(site)
    }

    /// Puts the sites, the simulators and the HTTP API server on one clock, `ahead_s` seconds
    /// ahead. The first call must precede their start, and needs a C compiler.
    pub fn set_clock(&self, ahead_s: i64) -> Result<(), Failure> {
        if self.shim.get().is_none() {
            drop(self.shim.set(Shim::compile(self.folder.path())?));
        }
        self.shares_clock.store(true, Relaxed);
        self.all_sites().try_for_each(|site| self.fault_plan(site)?.step_clock(ahead_s))
    }

    /// Starts a process other than a site.
    fn start_helper(
        &self,
        name: &str,
        mut command: Command,
        output: &str,
    ) -> Result<Process, Failure> {
        if self.shares_clock.load(Relaxed) {
            self.shim()?.preload(1, &log_dir(1), &mut command)?;
        }
        let output = self.file(output);
        // The file may not exist.
        drop(std::fs::remove_file(&output));
        Process::start(name, &mut under::wrapped(&command)?, &output)
    }

    fn shim(&self) -> Result<&Shim, Failure> {
        let not_loaded =
            || Failure::usage("the fault injection library is not loaded in this deployment");
        self.shim.get().ok_or_else(not_loaded)
    }

    /// Returns a running site's fault plan. Fails if the site has not loaded the library.
    pub fn faults(&self, site: u8) -> Result<SiteFaults, Failure> {
        self.shim()?.faults(site)
    }

    fn admin(&self, site: u8) -> SocketAddr {
        // Sites are numbered from 1 without gaps.
        self.gateway.sites[usize::from(site) - 1].admin
    }

    /// Starts the native simulator with these fault options.
    pub async fn start_channel(&self, faults: &[String]) -> Result<Process, Failure> {
        let mut command = Command::new(loadgen_path()?);
        command.args(["channel", "--config"]).arg(self.file("channel.toml")).args(faults);
        self.start_until_ready("loadgen channel", command, "channel.out").await
    }

    /// Returns the path of a simulator's fault plan. The native simulator's name is
    /// `start_channel`.
    pub fn plan_file(&self, name: &str) -> PathBuf {
        self.file(&format!("{name}.plan"))
    }

    /// Replaces a simulator's fault plan atomically.
    pub fn write_plan(&self, name: &str, faults: &[String]) -> Result<(), Failure> {
        let (path, fresh) = (self.plan_file(name), self.file(&format!("{name}.plan.new")));
        let written = std::fs::write(&fresh, faults.join("\n") + "\n");
        written.and_then(|()| std::fs::rename(&fresh, &path)).map_err(|error| {
            Failure::environment(format_args!("cannot write {}: {error}", path.display()))
        })
    }

    /// Puts a relay between the sites, which must not run yet.
    pub async fn relay(&self, seed: u64) -> Result<Relay, Failure> {
        let routes = self.relay_routes();
        for site in self.all_sites() {
            self.rewrite(site, "peer address of another site", |text| {
                let mut routes = routes.iter().filter(|route| route.from == site);
                let through =
                    |text: String, route: &RelayRoute| redirected(&text, route.to, route.listen);
                routes.try_fold(text.to_owned(), through)
            })?;
        }
        self.start_relay(&routes, CONTROL_PORT, seed, "wan.out").await
    }

    async fn start_relay(
        &self,
        routes: &[RelayRoute],
        control_port: u16,
        seed: u64,
        output: &str,
    ) -> Result<Relay, Failure> {
        let control = loopback(self.base + control_port);
        let mut command = Command::new(loadgen_path()?);
        command.args(["wan", "--control", &control.to_string(), "--seed", &seed.to_string()]);
        routes.iter().for_each(|route| {
            command.arg("--link").arg(route.to_string());
        });
        let process = self.start_until_ready("loadgen wan", command, output).await?;
        Ok(Relay::new(process, control))
    }

    /// Returns a route for each ordered pair of sites, to the peer port that `init` assigned.
    fn relay_routes(&self) -> Vec<RelayRoute> {
        let pairs = self.all_sites().flat_map(|from| {
            self.all_sites().filter(move |to| *to != from).map(move |to| (from, to))
        });
        let route = |(at, (from, to)): (usize, (u8, u8))| {
            let listen = loopback(self.base + RELAY_FIRST + at as u16);
            let target = loopback(self.base + u16::from(to - 1) * SITE_STEP + 1);
            RelayRoute { from, to, listen, target }
        };
        pairs.enumerate().map(route).collect()
    }

    async fn start_until_ready(
        &self,
        name: &str,
        command: Command,
        output: &str,
    ) -> Result<Process, Failure> {
        let process = self.start_helper(name, command, output)?;
        self.patience.expect_running(&process);
        let ready = async || process.printed().lines().any(|line| line.starts_with("ready"));
        self.wait_until(&process, "get ready", ready).await?;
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
        let process = self.pinned(|| Process::start(&name, &mut command, &output))?;
        self.patience.expect_running(&process);
        Ok(process)
    }

    /// Waits until a site is ready.
    pub async fn wait_ready(&self, site: u8, process: &Process) -> Result<(), Failure> {
        self.wait_until(process, "get ready", async || admin::ready(self.admin(site)).await).await
    }

    /// Waits until all channels are up. A site is ready before that, but rejects payments.
    pub async fn wait_channels_up(&self, site: u8, process: &Process) -> Result<(), Failure> {
        let all_up = async || {
            let status = self.status(site).await;
            status.is_some_and(|status| {
                !status.channels.is_empty() && status.channels.iter().all(|channel| channel.up)
            })
        };
        self.wait_until(process, "reach its providers", all_up).await
    }

    /// Returns a site's status, or `None` if the site is down.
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

    /// Returns the site that reports leading each shard, or 0 if there is none.
    pub async fn leaders(&self) -> Vec<u8> {
        let mut leaders = vec![0; self.gateway.shards.into()];
        for site in self.all_sites() {
            let Some(status) = self.status(site).await else { continue };
            for shard in status.shards.iter().filter(|shard| shard.leads()) {
                if let Some(leader) = leaders.get_mut(usize::from(shard.shard)) {
                    *leader = site;
                }
            }
        }
        leaders
    }

    /// Waits until every shard has a leader and, for at most `timeout`, until the sites lead equal
    /// shares. Sites are ready earlier, while the first to start still hand shards over.
    pub async fn wait_balanced(&self, timeout: Duration) -> Result<(), Failure> {
        let sites = self.leading.load(Relaxed).into();
        self.wait_for("the sites to share the shards", async {
            wait_zero(timeout, || async { Some(unbalanced(&self.leaders().await, sites)) }).await;
            self.wait_responsive(1, true).await
        })
        .await
    }

    /// Waits until a site responds. With `needs_leaders`, every shard must have a leader too.
    pub async fn wait_responsive(&self, site: u8, needs_leaders: bool) -> Result<(), Failure> {
        let started = Instant::now();
        while self.status(site).await.is_none()
            || needs_leaders && self.leaders().await.contains(&0)
        {
            if self.is_overdue(started) {
                return Err(Failure::environment(format_args!("site {site} is not ready")));
            }
            tokio::time::sleep(STATUS_AGE / 4).await;
        }
        Ok(())
    }

    /// Runs `payswitch admin`, which must succeed.
    pub async fn run_admin(&self, site: u8, args: &[&str]) -> Result<(), Failure> {
        let started = Instant::now();
        self.spawn_admin(site, args, "admin.out")?.finish(|| self.is_overdue(started)).await
    }

    /// Like [`Self::run_admin`], but returns the command's output.
    pub async fn admin_output(&self, site: u8, args: &[&str]) -> Result<String, Failure> {
        // Concurrent commands must not share a file.
        static SEQUENCE: AtomicU64 = AtomicU64::new(0);
        let output = format!("admin-{}.answer", SEQUENCE.fetch_add(1, Relaxed));
        drop(std::fs::remove_file(self.file(&output)));
        let (mut process, started) = (self.spawn_admin(site, args, &output)?, Instant::now());
        let printed = process.finish(|| self.is_overdue(started)).await.map(|()| process.printed());
        drop(std::fs::remove_file(self.file(&output)));
        printed
    }

    /// Runs `payswitch reconcile`, and returns what it printed, whatever it found.
    pub async fn reconcile(&self, site: u8, args: &[&str]) -> Result<String, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.args(["reconcile", "--config"]).arg(self.site_file(site)).args(args);
        let output = "reconcile.out";
        self.start_helper("payswitch reconcile", command, output)?.wait_exit(READY_TIMEOUT).await?;
        Ok(std::fs::read_to_string(self.file(output)).unwrap_or_default())
    }

    fn spawn_admin(&self, site: u8, args: &[&str], output: &str) -> Result<Process, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.args(["admin", "--config"]).arg(self.site_file(site)).args(args);
        let name = format!("payswitch admin {}", args.join(" "));
        Process::start(&name, &mut under::wrapped(&command)?, &self.file(output))
    }

    /// Waits until the leaders report that no payment or refund is open. Returns how many are open
    /// after `timeout`. This only picks the time for the audit, which trusts no site.
    pub async fn wait_final(&self, timeout: Duration) -> u64 {
        wait_zero(timeout, || self.open_payments()).await
    }

    /// Waits until all events are delivered. Returns how many remain after `timeout`.
    pub async fn wait_delivered(&self, timeout: Duration) -> u64 {
        wait_zero(timeout, || self.undelivered()).await
    }

    /// Waits until a site has booked all that has happened until now, if it keeps books.
    pub async fn wait_booked(&self, site: u8) -> Result<(), Failure> {
        let (started, mut now_ms, mut state) = (Instant::now(), None, "silent".to_owned());
        while started.elapsed() < BOOKS_TIMEOUT {
            if let Some(status) = self.status(site).await {
                let Some(books) = status.books else { return Ok(()) };
                // Use the site's own clock, which a drill may have shifted.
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

    /// Returns the largest number of undelivered events at a site, or `None` if none responds.
    async fn undelivered(&self) -> Option<u64> {
        let mut most = None;
        for site in self.all_sites() {
            let Some(page) = self.metrics(site).await else { continue };
            most = most.max(Some(total(&page, "payswitch_outbox_events")?));
        }
        most
    }

    /// Returns the number of open payments, or `None` if a shard has no leader.
    async fn open_payments(&self) -> Option<u64> {
        let mut open = vec![None; self.gateway.shards.into()];
        for site in self.all_sites() {
            let Some(status) = self.status(site).await else { continue };
            for shard in status.shards.iter().filter(|shard| shard.leads()) {
                *open.get_mut(usize::from(shard.shard))? = Some(shard.open);
            }
        }
        open.into_iter().sum()
    }

    /// Checks every checksum and chain of a site's log.
    pub fn verify_log(&self, site: u8) -> Result<(), Failure> {
        let output = in_own_group(&mut Command::new(&self.payswitch))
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

/// Counts the shards without a leader, or with one that leads more than its share.
fn unbalanced(leaders: &[u8], sites: usize) -> u64 {
    let led_by = |site: u8| leaders.iter().filter(|leader| **leader == site).count();
    let share = leaders.len().div_ceil(sites);
    leaders.iter().filter(|leader| **leader == 0 || led_by(**leader) > share).count() as u64
}

/// Polls `left` until it returns 0 twice in a row. Returns the remaining count after `timeout`.
async fn wait_zero<F: Future<Output = Option<u64>>>(
    timeout: Duration,
    left: impl Fn() -> F,
) -> u64 {
    let started = Instant::now();
    let mut zeros = 0;
    loop {
        let now = left().await;
        zeros = if now == Some(0) { zeros + 1 } else { 0 };
        // A single response may be stale.
        if zeros == 2 || started.elapsed() > timeout {
            return now.unwrap_or(1);
        }
        tokio::time::sleep(STATUS_AGE).await;
    }
}

/// Reports wrong usage, unless `init` says that the environment is at fault, such as a full disk.
fn init_failure(code: Option<i32>, stderr: &[u8]) -> Failure {
    let exit = if code == Some(Exit::Usage as i32) { Exit::Usage } else { Exit::Environment };
    Failure::new(exit, String::from_utf8_lossy(stderr).trim())
}

/// Replaces site `to`'s peer address in a configuration. `None` unless it occurs exactly once.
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

/// Returns a site's log directory, relative to the deployment's folder.
fn log_dir(site: u8) -> PathBuf {
    PathBuf::from(format!("data/site-{site}/worker-0"))
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn loadgen_path() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| {
        Failure::environment(format_args!("cannot find the path of loadgen: {error}"))
    })
}

/// Whether the hundred ports from `base` on are free now, as far as a deployment uses them.
pub fn ports_are_free(base: u16, sites: u8) -> bool {
    let free = |port: u16| {
        UdpSocket::bind(loopback(port)).is_ok() && TcpListener::bind(loopback(port)).is_ok()
    };
    let of_site = || SITE_PORTS.into_iter().chain(provider_relay::PORTS);
    (0..u16::from(sites))
        .flat_map(|site| of_site().map(move |port| site * SITE_STEP + port))
        .chain(RELAY_FIRST..RELAY_FIRST + RELAY_PORTS)
        .chain([CHANNEL_PORT, CONTROL_PORT, provider_relay::CONTROL_PORT])
        .chain(providers::ports().flat_map(|(_, offsets)| offsets))
        .all(|offset| base.checked_add(offset).is_some_and(free))
}

/// The first of a hundred ports that are free now.
fn free_ports(sites: u8) -> Result<u16, Failure> {
    // Stay below Linux's ephemeral ports, which could be taken between this check and their use.
    let first = (std::process::id() % 120) as u16 * 100;
    (0..120_u16)
        .map(|step| 20_000 + (first + step * 100) % 12_000)
        .find(|base| ports_are_free(*base, sites))
        .ok_or_else(|| Failure::environment("no free ports between 20000 and 32000"))
}
