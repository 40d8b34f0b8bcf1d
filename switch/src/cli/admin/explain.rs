//! `payswitch admin explain`: finds a payment by any of its numbers, and tells its story.

use super::lists::{is_earlier_version, remark};
use super::show::{Screen, amount, percent_encode, table, time};
use super::{Exit, Failure, story};
use crate::admin::api::{Explain, Hit, Lookup, UnusedLink};
use crate::admin::client::{Client, ClientError};
use crate::engine::text::Printable;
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

/// What a number leads to.
#[derive(Serialize)]
struct Found {
    #[serde(flatten)]
    lookup: Lookup,
    /// Of the payment, if there is exactly one.
    #[serde(skip_serializing_if = "Option::is_none")]
    story: Option<Explain>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    ExplainArgs { words, records }: ExplainArgs,
) -> Result<(), Failure> {
    let mut missed = None;
    if let [mch, number] = &words[..]
        && MchId::parse(mch.as_bytes()).is_ok()
        && OutTradeNo::parse(number.as_bytes()).is_ok()
    {
        match fetch(client, mch, number) {
            // A script that asks about an order must not get another one that has such a refund.
            Err(error @ ClientError::Refused { status: 404, .. }) if !screen.json => {
                missed = Some(error);
            }
            told => return screen.show(&told?, |told| story::text(told, records)),
        }
    }
    let lookup = match client.get(&format!("/v1/lookup?q={}", percent_encode(&words.join(" ")))) {
        Ok(lookup) => lookup,
        Err(error) => return Err(not_looked_up(error, missed)),
    };
    let found = with_story(client, lookup)?;
    screen.show(&found, |found| text(found, records))
}

/// The story of a merchant's order.
pub(super) fn fetch(client: &Client, mch: &str, number: &str) -> Result<Explain, ClientError> {
    let query = format!("mch={}&out_trade_no={}", percent_encode(mch), percent_encode(number));
    match client.get(&format!("/v1/story?{query}")) {
        Err(error) if is_earlier_version(&error) => client.get(&format!("/v1/explain?{query}")),
        told => told,
    }
}

/// `missed`: the answer to the words as merchant and order number.
fn not_looked_up(error: ClientError, missed: Option<ClientError>) -> Failure {
    match (error, missed) {
        (ClientError::Refused { status: 400 | 404, .. }, Some(missed)) => missed.into(),
        (error, None) if is_earlier_version(&error) => Failure::new(
            Exit::Missed,
            "this site runs an older version: give both the merchant ID and the order ID",
        ),
        (error, _) => error.into(),
    }
}

fn with_story(client: &Client, lookup: Lookup) -> Result<Found, Failure> {
    let story = match &lookup.hits[..] {
        [] if lookup.merchant.is_none() && lookup.links.is_empty() => {
            let message = format!("not found. {}\n{}", lookup.understood, searched(&lookup));
            return Err(Failure::new(Exit::Missed, message.trim_end()));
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
        (Some(story), _) => text + "\n" + &story::text(story, records),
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
        let [store, subject] = [&link.store, &link.subject].map(|it| Printable(it).to_string());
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
            hit.what().to_owned(),
        ]
    };
    table(&head, &hits.iter().map(row).collect::<Vec<_>>())
}
