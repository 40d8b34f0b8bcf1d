//! The meaning of `respcd`. QFPay's manual calls almost every code a failure, although the payer
//! may have paid after some. So only the codes that name a cause count as declines.

use protocol::code::Reason;

/// The length of a code.
const LEN: usize = 4;
/// Declines the refund of a promotion, and every refund around midnight.
pub(super) const NO_REFUND_NOW: &str = "1265";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// Money has moved. For a query or a new order, it means only that the request has worked.
    Done,
    Pending,
    /// The wallet has declined the payer.
    PayerDeclined(Reason),
    /// QFPay has declined the request or the account.
    Rejected,
    RefundDeclined,
    /// A decline only if a query still reports it when the charge can no longer be under way.
    DeclinedIfLasting,
    KeyRejected,
    /// The order has been closed or has expired.
    Closed,
    /// The day's sales do not cover the refund yet.
    TooFewSales,
    /// The ID has been used. The code does not say with which outcome.
    Duplicate,
    /// Money may have moved.
    InDoubt,
    /// An unlisted code, which means the same as [`Self::InDoubt`].
    Unknown,
}

pub(super) fn meaning(code: &str) -> Meaning {
    let number = code.parse::<u16>().ok().filter(|_| code.len() == LEN && !code.starts_with('+'));
    match number {
        Some(0) => Meaning::Done,
        Some(1143 | 1145) => Meaning::Pending,
        Some(1201) => Meaning::PayerDeclined(Reason::InsufficientFunds),
        Some(1294) => Meaning::PayerDeclined(Reason::ChannelRisk),
        Some(1202 | 1212 | 2004..=2007) => Meaning::PayerDeclined(Reason::PayerInvalid),
        Some(1103..=1107) => Meaning::Rejected,
        _ if blames_account(code) => Meaning::Rejected,
        Some(1155 | 1265..=1267 | 1270..=1272) => Meaning::RefundDeclined,
        Some(1147 | 1204 | 1205) => Meaning::DeclinedIfLasting,
        Some(1108) => Meaning::KeyRejected,
        Some(1142 | 1181 | 1263 | 1264) => Meaning::Closed,
        Some(1269) => Meaning::TooFewSales,
        Some(1102 | 2011) => Meaning::Duplicate,
        Some(1100 | 1101 | 1125 | 1136 | 1252 | 1254 | 1260..=1262 | 1268 | 1295..=1298) => {
            Meaning::InDoubt
        }
        _ => Meaning::Unknown,
    }
}

/// Whether a decline is about the merchant's account, whatever the request.
pub(super) fn blames_account(code: &str) -> bool {
    matches!(code, "1203" | "1241" | "1242" | "1243" | "1250" | "1251")
}
