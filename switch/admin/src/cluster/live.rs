//! Data that the console shows beside `/status`: the last 15 minutes, the start time of each alarm,
//! and recent events. The site samples once a second even when no page is open, so a page that is
//! opened after an incident still shows it.

mod polls;

use super::alarms::{self, ActiveAlarm, DecisionFilter, Readings};
use crate::api::{RaisedAlarm, SiteState, Status};
use crate::clock;
use crate::control::Control;
use crate::metrics::alarms::Alarm;
use crate::metrics::{Histogram, Reading};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Seconds between two readings that are kept.
const STEP_S: u64 = 5;
const STEPS_PER_MINUTE: usize = 60 / STEP_S as usize;
/// The time span of the charts, in readings.
const CHART_STEPS: usize = 15 * STEPS_PER_MINUTE;
/// The approval rate of the last five minutes is compared with that of the hour before.
const RECENT_STEPS: usize = 5 * STEPS_PER_MINUTE;
pub(super) const RECENT_S: u64 = RECENT_STEPS as u64 * STEP_S;
const READINGS_MAX: usize = RECENT_STEPS + 60 * STEPS_PER_MINUTE;
const EVENTS_MAX: usize = 20;

/// Samples a site's state and keeps its recent history.
pub(crate) struct Monitor {
    control: Arc<dyn Control>,
    /// The address that serves the console.
    listen: SocketAddr,
    state: Mutex<MonitorState>,
    pub(super) polls: polls::Polls,
}

#[derive(Default)]
struct MonitorState {
    /// Readings with their Unix second, the newest last.
    readings: VecDeque<(u64, Reading)>,
    /// By sentence and subject: when each alarm was raised, and whether it has been logged.
    raised: BTreeMap<(Alarm, String, String), (u64, bool)>,
    /// Recent events, oldest first.
    events: VecDeque<Event>,
    decided: DecisionFilter,
    leaders: Vec<u16>,
    drained: bool,
    unreachable: Vec<u16>,
    reloads: u64,
}

/// An entry in the page's list of recent events.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Event {
    at_ms: u64,
    text: String,
    /// The other site that the text names; `null`: the event is about the reporting site.
    peer: Option<u16>,
}

/// The change in the counters between two readings.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Step {
    at_s: u64,
    seconds: u64,
    #[serde(rename = "answers")]
    responses: u64,
    #[serde(rename = "refusals")]
    rejections: u64,
    /// Latency histogram, as pairs of an upper bound in microseconds and a count of payments.
    times: Vec<u64>,
}

/// Finished attempts at a channel, as pairs of approved and total.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Approvals {
    pub(super) channel: String,
    pub(super) recent: (u64, u64),
    pub(super) hour_before: (u64, u64),
}

/// A site's part of the page.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Sample {
    listen: SocketAddr,
    pub(super) status: Status,
    steps: Vec<Step>,
    #[serde(rename = "most_refused")]
    most_rejected: Option<&'static str>,
    pub(super) approvals: Vec<Approvals>,
    events: Vec<Event>,
}

impl Monitor {
    pub(crate) fn new(control: Arc<dyn Control>, listen: SocketAddr) -> Arc<Self> {
        let uptime_ms = control.status().uptime_s * 1000;
        let live = Self { control, listen, state: Mutex::default(), polls: Default::default() };
        live.add_event_at(now_ms().saturating_sub(uptime_ms), "started".to_owned());
        live.state().readings.push_back((now_ms() / 1000, live.control.metrics().read()));
        Arc::new(live)
    }

    /// Samples once a second, forever.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            drop(self.status());
            self.state().add_reading(now_ms() / 1000, self.control.metrics().read());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// The site's status, with its raised alarms.
    pub(crate) fn status(&self) -> Status {
        let mut status = self.control.status();
        let (metrics, now) = (self.control.metrics(), self.control.metrics().read());
        let mut state = self.state();
        let past = Readings {
            now: &now,
            minute_ago: state.ago(STEPS_PER_MINUTE),
            five_minutes_ago: state.ago(RECENT_STEPS),
            ten_minutes_ago: state.ago(10 * STEPS_PER_MINUTE),
            hour_before: state.ago(READINGS_MAX),
        };
        let mut raised = alarms::evaluate(&status, metrics, &past);
        state.decided.clear(&mut raised, &now);
        let mut known = std::mem::take(&mut state.raised);
        // The map sorts the alarms in their table's order, with the most urgent first.
        let mut alarms = BTreeMap::new();
        for raised in raised {
            let alarm = raised.alarm;
            let key = (alarm, raised.sentence.clone(), raised.subject.clone());
            let (since_ms, was_logged) = known.remove(&key).unwrap_or_else(|| (now_ms(), false));
            let row = alarm.row();
            let command = row.command_at(self.listen);
            let fires = was_logged || now_ms() >= since_ms + u64::from(row.for_s) * 1_000;
            if fires && !was_logged {
                let detail = Some(raised.detail.as_str()).filter(|it| !it.is_empty());
                tracing::warn!(alert = row.name, detail, first = command.as_str(), "{}", key.1);
            }
            state.raised.insert(key.clone(), (since_ms, fires));
            if fires || alarm.is_shown_at_once() {
                alarms.insert(key, RaisedAlarm { command, ..raised.since(since_ms) });
            }
        }
        status.alarms = alarms.into_values().collect();
        alarms::limit_accounts(&mut status.alarms);
        state.record_changes(&status, now.reloads);
        status
    }

    /// The site's sample, with the retained steps after the Unix second `since`.
    pub(super) fn sample(&self, since: u64) -> Sample {
        let status = self.status();
        let state = self.state();
        let readings = &state.readings;
        let from = readings.len().saturating_sub(CHART_STEPS + 1);
        let pairs = readings.iter().skip(from).zip(readings.iter().skip(from + 1));
        let steps = pairs.filter(|(_, (at, _))| *at > since).map(|(before, after)| {
            let ((began, before), (at_s, after)) = (before, after);
            Step {
                at_s: *at_s,
                seconds: at_s - began,
                responses: after.responses - before.responses,
                rejections: after.rejections() - before.rejections(),
                times: Histogram::between(&before.latencies, &after.latencies),
            }
        });
        let now = state.ago(0);
        let approvals = status.channels.iter().enumerate().map(|(at, channel)| Approvals {
            channel: channel.name.clone(),
            recent: now.approved(at, state.ago(RECENT_STEPS)),
            hour_before: state.ago(RECENT_STEPS).approved(at, state.ago(READINGS_MAX)),
        });
        Sample {
            listen: self.listen,
            steps: steps.collect(),
            most_rejected: now.most_rejected(state.ago(STEPS_PER_MINUTE)).map(|code| code.name()),
            approvals: approvals.collect(),
            events: state.events.iter().cloned().collect(),
            status,
        }
    }

    /// Records an event with the current time.
    pub(crate) fn add_event(&self, text: &str) {
        self.add_event_at(now_ms(), text.to_owned());
    }

    fn add_event_at(&self, at_ms: u64, text: String) {
        self.state().add_event(at_ms, text);
    }

    /// Ignores poisoning: a panic under the lock loses at most one sample.
    fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MonitorState {
    /// The reading from `steps` steps ago, or else the oldest one.
    fn ago(&self, steps: usize) -> &Reading {
        let at = self.readings.len().saturating_sub(1 + steps);
        &self.readings[at].1
    }

    fn add_reading(&mut self, at_s: u64, reading: Reading) {
        if self.readings.back().is_none_or(|(last, _)| at_s / STEP_S > last / STEP_S) {
            self.readings.push_back((at_s, reading));
        }
        if self.readings.len() > READINGS_MAX + 1 {
            self.readings.pop_front();
        }
    }

    fn add_event(&mut self, at_ms: u64, text: String) {
        self.push(Event { at_ms, text, peer: None });
    }

    fn add_peer_event(&mut self, at_ms: u64, peer: u16, text: &str) {
        self.push(Event { at_ms, text: format!("site {peer} {text}"), peer: Some(peer) });
    }

    fn push(&mut self, event: Event) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    /// Records events for changes at this site, and for sites that became unreachable or reachable.
    /// Other sites report their own changes.
    fn record_changes(&mut self, status: &Status, reloads: u64) {
        let (site, now_ms) = (status.site, now_ms());
        let leaders: Vec<_> = status.shards.iter().map(|shard| shard.leader).collect();
        let was = |at: usize| self.leaders.get(at).copied().unwrap_or(0);
        let taken =
            leaders.iter().enumerate().filter(|(at, now)| **now == site && was(*at) != site);
        let taken: Vec<_> = taken.map(|(at, _)| status.shards[at].shard.to_string()).collect();
        if !taken.is_empty() {
            self.add_event(now_ms, format!("leads shard {}", taken.join(", ")));
        }
        self.leaders = leaders;
        let drained = status.drained.contains(&site);
        if drained != std::mem::replace(&mut self.drained, drained) {
            let text = if drained {
                "is drained and hands over its shards"
            } else {
                "may lead shards again"
            };
            self.add_event(now_ms, text.to_owned());
        }
        if reloads != std::mem::replace(&mut self.reloads, reloads) {
            self.add_event(now_ms, "reloaded its certificates and keys".to_owned());
        }
        let down = status.sites.iter().filter(|other| other.state == SiteState::Unreachable);
        // Skip sites not seen since this one started: they may never have run.
        let down = down.filter(|other| other.unreachable_since_ms.is_some());
        let down: Vec<_> = down.map(|other| other.site).collect();
        let before = std::mem::replace(&mut self.unreachable, down.clone());
        for other in down.iter().filter(|other| !before.contains(other)) {
            self.add_peer_event(now_ms, *other, "became unreachable");
        }
        for other in before.iter().filter(|other| !down.contains(other)) {
            self.add_peer_event(now_ms, *other, "is reachable again");
        }
    }
}

impl ActiveAlarm {
    /// Converts the alarm for the API.
    pub(crate) fn since(self, since_ms: u64) -> RaisedAlarm {
        let Self { alarm, sentence, detail, labels, .. } = self;
        let row = alarm.row();
        let colon = if detail.is_empty() { "" } else { ": " };
        RaisedAlarm {
            name: row.name.to_owned(),
            severity: row.severity.name().to_owned(),
            text: format!("{sentence}{colon}{detail}"),
            since_ms,
            command: row.command.to_owned(),
            labels,
            detail,
        }
    }
}

fn now_ms() -> u64 {
    clock::now().wall_us / 1000
}
