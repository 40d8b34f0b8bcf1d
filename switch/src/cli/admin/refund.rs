//! `payswitch admin refund`: refunds a payment for its merchant.

use super::limit::minor_units;
use super::show::Screen;
use super::{Exit, Failure};
use crate::admin::api::RefundRequest;
use crate::admin::client::{Client, ClientError};
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct RefundArgs {
    /// Merchant.
    mch: String,
    /// Order ID.
    out_trade_no: String,
    /// A refund ID that the merchant does not use. Retry with the same one.
    out_refund_no: String,
    /// Minor units.
    #[arg(long, value_parser = minor_units)]
    amount: i64,
    /// The payment's currency.
    #[arg(long)]
    currency: String,
    /// The sum of the payment's earlier refunds, including open ones, in minor units. If it
    /// differs, nothing is refunded.
    #[arg(long, default_value_t = 0, value_name = "AMOUNT", value_parser = minor_units)]
    seen_refunded: i64,
    /// The provider may show it to the payer.
    #[arg(long)]
    reason: Option<String>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: RefundArgs,
) -> Result<(), Failure> {
    let RefundArgs { mch, out_trade_no, out_refund_no, amount, currency, seen_refunded, reason } =
        args;
    let reason = reason.unwrap_or_default();
    let request =
        RefundRequest { mch, out_trade_no, out_refund_no, amount, currency, seen_refunded, reason };
    match client.post("/v1/refund", &request) {
        Err(ClientError::Rejected { code, message, .. }) if code == "refunds_changed" => {
            let hint = "To refund more, pass the amount already refunded, in minor units, as \
                 --seen-refunded";
            Err(Failure::new(Exit::Failed, format!("{message}. {hint}")))
        }
        response => screen.done(&response?),
    }
}
