//! Code that all features share: request parsing, commands, settings, approvals and calls to other
//! sites.
//!
//! `Context` holds the features' state, and each feature changes only its own.

pub(crate) mod approvals;
pub(crate) mod command;
pub(crate) mod lists;
pub(crate) mod neighbours;
pub(crate) mod relay;
pub(crate) mod request;
pub(crate) mod settings;

use crate::auth::login::Logins;
use crate::auth::staff::Staff;
use crate::cluster::live::Monitor;
use crate::control::Control;
use crate::finance::books::Books;
use crate::finance::statement::ChannelKinds;
use crate::merchants::accounts::{self, auth_codes, receivers};
use crate::merchants::{agreements, shops};
use crate::payments::decisions::Proposals;
use crate::payments::external_refunds::ExternalRefundApprovals;
use crate::secret::Kek;
use axum::extract::{Extension, State};
use neighbours::Neighbours;
use protocol::id::ShortText;
use std::sync::{Arc, Mutex};

/// The state that the handlers share.
pub(crate) struct Context {
    pub(crate) control: Arc<dyn Control>,
    pub(crate) books: Books,
    pub(crate) live: Arc<Monitor>,
    pub(crate) neighbours: Neighbours,
    pub(crate) logins: Logins,
    pub(crate) returned_approvals: ExternalRefundApprovals,
    pub(crate) staff: Staff,
    /// The sites that never lead.
    pub(crate) witnesses: Vec<u64>,
    /// Held from the check of a site's drain to its commit, so that the next check sees it.
    pub(crate) draining: tokio::sync::Mutex<()>,
    pub(crate) channel_kinds: ChannelKinds,
    /// What reports call each channel's provider, by channel ID.
    pub(crate) channel_wallets: Vec<(u16, String)>,
    /// The channels whose payments are in their provider's own bills.
    pub(crate) billed_channels: Vec<u16>,
    pub(crate) csv_bills: Vec<crate::config::bills::BillSection>,
    pub(crate) kek: Arc<Kek>,
    pub(crate) key_rules: crate::merchants::keys::KeyConfig,
    pub(crate) checkout_url: Option<crate::config::checkout::CheckoutUrl>,
    pub(crate) checkout_appid: Option<String>,
    /// The time zone of a merchant that names none.
    pub(crate) utc_offset_min: i16,
    pub(crate) shop_rates: shops::RateLimiter,
    pub(crate) agreement_rates: agreements::Rates,
    /// Separate, so that staff and a merchant's billing run cannot use up each other's allowance.
    pub(crate) staff_agreement_rates: agreements::Rates,
    pub(crate) link_key: Option<std::path::PathBuf>,
    pub(crate) proposals: Mutex<Proposals>,
    pub(crate) policy_approvals: accounts::PolicyApprovals,
    pub(crate) receiver_approvals: receivers::ReceiverApprovals,
    pub(crate) exchanges: auth_codes::Exchanges,
}

pub(crate) type Site = State<Arc<Context>>;
/// The operator's name, for the routes that change something.
pub(crate) type Operator = Extension<ShortText>;
