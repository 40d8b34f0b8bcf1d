//! Format levels: which records a shard's log may hold, and the rules for applying them. Comments
//! name records by their letter (`record.rs`).
//!
//! A level is a number in the replicated state. A `V` record raises it. Every replica applies the
//! records after it by the rules of that level, whichever program version reads the log. So sites
//! of an older and a newer version hold the same state until all of them know the new rules.
//!
//! Only records applied at a level may write the state that the level adds. A checkpoint of the
//! previous level cannot hold that state, and a replica restored from one must not differ from a
//! replica that replayed the log.
//!
//! Only the replay of records asks these predicates. Rules that only the leader applies (rejections,
//! the timing of queries) need no level. The features named below are specified in
//! docs/internals/state-machine.md.

/// A format level, which never decreases. Its predicates say which features it enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u16);

impl Level {
    /// The level of a log without a `V` record.
    pub const FIRST: Self = Self(1);
    /// The lowest level at which a leader decides anything: that of the last release. A log at a
    /// lower level is raised before its shard gets a leader.
    pub const FLOOR: Self = Self(14);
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

    /// An attempt or refund that is MANUAL for lack of a response reopens when the channel responds
    /// again.
    pub(crate) fn reopens_manual(self) -> bool {
        self.0 >= 2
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

    /// A site's history may have a cold run and volumes (docs/internals/history.md).
    pub fn folds_history(self) -> bool {
        self.0 >= 8
    }

    /// A site's history keeps its keys in generations.
    pub fn has_generations(self) -> bool {
        self.0 >= 7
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

    /// IDs keep their meaning when part of the log is lost: a refund's ID at the provider derives
    /// from the merchant's, and an `I` record advances later transaction and event IDs.
    pub fn survives_restores(self) -> bool {
        self.0 >= 5
    }

    /// Card channels work: records allocate trace numbers (STANs), and purchases store their token.
    pub(crate) fn has_cards(self) -> bool {
        self.0 >= 7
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

    /// Record B may have a second flag byte, which the payment keeps.
    pub fn has_pay_flags(self) -> bool {
        self.0 >= 8
    }

    /// An operator's suspension replaces a risk rule's freeze.
    pub(crate) fn replaces_freezes(self) -> bool {
        self.0 >= 8
    }

    /// Merchants and shards have settings.
    pub fn has_settings(self) -> bool {
        self.0 >= 8
    }

    /// Record B may be a *marker*, which records a payment link instead of a payment.
    pub(crate) fn records_links(self) -> bool {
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
        self.0 >= 10
    }

    /// The list of lost charges keeps order IDs and dismissals. A payment link's lost payment that
    /// is recreated reserves the link's ID, and is cancelled if that ID is cancelled.
    pub(crate) fn claims_lost_charges(self) -> bool {
        self.0 >= 10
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

    /// A restore opens a *window*: a period in which providers may know more than the log.
    pub(crate) fn has_restore_windows(self) -> bool {
        self.0 >= 9
    }

    /// The settings hold provider accounts' keys.
    pub(crate) fn has_provider_keys(self) -> bool {
        self.0 >= 12
    }

    /// Operators can drain channels.
    pub(crate) fn drains_channels(self) -> bool {
        self.0 >= 6
    }

    /// A payment that signs an agreement at Alipay keeps its tags.
    pub(crate) fn signs_agreements(self) -> bool {
        self.0 >= 12
    }

    /// A payment that signs an agreement at WeChat Pay keeps its tags.
    pub(crate) fn signs_wechat_agreements(self) -> bool {
        self.0 >= 14
    }

    /// A follow-up records whether it was open at a restore.
    pub(crate) fn marks_restored_follow_ups(self) -> bool {
        self.0 >= 13
    }

    /// Former accounts are also kept after a recovery that opens no restore window.
    pub(crate) fn keeps_accounts_without_window(self) -> bool {
        self.0 >= 13
    }

    /// A profit share or its finish starts *parked*: it is not sent until a G record unparks it.
    pub(crate) fn parks_shares(self) -> bool {
        self.0 >= 13
    }

    /// Daily caps apply per currency, and payments that end unpaid free their amount. Limits have a
    /// UTC offset and per-currency amounts. Records hold changes to limits, not the resulting
    /// limits.
    pub(crate) fn has_currency_limits(self) -> bool {
        self.0 >= 2
    }
}
