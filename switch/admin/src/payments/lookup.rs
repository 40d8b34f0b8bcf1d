//! Finds payments by any kind of ID. The leaders search their engines and histories, and the books
//! add final payments for the kinds of ID that those do not index.

use super::books_search::{self, BooksMatches};
use super::search_key::{SearchKey, joined, tokenize};
use crate::api::{HITS_MAX, Hit, Lookup, NumberKind, UnusedLink, percent_encode};
use crate::clock;
use crate::shared::lists::collect;
use crate::shared::request::{ApiError, ApiResult, Query, json, mch_id, text, wait};
use crate::shared::{Context, Site};
use axum::extract::State;
use books::{BookRecord, Kind};
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a lookup searches the books. The command line waits 15 s.
const BOOKS_TIMEOUT: Duration = Duration::from_secs(8);
/// Books that are further behind than this may lack more than the engines' newest payments.
const LAG_MAX_MS: u64 = 10_000;

/// Searches this site's engines and history, in some or all shards.
pub(crate) async fn part(State(site): Site, query: Query) -> ApiResult {
    let mch_id = query.optional("mch")?.as_deref().map(mch_id).transpose()?;
    let key = SearchKey { mch_id, id: text("number", &query.required("number")?)? };
    Ok(json(&wait(site.control.find(key, query.shards()?, query.limit()?)).await?))
}

pub(crate) async fn lookup(State(site): Site, query: Query) -> ApiResult {
    let (key, is_truncated) = parse_key(&site, &query).await?;
    let until = Instant::now() + BOOKS_TIMEOUT;
    let mut lookup = search(&site, key, is_truncated, until).await?;
    if lookup.hits.is_empty() && lookup.merchant.is_none() {
        // Read the payment links first, so that one whose first try starts meanwhile is not missed.
        let links = wait(site.control.unused_links(key)).await?;
        add_tries(&site, &mut lookup, key, until).await?;
        add_links(&mut lookup, links);
    }
    lookup.understood = summary(&lookup);
    Ok(json(&lookup))
}

/// A payment link has no payment under its own ID. Its tries are `ID*1` to `ID*9`, without gaps.
async fn add_tries(
    site: &Arc<Context>,
    lookup: &mut Lookup,
    link: SearchKey,
    until: Instant,
) -> Result<(), ApiError> {
    for ordinal in 1..=9 {
        let id = format!("{}*{ordinal}", link.id);
        let Ok(id) = OutTradeNo::parse(id.as_bytes()) else { break };
        if Instant::now() >= until {
            lookup.complete = false;
            break;
        }
        let key = SearchKey { id: ShortText::from(id), ..link };
        let mut found = search(site, key, false, until).await?;
        lookup.complete &= found.complete;
        lookup.more |= found.more;
        found.hits.retain(|hit| hit.by == NumberKind::OutTradeNo);
        if found.hits.is_empty() {
            break;
        }
        lookup.hits.extend(found.hits);
    }
    keep_newest(lookup);
    Ok(())
}

fn add_links(lookup: &mut Lookup, mut links: Vec<UnusedLink>) {
    lookup.more |= links.len() > HITS_MAX;
    links.truncate(HITS_MAX);
    // The leader may know a try that this site does not know yet.
    links.retain(|link| lookup.hits.iter().all(|hit| hit.mch_id != link.mch_id));
    lookup.links = links;
    if lookup.mch_id.is_none() {
        lookup.searched += " To find an older unused link, put its merchant ID first.";
    }
}

async fn search(
    site: &Arc<Context>,
    key: SearchKey,
    is_truncated: bool,
    until: Instant,
) -> Result<Lookup, ApiError> {
    let of = key.mch_id.map(|mch_id| format!("&mch={mch_id}")).unwrap_or_default();
    let filter = format!("number={}{of}", percent_encode(key.id.as_str()));
    let own = |shards, limit| wait(site.control.find(key, Some(shards), limit));
    let path = format!("/v1/lookup/part?{filter}");
    let held = collect(site, &path, key.mch_id, HITS_MAX, own).await?;
    let mut lookup = Lookup {
        number: key.id.to_string(),
        mch_id: key.mch_id.map(|mch_id| mch_id.to_string()),
        hits: held.items,
        more: held.more,
        searched: searched_in_engines(&key),
        complete: held.silent.is_empty(),
        silent: held.silent,
        ..Lookup::default()
    };
    if key.mch_id.is_none() && !is_truncated {
        lookup.merchant = merchant(site, &lookup.number).await?.map(|it| it.to_string());
    }
    if is_truncated || !lookup.hits.iter().any(|hit| is_unique(hit, &key)) {
        let mut booked = books_search::search(site, &filter, until).await;
        if booked.as_ref().is_ok_and(|it| it.records.is_empty() && !it.is_truncated)
            && may_be_card_ref(&lookup)
        {
            let filter = format!("card_ref={}{of}", percent_encode(&lookup.number));
            booked = books_search::search(site, &filter, until).await;
        }
        note_books(&mut lookup, &booked, clock::now().wall_us / 1000);
        add_records(site, &mut lookup, booked.map(|it| it.records).unwrap_or_default()).await?;
    }
    if is_truncated {
        lookup.hits.retain(|hit| matches!(hit.by, NumberKind::ChannelRef));
        lookup.searched += " Only the first 32 characters of a provider's ID are compared.";
    }
    Ok(lookup)
}

/// Parses the search text. If its first token is a merchant's ID, that selects the merchant. The
/// rest is one ID, which may have been [truncated](joined).
async fn parse_key(site: &Context, query: &Query) -> Result<(SearchKey, bool), ApiError> {
    let tokens = tokenize(&query.required("q")?).map_err(ApiError::bad_request)?;
    let named = query.optional("mch")?.as_deref().map(mch_id).transpose()?;
    let (mch_id, tokens) = match (named, &tokens[..]) {
        (None, [first, rest @ ..]) if !rest.is_empty() => match merchant(site, first).await? {
            Some(mch_id) => (Some(mch_id), rest),
            None => (None, &tokens[..]),
        },
        _ => (named, &tokens[..]),
    };
    let (id, is_truncated) = joined(tokens);
    Ok((SearchKey { mch_id, id }, is_truncated))
}

/// Returns the merchant with this ID, if it exists.
async fn merchant(site: &Context, text: &str) -> Result<Option<MchId>, ApiError> {
    let Ok(mch_id) = MchId::parse(text.as_bytes()) else { return Ok(None) };
    match wait(site.control.merchant(mch_id)).await {
        Ok(_) => Ok(Some(mch_id)),
        Err(rejection) if rejection.code == "not_found" => Ok(None),
        Err(rejection) => Err(rejection),
    }
}

/// Whether to scan card payments, which is slow: the ID has no other meaning, and has the length
/// of an approval code, a retrieval reference or a reference that card schemes issue.
fn may_be_card_ref(Lookup { number, merchant, hits, .. }: &Lookup) -> bool {
    matches!(number.len(), 2..=6 | 12 | 15 | 23)
        && number.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && merchant.is_none()
        && hits.iter().all(|hit| hit.by == NumberKind::ChannelRef)
}

/// Whether the ID identifies this payment uniquely.
fn is_unique(hit: &Hit, key: &SearchKey) -> bool {
    match hit.by {
        NumberKind::OutTradeNo => key.mch_id.is_some(),
        NumberKind::ChargeNo | NumberKind::RefundNo | NumberKind::Digest => true,
        NumberKind::OutRefundNo | NumberKind::TransactionId | NumberKind::ChannelRef => false,
    }
}

fn searched_in_engines(key: &SearchKey) -> String {
    let indexes = [
        key.order().map(|_| "the merchant's order IDs"),
        key.transaction_id().map(|_| "payswitch transaction IDs"),
        key.digest().map(|_| "IDs sent to providers"),
    ];
    let of_any_age = indexes.into_iter().flatten().map(|it| format!("{it} of any age, and "));
    format!("Searched {}the open and newest payments.", of_any_age.collect::<String>())
}

/// Adds to the result which days of the books were searched, and what they may lack.
fn note_books(lookup: &mut Lookup, booked: &Result<BooksMatches, String>, now_ms: u64) {
    let booked = match booked {
        Ok(booked) => booked,
        Err(why) => {
            lookup.complete = false;
            lookup.searched += &format!(
                " The books were not searched: {why}. Without them an older payment is found only \
                 by merchant and order ID, payswitch transaction ID, or the ID sent to the \
                 provider."
            );
            return;
        }
    };
    lookup.searched += &match booked.days {
        Some((first, last)) => format!(" Searched the books from {first} to {last} (UTC)."),
        None => " The books are still empty.".to_owned(),
    };
    if booked.is_truncated {
        lookup.complete = false;
        lookup.searched +=
            " Older matches were omitted: `payswitch books list --number` lists all.";
    }
    if booked.as_of.is_none_or(|as_of| now_ms.saturating_sub(as_of) > LAG_MAX_MS) {
        lookup.complete = false;
        lookup.searched += " The books have not caught up, so they may lack the payment.";
    }
}

/// Adds the payments of the books' records to the hits.
async fn add_records(
    site: &Context,
    lookup: &mut Lookup,
    mut records: Vec<BookRecord>,
) -> Result<(), ApiError> {
    // Payment records come first, because they have everything that a hit needs.
    records.sort_by_key(|record| record.kind != Kind::Payment);
    for record in records {
        let transaction_id = record.transaction_id.to_string();
        if lookup.hits.iter().any(|hit| hit.transaction_id == transaction_id) {
            continue;
        }
        let by = kind_of(&record, &lookup.number);
        // `add_tries` adds a link's tries, including the open one that the books lack.
        let link = record.out_trade_no.as_str().rsplit_once('*').map(|(link, _)| link);
        if by == NumberKind::ChannelRef && link == Some(lookup.number.as_str()) {
            continue;
        }
        let hit = match record.kind {
            Kind::Payment => Some(hit(&record, by)),
            _ => refund_hit(site, &record, by).await?,
        };
        lookup.complete &= hit.is_some();
        lookup.hits.extend(hit);
    }
    keep_newest(lookup);
    Ok(())
}

fn keep_newest(lookup: &mut Lookup) {
    lookup.hits.sort_by_key(|hit| Reverse(hit.created_at_ms));
    lookup.more |= lookup.hits.len() > HITS_MAX;
    lookup.hits.truncate(HITS_MAX);
}

fn hit(record: &BookRecord, by: NumberKind) -> Hit {
    Hit {
        mch_id: record.mch_id.to_string(),
        out_trade_no: record.out_trade_no.to_string(),
        transaction_id: record.transaction_id.to_string(),
        shard: record.transaction_id.shard(),
        state: record.state.name().into(),
        amount: record.amount,
        moved: Some(record.net).filter(|paid| *paid > 0 && *paid != record.amount),
        currency: record.currency.to_string(),
        created_at_ms: record.created_at,
        by,
        out_refund_no: None,
    }
}

/// Finds the payment of a refund's record. Returns `None` if this site lags behind those books.
async fn refund_hit(
    site: &Context,
    record: &BookRecord,
    by: NumberKind,
) -> Result<Option<Hit>, ApiError> {
    let order = SearchKey { mch_id: Some(record.mch_id), id: ShortText::from(record.out_trade_no) };
    let hits = wait(site.control.find(order, None, 1)).await?;
    let is_of_refund =
        matches!(by, NumberKind::OutRefundNo | NumberKind::RefundNo | NumberKind::ChannelRef);
    let out_refund_no = record.out_refund_no.filter(|_| is_of_refund).map(|it| it.to_string());
    let hit = hits.into_iter().find(|hit| hit.by == NumberKind::OutTradeNo);
    Ok(hit.map(|hit| Hit { by, out_refund_no, ..hit }))
}

/// Returns which of the record's IDs matches.
fn kind_of(record: &BookRecord, id: &str) -> NumberKind {
    match id {
        _ if record.out_trade_no.as_str() == id => NumberKind::OutTradeNo,
        _ if record.transaction_id.to_string() == id => NumberKind::TransactionId,
        _ if record.charge_no.is_some_and(|it| it.as_str() == id) => NumberKind::ChargeNo,
        _ if record.refund_no.is_some_and(|it| it.as_str() == id) => NumberKind::RefundNo,
        _ if record.out_refund_no.is_some_and(|it| it.as_str() == id) => NumberKind::OutRefundNo,
        _ => NumberKind::ChannelRef,
    }
}

fn summary(lookup: &Lookup) -> String {
    let number = &lookup.number;
    let of = lookup.mch_id.as_ref().map(|it| format!(" of merchant {it}")).unwrap_or_default();
    let payments = match &lookup.hits[..] {
        [] if lookup.links.is_empty() => None,
        [] => Some(format!("{number} is a payment link, and no payment was found for it.")),
        [hit] => Some(format!("{number} is {}.", hit.describe())),
        _ if lookup.more => Some(format!(
            "More than {HITS_MAX} payments{of} match the ID {number}; these are the newest."
        )),
        hits => Some(format!("{} payments{of} match the ID {number}.", hits.len())),
    };
    match (&lookup.merchant, payments) {
        (Some(_), Some(payments)) => format!("{payments} It is also a merchant ID."),
        (Some(_), None) => format!("{number} is a merchant ID."),
        (None, Some(payments)) => payments,
        (None, None) => not_found_text(lookup),
    }
}

/// Describes an empty result. The leader alone can rule out a merchant's order, without the books.
fn not_found_text(Lookup { number, mch_id, complete, silent, .. }: &Lookup) -> String {
    match (mch_id, *complete) {
        (None, true) => format!("Found no payment or refund with the ID {number}."),
        (Some(mch_id), true) => format!(
            "Merchant {mch_id} has no order {number}, and the search found no other payment or \
             refund with that ID."
        ),
        (Some(mch_id), false) if silent.is_empty() => format!(
            "Merchant {mch_id} has no order {number}. The search for other kinds of ID is \
             incomplete."
        ),
        (_, false) => format!("The search for the ID {number} is incomplete."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use books::Day;

    #[test]
    fn a_search_is_complete_only_with_all_days_of_books_that_have_caught_up() {
        let now_ms = 100_000;
        let whole = || BooksMatches {
            days: Some((Day(0), Day(2))),
            as_of: Some(now_ms - 500),
            ..BooksMatches::default()
        };
        let cases = [
            (Ok(whole()), true, "the books from 1970-01-01 to 1970-01-03 (UTC)."),
            (
                Ok(BooksMatches { is_truncated: true, ..whole() }),
                false,
                "Older matches were omitted",
            ),
            (Ok(BooksMatches { as_of: Some(1), ..whole() }), false, "have not caught up"),
            (Ok(BooksMatches { as_of: None, ..whole() }), false, "have not caught up"),
            (Err("a file is damaged".to_owned()), false, "not searched: a file is damaged."),
        ];
        for (booked, complete, expected) in cases {
            let mut lookup = Lookup { complete: true, ..Lookup::default() };
            note_books(&mut lookup, &booked, now_ms);
            assert!(lookup.searched.contains(expected), "{}", lookup.searched);
            assert_eq!(lookup.complete, complete, "{expected}");
            assert_eq!(summary(&lookup).contains("incomplete"), !complete, "{expected}");
        }
    }
}
