//! The feature's request and response bodies.

mod bills;
mod statement;

pub use bills::*;
pub use statement::*;
