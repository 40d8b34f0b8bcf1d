//! Response codes: those that a profile lists, and those that the standard fixes.

use protocol::code::Reason;
use protocol::message::RetryAdvice;
use serde::Deserialize;
use std::collections::BTreeSet;

/// The codes that mean the same at every host.
pub(super) struct Standard {
    pub(super) approved: &'static str,
    pub(super) reversed: &'static str,
    not_found: &'static str,
    pub(super) duplicate: &'static str,
    pub(super) partial: &'static [&'static str],
    /// The codes for "invalid merchant" and "not permitted to terminal".
    pub(super) account_faults: [&'static str; 2],
    in_progress: &'static str,
    timed_out: &'static str,
    pub(super) administrative: &'static str,
    pub(super) network: &'static str,
    pub(super) unsupported: &'static str,
}

const TWO_CHARACTERS: Standard = Standard {
    approved: "00",
    reversed: "00",
    not_found: "25",
    duplicate: "94",
    partial: &["10"],
    account_faults: ["03", "58"],
    in_progress: "09",
    timed_out: "68",
    administrative: "00",
    network: "00",
    unsupported: "40",
};

const THREE_DIGITS: Standard = Standard {
    approved: "000",
    reversed: "400",
    not_found: "914",
    duplicate: "913",
    partial: &["002", "006"],
    account_faults: ["109", "120"],
    in_progress: "923",
    timed_out: "911",
    administrative: "600",
    network: "800",
    unsupported: "115",
};

impl Standard {
    /// Whether a code leaves open what was booked for a purchase or refund.
    pub(super) fn is_inconclusive(&self, code: &str) -> bool {
        [self.in_progress, self.timed_out, self.duplicate].contains(&code)
            || self.partial.contains(&code)
    }
}

/// A profile's `[codes]` section.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Codes {
    approved: BTreeSet<String>,
    insufficient_funds: BTreeSet<String>,
    risk: BTreeSet<String>,
    payer_invalid: BTreeSet<String>,
    declined: BTreeSet<String>,
    authenticate: BTreeSet<String>,
    do_not_retry: BTreeSet<String>,
    reversed: BTreeSet<String>,
    not_found: BTreeSet<String>,
    /// Whether the host reports a duplicate refund only if it has booked the first copy.
    pub(super) duplicate_refund_booked: bool,
    /// Whether the host also confirms a reversal that finds no purchase, which may still arrive. A
    /// "duplicate" response to a repeat then does not prove that the purchase was undone. `None`
    /// means `true`, which is safe at every host.
    pub(super) confirms_unmatched_reversals: Option<bool>,
}

impl Codes {
    /// Returns the standard codes of this profile's width. The edition does not determine it: some
    /// hosts use three digits with the message types of 1987.
    pub(super) fn standard(&self) -> &'static Standard {
        if self.approves(THREE_DIGITS.approved) { &THREE_DIGITS } else { &TWO_CHARACTERS }
    }

    pub(super) fn approves(&self, code: &str) -> bool {
        self.approved.contains(code)
    }

    pub(super) fn confirms_reversal(&self, code: &str) -> bool {
        code == self.standard().reversed || self.reversed.contains(code)
    }

    pub(super) fn finds_no_purchase(&self, code: &str) -> bool {
        code == self.standard().not_found || self.not_found.contains(code)
    }

    pub(super) fn ends_reversal(&self, code: &str) -> bool {
        self.confirms_reversal(code) || self.finds_no_purchase(code)
    }

    /// Returns the reason, if the code is a listed decline.
    pub(super) fn decline(&self, code: &str) -> Option<Reason> {
        self.declines().into_iter().find(|(codes, _)| codes.contains(code)).map(|(_, it)| it)
    }

    pub(super) fn advice(&self, code: &str) -> Option<RetryAdvice> {
        if self.authenticate.contains(code) {
            return Some(RetryAdvice::Authenticate);
        }
        self.do_not_retry.contains(code).then_some(RetryAdvice::DoNotRetry)
    }

    fn declines(&self) -> [(&BTreeSet<String>, Reason); 4] {
        [
            (&self.insufficient_funds, Reason::InsufficientFunds),
            (&self.risk, Reason::ChannelRisk),
            (&self.payer_invalid, Reason::PayerInvalid),
            (&self.declined, Reason::ChannelDeclined),
        ]
    }

    pub(super) fn check(&self) -> Result<(), String> {
        const INCONCLUSIVE: &str = "does not show whether money moved; remove it from the list";
        let standard = self.standard();
        if !self.approves(standard.approved) {
            return Err("[codes]: approved lacks \"00\", or \"000\" for codes of 3 digits".into());
        }
        let results = self.declines().into_iter().map(|(codes, _)| codes).chain([&self.approved]);
        self.check_lists(results, |code| standard.is_inconclusive(code).then_some(INCONCLUSIVE))?;
        self.check_lists([&self.authenticate, &self.do_not_retry], |code| {
            self.decline(code)
                .is_none()
                .then_some("has retry advice, but is not listed as a decline")
        })?;
        self.check_lists([&self.reversed, &self.not_found], |code| {
            if self.confirms_reversal(code) && self.finds_no_purchase(code) {
                return Some("is listed as both reversed and not_found");
            }
            (code == standard.in_progress).then_some(INCONCLUSIVE)
        })
    }

    /// Validates lists that exclude each other.
    fn check_lists<'a>(
        &self,
        lists: impl IntoIterator<Item = &'a BTreeSet<String>>,
        fault_of: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<(), String> {
        let (mut seen, width) = (BTreeSet::new(), self.standard().approved.len());
        for code in lists.into_iter().flatten() {
            if code.len() != width || !code.bytes().all(|it| it.is_ascii_alphanumeric()) {
                return Err(format!("[codes]: {code:?} is not {width} letters or digits"));
            }
            let twice = (!seen.insert(code)).then_some("appears in two lists");
            if let Some(fault) = fault_of(code).or(twice) {
                return Err(format!("[codes]: {code:?} {fault}"));
            }
        }
        Ok(())
    }
}
