//! Checks the lines of a site's books: each finished payment and refund stands there exactly once,
//! as the audit's own rules derive it from the log.
//!
//! A dump has no tags. So tags are held against what the gateway sent, and where no run made the
//! payment, against its other lines at all sites. Needs four bytes and a bit for each payment.
//! Pure. Tested with the books.

use super::{Auditor, ORPHAN_ORDINAL, refund_key};
use crate::rule::Rule;
use crate::table::{Attempt, State};
use loadgen_common::number::REVERSAL_ORDINAL;
use loadgen_simulators::web::fold;
use protocol::channel::order_digest;
use protocol::code::RefundState;
use protocol::id::{MchId, OutTradeNo, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

/// The ordinal of a payment's own line.
const PAYMENT: u8 = 0;

/// A line as `payswitch books export` prints it, as far as it is checked.
#[derive(Debug, Deserialize)]
pub(crate) struct Line<'a> {
    kind: &'a str,
    transaction_id: &'a str,
    ordinal: u8,
    mch_id: &'a str,
    out_trade_no: &'a str,
    #[serde(default)]
    out_refund_no: &'a str,
    #[serde(default)]
    receiver: &'a str,
    state: &'a str,
    currency: &'a str,
    amount: i64,
    moved: i64,
    net: i64,
    /// `None`: the site does not know them.
    tags: Option<BTreeMap<String, String>>,
    /// `None`: the line was filled in.
    block: Option<u64>,
}

/// What a line says of the money.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Outcome<'a> {
    kind: &'a str,
    state: &'a str,
    currency: &'a [u8],
    amount: i64,
    moved: i64,
    net: i64,
}

impl fmt::Display for Outcome<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, state, amount, moved, net, .. } = self;
        let currency = String::from_utf8_lossy(self.currency);
        write!(out, "{kind} {state} for {amount} {currency}, moved {moved}, net {net}")
    }
}

/// The lines of one currency, added up. Minor units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Total {
    pub(crate) lines: u64,
    pub(crate) paid: i64,
    pub(crate) refunded: i64,
    pub(crate) net: i64,
}

/// What was found in one site's books.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Found {
    pub(crate) site: String,
    /// Lines that were held against the log.
    pub(crate) lines: u64,
    /// Of these, how many have no tags to check.
    pub(crate) tags_unknown: u64,
    /// Outcomes of the log that the site need not have written yet, and has not.
    pub(crate) unwritten: u64,
    /// Why the books were not checked.
    pub(crate) not_checked: Option<String>,
}

/// What the audit remembers for the sites' books.
#[derive(Default)]
pub(super) struct Due {
    /// By shard: the last block that may have finished something.
    last_end: HashMap<u16, u64>,
    /// By payment: a hash of its tags; 0: nobody has told them yet.
    tags: Vec<u32>,
}

/// One site's books while they are read.
pub(crate) struct Reading {
    found: Found,
    /// By shard, the last block that the site says it has booked; `None`: it says nothing.
    booked: Option<Vec<u64>>,
    /// A bit for each payment.
    payments: Vec<u64>,
    refunds: HashSet<(u32, u8)>,
}

impl Reading {
    /// Notes a line; `false`: it was there before.
    fn note(&mut self, at: u32, ordinal: u8) -> bool {
        if ordinal != PAYMENT {
            return self.refunds.insert((at, ordinal));
        }
        let is_new = !self.has(at, ordinal);
        self.payments[at as usize / 64] |= 1 << (at % 64);
        is_new
    }

    fn has(&self, at: u32, ordinal: u8) -> bool {
        match ordinal {
            PAYMENT => self.payments[at as usize / 64] >> (at % 64) & 1 == 1,
            _ => self.refunds.contains(&(at, ordinal)),
        }
    }
}

impl Due {
    /// A block of the log may have finished a payment or refund.
    pub(super) fn may_end(&mut self, shard: u16, block: u64) {
        self.last_end.insert(shard, block);
    }

    /// Whether these tags, sorted by name, are the payment's. The first that are told count.
    pub(super) fn agrees<'a>(
        &mut self,
        at: u32,
        tags: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> bool {
        let texts = tags.into_iter().flat_map(|(name, value)| [name, value]);
        let hash = texts.fold(0, |hash: u64, text| hash.rotate_left(7) ^ fold(text.as_bytes()));
        let hash = hash as u32 | 1;
        self.tags.resize(self.tags.len().max(at as usize + 1), 0);
        let known = &mut self.tags[at as usize];
        if *known == 0 {
            *known = hash;
        }
        *known == hash
    }
}

impl Auditor {
    /// Begins with a site's books, after all other evidence. `booked` has by shard the last block
    /// whose lines the site says it has written.
    pub(crate) fn open_lines(&self, site: &str, booked: Option<Vec<u64>>) -> Reading {
        Reading {
            found: Found { site: site.to_owned(), ..Found::default() },
            booked,
            payments: vec![0; self.table.len().div_ceil(64)],
            refunds: HashSet::new(),
        }
    }

    /// Takes a line.
    pub(crate) fn line(&mut self, reading: &mut Reading, line: &Line<'_>) {
        if reading.booked.is_none() && self.is_ahead(line) {
            return;
        }
        reading.found.lines += 1;
        reading.found.tags_unknown += u64::from(line.tags.is_none());
        let ids = MchId::parse(line.mch_id.as_bytes())
            .ok()
            .zip(OutTradeNo::parse(line.out_trade_no.as_bytes()).ok());
        let digest = ids.map(|(mch_id, out_trade_no)| order_digest(&mch_id, &out_trade_no));
        let fault = match digest.and_then(|digest| self.table.find(&digest)) {
            None => Some("refers to a payment that the log does not have".to_owned()),
            Some(at) if !reading.note(at, line.ordinal) => Some("appears twice".to_owned()),
            Some(at) => self.fault(at, line),
        };
        if let Some(fault) = fault {
            let (site, id, ordinal) = (&reading.found.site, line.transaction_id, line.ordinal);
            self.violation(
                Rule::Books,
                digest,
                format!("books of {site}: record {id}/{ordinal} {fault}"),
            );
        }
    }

    /// Whether a running site has booked the line after its log was read.
    fn is_ahead(&self, line: &Line<'_>) -> bool {
        let id = line.transaction_id.parse().ok().and_then(TransactionId::from_u64);
        id.zip(line.block).is_some_and(|(id, block)| block > self.last_block(id.shard()))
    }

    /// What is wrong with a line of this payment, if anything.
    fn fault(&mut self, at: u32, line: &Line<'_>) -> Option<String> {
        let transaction = self.transaction(at);
        if line.transaction_id.parse() != Ok(transaction) {
            return Some(format!("belongs to payment {transaction}"));
        }
        let Line { kind, state, amount, moved, net, .. } = *line;
        let said = Outcome { kind, state, currency: line.currency.as_bytes(), amount, moved, net };
        match self.outcome(at, line.ordinal) {
            None => return Some(format!("says {said}, but the log has no such outcome")),
            Some(due) if due != said => return Some(format!("says {said}, but the log has {due}")),
            Some(_) => {}
        }
        if (1..REVERSAL_ORDINAL).contains(&line.ordinal) {
            let key = refund_key(&self.table.get(at).digest, line.out_refund_no.as_bytes());
            if self.refund_requests.get(&key) != Some(&(at, line.ordinal)) {
                return Some(format!("does not match refund {:?}", line.out_refund_no));
            }
        }
        if line.receiver != self.share(at, line.ordinal).map_or("", |share| share.receiver.as_str())
        {
            return Some(format!("names the receiver {:?}", line.receiver));
        }
        let tags = line.tags.as_ref()?;
        let pairs = tags.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        (!self.due.agrees(at, pairs))
            .then(|| format!("has the tags {tags:?}, which differ from its payment's"))
    }

    /// Ends a site's books: whatever is finished must have been there.
    pub(crate) fn close_lines(&mut self, reading: Reading) -> Found {
        let is_due = |at: u32| {
            let shard = self.table.get(at).shard;
            let booked = reading.booked.as_ref().and_then(|all| all.get(usize::from(shard)));
            booked >= self.due.last_end.get(&shard)
        };
        let missing = self.finished().filter(|(at, ordinal, _)| !reading.has(*at, *ordinal));
        let (mut lost, mut unwritten) = (Vec::new(), 0);
        for (at, ordinal, _) in missing {
            if is_due(at) { lost.push((at, ordinal)) } else { unwritten += 1 }
        }
        lost.sort_unstable();
        for (at, ordinal) in lost {
            let (site, id) = (&reading.found.site, self.transaction(at));
            let detail = format!("books of {site}: record {id}/{ordinal} is missing");
            self.about(Rule::Books, at, detail);
        }
        Found { unwritten, ..reading.found }
    }

    /// What complete books add up to, by currency.
    pub(crate) fn totals_due(&self) -> BTreeMap<String, Total> {
        let mut totals: BTreeMap<&[u8], Total> = BTreeMap::new();
        for (_, _, Outcome { currency, net, .. }) in self.finished() {
            let total = totals.entry(currency).or_default();
            total.lines += 1;
            total.paid += net.max(0);
            total.refunded -= net.min(0);
            total.net += net;
        }
        let named = |(letters, total)| (String::from_utf8_lossy(letters).into_owned(), total);
        totals.into_iter().map(named).collect()
    }

    /// Every finished payment and refund, with its ordinal.
    fn finished(&self) -> impl Iterator<Item = (u32, u8, Outcome<'_>)> {
        let payments = (0..self.table.len() as u32).map(|at| (at, PAYMENT));
        let shares =
            self.shares.iter().flat_map(|(at, all)| all.iter().map(move |it| (*at, it.ordinal)));
        let all = payments.chain(self.refunds.keys().copied()).chain(shares);
        all.filter_map(|(at, ordinal)| Some((at, ordinal, self.outcome(at, ordinal)?)))
    }

    /// What the line of a payment or refund must say; `None`: it has none.
    fn outcome(&self, at: u32, ordinal: u8) -> Option<Outcome<'_>> {
        let payment = self.table.get(at);
        let (currency, is_paid) = (&payment.currency[..], payment.state == State::Paid);
        if ordinal == PAYMENT {
            let state = match payment.state {
                State::Paid => "PAID",
                State::Failed => "FAILED",
                State::Closed => "CLOSED",
                State::None | State::Processing | State::Manual => return None,
            };
            let won = self.table.attempts(at).any(|(_, attempt, _)| attempt == Attempt::Succeeded);
            let moved = if won { self.counted(at) } else { 0 };
            let (amount, net) = (payment.amount, if is_paid { moved } else { 0 });
            return Some(Outcome { kind: "payment", state, currency, amount, moved, net });
        }
        if let Some(share) = self.share(at, ordinal) {
            let (kind, amount) = (if share.is_finish() { "finish" } else { "share" }, share.amount);
            let (state, moved) = if share.succeeded? { ("SUCCESS", amount) } else { ("FAILED", 0) };
            return Some(Outcome { kind, state, currency, amount, moved, net: 0 });
        }
        let refund = self.refunds.get(&(at, ordinal))?;
        let (state, moved) = match refund.state {
            RefundState::Success => ("SUCCESS", refund.amount),
            RefundState::Failed => ("FAILED", 0),
            _ => return None,
        };
        let kind = match ordinal {
            ..REVERSAL_ORDINAL => "refund",
            REVERSAL_ORDINAL => "reversal",
            _ => "orphan",
        };
        // Nobody has counted an orphan's charge, or that of a closed payment.
        let net = if is_paid && ordinal <= ORPHAN_ORDINAL { -moved } else { 0 };
        Some(Outcome { kind, state, currency, amount: refund.amount, moved, net })
    }
}
