//! Checks the lines against the printed tables of the file `RD2010`. Each table ends with a row
//! 总计: the count, then debit and credit of the amounts, the fees and the settlement.

use super::ParsedLine;
use crate::bill::unpack::Lines;
use crate::bill::value::{self, yuan};
use crate::bill::{InvalidBill, Kind, decode};

const NAMES: [&str; 3] = ["amounts", "fees", "settled amounts"];

/// The totals of the bill's lines.
#[derive(Default)]
pub(super) struct Sums {
    pub(super) count: i64,
    /// Credits less debits in fen, in the order of [`NAMES`].
    balances: [i128; 3],
}

impl Sums {
    pub(super) fn add(&mut self, &ParsedLine { entry, settlement, .. }: &ParsedLine<'_>) {
        let fee = entry.fee.parts / crate::bill::PARTS;
        let amount = match entry.kind {
            Kind::Charge => entry.fen,
            // The type does not show whether money moved, or in which direction.
            Kind::Other => settlement + fee,
            _ => -entry.fen,
        };
        self.count += 1;
        for (balance, fen) in self.balances.iter_mut().zip([amount, -fee, settlement]) {
            *balance += i128::from(fen);
        }
    }

    /// Checks the summary file's readable totals. Returns a remark if its layout is unknown.
    pub(super) fn check(&self, lines: &mut Lines<'_>) -> Result<Option<String>, InvalidBill> {
        let (mut has_total, mut has_unknown) = (false, false);
        while lines.advance()? {
            if let Some(row) = decode(lines.line()).trim_start().strip_prefix("总计") {
                has_total = true;
                match cells(row) {
                    Some(cells) => self.check_total(cells).map_err(|cause| lines.reject(cause))?,
                    None => has_unknown = true,
                }
            }
        }
        let name = lines.name;
        Ok((has_unknown || !has_total)
            .then(|| format!("{name} has an unknown layout. Compare its totals with this report.")))
    }

    fn check_total(&self, cells: [i64; 7]) -> Result<(), String> {
        if cells[0] != self.count * 100 {
            let (stated, count) = (cells[0] / 100, self.count);
            return Err(format!("the summary counts {stated} lines, but the bill has {count}"));
        }
        for ((name, found), sides) in NAMES.iter().zip(self.balances).zip(cells[1..].chunks(2)) {
            let stated = i128::from(sides[1].abs() - sides[0].abs());
            if stated != found {
                let [stated, found] = [stated, found].map(yuan);
                return Err(format!(
                    "the summary has {name} of {stated}, but the lines add up to {found}"
                ));
            }
        }
        Ok(())
    }
}

/// Parses a count and six amounts, all in hundredths.
fn cells(row: &str) -> Option<[i64; 7]> {
    let hundredths =
        |cell: &str| value::whole_fen(value::parts(cell.replace(',', "").as_bytes(), false)?);
    row.split_whitespace().map(hundredths).collect::<Option<Vec<_>>>()?.try_into().ok()
}
