//! The request and response bodies for sessions and staff.

mod session;
mod staff;

pub use session::*;
pub use staff::*;
