//! The sandbox's configuration: every product of the manual, with timeouts for a busy machine.

use super::shops::{APPLICATION, FIRST_SHOP, HONG_KONG_SHOP, now_s};
use super::{WALLETS, hong_kong};
use crate::stage::Stage;
use loadgen_cluster::{ChannelIds, Deployment};
use loadgen_common::{Failure, config};
use loadgen_simulators::{acquirer, alipay, unionpay, wechatpay};
use serde_json::Value;

/// Text replacements in the sites' configuration files, whose defaults suit drills.
const SETTINGS: [(&str, &str); 15] = [
    // Small segments and a small reserve save two gigabytes of disk.
    ("[log]", "[log]\nsegment_mib = 8\nreserve_mib = 16\nexpect_backups = false"),
    // A site that waits for a core is neither dead nor overloaded.
    ("[replication]", "[replication]\nelection_ms = 500"),
    ("[worker]", "[worker]\nqueue_delay_max_ms = 10000"),
    // A payment with an unknown outcome at the native (QUIC) provider goes to operators after
    // seconds instead of hours.
    (
        "kind = \"native\"",
        "kind = \"native\"\nauthorise_max_h = 168\nreverse_after_ms = 0\n\
         in_doubt_alarm_ms = 3000\nmanual_after_ms = 4000",
    ),
    ("kind = \"wechatpay\"", "kind = \"wechatpay\"\nsharing = true\nshare_after_ms = 1000"),
    ("kind = \"alipay\"", "kind = \"alipay\"\nsharing = true\nshare_after_ms = 1000"),
    ("kind = \"iso8583\"", "kind = \"iso8583\"\nauthorise_max_h = 168"),
    ("keys = \"channels/acquirer-", "keys = \"channels/acquirer-authorise-"),
    ("CNY = 156", "CNY = 156, EUR = 978, USD = 840"),
    // The timeouts for cards and UnionPay barcodes must allow for a slow payer.
    ("reply_timeout_ms = 2000", "reply_timeout_ms = 9000"),
    ("reverse_after_ms = 4000", "reverse_after_ms = 15000"),
    ("max_msg_life_ms = 4000", "max_msg_life_ms = 3000"),
    ("scenes = ['WEB']", "scenes = ['WEB', 'APP']"),
    // Days begin in Beijing, like those of the wallets' bills.
    ("utc_offset = \"+00:00\"", "utc_offset = \"+08:00\""),
    // Parallel tests share one gateway certificate.
    ("\n[gateway]", "\n[gateway]\nconnections_per_identity_max = 256"),
];
const WECHAT_KEYS: &str = "channels/wechat-global.toml";
/// The application under test may run anywhere in the developer's network.
const WEBHOOK_NETWORKS: &str = "['127.0.0.0/8', '::1', '10.0.0.0/8', '100.64.0.0/10', \
                                '172.16.0.0/12', '192.168.0.0/16', 'fc00::/7']";

/// Changes the configuration before the sites start, with their clock shifted by `ahead_s`.
pub(super) fn configure(deployment: &Deployment, ahead_s: i64) -> Result<(), Failure> {
    for (from, to) in SETTINGS {
        deployment.configure(from, to)?;
    }
    deployment.configure("\n[notices]", &format!("{}\n[notices]", agreements(deployment)))?;
    add_global_channels(deployment)?;
    add_contract_channels(deployment)?;
    hong_kong::expect_bills(deployment, (now_s() + ahead_s).unsigned_abs() * 1_000)?;
    stay_on_loopback(deployment)?;
    leave_keys_to_staff(deployment)?;
    let edit = |file: &str, from: &str, to: &str| {
        deployment.write(file, &deployment.read(file)?.replace(from, to))
    };
    // This acquirer declines some refunds, so its code 94 (duplicate) does not prove that one was
    // booked.
    for (dialect, _) in acquirer::PROFILES {
        let profile = format!("channels/acquirer-authorise-{dialect}.toml");
        edit(&profile, "\nduplicate_refund_booked = true", "")?;
    }
    edit("http.toml", "['127.0.0.1']", WEBHOOK_NETWORKS)
}

/// Replaces the outside addresses: the real WeChat, which would get merchants' own AppSecrets, and
/// the example shop to which payers return. A sandbox of an earlier release resumes with both.
pub(super) fn stay_on_loopback(deployment: &Deployment) -> Result<(), Failure> {
    for file in ["channels/alipay.toml", "channels/unionpay.toml"] {
        let local = deployment.checkout_url(0);
        deployment.write(file, &deployment.read(file)?.replace("https://shop.example", &local))?;
    }
    let mut keys: toml::Table = config::read(&deployment.file(WECHAT_KEYS))?;
    let [address, _] = deployment.addresses(&wechatpay::KIND);
    keys.insert("oauth_api".into(), format!("https://{address}").into());
    deployment.write(WECHAT_KEYS, &keys.to_string())
}

/// WeChat Pay's partner account with its sub-merchant. No merchant of the sandbox uses it.
pub(super) fn spare_account(deployment: &Deployment) -> Result<String, Failure> {
    Ok(deployment.accounts(&wechatpay::KIND)?.swap_remove(1).1)
}

/// Takes the spare account out of the keys file, which would override the keys that staff enter.
fn leave_keys_to_staff(deployment: &Deployment) -> Result<(), Failure> {
    let mut keys: toml::Table = config::read(&deployment.file(WECHAT_KEYS))?;
    let spare = spare_account(deployment)?;
    if let Some(toml::Value::Array(accounts)) = keys.get_mut("accounts") {
        accounts.retain(|it| it["mchid"].as_str() != spare.split('/').next());
    }
    deployment.write(WECHAT_KEYS, &keys.to_string())
}

/// Returns the TOML for the channel and route of recurring charges.
fn agreements(deployment: &Deployment) -> String {
    let ([address, _], ca) = (deployment.addresses(&alipay::KIND), alipay::KIND.ca);
    // Use the first ID after those of the wallets' and the acquirer's channels.
    let channel_id = ChannelIds::at(WALLETS.len()).order + 1;
    format!(
        r#"
[[channels]]
number = {channel_id}
name = "alipay-agreement"
kind = "alipay"
product = "agreement"
keys = "channels/alipay.toml"
access = ["https://{address}"]
ca = "{ca}"
reverse_after_ms = 15000
refund_plan_ms = [1000, 3000]

[[routes]]
methods = ["WALLET"]
scenes = ["RECURRING"]
channels = [{channel_id}]
"#
    )
}

/// Adds the channels of WeChat Pay's global API, and routes to them wherever to the mainland's.
fn add_global_channels(deployment: &Deployment) -> Result<(), Failure> {
    let ([address, _], mainland) = (deployment.addresses(&wechatpay::KIND), ChannelIds::at(0));
    let global = hong_kong::CHANNELS;
    let channels = wechatpay::KIND
        .channels
        .replace("ORDER_NUMBER", &global.order.to_string())
        .replace("CODE_NUMBER", &global.barcode.to_string())
        .replace("ACCESS", &format!("[\"https://{address}\"]"))
        .replace("name = \"wechat", "name = \"wechat-global")
        .replace("product = \"", "product = \"global-");
    deployment.configure("\n[notices]", &format!("\n{channels}\n[notices]"))?;
    // All channels of an account set share the keys file of its global ones. Contracts need the
    // API v2 keys in it.
    let (v3, v2) = ("channels/wechat.toml", "channels/wechat-v2.toml");
    let keys = deployment.read(WECHAT_KEYS)?.replace(&deployment.read(v3)?, &deployment.read(v2)?);
    deployment.write(WECHAT_KEYS, &keys)?;
    deployment.configure(v3, WECHAT_KEYS)?;
    for (own, added) in [(mainland.order, global.order), (mainland.barcode, global.barcode)] {
        deployment
            .configure(&format!("channels = [{own}, "), &format!("channels = [{own}, {added}, "))?;
    }
    Ok(())
}

/// Adds WeChat Pay's channels that charge and sign contracts to the routes of Alipay's.
fn add_contract_channels(deployment: &Deployment) -> Result<(), Failure> {
    let ([address, _], ca) = (deployment.addresses(&wechatpay::KIND), wechatpay::KIND.ca);
    // These IDs follow those of the global API.
    let ChannelIds { order: sign, barcode: agreement } = ChannelIds::at(WALLETS.len() + 2);
    for (id, product, scenes, own) in [
        (sign, "sign", "['WEB', 'APP']", "payer_plan_ms = [1000, 3000]"),
        // A simulated renewal takes seconds instead of a day. It is repeated for a minute, and only
        // while a copy, which may take another minute, would arrive before this deadline.
        (agreement, "agreement", "[\"RECURRING\"]", "executes_within_ms = 130000"),
    ] {
        let channel = format!(
            r#"
[[channels]]
number = {id}
name = "wechat-{product}"
kind = "wechatpay"
product = "{product}"
keys = "{WECHAT_KEYS}"
access = ["https://{address}"]
ca = "{ca}"
refund_plan_ms = [1000, 3000]
{own}

[notices]"#
        );
        deployment.configure("\n[notices]", &channel)?;
        let route = format!("scenes = {scenes}\nchannels = [");
        deployment.configure(&route, &format!("{route}{id}, "))?;
    }
    Ok(())
}

/// Onboards the shop that prices in HKD.
pub(super) async fn open_hong_kong_shop(deployment: &Deployment) -> Result<(), Failure> {
    let account = format!("--account=wechatpay={}", deployment.global_accounts()?[0].1);
    let store =
        ["--mcc=5812", "--store-name=Harbour Tea", "--store-address=1 Queen's Road Central"];
    let create = ["merchant", "create", HONG_KONG_SHOP, &account, "--utc-offset=+08:00"];
    let create = [&create[..], &store].concat();
    // A first attempt may succeed without a response, and then its retry is rejected.
    deployment
        .retry("the shop in Hong Kong", async || match deployment.admin_output(1, &create).await {
            Err(failure) => {
                let shown = deployment.admin_output(1, &["merchant", "show", HONG_KONG_SHOP]).await;
                shown.ok().filter(|it| it.contains("Harbour Tea")).map(drop).ok_or(failure)
            }
            Ok(_) => Ok(()),
        })
        .await?;
    for kind in [&alipay::KIND, &unionpay::KIND] {
        let (_, account) = deployment.accounts(kind)?.swap_remove(0);
        admin(deployment, &["account", HONG_KONG_SHOP, kind.name, &account]).await?;
    }
    Ok(())
}

/// Gives all merchants the first account of each provider.
pub(super) async fn assign_accounts(stage: &Stage) -> Result<(), Failure> {
    for kind in stage.providers.iter().map(|(served, _)| served.kind) {
        let Some((_, account)) = stage.deployment.accounts(kind)?.into_iter().next() else {
            continue;
        };
        // A default account takes no recurring charges, and these merchants therefore have their
        // own at every wallet.
        let merchants: &[&str] =
            if kind.is_wallet() { &["*", FIRST_SHOP, APPLICATION] } else { &["*"] };
        for merchant in merchants {
            admin(&stage.deployment, &["account", merchant, kind.name, &account]).await?;
        }
        for merchant in merchants[1..].iter().filter(|_| *kind == alipay::KIND) {
            share_at_alipay(&stage.deployment, merchant).await?;
        }
    }
    Ok(())
}

/// Gives a merchant its first receiver of profit shares at Alipay.
pub(crate) async fn share_at_alipay(
    deployment: &Deployment,
    merchant: &str,
) -> Result<(), Failure> {
    admin(deployment, &["receiver", "add", merchant, alipay::RECEIVER]).await.map(drop)
}

/// Stores a merchant's webhook, and returns its secret.
pub(crate) async fn set_webhook(
    deployment: &Deployment,
    merchant: &str,
    url: &str,
) -> Result<String, Failure> {
    // If the first response is lost, only a rotation shows a secret again.
    for action in [&["set", merchant, url][..], &["rotate", merchant]] {
        if let Some(secret) = webhook(deployment, action).await? {
            return Ok(secret);
        }
    }
    Err(Failure::environment(format_args!("the webhook of {merchant} has no secret")))
}

/// Runs `admin merchant webhook`, and returns the secret if there is a new one.
pub(super) async fn webhook(
    deployment: &Deployment,
    action: &[&str],
) -> Result<Option<String>, Failure> {
    let args = [&["--json", "merchant", "webhook"][..], action].concat();
    let response: Value = admin(deployment, &args).await?.parse().unwrap_or_default();
    Ok(response["webhook_secret"].as_str().map(str::to_owned))
}

/// Runs `payswitch admin` until it succeeds, and returns its output.
pub(super) async fn admin(deployment: &Deployment, args: &[&str]) -> Result<String, Failure> {
    let what = format!("`admin {}`", args.join(" "));
    deployment.retry(what, async || deployment.admin_output(1, args).await).await
}
