//! Alipay's error codes, all of which are sent with HTTP status 200.

/// An error response: the call was not executed, or its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(super) code: &'static str,
    pub(super) msg: &'static str,
    pub(super) sub_code: &'static str,
    pub(super) sub_msg: &'static str,
}

pub(super) const fn missing(sub_code: &'static str, sub_msg: &'static str) -> Rejection {
    Rejection { code: "40001", msg: "Missing Required Arguments", sub_code, sub_msg }
}

pub(super) const fn invalid(sub_code: &'static str, sub_msg: &'static str) -> Rejection {
    Rejection { code: "40002", msg: "Invalid Arguments", sub_code, sub_msg }
}

/// Rejects a field of `biz_content`. Unlike the real Alipay, the simulator says which one.
pub(super) const fn parameter(rule: &'static str) -> Rejection {
    business("ACQ.INVALID_PARAMETER", rule)
}

pub(super) const fn business(sub_code: &'static str, sub_msg: &'static str) -> Rejection {
    Rejection { code: "40004", msg: "Business Failed", sub_code, sub_msg }
}

const fn unavailable(sub_code: &'static str) -> Rejection {
    Rejection {
        code: "20000", msg: "Service Currently Unavailable", sub_code, sub_msg: "系统繁忙"
    }
}

pub(super) const INVALID_APP_ID: Rejection = invalid("isv.invalid-app-id", "无效的AppID参数");
pub(super) const INVALID_METHOD: Rejection = invalid("isv.invalid-method", "不存在的方法名");
pub(super) const INVALID_SIGNATURE: Rejection = invalid("isv.invalid-signature", "验签出错");
pub(super) const INVALID_TOKEN: Rejection = Rejection {
    code: "20001",
    msg: "Insufficient Token Permissions",
    sub_code: "aop.invalid-app-auth-token",
    sub_msg: "无效的应用授权令牌",
};
pub(super) const CALL_LIMITED: Rejection = Rejection {
    code: "40005",
    msg: "Call Limited",
    sub_code: "isv.app-call-limited",
    sub_msg: "应用调用次数超限",
};

pub(super) const UNAVAILABLE: Rejection = unavailable("isp.unknow-error");
pub(super) const SYSTEM_ERROR: Rejection = business("ACQ.SYSTEM_ERROR", "系统异常");
/// All errors that mean an unknown outcome. The misspellings are Alipay's.
pub(super) const UNKNOWN: [Rejection; 4] = [
    UNAVAILABLE,
    unavailable("aop.unknow-error"),
    SYSTEM_ERROR,
    business("AQC.SYSTEM_ERROR", "系统错误"),
];

pub(super) const ACCESS_FORBIDDEN: Rejection = business("ACQ.ACCESS_FORBIDDEN", "无权限使用接口");
pub(super) const AUTH_CODE_INVALID: Rejection =
    business("ACQ.PAYMENT_AUTH_CODE_INVALID", "支付失败，获取顾客账户信息失败");
pub(super) const BUYER_BALANCE: Rejection =
    business("ACQ.BUYER_BALANCE_NOT_ENOUGH", "买家余额不足");
pub(super) const BUYER_ERROR: Rejection = business("ACQ.BUYER_ERROR", "买家状态异常");
pub(super) const CONTEXT_INCONSISTENT: Rejection =
    business("ACQ.CONTEXT_INCONSISTENT", "交易信息被篡改");
pub(super) const PRECREATED: Rejection =
    business("ACQ.APPLY_PC_MERCHANT_CODE_ERROR", "申请二维码失败");
pub(super) const HAS_SUCCESS: Rejection = business("ACQ.TRADE_HAS_SUCCESS", "交易已被支付");
pub(super) const HAS_CLOSE: Rejection = business("ACQ.TRADE_HAS_CLOSE", "交易已经关闭");
pub(super) const HAS_FINISHED: Rejection = business("ACQ.TRADE_HAS_FINISHED", "交易已完结");
pub(super) const NOT_EXIST: Rejection = business("ACQ.TRADE_NOT_EXIST", "交易不存在");
pub(super) const STATUS_ERROR: Rejection = business("ACQ.TRADE_STATUS_ERROR", "交易状态不合法");
pub(super) const CANCEL_TIME_OUT: Rejection =
    business("ACQ.TRADE_CANCEL_TIME_OUT", "超过撤销时间范围");
pub(super) const DISCORDANT: Rejection = business("ACQ.DISCORDANT_REPEAT_REQUEST", "不一致的请求");
pub(super) const NOT_EQUAL_TOTAL: Rejection =
    business("ACQ.REFUND_AMT_NOT_EQUAL_TOTAL", "退款金额超限");
pub(super) const REFUND_FEE_ERROR: Rejection =
    business("ACQ.REASON_TRADE_REFUND_FEE_ERR", "退款金额无效");
pub(super) const SELLER_BALANCE: Rejection =
    business("ACQ.SELLER_BALANCE_NOT_ENOUGH", "卖家余额不足");

/// The bill API's error codes have a different format from those of trades.
pub(super) const BILL_ARGUMENTS: Rejection = business("invalid_arguments", "入参不合法");
pub(super) const BILL_NOT_EXIST: Rejection = business("isp.bill_not_exist", "账单不存在");
