//! What the simulated wallets know about each payment, from their ledgers and request logs.

use super::WALLETS;
use loadgen_common::Failure;
use loadgen_common::outbound_id::OutboundId;
use loadgen_simulators::web::entry::{Entry, Op, State};
use loadgen_simulators::web::ledger;
use loadgen_simulators::web::quota::{self, Class, LoggedRequest};
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::path::Path;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WalletView {
    /// The number of the payment's charges, queries and closes, excluding its refunds' requests.
    pub(super) requests: u64,
    pub(super) throttled: u64,
    /// When a wallet first executed its charge.
    pub(super) charged_ms: Option<u64>,
    /// Whether the payer has paid, or will.
    pub(super) has_payer: bool,
    /// When its payer pays, if that is not at once.
    pub(super) confirmed_ms: Option<u64>,
}

/// The wallets' view of each payment, by the hash of its merchant and order ID.
pub(super) type Evidence = HashMap<[u8; 16], WalletView>;

pub(super) fn read(dir: &Path) -> Result<Evidence, Failure> {
    let mut all = Evidence::new();
    let charge = |id: &str| OutboundId::parse_text(id.as_bytes()).filter(|id| id.kind == b'P');
    for wallet in WALLETS {
        ledger::lines(dir, wallet.name, |entry: Entry<IgnoredAny>| {
            let later = entry.next.iter().find(|next| next.1 == State::Success).map(|next| next.0);
            let pays =
                entry.did == Op::Charge && (later.is_some() || entry.state == State::Success);
            if let Some(id) = charge(&entry.out_trade_no).filter(|_| pays) {
                let seen = all.entry(id.digest).or_default();
                (seen.has_payer, seen.confirmed_ms) = (true, seen.confirmed_ms.or(later));
            }
        })?;
        ledger::lines(dir, &quota::log_name(wallet.name), |request: LoggedRequest| {
            let Some(id) = charge(&request.id) else { return };
            let seen = all.entry(id.digest).or_default();
            seen.requests += 1;
            seen.throttled += u64::from(request.throttled);
            if request.class == Class::Charges && !request.throttled {
                seen.charged_ms.get_or_insert(request.at_ms);
            }
        })?;
    }
    Ok(all)
}
