//! The drills that need code of their own: special traffic, configuration or checks.
//!
//! `catalogue` lists them, and `script` runs them against the test cluster.

pub(super) mod bad_days;
pub(super) mod cards;
pub(super) mod checkout;
pub(super) mod cities;
pub(super) mod degraded;
pub(super) mod lifecycle;
pub(super) mod open_payments;
pub(super) mod peak_day;
pub(super) mod qfpay;
pub(super) mod restore;
pub(super) mod risk;
pub(super) mod slow_providers;
pub(super) mod sm2;
pub(super) mod steady;
pub(super) mod two_acquirers;
pub(super) mod upgrade;
pub(super) mod wallet_down;
pub(super) mod wechat_global;
