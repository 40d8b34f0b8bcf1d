//! `payswitch admin merchant code`: manages collection codes, which are printed QR codes.

use super::{Client, Exit, Failure, Screen};
use crate::admin::api::{
    CodeCreated, CollectionCode, CreateCodeRequest, Done, Poster, ResetCodeRequest,
    RevokeCodeRequest,
};
use crate::cli::admin::limit::minor_units;
use crate::cli::admin::show::{amount, now_ms, percent_encode, table, time};
use crate::cli::duration::duration_ms;
use clap::Subcommand;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Subcommand, Debug)]
pub(in crate::cli::admin) enum CodeCommand {
    /// Create a code, and show its URL.
    Create {
        /// Merchant.
        mch: String,
        /// The store's name, shown to payers and in reports.
        #[arg(long, default_value = "", hide_default_value = true)]
        store: String,
        /// A fixed amount, minor units. Without it the payer enters one.
        #[arg(long, conflicts_with = "max_amount", value_parser = minor_units)]
        amount: Option<i64>,
        /// The most that a payer may enter; by default 500000.
        #[arg(long, value_parser = minor_units)]
        max_amount: Option<i64>,
        /// ISO 4217; by default CNY.
        #[arg(long)]
        currency: Option<String>,
        /// A tag for its payments; up to six.
        #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = tag)]
        tags: Vec<(String, String)>,
        /// Expire the code after this duration, such as 30d.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
        for_ms: Option<u64>,
        /// Also write a printable page to this file.
        #[arg(long, value_name = "FILE")]
        svg: Option<PathBuf>,
    },
    /// List the codes.
    List {
        /// Merchant.
        mch: String,
    },
    /// Write a printable A6 page.
    Print {
        /// Merchant.
        mch: String,
        /// The code's ID.
        id: String,
        /// The file to write.
        #[arg(long, value_name = "FILE")]
        svg: PathBuf,
    },
    /// Replace a code with a new one. Both work during the grace period.
    Reset {
        /// Merchant.
        mch: String,
        /// The old code's ID.
        id: String,
        /// How long the old code keeps working, such as 7d.
        #[arg(long = "grace", value_name = "DURATION", value_parser = duration_ms)]
        grace_ms: u64,
        /// Also write a printable page to this file.
        #[arg(long, value_name = "FILE")]
        svg: Option<PathBuf>,
    },
    /// Reject new payments at once. Open ones finish.
    Revoke {
        /// Merchant.
        mch: String,
        /// The code's ID.
        id: String,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: CodeCommand,
) -> Result<(), Failure> {
    let mut show_new = |mch: &str, created: CodeCreated, svg: Option<PathBuf>| {
        screen.show(&created, |it| format!("{}\n{}\n", it.done, url(&it.code)))?;
        svg.map_or(Ok(()), |file| print(client, mch, &created.code.id, &file))
    };
    match command {
        CodeCommand::Create { mch, store, amount, max_amount, currency, tags, for_ms, svg } => {
            let ends_ms = for_ms.map(|for_ms| now_ms() + for_ms);
            let tags = tags.into_iter().collect();
            let request =
                CreateCodeRequest { mch, store, currency, amount, max_amount, ends_ms, tags };
            show_new(&request.mch, client.post("/v1/merchant/code/create", &request)?, svg)
        }
        CodeCommand::Reset { mch, id, grace_ms, svg } => {
            let request = ResetCodeRequest { mch, id, grace_ms };
            show_new(&request.mch, client.post("/v1/merchant/code/reset", &request)?, svg)
        }
        CodeCommand::List { mch } => {
            let path = format!("/v1/merchant/codes?mch={}", percent_encode(&mch));
            screen.show(&client.get::<Vec<CollectionCode>>(&path)?, |codes| list(codes))
        }
        CodeCommand::Print { mch, id, svg } => {
            print(client, &mch, &id, &svg)?;
            screen.done(&Done { done: format!("wrote {}", svg.display()) })
        }
        CodeCommand::Revoke { mch, id } => {
            screen.done(&client.post("/v1/merchant/code/revoke", &RevokeCodeRequest { mch, id })?)
        }
    }
}

fn print(client: &Client, mch: &str, id: &str, file: &Path) -> Result<(), Failure> {
    let (mch, id) = (percent_encode(mch), percent_encode(id));
    let Poster { svg } = client.get(&format!("/v1/merchant/code/poster?mch={mch}&id={id}"))?;
    std::fs::write(file, svg).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", file.display()))
    })
}

fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn url(code: &CollectionCode) -> String {
    code.url.clone().unwrap_or_else(|| "no URL: set admin.checkout_url".to_owned())
}

fn list(codes: &[CollectionCode]) -> String {
    if codes.is_empty() {
        return "no codes\n".to_owned();
    }
    let row = |it: &CollectionCode| {
        let price = match it.amount {
            Some(fixed) => amount(fixed, &it.currency),
            None => format!("up to {}", amount(it.max_amount.unwrap_or(0), &it.currency)),
        };
        let ends = it.ends_ms.map_or_else(|| "never".to_owned(), time);
        let tags = Vec::from_iter(it.tags.iter().map(|(name, value)| format!("{name}={value}")));
        vec![
            it.id.clone(),
            format!("{price} {}", it.currency),
            ends,
            url(it),
            it.store.clone(),
            tags.join(", "),
        ]
    };
    table(&["ID", "amount", "ends", "URL", "store", "tags"], &Vec::from_iter(codes.iter().map(row)))
}
