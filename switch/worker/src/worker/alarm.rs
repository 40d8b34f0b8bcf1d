//! Logs an alarm with its payment, the amounts, and the command that shows the payment's history.
//! Tested by the system tests, which run that command.

use std::path::Path;

use tracing::error;

use crate::engine::Engine;
use crate::engine::output::{Alarm, AlarmKind};
use crate::metrics::alarms;

/// Logs the alarm for operators. `config` is the path of the site's configuration.
pub(super) fn tell(alarm: &Alarm, engine: &Engine, config: &Path) {
    let names = engine.order_key(alarm.sequence);
    let order = names.and_then(|(mch_id, number)| engine.order_view(mch_id, number));
    let command = names.map(|(mch_id, number)| {
        let (mch_id, number) = (mch_id.as_str(), number.as_str());
        match alarm.kind {
            AlarmKind::EventsGivenUp => format!("events --mch={}", word(mch_id)),
            // Either name may start with a dash, like an option.
            _ => format!("explain -- {} {}", word(mch_id), word(number)),
        }
    });
    let config = word(&config.to_string_lossy());
    let then = command.map(|command| format!("payswitch admin --config {config} {command}"));
    error!(
        kind = ?alarm.kind,
        shard = engine.shard(),
        sequence = alarm.sequence,
        ordinal = alarm.ordinal,
        mch_id = names.map(|(mch_id, _)| display(mch_id)),
        out_trade_no = names.map(|(_, number)| display(number)),
        amount = order.as_ref().map(|order| order.amount),
        charged = order.as_ref().and_then(|order| Some(order.attempts.last()?.charged)),
        refunded = order.as_ref().map(|order| order.refunded),
        reserved = order.as_ref().map(|order| order.reserved),
        currency = order.as_ref().map(|order| display(order.currency)),
        then,
        "{}",
        alarms::Alarm::from(alarm.kind).row().sentence
    );
}

/// Quotes `text` for a shell, if necessary.
fn word(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./,:+@%=".contains(&byte);
    match text.bytes().all(plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
