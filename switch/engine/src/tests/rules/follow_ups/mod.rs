//! Refunds, captures and shares.

pub(super) mod captures;
mod external;
mod refunds;
pub(super) mod shares;
pub(super) mod staff_refunds;

use super::*;
