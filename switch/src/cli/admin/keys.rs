//! `payswitch admin keys`: provider keys that the cluster stores.

use super::show::{Screen, percent_encode, time};
use crate::admin::api::{
    AccountKeys, ChannelTrial, KeysChanged, KeysRequest, KeysVersion, PutKeysRequest, TrialRequest,
};
use crate::admin::client::{Client, ClientError};
use crate::channel::stored::{self, Field};
use crate::channel::text_file::UnsupportedFormat;
use crate::cli::{Exit, Failure, print};
use crate::config::AdminView;
use crate::engine::text::Printable;
use crate::trial::{AGENT_HINT, BUDGET, PARTNER_HINT, TIMEOUT};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use std::io::Write;
use std::time::{Duration, Instant};

const PATH: &str = "/v1/account/keys";
/// How long a command waits for the provider to accept new keys.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub(super) struct Account {
    /// The provider.
    #[arg(value_parser = PossibleValuesParser::new(stored::kinds()))]
    service: String,
    /// The mchid, app_id or app_code.
    account: String,
}

#[derive(Args, Debug)]
pub(super) struct Version {
    #[command(flatten)]
    account: Account,
    /// The version that `keys show` prints.
    #[arg(value_name = "VERSION")]
    id: String,
}

#[derive(Subcommand, Debug)]
pub(super) enum KeysCommand {
    /// Store or replace an account's keys, and wait until the provider accepts them.
    Put {
        #[command(flatten)]
        account: Account,
        /// A key's file or a setting, such as key=apiclient_key.pem or appid=wx8888888888888888.
        /// Other fields keep their stored values, and FIELD= deletes one.
        #[arg(required = true, value_name = "FIELD=VALUE")]
        fields: Vec<String>,
    },
    /// Show an account's state, fingerprints and expiry.
    Show(Account),
    /// List the keys that wait for a second operator or for the provider.
    Waiting,
    /// Approve another operator's change.
    Approve(Version),
    /// Discard a proposed or pending version.
    Discard(Version),
    /// Remove the keys of an account that nothing needs any more.
    Remove {
        #[command(flatten)]
        account: Account,
        /// Remove them although payments could still be refunded. The provider must reject the
        /// keys at every site.
        #[arg(long)]
        abandon_refunds: bool,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    config: &AdminView,
    command: KeysCommand,
) -> Result<(), Failure> {
    let (changed, account) = match command {
        KeysCommand::Show(account) => return screen.show(&account.get(client)?, text),
        KeysCommand::Waiting => {
            let all: Vec<AccountKeys> = client.get(&format!("{PATH}/waiting?limit=10000"))?;
            return screen.show(&all, |all| all.iter().map(text).collect());
        }
        KeysCommand::Put { account, fields } => {
            if let Some(KeysVersion { version, .. }) = account.get(client)?.pending {
                let line = format!(
                    "omitted fields come from the pending version {version}, which is not proven"
                );
                note(screen, &line)?;
            }
            (account.put(client, &fields)?, account)
        }
        KeysCommand::Approve(Version { account, id }) => {
            (client.post(&format!("{PATH}/approve"), &account.request(id))?, account)
        }
        KeysCommand::Discard(Version { account, id }) => {
            (client.post(&format!("{PATH}/discard"), &account.request(id))?, account)
        }
        KeysCommand::Remove { account, abandon_refunds } => {
            let request = KeysRequest { abandon_refunds, ..account.request(String::new()) };
            (client.post(&format!("{PATH}/remove"), &request)?, account)
        }
    };
    if changed.pending {
        let Account { service: provider, account } = account;
        let command =
            format!("payswitch admin keys approve {provider} {account} {}", changed.version);
        return screen.show(&changed, |it| format!("{}:\n  {command}\n", it.done));
    }
    if changed.version.is_empty() {
        return screen.show(&changed, |it| format!("{}\n", it.done));
    }
    let keys = await_verdict(screen, client, &account, &changed)?;
    let client = Client::from_view(config)?.with_timeout(BUDGET + TIMEOUT);
    note(screen, &try_account(&client, keys)?)
}

fn note<W: Write>(screen: &mut Screen<'_, W>, line: &str) -> Result<(), Failure> {
    if screen.json { Ok(()) } else { print(screen.out, format_args!("{}\n", Printable(line))) }
}

/// Probes prove only keys. The checks of `payswitch try` also use settings, such as the `appid`.
fn try_account(client: &Client, keys: AccountKeys) -> Result<String, Failure> {
    let untested = |why: &str| format!("not tested: {why}; use `payswitch try` on a site");
    let failure = |why: String| {
        Failure::new(Exit::Failed, format!("this version is in use, but {}", Printable(&why)))
    };
    let AccountKeys { provider, account, in_file, current, .. } = keys;
    let Some(current) = current.filter(|_| !in_file) else {
        return Ok(untested("a keys file has the account"));
    };
    if current.settings.get("service_provider").is_some_and(|it| it == "true") {
        return Ok(untested("a service provider needs a seller's token"));
    }
    let request = TrialRequest {
        provider,
        account,
        channel: None,
        app_auth_token: String::new(),
        host_file: None,
    };
    let trials: Vec<ChannelTrial> = match client.post("/v1/account/try", &request) {
        Ok(trials) => trials,
        // All of the provider's channels use named sets of accounts.
        Err(ClientError::Rejected { status: 400, message, .. }) => return Ok(untested(&message)),
        Err(error) => return Err(failure(format!("it could not be tested: {error}"))),
    };
    let mut result = "the test found no problem; only a payment proves every setting".to_owned();
    for ChannelTrial { channel, checks } in trials {
        let Some(first) = checks.iter().find(|it| it.verdict == "failed") else { continue };
        if ![PARTNER_HINT, AGENT_HINT].into_iter().any(|hint| first.text.ends_with(hint)) {
            return Err(failure(format!("fails at {channel}: {}: {}", first.check, first.text)));
        }
        result = untested(&first.text);
    }
    Ok(result)
}

fn await_verdict<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    account: &Account,
    changed: &KeysChanged,
) -> Result<AccountKeys, Failure> {
    let is_new =
        |it: &Option<KeysVersion>| it.as_ref().is_some_and(|it| it.version == changed.version);
    let until = Instant::now() + VERDICT_TIMEOUT;
    loop {
        let keys = account.get(client)?;
        // This site may be behind the leader.
        let has_arrived = is_new(&keys.current) || is_new(&keys.pending);
        let is_rejected = has_arrived && !keys.problems.is_empty();
        let is_done =
            is_new(&keys.current) && keys.state == "active" || has_arrived && keys.in_file;
        if is_rejected || is_done || Instant::now() > until {
            screen.show(&keys, text)?;
            let why = "the keys are stored, but the provider has not accepted them yet";
            return if is_done && !is_rejected {
                Ok(keys)
            } else {
                Err(Failure::new(Exit::Failed, why))
            };
        }
        std::thread::sleep(POLL);
    }
}

impl Account {
    fn get(&self, client: &Client) -> Result<AccountKeys, ClientError> {
        client.get(&format!(
            "{PATH}?service={}&account={}",
            self.service,
            percent_encode(&self.account)
        ))
    }

    fn request(&self, version: String) -> KeysRequest {
        let (provider, account) = (self.service.clone(), self.account.clone());
        KeysRequest { provider, account, version, abandon_refunds: false }
    }

    fn put(&self, client: &Client, fields: &[String]) -> Result<KeysChanged, Failure> {
        let fields =
            fields.iter().map(|it| read_field(&self.service, it)).collect::<Result<_, _>>();
        let fields = fields.map_err(|why| Failure::new(Exit::Usage, why))?;
        let (provider, account) = (self.service.clone(), self.account.clone());
        Ok(client.post(PATH, &PutKeysRequest { provider, account, fields })?)
    }
}

/// Parses `FIELD=VALUE`. An error never repeats the value, which may be a key in place of its
/// file's name.
fn read_field(kind: &str, argument: &str) -> Result<(String, String), String> {
    let (name, value) = argument.split_once('=').ok_or("expected FIELD=VALUE")?;
    if stored::field(kind, name)? == Field::Setting || value.is_empty() {
        return Ok((name.to_owned(), value.to_owned()));
    }
    let bytes = crate::text_file::read(std::path::Path::new(value));
    match String::from_utf8(bytes.map_err(|why| format!("{name}: cannot read its file: {why}"))?) {
        Ok(text) if text.is_empty() => Err(format!("{name}: its file is empty")),
        Ok(text) => Ok((name.to_owned(), text)),
        Err(error) => Err(match UnsupportedFormat::of(error.as_bytes()) {
            Some(form) => format!("{name}: {form}"),
            None => format!("{name}: is not a text file"),
        }),
    }
}

fn text(keys: &AccountKeys) -> String {
    let expiry =
        |ms: Option<u64>| ms.map(|it| format!(", expires {}", time(it))).unwrap_or_default();
    let AccountKeys { provider, account, state, current, pending, proposed, .. } = keys;
    let mut lines =
        vec![format!("{provider} account {account}: {state}{}", expiry(keys.expires_ms))];
    let owner = pending.as_ref().filter(|_| !keys.in_file);
    let owner =
        owner.map(|it| format!("pending version {} fails at ", it.version)).unwrap_or_default();
    lines.extend(keys.problems.iter().map(|problem| format!("{owner}{problem}")));
    lines.extend_from_slice(&keys.warnings);
    if keys.undecryptable_callbacks {
        lines.push("api_key does not decrypt this account's callbacks".to_owned());
    }
    let errcode = keys.app_secret_errcode;
    lines.extend(errcode.map(|it| format!("WeChat rejects app_secret, errcode {it}")));
    let platform = keys.platform_expires_ms.map(time);
    lines.extend(platform.map(|end| format!("WeChat Pay's platform certificate expires {end}")));
    for (slot, version) in [("current", current), ("pending", pending), ("proposed", proposed)] {
        let Some(it) = version else { continue };
        let what = match (it.removes, it.abandons_refunds) {
            (true, true) => "removal despite refundable payments",
            (true, false) => "removal",
            (false, _) => "version",
        };
        lines.push(format!(
            "{slot} {what} {}, by {}{}",
            it.version,
            it.operator,
            expiry(it.expires_ms)
        ));
        lines.extend(it.fingerprints.iter().chain(&it.settings).map(|(name, value)| {
            let note = if it.unprovable.contains(name) { "  (no probe can prove it)" } else { "" };
            format!("  {name:<18} {value}{note}")
        }));
    }
    lines.iter().map(|line| Printable(line).to_string() + "\n").collect()
}
