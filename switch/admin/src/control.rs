//! The admin server's interface to the running node. The runtime implements [`Control`], and tests
//! use a fake.

use crate::api::Status;
use crate::auth::AuthControl;
use crate::cluster::ClusterControl;
use crate::config::SiteConfig;
use crate::engine::input::AdminCommand;
use crate::engine::settings::{Owner, Settings};
use crate::engine::{AdminError, Rejection};
use crate::finance::FinanceControl;
use crate::merchants::MerchantControl;
use crate::metrics::Metrics;
use crate::payments::PaymentControl;
use protocol::id::ShortText;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The running node, as operators see it. No method may block, because the server has one thread.
/// Methods that need a worker return an [`Answer`]. Each feature declares its own part, and the
/// methods here serve several.
pub trait Control:
    AuthControl
    + MerchantControl
    + PaymentControl
    + FinanceControl
    + ClusterControl
    + Send
    + Sync
    + 'static
{
    /// The `[[sites]]` in use, if a reload has changed them.
    fn reloaded_sites(&self) -> Option<Arc<[SiteConfig]>> {
        None
    }

    /// The site's state.
    fn status(&self) -> Status;

    /// The site's metrics.
    fn metrics(&self) -> &Metrics;

    /// An owner's settings, as this site knows them.
    fn settings(&self, owner: Owner) -> Answer<Settings>;

    /// Checks that this site leads the owner's shard.
    ///
    /// # Errors
    /// Another site does, or none.
    fn check_leads(&self, owner: Owner) -> Result<(), ControlError>;

    /// Executes a command through the log. The answer describes the effect and comes when the
    /// command's record is durable.
    fn command(&self, operator: ShortText, command: AdminCommand) -> Answer<String>;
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

impl From<AdminError> for ControlError {
    fn from(why: AdminError) -> Self {
        match why {
            AdminError::NotLeader => Self::NoLeader,
            AdminError::Rejected(why) => Self::Rejected(why),
        }
    }
}
