//! SM2 keys and certificates.
//!
//! rcgen cannot name SM2's algorithms. So it issues each certificate for a P-256 key as a template,
//! and this module replaces the key and the signature. Each P-256 key is the seed of one SM2 key.

use data_encoding::BASE64;
use rcgen::{Certificate, KeyPair};
use sm2::dsa::signature::{Signer, Verifier};
use sm2::dsa::{Signature, SigningKey, VerifyingKey};
use sm2::pkcs8::der::asn1::{AnyRef, BitStringRef};
use sm2::pkcs8::der::{Decode, Encode};
use sm2::pkcs8::spki::AssociatedAlgorithmIdentifier;
use sm2::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use sm2::{PublicKey, SecretKey};
use sm3::{Digest, Sm3};

/// The signer's ID, which every signature covers. Both wallets use the standard's default.
const ID: &str = "1234567812345678";
/// The positions of two fields in the signed part of a version 3 certificate.
const ALGORITHM_AT: usize = 2;
const KEY_AT: usize = 6;

/// Parses PKCS#8.
pub(super) fn signing_key(der: &[u8]) -> Option<SigningKey> {
    SigningKey::new(ID, &SecretKey::from_pkcs8_der(der).ok()?).ok()
}

/// Parses a SubjectPublicKeyInfo.
pub(super) fn verifying_key(der: &[u8]) -> Option<VerifyingKey> {
    VerifyingKey::new(ID, PublicKey::from_public_key_der(der).ok()?).ok()
}

/// Derives a key from secret bytes.
pub(super) fn derive(seed: &[u8]) -> Option<SigningKey> {
    SigningKey::from_slice(ID, &Sm3::digest(seed)).ok()
}

/// Returns the signature in DER, whose length varies.
pub(super) fn sign(key: &SigningKey, message: &[u8]) -> Option<Vec<u8>> {
    let signature: Signature = key.try_sign(message).ok()?;
    Some(signature.to_der().as_bytes().to_vec())
}

pub(super) fn verifies(key: &VerifyingKey, message: &[u8], der: &[u8]) -> bool {
    Signature::from_der(der).is_ok_and(|signature| key.verify(message, &signature).is_ok())
}

/// Returns the private and the public key, in PEM.
pub(super) fn key_pems(seed: &KeyPair) -> Option<[String; 2]> {
    let key = derive(seed.serialized_der())?;
    let private = SecretKey::from_bytes(&key.to_bytes()).ok()?.to_pkcs8_der().ok()?;
    let public = key.verifying_key().to_public_key_der().ok()?;
    Some([pem("PRIVATE KEY", private.as_bytes()), pem("PUBLIC KEY", public.as_bytes())])
}

/// Returns `template` in PEM, with the SM2 key of `subject`, and signed by that of `issuer`.
pub(super) fn reissue(
    template: &Certificate,
    subject: &KeyPair,
    issuer: &KeyPair,
) -> Option<String> {
    let public = derive(subject.serialized_der())?.verifying_key().to_public_key_der().ok()?;
    let algorithm = Signature::ALGORITHM_IDENTIFIER.to_der().ok()?;
    let parts = Vec::<AnyRef<'_>>::from_der(template.der()).ok()?;
    let mut fields: Vec<AnyRef<'_>> = parts[0].decode_as().ok()?;
    fields[ALGORITHM_AT] = AnyRef::from_der(&algorithm).ok()?;
    fields[KEY_AT] = AnyRef::from_der(public.as_bytes()).ok()?;
    let signed = fields.to_der().ok()?;
    let signature = sign(&derive(issuer.serialized_der())?, &signed)?;
    let signature = BitStringRef::from_bytes(&signature).ok()?.to_der().ok()?;
    let parts = [&signed, &algorithm, &signature].map(|it| AnyRef::from_der(it).ok());
    let parts: Vec<AnyRef<'_>> = parts.into_iter().collect::<Option<_>>()?;
    Some(pem("CERTIFICATE", &parts.to_der().ok()?))
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines = Vec::from_iter(der.chunks(48).map(|line| BASE64.encode(line))).join("\n");
    format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use crate::web::keys::{Signer, Verifier};
    use data_encoding::BASE64;
    use std::collections::HashSet;

    /// The public key whose private scalar is SM3 of `payswitch`.
    const PUBLIC: &str = "MFkwEwYHKoZIzj0CAQYIKoEcz1UBgi0DQgAEPxG1gHueueEAD93hjZpab8bpaW6iVdIDFK2l\
        H7BaDOhpadOmHdHBc/qb85YkimmxadnolGlYi90ieZyGHmPuxA==";

    fn verifier() -> Verifier {
        Verifier::new(&BASE64.decode(PUBLIC.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn signatures_match_the_vectors_of_the_wallets_sdks() {
        let response = "1767225600\nn1\n{\"code_url\":\"weixin://茶\"}\n".as_bytes();
        let request = "app_id=1&method=alipay.trade.query&sign_type=SM2&subject=茶".as_bytes();
        let usual = "MEUCIQCEyhyK9F7Go0HsqPtAoOyK6dzl/3E7OymhwVFoJK2S5gIgZ/Xgw4+vlT3KmtzqzqvvCK6t\
            kbbPxSEyyCsukgFJoyk=";
        let empty_id = "MEYCIQCcaqEFPYgrQvjatjINmBvdNakesiBERwXhtWNA9yDSMwIhAJed3PukMgbiIsERxgBc\
            Fc2hxO8Zaa09KekhFjh7r8qD";
        let short_r = "MEMCHz9PxM5xf+c8kEuQciFq7aW+aBhKQ9SbLD9rHlxZ0foCIEp4uTR4kmuTlDTs0iOw/NCz\
            pJkC3C4N5OwZyhXm0Bpz";
        let key = verifier();
        assert!(key.verifies(response, usual) && key.verifies(request, short_r));
        assert!(!key.verifies(response, empty_id) && !key.verifies(request, usual));
    }

    #[test]
    fn own_signatures_are_valid_and_vary_in_length() {
        let (signer, verifier) = (Signer::Sm2(super::derive(b"payswitch").unwrap()), verifier());
        let length = |message: u8| {
            let signature = signer.sign(&[message]);
            assert!(verifier.verifies(&[message], &signature));
            BASE64.decode(signature.as_bytes()).unwrap().len()
        };
        assert!((0..16).map(length).collect::<HashSet<_>>().len() > 1);
    }
}
