//! The channel's book: the state of every charge and refund.
//!
//! Pure and idempotent per number: a repeated charge gives the same result, a reversed number is
//! fenced for ever, and refunds never exceed their charge unless the plan says so. If a payer's action races with a
//! reversal, the earlier one wins. Changes come out as ledger entries, and replaying the entries
//! rebuilds the same book. Never knows faults or sockets. Tested on these rules.

mod authorisations;

use super::charges::{Charge, Charges};
use crate::waiting::{Due, Queue, Wait};
use loadgen_common::number::Number;
use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::Reason;
use protocol::money::Currency;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// The ledger's record of one change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Operation: charge, reverse, refund, authorise or capture ([`kind`]).
    pub operation: u8,
    /// The charge.
    pub charge: Number,
    /// The refund; `None` for charge and reverse.
    pub refund: Option<Number>,
    /// Result: success, declined, reversed, or pending.
    pub status: ChannelStatus,
    /// Decline class, a [`Reason`] number; 0 when none. If pending: the class it will end with.
    pub detail: u16,
    /// If pending: the steps until it completes by itself, as in [`Wait`].
    pub steps: u16,
    /// Amount, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: [u8; 3],
    /// When, Unix milliseconds.
    pub at_ms: u64,
}

/// The book's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    /// Outcome.
    pub(crate) status: ChannelStatus,
    /// Decline class; 0 when none.
    pub(crate) detail: u16,
    /// Amount that moved, or that a pending authorisation reserves.
    pub(crate) amount: i64,
}

impl Answer {
    const fn of(status: ChannelStatus) -> Self {
        Self { status, detail: 0, amount: 0 }
    }
}

impl Charge {
    fn answer(&self) -> Answer {
        match self.status {
            ChannelStatus::Pending => Answer::of(self.status),
            status => {
                let moved = if status == ChannelStatus::Success { self.amount } else { 0 };
                Answer { status, detail: self.detail, amount: moved }
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Refund {
    amount: i64,
    currency: [u8; 3],
    status: ChannelStatus,
}

/// Numbers are digests already: eight of their bytes are the hash.
#[derive(Default)]
struct DigestHasher(u64);

impl Hasher for DigestHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 = self.0.rotate_left(17) ^ u64::from_le_bytes(word);
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = word;
    }
}

type Table<V> = HashMap<Number, V, BuildHasherDefault<DigestHasher>>;

/// All charges and refunds.
pub(crate) struct Book {
    charges: Charges,
    refunds: Table<Refund>,
    authorisations: Table<authorisations::Authorisation>,
    /// Request counts of numbers that have no charge, for the fault plan.
    strangers: Table<u16>,
    /// Pending charges and refunds.
    waiting: Queue,
}

/// The context in which the book decides a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestContext {
    /// Unix milliseconds.
    pub(crate) now_ms: u64,
    /// The plan declines this charge.
    pub(crate) declines: bool,
    /// How a new charge or refund will end, if it does not complete at once.
    pub(crate) wait: Option<Wait>,
    /// The plan has this charge's refunds paid out, whatever became of it.
    pub(crate) unchecked: bool,
}

impl Book {
    /// An empty book.
    pub(crate) fn new() -> Self {
        Self {
            charges: Charges::new(),
            refunds: Table::default(),
            authorisations: Table::default(),
            strangers: Table::default(),
            waiting: Queue::default(),
        }
    }

    /// Number of charges and refunds.
    pub(crate) fn len(&self) -> (usize, usize) {
        (self.charges.len(), self.refunds.len())
    }

    /// How often this charge number was asked about before; counts this time.
    pub(crate) fn count(&mut self, number: &Number) -> u32 {
        let asked = match self.charges.get_mut(number) {
            Some(charge) => &mut charge.asked,
            None => self.strangers.entry(*number).or_default(),
        };
        let before = *asked;
        *asked = asked.saturating_add(1);
        before.into()
    }

    /// Completes the pending charges and refunds that are due. Call it before handling a request,
    /// so that the request sees everything that happened earlier.
    pub(crate) fn pass(&mut self, now_ms: u64, change: &mut impl FnMut(&Entry)) {
        while let Some(due) = self.waiting.pop(now_ms) {
            if let Some(entry) = self.ended(&due) {
                change(&entry);
                self.apply(&entry);
            }
        }
    }

    /// The entry that completes a pending operation; `None` if it was already reversed.
    fn ended(&self, due: &Due) -> Option<Entry> {
        let (operation, status, amount, currency) = match due.refund {
            None => {
                let charge = self.charges.get(&due.charge)?;
                (kind::CHARGE, charge.status, charge.amount, charge.currency)
            }
            Some(refund) => {
                let refund = self.refunds.get(&refund)?;
                (kind::REFUND, refund.status, refund.amount, refund.currency)
            }
        };
        let end = if due.detail == 0 { ChannelStatus::Success } else { ChannelStatus::Declined };
        (status == ChannelStatus::Pending).then_some(Entry {
            operation,
            charge: due.charge,
            refund: due.refund,
            status: end,
            detail: due.detail,
            steps: 0,
            amount,
            currency,
            at_ms: due.at_ms,
        })
    }

    /// Carries a request out; a change is handed to `change` before the answer
    /// may leave.
    pub(crate) fn handle(
        &mut self,
        request: &ChannelRequest,
        charge: Number,
        refund: Option<Number>,
        around: RequestContext,
        change: &mut impl FnMut(&Entry),
    ) -> Answer {
        if let Some(answer) = self.handle_authorisation(request, charge, around, change) {
            return answer;
        }
        match (request.kind, refund) {
            (kind::CHARGE, _) => self.charge(request, charge, around, change),
            (kind::REVERSE, _) => self.reverse(request, charge, around, change),
            (kind::REFUND, Some(refund)) => self.refund(request, charge, refund, around, change),
            (kind::QUERY_REFUND, Some(refund)) => self.refund_state(&refund),
            _ => self.charge_state(&charge),
        }
    }

    fn charge(
        &mut self,
        request: &ChannelRequest,
        number: Number,
        around: RequestContext,
        change: &mut impl FnMut(&Entry),
    ) -> Answer {
        if let Some(known) = self.charges.get(&number) {
            return known.answer();
        }
        let (status, detail) = if around.now_ms > request.time_expire_ms {
            (ChannelStatus::Declined, Reason::Expired.wire())
        } else if let Some(wait) = around.wait {
            (ChannelStatus::Pending, wait.detail)
        } else if around.declines {
            (ChannelStatus::Declined, Reason::InsufficientFunds.wire())
        } else {
            (ChannelStatus::Success, 0)
        };
        let entry = entry(request, number, None, (status, detail), around);
        change(&entry);
        self.add(&entry);
        match status {
            ChannelStatus::Success => Answer { status, detail, amount: entry.amount },
            ChannelStatus::Pending => Answer::of(status),
            _ => Answer { status, detail, amount: 0 },
        }
    }

    fn charge_state(&self, number: &Number) -> Answer {
        self.charges
            .get(number)
            .map_or(Answer::of(ChannelStatus::NotFound), |charge| charge.answer())
    }

    /// Prefetches a charge. Doing this for a whole batch before handling it lets the cache misses
    /// overlap.
    pub(crate) fn warm(&self, number: &Number) {
        self.charges.warm(number);
    }

    /// Undoes a charge or fences an unused number, also one whose payer has not acted. A
    /// charge with refunds stands, and a declined one is fenced by its decline.
    fn reverse(
        &mut self,
        request: &ChannelRequest,
        number: Number,
        around: RequestContext,
        change: &mut impl FnMut(&Entry),
    ) -> Answer {
        let stands = self.charges.get(&number).is_some_and(|charge| match charge.status {
            ChannelStatus::Success => charge.refunded > 0,
            status => status != ChannelStatus::Pending,
        });
        if !stands {
            let entry = entry(request, number, None, (ChannelStatus::Reversed, 0), around);
            change(&entry);
            self.apply(&entry);
        }
        self.charge_state(&number)
    }

    fn refund(
        &mut self,
        request: &ChannelRequest,
        number: Number,
        refund: Number,
        around: RequestContext,
        change: &mut impl FnMut(&Entry),
    ) -> Answer {
        if self.refunds.contains_key(&refund) {
            return self.refund_state(&refund);
        }
        let fits = self.charges.get(&number).is_some_and(|charge| {
            charge.status == ChannelStatus::Success
                && charge.currency == request.currency.bytes()
                && charge.refunded + request.amount.minor() <= charge.amount
        });
        let result = match (fits || around.unchecked, around.wait) {
            (true, Some(wait)) => (ChannelStatus::Pending, wait.detail),
            (true, None) => (ChannelStatus::Success, 0),
            (false, _) => (ChannelStatus::Declined, Reason::ChannelDeclined.wire()),
        };
        let entry = entry(request, number, Some(refund), result, around);
        change(&entry);
        self.apply(&entry);
        self.refund_state(&refund)
    }

    fn refund_state(&self, refund: &Number) -> Answer {
        match self.refunds.get(refund) {
            None => Answer::of(ChannelStatus::NotFound),
            Some(refund) => {
                let moved = if refund.status == ChannelStatus::Success { refund.amount } else { 0 };
                Answer { status: refund.status, detail: 0, amount: moved }
            }
        }
    }

    /// Applies a change: a new one, or one read from the ledger.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        if matches!(entry.operation, kind::AUTHORISE | kind::CAPTURE) {
            return self.apply_authorisation(entry);
        }
        if let Some(refund) = entry.refund {
            let Entry { amount, currency, status, .. } = *entry;
            let before = self.refunds.insert(refund, Refund { amount, currency, status });
            // Pending refunds count too, so that all refunds together fit in their charge.
            let taken = |status| match status {
                ChannelStatus::Success | ChannelStatus::Pending => amount,
                _ => 0,
            };
            if let Some(charge) = self.charges.get_mut(&entry.charge) {
                charge.refunded += taken(status) - before.map_or(0, |it| taken(it.status));
            }
            return self.wait_for(entry);
        }
        if let Some(charge) = self.charges.get_mut(&entry.charge) {
            (charge.status, charge.detail) = (entry.status, entry.detail);
            return;
        }
        self.add(entry);
    }

    fn wait_for(&mut self, entry: &Entry) {
        if entry.status == ChannelStatus::Pending && entry.operation != kind::AUTHORISE {
            let wait = Wait { steps: entry.steps, detail: entry.detail };
            self.waiting.push((entry.charge, entry.refund), entry.at_ms, wait);
        }
    }

    /// Adds a charge that is not there.
    fn add(&mut self, entry: &Entry) {
        self.wait_for(entry);
        let asked = if self.strangers.is_empty() {
            0
        } else {
            self.strangers.remove(&entry.charge).unwrap_or(0)
        };
        let charge = Charge {
            amount: entry.amount,
            refunded: 0,
            currency: entry.currency,
            status: entry.status,
            detail: entry.detail,
            asked,
        };
        self.charges.insert(entry.charge, charge);
    }
}

fn entry(
    request: &ChannelRequest,
    charge: Number,
    refund: Option<Number>,
    (status, detail): (ChannelStatus, u16),
    around: RequestContext,
) -> Entry {
    Entry {
        operation: request.kind,
        charge,
        refund,
        status,
        detail,
        steps: around.wait.filter(|_| status == ChannelStatus::Pending).map_or(0, |it| it.steps),
        amount: request.amount.minor(),
        currency: Currency::bytes(request.currency),
        at_ms: around.now_ms,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use protocol::channel::{NumberKind, channel_number, charge_number, refund_number};
    use protocol::money::Amount;

    /// A request about payment `n`, refund `ordinal` of it when not zero.
    pub(crate) fn request(kind: u8, n: u8, ordinal: u8, minor: i64) -> ChannelRequest {
        let digest = [n; 16];
        ChannelRequest {
            kind,
            charge_no: charge_number(&digest, 1),
            refund_no: (ordinal > 0).then(|| refund_number(&digest, NumberKind::Refund, ordinal)),
            amount: Amount::new(minor).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            time_expire_ms: 1_000,
        }
    }

    struct Bench {
        book: Book,
        entries: Vec<Entry>,
        around: RequestContext,
    }

    impl Bench {
        fn new() -> Self {
            let around =
                RequestContext { now_ms: 500, declines: false, wait: None, unchecked: false };
            Self { book: Book::new(), entries: Vec::new(), around }
        }

        fn ask(&mut self, kind: u8, ordinal: u8, minor: i64) -> (ChannelStatus, i64) {
            let request = request(kind, 1, ordinal, minor);
            let charge = Number::parse(&request.charge_no).unwrap();
            let refund = request.refund_no.map(|no| Number::parse(&no).unwrap());
            let entries = &mut self.entries;
            self.book.pass(self.around.now_ms, &mut |entry| entries.push(*entry));
            let answer = self.book.handle(&request, charge, refund, self.around, &mut |entry| {
                entries.push(*entry);
            });
            (answer.status, answer.amount)
        }
    }

    #[test]
    fn a_repeated_charge_charges_once() {
        let mut bench = Bench::new();
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::NotFound, 0));
        for _ in 0..3 {
            assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Success, 100));
        }
        assert_eq!(bench.entries.len(), 1);
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Success, 100));
    }

    #[test]
    fn a_decline_is_for_good_and_an_expired_charge_is_declined() {
        let mut bench = Bench::new();
        bench.around.declines = true;
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Declined, 0));
        bench.around.declines = false;
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Declined, 0));
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Declined, 0));
        let mut late = Bench::new();
        late.around.now_ms = 1_001;
        assert_eq!(late.ask(kind::CHARGE, 0, 100), (ChannelStatus::Declined, 0));
        assert_eq!(late.entries[0].detail, Reason::Expired.wire());
    }

    #[test]
    fn a_reverse_undoes_and_fences_for_ever() {
        let mut bench = Bench::new();
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Reversed, 0));
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Reversed, 0));
        let mut bench = Bench::new();
        bench.ask(kind::CHARGE, 0, 100);
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Reversed, 0));
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Reversed, 0));
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Reversed, 0));
        assert_eq!(bench.entries.len(), 2);
    }

    #[test]
    fn refunds_happen_once_and_never_exceed_the_charge() {
        let mut bench = Bench::new();
        assert_eq!(bench.ask(kind::REFUND, 1, 10), (ChannelStatus::Declined, 0));
        bench.ask(kind::CHARGE, 0, 100);
        assert_eq!(bench.ask(kind::REFUND, 2, 60), (ChannelStatus::Success, 60));
        assert_eq!(bench.ask(kind::REFUND, 2, 60), (ChannelStatus::Success, 60));
        assert_eq!(bench.ask(kind::REFUND, 3, 41), (ChannelStatus::Declined, 0));
        assert_eq!(bench.ask(kind::REFUND, 4, 40), (ChannelStatus::Success, 40));
        assert_eq!(bench.ask(kind::QUERY_REFUND, 4, 40), (ChannelStatus::Success, 40));
        assert_eq!(bench.ask(kind::QUERY_REFUND, 9, 40), (ChannelStatus::NotFound, 0));
        // A charge with refunds stands.
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Success, 100));
    }

    #[test]
    fn an_unchecked_refund_is_paid_out_once_whatever_became_of_its_charge() {
        for before in [&[][..], &[kind::CHARGE], &[kind::CHARGE, kind::REVERSE]] {
            let mut bench = Bench::new();
            for kind in before {
                bench.ask(*kind, 0, 100);
            }
            bench.around.unchecked = true;
            for _ in 0..2 {
                assert_eq!(bench.ask(kind::REFUND, 1, 101), (ChannelStatus::Success, 101));
            }
            assert_eq!(bench.entries.len(), before.len() + 1);
            bench.around.wait = Some(Wait { steps: 3, detail: 0 });
            assert_eq!(bench.ask(kind::REFUND, 2, 7), (ChannelStatus::Pending, 0));
            bench.around.now_ms = 800;
            assert_eq!(bench.ask(kind::QUERY_REFUND, 2, 7), (ChannelStatus::Success, 7));
        }
    }

    #[test]
    fn a_payer_who_must_act_pays_once_and_by_the_ledger_when_he_did() {
        let mut bench = Bench::new();
        bench.around.wait = Some(Wait { steps: 3, detail: 0 });
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Pending, 0));
        bench.around.now_ms = 799;
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Pending, 0));
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Pending, 0));
        bench.around.now_ms = 5_000;
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Success, 100));
        assert_eq!(bench.ask(kind::CHARGE, 0, 100), (ChannelStatus::Success, 100));
        let told: Vec<_> = bench.entries.iter().map(|entry| (entry.status, entry.at_ms)).collect();
        assert_eq!(told, [(ChannelStatus::Pending, 500), (ChannelStatus::Success, 800)]);
        let mut declines = Bench::new();
        declines.around.wait = Some(Wait { steps: 1, detail: Reason::Expired.wire() });
        declines.ask(kind::CHARGE, 0, 100);
        declines.around.now_ms = 600;
        assert_eq!(declines.ask(kind::QUERY, 0, 100), (ChannelStatus::Declined, 0));
    }

    #[test]
    fn of_a_payer_and_a_reversal_the_first_counts() {
        for (now_ms, entries) in [(799, 2), (800, 3)] {
            let mut bench = Bench::new();
            bench.around.wait = Some(Wait { steps: 3, detail: 0 });
            bench.ask(kind::CHARGE, 0, 100);
            bench.around.now_ms = now_ms;
            assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Reversed, 0));
            bench.around.now_ms = 5_000;
            assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Reversed, 0));
            assert_eq!(bench.entries.len(), entries, "paid and undone, or never paid");
        }
    }

    #[test]
    fn a_refund_that_takes_long_takes_its_part_of_the_charge_at_once() {
        let mut bench = Bench::new();
        bench.ask(kind::CHARGE, 0, 100);
        bench.around.wait = Some(Wait { steps: 3, detail: 0 });
        assert_eq!(bench.ask(kind::REFUND, 1, 60), (ChannelStatus::Pending, 0));
        assert_eq!(bench.ask(kind::REFUND, 2, 41), (ChannelStatus::Declined, 0));
        assert_eq!(bench.ask(kind::REVERSE, 0, 100), (ChannelStatus::Success, 100));
        bench.around.now_ms = 800;
        assert_eq!(bench.ask(kind::QUERY_REFUND, 1, 60), (ChannelStatus::Success, 60));
        assert_eq!(bench.ask(kind::REFUND, 1, 60), (ChannelStatus::Success, 60));
        bench.around.wait = None;
        assert_eq!(bench.ask(kind::REFUND, 3, 40), (ChannelStatus::Success, 40));
    }

    #[test]
    fn what_is_pending_ends_in_its_time_also_when_the_book_was_read_again() {
        let mut bench = Bench::new();
        bench.around.wait = Some(Wait { steps: 3, detail: 0 });
        bench.ask(kind::CHARGE, 0, 100);
        let mut again = Book::new();
        bench.entries.iter().for_each(|entry| again.apply(entry));
        bench.book = again;
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Pending, 0));
        bench.around.now_ms = 800;
        assert_eq!(bench.ask(kind::QUERY, 0, 100), (ChannelStatus::Success, 100));
    }

    #[test]
    fn the_entries_build_the_same_book() {
        let mut bench = Bench::new();
        bench.ask(kind::CHARGE, 0, 100);
        bench.ask(kind::REFUND, 1, 30);
        let mut again = Book::new();
        bench.entries.iter().for_each(|entry| again.apply(entry));
        bench.book = again;
        assert_eq!(bench.ask(kind::REFUND, 1, 30), (ChannelStatus::Success, 30));
        assert_eq!(bench.ask(kind::REFUND, 2, 71), (ChannelStatus::Declined, 0));
        assert_eq!(bench.book.len(), (1, 2));
    }

    #[test]
    fn requests_are_counted_per_number_also_before_the_charge() {
        let mut bench = Bench::new();
        let number = Number::parse(&channel_number(&[1; 16], NumberKind::Charge, 1)).unwrap();
        assert_eq!((bench.book.count(&number), bench.book.count(&number)), (0, 1));
        bench.ask(kind::CHARGE, 0, 100);
        assert_eq!(bench.book.count(&number), 2);
    }
}
