//! The channels and accounts with which a drill's sites use the simulated UnionPay.

use crate::web::Accounts;

/// The number of merchants that use the second account. They make a fifth of the load.
const ON_SECOND_ACCOUNT: u32 = 10;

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

/// Assigns the second account to the first few merchants, and the first account to all others.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let mer_id =
        |at: usize| Some(file.get("accounts")?.get(at)?.get("mer_id")?.as_str()?.to_owned());
    let second = mer_id(1)?;
    let some = (1..=ON_SECOND_ACCOUNT).map(|n| (format!("M{n:06}"), second.clone()));
    Some([("*".to_owned(), mer_id(0)?)].into_iter().chain(some).collect())
}
