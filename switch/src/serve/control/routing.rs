//! Tracks the site's routing rules, and previews which channel a payment would use.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{NodeControl, rejected};
use crate::admin::api::{Route, RouteChannel, RoutesStatus, SiteState, Status, Unserved};
use crate::admin::cluster::RouteQuery;
use crate::admin::control::{ControlError, PendingReply};
use crate::config::{Config, RouteSection};
use crate::engine::Engine;
use crate::engine::routing::{Candidate, Choice, Routes, SkipReason};
use crate::metrics::Metrics;

/// The routes in use, as status and readiness need them.
#[derive(Clone, Default)]
pub(super) struct RoutesInUse {
    pub(super) status: RoutesStatus,
    /// The channels that new payments may go to.
    pub(super) channels: BTreeSet<u16>,
    /// The routing rules. The last is the default route.
    pub(super) rules: Arc<[RouteSection]>,
    table: Option<Arc<Routes>>,
}

impl RoutesInUse {
    pub(super) fn of(config: &Config, wait_for_restart: Vec<String>) -> Self {
        let rates = config.channel_rates().into_iter().map(|(id, rate)| format!("{id}={rate}"));
        let rates = Vec::from_iter(rates).join(",");
        let status = RoutesStatus { digest: config.routes_digest(), rates, wait_for_restart };
        let default =
            RouteSection { channels: config.default_route.clone(), ..RouteSection::default() };
        let rules = config.routes.iter().cloned().chain([default]).collect();
        Self {
            status,
            channels: config.routed_channels().collect(),
            rules,
            table: Some(config.routing().into()),
        }
    }

    /// Lists the wallets and methods without an available channel. A channel that another site can
    /// reach counts as available, because the leaders move there.
    pub(super) fn unserved(&self, status: &Status) -> Vec<Unserved> {
        let serves =
            |site| status.sites.iter().any(|it| it.site == site && it.state == SiteState::Serves);
        let others = || status.reach.iter().filter(|it| it.site != status.site && serves(it.site));
        let is_available = |id| {
            status.channels.iter().filter(|it| it.number == id && it.drained.is_none()).any(|it| {
                it.up && it.misfit.is_empty()
                    || others().any(|at| !at.unreachable_channels.contains(&it.name))
            })
        };
        let all = Vec::from_iter(self.table.iter().flat_map(|it| it.unserved(is_available)));
        let wallets = all.chunk_by(|a, b| a.0 == b.0).map(|group| Unserved {
            wallet: group[0].0.map(|it| it.to_string()),
            methods: group.iter().map(|it| it.1.to_owned()).collect(),
        });
        wallets.collect()
    }
}

impl NodeControl {
    /// Adopts the routes of a reloaded configuration.
    pub fn use_routes(&self, config: &Config, wait_for_restart: Vec<String>) {
        let fresh = RoutesInUse::of(config, wait_for_restart);
        if fresh.status.rates != self.routes().status.rates {
            let rates = Some(fresh.status.rates.as_str()).filter(|it| !it.is_empty());
            tracing::info!(
                "reload: charges_per_second by channel ID: {}",
                rates.unwrap_or("no limits")
            );
        }
        if let Ok(mut routes) = self.routes.lock() {
            *routes = fresh;
        }
    }

    pub(super) fn routes(&self) -> RoutesInUse {
        self.routes.lock().map(|routes| routes.clone()).unwrap_or_default()
    }

    /// Previews a payment's route. Only the shard's leader can, because its load, connections and
    /// routes decide.
    pub(super) fn preview_route(&self, query: RouteQuery) -> PendingReply<Route> {
        let shard = self.shard(&query.mch_id);
        if let Some(error) = self.not_leader(shard) {
            return rejected(error);
        }
        let (site, metrics) = (self.site, Arc::clone(self.metrics()));
        let (sender, receiver) = oneshot::channel();
        let read = move |engine: &Engine| {
            let choice = engine.route(&query.mch_id, &query.input());
            let route = choice.map(|choice| route(site, &choice, engine, &metrics));
            drop(sender.send(route.ok_or(ControlError::NotFound)));
        };
        if self.inspect(shard, read) { receiver } else { rejected(ControlError::Busy) }
    }
}

fn route(site: u16, choice: &Choice, engine: &Engine, metrics: &Metrics) -> Route {
    let channel = |it: &Candidate| RouteChannel {
        number: it.channel,
        name: metrics.channel(it.channel).map(|known| known.name.clone()).unwrap_or_default(),
        wallet: engine.wallet(it.channel).map(|wallet| wallet.to_string()),
        share: choice.share(it),
        why: it.skip_reason.map(|reason| SkipReason::NAMES[reason.index()].to_owned()),
        field: it.skip_reason.and_then(SkipReason::field).map(str::to_owned),
        breaker: it.skip_reason.and_then(SkipReason::trip).map(Into::into),
    };
    let rejection = (!choice.has_channel()).then(|| choice.rejection());
    Route {
        site,
        rule: choice.rule,
        channels: choice.candidates().iter().map(channel).collect(),
        rejected: rejection.map(|(code, _)| code.name().to_owned()),
        field: rejection.and_then(|(_, field)| field).map(str::to_owned),
    }
}
