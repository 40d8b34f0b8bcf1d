//! Adapters for payment services: they build and sign requests, and interpret answers.
//!
//! Pure: keys, time and nonces are arguments. An adapter uses no socket, clock, file or random
//! source, and sees only the current request of a payment. Each service has a folder, tested
//! against vectors from third-party programs.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod account_call;
mod adapter;
pub mod alipay;
pub mod bill;
mod evidence;
mod form;
mod forwarded;
pub mod http;
pub mod iso8583;
pub mod keys;
mod keys_file;
mod message;
mod notice;
pub mod redact;
pub mod setup;
pub mod stored;
pub mod text_file;
pub mod unionpay;
pub mod wechatpay;
mod xml;

pub use account_call::AccountCall;
pub use adapter::{Adapter, Call, Remark, Unproven};
pub use keys_file::{AccountCertificate, Digests, FileError, Files, KeysFile, Loaded};
pub use message::*;
pub use notice::{Notice, NoticeReply, operation, order_id_in, spelled};
pub use switch_contract::Contract;

use protocol::code::Method;
use serde::Serialize;
use switch_contract::ACCOUNT_MAX;
use switch_contract::payer::PayerDetails;

/// Every payment service that is reached over HTTP. The configuration, the console, the checkout
/// and reconciliation all read this table.
pub const SERVICES: &[&Service] =
    &[&wechatpay::SERVICE, &alipay::SERVICE, &http::SERVICE, &unionpay::SERVICE];

/// All that the switch knows of a kind of payment service. Each adapter's folder exports one.
pub struct Service {
    /// `kind` of a `[[channels]]` entry.
    pub kind: &'static str,
    /// How people know it; `None` if it is no particular provider.
    pub brand: Option<Brand>,
    /// The layout of its daily bills, if it has any.
    pub bill: Option<&'static bill::Layout>,
    /// Its ways to charge.
    pub products: &'static [&'static Product],
    /// Its templates for `payswitch init`.
    pub setup: setup::Setup,
    /// Whether a text names an account. The part before the first `/` names its keys.
    pub is_account: fn(&str) -> bool,
    /// Whether the account that a notice names (the first argument) is this account.
    pub is_same_account: fn(&str, &str) -> bool,
    /// Reads a keys file. An error means that no account can be used.
    pub load: fn(&'static Product, &KeysFile<'_>) -> Result<Loaded, FileError>,
    /// Writes the reply to a notice: its acknowledgement, or a refusal with this status and reason.
    pub notice_reply: fn(Result<(), (u16, &str)>) -> NoticeReply,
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
    /// An SVG path in a square of 24 units; `None`: a bank card.
    pub icon: Option<&'static str>,
    /// Whether it can close an order that nobody has scanned, so the payer can change wallets.
    pub closes_unscanned: bool,
}

/// One way to charge at a payment service, selected by `kind` and `product` of a `[[channels]]`
/// entry.
#[derive(Debug)]
pub struct Product {
    /// `kind` of the entry.
    pub kind: &'static str,
    /// `product` of the entry.
    pub name: &'static str,
    /// The guarantees that the switch may rely on.
    pub contract: Contract,
    /// The methods that it takes.
    pub methods: &'static [Method],
    /// The currencies that it takes; empty: all.
    pub currencies: &'static [&'static str],
    /// Whose app the payer needs, unless the configuration says otherwise.
    pub wallet: Option<&'static str>,
    /// How the payers' codes begin, unless the configuration says otherwise; empty: anyhow.
    pub payer_prefixes: &'static [&'static str],
    /// Whether it can charge this payer; the error names the request's field at fault. It runs
    /// for every payment, and must not allocate.
    pub fits: fn(&PayerDetails<'_>) -> Result<(), &'static str>,
}

impl PartialEq for Product {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, self.name) == (other.kind, other.name)
    }
}

impl Product {
    /// The service that it belongs to; `None` for cards, which do not travel over HTTP.
    pub fn service(&self) -> Option<&'static Service> {
        service(self.kind)
    }

    /// Whether its channels need a listener for callbacks.
    pub fn needs_callbacks(&self) -> bool {
        self.contract.rules.offers || self.contract.defers_outcomes
    }

    /// Whether it takes this currency.
    pub fn takes_currency(&self, currency: &str) -> bool {
        self.currencies.is_empty() || self.currencies.contains(&currency)
    }
}

/// The service of this kind.
pub fn service(kind: &str) -> Option<&'static Service> {
    SERVICES.iter().copied().find(|service| service.kind == kind)
}

/// Every service that has a brand, with its `kind`.
pub fn brands() -> impl Iterator<Item = (&'static str, &'static Brand)> {
    SERVICES.iter().filter_map(|service| Some((service.kind, service.brand.as_ref()?)))
}

/// Every product of every service.
pub fn products() -> impl Iterator<Item = &'static Product> {
    SERVICES.iter().flat_map(|service| service.products).copied().chain([&iso8583::PURCHASE])
}

/// The products of one kind.
pub fn products_of(kind: &str) -> impl Iterator<Item = &'static Product> {
    products().filter(move |product| product.kind == kind)
}

/// Every `kind` at which merchants have accounts.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    SERVICES.iter().map(|service| service.kind).chain([iso8583::KIND])
}

/// The product that a `[[channels]]` entry names.
pub fn product(kind: &str, name: &str) -> Option<&'static Product> {
    products_of(kind).find(|product| product.name == name)
}

/// Whether a text names an account at this kind of service.
pub fn is_account(kind: &str, account: &str) -> bool {
    if kind == iso8583::KIND {
        return iso8583::is_account(account);
    }
    account.len() <= ACCOUNT_MAX && service(kind).is_some_and(|it| (it.is_account)(account))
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

    /// The checkout finds a route's wallet by `kind`, and reconciliation a bill.
    #[test]
    fn a_service_uses_its_own_kind_throughout() {
        for Service { kind, brand, bill, products, .. } in SERVICES {
            let wallet = brand.as_ref().and_then(|it| it.wallet.as_ref()).map(|_| *kind);
            assert!(products.iter().all(|it| (it.kind, it.wallet) == (*kind, wallet)), "{kind}");
            assert!(bill.is_none_or(|layout| layout.kind == *kind), "{kind}");
        }
    }
}
