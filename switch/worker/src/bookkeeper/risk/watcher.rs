//! Applies the risk rules to each shard's payments, and keeps the findings (triggered rules). A
//! finding may cause a freeze, which suspends the merchant. Blocks that the watcher has missed are
//! "unread"; a recount adds their payments to the daily means from the books' files.

mod freezes;

pub use freezes::{Due, Freeze};

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, RandomState};

use books::Day;
use protocol::id::MchId;
use serde::{Deserialize, Serialize};

use super::card_testing::CardPayers;
use super::devices::Devices;
use super::payment::day_number;
use super::profile::Profile;
use super::{Figures, Finding, Mch, Means, Mode, Outcome, Payment, Rule, Rules, Source};
use crate::engine::FoldHasher;
use crate::engine::merchant::Merchant;
use crate::risk::{Frozen, Key};

/// The maximum number of findings in memory.
pub const FINDINGS_MAX: usize = 10_000;

/// Applies the rules to all shards. Its methods panic on an unknown shard ID.
pub struct Watcher {
    rules: Rules,
    shards: Vec<Shard>,
    devices: Devices,
    card_payers: CardPayers,
    findings: BTreeMap<Key, Finding>,
}

/// The rules' state for one shard. The books save it with their own state.
#[derive(Default, Serialize, Deserialize)]
struct Shard {
    profiles: HashMap<Mch, Profile, BuildHasherDefault<FoldHasher>>,
    /// The findings whose freeze the log does not have yet.
    pending: Vec<Finding>,
    /// The times of recent freezes, Unix milliseconds.
    freezes: Vec<u64>,
    /// The progress of the recount, while the daily means lack payments.
    recount: Option<Recount>,
    /// The end of the grace period without freezes after a recount, Unix milliseconds.
    filled_until_ms: u64,
    /// The last block that was read.
    #[serde(skip)]
    read: u64,
    /// The sources of open payments, by sequence number.
    #[serde(skip)]
    sources: HashMap<u64, Source, BuildHasherDefault<FoldHasher>>,
    #[serde(skip)]
    frozen: BTreeMap<Mch, Frozen>,
    /// The merchant of `pending` whose freeze this site has sent.
    #[serde(skip)]
    in_flight: Option<Mch>,
}

/// How far the payments of unread blocks have been counted from the books' files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recount {
    /// The last unread block.
    pub through: u64,
    /// The current day and how many of its files are counted, or `None` before the start.
    pub next: Option<(Day, usize)>,
}

impl Watcher {
    /// Creates a watcher before the first block. `keys` protects its tables from hash flooding.
    pub fn new(rules: Rules, shards: u16, keys: RandomState) -> Self {
        let shards = (0..shards).map(|_| Shard::default()).collect();
        let (card_payers, devices) = (CardPayers::new(keys.clone()), Devices::new(keys));
        Self { rules, shards, devices, card_payers, findings: BTreeMap::new() }
    }

    /// The rules in use.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Uses other rules from now on. The counts stay.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// A shard's state for [`Self::load`].
    pub fn save(&self, shard: u16) -> String {
        serde_json::to_string(&self.shards[usize::from(shard)]).expect("numbers and texts are JSON")
    }

    /// Resumes a shard after block `read`, at which it has these merchants. Without a state that
    /// was saved at that block, the blocks up to it count as unread.
    pub fn load<'a>(
        &mut self,
        shard: u16,
        read: u64,
        saved: Option<&str>,
        merchants: impl Iterator<Item = &'a Merchant>,
    ) {
        let recount = (read > 0).then_some(Recount { through: read, next: None });
        let saved = saved.and_then(|text| serde_json::from_str(text).ok());
        let state = saved.unwrap_or_else(|| Shard { recount, ..Shard::default() });
        let frozen =
            merchants.filter_map(freezes::frozen_by_rule).map(|it| (it.mch_id, it)).collect();
        self.resolve(shard, |_| Some(Outcome::Filled));
        state.pending.iter().for_each(|finding| self.upsert(*finding));
        *self.shard(shard) = Shard { read, frozen, ..state };
    }

    /// Records that the watcher has received everything up to this block.
    pub fn mark_read(&mut self, shard: u16, block: u64) {
        self.shard(shard).read = block;
    }

    /// Keeps the source of a payment until [`Self::take_source`].
    pub fn keep_source(&mut self, shard: u16, sequence: u64, source: Source) {
        self.shard(shard).sources.insert(sequence, source);
    }

    /// Takes the source of a payment that has ended, paid or not.
    pub fn take_source(&mut self, shard: u16, sequence: u64) -> Source {
        self.shard(shard).sources.remove(&sequence).unwrap_or_default()
    }

    /// Counts a paid payment, and returns the findings that it triggers.
    pub fn count_paid(&mut self, shard: u16, payment: &Payment) -> Vec<Finding> {
        let Self { rules, shards, devices, card_payers, .. } = self;
        let modes = Rule::ALL.map(|rule| rules.mode(rule, Some(payment.mch_id)));
        let Shard { profiles, recount, .. } = &mut shards[usize::from(shard)];
        let (profile, day) = (profiles.entry(Mch(payment.mch_id)).or_default(), payment.day());
        if modes[Rule::Takings as usize] == Mode::Off {
            // Otherwise, once the rule is enabled again, its mean would be based on stale days.
            profile.forget_takings(day);
        }
        let mut found = Vec::new();
        for (rule, mode) in Rule::ALL.into_iter().zip(modes).filter(|it| it.1 != Mode::Off) {
            let figures = match rule {
                Rule::Takings | Rule::Night if payment.is_renewal => None,
                // The rule was off earlier today, and a partial day would lower the mean.
                Rule::Takings if profile.lacks_takings_of(day) => None,
                Rule::Takings => {
                    let days = profile.add_takings(payment);
                    days.check(day, &rules.takings).filter(|_| recount.is_none())
                }
                Rule::Night => profile.add_at_night(payment, &rules.night),
                Rule::Addresses => profile.add_network(payment, &rules.addresses),
                Rule::Device => devices.add(payment, &rules.device),
                Rule::Cards => {
                    card_payers.count_approval(payment);
                    None
                }
            };
            found.extend(figures.filter(|_| profile.note_finding(rule, day)).map(|it| (mode, it)));
        }
        found
            .into_iter()
            .map(|(mode, figures)| self.add_finding(shard, payment, mode, figures))
            .collect()
    }

    /// Counts a payment that the provider declined. Only the rule `cards` uses declines, and it
    /// never freezes a merchant: strangers' failed attempts must not be able to suspend a shop.
    pub fn count_declined(&mut self, shard: u16, payment: &Payment) -> Option<Finding> {
        let mode = self.rules.mode(Rule::Cards, Some(payment.mch_id));
        if mode == Mode::Off {
            return None;
        }
        let figures = self.card_payers.count_decline(payment, &self.rules.cards)?;
        let profile = self.shard(shard).profiles.entry(Mch(payment.mch_id)).or_default();
        let is_new = profile.note_finding(Rule::Cards, payment.day());
        is_new.then(|| self.add_finding(shard, payment, mode, figures))
    }

    /// Returns the progress of a shard's recount, or `None` if it needs none.
    pub fn recount(&self, shard: u16) -> Option<Recount> {
        self.shards[usize::from(shard)].recount
    }

    /// Adds payments of unread blocks to the means, and advances the recount to `reached`.
    pub fn advance_recount(&mut self, shard: u16, payments: &[Payment], reached: Recount) {
        for payment in payments.iter().filter(|it| !it.is_renewal) {
            if self.rules.mode(Rule::Takings, Some(payment.mch_id)) != Mode::Off {
                let profiles = &mut self.shard(shard).profiles;
                profiles.entry(Mch(payment.mch_id)).or_default().add_takings(payment);
            }
        }
        self.shard(shard).recount = Some(reached);
    }

    /// The last findings, newest first.
    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().rev()
    }

    /// Returns a merchant's takings today and its daily means, in each currency.
    pub fn means(&self, mch_id: MchId, utc_offset_min: i16, now_ms: u64) -> Vec<Means> {
        let profile = self.shards.iter().find_map(|shard| shard.profiles.get(&Mch(mch_id)));
        profile.map(|it| it.means(day_number(now_ms, utc_offset_min))).unwrap_or_default()
    }

    /// Takes the number of devices that a full table has forgotten since the last call.
    pub fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.devices.evicted)
    }

    fn add_finding(
        &mut self,
        shard: u16,
        payment: &Payment,
        mode: Mode,
        figures: Figures,
    ) -> Finding {
        let outcome = match mode {
            Mode::Off | Mode::Observe => Outcome::Observed,
            Mode::Alarm => Outcome::Alarmed,
            Mode::Freeze => self.shard(shard).initial_outcome(payment),
        };
        let (at_ms, mch_id) = (payment.at_ms, Mch(payment.mch_id));
        let finding = Finding { at_ms, mch_id, mode, figures, outcome };
        if outcome == Outcome::Pending {
            self.shard(shard).pending.push(finding);
        }
        self.upsert(finding);
        finding
    }

    /// Adds a finding to the list, or replaces it there.
    fn upsert(&mut self, finding: Finding) {
        self.findings.insert(finding.key(), finding);
        if self.findings.len() > FINDINGS_MAX {
            self.findings.pop_first();
        }
    }

    fn shard(&mut self, shard: u16) -> &mut Shard {
        &mut self.shards[usize::from(shard)]
    }
}
