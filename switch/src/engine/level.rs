//! Format levels: what the records of a shard mean, and which of them there are.
//!
//! A level is a number in the replicated state. A `V` record raises it, and every
//! replica applies what follows by the rules of that level for ever, whichever
//! program reads the log. So a site of the released version and one of a later
//! one hold the same state until all of them know the new rules.
//!
//! What a level adds to the state is written only by records that are applied at
//! it: a checkpoint of the level before has no place for it, and a replica that was
//! restored from one must not differ from a replica that replayed the log.
//!
//! Rules of the leader alone (refusals, when a channel is asked) need no level.

/// A format level. It never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u16);

impl Level {
    /// The level of every log that does not say otherwise.
    pub const FIRST: Self = Self(1);
    /// The highest level that this program reads and writes.
    pub const NEWEST: Self = Self(4);

    /// The level of this number, if this program knows it.
    pub fn known(number: u16) -> Option<Self> {
        (Self::FIRST.0..=Self::NEWEST.0).contains(&number).then_some(Self(number))
    }

    /// Its number: also the version of its checkpoints.
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Whether a command may do what exists from level `needed` on.
    ///
    /// # Errors
    /// Why not, and what helps, for the operator.
    pub fn require(self, needed: u16) -> Result<(), String> {
        if self.0 >= needed {
            return Ok(());
        }
        Err(format!(
            "this needs format level {needed}, the shard is at level {}: once every site runs a \
             version that knows it, `payswitch admin level raise` (docs/OPERATIONS.md, Upgrading)",
            self.0
        ))
    }

    /// What is in front of an operator for want of an answer is open again once the
    /// channel says something.
    pub(super) fn reopens(self) -> bool {
        self.0 >= 2
    }

    /// Events that are given up stay in a list, and operators send them again.
    pub(super) fn lists_given_up_events(self) -> bool {
        self.0 >= 2
    }

    /// The log says which service each channel's number means.
    pub(super) fn names_channels(self) -> bool {
        self.0 >= 2
    }

    /// Attempts keep when they began and what was charged.
    pub(super) fn dates_attempts(self) -> bool {
        self.0 >= 2
    }

    /// A number that is cancelled before its payment comes is shut.
    pub(super) fn shuts_numbers(self) -> bool {
        self.0 >= 2
    }

    /// What waits for operators keeps the channel's last word, and their decisions
    /// say how much moved and whether it goes back.
    pub(super) fn keeps_what_moved(self) -> bool {
        self.0 >= 2
    }

    /// Merchants have accounts at payment services, and attempts keep theirs.
    pub(super) fn names_accounts(self) -> bool {
        self.0 >= 3
    }

    /// What a payer must act on stands with its attempt, and a merchant's cancel takes the
    /// place of an expiry.
    pub(super) fn keeps_offers(self) -> bool {
        self.0 >= 3
    }

    /// Settled payments leave memory: checkpoints hold the others, and a refund's record
    /// brings the payment along.
    pub(crate) fn forgets(self) -> bool {
        self.0 >= 4
    }

    /// Daily caps hold for each currency by itself, payments that end without money
    /// give their part back, and limits have the merchant's own day and amounts of
    /// single currencies. Records say what changes of limits, not what they become.
    pub(super) fn tells_currencies_apart(self) -> bool {
        self.0 >= 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_needs_a_later_level_is_told_what_helps() {
        assert_eq!(Level::NEWEST.require(2), Ok(()));
        let refused = Level::FIRST.require(2).unwrap_err();
        assert!(refused.contains("needs format level 2"), "{refused}");
        assert!(refused.contains("admin level raise"), "{refused}");
    }
}
