//! Drives an engine in the tests of this crate and of the crates that depend on it.
#![allow(clippy::disallowed_methods, clippy::print_stdout)] // Reason: a search reads its options and prints.
#![allow(missing_docs, clippy::new_without_default)] // Reason: these are test helpers.

pub mod driver;
pub mod frozen;
pub mod mix;
pub mod model;
pub mod providers;
pub mod random;
pub(crate) mod replicas;
pub mod search;

use crate::Engine;
use crate::merchant::{Merchant, MerchantStatus};
use driver::{World, merchant};

pub use model::history;
pub use random::Random;

/// Returns an engine with one PAID payment, whose merchant has since changed to `status`.
pub fn paid_with_status(status: MerchantStatus) -> Engine {
    let mut world = World::new();
    world.paid("A", 100);
    world.put_merchant(Merchant { status, ..merchant() });
    world.run_until_idle();
    world.replay(world.log.len())
}
