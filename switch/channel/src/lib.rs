//! Adapters for payment providers: they build and sign requests, and interpret responses.
//!
//! Adapters are pure: keys, time and nonces are arguments. They use no socket, clock, file or
//! random source, and see only the current request of a payment. Each provider has a folder, tested
//! against vectors from third-party programs.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
// Printing blocks if nobody reads the output, so a running site logs through `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod account_call;
mod adapter;
pub mod agreement;
pub mod alipay;
pub mod bill;
mod callback;
mod evidence;
mod form;
mod forwarded;
pub mod http;
pub mod iso8583;
pub mod keys;
mod keys_file;
mod message;
pub mod percent;
pub mod qfpay;
pub mod redact;
pub mod setup;
pub mod signing;
pub mod stored;
pub mod text_file;
pub mod unionpay;
pub mod wechatpay;
mod xml;

pub use account_call::AccountCall;
pub use adapter::{Adapter, Call, ProbeError, Remark};
pub use callback::{Callback, CallbackReply, decode_operation, encode_operation, order_id_in};
pub use keys_file::{AccountCertificate, Digests, FileError, Files, KeysFile, Loaded};
pub use message::*;
pub use switch_contract::{Contract, advice};

use protocol::code::Method;
use serde::Serialize;
use switch_contract::payer::PayerDetails;
use switch_contract::{ACCOUNT_MAX, SaleCheck};

/// Every provider that is reached over HTTP. The configuration, the console, the checkout and
/// reconciliation all read this table.
pub const PROVIDERS: &[&Provider] = &[
    &wechatpay::PROVIDER,
    &alipay::PROVIDER,
    &http::PROVIDER,
    &unionpay::PROVIDER,
    &qfpay::PROVIDER,
];

/// The static description of a provider. Each adapter's folder exports one.
pub struct Provider {
    /// The `kind` of a `[[channels]]` entry.
    pub kind: &'static str,
    /// How pages present the provider, or `None` if the adapter is generic.
    pub brand: Option<Brand>,
    /// The layout of its daily bills, if it has any.
    pub bill: Option<&'static bill::Layout>,
    /// The products that it offers.
    pub products: &'static [&'static Product],
    /// Its templates for `payswitch init`.
    pub setup: setup::Setup,
    /// Whether a text is a valid account ID. The part before the first `/` selects its keys.
    pub is_account: fn(&str) -> bool,
    /// Whether the account in a callback (the first argument) matches the second argument.
    pub is_same_account: fn(&str, &str) -> bool,
    /// Reads a keys file. An error means that no account can be used.
    pub load: fn(&'static Product, &KeysFile<'_>) -> Result<Loaded, FileError>,
    /// Builds the reply to a callback: an acknowledgement, or a rejection with status and reason.
    pub callback_reply: fn(Result<(), (u16, &str)>) -> CallbackReply,
}

/// What the pages show of a provider. Each text is in English and in Simplified Chinese.
#[derive(Serialize)]
pub struct Brand {
    /// Its name for staff.
    pub name: [&'static str; 2],
    /// The format of an account.
    pub account_hint: [&'static str; 2],
    /// Set if payers pay with its app.
    pub wallet: Option<Wallet>,
}

/// A wallet on the checkout page.
#[derive(Serialize)]
pub struct Wallet {
    /// Its name on the button.
    pub name: [&'static str; 2],
    /// The app that scans its codes.
    pub app: [&'static str; 2],
    /// A CSS colour, on which white text is legible.
    #[serde(skip)]
    pub colour: &'static str,
    /// An SVG path in a square of 24 units, or `None` to show a bank card.
    pub icon: Option<&'static str>,
    /// Whether it can close an order that nobody has scanned, so the payer can change wallets.
    pub closes_unscanned: bool,
}

/// A provider's payment product, selected by `kind` and `product` of a `[[channels]]` entry.
#[derive(Debug)]
pub struct Product {
    /// The entry's `kind`.
    pub kind: &'static str,
    /// The entry's `product`.
    pub name: &'static str,
    /// The guarantees that the switch may rely on.
    pub contract: Contract,
    /// The accepted payment methods.
    pub methods: &'static [Method],
    /// The accepted currencies, or empty if all are accepted.
    pub currencies: &'static [&'static str],
    /// The wallet that the payer needs, unless the configuration overrides it.
    pub wallet: Option<&'static str>,
    /// The default prefixes of payers' barcodes, or empty if any barcode is accepted.
    pub payer_prefixes: &'static [&'static str],
    /// Checks that the product can charge this payer, or returns the request's field at fault. It
    /// runs for every payment, and must not allocate.
    pub check_payer: fn(&PayerDetails<'_>) -> Result<(), &'static str>,
}

impl PartialEq for Product {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, self.name) == (other.kind, other.name)
    }
}

impl Product {
    /// Returns the product's provider, or `None` for cards, which do not use HTTP.
    pub fn provider(&self) -> Option<&'static Provider> {
        provider(self.kind)
    }

    /// Whether its channels need a listener for callbacks.
    pub fn needs_callbacks(&self) -> bool {
        self.contract.rules.offers || self.contract.defers_outcomes || self.delays_charges()
    }

    /// Builds the reply to a callback, if its format differs from [`Provider::callback_reply`].
    pub fn callback_reply(&self, outcome: Result<(), (u16, &str)>) -> Option<CallbackReply> {
        wechatpay::recurring::has_contracts(self).then(|| wechatpay::v2_callback_reply(outcome))
    }

    /// Whether the provider may execute a charge long after it has accepted it.
    pub fn delays_charges(&self) -> bool {
        self.contract.rules.executes_within_us > 0
    }

    /// Whether it takes only charges under an agreement that the payer has signed.
    pub fn is_recurring(&self) -> bool {
        [&alipay::AGREEMENT, &wechatpay::AGREEMENT].contains(&self)
    }

    /// Whether its accounts need WeChat Pay's API v2 key.
    pub fn needs_v2_key(&self) -> bool {
        [&wechatpay::BARCODE_V2, &wechatpay::AGREEMENT, &wechatpay::SIGN_ORDER].contains(&self)
    }

    /// Whether it is a product of WeChat Pay's global API, which serves only global accounts.
    pub fn is_global(&self) -> bool {
        [&wechatpay::GLOBAL_BARCODE, &wechatpay::GLOBAL_ORDER].contains(&self)
    }

    /// Whether payment links and collection codes may use its offers. QFPay's shortest order would
    /// outlive their tries. They have the scene WEB, so no route for that may name such a product.
    pub fn serves_checkout(&self) -> bool {
        *self != qfpay::ORDER
    }

    /// Returns the product's check of a payment's currency and shop, if it has one.
    pub fn sale_check(&self) -> Option<SaleCheck> {
        self.is_global().then_some(wechatpay::check_sale)
    }

    /// Whether the product accepts this currency.
    pub fn accepts_currency(&self, currency: &str) -> bool {
        self.currencies.is_empty() || self.currencies.contains(&currency)
    }
}

/// Returns the provider of this kind.
pub fn provider(kind: &str) -> Option<&'static Provider> {
    PROVIDERS.iter().copied().find(|provider| provider.kind == kind)
}

/// Returns the `kind` and brand of every provider that has a brand.
pub fn brands() -> impl Iterator<Item = (&'static str, &'static Brand)> {
    PROVIDERS.iter().filter_map(|provider| Some((provider.kind, provider.brand.as_ref()?)))
}

/// Returns every product of every provider.
pub fn products() -> impl Iterator<Item = &'static Product> {
    PROVIDERS.iter().flat_map(|provider| provider.products).copied().chain([&iso8583::PURCHASE])
}

/// The products of one kind.
pub fn products_of(kind: &str) -> impl Iterator<Item = &'static Product> {
    products().filter(move |product| product.kind == kind)
}

/// Every `kind` at which merchants have accounts.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    PROVIDERS.iter().map(|provider| provider.kind).chain([iso8583::KIND])
}

/// The product that a `[[channels]]` entry names.
pub fn product(kind: &str, name: &str) -> Option<&'static Product> {
    products_of(kind).find(|product| product.name == name)
}

/// Whether a text is a valid account ID at this kind of provider.
pub fn is_account(kind: &str, account: &str) -> bool {
    if kind == iso8583::KIND {
        return iso8583::is_account(account);
    }
    account.len() <= ACCOUNT_MAX && provider(kind).is_some_and(|it| (it.is_account)(account))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn products_are_found_by_their_names() {
        for known in products() {
            assert_eq!(product(known.kind, known.name), Some(known));
            assert!(kinds().any(|kind| kind == known.kind));
        }
        assert_eq!(product("wechatpay", "refund"), None);
        assert_eq!(product("native", "code"), None);
    }

    /// The checkout finds a route's wallet by `kind`, and reconciliation finds a bill by it.
    #[test]
    fn a_provider_uses_its_own_kind_throughout() {
        for Provider { kind, brand, bill, products, .. } in PROVIDERS {
            let wallet = brand.as_ref().and_then(|it| it.wallet.as_ref()).map(|_| *kind);
            assert!(products.iter().all(|it| (it.kind, it.wallet) == (*kind, wallet)), "{kind}");
            assert!(bill.is_none_or(|layout| layout.kind == *kind), "{kind}");
        }
    }
}
