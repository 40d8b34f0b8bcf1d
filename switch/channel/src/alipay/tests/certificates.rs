//! Tests of which downloaded certificates are trusted.

use super::*;
use data_encoding::BASE64;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

const LATER: HostTime = HostTime(CERTIFIED_S as u64 * 1000);

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, serial: u64, is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
    params
}

/// Issues a certificate for Alipay's test key, followed by its issuer.
fn issued(params: &CertificateParams, issuer: &Issuer) -> String {
    params.signed_by(&KeyPair::from_pem(ALIPAY_KEY).unwrap(), issuer).unwrap().pem() + &issuer.pem()
}

/// Handles a response signed under this new certificate, as the channel's link does.
fn rotate(adapter: &dyn Adapter, pem: &str) -> Result<(), String> {
    let serial = serial::of_first(pem.as_bytes()).unwrap();
    let probed = envelope(request::QUERY, &rejection("40004", "ACQ.TRADE_NOT_EXIST"));
    let probed = format!(r#"{{"alipay_cert_sn":"{serial}",{}"#, &probed[1..]);
    let probed = message(probed.as_bytes());
    assert!(adapter.check_probe(APP_ID, &probed, LATER).is_err());
    assert!(adapter.signer_request(APP_ID, &probed, LATER).unwrap().body.contains(&serial));
    let content = json!({ "code": "10000", "alipay_cert_content": BASE64.encode(pem.as_bytes()) });
    let download = envelope("alipay.open.app.alipaycert.download", &content);
    let renewed = adapter.with_keys(APP_ID, &message(download.as_bytes()), LATER)?;
    assert_eq!(renewed.check_probe(APP_ID, &probed, LATER), Ok(()));
    assert!(renewed.signer_request(APP_ID, &probed, LATER).is_none());
    Ok(())
}

#[test]
fn a_new_certificate_needs_alipays_name_and_a_valid_chain_to_the_root() {
    let key = || KeyPair::generate().unwrap();
    let root =
        Issuer::self_signed(params("Root", 1, true), KeyPair::from_pem(APP_KEY).unwrap()).unwrap();
    let [middle, merchant] = [true, false]
        .map(|is_ca| Issuer::signed_by(params("Class 2", 2, is_ca), key(), &root).unwrap());
    let stranger = Issuer::self_signed(params("Root", 1, true), key()).unwrap();
    let (roots, old) = (root.pem(), issued(&params("Alipay", 3, false), &root));
    let files = [("root.crt", &*roots), ("alipay.crt", &*old)];
    let adapter = load(&BARCODE, WITH_CERTIFICATES, &files, CERTIFIED_S).unwrap().adapter;

    let [new, mut expired] = [4, 5].map(|serial| params("Alipay", serial, false));
    expired.not_after = rcgen::date_time_ymd(2026, 12, 1);
    assert_eq!(rotate(&*adapter, &issued(&new, &middle)), Ok(()));
    for (pem, why) in [
        (issued(&new, &stranger), "no valid chain"),
        (issued(&new, &merchant), "no valid chain"),
        (issued(&expired, &middle), "expired"),
        (issued(&params("A merchant", 6, false), &middle), "common name"),
    ] {
        let error = rotate(&*adapter, &pem).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}
