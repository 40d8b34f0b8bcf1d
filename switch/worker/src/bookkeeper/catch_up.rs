//! Reads blocks (Raft entries) from the log and its archives when the bookkeeper's queue no longer
//! has them. To *book* a block is to turn it into records of the books.
//!
//! A log also holds blocks that were replaced before they were committed. A [`Recovering`] filters
//! them out, as it does when a site starts.

use std::ops::ControlFlow;

use storage::{Frame, FrameAt, FrameKind, WholeLog, chain_next};

use super::error::Error;
use super::shard::Shard;
use super::site::Site;
use crate::queues::books::Block;
use crate::replica::{Base, HardState, Recovering, ReplicaConfig};

/// Why a shard cannot reach its target block from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stuck {
    /// The log's blocks differ from those that the shard has booked.
    Diverged,
    /// Blocks are gone, or cannot be read.
    Gap(String),
}

/// A shard of the books that must catch up to a block that the site has applied.
pub(super) struct Lagging<'a> {
    pub(super) shard: &'a mut Shard,
    /// Why the shard has not reached its target.
    pub(super) stuck: Option<Stuck>,
    target: Base,
    /// Finds the committed blocks. `None` once the current read has no more for this shard.
    replica: Option<Recovering>,
    /// Whether segments may be missing since the shard's last block. They may have replaced the
    /// blocks whose commit has not been read yet.
    is_after_gap: bool,
}

impl<'a> Lagging<'a> {
    pub(super) fn new(shard: &'a mut Shard, target: Base) -> Self {
        Self { shard, stuck: None, target, replica: None, is_after_gap: false }
    }
}

/// Brings each shard to its target, or records why it is stuck. `all` is sorted by shard ID.
pub(super) fn catch_up(site: &Site, all: &mut [Lagging<'_>]) -> Result<(), Error> {
    let behind = all.iter().filter(|it| it.shard.booked < it.target.index);
    let Some(first) = behind.clone().map(|it| it.shard.start.segment).min() else { return Ok(()) };
    let is_verified = behind.clone().all(|it| it.shard.start.is_verified);
    let mut log = site.log()?;
    let mut is_readable = read(site, &mut log, first, all)?;
    if !is_verified
        && log.segments().map_err(Error::log)?.first().is_some_and(|oldest| *oldest < first)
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

/// Reads from segment `first` while any shard needs more. Returns whether that part was intact.
fn read(
    site: &Site,
    log: &mut WholeLog,
    first: u64,
    all: &mut [Lagging<'_>],
) -> Result<bool, Error> {
    all.iter_mut().for_each(|behind| behind.begin(site));
    let mut reading = all.iter().filter(|behind| behind.replica.is_some()).count();
    if reading == 0 {
        return Ok(true);
    }
    let (mut handled, mut next_lsn) = (Ok(()), None);
    let read = log.read(first..=u64::MAX, &mut |at| {
        // Blocks that another site supplied for lost segments have no LSN. They may not be all
        // that was lost: a repair copies nothing for a shard without a later block.
        let lsn = at.bookmark.map(|_| at.lsn.0);
        if lsn.is_none() || lsn != next_lsn {
            all.iter_mut().for_each(|it| it.is_after_gap = true);
        }
        next_lsn = lsn.map(|it| it + 1);
        let found = all.binary_search_by_key(&at.frame.shard, |behind| behind.shard.id);
        if let Some(behind) = found.ok().map(|index| &mut all[index])
            && behind.replica.is_some()
        {
            handled = site.check_running().and_then(|()| behind.handle_frame(site, &at));
            reading -= usize::from(behind.replica.is_none());
        }
        if handled.is_ok() && reading > 0 {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    handled?;
    for behind in all.iter_mut().filter(|behind| behind.replica.is_some()) {
        behind.give_up(read.as_ref().err().map(ToString::to_string));
    }
    Ok(read.is_ok())
}

impl Lagging<'_> {
    fn begin(&mut self, site: &Site) {
        if self.shard.booked < self.target.index && self.stuck != Some(Stuck::Diverged) {
            let shard_id = self.shard.id;
            let config = ReplicaConfig { tail_bytes_max: 0, ..site.settings.replica(shard_id) };
            self.replica = Some(Recovering::from_base(config, site.view.ledger(shard_id).base));
            self.stuck = None;
        }
    }

    fn give_up(&mut self, why: Option<String>) {
        let gone = || format!("the log no longer has block {}", self.shard.booked + 1);
        (self.replica, self.stuck) = (None, Some(Stuck::Gap(why.unwrap_or_else(gone))));
    }

    /// Forgets the unbooked blocks from before a gap, unless the first block after it follows them.
    fn cross_gap(&mut self, site: &Site, block: &Frame<'_>) {
        let previous = self.replica.as_ref().and_then(|it| it.chain_at(block.index - 1));
        if previous.is_none_or(|chain| chain_next(&chain, block.payload) != block.chain) {
            self.begin(site);
        }
        self.is_after_gap = false;
    }

    fn handle_frame(&mut self, site: &Site, at: &FrameAt<'_>) -> Result<(), Error> {
        let is_new = at.frame.index > self.shard.booked;
        if self.is_after_gap && is_new && at.frame.kind == FrameKind::Block {
            self.cross_gap(site, &at.frame);
        }
        let (frame, Some(replica)) = (at.frame, &mut self.replica) else { return Ok(()) };
        let block = Block {
            index: frame.index,
            term: frame.term,
            previous: None,
            chain: frame.chain,
            bytes: frame.payload,
        };
        let is_committed = match frame.kind {
            FrameKind::Block if is_new => {
                replica.replay_block(block.index, block.term, block.chain, block.bytes).ok()
            }
            // Its commit index may refer to the replacements of the blocks that were read.
            FrameKind::HardState if self.is_after_gap => return Ok(()),
            FrameKind::HardState => replica.replay_hard_state(block.bytes).ok().map(|()| false),
            // A snapshot has replaced the blocks.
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
                && (block.index, block.chain) == (self.target.index, self.target.chain)
            {
                // The site has applied this block, even if the log has not recorded its commit yet.
                let state = HardState { term: 0, vote: 0, commit: block.index };
                replica.replay_hard_state(&state.encode()).map_err(Error::log)?;
            }
            self.apply_committed(site)?;
        }
        if frame.kind == FrameKind::Block && self.stuck.is_none() {
            self.shard.note_segment(last, at.at.segment);
        }
        if site.view.ledger(self.shard.id).has_closed() {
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
        if self.stuck.is_some() || self.shard.booked >= self.target.index {
            self.replica = None;
        }
        Ok(())
    }
}
