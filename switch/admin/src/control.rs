//! The admin server's interface to the running node. The runtime implements [`Control`], and tests
//! use a fake.

use super::api::{
    Explain, GivenUpEvent, Hit, InDoubt, KekUsage, KnownChannel, MemberProgress, MerchantInUse,
    MerchantPage, Route, Status,
};
use super::backup::Positions;
use super::bills::BillStore;
use super::number::Sought;
use super::routing::RouteQuestion;
use crate::bookkeeper::View;
use crate::channel::AccountCall;
use crate::config::merchants::StatusSpec;
use crate::config::{RouteSection, SiteConfig};
use crate::engine::input::AdminCommand;
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Owner, Settings};
use crate::engine::{NotDone, Rejection};
use crate::metrics::Metrics;
use bytes::Bytes;
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use switch_worker::backup::RowQuery;
use tokio::sync::oneshot;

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

/// Which merchants are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantSearch {
    /// Part of the id, the name or an own account, in any case; may be empty.
    pub text: String,
    /// The text must match in full.
    pub exact: bool,
    /// Only those with this status.
    pub status: Option<StatusSpec>,
    /// Only those whose id follows this one.
    pub after: Option<MchId>,
    /// At most so many; from 1.
    pub limit: usize,
}

/// The running node, as operators see it. No method may block, because the server has one thread.
/// Methods that need a worker return an [`Answer`].
pub trait Control: Send + Sync + 'static {
    /// Checks that the site is ready for this work.
    ///
    /// # Errors
    /// The reason why it is not, in one line for people.
    fn ready(&self, work: Work) -> Result<(), String>;

    /// The `[[sites]]` in use, if a reload has changed them.
    fn reloaded_sites(&self) -> Option<Arc<[SiteConfig]>> {
        None
    }

    /// The site's state.
    fn status(&self) -> Status;

    /// The cluster's settings, and the time since this site last knew them to be current. It needs
    /// no worker, so staff can inspect a stalled site. `None`: the site is starting.
    fn cluster_settings(&self) -> Option<(Settings, Duration)>;

    /// The site's metrics.
    fn metrics(&self) -> &Metrics;

    /// The site's books, if it keeps them.
    fn books(&self) -> Option<View> {
        None
    }

    /// The site's reconciliation results.
    fn bill_store(&self) -> Option<Arc<dyn BillStore>> {
        None
    }

    /// How far the shards are applied and committed.
    fn backup_positions(&self) -> Answer<Positions>;

    /// The next chunk of final payments for a backup.
    fn backup_rows(&self, query: RowQuery) -> Answer<Bytes>;

    /// Appends the metrics as Prometheus text.
    fn render_metrics(&self, out: &mut String);

    /// A merchant as this site knows it.
    fn merchant(&self, mch_id: MchId) -> Answer<Merchant>;

    /// A merchant with its accounts and today's use, as this site knows it.
    fn merchant_in_use(&self, mch_id: MchId) -> Answer<MerchantInUse>;

    /// An owner's settings, as this site knows them.
    fn settings(&self, owner: Owner) -> Answer<Settings>;

    /// An owner's own account at a provider, as this site knows it; empty: none.
    fn own_account(&self, owner: Owner, service: ShortText) -> Answer<String>;

    /// The merchants that have this account as their own, up to `limit` from each shard.
    fn account_holders(
        &self,
        service: ShortText,
        account: &str,
        limit: usize,
    ) -> Answer<Vec<MchId>>;

    /// Identifies the newest restore or forced quorum; 0: there was none.
    fn newest_restore(&self) -> Answer<u64>;

    /// The settings of every owner that may have a proposed account, as this site knows them.
    fn settings_with_proposals(&self) -> Answer<Vec<(Owner, Settings)>>;

    /// Sends a request about an account to its provider.
    fn call_account(&self, account: &str, call: AccountCall) -> Answer<String>;

    /// Checks that this site leads the owner's shard.
    ///
    /// # Errors
    /// Another site does, or none.
    fn check_leads(&self, owner: Owner) -> Result<(), ControlError>;

    /// Up to `count` of a shard's merchants, in order of creation.
    fn merchant_entries(&self, shard: u16, first: usize, count: usize) -> Answer<Vec<Merchant>>;

    /// This site's key-encryption keys, starting with the one that wraps.
    fn kek_usage(&self) -> Answer<Vec<KekUsage>>;

    /// A page of merchants, as this site knows them.
    fn merchants(&self, search: MerchantSearch) -> Answer<MerchantPage>;

    /// The names of those merchants that this site knows; empty if one has none.
    fn merchant_names(&self, ids: Vec<MchId>) -> Answer<Vec<(MchId, String)>>;

    /// The refunded amounts of those payments that this site knows.
    fn refunded(&self, ids: Vec<TransactionId>) -> Answer<Vec<(TransactionId, i64)>>;

    /// Executes a command through the log. The answer describes the effect and comes when the
    /// command's record is durable.
    fn command(&self, operator: ShortText, command: AdminCommand) -> Answer<String>;

    /// The error to answer with if the request belongs to the site that leads the merchant's shard.
    fn led_elsewhere(&self, mch_id: MchId) -> Option<ControlError>;

    /// Transfers a shard's leadership to another site. The answer comes when the transfer has
    /// started.
    fn transfer(&self, shard: u16, site: u16) -> Answer<String>;

    /// Keeps a site from leading any shard, or lets it lead again.
    fn drain(&self, operator: ShortText, site: u8, drained: bool) -> Answer<String>;

    /// Raises the format level. The answer comes when shard 0 has the new level, or says why the
    /// level cannot be raised.
    fn raise_level(&self, operator: ShortText) -> Answer<String>;

    /// Asks a channel about everything that is open there in the shards led here.
    fn ask_channel(&self, operator: ShortText, channel: u16) -> Answer<String>;

    /// Takes the next step towards adding a site to a shard's members, or removing it.
    fn seek_member(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> Answer<MemberProgress>;

    /// Payments that are in doubt or wait for an operator, oldest first, at most `limit`, of
    /// `only` these shards or of all. For shards led elsewhere, the list shows this site's possibly
    /// stale state.
    fn in_doubt(&self, only: Option<BTreeSet<u16>>, limit: usize) -> Answer<Vec<InDoubt>>;

    /// Events whose delivery was given up, newest first, of one merchant or of all. The rest is as
    /// for [`Self::in_doubt`].
    fn given_up_events(
        &self,
        mch_id: Option<MchId>,
        only: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> Answer<Vec<GivenUpEvent>>;

    /// The delivery of a merchant's events. Only the leader knows attempts and retries.
    fn webhook_state(&self, mch_id: MchId) -> Answer<crate::engine::WebhookState>;

    /// The payments that have a number, newest first, without those that only the books find. The
    /// rest is as for [`Self::in_doubt`].
    fn find(&self, sought: Sought, only: Option<BTreeSet<u16>>, limit: usize) -> Answer<Vec<Hit>>;

    /// The channels that the log knows or this site has, by number, and what is open there.
    fn channels(&self) -> Answer<Vec<KnownChannel>>;

    /// The rules in use, and last the default route.
    fn rules(&self) -> Vec<RouteSection>;

    /// Where a payment would go now.
    fn route(&self, question: RouteQuestion) -> Answer<Route>;

    /// The story and time line of a payment as this site knows it, whoever leads its shard.
    fn explain(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> Answer<Explain>;
}

/// An answer that comes later. A dropped sender means that the node stops.
pub type Answer<T> = oneshot::Receiver<Result<T, ControlError>>;

/// Why the node did not execute a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// No such merchant or payment.
    #[error("not found")]
    NotFound,
    /// Another site leads the shard; ask there.
    #[error("site {leader} leads this shard; send the request there")]
    NotLeader {
        /// The site.
        leader: u16,
    },
    /// The shard has no leader at present, or its leader has just changed.
    #[error("the shard has no leader; retry when a majority of sites is up")]
    NoLeader,
    /// The worker's inbox is full.
    #[error("the site is overloaded; retry later")]
    Busy,
    /// The request has failed; the text says why.
    #[error("{0}")]
    Refused(String),
    /// The command is rejected.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

impl From<NotDone> for ControlError {
    fn from(why: NotDone) -> Self {
        match why {
            NotDone::Moved => Self::NoLeader,
            NotDone::Refused(why) => Self::Rejected(why),
        }
    }
}
