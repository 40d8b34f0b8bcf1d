//! The watcher of a site: what it knows of each shard, and what a payment adds.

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

/// The findings that stay in memory.
pub const FINDINGS_MAX: usize = 10_000;

/// Applies the rules to all shards. Its methods panic at a shard that it does not have.
pub struct Watcher {
    rules: Rules,
    shards: Vec<Shard>,
    devices: Devices,
    card_payers: CardPayers,
    findings: BTreeMap<Key, Finding>,
}

/// What is known of a shard. The books save it with their own state.
#[derive(Default, Serialize, Deserialize)]
struct Shard {
    profiles: HashMap<Mch, Profile, BuildHasherDefault<FoldHasher>>,
    /// The findings whose freeze the log does not have yet.
    pending: Vec<Finding>,
    /// The stamps of recent freezes.
    freezes: Vec<u64>,
    /// Set while the means lack payments.
    recount: Option<Recount>,
    /// No freeze before this time, Unix milliseconds.
    filled_until_ms: u64,
    /// The last block that was read.
    #[serde(skip)]
    read: u64,
    /// Of open payments, by sequence.
    #[serde(skip)]
    sources: HashMap<u64, Source, BuildHasherDefault<FoldHasher>>,
    #[serde(skip)]
    frozen: BTreeMap<Mch, Frozen>,
    /// The merchant of `pending` whose freeze this site has sent.
    #[serde(skip)]
    under_way: Option<Mch>,
}

/// How far the payments of unread blocks have been counted from the books' files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recount {
    /// The last unread block.
    pub through: u64,
    /// A day, and how many of its files are counted; `None`: nothing is.
    pub next: Option<(Day, usize)>,
}

impl Watcher {
    /// A watcher before the first block. `keys` keeps callers from aiming at one bucket of devices.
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

    /// Lets a shard go on after block `read`, at which it has these merchants. Without a state that
    /// was saved at that block, the blocks up to it count as unread.
    pub fn load<'a>(
        &mut self,
        (shard, read): (u16, u64),
        saved: Option<&str>,
        merchants: impl Iterator<Item = &'a Merchant>,
    ) {
        let recount = (read > 0).then_some(Recount { through: read, next: None });
        let saved = saved.and_then(|text| serde_json::from_str(text).ok());
        let state = saved.unwrap_or_else(|| Shard { recount, ..Shard::default() });
        let frozen =
            merchants.filter_map(freezes::frozen_by_rule).map(|it| (it.mch_id, it)).collect();
        self.resolve(shard, |_| Some(Outcome::Filled));
        state.pending.iter().for_each(|finding| self.list(*finding));
        *self.shard(shard) = Shard { read, frozen, ..state };
    }

    /// Everything up to this block has been told.
    pub fn has_read(&mut self, shard: u16, block: u64) {
        self.shard(shard).read = block;
    }

    /// Keeps the source of a payment until [`Self::end`].
    pub fn begin(&mut self, shard: u16, sequence: u64, source: Source) {
        self.shard(shard).sources.insert(sequence, source);
    }

    /// Takes the source of a payment that has ended, paid or not.
    pub fn end(&mut self, shard: u16, sequence: u64) -> Source {
        self.shard(shard).sources.remove(&sequence).unwrap_or_default()
    }

    /// Counts a payment, and returns what the rules find with it.
    pub fn paid(&mut self, shard: u16, payment: &Payment) -> Vec<Finding> {
        let Self { rules, shards, devices, card_payers, .. } = self;
        let modes = Rule::ALL.map(|rule| rules.mode(rule, Some(payment.mch_id)));
        let Shard { profiles, recount, .. } = &mut shards[usize::from(shard)];
        let (profile, day) = (profiles.entry(Mch(payment.mch_id)).or_default(), payment.day());
        if modes[Rule::Takings as usize] == Mode::Off {
            // The days before a gap would pass for the last ones when the rule returns.
            profile.forget_takings(day);
        }
        let mut found = Vec::new();
        for (rule, mode) in Rule::ALL.into_iter().zip(modes).filter(|it| it.1 != Mode::Off) {
            let figures = match rule {
                // A part of a day would lower the mean.
                Rule::Takings if profile.lacks_takings_of(day) => None,
                Rule::Takings => {
                    let days = profile.add_takings(payment);
                    days.judge(day, &rules.takings).filter(|_| recount.is_none())
                }
                Rule::Night => profile.add_at_night(payment, &rules.night),
                Rule::Addresses => profile.add_network(payment, &rules.addresses),
                Rule::Device => devices.add(payment, &rules.device),
                Rule::Cards => {
                    card_payers.approved(payment);
                    None
                }
            };
            found.extend(figures.filter(|_| profile.note_finding(rule, day)).map(|it| (mode, it)));
        }
        found.into_iter().map(|(mode, figures)| self.find(shard, payment, mode, figures)).collect()
    }

    /// Counts a payment that the provider declined. Only the rule `cards` sees it, which cannot
    /// freeze: strangers' failed attempts must not shut a shop.
    pub fn declined(&mut self, shard: u16, payment: &Payment) -> Option<Finding> {
        let mode = self.rules.mode(Rule::Cards, Some(payment.mch_id));
        if mode == Mode::Off {
            return None;
        }
        let figures = self.card_payers.declined(payment, &self.rules.cards)?;
        let profile = self.shard(shard).profiles.entry(Mch(payment.mch_id)).or_default();
        let is_new = profile.note_finding(Rule::Cards, payment.day());
        is_new.then(|| self.find(shard, payment, mode, figures))
    }

    /// How far a shard's recount is; `None`: it needs none.
    pub fn recount(&self, shard: u16) -> Option<Recount> {
        self.shards[usize::from(shard)].recount
    }

    /// Adds payments of unread blocks to the means. With them the recount has come to `reached`.
    pub fn recounted(&mut self, shard: u16, payments: &[Payment], reached: Recount) {
        for payment in payments {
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

    /// A merchant's day at this time beside its mean day, in each currency.
    pub fn means(&self, mch_id: MchId, utc_offset_min: i16, now_ms: u64) -> Vec<Means> {
        let profile = self.shards.iter().find_map(|shard| shard.profiles.get(&Mch(mch_id)));
        profile.map(|it| it.means(day_number(now_ms, utc_offset_min))).unwrap_or_default()
    }

    /// Takes the number of devices that a full table has forgotten since the last call.
    pub fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.devices.evicted)
    }

    fn find(&mut self, shard: u16, payment: &Payment, mode: Mode, figures: Figures) -> Finding {
        let outcome = match mode {
            Mode::Off | Mode::Observe => Outcome::Observed,
            Mode::Alarm => Outcome::Alarmed,
            Mode::Freeze => self.shard(shard).judge_freeze(payment),
        };
        let (at_ms, mch_id) = (payment.at_ms, Mch(payment.mch_id));
        let finding = Finding { at_ms, mch_id, mode, figures, outcome };
        if outcome == Outcome::Pending {
            self.shard(shard).pending.push(finding);
        }
        self.list(finding);
        finding
    }

    /// Adds a finding to the list, or replaces it there.
    fn list(&mut self, finding: Finding) {
        self.findings.insert(finding.key(), finding);
        if self.findings.len() > FINDINGS_MAX {
            self.findings.pop_first();
        }
    }

    fn shard(&mut self, shard: u16) -> &mut Shard {
        &mut self.shards[usize::from(shard)]
    }
}
