//! Replica scenarios: three replicas wired by hand, with disks that confirm on command. The seeded
//! simulation of whole clusters is in `worker/sim`.

mod laggards;
mod leading;
mod members;
mod recovery;
mod snapshot;

use super::*;
use crate::engine::record::is_members;
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use std::collections::VecDeque;
use storage::CHAIN_START;

/// Index, term and block.
type Applied = (u64, u64, Vec<u8>);

/// One replica with an in-memory log, which is durable up to `durable`.
struct Site {
    replica: Replica,
    out: Outputs,
    log: Vec<Append>,
    /// Each ticket's position in `log`.
    tickets: Vec<usize>,
    durable: usize,
    lsn: u64,
    applied: Vec<Applied>,
    leads: Option<u64>,
    reads: Vec<u64>,
    restored: Option<u64>,
    stuck: bool,
}

fn config(site: u64, sites: u64) -> ReplicaConfig {
    ReplicaConfig {
        shard: 0,
        site,
        voters: (1..=sites).collect(),
        witnesses: Vec::new(),
        preference: preference(0, &(1..=sites).collect::<Vec<_>>(), &[]),
        seed: 1,
        tail_bytes_max: 1 << 20,
        timing: Timing::default(),
    }
}

fn base(index: u64, term: u64, chain: [u8; 32]) -> Base {
    Base { index, term, chain, members: Members::new(&[1, 2, 3]), received: false }
}

/// The base of an uncompacted log.
fn beginning(config: &ReplicaConfig) -> Base {
    Base { members: Members::new(&config.voters), ..base(0, 0, CHAIN_START) }
}

/// Replays a log after a checkpoint. Returns the applied blocks and the replica before its start.
/// `end` is the last index that the log reports.
fn replay(
    config: ReplicaConfig,
    base: Base,
    log: &[Append],
    end: Option<u64>,
) -> Result<(Vec<Applied>, Recovering), ReplayError> {
    let mut recovering = Recovering::from_base(config, base);
    let mut applied = Vec::new();
    for frame in log {
        match frame {
            Append::Block(entry, chain) => {
                if recovering.replay_block(entry.index, entry.term, *chain, &entry.data)? {
                    applied.push((entry.index, entry.term, entry.data.to_vec()));
                }
            }
            Append::HardState(state) => recovering.replay_hard_state(&state.encode())?,
            Append::Base(at) => recovering.replay_base(at.index, at.term, at.chain)?,
            Append::Ticket(_) => unreachable!("not a frame"),
        }
        while let Some(found) = recovering.next_committed() {
            applied.push((found.index, found.term, found.block.to_vec()));
        }
    }
    recovering.check(end)?;
    Ok((applied, recovering))
}

fn message(kind: MessageType, from: u64, to: u64, term: u64) -> Message {
    let mut message = Message { from, to, term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

impl Site {
    fn new(config: ReplicaConfig) -> Self {
        Self::with_replica(Recovering::new(config).start())
    }

    fn with_replica(replica: Replica) -> Self {
        Self {
            replica,
            out: Outputs::default(),
            log: Vec::new(),
            tickets: Vec::new(),
            durable: 0,
            lsn: 0,
            applied: Vec::new(),
            leads: None,
            reads: Vec::new(),
            restored: None,
            stuck: false,
        }
    }

    /// Runs one turn as the worker does, and returns the outgoing messages.
    fn turn(&mut self) -> Vec<Message> {
        self.replica.advance(&mut self.out);
        for append in self.out.appends.drain(..) {
            match append {
                Append::Ticket(number) => {
                    self.tickets.push(self.log.len());
                    self.replica.appended(number, self.lsn);
                }
                frame => {
                    self.lsn += 1;
                    self.log.push(frame);
                }
            }
        }
        for step in self.out.steps.drain(..) {
            match step {
                Step::Apply { index, term, block } => {
                    self.applied.push((index, term, block.to_vec()));
                }
                Step::Restore { index } => self.restored = Some(index),
                Step::Lead { term } => self.leads = Some(term),
                Step::Follow => self.leads = None,
            }
        }
        self.reads.append(&mut self.out.reads);
        let messages = std::mem::take(&mut self.out.messages);
        if !self.stuck {
            self.durable = self.log.len();
            self.replica.on_durable(self.lsn);
        }
        messages
    }

    /// The same site after losing what was not durable.
    fn restarted(&self, config: ReplicaConfig) -> Self {
        let log = &self.log[..self.durable];
        let read = replay(config.clone(), beginning(&config), log, None);
        let (applied, recovering) = read.expect("what was written can be read");
        let mut site = Self::with_replica(recovering.start());
        (site.durable, site.lsn) = (self.durable, self.durable as u64);
        (site.log, site.applied) = (log.to_vec(), applied);
        site
    }
}

/// Sites joined by queues that can be cut.
struct Cluster {
    sites: Vec<Site>,
    queue: VecDeque<Message>,
    cut: Vec<u64>,
}

impl Cluster {
    fn new(sites: u64) -> Self {
        Self::of((1..=sites).map(|site| config(site, sites)))
    }

    fn of(configs: impl Iterator<Item = ReplicaConfig>) -> Self {
        Self { sites: configs.map(Site::new).collect(), queue: VecDeque::new(), cut: Vec::new() }
    }

    fn site(&mut self, site: u64) -> &mut Site {
        &mut self.sites[site as usize - 1]
    }

    /// Proposes a block at a site that leads, and runs until idle.
    fn commit(&mut self, site: u64, block: &[u8]) {
        self.site(site).replica.propose(block.to_vec()).unwrap();
        self.run_until_idle();
    }

    fn run_until_idle(&mut self) {
        self.run_dropping(|_| false);
    }

    /// Runs until idle, dropping the messages for which `is_lost` holds.
    fn run_dropping(&mut self, is_lost: impl Fn(&Message) -> bool) {
        for _ in 0..10_000 {
            for site in &mut self.sites {
                self.queue.extend(site.turn());
            }
            let Some(message) = self.queue.pop_front() else {
                if self.sites.iter().all(|site| site.stuck || !site.replica.has_outputs()) {
                    return;
                }
                continue;
            };
            let cut = self.cut.contains(&message.from) || self.cut.contains(&message.to);
            if !cut && !is_lost(&message) {
                let to = message.to;
                self.site(to).replica.receive(message);
            }
        }
        panic!("does not settle");
    }

    fn ticks(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for site in &mut self.sites {
                site.replica.tick();
            }
            self.run_until_idle();
        }
    }

    fn with_leader(sites: u64) -> Self {
        let mut cluster = Self::new(sites);
        cluster.ticks(30);
        assert_eq!(cluster.leader(), Some(1), "the first choice stands first");
        cluster
    }

    fn leader(&self) -> Option<u64> {
        let leads = self.sites.iter().position(|site| site.leads.is_some())?;
        Some(leads as u64 + 1)
    }

    /// Applied blocks, without empty ones and changes of members.
    fn blocks(&self, site: u64) -> Vec<&[u8]> {
        let applied = &self.sites[site as usize - 1].applied;
        let blocks = applied.iter().map(|(_, _, block)| block.as_slice());
        blocks.filter(|block| !block.is_empty() && !is_members(block)).collect()
    }
}

#[test]
fn alone_a_replica_leads_once_its_first_entry_is_durable() {
    let mut site = Site::new(config(1, 1));
    site.stuck = true;
    site.turn();
    assert_eq!(site.leads, None);
    assert!(site.replica.propose(b"early".to_vec()).is_err());
    site.stuck = false;
    site.turn();
    site.turn();
    assert_eq!(site.leads, Some(1));
    site.replica.propose(b"one".to_vec()).unwrap();
    site.stuck = true;
    site.turn();
    assert_eq!(site.applied.len(), 1, "the term's own entry only");
    site.stuck = false;
    site.turn();
    site.turn();
    assert_eq!(site.applied[1], (2, 1, b"one".to_vec()));
    assert!(site.replica.read_barrier(9));
    site.turn();
    assert_eq!(site.reads, [9]);

    let mut again = site.restarted(config(1, 1));
    assert_eq!(again.applied, site.applied, "applied while the log is read");
    again.turn();
    again.turn();
    assert_eq!(again.leads, Some(2));
}

#[test]
fn a_block_is_committed_on_a_majority_and_never_before() {
    let mut cluster = Cluster::with_leader(3);
    for site in [2, 3] {
        cluster.site(site).stuck = true;
    }
    cluster.commit(1, b"pay");
    assert!(cluster.blocks(1).is_empty(), "only the leader's disk has it");
    cluster.site(3).stuck = false;
    cluster.run_until_idle();
    assert_eq!(cluster.blocks(1), [b"pay"]);
    cluster.site(2).stuck = false;
    cluster.ticks(5);
    assert_eq!((cluster.blocks(2), cluster.blocks(3)), (vec![&b"pay"[..]], vec![&b"pay"[..]]));
}

/// A disk has lost entries that it confirmed. The library would end the process at the first
/// heartbeat that refers to them.
#[test]
fn a_log_that_lacks_what_was_confirmed_takes_no_part() {
    let mut cluster = Cluster::with_leader(3);
    for block in [b"one", b"two"] {
        cluster.commit(1, block);
    }
    cluster.ticks(5);
    for kept in [0, 2] {
        let whole = cluster.site(2).log.clone();
        // Rolls the disk back to the middle of the leader's term.
        let site = cluster.site(2);
        site.log.truncate(kept);
        site.durable = kept;
        *site = site.restarted(config(2, 3));
        assert_eq!(site.replica.lost_index(), None);
        cluster.ticks(5);
        let known = cluster.site(1).replica.committed();
        assert_eq!(cluster.site(2).replica.lost_index(), Some(known));
        // The site sends no messages at all.
        let mut request = message(MessageType::MsgRequestVote, 3, 2, 90);
        (request.index, request.log_term) = (90, 80);
        cluster.site(2).replica.receive(request);
        for _ in 0..200 {
            cluster.site(2).replica.tick();
            assert!(cluster.site(2).turn().is_empty());
        }
        assert_eq!(cluster.leader(), Some(1), "the others go on");
        // With its complete log, the site takes part again.
        let site = cluster.site(2);
        (site.durable, site.log) = (whole.len(), whole);
        *site = site.restarted(config(2, 3));
        cluster.ticks(5);
        assert_eq!(cluster.site(2).replica.lost_index(), None);
    }
    cluster.site(1).replica.propose(b"three".to_vec()).unwrap();
    cluster.ticks(5);
    assert_eq!(cluster.blocks(2), [&b"one"[..], b"two", b"three"]);
}

#[test]
fn a_ticket_after_a_finished_write_is_released() {
    let mut replica = Recovering::new(config(1, 3)).start();
    let request = message(MessageType::MsgRequestVote, 2, 1, 5);
    let tickets = |out: &mut Outputs| -> Vec<u64> {
        let of = |append| match append {
            Append::Ticket(number) => Some(number),
            _ => None,
        };
        out.appends.drain(..).filter_map(of).collect()
    };
    let mut out = Outputs::default();
    replica.receive(request.clone());
    replica.advance(&mut out);
    let [vote] = tickets(&mut out)[..] else { panic!("the vote is written") };
    replica.appended(vote, 7);
    // The request is repeated during the write, so its response has no frames of its own.
    replica.receive(request);
    replica.advance(&mut out);
    let [again] = tickets(&mut out)[..] else { panic!("it stays behind the vote") };
    assert!(out.messages.is_empty());
    replica.on_durable(7);
    replica.advance(&mut out);
    assert_eq!(out.messages.len(), 1);
    replica.appended(again, 7);
    assert!(replica.has_outputs(), "no further write comes to release it");
    replica.advance(&mut out);
    assert_eq!(out.messages.len(), 2);
}

#[test]
fn reads_wait_for_a_quorum() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![1];
    assert!(cluster.site(1).replica.read_barrier(3));
    cluster.run_until_idle();
    assert!(cluster.site(1).reads.is_empty(), "cut off, it may be deposed");
    cluster.cut.clear();
    cluster.ticks(5);
    assert_eq!(cluster.site(1).reads, [3]);
    assert!(!cluster.site(2).replica.read_barrier(4), "followers do not respond");
}

#[test]
fn a_log_that_begins_with_a_block_that_is_not_applied_keeps_it() {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(1).replica.propose(b"first".to_vec()).unwrap();
    let sent = cluster.site(1).turn();
    let follower = cluster.site(2);
    for message in sent.into_iter().filter(|message| message.to == 2) {
        follower.replica.receive(message);
    }
    follower.turn();
    let last = follower.replica.last();
    assert!(follower.applied.iter().all(|(index, ..)| *index < last), "not known committed");
    follower.replica.compacted(last);
    cluster.ticks(10);
    assert_eq!(cluster.blocks(2), [b"first"]);
}

#[test]
fn no_message_mentions_a_term_before_it_is_durable() {
    let mut cluster = Cluster::with_leader(5);
    cluster.site(5).stuck = true;
    cluster.cut = vec![1];
    cluster.ticks(60);
    let leader = cluster.sites[1..].iter().position(|site| site.leads.is_some());
    let leader = leader.expect("three of five are enough") + 2;
    let term = cluster.sites[leader - 1].replica.term();
    let heartbeat = message(MessageType::MsgHeartbeat, leader as u64, 5, term);
    let last = cluster.site(5);
    last.replica.receive(heartbeat);
    let responses = |messages: &[Message]| {
        let is_response = |one: &&Message| one.get_msg_type() == MessageType::MsgHeartbeatResponse;
        messages.iter().filter(is_response).count()
    };
    assert_eq!(responses(&last.turn()), 0);
    last.stuck = false;
    last.turn();
    assert!(responses(&last.turn()) > 0, "now it is");
}
