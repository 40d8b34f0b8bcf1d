//! `loadgen channel` with `kind = "qfpay"`: QFPay's OpenAPI, as merchants and payers see it.
//!
//! Written from the protocol's reference alone, and shares no code with the switch's adapter.
//! `provider` authenticates and meters, `transaction` decides, and `view` builds responses. The
//! common code in `web` does the rest.

mod code;
mod create;
mod provider;
#[cfg(test)]
mod tests;
mod transaction;
mod view;

use super::web::entry::{Entry, Op};
use super::web::provider::Provider;
use super::web::{self, Kind};
use clap::{Args, ValueEnum};
use loadgen_common::Failure;
use provider::QfPay;
use serde::de::IgnoredAny;
use std::path::Path;

/// QFPay's entry in the table of providers.
pub const KIND: Kind = Kind {
    name: QfPay::NAME,
    create: create::create,
    serve: web::serve::<QfPay>,
    ca: create::CA,
    channels: create::DRILL_CHANNELS,
    cut_off_ms: 0,
    accounts: create::drill_accounts,
};

/// The milder reading of a fact that QFPay's documents leave open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MildReading {
    /// Abandoned barcodes and expired orders become closed, instead of staying pending.
    Closes,
    /// A refund needs an ID that was never used, instead of one that no refund of the month has.
    UniqueIds,
    /// Queries do not lag, and an ID finds every month.
    FindsAll,
    /// Requests expire after two minutes, and cancelling an unknown ID blocks it.
    Fences,
    /// `notify_url` overrides the registered URL.
    NotifyUrl,
}

/// The options that only the simulated QFPay has.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(next_help_heading = "QFPay only")]
pub(crate) struct QfPayFaults {
    /// The milder reading of facts that its documents leave open.
    #[arg(long, value_name = "READING,...", value_delimiter = ',')]
    qfpay: Vec<MildReading>,
}

/// Calls `apply` with the ID in each cancellation that the ledger in `dir` has. No merchant may
/// send one, because it can return a paid order's money.
pub fn cancellations(dir: &Path, mut apply: impl FnMut(&str)) -> Result<(), Failure> {
    let each = |entry: Entry<IgnoredAny>| {
        if entry.did == Op::Forbidden {
            apply(&entry.out_trade_no);
        }
    };
    web::ledger::lines(dir, KIND.name, each).map(drop)
}
