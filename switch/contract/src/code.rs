//! Joins a provider's result code and retry advice into one text for the log: `1A;AUTHENTICATE`.

use protocol::id::ShortText;
use protocol::message::RetryAdvice;

const SEPARATOR: char = ';';

/// Appends the advice to the code of a declined charge, if it fits.
pub fn with_advice(code: ShortText, advice: Option<RetryAdvice>) -> ShortText {
    let joined = advice.map(|advice| format!("{code}{SEPARATOR}{}", advice.name()));
    joined.and_then(|text| ShortText::new(text.as_bytes())).unwrap_or(code)
}

/// The inverse of [`with_advice`].
pub fn split(text: ShortText) -> (ShortText, Option<RetryAdvice>) {
    let parts = text.as_str().rsplit_once(SEPARATOR).and_then(|(code, name)| {
        let advice = RetryAdvice::ALL.iter().find(|advice| advice.name() == name)?;
        Some((ShortText::new(code.as_bytes())?, Some(*advice)))
    });
    parts.unwrap_or((text, None))
}
