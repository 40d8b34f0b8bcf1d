//! Where the page is open, and how each wallet pays there.

use super::visit::Shop;
use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use protocol::code::Method;
use protocol::message::{WalletRoute, WithoutH5};
use serde::Serialize;

pub(super) const WECHATPAY: &str = "wechatpay";
const ALIPAY: &str = "alipay";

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

    /// The merchant's routes that work here.
    pub(super) fn routes(self, shop: &Shop, has_oauth: bool) -> Vec<WalletRoute> {
        let works = |route: &WalletRoute| match (self, route.wallet.as_str(), route.method) {
            (Self::Desktop, _, Method::QrCode) | (Self::Alipay, ALIPAY, Method::QrCode) => true,
            (Self::Phone, wallet, Method::Wallet) if WithoutH5::WALLETS.contains(&wallet) => {
                shop.without_h5.wallets().all(|it| it != wallet)
            }
            // Only JSAPI works inside WeChat, and it needs an openid.
            (Self::WeChat, WECHATPAY, Method::Wallet) => has_oauth,
            _ => false,
        };
        shop.wallets.iter().copied().filter(works).collect()
    }
}
