//! Findings in words, each with the command to give next.

use super::judge::{Verdict, Why};
use super::number::{Tail, spell};
use super::sides::{Billed, Booked, Sides};
use super::{Scope, external};
use crate::channel::bill::Kind;
use books::Day;
use protocol::money::Currency;
use serde::Serialize;

/// The kinds of findings. Differences come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// Money moved there, and not here.
    OnlyThere,
    /// Money moved here, and no bill has it.
    OnlyHere,
    /// The amounts differ.
    Amount,
    /// One side says that the money stands, and the other that it does not.
    State,
    /// A number is billed twice.
    Twice,
    /// Another account got the money.
    Account,
    /// Several records have the reference of a CSV row.
    Ambiguous,
    /// Fees deviate from a configured rate.
    Fee,
    /// It is not final here.
    Open,
    /// Another day's bill is missing.
    Undecided,
    /// It belongs to another system or cell.
    Foreign,
}

impl Class {
    /// Whether a person must look.
    pub fn is_difference(self) -> bool {
        self < Self::Open
    }

    /// Its name, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::OnlyThere => "only_there",
            Self::OnlyHere => "only_here",
            Self::Amount => "amount",
            Self::State => "state",
            Self::Twice => "twice",
            Self::Account => "account",
            Self::Ambiguous => "ambiguous",
            Self::Fee => "fee",
            Self::Open => "open",
            Self::Undecided => "undecided",
            Self::Foreign => "foreign",
        }
    }

    pub(super) fn of(why: Why) -> Self {
        match why {
            Why::ChargeUnknown | Why::RefundUnknown => Self::OnlyThere,
            Why::Unbilled => Self::OnlyHere,
            Why::Amount | Why::Excess => Self::Amount,
            Why::FailedHere | Why::UndoneThere | Why::ReversedLate => Self::State,
            Why::Twice => Self::Twice,
            Why::Account => Self::Account,
            Why::Ambiguous => Self::Ambiguous,
            Why::Open => Self::Open,
            Why::Foreign => Self::Foreign,
            Why::Lacks(_) | Why::Unclaimed => Self::Undecided,
        }
    }
}

/// A line of the bill or of the books that is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its kind.
    #[serde(rename = "finding")]
    pub class: Class,
    /// The merchant's number of the charge or refund, as the service knows it.
    pub number: String,
    /// The line of the bill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The amount of that line, fen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub billed: Option<i64>,
    /// What moved under this number by the books, fen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub booked: Option<i64>,
    /// The payment, if the books know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction_id: Option<String>,
    /// The merchant, if the books know the payment. For fees: if only one is concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// The order ID or subject, if the bill has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// The IDs of the first charges whose fees deviate.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
    /// What was found.
    pub text: String,
    /// The command to give next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl Finding {
    pub(super) fn foreign(line: u32, kind: Kind, number: &str, fen: i64, scope: &Scope) -> Self {
        Self {
            class: Class::Foreign,
            number: number.to_owned(),
            line: Some(line),
            billed: Some(fen),
            booked: None,
            transaction_id: None,
            mch: None,
            order: None,
            examples: Vec::new(),
            text: format!(
                "The bill has {}, which payswitch did not create.",
                entry_words(kind, fen, scope.currency())
            ),
            next: None,
        }
    }

    pub(super) fn new(verdict: &Verdict, sides: &Sides, scope: &Scope, day: Day) -> Self {
        let entry = verdict.billed.map(|at| &sides.billed[at as usize]);
        let line = verdict.booked.map(|at| &sides.booked[at as usize]);
        let of_entry = entry.map(|it| (it.payment, own_tail(it.charge, it.refund)));
        let of_line = line.map(|it| (it.payment, own_tail(it.charge, it.refund)));
        let number = match of_entry.or(of_line) {
            Some((key, tail)) if tail.is_unmatched() => {
                sides.references.get(key).map(str::to_owned)
            }
            ours => ours.map(|it| spell(it.0, it.1)),
        };
        let number = number.unwrap_or_default();
        let is_same = of_entry.is_none() || of_entry == of_line;
        let transaction_id = line.map(|line| line.transaction_id.to_string());
        let record = entry
            .zip(line)
            .filter(|(entry, _)| scope.csv.is_none() || !external::may_be_ours(sides, entry))
            .and_then(|(entry, line)| external::command(sides, entry, line));
        let next = match (verdict.why, record) {
            (Why::Lacks(lacking), _) if scope.csv.is_some() => {
                scope.command(lacking) + " --bill FILE"
            }
            (Why::Lacks(lacking), _) => scope.command(lacking),
            (Why::RefundUnknown | Why::UndoneThere, Some(record)) => record,
            // A reference is the provider's text, and the command gets pasted into a shell.
            _ if !number.bytes().all(|it| it.is_ascii_alphanumeric()) => {
                format!("payswitch admin explain '{}'", number.replace('\'', r"'\''"))
            }
            _ => format!("payswitch admin explain {}", transaction_id.as_ref().unwrap_or(&number)),
        };
        Self {
            class: Class::of(verdict.why),
            number,
            line: entry.map(|entry| entry.line),
            billed: entry.map(|entry| entry.fen),
            booked: line.filter(|line| is_same && line.state.is_final()).map(|line| line.moved),
            transaction_id,
            mch: of_line.or(of_entry).and_then(|it| sides.merchants.get(it.0)).map(str::to_owned),
            order: entry.and_then(|it| sides.labels.get(it.payment)).map(str::to_owned),
            examples: Vec::new(),
            text: text(verdict.why, (entry, line), sides, day, scope),
            next: (verdict.why != Why::Foreign).then_some(next),
        }
    }
}

pub(super) fn own_tail(charge: Tail, refund: Tail) -> Tail {
    if refund == Tail::NONE || refund.is_external() { charge } else { refund }
}

fn text(
    why: Why,
    (entry, line): (Option<&Billed>, Option<&Booked>),
    sides: &Sides,
    day: Day,
    scope: &Scope,
) -> String {
    let currency = scope.currency();
    let here = line.map_or_else(|| "no such payment".to_owned(), |it| line_words(it, currency));
    let Some(entry) = entry else {
        return match why {
            Why::Lacks(lacking) if lacking == day => {
                format!("The books have {here}. It is not billed yet.")
            }
            Why::Lacks(lacking) => {
                format!("The books have {here}. It may be in the missing bill of {lacking}.")
            }
            Why::UndoneThere => format!("The books have {here}. A bill reports it as failed."),
            _ if scope.zone().is_none() && line.is_some_and(|it| !scope.has_bill(it.first)) => {
                format!(
                    "The books have {here}. No bill has it. A provider west of Beijing may have billed \
                 it before the first day: set time_zone in [[bills]]."
                )
            }
            _ => format!("The books have {here}. No bill has it."),
        };
    };
    let mut there = match entry.is_void() {
        true => format!("a void of {}", currency.display(entry.fen)),
        false => entry_words(entry.kind, entry.fen, currency),
    };
    if let (None, Some(order)) = (line, sides.labels.get(entry.payment)) {
        there = format!("{there} for \"{order}\"");
    }
    match (why, line) {
        (Why::ChargeUnknown, Some(_)) => {
            format!("The bill has {there}. The books have {here}, by another attempt.")
        }
        (Why::Ambiguous, _) => format!(
            "The bill has {there}. Several records have its reference: fill in the row's id."
        ),
        (Why::ChargeUnknown, None) if entry.charge == Tail::UNKNOWN => format!(
            "The bill has {there}. No record has its reference. A reversal may have failed, or \
             the row is of another channel or account."
        ),
        (Why::ChargeUnknown, None) => format!(
            "The bill has {there}. The books have {here}. Another deployment may use this account, \
             or a restore has lost the payment."
        ),
        (Why::RefundUnknown, Some(_)) => {
            format!("The bill has {there}. The books have {here}, and no such refund.")
        }
        (Why::Foreign, _) => format!(
            "The bill has {there}. This cell has no record of its sub-merchant, {}.",
            sides.name(entry.owner)
        ),
        (Why::ReversedLate, _) => format!(
            "The bill has {there}. It is the late reversal of a charge in an earlier bill. Do not \
             repay that amount again."
        ),
        (Why::Excess, _) => format!("The bill has {there}. Refunds exceed the charge."),
        (Why::Twice, _) => format!("The bill has {there}. It duplicates an earlier entry."),
        (Why::Account, Some(line)) => {
            let (theirs, ours) = (sides.name(entry.owner), sides.name(line.owner));
            format!("The bill has {there} for {theirs}. The books have it for {ours}.")
        }
        (Why::Lacks(lacking), _) => format!(
            "The bill has {there}. The books have {here}. Deciding requires the missing bill of \
             {lacking}."
        ),
        _ => format!("The bill has {there}. The books have {here}."),
    }
}

fn entry_words(kind: Kind, fen: i64, currency: Currency) -> String {
    let what = match kind {
        Kind::Charge => "a charge",
        Kind::Refund | Kind::RefundAccepted => "a refund",
        Kind::RefundFailed => "a failed refund",
        Kind::Reversal => return "the reversal of a charge".to_owned(),
        Kind::Other => "another transaction",
    };
    format!("{what} of {}", currency.display(fen))
}

fn line_words(line: &Booked, currency: Currency) -> String {
    let what = match line.kind {
        books::Kind::Payment => "a payment",
        books::Kind::Refund if line.refund.is_external() => "an external refund",
        books::Kind::Refund => "a refund",
        books::Kind::Reversal => "a reversal",
        books::Kind::Orphan => "the refund of a late charge",
        books::Kind::Share | books::Kind::Finish => "profit sharing",
    };
    let state = line.state.name();
    match line.moved {
        0 => format!("{what} that is {state}"),
        moved if line.is_in_currency => {
            format!("{what} of {} that is {state}", currency.display(moved))
        }
        _ => format!("{what} in another currency that is {state}"),
    }
}
