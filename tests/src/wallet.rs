//! Simulated wallets, and the channels, routes and accounts that lead to them.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::{Deployment, Process, Settings, done, wait_until};

/// Offsets from the deployment's first port: of the first wallet, and of site 1's callbacks.
const WALLET_PORT: u16 = 52;
const CALLBACK_PORT: u16 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    WeChat,
    Alipay,
    UnionPay,
    QfPay,
}

impl Provider {
    /// Its name in configurations and commands.
    pub fn kind(self) -> &'static str {
        ["wechatpay", "alipay", "unionpay", "qfpay"][self as usize]
    }

    /// The prefix of its files' names in `channels/`.
    pub fn files(self) -> &'static str {
        ["wechat", "alipay", "unionpay", "qfpay"][self as usize]
    }

    /// One of its payers' barcodes. Numbers up to 999 give different ones.
    pub fn barcode(self, number: u64) -> String {
        let start = ["134567890123456", "287634438256643", "6220001234567890", "287634438256644"]
            [self as usize];
        format!("{start}{number:03}")
    }

    fn port(self) -> u16 {
        WALLET_PORT + self as u16
    }
}

/// A running simulator, with the files `KIND.toml` and `KIND.plan`.
pub struct Wallet {
    pub process: Process,
    pub provider: Provider,
    pub url: String,
    dir: PathBuf,
}

impl Wallet {
    /// The keys file of its channels.
    pub fn keys(&self) -> Settings {
        Settings::of([self.dir.join(format!("channels/{}.toml", self.provider.files()))])
    }

    /// The simulator's own configuration.
    pub fn simulator(&self) -> Settings {
        Settings::of([self.dir.join(format!("{}.toml", self.provider.kind()))])
    }

    /// The ID of an account in the keys file.
    pub fn account(&self, at: usize) -> String {
        let key = ["mchid", "app_id", "mer_id", "app_code"][self.provider as usize];
        self.keys().text(&format!("accounts[{at}].{key}"))
    }

    /// WeChat Pay's partner, and its first sub-merchant.
    pub fn partner(&self) -> [String; 2] {
        ["accounts[1].mchid", "accounts[1].subs[0].mchid"].map(|key| self.simulator().text(key))
    }

    /// The file that a key of an account names.
    pub fn account_file(&self, at: usize, key: &str) -> PathBuf {
        self.dir.join("channels").join(self.keys().text(&format!("accounts[{at}].{key}")))
    }

    /// Replaces its options, and waits until they apply.
    pub fn replan(&self, plan: &str) {
        self.process.replan(&self.dir.join(format!("{}.plan", self.provider.kind())), plan);
    }

    pub fn ledger(&self) -> String {
        let path = self.dir.join(format!("data/channel/{}.jsonl", self.provider.kind()));
        std::fs::read_to_string(path).expect("a ledger")
    }

    /// Sends a payer's request with these options of `curl`. It must succeed.
    #[track_caller]
    pub fn visit(&self, url: &str, options: &[&str]) -> String {
        assert!(url.starts_with(&format!("{}/", self.url)), "{url}");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", url, "--cacert"]);
        curl.arg(self.dir.join(format!("channels/{}-ca.pem", self.provider.files())));
        done(&curl.args(options).output().expect("curl runs"))
    }

    /// Posts to a path of the simulator, such as `payer/pay/CHARGE_ID`.
    #[track_caller]
    pub fn post(&self, path: &str) {
        self.visit(&format!("{}/{path}", self.url), &["-d", ""]);
    }
}

impl Deployment {
    /// Starts a new simulator with these options, one on each line.
    pub fn wallet(&self, provider: Provider, plan: &str) -> Wallet {
        self.init_wallet(provider);
        self.start_wallet(provider, plan)
    }

    pub fn wallet_address(&self, provider: Provider) -> String {
        self.local(provider.port())
    }

    /// Creates a simulator's files without starting it.
    pub fn init_wallet(&self, provider: Provider) {
        self.init_wallet_with(provider, &[]);
    }

    /// As [`Self::init_wallet`], with more options for `--init`.
    pub fn init_wallet_with(&self, provider: Provider, options: &[&str]) {
        let (kind, listen) = (provider.kind(), self.wallet_address(provider));
        let config = self.path(&format!("{kind}.toml"));
        let args = ["channel", "--config", &config, "--init", kind, "--listen", &listen];
        done(&self.loadgen(&[&args[..], options].concat()));
    }

    pub fn start_wallet(&self, provider: Provider, plan: &str) -> Wallet {
        let name = |ending| format!("{}.{ending}", provider.kind());
        self.write(&name("plan"), plan);
        let [config, plan] = ["toml", "plan"].map(|ending| self.path(&name(ending)));
        let args = ["channel", "--config", &config, "--plan", &plan];
        let process = self.loadgen_ready(&name("out"), &args);
        let url = format!("https://{}", self.wallet_address(provider));
        Wallet { process, provider, url, dir: self.file("") }
    }

    /// Appends a channel with the next ID, and returns it.
    pub fn add_channel(&self, name: &str, kind: &str, product: &str, url: &str) -> Settings {
        let channel = self.all_sites().push("channels");
        channel.set("number", self.all_sites().count("channels")).set("name", name);
        channel.set("kind", kind).set("product", product).set("access", [url]);
        channel
    }

    /// Appends a channel for a wallet's product, with a name such as `wechat-code`.
    pub fn connect(&self, wallet: &Wallet, product: &str) -> Settings {
        let (kind, files) = (wallet.provider.kind(), wallet.provider.files());
        let channel = self.add_channel(&format!("{files}-{product}"), kind, product, &wallet.url);
        channel.set("keys", format!("channels/{files}.toml"));
        channel.set("ca", format!("channels/{files}-ca.pem"));
        channel
    }

    /// Starts Alipay, and routes QR codes to it. A merchant needs a wallet to create a collection
    /// code, so [assign](Self::assign) it too.
    pub fn wallet_for_codes(&self) -> Wallet {
        let wallet = self.wallet(Provider::Alipay, "");
        self.connect(&wallet, "order");
        self.route(["QR_CODE"], [self.all_sites().count("channels")]);
        self.receive_callbacks();
        wallet
    }

    /// Appends a route, and returns it.
    pub fn route(&self, methods: impl Into<Value>, channels: impl Into<Value>) -> Settings {
        let route = self.all_sites().push("routes");
        route.set("methods", methods).set("channels", channels);
        route
    }

    /// Every site listens for callbacks, and providers send them to site 1.
    pub fn receive_callbacks(&self) {
        for site in 1..=self.sites {
            let listen = self.local(CALLBACK_PORT + 10 * u16::from(site - 1));
            self.site(site).set("notices.listen", listen);
        }
        self.set("notices.public", format!("http://{}/notice", self.local(CALLBACK_PORT)));
    }

    /// Waits until all sites reach all channels but the native one.
    #[track_caller]
    pub fn wait_providers(&self) {
        let channels = self.all_sites().count("channels");
        let reaches_all = |site| {
            let status = self.site_status(site).unwrap_or_default();
            (1..channels).all(|at| status["channels"][at]["up"] == true)
        };
        wait_until("the providers have confirmed the keys", || (1..=self.sites).all(reaches_all));
    }

    /// Starts the site, and waits for its providers.
    #[track_caller]
    pub fn serve_providers(&self) -> Process {
        let site = self.serve();
        self.wait_providers();
        site
    }

    /// Gives a merchant, or `*` for all, the wallet's first account.
    #[track_caller]
    pub fn assign(&self, merchant: &str, wallet: &Wallet) {
        done(&self.admin(&["account", merchant, wallet.provider.kind(), &wallet.account(0)]));
    }
}
