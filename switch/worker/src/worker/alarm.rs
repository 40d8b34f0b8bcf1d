//! Logs an alarm with its payment, the amounts, and the command that explains the payment.

use std::path::Path;

use tracing::error;

use crate::engine::Engine;
use crate::engine::output::{Alarm, AlarmKind};
use crate::metrics::alarms;

/// Logs the alarm for operators. `config` is the path of the site's configuration.
pub(super) fn log_alarm(alarm: &Alarm, engine: &Engine, config: &Path) {
    let key = engine.order_key(alarm.sequence);
    let order = key.and_then(|(mch_id, order_id)| engine.order_view(mch_id, order_id));
    let command = key.map(|(mch_id, order_id)| {
        let (mch_id, order_id) = (mch_id.as_str(), order_id.as_str());
        match alarm.kind {
            AlarmKind::EventsGivenUp => format!("events --mch={}", shell_quote(mch_id)),
            // Either ID may start with a dash, like an option.
            _ => format!("explain -- {} {}", shell_quote(mch_id), shell_quote(order_id)),
        }
    });
    let config = shell_quote(&config.to_string_lossy());
    let then = command.map(|command| format!("payswitch admin --config {config} {command}"));
    error!(
        kind = ?alarm.kind,
        shard = engine.shard(),
        sequence = alarm.sequence,
        ordinal = alarm.ordinal,
        mch_id = key.map(|(mch_id, _)| display(mch_id)),
        out_trade_no = key.map(|(_, order_id)| display(order_id)),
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

fn shell_quote(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./,:+@%=".contains(&byte);
    match text.bytes().all(plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
