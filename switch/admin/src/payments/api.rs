//! The request and response bodies for single payments.

mod actions;
mod doubt;
mod events;
mod lookup;
mod refunds;
mod story;

pub use actions::*;
pub use doubt::*;
pub use events::*;
pub use lookup::*;
pub use refunds::*;
pub use story::*;
