//! Recurring charges at the simulated Alipay. Each new order ID can charge an agreement again.

use super::call::Pay;
use super::error::{Rejection, business};
use super::provider::{Alipay, CallResult};
use crate::web::base::Exchange;
use serde::Deserialize;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Agreement {
    /// `APP_ID`, or `APP_ID/SELLER_ID`.
    account: String,
    number: String,
    #[serde(default)]
    suspended: bool,
    /// The largest charge, in fen.
    single_max: Option<i64>,
}

impl Alipay {
    /// `alipay.trade.pay` with `agreement_params`.
    pub(super) fn charge_agreement(
        &mut self,
        pay: &Pay,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejection> {
        let mut signed = self.keys.agreements.iter().filter(|it| it.account == pay.app_id);
        let configured = signed.find(|it| it.number == pay.agreement_no);
        let terms = configured.map(|it| (it.suspended, it.single_max, 0)).or_else(|| {
            let (at, it) = self.find_signed(&pay.app_id, &pay.agreement_no, exchange.now_ms)?;
            let is_in_force = !self.base.book.order(at).agreement_ended;
            is_in_force.then_some((
                false,
                Some(it.single_max),
                self.due_ms(at, it, &pay.out_trade_no),
            ))
        });
        match terms {
            None => Err(business("ACQ.AGREEMENT_NOT_EXIST", "用户协议不存在")),
            Some((.., due_ms)) if exchange.now_ms < due_ms => {
                Err(business("ACQ.CYCLE_PAY_DATE_NOT_MATCH", "扣款日期不在签约时的允许范围之内"))
            }
            Some((is_suspended, ..)) if is_suspended => {
                Err(business("ACQ.AGREEMENT_STATUS_NOT_NORMAL", "用户协议状态非NORMAL"))
            }
            Some((_, Some(max), _)) if pay.total > max => {
                Err(business("ACQ.CYCLE_PAY_SINGLE_FEE_EXCEED", "单笔金额超过签约时限制"))
            }
            Some(_) => self.pay(pay, exchange),
        }
    }
}
