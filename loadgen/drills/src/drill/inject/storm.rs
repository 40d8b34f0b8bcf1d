//! Storms of connections, leadership transfers and load.

use super::super::script::{Fault, Script};
use super::certificates::fetch_certificate;
use super::evidence;
use loadgen_common::config::GatewayFile;
use loadgen_common::{Exit, Failure, on_runtime};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Connections that are being made at the same time.
const CONCURRENCY: usize = 16;
/// The pause between two leadership transfers.
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);

impl Script<'_> {
    /// Connects from a separate thread, so that the storm does not delay the load.
    pub(super) async fn reconnect(&self, hold: Duration) -> Result<Fault, Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let file = self.stage.deployment.file("gateway.toml");
        let mut fault = self.begin(0, "gateways connect and disconnect").await;
        let storm = std::thread::Builder::new()
            .name("reconnect-storm".to_owned())
            .spawn(move || storm(&GatewayFile::load(&file)?, &stopped))
            .map_err(|error| {
                Failure::environment(format_args!("cannot start a thread: {error}"))
            })?;
        tokio::time::sleep(hold).await;
        stop.store(true, Ordering::Relaxed);
        while !storm.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let ended =
            storm.join().map_err(|_| Failure::environment("the reconnect thread panicked"))?;
        let (made, rejected) = ended?;
        fault.what = format!("{made} connections made, {rejected} refused");
        self.end(&mut fault, "reconnects stop");
        match made {
            0 => Err(Failure::new(
                Exit::Invalid,
                "no connection succeeded during the reconnect storm",
            )),
            _ => Ok(fault),
        }
    }

    pub(super) async fn transfers(&self, hold: Duration) -> Result<Fault, Failure> {
        let (deployment, session) = (&self.stage.deployment, &self.stage.session);
        let mut fault = self.begin(0, "leadership transfers start").await;
        let noticed = session.leader_changes();
        let (until, mut done, mut rejected) = (Instant::now() + hold, 0_u32, 0_u32);
        let sites = u64::from(deployment.sites().count() as u8);
        for turn in 0_u64.. {
            if Instant::now() >= until {
                break;
            }
            let shard = turn % u64::from(deployment.gateway.shards);
            let leaders = deployment.leaders().await;
            let leader = leaders.get(shard as usize).copied().unwrap_or(0);
            let to = (u64::from(leader) + self.draw(sites - 1)) % sites + 1;
            let args = ["transfer", &shard.to_string(), &to.to_string()];
            // A shard rejects a transfer while another is in progress.
            match deployment.run_admin(leader.max(1), &args).await {
                Ok(()) => done += 1,
                Err(_) => rejected += 1,
            }
            tokio::time::sleep(TRANSFER_PAUSE).await;
        }
        let noticed = session.leader_changes().saturating_sub(noticed);
        fault.what = format!(
            "{done} leadership transfers, {rejected} rejected, {noticed} leader changes seen by \
             clients"
        );
        self.end(&mut fault, "shards return to their preferred leaders");
        match (done, noticed) {
            (0, _) => Err(evidence::no_effect("no leadership transfer succeeded")),
            (_, 0) => Err(evidence::no_effect("no gateway saw a leader change")),
            _ => Ok(fault),
        }
    }

    /// Only records the fault: the phase's schedule already contains the extra load.
    pub(super) async fn load(&self, times: f64, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(0, format!("{times} times the load")).await;
        tokio::time::sleep(hold).await;
        self.end(&mut fault, "the load is back to normal");
        Ok(fault)
    }
}

/// Connects repeatedly until `stop` is set. Returns how many connections succeeded and failed.
fn storm(gateway: &GatewayFile, stop: &AtomicBool) -> Result<(u64, u64), Failure> {
    on_runtime(async {
        let counts = Rc::new((Cell::new(0_u64), Cell::new(0_u64)));
        let next = Cell::new(0_usize);
        let mut workers = tokio::task::JoinSet::new();
        while !stop.load(Ordering::Relaxed) {
            while workers.len() < CONCURRENCY {
                let site = next.get() % gateway.sites.len();
                next.set(next.get() + 1);
                let (connecting, counts) = (fetch_certificate(gateway, site)?, Rc::clone(&counts));
                workers.spawn_local(async move {
                    let count = if connecting.await.is_ok() { &counts.0 } else { &counts.1 };
                    count.set(count.get() + 1);
                });
            }
            workers.join_next().await;
        }
        workers.shutdown().await;
        Ok((counts.0.get(), counts.1.get()))
    })
}
