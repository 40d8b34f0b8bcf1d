//! Format levels: which records a shard's log may hold, and the rules for applying them. Comments
//! name records by their letter (`record/mod.rs`).
//!
//! A level is a number in the replicated state. A `V` record raises it. Every replica applies the
//! records after it by the rules of that level, whichever program version reads the log. So sites
//! of an older and a newer version hold the same state until all of them know the new rules.
//!
//! Only records applied at a level may write the state that the level adds. A checkpoint of the
//! previous level cannot hold that state, and a replica restored from one must not differ from a
//! replica that replayed the log.
//!
//! Rules that only the leader applies (rejections, the timing of queries) need no level. The
//! features named below are specified in docs/internals/state-machine.md.

use crate::text::Note;
use crate::{RejectKind, Rejection};

/// A format level, which never decreases. Its predicates say which features it enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u16);

impl Level {
    /// The level of a log without a `V` record.
    pub const FIRST: Self = Self(1);
    /// The first level that [survives restores](Self::survives_restores).
    pub const RESTORES: Self = Self(5);
    /// Sites that can read this level respond to other sites' health probes.
    pub const PROBES: Self = Self(8);
    /// Sites that can read this level hand over their requests in flight, and report their health.
    pub const HANDOVERS: Self = Self(9);
    /// The first level at which channels can be drained, or held after a restore.
    pub const DRAINS: Self = Self(6);
    /// The first level with restore windows: periods after a restore in which providers may know
    /// more than the log.
    pub const RESTORE_WINDOWS: Self = Self(9);
    /// The first level that [remembers forced removals](Self::remembers_forced_removals). Moving
    /// the votes to another city needs this level too, because a site that was downgraded to an
    /// earlier version could not finish the move.
    pub const FORCED_REMOVALS: Self = Self(10);
    /// The first level that stores provider accounts' keys.
    pub const PROVIDER_KEYS: Self = Self(12);
    /// The highest level that this program reads and writes.
    pub const NEWEST: Self = Self(14);

    /// Returns the level with this number, or `None` if this version does not support it.
    pub fn known(number: u16) -> Option<Self> {
        (Self::FIRST.0..=Self::NEWEST.0).contains(&number).then_some(Self(number))
    }

    /// Returns the level's number, which is also the format version of its checkpoints.
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Checks that this level allows a command that exists from level `needed` on.
    ///
    /// # Errors
    /// A message for the operator with the reason and the remedy.
    pub fn require(self, needed: u16) -> Result<(), Rejection> {
        if self.0 >= needed {
            return Ok(());
        }
        Err(RejectKind::Level.because(format!(
            "this needs format level {needed}, but the shard is at level {}: upgrade every \
             site, then run `payswitch admin level raise` \
             (docs/operate/upgrade.md#format-levels)",
            self.0
        )))
    }

    /// An attempt or refund that is MANUAL for lack of a response reopens when the channel responds
    /// again.
    pub(crate) fn reopens_manual(self) -> bool {
        self.0 >= 2
    }

    /// Every site allows for the longest lease that any other may hold. Leaders may therefore
    /// extend their leases on slow networks, and the sites' timeouts may differ.
    pub fn extends_leases(self) -> bool {
        self.0 >= 8
    }

    /// Leadership follows the sites' priorities. Earlier versions would move the shards back.
    pub fn has_priorities(self) -> bool {
        self.0 >= 8
    }

    /// Given-up events stay in a dead-letter list, from which operators can resend them.
    pub(crate) fn lists_given_up_events(self) -> bool {
        self.0 >= 2
    }

    /// The log records each channel's name, which ties the channel ID to its provider.
    pub(crate) fn names_channels(self) -> bool {
        self.0 >= 2
    }

    /// Attempts store their start time and the amount charged.
    pub(crate) fn has_attempt_times(self) -> bool {
        self.0 >= 2
    }

    /// A cancel that arrives before its payment blocks the order ID with a tombstone.
    pub(crate) fn has_tombstones(self) -> bool {
        self.0 >= 2
    }

    /// Tombstones do not count towards the merchant's refund rate limit.
    pub(crate) fn tombstones_skip_refund_rate(self) -> bool {
        self.0 >= 11
    }

    /// MANUAL attempts and refunds keep the channel's last response. Operators' decisions record
    /// the amount that moved and whether it is refunded.
    pub(crate) fn keeps_moved_amount(self) -> bool {
        self.0 >= 2
    }

    /// Merchants have accounts at providers, and each attempt stores its receiving account.
    pub(crate) fn has_accounts(self) -> bool {
        self.0 >= 3
    }

    /// An attempt stores its offer, and a merchant's cancel overrides an expiry.
    pub(crate) fn keeps_offers(self) -> bool {
        self.0 >= 3
    }

    /// Final payments with no open work are evicted from memory. Checkpoints hold only the others,
    /// and a refund's record carries a copy of its payment.
    pub fn evicts(self) -> bool {
        self.0 >= 4
    }

    /// A site's history may have a cold run and volumes (docs/internals/history.md), which earlier
    /// versions cannot read.
    pub fn folds_history(self) -> bool {
        self.0 >= 8
    }

    /// A site's history keeps its keys in generations, which earlier versions cannot read.
    pub fn has_generations(self) -> bool {
        self.0 >= 7
    }

    /// Sites report their connectivity to each other, and relay for each other.
    pub fn shares_reach(self) -> bool {
        self.0 >= 8
    }

    /// Sites report to each other up to which time their records are complete.
    pub fn shares_watermarks(self) -> bool {
        self.0 >= 8
    }

    /// If operators decide that an expired order with an offer was charged, the order becomes PAID
    /// instead of being refunded.
    pub(crate) fn pays_expired_orders(self) -> bool {
        self.0 >= 5
    }

    /// A payment that ends unpaid frees its amount in the day that counted it, also after the
    /// merchant's UTC offset has changed.
    pub(crate) fn frees_caps_where_counted(self) -> bool {
        self.0 >= 5
    }

    /// A new log may have a namespace: a mask for the IDs sent to providers.
    pub fn has_namespace(self) -> bool {
        self.0 >= 9
    }

    /// Tags, reasons and notes may hold any UTF-8, and refunds keep their reason.
    pub(crate) fn keeps_texts(self) -> bool {
        self.0 >= 6
    }

    /// Checks that this level can record an operator's note.
    pub(crate) fn check_note(self, note: &Note) -> Result<(), Rejection> {
        let needed = if note.as_bytes().is_ascii() { 1 } else { 6 };
        self.require(needed)
            .map_err(|remedy| RejectKind::Level.because(format!("the note is not ASCII: {remedy}")))
    }

    /// Checks that a refund's record can name the member of staff who requested it.
    pub(crate) fn check_staff_refunds(self) -> Result<(), Rejection> {
        self.require(8)
    }

    /// Checks that records can name the staff who close, capture or finish a payment, and can
    /// resend a delivered event.
    pub(crate) fn check_staff_actions(self) -> Result<(), Rejection> {
        self.require(9)
    }

    /// IDs keep their meaning when part of the log is lost: a refund's ID at the provider derives
    /// from the merchant's, and an `I` record advances later transaction and event IDs.
    pub fn survives_restores(self) -> bool {
        self >= Self::RESTORES
    }

    /// Card channels work: records allocate trace numbers (STANs), and purchases store their token.
    pub(crate) fn has_cards(self) -> bool {
        self.0 >= 7
    }

    /// The result code of a declined attempt may end in retry advice.
    pub(crate) fn keeps_retry_advice(self) -> bool {
        self.0 >= 8
    }

    /// When a new period of trace numbers begins, the one other period whose count is kept is the
    /// nearest in time, not the last used. The two differ after a leader with a slow clock.
    pub(crate) fn keeps_nearest_trace_period(self) -> bool {
        self.0 >= 8
    }

    /// A record limits a card channel to a range of trace numbers.
    pub(crate) fn has_trace_ranges(self) -> bool {
        self.0 >= 8
    }

    /// Record B of a recurring wallet payment has no payer token.
    pub(crate) fn omits_agreements(self) -> bool {
        self.0 >= 9
    }

    /// Payments keep their tags and discount, and events their refunded total.
    pub(crate) fn keeps_context(self) -> bool {
        self.0 >= 9
    }

    /// Sites report the ages of their backups to each other.
    pub fn shares_backup_ages(self) -> bool {
        self.0 >= 9
    }

    /// Record B may have a second flag byte, which the payment keeps.
    pub fn has_pay_flags(self) -> bool {
        self.0 >= 8
    }

    /// A forwarded request names the term in which it may execute.
    pub fn fences_forwards(self) -> bool {
        self.0 >= 8
    }

    /// An operator's suspension replaces a risk rule's freeze.
    pub(crate) fn replaces_freezes(self) -> bool {
        self.0 >= 8
    }

    /// Checks that secrets may be wrapped by a second key-encryption key.
    ///
    /// # Errors
    /// How to raise the level.
    pub fn check_key_rotation(self) -> Result<(), Rejection> {
        self.require(9)
    }

    /// Full backups have format 2, which shares its index between manifests and can be pruned.
    pub fn indexes_backups(self) -> bool {
        self.0 >= 10
    }

    /// Merchants and shards have settings.
    pub fn has_settings(self) -> bool {
        self.0 >= 8
    }

    /// Hosted checkout payments bypass the API rate limit, and have an event only if paid.
    pub(crate) fn has_checkout(self) -> bool {
        self.0 >= 8
    }

    /// Record B may be a *marker*, which records a payment link instead of a payment.
    pub(crate) fn records_links(self) -> bool {
        self.0 >= 9
    }

    /// If a first attempt's offer is lost, its channel is tried once more. After a restore, the
    /// lost log may therefore have had a second attempt at the same channel.
    pub(crate) fn retries_lost_offers(self) -> bool {
        self.0 >= 9
    }

    /// A MANUAL follow-up (refund, capture or profit share) that cannot be queried records whether
    /// it resumes after an outage.
    pub(crate) fn resumes_without_queries(self) -> bool {
        self.0 >= 9
    }

    /// Refunds that were made outside payswitch are recorded.
    pub(crate) fn has_external_refunds(self) -> bool {
        self.0 >= 9
    }

    /// A restore records the period that each account's list of lost charges covers, and which card
    /// orders it has adopted (recreated from that list).
    pub(crate) fn tracks_lists(self) -> bool {
        self.0 >= 10
    }

    /// A recovery that does not put traffic on hold records when its lost period began, so that a
    /// later restore window includes that period.
    pub(crate) fn dates_unlisted_losses(self) -> bool {
        self.0 >= 11
    }

    /// The state says which sites `recover --force-quorum` has removed.
    pub(crate) fn remembers_forced_removals(self) -> bool {
        self >= Self::FORCED_REMOVALS
    }

    /// The list of lost charges keeps order IDs and dismissals. A payment link's lost payment that
    /// is recreated reserves the link's ID, and is cancelled if that ID is cancelled.
    pub(crate) fn claims_lost_charges(self) -> bool {
        self.0 >= 10
    }

    /// Checks that every site knows named sets of accounts. An earlier version would pay the money
    /// of merchants in such a set into the default account.
    pub(crate) fn check_account_sets(self) -> Result<(), Rejection> {
        self.require(11)
    }

    /// Channels have maintenance windows, and an operator's drain of a channel stays in force when
    /// a recovery's hold on it ends.
    pub fn separates_drains(self) -> bool {
        self.0 >= 11
    }

    /// A restored shard remembers the accounts that merchants have replaced, and its list of lost
    /// charges can have one charge ID at several accounts.
    pub(crate) fn keeps_former_accounts(self) -> bool {
        self.0 >= 12
    }

    /// Operators can drain channels.
    pub(crate) fn drains_channels(self) -> bool {
        self >= Self::DRAINS
    }

    /// Checks that every leader can send shares to Alipay.
    pub(crate) fn check_alipay_sharing(self) -> Result<(), Rejection> {
        self.require(12)
    }

    /// A G record can park a card refund: the refund is not sent until another G record unparks it.
    /// Earlier versions would send it without that record.
    pub(crate) fn parks_refunds(self) -> bool {
        self.0 >= 12
    }

    /// A payment can sign an agreement to recurring charges. An earlier version would fail it over
    /// to another wallet.
    pub(crate) fn signs_agreements(self) -> bool {
        self.0 >= 12
    }

    /// A payment can sign an agreement at WeChat Pay, and then keeps its tags. An earlier version
    /// would ignore those tags at other wallets.
    pub(crate) fn signs_wechat_agreements(self) -> bool {
        self.0 >= 14
    }

    /// A payment stays open while a provider's order whose offer was never shown can be paid.
    pub(crate) fn keeps_abandoned_trades(self) -> bool {
        self.0 >= 12
    }

    /// A follow-up records whether it was open at a restore.
    pub(crate) fn marks_restored_follow_ups(self) -> bool {
        self.0 >= 13
    }

    /// Former accounts are also kept after a recovery that opens no restore window.
    pub(crate) fn keeps_accounts_without_window(self) -> bool {
        self.0 >= 13
    }

    /// A profit share or its finish starts [parked](Self::parks_refunds), and a G record can park
    /// it again.
    pub(crate) fn parks_shares(self) -> bool {
        self.0 >= 13
    }

    /// Checks that every site can use a WeChat Pay account's own AppSecret and verification file.
    ///
    /// # Errors
    /// How to raise the level.
    pub fn check_service_accounts(self) -> Result<(), Rejection> {
        self.require(13)
    }

    /// Checks that stored keys may name the appid of their AppSecret. Earlier versions would use
    /// the secret with the account's first appid for pages.
    ///
    /// # Errors
    /// How to raise the level.
    pub fn check_secret_pairs(self) -> Result<(), Rejection> {
        self.require(14)
    }

    /// Checks that every site knows global WeChat Pay accounts. Earlier versions cannot read a store
    /// profile, and would use stored keys with the mainland's API.
    ///
    /// # Errors
    /// How to raise the level.
    pub fn check_global_accounts(self) -> Result<(), Rejection> {
        self.require(14)
    }

    /// Every site waits for a delayed charge. Earlier versions would end it on "not found".
    pub(crate) fn delays_charges(self) -> bool {
        self.0 >= 14
    }

    /// Daily caps apply per currency, and payments that end unpaid free their amount. Limits have a
    /// UTC offset and per-currency amounts. Records hold changes to limits, not the resulting
    /// limits.
    pub(crate) fn has_currency_limits(self) -> bool {
        self.0 >= 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_error_names_the_remedy() {
        assert_eq!(Level::NEWEST.require(2), Ok(()));
        let message = Level::FIRST.require(2).unwrap_err().message;
        assert!(message.contains("needs format level 2"), "{message}");
        assert!(message.contains("admin level raise"), "{message}");
    }
}
