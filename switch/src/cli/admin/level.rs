//! `payswitch admin level`: requests the next format level and waits until all shards have it.

use std::io::Write;
use std::time::{Duration, Instant};

use super::{Exit, Failure, Screen};
use crate::admin::api::{Done, RaiseRequest, Status};
use crate::admin::client::Client;

/// How long the other shards may take to follow.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// Raises the level of all shards.
pub(super) fn raise<W: Write>(screen: &mut Screen<'_, W>, client: &Client) -> Result<(), Failure> {
    let done: Done = client.post("/v1/level/raise", &RaiseRequest {})?;
    let started = Instant::now();
    loop {
        let status: Status = client.get("/status")?;
        // The status may be older than the response, and show no shard at the new level yet.
        let levels = status.shards.iter().map(|shard| shard.level);
        let level = levels.fold(status.level.possible, u16::max);
        let behind = status.shards.iter().filter(|shard| shard.level < level);
        let behind: Vec<_> = behind.map(|shard| shard.shard.to_string()).collect();
        if behind.is_empty() {
            return screen.done(&done);
        }
        if started.elapsed() > FOLLOW_TIMEOUT {
            let text = format!(
                "{}; shards {} are still at the old level, and will be raised once they have a \
                 leader",
                done.done,
                behind.join(", ")
            );
            return Err(Failure::new(Exit::Failed, text));
        }
        std::thread::sleep(POLL);
    }
}
