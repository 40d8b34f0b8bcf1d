//! The checks of a card acquirer and its vault.

use super::transcript::Transcript;
use super::{TIMEOUT, Trial, sites, text};
use crate::admin::api::Status;
use crate::admin::client::ClientError;
use crate::config::AccessUrl;
use crate::config::cards::CardSection;
use crate::link::iso8583::trial::CardTrial;
use std::io::ErrorKind;

pub(super) fn check(trial: &Trial<'_>, cards: &CardSection, transcript: &mut Transcript<'_>) {
    let profile = trial.channel.keys.display().to_string();
    if let Some(link) = trial.load_keys(transcript, &profile, || load(trial, cards)) {
        check_vault(&link, &cards.vault.access, transcript);
        if is_used_by_sites(trial, &link) && report_sites(trial, transcript) {
            for check in ["sign-on", "echo"] {
                transcript.skip(
                    check,
                    "a test session could disconnect a running site from the acquirer",
                );
            }
        } else {
            (0..link.addresses().len()).for_each(|at| check_host(trial, &link, at, transcript));
        }
    }
    transcript.skip_rest(&["vault", "sign-on", "echo"]);
    transcript.skip("clock", "an acquirer does not report its time");
}

fn load(trial: &Trial<'_>, cards: &CardSection) -> Result<CardTrial, String> {
    let link = CardTrial::load(trial.config, &trial.channel, cards).map_err(text)?;
    if !cards.engine(trial.config.shards).serves_account(trial.account) {
        return Err(format!("{} is not in the channel's `terminals`", trial.account));
    }
    link.fits_terminal(trial.account).map(|()| link)
}

fn check_vault(link: &CardTrial, url: &str, transcript: &mut Transcript<'_>) {
    match link.vault_status(TIMEOUT) {
        Ok(status @ (401 | 502..=504)) => {
            transcript.fail("vault", &format!("{url} responds with HTTP {status}"))
        }
        Ok(status) => transcript
            .pass("vault", &format!("{url} accepts the connection (HTTP {status} for /health)")),
        Err(why) => {
            transcript.fail("vault", &format!("{why}; check its address and our certificate"))
        }
    }
}

/// Whether the sites connect to this acquirer's address too, so that it is no sandbox.
fn is_used_by_sites(trial: &Trial<'_>, link: &CardTrial) -> bool {
    let urls = trial.config.channels.iter().flat_map(|channel| &channel.access);
    urls.filter_map(|url| AccessUrl::parse_stream(url)).any(|it| link.addresses().contains(&it))
}

/// Reports the sites' links to the acquirer. Returns `false` only if none can be connected.
fn report_sites(trial: &Trial<'_>, transcript: &mut Transcript<'_>) -> bool {
    let mut may_be_connected = false;
    for (site, status) in sites::query_all::<Status>(trial.config, "/status") {
        let link = match status {
            Ok(status) => match status.channels.iter().find(|it| it.number == trial.channel.id) {
                Some(channel) if channel.up => Ok(()),
                Some(_) => Err(format!("site {site} is not connected; its log messages say why")),
                None => Err(format!("site {site} runs without this channel; restart it")),
            },
            Err(ClientError::Unreachable { source, .. })
                if source.kind() == ErrorKind::ConnectionRefused =>
            {
                continue;
            }
            Err(error) => Err(format!("cannot tell whether site {site} runs: {error}")),
        };
        may_be_connected = true;
        transcript.report("link", link, &format!("site {site} is connected"));
    }
    may_be_connected
}

fn check_host(trial: &Trial<'_>, link: &CardTrial, at: usize, transcript: &mut Transcript<'_>) {
    let access = &link.addresses()[at];
    let session = link.session(at, trial.time_left().min(2 * TIMEOUT));
    let session = session.map_err(|why| format!("no session at {access}: {why}"));
    let check = if link.signs_on() { "sign-on" } else { "address" };
    let echo = transcript.report(check, session, &format!("accepted at {access}"));
    if !link.signs_on() {
        transcript.skip("sign-on", "the ISO 8583 profile does not define this message");
    }
    match echo {
        Some(Some(Ok(()))) => transcript.pass("echo", &format!("accepted at {access}")),
        Some(Some(Err(why))) => transcript.fail("echo", &why),
        Some(None) => transcript.skip("echo", "the ISO 8583 profile does not define this message"),
        None => {}
    }
}
