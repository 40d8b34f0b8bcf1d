//! `payswitch admin account`: sets the account that a payment service charges for a merchant.

use super::Screen;
use crate::admin::api::{AccountRequest, Status};
use crate::admin::client::Client;
use crate::cli::Failure;
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct AccountArgs {
    /// Merchant, or `*` for all merchants without an account of their own.
    mch: String,
    /// Kind of the service, as `kind` of its [[channels]] entry.
    service: String,
    /// The account: for wechatpay MCHID, or MCHID/SUB_MCHID of a partner; "" for none.
    account: String,
}

/// Each shard keeps its own copy of the default account, so `*` is sent to every shard in turn.
pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    AccountArgs { mch, service, account }: AccountArgs,
) -> Result<(), Failure> {
    let mut shards = vec![None];
    if mch == "*" {
        let status: Status = client.get("/status")?;
        shards = status.shards.iter().map(|shard| Some(shard.shard)).collect();
    }
    let mut done = None;
    for shard in shards {
        let (mch, service) = (shard.is_none().then(|| mch.clone()), service.clone());
        let request = AccountRequest { mch, shard, service, account: account.clone() };
        done = Some(client.post("/v1/account", &request)?);
    }
    // All shards give the same answer, so show only the last.
    done.map_or(Ok(()), |done| screen.done(&done))
}
