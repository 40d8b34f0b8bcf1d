//! The site configuration and accounts with which drills use the simulated Alipay.

use crate::web::Accounts;

/// The number of merchants in certificate mode. They come first and make a fifth of the load. Only
/// their responses are affected when the simulator rotates its certificate.
const CERT_MODE_MERCHANTS: u32 = 10;

/// The template of a site's channels, which query early and reverse barcode payments soon.
pub(super) const CHANNELS: &str = r#"
[[channels]]
number = ORDER_NUMBER
name = "alipay"
kind = "alipay"
product = "order"
keys = "channels/alipay.toml"
access = ACCESS
ca = "channels/alipay-ca.pem"
payer_plan_ms = [1000, 3000]
refund_plan_ms = [1000, 3000]

[[channels]]
number = CODE_NUMBER
name = "alipay-code"
kind = "alipay"
product = "code"
keys = "channels/alipay.toml"
access = ACCESS
ca = "channels/alipay-ca.pem"
reverse_after_ms = 15000
refund_plan_ms = [1000, 3000]
"#;

/// Makes the public-key account the default, and gives a few merchants certificate mode.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let app_id =
        |at: usize| Some(file.get("accounts")?.get(at)?.get("app_id")?.as_str()?.to_owned());
    let certified = app_id(1)?;
    let some = (1..=CERT_MODE_MERCHANTS).map(|index| (format!("M{index:06}"), certified.clone()));
    Some([("*".to_owned(), app_id(0)?)].into_iter().chain(some).collect())
}
