//! `payswitch init --production`: its options, prompts and printed next steps.

use crate::channel::stored;
use crate::cli::check::{check_files, require_filled};
use crate::cli::{Exit, Failure, finish, print};
use crate::config::http::API_SERVER_NAME;
use crate::config::{Config, FirstStaff};
use crate::engine::Cell;
use crate::init::{
    Derived, NewCluster, NewStaff, Providers, SiteOptions, init_cluster, init_like, parse_staff,
};
use crate::link::https::accounts::credential_files;
use crate::tls::Role;
use clap::Args;
use std::io::{BufRead, Read, Write};
use std::path::{Path, PathBuf};

/// The longest reply to a prompt that is read, in bytes.
const REPLY_MAX: u64 = 4_096;

#[derive(Args, Debug)]
#[command(next_help_heading = "With --production")]
pub(super) struct SiteArgs {
    /// Site ID, from 1.
    #[arg(long, requires = "production")]
    pub(super) site: Option<u16>,
    /// IP addresses or names of all sites, in order of site ID.
    #[arg(long, requires = "production", value_name = "HOST,HOST")]
    hosts: Option<String>,
    /// Providers, in order of preference: wechatpay, alipay, unionpay, qfpay, iso8583 (cards) or
    /// http (your own service). KIND:PRODUCT selects one product, such as wechatpay:code-v2 for
    /// barcodes over API v2. Also enables the HTTP API.
    #[arg(long, requires = "production", value_name = "KIND,KIND")]
    provider: Option<Providers>,
    /// Providers at which you have no account, because each merchant brings its own keys:
    /// wechatpay, alipay or qfpay. Their keys files get no account to fill in.
    #[arg(
        long,
        requires = "production",
        conflicts_with = "like",
        value_name = "KIND,KIND",
        value_delimiter = ','
    )]
    no_account: Vec<String>,
    /// The URL at which providers reach your load balancer. Callbacks go to URL/notice.
    #[arg(long, requires = "production", value_name = "URL")]
    public: Option<String>,
    /// The URL at which browsers reach your load balancer, on a host of its own. Enables the hosted
    /// checkout and the merchant portal.
    #[arg(long, requires = "production", conflicts_with = "like", value_name = "URL")]
    checkout: Option<String>,
    /// Addresses of the load balancers that terminate TLS. Default: only this machine.
    #[arg(long, requires = "production", value_name = "RANGE,RANGE", value_delimiter = ',')]
    plain_from: Vec<String>,
    /// Create no http.token, which covers all merchants. Each merchant gets its own API token.
    #[arg(long, requires = "production", conflicts_with = "like")]
    no_token: bool,
    /// A native channel: your own service over QUIC.
    #[arg(long, requires = "production", value_name = "NAME=HOST:PORT")]
    channel: Option<String>,
    /// Names of the QUIC gateways. Optional with --provider.
    #[arg(long, requires = "production", value_name = "NAME,NAME")]
    gateways: Option<String>,
    /// Everybody who has access: at least two operators, and programs as NAME=ROLE, such as
    /// alice,bob,signup=onboarding. Other names are rejected, and sites get no person's key.
    #[arg(long, requires = "production", value_name = "NAME,NAME", value_parser = parse_staff,
          conflicts_with = "like")]
    staff: Option<FirstStaff>,
    /// Where their profiles and the CA are written, outside --dir.
    #[arg(long, requires = "production", value_name = "DIR", default_value = "staff")]
    staff_dir: PathBuf,
    /// Where a site keeps its data.
    #[arg(long, requires = "production", default_value = "/var/lib/payswitch")]
    data_dir: PathBuf,
    /// Directory of a site of the same cluster, which supplies all settings.
    #[arg(long, requires = "production", value_name = "DIR",
          conflicts_with_all = ["hosts", "provider", "public", "plain_from", "channel",
                                "gateways", "staff_dir", "data_dir"])]
    like: Option<PathBuf>,
    /// With --like: the directory with ca.pem and ca.key; default: that site's certs.
    #[arg(long, requires = "like", value_name = "DIR")]
    ca: Option<PathBuf>,
}

pub(super) fn run(
    out: &mut impl Write,
    input: &mut impl BufRead,
    options: &SiteOptions,
    args: SiteArgs,
    port_base: u16,
    cell: Cell,
) -> Result<(), Failure> {
    if let Some(like) = &args.like {
        let ca = args.ca.clone().unwrap_or_else(|| like.join("certs"));
        return derive(out, options, &like.join("site.toml"), &ca);
    }
    let cluster = choices(out, input, args, port_base, cell)?;
    let config = init_cluster(options, &cluster)?;
    let (site, dir) = (config.site, options.dir.display().to_string());
    print(out, format_args!("site {site} is in {dir}. Next (docs/operate/deploy.md):\n"))?;
    let mut steps = (1..).zip(next_steps(&dir, &config, &cluster));
    steps.try_for_each(|(number, step)| print(out, format_args!("{number}. {step}\n")))?;
    cluster.providers.note().map_or(Ok(()), |it| print(out, format_args!("note: {it}\n")))?;
    hosts_warning(&cluster.hosts).map_or(Ok(()), |it| print(out, format_args!("warning: {it}\n")))
}

/// The founding sites are permanent, so a mistake is cheapest to correct before the first start.
fn hosts_warning(hosts: &[String]) -> Option<String> {
    if let Some(at) = (1..hosts.len()).find(|at| hosts[..*at].contains(&hosts[*at])) {
        return Some(format!("--hosts names {} twice, so two sites share an address", hosts[at]));
    }
    (hosts.len() == 2).then(|| "with two sites, payments stop if either fails: use three".into())
}

/// Names the manual steps that must precede `--like`.
pub(super) fn require_prepared(like: &Config, site: u16, ca: &Path) -> Result<(), Failure> {
    if like.sites.iter().all(|entry| entry.id != site) {
        return Err(usage(format!(
            "--site {site}: expected the id of one of the {} [[sites]] in {}. Append a new site's \
             entry first (docs/operate/sites.md#add-a-site)",
            like.sites.len(),
            like.path.display()
        )));
    }
    let key = ca.join("ca.key");
    if matches!(key.try_exists(), Ok(false)) {
        return Err(usage(format!(
            "{} is missing, and must sign the new site's certificates. Copy it from your secret \
             store, name its directory with --ca, and delete it again afterwards",
            key.display()
        )));
    }
    Ok(())
}

pub(super) fn derive(
    out: &mut impl Write,
    options: &SiteOptions,
    like: &Path,
    ca: &Path,
) -> Result<(), Failure> {
    require_filled(like)?;
    let like = Config::load(like)?;
    require_prepared(&like, options.site, ca)?;
    let Derived { config, mut warnings } =
        init_like(options, &like, ca, credential_files(&like.channels))?;
    // Not an error: a script may supply the remaining files afterwards.
    match check_files(&config.path) {
        Ok(()) => print(out, format_args!("checked: its configuration and keys are valid\n"))?,
        Err(failure) => warnings.push(format!("`payswitch check` fails: {}", failure.message)),
    }
    let (site, dir) = (config.site, options.dir.display());
    let text = format_args!(
        "site {site} is in {dir}. Install payswitch on its machine, copy the directory there as \
         root, and delete it here:\n    tar -C {dir} -c . | ssh MACHINE tar -C /etc/payswitch \
         -xp\n"
    );
    print(out, text)?;
    warnings.iter().try_for_each(|warning| print(out, format_args!("warning: {warning}\n")))
}

/// Completes the options by prompting. Scripts pipe in their replies, so the order is fixed.
fn choices(
    out: &mut impl Write,
    input: &mut impl BufRead,
    args: SiteArgs,
    port_base: u16,
    cell: Cell,
) -> Result<NewCluster, Failure> {
    let SiteArgs { mut channel, mut public, mut gateways, .. } = args;
    let mut providers = args.provider.unwrap_or_default();
    let mut prompt = |option, given, label| prompt_for(out, input, option, given, label);
    let hosts = prompt(
        "hosts",
        args.hosts,
        "IP addresses or names of all sites, comma-separated, in order of site ID",
    )?;
    if providers.is_empty() && channel.is_none() {
        let label = "Providers, such as wechatpay,alipay; or a native channel, NAME=HOST:PORT";
        let reply = prompt("provider or --channel", None, label)?;
        match reply.contains('=') {
            true => channel = Some(reply),
            false => providers = reply.parse::<Providers>().map_err(usage)?,
        }
    }
    if let Some(kind) = args.no_account.iter().find(|it| !providers.stores_keys_of(it)) {
        return Err(usage(format!(
            "--no-account {kind}: expected one of {}, which --provider must name too",
            stored::kinds().join(", ")
        )));
    }
    if providers.need_callbacks() {
        public =
            Some(prompt("public", public, "The URL at which providers reach you, https://HOST")?);
    }
    if public.as_ref().is_some_and(|url| !is_base_url(url)) {
        return Err(usage(
            "--public: expected https://HOST, without /notice: payswitch appends that path",
        ));
    }
    if providers.is_empty() {
        if public.is_some() || !args.plain_from.is_empty() {
            return Err(usage("--public and --plain-from need --provider"));
        }
        if args.checkout.is_some() {
            return Err(usage("--checkout needs --provider"));
        }
        gateways = Some(prompt("gateways", gateways, "Names of the gateways, comma-separated")?);
    }
    let label = "Everybody who has access, with at least two operators, such as alice,bob";
    let roles = match args.staff {
        Some(roles) => roles,
        None => parse_staff(&prompt("staff", None, label)?)
            .map_err(|why| usage(format!("--staff: {why}")))?,
    };
    Ok(NewCluster {
        cell,
        port_base,
        staff: NewStaff { roles, dir: args.staff_dir },
        hosts: list(&hosts),
        native: channel.as_deref().map(native).transpose()?,
        providers,
        public,
        checkout: args.checkout,
        no_account: args.no_account,
        no_token: args.no_token,
        plain_from: args.plain_from,
        gateways: gateways.as_deref().map(list).unwrap_or_default(),
        data_dir: args.data_dir,
    })
}

fn usage(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Usage, error)
}

fn is_base_url(url: &str) -> bool {
    url.split_once("://").is_some_and(|(_, rest)| !rest.trim_end_matches('/').ends_with("/notice"))
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(|part| part.trim().to_owned()).collect()
}

fn native(text: &str) -> Result<(String, String), Failure> {
    let parts = text.split_once('=').map(|(name, address)| (name.to_owned(), address.to_owned()));
    parts.ok_or_else(|| usage(format!("--channel {text}: expected NAME=HOST:PORT")))
}

/// Returns the option's value, or else prompts for it on the terminal.
fn prompt_for(
    out: &mut impl Write,
    input: &mut impl BufRead,
    option: &str,
    given: Option<String>,
    label: &str,
) -> Result<String, Failure> {
    if let Some(given) = given {
        return Ok(given);
    }
    print(out, format_args!("{label}: "))?;
    finish(out)?;
    let mut line = String::new();
    let read = input.take(REPLY_MAX).read_line(&mut line);
    read.map_err(|error| Failure::new(Exit::Environment, error))?;
    match line.trim() {
        "" => Err(Failure::new(
            Exit::Usage,
            format_args!("missing value: answer the prompt, or pass --{option}"),
        )),
        reply => Ok(reply.to_owned()),
    }
}

fn next_steps(dir: &str, config: &Config, cluster: &NewCluster) -> Vec<String> {
    let ca = cluster.staff.ca().display().to_string();
    let native = config.channels.iter().find(|channel| channel.product().is_none());
    let has_account = |kind| cluster.no_account.iter().all(|it| it != kind);
    let provider =
        config.channels.iter().find(|it| it.product().is_some_and(|it| has_account(it.kind)));
    let mut steps = vec![format!("export PAYSWITCH_CONFIG={dir}/site.toml")];
    if native.is_some() {
        steps.push("In site.toml, set the guarantees that your native channel confirms.".into());
    }
    if let Some(channel) = provider {
        steps.push(format!(
            "Put your credentials in {dir}/channels, and replace each FILL_IN that `payswitch \
             check` lists."
        ));
        steps.push(format!("payswitch try {} --account ACCOUNT, for each channel.", channel.name));
    }
    for id in config.sites.iter().map(|site| site.id).filter(|id| *id != config.site) {
        steps.push(format!(
            "payswitch init --production --site {id} --like {dir} --dir site-{id} --ca {ca}"
        ));
    }
    let others =
        config.gateways.iter().filter(|it| config.http.is_none() || it.name != API_SERVER_NAME);
    let gateways = others.map(|gateway| Role::Gateway.of(&gateway.name));
    for owner in gateways.chain(native.map(|channel| Role::Channel.of(&channel.name))) {
        steps.push(format!("payswitch certificate {owner} --ca {ca}"));
    }
    steps.extend([
        format!(
            "Move each profile in {} to its owner's computer. Operators make changes from there, \
             with PAYSWITCH_CONFIG=NAME/admin.toml.",
            cluster.staff.dir.display()
        ),
        "payswitch check, and start the sites.".into(),
        "payswitch admin merchant create MERCHANT --account KIND=ACCOUNT, which prints its API \
         token. For signing keys, use merchants.toml instead."
            .into(),
    ]);
    let token = config.tokens.first();
    steps.extend(token.map(|_| format!("Protect {dir}/http.token: it covers all merchants.")));
    steps.push(format!(
        "Save a copy of {dir} off this machine: merchants' keys are unreadable without kek.key. \
         Move {ca}/ca.key to offline storage, because it can act as any operator."
    ));
    steps
}
