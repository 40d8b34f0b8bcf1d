//! The simulated WeChat Pay of a deployment: QR orders and code payments go there.

use super::{Deployment, Process, SITE_STEP, here, loopback};
use crate::channel::create_wechatpay;
use crate::exit::Failure;
use std::process::Command;

/// Ports from the base on: the service's, and of each site the one that hears its notices.
pub(super) const SERVICE_PORT: u16 = 92;
pub(super) const NOTICES_PORT: u16 = 4;
/// What the sites are told. They ask about payers and refunds soon, and undo a code payment as
/// soon as the service allows.
const ENTRY: &str = r#"[[channels]]
number = 2
name = "wechat"
kind = "wechatpay"
product = "order"
keys = "channels/wechat.toml"
access = ["https://SERVICE"]
ca = "channels/wechat-ca.pem"
payer_plan_ms = [1000, 3000]
refund_plan_ms = [1000, 3000]

[[channels]]
number = 3
name = "wechat-code"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
access = ["https://SERVICE"]
ca = "channels/wechat-ca.pem"
reverse_after_ms = 15000
refund_plan_ms = [1000, 3000]

[[routes]]
methods = ["MICROPAY"]
channels = [3]

[[routes]]
methods = ["QR_CODE"]
channels = [2]

[notices]
listen = "NOTICES"
public = "http://PUBLIC/notice"

[[gateways]]"#;

impl Deployment {
    /// Starts the service with these faults, and tells the sites of it, which must not run yet.
    pub(crate) async fn wechatpay(&self, faults: &[String]) -> Result<Process, Failure> {
        let (config, service) = (self.file("wechatpay.toml"), loopback(self.base + SERVICE_PORT));
        create_wechatpay(&config, service)?;
        let notices = |site: u8| {
            loopback(self.base + u16::from(site - 1) * SITE_STEP + NOTICES_PORT).to_string()
        };
        for site in self.places() {
            let entry = ENTRY
                .replace("SERVICE", &service.to_string())
                .replace("NOTICES", &notices(site))
                // As behind a balancer that knows one site only: it passes on what others lead.
                .replace("PUBLIC", &notices(1));
            self.rewrite(site, "[[gateways]]", |text| {
                text.contains("[[gateways]]").then(|| text.replacen("[[gateways]]", &entry, 1))
            })?;
        }
        let mut command = Command::new(here()?);
        command.args(["channel", "--config"]).arg(&config).args(faults);
        self.printing_ready("loadgen channel (WeChat Pay)", command, "wechatpay.out").await
    }

    /// The service's first account.
    pub(crate) fn account(&self) -> Result<String, Failure> {
        let path = self.file("channels/wechat.toml");
        let keys = std::fs::read_to_string(&path).unwrap_or_default();
        let keys: toml::Table = keys.parse().unwrap_or_default();
        let first = keys.get("accounts").and_then(|accounts| accounts.get(0));
        let mchid = first.and_then(|first| first.get("mchid")?.as_str().map(str::to_owned));
        mchid.ok_or_else(|| {
            Failure::environment(format_args!("{} names no account", path.display()))
        })
    }
}
