//! The console's addresses.

use super::*;

#[test]
fn console_urls_are_validated_and_only_host_names_have_passkeys() {
    let good = valid_file();
    let with = |keys: &str| parse(&good.replacen("\n[admin]", &format!("\n[admin]\n{keys}\n"), 1));
    let with_ip =
        with("console_urls = ['https://b.example', 'https://[::1]', 'https://a.example:7404']");
    let named = with("console_urls = ['https://a.example:7404', 'https://b.example']");
    let (with_ip, named) = (with_ip.unwrap(), named.unwrap());
    assert_eq!(with_ip.passkeys_digest(), named.passkeys_digest());
    assert_eq!([&with_ip, &named].map(|it| it.admin.console_warnings().len()), [1, 0]);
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
