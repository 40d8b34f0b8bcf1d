//! Whole deployments on loopback for the system tests: real binaries, sockets and files, which end
//! with the test.
//!
//! They know the product only from outside: its command lines, files and ports. Files, processes
//! and faults are those of the load generator's deployments.
#![allow(missing_docs)] // Reason: test helpers, whose names say what they do.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use loadgen_cluster::{self as product, Setup, SiteFaults};

pub mod caller;
pub mod cluster;
mod commands;
pub mod example;
pub mod gateway;
pub mod http;
pub mod openapi;
mod ports;
mod process;
mod settings;
mod tools;
mod wait;
mod wallet;

pub use caller::Caller;
pub use commands::json_of;
pub use ports::Ports;
pub use process::{Process, signal};
pub use settings::Settings;
pub use tools::{browser, last_release, nginx, node, python};
pub use wait::{wait_for, wait_until};
pub use wallet::{Provider, Wallet};

/// The folder of the binaries, which are built first unless they are up to date, or
/// `PAYSWITCH_TEST_PROGRAMS` names one that has them.
pub fn binaries() -> &'static Path {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    DIR.get_or_init(|| {
        if let Some(dir) = std::env::var_os("PAYSWITCH_TEST_PROGRAMS") {
            return dir.into();
        }
        cargo(&["build", "-p", "switch", "-p", "loadgen", "--bins"]);
        profile_dir()
    })
}

/// A test program lies below target/PROFILE, at a depth that cargo does not promise.
fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("the test knows its own path");
    let is_profile = |dir: &&Path| dir.ends_with("debug") || dir.ends_with("release");
    exe.ancestors().find(is_profile).expect("a target folder").to_owned()
}

/// Builds something with the profile of this test, and returns cargo's messages.
pub fn cargo(args: &[&str]) -> Vec<serde_json::Value> {
    let mut build = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    build.args(args).args(["--quiet", "--message-format=json-render-diagnostics"]);
    build.args(profile_dir().ends_with("release").then_some("--release"));
    // tests/runner may set this, and it would make cargo rebuild most libraries.
    build.env_remove("RUSTC_BOOTSTRAP").current_dir(env!("CARGO_MANIFEST_DIR"));
    let built = build.stderr(Stdio::inherit()).output().expect("cargo runs");
    assert!(built.status.success(), "cargo {args:?} failed");
    serde_json::Deserializer::from_slice(&built.stdout).into_iter().flatten().collect()
}

/// The port offset that `payswitch init` gives to the HTTP API server.
const HTTP_PORT: u16 = 6;

/// Small log sizes, with which 255 batches fill a segment. With production's, a site writes 192
/// MiB.
const SMALL_LOG: [(&str, u32); 4] = [
    ("log.segment_mib", 1),
    ("log.batch_max_kib", 64),
    ("log.reserve_mib", 8),
    ("worker.block_max_bytes", 32_768),
];

/// Long timeouts, so that a stalled host causes no overload, dead gateway, dead channel or
/// PROCESSING response. A test of that state sets its own wait, as [`Caller::impatient`] does.
const LONG_TIMEOUTS: [(&str, u32); 4] = [
    ("engine.sync_wait_ms", 25_000),
    ("worker.queue_delay_max_ms", 10_000),
    ("gateway.idle_timeout_ms", 60_000),
    ("channels[0].reply_timeout_ms", 3_000),
];

/// Long enough that a stalled host causes no election. The first election takes this long, but a
/// killed site is detected at once. See also [`cluster::Cluster::with_fast_failback`].
const ELECTION_MS: u32 = 1_500;

/// Sites with one simulated channel. Settings apply to all sites. Other methods that name no site
/// are about the first.
pub struct Deployment {
    inner: product::Deployment,
    ports: Ports,
    sites: u8,
    has_channel: AtomicBool,
    clock: OnceLock<SiteFaults>,
    ahead_ms: AtomicI64,
}

impl Deployment {
    pub fn init(merchants: u32) -> Self {
        Self::of(Setup { founders: 1, merchants, ..Setup::default() })
    }

    /// A running site and its channel.
    pub fn serving(merchants: u32) -> (Self, Process, Process) {
        let deployment = Self::init(merchants);
        let channel = deployment.channel(&[]);
        let switch = deployment.serve();
        (deployment, channel, switch)
    }

    /// Creates a deployment from `setup`, but chooses the binaries and ports itself.
    pub fn of(setup: Setup) -> Self {
        let (ports, sites) = (Ports::reserve(), setup.founders + setup.spares);
        let (payswitch, port_base) = (binaries().join("payswitch"), Some(ports.base));
        let inner = product::Deployment::init(Setup { payswitch, port_base, ..setup }).unwrap();
        let (has_channel, clock, ahead_ms) = Default::default();
        let deployment = Self { inner, ports, sites, has_channel, clock, ahead_ms };
        for (key, value) in SMALL_LOG.into_iter().chain(LONG_TIMEOUTS) {
            deployment.set(key, value);
        }
        if sites > 1 {
            deployment.set("replication.election_ms", ELECTION_MS);
        } else if !deployment.site(1).get("http.threads").is_null() {
            // Tests count the HTTP API server's connections, which would follow the machine's
            // cores.
            deployment.set("http.threads", 1);
        }
        deployment
    }

    /// Restores the default sizes of segments, batches, blocks and the reserve.
    pub fn with_production_log(self) -> Self {
        for (key, _) in SMALL_LOG {
            self.unset(key);
        }
        self
    }

    /// The configuration of one site.
    pub fn site(&self, site: u8) -> Settings {
        Settings::of([self.site_file(site)])
    }

    /// The configurations of all sites.
    pub fn all_sites(&self) -> Settings {
        Settings::of((1..=self.sites).map(|site| self.site_file(site)))
    }

    /// Any TOML file of the deployment.
    pub fn settings(&self, name: &str) -> Settings {
        Settings::of([self.file(name)])
    }

    pub fn set(&self, key: &str, value: impl Into<serde_json::Value>) -> &Self {
        self.all_sites().set(key, value);
        self
    }

    pub fn unset(&self, key: &str) -> &Self {
        self.all_sites().unset(key);
        self
    }

    /// Appends whole tables.
    pub fn add(&self, tables: &str) -> &Self {
        self.all_sites().add(tables);
        self
    }

    pub fn site_file(&self, site: u8) -> PathBuf {
        self.inner.site_file(site)
    }

    pub fn log_dir(&self) -> PathBuf {
        self.inner.log_dir(1)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.inner.file(name)
    }

    /// As [`Self::file`], for a command line.
    pub fn path(&self, name: &str) -> String {
        self.file(name).to_str().expect("a UTF-8 path").to_owned()
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).expect(name)
    }

    /// A new file is private, as keys must be.
    pub fn write(&self, name: &str, content: &str) {
        let mut options = std::fs::File::options();
        let file =
            options.write(true).create(true).truncate(true).mode(0o600).open(self.file(name));
        file.and_then(|mut file| file.write_all(content.as_bytes())).expect(name);
    }

    pub fn config(&self) -> toml::Table {
        self.site_config(1)
    }

    pub fn site_config(&self, site: u8) -> toml::Table {
        std::fs::read_to_string(self.site_file(site))
            .expect("a configuration")
            .parse()
            .expect("TOML")
    }

    /// Replaces text, for what [`Self::set`] cannot express.
    pub fn edit(&self, from: &str, to: &str) {
        self.edit_site(1, from, to);
    }

    pub fn edit_site(&self, site: u8, from: &str, to: &str) {
        let change = |text: &str| text.contains(from).then(|| text.replacen(from, to, 1));
        self.inner.rewrite(site, from, change).unwrap();
    }

    /// An address of the configuration, for example `("gateway", "listen")`.
    pub fn address(&self, section: &str, key: &str) -> String {
        self.config()[section][key].as_str().expect("an address").to_owned()
    }

    pub fn admin_address(&self, site: u8) -> String {
        self.site(site).text("admin.listen")
    }

    pub fn port_base(&self) -> u16 {
        self.ports.base
    }

    /// The address at an offset from the deployment's first port.
    pub fn local(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.ports.base + offset)
    }

    pub fn without_channel(&self) {
        self.has_channel.store(false, Ordering::Relaxed);
    }

    /// Enables fault injection in sites that start from now on. Returns site 1's controls.
    pub fn with_faults(&self) -> SiteFaults {
        self.inner.install_shim().and_then(|()| self.inner.fault_plan(1)).unwrap()
    }

    /// Sets the only names that switches with the fault library can resolve, with their addresses.
    pub fn set_dns(&self, table: &[(&str, &str)]) {
        let lines: String = table.iter().map(|(name, at)| format!("{name} {at}\n")).collect();
        let (path, fresh) = (self.file("names"), self.file("names.new"));
        std::fs::write(&fresh, lines).expect("writable");
        std::fs::rename(fresh, path).expect("writable");
    }

    /// Starts the switch and waits until it is ready and reaches its channel, if that runs.
    pub fn serve(&self) -> Process {
        self.ready(self.start_switch())
    }

    pub fn ready(&self, mut process: Process) -> Process {
        self.wait_ready(1, &mut process);
        process
    }

    fn wait_ready(&self, site: u8, process: &mut Process) {
        let admin = self.admin_address(site);
        let has_channel = self.has_channel.load(Ordering::Relaxed);
        // Without a channel it takes no payments.
        let path = if has_channel { "/ready" } else { "/ready?for=queries" };
        let is_linked = !has_channel || self.is_witness(site);
        let is_ready = |path| http::get(&admin, path).is_ok_and(|reply| reply.status == 200);
        // After a restore it takes none until the test resumes it.
        let is_held = || self.site_status(site).is_ok_and(|it| it["restore"]["held"] == true);
        process.wait_ready(|_| {
            (is_ready(path) || is_ready("/ready?for=queries") && is_held())
                && (is_linked || self.is_linked(site))
        });
    }

    pub fn is_witness(&self, site: u8) -> bool {
        let config = self.site_config(1);
        let sites = config.get("sites").and_then(toml::Value::as_array);
        let entry = sites.and_then(|sites| sites.get(usize::from(site) - 1));
        entry.is_some_and(|entry| {
            entry.get("witness").and_then(toml::Value::as_bool).unwrap_or_default()
        })
    }

    pub fn start_switch(&self) -> Process {
        self.start_site(1)
    }

    pub fn start_site(&self, site: u8) -> Process {
        let output = if site == 1 { "switch.out".into() } else { format!("switch-{site}.out") };
        Process::start("payswitch serve", self.site_command(site), &self.file(&output))
    }

    pub fn site_command(&self, site: u8) -> Command {
        let mut command = self.inner.site_command(site).unwrap();
        command.env("PAYSWITCH_FAULT_NAMES", self.file("names"));
        command
    }

    pub fn status(&self) -> std::io::Result<serde_json::Value> {
        self.site_status(1)
    }

    /// Returns a site's status, which reflects all that the site did before this call.
    pub fn site_status(&self, site: u8) -> std::io::Result<serde_json::Value> {
        wait::fresh_status(&self.admin_address(site))
    }

    /// Returns a numeric status field of each shard, or nothing if the site does not respond.
    pub fn of_shards(&self, site: u8, key: &str) -> Vec<u64> {
        let status = self.site_status(site).unwrap_or_default();
        let shards = status["shards"].as_array().into_iter().flatten();
        shards.map(|shard| shard[key].as_u64().expect(key)).collect()
    }

    /// Sums a status field over all shards. The site must respond.
    #[track_caller]
    pub fn total(&self, site: u8, key: &str) -> u64 {
        self.of_shards(site, key).into_iter().reduce(|sum, it| sum + it).expect("a status")
    }

    /// A metric without labels but the site's.
    pub fn metric(&self, name: &str) -> u64 {
        self.site_metric(1, name)
    }

    /// As [`Self::metric`], for a metric in seconds.
    pub fn seconds(&self, name: &str) -> f64 {
        self.sample(1, name, "site=\"1\"").parse().expect("a number")
    }

    pub fn site_metric(&self, site: u8, name: &str) -> u64 {
        parse_integer(&self.sample(site, name, &format!("site=\"{site}\"")))
    }

    /// As [`Self::metric`], with one more label, for example `op="pay"`.
    pub fn labelled_metric(&self, name: &str, label: &str) -> u64 {
        parse_integer(&self.sample(1, name, &format!("site=\"1\",{label}")))
    }

    pub fn metrics(&self, site: u8) -> String {
        // Gauges come from the same sample.
        drop(self.site_status(site));
        self.scrape(site)
    }

    fn scrape(&self, site: u8) -> String {
        http::get(&self.admin_address(site), "/metrics").expect("the admin port responds").body
    }

    /// A raised alarm of this name.
    pub fn alarm(&self, name: &str) -> Option<serde_json::Value> {
        let status = self.status().expect("a status");
        status["alarms"].as_array()?.iter().find(|alarm| alarm["name"] == name).cloned()
    }

    #[track_caller]
    pub fn wait_alarm(&self, name: &str, is_raised: bool) {
        wait_until(&format!("{name} is raised: {is_raised}"), || {
            self.alarm(name).is_some() == is_raised
        });
    }

    fn sample(&self, site: u8, name: &str, labels: &str) -> String {
        // The site's plain counters are not sampled, and tests read them in long loops.
        let is_live = name.ends_with("_total") && !labels.contains(',');
        let page = if is_live { self.scrape(site) } else { self.metrics(site) };
        let prefix = format!("payswitch_{name}{{{labels}}} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap_or_else(|| panic!("no metric {name} in:\n{page}")).to_owned()
    }

    /// Waits until a site has booked all that is final at a time. Since the site's own clock and
    /// log must get there, tests also use this to give an unwanted action time to happen.
    pub fn wait_booked(&self, site: u8, time_ms: u64) {
        wait_until("the books are complete", || {
            self.site_status(site).is_ok_and(|it| it["books"]["as_of"].as_u64() > Some(time_ms))
        });
    }

    pub fn channel_is_up(&self) -> bool {
        self.is_linked(1)
    }

    fn is_linked(&self, site: u8) -> bool {
        self.site_status(site).is_ok_and(|status| status["channels"][0]["up"] == true)
    }

    pub fn start_loadgen(&self, output: &str, args: &[&str]) -> Process {
        let mut command = self.program("loadgen");
        command.args(args);
        Process::start("loadgen", command, &self.file(output))
    }

    /// Starts `loadgen` and waits until it says that it is ready.
    pub fn loadgen_ready(&self, output: &str, args: &[&str]) -> Process {
        // Discard the output of an earlier process.
        drop(std::fs::remove_file(self.file(output)));
        let mut process = self.start_loadgen(output, args);
        process.wait_ready(|process| process.printed().contains("ready"));
        process
    }

    /// Starts a stub in place of the switch, which responds to everything at once and allows
    /// `window` requests in flight per connection.
    pub fn null(&self, window: u32) -> Process {
        let config = self.path("site-1.toml");
        let args = ["null", "--config", &config, "--window", &window.to_string()];
        self.loadgen_ready("null.out", &args)
    }

    /// Starts the simulated channel.
    pub fn channel(&self, args: &[&str]) -> Process {
        self.has_channel.store(true, Ordering::Relaxed);
        let all = ["channel", "--config", &self.path("channel.toml")];
        self.loadgen_ready("channel.out", &[&all, args].concat())
    }

    /// Starts `payswitch http` beside several sites.
    pub fn start_api_server(&self) -> Process {
        let mut command = self.program("payswitch");
        command.args(["http", "--config"]).arg(self.file("http.toml"));
        Process::start("payswitch http", command, &self.file("http.out"))
    }

    /// Starts `payswitch http`, and waits until it is ready.
    pub fn api_server(&self) -> Process {
        let mut process = self.start_api_server();
        let address = self.http_address();
        process
            .wait_ready(|_| http::get(&address, "/ready").is_ok_and(|reply| reply.status == 200));
        process
    }

    pub fn http_address(&self) -> String {
        self.local(HTTP_PORT)
    }
}

fn parse_integer(value: &str) -> u64 {
    value.parse().expect("a whole number")
}

pub fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Asserts that a process exited with `code`, and that its output contains `part`.
#[track_caller]
pub fn assert_fails(output: &Output, code: i32, part: &str) {
    let (status, printed) = (output.status, text(output));
    assert!(status.code() == Some(code) && printed.contains(part), "{status}: {printed}");
}

/// Asserts that a process succeeded, and returns its stdout and stderr.
#[track_caller]
pub fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}
