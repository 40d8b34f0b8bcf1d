//! Amounts as Alipay writes them: yuan as text. They are converted by digits, never through
//! floating point.

use protocol::money::Amount;

/// Formats an amount in fen as yuan with two decimals.
pub(super) fn format(amount: Amount) -> String {
    let fen = amount.minor();
    format!("{}.{:02}", fen / 100, fen % 100)
}

/// Parses yuan with up to two decimals, such as `88`, `0.8` or `0.80`, into fen.
pub(super) fn parse(text: &str) -> Option<i64> {
    let (yuan, decimals) = text.split_once('.').unwrap_or((text, "00"));
    if yuan.is_empty() || !(1..=2).contains(&decimals.len()) {
        return None;
    }
    let mut digits = yuan.chars().chain(decimals.chars().chain(['0']).take(2));
    digits.try_fold(0_i64, |fen, digit| {
        fen.checked_mul(10)?.checked_add(i64::from(digit.to_digit(10)?))
    })
}
