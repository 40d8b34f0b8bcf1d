//! Lets the worker sleep as a task, so that the peer connections can run on its thread.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::{Exchange, WakeOn};

/// The asynchronous form of [`Exchange::park`]. Both descriptors are edge-triggered, so neither is
/// ever read.
pub struct Sleeper {
    event: AsyncFd<OwnedFd>,
    /// The runtime's timers count whole milliseconds, which is longer than a log write.
    timer: AsyncFd<OwnedFd>,
    /// Most sleeps end early and resume with the same deadline, which needs no system call.
    armed_us: Option<u64>,
    exchange: Arc<Exchange>,
}

impl Sleeper {
    /// From now on, packets wake only this sleeper.
    ///
    /// # Errors
    /// The process has no descriptor left.
    pub fn new(exchange: Arc<Exchange>) -> io::Result<Self> {
        let timer = register(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?)?;
        let event = register(exchange.notify.as_fd().try_clone_to_owned()?)?;
        exchange.packet_wake.get_or_init(tokio::sync::Notify::new);
        Ok(Self { event, timer, armed_us: None, exchange })
    }

    /// Sleeps until a packet or other input for `wake_on` arrives, the log reports, or the timeout
    /// ends. With input already waiting, it only lets the other tasks run.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn sleep(&mut self, now_us: u64, timeout_us: u64, wake_on: WakeOn) -> io::Result<()> {
        if timeout_us == 0 || !self.exchange.prepare_sleep(wake_on.max(WakeOn::Packets)) {
            tokio::task::yield_now().await;
            return Ok(());
        }
        self.arm(now_us, timeout_us)?;
        tokio::select! {
            biased;
            ready = self.event.readable() => {
                ready?.clear_ready();
                self.exchange.notify.rearm();
            }
            ready = self.timer.readable() => {
                ready?.clear_ready();
                self.armed_us = None;
            }
            () = packet(&self.exchange) => {}
        }
        self.exchange.wake_on.store(WakeOn::Nothing as u8, Ordering::Relaxed);
        Ok(())
    }

    fn arm(&mut self, now_us: u64, timeout_us: u64) -> io::Result<()> {
        let due_us = now_us + timeout_us;
        if self.armed_us.replace(due_us) != Some(due_us) {
            let (tv_sec, us) = (timeout_us as i64 / 1_000_000, timeout_us as i64 % 1_000_000);
            let it_value = Timespec { tv_sec, tv_nsec: us * 1_000 };
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        }
        Ok(())
    }
}

#[expect(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
fn register(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the result owns the descriptor, and nothing here replaces it.
    Ok(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?)
}

async fn packet(exchange: &Exchange) {
    // A notification may be left over from a packet that the last turn has taken.
    while let Some(wake) = exchange.packet_wake.get().filter(|_| exchange.packets.is_empty()) {
        wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use storage::Notify;

    use super::*;
    use crate::queues::exchange::Packet;

    const HOUR_US: u64 = 3_600_000_000;

    fn sleeper() -> (Sleeper, Arc<Exchange>) {
        let exchange = Arc::new(Exchange::new(4, Notify::new().unwrap(), Arc::default()));
        (Sleeper::new(Arc::clone(&exchange)).unwrap(), exchange)
    }

    async fn ends(sleep: impl Future<Output = io::Result<()>>) {
        tokio::time::timeout(Duration::from_secs(30), sleep).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn each_kind_of_input_ends_exactly_one_sleep() {
        let (mut sleeper, exchange) = sleeper();
        let inputs: [fn(&Exchange); 3] = [
            Exchange::wake,
            |it| assert!(it.push(it.batch()).is_ok()),
            |it| assert!(it.push_packet(Packet { from: 2, bytes: "x".into() }).is_ok()),
        ];
        for input in inputs.repeat(3) {
            let mut sleep = std::pin::pin!(sleeper.sleep(0, HOUR_US, WakeOn::All));
            assert!(tokio::time::timeout(Duration::from_millis(2), &mut sleep).await.is_err());
            input(&exchange);
            ends(sleep).await;
            drop((exchange.pop(), exchange.pop_packet()));
        }
    }

    #[tokio::test]
    async fn a_deadline_survives_an_early_wake_up_and_can_be_used_again() {
        let (mut sleeper, exchange) = sleeper();
        exchange.wake();
        for _ in 0..4 {
            ends(sleeper.sleep(0, 300, WakeOn::All)).await;
        }
    }

    #[tokio::test]
    async fn a_worker_with_waiting_input_lets_other_tasks_run() {
        let (mut sleeper, exchange) = sleeper();
        assert!(exchange.push(exchange.batch()).is_ok());
        let other = tokio::spawn(async {});
        ends(sleeper.sleep(0, HOUR_US, WakeOn::All)).await;
        assert!(other.is_finished());
    }
}
