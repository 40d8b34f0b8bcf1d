//! How the sites of a drill use this service.

use super::create::PROFILES;
use crate::web::Accounts;
use std::net::SocketAddr;

/// The first merchants, who make a fifth of the load, have the second terminal.
const SECOND: u32 = 10;
/// The terminals of a test set, as the host's and the sites' files list them.
pub const TERMINALS: &str = r#""MERCHANT0000001/TERM0001", "SHOP2/T2""#;
/// The only terminal of a second acquirer.
pub const OTHER_TERMINAL: &str = "OTHERBANK000007/TERM0007";

/// The sites reverse and repeat within seconds.
pub(super) const CHANNEL: &str = r#"
[[channels]]
number = NUMBER
name = "cards"
kind = "iso8583"
product = "purchase"
keys = "channels/acquirer-DIALECT.toml"
access = ["tls://HOST"]
ca = "channels/acquirer-ca.pem"
cert = "CLIENT.pem"
key = "CLIENT.key"
terminals = ["MERCHANT0000001/TERM0001", "SHOP2/T2"]
currencies = { CNY = 156 }
refunds = "advice"
trace_unique = "hour"
trace_range = [10001, 990000]
reply_timeout_ms = 2000
max_msg_life_ms = 4000
query_plan_ms = [1000]
refund_plan_ms = [1000]
vault = { access = "https://VAULT", ca = "channels/acquirer-ca.pem", cert = "CLIENT.pem", key = "CLIENT.key", details = true }

[[routes]]
methods = ["CARD"]
channels = [NUMBER]
"#;

/// A site's channel and route. The sites take turns at the dialects, so one drill tries all.
pub fn entries(site: u8, number: u16, [host, vault]: [SocketAddr; 2]) -> String {
    CHANNEL
        .replace("NUMBER", &number.to_string())
        .replace("DIALECT", PROFILES[usize::from(site - 1) % PROFILES.len()].0)
        .replace("CLIENT", &format!("channels/acquirer-site-{site}"))
        .replace("HOST", &host.to_string())
        .replace("VAULT", &vault.to_string())
}

/// The first terminal for all, and the second for some.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let account = |at: usize| Some(format!("{}/5411", file.get("terminals")?.get(at)?.as_str()?));
    let second = account(1)?;
    let some = (1..=SECOND).map(|number| (format!("M{number:06}"), second.clone()));
    Some([("*".to_owned(), account(0)?)].into_iter().chain(some).collect())
}
