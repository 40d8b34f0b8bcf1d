//! `payswitch admin console`: signs a session, and prints a login link for the browser.

use super::show::{Screen, time};
use crate::admin::api::{LinkRequest, LoginLink, SessionRole, Status};
use crate::admin::auth::session::{HOURS_MAX, SessionStatement, now_ms};
use crate::admin::client::{Client, ClientError};
use crate::cli::duration::{HOURS, whole};
use crate::cli::{Exit, Failure, print_err};
use crate::config::AdminView;
use crate::tls::{Role, identity};
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct ConsoleArgs {
    /// How long the session lasts. Most changes are allowed only in its first 30 minutes.
    #[arg(long, default_value_t = 8, value_parser = whole(HOURS, 1..=HOURS_MAX))]
    hours: u8,
    /// Create a read-only session.
    #[arg(long)]
    viewer: bool,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    config: &AdminView,
    args: &ConsoleArgs,
) -> Result<(), Failure> {
    let request = LinkRequest { token: token(client, config, args)? };
    let link: LoginLink = client.post("/v1/session/link", &request)?;
    let is_remote = config.this_site.is_none();
    screen.show(&link, |link| {
        let local = (!is_remote || link.console_url.is_none()).then_some(&link.url);
        local.into_iter().chain(&link.console_url).map(|url| format!("{url}\n")).collect()
    })?;
    if !screen.json {
        let (name, until) = (&link.session.name, time(link.session.ends_ms));
        let role = link.session.role.name();
        print_err(format_args!(
            "The link works once, for two minutes. It logs {name} in as {role} until {until}."
        ));
        if is_remote && link.console_url.is_none() {
            explain_tunnel(&link);
        }
    }
    Ok(())
}

/// The link leads to the site's loopback, which is on another computer.
fn explain_tunnel(link: &LoginLink) {
    let address = link.url.split('/').nth(2).unwrap_or_default();
    let (site, port) = (link.session.site, address.rsplit(':').next().unwrap_or_default());
    print_err(format_args!(
        "First open a tunnel to site {site}: `ssh -NL {port}:{address} HOST`. To avoid this, see \
         docs/back-office/console.md#remote-access."
    ));
}

/// Fetches the cluster ID, which a profile does not contain.
fn cluster_of(client: &Client) -> Result<u64, Failure> {
    let status: Status = client.get("/status")?;
    let invalid = |_| Failure::new(Exit::Environment, "the site reports an invalid cluster ID");
    u64::from_str_radix(&status.cluster, 16).map_err(invalid)
}

fn token(client: &Client, config: &AdminView, args: &ConsoleArgs) -> Result<String, Failure> {
    let credentials = Client::credentials(config)?;
    let owner = identity(credentials.certificate());
    let owner = owner.map_err(|error| Failure::new(Exit::Usage, error))?;
    let is_operator = owner.role == Role::Admin && !args.viewer;
    let role = if is_operator { SessionRole::Operator } else { SessionRole::Viewer };
    let cluster = config.cluster.map_or_else(|| cluster_of(client), Ok)?;
    let statement = SessionStatement::new((&owner.name, role), cluster, now_ms(), args.hours);
    Ok(statement.and_then(|it| it.sign(&credentials)).map_err(ClientError::Tls)?)
}
