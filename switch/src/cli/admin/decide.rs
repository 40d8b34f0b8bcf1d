//! `payswitch admin decide`: sends an operator's decision about one payment, or about every payment
//! in a table.

mod check;
pub(super) mod sheet;
#[cfg(test)]
mod tests;

use super::limit::minor_units;
use super::show::Screen;
use super::{Exit, Failure};
use crate::admin::api::{DecideRequest, Done};
use crate::admin::client::{Client, ClientError};
use clap::Args;
use std::io::Write;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub(super) struct DecideArgs {
    /// Merchant.
    #[arg(required_unless_present = "file")]
    mch: Option<String>,
    /// Order ID.
    #[arg(required_unless_present = "file")]
    out_trade_no: Option<String>,
    /// The refund that the decision is about.
    #[arg(long, value_name = "OUT_REFUND_NO")]
    refund: Option<String>,
    #[command(flatten)]
    word: DecisionFlags,
    /// The amount charged, in minor units. Default: the amount that the provider reported, or else
    /// the amount requested.
    #[arg(long, value_name = "AMOUNT", conflicts_with = "not_moved", value_parser = minor_units)]
    amount: Option<i64>,
    /// Evidence: a ticket or file number, at most 32 characters. With --file, the default for
    /// rows without a note.
    #[arg(long, required_unless_present = "file")]
    note: Option<String>,
    /// Accept an amount that is neither the order's nor the provider's, or with --file any that
    /// contradicts the provider's. Both operators must use it.
    #[arg(long, conflicts_with = "not_moved")]
    override_amounts: bool,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct DecisionFlags {
    /// The money moved. The merchant keeps it, unless the payment was cancelled, or has expired
    /// without an offer. For a refund: it succeeded.
    #[arg(long)]
    moved: bool,
    /// The money moved: return it to the payer and close the payment.
    #[arg(long)]
    give_back: bool,
    /// The money did not move.
    #[arg(long)]
    not_moved: bool,
    /// A table (CSV) of decisions with the columns merchant, out_trade_no and decision
    /// (moved, give-back or not-moved), and, where needed, refund, amount and note.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["mch", "out_trade_no", "refund", "amount"])]
    file: Option<PathBuf>,
}

impl DecideArgs {
    fn request(self) -> DecideRequest {
        DecideRequest {
            // The parser requires these three unless `--file` is given.
            mch: self.mch.unwrap_or_default(),
            out_trade_no: self.out_trade_no.unwrap_or_default(),
            note: self.note.unwrap_or_default(),
            out_refund_no: self.refund,
            // The parser requires exactly one decision flag.
            success: !self.word.not_moved,
            amount: self.amount,
            give_back: self.word.give_back,
        }
    }
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: DecideArgs,
) -> Result<(), Failure> {
    let Some(path) = &args.word.file else {
        let (checked, request) = (args.amount.filter(|_| !args.override_amounts), args.request());
        checked.map_or(Ok(()), |given| check::typed(client, &request, given))?;
        return screen.done(&client.post("/v1/decide", &request)?);
    };
    let invalid = |what: &dyn std::fmt::Display| {
        Failure::new(Exit::Usage, format_args!("{}: {what}", path.display()))
    };
    let bytes = std::fs::read(path).map_err(|error| invalid(&error))?;
    let requests = sheet::read(&bytes, args.note.as_deref()).map_err(|what| invalid(&what))?;
    check::table(client, &requests, args.override_amounts)?;
    // A row can still be rejected, because its payment may become final after the check.
    let (all, mut rejected) = (requests.len(), Vec::new());
    for request in requests {
        let about = format!("{} {}", request.mch, request.out_trade_no);
        match client.post::<Done>("/v1/decide", &request) {
            Ok(done) => screen.show(&done, |done| format!("{about}: {}\n", done.done))?,
            Err(error @ ClientError::Rejected { .. }) => rejected.push(format!("{about}: {error}")),
            Err(error) => return Err(error.into()),
        }
    }
    match rejected.len() {
        0 => Ok(()),
        count => {
            let text = format_args!(
                "{count} of {all} decisions were rejected:\n  {}",
                rejected.join("\n  ")
            );
            Err(Failure::new(Exit::Failed, text))
        }
    }
}
