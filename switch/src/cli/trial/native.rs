//! The checks of a native channel.

use super::transcript::Transcript;
use super::{TIMEOUT, Trial, text};
use crate::link::native::trial::connect_and_query;
use crate::tls;
use protocol::channel::{ChannelStatus, kind};

pub(super) fn check(trial: &Trial<'_>, transcript: &mut Transcript<'_>) {
    let load = || {
        let shown = tls::channel_client(&trial.channel).map_err(text)?;
        let cause = shown.certificate.to_string();
        shown.usable().ok_or(cause)
    };
    let certificate = trial.channel.cert.display().to_string();
    if let Some(client) = trial.load_keys(transcript, &certificate, load) {
        check_link(trial, client, transcript);
    }
    transcript.skip_rest(&["address", "query"]);
    transcript.skip("clock", "a native channel does not report its time");
}

fn check_link(trial: &Trial<'_>, client: quinn::ClientConfig, transcript: &mut Transcript<'_>) {
    let result = connect_and_query(&trial.channel, client, &trial.request(kind::QUERY), TIMEOUT);
    let result = result.map_err(|why| format!("cannot reach {why}"));
    let finding = format!("{} responds over QUIC", trial.channel.address);
    let Some(query) = transcript.report("address", result, &finding) else { return };
    match query {
        Some(Ok(ChannelStatus::NotFound)) => {
            transcript.pass("query", "a random order ID is not found, as expected")
        }
        Some(Ok(status)) => transcript.fail(
            "query",
            &format!("a random order ID should not exist, but is reported as {}", status.name()),
        ),
        Some(Err(why)) => transcript.fail("query", &why),
        None => transcript.skip("query", "the channel does not support queries"),
    }
}
