//! Certificates that `payswitch init` does not make: other validity periods, usages and CAs.
//!
//! CA keys stay in this process.

use crate::exit::Failure;
pub use rcgen::ExtendedKeyUsagePurpose as Usage;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use std::fmt::Display;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A certificate's validity period: start and end, in seconds from now.
pub type Validity = (i64, i64);

const YEAR: Validity = years(1);

/// Valid for `count` years, backdated by a day as `payswitch init` does: clocks may be behind.
pub const fn years(count: i64) -> Validity {
    (-86_400, count * 366 * 86_400)
}

/// The contents of a certificate to issue.
#[derive(Clone)]
pub struct CertificateSpec<'a> {
    /// Its DNS name.
    pub name: &'a str,
    /// Its validity period.
    pub validity: Validity,
    /// Its extended key usages.
    pub usages: Vec<Usage>,
}

impl<'a> CertificateSpec<'a> {
    /// Returns a certificate like a site's from `payswitch init`, but with this name.
    pub fn valid(name: &'a str) -> Self {
        Self { name, validity: YEAR, usages: vec![Usage::ServerAuth, Usage::ClientAuth] }
    }
}

/// A CA that signs any request.
pub struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Ca {
    /// Creates a CA with a new key.
    ///
    /// # Errors
    /// There is no source of randomness.
    pub fn new() -> Result<Self, Failure> {
        let issuer = key().and_then(|key| issuer("payswitch drill CA", key));
        Ok(Self { issuer: issuer.map_err(issue_failure)? })
    }

    /// Loads the CA whose key `payswitch init` wrote into the folder `certs`.
    ///
    /// # Errors
    /// The key is not there.
    pub fn load(certs: &Path) -> Result<Self, Failure> {
        let pem = std::fs::read_to_string(certs.join("ca.key")).map_err(issue_failure)?;
        let key = KeyPair::from_pem(&pem);
        let issuer = key.and_then(|key| issuer("payswitch development CA", key));
        Ok(Self { issuer: issuer.map_err(issue_failure)? })
    }

    /// Creates a CA and appends its certificate to a PEM file.
    pub fn append_to(ca: &Path) -> Result<Self, Failure> {
        let new = Self::new()?;
        let file = std::fs::File::options().append(true).open(ca);
        let written = file.and_then(|mut file| file.write_all(new.pem().as_bytes()));
        written.map_err(|error| write_failure(ca, &error))?;
        Ok(new)
    }

    /// Its own certificate, PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate, and replaces `FILE.pem` and `FILE.key` with it and its key.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn issue(
        &self,
        certs: &Path,
        file: &str,
        spec: &CertificateSpec<'_>,
    ) -> Result<(), Failure> {
        let (certificate, key) = self.signed(spec).map_err(issue_failure)?;
        replace(&certs.join(format!("{file}.pem")), &certificate)?;
        replace(&certs.join(format!("{file}.key")), &key)
    }

    fn signed(&self, spec: &CertificateSpec<'_>) -> Result<(String, String), rcgen::Error> {
        let mut params = base_params(spec.name, spec.validity);
        params.subject_alt_names = vec![rcgen::SanType::DnsName(spec.name.try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.clone_from(&spec.usages);
        // Strict clients, such as Python's, reject a certificate without it.
        params.use_authority_key_identifier_extension = true;
        let key = key()?;
        Ok((params.signed_by(&key, &self.issuer)?.pem(), key.serialize_pem()))
    }
}

fn key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Creates a self-signed CA certificate.
pub fn issuer(name: &str, key: KeyPair) -> Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error> {
    let mut params = base_params(name, years(5));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(params, key)
}

/// Certificate parameters with only the common name and the validity period set.
pub fn base_params(name: &str, (begins, ends): Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let at = |from_now| {
        date_time_ymd(1970, 1, 1) + Duration::from_secs(now.saturating_add_signed(from_now))
    };
    (params.not_before, params.not_after) = (at(begins), at(ends));
    params
}

/// Replaces a file atomically with one that only its owner can read.
fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let fresh = path.with_extension("new");
    let written = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&fresh)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| std::fs::rename(&fresh, path));
    written.map_err(|error| write_failure(path, &error))
}

fn issue_failure(error: impl Display) -> Failure {
    Failure::environment(format_args!("cannot make a certificate: {error}"))
}

fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::environment(format_args!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Credentials;

    #[test]
    fn certificates_can_be_used_and_belong_to_their_keys() {
        let dir = tempfile::tempdir().unwrap();
        let ca = dir.path().join("ca.pem");
        std::fs::write(&ca, "").unwrap();
        let issuer = Ca::append_to(&ca).ok().unwrap();
        let spec = CertificateSpec::valid("site-2.site.payswitch");
        issuer.issue(dir.path(), "site-2", &spec).unwrap();
        let file = |name: &str| dir.path().join(name);
        let credentials = Credentials::load(&file("site-2.pem"), &file("site-2.key"), &ca);
        let server = credentials.ok().unwrap();
        let transport = crate::tls::transport(1, 0, Duration::from_secs(60), None);
        assert!(server.server(b"x", transport).is_ok(), "the key does not fit");
        let first = std::fs::read(file("site-2.pem")).unwrap();
        issuer.issue(dir.path(), "site-2", &spec).unwrap();
        assert_ne!(first, std::fs::read(file("site-2.pem")).unwrap());
    }
}
