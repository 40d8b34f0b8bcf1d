//! Faults of a bill: one for each difference that a reconciliation must find.
//!
//! Pure. Tested through the services.

use super::{Bill, Line, Moved};
use crate::web::book::{Book, Terms};
use crate::web::entry::State;
use crate::web::fold;
use crate::web::plan::stream;
use clap::ValueEnum;
use loadgen_common::number::Number;
use loadgen_common::rng::Stream;
use protocol::channel::{NumberKind, channel_number};
use std::fmt;

/// What is wrong with a bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// A payment is missing.
    Missing,
    /// A refund is missing.
    MissingRefund,
    /// A payment has an ID in the switch's format that no switch issued.
    Extra,
    /// A payment was also charged under the ID of its next attempt.
    Attempt,
    /// A payment is one fen higher.
    Amount,
    /// A refund is one fen higher.
    RefundAmount,
    /// A payment's fee is two fen higher, which no rounding explains.
    Fee,
    /// A paid charge is reversed.
    State,
    /// A charge that was declined or closed is paid.
    Unpaid,
    /// A payment appears twice.
    Twice,
    /// A payment has another system's ID.
    Foreign,
    /// The summary counts one record more.
    Summary,
    /// The file differs from its hash. Only WeChat Pay provides one.
    Hash,
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| out.write_str(value.get_name()))
    }
}

/// Plants each fault, and returns its number as the bill has it; `None`: no line is left for it.
/// `unpaid` holds the lines that charges would have which have ended unpaid.
pub(super) fn plant<T: Terms>(
    bill: &mut Bill,
    book: &Book<T>,
    unpaid: Vec<Line>,
    (faults, seed): (&[Fault], u64),
) -> Vec<Option<String>> {
    let lots = Stream::new(seed, stream::BILL_FAULTS);
    let mut forger = Forger { bill, book, unpaid, lots, hit: Vec::new(), made_up: 0 };
    faults.iter().map(|fault| forger.plant(*fault)).collect()
}

struct Forger<'a, T> {
    bill: &'a mut Bill,
    book: &'a Book<T>,
    unpaid: Vec<Line>,
    lots: Stream,
    /// Orders that have a fault. A second one would blur what must be found.
    hit: Vec<u32>,
    /// Charges that were made up until now.
    made_up: u32,
}

impl<T: Terms> Forger<'_, T> {
    fn plant(&mut self, fault: Fault) -> Option<String> {
        let line = match fault {
            Fault::Missing | Fault::MissingRefund => {
                let at = self.draw(fault)?;
                self.bill.lines.remove(at)
            }
            Fault::Amount | Fault::RefundAmount => {
                let at = self.draw(fault)?;
                self.bill.lines[at].amount += 1;
                self.bill.lines[at].clone()
            }
            Fault::Fee => {
                let at = self.draw(fault)?;
                self.bill.lines[at].surcharge = 2;
                self.bill.lines[at].clone()
            }
            Fault::Summary => {
                self.bill.miscounted += 1;
                return Some("-".to_owned());
            }
            Fault::Hash => {
                self.bill.is_corrupt = true;
                return Some("-".to_owned());
            }
            _ => {
                let line = self.added(fault)?;
                self.bill.lines.push(line.clone());
                line
            }
        };
        Some(match line.moved {
            Moved::Refunded(at) => self.book.refund(at).terms.out_refund_no.clone(),
            Moved::Paid | Moved::Undone => line.number,
        })
    }

    /// The line that a fault adds.
    fn added(&mut self, fault: Fault) -> Option<Line> {
        let charge = |digest, ordinal| {
            channel_number(&digest, NumberKind::Charge, ordinal).as_str().to_owned()
        };
        let (line, number) = match fault {
            Fault::Unpaid => return self.unpaid.pop(),
            Fault::Extra | Fault::Foreign => {
                let bits = self.lots.draw(self.bill.day.begins_ms + u64::from(self.made_up));
                let digest = (u128::from(bits) << 64 | u128::from(!bits)).to_be_bytes();
                let own = format!("TILL-7-{:08}", bits % 100_000_000);
                let number = if fault == Fault::Extra { charge(digest, 1) } else { own };
                (self.bill.lines.first()?.clone(), number)
            }
            _ => {
                let at = self.draw(fault)?;
                let line = self.bill.lines[at].clone();
                match fault {
                    Fault::Twice => return Some(line),
                    Fault::State => return Some(Line { moved: Moved::Undone, ..line }),
                    _ => {}
                }
                let first = Number::parse_text(line.number.as_bytes())?;
                (line, charge(first.digest, first.ordinal.wrapping_add(1)))
            }
        };
        self.made_up += 1;
        let amount = self.book.order(line.order).terms.total();
        Some(Line { moved: Moved::Paid, serial: u32::MAX - self.made_up, number, amount, ..line })
    }

    /// Draws the line that a fault hits: a successful refund, or a payment that nothing followed.
    fn draw(&mut self, fault: Fault) -> Option<usize> {
        let wants_refund = matches!(fault, Fault::MissingRefund | Fault::RefundAmount);
        let fits = |line: &Line| match (line.moved, self.book.order(line.order)) {
            _ if self.hit.contains(&line.order) || line.serial != line.order => false,
            (Moved::Refunded(at), _) => {
                wants_refund && self.book.refund(at).state == State::Success
            }
            (_, order) => !wants_refund && order.state == State::Success && order.refunds == 0,
        };
        let lines = self.bill.lines.iter().enumerate().filter(|(_, line)| fits(line));
        let (at, line) =
            lines.min_by_key(|(_, line)| self.lots.draw(fold(line.number.as_bytes())))?;
        self.hit.push(line.order);
        Some(at)
    }
}
