//! Faults of a bill: one for each difference that a reconciliation must find.

use super::{Bill, BillRecord, RecordKind};
use crate::web::book::{Book, Terms};
use crate::web::entry::State;
use crate::web::hash64;
use crate::web::plan::stream;
use clap::ValueEnum;
use loadgen_common::outbound_id::OutboundId;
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

/// Injects each fault, and returns the affected record's ID, or `None` if no record is suitable.
/// `unpaid` holds false "paid" records for the charges that ended unpaid.
pub(super) fn inject<T: Terms>(
    bill: &mut Bill,
    book: &Book<T>,
    unpaid: Vec<BillRecord>,
    (faults, seed): (&[Fault], u64),
) -> Vec<Option<String>> {
    let random = Stream::new(seed, stream::BILL_FAULTS);
    let mut forger = Forger { bill, book, unpaid, random, hit: Vec::new(), fakes: 0 };
    faults.iter().map(|fault| forger.inject(*fault)).collect()
}

struct Forger<'a, T> {
    bill: &'a mut Bill,
    book: &'a Book<T>,
    unpaid: Vec<BillRecord>,
    random: Stream,
    /// Orders that already have a fault. A second fault would make the expected finding ambiguous.
    hit: Vec<u32>,
    /// The number of charges fabricated so far.
    fakes: u32,
}

impl<T: Terms> Forger<'_, T> {
    fn inject(&mut self, fault: Fault) -> Option<String> {
        let record = match fault {
            Fault::Missing | Fault::MissingRefund => {
                let at = self.draw(fault)?;
                self.bill.records.remove(at)
            }
            Fault::Amount | Fault::RefundAmount => {
                let at = self.draw(fault)?;
                self.bill.records[at].amount += 1;
                self.bill.records[at].clone()
            }
            Fault::Fee => {
                let at = self.draw(fault)?;
                self.bill.records[at].surcharge = 2;
                self.bill.records[at].clone()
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
                let record = self.added(fault)?;
                self.bill.records.push(record.clone());
                record
            }
        };
        Some(match record.kind {
            RecordKind::Refunded(at) => self.book.refund(at).terms.out_refund_no.clone(),
            RecordKind::Paid | RecordKind::Reversed => record.id,
        })
    }

    /// Returns the record that a fault adds.
    fn added(&mut self, fault: Fault) -> Option<BillRecord> {
        let charge = |digest, ordinal| {
            channel_number(&digest, NumberKind::Charge, ordinal).as_str().to_owned()
        };
        let (record, id) = match fault {
            Fault::Unpaid => return self.unpaid.pop(),
            Fault::Extra | Fault::Foreign => {
                let bits = self.random.draw(self.bill.day.begins_ms + u64::from(self.fakes));
                let digest = (u128::from(bits) << 64 | u128::from(!bits)).to_be_bytes();
                let own = format!("TILL-7-{:08}", bits % 100_000_000);
                let id = if fault == Fault::Extra { charge(digest, 1) } else { own };
                (self.bill.records.first()?.clone(), id)
            }
            _ => {
                let at = self.draw(fault)?;
                let record = self.bill.records[at].clone();
                match fault {
                    Fault::Twice => return Some(record),
                    Fault::State => {
                        return Some(BillRecord { kind: RecordKind::Reversed, ..record });
                    }
                    _ => {}
                }
                let first = OutboundId::parse_text(record.id.as_bytes())?;
                (record, charge(first.digest, first.ordinal.wrapping_add(1)))
            }
        };
        self.fakes += 1;
        let amount = self.book.order(record.order).terms.total();
        Some(BillRecord {
            kind: RecordKind::Paid,
            serial: u32::MAX - self.fakes,
            id,
            amount,
            ..record
        })
    }

    /// Picks the record for a fault: a successful refund, or a payment without refund or reversal.
    fn draw(&mut self, fault: Fault) -> Option<usize> {
        let wants_refund = matches!(fault, Fault::MissingRefund | Fault::RefundAmount);
        let fits = |record: &BillRecord| match (record.kind, self.book.order(record.order)) {
            _ if self.hit.contains(&record.order) || record.serial != record.order => false,
            (RecordKind::Refunded(at), _) => {
                wants_refund && self.book.refund(at).state == State::Success
            }
            (_, order) => !wants_refund && order.state == State::Success && order.refunds == 0,
        };
        let records = self.bill.records.iter().enumerate().filter(|(_, record)| fits(record));
        let (at, record) =
            records.min_by_key(|(_, record)| self.random.draw(hash64(record.id.as_bytes())))?;
        self.hit.push(record.order);
        Some(at)
    }
}
