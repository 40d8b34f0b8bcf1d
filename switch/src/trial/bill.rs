//! Downloads and parses the latest bill that is due, and keeps nothing of it.

use super::https::Provider;
use super::transcript::Transcript;
use super::{Keys, Trial};
use crate::bills::{last_due, unpacked_sha1};
use crate::channel::alipay::sellers::seller_of;
use crate::channel::bill::{Expected, Layout, NoBill};
use crate::config::{AccessUrl, ChannelSection};
use crate::link::https::bill::download;
use books::Day;
use std::io::Write;
use std::sync::mpsc;

pub(super) fn check(
    trial: &Trial<'_>,
    provider: &Provider,
    access: &AccessUrl,
    transcript: &mut Transcript<'_>,
) {
    let Some(layout) = Layout::of(&trial.channel.kind) else {
        return transcript.skip("bill", "this provider has no bills");
    };
    if provider.adapter.product().is_global() {
        return transcript.skip("bill", "the bills of global accounts are not downloaded");
    }
    let (day, mut channel) = (last_due(trial.started_ms), trial.channel.clone());
    // The address that is known to work goes first.
    channel.access.sort_by_key(|url| AccessUrl::parse(url).as_ref() != Some(access));
    // A large bill must not exceed the time limit.
    let ((sender, receiver), copy) = (mpsc::channel(), provider.clone());
    let grant = trial.grant.clone();
    let signer = if grant.is_empty() { provider.signer.as_str() } else { trial.account }.to_owned();
    // A site never parses a bill: see `bills::runner`.
    let layout = (!matches!(trial.keys, Keys::Running(_))).then_some(layout);
    let finding = if layout.is_some() { "is readable" } else { "can be downloaded" };
    std::thread::spawn(move || sender.send(read(&copy, &signer, &grant, &channel, layout, day)));
    match receiver.recv_timeout(trial.time_left()) {
        Ok(Ok(())) => transcript.pass("bill", &format!("the bill of {day} {finding}")),
        Ok(Err(NoBill::Absent)) => {
            transcript.skip("bill", &format!("the provider has no bill of {day}"))
        }
        Ok(Err(NoBill::Unfinished)) => {
            transcript.skip("bill", &format!("the bill of {day} is not ready"))
        }
        Ok(Err(NoBill::Rejected(why))) => {
            let why = provider.client.redactor().redact(&why);
            transcript.fail("bill", &format!("{day}: {why}"));
        }
        Err(_) => {
            transcript.fail("bill", &format!("{day}: not read in time; use `payswitch reconcile`"))
        }
    }
}

fn read(
    provider: &Provider,
    signer: &str,
    grant: &str,
    channel: &ChannelSection,
    layout: Option<&Layout>,
    day: Day,
) -> Result<(), NoBill> {
    let fetch = |sink: &mut dyn Write| {
        download(&provider.client, channel, &*provider.adapter, signer, grant, day, sink)
    };
    let Some(layout) = layout else { return fetch(&mut std::io::sink()).map(drop) };
    let io_error = |error: std::io::Error| NoBill::Rejected(format!("temporary file: {error}"));
    let mut file = tempfile::tempfile().map_err(io_error)?;
    let sha1 = fetch(&mut file)?;
    let holders = provider.adapter.bills().map(|it| it.holders()).unwrap_or_default();
    let holder = holders.iter().find(|holder| holder.signers.iter().any(|it| it == signer));
    let account = holder.map_or(seller_of(signer).unwrap_or(signer), |it| it.name.as_str());
    let expected = Expected { account, day, is_delivered: true };
    layout.read(&mut file, &expected, &mut |_| {}).map_err(|error| {
        // The cause is left out, because it quotes the bill.
        let line = error.line.map(|line| format!(" at line {line}")).unwrap_or_default();
        NoBill::Rejected(format!("it is rejected{line}; `payswitch reconcile` shows why"))
    })?;
    match sha1 {
        Some(sha1) if unpacked_sha1(&file).map_err(io_error)? != sha1 => Err(NoBill::Rejected(
            "its SHA-1 differs from the one that the provider announced".to_owned(),
        )),
        _ => Ok(()),
    }
}
