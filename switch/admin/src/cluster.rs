//! Operating the sites: health, alarms, channels, drains, membership, keys, backups and restores.
//!
//! Its commands concern sites, shards and channels, and not a single merchant or payment.

pub(crate) mod alarms;
pub(crate) mod api;
pub mod backup;
pub(crate) mod drain;
pub(crate) mod drift;
pub(crate) mod health;
pub(crate) mod kek;
pub(crate) mod live;
#[cfg(test)]
pub(crate) mod openapi;
pub(crate) mod restore;
pub(crate) mod routing;
pub(crate) mod shards;

pub use routing::RouteQuery;

use crate::api::{KekUsage, KnownChannel, MemberProgress, RestorePlan, Route, Unclaimed};
use crate::config::RouteSection;
use crate::control::PendingReply;
use crate::engine::merchant::Merchant;
use crate::engine::{LostEntry, Rejection};
use backup::Positions;
use bytes::Bytes;
use protocol::id::{MchId, ShortText};
use std::collections::BTreeSet;
use switch_worker::backup::RowQuery;

/// What the cluster's routes need from the running node.
pub trait ClusterControl {
    /// Checks that the site is ready for this work.
    ///
    /// # Errors
    /// The reason why it is not, in one line for people.
    fn ready(&self, work: ReadyFor) -> Result<(), String>;

    /// Replaces the certificates of operators and tools that the status and metrics show.
    fn set_client_certificates(&self, _: Vec<crate::tls::Certificate>) {}

    /// Appends the metrics as Prometheus text.
    fn render_metrics(&self, out: &mut String);

    /// Lists the channels in the log or the configuration by ID, each with its open transactions.
    fn channels(&self) -> PendingReply<Vec<KnownChannel>>;

    /// The rules in use, and last the default route.
    fn rules(&self) -> Vec<RouteSection>;

    /// Returns (rule index, channel ID) for each channel that can take some payment of its rule.
    fn usable_routes(&self) -> PendingReply<Vec<(usize, u16)>>;

    /// Where a payment would go now.
    fn route(&self, query: RouteQuery) -> PendingReply<Route>;

    /// Transfers a shard's leadership to another site. Responds when the transfer has started.
    fn transfer(&self, shard: u16, site: u16) -> PendingReply<String>;

    /// Keeps a site from leading any shard, or lets it lead again.
    fn drain(&self, operator: ShortText, site: u8, drained: bool) -> PendingReply<String>;

    /// Takes the next step towards adding a site to a shard's members, or removing it.
    fn step_membership(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> PendingReply<MemberProgress>;

    /// Takes the next step towards making these sites, a bit mask of IDs, the voters of a shard.
    fn step_voters(
        &self,
        operator: ShortText,
        shard: u16,
        voters: u64,
    ) -> PendingReply<MemberProgress>;

    /// Raises the format level. Responds when shard 0 has the new level, or with the obstacle.
    fn raise_level(&self, operator: ShortText) -> PendingReply<String>;

    /// The charges in a restore's list that no merchant was told about.
    fn unclaimed(&self) -> PendingReply<Unclaimed>;

    /// This site's key-encryption keys, starting with the one that wraps.
    fn kek_usage(&self) -> PendingReply<Vec<KekUsage>>;

    /// Up to `count` of a shard's merchants, in order of creation.
    fn merchant_entries(
        &self,
        shard: u16,
        first: usize,
        count: usize,
    ) -> PendingReply<Vec<Merchant>>;

    /// The lists that the open restore windows need.
    fn restore_plan(&self) -> PendingReply<RestorePlan>;

    /// Checks entries for an import, each with the merchant that it names. `former` has card
    /// accounts that merchants once had.
    fn check_lost(
        &self,
        channel: u16,
        rows: Vec<(LostEntry, Option<MchId>)>,
        former: BTreeSet<String>,
    ) -> PendingReply<Vec<Result<LostEntry, Rejection>>>;

    /// How far the shards are applied and committed.
    fn backup_positions(&self) -> PendingReply<Positions>;

    /// The next chunk of final payments for a backup.
    fn backup_rows(&self, query: RowQuery) -> PendingReply<Bytes>;
}

/// A kind of work that a site may be ready for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyFor {
    /// New payments are taken here, or by the site that leads.
    Payments,
    /// Queries are served.
    Queries,
    /// The worker runs, with or without a majority.
    Liveness,
}
