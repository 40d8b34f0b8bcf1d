//! Decides whether UnionPay has signed a message.
//!
//! Each message includes its signer's certificate. Merchants have certificates from the same CA, so
//! the subject matters as much as the chain. The chain has a fixed length, and is not verified by
//! `webpki`, because UnionPay's CA has issued certificates with SHA-1.

use super::fields::{self, Fields};
use crate::keys::{Certificate, KeyError, Suite};
use crate::{HostTime, Unverified};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;

pub(super) struct ChainCertificate {
    der: CertificateDer<'static>,
    pub(super) certificate: Certificate,
}

impl ChainCertificate {
    pub(super) fn from_pem(pem: &[u8]) -> Result<Self, KeyError> {
        let certificate = Certificate::from_pem(pem)?;
        if certificate.key.suite() == Suite::Sm2 {
            return Err(KeyError::Sm2AtUnionPay);
        }
        let der = CertificateDer::from_pem_slice(pem).map_err(|_| KeyError::NoCertificate)?;
        Ok(Self { der, certificate })
    }

    fn parsed(&self) -> Option<X509Certificate<'_>> {
        x509_parser::parse_x509_certificate(&self.der).ok().map(|(_, parsed)| parsed)
    }

    /// Returns the serial number in decimal digits.
    pub(super) fn serial(&self) -> String {
        self.parsed().map(|it| it.serial.to_string()).unwrap_or_default()
    }

    /// Whether this is a CA certificate that has signed `other`.
    pub(super) fn has_issued(&self, other: &Self) -> bool {
        self.parsed().zip(other.parsed()).is_some_and(|(issuer, issued)| {
            issuer.is_ca() && issued.verify_signature(Some(issuer.public_key())).is_ok()
        })
    }

    /// Returns the third part of the common name, which reads `041@NUMBER@HOLDER@COUNT`.
    fn holder(&self) -> Option<String> {
        let parsed = self.parsed()?;
        // The name is read as bytes, because the test system's is a T61String.
        let name = parsed.subject().iter_common_name().next()?.as_slice();
        std::str::from_utf8(name).ok()?.split('@').nth(2).map(str::to_owned)
    }
}

/// UnionPay's CA chain, which determines who may sign for it.
pub(super) struct Ca {
    pub(super) root: ChainCertificate,
    /// The intermediate CA certificate, issued by the root.
    pub(super) middle: ChainCertificate,
    /// The holder that a signer's certificate must name.
    pub(super) signer: String,
}

impl Ca {
    pub(super) fn verify(&self, message: &Fields<'_>, now: HostTime) -> Result<(), Unverified> {
        let signature = message.get("signature").ok_or(Unverified::Unsigned)?;
        let signer = self.signer_of(message, now).map_err(|_| Unverified::UnknownKey)?;
        let covers = |digest: String| signer.key.verifies(digest.as_bytes(), signature);
        // Other clients disagree on whether UnionPay trims values before signing. Accepting both is
        // safe, because values are always trimmed when they are read.
        let trimmed = message.signed().filter_map(|(name, value)| fields::trimmed(name, value));
        let is_signed = covers(fields::digest(trimmed)) || covers(fields::digest(message.signed()));
        if is_signed { Ok(()) } else { Err(Unverified::Forged) }
    }

    /// Validates and returns the signer's certificate. The error is a message for operators.
    pub(super) fn signer_of(
        &self,
        message: &Fields<'_>,
        now: HostTime,
    ) -> Result<Certificate, String> {
        let signer = ChainCertificate::from_pem(message.text("signPubKeyCert").as_bytes())
            .map_err(|why| format!("its signPubKeyCert {why}"))?;
        if !self.middle.has_issued(&signer) {
            return Err("its certificate was not issued by the keys file's `middle` CA".into());
        }
        let holder = signer.holder().unwrap_or_default();
        if holder != self.signer {
            return Err(format!("it is signed by {holder:?}, not by the keys file's `signer`"));
        }
        for (name, cert) in [("root", &self.root), ("middle", &self.middle), ("signer", &signer)] {
            let in_time = cert.certificate.check_time(now.seconds() as i64);
            in_time.map_err(|why| format!("{name}: {why}"))?;
        }
        Ok(signer.certificate)
    }
}
