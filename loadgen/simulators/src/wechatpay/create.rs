//! `loadgen channel --config FILE --init wechatpay`: generates a configuration and random keys.
//!
//! Writes the simulator's files, and beside them the merchants' keys file for a switch. Existing
//! files are never overwritten.

use super::call::request::PUBLIC_KEY;
use crate::web::keys::create::{KeySet, digits, failed};
use crate::web::keys::{Suite, random_hex};
use loadgen_common::Failure;
use std::net::SocketAddr;
use std::path::Path;

/// The CA of the simulator's certificates.
pub(super) const CA: &str = "channels/wechat-ca.pem";
/// The global API's code for an unknown refund, under the default reading.
const NOT_FOUND: &str = "refund_not_found = \"NOT_FOUND\"\n";

pub(super) fn create(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    create_with(config, listen, Suite::Rsa)
}

pub(crate) fn create_sm2(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    create_with(config, listen, Suite::Sm2)
}

/// Writes all files, and returns instructions for the user. API v2 and the global API need RSA.
fn create_with(config: &Path, listen: SocketAddr, suite: Suite) -> Result<String, Failure> {
    let [merchant, partner, sub, shop, institution, its_sub] =
        [(); 6].map(|()| format!("19{}", digits(8)));
    let (appids, public_id) = ([(); 3].map(|()| format!("wx{}", random_hex::<8>())), digits(34));
    let file = provider_file(listen, [&merchant, &partner, &sub], &appids, &public_id);
    let [global_entries, global_keys] = global_files([&shop, &institution, &its_sub], &appids);
    let is_rsa = suite == Suite::Rsa;
    let file = if is_rsa { with_v2(&file) + &global_entries } else { file };
    let mut set = KeySet::begin(config, &file, "Simulated WeChat Pay CA")?;
    set.suite = suite;
    let keys = keys_file([&merchant, &partner], &appids, &public_id);
    set.write("channels/wechat.toml", &keys)?;
    let mut accounts = vec![("apiclient", &merchant), ("partner", &partner)];
    let mut abroad = String::new();
    if is_rsa {
        let v2_keys = format!("server_ip = \"127.0.0.1\"\n{}", with_v2(&keys));
        set.write("channels/wechat-v2.toml", &v2_keys)?;
        for (name, _) in &accounts {
            set.write(&format!("channels/{name}_apiv2.key"), &random_hex::<16>())?;
        }
        set.write("channels/wechat-global.toml", &format!("{NOT_FOUND}{keys}{global_keys}"))?;
        accounts.extend([("global", &shop), ("institution", &institution)]);
        abroad = format!(
            "\nabroad:  {shop}, or {institution}/{its_sub}, with channels/wechat-global.toml"
        );
    }
    set.write("wechatpay/client-ca.pem", &set.issuer.pem())?;
    set.write("channels/wechat_app.secret", &random_hex::<16>())?;
    set.write(CA, &set.issuer.pem())?;
    set.https(listen).map_err(failed)?.write(&set, "wechatpay/https.pem", "wechatpay/https.key")?;
    for name in ["wechatpay/platform-1", "wechatpay/platform-2"] {
        let pair = set.pair("Simulated WeChat Pay").map_err(failed)?;
        pair.write(&set, &format!("{name}.pem"), &format!("{name}.key"))?;
    }
    for (name, mchid) in accounts {
        let pair = set.pair(mchid).map_err(failed)?;
        let file = |rest| format!("channels/{name}_{rest}");
        pair.write(&set, &file("cert.pem"), &file("key.pem"))?;
        set.write(&file("apiv3.key"), &random_hex::<16>())?;
    }
    let [private, public] = set.key().and_then(|key| set.key_pems(&key)).map_err(failed)?;
    set.write("wechatpay/public.key", &private)?;
    set.write("channels/wx_pub.pem", &public)?;
    Ok(format!(
        "written: {0} and its keys; channels/wechat.toml next to it is for payswitch\n\
         start:   loadgen channel --config {0}\n\
         address: https://{listen}, CA channels/wechat-ca.pem\n\
         account: {merchant}, or {partner}/{sub} (partner and merchant){abroad}",
        config.display()
    ))
}

/// Adds an `api_v2_key` after each `api_key`.
fn with_v2(file: &str) -> String {
    let lines = file.lines().map(|line| match line.strip_prefix("api_key") {
        Some(value) => format!("{line}\napi_v2_key{}\n", value.replace("apiv3", "apiv2")),
        None => format!("{line}\n"),
    });
    lines.collect()
}

/// The entries of a merchant in Hong Kong and of an institution: the simulator's, and a switch's.
fn global_files(
    [shop, institution, sub]: [&str; 3],
    [appid, app, mini]: &[String; 3],
) -> [String; 2] {
    let (mut entries, mut keys) = (String::new(), String::new());
    for (name, mchid) in [("global", shop), ("institution", institution)] {
        entries += &format!(
            r#"
[[accounts]]
mchid = "{mchid}"
settlement_currency = "HKD"     # makes it an account of the global API
appids = [{{ official_account = "{appid}" }}, {{ app = "{app}" }}, {{ mini_program = "{mini}" }}]
certificate = "channels/{name}_cert.pem"
api_key = "channels/{name}_apiv3.key"
"#
        );
        keys += &format!(
            r#"
[[accounts]]
mchid = "{mchid}"
global = true
certificate = "{name}_cert.pem"
key = "{name}_key.pem"
api_key = "{name}_apiv3.key"
appids = {{ app = ["{app}"] }}
"#
        );
    }
    [format!("{entries}subs = [{{ mchid = \"{sub}\" }}]\n"), keys]
}

/// The keys file for a switch.
fn keys_file(
    [merchant, partner]: [&str; 2],
    [appid, app, mini]: &[String; 3],
    public_id: &str,
) -> String {
    format!(
        r#"# Accounts at the simulated WeChat Pay. Paths are relative to this file.
appid = "{appid}"
# The store ID of payments without the tag `store`.
store = "001"
# The description of payments without the tag `subject`.
subject = "Order {{out_trade_no}}"

[[accounts]]
mchid = "{merchant}"
certificate = "apiclient_cert.pem"
key = "apiclient_key.pem"
api_key = "apiclient_apiv3.key"
# Apps and mini programs have their own appids. A payment selects one with the tag `appid`.
appids = {{ app = ["{app}"], page = ["{appid}", "{mini}"] }}
platform = [{{ id = "{PUBLIC_KEY}{public_id}", key = "wx_pub.pem" }}]

# A partner account, for sub-merchants. Without `platform`, platform certificates are downloaded.
[[accounts]]
mchid = "{partner}"
certificate = "partner_cert.pem"
key = "partner_key.pem"
api_key = "partner_apiv3.key"
appids = {{ app = ["{app}"], page = ["{appid}", "{mini}"] }}
"#
    )
}

fn provider_file(
    listen: SocketAddr,
    [merchant, partner, sub]: [&str; 3],
    [appid, app, mini]: &[String; 3],
    public_id: &str,
) -> String {
    format!(
        r#"# The simulated WeChat Pay, `loadgen channel`. Paths are relative to this file.
kind = "wechatpay"
name = "wechat"
listen = "{listen}"
# also_listen = ["127.0.0.1:7492"]      # further addresses, which --down counts from 2
# Omit cert and key for plain HTTP (loopback only).
cert = "wechatpay/https.pem"
key = "wechatpay/https.key"
# The CA of the client certificates that API v2 reversals need.
client_ca = "wechatpay/client-ca.pem"
# Registered profit-sharing receivers.
receivers = ["MERCHANT_ID:1900000110", "PERSONAL_OPENID:oSimPartner"]
# Receivers that can be added, and their legal names.
receiver_names."MERCHANT_ID:1900000110" = "示例门店"
# The ledger of orders and refunds, kept across restarts. `loadgen audit` reads it.
ledger_dir = "data/channel"
# If true, any text is a valid barcode. `loadgen run` needs this: it sends no 18-digit barcodes.
any_code = false
# Callbacks are sent only to loopback addresses and these hosts.
notify_hosts = []
# notify_ca = "ca.pem"      # CAs to trust for HTTPS callback URLs
# The official account whose pages may identify payers.
oauth = {{ appid = "{appid}", secret = "channels/wechat_app.secret" }}

# Keys that sign responses. The first certificate is used, unless --platform-certificate
# selects another.
[[platform]]
certificate = "wechatpay/platform-1.pem"
key = "wechatpay/platform-1.key"

[[platform]]
certificate = "wechatpay/platform-2.pem"
key = "wechatpay/platform-2.key"

# For merchants in public-key mode.
[[platform]]
id = "{PUBLIC_KEY}{public_id}"
key = "wechatpay/public.key"

[[accounts]]
mchid = "{merchant}"
appids = [{{ official_account = "{appid}" }}, {{ app = "{app}" }}, {{ mini_program = "{mini}" }}]
certificate = "channels/apiclient_cert.pem"
api_key = "channels/apiclient_apiv3.key"

# A partner account and its sub-merchants.
[[accounts]]
mchid = "{partner}"
appids = [{{ official_account = "{appid}" }}, {{ app = "{app}" }}, {{ mini_program = "{mini}" }}]
certificate = "channels/partner_cert.pem"
api_key = "channels/partner_apiv3.key"
subs = [{{ mchid = "{sub}" }}]
"#
    )
}
