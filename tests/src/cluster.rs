use loadgen_cluster::Setup;

use crate::{Deployment, Process, done};

pub struct Cluster {
    /// Dropped first, so that no site outlives its files and ports.
    running: Vec<Option<Process>>,
    /// The files, and the channel.
    pub deployment: Deployment,
}

impl Cluster {
    pub fn init(sites: u8, merchants: u32) -> Self {
        Self::of(Setup { founders: sites, merchants, ..Setup::default() })
    }

    pub fn of(setup: Setup) -> Self {
        let deployment = Deployment::of(setup);
        Self { running: (0..deployment.sites).map(|_| None).collect(), deployment }
    }

    /// For tests that wait for failback: the return of a shard's leadership to its preferred site.
    /// That takes 12.5 election timeouts, so this shortens them, at the price of an election after
    /// a stall of half a second.
    pub fn with_fast_failback(self) -> Self {
        self.deployment.set("replication.election_ms", 500);
        self
    }

    /// Running sites and their channel.
    pub fn serving(sites: u8, merchants: u32) -> (Self, Process) {
        Self::init(sites, merchants).serve()
    }

    /// Starts the channel and all sites.
    pub fn serve(mut self) -> (Self, Process) {
        let channel = self.deployment.channel(&[]);
        self.start();
        (self, channel)
    }

    pub fn sites(&self) -> std::ops::RangeInclusive<u8> {
        1..=self.deployment.sites
    }

    pub fn start(&mut self) {
        for site in self.sites() {
            self.start_site(site);
        }
        for site in self.sites() {
            self.wait_ready(site);
        }
    }

    pub fn start_site(&mut self, site: u8) {
        self.running[usize::from(site) - 1] = Some(self.deployment.start_site(site));
    }

    /// Starts a site and waits until it is ready.
    pub fn bring_up(&mut self, site: u8) {
        self.start_site(site);
        self.wait_ready(site);
    }

    pub fn wait_ready(&mut self, site: u8) {
        let process = self.running[usize::from(site) - 1].as_mut().expect("the site runs");
        self.deployment.wait_ready(site, process);
    }

    pub fn process(&mut self, site: u8) -> &mut Process {
        self.running[usize::from(site) - 1].as_mut().expect("the site runs")
    }

    pub fn kill(&mut self, site: u8) {
        self.running[usize::from(site) - 1].take().expect("the site runs").kill();
    }

    pub fn stop(&mut self, site: u8) {
        let status = self.running[usize::from(site) - 1].take().expect("the site runs").stop();
        assert!(status.success(), "{status}");
    }

    /// Restarts a site with the current build.
    pub fn upgrade(&mut self, site: u8) {
        self.stop(site);
        self.deployment.inner.set_earlier(site, false);
        self.bring_up(site);
    }

    pub fn status(&self, site: u8) -> serde_json::Value {
        self.deployment.site_status(site).unwrap_or_default()
    }

    /// Returns a shard's leader as the site `observer` sees it, or 0 if there is none.
    pub fn leader(&self, observer: u8, shard: u16) -> u8 {
        let status = self.status(observer);
        status["shards"][usize::from(shard)]["leader"].as_u64().unwrap_or(0) as u8
    }

    /// Waits until `observer` follows another leader than `lost`. A failure shows the survivors'
    /// status, which tells endless elections from a lost link and from a site that has exited.
    pub fn wait_failover(&self, observer: u8, shard: u16, lost: u8) {
        let is_over = || ![0, lost].contains(&self.leader(observer, shard));
        let wait = || crate::wait_until("another site leads", is_over);
        if let Err(panic) = std::panic::catch_unwind(std::panic::AssertUnwindSafe(wait)) {
            for site in self.sites().filter(|site| *site != lost) {
                eprintln!("site {site}: {}", self.status(site));
            }
            std::panic::resume_unwind(panic);
        }
    }

    /// Hands a shard over, and waits until all sites know its new leader.
    pub fn transfer(&self, shard: u16, to: u8) {
        crate::wait_until("the shard has moved", || {
            self.deployment.admin_line(&format!("transfer {shard} {to}"));
            self.sites().all(|site| self.leader(site, shard) == to)
        });
    }

    /// Counts the shards that each site leads, as `observer` sees it. The index is the site ID, and
    /// index 0 counts the shards without a leader.
    pub fn leads(&self, observer: u8) -> Vec<usize> {
        let mut counts = vec![0; usize::from(self.deployment.sites) + 1];
        let status = self.status(observer);
        for shard in status["shards"].as_array().into_iter().flatten() {
            counts[shard["leader"].as_u64().unwrap_or(0) as usize] += 1;
        }
        counts
    }

    /// Runs `payswitch admin`, which must succeed.
    pub fn admin(&self, site: u8, args: &[&str]) -> String {
        done(&self.deployment.configured(site, "admin", args))
    }
}
