//! The leader's lease: how long it may send requests to providers.
//!
//! A leader that was cut off or stopped does not know that another has taken over. Its requests to
//! channels could arrive after the new leader has concluded that none can. So a leader sends only
//! while a majority is known to have followed it a moment ago (Gray and Cheriton, "Leases", 1989).
//!
//! The lease counts from when the leader *sent* a message, because a response may have waited in a
//! stopped process. Appends and heartbeats carry the leader's clock as a *stamp*, which responses
//! echo. Clocks of different sites are never compared. Nothing else relies on leases: reads have
//! their barrier, and votes alone decide who leads.
//!
//! Unlike in the usual scheme, followers do not promise to withhold their votes, so a transfer or a
//! report of a crash can elect a successor while the lease runs. But a majority echoed the stamp
//! before that election, so the lease ends at most one lease length after it. The successor allows
//! for that: it adds the longest possible lease to the time for which an earlier request may still
//! reach its provider. That length is a constant, so no restart can forget it.

use raft::eraftpb::{Message, MessageType};

use super::members::{Members, has, sites};

pub(super) struct Lease {
    length_us: u64,
    /// The latest stamp sent. No echoed stamp can be newer.
    sent: u64,
    term: u64,
    /// The latest stamp that each site has echoed.
    echoed: [u64; 64],
    /// While following: the term, the leader and its latest stamp.
    following: (u64, u64, u64),
}

impl Lease {
    pub(super) fn new(length_us: u64) -> Self {
        Self { length_us, sent: 0, term: 0, echoed: [0; 64], following: (0, 0, 0) }
    }

    pub(super) fn set_length(&mut self, length_us: u64) {
        self.length_us = length_us;
    }

    /// Notes a received message. `leader` and `term` are the replica's values after it.
    pub(super) fn on_message(&mut self, head: &MessageHead, site: u64, leader: u64, term: u64) {
        if head.term != term {
            return;
        }
        if is_request(head.kind) && head.from == leader {
            if (self.following.0, self.following.1) != (term, leader) {
                self.following = (term, leader, 0);
            }
            self.following.2 = self.following.2.max(head.stamp);
        } else if is_response(head.kind) && leader == site {
            self.enter_term(term);
            if let Some(echoed) = self.echoed.get_mut(head.from as usize) {
                *echoed = (*echoed).max(head.stamp.min(self.sent));
            }
        }
    }

    pub(super) fn stamp(&mut self, message: &mut Message, now_us: u64) {
        if is_request(message.get_msg_type()) {
            self.sent = self.sent.max(now_us);
            message.deprecated_priority = now_us;
        } else if is_response(message.get_msg_type()) {
            let (term, leader, stamp) = self.following;
            if (message.term, message.to) == (term, leader) {
                message.deprecated_priority = stamp;
            }
        }
    }

    /// When the lease of `term`'s leader expires by its own clock, or 0 if no majority responded.
    pub(super) fn until(&self, site: u64, term: u64, members: &Members) -> u64 {
        let of = |set: u64| if set == 0 { u64::MAX } else { self.majority(site, term, set) };
        match of(members.voters).min(of(members.outgoing)) {
            0 => 0,
            stamp => stamp.saturating_add(self.length_us),
        }
    }

    /// The latest stamp that a majority of `set` has echoed.
    fn majority(&self, site: u64, term: u64, set: u64) -> u64 {
        let needed = set.count_ones() as usize / 2 + 1 - usize::from(has(set, site));
        if needed == 0 {
            return u64::MAX;
        }
        if term != self.term {
            return 0;
        }
        let others = sites(set).filter(|other| *other != site);
        let mut stamps = [0; 64];
        let mut count = 0;
        for (slot, other) in stamps.iter_mut().zip(others) {
            *slot = self.echoed.get(other as usize).copied().unwrap_or(0);
            count += 1;
        }
        let stamps = &mut stamps[..count];
        stamps.sort_unstable_by(|a, b| b.cmp(a));
        stamps.get(needed - 1).copied().unwrap_or(0)
    }

    fn enter_term(&mut self, term: u64) {
        if term != self.term {
            self.term = term;
            self.echoed = [0; 64];
        }
    }
}

/// The fields of a message that are needed after the library has consumed it.
pub(super) struct MessageHead {
    kind: MessageType,
    from: u64,
    term: u64,
    stamp: u64,
}

impl MessageHead {
    pub(super) fn of(message: &Message) -> Self {
        Self {
            kind: message.get_msg_type(),
            from: message.from,
            term: message.term,
            // The stamp travels in this field, which the library reads only in vote messages.
            stamp: message.deprecated_priority,
        }
    }
}

pub(super) fn is_stamped(kind: MessageType) -> bool {
    is_request(kind) || is_response(kind)
}

fn is_request(kind: MessageType) -> bool {
    use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
    matches!(kind, MsgAppend | MsgHeartbeat | MsgSnapshot)
}

fn is_response(kind: MessageType) -> bool {
    use MessageType::{MsgAppendResponse, MsgHeartbeatResponse};
    matches!(kind, MsgAppendResponse | MsgHeartbeatResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: MessageType, from: u64, to: u64, term: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        (message.from, message.to, message.term) = (from, to, term);
        message
    }

    /// Site 1 sends a heartbeat to `peer` at `sent_us`, and receives the response.
    fn round(leader: &mut Lease, peer: u64, term: u64, sent_us: u64) {
        let mut follower = Lease::new(100);
        let mut request = message(MessageType::MsgHeartbeat, 1, peer, term);
        leader.stamp(&mut request, sent_us);
        follower.on_message(&MessageHead::of(&request), peer, 1, term);
        let mut response = message(MessageType::MsgHeartbeatResponse, peer, 1, term);
        follower.stamp(&mut response, 77);
        leader.on_message(&MessageHead::of(&response), 1, 1, term);
    }

    #[test]
    fn the_lease_counts_from_when_the_request_was_sent() {
        let (three, five) = (Members::new(&[1, 2, 3]), Members::new(&[1, 2, 3, 4, 5]));
        let mut lease = Lease::new(100);
        assert_eq!(lease.until(1, 4, &three), 0, "nobody has responded");
        round(&mut lease, 2, 4, 1_000);
        assert_eq!(lease.until(1, 4, &three), 1_100);
        assert_eq!(lease.until(1, 4, &five), 0, "one of five and itself are no majority");
        round(&mut lease, 5, 4, 1_050);
        assert_eq!(lease.until(1, 4, &five), 1_100, "the older of the two");
        assert_eq!(lease.until(1, 4, &three), 1_100, "a non-member's response does not count");
        assert_eq!(lease.until(1, 5, &three), 0, "nor one of another term");
    }

    #[test]
    fn a_sole_voters_lease_never_expires() {
        let lease = Lease::new(100);
        assert_eq!(lease.until(1, 4, &Members::new(&[1])), u64::MAX);
        assert_eq!(lease.until(1, 4, &Members::new(&[2])), 0, "on its way out it needs the others");
    }

    #[test]
    fn during_a_change_of_members_both_majorities_are_needed() {
        let mut lease = Lease::new(100);
        let joint = Members { voters: 0b1_1100, outgoing: 0b1110, ..Members::default() };
        round(&mut lease, 2, 4, 1_000);
        assert_eq!(lease.until(1, 4, &joint), 0, "2 alone is no majority of 2, 3 and 4");
        round(&mut lease, 4, 4, 1_010);
        assert_eq!(lease.until(1, 4, &joint), 1_100, "2 and 4 are, and 1 and 2 of 1, 2 and 3");
        round(&mut lease, 4, 4, 1_020);
        round(&mut lease, 3, 4, 1_030);
        assert_eq!(lease.until(1, 4, &joint), 1_120);
    }

    #[test]
    fn stamps_of_other_terms_and_forged_ones_do_not_count() {
        let three = Members::new(&[1, 2, 3]);
        let mut lease = Lease::new(100);
        round(&mut lease, 2, 4, 1_000);
        let mut late = message(MessageType::MsgAppendResponse, 2, 1, 4);
        late.deprecated_priority = u64::MAX;
        lease.on_message(&MessageHead::of(&late), 1, 1, 4);
        assert_eq!(lease.until(1, 4, &three), 1_100, "no younger than what was given out");
        lease.on_message(&MessageHead::of(&late), 1, 1, 5);
        assert_eq!(lease.until(1, 5, &three), 0);
        let mut follower = Lease::new(100);
        let mut request = message(MessageType::MsgAppend, 1, 2, 4);
        lease.stamp(&mut request, 1_200);
        follower.on_message(&MessageHead::of(&request), 2, 1, 4);
        let mut response = message(MessageType::MsgAppendResponse, 2, 3, 5);
        follower.stamp(&mut response, 9);
        assert_eq!(response.deprecated_priority, 0, "a response to another leader carries nothing");
    }
}
