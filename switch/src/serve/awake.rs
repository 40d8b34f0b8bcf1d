//! Keeps idle cores from halting while the site is busy.
//!
//! A payment wakes a sleeping thread some six times, and the halted core of a virtual machine takes
//! tens of microseconds to resume. While a process holds `/dev/cpu_dma_latency` open with 0 in it,
//! idle cores spin in the kernel. That costs power, so it is done under load only.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use crate::metrics::Metrics;

pub(super) const DEVICE: &str = "/dev/cpu_dma_latency";
const PERIOD_MS: u64 = 250;
/// The number of periods below the rate after which the cores may sleep again.
const QUIET_PERIODS: u32 = 8;
/// The approximate log bytes of one payment. Other sites' payments show only in the log.
const PAYMENT_BYTES: u64 = 175;
/// A log write counts as this many requests. A few clients that wait for each response send few
/// requests, but each of those wakes every thread on its path.
const REQUESTS_PER_WRITE: u64 = 8;

/// Holds the device open at `min_rate` requests per second or more. Returns if that fails.
pub(super) async fn keep(device: &Path, min_rate: u32, metrics: Arc<Metrics>) {
    if min_rate == 0 {
        return;
    }
    let counters = || {
        let logged = metrics.log_written_bytes.value() / PAYMENT_BYTES;
        [metrics.requests.sum(), logged, metrics.batches.value() * REQUESTS_PER_WRITE]
    };
    let (mut counted, mut quiet, mut held) = (counters(), 0, None);
    loop {
        tokio::time::sleep(Duration::from_millis(PERIOD_MS)).await;
        let before = std::mem::replace(&mut counted, counters());
        let delta = counted.iter().zip(before).map(|(now, before)| now - before).fold(0, u64::max);
        let is_busy = delta * 1_000 >= u64::from(min_rate) * PERIOD_MS;
        quiet = if is_busy { 0 } else { QUIET_PERIODS.min(quiet + 1) };
        if quiet == QUIET_PERIODS {
            held = None;
        } else if is_busy && held.is_none() {
            let file = File::options().write(true).open(device);
            match file.and_then(|mut file| file.write_all(&0_i32.to_ne_bytes()).map(|()| file)) {
                Ok(file) => held = Some(file),
                Err(error) => {
                    return info!(
                        "cannot keep idle CPU cores awake, which may add latency: {}: {error}",
                        device.display()
                    );
                }
            }
        }
        metrics.cores_awake.set(held.is_some().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::testing::eventually_async;

    #[tokio::test]
    async fn the_device_is_held_under_load_only() {
        is_held_during(|metrics| metrics.log_written_bytes.add(1_000 * PAYMENT_BYTES)).await;
    }

    #[tokio::test]
    async fn many_small_writes_are_load() {
        is_held_during(|metrics| metrics.batches.add(100)).await;
    }

    async fn is_held_during(load: fn(&Metrics)) {
        let device = tempfile::NamedTempFile::new().unwrap();
        let metrics = Arc::new(Metrics::sized(1, 1, []));
        let watch = async {
            eventually_async("it is held", || {
                load(&metrics);
                metrics.cores_awake.value() == 1
            })
            .await;
            assert_eq!(std::fs::read(device.path()).unwrap(), [0; 4]);
            eventually_async("it is let go", || metrics.cores_awake.value() == 0).await;
        };
        tokio::select! {
            () = keep(device.path(), 100, Arc::clone(&metrics)) => panic!("it has ended"),
            () = watch => {}
        }
    }
}
