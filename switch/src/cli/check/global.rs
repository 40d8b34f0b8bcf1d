//! Warns of global WeChat Pay channels that cannot tell when a refund does not exist.

use crate::channel::wechatpay::lacks_refund_not_found;
use crate::config::Config;
use crate::link::https::accounts;

pub(super) fn warnings(config: &Config) -> impl Iterator<Item = String> {
    config.channels.iter().filter_map(|channel| {
        let product = channel.product().filter(|it| it.is_global())?;
        lacks_refund_not_found(&*accounts::load(channel, product).ok()?.adapter).then(|| {
            format!(
                "channel {}: {} lacks refund_not_found, so a refund whose repeat is rejected needs \
                 an operator; `payswitch try` prints what to set",
                channel.name,
                channel.keys.display()
            )
        })
    })
}
