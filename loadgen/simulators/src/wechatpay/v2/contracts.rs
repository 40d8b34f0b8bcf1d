//! The contracts of recurring charges. A contract is a paid `contractorder` in the book, or an
//! order of no amount, so it survives a restart.

use crate::faults::RateCounter;
use crate::test_values::{TestContract, TestValue};
use crate::web::time;
use crate::wechatpay::call::{Party, Pay};
use crate::wechatpay::payer::oauth::issuer;
use crate::wechatpay::provider::WechatPay;
use crate::wechatpay::rules::Book;
use crate::wechatpay::view;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

/// How long a contract is being signed after its payer has confirmed, under the harsh reading.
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
    /// Lets a payer sign the plan once more for each value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) outerid: String,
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
    /// When each contract's unused notice was sent, and its amount.
    pub(super) reminders: HashMap<String, (u64, i64)>,
    /// The offers without a payment that a payer has opened, by plan and code.
    pub(super) opened: HashSet<String>,
    pub(super) rates: HashMap<String, RateCounter>,
}

/// Qualifies an ID with its merchant.
pub(super) fn key(party: &Party, id: &[&str]) -> String {
    format!("{}/{}/{}", party.mchid, party.sub_mchid.as_deref().unwrap_or_default(), id.join("/"))
}

/// Identifies a payer's only contract under a plan. A partner's sub-merchants share its plans, and
/// a payer is the same person under every appid.
fn payer_key(party: &Party, signing: &Signing, openid: &str) -> String {
    let payer = issuer(openid).and_then(|appid| openid.strip_suffix(appid)).unwrap_or(openid);
    format!("{}/{}/{payer}/{}", party.mchid, signing.plan, signing.outerid)
}

impl Contracts {
    pub(crate) fn of(book: &Book) -> Self {
        let mut contracts = Self::default();
        (0..book.len().0 as u32).for_each(|at| contracts.index(book, at));
        contracts
    }

    /// Indexes an order. A second call for a payment changes nothing.
    pub(super) fn index(&mut self, book: &Book, at: u32) {
        let order = book.order(at);
        let key = |id: &[&str]| key(&order.terms.party, id);
        match &order.terms.papay {
            Some(Papay::Charges(id)) => _ = self.charges.insert(key(&[id]), at),
            Some(Papay::Signs(it))
                if !it.is_rejected
                    && (self.serials.insert(key(&[&it.serial])) || order.is_signing()) =>
            {
                self.by_code.insert(key(&[&it.plan, &it.code]), at);
                let payer = payer_key(&order.terms.party, it, &view::openid(order));
                self.by_payer.entry(payer).or_default().push(at);
            }
            _ => {}
        }
    }

    fn of_payer(
        &self,
        party: &Party,
        signing: &Signing,
        openid: &str,
    ) -> impl Iterator<Item = u32> {
        self.by_payer.get(&payer_key(party, signing, openid)).into_iter().flatten().copied()
    }
}

impl WechatPay {
    pub(crate) fn is_harsh(&self) -> bool {
        self.base.args.wechat.recurring_reading == Reading::Harsh
    }

    /// The `contract_id` of the contract that an order has signed, which ends with its book index.
    /// The digit before that keeps it from being a part of the order's transaction ID.
    pub(super) fn contract_id(&self, at: u32) -> String {
        format!("{}7{at:09}", &time::digits(self.base.book.order(at).agreed_ms())[..8])
    }

    /// When the contract of an order comes into force, or `None` if its payer has not signed it.
    pub(super) fn signed_ms(&self, at: u32) -> Option<u64> {
        let order = self.base.book.order(at);
        let signing =
            order.terms.signing().filter(|it| !it.is_rejected && order.agreed_ms() > 0)?;
        let declines = self.base.args.test_value(order.terms.total) == Some(TestValue::Unsigned);
        // Of a payer's orders that were open together, only the first to be paid signs.
        let payer = view::openid(order);
        let is_second = self.contracts.of_payer(&order.terms.party, signing, &payer).any(|it| {
            let agreed_ms = self.base.book.order(it).agreed_ms();
            agreed_ms > order.created_ms && (agreed_ms, it) < (order.agreed_ms(), at)
        });
        let lag_ms = if self.is_harsh() { SIGNING_MS } else { 0 };
        (!declines && !is_second && !signing.is_duplicate).then_some(order.agreed_ms() + lag_ms)
    }

    /// Whether a new order or offer may ask for this contract.
    pub(super) fn can_sign(&self, pay: &Pay, signing: &Signing) -> bool {
        let Signing { plan, code, serial, .. } = signing;
        let is_unused = match self.contracts.by_code.get(&key(&pay.party, &[plan, code])) {
            // The offer of an ended contract can be signed again.
            Some(&at) => self.base.book.order(at).is_signing() && !self.is_in_force(at),
            None => !self.contracts.serials.contains(&key(&pay.party, &[serial])),
        };
        Mode::of_plan(plan).is_some() && is_unused
    }

    /// Whether the payer of a new order or offer already has such a contract in force.
    pub(super) fn has_contract(&self, pay: &Pay, signing: &Signing) -> bool {
        let payer = pay.openid.as_deref().unwrap_or_default();
        self.contracts.of_payer(&pay.party, signing, payer).any(|at| self.is_in_force(at))
    }

    fn is_in_force(&self, at: u32) -> bool {
        self.signed_ms(at).is_some() && !self.base.book.order(at).agreement_ended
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
        let is_own =
            owner.account() == party.account() || !self.is_harsh() && owner.mchid == party.mchid;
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
        let signing = order.terms.signing()?;
        let mode = Mode::of_plan(&signing.plan)?;
        let signed_ms = self.signed_ms(at).filter(|ms| *ms <= now_ms)?;
        let test = self.base.args.test_contract(&signing.display_account);
        Some(Contract { mode, signed_ms, fails: test == Some(TestContract::FailsLate) })
    }
}
