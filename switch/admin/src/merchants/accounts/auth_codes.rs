//! Exchanges a seller's `app_auth_code` for its token.
//!
//! A code works once at Alipay. Its token stays in memory for a while, so that a request which
//! fails afterwards can be corrected, and a second operator can send the same one.

use crate::channel::AccountCall;
use crate::channel::alipay::sellers::seller_of;
use crate::shared::Context;
use crate::shared::approvals::PROPOSAL_TTL;
use crate::shared::request::{ApiError, wait};
use protocol::id::MchId;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

const CODE_MAX: usize = 40;
const KEPT_MAX: usize = 1_000;

/// Recent exchanges, oldest first.
#[derive(Default)]
pub(crate) struct Exchanges(Mutex<VecDeque<Exchange>>);

struct Exchange {
    /// A used code must not connect another merchant to the seller.
    mch_id: MchId,
    code: String,
    token: String,
    at: Instant,
}

impl Exchanges {
    fn recent(&self) -> MutexGuard<'_, VecDeque<Exchange>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| it.at.elapsed() < PROPOSAL_TTL);
        all
    }

    fn find(&self, mch_id: MchId, code: &str) -> Option<String> {
        self.recent()
            .iter()
            .find(|it| it.mch_id == mch_id && it.code == code)
            .map(|it| it.token.clone())
    }

    fn insert(&self, exchange: Exchange) {
        let mut all = self.recent();
        if all.len() == KEPT_MAX {
            all.pop_front();
        }
        all.push_back(exchange);
    }
}

/// The token that a request gives directly or as a code. It is not yet verified.
pub(crate) async fn token(
    site: &Context,
    mch_id: Option<MchId>,
    account: &str,
    token: Option<String>,
    code: Option<String>,
) -> Result<Option<String>, ApiError> {
    let Some(code) = code else { return Ok(token) };
    let invalid = |why| Err(ApiError::bad_request(format!("app_auth_code: {why}")));
    let (Some(mch_id), Some(_), None) = (mch_id, seller_of(account), token) else {
        return invalid(
            "requires a merchant and an account of the form APP_ID/SELLER_ID, and \
             cannot be combined with app_auth_token",
        );
    };
    if !(1..=CODE_MAX).contains(&code.len()) || !code.bytes().all(|it| it.is_ascii_alphanumeric()) {
        return invalid("expected 1 to 40 letters or digits");
    }
    if let Some(token) = site.exchanges.find(mch_id, &code) {
        return Ok(Some(token));
    }
    let call = AccountCall::ExchangeCode(code.clone());
    let token = wait(site.control.call_account(account, call)).await?;
    site.exchanges.insert(Exchange { mch_id, code, token: token.clone(), at: Instant::now() });
    Ok(Some(token))
}
