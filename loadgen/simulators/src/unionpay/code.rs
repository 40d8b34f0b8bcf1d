//! The values of `respCode` and `origRespCode`, with their texts.

/// A response code with its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Code {
    pub(super) code: &'static str,
    text: &'static str,
    /// The name of the invalid field, or empty if there is none.
    field: &'static str,
}

impl Code {
    pub(super) const fn new(code: &'static str, text: &'static str) -> Self {
        Self { code, text, field: "" }
    }

    pub(super) const fn malformed(field: &'static str) -> Self {
        Self { field, ..Self::new("10", "报文格式错误") }
    }

    pub(super) const fn missing(field: &'static str) -> Self {
        Self { field, ..Self::new("13", "报文交易要素缺失") }
    }

    /// Formats the `respMsg`, such as `成功[0000000]`.
    pub(super) fn message(self) -> String {
        format!("{}{}[{}00000]", self.text, self.field, self.code)
    }
}

pub(super) const SUCCESS: Code = Code::new("00", "成功");
pub(super) const DEFECTIVE_SUCCESS: Code = Code::new("A6", "有缺陷的成功");
pub(super) const FAILED: Code = Code::new("01", "交易失败");
pub(super) const NOT_OPEN: Code = Code::new("02", "系统未开放或暂时关闭，请稍后再试");
const TIME_OUT: Code = Code::new("03", "交易通讯超时，请发起查询交易");
pub(super) const UNCLEAR: Code = Code::new("04", "交易状态未明，请查询对账结果");
pub(super) const ACCEPTED: Code = Code::new("05", "交易已受理，请稍后查询交易结果");
pub(super) const BUSY: Code = Code::new("06", "系统繁忙，请稍后再试");
pub(super) const BAD_SIGNATURE: Code = Code::new("11", "验证签名失败");
pub(super) const DUPLICATE: Code = Code::new("12", "重复交易");
pub(super) const NO_MERCHANT: Code = Code::new("31", "商户状态不正确");
pub(super) const NOT_ALLOWED: Code = Code::new("32", "无此交易权限");
pub(super) const TOO_MUCH: Code = Code::new("33", "交易金额超限");
pub(super) const NOT_FOUND: Code = Code::new("34", "查无此交易");
pub(super) const NO_ORIGINAL: Code = Code::new("35", "原交易不存在或状态不正确");
pub(super) const MISMATCH: Code = Code::new("36", "与原交易信息不符");
pub(super) const TOO_OFTEN: Code = Code::new("37", "已超过最大查询次数或操作过于频繁");
pub(super) const TOO_LATE: Code = Code::new("39", "交易不在受理时间范围内");
pub(super) const REVERSED: Code = Code::new("46", "交易已被成功冲正");
pub(super) const BAD_CARD: Code = Code::new("61", "输入的卡号无效");
pub(super) const NO_FUNDS: Code = Code::new("64", "卡上的余额不足");
pub(super) const NO_FILE: Code = Code::new("98", "文件不存在");

/// The codes with which a barcode payment is declined at once.
pub(super) const DECLINES: [Code; 5] = [
    NO_FUNDS,
    Code::new("86", "二维码状态错误"),
    Code::new("87", "支付次数超限"),
    Code::new("88", "无此二维码"),
    Code::new("90", "账户余额不足"),
];

/// The codes that leave the outcome unknown.
pub(super) const UNKNOWN: [Code; 3] = [TIME_OUT, UNCLEAR, ACCEPTED];
