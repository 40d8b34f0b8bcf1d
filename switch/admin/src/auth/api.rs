//! The feature's request and response bodies.

mod session;
mod staff;

pub use session::*;
pub use staff::*;
