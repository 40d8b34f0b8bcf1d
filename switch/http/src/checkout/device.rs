//! Detects the browser or wallet app that shows the page, and which wallets can pay there.

use super::visit::Shop;
use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use protocol::code::Method;
use protocol::message::{PageApp, WalletRoute, WithoutH5};
use serde::Serialize;

pub(super) const WECHATPAY: &str = "wechatpay";
const ALIPAY: &str = "alipay";
pub(super) const UNIONPAY: &str = "unionpay";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Device {
    Desktop,
    /// A phone's browser.
    Phone,
    WeChat,
    Alipay,
}

impl Device {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let agent = headers.get(USER_AGENT).map(|it| String::from_utf8_lossy(it.as_bytes()));
        match agent.unwrap_or_default() {
            agent if agent.contains("MicroMessenger") => Self::WeChat,
            agent if agent.contains("AlipayClient") => Self::Alipay,
            agent if agent.contains("Mobi") => Self::Phone,
            _ => Self::Desktop,
        }
    }

    /// Returns the merchant's routes that work on this device. `app` identifies WeChat's payers.
    pub(super) fn routes(self, shop: &Shop, app: Option<PageApp>) -> Vec<WalletRoute> {
        let works = |route: &WalletRoute| match (self, route.wallet.as_str(), route.method) {
            (Self::Desktop, _, Method::QrCode) | (Self::Alipay, ALIPAY, Method::QrCode) => true,
            (Self::Phone, wallet, Method::Wallet) if WithoutH5::WALLETS.contains(&wallet) => {
                shop.without_h5.wallets().all(|it| it != wallet)
            }
            // Only JSAPI works inside WeChat, and it needs an openid.
            (Self::WeChat, WECHATPAY, Method::Wallet) => app.is_some(),
            _ => false,
        };
        // WeChat Pay may be up only for an account whose app cannot get the payer's openid.
        let is_up = self != Self::WeChat || app.is_some_and(|it| it.is_up);
        let routes = shop.wallets.iter().copied().filter(works);
        routes.map(|it| WalletRoute { is_up: it.is_up && is_up, ..it }).collect()
    }
}
