//! The meaning of UnionPay's codes. `respCode` is about the request itself, and `origRespCode`
//! about the transaction that a query has found.

use protocol::code::Reason;

/// The length of a code.
pub(super) const LEN: usize = 2;
/// UnionPay does not accept the request's signature or certificate.
pub(super) const BAD_SIGNATURE: &str = "11";
/// There is no bill for that day.
pub(super) const NO_FILE: &str = "98";

/// The purchase has been reversed.
pub(super) const REVERSED: &str = "46";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The request was accepted, or the queried transaction has moved its money.
    Done,
    /// UnionPay or the issuer is still processing the transaction.
    Processing,
    /// Money may have moved.
    InDoubt,
    Failed(Reason),
    /// There is no such transaction.
    NotFound,
    /// UnionPay is closed, and has rejected the request.
    Closed,
    /// UnionPay is busy, and has not processed the request.
    Busy,
    Throttled,
    /// The transaction has not succeeded, but may still do so.
    Other,
    /// An unlisted code, which means the same as [`Self::Other`].
    Unknown,
}

pub(super) fn meaning(code: &str) -> Meaning {
    match code {
        // A6 is a success with a defect, which UnionPay repairs.
        "00" | "A6" => Meaning::Done,
        "05" | "83" => Meaning::Processing,
        // 12: an earlier copy has arrived. The last three look like failures, but follow a debit.
        "03" | "04" | "12" | "42" | "74" | "75" => Meaning::InDoubt,
        "02" => Meaning::Closed,
        "06" => Meaning::Busy,
        "34" => Meaning::NotFound,
        "37" => Meaning::Throttled,
        "64" | "90" => Meaning::Failed(Reason::InsufficientFunds),
        "38" | "67" | "81" => Meaning::Failed(Reason::ChannelRisk),
        "61" | "62" | "63" | "65" | "66" | "71" | "73" | "80" | "82" | "86" | "87" | "88"
        | "89" | "91" => Meaning::Failed(Reason::PayerInvalid),
        "01" | "10" | "11" | "13" | "30" | "31" | "32" | "33" | "35" | "36" | "39" | "40"
        | "43" | "44" | "45" | REVERSED | "60" | "68" | "69" | "72" | "76" | "77" | "78" | "79"
        | "85" | "92" | "93" | "94" | "95" | "96" => Meaning::Failed(Reason::ChannelDeclined),
        // The issuer waits for the payer.
        "70" => Meaning::Other,
        _ => Meaning::Unknown,
    }
}

/// Whether an order that still has this undecided code after `payTimeout` has failed. The other
/// undecided codes follow a debit, or say that the issuer is still processing.
pub(super) fn fails_at_expiry(code: &str) -> bool {
    matches!(code, "03" | "04" | "05" | "12")
}

/// Whether a decline says that the merchant is blocked, unknown or lacks a contract.
pub(super) fn blames_account(code: &str) -> bool {
    matches!(code, "31" | "32")
}
