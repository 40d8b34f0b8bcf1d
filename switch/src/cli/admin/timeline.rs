//! Formats a payment's state and timeline. The site supplies the sentences.

use super::doubt::payout_warning;
use super::lists::remark;
use super::show::{amount, table, time};
use crate::admin::api::{CardIds, Explain, ExplainRecord, ExplainText, ProviderResponse, Story};
use crate::engine::text::Printable;

/// With `records`, the timeline shows the raw log records instead of sentences.
pub(super) fn text(explain: &Explain, records: bool) -> String {
    let story = &explain.story;
    let parts = [head(explain), texts(explain), steps(story), gaps(explain)];
    let parts = parts.iter().filter(|lines| !lines.is_empty());
    let paragraph = |lines: &Vec<String>| -> String {
        lines.iter().map(|line| format!("{}\n", Printable(line))).collect()
    };
    let mut parts: Vec<_> = parts.map(paragraph).collect();
    if !explain.records.is_empty() {
        parts.push(timeline_table(&explain.records, records));
    }
    if !explain.responses.is_empty() {
        parts.push(response_table(&explain.responses));
    }
    parts.join("\n")
}

fn head(explain: &Explain) -> Vec<String> {
    let Explain { mch_id, out_trade_no, transaction_id, shard, state, reason, story, .. } = explain;
    let money = |minor| amount(minor, &explain.currency);
    let state = if story.authorised { "AUTHORISED" } else { state.as_str() };
    let reason = if reason == "NONE" { String::new() } else { format!(" ({reason})") };
    let requested = if explain.evidence.is_some() { "requested " } else { "" };
    let mut lines = vec![
        format!(
            "merchant {mch_id}, order {out_trade_no} (transaction {transaction_id}, shard {shard})"
        ),
        format!(
            "{state}{reason}: {requested}{} {}, refunded {}, refunds pending {}",
            money(explain.amount),
            explain.currency,
            money(explain.refunded),
            money(explain.reserved),
        ),
    ];
    if let Some(until_ms) = explain.closed_until_ms {
        let end = match until_ms {
            crate::engine::Engine::FOR_EVER_MS => "for ever".to_owned(),
            _ => format!("until {}", time(until_ms)),
        };
        lines.push(format!(
            "no payment: the order was cancelled before its payment request arrived. Its ID is \
             closed {end}"
        ));
    } else {
        let end = match (story.finished_at_ms, story.executes_by_ms) {
            (0, None) => String::new(),
            (0, Some(by_ms)) => format!(", may execute until {}", time(by_ms)),
            (at_ms, _) => format!(", final {}", time(at_ms)),
        };
        let (method, scene, begin) = (&story.method, &story.scene, time(story.created_at_ms));
        lines.extend([
            story.sentence.clone(),
            format!("method {method}, scene {scene}, created {begin}{end}"),
        ]);
    }
    lines.extend(
        story.silent.iter().map(|it| remark(it, "showing the local copy, which may be stale")),
    );
    lines
}

fn texts(explain: &Explain) -> Vec<String> {
    let line = |ExplainText { kind, of, text }: &ExplainText| {
        let joint = if kind == "tag" { "" } else { " of" };
        format!("{kind}{joint} {of}: {text}")
    };
    explain.texts.iter().map(line).collect()
}

/// Lists the attempts, refunds and events, and whatever is unresolved.
fn steps(story: &Story) -> Vec<String> {
    let mut lines = Vec::new();
    for it in &story.attempts {
        lines.push(format!("attempt {}: {}", it.ordinal, it.sentence));
        lines.push(ids(&it.charge_no, it.card.as_ref(), &it.channel_ref, &it.account));
        for skip in it.skipped.iter().flatten() {
            let detail = skip.detail.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
            lines.push(format!("  skipped {}: {}{detail}", skip.channel_name, skip.why));
            lines.extend(skip.breaker.as_ref().map(|it| format!("    {it}")));
        }
        if it.skipped.is_none() {
            lines.push("  no reachable site remembers whether it skipped a channel".into());
        }
    }
    for it in &story.refunds {
        if it.kind == "CAPTURE" {
            lines.push(format!("capture: {}", it.sentence));
            lines.extend(it.card.as_ref().map(|card| format!("  {card}")));
            continue;
        }
        let noun = if matches!(&*it.kind, "SHARE" | "FINISH") { "share" } else { "refund" };
        lines.push(format!("{noun} {}: {}", it.out_refund_no, it.sentence));
        if !it.refund_no.is_empty() {
            lines.push(ids(&it.refund_no, it.card.as_ref(), &it.channel_ref, ""));
        }
    }
    for it in &story.events {
        let id = it.event_id.as_ref().map(|id| format!(" {id}")).unwrap_or_default();
        lines.push(format!("event{id}: {}", it.sentence));
        let attempts = it.attempts.iter().rev();
        lines.extend(attempts.map(|it| format!("  {} {}", time(it.at_ms), it.outcome())));
        lines.extend(it.next_retry_ms.map(|at_ms| format!("  {} next retry", time(at_ms))));
    }
    lines.extend(story.waits.iter().map(|it| format!("unresolved: {}. {}", it.why, it.look_up)));
    lines.extend(payout_warning(&story.waits).map(str::to_owned));
    lines
}

/// Formats the IDs of an attempt or refund. `theirs` may also be a decline code.
fn ids(ours: &str, card: Option<&CardIds>, theirs: &str, account: &str) -> String {
    // An acquirer never gets `ours`.
    let sent = card.map_or_else(|| format!("ID sent to provider {ours}"), CardIds::to_string);
    let rest = [("provider's reference", theirs), ("account", account)];
    let known = rest.iter().filter(|(_, id)| !id.is_empty());
    known.fold(format!("  {sent}"), |text, (name, id)| format!("{text}, {name} {id}"))
}

/// Notes on what the timeline lacks.
fn gaps(explain: &Explain) -> Vec<String> {
    let gaps = [
        explain.beginning_gone.then_some(
            "the timeline is incomplete: older records were deleted from the log (retention: \
             log.keep_mib, log.archive_mib)",
        ),
        (!explain.story.tags_known)
            .then_some("its tags are unknown: no reachable site has them in its books"),
        explain
            .excerpt
            .then_some("the timeline may omit records; `payswitch log dump` prints all of them"),
    ];
    gaps.into_iter().flatten().map(str::to_owned).collect()
}

/// The log stores captures and shares as refund records. This names them for what they are.
fn record_name(record: &ExplainRecord, all: &[ExplainRecord]) -> String {
    let Some(suffix) = record.kind.strip_prefix("refund") else { return record.kind.clone() };
    let fields = |it: &ExplainRecord| it.text.parse::<serde_json::Value>().unwrap_or_default();
    let own = fields(record);
    let mut starts = all.iter().filter(|it| it.kind == "refund").map(fields);
    let start = starts.find(|it| it["ordinal"] == own["ordinal"]).unwrap_or_default();
    match start["for"].as_str() {
        Some(kind @ ("CAPTURE" | "SHARE" | "FINISH")) => kind.to_lowercase() + suffix,
        _ => record.kind.clone(),
    }
}

fn timeline_table(records: &[ExplainRecord], raw: bool) -> String {
    let row = |it: &ExplainRecord| {
        let (at, kind) = (time(it.at_ms), it.kind.clone());
        match raw {
            true => vec![it.index.to_string(), it.term.to_string(), at, kind, it.text.clone()],
            false => vec![at, record_name(it, records), it.sentence.clone()],
        }
    };
    let head: &[&str] = match raw {
        true => &["index", "term", "time", "record", "content (amounts in minor units)"],
        false => &["time", "record", "what happened"],
    };
    table(head, &records.iter().map(row).collect::<Vec<_>>())
}

fn response_table(responses: &[ProviderResponse]) -> String {
    let row = |it: &ProviderResponse| vec![time(it.at_ms), it.channel.clone(), it.text.clone()];
    let rows: Vec<_> = responses.iter().map(row).collect();
    table(&["time", "channel", "provider's response to this site"], &rows)
}
