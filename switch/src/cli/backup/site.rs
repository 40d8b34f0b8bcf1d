//! Reads what a backup needs from the running site, through the admin API: each shard's log
//! position, and rows of the history.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::admin::client::{Client, ClientError};
use crate::admin::cluster::backup::{POSITIONS, Positions, rows_path};
use crate::backup::{Error, RowQuery, Site, Snapshot};
use crate::clock;
use crate::config::Config;

/// How long a backup waits for elections, and for its site to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const LEADER_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);
const RETRIES: u32 = 4;
/// Checks after the deadline: one to query the leaders, and one to see the site catch up.
const RECHECKS: u32 = 2;

pub(super) struct RunningSite {
    client: Client,
    cluster: u64,
    site: u16,
}

impl RunningSite {
    pub(super) fn new(config: &Config) -> Result<Self, ClientError> {
        let mut config = config.clone();
        config.admin.admin_cert = Some(config.admin.cert.clone());
        config.admin.admin_key = Some(config.admin.key.clone());
        Ok(Self { client: Client::new(&config)?, cluster: config.cluster, site: config.site })
    }

    fn positions(&self, site: u16, waited: Duration) -> Result<Positions, String> {
        let response = if site == self.site {
            with_retries(|| self.client.get(POSITIONS))
        } else {
            let no_address = || format!("the [[sites]] entry of site {site} has no `admin`");
            // The timeout starts short: a dead leader must not stall the continuous backup while
            // its successor takes payments. It grows with `waited`, so that a slow leader can
            // respond.
            let timeout = waited.clamp(LEADER_TIMEOUT_MIN, CATCH_UP_TIMEOUT);
            self.client.at(site).ok_or_else(no_address)?.with_timeout(timeout).get(POSITIONS)
        };
        let positions: Positions = response.map_err(|error| format!("site {site}: {error}"))?;
        if positions.cluster != self.cluster {
            return Err(format!("site {site} belongs to cluster {:016x}", positions.cluster));
        }
        Ok(positions)
    }
}

impl Site for RunningSite {
    fn snapshot(&self) -> Result<Snapshot, Error> {
        let (time_ms, started) = (clock::host().wall_us / 1000, Instant::now());
        let own =
            catch_up(self.site, CATCH_UP_TIMEOUT, |site| self.positions(site, started.elapsed()))
                .map_err(Error::Unavailable)?;
        let wrong_key = || Error::unavailable("the site runs with the wrong key-encryption key");
        Ok(Snapshot {
            time_ms,
            newest_restore: own.newest_restore,
            positions: own.shards.iter().map(|shard| shard.applied).collect(),
            kek_check: own.kek_check.ok_or_else(wrong_key)?,
        })
    }

    fn rows(&self, query: RowQuery) -> Result<Vec<u8>, Error> {
        let download = || {
            let mut chunk = Vec::new();
            self.client.download(&rows_path(query), &mut chunk).map(|()| chunk)
        };
        with_retries(download).map_err(Error::unavailable)
    }
}

/// Returns `site`'s positions once it has applied everything that was acknowledged before the call.
///
/// On a busy machine one check can outlast `wait`, and it compares positions that are older than
/// the leaders' responses. A few more checks therefore follow the deadline.
fn catch_up(
    site: u16,
    wait: Duration,
    positions: impl Fn(u16) -> Result<Positions, String>,
) -> Result<Positions, String> {
    let (started, mut barrier, mut late_failures) = (Instant::now(), Barrier::default(), 0);
    loop {
        let own = positions(site)?;
        let Err(why) = barrier.check(&own, &positions) else { return Ok(own) };
        late_failures += u32::from(started.elapsed() >= wait);
        if late_failures > RECHECKS {
            return Err(why);
        }
        std::thread::sleep(POLL);
    }
}

/// Retries a read whose connection failed. On a busy machine, the backup's low priority can make it
/// miss the site's handshake deadline.
fn with_retries<T>(mut read: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    for retry in 1..=RETRIES {
        match read() {
            Err(error) if error.is_no_response() => std::thread::sleep(POLL * retry),
            result => return result,
        }
    }
    read()
}

/// Each shard's commit index, as its leader first reported it. A follower cannot tell by itself
/// whether it has every acknowledged payment.
#[derive(Default)]
struct Barrier(Vec<Option<u64>>);

impl Barrier {
    /// Checks that the site has applied each shard's log up to that index.
    fn check(
        &mut self,
        own: &Positions,
        query: impl Fn(u16) -> Result<Positions, String>,
    ) -> Result<(), String> {
        self.0.resize(own.shards.len(), None);
        self.learn(own);
        let unknown = own.shards.iter().zip(&self.0).filter(|(_, goal)| goal.is_none());
        let leaders: BTreeSet<u16> = unknown.map(|(shard, _)| shard.leader).collect();
        for leader in leaders.into_iter().filter(|leader| *leader != 0) {
            self.learn(&query(leader)?);
        }
        for (id, (shard, goal)) in own.shards.iter().zip(&self.0).enumerate() {
            let goal = goal.ok_or_else(|| format!("shard {id} has no leader"))?;
            if shard.applied.index < goal {
                return Err(format!("this site is behind the leader of shard {id}"));
            }
        }
        Ok(())
    }

    fn learn(&mut self, positions: &Positions) {
        for (goal, shard) in self.0.iter_mut().zip(&positions.shards) {
            *goal = goal.or(shard.committed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::cluster::backup::ShardPosition;

    fn at(index: u64, committed: Option<u64>) -> Positions {
        let mut shards = vec![ShardPosition { applied: Default::default(), leader: 2, committed }];
        shards[0].applied.index = index;
        Positions { cluster: 1, newest_restore: 0, kek_check: None, level: 14, shards }
    }

    #[test]
    fn a_failed_handshake_is_retried_a_few_times() {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let broken = |_| ClientError::Broken { address: address.into(), message: "eof".into() };
        for (failures, succeeds) in [(1, true), (RETRIES + 1, false)] {
            let mut errors = (0..failures).map(broken);
            assert_eq!(with_retries(|| errors.next().map_or(Ok(()), Err)).is_ok(), succeeds);
        }
    }

    #[test]
    fn a_check_that_outlasts_the_deadline_is_repeated_a_few_times() {
        for (committed, reached) in [(3, Some(3)), (4, None)] {
            let checks = std::cell::Cell::new(0_u64);
            let own = catch_up(1, Duration::ZERO, |site| match site {
                1 => {
                    checks.set(checks.get() + 1);
                    Ok(at(checks.get(), None))
                }
                _ if checks.get() == 1 => Err("timed out".into()),
                _ => Ok(at(committed, Some(committed))),
            });
            assert_eq!(own.ok().map(|own| own.shards[0].applied.index), reached);
        }
    }

    #[test]
    fn a_follower_waits_for_what_a_leader_with_a_lease_first_reported() {
        let mut barrier = Barrier::default();
        assert!(barrier.check(&at(5, None), |_| Err("unreachable".into())).is_err());
        assert!(barrier.check(&at(5, None), |_| Ok(at(5, None))).is_err());
        assert!(barrier.check(&at(5, None), |_| Ok(at(7, Some(7)))).is_err());
        assert_eq!(barrier.check(&at(7, None), |_| Ok(at(9, Some(9)))), Ok(()));
    }
}
