//! The request and response bodies for managing merchants.

mod accounts;
mod agreements;
mod codes;
mod keys;
mod links;
mod merchant;
mod onboarding;
mod portal_link;
mod providers;
mod risk;
mod shops;
mod stores;
mod webhooks;

pub use accounts::*;
pub use agreements::*;
pub use codes::*;
pub use keys::*;
pub use links::*;
pub use merchant::*;
pub use onboarding::*;
pub use portal_link::*;
pub use providers::*;
pub use risk::*;
pub use shops::{RefundCommand, RefundOutcome, RefundableAmounts, ShopCommand};
pub use stores::*;
pub use webhooks::*;
