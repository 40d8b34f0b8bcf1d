//! The simulated acquirer's daily bill in CNY, in payswitch's provider-neutral CSV format.
//!
//! Like a clearing file, it lists only movements of money, identified by their RRN (field 37).

use super::create::HostFile;
use super::ledger::{BookingKind, Entry};
use super::{KIND, book};
use crate::web::bill::Day;
use crate::web::{ledger, time};
use loadgen_common::Failure;
use loadgen_common::config::{self, resolve_path};
use std::collections::HashMap;
use std::path::Path;

const CNY: &str = "156";
const FEE_PER_MILLE: i64 = 6;

/// A movement of money.
#[derive(Clone, Debug)]
pub struct Row {
    /// `charge`, `capture`, `refund` or `reversal`.
    pub kind: &'static str,
    /// The RRN. A reversal has that of its purchase.
    pub reference: String,
    /// The amount in fen, which is negative if the cardholder receives it.
    pub amount: i64,
    at_ms: u64,
}

/// Reads a Beijing day, such as `2026-01-01`, from the ledger of the host that `config` describes.
pub fn read(config: &Path, day: &str) -> Result<Vec<Row>, Failure> {
    let day = Day::parse(day).ok_or_else(|| Failure::usage("--bill: expected YYYY-MM-DD"))?;
    if config::channel_kind(config)?.as_deref() != Some(KIND.name) {
        return Err(Failure::usage("--bill needs the configuration of a card acquirer"));
    }
    let file: HostFile = config::read(config)?;
    let mut rows = rows(&resolve_path(config, &file.ledger_dir))?;
    rows.retain(|row| (day.begins_ms..day.ends_ms()).contains(&row.at_ms));
    Ok(rows)
}

pub(super) fn rows(dir: &Path) -> Result<Vec<Row>, Failure> {
    let (mut rows, mut charged) = (Vec::new(), HashMap::new());
    ledger::read_file(&ledger::file(dir, KIND.name), |entry| {
        let Entry::Booking { at_ms, did, terms } = entry else { return };
        let purchase = book::key(&terms, terms.purchase);
        let (kind, amount) = match did {
            _ if terms.currency != CNY => return,
            BookingKind::Approved if terms.is_capture => ("capture", terms.amount),
            BookingKind::Approved if terms.refund.is_some() => ("refund", -terms.amount),
            _ if terms.is_authorisation => return,
            BookingKind::Approved => ("charge", terms.amount),
            BookingKind::PartlyApproved => ("charge", book::partial_amount(terms.amount)),
            // A repeated reversal returns no money, nor does the reversal of a declined purchase.
            BookingKind::Reversed => ("reversal", -charged.remove(&purchase).unwrap_or(0_i64)),
            BookingKind::Received | BookingKind::Declined | BookingKind::Unmatched => return,
        };
        if kind == "charge" {
            charged.insert(purchase, amount);
        }
        let reference = terms.reference.split(' ').next().unwrap_or_default().to_owned();
        rows.extend((amount != 0).then_some(Row { kind, reference, amount, at_ms }));
    })?;
    Ok(rows)
}

/// Formats the bill. A refund or reversal returns its share of the fee.
pub fn csv(rows: &[Row]) -> String {
    let mut text = "kind,id,reference,amount,currency,fee,time\n".to_owned();
    for Row { kind, reference, amount, at_ms } in rows {
        let (fee, time) = (amount * FEE_PER_MILLE / 1_000, time::plain(*at_ms));
        text += &format!("{kind},,{reference},{},CNY,{fee},{time}\n", amount.abs());
    }
    text
}
