//! Keeps sellers' tokens out of the log, although Alipay's app and web offers contain them.
//!
//! The channel's link encrypts ("wraps") the token before the engine sees an offer, and the
//! dispatcher restores it in each response. An offer's signature covers the token, so the offer
//! stores its own copy: the account's token may be renewed later.
//!
//! The stored text is `|MERCHANT|ACCOUNT|WRAPPED|TEXT`, where `|` is NUL and also stands for the
//! token in `TEXT`.

use super::grants::{WRONG_KEK, with_token};
use crate::engine::output::ReplyBody;
use crate::hex;
use crate::secret::Kek;
use protocol::id::MchId;
use protocol::message::Offer;
use std::sync::Arc;
use tracing::error;

const MARK: &str = "\0";

/// Replaces the token with `MARK`. A plain search finds the token, because the admin API accepts
/// none that needs escaping.
pub(super) fn conceal(
    offer: &mut Offer,
    mch_id: &MchId,
    account: &str,
    wrapped: &[u8],
    token: &str,
) {
    let (wrapped, text) = (hex::encode(wrapped), offer.text.replace(token, MARK));
    offer.text = ["", mch_id.as_str(), account, wrapped.as_str(), text.as_str()].join(MARK);
}

/// Restores the token in a response's offer. If that fails, the response has no offer.
#[inline]
pub(crate) fn reveal(kek: &Kek, body: &mut ReplyBody) {
    let Some(stored) = body.offer.take_if(|offer| is_concealed(offer)) else { return };
    match original(kek, &stored.text) {
        Some(text) => body.offer = Some(Arc::new(Offer { text, ..*stored })),
        None => {
            error!("cannot return a payment's offer: {WRONG_KEK}");
            body.wallet = None;
        }
    }
}

/// Whether an offer has a wrapped token.
pub(crate) fn is_concealed(offer: &Offer) -> bool {
    offer.text.starts_with(MARK)
}

/// Restores the text of a concealed offer, if `kek` can decrypt its token.
pub(crate) fn original(kek: &Kek, stored: &str) -> Option<String> {
    let mut fields = stored.splitn(5, MARK).skip(1);
    let (mch_id, account) = (MchId::parse(fields.next()?.as_bytes()).ok()?, fields.next()?);
    let (wrapped, text) = (hex::decode(fields.next()?)?, fields.next()?);
    with_token(kek, &mch_id, account, &wrapped, |token| text.replace(MARK, token))
        .filter(|text| text.len() <= Offer::TEXT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::settings::Kind;
    use crate::secret::Secret;
    use protocol::message::OfferKind;

    #[test]
    fn only_the_right_key_restores_an_offer_and_only_for_its_account() {
        let (kek, mch_id, token) = (Kek::new(&[1; 32]), MchId::parse(b"M1").unwrap(), "2026BBx");
        let wrapped =
            kek.wrap_setting(&mch_id, Kind::AlipayToken, "1/2", &Secret::new(token.into()));
        let text = format!("subject={token}&app_auth_token={token}&sign=a");
        let mut offer = Offer { kind: OfferKind::Link, until_ms: 1, text: text.clone() };
        conceal(&mut offer, &mch_id, "1/2", &wrapped.unwrap(), token);
        assert!(!offer.text.contains(token));
        assert_eq!(original(&kek, &offer.text), Some(text));
        assert_eq!(original(&Kek::new(&[2; 32]), &offer.text), None);
        let too_long = offer.text.clone() + &MARK.repeat(2_000);
        for bad in [offer.text.replace("1/2", "1/3"), MARK.to_owned(), too_long] {
            assert_eq!(original(&kek, &bad), None);
        }
    }
}
