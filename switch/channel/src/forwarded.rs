//! Tags that become parameters of a charge, such as `to.alipay.hb_fq_num`.
//!
//! Each adapter has an allow-list, so that no tag can set an amount, ID, account or expiry.

use switch_contract::payer::{PayerDetails, UNKNOWN_TAG};

/// Validates a value in its wire form, which needs no allocation.
type IsValid = fn(&[u8]) -> bool;

/// The tags that one adapter forwards.
pub(crate) struct Forwarded {
    pub(crate) prefix: &'static str,
    /// Each tag's full name, its validator, and the error message for an invalid value.
    pub(crate) tags: &'static [(&'static str, IsValid, &'static str)],
}

impl Forwarded {
    /// Validates the tags with the prefix. Unknown ones fail, so a misspelt one is not ignored.
    pub(crate) fn check(&self, payer: &PayerDetails<'_>) -> Result<(), &'static str> {
        let mut own = payer.tags.pairs().filter(|it| it.0.starts_with(self.prefix.as_bytes()));
        own.try_for_each(|(name, value)| {
            let known = self.tags.iter().find(|it| it.0.as_bytes() == name);
            let &(_, is_valid, fault) = known.ok_or(UNKNOWN_TAG)?;
            if is_valid(value) { Ok(()) } else { Err(fault) }
        })
    }
}

/// Whether this is a safe return URL. Signed text is unescaped, so a `&` could forge more fields.
pub(crate) fn is_return_url(wire: &[u8]) -> bool {
    let rest = wire.strip_prefix(b"https://").or(wire.strip_prefix(b"http://"));
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~:/?#%,".contains(byte);
    let mut escapes = wire.split(|byte| *byte == b'%').skip(1);
    rest.is_some_and(|rest| !rest.is_empty() && rest.iter().all(is_allowed))
        && escapes.all(|it| matches!(it, [b'2', b'5', ..] | [b'3', b'D' | b'd', ..]))
}
