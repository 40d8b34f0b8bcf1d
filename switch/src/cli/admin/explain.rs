//! `payswitch admin explain`: finds a payment by any of its IDs, and shows its timeline.

use super::lists::remark;
use super::show::{Screen, amount, percent_encode, table, time};
use super::{Exit, Failure, timeline};
use crate::admin::api::{Explain, Hit, Lookup, UnusedLink};
use crate::admin::client::{Client, ClientError};
use clap::Args;
use protocol::id::{MchId, OutTradeNo};
use serde::Serialize;
use std::io::Write;

#[derive(Args, Debug)]
pub(super) struct ExplainArgs {
    /// An order or refund ID, alone or after its merchant; our transaction id; or either ID on the
    /// payer's bill.
    #[arg(required = true, value_name = "NUMBER")]
    words: Vec<String>,
    /// Show the timeline's records as the log has them, not as sentences.
    #[arg(long)]
    records: bool,
}

/// The result of searching for an ID.
#[derive(Serialize)]
struct Found {
    #[serde(flatten)]
    lookup: Lookup,
    /// The payment's timeline, if exactly one payment matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    story: Option<Explain>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    ExplainArgs { words: terms, records }: ExplainArgs,
) -> Result<(), Failure> {
    let mut not_found = None;
    if let [mch, order_id] = &terms[..]
        && MchId::parse(mch.as_bytes()).is_ok()
        && OutTradeNo::parse(order_id.as_bytes()).is_ok()
    {
        match fetch(client, mch, order_id) {
            // A script that queries an order must not get another order with a refund of that ID.
            Err(error @ ClientError::Rejected { status: 404, .. }) if !screen.json => {
                not_found = Some(error);
            }
            result => return screen.show(&result?, |result| timeline::text(result, records)),
        }
    }
    let lookup = match client.get(&format!("/v1/lookup?q={}", percent_encode(&terms.join(" ")))) {
        Ok(lookup) => lookup,
        Err(error) => return Err(lookup_failure(error, not_found)),
    };
    let found = with_timeline(client, lookup)?;
    screen.show(&found, |found| text(found, records))
}

/// Fetches the timeline of a merchant's order.
pub(super) fn fetch(client: &Client, mch: &str, order_id: &str) -> Result<Explain, ClientError> {
    let query = format!("mch={}&out_trade_no={}", percent_encode(mch), percent_encode(order_id));
    client.get(&format!("/v1/story?{query}"))
}

/// Chooses the error of a failed search. `not_found` is from the lookup by merchant and order ID.
fn lookup_failure(error: ClientError, not_found: Option<ClientError>) -> Failure {
    match (error, not_found) {
        (ClientError::Rejected { status: 400 | 404, .. }, Some(not_found)) => not_found.into(),
        (error, _) => error.into(),
    }
}

fn with_timeline(client: &Client, lookup: Lookup) -> Result<Found, Failure> {
    let story = match &lookup.hits[..] {
        [] if lookup.merchant.is_none() && lookup.links.is_empty() => {
            let message = format!("not found. {}\n{}", lookup.understood, searched(&lookup));
            return Err(Failure::new(Exit::Failed, message.trim_end()));
        }
        [hit] => Some(fetch(client, &hit.mch_id, &hit.out_trade_no)?),
        _ => None,
    };
    Ok(Found { lookup, story })
}

fn searched(lookup: &Lookup) -> String {
    let silent = lookup
        .silent
        .iter()
        .map(|it| remark(it, "searched the local copy, which may be stale") + "\n");
    format!("{}\n{}", lookup.searched, silent.collect::<String>())
}

fn text(Found { lookup, story }: &Found, records: bool) -> String {
    let mut text = format!("{}\n", lookup.understood);
    if let Some(mch) = &lookup.merchant {
        text += &format!("`payswitch admin merchant show {mch}` shows the merchant.\n");
    }
    if !lookup.complete && (!lookup.hits.is_empty() || !lookup.links.is_empty()) {
        text += &searched(lookup);
    }
    if !lookup.links.is_empty() {
        text += &format!("\n{}", link_rows(&lookup.links));
    }
    match (story, &lookup.hits[..]) {
        (Some(story), _) => text + "\n" + &timeline::text(story, records),
        (None, []) => text,
        (None, hits) => {
            text + "\n"
                + &rows(hits)
                + "\nFor details, run `payswitch admin explain MERCHANT ORDER`.\n"
        }
    }
}

fn link_rows(links: &[UnusedLink]) -> String {
    let row = |link: &UnusedLink| {
        let money = format!("{} {}", amount(link.amount, &link.currency), link.currency);
        let (store, subject) = (link.store.clone(), link.subject.clone());
        vec![link.mch_id.clone(), link.state.clone(), money, time(link.expires_ms), store, subject]
    };
    let head = ["merchant", "link", "amount", "expires", "store", "subject"];
    table(&head, &Vec::from_iter(links.iter().map(row)))
}

fn rows(hits: &[Hit]) -> String {
    let head = [
        "merchant",
        "order",
        "transaction_id",
        "state",
        "amount",
        "currency",
        "created",
        "matched as",
    ];
    let row = |hit: &Hit| {
        vec![
            hit.mch_id.clone(),
            hit.out_trade_no.clone(),
            hit.transaction_id.clone(),
            hit.state.clone(),
            amount(hit.moved.unwrap_or(hit.amount), &hit.currency),
            hit.currency.clone(),
            time(hit.created_at_ms),
            hit.describe().to_owned(),
        ]
    };
    table(&head, &hits.iter().map(row).collect::<Vec<_>>())
}
