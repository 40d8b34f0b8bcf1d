//! `payswitch admin account`: sets the provider account that receives a merchant's payments.

use super::lists;
use super::show::{Screen, table, time};
use crate::admin::api::{
    AccountChanged, AccountEffect, AccountProposal, AccountRequest, ClusterList, Done,
    LIST_ITEMS_MAX, RejectAccountRequest, Status,
};
use crate::admin::client::{Client, ClientError};
use crate::cli::{Exit, Failure, print_err};
use clap::Args;
use std::io::Write;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub(super) struct AccountArgs {
    /// Merchant, or `*` for all merchants without an account of their own. A merchant with its own
    /// account at one wallet uses no wallet's default.
    mch: String,
    /// Kind of the provider, as `kind` of its [[channels]] entry; KIND:SET for an `account_set`.
    service: String,
    /// The account: for wechatpay MCHID, or MCHID/SUB_MCHID of a partner; for alipay APP_ID or
    /// APP_ID/SELLER_ID; for http its id; for iso8583 MERCHANT/TERMINAL/CATEGORY; "" for none.
    account: String,
    #[command(flatten)]
    token: AlipayToken,
    /// Instead of the token: the app_auth_code from Alipay's redirect, which works once.
    #[arg(long, value_name = "CODE", conflicts_with = "app_auth_token_file")]
    app_auth_code: Option<String>,
    #[command(flatten)]
    profile: ProfileArgs,
    /// Change it only when a second operator runs the same command.
    #[arg(long)]
    propose: bool,
    /// Reject or withdraw the proposal of this account.
    #[arg(long, conflicts_with_all = ["propose", "app_auth_code", "app_auth_token_file", "mcc"])]
    reject: bool,
}

#[derive(Args, Debug)]
pub(super) struct ProfileArgs {
    /// The merchant's four-digit category code, which a global WeChat Pay account needs.
    #[arg(long, value_name = "CODE")]
    pub(super) mcc: Option<String>,
    /// The store's name, which such an account needs for H5 payments.
    #[arg(long, value_name = "TEXT", requires_all = ["mcc", "store_address"])]
    pub(super) store_name: Option<String>,
    /// The store's address.
    #[arg(long, value_name = "TEXT", requires = "store_name")]
    pub(super) store_address: Option<String>,
}

#[derive(Args, Debug)]
pub(in crate::cli) struct AlipayToken {
    /// A file with the seller's app_auth_token, for an Alipay account APP_ID/SELLER_ID.
    #[arg(long, value_name = "FILE")]
    app_auth_token_file: Option<PathBuf>,
}

impl AlipayToken {
    pub(in crate::cli) fn read(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.app_auth_token_file else { return Ok(None) };
        let text = switch_base::text_file::read(path).map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
        })?;
        Ok(Some(String::from_utf8_lossy(&text).trim().to_owned()))
    }
}

/// Each shard keeps its own copy of the default account, so `*` is sent to every shard in turn.
pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: AccountArgs,
) -> Result<(), Failure> {
    let AccountArgs {
        mch,
        service: provider,
        account,
        token,
        app_auth_code,
        profile,
        propose,
        reject,
    } = args;
    let mut shards = vec![None];
    if mch == "*" {
        let status: Status = client.get("/status")?;
        shards = status.shards.iter().map(|shard| Some(shard.shard)).collect();
    }
    let app_auth_token = token.read()?;
    let request = |shard: Option<u16>| AccountRequest {
        mch: shard.is_none().then(|| mch.clone()),
        shard,
        provider: provider.clone(),
        account: account.clone(),
        old: None,
        app_auth_token: app_auth_token.clone(),
        app_auth_code: app_auth_code.clone(),
        mcc: profile.mcc.clone(),
        store_name: profile.store_name.clone(),
        store_address: profile.store_address.clone(),
    };
    if reject {
        return reject_all(screen, client, shards.into_iter().map(request));
    }
    let path = if propose { "/v1/account/propose" } else { "/v1/account" };
    let mut unknown = 0;
    let put = |shard| match client.post::<AccountChanged>(path, &request(shard)) {
        // After an interrupted command, only some shards have an account to remove.
        Err(ClientError::Rejected { code, .. })
            if code == "unknown_set" && unknown + 1 < shards.len() =>
        {
            unknown += 1;
            Ok(None)
        }
        response => Ok(Some(response?)),
    };
    let approvals = for_each_shard(&shards, put, |it| it.as_ref().is_some_and(|it| !it.pending))?;
    let approvals = approvals.into_iter().flatten().collect();
    summary(approvals).map_or(Ok(()), |it| screen.show(&it, |it| format!("{}\n", it.done)))
}

/// Continues after a failure, so that an interrupted approval leaves no shard's proposal behind.
fn reject_all<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    requests: impl Iterator<Item = AccountRequest>,
) -> Result<(), Failure> {
    let reject = |AccountRequest { mch, shard, provider, account, .. }| {
        client.post::<Done>(
            "/v1/account/reject",
            &RejectAccountRequest { mch, shard, provider, account },
        )
    };
    let shown = requests.map(reject).min_by_key(Result::is_ok).transpose()?;
    shown.map_or(Ok(()), |done| screen.done(&done))
}

pub(super) fn list<W: Write>(screen: &mut Screen<'_, W>, client: &Client) -> Result<(), Failure> {
    let path = format!("/v1/cluster/proposed-accounts?limit={LIST_ITEMS_MAX}");
    let ClusterList::<AccountProposal> { items, more, silent } = client.get(&path)?;
    for leader in &silent {
        print_err(format_args!("payswitch: {}", lists::remark(leader, "proposals may be missing")));
    }
    if more {
        print_err(format_args!("payswitch: showing only the newest {LIST_ITEMS_MAX}"));
    }
    let account = |it: &str| if it.is_empty() { "none".to_owned() } else { it.to_owned() };
    let row = |it: &AccountProposal| {
        let owner = it.mch.clone().unwrap_or_else(|| format!("* (shard {})", it.shard));
        let until = if it.expired { "expired".to_owned() } else { time(it.until_ms) };
        vec![
            owner,
            it.provider.clone(),
            account(&it.old),
            account(&it.account),
            it.operator.clone(),
            until,
        ]
    };
    let head = ["merchant", "provider", "old account", "new account", "proposed by", "approve by"];
    let mut effects = Vec::from_iter(items.iter().filter(|it| !it.effects.is_empty()).map(|it| {
        let text = AccountEffect::describe_all(&it.effects, it.mch.as_deref());
        let whose = it.mch.as_deref().unwrap_or("*");
        format!("{whose} {}, once approved: {text}\n", it.provider)
    }));
    effects.dedup();
    screen.show(&items, |items| match items.is_empty() {
        true => "no account is proposed\n".to_owned(),
        false => table(&head, &Vec::from_iter(items.iter().map(row))) + &effects.concat(),
    })
}

/// An interrupted command has reached only some shards, so their responses can differ.
fn summary(approvals: Vec<AccountChanged>) -> Option<AccountChanged> {
    let (all, changed) = (approvals.len(), approvals.iter().filter(|it| !it.pending).count());
    let mut shown = approvals.into_iter().max_by_key(|approval| approval.pending)?;
    if shown.pending && changed > 0 {
        shown.done += &format!("; {changed} of {all} shards have the new account already");
    }
    Some(shown)
}

/// Calls `put` for each shard until one fails. The error says how many have the new account.
fn for_each_shard<T>(
    shards: &[Option<u16>],
    mut put: impl FnMut(Option<u16>) -> Result<T, Failure>,
    is_changed: impl Fn(&T) -> bool,
) -> Result<Vec<T>, Failure> {
    let (mut responses, mut changed) = (Vec::new(), 0);
    for shard in shards {
        let response = put(*shard).map_err(|mut failure| {
            if changed > 0 {
                failure.message += &format!(
                    "; {changed} of {} shards have the new account already: fix the cause and \
                     retry, or restore the old account",
                    shards.len()
                );
            }
            failure
        })?;
        changed += usize::from(is_changed(&response));
        responses.push(response);
    }
    Ok(responses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_is_pending_while_any_shard_waits() {
        let approvals =
            [true, false].map(|pending| AccountChanged { pending, ..Default::default() });
        let shown = summary(approvals.into()).unwrap();
        assert!(shown.pending && shown.done.contains("1 of 2 shards"), "{shown:?}");
    }

    #[test]
    fn a_partial_change_is_reported() {
        let rejected_at = |rejecting| {
            let put = |shard| match shard == Some(rejecting) {
                true => Err(Failure::new(Exit::Failed, "no keys")),
                false => Ok(Done { done: String::new() }),
            };
            for_each_shard(&[Some(0), Some(1), Some(2)], put, |_| true).unwrap_err().message
        };
        assert_eq!(rejected_at(0), "no keys");
        assert!(rejected_at(2).starts_with("no keys; 2 of 3 shards have the new account already"));
    }
}
