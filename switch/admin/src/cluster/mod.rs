//! Operating the sites: health, alarms, channels, drains, membership, keys, backups and restores.
//!
//! Its commands concern sites, shards and channels, and not a single merchant or payment.

pub(crate) mod alarms;
pub(crate) mod api;
pub mod backup;
pub mod drain;
pub(crate) mod drift;
pub(crate) mod health;
pub(crate) mod kek;
pub(crate) mod live;
#[cfg(test)]
pub(crate) mod openapi;
pub(crate) mod restore;
pub(crate) mod routing;
pub(crate) mod shards;

pub use routing::RouteQuestion;

use crate::api::{KekUsage, KnownChannel, MemberProgress, RestorePlan, Route, Unclaimed};
use crate::config::RouteSection;
use crate::control::Answer;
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
    fn ready(&self, work: Work) -> Result<(), String>;

    /// Replaces the certificates of operators and tools that the status and metrics show.
    fn set_client_certificates(&self, _: Vec<crate::tls::Certificate>) {}

    /// Appends the metrics as Prometheus text.
    fn render_metrics(&self, out: &mut String);

    /// The channels that the log knows or this site has, by number, and what is open there.
    fn channels(&self) -> Answer<Vec<KnownChannel>>;

    /// The rules in use, and last the default route.
    fn rules(&self) -> Vec<RouteSection>;

    /// The channels that can take some payment of their rule, each after the rule's index.
    fn usable_routes(&self) -> Answer<Vec<(usize, u16)>>;

    /// Where a payment would go now.
    fn route(&self, question: RouteQuestion) -> Answer<Route>;

    /// Transfers a shard's leadership to another site. The answer comes when the transfer has
    /// started.
    fn transfer(&self, shard: u16, site: u16) -> Answer<String>;

    /// Keeps a site from leading any shard, or lets it lead again.
    fn drain(&self, operator: ShortText, site: u8, drained: bool) -> Answer<String>;

    /// Takes the next step towards adding a site to a shard's members, or removing it.
    fn seek_member(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> Answer<MemberProgress>;

    /// Takes the next step towards giving a shard's votes to these sites, a bit per ID.
    fn seek_voters(&self, operator: ShortText, shard: u16, voters: u64) -> Answer<MemberProgress>;

    /// Raises the format level. The answer comes when shard 0 has the new level, or says why the
    /// level cannot be raised.
    fn raise_level(&self, operator: ShortText) -> Answer<String>;

    /// The charges in a restore's list that no merchant was told about.
    fn unclaimed(&self) -> Answer<Unclaimed>;

    /// This site's key-encryption keys, starting with the one that wraps.
    fn kek_usage(&self) -> Answer<Vec<KekUsage>>;

    /// Up to `count` of a shard's merchants, in order of creation.
    fn merchant_entries(&self, shard: u16, first: usize, count: usize) -> Answer<Vec<Merchant>>;

    /// The lists that the open restore windows need.
    fn restore_plan(&self) -> Answer<RestorePlan>;

    /// Checks entries for an import, each with the merchant that it names. `former` has card
    /// accounts that merchants once had.
    fn check_lost(
        &self,
        channel: u16,
        rows: Vec<(LostEntry, Option<MchId>)>,
        former: BTreeSet<String>,
    ) -> Answer<Vec<Result<LostEntry, Rejection>>>;

    /// How far the shards are applied and committed.
    fn backup_positions(&self) -> Answer<Positions>;

    /// The next chunk of final payments for a backup.
    fn backup_rows(&self, query: RowQuery) -> Answer<Bytes>;
}

/// A kind of work that a site may be ready for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// New payments are taken here, or by the site that leads.
    Payments,
    /// Queries are answered.
    Queries,
    /// The worker runs, with or without a majority.
    Liveness,
}
