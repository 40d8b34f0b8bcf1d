//! WeChat Pay's error responses: HTTP status, code, and the number at the end of `Request-ID`,
//! which is often more precise than the code.

/// An error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    /// HTTP status.
    pub(super) status: u16,
    /// The machine-readable error code.
    pub(super) code: &'static str,
    /// The human-readable message.
    pub(super) message: &'static str,
    /// WeChat Pay's internal error number, or 0 if none is published.
    pub(super) number: u32,
}

const fn rejection(
    status: u16,
    code: &'static str,
    number: u32,
    message: &'static str,
) -> Rejection {
    Rejection { status, code, message, number }
}

pub(super) const PARAM_ERROR: Rejection = rejection(400, "PARAM_ERROR", 268_435_461, "参数错误");
pub(super) const INVALID_REQUEST: Rejection = rejection(400, "INVALID_REQUEST", 0, "无效请求");
/// An ID was reused with different parameters.
pub(super) const REENTRY: Rejection =
    rejection(400, "INVALID_REQUEST", 268_498_688, "请求重入时，参数与首次请求时不一致");
/// A barcode payment must be reversed, not closed.
pub(super) const MUST_BE_REVERSED: Rejection =
    rejection(400, "INVALID_REQUEST", 268_449_641, "付款码支付订单，请使用撤销接口");
pub(super) const APPID_MCHID_NOT_MATCH: Rejection =
    rejection(400, "APPID_MCHID_NOT_MATCH", 268_445_527, "appid和mch_id不匹配");
pub(super) const ORDER_PAID: Rejection = rejection(400, "ORDERPAID", 268_449_538, "该订单已支付");
pub(super) const ORDER_CLOSED: Rejection = rejection(400, "ORDER_CLOSED", 0, "订单已关闭");
pub(super) const ORDER_EXPIRED: Rejection =
    rejection(400, "ORDER_CLOSED", 268_447_914, "订单已过期");
pub(super) const NO_STATEMENT_EXIST: Rejection =
    rejection(400, "NO_STATEMENT_EXIST", 0, "请求的账单文件不存在");
pub(super) const STATEMENT_CREATING: Rejection =
    rejection(400, "STATEMENT_CREATING", 0, "请求的账单正在生成中");
pub(super) const SIGN_ERROR: Rejection = rejection(401, "SIGN_ERROR", 268_443_699, "签名错误");
pub(super) const NO_AUTH: Rejection = rejection(403, "NO_AUTH", 0, "受理关系不存在");
/// A partner sent a request without a sub-merchant.
pub(super) const PARTNER_WITHOUT_SUB: Rejection =
    rejection(400, "PARAM_ERROR", 268_435_461, "受理机构必须传入sub_mch_id");
pub(super) const REVOKED: Rejection = rejection(401, "SIGN_ERROR", 0, "商户证书已作废");
pub(super) const CERTIFICATE_EXPIRED: Rejection = rejection(401, "SIGN_ERROR", 0, "商户证书已过期");
pub(super) const NO_CERTIFICATES: Rejection =
    rejection(404, "RESOURCE_NOT_EXISTS", 0, "无可用的平台证书，请使用微信支付公钥");
pub(super) const ORDER_NOT_READY: Rejection =
    rejection(400, "ORDER_NOT_READY", 0, "订单处理中，暂时无法退款，请稍后再试");
/// A share came too early. The real code is unconfirmed, so this is the least helpful candidate.
pub(super) const TOO_EARLY: Rejection =
    rejection(400, "INVALID_REQUEST", 0, "订单处理中，请稍后重试");
pub(super) const RULE_LIMIT: Rejection =
    rejection(403, "RULE_LIMIT", 0, "分账金额超出最大分账比例");
/// The merchant has no money for a refund.
pub(super) const LOW_BALANCE: Rejection =
    rejection(403, "NOT_ENOUGH", 0, "基本账户余额不足，请充值后重新发起");
pub(super) const RATELIMIT_EXCEEDED: Rejection =
    rejection(429, "RATELIMIT_EXCEEDED", 268_447_840, "超过频率限制");
/// The documents list the code `OPENID_MISMATCH`, but merchants' logs show this.
pub(super) const OPENID_MISMATCH: Rejection =
    rejection(400, "PARAM_ERROR", 0, "appid和openid不匹配");
pub(super) const OUT_TRADE_NO_USED: Rejection =
    rejection(403, "OUT_TRADE_NO_USED", 268_498_688, "商户订单号重复");
pub(super) const TRADE_ERROR: Rejection = rejection(403, "TRADE_ERROR", 0, "交易错误");
pub(super) const NOT_ENOUGH: Rejection = rejection(403, "NOT_ENOUGH", 0, "余额不足");
pub(super) const ORDER_NOT_EXIST: Rejection =
    rejection(404, "ORDER_NOT_EXIST", 268_512_771, "订单不存在");
/// The order belongs to another sub-merchant.
pub(super) const ORDER_OF_ANOTHER: Rejection =
    rejection(404, "ORDER_NOT_EXIST", 268_447_843, "订单不存在");
pub(super) const RESOURCE_NOT_EXISTS: Rejection =
    rejection(404, "RESOURCE_NOT_EXISTS", 0, "退款单不存在");
pub(super) const FREQUENCY_LIMITED: Rejection =
    rejection(429, "FREQUENCY_LIMITED", 268_447_840, "频率超限");
pub(super) const SYSTEM_ERROR: Rejection = rejection(500, "SYSTEM_ERROR", 0, "系统错误");
pub(super) const BANK_ERROR: Rejection = rejection(500, "BANK_ERROR", 0, "银行系统异常");

/// An account called the API of the other kind of account. The real code is not known.
pub(super) const OTHER_API: Rejection = rejection(403, "NO_AUTH", 0, "商户无此接口权限");
pub(super) const AUTH_CODE_INVALID: Rejection =
    rejection(400, "AUTH_CODE_INVALID", 0, "付款码无效");
pub(super) const USER_PAYING: Rejection = rejection(400, "USERPAYING", 0, "用户支付中");
pub(super) const TRADE_OVERDUE: Rejection =
    rejection(400, "TRADE_OVERDUE", 0, "订单已超过退款期限");

pub(super) const CONTRACT_NOT_EXIST: Rejection =
    rejection(403, "CONTRACT_NOT_EXIST", 0, "签约协议不存在");
/// This or another charge of the contract is waiting.
pub(super) const ORDER_ACCEPTED: Rejection =
    rejection(403, "ORDER_ACCEPTED", 0, "扣款请求已受理，请勿重复发起");
pub(super) const NO_REMINDER: Rejection =
    rejection(400, "INVALID_REQUEST", 0, "未发送预扣费通知，或不在可扣费期内");
pub(super) const REMINDER_EXISTS: Rejection =
    rejection(400, "RESOURCE_ALREADY_EXISTS", 0, "已发送预扣费通知");
pub(super) const OUTSIDE_HOURS: Rejection = rejection(403, "RULELIMIT", 0, "不在可扣费时间段内");

/// A rejection, with details where its code does not show what is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rejected {
    pub(super) rejection: Rejection,
    issue: String,
}

impl Rejected {
    pub(super) fn because(rejection: Rejection, issue: impl Into<String>) -> Self {
        Self { rejection, issue: issue.into() }
    }

    /// Returns the response's body.
    pub(super) fn body(&self) -> String {
        let Rejection { code, message, .. } = self.rejection;
        let json = format!(r#"{{"code":"{code}","message":"{message}""#);
        if self.issue.is_empty() {
            return json + "}";
        }
        // Serialising a string cannot fail.
        let issue = serde_json::to_string(&self.issue).unwrap_or_default();
        format!(r#"{json},"detail":{{"issue":{issue}}}}}"#)
    }
}

impl From<Rejection> for Rejected {
    fn from(rejection: Rejection) -> Self {
        Self { rejection, issue: String::new() }
    }
}
