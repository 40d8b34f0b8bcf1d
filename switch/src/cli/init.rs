//! `payswitch init` and `payswitch certificate`: their options, prompts and printed next steps.

mod production;
#[cfg(test)]
mod tests;

use super::{Exit, Failure, print};
use crate::config::{AdminView, Config};
use crate::engine::Cell;
use crate::init::{
    InitError, InitOptions, SiteOptions, certificate, certificate_owner, init, new_ca, profile,
};
use crate::tls::{Identity, Role};
use clap::Args;
use production::SiteArgs;
use rustls::pki_types::ServerName;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct InitArgs {
    /// Directory of the deployment.
    #[arg(long)]
    dir: PathBuf,
    /// Number of sites, 1 to 9.
    #[arg(long, default_value_t = 1)]
    sites: u16,
    /// Number of demo merchants, starting with M000001.
    #[arg(long, default_value_t = 1_000)]
    merchants: u32,
    /// First of the ports on 127.0.0.1; with --production, at each site.
    #[arg(long, default_value_t = 7_400)]
    port_base: u16,
    /// The last site is a witness: it votes and keeps the log, and never leads.
    #[arg(long)]
    witness: bool,
    /// Cell ID, 0 to 55. Give each cluster of a platform its own, so that their IDs never collide.
    #[arg(long, default_value = "0", value_parser = cell, conflicts_with = "like")]
    cell: Cell,
    /// Replace an existing deployment's files (never its data).
    #[arg(long)]
    force: bool,
    /// Write the files of one site on its own machine, without merchants. Prompts for missing
    /// options.
    #[arg(long, requires = "site", conflicts_with_all = ["sites", "merchants", "witness"])]
    production: bool,
    #[command(flatten)]
    site: SiteArgs,
}

#[derive(Args, Debug)]
pub(super) struct CertificateArgs {
    /// Its owner: NAME.ROLE.payswitch with the role gateway, admin, viewer, site, channel or
    /// recovery.
    #[arg(value_parser = identity, required_unless_present = "renew")]
    name: Option<Identity>,
    /// Renew PATH.pem and PATH.key for the same owner.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["name", "out"])]
    renew: Option<String>,
    /// Directory with ca.pem and ca.key.
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Output path without the file extension; default: NAME, in the current directory.
    #[arg(long, value_name = "PATH")]
    out: Option<String>,
    /// An IP address or name at which HTTPS clients reach its owner; may be repeated. Default: those
    /// of the certificate that it renews.
    #[arg(long, value_parser = host)]
    host: Vec<String>,
    /// Write a profile for the owner's computer into the directory PATH. FILE names the sites:
    /// another profile's admin.toml, or a site.toml.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["renew", "host"])]
    profile: Option<PathBuf>,
    /// Overwrite existing files.
    #[arg(long)]
    force: bool,
}

fn cell(text: &str) -> Result<Cell, String> {
    text.parse().ok().and_then(Cell::new).ok_or_else(|| format!("expected 0 to {}", Cell::MAX))
}

fn identity(text: &str) -> Result<Identity, &'static str> {
    Identity::parse(text).ok_or("expected NAME.ROLE.payswitch, for example shop.gateway.payswitch")
}

fn host(text: &str) -> Result<String, &'static str> {
    // A second identity would make the certificate ambiguous.
    let is_host = ServerName::try_from(text).is_ok() && Identity::parse(text).is_none();
    is_host
        .then(|| text.to_owned())
        .ok_or("expected a machine's IP address or name, without a port")
}

impl From<InitError> for Failure {
    fn from(error: InitError) -> Self {
        let exit = match error {
            InitError::Read { .. }
            | InitError::Write { .. }
            | InitError::Certificate(_)
            | InitError::Random => Exit::Environment,
            _ => Exit::Usage,
        };
        Self::new(exit, error)
    }
}

impl CertificateArgs {
    /// The new certificate's owner and path.
    fn target(&self) -> Result<(Identity, &str), String> {
        let Some(name) = &self.name else {
            let path = self.renew.as_deref().unwrap_or_default().trim_end_matches(".pem");
            let missing = || format!("--renew: {path}.pem is not a readable payswitch certificate");
            return Ok((certificate_owner(path).ok_or_else(missing)?, path));
        };
        let path = self.out.as_deref().unwrap_or(&name.name);
        // All sites use the same path, so a command that was copied from another one ends up here.
        match certificate_owner(path).filter(|old| old.role == Role::Site && old != name) {
            Some(old) if self.host.is_empty() => Err(format!(
                "{path}.pem belongs to {old}, not {name}. Renew it with `--renew {path}`, or pass \
                 --host to change its owner"
            )),
            _ => Ok((name.clone(), path)),
        }
    }
}

pub(super) fn run_ca(out: &mut impl Write, dir: &Path) -> Result<(), Failure> {
    new_ca(dir)?;
    let next = "docs/operate/keys.md#replace-the-ca";
    print(out, format_args!("ca.pem and ca.key are in {}. Next: {next}\n", dir.display()))
}

pub(super) fn run_certificate(out: &mut impl Write, args: &CertificateArgs) -> Result<(), Failure> {
    let (owner, path) = args.target().map_err(|why| Failure::new(Exit::Usage, why))?;
    if let Some(like) = &args.profile {
        profile(&owner, &args.ca, path, &AdminView::load(like)?, args.force)?;
        return print(out, format_args!("{path}/admin.toml is the profile of {owner}\n"));
    }
    certificate(&owner, &args.ca, path, &args.host, args.force || args.renew.is_some())?;
    print(out, format_args!("{path}.pem and {path}.key\n"))
}

/// Where `restore --ca` writes the sites other than the restored one.
fn other_sites(restored: &Config) -> impl Iterator<Item = SiteOptions> {
    let others = restored.sites.iter().map(|site| site.id).filter(|id| *id != restored.site);
    others.map(|site| SiteOptions { dir: format!("site-{site}").into(), site, force: false })
}

/// Finds the usual causes for which [`write_other_sites`] would fail after a long restore.
pub(super) fn check_other_sites(restored: &Config, ca: &Path) -> Result<(), Failure> {
    production::require_prepared(restored, restored.site, ca)?;
    Ok(other_sites(restored).try_for_each(|site| crate::backup::require_empty(&site.dir))?)
}

pub(super) fn write_other_sites(
    out: &mut impl Write,
    restored: &Config,
    ca: &Path,
    has_moved: bool,
) -> Result<(), Failure> {
    let path = restored.gateway.cert.with_extension("").display().to_string();
    if let Some(owner) = certificate_owner(&path).filter(|_| has_moved) {
        certificate(&owner, ca, &path, &[restored.this_site().gateway.host()], true)?;
    }
    other_sites(restored).try_for_each(|site| production::derive(out, &site, &restored.path, ca))
}

pub(super) fn run(
    out: &mut impl Write,
    input: &mut impl BufRead,
    args: InitArgs,
) -> Result<(), Failure> {
    if let (true, Some(site)) = (args.production, args.site.site) {
        let options = SiteOptions { dir: args.dir, site, force: args.force };
        return production::run(out, input, &options, args.site, args.port_base, args.cell);
    }
    let InitArgs { dir, sites, merchants, port_base, witness, cell, force, .. } = args;
    demo(out, &InitOptions { dir, sites, merchants, port_base, witness, cell, force })
}

fn demo(out: &mut impl Write, options: &InitOptions) -> Result<(), Failure> {
    let written = init(options)?;
    let dir = options.dir.display();
    let (files, sites, merchants) = (written.len(), options.sites, options.merchants);
    print(
        out,
        format_args!(
            "{files} files for {sites} site(s) and {merchants} merchants in {dir}\n\
             next: loadgen channel --config {dir}/channel.toml &   # a simulated provider\n"
        ),
    )?;
    for site in 1..=sites {
        print(out, format_args!("      payswitch serve --config {dir}/site-{site}.toml &\n"))?;
    }
    if sites > 1 {
        print(out, format_args!("      payswitch http --config {dir}/http.toml &\n"))?;
    }
    let port = options.http_port();
    print(
        out,
        format_args!(
            r#"then: curl -X PUT 127.0.0.1:{port}/v1/payments/M000001/order-1 \
  -H "Authorization: Bearer $(cat {dir}/http.token)" \
  -d '{{"amount":1250,"currency":"CNY","method":"WALLET","scene":"APP","payer_token":"tok_1"}}'
"#
        ),
    )
}
