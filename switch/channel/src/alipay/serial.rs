//! Computes the SN by which Alipay identifies a certificate: the MD5 of issuer and serial number.
//!
//! MD5 serves only as an identifier here, not for security.

use crate::keys::{KeyError, Suite};
use data_encoding::HEXLOWER;
use md5::{Digest, Md5};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::parse_x509_certificate;

/// The common OID prefix of the RSA signature algorithms (PKCS #1).
const RSA: &str = "1.2.840.113549.1.1.";
/// The OID of SM2 with SM3.
const SM2: &str = "1.2.156.10197.1.501";

/// Returns the SN of a file's first certificate, which its issuers may follow.
pub(super) fn of_first(pem: &[u8]) -> Result<String, KeyError> {
    let der = CertificateDer::from_pem_slice(pem).map_err(|_| KeyError::NoCertificate)?;
    let (_, certificate) = parse_x509_certificate(&der).map_err(|_| KeyError::NoCertificate)?;
    of(&certificate)
}

/// Returns the SN of Alipay's root file: the SNs of the suite's certificates, joined by `_`. The
/// file has RSA, SM2 and ECDSA roots.
pub(super) fn of_roots(pem: &[u8], suite: Suite) -> Result<String, KeyError> {
    let (mut names, mut error) = (Vec::new(), KeyError::NoCertificate);
    for der in CertificateDer::pem_slice_iter(pem) {
        let der = der.map_err(|_| KeyError::NoCertificate)?;
        let (_, root) = parse_x509_certificate(&der).map_err(|_| KeyError::NoCertificate)?;
        let algorithm = root.signature_algorithm.algorithm.to_id_string();
        match suite {
            Suite::Rsa if algorithm.starts_with(RSA) => names.push(of(&root)?),
            Suite::Sm2 if algorithm == SM2 => names.push(of(&root)?),
            _ => error = KeyError::MixedSuites,
        }
    }
    if names.is_empty() { Err(error) } else { Ok(names.join("_")) }
}

fn of(certificate: &X509Certificate<'_>) -> Result<String, KeyError> {
    let parts = certificate.issuer().iter_attributes().map(|part| {
        let name = oid2abbrev(part.attr_type(), oid_registry()).ok()?;
        Some(format!("{name}={}", part.as_str().ok()?))
    });
    let mut issuer: Vec<_> = parts.collect::<Option<_>>().ok_or(KeyError::NoCertificate)?;
    // As in RFC 2253, the last part comes first. The serial number is decimal.
    issuer.reverse();
    let text = format!("{}{}", issuer.join(","), certificate.tbs_certificate.serial);
    Ok(HEXLOWER.encode(&Md5::digest(text)))
}
