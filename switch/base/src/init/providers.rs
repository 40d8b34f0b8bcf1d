//! `init --provider`: channels, routes and keys file templates.

use super::NewFile;
use crate::channel::setup::PLACEHOLDER;
use crate::channel::wechatpay::{BARCODE, BARCODE_V2};
use crate::channel::{Product, kinds, products_of, stored};
use protocol::code::Method;
use std::collections::BTreeMap;
use std::str::FromStr;

const CARD_PROFILE: &str = include_str!("../../../cards/ascii.toml");
const CARD_ENTRY: &str = r#"# Have your acquirer confirm these keys and the profile (docs/providers/cards.md).
access = ["tls://FILL_IN:5000"]
terminals = ["FILL_IN/FILL_IN"]     # MERCHANT/TERMINAL
currencies = { EUR = 978, USD = 840 }
refunds = "request"                 # "advice" only if a repeated advice is booked once
vault = { access = "https://FILL_IN", cert = "channels/vault.pem", key = "channels/vault.key" }"#;
const OFF_WEB: &str = "scenes = [\"POS\", \"APP\", \"UNATTENDED\"]\n";
const GLOBAL_ENTRY: &str = r#"access = ["https://apihk.mch.weixin.qq.com"]"#;
const GLOBAL_KEYS: &str = r#"# `payswitch try` prints this code (docs/providers/wechatpay-global.md).
# refund_not_found = ""

[[accounts]]
mchid = "FILL_IN"
global = true
certificate = "global_cert.pem"     # the account's apiclient_cert.pem
key = "global_key.pem"              # its apiclient_key.pem
api_key = "global_apiv3.key"        # holds the 32-character APIv3 key
"#;

/// The products of a new cluster, in order of preference. Each gets a channel.
#[derive(Clone, Debug, Default)]
pub struct Providers(Vec<&'static Product>);

impl FromStr for Providers {
    type Err = String;

    /// Reads a list of `KIND` or `KIND:PRODUCT`. `wechatpay:global` names both global products.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = Vec::new();
        for entry in text.split(',') {
            for product in parse_entry(entry.trim())? {
                if !all.contains(&product) {
                    all.push(product);
                }
            }
        }
        // API v2 replaces the barcode product that a plain `wechatpay` includes.
        if all.contains(&&BARCODE_V2) && text.split(',').all(|it| it.trim() != "wechatpay:code") {
            all.retain(|product| **product != BARCODE);
        }
        Ok(Self(all))
    }
}

fn parse_entry(entry: &str) -> Result<Vec<&'static Product>, String> {
    let (kind, name) = entry.split_once(':').map_or((entry, None), |(kind, it)| (kind, Some(it)));
    let mut products: Vec<_> = products_of(kind).collect();
    products.dedup();
    if products.is_empty() {
        let kinds = Vec::from_iter(kinds()).join(", ");
        return Err(format!("unknown provider {kind:?}; allowed: {kinds}"));
    }
    let names = Vec::from_iter(products.iter().map(|product| product.name)).join(", ");
    // Agreements need a separate contract, API v2 another key, and the global API another account,
    // so they must be named explicitly.
    let is_usual = |it: &Product| !(it.is_recurring() || it.needs_v2_key() || it.is_global());
    let is_named =
        |product: &Product, name| name == product.name || name == "global" && product.is_global();
    products.retain(|product| name.map_or(is_usual(product), |name| is_named(product, name)));
    if products.is_empty() {
        return Err(format!("unknown product {entry:?}; {kind} has: {names}"));
    }
    Ok(products)
}

impl Providers {
    /// Whether the list has no products.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What the operator should know about this choice before the first start.
    pub fn note(&self) -> Option<&'static str> {
        self.0.contains(&&BARCODE).then_some(
            "WeChat Pay enables API v3 barcodes only on request. Without them, add \
             wechatpay:code-v2 to --provider (docs/providers/wechatpay-v2.md)",
        )
    }

    /// Whether a product needs `[notices]`.
    pub fn need_callbacks(&self) -> bool {
        self.0.iter().any(|product| product.needs_callbacks())
    }

    /// `[[channels]]`, numbered from `first`, and a route for each method that they take.
    pub(super) fn tables(&self, first: u16) -> String {
        let numbered = || (first..).zip(self.0.iter().copied());
        let channels = numbered().map(|(id, product)| channel(id, product));
        let routes = Method::ALL.iter().map(|method| {
            let serving = numbered().filter(|(_, product)| self.serves(product, *method));
            let all = Vec::from_iter(serving.clone().map(|it| it.0));
            let web = Vec::from_iter(serving.filter(|it| it.1.serves_checkout()).map(|it| it.0));
            let off_web = if all == web { String::new() } else { route(*method, OFF_WEB, &all) };
            off_web + &route(*method, "", &web)
        });
        let ids = Vec::from_iter(numbered().filter(|it| it.1.is_recurring()).map(|it| it.0));
        let recurring = route(Method::Wallet, "scenes = [\"RECURRING\"]\n", &ids);
        channels.chain([recurring]).chain(routes).collect()
    }

    /// If two products of a provider take a method, cards and barcodes are charged directly, and
    /// the other methods get an offer.
    fn serves(&self, product: &Product, method: Method) -> bool {
        let candidates =
            self.0.iter().filter(|it| it.kind == product.kind && it.methods.contains(&method));
        let wants_offer = !matches!(method, Method::Card | Method::Micropay);
        !product.is_recurring()
            && product.methods.contains(&method)
            && (candidates.count() == 1 || product.contract.rules.offers == wants_offer)
    }

    /// Whether the list has this provider, and the cluster can store its merchants' keys.
    pub fn stores_keys_of(&self, kind: &str) -> bool {
        self.0.iter().any(|it| it.kind == kind) && !stored::fields(kind).is_empty()
    }

    /// One keys file for each provider. Those of `no_account` get no placeholder account.
    pub(super) fn templates(&self, no_account: &[String]) -> Vec<NewFile> {
        let by_kind: BTreeMap<_, _> = self.0.iter().map(|it| (it.kind, it.provider())).collect();
        let files = by_kind.into_iter().map(|(kind, provider)| {
            let text = match provider {
                Some(provider) if kind == BARCODE.kind => {
                    self.wechat_keys(provider.setup.keys_file)
                }
                Some(provider) => provider.setup.keys_file.to_owned(),
                None => CARD_PROFILE.replacen("12345678", PLACEHOLDER, 1),
            };
            let has_account = no_account.iter().all(|it| it != kind);
            let text = if has_account { text } else { without_accounts(&text) };
            NewFile::private(format!("channels/{kind}.toml"), text)
        });
        files.collect()
    }

    /// Adapts WeChat Pay's template, with one account for each kind that has a channel.
    fn wechat_keys(&self, template: &str) -> String {
        let mainland = match self.0.iter().any(|it| it.needs_v2_key()) {
            true => with_v2_keys(template),
            false => template.to_owned(),
        };
        let has = |is_global| {
            self.0.iter().any(|it| it.kind == BARCODE.kind && it.is_global() == is_global)
        };
        let Some((shared, account)) = mainland.split_once("\n[[accounts]]").filter(|_| has(true))
        else {
            return mainland;
        };
        let account = if has(false) { format!("\n[[accounts]]{account}") } else { String::new() };
        format!("{shared}{GLOBAL_KEYS}{account}")
    }
}

/// Comments out a template's accounts and their `appid`, which remain as examples.
fn without_accounts(template: &str) -> String {
    let mut is_account = false;
    let lines = template.split_inclusive('\n').flat_map(|line| {
        is_account |= line.starts_with("[[accounts]]");
        let is_unused = is_account && !line.starts_with(['#', '\n']) || line.starts_with("appid");
        [if is_unused { "# " } else { "" }, line]
    });
    lines.collect()
}

fn with_v2_keys(template: &str) -> String {
    template
        .replace(r#"# server_ip = "203.0.113.7""#, r#"server_ip = "FILL_IN"      "#)
        .replace(r#"# api_v2_key = "apiv2.key""#, r#"api_v2_key = "apiv2.key"  "#)
}

/// Returns a rule with further lines of conditions, or nothing if it would have no channel.
fn route(method: Method, conditions: &str, ids: &[u16]) -> String {
    let name = method.name();
    match ids {
        [] => String::new(),
        _ => format!("\n[[routes]]\nmethods = [\"{name}\"]\n{conditions}channels = {ids:?}\n"),
    }
}

fn channel(id: u16, product: &Product) -> String {
    let Product { kind, name, .. } = product;
    let entry = match product.provider() {
        _ if product.is_global() => GLOBAL_ENTRY,
        Some(provider) => provider.setup.entry,
        None => CARD_ENTRY,
    };
    format!(
        r#"
[[channels]]
number = {id:<27}# channel ID: never reuse it for another provider
name = "{kind}-{name}"
kind = "{kind}"
product = "{name}"
keys = "channels/{kind}.toml"
{entry}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_channels_are_opt_in_and_get_an_account_of_their_kind() {
        for (list, channels, accounts) in [
            ("wechatpay", 0, 1),
            ("wechatpay:global", 2, 1),
            ("wechatpay,wechatpay:global-code", 1, 2),
        ] {
            let providers: Providers = list.parse().unwrap();
            assert_eq!(providers.tables(1).matches("https://apihk.").count(), channels, "{list}");
            let keys = providers.wechat_keys(crate::channel::wechatpay::PROVIDER.setup.keys_file);
            let keys: toml::Table = keys.parse().unwrap();
            let entries = keys["accounts"].as_array().unwrap();
            assert_eq!(
                (entries.len(), entries[0].get("global").is_some()),
                (accounts, channels > 0)
            );
        }
    }

    #[test]
    fn qfpay_gets_no_orders_from_the_web() {
        let tables = "alipay,qfpay".parse::<Providers>().unwrap().tables(1);
        let routes = tables.split("[[routes]]\n");
        let orders = routes.filter_map(|it| it.strip_prefix("methods = [\"QR_CODE\"]"));
        let off_web = format!("{OFF_WEB}channels = [2, 4]");
        assert_eq!(Vec::from_iter(orders.map(str::trim)), [off_web.as_str(), "channels = [2]"]);
    }

    #[test]
    fn agreements_are_opt_in_and_get_only_recurring_charges() {
        let wallet_routes = |providers: &str| {
            let tables = providers.parse::<Providers>().unwrap().tables(1);
            let routes = tables.split("[[routes]]\n");
            let wallets = routes.filter_map(|it| it.strip_prefix("methods = [\"WALLET\"]"));
            Vec::from_iter(wallets.map(|it| it.trim().to_owned()))
        };
        assert_eq!(wallet_routes("alipay"), ["channels = [2]"]);
        let recurring = "scenes = [\"RECURRING\"]\nchannels = [3]";
        assert_eq!(wallet_routes("alipay,alipay:agreement"), [recurring, "channels = [2]"]);
        assert_eq!(wallet_routes("wechatpay"), ["channels = [2]"]);
        assert_eq!(
            wallet_routes("wechatpay,wechatpay:sign,wechatpay:agreement,alipay:agreement"),
            ["scenes = [\"RECURRING\"]\nchannels = [4, 5]", "channels = [2, 3]"]
        );
    }
}
