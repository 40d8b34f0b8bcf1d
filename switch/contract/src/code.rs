//! What the log stores in place of a provider's transaction ID: a result code with its retry advice
//! (`1A;AUTHENTICATE`), or the appid under which a charge waits (`appid=wx1`).

use protocol::id::ShortText;
use protocol::message::RetryAdvice;

const SEPARATOR: char = ';';
const APPID: &str = "appid=";

/// The reference of a charge that waits under this appid, or an empty one if it does not fit.
pub fn of_appid(appid: &str) -> ShortText {
    ShortText::new(format!("{APPID}{appid}").as_bytes()).unwrap_or_default()
}

/// The inverse of [`of_appid`].
#[inline]
pub fn appid(text: &ShortText) -> Option<&str> {
    text.as_str().strip_prefix(APPID)
}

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
