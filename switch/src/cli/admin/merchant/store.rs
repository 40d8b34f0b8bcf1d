//! `payswitch admin merchant store`: manages a merchant's stores and their private pages.

use super::{Client, Exit, Failure, Screen};
use crate::admin::api::{MerchantStore, StorePage, StoreRequest};
use crate::cli::admin::show::{percent_encode, table, time};
use crate::secret::write_private;
use clap::{Args, Subcommand};
use std::io::Write;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub(in crate::cli::admin) enum StoreCommand {
    /// Create a store, and show the private URL of its page once.
    Create(PageArgs),
    /// List the stores.
    List {
        /// Merchant.
        mch: String,
    },
    /// Issue a new URL. The old one stops working.
    Reset(PageArgs),
    /// Remove a store's page. Its collection codes keep working.
    Remove {
        /// Merchant.
        mch: String,
        /// The store's name.
        name: String,
    },
}

#[derive(Args, Debug)]
pub(in crate::cli::admin) struct PageArgs {
    /// Merchant.
    mch: String,
    /// The store's name, exactly as in its codes' --store and its payments' tag `store`.
    name: String,
    /// Also write the URL as a QR code to this new file.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: StoreCommand,
) -> Result<(), Failure> {
    match command {
        StoreCommand::Create(args) => issue(screen, client, "/v1/merchant/store/create", args),
        StoreCommand::Reset(args) => issue(screen, client, "/v1/merchant/store/reset", args),
        StoreCommand::List { mch } => {
            let path = format!("/v1/merchant/stores?mch={}", percent_encode(&mch));
            screen.show(&client.get::<Vec<MerchantStore>>(&path)?, |stores| list(stores))
        }
        StoreCommand::Remove { mch, name } => {
            screen.done(&client.post("/v1/merchant/store/remove", &StoreRequest { mch, name })?)
        }
    }
}

fn issue<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    path: &str,
    PageArgs { mch, name, svg }: PageArgs,
) -> Result<(), Failure> {
    if let Some(file) = svg.as_ref().filter(|file| file.exists()) {
        return Err(Failure::new(Exit::Environment, format!("{} already exists", file.display())));
    }
    let page: StorePage = client.post(path, &StoreRequest { mch, name })?;
    screen.show(&page, |it| {
        format!("{}; its private URL is shown only once\n{}\n", it.done, it.url)
    })?;
    let Some(file) = svg else { return Ok(()) };
    write_private(&file, page.svg.as_bytes()).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", file.display()))
    })
}

fn list(stores: &[MerchantStore]) -> String {
    if stores.is_empty() {
        return "no stores\n".to_owned();
    }
    let row = |it: &MerchantStore| vec![time(it.created_ms), time(it.issued_ms), it.name.clone()];
    table(&["created", "URL issued", "name"], &Vec::from_iter(stores.iter().map(row)))
}
