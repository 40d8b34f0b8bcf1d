//! The hosted checkout of a deployment with simulated wallets.

use super::{ChannelIds, Deployment, Process, ProviderSetup, SITE_STEP, api_server, loopback};
use loadgen_common::Failure;
use loadgen_simulators::phone::PhoneArgs;
use loadgen_simulators::web::Kind;
use loadgen_simulators::web::keys::random_hex;
use loadgen_simulators::wechatpay;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

/// The checkout's offset from the base port. A second server or the phone adds `SITE_STEP`.
pub(super) const PORT: u16 = 5;
/// The flag that stops a wallet's simulated payers from paying payment links.
pub const MANUAL_PAYERS: &str = "--manual-payers";

impl Deployment {
    /// Returns the checkout URL of server 0 or 1. Both have server 0's as their `checkout.url`.
    pub fn checkout_url(&self, server: u16) -> String {
        format!("http://{}", loopback(self.base + server * SITE_STEP + PORT))
    }

    /// Configures the checkout before the sites start. `providers` include WeChat Pay and Alipay.
    pub fn add_checkout(&self, providers: &[ProviderSetup]) -> Result<(), Failure> {
        let url = self.checkout_url(0);
        // The gateway's load has the scene APP, and stays on the native channel.
        let wallets = providers.iter().take_while(|provider| provider.kind.is_wallet()).count();
        let channels: Vec<_> = (0..wallets).map(|index| ChannelIds::at(index).order).collect();
        let route =
            format!("[[routes]]\nmethods = ['WALLET']\nscenes = ['WEB']\nchannels = {channels:?}");
        self.configure("\n[notices]", &format!("\n{route}\n\n[notices]"))?;
        let admin = format!("\n[admin]\ncheckout_url = '{url}'\nlink_key = 'link.key'");
        self.configure("\n[admin]", &admin)?;
        let alipay = self.read("channels/alipay.toml")?;
        self.write(
            "channels/alipay.toml",
            &format!("checkout_return_url = '{url}/back'\n{alipay}"),
        )?;
        self.write("link.key", &random_hex::<32>())?;
        self.allow_local_webhooks()?;
        self.write(api_server::FILE, &(self.read(api_server::FILE)? + &self.checkout_section()?))
    }

    /// Returns the `[checkout]` section. Limits are high, as all payers share one address.
    fn checkout_section(&self) -> Result<String, Failure> {
        let keys: toml::Table = loadgen_common::config::read(&self.file("channels/wechat.toml"))?;
        let appid = keys.get("appid").and_then(toml::Value::as_str).unwrap_or_default();
        let (listen, ca) = (loopback(self.base + PORT), wechatpay::KIND.ca);
        let [wechat, _] = self.addresses(&wechatpay::KIND);
        Ok(format!(
            r#"
[checkout]
listen = "{listen}"
url = "http://{listen}"
link_key = "link.key"
wechat_appid = "{appid}"
wechat_secret = "channels/wechat_app.secret"
wechat_api = "https://{wechat}"
wechat_ca = "{ca}"
payments_per_address_minute = 6000
lookups_per_address_minute = 6000
"#
        ))
    }

    /// Starts another HTTP API server for the same checkout, as behind a load balancer.
    pub async fn start_second_api_server(&self) -> Result<Process, Failure> {
        let listen = |port: u16| format!("listen = \"{}\"", loopback(self.base + port));
        let moved =
            |text: String, port: u16| text.replace(&listen(port), &listen(port + SITE_STEP));
        self.write(
            "http-2.toml",
            &moved(moved(self.read(api_server::FILE)?, PORT), api_server::PORT),
        )?;
        self.start_api_server_at("http-2.toml", loopback(self.base + SITE_STEP + api_server::PORT))
            .await
    }

    /// Returns the arguments for a simulated phone with these wallets.
    pub fn phone(&self, wallets: &[&Kind]) -> PhoneArgs {
        PhoneArgs {
            checkout: self.checkout_url(0),
            wallet: wallets.iter().map(|kind| self.file(&format!("{}.toml", kind.name))).collect(),
            port: Some(self.base + SITE_STEP + PORT),
        }
    }

    /// The text of one of the deployment's files.
    pub fn read(&self, name: &str) -> Result<String, Failure> {
        std::fs::read_to_string(self.file(name))
            .map_err(|error| Failure::environment(format_args!("cannot read {name}: {error}")))
    }

    /// Replaces one of the deployment's files. A new file is readable only by its owner.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let mut options = std::fs::File::options();
        let file =
            options.write(true).create(true).truncate(true).mode(0o600).open(self.file(name));
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| Failure::environment(format_args!("cannot write {name}: {error}")))
    }
}
