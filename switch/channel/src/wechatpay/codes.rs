//! The meaning of WeChat Pay's error codes: one table for each kind of request.
//!
//! Codes have no underscores here, because WeChat Pay's documents spell them both ways. An unlisted
//! code settles nothing. A test checks the tables against the protocol reference.

use protocol::code::Reason;

/// The meaning of a signed refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// A final decline.
    Declined(Reason),
    /// There is no such number.
    Absent,
    /// Too many requests: rejected without being processed.
    Slow,
    /// The order cannot be refunded or shared yet.
    NotYet,
    /// The merchant's balance is too low for a refund.
    TopUp,
    /// The outcome is in doubt and must be queried.
    Doubt,
}

use Meaning::{Absent, Declined, Doubt, NotYet, Slow, TopUp};
use Reason::{ChannelDeclined, ChannelRisk, InsufficientFunds, PayerInvalid};

/// Codes with their meaning.
pub(super) type Table = &'static [(&'static str, Meaning)];

/// Codes in answer to any request. The documents and SDKs name a rate limit in all these ways.
pub(super) const ANY: Table = &[
    ("FREQUENCYLIMITED", Slow),
    ("FREQUENCYLIMITEXCEED", Slow),
    ("RATELIMITEXCEED", Slow),
    ("RATELIMITEXCEEDED", Slow),
];

/// Codes in answer to a charge or an order.
pub(super) const CHARGE: Table = &[
    ("ACCOUNTERROR", Declined(ChannelRisk)),
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("APPIDNOTEXIST", Declined(ChannelDeclined)),
    ("AUTHCODEERROR", Declined(PayerInvalid)),
    ("AUTHCODEEXPIRE", Declined(PayerInvalid)),
    ("AUTHCODEINVALID", Declined(PayerInvalid)),
    ("BANKERROR", Doubt),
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
    ("ORDERPAID", Doubt),
    ("ORDERREVERSED", Declined(ChannelDeclined)),
    ("OUTTRADENOUSED", Doubt),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("REQUIREPOSTMETHOD", Declined(ChannelDeclined)),
    ("RULELIMIT", Declined(ChannelRisk)),
    ("SIGNERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", Doubt),
    ("TRADEERROR", Declined(ChannelDeclined)),
    ("USERACCOUNTABNORMAL", Declined(ChannelRisk)),
    ("USERPAYING", Doubt),
    ("XMLFORMATERROR", Declined(ChannelDeclined)),
];

/// Where API v2, which has one table for its three calls, differs from [`CHARGE`].
const V2: Table = &[
    // Another payer may have paid this order.
    ("BUYERMISMATCH", Doubt),
    ("CERTERROR", Doubt),
    ("INVALIDTRANSACTIONID", Doubt),
    ("ORDERNOTEXIST", Absent),
    ("REVERSEEXPIRE", Doubt),
];

/// Codes in answer to a charge query.
pub(super) const QUERY: Table = &[
    ("APPIDMCHIDNOTMATCH", Doubt),
    ("BANKERROR", Doubt),
    ("INVALIDREQUEST", Doubt),
    ("MCHNOTEXISTS", Doubt),
    ("ORDERNOTEXIST", Absent),
    ("PARAMERROR", Doubt),
    ("SIGNERROR", Doubt),
    ("SYSTEMERROR", Doubt),
    ("USERPAYING", Doubt),
];

/// Codes in answer to a refund.
pub(super) const REFUND: Table = &[
    ("ACCOUNTERROR", Declined(ChannelDeclined)),
    ("APPIDMCHIDNOTMATCH", Declined(ChannelDeclined)),
    ("BANKERROR", Doubt),
    ("BIZERRNEEDRETRY", Doubt),
    ("CERTERROR", Declined(ChannelDeclined)),
    ("ERROR", Declined(ChannelDeclined)),
    ("INVALIDREQTOOMUCH", Slow),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("INVALIDTRANSACTIONID", Declined(ChannelDeclined)),
    ("MCHNOTEXISTS", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", TopUp),
    ("OPENIDMISMATCH", Declined(ChannelDeclined)),
    ("ORDERNOTEXIST", Declined(ChannelDeclined)),
    ("ORDERNOTREADY", NotYet),
    ("PARAMERROR", Declined(ChannelDeclined)),
    ("REFUNDFEEMISMATCH", Declined(ChannelDeclined)),
    ("RESOURCENOTEXISTS", Declined(ChannelDeclined)),
    ("RULELIMIT", Declined(ChannelDeclined)),
    ("SIGNERROR", Declined(ChannelDeclined)),
    ("SYSTEMERROR", Doubt),
    ("TRADEERROR", Declined(ChannelDeclined)),
    ("TRADEOVERDUE", Declined(ChannelDeclined)),
    ("USERACCOUNTABNORMAL", Declined(ChannelDeclined)),
];

/// Codes in answer to a refund query.
pub(super) const QUERY_REFUND: Table = &[
    ("ORDERNOTEXIST", Absent),
    ("REFUNDNOTEXIST", Absent),
    ("RESOURCENOTEXISTS", Absent),
    ("SYSTEMERROR", Doubt),
];

/// Codes in response to a share or a finish.
pub(super) const SHARE: Table = &[
    ("BANKERROR", Doubt),
    ("INVALIDREQUEST", Declined(ChannelDeclined)),
    ("NOAUTH", Declined(ChannelDeclined)),
    ("NOTENOUGH", Declined(ChannelDeclined)),
    ("ORDERNOTREADY", NotYet),
    ("PARAMERROR", Declined(ChannelDeclined)),
    // The shares would exceed the merchant's maximum ratio.
    ("RULELIMIT", Declined(ChannelDeclined)),
    ("SYSTEMERROR", Doubt),
];

/// Codes in response to a query of either.
pub(super) const QUERY_SHARE: Table = &[("RESOURCENOTEXISTS", Absent)];

/// Codes in answer to a reversal or a close. None settles it: only a reported state does.
pub(super) const REVERSE: Table = &[];

/// The table for a code of API v2.
pub(super) fn v2_table(code: &str) -> Table {
    if listed(V2, code).is_some() { V2 } else { CHARGE }
}

/// The meaning of a code, however it is spelled.
pub(super) fn meaning(table: Table, code: &str) -> Meaning {
    listed(table, code).unwrap_or(Doubt)
}

/// Whether a code is unknown. A request that moves no money may fail for any other's reasons.
pub(super) fn is_unknown(table: Table, moves_money: bool, code: &str) -> bool {
    let others: &[Table] = if moves_money { &[] } else { &[CHARGE, REFUND] };
    others.iter().chain([&table]).all(|table| listed(table, code).is_none())
}

fn listed(table: Table, code: &str) -> Option<Meaning> {
    let plain = || code.bytes().filter(|byte| *byte != b'_');
    table.iter().chain(ANY).find(|(known, _)| known.bytes().eq(plain())).map(|it| it.1)
}

/// Our name for an unsigned failure of an API v2 charge, which has no code.
pub(super) const UNSIGNED_FAIL: &str = "UNSIGNED_FAIL";

/// Whether a decline says that the merchant is blocked, unknown or lacks a contract.
pub(super) fn blames_account(code: &str) -> bool {
    code == UNSIGNED_FAIL
        || matches!(
            &*code.replace('_', ""),
            "APPIDMCHIDNOTMATCH" | "APPIDNOTEXIST" | "MCHIDNOTEXIST" | "MCHNOTEXISTS" | "NOAUTH"
        )
}
