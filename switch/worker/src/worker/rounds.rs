//! Aligns the proposals and log writes of a busy cluster's leaders into *rounds*.
//!
//! A log write and a packet cost nearly the same whatever they carry. Leaders that propose
//! independently split the load into many small batches, each with its own writes, packets and
//! wake-ups. In a round, every leader proposes one block (Raft entry) per shard, and every site
//! writes all those blocks together. Two local rules bring that about, without any message:
//!
//! - A write waits for the blocks of the sites that contributed to the last two writes.
//! - A proposal waits for the previous one to commit, and for the records that follow from it.
//!
//! Every wait ends after at most two of the log's write intervals, so a distant or failed site delays
//! little. Safety depends on none of this.

/// Rounds begin when the average write has this many bytes: about ten records.
const BUSY_BYTES: usize = 768;

/// This site's last proposal.
#[derive(Clone, Copy)]
enum Proposal {
    Replicating {
        records: u64,
    },
    /// Committed. The next proposal is ready once it has `wanted` records.
    Committed {
        at_us: u64,
        wanted: u64,
    },
}

pub(super) struct Rounds {
    /// The threshold for rounds: `BUSY_BYTES`, or 0 in some simulations.
    pub(super) busy_bytes: usize,
    interval_min_us: u64,
    /// The moving average of the write size. A write with one leader's blocks counts as empty.
    write_bytes: usize,
    /// Bitmasks of the sites whose blocks were in the last two writes.
    recent: [u64; 2],
    /// A bitmask of the sites whose blocks are queued for the next write.
    arrived: u64,
    /// The time at which the first queued block arrived.
    opened_at_us: u64,
    proposed_at_us: u64,
    proposal: Proposal,
}

impl Rounds {
    pub(super) fn new(interval_min_us: u64) -> Self {
        Self {
            busy_bytes: BUSY_BYTES,
            interval_min_us,
            write_bytes: 0,
            recent: [0; 2],
            arrived: 0,
            opened_at_us: 0,
            proposed_at_us: 0,
            proposal: Proposal::Committed { at_us: 0, wanted: 0 },
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.write_bytes >= self.busy_bytes
    }

    /// Ends the rounds, because the timer in `common_tick` now aligns the leaders at any write
    /// size.
    pub(super) fn end(&mut self) {
        self.write_bytes = 0;
    }

    pub(super) fn is_replicating(&self) -> bool {
        matches!(self.proposal, Proposal::Replicating { .. })
    }

    /// Records that blocks of the leader at `site` were queued for the log.
    pub(super) fn note_arrival(&mut self, site: u64, now_us: u64) {
        if self.arrived == 0 {
            self.opened_at_us = now_us;
        }
        self.arrived |= 1 << site;
    }

    /// Whether the next write has blocks, but none from `site`.
    pub(super) fn awaits(&self, site: u64) -> bool {
        self.arrived != 0 && self.arrived >> site & 1 == 0
    }

    pub(super) fn note_write(&mut self, bytes: usize) {
        if self.arrived != 0 {
            let bytes = if self.arrived.count_ones() > 1 { bytes } else { 0 };
            self.recent = [std::mem::take(&mut self.arrived), self.recent[0]];
            self.write_bytes = (self.write_bytes * 7 + bytes.min(4 * BUSY_BYTES)) / 8;
        }
    }

    pub(super) fn note_proposal(&mut self, records: u64, now_us: u64) {
        (self.proposed_at_us, self.proposal) = (now_us, Proposal::Replicating { records });
    }

    /// Records that all this site's proposals are committed, with `open` records still queued.
    pub(super) fn note_commit(&mut self, open: u64, now_us: u64) {
        if let Proposal::Replicating { records } = self.proposal {
            // Each committed record sends a request or a response, and most of those soon cause
            // another record. So the next proposal waits for 7/8 as many new records.
            self.proposal = Proposal::Committed { at_us: now_us, wanted: open + records * 7 / 8 };
        }
    }

    /// Returns the time at which the queued blocks should be written.
    pub(super) fn write_due_us(&self, interval_us: u64) -> u64 {
        let is_complete =
            self.arrived == 0 || (self.recent[0] | self.recent[1]) & !self.arrived == 0;
        if is_complete { 0 } else { self.opened_at_us + interval_us * 3 / 2 }
    }

    /// Returns the time at which the `open` queued records should be proposed.
    pub(super) fn proposal_due_us(&self, open: u64, interval_us: u64) -> u64 {
        let latest_us = self.proposed_at_us + interval_us * 2;
        match self.proposal {
            Proposal::Replicating { .. } => latest_us,
            Proposal::Committed { wanted, .. } if open >= wanted => {
                self.proposed_at_us + self.interval_min_us
            }
            Proposal::Committed { at_us, .. } => latest_us.min(at_us + interval_us),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(rounds: &mut Rounds, sites: &[u64], times: usize) {
        for _ in 0..times {
            sites.iter().for_each(|site| rounds.note_arrival(*site, 0));
            rounds.note_write(10_000);
        }
    }

    #[test]
    fn only_concurrent_leaders_make_rounds() {
        let mut rounds = Rounds::new(450);
        (0..60).for_each(|turn| write(&mut rounds, &[turn % 3 + 1], 1));
        assert!(!rounds.is_busy(), "a lone client with large records");
        write(&mut rounds, &[1, 2], 4);
        assert!(rounds.is_busy());
        write(&mut rounds, &[1], 12);
        assert!(!rounds.is_busy());
    }

    #[test]
    fn a_write_waits_for_recent_leaders_but_not_for_long() {
        let mut rounds = Rounds::new(450);
        write(&mut rounds, &[1, 2, 3], 4);
        rounds.note_arrival(2, 5_000);
        rounds.note_arrival(1, 5_400);
        assert_eq!(rounds.write_due_us(1_000), 6_500);
        rounds.note_arrival(3, 5_500);
        assert_eq!(rounds.write_due_us(1_000), 0);

        write(&mut rounds, &[1, 2], 3);
        rounds.note_arrival(1, 9_000);
        rounds.note_arrival(2, 9_000);
        assert_eq!(rounds.write_due_us(1_000), 0, "site 3 is no longer expected");
    }

    #[test]
    fn a_proposal_waits_for_the_previous_one_and_its_consequences() {
        let mut rounds = Rounds::new(450);
        rounds.note_proposal(80, 5_000);
        assert_eq!(rounds.proposal_due_us(500, 1_000), 7_000, "distant sites are pipelined");
        rounds.note_commit(10, 5_300);
        assert_eq!(rounds.proposal_due_us(79, 1_000), 6_300);
        assert_eq!(rounds.proposal_due_us(80, 1_000), 5_450, "the configured minimum");
    }
}
