//! The certificates that this site presents, as operators see them: when they expire, and which
//! ports and links stay closed for lack of a valid one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::pki_types::UnixTime;

use crate::admin::api::CertificateStatus;
use crate::channel::{AccountCertificate, FileError};
use crate::config::ChannelSection;
use crate::link::https::accounts;
use crate::link::iso8583;
use crate::metrics::{CertificateEnds, ChannelMetrics};
use crate::tls::{Audience, Certificate};

/// The most accounts of a channel whose certificates the status lists one by one.
const LISTED_MAX: usize = 3;

/// The site's current certificates. Empty until the node has read them.
#[derive(Default)]
pub struct Certificates {
    own: Mutex<Vec<Certificate>>,
    /// Those of operators and tools.
    clients: Mutex<Vec<Certificate>>,
}

impl Certificates {
    /// Replaces the list, which includes refused certificates.
    pub fn replace(&self, certificates: Vec<Certificate>) {
        *self.lock() = certificates;
    }

    /// Replaces those of operators and tools.
    pub fn replace_clients(&self, certificates: Vec<Certificate>) {
        *self.clients.lock().unwrap_or_else(PoisonError::into_inner) = certificates;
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
    pub fn status(&self, channels: &[ChannelMetrics]) -> Vec<CertificateStatus> {
        let now = now();
        let status = |of: &Certificate| CertificateStatus {
            shown_to: of.audience.to_string(),
            file: of.path.display().to_string(),
            ends_at_ms: of.ends.map(|ends| ends * 1_000),
            authority_ends_at_ms: of.authority_ends(now).map(|ends| ends * 1_000),
            refused: of.unfit.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        let accounts = channels.iter().map(|it| of_accounts(&it.name, it.service.certificates()));
        let own = self.lock().clone();
        let all = own.into_iter().chain(accounts.flat_map(summarised)).chain(self.clients());
        all.map(|it| status(&it)).collect()
    }

    /// For `/metrics`.
    pub fn ends(&self, channels: &[ChannelMetrics]) -> Vec<CertificateEnds> {
        let now = now();
        let ends = |of: &Certificate| CertificateEnds {
            shown_to: of.audience.to_string(),
            certificate: of.ends,
            authority: of.authority_ends(now),
        };
        self.with_accounts(channels).iter().chain(&self.clients()).map(ends).collect()
    }

    /// The site's own certificates, and those of its accounts at payment services.
    fn with_accounts(&self, channels: &[ChannelMetrics]) -> Vec<Certificate> {
        let accounts =
            channels.iter().flat_map(|it| of_accounts(&it.name, it.service.certificates()));
        self.lock().iter().cloned().chain(accounts).collect()
    }

    fn clients(&self) -> Vec<Certificate> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Certificate>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Validates the keys files of these channels, and returns their accounts' certificates.
///
/// # Errors
/// Every fault once, although channels share files.
pub fn check_keys(channels: &[ChannelSection]) -> Result<Vec<Certificate>, FileError> {
    let (mut certificates, mut faults) = (Vec::new(), Vec::new());
    for (channel, product) in channels.iter().filter_map(|it| Some((it, it.service()?))) {
        let read = match &channel.cards {
            Some(cards) => iso8583::check(channel, cards),
            None => accounts::load(channel, product).map(|keys| {
                faults.extend(keys.broken.into_iter().map(|(_, fault)| fault));
                keys.certificates
            }),
        };
        match read {
            Ok(ends) => certificates.extend(of_accounts(&channel.name, ends)),
            Err(fault) => faults.push(fault),
        }
    }
    faults.sort_by(|a, b| a.message.cmp(&b.message));
    faults.dedup();
    let all = faults.into_iter().reduce(|all, next| FileError {
        message: format!("{all}\n{next}"),
        denied: all.denied.or(next.denied),
        code: None,
    });
    all.map_or(Ok(certificates), Err)
}

/// For each account of a channel, the certificate that ends first.
fn of_accounts(channel: &str, mut all: Vec<AccountCertificate>) -> Vec<Certificate> {
    all.sort_by(|a, b| (&a.account, a.expiry_s).cmp(&(&b.account, b.expiry_s)));
    all.dedup_by(|later, first| later.account == first.account);
    let shown = |of: AccountCertificate| Certificate {
        audience: Audience::Channel(format!("{channel} as {}", of.account)),
        path: of.path,
        ends: Some(of.expiry_s),
        authorities: Vec::new(),
        unfit: None,
    };
    all.into_iter().map(shown).collect()
}

/// Lets the certificate that expires first stand for those of a channel's many accounts.
fn summarised(mut accounts: Vec<Certificate>) -> Vec<Certificate> {
    let count = accounts.len();
    if count > LISTED_MAX {
        accounts.sort_by_key(|certificate| certificate.ends);
        accounts.truncate(1);
        if let Audience::Channel(name) = &mut accounts[0].audience {
            *name += &format!(" (first of {count} accounts)");
        }
    }
    accounts
}

/// The clock that handshakes use to check validity, Unix seconds.
fn now() -> i64 {
    UnixTime::now().as_secs() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_accounts_are_summarised_by_the_certificate_that_expires_first() {
        let listed = |count: i64| {
            let certificate = |at: i64| AccountCertificate {
                account: at.to_string(),
                path: "file".into(),
                expiry_s: (at - 500).abs(),
            };
            let all = summarised(of_accounts("pay", (0..count).map(certificate).collect()));
            Vec::from_iter(all.iter().map(|it| it.audience.to_string()))
        };
        assert_eq!(listed(3).len(), 3);
        assert_eq!(listed(1_000), ["channel pay as 500 (first of 1000 accounts)"]);
    }
}
