//! `payswitch admin merchant`: creates, shows, changes and suspends merchants.

mod code;
mod create;
mod list;
mod portal_link;
mod put;
mod store;
mod token;
mod webhook;

use super::show::{Screen, percent_encode, time};
use super::{Exit, Failure};
use crate::admin::api::{
    Done, H5Request, MerchantEventsRequest, MerchantInUse, NameRequest, SuspendRequest,
};
use crate::admin::client::Client;
use crate::config::merchants::{KindSpec, LimitsSpec};
use crate::engine::merchant::Limits;
use clap::Subcommand;
use std::io::Write;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub(super) enum MerchantCommand {
    /// Create a merchant with its API token, webhook and accounts.
    Create(create::CreateArgs),
    /// A merchant's API tokens.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// A merchant's stores, each with a private page that shows its payments.
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// A merchant's read-only link to its portal.
    #[command(subcommand)]
    PortalLink(portal_link::PortalLinkCommand),
    /// A merchant's collection codes: printed QR codes for all wallets.
    #[command(subcommand)]
    Code(code::CodeCommand),
    /// Set the name that staff and payers see.
    Rename {
        /// Merchant.
        mch: String,
        /// At most 64 characters; "" for none.
        name: String,
    },
    /// Choose whether the hosted checkout offers H5 payments in a phone's browser.
    H5 {
        /// Merchant.
        mch: String,
        /// Turn it off if the merchant has no H5 contract.
        #[arg(value_parser = ["on", "off"])]
        state: String,
        /// Only for this wallet: wechatpay or alipay.
        #[arg(long)]
        wallet: Option<String>,
    },
    /// Choose a merchant's optional events.
    Events {
        /// Merchant.
        mch: String,
        /// Send `refund.success` for refunds at the provider and for chargebacks.
        #[arg(long, value_parser = ["on", "off"], value_name = "STATE")]
        external_refunds: String,
    },
    /// Search the merchants, a page at a time.
    List(list::ListArgs),
    /// Show a merchant, its limits and today's usage.
    Show {
        /// Merchant.
        mch: String,
    },
    /// Create or change merchants from a file in the format of merchants.toml. An omitted field
    /// keeps its value.
    Put {
        /// The file.
        file: PathBuf,
        /// Skip merchants that already exist.
        #[arg(long, conflicts_with = "replace")]
        only_if_absent: bool,
        /// Replace merchants entirely: omitted fields return to their defaults, and temporary
        /// limits end.
        #[arg(long)]
        replace: bool,
    },
    /// Manage a merchant's stored webhook.
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Reject a merchant's new payments. Queries, refunds and closes still work.
    Suspend {
        /// Merchant.
        mch: String,
        /// Why: a ticket or file number, at most 32 characters.
        #[arg(long)]
        note: String,
    },
    /// Accept a suspended merchant's payments again.
    Resume {
        /// Merchant.
        mch: String,
        /// Why: a ticket or file number, at most 32 characters.
        #[arg(long, default_value = "", hide_default_value = true)]
        note: String,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: MerchantCommand,
) -> Result<(), Failure> {
    let mut suspend = |mch, suspended, note| {
        let request = SuspendRequest { mch, suspended, note };
        screen.done(&client.post::<Done>("/v1/merchant/suspend", &request)?)
    };
    match command {
        MerchantCommand::Suspend { mch, note } => suspend(mch, true, note),
        MerchantCommand::Resume { mch, note } => suspend(mch, false, note),
        MerchantCommand::Create(args) => create::run(screen, client, args),
        MerchantCommand::Store(command) => store::run(screen, client, command),
        MerchantCommand::PortalLink(command) => portal_link::run(screen, client, command),
        MerchantCommand::Code(command) => code::run(screen, client, command),
        MerchantCommand::Token(command) => token::run(screen, client, command),
        MerchantCommand::Rename { mch, name } => {
            screen.done(&client.post("/v1/merchant/name", &NameRequest { mch, name })?)
        }
        MerchantCommand::H5 { mch, state, wallet } => {
            let request = H5Request { mch, wallet, enabled: state == "on" };
            screen.done(&client.post("/v1/merchant/h5", &request)?)
        }
        MerchantCommand::Events { mch, external_refunds } => {
            let request = MerchantEventsRequest { mch, external_refunds: external_refunds == "on" };
            screen.done(&client.post("/v1/merchant/events", &request)?)
        }
        MerchantCommand::List(args) => list::run(screen, client, args),
        MerchantCommand::Show { mch } => {
            let path = format!("/v1/merchant?mch={}", percent_encode(&mch));
            screen.show(&client.get::<MerchantInUse>(&path)?, text)
        }
        MerchantCommand::Webhook(command) => webhook::run(screen, client, command),
        MerchantCommand::Put { file, only_if_absent, replace } => {
            let query = format!("only_if_absent={only_if_absent}&replace={replace}");
            put::run(screen, client, &file, &query)
        }
    }
}

/// Formats a merchant as text.
fn text(shown: &MerchantInUse) -> String {
    let MerchantInUse { merchant, accounts, lost_wallets, today, day_ends_ms, .. } = shown;
    let list = |values: &[String], none: &str| match values {
        [] => none.to_owned(),
        values => values.join(", "),
    };
    let keys: Vec<_> = merchant
        .keys
        .iter()
        .map(|key| {
            let kind = match key.kind {
                KindSpec::HmacSha256 => "hmac-sha256",
                KindSpec::Ed25519 => "ed25519",
            };
            format!("{} ({kind})", key.key_id)
        })
        .collect();
    let status = match &merchant.suspended {
        Some(by) => {
            format!("suspended by {} ({}) since {}", by.operator, by.note, time(by.since_ms))
        }
        None => format!("{:?}", merchant.status).to_lowercase(),
    };
    let mut rows = vec![
        ("merchant".to_owned(), merchant.id.clone()),
        ("status".to_owned(), status),
        ("keys".to_owned(), list(&keys, "none")),
        ("gateways".to_owned(), list(&merchant.gateways, "all")),
        ("addresses".to_owned(), list(&merchant.addresses, "all")),
    ];
    if let Some(name) = &merchant.name {
        rows.insert(1, ("name".to_owned(), name.clone()));
    }
    if !merchant.without_h5.is_empty() {
        rows.push(("H5 off".to_owned(), merchant.without_h5.join(", ")));
    }
    if merchant.alipay_sharing {
        rows.push(("Alipay sharing".to_owned(), "on".to_owned()));
    }
    if merchant.external_refund_events {
        rows.push(("events".to_owned(), "also for external refunds".to_owned()));
    }
    rows.extend(accounts.iter().map(|it| {
        let whose = if it.own { "" } else { " (default account)" };
        let profile = match &it.profile {
            Some(profile) => format!(", {}", profile.describe()),
            None if it.is_global => ", which takes no payments without --mcc".to_owned(),
            None => String::new(),
        };
        (format!("account {}", it.provider), format!("{}{whose}{profile}", it.account))
    }));
    let lost = "none; the default is only for merchants without an account at any wallet";
    rows.extend(lost_wallets.iter().map(|it| (format!("account {it}"), lost.to_owned())));
    let sums: Vec<_> = today.iter().map(list::day_use).collect();
    let value = format!("{}; the day ends {}", list(&sums, "nothing"), time(*day_ends_ms));
    rows.push(("used today".to_owned(), value));
    let mut before = limits(&merchant.limits);
    rows.extend(before.rows());
    for later in &merchant.later {
        rows.push(("from".to_owned(), format!("{} on", time(later.from_ms))));
        let after = limits(&later.limits);
        let changed = after.changed(&before).into_iter();
        rows.extend(changed.map(|(name, _, value)| (format!("  {name}"), value)));
        before = after;
    }
    rows.iter().fold(String::new(), |text, (key, value)| text + &format!("{key:<26} {value}\n"))
}

/// Parses limits that a site sent. They are valid, so problems are ignored.
fn limits(spec: &LimitsSpec) -> Limits {
    spec.parse(&mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::api::{LaterLimits, MerchantView, SuspendedBy};
    use crate::config::merchants::{AmountsSpec, StatusSpec};

    #[test]
    fn temporary_limits_are_shown_with_what_follows_and_when() {
        let own = AmountsSpec { daily_cap: Some(9), ..AmountsSpec::default() };
        let standing = LimitsSpec { single_max: Some(10), ..LimitsSpec::default() };
        let raised = LimitsSpec {
            single_max: Some(100),
            currency: [("KWD".to_owned(), own)].into(),
            ..standing.clone()
        };
        let merchant = MerchantView {
            external_refund_events: false,
            without_h5: Vec::new(),
            alipay_sharing: false,
            id: "M1".to_owned(),
            name: None,
            status: StatusSpec::Suspended,
            suspended: Some(SuspendedBy {
                operator: "anna".to_owned(),
                note: "OPS-7".to_owned(),
                since_ms: 0,
            }),
            keys: Vec::new(),
            gateways: Vec::new(),
            addresses: Vec::new(),
            limits: raised,
            later: vec![LaterLimits { from_ms: 9_000_000, limits: standing }],
        };
        let (accounts, lost_wallets, today) = (Vec::new(), Vec::new(), Vec::new());
        let text = text(&MerchantInUse {
            merchant,
            accounts,
            lost_wallets,
            currencies: Vec::new(),
            today,
            day_ends_ms: 0,
        });
        assert!(text.contains("suspended by anna (OPS-7) since "), "{text}");
        let (now, later) = text.split_once("\nfrom ").expect("two parts");
        let value = |part: &str, key: &str| {
            let line = part.lines().find_map(|line| line.trim_start().strip_prefix(key));
            line.map(|value| value.trim().to_owned())
        };
        assert_eq!(value(now, "single_max").as_deref(), Some("100 minor units"));
        assert_eq!(value(now, "KWD daily_cap").as_deref(), Some("0.009 KWD"));
        assert!(later.contains(&format!("{} on", time(9_000_000))), "{later}");
        assert_eq!(value(later, "single_max").as_deref(), Some("10 minor units"));
        assert_eq!(value(later, "KWD daily_cap").as_deref(), Some("same as the general limit"));
        assert_eq!(value(later, "burst"), None, "what stays is not repeated");
    }
}
