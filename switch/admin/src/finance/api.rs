//! The request and response bodies for reconciliation and statements.

mod bills;
mod statement;

pub use bills::*;
pub use statement::*;
