//! Tests of follow-ups, the operations after a charge: refunds, captures and profit shares.

pub(super) mod captures;
mod external;
mod refunds;
pub(super) mod shares;
pub(super) mod staff_refunds;

use super::*;
