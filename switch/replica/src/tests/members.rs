//! Membership changes in a running cluster, and crashes during them.

use super::super::force::ForceError;
use super::*;
use protocol::id::ShortText;

const BY: ChangeOrigin = ChangeOrigin { operator: ShortText::EMPTY, at_us: 1, forced: false };

impl Cluster {
    /// Sites 1 to 3, led by 1, and `more` that are not members yet.
    fn with_more(more: u64) -> Self {
        let mut cluster = Self::of((1..=3 + more).map(|site| config(site, 3)));
        cluster.ticks(30);
        assert_eq!(cluster.leader(), Some(1));
        cluster
    }

    fn members(&self, site: u64) -> Members {
        self.sites[site as usize - 1].replica.members()
    }

    /// Repeats the change at the leader until the site has the requested role.
    fn seek(&mut self, site: u64, member: bool) {
        for _ in 0..400 {
            let stage = match self.leader() {
                Some(leader) => self.site(leader).replica.seek_member(site, member, BY),
                None => Err(ChangeError::NotLeader),
            };
            match stage {
                Ok(Stage::Done) => return,
                Ok(_) | Err(ChangeError::NotLeader) => self.ticks(1),
                Err(error) => panic!("{error}"),
            }
        }
        panic!("site {site} does not become member = {member}");
    }

    /// Sites 1 to 4, of which 4 is a learner that has caught up.
    fn with_learner() -> Self {
        let mut cluster = Self::with_more(1);
        cluster.site(1).replica.change_members(&[1, 2, 3], &[4], BY).unwrap();
        cluster.ticks(20);
        assert_eq!(cluster.members(4).learners, 1 << 4);
        assert_eq!(cluster.sites[3].applied, cluster.sites[0].applied);
        cluster
    }

    /// Restarts a site over the first `durable` frames of its log.
    fn restart(&mut self, site: u64, durable: usize) {
        let old = self.site(site);
        old.durable = durable;
        *old = old.restarted(config(site, 3));
    }

    /// Asserts that all members agree on the membership and the log, and make progress.
    fn assert_healthy(&mut self, voters: &[u64]) {
        self.cut.clear();
        for site in &mut self.sites {
            site.stuck = false;
        }
        self.ticks(400);
        let leader = self.leader().expect("somebody leads");
        assert!(voters.contains(&leader), "{leader} leads");
        let members = self.members(leader);
        assert!(!members.is_joint(), "the change has ended");
        assert_eq!(sites(members.voters).collect::<Vec<_>>(), voters);
        self.site(leader).replica.propose(b"goes on".to_vec()).unwrap();
        self.ticks(10);
        for site in voters {
            assert_eq!(self.members(*site), members, "at site {site}");
            assert_eq!(self.blocks(*site).last(), Some(&&b"goes on"[..]), "at site {site}");
            assert_eq!(
                self.sites[*site as usize - 1].applied,
                self.sites[leader as usize - 1].applied,
                "at site {site}"
            );
        }
        assert_eq!(self.sites.iter().filter(|site| site.leads.is_some()).count(), 1);
    }
}

#[test]
fn a_change_that_can_never_finish_is_rejected_at_once() {
    let mut cluster = Cluster::with_more(0);
    cluster.seek(3, false);
    cluster.site(1).replica.change_members(&[1], &[2], BY).unwrap();
    cluster.ticks(20);
    let leader = &mut cluster.site(1).replica;
    leader.set_readers(0);
    assert_eq!(leader.seek_member(3, true, BY), Err(ChangeError::IdRetired(3)));
    assert_eq!(leader.seek_member(1, false, BY), Err(ChangeError::NoLeader));
    assert_eq!(leader.seek_voters(1 << 3, BY), Err(ChangeError::NotMember(3)));
}

#[test]
fn every_new_voter_must_have_caught_up() {
    let mut cluster = Cluster::with_more(2);
    cluster.site(1).replica.change_members(&[1, 2, 3], &[4], BY).unwrap();
    cluster.ticks(30);
    let changed = cluster.site(1).replica.change_members(&[1, 2, 3, 4, 5], &[], BY);
    assert_eq!(changed, Err(ChangeError::NotCaughtUp(5)));
}

#[test]
fn a_site_joins_gets_the_whole_log_and_counts() {
    let mut cluster = Cluster::with_more(1);
    cluster.commit(1, b"before");
    assert!(!cluster.members(4).contains(4));
    assert_eq!(cluster.site(4).replica.leader(), 0, "it is no member");
    assert_eq!(
        cluster.site(1).replica.change_members(&[1, 2, 3, 4], &[], BY),
        Err(ChangeError::NotCaughtUp(4)),
        "a learner first"
    );
    cluster.seek(4, true);
    assert_eq!(cluster.blocks(4), [b"before"]);
    // Three of four are a majority, two are not.
    cluster.cut = vec![2];
    cluster.commit(1, b"three");
    assert_eq!(cluster.blocks(1).last(), Some(&&b"three"[..]));
    cluster.cut = vec![2, 3];
    cluster.commit(1, b"two");
    assert_eq!(cluster.blocks(1).last(), Some(&&b"three"[..]));
    cluster.assert_healthy(&[1, 2, 3, 4]);
}

/// Two of three voters are replaced at once. The old ones confirm the end of the change and lose
/// all later writes. They must not elect one of themselves, because the new majority would not know
/// of it.
#[test]
fn replaced_voters_that_lost_what_they_did_not_confirm_elect_nobody() {
    let mut cluster = Cluster::with_more(2);
    cluster.site(1).replica.change_members(&[1, 2, 3], &[4, 5], BY).unwrap();
    cluster.ticks(20);
    cluster.site(1).replica.change_members(&[1, 4, 5], &[], BY).unwrap();
    cluster.ticks(20);
    assert_eq!(cluster.members(1), cluster.members(4));
    assert_eq!(sites(cluster.members(1).voters).collect::<Vec<_>>(), [1, 4, 5]);
    assert!(!cluster.members(1).is_joint());
    for site in [2, 3] {
        let found = &cluster.sites[site as usize - 1];
        let is_change = |append: &Append| match append {
            Append::Block(entry, _) => is_members(&entry.data),
            _ => false,
        };
        let end = found.log.iter().rposition(is_change).expect("the end of the change");
        let confirmed = found.tickets.iter().find(|at| **at > end).copied();
        cluster.restart(site, confirmed.expect("its confirmation"));
        let known = cluster.members(site);
        assert!(known.is_joint() || !known.contains(site), "it knows how far the change has come");
    }
    cluster.cut = vec![1, 4, 5];
    cluster.ticks(400);
    assert!([2, 3].iter().all(|site| cluster.site(*site).leads.is_none()));
    cluster.assert_healthy(&[1, 4, 5]);
}

/// This also holds if the site learned of the commit before the change's beginning was durable
/// there, from a message without entries.
#[test]
fn whoever_confirms_the_end_of_a_change_knows_that_its_beginning_is_committed() {
    let mut cluster = Cluster::with_more(2);
    cluster.site(1).replica.change_members(&[1, 2, 3], &[4, 5], BY).unwrap();
    cluster.ticks(20);
    cluster.cut = vec![3];
    cluster.site(1).replica.change_members(&[1, 4, 5], &[], BY).unwrap();
    cluster.ticks(10);
    let changes: Vec<_> = cluster.sites[0]
        .log
        .iter()
        .filter_map(|append| match append {
            Append::Block(it, _) if is_members(&it.data) => {
                Some(entry(it.index, it.term, it.data.clone()))
            }
            _ => None,
        })
        .collect();
    let [.., joint, end] = &changes[..] else { panic!("a beginning and an end") };
    assert_eq!(joint.index + 1, end.index);
    let term = cluster.site(1).replica.term();
    let append = |index: u64, entries: Vec<raft::eraftpb::Entry>, commit| {
        let mut message = message(MessageType::MsgAppend, 1, 3, term);
        (message.index, message.log_term, message.commit) = (index, term, commit);
        message.set_entries(entries.into());
        message
    };
    cluster.site(3).stuck = true;
    for message in [
        append(joint.index - 1, vec![joint.clone()], joint.index - 1),
        append(joint.index, Vec::new(), joint.index),
        append(joint.index, vec![end.clone()], joint.index),
    ] {
        cluster.site(3).replica.receive(message);
        assert!(cluster.site(3).turn().is_empty(), "nothing is durable yet");
    }
    let confirmed = *cluster.site(3).tickets.last().unwrap();
    cluster.restart(3, confirmed);
    assert!(cluster.members(3).is_joint());
}

#[test]
fn a_learner_gets_everything_and_decides_nothing() {
    let mut cluster = Cluster::with_learner();
    cluster.cut = vec![2, 3];
    cluster.commit(1, b"alone");
    assert!(cluster.blocks(1).is_empty(), "a learner is no majority");
    cluster.cut = vec![1, 2, 3];
    cluster.ticks(400);
    assert_eq!(cluster.site(4).replica.counters().campaigns, 0, "it never stands");
    cluster.assert_healthy(&[1, 2, 3]);
    assert_eq!(cluster.sites[3].applied, cluster.sites[0].applied);
    assert!(!cluster.site(1).replica.transfer(4), "nor does it lead");
}

#[test]
fn a_removed_site_is_notified_and_disturbs_nobody() {
    let mut cluster = Cluster::with_leader(3);
    cluster.seek(3, false);
    assert!(!cluster.members(3).contains(3), "it was told");
    assert_eq!(cluster.members(1), Members { removed: 1 << 3, ..Members::new(&[1, 2]) });
    let term = cluster.site(1).replica.term();
    cluster.ticks(400);
    assert_eq!((cluster.leader(), cluster.site(1).replica.term()), (Some(1), term));
    assert_eq!(
        cluster.site(1).replica.seek_member(3, true, BY),
        Err(ChangeError::IdRetired(3)),
        "numbers are never used again"
    );
    cluster.assert_healthy(&[1, 2]);
}

#[test]
fn a_site_removed_while_unreachable_learns_of_it_by_its_pre_vote() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![3];
    cluster.ticks(100);
    cluster.seek(3, false);
    cluster.site(1).replica.propose(b"later".to_vec()).unwrap();
    let term = cluster.site(1).replica.term();
    assert!(cluster.members(3).contains(3), "it cannot know");
    cluster.cut.clear();
    cluster.ticks(200);
    assert!(!cluster.members(3).contains(3), "the response to its pre-vote was the log");
    assert_eq!((cluster.leader(), cluster.site(1).replica.term()), (Some(1), term));
    assert_eq!(cluster.site(3).replica.leader(), 0);
}

#[test]
fn a_removed_sites_old_disk_starts_no_election() {
    let mut cluster = Cluster::with_leader(3);
    cluster.seek(3, false);
    // The site returns with its old state and a higher term.
    let mut vote = message(MessageType::MsgRequestVote, 3, 2, 90);
    (vote.index, vote.log_term) = (900, 90);
    let mut append = vote.clone();
    append.set_msg_type(MessageType::MsgAppend);
    let term = cluster.site(2).replica.term();
    for message in [vote, append] {
        cluster.site(2).replica.receive(message);
        cluster.run_until_idle();
    }
    assert_eq!(cluster.site(2).replica.term(), term);
    cluster.assert_healthy(&[1, 2]);
}

#[test]
fn a_site_is_replaced() {
    let mut cluster = Cluster::with_more(1);
    cluster.cut = vec![3];
    cluster.ticks(50);
    cluster.seek(4, true);
    cluster.seek(3, false);
    assert_eq!(cluster.members(1), Members { removed: 1 << 3, ..Members::new(&[1, 2, 4]) });
    for site in [1, 2, 4] {
        cluster.restart(site, cluster.sites[site as usize - 1].log.len());
    }
    cluster.assert_healthy(&[1, 2, 4]);
    // The shards are spread over the current members.
    cluster.cut = vec![1];
    cluster.ticks(100);
    assert_eq!(cluster.leader_of(&[2, 4]), Some(2));
}

#[test]
fn a_leader_hands_over_before_it_is_removed() {
    let mut cluster = Cluster::with_leader(3);
    assert_eq!(cluster.site(1).replica.seek_member(1, false, BY), Ok(Stage::TransfersLeadership));
    cluster.seek(1, false);
    assert!(cluster.members(1).removed == 1 << 1, "it knows");
    cluster.assert_healthy(&[2, 3]);
}

#[test]
fn a_leader_that_removes_itself_hands_over_afterwards() {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(1).replica.propose(b"acknowledged".to_vec()).unwrap();
    cluster.site(1).replica.change_members(&[2, 3], &[], BY).unwrap();
    cluster.ticks(8);
    assert_eq!(cluster.site(1).leads, None);
    assert!(cluster.blocks(2).contains(&&b"acknowledged"[..]));
    cluster.assert_healthy(&[2, 3]);
}

#[test]
fn a_change_needs_a_reachable_majority_and_a_possible_leader() {
    let mut cluster = Cluster::with_leader(3);
    let replica = |cluster: &mut Cluster| cluster.site(1).replica.change_members(&[1, 3], &[], BY);
    assert_eq!(
        cluster.site(2).replica.change_members(&[1, 2], &[], BY),
        Err(ChangeError::NotLeader)
    );
    assert_eq!(
        cluster.site(1).replica.change_members(&[1, 2, 3], &[64], BY),
        Err(ChangeError::NoSuchSite(64))
    );
    cluster.cut = vec![3];
    cluster.ticks(15);
    assert_eq!(replica(&mut cluster), Err(ChangeError::NoMajority), "3 is not there");
    cluster.cut.clear();
    cluster.ticks(5);
    replica(&mut cluster).unwrap();
    assert_eq!(replica(&mut cluster), Err(ChangeError::Busy), "one at a time");
    cluster.assert_healthy(&[1, 3]);
}

#[test]
fn the_next_leader_ends_a_change_that_the_last_one_left_open() {
    let mut cluster = Cluster::with_learner();
    cluster.site(1).replica.change_members(&[1, 2, 4], &[], BY).unwrap();
    // One message at a time, until the others have applied the joint state.
    while !cluster.members(2).is_joint() {
        cluster.step();
    }
    cluster.queue.clear();
    cluster.cut = vec![1];
    cluster.ticks(100);
    let leader = cluster.leader_of(&[2, 3, 4]).expect("both majorities are there");
    assert!(!cluster.members(leader).is_joint(), "it was left");
    cluster.assert_healthy(&[1, 2, 4]);
}

impl Cluster {
    /// One turn of every site and one message.
    fn step(&mut self) {
        for site in &mut self.sites {
            self.queue.extend(site.turn());
        }
        if let Some(message) = self.queue.pop_front()
            && !self.cut.contains(&message.from)
            && !self.cut.contains(&message.to)
        {
            let to = message.to;
            self.site(to).replica.receive(message);
        } else if self.queue.is_empty() {
            for site in &mut self.sites {
                site.replica.tick();
            }
        }
    }

    fn leader_of(&self, among: &[u64]) -> Option<u64> {
        among.iter().copied().find(|site| self.sites[*site as usize - 1].leads.is_some())
    }
}

/// All sites crash after each step of a change, with any part of the last writes on disk. Then all
/// of them go on, or all but the old leader.
#[test]
fn crashes_at_every_point_of_a_change_leave_one_of_the_two_memberships() {
    const STEPS: usize = 40;
    let mut ended = [0, 0];
    for at in 0..STEPS {
        for lost in 0..3 {
            for old_leader_returns in [true, false] {
                let new = crashed(at, lost, old_leader_returns);
                ended[usize::from(new)] += 1;
            }
        }
    }
    assert!(ended[0] > 0 && ended[1] > 0, "both sides of the change were met: {ended:?}");
}

/// Whether the change had progressed far enough to survive.
fn crashed(at: usize, lost: usize, old_leader_returns: bool) -> bool {
    let mut cluster = Cluster::with_learner();
    cluster.site(1).replica.change_members(&[1, 2, 4], &[], BY).unwrap();
    cluster.site(1).replica.propose(b"meanwhile".to_vec()).unwrap();
    for _ in 0..at {
        cluster.step();
    }
    let acknowledged = cluster.blocks(1).contains(&&b"meanwhile"[..]);
    // The disks stop confirming. Written frames may or may not have arrived.
    for site in &mut cluster.sites {
        site.stuck = true;
    }
    cluster.run_until_idle();
    cluster.queue.clear();
    for site in 1..=4 {
        let (durable, written) = {
            let site = cluster.site(site);
            (site.durable, site.log.len())
        };
        let kept = durable + (written - durable) * lost / 2;
        cluster.restart(site, kept);
    }
    if !old_leader_returns {
        cluster.cut = vec![1];
        cluster.ticks(300);
        cluster.cut.clear();
        let leader = cluster.leader_of(&[2, 3, 4]);
        assert!(leader.is_some(), "at {at}, {lost}: both majorities are there without site 1");
    }
    cluster.ticks(400);
    let leader = cluster.leader().expect("somebody leads");
    let new = cluster.members(leader).voters == 1 << 1 | 1 << 2 | 1 << 4;
    cluster.assert_healthy(if new { &[1, 2, 4] } else { &[1, 2, 3] });
    if acknowledged {
        assert!(cluster.blocks(2).contains(&&b"meanwhile"[..]), "at {at}, {lost}: lost");
    }
    new
}

#[test]
fn a_lone_site_grows_and_what_it_could_not_decide_alone_waits_after_a_restart() {
    let lone = |site| ReplicaConfig { voters: vec![1], ..config(site, 1) };
    let mut cluster = Cluster::of([1, 2].map(lone).into_iter());
    cluster.run_until_idle();
    cluster.site(1).replica.propose(b"alone".to_vec()).unwrap();
    cluster.ticks(3);
    cluster.seek(2, true);
    assert_eq!(cluster.blocks(2), [b"alone"]);
    cluster.cut = vec![2];
    cluster.commit(1, b"undecided");
    let again = cluster.site(1).restarted(lone(1));
    *cluster.site(1) = again;
    assert_eq!(cluster.blocks(1), [b"alone"], "two of two have to have it");
    assert_eq!(cluster.members(1).voters, 1 << 1 | 1 << 2);
    cluster.cut.clear();
    cluster.ticks(100);
    assert_eq!(cluster.leader(), Some(1));
    assert_eq!(cluster.blocks(2), [&b"alone"[..], b"undecided"]);
    // The cluster shrinks to one site, which commits alone again.
    cluster.seek(2, false);
    cluster.cut = vec![2];
    cluster.commit(1, b"alone again");
    let again = cluster.site(1).restarted(lone(1));
    assert_eq!(again.applied.last().map(|(_, _, block)| &block[..]), Some(&b"alone again"[..]));
}

#[test]
fn a_witness_votes_keeps_the_log_and_never_leads() {
    let witness = |site| ReplicaConfig {
        witnesses: vec![1],
        preference: preference(0, &[1, 2, 3], &[1]),
        ..config(site, 3)
    };
    let mut cluster = Cluster::of((1..=3).map(witness));
    cluster.ticks(30);
    assert_eq!(cluster.leader(), Some(2));
    // Its vote and its disk count.
    cluster.cut = vec![3];
    cluster.commit(2, b"two");
    assert_eq!(cluster.blocks(2), [b"two"]);
    // The dying site and the witness have the block. The witness is elected for its log, passes the
    // block on and transfers leadership, without leading for the engine.
    cluster.cut = vec![2];
    let mut led = false;
    for _ in 0..200 {
        cluster.ticks(1);
        assert_eq!(cluster.site(1).leads, None);
        led |= cluster.site(3).leads.is_some();
    }
    assert!(led && cluster.site(3).leads.is_some());
    assert_eq!(cluster.blocks(3), [b"two"]);
    assert!(!cluster.site(3).replica.transfer(1));
    let only = cluster.site(3).replica.change_members(&[1], &[], BY);
    assert_eq!(only, Err(ChangeError::NoLeader));
}

#[test]
fn a_forced_survivor_leads_alone_and_new_sites_derive_the_same_members() {
    for joint in [false, true] {
        let mut cluster = Cluster::with_more(2);
        cluster.site(1).replica.propose(b"acknowledged".to_vec()).unwrap();
        cluster.ticks(5);
        if joint {
            // The majority is lost in the middle of a change.
            cluster.seek(4, true);
            cluster.site(1).replica.change_members(&[1, 2, 4], &[], BY).unwrap();
            while !cluster.members(2).is_joint() {
                cluster.step();
            }
            cluster.queue.clear();
        }
        cluster.cut = vec![1, 3, 4];
        cluster.ticks(50);
        cluster.site(2).force(config(2, 3));
        assert!(cluster.members(2).is_sole_voter(2));
        cluster.run_until_idle();
        assert_eq!(cluster.leader_of(&[2]), Some(2));
        assert_eq!(cluster.blocks(2), [b"acknowledged"]);
        cluster.commit(2, b"alone");
        assert_eq!(cluster.blocks(2), [&b"acknowledged"[..], b"alone"]);
        // A new site joins, and the lost sites return with their old logs.
        cluster.cut.clear();
        for _ in 0..100 {
            let stage = cluster.site(2).replica.seek_member(5, true, BY);
            assert!(stage.is_ok(), "{stage:?}");
            cluster.ticks(1);
        }
        assert_eq!(cluster.members(5), cluster.members(2));
        assert_eq!(cluster.members(2).voters, 1 << 2 | 1 << 5);
        assert_eq!(cluster.sites[4].applied, cluster.sites[1].applied);
        assert_eq!(cluster.leader_of(&[2, 5]), Some(2), "the old logs moved nobody");
        let used_up = cluster.site(2).replica.seek_member(3, true, BY);
        assert_eq!(used_up, Err(ChangeError::IdRetired(3)));
    }
}

/// The log holds the end of the change, but the other site died before it confirmed that.
#[test]
fn a_survivor_whose_uncommitted_blocks_leave_it_alone_is_forced_too() {
    let mut cluster = Cluster::with_leader(2);
    let joint = cluster.site(1).replica.last() + 1;
    cluster.site(1).replica.change_members(&[1], &[], BY).unwrap();
    cluster.run_dropping(|message| message.from == 2 && message.index > joint);
    assert!(cluster.members(1).is_joint() && cluster.site(1).replica.last() == joint + 1);
    cluster.cut = vec![2];
    cluster.site(1).force(config(1, 2));
    cluster.ticks(100);
    assert_eq!(cluster.leader_of(&[1]), Some(1));
}

#[test]
fn forcing_that_was_cut_short_at_any_frame_is_finished_by_forcing_again() {
    // In a change that removes site 3, and without a change.
    for (survivor, joint) in [(2, false), (2, true), (3, true)] {
        let mut cluster = Cluster::with_leader(3);
        cluster.commit(1, b"acknowledged");
        if joint {
            cluster.site(1).replica.change_members(&[1, 2], &[], BY).unwrap();
            while !cluster.members(survivor).is_joint() {
                cluster.step();
            }
        }
        let site = cluster.site(survivor);
        let before = site.durable;
        site.force(config(survivor, 3));
        for durable in before..site.log.len() {
            site.durable = durable;
            let mut again = site.restarted(config(survivor, 3));
            again.force(config(survivor, 3));
            again.turn();
            again.turn();
            assert!(again.leads.is_some(), "site {survivor}, {} frames", durable - before);
            assert!(again.applied.iter().any(|(.., block)| block == b"acknowledged"));
        }
    }
}

/// The block stands for the records that move ids and hold channels.
#[test]
fn forcing_that_was_cut_short_lets_no_site_lead_without_its_blocks() {
    let mut cluster = Cluster::with_leader(3);
    let site = cluster.site(2);
    let before = site.durable;
    site.force_after(Some(Bytes::from_static(b"hold")), config(2, 3));
    for durable in before..=site.log.len() {
        site.durable = durable;
        let mut again = site.restarted(config(2, 3));
        again.turn();
        again.turn();
        let holds = again.applied.iter().any(|(.., block)| block == b"hold");
        assert_eq!([again.leads.is_some(), holds], [durable == site.log.len(); 2]);
    }
}

/// The library contacts nobody when there is one voter, even if that is another site.
#[test]
fn a_removed_leader_confirms_no_read_beside_the_only_voter() {
    let mut cluster = Cluster::with_leader(2);
    cluster.site(1).replica.change_members(&[2], &[], BY).unwrap();
    while cluster.members(1).contains(1) {
        cluster.ticks(1);
    }
    cluster.cut = vec![1];
    // Site 1 stands still meanwhile.
    for _ in 0..100 {
        cluster.site(2).replica.tick();
        cluster.run_until_idle();
    }
    cluster.commit(2, b"paid");
    assert_eq!(cluster.blocks(2), [b"paid"]);
    let removed = cluster.site(1);
    assert!(removed.replica.leads(), "it has not heard of the next term");
    removed.replica.read_barrier(7);
    removed.turn();
    assert_eq!(removed.reads, [0; 0]);
}

#[test]
fn a_non_member_or_a_witness_is_not_forced() {
    let learner = Recovering::new(config(4, 3)).force_alone(1, []);
    assert_eq!(learner.unwrap_err(), ForceError::NotMember(0));
    let witness = ReplicaConfig { witnesses: vec![1], ..config(1, 3) };
    let witness = Recovering::new(witness).force_alone(1, []);
    assert_eq!(witness.unwrap_err(), ForceError::Witness);
}

impl Site {
    /// Stops the site and forces it to be the only member.
    fn force(&mut self, config: ReplicaConfig) {
        self.force_after(None, config);
    }

    fn force_after(&mut self, block: Option<Bytes>, config: ReplicaConfig) {
        let log = &self.log[..self.durable];
        let (_, recovering) = replay(config.clone(), beginning(&config), log, None).unwrap();
        self.log.truncate(self.durable);
        self.log.extend(recovering.force_alone(9, block).unwrap());
        self.durable = self.log.len();
        *self = self.restarted(config);
    }
}

/// A site that is being removed has the change's last entry, which the leader lost, and so wins the
/// election. The others make its first entry durable before it does.
#[test]
fn a_removed_site_that_was_elected_within_the_change_steps_down() {
    let mut cluster = Cluster::with_more(0);
    let joint = cluster.site(1).replica.last() + 1;
    cluster.site(1).replica.change_members(&[1, 2], &[], BY).unwrap();
    let is_end = |entry: &raft::eraftpb::Entry| entry.index > joint;
    cluster.run_dropping(|message| message.to == 2 && message.entries.iter().any(is_end));
    assert_eq!(cluster.site(3).replica.last(), joint + 1);
    assert_eq!(cluster.site(2).replica.last(), joint);
    let begins = |append: &Append| match append {
        Append::Block(entry, _) => is_end(entry),
        _ => false,
    };
    let lost = cluster.site(1).log.iter().position(begins).expect("the leader wrote the end");
    cluster.restart(1, lost);
    for site in [2, 3] {
        let whole = cluster.site(site).log.len();
        cluster.restart(site, whole);
    }
    cluster.site(3).replica.campaign();
    for _ in 0..100 {
        if cluster.site(3).replica.is_elected() {
            break;
        }
        for site in &mut cluster.sites {
            cluster.queue.extend(site.turn());
        }
        if let Some(message) = cluster.queue.pop_front() {
            let to = message.to;
            cluster.site(to).replica.receive(message);
        }
    }
    assert!(cluster.site(3).replica.is_elected());
    cluster.site(3).stuck = true;
    cluster.run_until_idle();
    assert!(!cluster.members(3).contains(3), "the end of the change is committed");
    // Its first entry becomes durable before a tick can make it step down.
    cluster.site(3).stuck = false;
    cluster.run_until_idle();
    assert!(!cluster.site(3).replica.is_elected());
    cluster.assert_healthy(&[1, 2]);
}

/// Gives the leader what a busy shard proposes in 300 ms, at these round trips to sites 2 to 4.
fn with_entries_in_transit(round_trips_ms: [u32; 3]) -> Cluster {
    let (mut cluster, mut distances) = (Cluster::with_learner(), Distances::default());
    (2..).zip(round_trips_ms).for_each(|(site, ms)| distances.set(site, Some(ms * 1_000)));
    let leader = &mut cluster.site(1).replica;
    leader.set_distances(&distances);
    for _ in 0..660 {
        leader.propose(b"pay".to_vec()).unwrap();
    }
    cluster
}

#[test]
fn entries_in_transit_on_slow_links_do_not_prevent_a_change() {
    let seek = |round_trips_ms, site, member| {
        with_entries_in_transit(round_trips_ms).site(1).replica.seek_member(site, member, BY)
    };
    assert_eq!(seek([300; 3], 4, true), Ok(Stage::Changing));
    assert_eq!(seek([300, 300, 2], 4, true), Ok(Stage::Behind(660)));
    assert_eq!(seek([300; 3], 3, false), Ok(Stage::Changing));
    assert_eq!(seek([2; 3], 3, false), Err(ChangeError::NoMajority));
}

#[test]
fn a_distant_follower_is_not_paced_like_one_that_is_behind() {
    let mut cluster = with_entries_in_transit([2, 300, 300]);
    let leader = cluster.site(1);
    // A window is only narrowed while it is nearly empty.
    leader.replica.node.raft.mut_prs().iter_mut().for_each(|(_, it)| it.ins.reset());
    leader.replica.tick();
    leader.turn();
    let mut messages = [0; 5];
    for _ in 0..20 {
        leader.replica.propose(b"pay".to_vec()).unwrap();
        for sent in leader.turn().iter().filter(|sent| !sent.entries.is_empty()) {
            messages[sent.to as usize] += 1;
        }
    }
    assert!(messages[2] <= 4 && messages[3..] == [20, 20], "{messages:?}");
}

#[test]
fn a_switch_is_not_done_while_its_change_is_proposed_or_joint() {
    let (mut cluster, wanted) = (Cluster::with_leader(3), 1 << 1 | 1 << 2);
    let mut steps = 0;
    while cluster.site(1).replica.seek_voters(wanted, BY).unwrap() == Stage::Changing {
        cluster.step();
        steps += 1;
        assert!(steps < 1_000);
    }
    assert_eq!(cluster.members(1), Members { learners: 1 << 3, ..Members::new(&[1, 2]) });
}

#[test]
fn no_change_counts_on_a_site_whose_disk_hangs() {
    let mut cluster = Cluster::with_learner();
    let leader = &mut cluster.site(1).replica;
    leader.set_hung_disks(1 << 2 | 1 << 4);
    assert_eq!(leader.seek_member(3, false, BY), Err(ChangeError::NoMajority));
    assert_eq!(leader.seek_member(4, true, BY), Ok(Stage::DiskHung(4)));
    assert_eq!(leader.seek_voters(1 << 1 | 1 << 4, BY), Ok(Stage::DiskHung(4)));
    cluster.seek(2, false);
    cluster.site(1).replica.set_hung_disks(0);
    cluster.seek(4, true);
    cluster.assert_healthy(&[1, 3, 4]);
}

#[test]
fn a_switch_hands_only_an_idle_shard_to_a_worse_site_which_keeps_it_for_a_while() {
    let mut cluster = Cluster::with_leader(3);
    cluster.ticks(20);
    cluster.site(3).replica.set_reach(1 << 1 | 1 << 2, 0, false);
    let leader = &mut cluster.site(1).replica;
    leader.set_reach(0, 1 << 3, true);
    assert_eq!(leader.unfit_successors(), 1 << 3);
    assert_eq!(leader.seek_voters(1 << 3, BY), Ok(Stage::NoSuccessor));
    leader.set_reach(0, 1 << 3, false);
    leader.set_clocks(1 << 3, true);
    assert_eq!(leader.unfit_successors(), 1 << 3);
    leader.set_clocks(0, true);
    assert_eq!(leader.seek_voters(1 << 3, BY), Ok(Stage::TransfersLeadership));
    cluster.ticks(100);
    assert_eq!(cluster.leader(), Some(3));
    cluster.ticks(200);
    assert_eq!(cluster.leader(), Some(1), "the switch was abandoned");
}

#[test]
fn a_removal_takes_only_the_named_site() {
    let mut cluster = Cluster::with_learner();
    cluster.seek(3, false);
    let voters = Members::new(&[1, 2]);
    assert_eq!(cluster.members(1), Members { learners: 1 << 4, removed: 1 << 3, ..voters });
    cluster.seek(4, false);
    assert_eq!(cluster.members(1), Members { removed: 1 << 3 | 1 << 4, ..voters });
}

#[test]
fn a_removed_voter_is_notified_without_a_pre_vote() {
    let mut cluster = Cluster::with_leader(3);
    let end = cluster.site(1).replica.last() + 2;
    cluster.site(1).replica.change_members(&[1, 2], &[], BY).unwrap();
    // A tick ends the joint majority.
    for _ in 0..5 {
        cluster.site(1).replica.tick();
        cluster.run_dropping(|message| message.to == 3 && message.commit < end);
    }
    assert!(!cluster.members(3).contains(3));
}

impl Site {
    /// Delivers a message, and returns what the site sends back.
    fn responses(&mut self, message: Message) -> Vec<Message> {
        let sender = message.from;
        self.replica.receive(message);
        let sent = [self.turn(), self.turn()].concat();
        sent.into_iter().filter(|it| it.to == sender).collect()
    }
}

#[test]
fn only_the_leader_responds_to_a_removed_site_and_only_to_its_pre_vote() {
    let mut cluster = Cluster::with_leader(3);
    cluster.seek(3, false);
    cluster.ticks(5);
    let (term, last) = (cluster.site(1).replica.term(), cluster.site(1).replica.last());
    let mut responses = |kind, to, index| {
        cluster.site(to).responses(Message { index, log_term: term, ..message(kind, 3, to, term) })
    };
    assert_eq!(responses(MessageType::MsgRequestPreVote, 2, last), []);
    for to in [1, 2] {
        assert_eq!(responses(MessageType::MsgHeartbeat, to, last), []);
    }
    // Whatever it lacks, the response commits the log up to its removal.
    for index in last - 2..=last {
        let sent = responses(MessageType::MsgRequestPreVote, 1, index);
        assert_eq!(Vec::from_iter(sent.iter().map(|it| (it.index, it.commit))), [(index, last)]);
    }
}

#[test]
fn a_removed_leader_is_followed_only_in_its_own_term() {
    let mut cluster = Cluster::with_leader(3);
    let term = cluster.site(1).replica.term();
    cluster.site(1).replica.change_members(&[2, 3], &[], BY).unwrap();
    while cluster.members(2).contains(1) {
        cluster.step();
    }
    let follower = cluster.site(2);
    follower.turn();
    follower.turn();
    let mut is_followed =
        |term| !follower.responses(message(MessageType::MsgHeartbeat, 1, 2, term)).is_empty();
    assert!(is_followed(term) && !is_followed(term + 1));
}
