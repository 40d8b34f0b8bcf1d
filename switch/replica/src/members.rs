//! The sites that hold a shard's log, and how they change.
//!
//! A change is an entry of the log like a block. Memory and messages hold it as the consensus
//! library reads it. The log holds it as a block with one `members` record, so that dumps show it.
//! Every change of voters goes through joint consensus, by the library's own rules
//! ([`raft::Changer`]).
//!
//! The ID of a removed site is never used again: its disk may come back with old votes and blocks.

use bytes::Bytes;
use protobuf::{Message as _, ProtobufEnum as _};
use protocol::id::ShortText;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};
use raft::{Changer, ProgressTracker};

use crate::engine::record::{self, Record, Records, SITES_END};

const SITES_MAX: usize = SITES_END as usize - 1;

/// A shard's membership, as bit sets indexed by site ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub voters: u64,
    /// The old voters during a joint change, which needs a majority of both sets.
    pub outgoing: u64,
    /// Sites that get the log and have no vote.
    pub learners: u64,
    /// Voters that become learners when the change ends.
    pub learners_next: u64,
    /// Whether the joint change ends automatically.
    pub auto_leave: bool,
    /// Former members, whose IDs are never reused.
    pub removed: u64,
}

impl Members {
    pub const LEN: usize = 41;

    pub fn new(voters: &[u64]) -> Self {
        Self { voters: mask(voters), ..Self::default() }
    }

    pub fn is_joint(&self) -> bool {
        self.outgoing != 0
    }

    pub fn is_voter(&self, site: u64) -> bool {
        has(self.voters | self.outgoing, site)
    }

    pub fn contains(&self, site: u64) -> bool {
        has(self.all(), site)
    }

    pub fn is_sole_voter(&self, site: u64) -> bool {
        self.voters == bit(site) && self.outgoing == 0
    }

    /// Whether no other site has the log, not even without a vote.
    pub fn is_only_member(&self, site: u64) -> bool {
        self.all() == bit(site)
    }

    /// Every site that has the log, with or without a vote.
    pub fn all(&self) -> u64 {
        self.voters | self.outgoing | self.learners | self.learners_next
    }

    pub(super) fn past_and_present(&self) -> u64 {
        self.all() | self.removed
    }

    pub fn conf_state(&self) -> ConfState {
        let mut state = ConfState::default();
        state.set_voters(sites(self.voters).collect());
        state.set_voters_outgoing(sites(self.outgoing).collect());
        state.set_learners(sites(self.learners).collect());
        state.set_learners_next(sites(self.learners_next).collect());
        state.auto_leave = self.auto_leave;
        state
    }

    #[must_use]
    pub(super) fn with_conf_state(&self, state: &ConfState) -> Self {
        let next = Self {
            voters: mask(state.get_voters()),
            outgoing: mask(state.get_voters_outgoing()),
            learners: mask(state.get_learners()),
            learners_next: mask(state.get_learners_next()),
            auto_leave: state.auto_leave,
            removed: self.removed,
        };
        let gone = self.all() & !next.all();
        Self { removed: (self.removed | gone) & !next.all(), ..next }
    }

    /// The members once a committed block is applied.
    pub fn after_block(&self, block: &[u8]) -> Self {
        of_block(block).map_or(*self, |change| self.after(&change))
    }

    /// The members after a change, by the library's rules. An invalid change has no effect, at
    /// every site alike.
    #[must_use]
    pub fn after(&self, change: &ConfChangeV2) -> Self {
        let Some(tracker) = self.tracker() else { return *self };
        let mut changer = Changer::new(&tracker);
        let changed = if change.leave_joint() {
            changer.leave_joint()
        } else if let Some(auto_leave) = change.enter_joint() {
            changer.enter_joint(auto_leave, change.get_changes())
        } else {
            changer.simple(change.get_changes())
        };
        match changed {
            Ok((conf, _)) => self.with_conf_state(&conf.to_conf_state()),
            Err(_) => *self,
        }
    }

    fn tracker(&self) -> Option<ProgressTracker> {
        let mut tracker = ProgressTracker::new(1);
        let before = if self.is_joint() { self.outgoing } else { self.voters };
        let steps = sites(before).map(|site| single(site, ConfChangeType::AddNode));
        let learners = sites(self.learners).map(|s| single(s, ConfChangeType::AddLearnerNode));
        for step in steps.chain(learners) {
            let (conf, changes) = Changer::new(&tracker).simple(&[step]).ok()?;
            tracker.apply_conf(conf, changes, 1);
        }
        if self.is_joint() {
            let gone = self.outgoing & !self.voters & !self.learners_next;
            let steps: Vec<_> = sites(self.voters & !self.outgoing)
                .map(|site| single(site, ConfChangeType::AddNode))
                .chain(sites(gone).map(|site| single(site, ConfChangeType::RemoveNode)))
                .chain(
                    sites(self.learners_next)
                        .map(|site| single(site, ConfChangeType::AddLearnerNode)),
                )
                .collect();
            let entered = Changer::new(&tracker).enter_joint(self.auto_leave, &steps);
            let (conf, changes) = entered.ok()?;
            tracker.apply_conf(conf, changes, 1);
        }
        Some(tracker)
    }

    /// The change that leads to these sets, or `None` if they are already in force.
    pub(super) fn change_to(
        &self,
        voters: u64,
        learners: u64,
        by: ChangeOrigin,
    ) -> Option<ConfChangeV2> {
        let steps = [
            (voters & !self.voters, ConfChangeType::AddNode),
            (learners & !self.learners, ConfChangeType::AddLearnerNode),
            (self.all() & !voters & !learners, ConfChangeType::RemoveNode),
        ];
        let steps: Vec<_> = steps
            .into_iter()
            .flat_map(|(set, kind)| sites(set).map(move |site| single(site, kind)))
            .collect();
        if steps.is_empty() {
            return None;
        }
        let mut change = ConfChangeV2::default();
        // Only learners may change in one step. Voters always change through joint consensus, so
        // that there is a single code path.
        if voters != self.voters {
            change.set_transition(ConfChangeTransition::Implicit);
        }
        change.set_changes(steps.into());
        change.context = by.encode();
        Some(change)
    }

    pub fn encode(&self) -> [u8; Self::LEN] {
        let mut out = [0; Self::LEN];
        let sets = [self.voters, self.outgoing, self.learners, self.learners_next, self.removed];
        for (chunk, bits) in out.as_chunks_mut().0.iter_mut().zip(sets) {
            *chunk = bits.to_le_bytes();
        }
        out[Self::LEN - 1] = u8::from(self.auto_leave);
        out
    }

    /// Returns `None` if the length is wrong, or the library would reject these sets.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (sets, [leave]) = bytes.as_chunks::<8>() else { return None };
        let mut sets = sets.iter().map(|bits| u64::from_le_bytes(*bits));
        let mut next = || sets.next().filter(|set| set & 1 == 0);
        let members = Self {
            voters: next()?,
            outgoing: next()?,
            learners: next()?,
            learners_next: next()?,
            removed: next()?,
            auto_leave: *leave == 1,
        };
        let built = members.tracker()?.conf().to_conf_state();
        let is_valid = members.with_conf_state(&built) == members && *leave <= 1;
        (is_valid && members.voters != 0).then_some(members)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeOrigin {
    /// The operator who requested the change, or empty if the replicas made it themselves.
    pub operator: ShortText,
    pub at_us: u64,
    pub forced: bool,
}

impl ChangeOrigin {
    /// A change that the library appends by itself has an empty context.
    fn encode(&self) -> Bytes {
        if *self == Self::default() {
            return Bytes::new();
        }
        let mut out = self.at_us.to_le_bytes().to_vec();
        out.push(u8::from(self.forced));
        out.extend_from_slice(self.operator.as_bytes());
        out.into()
    }

    fn decode(context: &[u8]) -> Option<Self> {
        if context.is_empty() {
            return Some(Self::default());
        }
        let (at, rest) = context.split_first_chunk::<8>()?;
        let (forced, operator) = rest.split_first()?;
        let operator = ShortText::new(operator)?;
        Some(Self { operator, at_us: u64::from_le_bytes(*at), forced: *forced != 0 })
    }
}

/// Parses a peer's change, or returns `None` if no replica would make such a change.
pub(super) fn parse(bytes: &[u8]) -> Option<ConfChangeV2> {
    let change = read(bytes)?;
    let legal = |step: &ConfChangeSingle| (1..u64::from(SITES_END)).contains(&step.node_id);
    let is_valid = data(&change)[..] == *bytes
        && change.get_changes().iter().all(legal)
        && ChangeOrigin::decode(&change.context).is_some();
    // Every site must store the same change, so it must survive the log's encoding.
    (is_valid && of_block(&block(&change)).as_ref() == Some(&change)).then_some(change)
}

/// Reads what [`data`] writes: fields in order, no defaults, and every number in one byte. A peer's
/// bytes must not reach protobuf's own parser, which allocates without a bound.
fn read(mut bytes: &[u8]) -> Option<ConfChangeV2> {
    let mut change = ConfChangeV2::default();
    change.set_transition(ConfChangeTransition::from_i32(number_field(1, &mut bytes).into())?);
    for mut step in std::iter::from_fn(|| bytes_field(2, &mut bytes)).take(SITES_MAX) {
        let kind = ConfChangeType::from_i32(number_field(1, &mut step).into())?;
        change.mut_changes().push(single(number_field(2, &mut step).into(), kind));
    }
    change.context = Bytes::copy_from_slice(bytes_field(3, &mut bytes).unwrap_or_default());
    Some(change)
}

/// Takes a field of wire type 0. An absent one is zero.
fn number_field(field: u8, bytes: &mut &[u8]) -> u8 {
    let Some([value, rest @ ..]) = bytes.strip_prefix(&[field << 3]) else { return 0 };
    *bytes = rest;
    *value
}

/// Takes a field of wire type 2.
fn bytes_field<'a>(field: u8, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.strip_prefix(&[(field << 3) | 2])?.split_first()?;
    let (value, rest) = rest.split_at_checked(usize::from(*length))?;
    *bytes = rest;
    Some(value)
}

pub(super) fn data(change: &ConfChangeV2) -> Bytes {
    // Writing to memory cannot fail for a message without required fields.
    change.write_to_bytes().unwrap_or_default().into()
}

pub(super) fn block(change: &ConfChangeV2) -> Bytes {
    let by = ChangeOrigin::decode(&change.context).unwrap_or_default();
    let changes: Vec<_> = change
        .get_changes()
        .iter()
        .map(|step| [step.get_change_type() as u8, step.node_id as u8])
        .collect();
    let record = Record::Members(record::Members {
        operator: by.operator,
        forced: by.forced,
        transition: change.get_transition() as u8,
        changes: &changes,
    });
    let mut block = Vec::new();
    record.append(by.at_us, &mut block);
    block.into()
}

pub(super) fn of_block(block: &[u8]) -> Option<ConfChangeV2> {
    let mut records = Records::new(block).ok().filter(|_| record::is_members(block))?;
    let stamped = records.next()?.ok()?;
    let Record::Members(members) = stamped.record else { return None };
    let by =
        ChangeOrigin { operator: members.operator, at_us: stamped.at_us, forced: members.forced };
    let mut change = ConfChangeV2 { context: by.encode(), ..Default::default() };
    change.set_transition(match members.transition {
        0 => ConfChangeTransition::Auto,
        1 => ConfChangeTransition::Implicit,
        _ => ConfChangeTransition::Explicit,
    });
    let steps = members.changes.iter().map(|[kind, site]| {
        let kind = match *kind {
            record::members::VOTER => ConfChangeType::AddNode,
            record::members::REMOVED => ConfChangeType::RemoveNode,
            _ => ConfChangeType::AddLearnerNode,
        };
        single(u64::from(*site), kind)
    });
    change.set_changes(steps.collect::<Vec<_>>().into());
    Some(change)
}

fn single(site: u64, kind: ConfChangeType) -> ConfChangeSingle {
    let mut single = ConfChangeSingle { node_id: site, ..Default::default() };
    single.set_change_type(kind);
    single
}

/// A site's bit in a set, or 0 for an invalid site ID.
pub(super) fn bit(site: u64) -> u64 {
    if (1..u64::from(SITES_END)).contains(&site) { 1 << site } else { 0 }
}

pub(super) fn has(set: u64, site: u64) -> bool {
    set & bit(site) != 0
}

pub(super) fn mask(sites: &[u64]) -> u64 {
    sites.iter().fold(0, |set, site| set | bit(*site))
}

pub fn sites(set: u64) -> impl Iterator<Item = u64> {
    const { assert!(SITES_END as u32 == u64::BITS) };
    // Visits only the members: each shard does this several times a tick.
    let mut rest = set & !1;
    std::iter::from_fn(move || {
        let site = (rest != 0).then(|| rest.trailing_zeros())?;
        rest &= rest - 1;
        Some(site.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn by(operator: &str) -> ChangeOrigin {
        ChangeOrigin {
            operator: ShortText::new(operator.as_bytes()).unwrap(),
            at_us: 17,
            forced: false,
        }
    }

    fn steps(members: Members, to: &[(&[u64], &[u64])]) -> Members {
        to.iter().fold(members, |members, (voters, learners)| {
            let change = members.change_to(mask(voters), mask(learners), by("op")).unwrap();
            let joint = members.after(&change);
            if joint.is_joint() { joint.after(&ConfChangeV2::default()) } else { joint }
        })
    }

    #[test]
    fn a_replaced_sites_id_is_used_up() {
        let members = steps(
            Members::new(&[1, 2, 3]),
            &[(&[1, 2, 3], &[4]), (&[1, 2, 4], &[]), (&[1, 2], &[4])],
        );
        let wanted = Members { learners: mask(&[4]), removed: mask(&[3]), ..Members::new(&[1, 2]) };
        assert_eq!(members, wanted);
        assert!(members.contains(4) && !members.is_voter(4) && !members.contains(3));
        assert_eq!(members.change_to(mask(&[1, 2]), mask(&[4]), by("op")), None);
    }

    #[test]
    fn voters_change_through_a_joint_majority_of_both() {
        let members = Members::new(&[1, 2, 3]);
        let change = members.change_to(mask(&[1, 2]), 0, by("op")).unwrap();
        let joint = members.after(&change);
        assert_eq!((joint.voters, joint.outgoing), (mask(&[1, 2]), mask(&[1, 2, 3])));
        assert!(joint.auto_leave && joint.contains(3) && joint.is_voter(3));
        assert_eq!(joint.after(&change), joint, "one change at a time");
    }

    #[test]
    fn an_invalid_change_has_no_effect() {
        let members = Members::new(&[1]);
        let change = members.change_to(0, mask(&[1]), by("op")).unwrap();
        assert_eq!(members.after(&change), members, "somebody has to vote");
        assert_eq!(members.after(&ConfChangeV2::default()), members, "nothing to leave");
    }

    #[test]
    fn payment_blocks_are_not_membership_changes() {
        let mut block = Vec::new();
        Record::Delivered { event_id: 7, acked: true }.append(5, &mut block);
        assert_eq!(of_block(&block), None);
        assert_eq!(of_block(b""), None);
        assert_eq!(of_block(&[b'C'; 40]), None);
    }

    fn members() -> impl Strategy<Value = Members> {
        // This generates any sequence of a few changes, finished or not.
        let change = (any::<u8>(), any::<u8>(), any::<bool>());
        prop::collection::vec(change, 0..6).prop_map(|changes| {
            changes.iter().fold(Members::new(&[1, 2, 3]), |members, (voters, learners, leave)| {
                let voters = u64::from(*voters) << 1;
                let learners = u64::from(*learners) << 1 & !voters;
                let Some(change) = members.change_to(voters, learners, ChangeOrigin::default())
                else {
                    return members;
                };
                let next = members.after(&change);
                if *leave { next.after(&ConfChangeV2::default()) } else { next }
            })
        })
    }

    proptest! {
        #[test]
        fn members_survive_encoding(members in members()) {
            prop_assert_eq!(Members::decode(&members.encode()), Some(members));
        }

        #[test]
        fn noise_is_no_members(noise in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Some(members) = Members::decode(&noise) {
                prop_assert_eq!(&members.encode()[..], &noise[..]);
            }
        }

        #[test]
        fn a_change_survives_the_log_and_the_wire(
            members in members(),
            voters in 1_u8..,
            operator in "[ -~]{0,32}",
            at_us: u64,
            forced: bool,
        ) {
            let by = ChangeOrigin { operator: ShortText::new(operator.as_bytes()).unwrap(), at_us, forced };
            let to = u64::from(voters) << 1;
            if let Some(change) = members.change_to(to, 0, by) {
                prop_assert_eq!(of_block(&block(&change)), Some(change.clone()));
                prop_assert_eq!(parse(&data(&change)), Some(change));
            }
        }

        #[test]
        fn noise_is_no_change(noise in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Some(change) = parse(&noise) {
                prop_assert_eq!(of_block(&block(&change)), Some(change));
            }
        }
    }

    #[test]
    fn only_the_encoding_that_sites_write_is_parsed() {
        let operator = ShortText::new(&[b'x'; ShortText::MAX]).unwrap();
        let by = ChangeOrigin { operator, at_us: u64::MAX, forced: true };
        let largest = Members::new(&[1]).change_to(bit(2), !0b111, by).unwrap();
        assert_eq!(largest.get_changes().len(), SITES_MAX);
        assert_eq!(parse(&data(&largest)), Some(largest));
        for (name, bytes) in [
            ("unknown groups", [0x23_u8, 0x24].repeat(100_000)),
            ("nested groups", vec![0x23; 100_000]),
            ("a group in a step", vec![0x12, 4, 0x10, 1, 0x23, 0x24]),
            ("a repeated field", [0x08, 1].repeat(100_000)),
            ("an explicit default", vec![0x08, 0]),
            ("too many steps", [0x12, 2, 0x10, 1].repeat(SITES_MAX + 1)),
            ("a context of 8 MiB", vec![0x1a, 0x80, 0x80, 0x80, 4]),
        ] {
            assert_eq!(parse(&bytes), None, "{name}");
        }
    }

    #[test]
    fn the_end_of_a_change_is_an_empty_entry() {
        let leave = ConfChangeV2::default();
        assert!(data(&leave).is_empty());
        assert_eq!(parse(b""), Some(leave.clone()));
        assert_eq!(of_block(&block(&leave)), Some(leave));
    }
}
