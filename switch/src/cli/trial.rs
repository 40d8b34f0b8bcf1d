//! `payswitch try`: tests an account at its provider (docs/providers/setup.md#test-an-account-before-going-live).

mod api_client;
mod cards;
mod native;
mod pay;
mod sites;

use super::{Exit, Failure, check_write};
use crate::admin::api::{ChannelTrial, Status, TrialCheck, TrialRequest};
use crate::admin::client::Client;
use crate::channel::{self, Product};
use crate::config::{AccessUrl, AdminView, ChannelSection, Config};
use crate::engine::signer;
use crate::link::https::accounts;
use crate::secret::User;
use crate::trial::transcript::{self, Transcript};
use crate::trial::{BUDGET, Keys, ORDER_PREFIX, TIMEOUT, Trial, https, text};
use clap::Args;
use protocol::money::Currency;
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct TryArgs {
    /// The channel's name or ID.
    channel: String,
    /// The account, as for `admin account`. Native channels have none.
    #[arg(long)]
    account: Option<String>,
    #[command(flatten)]
    token: super::admin::AlipayToken,
    /// ISO 4217 code. The default is the channel's first currency, or CNY.
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// The address of the provider's sandbox, instead of the channel's addresses.
    #[arg(long, value_name = "URL", requires = "keys", conflicts_with = "pay")]
    access: Option<String>,
    /// The keys file or card profile for --access.
    #[arg(long, value_name = "FILE", requires = "access", conflicts_with = "pay")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    payment: pay::PayArgs,
}

pub(super) fn run(out: &mut impl Write, path: &Path, args: &TryArgs) -> Result<(), Failure> {
    if AdminView::load(path).is_ok_and(|it| it.this_site.is_none()) {
        return Err(usage(
            "this is a staff profile: run `payswitch try` on a site with its site.toml, or \
             choose Test on the merchant's page in the console",
        ));
    }
    let config = Config::load(path)?;
    let trial = prepare(&config, args)?;
    let payment = pay::Payment::prepare(&trial, path, &args.payment)?;
    let mut transcript = Transcript::new(out);
    transcript.line(&trial.heading());
    if !trial.account.is_empty() && lacks_namespace(&config) {
        transcript.line(
            "warning: this deployment has no namespace. If it shares this account with another \
             such deployment, their order IDs can collide at the provider \
             (docs/operate/production.md#shared-provider-accounts)",
        );
    }
    match (&trial.channel.cards, trial.channel.product()) {
        // No failed check may keep a payer from the refund.
        _ if args.payment.resumes() => {}
        (Some(section), _) => cards::check(&trial, section, &mut transcript),
        (None, Some(product)) => check_https(&trial, product, &mut transcript),
        (None, None) => native::check(&trial, &mut transcript),
    }
    match payment {
        Some(payment) => payment.check(&mut transcript),
        None => transcript.skip("payment", "it needs --pay"),
    }
    let has_failures = transcript.has_failures();
    check_write(transcript.finish())?;
    if has_failures { Err(Failure::new(Exit::Failed, "")) } else { Ok(()) }
}

fn prepare<'a>(config: &'a Config, args: &'a TryArgs) -> Result<Trial<'a>, Failure> {
    let channel = chosen_channel(config, args)?;
    let account = account(&channel, args.account.as_deref())?;
    let grant = args.token.read()?.unwrap_or_default();
    let currency = currency(&channel, args.currency.as_deref())?;
    let keys = match args.keys {
        Some(_) => Keys::Sandbox,
        None => {
            Keys::Files(User::owner_of(&config.data_dir).or_else(|| User::owner_of(&config.path)))
        }
    };
    Trial::new(config, channel, (account, grant), currency, keys)
        .map_err(|why| Failure::new(Exit::Environment, why))
}

/// Stored keys never leave the site, so it runs the checks of an account that the file lacks.
fn check_https(trial: &Trial<'_>, product: &'static Product, transcript: &mut Transcript<'_>) {
    let id = signer(trial.account).to_string();
    let may_be_stored = matches!(trial.keys, Keys::Files(_))
        && !channel::stored::fields(product.kind).is_empty()
        && accounts::load(&trial.channel, product).is_ok_and(|file| {
            !file.adapter.accounts().contains(&id)
                && !file.other_kind.contains(&id)
                && file.broken.iter().all(|it| it.0 != id)
        });
    if may_be_stored {
        match check_at_site(trial) {
            Ok(checks) => return checks.into_iter().for_each(|it| transcript.add(it)),
            Err(error) => transcript.detail(format!("stored keys were not tested: {error}")),
        }
    }
    https::check(trial, product, transcript);
}

fn check_at_site(trial: &Trial<'_>) -> Result<Vec<TrialCheck>, Box<dyn std::error::Error>> {
    let (_file, name) = crate::bills::fetch::create(&trial.config.data_dir)?;
    let request = TrialRequest {
        provider: trial.channel.accounts_key(),
        account: trial.account.to_owned(),
        channel: Some(trial.channel.id),
        app_auth_token: trial.grant.clone(),
        host_file: Some(name),
    };
    let site = Client::new(trial.config)?.with_timeout(BUDGET + TIMEOUT);
    let channels: Vec<ChannelTrial> = site.post("/v1/account/try", &request)?;
    Ok(channels.into_iter().flat_map(|it| it.checks).collect())
}

/// Whether the log lacks a namespace. If the site is not ready, the configuration decides.
fn lacks_namespace(config: &Config) -> bool {
    match Client::new(config).and_then(|site| site.get::<Status>("/status")) {
        Ok(status) if status.ready || status.namespace.is_some() => status.namespace.is_none(),
        _ => !config.levels().namespace.is_set(),
    }
}

fn chosen_channel(config: &Config, args: &TryArgs) -> Result<ChannelSection, Failure> {
    let by_name = config.channels.iter().find(|it| it.name == args.channel);
    let by_id = || config.channels.iter().find(|it| args.channel.parse() == Ok(it.id));
    let Some(mut channel) = by_name.or_else(by_id).cloned() else {
        let names: Vec<_> = config.channels.iter().map(|it| &*it.name).collect();
        return Err(usage(format!(
            "no channel {:?}; configured: {}",
            args.channel,
            names.join(", ")
        )));
    };
    if let (Some(url), Some(keys)) = (&args.access, &args.keys) {
        let parsed = match (&channel.cards, channel.product()) {
            (Some(_), _) => AccessUrl::parse_stream(url).ok_or("expected tls://NAME:PORT"),
            (None, Some(_)) => AccessUrl::parse(url).ok_or("expected https://NAME[:PORT]"),
            (None, None) => Err("applies only to wallet and card channels"),
        };
        parsed.map_err(|why| usage(format!("--access: {why}")))?;
        (channel.access, channel.keys) = (vec![url.clone()], keys.clone());
    }
    Ok(channel)
}

fn account<'a>(section: &ChannelSection, given: Option<&'a str>) -> Result<&'a str, Failure> {
    match (section.product(), given) {
        (None, None) => Ok(""),
        (None, Some(_)) => Err(usage("--account: a native channel has no accounts")),
        (Some(_), Some(account)) if channel::is_account(&section.kind, account) => Ok(account),
        (Some(_), _) => Err(usage(format!(
            "--account: expected an account at {}, as for `payswitch admin account`",
            section.kind
        ))),
    }
}

fn currency(channel: &ChannelSection, given: Option<&str>) -> Result<Currency, Failure> {
    let listed: Vec<&str> = match &channel.cards {
        Some(cards) => cards.currencies.keys().map(String::as_str).collect(),
        None => channel.product().map(|it| it.currencies.to_vec()).unwrap_or_default(),
    };
    let code = given.or(listed.first().copied()).unwrap_or("CNY");
    let currency = code.as_bytes().try_into().ok().and_then(Currency::new);
    currency
        .filter(|it| it.exponent().is_some() && (listed.is_empty() || listed.contains(&code)))
        .ok_or_else(|| usage(format!("--currency: the channel does not take {code:?}")))
}

fn usage(message: impl Display) -> Failure {
    Failure::new(Exit::Usage, message)
}
