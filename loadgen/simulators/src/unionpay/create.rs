//! `loadgen channel --config FILE --init unionpay`: generates a configuration and random keys.
//!
//! Writes the simulator's files, and beside them the merchants' keys file for a switch. As in
//! production, one CA certifies both UnionPay and its merchants.

use crate::web::keys::create::{KeySet, digits, failed};
use loadgen_common::Failure;
use loadgen_common::ca::{base_params, years};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyUsagePurpose, SerialNumber,
};
use std::net::SocketAddr;
use std::path::Path;

/// The CA of the simulator's HTTPS certificate.
pub(super) const CA: &str = "channels/unionpay-ca.pem";
/// The common name of the certificate that signs responses.
const SIGNER: &str = "041@SIMULATED@中国银联股份有限公司@00000001";
const INTERMEDIATE: &str = "Simulated UnionPay OCA1";

/// Writes all files, and returns instructions for the user.
pub(super) fn create(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    let [first, second] = [(); 2].map(|()| format!("777{}", digits(12)));
    let file = provider_file(listen, [&first, &second]);
    let set = KeySet::begin(config, &file, "Simulated UnionPay CA")?;
    set.write("channels/unionpay.toml", &keys_file(listen, [&first, &second]))?;
    set.write(CA, &set.issuer.pem())?;
    set.https(listen).map_err(failed)?.write(&set, "unionpay/https.pem", "unionpay/https.key")?;
    for (name, pem) in certificates(&set, [&first, &second]).map_err(failed)? {
        set.write(&name, &pem)?;
    }
    Ok(format!(
        "written: {0} and its keys; channels/unionpay.toml next to it is for payswitch\n\
         start:   loadgen channel --config {0}\n\
         address: https://{listen}, CA {CA}\n\
         account: {first}, or {second}",
        config.display()
    ))
}

/// Generates all signing certificates and keys, as pairs of file name and PEM.
fn certificates(
    set: &KeySet<'_>,
    merchants: [&str; 2],
) -> Result<Vec<(String, String)>, rcgen::Error> {
    let rsa = || set.rsa.take();
    let root = CertifiedIssuer::self_signed(ca_params("Simulated UnionPay Root"), rsa()?)?;
    let middle = CertifiedIssuer::signed_by(ca_params(INTERMEDIATE), rsa()?, &root)?;
    let fake_ca = CertifiedIssuer::self_signed(ca_params(INTERMEDIATE), rsa()?)?;
    let forged = leaf_params(SIGNER).signed_by(fake_ca.key(), &fake_ca)?;
    let mut files = vec![
        ("channels/unionpay_root.pem".to_owned(), root.pem()),
        ("channels/unionpay_middle.pem".to_owned(), middle.pem()),
        ("unionpay/forger.pem".to_owned(), forged.pem()),
        ("unionpay/forger.key".to_owned(), fake_ca.key().serialize_pem()),
    ];
    for (index, mer_id) in (1..).zip(merchants) {
        let merchant = format!("041@SIMULATED@{mer_id}@00000001");
        for (stem, name) in [("unionpay/platform", SIGNER), ("channels/unionpay", &merchant)] {
            let key = rsa()?;
            let certificate = leaf_params(name).signed_by(&key, &middle)?;
            files.push((format!("{stem}-{index}.pem"), certificate.pem()));
            files.push((format!("{stem}-{index}.key"), key.serialize_pem()));
        }
    }
    Ok(files)
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = leaf_params(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn leaf_params(name: &str) -> CertificateParams {
    let mut params = base_params(name, years(5));
    params.serial_number = Some(SerialNumber::from(digits(10).into_bytes()));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params
}

/// The keys file for a switch.
fn keys_file(listen: SocketAddr, [first, second]: [&str; 2]) -> String {
    format!(
        r#"# Accounts at the simulated UnionPay. Paths are relative to this file.
root = "unionpay_root.pem"
middle = "unionpay_middle.pem"
# Where a payer's browser goes after the payment.
return_url = "https://shop.example/back"
# The URL for downloading settlement files.
bills = "https://{listen}"

[[accounts]]
mer_id = "{first}"
term_id = "00000001"
certificate = "unionpay-1.pem"
key = "unionpay-1.key"

[[accounts]]
mer_id = "{second}"
term_id = "00000002"
certificate = "unionpay-2.pem"
key = "unionpay-2.key"
"#
    )
}

fn provider_file(listen: SocketAddr, [first, second]: [&str; 2]) -> String {
    format!(
        r#"# The simulated UnionPay, `loadgen channel`. Paths are relative to this file.
kind = "unionpay"
name = "unionpay"
listen = "{listen}"
# Omit cert and key for plain HTTP (loopback only).
cert = "unionpay/https.pem"
key = "unionpay/https.key"
# The ledger of orders and refunds, kept across restarts. `loadgen audit` reads it.
ledger_dir = "data/channel"
# Callbacks are sent only to loopback addresses and these hosts.
notify_hosts = []
# notify_ca = "ca.pem"      # CAs to trust for HTTPS callback URLs

# The first key signs responses, unless --platform-certificate selects another.
[[platform]]
certificate = "unionpay/platform-1.pem"
key = "unionpay/platform-1.key"

[[platform]]
certificate = "unionpay/platform-2.pem"
key = "unionpay/platform-2.key"

# Keys for --bad-signature and --notice-forged: a merchant's certificate from the trusted CA,
# and a certificate in UnionPay's name from an untrusted CA.
[[forgers]]
certificate = "channels/unionpay-2.pem"
key = "channels/unionpay-2.key"

[[forgers]]
certificate = "unionpay/forger.pem"
key = "unionpay/forger.key"

[[accounts]]
mer_id = "{first}"
certificate = "channels/unionpay-1.pem"

[[accounts]]
mer_id = "{second}"
certificate = "channels/unionpay-2.pem"
"#
    )
}
