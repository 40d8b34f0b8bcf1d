//! Parses an ID as support staff paste it: from a wallet's bill, a spreadsheet or a chat.

use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};

/// The maximum length of the pasted text, in bytes.
const PASTED_MAX: usize = 256;
/// The characters that bills, spreadsheets and prose put around an ID.
const PUNCTUATION: &[char] =
    &['`', '\'', '"', '=', ',', ';', ':', '.', '#', '(', ')', '[', ']', '<', '>'];
/// The length of the order's digest, with which the IDs that we send to providers begin.
const DIGEST_LEN: usize = 26;

/// An ID of unknown kind to search for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchKey {
    /// Restricts the search to this merchant.
    pub mch_id: Option<MchId>,
    /// The ID.
    pub id: ShortText,
}

impl SearchKey {
    /// Interprets the ID as a merchant's order ID, if possible.
    pub fn order(&self) -> Option<(MchId, OutTradeNo)> {
        Some((self.mch_id?, OutTradeNo::parse(self.id.as_bytes()).ok()?))
    }

    /// Interprets the ID as a payswitch transaction ID, if possible.
    pub fn transaction_id(&self) -> Option<TransactionId> {
        let digits = self.id.as_bytes();
        let is_valid = digits.len() == 18 && digits.iter().all(u8::is_ascii_digit);
        TransactionId::from_u64(self.id.as_str().parse().ok().filter(|_| is_valid)?)
    }

    /// Returns the order's digest, if this can be an ID that we sent to a provider. Case is
    /// ignored.
    pub fn digest(&self) -> Option<[u8; 16]> {
        let (digest, rest) = self.id.as_bytes().split_at_checked(DIGEST_LEN)?;
        // A provider's own ID may be all digits, and has no letter for the kind at this position.
        if rest.first().is_some_and(|kind| !b"PRVXSF".contains(&kind.to_ascii_uppercase())) {
            return None;
        }
        crate::engine::parse_digest(digest)
    }
}

/// Splits a pasted text into tokens, without quotes and the like. Full-width characters become
/// ASCII. Other characters only separate tokens, so a label in Chinese is dropped.
///
/// # Errors
/// A message that explains why the text contains no usable ID.
pub(crate) fn tokenize(pasted: &str) -> Result<Vec<String>, String> {
    if pasted.len() > PASTED_MAX {
        return Err(format!("the text is longer than {PASTED_MAX} bytes: paste one ID"));
    }
    let text: String = pasted.chars().map(to_half_width).collect();
    let tokens =
        text.split(|it: char| !it.is_ascii_graphic()).map(|token| token.trim_matches(PUNCTUATION));
    let tokens: Vec<_> = tokens.filter(|token| !token.is_empty()).map(str::to_owned).collect();
    match tokens.iter().find(|token| is_rounded(token)) {
        Some(token) => Err(format!(
            "{token} is an ID that a spreadsheet has rounded: copy it from the bill itself, or \
             import that column as text"
        )),
        None if tokens.is_empty() => Err("the text contains no ID".to_owned()),
        None => Ok(tokens),
    }
}

/// Joins the tokens into one ID, and returns whether it was truncated. Only a provider's ID can be
/// longer than what records store.
pub(super) fn joined(tokens: &[String]) -> (ShortText, bool) {
    let id = tokens.concat();
    (ShortText::truncated(id.as_bytes()).unwrap_or_default(), id.len() > ShortText::MAX)
}

fn to_half_width(character: char) -> char {
    match character {
        '\u{ff01}'..='\u{ff5e}' => char::from((u32::from(character) - 0xfee0) as u8),
        // Word processors turn a hyphen into one of these.
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        other => other,
    }
}

/// Whether a spreadsheet has rounded the ID, as in `4.2E+27` or `4,2E+27`.
fn is_rounded(token: &str) -> bool {
    let is_number = |text: &str| {
        !text.is_empty() && text.chars().all(|it| it.is_ascii_digit() || it == '.' || it == ',')
    };
    let parts = token.split_once("E+").or_else(|| token.split_once("e+"));
    parts.is_some_and(|(mantissa, exponent)| is_number(mantissa) && is_number(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::channel::{NumberKind, channel_number, hashed_refund_number};
    use protocol::id::OutRefundNo;

    fn read(pasted: &str) -> Result<String, String> {
        Ok(joined(&tokenize(pasted)?).0.to_string())
    }

    fn key(id: &str) -> SearchKey {
        SearchKey { mch_id: None, id: ShortText::new(id.as_bytes()).unwrap() }
    }

    #[test]
    fn text_around_an_id_is_dropped() {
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
    fn a_text_without_an_id_is_rejected_with_the_cause() {
        let cases = [
            ("", "no ID"),
            ("`` 单号", "no ID"),
            ("4.2E+27", "spreadsheet has rounded"),
            ("4,20000279e+27", "spreadsheet has rounded"),
            (&"1 ".repeat(200), "longer than 256 bytes"),
        ];
        for (pasted, expected) in cases {
            assert!(read(pasted).is_err_and(|why| why.contains(expected)), "{pasted:?}");
        }
    }

    #[test]
    fn only_eighteen_digits_are_a_transaction_id() {
        assert_eq!(key("105000000000000007").transaction_id(), Some(TransactionId::new(5, 7)));
        for other in ["0105000000000000007", "+10500000000000007", "005000000000000007", "7"] {
            assert_eq!(key(other).transaction_id(), None, "{other}");
        }
    }

    #[test]
    fn a_providers_own_id_has_no_digest() {
        for other in ["4200002791202612273456789012", "8ZZZZZZZZZZZZZZZZZZZZZZZZZP01", "order-1"] {
            assert_eq!(key(other).digest(), None, "{other}");
        }
    }

    proptest::proptest! {
        #[test]
        fn each_of_our_ids_contains_its_digest(digest: [u8; 16], ordinal: u8) {
            let kinds =
                [NumberKind::Charge, NumberKind::Refund, NumberKind::Reversal, NumberKind::Orphan];
            let hashed = hashed_refund_number(&digest, &OutRefundNo::parse(b"r").unwrap());
            let ids = kinds.map(|kind| channel_number(&digest, kind, ordinal));
            for id in ids.iter().chain([&hashed]).map(ToString::to_string) {
                for written in [&id, &id.to_lowercase(), &id[..DIGEST_LEN]] {
                    proptest::prop_assert_eq!(key(written).digest(), Some(digest));
                }
            }
        }
    }
}
