//! `loadgen channel --config FILE --init qfpay`: generates a configuration and random keys. Also
//! the channels and accounts with which a drill's sites use them.

use crate::web::Accounts;
use crate::web::keys::create::{KeySet, digits, failed};
use crate::web::keys::random_hex;
use loadgen_common::Failure;
use std::net::SocketAddr;
use std::path::Path;

/// The CA of the simulator's HTTPS certificate.
pub(super) const CA: &str = "channels/qfpay-ca.pem";
/// The number of a drill's merchants that use the second account. They make a third of the load.
const ON_SECOND_ACCOUNT: u32 = 30;

/// The sites query early and probe rarely, and soon pass a barcode in doubt to the operators.
pub(super) const DRILL_CHANNELS: &str = r#"
[[channels]]
number = ORDER_NUMBER
name = "qfpay"
kind = "qfpay"
product = "order"
keys = "channels/qfpay.toml"
access = ACCESS
ca = "channels/qfpay-ca.pem"
reply_timeout_ms = 2000
idle_probe_ms = 60000
query_plan_ms = [2000, 4000]
payer_plan_ms = [3000, 5000]
refund_plan_ms = [2000, 4000]

[[channels]]
number = CODE_NUMBER
name = "qfpay-code"
kind = "qfpay"
product = "code"
keys = "channels/qfpay.toml"
access = ACCESS
ca = "channels/qfpay-ca.pem"
reply_timeout_ms = 2000
idle_probe_ms = 60000
first_query_after_ms = 1000
query_plan_ms = [2000, 4000]
payer_plan_ms = [3000, 5000]
refund_plan_ms = [2000, 4000]
in_doubt_alarm_ms = 25000
manual_after_ms = 25000
"#;

/// Assigns the second account to the first few merchants, and the first account to all others.
pub(super) fn drill_accounts(file: &toml::Table) -> Option<Accounts> {
    let (direct, agent) = (file.get("accounts")?.get(0)?, file.get("accounts")?.get(1)?);
    let (app_code, mchid) = (agent.get("app_code")?, agent.get("mchids")?.get(0)?);
    let second = format!("{}/{}", app_code.as_str()?, mchid.as_str()?);
    let some = (1..=ON_SECOND_ACCOUNT).map(|n| (format!("M{n:06}"), second.clone()));
    let others = ("*".to_owned(), direct.get("app_code")?.as_str()?.to_owned());
    Some([others].into_iter().chain(some).collect())
}

/// Writes all files, and returns instructions for the user.
pub(super) fn create(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    let [direct, agent, keys @ ..] = [(); 4].map(|()| random_hex::<16>().to_uppercase());
    let mchid = digits(10);
    let file = provider_file(listen, [&direct, &agent], &mchid);
    let set = KeySet::begin(config, &file, "Simulated QFPay CA")?;
    set.write("channels/qfpay.toml", &keys_file([&direct, &agent]))?;
    set.write(CA, &set.issuer.pem())?;
    set.https(listen).map_err(failed)?.write(&set, "qfpay/https.pem", "qfpay/https.key")?;
    for (index, key) in (1..).zip(keys) {
        // Each side has its own copy, so that a user can rehearse a wrong key.
        set.write(&format!("qfpay/{index}.key"), &key)?;
        set.write(&format!("channels/qfpay-{index}.key"), &key)?;
    }
    Ok(format!(
        "written: {0} and its keys; channels/qfpay.toml next to it is for payswitch\n\
         start:   loadgen channel --config {0}\n\
         address: https://{listen}, CA {CA}\n\
         account: {direct}, or {agent}/{mchid}",
        config.display()
    ))
}

/// The keys file for a switch.
fn keys_file([direct, agent]: [&str; 2]) -> String {
    format!(
        r#"# Accounts at the simulated QFPay. Paths are relative to this file.
# QR orders are AlipayHK's.
pay_type = 801501

[[accounts]]
app_code = "{direct}"
key = "qfpay-1.key"

[[accounts]]
app_code = "{agent}"
key = "qfpay-2.key"
"#
    )
}

fn provider_file(listen: SocketAddr, [direct, agent]: [&str; 2], mchid: &str) -> String {
    format!(
        r#"# The simulated QFPay, `loadgen channel`. Paths are relative to this file.
kind = "qfpay"
name = "qfpay"
listen = "{listen}"
# Omit cert and key for plain HTTP (loopback only).
cert = "qfpay/https.pem"
key = "qfpay/https.key"
# The ledger of orders and refunds, kept across restarts. `loadgen audit` reads it.
ledger_dir = "data/channel"
# Callbacks are sent only to loopback addresses and these hosts.
notify_hosts = []
# notify_ca = "ca.pem"      # CAs to trust for HTTPS callback URLs

[[accounts]]
app_code = "{direct}"
key = "qfpay/1.key"
# notify_url = "http://127.0.0.1:7480/qfpay"      # The URL that QFPay's support has registered

[[accounts]]
app_code = "{agent}"
key = "qfpay/2.key"
mchids = ["{mchid}"]
"#
    )
}
