//! The findings of a reconciliation, each with a description and the command to run next.

use super::ids::{Tail, format_id};
use super::rules::{Issue, Verdict};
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
    /// The bill has a movement of money that the books lack.
    OnlyThere,
    /// The books have a movement of money that no bill has.
    OnlyHere,
    /// The amounts differ.
    Amount,
    /// One side has it as successful, and the other as failed or reversed.
    State,
    /// A charge or refund ID is billed twice.
    Twice,
    /// Another account got the money.
    Account,
    /// Several records have the reference of a CSV row.
    Ambiguous,
    /// Fees deviate from a configured rate.
    Fee,
    /// The payment or refund is not final in the books.
    Open,
    /// Another day's bill is missing.
    Undecided,
    /// It belongs to another system or cell.
    Foreign,
}

impl Class {
    /// Whether an operator must investigate it.
    pub fn is_difference(self) -> bool {
        self < Self::Open
    }

    /// The class's name in JSON.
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

    pub(super) fn of(why: Issue) -> Self {
        match why {
            Issue::ChargeUnknown | Issue::RefundUnknown => Self::OnlyThere,
            Issue::Unbilled => Self::OnlyHere,
            Issue::Amount | Issue::Excess => Self::Amount,
            Issue::FailedInBooks | Issue::UndoneInBill | Issue::ReversedLate => Self::State,
            Issue::Duplicate => Self::Twice,
            Issue::Account => Self::Account,
            Issue::Ambiguous => Self::Ambiguous,
            Issue::Open => Self::Open,
            Issue::Foreign => Self::Foreign,
            Issue::NeedsBill(_) | Issue::Unclaimed => Self::Undecided,
        }
    }
}

/// A line of the bill or a record of the books that the report lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind of finding.
    #[serde(rename = "finding")]
    pub class: Class,
    /// The charge or refund ID that the provider knows.
    #[serde(rename = "number")]
    pub id: String,
    /// The line of the bill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The amount of that line, fen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub billed: Option<i64>,
    /// The amount that the books have under this ID, in fen.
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
    /// The command to run next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl Finding {
    pub(super) fn foreign(line: u32, kind: Kind, id: &str, fen: i64, scope: &Scope) -> Self {
        Self {
            class: Class::Foreign,
            id: id.to_owned(),
            line: Some(line),
            billed: Some(fen),
            booked: None,
            transaction_id: None,
            mch: None,
            order: None,
            examples: Vec::new(),
            text: format!(
                "The bill has {}, which payswitch did not create.",
                describe_entry(kind, fen, scope.currency())
            ),
            next: None,
        }
    }

    pub(super) fn new(verdict: &Verdict, sides: &Sides, scope: &Scope, day: Day) -> Self {
        let entry = verdict.billed.map(|at| &sides.billed[at as usize]);
        let booked = verdict.booked.map(|at| &sides.booked[at as usize]);
        let of_entry = entry.map(|it| (it.payment, own_tail(it.charge, it.refund)));
        let of_record = booked.map(|it| (it.payment, own_tail(it.charge, it.refund)));
        let id = match of_entry.or(of_record) {
            Some((key, tail)) if tail.is_unmatched() => {
                sides.references.get(key).map(str::to_owned)
            }
            ours => ours.map(|it| format_id(it.0, it.1)),
        };
        let id = id.unwrap_or_default();
        let is_same = of_entry.is_none() || of_entry == of_record;
        let transaction_id = booked.map(|booked| booked.transaction_id.to_string());
        let command = entry
            .zip(booked)
            .filter(|(entry, _)| scope.csv.is_none() || !external::may_be_ours(sides, entry))
            .and_then(|(entry, booked)| external::command(sides, entry, booked));
        let next = match (verdict.issue, command) {
            (Issue::NeedsBill(lacking), _) if scope.csv.is_some() => {
                scope.command(lacking) + " --bill FILE"
            }
            (Issue::NeedsBill(lacking), _) => scope.command(lacking),
            (Issue::RefundUnknown | Issue::UndoneInBill, Some(command)) => command,
            // A reference is the provider's text, and the command gets pasted into a shell.
            _ if !id.bytes().all(|it| it.is_ascii_alphanumeric()) => {
                format!("payswitch admin explain '{}'", id.replace('\'', r"'\''"))
            }
            _ => format!("payswitch admin explain {}", transaction_id.as_ref().unwrap_or(&id)),
        };
        Self {
            class: Class::of(verdict.issue),
            id,
            line: entry.map(|entry| entry.line),
            billed: entry.map(|entry| entry.fen),
            booked: booked
                .filter(|booked| is_same && booked.state.is_final())
                .map(|booked| booked.moved),
            transaction_id,
            mch: of_record.or(of_entry).and_then(|it| sides.merchants.get(it.0)).map(str::to_owned),
            order: entry.and_then(|it| sides.labels.get(it.payment)).map(str::to_owned),
            examples: Vec::new(),
            text: text(verdict.issue, entry, booked, sides, day, scope),
            next: (verdict.issue != Issue::Foreign).then_some(next),
        }
    }
}

pub(super) fn own_tail(charge: Tail, refund: Tail) -> Tail {
    if refund == Tail::NONE || refund.is_external() { charge } else { refund }
}

fn text(
    why: Issue,
    entry: Option<&Billed>,
    record: Option<&Booked>,
    sides: &Sides,
    day: Day,
    scope: &Scope,
) -> String {
    let currency = scope.currency();
    let in_books =
        record.map_or_else(|| "no such payment".to_owned(), |it| describe_record(it, currency));
    let Some(entry) = entry else {
        return match why {
            Issue::NeedsBill(lacking) if lacking == day => {
                format!("The books have {in_books}. It is not billed yet.")
            }
            Issue::NeedsBill(lacking) => {
                format!("The books have {in_books}. It may be in the missing bill of {lacking}.")
            }
            Issue::UndoneInBill => {
                format!("The books have {in_books}. A bill reports it as failed.")
            }
            _ if scope.zone().is_none() && record.is_some_and(|it| !scope.has_bill(it.first)) => {
                format!(
                    "The books have {in_books}. No bill has it. A provider west of Beijing may have billed \
                 it before the first day: set time_zone in [[bills]]."
                )
            }
            _ => format!("The books have {in_books}. No bill has it."),
        };
    };
    let mut in_bill = match entry.is_void() {
        true => format!("a void of {}", currency.display(entry.fen)),
        false => describe_entry(entry.kind, entry.fen, currency),
    };
    if let (None, Some(order)) = (record, sides.labels.get(entry.payment)) {
        in_bill = format!("{in_bill} for \"{order}\"");
    }
    match (why, record) {
        (Issue::ChargeUnknown, Some(_)) => {
            format!("The bill has {in_bill}. The books have {in_books}, by another attempt.")
        }
        (Issue::Ambiguous, _) => format!(
            "The bill has {in_bill}. Several records have its reference: fill in the row's id."
        ),
        (Issue::ChargeUnknown, None) if entry.charge == Tail::UNKNOWN => format!(
            "The bill has {in_bill}. No record has its reference. A reversal may have failed, or \
             the row is of another channel or account."
        ),
        (Issue::ChargeUnknown, None) => format!(
            "The bill has {in_bill}. The books have {in_books}. Another deployment may use this account, \
             or a restore has lost the payment."
        ),
        (Issue::RefundUnknown, Some(_)) => {
            format!("The bill has {in_bill}. The books have {in_books}, and no such refund.")
        }
        (Issue::Foreign, _) => format!(
            "The bill has {in_bill}. This cell has no record of its sub-merchant, {}.",
            sides.name(entry.owner)
        ),
        (Issue::ReversedLate, _) => format!(
            "The bill has {in_bill}. It is the late reversal of a charge in an earlier bill. Do not \
             repay that amount again."
        ),
        (Issue::Excess, _) => format!("The bill has {in_bill}. Refunds exceed the charge."),
        (Issue::Duplicate, _) => format!("The bill has {in_bill}. It duplicates an earlier entry."),
        (Issue::Account, Some(record)) => {
            let (theirs, ours) = (sides.name(entry.owner), sides.name(record.owner));
            format!("The bill has {in_bill} for {theirs}. The books have it for {ours}.")
        }
        (Issue::NeedsBill(lacking), _) => format!(
            "The bill has {in_bill}. The books have {in_books}. Deciding requires the missing bill of \
             {lacking}."
        ),
        _ => format!("The bill has {in_bill}. The books have {in_books}."),
    }
}

fn describe_entry(kind: Kind, fen: i64, currency: Currency) -> String {
    let what = match kind {
        Kind::Charge => "a charge",
        Kind::Refund | Kind::RefundAccepted => "a refund",
        Kind::RefundFailed => "a failed refund",
        Kind::Reversal => return "the reversal of a charge".to_owned(),
        Kind::Other => "another transaction",
    };
    format!("{what} of {}", currency.display(fen))
}

fn describe_record(record: &Booked, currency: Currency) -> String {
    let what = match record.kind {
        books::Kind::Payment => "a payment",
        books::Kind::Refund if record.refund.is_external() => "an external refund",
        books::Kind::Refund => "a refund",
        books::Kind::Reversal => "a reversal",
        books::Kind::Orphan => "the refund of a late charge",
        books::Kind::Share | books::Kind::Finish => "profit sharing",
    };
    let state = record.state.name();
    match record.moved {
        0 => format!("{what} that is {state}"),
        moved if record.is_in_currency => {
            format!("{what} of {} that is {state}", currency.display(moved))
        }
        _ => format!("{what} in another currency that is {state}"),
    }
}
