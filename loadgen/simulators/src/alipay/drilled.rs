//! How the sites of a drill use this service.

use crate::web::Accounts;

/// The first merchants, who make a fifth of the load, use certificate mode. Only their answers are
/// signed with the certificates that the service replaces.
const CERTIFIED: u32 = 10;

/// The sites query payers and refunds early, and cancel a code payment soon.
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

/// The account in public-key mode for all, and the one in certificate mode for some.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let app_id =
        |at: usize| Some(file.get("accounts")?.get(at)?.get("app_id")?.as_str()?.to_owned());
    let certified = app_id(1)?;
    let some = (1..=CERTIFIED).map(|number| (format!("M{number:06}"), certified.clone()));
    Some([("*".to_owned(), app_id(0)?)].into_iter().chain(some).collect())
}
