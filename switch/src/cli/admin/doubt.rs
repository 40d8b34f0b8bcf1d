//! `payswitch admin in-doubt`: lists the payments, at all sites, that wait for a response, for the
//! payer or for an operator.

use super::show::{Screen, amount, now_ms, table, time};
use super::{Failure, lists};
use crate::admin::api::{ClusterList, InDoubt, LIST_ITEMS_MAX, LatestEvidence};
use crate::admin::client::Client;
use crate::cli::print_err;
use std::io::Write;

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    limit: usize,
) -> Result<(), Failure> {
    let ClusterList { items, more, silent } = lists::fetch(client, "in-doubt", "", limit)?;
    let unseen = |it| lists::remark(it, "its pending decisions are not shown");
    let mut remarks: Vec<_> = silent.iter().map(unseen).collect();
    if more {
        remarks.push(format!("showing the oldest {limit}; raise --limit for more"));
    }
    screen.show(&items, |items| text(items, &remarks, now_ms()))?;
    if screen.json {
        remarks.iter().for_each(|remark| print_err(format_args!("payswitch: {remark}")));
    }
    Ok(())
}

/// The oldest payments in doubt, as many as a site lists.
pub(super) fn oldest(client: &Client) -> Result<Vec<InDoubt>, Failure> {
    Ok(lists::fetch(client, "in-doubt", "", LIST_ITEMS_MAX)?.items)
}

fn text(items: &[InDoubt], remarks: &[String], now_ms: u64) -> String {
    let mut text = match items {
        [] => "nothing in doubt\n".to_owned(),
        items => rows(items, now_ms),
    };
    for item in items {
        let Some(proposed) = &item.proposed else { continue };
        text += &format!(
            "{} {}: {} proposed {} ({}); a second operator can confirm until {}\n",
            item.mch_id,
            item.out_trade_no,
            proposed.operator,
            proposed.decision,
            proposed.note,
            time(proposed.until_ms)
        );
    }
    let remarks = payout_warning(items).into_iter().chain(remarks.iter().map(String::as_str));
    remarks.fold(text, |text, remark| text + remark + "\n")
}

/// MANUAL does not stop retries, so staff who pay by hand could pay a second time.
pub(super) fn payout_warning(items: &[InDoubt]) -> Option<&'static str> {
    let pays_out = |it: &InDoubt| {
        it.out_refund_no.is_some() && !matches!(it.kind.as_deref(), Some("CAPTURE" | "FINISH"))
    };
    items.iter().any(|it| it.state == "MANUAL" && pays_out(it)).then_some(
        "A MANUAL refund or share can still succeed. Before you pay it by hand, two operators must \
         decide it: payswitch admin decide MERCHANT ORDER --refund ID --moved --note TICKET",
    )
}

fn rows(items: &[InDoubt], now_ms: u64) -> String {
    let head = [
        "merchant",
        "out_trade_no",
        "refund",
        "transaction_id",
        "state",
        "amount",
        "currency",
        "since",
        "channel",
        "reported",
        "charged",
        "reason",
    ];
    let row = |item: &InDoubt| {
        let channel = if item.channel_name.is_empty() { &item.channel } else { &item.channel_name };
        vec![
            item.mch_id.clone(),
            item.out_trade_no.clone(),
            item.out_refund_no.clone().unwrap_or_default(),
            item.transaction_id.clone(),
            item.state.clone(),
            amount(item.amount, &item.currency),
            item.currency.clone(),
            time(now_ms.saturating_sub(item.age_s * 1000)),
            channel.clone(),
            item.evidence.as_ref().map(|reported| reported.statement.clone()).unwrap_or_default(),
            item.evidence
                .as_ref()
                .map(|reported| moved(reported, &item.currency))
                .unwrap_or_default(),
            item.why.clone(),
        ]
    };
    table(&head, &items.iter().map(row).collect::<Vec<_>>())
}

/// The amount that moved, or a dash if nothing moved or the log does not have the amount.
fn moved(reported: &LatestEvidence, currency: &str) -> String {
    reported.moved.map_or("-".to_owned(), |moved| amount(moved, currency))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::api::{Explain, Proposed};

    #[test]
    fn staff_are_warned_to_decide_a_manual_refund_before_paying_it() {
        for (state, kind, warns) in [
            ("MANUAL", Some("MERCHANT"), true),
            ("MANUAL", Some("SHARE"), true),
            ("MANUAL", Some("CAPTURE"), false),
            ("MANUAL", None, false),
            ("PROCESSING", Some("MERCHANT"), false),
        ] {
            let mut explain = Explain::default();
            explain.story.waits.push(InDoubt {
                state: state.into(),
                kind: kind.map(Into::into),
                out_refund_no: kind.map(|_| "r-1".into()),
                ..InDoubt::default()
            });
            let story = crate::cli::admin::timeline::text(&explain, false);
            for shown in [story, text(&explain.story.waits, &[], 0)] {
                assert_eq!(shown.contains("Before you pay it by hand"), warns, "{shown}");
            }
        }
    }

    #[test]
    fn a_payment_shows_why_it_waits_and_who_proposed_what() {
        let proposed = Proposed {
            operator: "anna".into(),
            decision: "--moved".into(),
            note: "OPS-7".into(),
            until_ms: 900_000,
            disputed_by: Vec::new(),
        };
        let item = InDoubt {
            mch_id: "M1".into(),
            amount: 1234,
            currency: "CNY".into(),
            channel: "1".into(),
            channel_name: "wallet".into(),
            why: "no answer in time".into(),
            proposed: Some(proposed),
            ..InDoubt::default()
        };
        let shown = text(&[item], &["there are more".into()], 0);
        for part in ["12.34", "wallet", "no answer in time", "anna proposed --moved (OPS-7)"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(shown.ends_with("there are more\n"), "{shown}");
    }
}
