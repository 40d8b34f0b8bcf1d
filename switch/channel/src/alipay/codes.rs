//! The meaning of Alipay's error codes: one table for each kind of request.
//!
//! `code` gives the class of an error. Only a business failure (40004) needs its `sub_code`, which
//! the tables have without its prefix: Alipay's documents spell that `ACQ.`, `AQC.` or not at all.
//! An unlisted code proves nothing. Of the official SDK's codes, the tables omit those of features
//! that no request uses: pre-authorisation, sub-merchants and subsidies.

use protocol::channel::kind;
use protocol::code::Reason;

/// The request was executed. That alone says nothing about money.
pub(super) const DONE: &str = "10000";
/// The payer must confirm a barcode payment.
pub(super) const PAYER_CONFIRMS: &str = "10003";

/// The meaning of a signed rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// A final decline.
    Declined(Reason),
    /// No trade has this ID.
    Absent,
    /// Too many requests: rejected without being processed.
    Throttled,
    /// The merchant's balance is too low for a refund or reversal.
    TopUp,
    /// The seller must authorise the service provider again before money can be refunded.
    Unauthorised,
    /// Alipay has frozen the trade.
    Frozen,
    /// The payment cannot be shared yet. Other payments need not slow down.
    TooSoonToShare,
    /// A share's ID is in use, so an earlier copy may have been paid.
    Duplicate,
    /// The payment's sharing is already finished.
    Finished,
    /// Alipay has a system error. The outcome is in doubt.
    SystemError,
    /// The outcome is in doubt and must be queried.
    Doubt,
    /// As [`Self::Doubt`], because no table lists the code.
    Unknown,
}

use Meaning::{
    Absent, Declined, Doubt, Duplicate, Finished, Frozen, SystemError, Throttled, TooSoonToShare,
    TopUp, Unknown,
};
use Reason::{ChannelDeclined, ChannelRisk, InsufficientFunds, PayerInvalid};

type Table = &'static [(&'static str, Meaning)];

/// Codes in response to a barcode payment or a QR order.
const CHARGE: Table = &[
    ("ACCESS_FORBIDDEN", Declined(ChannelDeclined)),
    ("AGREEMENT_ERROR", Declined(PayerInvalid)),
    ("AGREEMENT_INVALID", Declined(PayerInvalid)),
    ("AGREEMENT_NOT_EXIST", Declined(PayerInvalid)),
    ("AGREEMENT_STATUS_NOT_NORMAL", Declined(PayerInvalid)),
    ("AMOUNT_OR_CURRENCY_ERROR", Declined(ChannelDeclined)),
    // An earlier copy of the request has received a QR code, which can still be paid.
    ("APPLY_PC_MERCHANT_CODE_ERROR", Doubt),
    ("AUTH_TOKEN_IS_NOT_EXIST", Declined(PayerInvalid)),
    ("BEYOND_PAY_RESTRICTION", Declined(ChannelDeclined)),
    ("BEYOND_PER_RECEIPT_DAY_RESTRICTION", Declined(ChannelDeclined)),
    ("BEYOND_PER_RECEIPT_RESTRICTION", Declined(ChannelDeclined)),
    ("BEYOND_PER_RECEIPT_SINGLE_RESTRICTION", Declined(ChannelDeclined)),
    ("BIZ_PRODUCT_NOT_ALLOWED", Declined(ChannelDeclined)),
    ("BUYER_BALANCE_NOT_ENOUGH", Declined(InsufficientFunds)),
    ("BUYER_BANKCARD_BALANCE_NOT_ENOUGH", Declined(InsufficientFunds)),
    ("BUYER_ENABLE_STATUS_FORBID", Declined(ChannelRisk)),
    ("BUYER_NOT_EXIST", Declined(PayerInvalid)),
    ("BUYER_NOT_MAINLAND_CERT", Declined(PayerInvalid)),
    ("BUYER_PAYMENT_AMOUNT_DAY_LIMIT_ERROR", Declined(ChannelRisk)),
    ("BUYER_PAYMENT_AMOUNT_MONTH_LIMIT_ERROR", Declined(ChannelRisk)),
    ("BUYER_SELLER_EQUAL", Declined(PayerInvalid)),
    ("CARD_TYPE_ERROR", Declined(PayerInvalid)),
    ("CARD_USER_NOT_MATCH", Declined(PayerInvalid)),
    ("CERT_EXPIRED", Declined(PayerInvalid)),
    // An earlier copy with other values may have been paid.
    ("CONTEXT_INCONSISTENT", Doubt),
    ("CURRENCY_NOT_SUPPORT", Declined(ChannelDeclined)),
    ("CUSTOMER_VALIDATE_ERROR", Declined(ChannelDeclined)),
    ("CYCLE_PAY_DATE_NOT_MATCH", Declined(ChannelDeclined)),
    ("CYCLE_PAY_SINGLE_FEE_EXCEED", Declined(ChannelDeclined)),
    ("CYCLE_PAY_TOTAL_FEE_EXCEED", Declined(ChannelDeclined)),
    ("CYCLE_PAY_TOTAL_TIMES_EXCEED", Declined(ChannelDeclined)),
    ("DEFAULT_SETTLE_RULE_NOT_EXIST", Declined(ChannelDeclined)),
    ("ERROR_BALANCE_PAYMENT_DISABLE", Declined(PayerInvalid)),
    ("ERROR_BUYER_CERTIFY_LEVEL_LIMIT", Declined(PayerInvalid)),
    ("ERROR_SELLER_CERTIFY_LEVEL_LIMIT", Declined(ChannelDeclined)),
    ("EXIST_FORBIDDEN_WORD", Declined(ChannelDeclined)),
    ("ILLEGAL_ARGUMENT", Declined(ChannelDeclined)),
    ("INVALID_PARAMETER", Declined(ChannelDeclined)),
    ("INVALID_RECEIVE_ACCOUNT", Declined(ChannelDeclined)),
    ("INVALID_STORE_ID", Declined(ChannelDeclined)),
    ("MERCHANT_AGREEMENT_INVALID", Declined(ChannelDeclined)),
    ("MERCHANT_AGREEMENT_NOT_EXIST", Declined(ChannelDeclined)),
    ("MERCHANT_PERM_RECEIPT_DAY_LIMIT", Declined(ChannelDeclined)),
    ("MERCHANT_PERM_RECEIPT_SINGLE_LIMIT", Declined(ChannelDeclined)),
    ("MERCHANT_PERM_RECEIPT_SUSPEND_LIMIT", Declined(ChannelDeclined)),
    ("MERCHANT_STATUS_NOT_NORMAL", Declined(ChannelDeclined)),
    ("MOBILE_PAYMENT_SWITCH_OFF", Declined(PayerInvalid)),
    ("NOT_CERTIFIED_USER", Declined(PayerInvalid)),
    ("NOT_SUPPORT_PAYMENT_INST", Declined(PayerInvalid)),
    ("NOT_SUPPORT_ROYALTY", Declined(ChannelDeclined)),
    ("NOW_TIME_AFTER_EXPIRE_TIME_ERROR", Declined(ChannelDeclined)),
    ("NO_PAYMENT_INSTRUMENTS_AVAILABLE", Declined(InsufficientFunds)),
    ("OPEN_ID_NOT_TINY_APP", Declined(PayerInvalid)),
    ("OVER_DEDUCT_PERIOD", Declined(ChannelDeclined)),
    ("OVER_MAX_DEDUCT_COUNT", Declined(ChannelDeclined)),
    ("OVER_MAX_UNDER_WAY_DEDUCT_COUNT", Declined(ChannelDeclined)),
    ("OVER_MERCHANT_DAILY_DEDUCT_AMOUNT", Declined(ChannelDeclined)),
    ("PARTNER_ERROR", Declined(ChannelDeclined)),
    ("PAYER_UNMATCHED", Declined(PayerInvalid)),
    ("PAYMENT_AUTH_CODE_INVALID", Declined(PayerInvalid)),
    ("PAYMENT_FAIL", Declined(ChannelDeclined)),
    ("PAYMENT_REQUEST_HAS_RISK", Declined(ChannelRisk)),
    ("PRODUCT_AMOUNT_LIMIT_ERROR", Declined(ChannelDeclined)),
    ("PRODUCT_NOT_SUPPORT_IN_TINY_APP", Declined(ChannelDeclined)),
    ("PULL_MOBILE_CASHIER_FAIL", Declined(PayerInvalid)),
    ("REQUEST_AMOUNT_EXCEED", Declined(ChannelDeclined)),
    ("RESTRICTED_MERCHANT_INDUSTRY", Declined(ChannelDeclined)),
    ("RISK_MERCHANT_IP_NOT_EXIST", Declined(ChannelDeclined)),
    ("SELLER_BEEN_BLOCKED", Declined(ChannelDeclined)),
    ("SELLER_NOT_EXIST", Declined(ChannelDeclined)),
    ("SMILE_PAY_MERCHANT_NOT_MATCH", Declined(ChannelDeclined)),
    ("STORE_INFO_INVALID", Declined(ChannelDeclined)),
    ("TOTAL_FEE_EXCEED", Declined(ChannelDeclined)),
    ("TRADE_BUYER_NOT_MATCH", Declined(PayerInvalid)),
    ("TRADE_HAS_CLOSE", Declined(ChannelDeclined)),
    // An earlier copy was paid, and only a query shows its amount.
    ("TRADE_HAS_SUCCESS", Doubt),
    ("TRADE_SETTLE_ERROR", Doubt),
    ("TRADE_STATUS_ERROR", Doubt),
    ("UNBOUND_APPLICATION", Declined(ChannelDeclined)),
    ("UN_SUPPORT_TRADE_SCENE", Declined(ChannelDeclined)),
    ("USER_FACE_PAYMENT_SWITCH_OFF", Declined(PayerInvalid)),
    ("USER_LOGONID_DUP", Declined(PayerInvalid)),
];

/// Codes in response to a query about a charge or a refund.
const QUERY: Table = &[("TRADE_NOT_EXIST", Absent)];

/// Codes in response to a refund.
const REFUND: Table = &[
    ("ALLOC_AMOUNT_VALIDATE_ERROR", Declined(ChannelDeclined)),
    ("BUYER_ENABLE_STATUS_FORBID", Declined(ChannelDeclined)),
    ("BUYER_ERROR", Declined(ChannelDeclined)),
    ("BUYER_NOT_EXIST", Declined(ChannelDeclined)),
    ("CURRENCY_NOT_SUPPORT", Declined(ChannelDeclined)),
    ("CUSTOMER_VALIDATE_ERROR", Declined(ChannelDeclined)),
    // The refund ID has been used with another amount, which only a query shows.
    ("DISCORDANT_REPEAT_REQUEST", Doubt),
    ("ENTERPRISE_PAY_BIZ_ERROR", Doubt),
    ("INVALID_PARAMETER", Declined(ChannelDeclined)),
    ("NOT_ALLOW_PARTIAL_REFUND", Declined(ChannelDeclined)),
    ("ONLINE_TRADE_VOUCHER_NOT_ALLOW_REFUND", Declined(ChannelDeclined)),
    ("OVERDRAFT_AGREEMENT_NOT_MATCH", Declined(ChannelDeclined)),
    ("OVERDRAFT_ASSIGN_ACCOUNT_INVALID", Declined(ChannelDeclined)),
    ("REASON_TRADE_BEEN_FREEZEN", Declined(ChannelDeclined)),
    ("REASON_TRADE_REFUND_FEE_ERR", Declined(ChannelDeclined)),
    ("REASON_TRADE_STATUS_INVALID", Declined(ChannelDeclined)),
    ("REFUNDALLOC_UNAUTH_LIMIT", Declined(ChannelDeclined)),
    ("REFUND_ACCOUNT_NOT_EXIST", Declined(ChannelDeclined)),
    ("REFUND_AMT_NOT_EQUAL_TOTAL", Declined(ChannelDeclined)),
    ("REFUND_CHARGE_ERROR", Doubt),
    ("REFUND_FEE_ERROR", Declined(ChannelDeclined)),
    ("REFUND_ROYALTY_PAYEE_ACCOUNT_NOT_EXIST", Declined(ChannelDeclined)),
    ("SELLER_BALANCE_NOT_ENOUGH", TopUp),
    ("TRADE_HAS_CLOSE", Declined(ChannelDeclined)),
    ("TRADE_HAS_FINISHED", Declined(ChannelDeclined)),
    ("TRADE_NOT_ALLOW_REFUND", Declined(ChannelDeclined)),
    ("TRADE_NOT_EXIST", Declined(ChannelDeclined)),
    ("TRADE_SETTLE_ERROR", Doubt),
    ("TRADE_STATUS_ERROR", Declined(ChannelDeclined)),
    ("USER_NOT_MATCH_ERR", Declined(ChannelDeclined)),
];

/// Codes in response to a cancel or a close. A decline leaves a paid charge in place, so it is
/// listed only where no other copy of the cancel can succeed. The engine then refunds if needed.
const REVERSE: Table = &[
    ("CANCEL_NOT_ALLOWED", Declined(ChannelDeclined)),
    ("REASON_TRADE_BEEN_FREEZEN", Frozen),
    ("SELLER_BALANCE_NOT_ENOUGH", TopUp),
    ("TRADE_CANCEL_TIME_OUT", Declined(ChannelDeclined)),
    ("TRADE_HAS_FINISHED", Declined(ChannelDeclined)),
];

/// Codes in response to a share or a finish.
const SHARE: Table = &[
    ("ACCESS_FORBIDDEN", Declined(ChannelDeclined)),
    ("ALLOC_AMOUNT_VALIDATE_ERROR", Declined(ChannelDeclined)),
    ("ALLOC_REFUSE_AFTER_REFUND", Declined(ChannelDeclined)),
    ("ALLOC_REFUSE_BEFORE_SETTLE", TooSoonToShare),
    ("ALREADY_FINISH_ALLOC", Declined(ChannelDeclined)),
    ("CUSTOMER_VALIDATE_ERROR", Declined(ChannelDeclined)),
    ("DISCORDANT_REPEAT_REQUEST", Duplicate),
    ("DUP_OUT_REQUEST_NO", Duplicate),
    ("FREQUENCY_LIMITED", TooSoonToShare),
    ("ILLEGAL_REQUEST", Declined(ChannelDeclined)),
    ("ILLEGAL_SETTLE_STATE", Declined(ChannelDeclined)),
    ("INVALID_PARAMETER", Declined(ChannelDeclined)),
    ("MERCHANT_RISK_LIMIT", Declined(ChannelDeclined)),
    ("NOT_SUPPORT_ROYALTY", Declined(ChannelDeclined)),
    ("PARTNER_ERROR", Declined(ChannelDeclined)),
    ("REASON_TRADE_STATUS_INVALID", Declined(ChannelDeclined)),
    ("ROYALTY_ACCOUNTS_EQUAL", Declined(ChannelDeclined)),
    ("ROYALTY_ACCOUNT_INVALID", Declined(ChannelDeclined)),
    ("ROYALTY_ACCOUNT_NAME_NOT_MATCH", Declined(ChannelDeclined)),
    ("ROYALTY_ACCOUNT_NOT_EXIST", Declined(ChannelDeclined)),
    ("ROYALTY_PAYER_ACCOUNT_NOT_CERTIFY", Declined(ChannelDeclined)),
    ("ROYALTY_PAYER_ACCOUNT_NOT_EXIST", Declined(ChannelDeclined)),
    ("ROYALTY_PAYER_ACCOUNT_NO_BALANCE", Declined(ChannelDeclined)),
    ("ROYALTY_RECEIVER_ACCOUNT_NOT_CERTIFY", Declined(ChannelDeclined)),
    ("ROYALTY_RECEIVER_ACCOUNT_NOT_EXIST", Declined(ChannelDeclined)),
    ("ROYALTY_RECEIVER_ACCOUNT_NO_BALANCE", Declined(ChannelDeclined)),
    ("ROYALTY_RECEIVER_INVALID", Declined(ChannelDeclined)),
    ("SETTLE_SCENE_NOT_SUPPORT", Declined(ChannelDeclined)),
    ("TRADE_NOT_EXIST", Declined(ChannelDeclined)),
    ("TRADE_SETTLE_ERROR", Doubt),
    ("TRADE_STATUS_ERROR", Declined(ChannelDeclined)),
    ("TXN_RESULT_ACCOUNT_BALANCE_NOT_ENOUGH", Declined(ChannelDeclined)),
    ("UN_SUPPORT_BIZ_TYPE", Declined(ChannelDeclined)),
    ("USER_ACCOUNT_HAD_FREEZEN", Declined(ChannelDeclined)),
    ("USER_LOGONID_DUP", Declined(ChannelDeclined)),
];

/// Returns the meaning of an error in response to a request of this [`kind`].
pub(super) fn meaning(op: u8, code: &str, sub_code: &str) -> Meaning {
    let (table, moves_money) = match op {
        kind::CHARGE => (CHARGE, true),
        kind::REFUND => (REFUND, true),
        kind::REVERSE => (REVERSE, false),
        kind::SHARE | kind::FINISH => (SHARE, true),
        kind::QUERY_SHARE | kind::QUERY_FINISH => return of_share_query(code),
        _ => (QUERY, false),
    };
    match (code, unprefixed(sub_code)) {
        ("20000", _) | (_, "SYSTEM_ERROR" | "unknow-error") => SystemError,
        ("40005", _) => Throttled,
        ("40004", "ALREADY_FINISH_ALLOC") if op == kind::FINISH => Finished,
        ("40004", name) if moves_money => listed(table, name).unwrap_or(Unknown),
        ("40004", name) => {
            // A query or a cancel may also return the codes of a charge or refund.
            let elsewhere = || listed(CHARGE, name).or(listed(REFUND, name)).map(|_| Doubt);
            listed(table, name).or_else(elsewhere).unwrap_or(Unknown)
        }
        // The gateway has stopped the request before it reached a trade.
        ("20001" | "40001" | "40002" | "40003" | "40006", _) => match moves_money {
            true => Declined(ChannelDeclined),
            false => Doubt,
        },
        _ => Unknown,
    }
}

/// Interprets an error of a share query. Alipay does not document its response for an unknown
/// share, so any code, even `SYSTEM_ERROR`, may only mean "not found" and must not count as a
/// failure of the provider's address.
fn of_share_query(code: &str) -> Meaning {
    match code {
        "20000" => SystemError,
        "40005" => Throttled,
        _ => Doubt,
    }
}

fn listed(table: Table, name: &str) -> Option<Meaning> {
    table.iter().find(|(known, _)| *known == name).map(|it| it.1)
}

/// Whether the gateway rejects the account's `app_id`, key or certificate.
pub(super) fn rejects_keys(code: &str, sub_code: &str) -> bool {
    let is_named = |part: &&str| sub_code.contains(part);
    matches!(code, "40001" | "40002" | "40003")
        && ["signature", "app-id", "cert", "not-online-app"].iter().any(is_named)
}

/// Whether the gateway rejects a seller's token: revoked, expired, or not granted for this method.
pub(super) fn rejects_token(code: &str, sub_code: &str) -> bool {
    code == "20001" && sub_code.contains("app-auth-token")
}

pub(super) fn unprefixed(sub_code: &str) -> &str {
    sub_code.rsplit('.').next().unwrap_or_default()
}

/// Whether a decline says that the merchant is blocked, unknown or lacks a contract.
pub(super) fn blames_account(code: &str) -> bool {
    // A reply truncates codes to 32 characters, so the last code is matched by its prefix.
    matches!(
        code,
        "ACCESS_FORBIDDEN"
            | "BEYOND_PAY_RESTRICTION"
            | "BEYOND_PER_RECEIPT_RESTRICTION"
            | "ERROR_SELLER_CERTIFY_LEVEL_LIMIT"
            | "MERCHANT_AGREEMENT_INVALID"
            | "MERCHANT_AGREEMENT_NOT_EXIST"
            | "MERCHANT_PERM_RECEIPT_DAY_LIMIT"
            | "MERCHANT_STATUS_NOT_NORMAL"
            | "PARTNER_ERROR"
            | "SELLER_BEEN_BLOCKED"
            | "SELLER_NOT_EXIST"
            | "UNBOUND_APPLICATION"
            | "insufficient-isv-permissions"
            | "insufficient-user-permissions"
    ) || code.starts_with("MERCHANT_PERM_RECEIPT_SUSPEND")
}
