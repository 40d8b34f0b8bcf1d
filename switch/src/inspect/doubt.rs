//! Lists the payments and refunds that are in doubt or waiting for an operator, with the reasons.

use protocol::code::{Reason, RefundState, Scene};
use protocol::id::{ChannelNo, ShortText};

use super::sentences::{Narrator, why_adoption_is_manual};
use crate::admin::api::{CardIds, InDoubt, LatestEvidence};
use crate::channel::advice;
use crate::clock;
use crate::engine::order::{AttemptState, Class, PayFlags};
use crate::engine::{AttemptView, DoubtView, Engine, FollowUpView, Progress};

/// Lists the payments and refunds in doubt or waiting for an operator, oldest payment first.
pub fn in_doubt(engine: &Engine, limit: usize) -> Vec<InDoubt> {
    engine.doubt_views(limit).into_iter().map(|doubt| entry(engine, doubt)).collect()
}

/// Builds one entry of [`in_doubt`]'s list.
pub fn entry(engine: &Engine, doubt: DoubtView) -> InDoubt {
    let now = clock::now();
    let now_us = if doubt.monotonic { now.mono_us } else { now.wall_us };
    let order = &doubt.order;
    let refund = order.follow_ups.iter().find(|refund| refund.ordinal == doubt.ordinal);
    let attempt = order.attempts.last();
    let cause_of_charge = || attempt.map(|it| charge_cause(it, &doubt));
    let (cause, why) = refund.map(|it| refund_cause(it, &doubt)).or_else(cause_of_charge).unzip();
    let mut item = InDoubt {
        mch_id: order.mch_id.to_string(),
        out_trade_no: order.out_trade_no.to_string(),
        transaction_id: order.transaction_id.to_string(),
        shard: engine.shard(),
        state: doubt.state.into(),
        channel: doubt.channel.to_string(),
        amount: refund.map_or(order.amount, |refund| refund.amount),
        currency: order.currency.to_string(),
        age_s: now_us.saturating_sub(doubt.since_us) / 1_000_000,
        out_refund_no: refund.map(|refund| refund.out_refund_no.to_string()),
        kind: refund.map(|refund| refund.kind.name().to_owned()),
        reason: refund
            .map(|it| it.reason)
            .or(attempt.map(|it| it.reason))
            .map(|it| it.name().to_owned()),
        evidence: match refund {
            Some(refund) => refund_result(refund),
            None => attempt.and_then(describe_charge_status),
        },
        cause: cause.map(str::to_owned),
        why: why.unwrap_or_default(),
        channel_down: !doubt.channel_is_up,
        authorisation: order.flags.has(PayFlags::AUTHORISE),
        channel_name: doubt.channel_name,
        ..InDoubt::default()
    };
    add_instructions(&mut item, &Narrator::new(engine, doubt.order), doubt.ordinal);
    item
}

/// Adds what an operator needs to check with the provider. `ordinal` is the refund's, or 0.
fn add_instructions(item: &mut InDoubt, narrator: &Narrator, ordinal: u8) {
    let order = &narrator.order;
    let refund = order.follow_ups.iter().find(|refund| refund.ordinal == ordinal);
    let is_relevant =
        |attempt: &&AttemptView| refund.is_none_or(|it| it.attempt == attempt.ordinal);
    let Some(attempt) = order.attempts.iter().rfind(is_relevant) else { return };
    let (noun, outbound_id, channel_ref, response) = match refund {
        Some(it) => (it.kind.label(), it.refund_no, it.channel_ref, narrator.refund(it)),
        None if narrator.is_authorisation() => {
            ("authorisation", attempt.charge_no, attempt.channel_ref, narrator.attempt(attempt))
        }
        None => ("charge", attempt.charge_no, attempt.channel_ref, narrator.attempt(attempt)),
    };
    let channel = narrator.channel(attempt.ordinal);
    let id = |outbound_id: ChannelNo, trace: Option<u32>, at_ms: u64| match trace {
        Some(trace) => format!("with {}", CardIds::new(trace, at_ms)),
        None => outbound_id.to_string(),
    };
    let charge = id(attempt.charge_no, attempt.trace, attempt.began_ms);
    let refund_id = refund.map(|it| id(it.refund_no, it.trace, it.created_at_ms));
    let mut look_up = match refund_id.filter(|refund_id| *refund_id != charge) {
        Some(refund_id) => {
            format!("At {channel}, look up the {noun} {refund_id} of the charge {charge}")
        }
        None => format!("At {channel}, look up the {noun} {charge}"),
    };
    if !attempt.account.is_empty() {
        look_up += &format!(" in the account {}", attempt.account);
    }
    if !channel_ref.is_empty() {
        look_up += &format!(". The provider's reference is {channel_ref}");
    }
    item.number = outbound_id.to_string();
    let (trace, at_ms) =
        refund.map_or((attempt.trace, attempt.began_ms), |it| (it.trace, it.created_at_ms));
    item.card = trace.map(|trace| CardIds::new(trace, at_ms));
    item.account = attempt.account.to_string();
    let verb = if noun == "authorisation" { "reserve" } else { noun };
    item.request = format!("{channel} was asked to {verb} {}.", narrator.money(item.amount));
    item.response = response;
    item.look_up = look_up + ".";
}

/// A code, which the console translates as `doubt.CODE`, and its English text.
type Cause = (&'static str, String);

fn charge_cause(attempt: &AttemptView, doubt: &DoubtView) -> Cause {
    let status = (attempt.state, attempt.class, attempt.reason);
    if let Some(why) = why_adoption_is_manual(&doubt.order, status) {
        let is_repeated = (attempt.class, attempt.reason) == (Class::Silent, Reason::Integrity);
        let code = if is_repeated { "LOST_AND_CHARGED_TWICE" } else { "LOST" };
        return (code, format!("the payment was lost in a restore, and {why}"));
    }
    match attempt.state {
        AttemptState::Awaiting if doubt.order.flags.has(PayFlags::AUTHORISE) => (
            "AUTHORISATION_UNCONFIRMED",
            format!("the authorisation's state is not confirmed{}", query_note(doubt)),
        ),
        AttemptState::Awaiting if doubt.order.scene == Scene::Recurring => (
            "NOT_EXECUTED",
            format!("the provider has not executed the charge yet{}", query_note(doubt)),
        ),
        AttemptState::Awaiting if doubt.order.is_cancelled => (
            "STILL_PAYABLE",
            "cancelled, but the payer can still pay; that would be refunded".into(),
        ),
        AttemptState::Awaiting => ("WAIT_PAYER", "waiting for the payer".into()),
        AttemptState::Reversing => {
            ("REVERSAL_UNCONFIRMED", format!("the reversal is not confirmed{}", query_note(doubt)))
        }
        AttemptState::Manual => match (attempt.class, attempt.reason) {
            (Class::Integrity, _) => (
                "MISMATCH",
                "the provider reported a different amount, currency or ID than requested".into(),
            ),
            (Class::BudgetSpent, _) | (_, Reason::BudgetSpent) => {
                ("TIMEOUT", "the provider did not confirm the result in time".into())
            }
            (Class::Declined, _) => {
                ("REVERSAL_DECLINED", "the provider declined the reversal".into())
            }
            _ => ("UNVERIFIED", "the result must be checked manually with the provider".into()),
        },
        _ => ("NO_RESULT", format!("no result yet{}", query_note(doubt))),
    }
}

fn refund_cause(refund: &FollowUpView, doubt: &DoubtView) -> Cause {
    if refund.state != RefundState::Manual {
        return match (doubt.progress, refund.class) {
            (Progress::Stuck(text), _) => {
                (advice::code(text).unwrap_or("NEEDS_ACTION"), text.into())
            }
            (Progress::AwaitingRetry, _) => {
                ("RETRYING", "the provider rejected it temporarily; payswitch is retrying".into())
            }
            (Progress::Accepted, _) | (_, Class::Pending) => {
                ("PROCESSING", "the provider is processing it".into())
            }
            _ => ("NO_RESULT", format!("no result yet{}", query_note(doubt))),
        };
    }
    match (refund.class, refund.reason) {
        (Class::Integrity, _) if !refund.kind.is_refund() => {
            ("MISMATCH", "the provider reported a different amount or currency".into())
        }
        (Class::Integrity, _) | (_, Reason::Integrity) => (
            "MISMATCH",
            "the provider refunded a different amount or currency than requested".into(),
        ),
        (Class::Declined, _) => ("DECLINED", "the provider declined it".into()),
        _ => ("TIMEOUT", "the provider did not confirm the result in time".into()),
    }
}

fn query_note(doubt: &DoubtView) -> &'static str {
    if doubt.channel_is_up {
        "; payswitch is checking with the provider"
    } else {
        "; the channel is down"
    }
}

/// Returns the latest result of a charge, as the provider reported or operators decided it.
pub fn describe_charge_status(attempt: &AttemptView) -> Option<LatestEvidence> {
    last_result(attempt.class, attempt.reason, attempt.charged, &attempt.channel_ref)
}

fn refund_result(refund: &FollowUpView) -> Option<LatestEvidence> {
    last_result(refund.class, refund.reason, 0, &refund.channel_ref)
}

/// Returns `None` until the provider or operators have given a result.
fn last_result(
    class: Class,
    reason: Reason,
    moved: i64,
    channel_ref: &ShortText,
) -> Option<LatestEvidence> {
    let statement = if reason == Reason::Operator { "OPERATORS" } else { class.name() };
    let silent = class == Class::Silent || class == Class::BudgetSpent && moved == 0;
    (!silent).then(|| LatestEvidence {
        statement: statement.into(),
        moved: Some(moved).filter(|moved| *moved != 0),
        channel_ref: channel_ref.to_string(),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_console_translates_every_cause() {
        let source = include_str!("doubt.rs").split("fn describe_charge_status").next().unwrap();
        let is_code =
            |it: &&str| it.len() > 3 && it.chars().all(|it| it.is_uppercase() || it == '_');
        let codes: Vec<_> = source.split('"').filter(is_code).collect();
        assert!(codes.contains(&"MISMATCH"));
        for code in codes {
            let entry = format!("\"doubt.{code}\":");
            let dictionary = include_str!("../../admin/src/console/shared/zh.js");
            assert!(dictionary.contains(&entry), "{code}");
        }
    }
}
