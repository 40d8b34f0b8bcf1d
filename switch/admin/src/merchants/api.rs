//! The request and response bodies for managing merchants.

mod accounts;
mod codes;
mod keys;
mod links;
mod merchant;
mod onboarding;
mod providers;
mod risk;
mod shops;
mod stores;
mod webhooks;

pub use accounts::*;
pub use codes::*;
pub use keys::*;
pub use links::*;
pub use merchant::*;
pub use onboarding::*;
pub use providers::*;
pub use risk::*;
pub use shops::{AgreementCommand, ShopCommand};
pub use stores::*;
pub use webhooks::*;
