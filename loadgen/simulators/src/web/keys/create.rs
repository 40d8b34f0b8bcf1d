//! Generates a key set: random keys and certificates for a simulator and its merchants.
//!
//! Existing files are never overwritten.

use super::rsa_keys::RsaKeys;
use super::{Suite, random_hex, sm2_keys};
use loadgen_common::Failure;
use loadgen_common::ca::{base_params, issuer, years};
use rcgen::Error::KeyGenerationUnavailable;
use rcgen::{
    Certificate, CertificateParams, CertifiedIssuer, KeyPair, PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The target folder, and the CA that signs the certificates.
pub(crate) struct KeySet<'a> {
    folder: &'a Path,
    pub(crate) issuer: CertifiedIssuer<'static, KeyPair>,
    pub(crate) rsa: RsaKeys,
    /// The suite of the keys that sign messages. Those for TLS do not depend on it.
    pub(crate) suite: Suite,
}

/// A certificate and its key, PEM.
pub(crate) struct PemPair {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl PemPair {
    pub(crate) fn write(
        &self,
        set: &KeySet<'_>,
        certificate: &str,
        key: &str,
    ) -> Result<(), Failure> {
        set.write(certificate, &self.certificate)?;
        set.write(key, &self.key)
    }
}

impl<'a> KeySet<'a> {
    /// Creates a CA named `ca`. Writes the configuration first, so an existing set stays untouched.
    pub(crate) fn begin(config: &'a Path, text: &str, ca: &str) -> Result<Self, Failure> {
        write(config, text)?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
        let issuer = key.and_then(|key| issuer(ca, key)).map_err(failed)?;
        let folder = config.parent().unwrap_or(Path::new("."));
        Ok(Self { folder, issuer, rsa: RsaKeys::of(ca), suite: Suite::Rsa })
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        write(&self.folder.join(name), text)
    }

    /// Issues the simulator's HTTPS server certificate.
    pub(crate) fn https(&self, listen: SocketAddr) -> Result<PemPair, rcgen::Error> {
        let names = CertificateParams::new(["localhost".to_owned(), listen.ip().to_string()])?;
        let mut params = base_params("localhost", years(5));
        params.subject_alt_names = names.subject_alt_names;
        self.signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
    }

    /// Issues a client certificate for mutual TLS.
    pub(crate) fn client(&self, name: &str) -> Result<PemPair, rcgen::Error> {
        self.signed(base_params(name, years(5)), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
    }

    /// Issues a certificate with which the provider or a merchant signs messages.
    pub(crate) fn pair(&self, name: &str) -> Result<PemPair, rcgen::Error> {
        let mut params = base_params(name, years(5));
        // The serial number is as long as the real provider's.
        params.serial_number = Some(SerialNumber::from(random_hex::<10>().into_bytes()));
        // As in `signed`.
        params.use_authority_key_identifier_extension = true;
        self.issue(params, &self.issuer)
    }

    /// Issues a certificate for a new key of the suite.
    pub(crate) fn issue(
        &self,
        params: CertificateParams,
        ca: &CertifiedIssuer<'static, KeyPair>,
    ) -> Result<PemPair, rcgen::Error> {
        let key = self.key()?;
        let certificate = self.certificate_pem(&params.signed_by(&key, ca)?, &key, ca.key())?;
        let [key, _] = self.key_pems(&key)?;
        Ok(PemPair { certificate, key })
    }

    /// Returns a new RSA key, or the seed of an SM2 key. The next two functions accept either.
    pub(crate) fn key(&self) -> Result<KeyPair, rcgen::Error> {
        match self.suite {
            Suite::Rsa => self.rsa.take(),
            Suite::Sm2 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        }
    }

    /// Returns the private and the public key.
    pub(crate) fn key_pems(&self, key: &KeyPair) -> Result<[String; 2], rcgen::Error> {
        match self.suite {
            Suite::Rsa => Ok([key.serialize_pem(), key.public_key_pem()]),
            Suite::Sm2 => sm2_keys::key_pems(key).ok_or(KeyGenerationUnavailable),
        }
    }

    /// Returns a certificate that `issuer` has signed for `key`.
    pub(crate) fn certificate_pem(
        &self,
        certificate: &Certificate,
        key: &KeyPair,
        issuer: &KeyPair,
    ) -> Result<String, rcgen::Error> {
        match self.suite {
            Suite::Rsa => Ok(certificate.pem()),
            Suite::Sm2 => {
                sm2_keys::reissue(certificate, key, issuer).ok_or(KeyGenerationUnavailable)
            }
        }
    }

    fn signed(&self, mut params: CertificateParams, key: KeyPair) -> Result<PemPair, rcgen::Error> {
        // Strict clients, such as Python's, reject a certificate without it.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(PemPair { certificate, key: key.serialize_pem() })
    }
}

/// Returns `count` random digits.
pub(crate) fn digits(count: usize) -> String {
    let mut bytes = vec![0; count];
    // Fails only without a random source, where no key can be made either.
    let _ = aws_lc_rs::rand::fill(&mut bytes);
    bytes.iter().map(|byte| char::from(b'0' + byte % 10)).collect()
}

pub(crate) fn failed(error: rcgen::Error) -> Failure {
    Failure::environment(format_args!("cannot make keys and certificates: {error}"))
}

/// Writes a new file that only its owner reads.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let written = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| {
        let mut options = std::fs::File::options();
        options.write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
    });
    written.map_err(|error| {
        Failure::environment(format_args!("cannot write {}: {error}", path.display()))
    })
}
