//! `payswitch admin receiver`: changes who may receive a merchant's shares.

use super::Screen;
use crate::admin::api::{AddReceiverRequest, Approval, RemoveReceiverRequest};
use crate::admin::client::Client;
use crate::channel::wechatpay::receivers::RELATIONS;
use crate::cli::{Exit, Failure};
use clap::Subcommand;
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(super) enum ReceiverCommand {
    /// Register a receiver. Under account-approval, a second operator runs the same command.
    Add {
        /// Merchant.
        mch: String,
        /// TYPE:ACCOUNT, such as MERCHANT_ID:1900000110 or ALIPAY_USER_ID:2088000000000110.
        receiver: String,
        /// What the receiver is to the merchant; required at WeChat Pay.
        #[arg(long, value_parser = RELATIONS)]
        relation: Option<String>,
        /// The receiver's legal name; required for MERCHANT_ID.
        #[arg(long)]
        name: Option<String>,
    },
    /// Remove a receiver, so that new shares to it fail.
    Remove {
        /// Merchant.
        mch: String,
        /// TYPE:ACCOUNT.
        receiver: String,
        /// Alipay: also stop routing the merchant's new payments with profit_sharing to Alipay.
        #[arg(long)]
        last: bool,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: ReceiverCommand,
) -> Result<(), Failure> {
    match command {
        ReceiverCommand::Add { mch, receiver, relation, name } => {
            if relation.is_none() && !receiver.starts_with("ALIPAY_USER_ID:") {
                let why = format!("--relation is required: one of {}", RELATIONS.join(", "));
                return Err(Failure::new(Exit::Usage, why));
            }
            let relation = relation.unwrap_or_default();
            let request = AddReceiverRequest { mch, receiver, relation, name };
            let approval: Approval = client.post("/v1/merchant/receiver/add", &request)?;
            screen.show(&approval, |it| format!("{}\n", it.done))
        }
        ReceiverCommand::Remove { mch, receiver, last } => {
            let request = RemoveReceiverRequest { mch, receiver, last };
            screen.done(&client.post("/v1/merchant/receiver/remove", &request)?)
        }
    }
}
