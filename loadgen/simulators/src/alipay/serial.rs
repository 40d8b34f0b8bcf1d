//! Alipay's certificate SNs: the MD5 hash of the issuer and the decimal serial number.

use crate::web::keys::{Suite, hex};
use md5::{Digest, Md5};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::parse_x509_certificate;

/// The common prefix of the OIDs of RSA signature algorithms.
const RSA: &str = "1.2.840.113549.1.1.";
/// The OID of SM2 with SM3.
const SM2: &str = "1.2.156.10197.1.501";

/// `app_cert_sn` or `alipay_cert_sn`: the SN of a PEM file's first certificate.
pub(super) fn of_first(pem: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    cert_sn(&parse_x509_certificate(&der).ok()?.1)
}

/// `alipay_root_cert_sn`: the SNs of all certificates that are signed with this suite.
pub(super) fn of_roots(pem: &str, suite: Suite) -> Option<String> {
    let algorithm = if suite == Suite::Sm2 { SM2 } else { RSA };
    let mut names = Vec::new();
    for der in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let der = der.ok()?;
        let (_, root) = parse_x509_certificate(&der).ok()?;
        if root.signature_algorithm.algorithm.to_id_string().starts_with(algorithm) {
            names.push(cert_sn(&root)?);
        }
    }
    (!names.is_empty()).then(|| names.join("_"))
}

fn cert_sn(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in certificate.issuer().iter_attributes() {
        let key = oid2abbrev(part.attr_type(), oid_registry()).ok()?;
        parts.push(format!("{key}={}", part.as_str().ok()?));
    }
    parts.reverse();
    Some(hex(&Md5::digest(format!("{}{}", parts.join(","), certificate.serial))))
}
