//! The two sides of a comparison: the bills' rows and the books' records, in 56 bytes each.

use super::Scope;
use super::external::Orders;
use super::fee_rows::is_fee_row;
use super::fees::FeeLines;
use super::hashed::FastMap;
use super::ids::{self, Digest, Tail};
use super::labels::Labels;
use super::references::Index;
use super::sorted::sort_grown;
use crate::channel::bill::{Entry, Kind, Step};
use crate::engine::Namespace;
use books::{BookRecord, Day, State};
use protocol::id::TransactionId;
use protocol::message::RefundOrigin;
use std::collections::HashSet;

/// A bill's row that has one of our IDs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Billed {
    pub(super) payment: Digest,
    pub(super) charge: Tail,
    /// [`Tail::NONE`] for a charge, and for money returned without a refund of ours.
    pub(super) refund: Tail,
    pub(super) fen: i64,
    pub(super) day: Day,
    pub(super) line: u32,
    pub(super) second_of_day: u32,
    pub(super) owner: Owner,
    pub(super) kind: Kind,
    pub(super) step: Option<Step>,
}

/// A record in the books that has reached a channel.
#[derive(Clone, Copy, Debug)]
pub(super) struct Booked {
    pub(super) payment: Digest,
    pub(super) charge: Tail,
    /// [`Tail::NONE`] for a payment.
    pub(super) refund: Tail,
    pub(super) transaction_id: TransactionId,
    pub(super) moved: i64,
    /// The first and the last day whose bill may have it.
    pub(super) first: Day,
    pub(super) last: Day,
    pub(super) owner: Owner,
    pub(super) kind: books::Kind,
    pub(super) state: State,
    pub(super) is_in_currency: bool,
    /// Days from becoming final until `last`, or [`NOT_COVERED`]. A `Day` would not fit.
    days_before_last: u8,
}

/// Marks a record that does not belong in this account's bills.
const NOT_COVERED: u8 = u8::MAX;

impl Booked {
    /// The day on which the books count the record, or `None` if it is another account's.
    pub(super) fn day(&self) -> Option<Day> {
        (self.days_before_last != NOT_COVERED)
            .then(|| self.last.plus(-i32::from(self.days_before_last)))
    }
}

const _: () = assert!(size_of::<Billed>() <= 56 && size_of::<Booked>() <= 56);

/// Who got the money: the bill's holder, one of a partner's merchants, or somebody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Owner(u32);

/// Both sides, and the names of their owners.
#[derive(Default)]
pub(super) struct Sides {
    pub(super) billed: Vec<Billed>,
    pub(super) booked: Vec<Booked>,
    pub(super) fees: FeeLines,
    pub(super) index: Index,
    /// The log's namespace, which is set before records of other accounts are read.
    pub(super) namespace: Namespace,
    pub(super) orders: Orders,
    pub(super) labels: Labels,
    /// The provider's IDs of the charges.
    pub(super) references: Labels,
    /// The merchant IDs of the booked payments.
    pub(super) merchants: Labels,
    owners: FastMap<Box<[u8]>, Owner>,
    names: Vec<String>,
}

impl Sides {
    /// Converts a bill's entry. Returns `None` if it has none of our IDs.
    pub(super) fn convert_entry(
        &mut self,
        scope: &Scope,
        day: Day,
        entry: &Entry<'_>,
    ) -> Option<Billed> {
        let charge = ids::parse(entry.charge_no).filter(|(_, tail)| tail.is_charge());
        let is_void = scope.checks_all_rows() && entry.step == Some(Step::Void);
        let kind = if is_void { Kind::Refund } else { entry.kind };
        let has_fee = scope.checks_all_rows() && is_fee_row(entry);
        let refund = match kind {
            Kind::Other if !has_fee => return None,
            Kind::Charge | Kind::Reversal => None,
            _ => ids::parse(entry.refund_no).filter(|(_, tail)| !tail.is_charge()),
        };
        let csv = scope.csv.as_ref().filter(|_| refund.is_none());
        let charge = charge.or_else(|| Some((csv?.key(entry.reference), Tail::UNKNOWN)));
        let (payment, _) = charge.or(refund)?;
        let tail = |it: Option<(Digest, Tail)>| {
            it.filter(|(of, _)| *of == payment).map_or(Tail::NONE, |(_, tail)| tail)
        };
        let &Entry { line, second, step, fen, .. } = entry;
        let (charge, refund) = (tail(charge), tail(refund));
        let owner = self.bill_owner(scope, entry.sub_merchant);
        Some(Billed {
            payment,
            charge,
            refund,
            fen,
            day,
            line,
            second_of_day: second,
            owner,
            kind,
            step,
        })
    }

    /// Converts a record, unless it has no ID at a channel or belongs in the bill of shares.
    pub(super) fn convert_record(&mut self, scope: &Scope, record: &BookRecord) -> Option<Booked> {
        if record.kind.is_sharing() {
            return None;
        }
        let [charge, refund] =
            [record.charge_no, record.refund_no].map(|it| ids::parse(it?.as_bytes()));
        // Chargebacks have no ID either, but they are not in these bills.
        let external = charge.filter(|_| record.origin == Some(RefundOrigin::Provider));
        let refund =
            refund.or(external.map(|(payment, _)| (payment, Tail::external(record.ordinal))));
        let (payment, _) = if record.kind == books::Kind::Payment { charge? } else { refund? };
        let tail = |it: Option<(Digest, Tail)>| it.map_or(Tail::NONE, |(_, tail)| tail);
        let (account, is_covered) = (record.account.as_deref().unwrap_or(""), scope.covers(record));
        // After a failover to a native channel, the bill knows the payment by another digest.
        let is_native = account.is_empty() && !is_covered;
        let payment = if is_native { payment.masked(self.namespace) } else { payment };
        if is_covered && scope.csv.is_none() {
            self.fees.attribute(payment, record, false);
        }
        let owner = match is_covered {
            true if scope.csv.is_some() => self.bill_owner(scope, b""),
            // An Alipay seller holds a bill of its own.
            true if scope.signers.iter().any(|it| it == account) => self.bill_owner(scope, b""),
            true => self.bill_owner(scope, account.split('/').nth(1).unwrap_or("").as_bytes()),
            false => {
                let channel = record.channel.unwrap_or(0);
                let account = if account.is_empty() { "no account" } else { account };
                let name = format!("{account} at channel {channel}");
                self.intern_owner(name.as_bytes(), || name.clone())
            }
        };
        let (first, last) = scope.bill_days(record);
        let is_in_currency = record.currency == scope.currency();
        let days_before = match is_covered && (is_in_currency || scope.csv.is_none()) {
            true => (last.0 - scope.day_of(record.at).0) as u8,
            false => NOT_COVERED,
        };
        let booked = Booked {
            payment,
            charge: tail(charge),
            refund: if record.kind == books::Kind::Payment { Tail::NONE } else { tail(refund) },
            transaction_id: record.transaction_id,
            moved: record.moved,
            first,
            last,
            owner,
            kind: record.kind,
            state: record.state,
            is_in_currency,
            days_before_last: days_before,
        };
        if is_covered {
            self.index_record(scope, &booked, record);
        }
        Some(booked)
    }

    /// Lets the rows of a CSV bill find a record, and its merchant.
    fn index_record(&mut self, scope: &Scope, booked: &Booked, record: &BookRecord) {
        let Some(csv) = &scope.csv else { return };
        let keys = csv.keys(record);
        self.index.captures.add(booked.payment, record, keys);
        self.fees.fee_rows.note(csv, record);
        let keys = keys.into_iter().flatten();
        keys.clone().for_each(|key| self.index.add(key, booked));
        if csv.is_cards && keys.clone().next().is_none() {
            self.index.add_unreferenced(record);
        }
        // Statements use the books for days without a bill; a refund's charge may be on such a day.
        if record.net != 0 && booked.day().is_some() && scope.is_stated_from_bills(record) {
            let is_refund = booked.refund != Tail::NONE;
            keys.chain([booked.payment])
                .for_each(|key| self.fees.attribute(key, record, is_refund));
        } else if record.net != 0 && booked.day().is_some() {
            self.fees.exclude(booked);
        }
    }

    /// Adds the result of [`Self::convert_record`].
    pub(super) fn add_record(&mut self, booked: Booked, record: &BookRecord) {
        self.merchants.add(booked.payment, record.mch_id.as_bytes());
        self.booked.push(booked);
    }

    /// Returns the bill's holder, or its sub-merchant with this ID.
    fn bill_owner(&mut self, scope: &Scope, sub_merchant: &[u8]) -> Owner {
        self.intern_owner(sub_merchant, || match sub_merchant {
            [] => scope.name.clone(),
            _ => format!("{}/{}", scope.name, crate::channel::bill::printable(sub_merchant)),
        })
    }

    fn intern_owner(&mut self, key: &[u8], name: impl FnOnce() -> String) -> Owner {
        if let Some(known) = self.owners.get(key) {
            return *known;
        }
        let owner = Owner(self.names.len() as u32);
        self.names.push(name());
        self.owners.insert(key.into(), owner);
        owner
    }

    /// The owners that are a partner's merchants.
    pub(super) fn sub_merchants(&self) -> HashSet<Owner> {
        let is_id = |key: &[u8]| !key.is_empty() && key.iter().all(u8::is_ascii_digit);
        self.owners.iter().filter(|(key, _)| is_id(key)).map(|(_, owner)| *owner).collect()
    }

    pub(super) fn name(&self, Owner(at): Owner) -> &str {
        &self.names[at as usize]
    }

    /// Groups both sides by payment and removes duplicate records, preferring final to open.
    pub(super) fn sort(&mut self) {
        self.billed.sort_unstable_by_key(|it| (it.payment, it.day, it.line));
        let key = |it: &Booked| (it.payment, it.transaction_id, it.refund);
        sort_grown(&mut self.booked, |it| (key(it), !it.state.is_final()));
        self.booked.dedup_by_key(|it| key(it));
    }

    /// The payments, once the sides are sorted.
    pub(super) fn payments(&self) -> impl Iterator<Item = Payment<'_>> {
        let (mut billed, mut booked) = (&self.billed[..], &self.booked[..]);
        std::iter::from_fn(move || {
            let heads = [billed.first().map(|it| it.payment), booked.first().map(|it| it.payment)];
            let digest = heads.into_iter().flatten().min()?;
            let rows = billed.iter().take_while(|it| it.payment == digest).count();
            let records = booked.iter().take_while(|it| it.payment == digest).count();
            let starts = [self.billed.len() - billed.len(), self.booked.len() - booked.len()];
            let (billed, booked) = (billed.split_off(..rows)?, booked.split_off(..records)?);
            Some(Payment { digest, billed, booked, starts })
        })
    }
}

/// All that is known of one payment.
#[derive(Clone, Copy)]
pub(super) struct Payment<'a> {
    pub(super) digest: Digest,
    /// Sorted by day and line number.
    pub(super) billed: &'a [Billed],
    pub(super) booked: &'a [Booked],
    /// The indexes at which `billed` and `booked` begin in [`Sides`].
    pub(super) starts: [usize; 2],
}
