//! `admin status` on a terminal: the verdict, a few totals, and the details of whatever is unusual.

use crate::admin::api::{ChannelStatus, ReachStatus, ShardStatus, SiteState, Status};
use crate::cli::admin::{certificate, reach, risk, show};
use crate::metrics::alarms::Alarm;
use jiff::SignedDuration;
use jiff::tz::{TimeZone, offset};

/// Alarms that mean that payments fail, as in the console's `verdict.js`.
const FAILING: [Alarm; 2] = [Alarm::ShardWithoutLeader, Alarm::NotSent];
/// A channel's load is shown once it reaches this percentage of its limit.
const BUSY_PERCENT: u32 = 80;
/// The most open circuit breakers to list for each channel.
const BREAKERS_MAX: usize = 3;

pub(in crate::cli::admin) fn text(status: &Status) -> String {
    let mut text = format!("{}\n{}\n", verdict(status), super::alarms(status));
    text += &(super::restore_steps(status) + &super::limited_merchants(status));
    text += &(sites(status) + &figures(status));
    text.extend((!is_witness(status)).then(|| channels(status)));
    text.extend(status.channels.iter().filter_map(maintenance));
    text += &super::routes(status);
    let rejected = status.certificates.iter().filter(|it| !it.rejected.is_empty());
    // An approaching expiry is among the alarms.
    text += &certificate::certificates(&Vec::from_iter(rejected.cloned()));
    text + "\nAdd --all for every link, shard, channel and certificate.\n"
}

/// Says whether payments work. A site that is not ready may be cut off, so it reports only itself.
fn verdict(status: &Status) -> String {
    let (site, mut alarms) = (status.site, status.alarms.iter());
    if !status.ready {
        format!("Site {site} is not ready for payments: {}.", status.reason)
    } else if alarms.any(|alarm| FAILING.iter().any(|it| it.row().name == alarm.name)) {
        "Payments are failing.".to_owned()
    } else if is_witness(status) {
        format!("Site {site} is a working witness. Ask another site about payments.")
    } else if !status.channels.iter().any(is_available) {
        format!("Site {site} has no available channel.")
    } else if !status.unserved.is_empty() {
        let lost = status.unserved.iter().map(|it| match &it.wallet {
            Some(wallet) => format!("{wallet} ({})", it.methods.join(", ")),
            None => it.methods.join(", "),
        });
        format!("Some payments have no channel: {}.", Vec::from_iter(lost).join("; "))
    } else if status.alarms.is_empty() && !status.drained.is_empty() {
        let sites = Vec::from_iter(status.drained.iter().map(u16::to_string)).join(", ");
        format!("Payments are operational, but site {sites} is drained.")
    } else if status.alarms.is_empty() {
        "Payments are operational.".to_owned()
    } else {
        "Payments are operational, but check the alarms.".to_owned()
    }
}

fn is_available(channel: &ChannelStatus) -> bool {
    channel.up && channel.drained.is_none() && !channel.unrouted && channel.misfit.is_empty()
}

/// A witness connects to no channel.
fn is_witness(status: &Status) -> bool {
    status.sites.iter().any(|it| it.site == status.site && it.state == SiteState::Witness)
}

fn sites(status: &Status) -> String {
    let lines = status.sites.iter().map(|site| super::site_line(site, &status.shards));
    let mut text = String::from_iter(lines) + "\n";
    if status.sites.iter().any(|it| it.state != SiteState::NoMember && it.lag_s != Some(0)) {
        text += &super::lags(status);
    }
    let is_impaired = |from: &ReachStatus| {
        from.gateways_missing
            || !from.unreachable_channels.is_empty()
            || from.links.iter().any(|it| !it.up || it.via.is_some() || it.cause.is_some())
    };
    if status.reach.iter().any(is_impaired) {
        text += &reach::text(status);
    }
    text
}

fn figures(status: &Status) -> String {
    let sum = |of: fn(&ShardStatus) -> u64| status.shards.iter().map(of).sum::<u64>();
    let delayed = match sum(|it| it.delayed) {
        0 => String::new(),
        count => format!("{count} delayed and "),
    };
    let mut text = format!(
        "At site {} (version {}, up {} s, {} MiB free):\n\
         payments: {} open, {} manual, {delayed}{} in doubt in the shards that it leads\n\
         events: {} queued, the oldest for {} s, {} abandoned\n",
        status.site,
        status.version,
        status.uptime_s,
        status.log.disk_free_bytes >> 20,
        sum(|it| it.open),
        sum(|it| it.manual),
        sum(|it| it.in_doubt.saturating_sub(it.unpaid)),
        sum(|it| it.events),
        status.shards.iter().map(|it| it.events_age_s).max().unwrap_or(0),
        sum(|it| it.events_given_up),
    );
    text.extend(status.books.as_ref().map(|books| match books.state.as_str() {
        "current" => "books: current\n".to_owned(),
        _ => super::books(books),
    }));
    text.extend(status.risk.iter().filter(|it| !it.differs_at.is_empty()).map(risk::status_line));
    text.extend(super::lost_messages(status).into_iter().chain(super::http_shed(status)));
    text.extend(status.level.text.lines().map(|line| format!("{line}\n")));
    text
}

fn channels(status: &Status) -> String {
    let all = &status.channels;
    let up = all.iter().filter(|it| it.up).count();
    let drained = match all.iter().filter(|it| it.drained.is_some()).count() {
        0 => String::new(),
        count => format!(", {count} drained"),
    };
    let lost: u64 = all.iter().map(|it| it.no_response).sum();
    let mut text =
        format!("channels: {up} of {} up{drained}, {lost} requests got no response\n", all.len());
    for channel in all {
        if !channel.up {
            text += &format!("channel {} ({}) is down\n", channel.number, channel.name);
        }
        if let percent @ 1.. = channel.failing_percent {
            text += &format!("channel {} fails up to {percent}% of charges\n", channel.number);
        }
        text.extend(channel.breakers.as_ref().map(|it| it.text(channel.number, BREAKERS_MAX)));
        text.extend(super::key_notes(channel));
        let load = channel.load.as_ref();
        if load.is_some_and(|it| it.full || it.percent >= BUSY_PERCENT || it.is_throttled()) {
            text.extend(super::load(channel));
        }
    }
    text
}

/// Shows only the first window, as nightly ones would fill the screen. Times are Beijing time.
fn maintenance(channel: &ChannelStatus) -> Option<String> {
    let (first, later) = channel.maintenance.split_first()?;
    let (since_ms, until_ms) = (first.since_ms, first.until_ms?);
    let time = |ms| show::time_in(ms, TimeZone::fixed(offset(8)));
    let length = SignedDuration::from_secs((until_ms.saturating_sub(since_ms) / 1000) as i64);
    let state = match channel.in_maintenance {
        true => format!("is in maintenance until {}", time(until_ms)),
        false => format!("has maintenance at {} for {length:#}", time(since_ms)),
    };
    let more = if later.is_empty() { String::new() } else { format!(" (+{} more)", later.len()) };
    Some(format!("channel {} {state}{more}\n", channel.number))
}

#[cfg(test)]
mod tests;
