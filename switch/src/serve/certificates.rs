//! The certificates that this site presents, as operators see them: when they expire, and which
//! ports and links stay closed for lack of a valid one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::pki_types::UnixTime;

use crate::admin::api::CertificateStatus;
use crate::channel::{AccountCertificate, FileError};
use crate::config::ChannelSection;
use crate::link::https::accounts;
use crate::link::iso8583;
use crate::metrics::{CertificateExpiry, ChannelMetrics};
use crate::tls::{Audience, Certificate};

/// The most accounts of a channel whose certificates the status lists one by one.
const LISTED_MAX: usize = 3;

/// The site's current certificates. Empty until the node has read them.
#[derive(Default)]
pub struct Certificates {
    own: Mutex<Vec<Certificate>>,
    /// The client certificates of operators and tools.
    clients: Mutex<Vec<Certificate>>,
}

impl Certificates {
    /// Replaces the list, which includes rejected certificates.
    pub fn replace(&self, certificates: Vec<Certificate>) {
        *self.lock() = certificates;
    }

    /// Replaces the client certificates of operators and tools.
    pub fn replace_clients(&self, certificates: Vec<Certificate>) {
        *self.clients.lock().unwrap_or_else(PoisonError::into_inner) = certificates;
    }

    /// Finds an invalid certificate in `fresh` that would replace a valid one. If the current one
    /// is already rejected or has expired, nothing is lost, so the reload may go on.
    pub fn find_regression(&self, fresh: &[Certificate]) -> Option<Certificate> {
        let (current, now) = (self.lock(), now());
        let is_good = |of: &Certificate| {
            current.iter().any(|it| it.audience == of.audience && it.is_usable(now))
        };
        fresh.iter().find(|of| !of.is_usable(now) && is_good(of)).cloned()
    }

    /// Returns the invalid certificates, whose ports or links stay closed.
    pub fn rejected(&self) -> Vec<Certificate> {
        self.lock().iter().filter(|certificate| certificate.problem.is_some()).cloned().collect()
    }

    /// Returns why the certificate for gateways was rejected, if it was.
    pub fn gateway_problem(&self) -> Option<String> {
        let rejected = self.rejected();
        rejected.iter().find(|of| of.audience == Audience::Gateways).map(ToString::to_string)
    }

    /// Returns the entries for `/status`.
    pub fn status(&self, channels: &[ChannelMetrics]) -> Vec<CertificateStatus> {
        let now = now();
        let status = |of: &Certificate| CertificateStatus {
            shown_to: of.audience.to_string(),
            file: of.path.display().to_string(),
            ends_at_ms: of.expiry.map(|ends| ends * 1_000),
            ca_ends_at_ms: of.ca_expiry(now).map(|ends| ends * 1_000),
            rejected: of.problem.as_ref().map(ToString::to_string).unwrap_or_default(),
        };
        let accounts = channels.iter().map(|it| of_accounts(&it.name, it.provider.certificates()));
        let own = self.lock().clone();
        let all = own.into_iter().chain(accounts.flat_map(summarised)).chain(self.clients());
        all.map(|it| status(&it)).collect()
    }

    /// Returns the expiry times for `/metrics`.
    pub fn expiries(&self, channels: &[ChannelMetrics]) -> Vec<CertificateExpiry> {
        let now = now();
        let expiry = |of: &Certificate| CertificateExpiry {
            shown_to: of.audience.to_string(),
            certificate: of.expiry,
            ca: of.ca_expiry(now),
        };
        self.with_accounts(channels).iter().chain(&self.clients()).map(expiry).collect()
    }

    /// Returns the site's own certificates, and those of its accounts at providers.
    fn with_accounts(&self, channels: &[ChannelMetrics]) -> Vec<Certificate> {
        let accounts =
            channels.iter().flat_map(|it| of_accounts(&it.name, it.provider.certificates()));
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
/// Lists each problem once, even if channels share a file.
pub fn check_keys(channels: &[ChannelSection]) -> Result<Vec<Certificate>, FileError> {
    let (mut certificates, mut faults) = (Vec::new(), Vec::new());
    for (channel, product) in channels.iter().filter_map(|it| Some((it, it.product()?))) {
        let read = match &channel.cards {
            Some(cards) => iso8583::check(channel, cards),
            None => accounts::load(channel, product).map(|keys| {
                faults.extend(keys.broken.into_iter().map(|(_, fault)| fault));
                keys.certificates
            }),
        };
        match read {
            Ok(found) => certificates.extend(of_accounts(&channel.name, found)),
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

/// Returns, for each account of a channel, the certificate that expires first.
fn of_accounts(channel: &str, mut all: Vec<AccountCertificate>) -> Vec<Certificate> {
    all.sort_by(|a, b| (&a.account, a.expiry_s).cmp(&(&b.account, b.expiry_s)));
    all.dedup_by(|later, first| later.account == first.account);
    let convert = |of: AccountCertificate| Certificate {
        audience: Audience::Channel(format!("{channel} as {}", of.account)),
        path: of.path,
        expiry: Some(of.expiry_s),
        ca_expiries: Vec::new(),
        problem: None,
    };
    all.into_iter().map(convert).collect()
}

/// If a channel has many accounts, keeps only the certificate that expires first.
fn summarised(mut accounts: Vec<Certificate>) -> Vec<Certificate> {
    let count = accounts.len();
    if count > LISTED_MAX {
        accounts.sort_by_key(|certificate| certificate.expiry);
        accounts.truncate(1);
        if let Audience::Channel(name) = &mut accounts[0].audience {
            *name += &format!(" (first of {count} accounts)");
        }
    }
    accounts
}

/// Returns the time that TLS handshakes use to check validity, in Unix seconds.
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
