//! Recognises card numbers in tokens and texts by their form. Never keeps or prints them.

/// Whether `token` is a card number as people and forms write it: 13 to 19 digits that begin with 2
/// to 6 and end with their check digit (Luhn), in one piece or in groups with one space or hyphen
/// between them. Anything else is a token.
pub fn is_card_number(token: &[u8]) -> bool {
    let has_card_prefix = matches!(token.first(), Some(b'2'..=b'6'));
    has_card_prefix
        && token
            .split(|byte| matches!(byte, b' ' | b'-'))
            .all(|group| !group.is_empty() && group.iter().all(u8::is_ascii_digit))
        && (13..=19).contains(&digits(token).count())
        && checksum(token).is_multiple_of(10)
}

/// Whether a text, in its wire form, contains a card number that is not part of the order ID.
///
/// One in ten long IDs has a valid check digit, so this also requires a card network's prefix and
/// length, and skips the digits within hexadecimal IDs.
pub fn contains_card_number(wire: &[u8], order_id: &[u8]) -> bool {
    if digits(wire).count() < 14 {
        return false;
    }
    let text = protocol::text::decode(wire);
    let is_card = |number: &[u8]| {
        is_card_number(number)
            && is_issued(number)
            && !order_id.windows(number.len()).any(|part| part == number)
    };
    let text = text.as_bytes();
    let starts = |at: &usize| {
        text[*at].is_ascii_digit() && !text[..*at].last().is_some_and(u8::is_ascii_digit)
    };
    (0..text.len())
        .filter(starts)
        .any(|at| numbers(&text[at..]).any(is_card) && !is_in_hex_id(text, at))
}

/// The numbers that a text starts with: its first digits, then with each further group of a card.
fn numbers(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let group = |at: usize| text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let extend = move |&end: &usize| {
        let size = matches!(text.get(end)?, b' ' | b'-').then(|| group(end + 1))?;
        (group(0) == 4 && (2..=6).contains(&size)).then_some(end + 1 + size)
    };
    std::iter::successors(Some(group(0)), extend).take(5).map(|end| &text[..end])
}

fn is_in_hex_id(text: &[u8], at: usize) -> bool {
    let is_hex = |byte: &&u8| byte.is_ascii_hexdigit();
    text[..at].iter().rev().take_while(is_hex).chain(text[at..].iter().take_while(is_hex)).count()
        >= 24
}

/// Whether a major network issues numbers with this prefix and length.
fn is_issued(number: &[u8]) -> bool {
    let prefix = digits(number).take(6).fold(0, |prefix, digit| prefix * 10 + digit);
    let is_date = matches!((prefix / 100 % 100, prefix % 100), (1..=12, 1..=31));
    match (prefix / 100, digits(number).count()) {
        // Order IDs that start with YYMMDD fall into this part of Mastercard's range.
        (2400..=2720, 16) => !is_date,
        (2200..=2399 | 3528..=3589 | 4000..=6999, 16)
        | (3000..=3059 | 3600..=3699 | 3800..=3999, 14)
        | (3400..=3499 | 3700..=3799, 15)
        | (6200..=6299, 17..=19)
        | (4000..=4999 | 6700..=6799, 19) => true,
        _ => false,
    }
}

fn digits(token: &[u8]) -> impl DoubleEndedIterator<Item = u32> {
    token.iter().filter(|byte| byte.is_ascii_digit()).map(|byte| u32::from(byte - b'0'))
}

/// Luhn's sum: from the right, every second digit counts twice, digit by digit.
fn checksum(token: &[u8]) -> u32 {
    let luhn_value = |(at, digit): (usize, u32)| match at % 2 {
        0 => digit,
        _ => digit * 2 / 10 + digit * 2 % 10,
    };
    digits(token).rev().enumerate().map(luhn_value).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn card_numbers_are_found_within_texts() {
        for text in [
            "4111111111111111",
            "card5555555555554444.",
            "order 17 4111 1111 1111 1111 12/30",
            "amex:3782-822463-10005",
            "%E5%8D%A1%E5%8F%B76200000000000005",
            "2223%200031%202200%203222",
        ] {
            assert!(contains_card_number(text.as_bytes(), b"order-1"), "{text}");
        }
    }

    #[test]
    fn long_ids_pass_with_any_check_digit() {
        for id in [
            "2026122812345#",
            "202612281234567#",
            "261228123456789#",
            "173456789012345678#",
            "420000123420261228123456789#",
            "403-1234567-123456#",
            "400638133393#",
            "35209900176148#",
            "9f3ac0de411111111111111#ab07c2d1",
            "9f3ac0de-ab07-4c2d-4111-11111111111#",
        ] {
            for last in 0..10 {
                let id = id.replace('#', &last.to_string());
                assert!(!contains_card_number(id.as_bytes(), b"order-1"), "{id}");
            }
        }
        assert!(!contains_card_number(b"order 4111111111111111", b"A4111111111111111"));
    }

    #[test]
    fn card_numbers_are_known_as_people_write_them() {
        for card in [
            "4111111111111111",
            "4222222222222",
            "378282246310005",
            "2223003122003222",
            "5555555555554444",
            "6011111111111117",
            "4000000000000000006",
            "4111 1111 1111 1111",
            "4111-1111-1111-1111",
            "3782 822463 10005",
        ] {
            assert!(is_card_number(card.as_bytes()), "{card}");
        }
    }

    #[test]
    fn other_forms_are_tokens() {
        for token in [
            "",
            "4",
            "4111111111111112",
            // Twelve digits and twenty, each with the right check digit.
            "411111111117",
            "41111111111111111115",
            // The check digit is right, but no card starts with this digit.
            "1111111111111117",
            "9111111111111110",
            "tok_4111111111111111",
            "4111111111111111x",
            "4111.1111.1111.1111",
            " 4111111111111111",
            "4111111111111111 ",
            "4111  1111 1111 1111",
        ] {
            assert!(!is_card_number(token.as_bytes()), "{token:?}");
        }
    }
}
