//! China's national algorithms as the wallets use them: SM2 signatures over SM3, and SM4 in GCM.

use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::{AesGcm, KeyInit, Nonce};
use sm2::dsa::signature::{Signer, Verifier};
use sm2::dsa::{self, DerSignature, Signature};
use sm2::pkcs8::DecodePublicKey;
use sm3::{Digest, Sm3};
use sm4::Sm4;
use zeroize::{Zeroize, optimization_barrier};

/// The signer's ID, which every signature covers. Both wallets use the standard's default.
const ID: &str = "1234567812345678";
const SM4_KEY_LEN: usize = 16;

pub(super) struct SigningKey(dsa::SigningKey);

impl SigningKey {
    /// Reads PKCS#8 or SEC1.
    pub(super) fn from_der(der: &[u8]) -> Option<Box<Self>> {
        let secret = sm2::SecretKey::from_der(der).ok()?;
        let key = Box::new(Self(dsa::SigningKey::new(ID, &secret).ok()?));
        // The largest scalar parses, but cannot sign.
        key.sign(b"").map(|_| key)
    }

    pub(super) fn sign(&self, message: &[u8]) -> Option<DerSignature> {
        let signature: Signature = self.0.try_sign(message).ok()?;
        Some(signature.to_der())
    }

    pub(super) fn matches(&self, public: &VerifyingKey) -> bool {
        self.0.verifying_key().as_affine() == public.0.as_affine()
    }
}

/// The library neither erases its key nor lends it mutably, so a dummy key overwrites it.
impl Drop for SigningKey {
    fn drop(&mut self) {
        if let Ok(dummy) = dsa::SigningKey::from_slice(ID, &[1; 32]) {
            self.0 = dummy;
            optimization_barrier(&self.0);
        }
    }
}

#[derive(Clone)]
pub(super) struct VerifyingKey(dsa::VerifyingKey);

impl VerifyingKey {
    /// Reads an X.509 public key.
    pub(super) fn from_der(der: &[u8]) -> Option<Box<Self>> {
        let key = sm2::PublicKey::from_public_key_der(der).ok()?;
        Some(Box::new(Self(dsa::VerifyingKey::new(ID, key).ok()?)))
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.0.as_affine() == other.0.as_affine()
    }

    pub(super) fn verifies(&self, message: &[u8], der: &[u8]) -> bool {
        #[cfg(test)]
        super::tests::VERIFICATIONS.with(|count| count.set(count.get() + 1));
        Signature::from_der(der).is_ok_and(|signature| self.0.verify(message, &signature).is_ok())
    }
}

pub(super) struct SealingKey(AesGcm<Sm4, U12>);

impl SealingKey {
    /// Derives the key as WeChat Pay does: it is the first half of the secret's SM3 hash.
    pub(super) fn derive(secret: &[u8]) -> Option<Box<Self>> {
        let mut hash = Sm3::digest(secret);
        let cipher = AesGcm::<Sm4, U12>::new_from_slice(&hash.as_slice()[..SM4_KEY_LEN]);
        hash.as_mut_slice().zeroize();
        Some(Box::new(Self(cipher.ok()?)))
    }

    pub(super) fn open(&self, nonce: &[u8], associated: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let nonce = Nonce::<U12>::try_from(nonce).ok()?;
        self.0.decrypt(&nonce, Payload { msg: sealed, aad: associated }).ok()
    }
}
