//! Parses amounts as people type them.

use super::rejection::Rejection;

/// Returns the amount in minor units, from 1 to `max`. Nothing is rounded, and commas are rejected:
/// `1,000` is one or a thousand, depending on the payer.
pub(super) fn parse(typed: &str, decimals: usize, max: i64) -> Result<i64, Rejection> {
    let bare = typed.trim().trim_start_matches(['¥', '￥']).trim_end_matches('元').trim();
    let text: String = bare.chars().map(to_ascii).collect();
    let (whole, fraction) = text.split_once('.').unwrap_or((text.as_str(), ""));
    let digits = format!("{whole}{fraction:0<decimals$}");
    if fraction.len() > decimals
        || !digits.bytes().all(|it| it.is_ascii_digit())
        || digits.bytes().all(|it| it == b'0')
    {
        return Err(Rejection::AmountInvalid);
    }
    digits.parse::<i64>().ok().filter(|minor| *minor <= max).ok_or(Rejection::AmountTooLarge)
}

fn to_ascii(typed: char) -> char {
    match typed {
        '０'..='９' => char::from(b'0' + (u32::from(typed) - u32::from('０')) as u8),
        '．' | '。' => '.',
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_exact_or_rejected() {
        let yuan = |typed| parse(typed, 2, 1_250);
        for typed in ["12.5", "12.50", "１２．５", "12。5", "\u{3000}￥ 012.5元 "] {
            assert_eq!(yuan(typed), Ok(1_250), "{typed}");
        }
        assert_eq!(["12", "12.", ".05"].map(yuan), [Ok(1_200), Ok(1_200), Ok(5)]);
        for typed in ["", ".", "0.00", "-1", "+1", "1e2", "1,000", "1.000", "1 2", "1..2", "十"] {
            assert_eq!(yuan(typed), Err(Rejection::AmountInvalid), "{typed}");
        }
        for typed in ["12.51", "18446744073709551617"] {
            assert_eq!(yuan(typed), Err(Rejection::AmountTooLarge), "{typed}");
        }
        assert_eq!((parse("12", 0, 99), parse("1.5", 0, 99).ok()), (Ok(12), None));
    }
}
