//! Converts `[[routes]]` and `default_route` into the engine's routing table.

use super::engine::{currency, method};
use super::{ChannelSection, Config, RouteSection};
use crate::channel::wechatpay;
use crate::engine::routing::{AgreementRole, ChannelFilter, RouteRule, Routes};
use crate::risk::Mode;
use books::{Provider, Providers};
use protocol::code::Scene;
use protocol::id::{MchId, ShortText};
use sha2::{Digest, Sha256};

impl Config {
    /// The routing table.
    pub fn routing(&self) -> Routes {
        let rules = self.routes.iter().map(rule).collect();
        let filters = self.channels.iter().map(channel_filter).collect();
        let logs_addresses = self.risk_rules().is_some_and(|it| it.addresses.mode != Mode::Off);
        let logs_card_addresses = self.risk_rules().is_some_and(|it| it.cards.mode != Mode::Off);
        Routes {
            filters,
            logs_addresses,
            logs_card_addresses,
            ..Routes::new(rules, self.default_route.clone())
        }
    }

    /// The wallets that reports name, by channel.
    pub fn report_providers(&self) -> Providers {
        self.channels.iter().map(|it| (it.id, it.report_provider())).collect()
    }

    /// The channels that have `charges_per_second`, with its value.
    pub fn channel_rates(&self) -> Vec<(u16, u32)> {
        self.channels.iter().filter_map(|it| Some((it.id, it.charges_per_second?))).collect()
    }

    /// The channels that routes name, some more than once.
    pub fn routed_channels(&self) -> impl Iterator<Item = u16> {
        self.routes.iter().flat_map(|route| &route.channels).chain(&self.default_route).copied()
    }

    /// 8 hex digits by which operators compare the routes of sites.
    pub fn routes_digest(&self) -> String {
        let mut hash = Sha256::new_with_prefix(format!("{:?}", self.default_route));
        for route in &self.routes {
            // The pattern has no `..`, so that a new key cannot be forgotten.
            let RouteSection {
                methods,
                scenes,
                currencies,
                amount_min,
                amount_max,
                merchants,
                channels,
                weights,
                any_wallet,
            } = route;
            let conditions = (methods, scenes, currencies, amount_min, amount_max, merchants);
            hash.update(format!("{conditions:?}{channels:?}{weights:?}{any_wallet}"));
        }
        data_encoding::HEXLOWER.encode(&hash.finalize()[..4])
    }
}

/// Converts one route. `check` has rejected unknown names, so nothing is dropped here.
impl ChannelSection {
    /// The value of `provider` in reports for this channel.
    pub fn report_name(&self) -> String {
        self.report_provider().id.to_string()
    }

    fn report_provider(&self) -> Provider {
        // `wallet = ""` only lifts a routing rule: the money is still the product's wallet's.
        let named = self.wallet.as_deref().filter(|it| !it.is_empty());
        match named.or(self.product().and_then(|product| product.wallet)) {
            Some(id) => {
                let brand = crate::channel::provider(id).and_then(|it| it.brand.as_ref());
                Provider::new(id, brand.map_or([id; 2], |brand| brand.name))
            }
            None if self.cards.is_some() => Provider::card(),
            None => Provider::other(),
        }
    }
}

pub(super) fn rule(section: &RouteSection) -> RouteRule {
    let merchant = |id: &String| MchId::parse(id.as_bytes()).ok();
    RouteRule {
        methods: section.methods.iter().filter_map(|name| method(name)).collect(),
        scenes: section.scenes.iter().filter_map(|name| scene(name)).collect(),
        currencies: section.currencies.iter().filter_map(|code| currency(code)).collect(),
        amount_min: section.amount_min,
        amount_max: section.amount_max,
        merchants: section.merchants.iter().filter_map(merchant).collect(),
        channels: section.channels.clone(),
        weights: section.weights.clone(),
        any_wallet: section.any_wallet,
    }
}

fn channel_filter(section: &ChannelSection) -> ChannelFilter {
    let product = section.product();
    let wallet = section.wallet.as_deref().or(product.and_then(|product| product.wallet));
    let prefixes = product.map_or(&[][..], |product| product.payer_prefixes);
    let prefixes = || prefixes.iter().map(ToString::to_string).collect();
    let currencies = product.iter().flat_map(|product| product.currencies).copied();
    let card_codes = section.cards.iter().flat_map(|it| it.currencies.keys().map(String::as_str));
    ChannelFilter {
        wallet: wallet.and_then(|it| ShortText::new(it.as_bytes())).filter(|it| !it.is_empty()),
        payer_prefixes: section.payer_prefixes.clone().unwrap_or_else(prefixes),
        methods: product.map_or(&[], |product| product.methods),
        currencies: currencies
            .filter_map(currency)
            .chain(card_codes.filter_map(currency))
            .collect(),
        payer_check: product.map(|product| product.check_payer),
        sale_check: product.and_then(|product| product.sale_check()),
        is_simulated: section.simulated,
        agreement_role: match product {
            Some(it) if *it == wechatpay::SIGN_ORDER => AgreementRole::Signs,
            Some(it) if *it == wechatpay::AGREEMENT => AgreementRole::Charges,
            _ => AgreementRole::None,
        },
    }
}

pub(super) fn scene(name: &str) -> Option<Scene> {
    Scene::ALL.iter().copied().find(|scene| scene.name() == name)
}
