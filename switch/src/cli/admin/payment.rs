//! `payswitch admin payment`: acts on a payment or payment link for its merchant.

use super::Failure;
use super::limit::minor_units;
use super::show::Screen;
use crate::admin::api::{
    PaymentActionRequest, ResendEventRequest, StaffCaptureRequest, StaffCloseLinkRequest,
};
use crate::admin::client::Client;
use clap::{Args, Subcommand};
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct Order {
    /// Merchant ID.
    mch: String,
    /// Order ID.
    out_trade_no: String,
}

#[derive(Subcommand, Debug)]
pub(super) enum PaymentCommand {
    /// Close an unpaid payment, or void an authorisation.
    #[command(visible_alias = "void")]
    Close(Order),
    /// Capture an authorisation. The rest of its amount cannot be captured later.
    Capture {
        #[command(flatten)]
        order: Order,
        /// Minor units.
        #[arg(long, value_parser = minor_units)]
        amount: i64,
        /// The payment's currency.
        #[arg(long)]
        currency: String,
    },
    /// Finish profit sharing, which releases the frozen rest to the merchant.
    Finish(Order),
    /// Resend a payment's webhook event, even if it was delivered.
    Resend {
        #[command(flatten)]
        order: Order,
        /// Resend this refund's event instead.
        #[arg(long, value_name = "REFUND_ID")]
        refund: Option<String>,
        /// Required in a cluster that was restored, where a delivered event gets a new ID.
        #[arg(long)]
        allow_new_id: bool,
    },
    /// Close a payment link and its open payment.
    CloseLink {
        /// Merchant ID.
        mch: String,
        /// Link ID.
        id: String,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: PaymentCommand,
) -> Result<(), Failure> {
    let action = |Order { mch, out_trade_no }| PaymentActionRequest { mch, out_trade_no };
    let response = match command {
        PaymentCommand::Close(order) => client.post("/v1/payment/close", &action(order)),
        PaymentCommand::Finish(order) => client.post("/v1/payment/finish", &action(order)),
        PaymentCommand::Capture { order: Order { mch, out_trade_no }, amount, currency } => {
            let request = StaffCaptureRequest { mch, out_trade_no, amount, currency };
            client.post("/v1/payment/capture", &request)
        }
        PaymentCommand::Resend { order: Order { mch, out_trade_no }, refund, allow_new_id } => {
            let request =
                ResendEventRequest { mch, out_trade_no, out_refund_no: refund, allow_new_id };
            client.post("/v1/payment/resend", &request)
        }
        PaymentCommand::CloseLink { mch, id } => {
            client.post("/v1/merchant/link/close", &StaffCloseLinkRequest { mch, id })
        }
    };
    screen.done(&response?)
}
