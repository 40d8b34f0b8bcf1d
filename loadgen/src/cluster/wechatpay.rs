//! The simulated WeChat Pay of a deployment: QR orders and code payments go there.

use super::{Deployment, Process, SITE_STEP, here, loopback};
use crate::channel::{create_wechatpay, repay_at_wechatpay};
use crate::exit::Failure;
use std::process::Command;

/// Offsets from the base port: the service's port, and each site's port for notices.
pub(super) const SERVICE_PORT: u16 = 92;
pub(super) const NOTICES_PORT: u16 = 4;
/// The sites' configuration for this channel. They query payers and refunds early, and reverse a
/// code payment as soon as the service allows.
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
    /// Starts the service with these faults and configures the sites, which must not run yet.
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
                // All notices go to site 1, which forwards those for shards it does not lead.
                .replace("PUBLIC", &notices(1));
            self.rewrite(site, "[[gateways]]", |text| {
                text.contains("[[gateways]]").then(|| text.replacen("[[gateways]]", &entry, 1))
            })?;
        }
        let mut command = Command::new(here()?);
        command.args(["channel", "--config"]).arg(&config).args(faults);
        self.printing_ready("loadgen channel (WeChat Pay)", command, "wechatpay.out").await
    }

    /// Repays a refund in the service's console; `false`: the service has not closed it.
    pub(crate) async fn repay(&self, refund: &str) -> Result<bool, Failure> {
        let service = loopback(self.base + SERVICE_PORT);
        repay_at_wechatpay(service, &self.file("channels/wechat-ca.pem"), refund).await
    }

    /// The service's first account.
    pub(crate) fn account(&self) -> Result<String, Failure> {
        self.account_in(|accounts| mchid(accounts.get(0)?).map(str::to_owned))
    }

    /// The account of a sub-merchant of the service's partner.
    pub(crate) fn partner_account(&self) -> Result<String, Failure> {
        self.account_in(|accounts| {
            let partner = accounts.get(1)?;
            Some(format!("{}/{}", mchid(partner)?, mchid(partner.get("subs")?.get(0)?)?))
        })
    }

    fn account_in(&self, find: fn(&toml::Value) -> Option<String>) -> Result<String, Failure> {
        let path = self.file("wechatpay.toml");
        let service = std::fs::read_to_string(&path).unwrap_or_default();
        let service: toml::Table = service.parse().unwrap_or_default();
        service.get("accounts").and_then(find).ok_or_else(|| {
            Failure::environment(format_args!("{} lacks an account", path.display()))
        })
    }
}

fn mchid(account: &toml::Value) -> Option<&str> {
    account.get("mchid")?.as_str()
}
