//! Downloads a new Alipay certificate, and decides whether to trust it.
//!
//! The download is signed only by the new key, so trust must come from the certificate's chain.
//! Merchants' certificates chain to the same root, so the new certificate must also have the common
//! name of a configured Alipay certificate.

use super::account::{Account, AlipayKey};
use super::envelope::Envelope;
use super::{request, response, serial};
use crate::keys::{Certificate, KeyError, Suite, VerifyingKey};
use crate::{HostTime, HttpMessage, HttpRequest};
use data_encoding::BASE64_MIME;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use x509_parser::certificate::X509Certificate;

const METHOD: &str = "alipay.open.app.alipaycert.download";
/// The maximum number of certificates in a download, and in a chain below its root.
const CHAIN_MAX: usize = 4;
/// The maximum number of downloaded keys per account.
const DOWNLOADED_MAX: usize = 8;
/// The length of a certificate's SN, which is a hexadecimal MD5 hash.
const SERIAL_MAX: usize = 32;

type Certificates = Vec<CertificateDer<'static>>;

/// The certificates that an account's keys file names.
pub(super) struct Trust {
    pub(super) roots: Certificates,
    /// The configured Alipay certificates, each followed by its issuers.
    pub(super) listed: Vec<Certificates>,
}

pub(super) fn parse_all(pem: &[u8]) -> Result<Certificates, KeyError> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|_| KeyError::NoCertificate)
}

/// Builds the request for the certificate that a response names, unless the account has it.
pub(super) fn request(account: &Account, response: &[u8], now: HostTime) -> Option<HttpRequest> {
    let serial = Envelope::parse(response)?.serial.filter(|it| it.len() <= SERIAL_MAX)?;
    let is_known = account.alipay_keys.iter().any(|it| it.serial.as_ref() == Some(&serial));
    if is_known || account.trust.is_none() {
        return None;
    }
    let content = json!({ "alipay_cert_sn": serial });
    request::signed(account, METHOD, &content, &[], now).ok().map(request::post)
}

/// Adds the key in the response to [`request()`] to the account. The error is for operators.
pub(super) fn add(
    account: &mut Account,
    download: &HttpMessage<'_>,
    now: HostTime,
) -> Result<(), String> {
    let trust = account.trust.as_ref().ok_or("the account is in public-key mode")?;
    let pem = content(download.body).ok_or_else(|| {
        format!("the download failed (HTTP {}{})", download.status, response::remark(download))
    })?;
    let read = || Ok((parse_all(&pem)?, serial::of_first(&pem)?, Certificate::from_pem(&pem)?.key));
    let (chain, serial, key) = read().map_err(|why: KeyError| format!("the download {why}"))?;
    if key.suite() != account.key.suite() {
        return Err(format!("the download {}", KeyError::MixedSuites));
    }
    trust.verify(&chain, key.suite(), now.seconds() as i64)?;
    let keys = &mut account.alipay_keys;
    keys.retain(|known| known.serial.as_ref() != Some(&serial));
    keys.insert(0, AlipayKey { serial: Some(serial), key });
    keys.truncate(trust.listed.len() + DOWNLOADED_MAX);
    Ok(())
}

fn content(body: &[u8]) -> Option<Vec<u8>> {
    let envelope = Envelope::parse(body).filter(|envelope| envelope.is_for(METHOD))?;
    let content: Value = serde_json::from_slice(envelope.content).ok()?;
    BASE64_MIME.decode(content["alipay_cert_content"].as_str()?.as_bytes()).ok()
}

impl Trust {
    fn verify(&self, chain: &Certificates, suite: Suite, now_s: i64) -> Result<(), &'static str> {
        let is_current = |it: &X509Certificate<'_>| {
            (it.validity.not_before.timestamp()..=it.validity.not_after.timestamp())
                .contains(&now_s)
        };
        let leaf = chain.first().and_then(parse).filter(is_current);
        let leaf = leaf.ok_or("it has expired or is not valid yet")?;
        let mut known = self.listed.iter().filter_map(|listed| parse(listed.first()?));
        if !known.any(|it| common_name(&it).is_some_and(|name| Some(name) == common_name(&leaf))) {
            return Err("its common name matches no file in `alipay_certificates`");
        }
        let roots: Vec<_> = self.roots.iter().filter_map(parse).filter(is_current).collect();
        let issuers = chain.iter().take(CHAIN_MAX).chain(self.listed.iter().flatten());
        let issuers: Vec<_> = issuers.filter_map(parse).filter(is_current).collect();
        let path = std::iter::successors(Some(&leaf), |below| {
            issuers.iter().find(|issuer| has_issued(suite, issuer, below))
        });
        match path.take(CHAIN_MAX).any(|it| roots.iter().any(|root| has_issued(suite, root, it))) {
            true => Ok(()),
            false => Err("it has no valid chain to `root`"),
        }
    }
}

fn parse<'a>(der: &'a CertificateDer<'static>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, parsed)| parsed)
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    certificate.subject().iter_common_name().next().map(|name| name.as_slice())
}

/// The root file serves both suites, but an account trusts only the chains of its own.
fn has_issued(suite: Suite, issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    if !issuer.is_ca() {
        return false;
    }
    match suite {
        Suite::Rsa => issued.verify_signature(Some(issuer.public_key())).is_ok(),
        // The parser cannot verify SM2.
        Suite::Sm2 => VerifyingKey::from_der(issuer.public_key().raw).is_ok_and(|key| {
            key.suite() == suite
                && key.verifies_bytes(issued.tbs_certificate.as_ref(), &issued.signature_value.data)
        }),
    }
}
