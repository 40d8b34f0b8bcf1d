//! Names the wallet through which a record was paid.
//!
//! The files store only the channel ID, which is never reused. A query therefore takes the names
//! from the site's configuration, and old records get them too.

use crate::BookRecord;
use protocol::code::Method;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// A wallet, or the class of payments for which none is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// The value of `provider` in reports, such as `alipay`.
    pub id: Arc<str>,
    /// Its name in English and in Simplified Chinese.
    pub names: [String; 2],
}

static CARD: LazyLock<Provider> = LazyLock::new(|| Provider::new("card", ["Bank card", "银行卡"]));
static OTHER: LazyLock<Provider> = LazyLock::new(|| Provider::new("other", ["Other", "其他"]));
static UNKNOWN: LazyLock<Provider> =
    LazyLock::new(|| Provider::new("unknown", ["Unknown", "未知"]));

impl Provider {
    /// A wallet with its English and Chinese names.
    pub fn new(id: &str, names: [&str; 2]) -> Self {
        Self { id: id.into(), names: names.map(String::from) }
    }

    /// The provider of a channel that takes only bank cards.
    pub fn card() -> Self {
        CARD.clone()
    }

    /// The provider of a channel that serves several wallets, or none.
    pub fn other() -> Self {
        OTHER.clone()
    }

    /// Whether it tells how the payer paid.
    pub fn is_specific(&self) -> bool {
        self.id != OTHER.id && self.id != UNKNOWN.id
    }
}

/// The provider of each configured channel. The default is for books without a configuration, and
/// names nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Providers(Option<Arc<BTreeMap<u16, Provider>>>);

impl FromIterator<(u16, Provider)> for Providers {
    fn from_iter<T: IntoIterator<Item = (u16, Provider)>>(channels: T) -> Self {
        Self(Some(Arc::new(channels.into_iter().collect())))
    }
}

impl Providers {
    /// Whether a configuration was available.
    pub fn are_known(&self) -> bool {
        self.0.is_some()
    }

    /// Returns a channel's provider, which is `unknown` if the channel is no longer configured.
    pub(crate) fn of_channel(&self, channel: u16) -> Option<&Provider> {
        Some(self.0.as_ref()?.get(&channel).unwrap_or(&UNKNOWN))
    }

    /// Returns the provider of a record with this channel and method. A card payment is `card`
    /// unless its channel names a wallet.
    pub fn of(&self, channel: Option<u16>, method: Method) -> Option<&Provider> {
        let provider = self.of_channel(channel?)?;
        Some(if method == Method::Card && !provider.is_specific() { &CARD } else { provider })
    }

    /// Sets the records' `provider`.
    pub fn name(&self, records: &mut [BookRecord]) {
        for record in records {
            record.provider = self.of(record.channel, record.method).map(|it| it.id.clone());
        }
    }
}
