//! The greeting ([`Hello`]) that begins every stream of a peer link. A mismatch closes the link.
//!
//! | offset | field | type |
//! |---|---|---|
//! | 0 | magic `PSPL` | 4 bytes |
//! | 4 | version | u16 |
//! | 6 | shards | u16 |
//! | 8 | cluster | u64 |
//! | 16 | site | u8 |
//! | 17 | traffic | u8 |
//! | 18 | reserved, zero | u16 |
//! | 20 | initial voters, a bit per site ID | u64 |
//! | 28 | shortest election time-out, microseconds | u32 |
//! | 32 | random ID of the sender's log | u64 |
//!
//! All integers are little endian.

use crate::queues::cluster_view::Traffic;
use crate::replica::Timing;

pub const HELLO_LEN: usize = 40;
const MAGIC: [u8; 4] = *b"PSPL";
const VERSION: u16 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster: u64,
    pub shards: u16,
    pub site: u8,
    /// The cluster's initial voters, one bit per site ID. Sites must agree on them, or they would
    /// disagree about majorities.
    pub voters: u64,
    /// The election time-out. Heartbeats and leases follow from it.
    pub election_us: u32,
    /// The ID of the sender's log; [`super::logs`] checks it.
    pub log: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    #[error("it does not speak the peer protocol")]
    Magic,
    #[error("it uses version {0} of the peer protocol, but this site uses {VERSION}")]
    Version(u16),
    #[error("it belongs to cluster {0:x}")]
    Cluster(u64),
    #[error("it has {0} shards: `shards` must be the same at every site")]
    Shards(u16),
    #[error("its [[sites]] list different initial voters: `voter` must be the same at every site")]
    Voters,
    #[error(
        "its election timeout is {} ms: timeouts of up to 1600 ms may differ between sites by a \
         factor of two, and longer ones must be the same",
        .0 / 1_000
    )]
    Timing(u32),
    #[error("it claims to be site {0}, which does not match its certificate")]
    Site(u8),
    #[error("it opened an unexpected stream of kind {0}")]
    Traffic(u8),
}

impl Hello {
    pub fn encode(&self, traffic: Traffic) -> [u8; HELLO_LEN] {
        let mut bytes = [0; HELLO_LEN];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4..6].copy_from_slice(&VERSION.to_le_bytes());
        bytes[6..8].copy_from_slice(&self.shards.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.cluster.to_le_bytes());
        bytes[16..18].copy_from_slice(&[self.site, traffic as u8]);
        bytes[20..28].copy_from_slice(&self.voters.to_le_bytes());
        bytes[28..32].copy_from_slice(&self.election_us.to_le_bytes());
        bytes[32..].copy_from_slice(&self.log.to_le_bytes());
        bytes
    }

    /// This greeting with the other's election timeout, if the two are compatible.
    pub fn with_timeout_of(self, other: &[u8; HELLO_LEN]) -> Self {
        let election_us = election_us(other);
        let is_compatible = Timing::are_compatible(self.election_us.into(), election_us.into());
        if is_compatible { Self { election_us, ..self } } else { self }
    }

    /// Checks a received greeting against this one, allowing any of `kinds` and any log ID. Returns
    /// those two, or the first mismatch.
    pub fn check(
        &self,
        bytes: &[u8; HELLO_LEN],
        kinds: &[Traffic],
    ) -> Result<(Traffic, u64), HelloError> {
        let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        if bytes[..4] != MAGIC {
            return Err(HelloError::Magic);
        }
        if u16_at(4) != VERSION {
            return Err(HelloError::Version(u16_at(4)));
        }
        let u64_at = |at: usize| u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]));
        let cluster = u64_at(8);
        let election_us = election_us(bytes);
        let (site, traffic, reserved) = (bytes[16], bytes[17], u16_at(18));
        if cluster != self.cluster {
            Err(HelloError::Cluster(cluster))
        } else if u16_at(6) != self.shards {
            Err(HelloError::Shards(u16_at(6)))
        } else if u64_at(20) != self.voters {
            Err(HelloError::Voters)
        } else if election_us != self.election_us {
            Err(HelloError::Timing(election_us))
        } else if site != self.site {
            Err(HelloError::Site(site))
        } else {
            let kind = kinds.iter().find(|kind| **kind as u8 == traffic && reserved == 0);
            let kind = kind.copied().ok_or(HelloError::Traffic(traffic))?;
            Ok((kind, u64_at(32)))
        }
    }
}

fn election_us(bytes: &[u8; HELLO_LEN]) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[28 + i]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LOG_AT: usize = 32;
    const OURS: Hello =
        Hello { cluster: 7, shards: 12, site: 2, voters: 0b1110, election_us: 80_000, log: 5 };

    #[test]
    fn every_difference_is_named() {
        let kinds = [Traffic::Urgent, Traffic::Bulk];
        let check = |other: Hello, traffic| OURS.check(&other.encode(traffic), &kinds);
        assert_eq!(check(OURS, Traffic::Bulk), Ok((Traffic::Bulk, 5)));
        assert_eq!(check(Hello { log: 9, ..OURS }, Traffic::Urgent), Ok((Traffic::Urgent, 9)));
        assert_eq!(check(OURS, Traffic::Responses), Err(HelloError::Traffic(4)));
        let table = [
            (Hello { cluster: 8, ..OURS }, HelloError::Cluster(8)),
            (Hello { shards: 24, ..OURS }, HelloError::Shards(24)),
            (Hello { site: 1, ..OURS }, HelloError::Site(1)),
            (Hello { voters: 0b11110, ..OURS }, HelloError::Voters),
            (Hello { election_us: 240_000, ..OURS }, HelloError::Timing(240_000)),
        ];
        for (other, error) in table {
            assert_eq!(check(other, Traffic::Urgent), Err(error));
        }
        let mut bytes = OURS.encode(Traffic::Urgent);
        bytes[4] = 9;
        assert_eq!(OURS.check(&bytes, &kinds), Err(HelloError::Version(9)));
        bytes[0] = 0;
        assert_eq!(OURS.check(&bytes, &kinds), Err(HelloError::Magic));
    }

    #[test]
    fn only_similar_timeouts_are_tolerated() {
        let fits = |(ours_ms, theirs_ms): (u32, u32)| {
            let [ours, theirs] =
                [ours_ms, theirs_ms].map(|ms| Hello { election_us: ms * 1_000, ..OURS });
            let bytes = theirs.encode(Traffic::Urgent);
            ours.with_timeout_of(&bytes).check(&bytes, &[Traffic::Urgent]).is_ok()
        };
        assert_eq!([(80, 160), (160, 80), (800, 1_600), (5_000, 5_000)].map(fits), [true; 4]);
        assert_eq!([(80, 161), (161, 80), (1_600, 1_601), (80, 0)].map(fits), [false; 4]);
    }

    proptest! {
        #[test]
        fn noise_is_never_a_greeting(bytes: [u8; HELLO_LEN]) {
            let kinds = [Traffic::Urgent, Traffic::Bulk, Traffic::Forwards];
            let head = |kind: &Traffic| OURS.encode(*kind)[..LOG_AT] == bytes[..LOG_AT];
            let valid = kinds.iter().any(head);
            prop_assert_eq!(OURS.check(&bytes, &kinds).is_ok(), valid);
        }

        #[test]
        fn one_changed_byte_is_seen(at in 0..HELLO_LEN, xor in 1_u8..) {
            let mut bytes = OURS.encode(Traffic::Forwards);
            bytes[at] ^= xor;
            let result = OURS.check(&bytes, &[Traffic::Forwards]);
            match at < LOG_AT {
                true => prop_assert!(result.is_err()),
                false => prop_assert_ne!(result, Ok((Traffic::Forwards, OURS.log))),
            }
        }
    }
}
