//! The two sides of a comparison, in 56 bytes a line.

use super::Scope;
use super::external::Orders;
use super::fee_rows::is_fee_row;
use super::fees::FeeLines;
use super::labels::Labels;
use super::number::{self, Digest, Tail};
use super::references::Index;
use crate::channel::bill::{Entry, Kind, Step};
use crate::engine::Namespace;
use books::{Day, Line, State};
use protocol::id::TransactionId;
use protocol::message::RefundOrigin;
use std::collections::{HashMap, HashSet};

/// A line of a bill that has one of our numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Billed {
    pub(super) payment: Digest,
    pub(super) charge: Tail,
    /// [`Tail::NONE`] also for money that went back without a refund of ours.
    pub(super) refund: Tail,
    pub(super) fen: i64,
    pub(super) day: Day,
    pub(super) line: u32,
    pub(super) second: u32,
    pub(super) owner: Owner,
    pub(super) kind: Kind,
    pub(super) step: Option<Step>,
}

/// A line of the books that has reached a channel.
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
    /// How many days before `last` it ended, or [`NOT_COVERED`]. A `Day` has no room.
    days_before: u8,
}

/// The line does not belong in the bills of this account.
const NOT_COVERED: u8 = u8::MAX;

impl Booked {
    /// The day on which the books count it. `None`: it belongs to another account.
    pub(super) fn day(&self) -> Option<Day> {
        (self.days_before != NOT_COVERED).then(|| self.last.plus(-i32::from(self.days_before)))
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
    /// Known once lines of other accounts are read.
    pub(super) namespace: Namespace,
    pub(super) orders: Orders,
    pub(super) labels: Labels,
    /// The provider's IDs of the charges.
    pub(super) references: Labels,
    /// The merchant IDs of the booked payments.
    pub(super) merchants: Labels,
    owners: HashMap<Box<[u8]>, Owner>,
    names: Vec<String>,
}

impl Sides {
    /// `None` if the entry has none of our numbers.
    pub(super) fn of_entry(
        &mut self,
        scope: &Scope,
        day: Day,
        entry: &Entry<'_>,
    ) -> Option<Billed> {
        let charge = number::parse(entry.charge_no).filter(|(_, tail)| tail.is_charge());
        let is_void = scope.checks_all_rows() && entry.step == Some(Step::Void);
        let kind = if is_void { Kind::Refund } else { entry.kind };
        let has_fee = scope.checks_all_rows() && is_fee_row(entry);
        let refund = match kind {
            Kind::Other if !has_fee => return None,
            Kind::Charge | Kind::Reversal => None,
            _ => number::parse(entry.refund_no).filter(|(_, tail)| !tail.is_charge()),
        };
        let csv = scope.csv.as_ref().filter(|_| refund.is_none());
        let charge = charge.or_else(|| Some((csv?.key(entry.reference), Tail::UNKNOWN)));
        let (payment, _) = charge.or(refund)?;
        let tail = |it: Option<(Digest, Tail)>| {
            it.filter(|(of, _)| *of == payment).map_or(Tail::NONE, |(_, tail)| tail)
        };
        let &Entry { line, second, step, fen, .. } = entry;
        let (charge, refund) = (tail(charge), tail(refund));
        let owner = self.own(scope, entry.sub_merchant);
        Some(Billed { payment, charge, refund, fen, day, line, second, owner, kind, step })
    }

    /// `None` if the line has no number at a channel, or belongs in the separate bill of shares.
    pub(super) fn of_line(&mut self, scope: &Scope, line: &Line) -> Option<Booked> {
        if line.kind.is_sharing() {
            return None;
        }
        let [charge, refund] =
            [line.charge_no, line.refund_no].map(|it| number::parse(it?.as_bytes()));
        // Chargebacks have no ID either, but they are not in these bills.
        let external = charge.filter(|_| line.origin == Some(RefundOrigin::Provider));
        let refund =
            refund.or(external.map(|(payment, _)| (payment, Tail::external(line.ordinal))));
        let (payment, _) = if line.kind == books::Kind::Payment { charge? } else { refund? };
        let tail = |it: Option<(Digest, Tail)>| it.map_or(Tail::NONE, |(_, tail)| tail);
        let (account, is_covered) = (line.account.as_deref().unwrap_or(""), scope.covers(line));
        // After a failover to a native channel, the bill knows the payment by another digest.
        let is_native = account.is_empty() && !is_covered;
        let payment = if is_native { payment.masked(self.namespace) } else { payment };
        if is_covered && scope.csv.is_none() {
            self.fees.attribute(payment, line, false);
        }
        let owner = match is_covered {
            true if scope.csv.is_some() => self.own(scope, b""),
            // An Alipay seller holds a bill of its own.
            true if scope.signers.iter().any(|it| it == account) => self.own(scope, b""),
            true => self.own(scope, account.split('/').nth(1).unwrap_or("").as_bytes()),
            false => {
                let channel = line.channel.unwrap_or(0);
                let account = if account.is_empty() { "no account" } else { account };
                let name = format!("{account} at channel {channel}");
                self.owner(name.as_bytes(), || name.clone())
            }
        };
        let (first, last) = scope.bill_days(line);
        let is_in_currency = line.currency == scope.currency();
        let days_before = match is_covered && (is_in_currency || scope.csv.is_none()) {
            true => (last.0 - scope.day_of(line.at).0) as u8,
            false => NOT_COVERED,
        };
        let booked = Booked {
            payment,
            charge: tail(charge),
            refund: if line.kind == books::Kind::Payment { Tail::NONE } else { tail(refund) },
            transaction_id: line.transaction_id,
            moved: line.moved,
            first,
            last,
            owner,
            kind: line.kind,
            state: line.state,
            is_in_currency,
            days_before,
        };
        if is_covered {
            self.index_record(scope, &booked, line);
        }
        Some(booked)
    }

    /// Lets the rows of a CSV bill find a record, and its merchant.
    fn index_record(&mut self, scope: &Scope, booked: &Booked, line: &Line) {
        let Some(csv) = &scope.csv else { return };
        let keys = csv.keys(line);
        self.index.captures.note(booked.payment, line, keys);
        self.fees.fee_rows.note(csv, line);
        let keys = keys.into_iter().flatten();
        keys.clone().for_each(|key| self.index.add(key, booked));
        if csv.is_cards && keys.clone().next().is_none() {
            self.index.add_unanswered(line);
        }
        // Statements take the days without a bill from the books. A refund's charge may be of one.
        if line.net != 0 && booked.day().is_some() && scope.is_stated_from_bills(line) {
            let is_refund = booked.refund != Tail::NONE;
            keys.chain([booked.payment]).for_each(|key| self.fees.attribute(key, line, is_refund));
        } else if line.net != 0 && booked.day().is_some() {
            self.fees.exclude(booked);
        }
    }

    /// Adds the result of [`Self::of_line`].
    pub(super) fn book(&mut self, booked: Booked, line: &Line) {
        self.merchants.add(booked.payment, line.mch_id.as_str().as_bytes());
        self.booked.push(booked);
    }

    /// The holder, or its merchant of this number.
    fn own(&mut self, scope: &Scope, sub_merchant: &[u8]) -> Owner {
        self.owner(sub_merchant, || match sub_merchant {
            [] => scope.name.clone(),
            _ => format!("{}/{}", scope.name, crate::channel::bill::printable(sub_merchant)),
        })
    }

    fn owner(&mut self, key: &[u8], name: impl FnOnce() -> String) -> Owner {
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

    /// Puts each payment's lines together. A line of the books that came twice stays once, and a
    /// final one replaces the open one.
    pub(super) fn sort(&mut self) {
        self.billed.sort_unstable_by_key(|it| (it.payment, it.day, it.line));
        let key = |it: &Booked| (it.payment, it.transaction_id, it.refund);
        self.booked.sort_unstable_by_key(|it| (key(it), !it.state.is_final()));
        self.booked.dedup_by_key(|it| key(it));
    }

    /// The payments, once the sides are sorted.
    pub(super) fn payments(&self) -> impl Iterator<Item = Payment<'_>> {
        let (mut billed, mut booked) = (&self.billed[..], &self.booked[..]);
        std::iter::from_fn(move || {
            let heads = [billed.first().map(|it| it.payment), booked.first().map(|it| it.payment)];
            let digest = heads.into_iter().flatten().min()?;
            let there = billed.iter().take_while(|it| it.payment == digest).count();
            let here = booked.iter().take_while(|it| it.payment == digest).count();
            let starts = [self.billed.len() - billed.len(), self.booked.len() - booked.len()];
            let (billed, booked) = (billed.split_off(..there)?, booked.split_off(..here)?);
            Some(Payment { digest, billed, booked, starts })
        })
    }
}

/// All that is known of one payment.
#[derive(Clone, Copy)]
pub(super) struct Payment<'a> {
    pub(super) digest: Digest,
    /// By day and line.
    pub(super) billed: &'a [Billed],
    pub(super) booked: &'a [Booked],
    /// Where the two begin in their [`Sides`].
    pub(super) starts: [usize; 2],
}
