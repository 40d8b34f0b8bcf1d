//! The contracts of recurring charges. A contract is a paid `contractorder` in the book, so it
//! survives a restart.

use crate::faults::RateCounter;
use crate::test_values::{TestContract, TestValue};
use crate::web::time;
use crate::wechatpay::call::{Party, Pay};
use crate::wechatpay::provider::WechatPay;
use crate::wechatpay::rules::Book;
use crate::wechatpay::view;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

/// How long a contract is being signed after its payment, under the harsh reading.
const SIGNING_MS: u64 = 1_000;

/// How recurring charges behave where the documents are silent or disagree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Reading {
    /// A charge is absent until it is paid, executes late, and no close stops it.
    Harsh,
    /// Every query finds a charge, it executes on time, and a close stops it.
    Mild,
}

/// When a plan's charges execute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    PasswordFree,
    Renewal,
    RenewalWithReminder,
}

impl Mode {
    fn of_plan(plan: &str) -> Option<Self> {
        match plan {
            "1001" => Some(Self::PasswordFree),
            "1002" => Some(Self::Renewal),
            "1003" => Some(Self::RenewalWithReminder),
            _ => None,
        }
    }
}

/// What an order has to do with a contract, as the ledger stores it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Papay {
    /// The order charges the contract with this ID.
    Charges(String),
    /// The order's payer is asked to sign a contract.
    Signs(Signing),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Signing {
    pub(super) plan: String,
    pub(super) code: String,
    pub(super) serial: String,
    pub(super) display_account: String,
    pub(super) notify_url: String,
    /// Whether the response had `contract_result_code=FAIL`. The order can still be paid.
    pub(super) is_rejected: bool,
    /// Whether the payer already had a contract under the plan. No response shows that.
    #[serde(default)]
    pub(super) is_duplicate: bool,
}

impl Pay {
    pub(super) fn signing(&self) -> Option<&Signing> {
        match &self.papay {
            Some(Papay::Signs(signing)) => Some(signing),
            _ => None,
        }
    }

    pub(super) fn charged_contract(&self) -> Option<&str> {
        match &self.papay {
            Some(Papay::Charges(id)) => Some(id),
            _ => None,
        }
    }
}

/// A contract that is in force.
#[derive(Clone, Copy)]
pub(super) struct Contract {
    pub(super) mode: Mode,
    pub(super) signed_ms: u64,
    /// Whether its payer has no money.
    pub(super) fails: bool,
}

/// Indexes into the book, and the state that is lost on restart. [`key`] makes the keys.
#[derive(Default)]
pub(crate) struct Contracts {
    by_code: HashMap<String, u32>,
    by_payer: HashMap<String, Vec<u32>>,
    serials: HashSet<String>,
    /// Each contract's newest charge.
    pub(super) charges: HashMap<String, u32>,
    /// When each contract's unused notice was sent.
    pub(super) reminders: HashMap<String, u64>,
    pub(super) rates: HashMap<String, RateCounter>,
}

/// Qualifies an ID with its merchant.
pub(super) fn key(party: &Party, id: &[&str]) -> String {
    format!("{}/{}/{}", party.mchid, party.sub_mchid.as_deref().unwrap_or_default(), id.join("/"))
}

impl Contracts {
    pub(crate) fn of(book: &Book) -> Self {
        let mut contracts = Self::default();
        (0..book.len().0 as u32).for_each(|at| contracts.index(book, at));
        contracts
    }

    /// Indexes an order. A second call for it changes nothing.
    pub(super) fn index(&mut self, book: &Book, at: u32) {
        let order = book.order(at);
        let key = |id: &[&str]| key(&order.terms.party, id);
        match &order.terms.papay {
            Some(Papay::Charges(id)) => _ = self.charges.insert(key(&[id]), at),
            Some(Papay::Signs(it))
                if !it.is_rejected && self.serials.insert(key(&[&it.serial])) =>
            {
                self.by_code.insert(key(&[&it.plan, &it.code]), at);
                self.by_payer.entry(key(&[&it.plan, &view::openid(order)])).or_default().push(at);
            }
            _ => {}
        }
    }

    fn of_payer(&self, party: &Party, plan: &str, openid: &str) -> impl Iterator<Item = u32> {
        self.by_payer.get(&key(party, &[plan, openid])).into_iter().flatten().copied()
    }
}

impl WechatPay {
    pub(crate) fn is_harsh(&self) -> bool {
        self.base.args.wechat.recurring_reading == Reading::Harsh
    }

    /// The `contract_id` of the contract that an order has signed, which ends with its book index.
    /// The digit before that keeps it from being a part of the order's transaction ID.
    pub(super) fn contract_id(&self, at: u32) -> String {
        format!("{}7{at:09}", &time::digits(self.base.book.order(at).paid_ms)[..8])
    }

    /// When the contract of an order comes into force, or `None` if its payer has not signed it.
    pub(super) fn signed_ms(&self, at: u32) -> Option<u64> {
        let order = self.base.book.order(at);
        let signing = order.terms.signing().filter(|it| !it.is_rejected && order.paid_ms > 0)?;
        let declines = self.base.args.test_value(order.terms.total) == Some(TestValue::Unsigned);
        // Of a payer's orders that were open together, only the first to be paid signs.
        let payer = view::openid(order);
        let is_second =
            self.contracts.of_payer(&order.terms.party, &signing.plan, &payer).any(|it| {
                let paid_ms = self.base.book.order(it).paid_ms;
                paid_ms > order.created_ms && (paid_ms, it) < (order.paid_ms, at)
            });
        let lag_ms = if self.is_harsh() { SIGNING_MS } else { 0 };
        (!declines && !is_second && !signing.is_duplicate).then_some(order.paid_ms + lag_ms)
    }

    /// Whether a new order may ask for this contract.
    pub(super) fn can_sign(&self, pay: &Pay, signing: &Signing) -> bool {
        let Signing { plan, code, serial, .. } = signing;
        Mode::of_plan(plan).is_some()
            && !self.contracts.by_code.contains_key(&key(&pay.party, &[plan, code]))
            && !self.contracts.serials.contains(&key(&pay.party, &[serial]))
    }

    /// Whether the payer of a new order has a contract in force under this plan.
    pub(super) fn has_contract(&self, pay: &Pay, plan: &str) -> bool {
        let payer = pay.openid.as_deref().unwrap_or_default();
        let mut orders = self.contracts.of_payer(&pay.party, plan, payer);
        orders.any(|at| self.signed_ms(at).is_some() && !self.base.book.order(at).agreement_ended)
    }

    /// Finds the order that has signed a contract, by `contract_id` or else by plan and code.
    pub(super) fn find_contract(&self, party: &Party, id: &str, code: [&str; 2]) -> Option<u32> {
        let at = match id {
            "" => *self.contracts.by_code.get(&key(party, &code))?,
            _ => id.get(9..)?.parse().ok().filter(|at| {
                (*at as usize) < self.base.book.len().0 && self.contract_id(*at) == id
            })?,
        };
        let owner = &self.base.book.order(at).terms.party;
        let is_own = owner.account() == party.account() && owner.appid == party.appid;
        self.signed_ms(at).filter(|_| is_own).map(|_| at)
    }

    /// The party's contract with this ID, if it is in force.
    pub(super) fn contract(&self, party: &Party, id: &str, now_ms: u64) -> Option<Contract> {
        if let Some(test) = self.base.args.test_contract(id) {
            let mode = match test {
                TestContract::PaysAtOnce => Mode::PasswordFree,
                TestContract::PaysLate | TestContract::FailsLate => Mode::Renewal,
                TestContract::NeedsReminder => Mode::RenewalWithReminder,
            };
            return Some(Contract { mode, signed_ms: 0, fails: test == TestContract::FailsLate });
        }
        let at = self.find_contract(party, id, ["", ""])?;
        let order = Some(self.base.book.order(at)).filter(|it| !it.agreement_ended)?;
        let mode = Mode::of_plan(&order.terms.signing()?.plan)?;
        let signed_ms = self.signed_ms(at).filter(|ms| *ms <= now_ms)?;
        Some(Contract { mode, signed_ms, fails: false })
    }
}
