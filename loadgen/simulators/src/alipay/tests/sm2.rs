//! Tests a key set with SM2 keys.

use super::*;
use crate::alipay::{create_sm2, gateway, serial};
use crate::web::keys::Suite;

#[test]
fn requests_must_name_sm2_and_its_roots() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alipay.toml");
    create_sm2(&path, "127.0.0.1:1".parse().unwrap()).unwrap();
    let (_, own) = config::load::<ProviderFile>(&path).unwrap();
    let mut sim = Fixture { account: 1, ..Fixture::new("") };
    sim.provider.keys = own.keys(&path).unwrap();
    let signer = Signer::load(&dir.path().join("channels/app_cert_key.pem")).unwrap();
    let roots = std::fs::read_to_string(dir.path().join("channels/alipay_root.pem")).unwrap();
    let rejection = |sign_type: &str, suite: Suite| {
        let mut form = sim.form("query", &json!({ "out_trade_no": "a" }));
        form.set("sign_type", sign_type);
        form.set("alipay_root_cert_sn", serial::of_roots(&roots, suite).unwrap());
        form.set("sign", signer.sign(form.signed_text(&[]).as_bytes()));
        let account = gateway::account(&sim.provider.keys.accounts, &form, sim.now.unix_ms);
        account.err().map(|it| it.sub_code)
    };
    assert_eq!(rejection("SM2", Suite::Sm2), None);
    assert_eq!(rejection("RSA2", Suite::Sm2), Some("isv.invalid-signature-type"));
    assert_eq!(rejection("SM2", Suite::Rsa), Some("isv.invalid-alipay-root-cert-sn"));
}
