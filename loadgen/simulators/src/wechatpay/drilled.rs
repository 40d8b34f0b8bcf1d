//! How the sites of a drill use this service.

use crate::web::Accounts;

/// The first merchants, who make a fifth of the load, are a partner's. Only its answers are
/// signed with the certificates that the service replaces.
const OF_PARTNER: u32 = 10;

/// The sites query payers and refunds early, and reverse a code payment as soon as the service
/// allows.
pub(super) const CHANNELS: &str = r#"[[channels]]
number = ORDER_NUMBER
name = "wechat"
kind = "wechatpay"
product = "order"
keys = "channels/wechat.toml"
access = ACCESS
ca = "channels/wechat-ca.pem"
payer_plan_ms = [1000, 3000]
refund_plan_ms = [1000, 3000]

[[channels]]
number = CODE_NUMBER
name = "wechat-code"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
access = ACCESS
ca = "channels/wechat-ca.pem"
reverse_after_ms = 15000
refund_plan_ms = [1000, 3000]
"#;

/// The direct merchant's account for all, and the partner's for some.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let mchid = |account: &toml::Value| Some(account.get("mchid")?.as_str()?.to_owned());
    let (direct, partner) = (file.get("accounts")?.get(0)?, file.get("accounts")?.get(1)?);
    let sub = format!("{}/{}", mchid(partner)?, mchid(partner.get("subs")?.get(0)?)?);
    let subs = (1..=OF_PARTNER).map(|number| (format!("M{number:06}"), sub.clone()));
    Some([("*".to_owned(), mchid(direct)?)].into_iter().chain(subs).collect())
}
