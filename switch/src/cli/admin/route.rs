//! `payswitch admin route`: where a payment would go, and why.

use super::limit::minor_units;
use super::show::{Screen, table};
use crate::admin::api::{Route, RouteChannel, RouteRequest};
use crate::admin::client::Client;
use crate::cli::Failure;
use clap::Args;
use std::io::Write;
use std::net::IpAddr;

#[derive(Args, Debug)]
pub(super) struct RouteArgs {
    /// Merchant.
    #[arg(long, value_name = "MCH")]
    merchant: String,
    /// WALLET, CARD, BANK, MICROPAY or QR_CODE.
    #[arg(long)]
    method: String,
    /// POS, WEB, APP, UNATTENDED or RECURRING.
    #[arg(long)]
    scene: String,
    /// Minor units.
    #[arg(long, value_parser = minor_units)]
    amount: i64,
    /// ISO 4217 code.
    #[arg(long, value_name = "CODE")]
    currency: String,
    /// Prefix of the payer's barcode or token.
    #[arg(long, value_name = "PREFIX")]
    payer: Option<String>,
    /// The payment's tag `wallets`, for example alipay,unionpay or -wechatpay.
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true)]
    wallets: Option<String>,
    /// The payer's IP address.
    #[arg(long, value_name = "ADDRESS")]
    client_ip: Option<IpAddr>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: RouteArgs,
) -> Result<(), Failure> {
    let request = RouteRequest {
        mch: args.merchant,
        method: args.method,
        scene: args.scene,
        amount: args.amount,
        currency: args.currency,
        payer: args.payer.unwrap_or_default(),
        wallets: args.wallets.unwrap_or_default(),
        client_ip: args.client_ip,
    };
    screen.show(&client.post("/v1/route", &request)?, text)
}

fn text(route: &Route) -> String {
    let rule = route.rule.map_or("default_route".to_owned(), |at| format!("routes[{at}]"));
    let rows: Vec<_> = route.channels.iter().map(row).collect();
    let channels = table(&["channel", "name", "wallet", "percent", "why"], &rows);
    let rejected = match (&route.rejected, &route.field) {
        (None, _) => String::new(),
        (Some(code), None) => format!("rejected: {code}\n"),
        (Some(code), Some(field)) => format!("rejected: {code}, field {field}\n"),
    };
    let needs_payer = route.channels.iter().any(|it| it.field.as_deref() == Some("payer_token"));
    let hint = if needs_payer { "Specify a valid payer_token with --payer.\n" } else { "" };
    format!("{rule} of site {}\n{channels}{rejected}{hint}", route.site)
}

fn row(channel: &RouteChannel) -> Vec<String> {
    let why = match (&channel.why, &channel.field) {
        (Some(why), Some(field)) => format!("{why}: {field}"),
        (Some(why), None) => {
            channel.breaker.as_ref().map_or(why.clone(), |it| format!("{why}: {it}"))
        }
        (None, _) if channel.share == 0.0 => "standby".to_owned(),
        (None, _) => String::new(),
    };
    let wallet = channel.wallet.clone().unwrap_or_else(|| "-".to_owned());
    let percent = format!("{:.1}", 100.0 * channel.share);
    vec![channel.number.to_string(), channel.name.clone(), wallet, percent, why]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_payer_token_names_its_flag() {
        let channel = RouteChannel { field: Some("payer_token".into()), ..Default::default() };
        assert!(text(&Route { channels: vec![channel], ..Default::default() }).contains("--payer"));
        assert!(!text(&Route::default()).contains("--payer"));
    }
}
