//! Whether a merchant uses profit sharing at Alipay. From format level 12.
//!
//! Channels serve all merchants. A merchant that has receivers only at WeChat Pay must not have its
//! money frozen at Alipay, where it could not share it. A *receiver* is a party that gets a share.

use super::{Change, Kind, Settings};

/// The setting exists while the merchant uses profit sharing at Alipay.
const NAME: &str = "alipay-sharing";
/// The kind of Alipay's accounts, and the name of a request about its receivers.
pub(crate) const ALIPAY: &str = "alipay";

impl Change {
    /// Allows or stops new frozen payments at Alipay.
    pub fn alipay_sharing(is_on: bool) -> Self {
        match is_on {
            true => Self::set(Kind::Policy, NAME, "on", b""),
            false => Self::remove(Kind::Policy, NAME),
        }
    }
}

impl Settings {
    /// Whether operators have given the merchant receivers at this wallet.
    pub(crate) fn has_receivers_at(&self, wallet: &str) -> bool {
        match wallet {
            ALIPAY => self.shares_at_alipay(),
            _ => self.get(Kind::ReceiverRequest, "").is_some(),
        }
    }

    /// Whether Alipay may freeze the merchant's payments.
    pub fn shares_at_alipay(&self) -> bool {
        self.get(Kind::Policy, NAME).is_some()
    }
}
