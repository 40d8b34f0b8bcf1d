//! Parses amounts as payers type them. `switch/web/shared/format.js` does so for staff, and both are tested
//! with `switch/web/shared/amounts.tsv`.

use super::rejection::Rejection;
use protocol::money::Currency;

/// What people write beside an amount, in capitals, with the currencies that it can mean.
#[rustfmt::skip]
pub(crate) const SYMBOLS: &[(&str, &str)] = &[
    ("¥", "CNY JPY"), ("元", "CNY"), ("块", "CNY"), ("块钱", "CNY"), ("RMB", "CNY"), ("YUAN", "CNY"),
    ("$", "AUD CAD HKD MOP NZD SGD TWD USD"), ("A$", "AUD"), ("C$", "CAD"), ("HK$", "HKD"),
    ("MOP$", "MOP"), ("NZ$", "NZD"), ("S$", "SGD"), ("NT$", "TWD"), ("US$", "USD"),
    ("港元", "HKD"), ("港币", "HKD"), ("港幣", "HKD"), ("美元", "USD"), ("円", "JPY"), ("日元", "JPY"),
    ("€", "EUR"), ("欧元", "EUR"), ("£", "GBP"), ("₩", "KRW"), ("฿", "THB"), ("RM", "MYR"),
];

/// Returns the amount in minor units, from 1 to `max`. Nothing is rounded.
pub(super) fn parse(typed: &str, currency: Currency, max: i64) -> Result<i64, Rejection> {
    let text: String = typed.chars().map(|it| to_narrow(it).to_ascii_uppercase()).collect();
    let is_symbol = |it: char| !is_numeric(it);
    let rest = text.trim_start_matches(is_symbol);
    let number = rest.trim_end_matches(is_symbol);
    if !number.chars().all(is_numeric) || !number.contains(|it: char| it.is_ascii_digit()) {
        return Err(Rejection::AmountInvalid);
    }
    check_symbol(text[..text.len() - rest.len()].trim(), currency)?;
    check_symbol(rest[number.len()..].trim(), currency)?;
    let number = without_commas(number).ok_or(Rejection::AmountComma)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
    let decimals = usize::from(currency.exponent().unwrap_or(0));
    let digits = format!("{whole}{fraction:0<decimals$}");
    if fraction.contains('.') || digits.bytes().all(|it| it == b'0') {
        return Err(Rejection::AmountInvalid);
    }
    if fraction.len() > decimals {
        return Err(Rejection::AmountDecimals);
    }
    digits.parse::<i64>().ok().filter(|minor| *minor <= max).ok_or(Rejection::AmountTooLarge)
}

fn is_numeric(typed: char) -> bool {
    matches!(typed, '0'..='9' | '.' | ',')
}

fn check_symbol(symbol: &str, currency: Currency) -> Result<(), Rejection> {
    let code = symbol.as_bytes().try_into().ok().and_then(Currency::new);
    let code = code.and_then(Currency::exponent).map(|_| symbol);
    match SYMBOLS.iter().find(|it| it.0 == symbol).map(|it| it.1).or(code) {
        Some(meant) if meant.contains(currency.as_str()) => Ok(()),
        Some(_) => Err(Rejection::AmountCurrency),
        None if symbol.is_empty() => Ok(()),
        None => Err(Rejection::AmountInvalid),
    }
}

/// Returns `None` if a comma is unclear: `1,000` is one or a thousand, depending on the payer.
fn without_commas(number: &str) -> Option<String> {
    let (whole, fraction) = number.split_at(number.find('.').unwrap_or(number.len()));
    match Vec::from_iter(whole.split(','))[..] {
        _ if fraction.contains(',') => None,
        [_] => Some(number.to_owned()),
        [_, last] if fraction.is_empty() => {
            matches!(last.len(), 1 | 2).then(|| number.replace(',', "."))
        }
        [first, ref groups @ ..] if matches!(first.len(), 1..=3) && !first.starts_with('0') => {
            groups.iter().all(|it| it.len() == 3).then(|| number.replace(',', ""))
        }
        _ => None,
    }
}

/// Converts what Chinese keyboards type.
fn to_narrow(typed: char) -> char {
    match typed {
        '！'..='～' => char::from((u32::from(typed) - 0xfee0) as u8),
        '。' => '.',
        '￥' => '¥',
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::money::Amount;
    use serde_json::json;

    #[test]
    fn amounts_are_exact_or_rejected_with_their_cause() {
        for case in include_str!("../../../web/shared/amounts.tsv").lines().skip(1) {
            let [code, typed, _, expected] = Vec::from_iter(case.split('\t'))[..] else {
                panic!("{case}")
            };
            let currency = Currency::new(code.as_bytes().try_into().unwrap()).unwrap();
            let parsed = match parse(typed, currency, Amount::MAX) {
                Ok(minor) => minor.to_string(),
                Err(cause) => json!(cause).as_str().unwrap().replace("amount_", ""),
            };
            assert_eq!(parsed, expected, "{case}");
        }
    }
}
