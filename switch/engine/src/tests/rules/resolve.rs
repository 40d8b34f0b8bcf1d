//! Tests of operations without a clear response: queries, late responses and decisions.

mod bulk;
mod deadlines;
mod decisions;
pub(super) mod delayed;
mod doubt;
mod endings;
mod isolation;
mod late;
mod missing;
mod overtaken;
pub(super) mod polls;
mod slow;
pub(super) mod throttled;
mod unsent;

use super::*;
