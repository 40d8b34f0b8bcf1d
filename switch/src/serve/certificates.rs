//! The certificates that this site presents, as operators see them: when they expire, and which
//! ports and links stay closed for lack of a valid one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::pki_types::UnixTime;

use crate::admin::api::CertificateStatus;
use crate::metrics::CertificateEnds;
use crate::tls::{Audience, Certificate};

/// The site's current certificates. Empty until the node has read them.
#[derive(Default)]
pub struct Certificates(Mutex<Vec<Certificate>>);

impl Certificates {
    /// Replaces the list, which includes refused certificates.
    pub fn replace(&self, certificates: Vec<Certificate>) {
        *self.lock() = certificates;
    }

    /// Finds a certificate of `fresh` that is unfit and would replace a good one. Where the current
    /// one is already refused or has expired, nothing is lost, so the reload may go on.
    pub fn loses(&self, fresh: &[Certificate]) -> Option<Certificate> {
        let (shown, now) = (self.lock(), now());
        let is_good =
            |of: &Certificate| shown.iter().any(|it| it.audience == of.audience && it.is_fit(now));
        fresh.iter().find(|of| !of.is_fit(now) && is_good(of)).cloned()
    }

    /// The unfit certificates, whose ports or links stay closed.
    pub fn refused(&self) -> Vec<Certificate> {
        self.lock().iter().filter(|certificate| certificate.unfit.is_some()).cloned().collect()
    }

    /// Why gateways are not served.
    pub fn without_gateways(&self) -> Option<String> {
        let refused = self.refused();
        refused.iter().find(|of| of.audience == Audience::Gateways).map(ToString::to_string)
    }

    /// For `/status`.
    pub fn status(&self) -> Vec<CertificateStatus> {
        let now = now();
        let status = |of: &Certificate| CertificateStatus {
            shown_to: of.audience.to_string(),
            file: of.path.display().to_string(),
            ends_at_ms: of.ends.map(|ends| ends * 1_000),
            authority_ends_at_ms: of.authority_ends(now).map(|ends| ends * 1_000),
            refused: of.unfit.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        self.lock().iter().map(status).collect()
    }

    /// For `/metrics`.
    pub fn ends(&self) -> Vec<CertificateEnds> {
        let now = now();
        let ends = |of: &Certificate| CertificateEnds {
            shown_to: of.audience.to_string(),
            certificate: of.ends,
            authority: of.authority_ends(now),
        };
        self.lock().iter().map(ends).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Certificate>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The clock that handshakes use to check validity, Unix seconds.
fn now() -> i64 {
    UnixTime::now().as_secs() as i64
}
