//! The values of `respcd`. Where the reference lists several for one meaning, the choice is ours.

pub(super) type Code = &'static str;

pub(super) const SUCCESS: Code = "0000";
pub(super) const MAINTENANCE: Code = "1100";
pub(super) const INVALID: Code = "1104";
pub(super) const WRONG_MERCHANT: Code = "1106";
pub(super) const KEY_REJECTED: Code = "1108";
pub(super) const NO_TRANSACTION: Code = "1136";
pub(super) const REFUND_FAILED: Code = "1155";
pub(super) const USED_BARCODE: Code = "1202";
pub(super) const BLOCKED: Code = "1250";
pub(super) const NO_REFUNDS_AT_NIGHT: Code = "1265";
pub(super) const TOO_MUCH: Code = "1266";
pub(super) const LOW_TAKINGS: Code = "1269";

pub(super) const PENDING: &[Code] = &["1143", "1145"];
pub(super) const CLOSED: &[Code] = &["1142", "1181", "1263", "1264"];
pub(super) const DUPLICATE: &[Code] = &["2011", "1102"];
pub(super) const DECLINES: &[Code] = &["1201", "1202", "1212", "2005", "1294", "1205"];
/// The errors of requests that were executed. The last three also occur as declines.
pub(super) const IN_DOUBT: &[Code] = &["1298", "1297", "1101", "1254", "1147", "1204", "1205"];

/// Chooses among equivalent codes.
pub(super) fn one_of(codes: &[Code], bits: u64) -> Code {
    codes[(bits >> 8) as usize % codes.len()]
}
