//! Parses amounts and times, as providers write them and as spreadsheets rewrite them. Amounts are
//! converted digit by digit, never through floating point.

use books::Day;

/// The number of parts in a fen. Fees need this unit because they have five decimals of a yuan.
pub const PARTS: i64 = 1_000;
/// The maximum amount of an entry: a billion yuan.
pub(crate) const FEN_MAX: i64 = 100_000_000_000;

/// Parses yuan with up to five decimals into [`PARTS`]. A comma is a decimal mark before one or two
/// digits, or if `is_comma_decimal`; but never before three, which may be thousands.
pub(crate) fn parts(text: &[u8], is_comma_decimal: bool) -> Option<i64> {
    let (sign, text) = text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest));
    let mark = text.iter().position(|byte| b".,".contains(byte));
    let (yuan, decimals) = mark.map_or((text, &[][..]), |at| (&text[..at], &text[at + 1..]));
    let has_comma = mark.is_some_and(|at| text[at] == b',');
    let may_be_thousands = decimals.len() == 3 && yuan != b"0";
    let is_ambiguous = has_comma && (may_be_thousands || decimals.len() > 2 && !is_comma_decimal);
    if yuan.is_empty() || decimals.len() > 5 || is_ambiguous {
        return None;
    }
    let fraction = number(decimals)? * [0, 10_000, 1_000, 100, 10, 1][decimals.len()];
    Some(sign * number(yuan)?.checked_mul(100 * PARTS)?.checked_add(fraction)?)
}

/// A percentage with up to five decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Rate(u32);

impl Rate {
    /// 100 %.
    pub const WHOLE: u32 = 10_000_000;

    pub(crate) fn parse(percent: &[u8]) -> Option<Self> {
        u32::try_from(parts(percent, true)?).ok().filter(|it| *it <= Self::WHOLE).map(Self)
    }

    /// Returns the rate on a scale where [`Self::WHOLE`] is 100 %.
    pub fn units(self) -> u32 {
        self.0
    }
}

impl TryFrom<String> for Rate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(text.as_bytes()).ok_or("percent: expected 0 to 100, with up to five decimals")
    }
}

impl std::fmt::Display for Rate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format!("{}.{:05}", self.0 / 100_000, self.0 % 100_000);
        write!(f, "{} %", text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Parses decimal digits. Returns `None` for any other character, and on overflow.
pub(crate) fn number<'a>(digits: impl IntoIterator<Item = &'a u8>) -> Option<i64> {
    digits.into_iter().try_fold(0_i64, |number, digit| {
        number.checked_mul(10)?.checked_add(i64::from(char::from(*digit).to_digit(10)?))
    })
}

pub(crate) fn whole_fen(parts: i64) -> Option<i64> {
    (parts % PARTS == 0).then_some(parts / PARTS)
}

/// Rounds [`PARTS`] to the nearest fen.
pub fn rounded_fen(parts: i128) -> i128 {
    (parts + i128::from(PARTS / 2)).div_euclid(PARTS.into())
}

pub(crate) fn check_amount(fen: i64) -> Result<i64, &'static str> {
    match fen {
        ..0 => Err("which has the wrong sign"),
        0..=FEN_MAX => Ok(fen),
        _ => Err("too large for a payment"),
    }
}

/// Formats fen as yuan with two decimals.
pub fn yuan(fen: impl Into<i128>) -> String {
    let fen = fen.into();
    let (sign, fen) = (if fen < 0 { "-" } else { "" }, fen.unsigned_abs());
    format!("{sign}{}.{:02}", fen / 100, fen % 100)
}

/// Whether a cell reads like `4.2E+27`.
pub(super) fn is_rounded(cell: &[u8]) -> bool {
    cell.first().is_some_and(u8::is_ascii_digit)
        && cell.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"E+"))
}

/// A bill's day, with its calendar date.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BillDay {
    day: Day,
    /// Year, month and day.
    pub(crate) date: [i64; 3],
    /// The date as providers write it before a time: `2026-12-17 `.
    prefix: [u8; 11],
}

impl BillDay {
    pub(crate) fn new(day: Day) -> Self {
        let (date, text) = (day.date(), format!("{day} "));
        let prefix = std::array::from_fn(|at| text.as_bytes()[at]);
        Self { day, date: [date.year().into(), date.month().into(), date.day().into()], prefix }
    }

    /// Parses a time on this day into seconds since midnight. The date may be in any unambiguous
    /// order, and the seconds may be missing.
    pub(crate) fn second(&self, text: &[u8]) -> Result<u32, String> {
        self.usual_second(text).map_or_else(|| self.any_second(text), Ok)
    }

    /// Parses only a valid time like `2026-12-17 09:00:04`, which is much faster.
    fn usual_second(&self, text: &[u8]) -> Option<u32> {
        let clock = text.strip_prefix(&self.prefix[..])?;
        let [_, _, b':', _, _, b':', _, _] = clock else { return None };
        let [hour, minute, second] = [0, 3, 6].map(|at: usize| number(&clock[at..at + 2]));
        let (hour, minute, second) = (hour?, minute?, second?);
        (hour < 24 && minute < 60 && second < 60)
            .then_some((hour * 3_600 + minute * 60 + second) as u32)
    }

    fn any_second(&self, text: &[u8]) -> Result<u32, String> {
        let unreadable = || "not a time like 2026-12-17 09:00:04".to_owned();
        let mut runs = text.split(|byte| !byte.is_ascii_digit()).filter(|run| !run.is_empty());
        let numbers: [_; 7] = std::array::from_fn(|_| runs.next().map(number));
        let [
            Some(Some(a)),
            Some(Some(b)),
            Some(Some(c)),
            Some(Some(hour)),
            Some(Some(minute)),
            second,
            None,
        ] = numbers
        else {
            return Err(unreadable());
        };
        let second = second.unwrap_or(Some(0)).ok_or_else(unreadable)?;
        let hour =
            match text.last_chunk().map(|end: &[u8; 2]| end.map(|it| it.to_ascii_uppercase())) {
                Some([b'A', b'M']) => hour % 12,
                Some([b'P', b'M']) => hour % 12 + 12,
                _ => hour,
            };
        let has_word = text.windows(3).any(|run| run.iter().all(u8::is_ascii_alphabetic));
        if has_word || hour > 23 || minute > 59 || second > 59 {
            return Err(unreadable());
        }
        self.check_date([a, b, c])?;
        Ok((hour * 3_600 + minute * 60 + second) as u32)
    }

    fn check_date(&self, written: [i64; 3]) -> Result<(), String> {
        let ([year, month, day], [first, second, last]) = (self.date, written);
        let ends_with_year = last == year || last == year % 100 && first <= 31;
        let is_year_last =
            [[month, day], [day, month]].contains(&[first, second]) && ends_with_year;
        match is_year_last {
            _ if written == self.date => Ok(()),
            true if day > 12 || day == month => Ok(()),
            true => Err("in which month and day are ambiguous: save dates as 2026-12-17 09:00:04"
                .to_owned()),
            false => Err(format!("which is not on {}", self.day)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn both_parsers_agree_on_the_usual_form(
            text in "2026-12-1[78] [0-2][0-9]:[0-6][0-9]:[0-6][0-9]",
        ) {
            let (day, text) = (BillDay::new("2026-12-17".parse().unwrap()), text.as_bytes());
            prop_assert_eq!(day.usual_second(text), day.any_second(text).ok());
        }
    }

    #[test]
    fn an_amount_has_up_to_five_decimals_and_cannot_overflow() {
        let texts = ["7", "7.", "7.1", "7.12", "-7.123", "7.1234", "7.12345", "7.123456", "7.1x"];
        let valid = [700_000, 700_000, 710_000, 712_000, -712_300, 712_340, 712_345];
        assert_eq!(
            Vec::from_iter(texts.iter().filter_map(|it| parts(it.as_bytes(), false))),
            valid
        );
        assert_eq!(parts(b"92233720368547.75807", false), Some(i64::MAX));
        assert_eq!(parts(b"92233720368547.75808", false), None);
    }
}
