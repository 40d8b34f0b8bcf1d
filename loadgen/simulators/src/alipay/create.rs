//! `loadgen channel --config FILE --init alipay`: writes the files for a simulated Alipay.
//!
//! These are the simulator's configuration and random keys, and the merchants' keys file for
//! payswitch. The certificates have the same structure as the real ones.

use crate::web::keys::Suite;
use crate::web::keys::create::{KeySet, digits, failed};
use loadgen_common::Failure;
use loadgen_common::ca::{base_params, years};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use std::net::SocketAddr;
use std::path::Path;

/// The path of the CA that issues the simulator's HTTPS certificate.
pub(super) const CA: &str = "channels/alipay-ca.pem";

type Ca = CertifiedIssuer<'static, KeyPair>;

pub(super) fn create(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    create_with(config, listen, Suite::Rsa)
}

pub(crate) fn create_sm2(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    create_with(config, listen, Suite::Sm2)
}

/// Writes all files, and returns instructions for the next steps.
fn create_with(config: &Path, listen: SocketAddr, suite: Suite) -> Result<String, Failure> {
    let [plain, certified] = [(); 2].map(|()| format!("20210{}", digits(11)));
    let file = provider_file(listen, [&plain, &certified]);
    let mut set = KeySet::begin(config, &file, "Simulated Alipay CA")?;
    set.suite = suite;
    set.write("channels/alipay.toml", &keys_file([&plain, &certified]))?;
    set.write(CA, &set.issuer.pem())?;
    set.https(listen).map_err(failed)?.write(&set, "alipay/https.pem", "alipay/https.key")?;
    for (private, public) in [
        ("channels/app_key.pem", "alipay/app_pub.pem"),
        ("alipay/platform.key", "channels/alipay_pub.pem"),
    ] {
        let pems = set.key().and_then(|key| set.key_pems(&key)).map_err(failed)?;
        set.write(private, &pems[0])?;
        set.write(public, &pems[1])?;
    }
    write_certificates(&set, &certified)?;
    Ok(format!(
        "written: {0} and its keys; channels/alipay.toml next to it is for payswitch\n\
         start:   loadgen channel --config {0}\n\
         address: https://{listen}, CA {CA}\n\
         account: {plain} (public-key mode), or {certified} (certificate mode)",
        config.display()
    ))
}

/// Writes the files for certificate mode.
fn write_certificates(set: &KeySet<'_>, app_id: &str) -> Result<(), Failure> {
    let (roots, issuer, issuer_pem) = create_cas(set).map_err(failed)?;
    set.write("channels/alipay_root.pem", &roots)?;
    let app = set.issue(cert_params(app_id), &issuer).map_err(failed)?;
    app.write(set, "channels/app_cert.pem", "channels/app_cert_key.pem")?;
    for index in 1..=2 {
        let mut platform = set.issue(cert_params("Simulated Alipay"), &issuer).map_err(failed)?;
        // Alipay's own certificate comes with that of its issuer.
        platform.certificate += &issuer_pem;
        let certificate = format!("channels/alipay_cert_{index}.pem");
        platform.write(set, &certificate, &format!("alipay/platform-{index}.key"))?;
    }
    Ok(())
}

/// Returns the root bundle, and an intermediate CA under its last root, also in PEM. The bundle has
/// an ECDSA root, an RSA root, and a root of the set's suite.
fn create_cas(set: &KeySet<'_>) -> Result<(String, Ca, String), rcgen::Error> {
    let params = |name| {
        let mut params = cert_params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let curve = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let elliptic = CertifiedIssuer::self_signed(params("Simulated Root E1"), curve)?;
    let unused = CertifiedIssuer::self_signed(params("Simulated Root R0"), set.rsa.take()?)?;
    let root = CertifiedIssuer::self_signed(params("Simulated Root R1"), set.key()?)?;
    let issuer = CertifiedIssuer::signed_by(params("Simulated Class 2 R1"), set.key()?, &root)?;
    let pem = |ca: &Ca| set.certificate_pem(ca.as_ref(), ca.key(), root.key());
    let (roots, issuer_pem) = ([elliptic.pem(), unused.pem(), pem(&root)?], pem(&issuer)?);
    Ok((roots.join("\n"), issuer, issuer_pem))
}

/// Returns parameters with the four name parts that clients expect, and a serial over 64 bits.
fn cert_params(common_name: &str) -> CertificateParams {
    let mut params = base_params(common_name, years(5));
    let mut name = DistinguishedName::new();
    name.push(DnType::CountryName, "CN");
    name.push(DnType::OrganizationName, "Simulated Alipay");
    name.push(DnType::OrganizationalUnitName, "Certification Authority");
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    params.serial_number = Some(SerialNumber::from(digits(16).into_bytes()));
    params
}

/// The keys file for a switch.
fn keys_file([plain, certified]: [&str; 2]) -> String {
    format!(
        r#"# Accounts at the simulated Alipay. Paths are relative to this file.
# The description of payments without the tag `subject`.
subject = "Order {{out_trade_no}}"
# Where a payer's browser goes after the payment.
return_url = "https://shop.example/back"

# Public-key mode.
[[accounts]]
app_id = "{plain}"
key = "app_key.pem"
alipay_key = "alipay_pub.pem"

# Certificate mode.
[[accounts]]
app_id = "{certified}"
key = "app_cert_key.pem"
certificate = "app_cert.pem"
root = "alipay_root.pem"
alipay_certificates = ["alipay_cert_1.pem"]
"#
    )
}

fn provider_file(listen: SocketAddr, [plain, certified]: [&str; 2]) -> String {
    format!(
        r#"# The simulated Alipay, `loadgen channel`. Paths are relative to this file.
kind = "alipay"
name = "alipay"
listen = "{listen}"
# Omit cert and key for plain HTTP (loopback only).
cert = "alipay/https.pem"
key = "alipay/https.key"
# The ledger of orders and refunds, kept across restarts. `loadgen audit` reads it.
ledger_dir = "data/channel"
# Callbacks are sent only to loopback addresses and these hosts.
notify_hosts = []
# notify_ca = "ca.pem"      # CAs to trust for HTTPS callback URLs

# Signs for accounts in public-key mode.
platform_key = "alipay/platform.key"
# The root certificates that accounts in certificate mode must name.
root = "channels/alipay_root.pem"

# In certificate mode the first key signs responses, unless --platform-certificate selects another.
[[platform]]
certificate = "channels/alipay_cert_1.pem"
key = "alipay/platform-1.key"

[[platform]]
certificate = "channels/alipay_cert_2.pem"
key = "alipay/platform-2.key"

[[accounts]]
app_id = "{plain}"
public_key = "alipay/app_pub.pem"
# The product enabled for QR orders. The alternative is FACE_TO_FACE_PAYMENT.
qr_product_code = "QR_CODE_OFFLINE"

[[accounts]]
app_id = "{certified}"
certificate = "channels/app_cert.pem"

# A payer's agreement to recurring charges.
[[agreements]]
account = "{plain}"
number = "20260101000000000001"
"#
    )
}
