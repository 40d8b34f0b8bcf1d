//! The options that select records. Values stay text, which the books parse as query parameters.

use crate::cli::{Exit, Failure};
use clap::Args;

/// A query's parameters, as names and values.
pub(in crate::cli) type Pairs = Vec<(String, String)>;

#[derive(Args, Debug)]
#[command(next_help_heading = "Filters (all must match)")]
pub(super) struct FilterArgs {
    /// The merchant.
    #[arg(long)]
    mch: Option<String>,
    /// The first day or time: 2026-12-17, yesterday, "2026-12-17 14:30", RFC 3339. Default: seven
    /// days, or all days when an ID is given.
    #[arg(long, value_name = "WHEN")]
    from: Option<String>,
    /// The last day (inclusive) or time (exclusive).
    #[arg(long, value_name = "WHEN")]
    to: Option<String>,
    /// One day or one month: today, 2026-12-17, 2026-12.
    #[arg(long, conflicts_with_all = ["from", "to"])]
    day: Option<String>,
    /// The time zone, such as +08:00. Default: the merchant's, else books.utc_offset; UTC with
    /// --dir.
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<String>,
    /// payment, refund, reversal or orphan.
    #[arg(long)]
    kind: Option<String>,
    /// PAID, FAILED, CLOSED, SUCCESS; or open, for what is not final.
    #[arg(long)]
    state: Option<String>,
    /// Such as CNY.
    #[arg(long)]
    currency: Option<String>,
    /// The minimum amount requested or authorised, in minor units: 1250 is 12.50 CNY.
    #[arg(long, value_name = "MINOR")]
    amount_min: Option<String>,
    /// The maximum amount requested or authorised, in minor units.
    #[arg(long, value_name = "MINOR")]
    amount_max: Option<String>,
    /// The minimum amount paid, captured or refunded, in minor units.
    #[arg(long, value_name = "MINOR")]
    moved_min: Option<String>,
    /// The maximum amount paid, captured or refunded, in minor units.
    #[arg(long, value_name = "MINOR")]
    moved_max: Option<String>,
    /// The exact amount requested or authorised, in major units of any currency, such as 12.50.
    #[arg(long, value_name = "MAJOR")]
    amount_decimal: Option<String>,
    /// The exact amount paid, captured or refunded, in major units of any currency.
    #[arg(long, value_name = "MAJOR")]
    moved_decimal: Option<String>,
    /// Channel ID.
    #[arg(long, value_name = "NUMBER")]
    channel: Option<String>,
    /// The account at the provider. A partner's covers its sub-merchants.
    #[arg(long)]
    account: Option<String>,
    /// Such as WALLET or QR_CODE.
    #[arg(long)]
    method: Option<String>,
    /// Such as POS, or RECURRING for renewals and their refunds.
    #[arg(long)]
    scene: Option<String>,
    /// Order ID.
    #[arg(long, value_name = "NUMBER")]
    out_trade_no: Option<String>,
    /// Refund ID.
    #[arg(long, value_name = "NUMBER")]
    out_refund_no: Option<String>,
    /// payswitch's transaction ID.
    #[arg(long, value_name = "NUMBER")]
    transaction_id: Option<String>,
    /// The provider's transaction ID, or the ID sent to the provider.
    #[arg(long = "ref", value_name = "NUMBER")]
    reference: Option<String>,
    /// Any of these IDs, or a payment link's.
    #[arg(long)]
    number: Option<String>,
    /// The last digits of payswitch's or the provider's transaction ID.
    #[arg(long, value_name = "DIGITS")]
    id_suffix: Option<String>,
    /// A tag and its value. May be given several times.
    #[arg(long, value_name = "NAME=VALUE", value_parser = tag)]
    tag: Vec<(String, String)>,
}

impl FilterArgs {
    pub(super) fn pairs(self) -> Pairs {
        let named = [
            ("mch", self.mch),
            ("from", self.from),
            ("to", self.to),
            ("day", self.day),
            ("utc_offset", self.utc_offset),
            ("kind", self.kind),
            ("state", self.state),
            ("currency", self.currency),
            ("amount_min", self.amount_min),
            ("amount_max", self.amount_max),
            ("moved_min", self.moved_min),
            ("moved_max", self.moved_max),
            ("amount_decimal", self.amount_decimal),
            ("moved_decimal", self.moved_decimal),
            ("channel", self.channel),
            ("account", self.account),
            ("method", self.method),
            ("scene", self.scene),
            ("out_trade_no", self.out_trade_no),
            ("out_refund_no", self.out_refund_no),
            ("transaction_id", self.transaction_id),
            ("ref", self.reference),
            ("number", self.number),
            ("id_suffix", self.id_suffix),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name.into(), value?)));
        named.chain(self.tag).collect()
    }
}

fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as store=12")?;
    Ok((format!("tag.{name}"), value.into()))
}

/// Converts a query error into a usage error that names the option instead of the parameter.
pub(super) fn option_error(message: &str) -> Failure {
    let option = match message.split_once(": ") {
        Some((name, cause)) if name.starts_with("tag.") => format!("--tag {}: {cause}", &name[4..]),
        Some((name, cause)) if !name.contains(' ') => {
            format!("--{}: {cause}", name.replace('_', "-"))
        }
        _ => message.into(),
    };
    Failure::new(Exit::Usage, option)
}
