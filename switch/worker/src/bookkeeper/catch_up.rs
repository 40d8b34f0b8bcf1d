//! Reads the blocks that the queue no longer has from the log and its archives.
//!
//! A log also holds blocks that were replaced before they were committed. A [`Recovering`] tells
//! them apart, as it does at a site's start. Tested by `tests.rs`.

use std::ops::ControlFlow;

use storage::{FrameAt, FrameKind, WholeLog};

use super::error::Error;
use super::shard::Shard;
use super::site::Site;
use crate::queues::books::Block;
use crate::replica::{Base, HardState, Recovering, ReplicaConfig};

/// Why the log does not lead a shard to its goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stuck {
    /// The log has other blocks than the shard has booked.
    Diverged,
    /// Blocks are gone, or cannot be read.
    Gap(String),
}

/// A shard on its way to a block that the site has applied.
pub(super) struct Behind<'a> {
    pub(super) shard: &'a mut Shard,
    /// Why it has not arrived.
    pub(super) stuck: Option<Stuck>,
    goal: Base,
    /// `None` once the read under way has nothing more for it.
    replica: Option<Recovering>,
}

impl<'a> Behind<'a> {
    pub(super) fn new(shard: &'a mut Shard, goal: Base) -> Self {
        Self { shard, stuck: None, goal, replica: None }
    }
}

/// Brings each shard to its goal, or notes why it is stuck. The shards are in ascending order.
pub(super) fn catch_up(site: &Site, all: &mut [Behind<'_>]) -> Result<(), Error> {
    let behind = all.iter().filter(|it| it.shard.booked < it.goal.index);
    let Some(first) = behind.clone().map(|it| it.shard.start.segment).min() else { return Ok(()) };
    let is_sure = behind.clone().all(|it| it.shard.start.is_sure);
    let mut log = site.log()?;
    let mut is_readable = read(site, &mut log, first, all)?;
    if !is_sure && log.segments().map_err(Error::log)?.first().is_some_and(|oldest| *oldest < first)
    {
        is_readable = read(site, &mut log, 1, all)?;
    }
    if !is_readable {
        // The damage may be in an archive from before the blocks that are needed.
        let first = log.first_segment().map_err(Error::log)?;
        read(site, &mut log, first, all)?;
    }
    Ok(())
}

/// Reads from a segment on, for as long as a shard needs it. Returns whether that part was sound.
fn read(
    site: &Site,
    log: &mut WholeLog,
    first: u64,
    all: &mut [Behind<'_>],
) -> Result<bool, Error> {
    all.iter_mut().for_each(|behind| behind.begin(site));
    let mut reading = all.iter().filter(|behind| behind.replica.is_some()).count();
    if reading == 0 {
        return Ok(true);
    }
    let mut taken = Ok(());
    let read = log.read(first..=u64::MAX, &mut |at| {
        let found = all.binary_search_by_key(&at.frame.shard, |behind| behind.shard.number);
        if let Some(behind) = found.ok().map(|place| &mut all[place])
            && behind.replica.is_some()
        {
            taken = site.go_on().and_then(|()| behind.take(site, &at));
            reading -= usize::from(behind.replica.is_none());
        }
        if taken.is_ok() && reading > 0 {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    taken?;
    for behind in all.iter_mut().filter(|behind| behind.replica.is_some()) {
        behind.give_up(read.as_ref().err().map(ToString::to_string));
    }
    Ok(read.is_ok())
}

impl Behind<'_> {
    fn begin(&mut self, site: &Site) {
        if self.shard.booked < self.goal.index && self.stuck != Some(Stuck::Diverged) {
            let number = self.shard.number;
            let config = ReplicaConfig { tail_bytes_max: 0, ..site.settings.replica(number) };
            self.replica = Some(Recovering::from_base(config, site.view.ledger(number).base));
            self.stuck = None;
        }
    }

    fn give_up(&mut self, why: Option<String>) {
        let gone = || format!("the log no longer has block {}", self.shard.booked + 1);
        (self.replica, self.stuck) = (None, Some(Stuck::Gap(why.unwrap_or_else(gone))));
    }

    fn take(&mut self, site: &Site, at: &FrameAt<'_>) -> Result<(), Error> {
        let (frame, Some(replica)) = (at.frame, &mut self.replica) else { return Ok(()) };
        let block = Block {
            index: frame.index,
            term: frame.term,
            previous: None,
            chain: frame.chain,
            bytes: frame.payload,
        };
        let is_new = block.index > self.shard.booked;
        let is_committed = match frame.kind {
            FrameKind::Block if is_new => {
                replica.block(block.index, block.term, block.chain, block.bytes).ok()
            }
            FrameKind::HardState => replica.hard_state(block.bytes).ok().map(|()| false),
            // A snapshot took the place of blocks.
            FrameKind::Base if is_new => None,
            _ => return Ok(()),
        };
        let Some(is_committed) = is_committed else {
            self.give_up(None);
            return Ok(());
        };
        let last = replica.last().0;
        if is_committed {
            self.apply(site, &block)?;
        } else {
            if frame.kind == FrameKind::Block
                && (block.index, block.chain) == (self.goal.index, self.goal.chain)
            {
                // The site has applied it. The log need not say yet that it is committed.
                let state = HardState { term: 0, vote: 0, commit: block.index };
                replica.hard_state(&state.encode()).map_err(Error::log)?;
            }
            self.apply_committed(site)?;
        }
        if frame.kind == FrameKind::Block && self.stuck.is_none() {
            self.shard.note_segment(last, at.at.segment);
        }
        if site.view.ledger(self.shard.number).has_closed() {
            self.shard.write(site)?;
        }
        Ok(())
    }

    fn apply_committed(&mut self, site: &Site) -> Result<(), Error> {
        while let Some(replica) = &mut self.replica
            && let Some(found) = replica.next_committed()
        {
            let chain =
                replica.chain().ok_or_else(|| Error::log("a block has no hash chain value"))?;
            let block = Block {
                index: found.index,
                term: found.term,
                previous: None,
                chain,
                bytes: &found.block,
            };
            self.apply(site, &block)?;
        }
        Ok(())
    }

    fn apply(&mut self, site: &Site, block: &Block<'_>) -> Result<(), Error> {
        if self.shard.apply(site, block)?.is_err() {
            self.stuck = Some(Stuck::Diverged);
        }
        if self.stuck.is_some() || self.shard.booked >= self.goal.index {
            self.replica = None;
        }
        Ok(())
    }
}
