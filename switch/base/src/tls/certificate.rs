//! Predicts whether a certificate's audience will accept it, and reports when it expires.
//!
//! A start, a reload, `payswitch check` and every other user of a certificate share this check.
//! webpki verifies, as it does in handshakes, and x509-parser reads the expiry dates.

use super::Credentials;
use super::crypto_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::fmt;
use std::path::PathBuf;
use webpki::{EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

/// The party to which a certificate is presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Gateways.
    Gateways,
    /// The other sites, to which each site is a server and a client.
    Sites,
    /// Operators, with any client.
    Operators,
    /// Browsers that show the console.
    Browsers,
    /// A site's admin server, when an operator connects.
    AdminServer,
    /// Callers of the HTTP API.
    Callers,
    /// Payers at the hosted checkout.
    Payers,
    /// The sites, when an HTTP API server connects as a gateway.
    ApiServerSites,
    /// Providers that send callbacks.
    Providers,
    /// The channel of this name.
    Channel(String),
    /// The admin server, when the operator or tool with this identity connects.
    Access(String),
}

impl Audience {
    fn usages(&self) -> &'static [(KeyUsage, &'static str)] {
        const SERVER: (KeyUsage, &str) =
            (KeyUsage::server_auth(), "servers (extended key usage serverAuth)");
        const CLIENT: (KeyUsage, &str) =
            (KeyUsage::client_auth(), "clients (extended key usage clientAuth)");
        match self {
            Self::Gateways
            | Self::Operators
            | Self::Browsers
            | Self::Callers
            | Self::Payers
            | Self::Providers => &[SERVER],
            Self::AdminServer | Self::ApiServerSites | Self::Channel(_) | Self::Access(_) => {
                &[CLIENT]
            }
            Self::Sites => &[SERVER, CLIENT],
        }
    }

    /// The name for messages. `Display` gives the value of `shown_to` in metrics and JSON, which
    /// must not change.
    pub fn description(&self) -> String {
        match self {
            Self::Callers => "HTTP clients".to_owned(),
            Self::ApiServerSites => "the sites".to_owned(),
            Self::Providers => "providers that send callbacks".to_owned(),
            _ => self.to_string(),
        }
    }

    /// The description of the audience that a site reports as `shown_to`.
    pub fn describe(shown_to: &str) -> String {
        [Self::Callers, Self::ApiServerSites, Self::Providers]
            .iter()
            .find(|audience| audience.to_string() == shown_to)
            .map_or_else(|| shown_to.to_owned(), Self::description)
    }

    /// Whether the audience verifies with the `ca` file that is configured beside the certificate.
    /// All other audiences have their own CAs.
    fn uses_our_cas(&self) -> bool {
        matches!(self, Self::Sites | Self::AdminServer)
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateways => f.write_str("gateways"),
            Self::Sites => f.write_str("other sites"),
            Self::Operators => f.write_str("operators"),
            Self::Browsers => f.write_str("browsers"),
            Self::AdminServer => f.write_str("the admin server"),
            Self::Callers => f.write_str("callers over HTTP"),
            Self::Payers => f.write_str("payers"),
            Self::ApiServerSites => f.write_str("the sites of the HTTP front"),
            Self::Providers => f.write_str("senders of notices"),
            Self::Channel(name) => write!(f, "channel {name}"),
            Self::Access(identity) => write!(f, "access by {identity}"),
        }
    }
}

/// Why a certificate would be rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertProblem {
    /// It expired at this time, Unix seconds.
    #[error("it expired on {}", date(*.0))]
    Expired(i64),
    /// It is not valid before this time, Unix seconds.
    #[error("it is not valid before {}", date(*.0))]
    NotYetValid(i64),
    /// It is for other purposes.
    #[error("it is not valid for {0}")]
    Purpose(&'static str),
    /// No CA in this file signed it, and the audience verifies with that file.
    #[error("no CA in {} signed it", .0.display())]
    UnknownCa(PathBuf),
    /// The rest of the chain in its file belongs to another certificate, or has expired.
    #[error("its chain is broken: no valid certificate after it in its file signed it")]
    Chain,
    /// This file holds no CA, so no peer could be verified with it.
    #[error("{} contains no CA certificate", .0.display())]
    NoCa(PathBuf),
    /// Another error from webpki.
    #[error("it would be rejected: {0}")]
    Other(Error),
}

/// A certificate as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// To whom it is shown.
    pub audience: Audience,
    /// Its file.
    pub path: PathBuf,
    /// The expiry in Unix seconds, or `None` if it cannot be read.
    pub expiry: Option<i64>,
    /// The expiry times of the CAs that verify the other side.
    pub ca_expiries: Vec<i64>,
    /// Why it cannot be used.
    pub problem: Option<CertProblem>,
}

impl Certificate {
    /// Whether it is acceptable at `now`, Unix seconds.
    pub fn is_usable(&self, now: i64) -> bool {
        self.problem.is_none() && self.expiry.is_none_or(|expiry| now <= expiry)
    }

    /// The next expiry of a CA, or the last one if all have expired.
    pub fn ca_expiry(&self, now: i64) -> Option<i64> {
        let times = self.ca_expiries.iter().copied();
        times.clone().filter(|end| now <= *end).min().or(times.max())
    }
}

/// Names the certificate and its problem.
impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} cannot be shown to {}", self.path.display(), self.audience.description())?;
        self.problem.as_ref().map_or(Ok(()), |problem| write!(f, ": {problem}"))
    }
}

/// TLS settings, with the result of checking the certificate that they present.
pub struct CheckedTls<T> {
    /// The settings.
    pub settings: T,
    /// The certificate.
    pub certificate: Certificate,
}

impl<T> CheckedTls<T> {
    /// The settings, unless their certificate would be rejected.
    pub fn usable(self) -> Option<T> {
        self.certificate.problem.is_none().then_some(self.settings)
    }
}

impl Credentials {
    /// Pairs `settings` with the result of checking the certificate for `audience`.
    pub fn checked<T>(&self, settings: T, audience: Audience) -> CheckedTls<T> {
        let certificate = Certificate {
            path: self.path.clone(),
            expiry: not_after(self.certificate()),
            ca_expiries: self.ca_certs.iter().filter_map(not_after).collect(),
            problem: self.check(&audience, UnixTime::now()).err(),
            audience,
        };
        CheckedTls { settings, certificate }
    }

    /// Checks the certificate's validity period, purpose and issuer, and that there is a CA to
    /// verify the other side with.
    ///
    /// # Errors
    /// [`CertProblem`].
    pub fn check(&self, audience: &Audience, now: UnixTime) -> Result<(), CertProblem> {
        let verifies_peers = !self.ca_certs.is_empty();
        if verifies_peers && !self.ca_certs.iter().any(can_sign) {
            return Err(CertProblem::NoCa(self.ca_path.clone()));
        }
        let certificate =
            EndEntityCert::try_from(self.certificate()).map_err(CertProblem::Other)?;
        let issuers: Vec<_> =
            self.chain[1..].iter().filter(|other| is_valid(other, now)).cloned().collect();
        let mut anchors = self.roots.roots.clone();
        if !audience.uses_our_cas() {
            anchors.extend(issuers.iter().filter_map(|other| anchor_from_trusted_cert(other).ok()));
        }
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        for (usage, name) in audience.usages() {
            let verified = certificate
                .verify_for_usage(algorithms, &anchors, &issuers, now, *usage, None, None);
            let rejection = verified.err().and_then(|error| self.rejection(error, audience, name));
            rejection.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Maps webpki's error to a reason for this audience, or `None` if it cannot be decided here.
    /// Faults of the certificate itself take precedence over its issuer.
    fn rejection(
        &self,
        error: Error,
        audience: &Audience,
        usage: &'static str,
    ) -> Option<CertProblem> {
        let is_foreign =
            matches!(error, Error::UnknownIssuer | Error::InvalidSignatureForPublicKey);
        match error {
            Error::CertExpired { not_after, .. } => {
                Some(CertProblem::Expired(not_after.as_secs() as i64))
            }
            Error::CertNotValidYet { not_before, .. } => {
                Some(CertProblem::NotYetValid(not_before.as_secs() as i64))
            }
            Error::RequiredEkuNotFoundContext(_) => Some(CertProblem::Purpose(usage)),
            _ if is_foreign && audience.uses_our_cas() => {
                Some(CertProblem::UnknownCa(self.ca_path.clone()))
            }
            _ if is_foreign && self.chain.len() > 1 => Some(CertProblem::Chain),
            error => audience.uses_our_cas().then_some(CertProblem::Other(error)),
        }
    }
}

/// Whether a certificate may be a CA's. One that cannot be read is left to webpki.
fn can_sign(certificate: &CertificateDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(certificate);
    parsed.is_err() || parsed.is_ok_and(|(_, of)| of.is_ca() || of.issuer() == of.subject())
}

/// Whether it is valid at `now`. One that cannot be read is left to webpki.
fn is_valid(certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return true };
    let now = ASN1Time::from_timestamp(now.as_secs() as i64);
    now.is_ok_and(|now| parsed.validity().is_valid_at(now))
}

/// Formats Unix seconds as a certificate date.
pub fn date(at: i64) -> String {
    ASN1Time::from_timestamp(at).map_or_else(|_| format!("{at} s"), |time| time.to_string())
}

/// A certificate's expiry in Unix seconds, or `None` if it cannot be read.
pub fn not_after(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd,
    };
    use rustls::RootCertStore;
    use std::sync::Arc;
    use std::time::Duration;

    type Ca = CertifiedIssuer<'static, KeyPair>;

    fn params(name: &str, last_year: i32) -> CertificateParams {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(last_year, 12, 31);
        params
    }

    fn ca(name: &str, last_year: i32, by: Option<&Ca>) -> Ca {
        let (mut params, key) = (params(name, last_year), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        match by {
            Some(by) => CertifiedIssuer::signed_by(params, key, by).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    #[test]
    fn intermediates_must_be_valid_and_form_a_chain() {
        const IN_2026: Duration = Duration::from_secs(1_780_000_000);
        let root = ca("root", 2040, None);
        let (valid, expired) = (ca("valid", 2030, Some(&root)), ca("ended", 2025, Some(&root)));
        let of_gateways = ca("gateways", 2040, None);
        let check = |by: &Ca, issuers: &[&Ca]| {
            let key = KeyPair::generate().unwrap();
            let own = params("site", 2030).signed_by(&key, by).unwrap();
            let issuers = issuers.iter().map(|it| it.der().clone());
            let mut roots = RootCertStore::empty();
            roots.add(of_gateways.der().clone()).unwrap();
            let credentials = Credentials {
                path: "site.pem".into(),
                ca_path: "ca.pem".into(),
                chain: [own.der().clone()].into_iter().chain(issuers).collect(),
                key: key.into(),
                ca_certs: vec![of_gateways.der().clone()],
                roots: Arc::new(roots),
            };
            credentials.check(&Audience::Gateways, UnixTime::since_unix_epoch(IN_2026))
        };
        assert_eq!(check(&valid, &[&valid]), Ok(()));
        assert_eq!(check(&valid, &[]), Ok(()), "gateways may know who signed it");
        assert_eq!(check(&valid, &[&expired, &valid]), Ok(()));
        assert_eq!(check(&expired, &[&expired]), Err(CertProblem::Chain));
        assert_eq!(check(&valid, &[&root]), Err(CertProblem::Chain), "one is missing");
    }
}
