//! Charges under an agreement. Its number can be charged again under every new order ID.

use super::call::Pay;
use super::code::{Refusal, business};
use super::service::{Alipay, Done};
use crate::web::frame::Exchange;
use serde::Deserialize;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Agreement {
    /// `APP_ID`, or `APP_ID/SELLER_ID`.
    account: String,
    number: String,
    #[serde(default)]
    suspended: bool,
    /// The largest charge, fen.
    single_max: Option<i64>,
}

impl Alipay {
    /// `alipay.trade.pay` with `agreement_params`.
    pub(super) fn withhold(&mut self, pay: &Pay, exchange: &Exchange) -> Result<Done, Refusal> {
        let mut signed = self.keys.agreements.iter().filter(|it| it.account == pay.app_id);
        match signed.find(|it| it.number == pay.agreement_no) {
            None => Err(business("ACQ.AGREEMENT_NOT_EXIST", "用户协议不存在")),
            Some(it) if it.suspended => {
                Err(business("ACQ.AGREEMENT_STATUS_NOT_NORMAL", "用户协议状态非NORMAL"))
            }
            Some(it) if it.single_max.is_some_and(|max| pay.total > max) => {
                Err(business("ACQ.CYCLE_PAY_SINGLE_FEE_EXCEED", "单笔金额超过签约时限制"))
            }
            Some(_) => self.pay(pay, exchange),
        }
    }
}
