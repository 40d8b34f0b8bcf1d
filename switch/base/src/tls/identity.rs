//! The identity and role of a certificate's owner.

use rustls::pki_types::{CertificateDer, ServerName};
use std::fmt;

/// The role of a certificate's owner, which decides its permissions. It is part of the
/// certificate's DNS name, `NAME.ROLE.payswitch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// A site of the cluster.
    Site,
    /// A caller.
    Gateway,
    /// An operator.
    Admin,
    /// A read-only client, for monitoring.
    Viewer,
    /// A provider, or our client certificate towards one.
    Channel,
    /// The holder of the CA's key, who can only appoint and disable operators.
    Recovery,
}

impl Role {
    /// The role's label in the DNS name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Site => "site",
            Self::Gateway => "gateway",
            Self::Admin => "admin",
            Self::Viewer => "viewer",
            Self::Channel => "channel",
            Self::Recovery => "recovery",
        }
    }

    /// The identity with this role and `name`.
    pub fn of(self, name: &str) -> Identity {
        Identity { role: self, name: name.to_owned() }
    }

    fn from_label(label: &str) -> Option<Self> {
        [Self::Site, Self::Gateway, Self::Admin, Self::Viewer, Self::Channel, Self::Recovery]
            .into_iter()
            .find(|role| role.label() == label)
    }
}

/// The owner of a verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The owner's role.
    pub role: Role,
    /// Name within the role, at most 32 bytes.
    pub name: String,
}

impl Identity {
    /// Reads `NAME.ROLE.payswitch`.
    pub fn parse(dns_name: &str) -> Option<Self> {
        let dns_name = dns_name.to_ascii_lowercase();
        let (name, role) = dns_name.strip_suffix(".payswitch")?.rsplit_once('.')?;
        let role = Role::from_label(role)?;
        let plain = !name.contains(['.', '*']) && (1..=32).contains(&name.len());
        plain.then(|| Self { role, name: name.to_owned() })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.payswitch", self.name, self.role.label())
    }
}

/// Why a certificate gives no identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// Not an X.509 certificate.
    #[error("the certificate cannot be parsed")]
    Malformed,
    /// No DNS name of the form `NAME.ROLE.payswitch`.
    #[error("the certificate has no name of the form NAME.ROLE.payswitch")]
    NoRole,
    /// Several names with a role.
    #[error("the certificate has more than one name of the form NAME.ROLE.payswitch")]
    Ambiguous,
}

/// Reads the identity from a certificate whose chain TLS has verified.
///
/// # Errors
/// [`IdentityError`]: exactly one name must carry a role.
pub fn identity(certificate: &CertificateDer<'_>) -> Result<Identity, IdentityError> {
    let parsed =
        webpki::EndEntityCert::try_from(certificate).map_err(|_| IdentityError::Malformed)?;
    let mut identities = parsed.valid_dns_names().filter_map(Identity::parse);
    let identity = identities.next().ok_or(IdentityError::NoRole)?;
    if identities.next().is_some() {
        return Err(IdentityError::Ambiguous);
    }
    Ok(identity)
}

/// As [`identity`], of a connection's other end.
///
/// # Errors
/// [`IdentityError`]; [`IdentityError::NoRole`] also when there is no
/// certificate, which our settings do not let happen.
pub fn peer_identity(connection: &quinn::Connection) -> Result<Identity, IdentityError> {
    let chain = connection.peer_identity().ok_or(IdentityError::NoRole)?;
    let chain =
        chain.downcast::<Vec<CertificateDer<'static>>>().map_err(|_| IdentityError::NoRole)?;
    identity(chain.first().ok_or(IdentityError::NoRole)?)
}

/// Returns the ID of the site at a connection's other end: the one whose configured name is in the
/// certificate. A certificate for several sites, such as a wildcard, is rejected.
///
/// # Errors
/// [`SiteError`].
pub fn peer_site<'n>(
    connection: &quinn::Connection,
    names: impl Iterator<Item = &'n str>,
) -> Result<u8, SiteError> {
    let identity = peer_identity(connection)?;
    if identity.role != Role::Site {
        return Err(SiteError::Role(identity.role.label()));
    }
    let chain = connection.peer_identity().ok_or(IdentityError::NoRole)?;
    let chain =
        chain.downcast::<Vec<CertificateDer<'static>>>().map_err(|_| IdentityError::NoRole)?;
    let certificate = chain.first().ok_or(IdentityError::NoRole)?;
    let parsed =
        webpki::EndEntityCert::try_from(certificate).map_err(|_| IdentityError::Malformed)?;
    let mut sites = (1_u8..).zip(names).filter(|(_, name)| {
        ServerName::try_from(*name)
            .is_ok_and(|name| parsed.verify_is_valid_for_subject_name(&name).is_ok())
    });
    match (sites.next(), sites.next()) {
        (Some((site, _)), None) => Ok(site),
        (None, _) => Err(SiteError::Unknown(identity.name)),
        _ => Err(SiteError::Several),
    }
}

/// Why a certificate does not identify a configured site.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SiteError {
    /// It has no identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate has another role.
    #[error("its certificate has the role {0}, not site")]
    Role(&'static str),
    /// Its site is not configured.
    #[error("its certificate is for site {0:?}, which is not configured")]
    Unknown(String),
    /// It is for more than one site.
    #[error("its certificate is for several sites")]
    Several,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_names_carry_roles() {
        let parsed =
            |name: &str| Identity::parse(name).map(|identity| (identity.role, identity.name));
        assert_eq!(parsed("gw-1.gateway.payswitch"), Some((Role::Gateway, "gw-1".to_owned())));
        assert_eq!(parsed("ADMIN.Admin.PaySwitch"), Some((Role::Admin, "admin".to_owned())));
        let long = format!("{}.site.payswitch", "x".repeat(33));
        for bad in [
            "localhost",
            "payswitch",
            ".payswitch",
            "gateway.payswitch",
            ".gateway.payswitch",
            "*.gateway.payswitch",
            "a.b.gateway.payswitch",
            "gw-1.root.payswitch",
            "gw-1.gateway.payswitch.example.com",
            "gw-1.gateway.notpayswitch",
            long.as_str(),
        ] {
            assert_eq!(parsed(bad), None, "{bad}");
        }
    }
}
