//! Creates a CA and issues P-256 certificates, whose DNS names encode their owners' roles.

use super::{InitError, NewFile, read};
use crate::secret::read_private;
use crate::tls::{Identity, Role, identity};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, DnsName, pem::PemObject};
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

const DAY: Duration = Duration::from_secs(86_400);
const CA_LIFE: Duration = DAY.saturating_mul(3_650);
const CERTIFICATE_LIFE: Duration = DAY.saturating_mul(730);
/// Short, so that a forgotten recovery certificate does not keep the power of the CA's key.
const RECOVERY_LIFE: Duration = Duration::from_secs(3_600);

/// A CA that can issue certificates.
pub(super) type Ca = Issuer<'static, KeyPair>;

/// Creates the CA and all certificates of a development deployment, as files.
pub(super) fn for_development(sites: u16) -> Result<Vec<NewFile>, InitError> {
    let (ca, files) = create_ca("payswitch development CA")?;
    let mut new = Vec::from(files);
    let others = [
        Role::Gateway.of("gw-1"),
        Role::Gateway.of("http"),
        // Two operators: decisions about money need both.
        Role::Admin.of("admin"),
        Role::Admin.of("admin-2"),
        Role::Viewer.of("viewer"),
        Role::Channel.of("native-1"),
    ];
    let sites = (1..=sites).map(|site| Role::Site.of(&format!("site-{site}")));
    for owner in sites.chain(others) {
        let path = format!("certs/{}", owner.name);
        new.extend(issue(&ca, &path, &owner, &["localhost", "127.0.0.1"])?);
    }
    Ok(new)
}

/// Creates a CA with its files, `certs/ca.pem` and `certs/ca.key`.
pub(super) fn create_ca(name: &str) -> Result<(Ca, [NewFile; 2]), InitError> {
    let mut params = base_params(name, CA_LIFE);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let files = [
        NewFile::public("certs/ca.pem", params.self_signed(&key)?.pem()),
        NewFile::private("certs/ca.key", key.serialize_pem()),
    ];
    Ok((Issuer::new(params, key), files))
}

/// Loads the CA from `ca.pem` and `ca.key` in `dir`. `ca.pem` may hold other CAs too.
pub(super) fn load(dir: &Path) -> Result<Ca, InitError> {
    let (path, key) = (dir.join("ca.pem"), read_private(&dir.join("ca.key"))?);
    let key = KeyPair::from_pem(&String::from_utf8_lossy(key.expose()))?;
    let matches_key = |certificate: &CertificateDer<'_>| {
        let parsed = X509Certificate::from_der(certificate);
        parsed.is_ok_and(|(_, of)| *of.public_key().subject_public_key.data == *key.der_bytes())
    };
    let known = CertificateDer::pem_slice_iter(read(&path)?.as_bytes()).flatten().find(matches_key);
    let known = known.ok_or(InitError::NoCa { path })?;
    Ok(Issuer::from_ca_cert_der(&known, key)?)
}

/// Issues `PATH.pem` and `PATH.key`. `hosts` are additional subject alternative names.
pub(super) fn issue(
    ca: &Ca,
    path: &str,
    owner: &Identity,
    hosts: &[&str],
) -> Result<[NewFile; 2], InitError> {
    let name = owner.to_string();
    if DnsName::try_from(name.as_str()).is_err() {
        return Err(InitError::Name { name });
    }
    let names = std::iter::once(name.as_str()).chain(hosts.iter().copied());
    let life = if owner.role == Role::Recovery { RECOVERY_LIFE } else { CERTIFICATE_LIFE };
    let dated = base_params(&name, life);
    let mut params = CertificateParams::new(names.map(str::to_owned).collect::<Vec<_>>())?;
    params.distinguished_name = dated.distinguished_name;
    (params.not_before, params.not_after) = (dated.not_before, dated.not_after);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages(owner.role);
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, ca)?;
    Ok([
        NewFile::public(format!("{path}.pem"), certificate.pem()),
        NewFile::private(format!("{path}.key"), key.serialize_pem()),
    ])
}

/// The owner of the certificate `PATH.pem`, if there is one.
pub fn certificate_owner(path: &str) -> Option<Identity> {
    identity(&CertificateDer::from_pem_file(format!("{path}.pem")).ok()?).ok()
}

/// The host names in `PATH.pem`, if that is a certificate of `owner`.
pub(super) fn hosts(path: &str, owner: &Identity) -> Option<Vec<String>> {
    let certificate = CertificateDer::from_pem_file(format!("{path}.pem")).ok()?;
    if identity(&certificate).ok()? != *owner {
        return None;
    }
    let (_, parsed) = X509Certificate::from_der(&certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;
    Some(names.value.general_names.iter().filter_map(host).collect())
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) if Identity::parse(name).is_none() => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

fn usages(role: Role) -> Vec<ExtendedKeyUsagePurpose> {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    match role {
        Role::Site => vec![ServerAuth, ClientAuth],
        Role::Gateway | Role::Admin | Role::Viewer | Role::Recovery => vec![ClientAuth],
        Role::Channel => vec![ServerAuth],
    }
}

/// Sets the name and validity, which starts yesterday to tolerate clocks that are behind.
fn base_params(name: &str, life: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(DAY);
    params.not_after = epoch + now + life;
    params
}
