//! Decrypts sellers' stored authorisations ("grants", Alipay's `app_auth_token`).

use super::http::host_time;
use super::offer_token;
use crate::channel::{Adapter, Call, ProviderCall, ProviderReply, Unsent};
use crate::engine::settings::{Kind, Setting};
use crate::secret::Kek;
use protocol::id::MchId;

pub(crate) const WRONG_KEK: &str = "keys.kek cannot decrypt the seller's token";

/// Decrypts a stored token and passes it to `work`. Decryption succeeds only for the merchant and
/// account that the token was verified for.
pub(crate) fn with_token<T>(
    kek: &Kek,
    mch_id: &MchId,
    account: &str,
    wrapped: &[u8],
    work: impl FnOnce(&str) -> T,
) -> Option<T> {
    let setting = Setting { kind: Kind::AlipayToken, name: account, value: "", secret: wrapped };
    let token = kek.unwrap_setting(mch_id, &setting).ok()?;
    str::from_utf8(token.expose()).ok().map(work)
}

/// Signs a seller's request, or the offer if no request is needed.
pub(super) fn sign(
    kek: &Kek,
    adapter: &dyn Adapter,
    call: ProviderCall<'_>,
    wrapped: &[u8],
    nonce: &[u8; 16],
) -> Result<Call, Unsent> {
    let (mch_id, account) = (&call.mch_id, call.account);
    let signed = with_token(kek, mch_id, account, wrapped, |grant| {
        let mut signed = adapter.request(&ProviderCall { grant, ..call }, host_time(), nonce);
        if let Ok(Call::Reply(ProviderReply { offer: Some(offer), .. })) = &mut signed {
            offer_token::conceal(offer, mch_id, account, wrapped, grant);
        }
        signed
    });
    signed.unwrap_or(Err(Unsent::Unsupported(WRONG_KEK)))
}
