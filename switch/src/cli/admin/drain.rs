//! `payswitch admin drain` and `undrain`: moves a site's shards to the others, and back.

use super::show::Screen;
use crate::admin::api::{DrainDone, DrainPlan, DrainRequest};
use crate::admin::client::Client;
use crate::cli::{Exit, Failure};
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct DrainArgs {
    /// Site ID.
    site: u16,
    /// Show what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy)]
pub(super) enum DrainAction {
    Drain { force: bool },
    Undrain { wait: bool },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    DrainArgs { site, dry_run }: DrainArgs,
    action: DrainAction,
) -> Result<(), Failure> {
    let (drained, waits, force) = match action {
        DrainAction::Drain { force } => (true, true, force),
        DrainAction::Undrain { wait } => (false, wait, false),
    };
    if dry_run {
        let force = if force { "&force=true" } else { "" };
        let path = format!("/v1/drain?site={site}&drained={drained}{force}");
        let plan: DrainPlan = client.get(&path)?;
        return match &plan.rejected {
            Some(why) => Err(Failure::new(Exit::Failed, why)),
            None => screen.show(&plan, |plan| lines([&plan.text], plan.warning.as_deref())),
        };
    }
    let path = format!("/v1/drain?wait={waits}");
    let response: DrainDone = client.post(&path, &DrainRequest { site, drained, force })?;
    screen.show(&response, |DrainDone { done, outcome, warning }| {
        let finished = outcome.iter().filter(|it| it.left == 0).map(|it| &it.text);
        lines([done].into_iter().chain(finished), warning.as_deref())
    })?;
    let unfinished = response.outcome.filter(|outcome| outcome.left > 0);
    unfinished.map_or(Ok(()), |outcome| Err(Failure::new(Exit::Failed, outcome.text)))
}

fn lines<'a>(lines: impl IntoIterator<Item = &'a String>, warning: Option<&str>) -> String {
    let lines = lines.into_iter().map(|line| format!("{line}\n"));
    lines.chain(warning.map(|text| format!("warning: {text}\n"))).collect()
}
