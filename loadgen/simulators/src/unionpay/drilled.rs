//! How the sites of a drill use this service.

use crate::web::Accounts;

/// The first merchants, who make a fifth of the load, have the second account.
const SECOND: u32 = 10;

/// The sites query payers and refunds early, and give up on a barcode payment between two kills:
/// each failover restarts that wait.
pub(super) const CHANNELS: &str = r#"
[[channels]]
number = ORDER_NUMBER
name = "unionpay"
kind = "unionpay"
product = "order"
keys = "channels/unionpay.toml"
access = ACCESS
ca = "channels/unionpay-ca.pem"
query_plan_ms = [1000, 2000, 4000]
payer_plan_ms = [1000, 3000]
refund_plan_ms = [1000, 3000]

[[channels]]
number = CODE_NUMBER
name = "unionpay-code"
kind = "unionpay"
product = "code"
keys = "channels/unionpay.toml"
access = ACCESS
ca = "channels/unionpay-ca.pem"
query_plan_ms = [1000, 2000, 4000]
reverse_after_ms = 4000
manual_after_ms = 60000
refund_plan_ms = [1000, 3000]
"#;

/// The first account for all, and the second for some.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let mer_id =
        |at: usize| Some(file.get("accounts")?.get(at)?.get("mer_id")?.as_str()?.to_owned());
    let second = mer_id(1)?;
    let some = (1..=SECOND).map(|number| (format!("M{number:06}"), second.clone()));
    Some([("*".to_owned(), mer_id(0)?)].into_iter().chain(some).collect())
}
