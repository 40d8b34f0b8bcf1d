//! A merchant's option to keep a wallet's H5 (mobile browser) payments off its checkout page.

use super::{Change, Kind, Settings};
use protocol::message::WithoutH5;

/// The setting's name is this prefix plus the wallet. It exists while H5 is off.
const PREFIX: &str = "h5.";

impl Change {
    /// Turns a wallet's H5 payments on or off.
    pub fn h5(wallet: &str, is_on: bool) -> Self {
        let name = format!("{PREFIX}{wallet}");
        match is_on {
            true => Self::remove(Kind::Policy, &name),
            false => Self::set(Kind::Policy, &name, "off", b""),
        }
    }
}

impl Settings {
    /// The wallets whose H5 payments are off.
    pub fn without_h5(&self) -> WithoutH5 {
        WithoutH5::matching(|wallet| {
            self.of(Kind::Policy).any(|it| it.name.strip_prefix(PREFIX) == Some(wallet))
        })
    }
}
