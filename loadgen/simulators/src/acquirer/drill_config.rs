//! The site configuration and accounts with which drills use the simulated acquirer.

use super::create::PROFILES;
use crate::web::Accounts;
use std::net::SocketAddr;

/// The number of merchants at the second terminal. They come first and make a fifth of the load.
const SECOND_TERMINAL_MERCHANTS: u32 = 10;
/// The generated terminals, as the host's and the sites' configurations list them.
pub const TERMINALS: &str = r#""MERCHANT0000001/TERM0001", "SHOP2/T2""#;
/// The only terminal of a second acquirer.
pub const OTHER_TERMINAL: &str = "OTHERBANK000007/TERM0007";

/// The template of a site's channel and route. Reversals and retries happen within seconds.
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

/// Returns a site's channel and route. Sites use different dialects, so one drill covers all.
pub fn entries(site: u8, channel_id: u16, [host, vault]: [SocketAddr; 2]) -> String {
    CHANNEL
        .replace("NUMBER", &channel_id.to_string())
        .replace("DIALECT", PROFILES[usize::from(site - 1) % PROFILES.len()].0)
        .replace("CLIENT", &format!("channels/acquirer-site-{site}"))
        .replace("HOST", &host.to_string())
        .replace("VAULT", &vault.to_string())
}

/// Makes the first terminal the default, and gives the first few merchants the second.
pub(super) fn accounts(file: &toml::Table) -> Option<Accounts> {
    let account = |at: usize| Some(format!("{}/5411", file.get("terminals")?.get(at)?.as_str()?));
    let second = account(1)?;
    let some =
        (1..=SECOND_TERMINAL_MERCHANTS).map(|index| (format!("M{index:06}"), second.clone()));
    Some([("*".to_owned(), account(0)?)].into_iter().chain(some).collect())
}
