//! The bill's charges and refunds that a restore may have lost, for `admin restore import`.

use super::ids::{Tail, format_id};
use super::rules::Issue;
use super::sides::Billed;
use super::{Comparison, Kind, Scope};
use crate::channel::bill::{CURRENCY, UTC_OFFSET_MIN};
use crate::channel::order_id_in;
use crate::engine::{ChargeSource, are_twins};
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;

/// The header of a stored list without the `account` column.
const OLD_HEADER: &str = "kind,id,amount,currency,reference,from,to";

/// The accounts and references of a list's rows, by their ID.
#[derive(Default)]
pub struct ListedRows(HashMap<String, Vec<(String, String)>>);

impl ListedRows {
    /// Returns `false` if the row repeats an earlier one.
    pub fn insert(&mut self, id: &str, account: &str, reference: &str) -> bool {
        let earlier = self.0.entry(id.to_owned()).or_default();
        let source = ChargeSource { account, reference };
        let is_new = earlier
            .iter()
            .all(|(account, reference)| are_twins(id, ChargeSource { account, reference }, source));
        earlier.extend(is_new.then(|| (account.to_owned(), reference.to_owned())));
        is_new
    }
}

/// A list in the import's format. It only grows, so that it can cover several days and accounts.
pub struct LostFile {
    out: BufWriter<File>,
    /// The import rejects a repeated row, and a day may be reconciled twice.
    rows: ListedRows,
    periods: HashSet<String>,
}

impl LostFile {
    /// Opens or creates the file.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut out = BufWriter::new(File::options().create(true).append(true).open(path)?);
        let earlier = fs::read_to_string(path)?;
        let mut lines = earlier.lines();
        // Rewrite an old file with the new columns. A `period` row, which declares the list
        // complete, follows its transactions, so an interrupted rewrite never claims too much.
        if lines.next().is_none_or(|header| header == OLD_HEADER) {
            out.get_ref().set_len(0)?;
            writeln!(out, "{OLD_HEADER},account,out_trade_no")?;
            lines.try_for_each(|line| writeln!(out, "{line},,"))?;
            out.flush()?;
        }
        let mut file = Self { out, rows: ListedRows::default(), periods: HashSet::new() };
        for line in earlier.lines() {
            let cell = |at| line.split(',').nth(at).unwrap_or("");
            match cell(0) {
                "period" => file.periods.insert(line.to_owned()),
                _ => file.rows.insert(cell(1), cell(7), cell(4)),
            };
        }
        Ok(file)
    }

    /// States that the list is complete for a holder's accounts. `remark` is for the operator.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add_period(
        &mut self,
        scope: &Scope,
        period: &Range<u64>,
        remark: &str,
    ) -> io::Result<()> {
        let [from, to] = [period.start, period.end].map(|ms| books::rfc3339(ms, UTC_OFFSET_MIN));
        let channels = scope.channels.iter().map(|channel| format!("channel {channel}"));
        let wallet = scope.channels.is_empty().then(|| scope.layout.kind.to_owned());
        for provider in channels.chain(wallet).filter(|_| !period.is_empty()) {
            for account in &scope.signers {
                let row = format!("period,{provider},,,{remark},{from},{to},{account},");
                if self.periods.insert(row.clone()) {
                    writeln!(self.out, "{row}")?;
                }
            }
        }
        self.out.flush()
    }
}

/// Whether the books may have a retry of the charge instead, which went to another account.
fn may_be_retried(issue: Issue) -> bool {
    matches!(issue, Issue::FailedInBooks | Issue::Account | Issue::Duplicate)
}

impl Comparison {
    /// Appends the charges and refunds that the books may have lost to `file`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn append_lost(&self, scope: &Scope, file: &mut LostFile) -> io::Result<()> {
        // Undecided entries count too: a needless row is harmless, and a missing one is not.
        let unbooked = self.verdicts.iter().filter(|it| {
            matches!(it.issue, Issue::ChargeUnknown | Issue::RefundUnknown | Issue::Open | Issue::NeedsBill(_))
                // The restore may have lost the sub-merchant's onboarding.
                || it.issue == Issue::Foreign
                || may_be_retried(it.issue)
        });
        for (issue, at) in unbooked.filter_map(|it| Some((it.issue, it.billed?))) {
            let entry = &self.sides.billed[at as usize];
            let account = self.account(scope, entry);
            let (kind, tail, reference) = match entry.kind {
                Kind::Charge => ("charge", entry.charge, self.reference(entry)),
                _ if entry.refund == Tail::NONE || may_be_retried(issue) => continue,
                _ => ("refund", entry.refund, ""),
            };
            let (id, amount) = (format_id(entry.payment, tail), entry.fen);
            let label = self.sides.labels.get(entry.payment).filter(|_| entry.kind == Kind::Charge);
            let order = label.and_then(|it| order_id_in(it.as_bytes()));
            let order = order.as_ref().map_or("", |it| it.as_str());
            if file.rows.insert(&id.to_string(), account, reference) {
                writeln!(
                    file.out,
                    "{kind},{id},{amount},{CURRENCY},{reference},,,{account},{order}"
                )?;
            }
        }
        Ok(())
    }

    /// The prefix of the entry's account in payswitch's form, or "" if the bill does not show it.
    fn account<'a>(&'a self, scope: &'a Scope, entry: &Billed) -> &'a str {
        match &scope.signers[..] {
            _ if scope.csv.is_some() => "",
            _ if scope.layout.kind != crate::channel::alipay::PROVIDER.kind => {
                self.sides.name(entry.owner)
            }
            // A seller's bill has the trades of all its applications.
            [only] => only,
            _ => "",
        }
    }

    /// Returns the provider's ID of a charge. It is kept only for a payment's first of the day.
    fn reference(&self, charge: &Billed) -> &str {
        let billed = &self.sides.billed;
        let start =
            billed.partition_point(|it| (it.payment, it.day) < (charge.payment, charge.day));
        let first = billed[start..].iter().find(|it| it.kind == Kind::Charge);
        let is_first = first.is_some_and(|it| it.line == charge.line);
        let is_plain = |text: &str| text.bytes().all(|it| it.is_ascii_alphanumeric());
        self.sides
            .references
            .get(charge.payment)
            .filter(|it| is_first && is_plain(it))
            .unwrap_or("")
    }
}
