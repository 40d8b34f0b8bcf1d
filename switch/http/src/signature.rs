//! Parses a merchant's signature headers. Signatures go to the sites unverified, because this
//! server holds no merchant's key.

use super::problem::Problem;
use crate::hex;
use axum::http::HeaderMap;
use protocol::client::Signer;
use protocol::code::Code;
use protocol::message::Auth;

/// Holds `key_id=1, timestamp=1764028800000, nonce=81985529216486895, signature=HEX`.
pub(super) const FIRST: &str = "payswitch-signature";
/// Holds a second signature over the same text: `key_id=2, signature=HEX`.
pub(super) const SECOND: &str = "payswitch-signature-2";

/// A request's signatures.
pub(super) struct Signed {
    pub(super) signer: Signer,
    pub(super) timestamp_ms: u64,
}

/// Reads the signatures of a request, or returns `None` if it has none.
///
/// # Errors
/// The signatures are malformed or name key 0. To the sites key 0 means unsigned, and they trust
/// this server's unsigned requests.
pub(super) fn read(headers: &HeaderMap) -> Result<Option<Signed>, Problem> {
    let first = pairs(headers, FIRST, ["key_id", "timestamp", "nonce", "signature"])?;
    let second = pairs(headers, SECOND, ["key_id", "signature"])?;
    let Some([key_id, timestamp, nonce, signature]) = first else {
        let alone = || invalid(FIRST, "is required with payswitch-signature-2");
        return second.map_or(Ok(None), |_| Err(alone()));
    };
    let (key_id, signature) = key_and_signature(FIRST, key_id, signature)?;
    let number = |name: &str, text: &str| {
        text.parse::<u64>().map_err(|_| invalid(FIRST, &format!("{name} must be a whole number")))
    };
    let (timestamp_ms, nonce) = (number("timestamp", timestamp)?, number("nonce", nonce)?);
    let first = Auth { key_id, timestamp_ms, nonce, signature: &signature };
    let second = second.map(|[key_id, signature]| key_and_signature(SECOND, key_id, signature));
    let second = second.transpose()?;
    let second = second.as_ref().map_or(Auth::NONE, |(key_id, signature)| Auth {
        key_id: *key_id,
        signature,
        ..Auth::NONE
    });
    let signer = Signer::signed(&first, &second);
    let signer = signer.ok_or_else(|| invalid(FIRST, "a signature must have 32 or 64 bytes"))?;
    Ok(Some(Signed { signer, timestamp_ms }))
}

fn invalid(header: &str, why: &str) -> Problem {
    Problem::of(Code::BadSignature).because(format!("{header}: {why}"))
}

fn key_and_signature(header: &str, key_id: &str, hex: &str) -> Result<(u32, Vec<u8>), Problem> {
    let key_id = key_id.parse::<u32>().ok().filter(|key_id| *key_id > 0);
    let key_id = key_id.ok_or_else(|| invalid(header, "key_id must be a positive integer"))?;
    let signature = hex::decode(hex).filter(|bytes| [32, 64].contains(&bytes.len()));
    let signature =
        signature.ok_or_else(|| invalid(header, "signature must be 64 or 128 hex digits"));
    Ok((key_id, signature?))
}

/// Parses a header's `name=value` pairs, which must have each of `names` once and no other.
fn pairs<'h, const N: usize>(
    headers: &'h HeaderMap,
    header: &'static str,
    names: [&'static str; N],
) -> Result<Option<[&'h str; N]>, Problem> {
    let mut values = headers.get_all(header).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let expected = || {
        invalid(
            header,
            &format!("expected each of these exactly once: {}=...", names.join("=..., ")),
        )
    };
    let mut found = [None; N];
    for pair in value.to_str().map_err(|_| expected())?.split(',') {
        let (name, value) = pair.split_once('=').ok_or_else(expected)?;
        let at = names.iter().position(|known| *known == name.trim()).ok_or_else(expected)?;
        if found[at].replace(value.trim()).is_some() {
            return Err(expected());
        }
    }
    if values.next().is_some() || found.contains(&None) {
        return Err(expected());
    }
    Ok(Some(found.map(Option::unwrap_or_default)))
}
