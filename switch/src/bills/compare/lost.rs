//! The bill's charges and refunds that a restore may have lost, for `admin restore import`.

use super::judge::Why;
use super::number::{Tail, spell};
use super::sides::Billed;
use super::{Comparison, Kind, Scope};
use crate::channel::bill::{CURRENCY, UTC_OFFSET_MIN};
use crate::channel::order_id_in;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;

/// The header before periods named their account.
const OLD_HEADER: &str = "kind,id,amount,currency,reference,from,to";

/// A list in the import's format. It only grows, so that it can cover several days and accounts.
pub struct LostFile {
    out: BufWriter<File>,
    /// Its IDs and periods. The import rejects a repeated ID, and a day may be reconciled twice.
    listed: HashSet<String>,
}

impl LostFile {
    /// Opens or creates it.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut out = BufWriter::new(File::options().create(true).append(true).open(path)?);
        let earlier = fs::read_to_string(path)?;
        let mut lines = earlier.lines();
        // A period follows its rows, so an interrupted rewrite covers no more than it lists.
        if lines.next().is_none_or(|header| header == OLD_HEADER) {
            out.get_ref().set_len(0)?;
            writeln!(out, "{OLD_HEADER},account,out_trade_no")?;
            lines.try_for_each(|line| writeln!(out, "{line},,"))?;
            out.flush()?;
        }
        let listed = earlier.lines().filter_map(|line| match line.starts_with("period,") {
            true => Some(line),
            false => line.split(',').nth(1),
        });
        Ok(Self { out, listed: listed.map(str::to_owned).collect() })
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
                if self.listed.insert(row.clone()) {
                    writeln!(self.out, "{row}")?;
                }
            }
        }
        self.out.flush()
    }
}

impl Comparison {
    /// Appends them to a list.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn append_lost(&self, scope: &Scope, file: &mut LostFile) -> io::Result<()> {
        // At the other wallets, a query tells which of a merchant's accounts has the charge.
        let is_unionpay = scope.layout.kind == crate::channel::unionpay::SERVICE.kind;
        let account = if is_unionpay { scope.name.as_str() } else { "" };
        // Undecided entries count too: a needless row is harmless, and a missing one is not.
        let unbooked = self.verdicts.iter().filter(|it| {
            matches!(it.why, Why::ChargeUnknown | Why::RefundUnknown | Why::Open | Why::Lacks(_))
                // The restore may have lost the sub-merchant's onboarding.
                || it.why == Why::Foreign
        });
        for (why, at) in unbooked.filter_map(|it| Some((it.why, it.billed?))) {
            let entry = &self.sides.billed[at as usize];
            let account = if why == Why::Foreign { self.sides.name(entry.owner) } else { account };
            let (kind, tail, reference) = match entry.kind {
                Kind::Charge => ("charge", entry.charge, self.reference(entry)),
                _ if entry.refund == Tail::NONE => continue,
                _ => ("refund", entry.refund, ""),
            };
            let (id, amount) = (spell(entry.payment, tail), entry.fen);
            let label = self.sides.labels.get(entry.payment).filter(|_| entry.kind == Kind::Charge);
            let order = label.and_then(|it| order_id_in(it.as_bytes()));
            let order = order.as_ref().map_or("", |it| it.as_str());
            if file.listed.insert(id.to_string()) {
                writeln!(
                    file.out,
                    "{kind},{id},{amount},{CURRENCY},{reference},,,{account},{order}"
                )?;
            }
        }
        Ok(())
    }

    /// Only a payment's first charge of the day has its reference kept.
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
