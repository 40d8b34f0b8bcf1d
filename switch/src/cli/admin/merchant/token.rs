//! `payswitch admin merchant token`: manages a merchant's API tokens.

use super::{Client, Failure, Screen};
use crate::admin::api::{RevokeRequest, TokenCreated, TokenRequest, TokenView};
use crate::cli::admin::show::{percent_encode, table, time};
use clap::Subcommand;
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(in crate::cli::admin) enum TokenCommand {
    /// Create a token, and show it once.
    Create {
        /// Merchant.
        mch: String,
        /// What it is for.
        #[arg(long, default_value = "", hide_default_value = true)]
        label: String,
    },
    /// List the valid tokens.
    List {
        /// Merchant.
        mch: String,
    },
    /// Revoke a token. Once the command returns, no server accepts it.
    Revoke {
        /// Merchant.
        mch: String,
        /// The token's ID, or the token itself.
        id: String,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: TokenCommand,
) -> Result<(), Failure> {
    match command {
        TokenCommand::Create { mch, label } => {
            let created: TokenCreated =
                client.post("/v1/merchant/token/create", &TokenRequest { mch, label })?;
            screen
                .show(&created, |it| format!("{}. It is shown only once.\n{}\n", it.done, it.token))
        }
        TokenCommand::List { mch } => {
            let path = format!("/v1/merchant/tokens?mch={}", percent_encode(&mch));
            screen.show(&client.get::<Vec<TokenView>>(&path)?, |tokens| list(tokens))
        }
        TokenCommand::Revoke { mch, id } => {
            screen.done(&client.post("/v1/merchant/token/revoke", &RevokeRequest { mch, id })?)
        }
    }
}

fn list(tokens: &[TokenView]) -> String {
    if tokens.is_empty() {
        return "no tokens\n".to_owned();
    }
    let row = |it: &TokenView| {
        vec![it.id.clone(), time(it.created_ms), it.created_by.clone(), it.label.clone()]
    };
    table(&["ID", "created", "by", "label"], &Vec::from_iter(tokens.iter().map(row)))
}
