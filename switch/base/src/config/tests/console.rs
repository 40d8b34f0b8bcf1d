//! The console's addresses.

use super::*;

#[test]
fn console_urls_are_validated_and_agree_with_the_older_key() {
    let good = valid_file();
    let with = |keys: &str| parse(&good.replacen("\n[admin]", &format!("\n[admin]\n{keys}\n"), 1));
    let new =
        with("console_urls = ['https://b.example', 'https://[::1]', 'https://a.example:7404']");
    let old = with("passkey_origins = ['https://a.example:7404', 'https://b.example']");
    let (new, old) = (new.unwrap(), old.unwrap());
    assert_eq!(new.passkeys_digest(), old.passkeys_digest());
    assert_eq!([&new, &old].map(|it| it.admin.console_warnings().len()), [1, 0]);
    for url in [
        "a.example",
        "http://a.example",
        "https://a.example/",
        "https://127.0.0.1:443",
        "https://a.test",
    ] {
        let keys =
            format!("console_urls = ['https://b.example', '{url}']\npasskey_domain = 'example'");
        assert!(with(&keys).expect_err(url).contains("admin.console_urls[1]"), "{url}");
    }
}
