//! Checks the configuration against the settings that were fixed when the log was created.
//!
//! `shards` decides which shard holds a merchant's payments. With another count, existing payments
//! would not be found and would be accepted again. `voter` of `[[sites]]` names the founders of the
//! cluster. If it changed, a sole founder could be outvoted by sites without a log, and one of
//! several founders would carry on without the others.
//!
//! The log itself shows both: merchants are stored in their shards, and votes name other sites. On
//! a mismatch, the start fails before anything in the log is changed.

use std::collections::HashMap;

use storage::{Frame, FrameKind, ShardEnd};

use crate::engine::record::{Record, Records, Stamped};
use crate::engine::{ApplyError, Engine};
use crate::replica::{self, sites};

/// The largest shard count that can be configured.
const SHARDS_MAX: u16 = 900;

/// A mismatch between the log and the configuration or the program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogMismatch {
    /// The number of shards differs.
    #[error(
        "shards = {configured} in this configuration, but the log was created with shards = \
         {made}: existing payments would not be found, and could be charged again. Set it back to \
         {made}"
    )]
    Shards {
        /// The count in the configuration.
        configured: u16,
        /// The count with which the log was created.
        made: u16,
    },
    /// This site founded the cluster alone, so configured voters without a log could outvote it.
    #[error(
        "the configuration lists sites {} as initial voters, but the log shows that site {site} \
         created the cluster alone: the others could form a majority without its payments. Set \
         `voter = false` for them at every site, and add them with `payswitch admin member add`",
        list_sites(*voters)
    )]
    FoundedAlone {
        /// This site.
        site: u64,
        /// The configured voters, one bit per site ID.
        voters: u64,
    },
    /// This site would commit alone, independently of the other founders.
    #[error(
        "the configuration lists site {site} as the only initial voter, but the log shows that \
         {}: both sides would accept payments independently. Restore the original [[sites]] and \
         their `voter` settings",
        describe_other_founders(*others)
    )]
    FoundedTogether {
        /// This site.
        site: u64,
        /// The other founders in the log, one bit per site ID, or 0 if it does not name them.
        others: u64,
    },
    /// This version cannot read the log's format level.
    #[error(transparent)]
    Level(ApplyError),
}

fn list_sites(set: u64) -> String {
    let ids: Vec<_> = sites(set).map(|site| site.to_string()).collect();
    ids.join(", ")
}

fn describe_other_founders(others: u64) -> String {
    match others {
        0 => "other sites have been leaders".to_owned(),
        _ => format!("it has voted for sites {}", list_sites(others)),
    }
}

/// Log entries (blocks) of shards that the configuration does not have. If they concern no
/// merchant, the site only ran with too many shards for a while, and `shards` may be set back.
#[derive(Default)]
pub(super) struct ExtraShards {
    /// The last block of each shard, or `None` if any block concerns merchants or is missing.
    empty: HashMap<u16, Option<u64>>,
}

impl ExtraShards {
    pub(super) fn note(&mut self, frame: &Frame<'_>) {
        if frame.kind != FrameKind::Block {
            return;
        }
        let last = self.empty.entry(frame.shard).or_insert(Some(0));
        let follows = last.is_some_and(|last| frame.index <= last + 1);
        *last = (follows && is_about_no_merchant(frame.payload)).then_some(frame.index);
    }

    fn is_empty(&self, end: &ShardEnd) -> bool {
        self.empty.get(&end.shard) == Some(&Some(end.index))
    }
}

fn is_about_no_merchant(block: &[u8]) -> bool {
    let of_shard = |stamped: Stamped<'_>| {
        matches!(stamped.record, Record::Level(..) | Record::ChannelNamed(_) | Record::Members(_))
    };
    Records::new(block).is_ok_and(|mut records| records.all(|record| record.is_ok_and(of_shard)))
}

/// Checks the shard count against where merchants are stored. `ends` covers every shard in the log.
pub(super) fn check_shards<'e>(
    engines: impl ExactSizeIterator<Item = &'e Engine> + Clone,
    ends: &[ShardEnd],
    surplus: &ExtraShards,
) -> Result<(), LogMismatch> {
    let configured = engines.len() as u16;
    let fits = |shards: u16| {
        let owns_merchants = |engine: &Engine| {
            engine.merchants().all(|merchant| merchant.mch_id.shard(shards) == engine.shard())
        };
        let is_empty = |end: &ShardEnd| end.shard < shards.max(configured) || surplus.is_empty(end);
        engines.clone().all(owns_merchants) && ends.iter().all(is_empty)
    };
    if fits(configured) {
        return Ok(());
    }
    let named = ends.iter().map(|end| end.shard + 1).max().unwrap_or(configured);
    match std::iter::once(named).chain(1..=SHARDS_MAX).find(|shards| fits(*shards)) {
        Some(made) => Err(LogMismatch::Shards { configured, made }),
        // The log was continued with another shard count than it was created with, as version 0.1.0
        // allows. Merchants are then in two shards, and payments use the configured count.
        None if configured == named => Ok(()),
        None => Err(LogMismatch::Shards { configured, made: named }),
    }
}

/// Checks the founders. `met` has a bit for each site whose log this site remembers.
pub(super) fn check_founders<'r>(
    site: u64,
    voters: u64,
    met: u64,
    replicas: impl Iterator<Item = &'r replica::Recovering> + Clone,
    holds_blocks: bool,
) -> Result<(), LogMismatch> {
    let rivals = replicas.clone().filter_map(replica::Recovering::foreign_voters);
    if let Some(others) = rivals.reduce(|all, named| all | named) {
        return Err(LogMismatch::FoundedTogether { site, others });
    }
    let known = replicas.fold(met, |all, replica| all | replica.mentioned_sites());
    let other_voters = voters & !(1 << site);
    // A single other voter has no majority without this site.
    if holds_blocks && other_voters.count_ones() > 1 && other_voters & known == 0 {
        return Err(LogMismatch::FoundedAlone { site, voters });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use protocol::id::{MchId, ShortText};

    use super::*;
    use crate::engine::merchant::{Limits, Merchant, MerchantStatus};
    use crate::engine::output::Outputs;
    use crate::engine::record::{MerchantPut, append};
    use crate::engine::{EngineConfig, Now};
    use crate::init::testing::Cluster;

    fn merchant(index: u8) -> Merchant {
        Merchant {
            mch_id: MchId::parse(format!("merchant-{index}").as_bytes()).unwrap(),
            status: MerchantStatus::Active,
            keys: Vec::new(),
            gateways: Vec::new(),
            addresses: Vec::new(),
            limits: Limits::default(),
            temporary: Vec::new(),
            suspended: None,
            settings: Default::default(),
        }
    }

    /// The blocks of each shard after a series of starts. Each start gives its number of shards,
    /// and whether it stored merchants.
    fn written(starts: &[(u16, bool)]) -> BTreeMap<u16, Vec<Vec<u8>>> {
        let mut blocks = BTreeMap::<u16, Vec<_>>::new();
        for (shards, puts) in starts {
            (0..*shards).for_each(|shard| blocks.entry(shard).or_default().push(Vec::new()));
            for merchant in (0..8).map(merchant).filter(|_| *puts) {
                let (mut block, shard) = (Vec::new(), merchant.mch_id.shard(*shards));
                let put = MerchantPut { operator: ShortText::EMPTY, merchant };
                append(&mut block, 1, &Record::MerchantPut(Box::new(put)));
                blocks.entry(shard).or_default().push(block);
            }
        }
        blocks
    }

    /// The number of shards that the log demands, if it differs from `configured`.
    fn required(config: &EngineConfig, starts: &[(u16, bool)], configured: u16) -> Option<u16> {
        let engine = |shard| Engine::new(EngineConfig { shard, ..config.clone() });
        let mut engines: Vec<_> = (0..configured).map(engine).collect();
        let (mut surplus, mut ends, chain) = (ExtraShards::default(), Vec::new(), [0; 32]);
        for (shard, blocks) in written(starts) {
            ends.push(ShardEnd { shard, index: blocks.len() as u64, chain });
            for (index, payload) in (1..).zip(&blocks) {
                let (block, mut out) = (Bytes::copy_from_slice(payload), Outputs::default());
                match engines.get_mut(usize::from(shard)) {
                    Some(engine) => {
                        engine.apply(index, 1, &block, Now::default(), &mut out).unwrap();
                    }
                    None => {
                        let kind = FrameKind::Block;
                        surplus.note(&Frame { kind, shard, term: 1, index, chain, payload });
                    }
                }
            }
        }
        match check_shards(engines.iter(), &ends, &surplus) {
            Err(LogMismatch::Shards { configured: reported, made }) if reported == configured => {
                Some(made)
            }
            result => result.map(|()| None).unwrap(),
        }
    }

    #[test]
    fn the_number_of_shards_is_the_one_by_which_payments_are_found() {
        let config = Cluster::new(1).configs[0].engine(0);
        let required = |starts: &[_], configured| required(&config, starts, configured);
        assert_eq!(required(&[], 12), None);
        let made = [(12, true)];
        assert_eq!(
            [12, 24, 5, 13].map(|shards| required(&made, shards)),
            [None, Some(12), Some(12), Some(12)]
        );
        // The site ran with too many shards for a while, and the extra ones stored nothing.
        let tried = [(12, true), (24, false)];
        assert_eq!([12, 24].map(|shards| required(&tried, shards)), [None, Some(12)]);
        // Merchants were stored again, and later payments used the second count.
        let moved = [(12, true), (24, true)];
        assert_eq!([12, 24, 48].map(|shards| required(&moved, shards)), [Some(24), None, Some(24)]);
    }
}
