//! Merges the logs of several sites into the log that a majority holds, and checks that their
//! differences are legal.
//!
//! Consensus replaces uncommitted blocks: a block with a repeated index replaces the earlier one
//! and all that follow it. The audit reads only blocks that a majority holds. A tail at a single
//! site was never committed and proves nothing. A chain value is a hash of a block and all earlier
//! ones; `payswitch log verify` checks it against the bytes.

use super::auditor::Auditor;
use crate::rule::Rule;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The first half of a chain value, which is enough to distinguish blocks.
type Chain = [u8; 16];

/// One frame of a log, as `payswitch log dump --frames` prints it.
#[derive(Deserialize)]
pub(super) struct FrameLine<'a> {
    shard: u16,
    kind: &'a str,
    #[serde(default)]
    term: u64,
    #[serde(default)]
    index: u64,
    #[serde(default)]
    chain: &'a str,
    #[serde(default)]
    commit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Block {
    term: u64,
    chain: Chain,
}

/// A shard's log at one site, after all replacements.
#[derive(Default)]
struct ShardLog {
    /// The last index before `blocks`. Earlier blocks came in a checkpoint, or were cut off.
    base: u64,
    blocks: Vec<Block>,
    /// The highest index that the site knows to be committed.
    commit: u64,
}

impl ShardLog {
    fn last(&self) -> u64 {
        self.base + self.blocks.len() as u64
    }

    fn block(&self, index: u64) -> Option<Block> {
        let at = index.checked_sub(self.base + 1)?;
        self.blocks.get(at as usize).copied()
    }

    /// Adds a block, replacing those from its index on. Returns `false` if it leaves a gap.
    fn push(&mut self, index: u64, block: Block) -> bool {
        if self.blocks.is_empty() && self.base == 0 || index <= self.base {
            *self = Self { base: index.saturating_sub(1), commit: self.commit, ..Self::default() };
        }
        let at = index - self.base - 1;
        if at > self.blocks.len() as u64 {
            return false;
        }
        self.blocks.truncate(at as usize);
        self.blocks.push(block);
        true
    }
}

/// The log of one site.
#[derive(Default)]
pub(super) struct SiteLog {
    shards: BTreeMap<u16, ShardLog>,
}

impl SiteLog {
    /// Adds one line of the site's frame dump. Fails if it is unreadable or blocks are missing.
    pub(super) fn add_frame(&mut self, line: &str) -> Result<(), String> {
        let frame: FrameLine<'_> = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let view = self.shards.entry(frame.shard).or_default();
        match frame.kind {
            "block" => {
                let chain = parse_chain(frame.chain).ok_or("the block has no chain checksum")?;
                let (index, last) = (frame.index, view.last());
                if index == 0 || !view.push(index, Block { term: frame.term, chain }) {
                    let shard = frame.shard;
                    return Err(format!("shard {shard}: block {index} follows block {last}"));
                }
            }
            "hard_state" => view.commit = view.commit.max(frame.commit),
            "Base" | "base" => {
                let commit = view.commit.max(frame.index);
                *view = ShardLog { base: frame.index, blocks: Vec::new(), commit };
            }
            _ => {}
        }
        Ok(())
    }

    fn view(&self, shard: u16) -> Option<&ShardLog> {
        self.shards.get(&shard)
    }

    fn block(&self, shard: u16, index: u64) -> Option<Block> {
        self.view(shard)?.block(index)
    }

    fn last(&self, shard: u16) -> u64 {
        self.view(shard).map_or(0, ShardLog::last)
    }
}

/// Which site's records are read for a shard, and up to which block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Choice {
    site: usize,
    committed: u64,
}

/// The log that a majority of sites agrees on.
pub(super) struct Merged<'a> {
    sites: &'a [SiteLog],
    choices: BTreeMap<u16, Choice>,
}

impl<'a> Merged<'a> {
    /// Compares the sites and reports violations to `auditor`. With `stopped`, no site was writing
    /// while it was read, so a majority must hold every block that one knows as committed.
    pub(super) fn new(sites: &'a [SiteLog], stopped: bool, auditor: &mut Auditor) -> Self {
        let shards: Vec<u16> = sites.iter().flat_map(|site| site.shards.keys().copied()).collect();
        let mut choices = BTreeMap::new();
        for shard in shards {
            if choices.contains_key(&shard) {
                continue;
            }
            let choice = choose(sites, shard);
            check_shard(sites, shard, choice, stopped, auditor);
            choices.insert(shard, choice);
        }
        Self { sites, choices }
    }

    /// Whether the records of this site are wanted for any shard.
    pub(super) fn uses_site(&self, site: usize) -> bool {
        self.choices.values().any(|choice| choice.site == site)
    }

    /// Whether a record in this block of a site's log counts.
    pub(super) fn includes(&self, site: usize, shard: u16, index: u64, term: u64) -> bool {
        let choice = self.choices.get(&shard);
        choice.is_some_and(|choice| choice.site == site && index <= choice.committed)
            && self.sites[site].block(shard, index).is_some_and(|block| block.term == term)
    }

    /// Returns the number of blocks that a majority holds, over all shards.
    pub(super) fn blocks(&self) -> u64 {
        self.choices.values().map(|choice| choice.committed).sum()
    }
}

/// Finds the last block that a majority holds, and the holder whose log reaches back furthest.
fn choose(sites: &[SiteLog], shard: u16) -> Choice {
    let majority = sites.len() / 2 + 1;
    let mut lasts: Vec<u64> = sites.iter().map(|site| site.last(shard)).collect();
    lasts.sort_unstable_by(|a, b| b.cmp(a));
    for index in (1..=lasts[majority - 1]).rev() {
        let mut holders: Vec<(usize, Block)> = Vec::new();
        let found = sites.iter().enumerate();
        holders.extend(found.filter_map(|(at, site)| Some((at, site.block(shard, index)?))));
        let in_checkpoint = sites.len() - holders.len();
        let in_checkpoint = in_checkpoint - lasts.iter().filter(|last| **last < index).count();
        for (_, block) in &holders {
            let same = holders.iter().filter(|(_, other)| other == block);
            if same.clone().count() + in_checkpoint < majority {
                continue;
            }
            let base = |at: usize| sites[at].view(shard).map_or(u64::MAX, |view| view.base);
            if let Some((site, _)) = same.min_by_key(|(at, _)| (base(*at), *at)) {
                return Choice { site: *site, committed: index };
            }
        }
    }
    Choice { site: 0, committed: 0 }
}

fn check_shard(
    sites: &[SiteLog],
    shard: u16,
    choice: Choice,
    stopped: bool,
    auditor: &mut Auditor,
) {
    let mut known: BTreeMap<(u64, u64), (Chain, usize)> = BTreeMap::new();
    for (at, site) in sites.iter().enumerate() {
        let Some(view) = site.view(shard) else { continue };
        let site_id = at + 1;
        if stopped && view.commit > choice.committed {
            let (commit, committed) = (view.commit, choice.committed);
            let detail = format!(
                "shard {shard}: site {site_id} reports block {commit} as committed, but a \
                 majority has only {committed}"
            );
            auditor.report_log(Rule::Durable, detail);
        }
        let falls = view.blocks.windows(2).position(|pair| pair[1].term < pair[0].term);
        if let Some(fall) = falls {
            let index = view.base + fall as u64 + 2;
            let detail =
                format!("shard {shard}: the term decreases at block {index} of site {site_id}");
            auditor.report_log(Rule::LogIntact, detail);
        }
        if let Some(index) = first_conflict(&sites[choice.site], view, shard, choice.committed) {
            let detail = format!(
                "shard {shard}: block {index} is committed at site {site_id} and differs from that \
                 of site {}",
                choice.site + 1
            );
            auditor.report_log(Rule::LogIntact, detail);
        }
        // Committed or not, a term's leader writes only one block per index. Blocks that match the
        // chosen site's need not be remembered.
        for (offset, block) in view.blocks.iter().enumerate() {
            let index = view.base + 1 + offset as u64;
            if sites[choice.site].block(shard, index) == Some(*block) {
                continue;
            }
            let of_chosen = sites[choice.site].block(shard, index);
            let before = of_chosen.filter(|other| other.term == block.term);
            let before = before.map(|other| (other.chain, choice.site));
            let before = before.or_else(|| known.get(&(index, block.term)).copied());
            match before {
                Some((chain, other)) if chain != block.chain => {
                    let detail = format!(
                        "shard {shard}: block {index} of term {} differs between sites {} and \
                         {site_id}",
                        block.term,
                        other + 1
                    );
                    auditor.report_log(Rule::LogIntact, detail);
                    break;
                }
                Some(_) => {}
                None => drop(known.insert((index, block.term), (block.chain, at))),
            }
        }
    }
}

/// Returns the first block that is committed at a site but differs from the chosen site's.
fn first_conflict(chosen: &SiteLog, view: &ShardLog, shard: u16, committed: u64) -> Option<u64> {
    let until = view.commit.min(committed).min(view.last());
    (view.base + 1..=until).find(|index| {
        let chosen = chosen.block(shard, *index);
        chosen.is_some() && chosen != view.block(*index)
    })
}

fn parse_chain(hex: &str) -> Option<Chain> {
    let mut chain = [0; 16];
    data_encoding::HEXLOWER_PERMISSIVE.decode_mut(hex.as_bytes().get(..32)?, &mut chain).ok()?;
    Some(chain)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log from its frames: blocks as (index, term, content), and what is known
    /// as committed.
    fn log(blocks: &[(u64, u64, u8)], commit: u64) -> SiteLog {
        let mut log = SiteLog::default();
        for (index, term, content) in blocks {
            let chain = format!("{content:02x}").repeat(32);
            let line = format!(
                r#"{{"segment":1,"offset":0,"batch":1,"shard":4,"kind":"block","term":{term},"index":{index},"chain":"{chain}","bytes":0}}"#
            );
            log.add_frame(&line).unwrap();
        }
        let state =
            format!(r#"{{"shard":4,"kind":"hard_state","term":9,"vote":1,"commit":{commit}}}"#);
        log.add_frame(&state).unwrap();
        log
    }

    /// Site and committed block of shard 4, and the rules found broken.
    fn merged(sites: &[SiteLog]) -> (Choice, Vec<Rule>) {
        let mut auditor = Auditor::default();
        let merged = Merged::new(sites, true, &mut auditor);
        let choice = merged.choices[&4];
        let (_, violations) = auditor.violations();
        (choice, violations.iter().map(|violation| violation.invariant).collect())
    }

    const CLEAN: Vec<Rule> = Vec::new();

    #[test]
    fn the_majoritys_log_counts_and_a_shorter_one_is_allowed() {
        let sites = [
            log(&[(1, 1, 1), (2, 1, 2)], 1),
            log(&[(1, 1, 1), (2, 1, 2), (3, 1, 3), (4, 1, 4)], 3),
            log(&[(1, 1, 1), (2, 1, 2), (3, 1, 3)], 3),
        ];
        assert_eq!(merged(&sites), (Choice { site: 1, committed: 3 }, CLEAN));
        let mut auditor = Auditor::default();
        let merged = Merged::new(&sites, true, &mut auditor);
        assert!(merged.includes(1, 4, 3, 1) && !merged.includes(1, 4, 4, 1));
        assert!(
            !merged.includes(1, 4, 3, 2) && !merged.includes(2, 4, 3, 1) && merged.uses_site(1)
        );
        assert!(!merged.uses_site(0) && merged.blocks() == 3);
    }

    #[test]
    fn a_later_term_replaces_a_block_and_all_after_it() {
        let replaced = [(1, 1, 1), (2, 1, 2), (3, 1, 3), (2, 2, 7)];
        let sites = [log(&replaced, 2), log(&[(1, 1, 1), (2, 2, 7)], 2)];
        let (choice, broken) = merged(&sites);
        assert_eq!((choice.committed, broken), (2, CLEAN));
        assert_eq!(sites[0].last(4), 2);
        let mut auditor = Auditor::default();
        let merged = Merged::new(&sites, true, &mut auditor);
        assert!(merged.includes(0, 4, 2, 2) && !merged.includes(0, 4, 2, 1));
    }

    #[test]
    fn an_uncommitted_tail_of_a_dead_leader_may_differ() {
        let sites = [
            log(&[(1, 1, 1), (2, 1, 2), (3, 1, 3)], 1),
            log(&[(1, 1, 1), (2, 2, 8), (3, 2, 9)], 3),
            log(&[(1, 1, 1), (2, 2, 8), (3, 2, 9)], 2),
        ];
        assert_eq!(merged(&sites), (Choice { site: 1, committed: 3 }, CLEAN));
    }

    #[test]
    fn a_committed_block_that_differs_is_found() {
        let sites = [
            log(&[(1, 1, 1), (2, 1, 2), (3, 1, 3)], 3),
            log(&[(1, 1, 1), (2, 2, 8), (3, 2, 9)], 3),
            log(&[(1, 1, 1), (2, 2, 8), (3, 2, 9)], 2),
        ];
        assert_eq!(merged(&sites).1, [Rule::LogIntact]);
    }

    #[test]
    fn one_term_with_two_blocks_at_an_index_is_found_even_in_tails() {
        let same = [(1, 1, 1), (2, 1, 2)];
        let mut one = same.to_vec();
        one.push((3, 1, 3));
        let mut other = same.to_vec();
        other.push((3, 1, 4));
        let sites = [log(&same, 2), log(&one, 2), log(&other, 2)];
        assert_eq!(merged(&sites).1, [Rule::LogIntact]);
        let sites = [log(&one, 2), log(&same, 2), log(&other, 2)];
        assert_eq!(merged(&sites).1, [Rule::LogIntact]);
    }

    #[test]
    fn a_falling_term_is_found() {
        let sites = [log(&[(1, 2, 1), (2, 1, 2)], 0), log(&[(1, 2, 1)], 0)];
        assert_eq!(merged(&sites).1, [Rule::LogIntact]);
    }

    #[test]
    fn a_commit_that_most_sites_do_not_hold_is_a_loss() {
        let long = [(1, 1, 1), (2, 1, 2), (3, 1, 3)];
        let sites = [log(&long, 3), log(&long[..1], 1), log(&long[..2], 1)];
        assert_eq!(merged(&sites), (Choice { site: 0, committed: 2 }, vec![Rule::Durable]));
        let mut auditor = Auditor::default();
        Merged::new(&sites, false, &mut auditor);
        assert_eq!(auditor.violations().0, 0, "sites that still write may be ahead");
    }

    #[test]
    fn a_site_that_began_from_a_checkpoint_holds_what_was_in_it() {
        let mut young = SiteLog::default();
        young.add_frame(r#"{"shard":4,"kind":"Base","index":2}"#).unwrap();
        let long = [(1, 1, 1), (2, 1, 2), (3, 1, 3)];
        let sites = [log(&long, 3), young, log(&[], 0)];
        assert_eq!(merged(&sites).0, Choice { site: 0, committed: 2 });
        let young = log(&[(2, 1, 2), (3, 1, 3)], 3);
        let sites = [young, log(&long, 3), log(&[], 0)];
        assert_eq!(merged(&sites), (Choice { site: 1, committed: 3 }, CLEAN));
    }

    #[test]
    fn missing_blocks_and_unreadable_lines_are_errors() {
        let mut log = log(&[(1, 1, 1)], 0);
        let line = |index: u64, chain: &str| {
            format!(r#"{{"shard":4,"kind":"block","term":1,"index":{index},"chain":"{chain}"}}"#)
        };
        let valid = "ab".repeat(32);
        assert!(
            log.add_frame(&line(3, &valid)).is_err() && log.add_frame(&line(0, &valid)).is_err()
        );
        assert!(log.add_frame(&line(2, "ab")).is_err() && log.add_frame("{").is_err());
        assert!(log.add_frame(r#"{"shard":4,"kind":"Note","index":0}"#).is_ok());
        assert!(log.add_frame(&line(2, &valid)).is_ok());
    }
}
