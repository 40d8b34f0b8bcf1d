//! The meaning of WeChat Pay's error codes: one table for each kind of request.
//!
//! Codes have no underscores here, because WeChat Pay's documents spell them with and without. An
//! unlisted code is inconclusive. A test checks the tables against the protocol reference.

use protocol::channel::kind;
use protocol::code::Reason;

/// The meaning of a signed rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// A final decline.
    Declined(Reason),
    /// There is no charge or refund with this ID.
    NotFound,
    /// Too many requests: rejected without being processed.
    Throttled,
    /// The order cannot be refunded or shared yet.
    NotYet,
    /// The merchant's balance is too low for a refund.
    LowBalance,
    /// The outcome is in doubt and must be queried.
    InDoubt,
}

use Meaning::{Declined, InDoubt, LowBalance, NotFound, NotYet, Throttled};
use Reason::{ChannelDeclined, ChannelRisk, InsufficientFunds, PayerInvalid};

/// Codes with their meaning.
pub(super) type Table = &'static [(&'static str, Meaning)];

/// Codes in response to any request. The documents and SDKs use all of these for a rate limit.
pub(super) const ANY: Table = &[
    ("FREQUENCYLIMITED", Throttled),
    ("FREQUENCYLIMITEXCEED", Throttled),
    ("RATELIMITEXCEED", Throttled),
    ("RATELIMITEXCEEDED", Throttled),
];

/// Codes in response to a charge or an order.
pub(super) const CHARGE: Table = &[
    ("ACCOUNTERROR", Declined(ChannelRisk)),
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("APPIDNOTEXIST", Declined(ChannelDeclined)),
    ("AUTHCODEERROR", Declined(PayerInvalid)),
    ("AUTHCODEEXPIRE", Declined(PayerInvalid)),
    ("AUTHCODEINVALID", Declined(PayerInvalid)),
    ("BANKERROR", InDoubt),
    ("BUYERMISMATCH", Declined(PayerInvalid)),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("INVALIDTRANSACTIONID", Declined(ChannelDeclined)),
    ("LACKPARAMS", Declined(ChannelDeclined)),
    ("MCHIDNOTEXIST", Declined(ChannelDeclined)),
    ("MCHNOTEXISTS", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", Declined(InsufficientFunds)),
    ("NOTSUPORTCARD", Declined(PayerInvalid)),
    ("NOTUTF8", Declined(ChannelDeclined)),
    ("OPENIDMISMATCH", Declined(PayerInvalid)),
    ("ORDERCLOSED", Declined(ChannelDeclined)),
    // An earlier copy of the request may have been paid.
    ("ORDERPAID", InDoubt),
    ("ORDERREVERSED", Declined(ChannelDeclined)),
    ("OUTTRADENOUSED", InDoubt),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("REQUIREPOSTMETHOD", Declined(ChannelDeclined)),
    ("RULELIMIT", Declined(ChannelRisk)),
    ("SIGNERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
    ("TRADEERROR", Declined(ChannelDeclined)),
    ("USERACCOUNTABNORMAL", Declined(ChannelRisk)),
    ("USERPAYING", InDoubt),
    ("XMLFORMATERROR", Declined(ChannelDeclined)),
];

/// The codes in which API v2, which has one table for its three calls, differs from [`CHARGE`].
const V2: Table = &[
    // Another payer may have paid this order.
    ("BUYERMISMATCH", InDoubt),
    ("CERTERROR", InDoubt),
    ("INVALIDTRANSACTIONID", InDoubt),
    ("ORDERNOTEXIST", NotFound),
    ("REVERSEEXPIRE", InDoubt),
];

/// Codes in response to a recurring charge or its query. The complete table is not published, and
/// the codes of [`CHARGE`] do not apply.
pub(super) const RECURRING: Table = &[
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("CONTRACTERROR", Declined(PayerInvalid)),
    ("CONTRACTNOTEXIST", Declined(PayerInvalid)),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", Declined(InsufficientFunds)),
    ("ORDERACCEPTED", InDoubt),
    ("ORDERCLOSED", Declined(ChannelDeclined)),
    ("ORDERNOTEXIST", NotFound),
    ("ORDERPAID", InDoubt),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("RULELIMIT", Declined(ChannelRisk)),
    ("SIGNERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
    ("TRADEERROR", Declined(ChannelDeclined)),
];

/// The causes for which an accepted recurring charge fails.
const RECURRING_FAILURE: Table = &[
    ("ACCOUNTERROR", Declined(ChannelRisk)),
    ("BANKERROR", Declined(ChannelDeclined)),
    ("CONTRACTNOTEXIST", Declined(PayerInvalid)),
    ("NOTENOUGH", Declined(InsufficientFunds)),
    ("RULELIMIT", Declined(ChannelRisk)),
    ("TRADEERROR", Declined(ChannelDeclined)),
    ("USERACCOUNTABNORMAL", Declined(ChannelRisk)),
    ("USERNOTEXIST", Declined(PayerInvalid)),
];

/// Returns the reason if a code says that a recurring charge has failed.
pub(super) fn failure_reason(code: &str) -> Option<Reason> {
    if let Declined(reason) = find(RECURRING_FAILURE, code)? { Some(reason) } else { None }
}

/// Whether a recurring charge in this `trade_state` has failed for good.
pub(super) fn is_failed_state(state: &str) -> bool {
    matches!(state, "PAY_FAIL" | "PAYERROR" | "CLOSED")
}

/// Codes in response to a charge query.
pub(super) const QUERY: Table = &[
    ("APPIDMCHIDNOTMATCH", InDoubt),
    ("BANKERROR", InDoubt),
    ("INVALIDREQUEST", InDoubt),
    ("MCHNOTEXISTS", InDoubt),
    ("ORDERNOTEXIST", NotFound),
    ("PARAMERROR", InDoubt),
    ("SIGNERROR", InDoubt),
    ("SYSTEMERROR", InDoubt),
    ("USERPAYING", InDoubt),
];

/// Codes in response to a refund.
pub(super) const REFUND: Table = &[
    ("ACCOUNTERROR", Declined(ChannelDeclined)),
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("BANKERROR", InDoubt),
    ("BIZERRNEEDRETRY", InDoubt),
    ("CERTERROR", Declined(ChannelDeclined)),
    ("ERROR", Declined(ChannelDeclined)),
    ("INVALIDREQTOOMUCH", Throttled),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("INVALIDTRANSACTIONID", Declined(ChannelDeclined)),
    ("MCHNOTEXISTS", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", LowBalance),
    ("OPENIDMISMATCH", Declined(ChannelDeclined)),
    ("ORDERNOTEXIST", Declined(ChannelDeclined)),
    ("ORDERNOTREADY", NotYet),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("REFUNDFEEMISMATCH", Declined(ChannelDeclined)),
    ("RESOURCENOTEXISTS", Declined(ChannelDeclined)),
    ("RULELIMIT", Declined(ChannelDeclined)),
    ("SIGNERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
    ("TRADEERROR", Declined(ChannelDeclined)),
    ("TRADEOVERDUE", Declined(ChannelDeclined)),
    ("USERACCOUNTABNORMAL", Declined(ChannelDeclined)),
];

/// Codes in response to a refund query.
pub(super) const QUERY_REFUND: Table = &[
    ("ORDERNOTEXIST", NotFound),
    ("REFUNDNOTEXIST", NotFound),
    ("RESOURCENOTEXISTS", NotFound),
    ("SYSTEMERROR", InDoubt),
];

/// Codes in response to a share or a finish.
pub(super) const SHARE: Table = &[
    ("BANKERROR", InDoubt),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", Declined(ChannelDeclined)),
    ("ORDERNOTREADY", NotYet),
    ("PARAMERROR", Declined(ChannelDeclined)),
    // The shares would exceed the merchant's maximum ratio.
    ("RULELIMIT", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
];

/// Codes in response to a query of a share or a finish.
pub(super) const QUERY_SHARE: Table = &[("RESOURCENOTEXISTS", NotFound)];

/// Codes in response to a reversal or a close. None is conclusive: only a reported state is.
pub(super) const REVERSE: Table = &[];

/// The global API's codes in response to a charge. Its error tables are not published, so these
/// are only the codes that its guide and samples show. The mainland's, even [`ANY`], do not apply.
const GLOBAL_CHARGE: Table = &[
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    // The guide does not show this code, but an expired barcode cannot be charged.
    ("AUTHCODEEXPIRE", Declined(PayerInvalid)),
    ("AUTHCODEINVALID", Declined(PayerInvalid)),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("NOTENOUGH", Declined(InsufficientFunds)),
    ("OPENIDNOTEXIST", Declined(PayerInvalid)),
    ("ORDERPAID", InDoubt),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
    ("USERPAYING", InDoubt),
];

/// As [`GLOBAL_CHARGE`], for a refund.
const GLOBAL_REFUND: Table = &[
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("BIZERRNEEDRETRY", InDoubt),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("NOTENOUGH", LowBalance),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", InDoubt),
    ("TRADEOVERDUE", Declined(ChannelDeclined)),
];

/// Returns the meaning of a code of the global API, or `None` if it is unlisted. No listed code
/// decides a query, close or reversal.
pub(super) fn global_meaning(request_kind: u8, code: &str) -> Option<Meaning> {
    match request_kind {
        kind::CHARGE => find(GLOBAL_CHARGE, code),
        kind::REFUND => find(GLOBAL_REFUND, code),
        _ => find(GLOBAL_CHARGE, code).map(|_| InDoubt),
    }
}

pub(super) fn v2_table(code: &str) -> Table {
    if lookup(V2, code).is_some() { V2 } else { CHARGE }
}

/// Returns the meaning of a code, ignoring underscores.
pub(super) fn meaning(table: Table, code: &str) -> Meaning {
    lookup(table, code).unwrap_or(InDoubt)
}

/// Whether a code is unknown. A request that moves no money may get a charge's or refund's codes.
pub(super) fn is_unknown(table: Table, moves_money: bool, code: &str) -> bool {
    let others: &[Table] = if moves_money { &[] } else { &[CHARGE, REFUND] };
    others.iter().chain([&table]).all(|table| lookup(table, code).is_none())
}

fn lookup(table: Table, code: &str) -> Option<Meaning> {
    find(table, code).or_else(|| find(ANY, code))
}

fn find(table: Table, code: &str) -> Option<Meaning> {
    let plain = || code.bytes().filter(|byte| *byte != b'_');
    table.iter().find(|(known, _)| known.bytes().eq(plain())).map(|it| it.1)
}

/// Our name for an unsigned failure of an API v2 charge, which has no code.
pub(super) const UNSIGNED_FAIL: &str = "UNSIGNED_FAIL";

/// Our name for an order that WeChat Pay has created without its contract.
pub(super) const CONTRACT_FAIL: &str = "CONTRACT_FAIL";

/// Whether a decline says that the merchant is blocked, unknown or lacks a contract.
pub(super) fn blames_account(code: &str) -> bool {
    code == UNSIGNED_FAIL
        || matches!(
            &*code.replace('_', ""),
            "APPIDMCHIDNOTMATCH" | "APPIDNOTEXIST" | "MCHIDNOTEXIST" | "MCHNOTEXISTS" | "NOAUTH"
        )
}
