//! `payswitch admin merchant create`.

use super::{Client, Exit, Failure, Screen};
use crate::admin::api::{CreateRequest, MerchantCreated, NewAccount, NewWebhook};
use crate::cli::admin::account::{AlipayToken, ProfileArgs};
use crate::config::merchants::LimitsSpec;
use clap::Args;
use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

#[derive(Args, Debug)]
pub(in crate::cli::admin) struct CreateArgs {
    /// Merchant ID: 1 to 32 of 0-9 A-Z a-z _ -.
    mch: String,
    /// The name that staff and payers see.
    #[arg(long)]
    name: Option<String>,
    /// The URL that receives its webhook events.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// A receiving account, such as wechatpay=MCHID/SUB_MCHID; once for each provider, or
    /// account set (PROVIDER:SET).
    #[arg(long, value_name = "PROVIDER=ACCOUNT")]
    account: Vec<String>,
    #[command(flatten)]
    token: AlipayToken,
    /// Instead of the token: the app_auth_code from Alipay's redirect, which works once.
    #[arg(long, value_name = "CODE", conflicts_with = "app_auth_token_file")]
    app_auth_code: Option<String>,
    #[command(flatten)]
    profile: ProfileArgs,
    /// Payments per minute; default: 100. `limit set` changes the other limits.
    #[arg(long, value_name = "N")]
    pay_per_minute: Option<u32>,
    /// Its time zone, such as +08:00; default: books.utc_offset.
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<String>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: CreateArgs,
) -> Result<(), Failure> {
    let (pay_per_minute, utc_offset) = (args.pay_per_minute, args.utc_offset.unwrap_or_default());
    let limits = LimitsSpec { pay_per_minute, utc_offset, ..LimitsSpec::default() };
    let mut accounts = accounts(&args.account, args.token.read()?, args.app_auth_code)?;
    add_profile(&mut accounts, args.profile)?;
    let request = CreateRequest {
        id: args.mch,
        name: args.name,
        webhook: args.webhook.map(|url| NewWebhook { url }),
        accounts,
        limits: Some(limits),
        ..CreateRequest::default()
    };
    let created: MerchantCreated = client.post("/v1/merchant/create", &request)?;
    screen.show(&created, text)?;
    match await_merchant(client, &request.id) {
        Some(it) if !screen.json => screen.show(&it.merchant.limits, limits_text),
        _ => Ok(()),
    }
}

/// A follower learns of the commit a heartbeat later, and the next command must find the merchant.
fn await_merchant(client: &Client, id: &str) -> Option<super::MerchantInUse> {
    let path = format!("/v1/merchant?mch={}", super::percent_encode(id));
    let until = Instant::now() + Duration::from_secs(5);
    loop {
        match client.get(&path) {
            Err(_) if Instant::now() < until => std::thread::sleep(Duration::from_millis(20)),
            response => return response.ok(),
        }
    }
}

fn limits_text(limits: &LimitsSpec) -> String {
    let rows = super::limits(limits).rows().into_iter();
    let head = "Its limits, which `payswitch admin limit set` changes:\n".to_owned();
    rows.fold(head, |text, (name, value)| text + &format!("  {name:<22} {value}\n"))
}

fn accounts(
    options: &[String],
    mut token: Option<String>,
    mut code: Option<String>,
) -> Result<BTreeMap<String, NewAccount>, Failure> {
    let mut accounts = BTreeMap::<String, NewAccount>::new();
    // Of several Alipay accounts, the token is the seller's.
    let alipay = options.iter().filter(|it| it.starts_with("alipay"));
    let seller = alipay.min_by_key(|it| !it.contains('/'));
    for option in options {
        let pair = option.split_once('=').filter(|(provider, _)| !accounts.contains_key(*provider));
        let expected = "--account: expected PROVIDER=ACCOUNT, once for each provider";
        let (provider, account) = pair.ok_or_else(|| Failure::new(Exit::Usage, expected))?;
        let app_auth_token = token.take_if(|_| Some(option) == seller);
        let app_auth_code = code.take_if(|_| Some(option) == seller);
        let new = NewAccount {
            account: account.into(),
            app_auth_token,
            app_auth_code,
            ..NewAccount::default()
        };
        accounts.insert(provider.to_owned(), new);
    }
    if code.is_some() {
        return Err(Failure::new(Exit::Usage, "--app-auth-code needs an Alipay account"));
    }
    match token {
        Some(_) => Err(Failure::new(Exit::Usage, "--app-auth-token-file needs an Alipay account")),
        None => Ok(accounts),
    }
}

fn add_profile(
    accounts: &mut BTreeMap<String, NewAccount>,
    ProfileArgs { mcc, store_name, store_address }: ProfileArgs,
) -> Result<(), Failure> {
    if mcc.is_none() {
        return Ok(());
    }
    let mut wechat = accounts.iter_mut().filter(|(set, _)| set.starts_with("wechatpay"));
    let (Some((_, it)), None) = (wechat.next(), wechat.next()) else {
        let message = "--mcc needs exactly one WeChat Pay account; add others with `admin account`";
        return Err(Failure::new(Exit::Usage, message));
    };
    (it.mcc, it.store_name, it.store_address) = (mcc, store_name, store_address);
    Ok(())
}

fn text(MerchantCreated { done, token, token_id, webhook_secret, .. }: &MerchantCreated) -> String {
    let secret = webhook_secret.as_ref().map(|secret| format!("webhook secret  {secret}\n"));
    format!(
        "{done}. The secrets are shown only once.\ntoken           {token}\n\
         token ID        {token_id}\n{}",
        secret.unwrap_or_default()
    )
}
