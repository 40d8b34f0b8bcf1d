//! Reads a number as support pastes it: from a wallet's bill, a spreadsheet or a chat.

use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};

/// Longest text that is read, bytes.
const PASTED_MAX: usize = 256;
/// What bills, spreadsheets and prose put around a number.
const AROUND: &[char] =
    &['`', '\'', '"', '=', ',', ';', ':', '.', '#', '(', ')', '[', ']', '<', '>'];
/// So many characters of our IDs at providers are the order's digest.
const DIGEST_LEN: usize = 26;

/// A number of unknown kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sought {
    /// Only this merchant's payments count.
    pub mch_id: Option<MchId>,
    /// The number.
    pub number: ShortText,
}

impl Sought {
    /// Merchant and order number, if it can be that.
    pub fn order(&self) -> Option<(MchId, OutTradeNo)> {
        Some((self.mch_id?, OutTradeNo::parse(self.number.as_bytes()).ok()?))
    }

    /// Our id of a payment, if it can be that.
    pub fn transaction_id(&self) -> Option<TransactionId> {
        let digits = self.number.as_bytes();
        let is_one = digits.len() == 18 && digits.iter().all(u8::is_ascii_digit);
        TransactionId::from_u64(self.number.as_str().parse().ok().filter(|_| is_one)?)
    }

    /// The order's digest, if it can be one of our numbers at a service, in either case.
    pub fn digest(&self) -> Option<[u8; 16]> {
        let (digest, rest) = self.number.as_bytes().split_at_checked(DIGEST_LEN)?;
        // A service's own number may be all digits, and has no kind here.
        if rest.first().is_some_and(|kind| !b"PRVXSF".contains(&kind.to_ascii_uppercase())) {
            return None;
        }
        crate::engine::parse_digest(digest)
    }
}

/// The words of a pasted text, without quotes and the like. Full-width forms count as their ASCII
/// twins. Other characters only separate words, so a label in Chinese falls away.
///
/// # Errors
/// Why the text cannot hold a number, for people.
pub(crate) fn words(pasted: &str) -> Result<Vec<String>, String> {
    if pasted.len() > PASTED_MAX {
        return Err(format!("the text is longer than {PASTED_MAX} bytes: paste one ID"));
    }
    let text: String = pasted.chars().map(narrow).collect();
    let words = text.split(|it: char| !it.is_ascii_graphic()).map(|word| word.trim_matches(AROUND));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).map(str::to_owned).collect();
    match words.iter().find(|word| is_rounded(word)) {
        Some(word) => Err(format!(
            "{word} is an ID that a spreadsheet has rounded: copy it from the bill itself, or \
             import that column as text"
        )),
        None if words.is_empty() => Err("the text contains no ID".to_owned()),
        None => Ok(words),
    }
}

/// One number from the groups that it was written in, and whether it was truncated. Only a
/// provider's ID can be longer than what records store.
pub(super) fn joined(words: &[String]) -> (ShortText, bool) {
    let number = words.concat();
    (ShortText::truncated(number.as_bytes()).unwrap_or_default(), number.len() > ShortText::MAX)
}

fn narrow(character: char) -> char {
    match character {
        '\u{ff01}'..='\u{ff5e}' => char::from((u32::from(character) - 0xfee0) as u8),
        // Word processors turn a hyphen into one of these.
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        other => other,
    }
}

/// Such as `4.2E+27`, or `4,2E+27`.
fn is_rounded(word: &str) -> bool {
    let is_number = |text: &str| {
        !text.is_empty() && text.chars().all(|it| it.is_ascii_digit() || it == '.' || it == ',')
    };
    let parts = word.split_once("E+").or_else(|| word.split_once("e+"));
    parts.is_some_and(|(mantissa, exponent)| is_number(mantissa) && is_number(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::channel::{NumberKind, channel_number, hashed_refund_number};
    use protocol::id::OutRefundNo;

    fn read(pasted: &str) -> Result<String, String> {
        Ok(joined(&words(pasted)?).0.to_string())
    }

    fn sought(number: &str) -> Sought {
        Sought { mch_id: None, number: ShortText::new(number.as_bytes()).unwrap() }
    }

    #[test]
    fn what_is_pasted_around_a_number_falls_away() {
        let pasted = [
            "4200001234",
            "  4200001234\r\n",
            "`4200001234,",
            "4200001234\t",
            "\"4200001234\"",
            "=\"4200001234\"",
            "'4200001234",
            "“4200001234”",
            "4200 0012 34",
            "４２００００１２３４",
            "\u{feff}4200\u{a0}0012\u{200b}34",
            "交易单号：4200001234。",
        ];
        for pasted in pasted {
            assert_eq!(read(pasted).as_deref(), Ok("4200001234"), "{pasted:?}");
        }
        assert_eq!(read("-A|1*_").as_deref(), Ok("-A|1*_"));
        assert_eq!(read("order\u{2013}7").as_deref(), Ok("order-7"));
        assert_eq!(read("ch.1/2").as_deref(), Ok("ch.1/2"));
    }

    #[test]
    fn a_text_that_holds_no_number_is_refused_with_the_cause() {
        let cases = [
            ("", "no ID"),
            ("`` 单号", "no ID"),
            ("4.2E+27", "spreadsheet has rounded"),
            ("4,20000279e+27", "spreadsheet has rounded"),
            (&"1 ".repeat(200), "longer than 256 bytes"),
        ];
        for (pasted, says) in cases {
            assert!(read(pasted).is_err_and(|why| why.contains(says)), "{pasted:?}");
        }
    }

    #[test]
    fn only_eighteen_digits_are_a_transaction_id() {
        assert_eq!(sought("105000000000000007").transaction_id(), Some(TransactionId::new(5, 7)));
        for other in ["0105000000000000007", "+10500000000000007", "005000000000000007", "7"] {
            assert_eq!(sought(other).transaction_id(), None, "{other}");
        }
    }

    #[test]
    fn a_service_s_own_number_has_no_digest() {
        for other in ["4200002791202612273456789012", "8ZZZZZZZZZZZZZZZZZZZZZZZZZP01", "order-1"] {
            assert_eq!(sought(other).digest(), None, "{other}");
        }
    }

    proptest::proptest! {
        #[test]
        fn each_of_our_numbers_tells_its_digest(digest: [u8; 16], ordinal: u8) {
            let kinds =
                [NumberKind::Charge, NumberKind::Refund, NumberKind::Reversal, NumberKind::Orphan];
            let hashed = hashed_refund_number(&digest, &OutRefundNo::parse(b"r").unwrap());
            let numbers = kinds.map(|kind| channel_number(&digest, kind, ordinal));
            for number in numbers.iter().chain([&hashed]).map(ToString::to_string) {
                for written in [&number, &number.to_lowercase(), &number[..DIGEST_LEN]] {
                    proptest::prop_assert_eq!(sought(written).digest(), Some(digest));
                }
            }
        }
    }
}
