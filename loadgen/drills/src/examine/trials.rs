//! The promises of docs/providers/own-service.md, each with the trial that tries to make a service
//! break it.

use super::Product;
use super::answer::{Answer, Status};
use super::exam::{Exam, Finding, Found, now_ms};
use super::target::Call;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Copies of a request that are sent at once, and races of a charge with its reversal.
pub(super) const COPIES: usize = 4;
/// How far the clocks of switch and service may differ, milliseconds.
const SKEW_MS: u64 = 15_000;
/// How long the order lives that is left to expire, milliseconds.
pub(super) const SHORT_LIFE_MS: u64 = 3_000;
const IRREVERSIBLE: Finding = Finding::Unseen("the provider does not support reversals");

pub(super) type Trial = for<'a> fn(&'a Rc<Exam>) -> Pin<Box<dyn Future<Output = Found> + 'a>>;

/// What every answer promises.
pub(super) const FORM: &str = "responses match the OpenAPI file";

/// The promises that a trial can test. The last trial queries the numbers of all others.
pub(super) const TRIALS: [(&str, Trial); 12] = [
    ("requests need a valid token", |exam| Box::pin(strangers(exam))),
    ("a query finds exactly the charges that exist", |exam| Box::pin(queries(exam))),
    ("a charge ID moves money once", |exam| Box::pin(repeated_charges(exam))),
    ("a reversed ID is never charged", |exam| Box::pin(overtaken_charges(exam))),
    ("a reversal's response is final", |exam| Box::pin(reversals(exam))),
    ("a reversal leaves a paid order paid", |exam| Box::pin(late_close(exam))),
    ("no charge starts later than a minute after sent_at", |exam| Box::pin(stale_charge(exam))),
    ("no charge starts after time_expire", |exam| Box::pin(expired_charge(exam))),
    ("an unpaid charge ends at time_expire", |exam| Box::pin(expiring_order(exam))),
    ("a refund ID moves money once", |exam| Box::pin(repeated_refunds(exam))),
    ("refunds never exceed their charge", |exam| Box::pin(excessive_refunds(exam))),
    ("a final status never changes", |exam| Box::pin(final_answers(exam))),
];

/// The promises that no request can test, and why.
pub(super) const HIDDEN: [(&str, &str); 5] = [
    ("money moves as the responses report", "reconcile with the provider's records"),
    ("reported outcomes survive a provider crash", "kill the provider under load"),
    ("a query finds a charge from the moment it starts", "store the charge before money moves"),
    ("an order is paid only through its offer", "other ways to pay cannot be tested from outside"),
    ("a callback is sent only for a paid charge", "the test charges request no callback"),
];

pub(super) fn demand(holds: bool, otherwise: impl FnOnce() -> String) -> Found {
    if holds { Ok(()) } else { Err(Finding::Broken(otherwise())) }
}

/// Starts a charge: it is paid, or waits for its payer.
pub(super) async fn start(exam: &Exam, call: &Call) -> Found<Answer> {
    let (answer, path) = (exam.send(call).await?, &call.path);
    if !answer.is_live() {
        return Err(Finding::Stuck(format!("the test charge {path} is {answer}")));
    }
    let waits = exam.args.product == Product::Order && answer.status == Status::Pending;
    if waits && answer.offer.is_none() {
        return Err(Finding::Malformed(format!("PUT {path}: a PENDING order has no offer")));
    }
    Ok(answer)
}

/// Lets a charge that has started be paid.
async fn finish(exam: &Exam, path: &str, started: &Answer) -> Found<Answer> {
    if exam.args.product == Product::Order && started.status == Status::Pending {
        exam.pay(started).await?;
    }
    let answer = exam.query_past(path, Status::Pending).await?;
    match answer.status {
        Status::Success => Ok(answer),
        _ => Err(Finding::Stuck(format!("the test charge {path} is {answer}, not paid"))),
    }
}

/// The path of a new charge that is paid.
async fn paid(exam: &Exam) -> Found<String> {
    if !exam.args.can_pay() {
        return Err(Finding::Unseen("it needs --payer"));
    }
    let path = exam.new_charge();
    finish(exam, &path, &start(exam, &exam.charge(&path)).await?).await?;
    Ok(path)
}

/// Sends a charge that must not start. `which` describes it.
pub(super) async fn starts_nothing(exam: &Exam, call: &Call, which: &str) -> Found {
    let path = &call.path;
    let heard = exam.attempt(call).await?;
    for answer in heard.into_iter().chain([exam.query(path).await?]) {
        demand(!answer.is_live(), || format!("{path}, {which}, is {answer}"))?;
    }
    Ok(())
}

/// Demands that all answers about a number describe one operation over `amount`.
pub(super) fn are_one(exam: &Exam, path: &str, answers: &[Answer], amount: u64) -> Found {
    for answer in answers {
        demand(answer.is_live(), || format!("{path} had started, but a retry returned {answer}"))?;
        let fits =
            answer.amount == Some(amount) && answer.currency.as_ref() == Some(&exam.args.currency);
        demand(fits || answer.status == Status::Pending, || {
            format!("{path} is SUCCESS with a different amount or currency from its first request")
        })?;
    }
    let named: BTreeSet<_> = answers.iter().flat_map(|answer| &answer.channel_ref).collect();
    demand(named.len() < 2, || format!("retries of {path} have a different channel_ref: {named:?}"))
}

async fn strangers(exam: &Exam) -> Found {
    let path = exam.new_charge();
    let charge = exam.charge(&path);
    let longer = charge.token.as_ref().map(|token| format!("{token}0"));
    let shorter = charge.token.as_ref().map(|token| token[..token.len() - 1].to_owned());
    let refund = exam.refund(&exam.new_refund(&path), 1);
    let mut calls = vec![exam.get(&path), exam.get(&refund.path), charge, refund];
    calls.extend((!exam.args.irreversible).then(|| exam.reversal(&path)));
    for token in [None, longer, shorter] {
        for call in &calls {
            let heard = exam.attempt(&Call { token: token.clone(), ..call.clone() }).await?;
            demand(heard.is_none(), || {
                format!("{} {} is accepted without the right token", call.method, call.path)
            })?;
        }
    }
    let answer = exam.query(&path).await?;
    demand(answer.status == Status::NotFound, || {
        format!("a request without the right token created {path}, now {answer}")
    })
}

async fn queries(exam: &Exam) -> Found {
    let path = exam.new_charge();
    let unknown = exam.query(&path).await?;
    demand(unknown.status == Status::NotFound, || {
        format!("{path} was never sent, but its status is {unknown}")
    })?;
    // That query has overtaken its charge.
    start(exam, &exam.charge(&path)).await?;
    let known = exam.query(&path).await?;
    demand(known.status != Status::NotFound, || {
        format!("{path} has started, but a query returned {known}")
    })?;
    let refund = exam.new_refund(&path);
    let unknown = exam.query(&refund).await?;
    demand(unknown.status == Status::NotFound, || {
        format!("{refund} was never sent, but its status is {unknown}")
    })
}

async fn repeated_charges(exam: &Rc<Exam>) -> Found {
    let (amount, path) = (exam.args.amount, exam.new_charge());
    let mut answers = exam.together(vec![exam.charge(&path); COPIES]).await?;
    answers.push(exam.send(&exam.charge(&path)).await?);
    are_one(exam, &path, &answers, amount)?;
    if exam.args.can_pay() {
        let offered = answers.iter().find(|answer| answer.offer.is_some()).unwrap_or(&answers[0]);
        answers.push(finish(exam, &path, offered).await?);
        let again = exam.send(&exam.charge(&path)).await?;
        demand(again.status == Status::Success, || {
            format!("{path} was paid, but later became {again}")
        })?;
        answers.push(again);
    }
    // A restored site may send a number again with other content.
    answers.extend(exam.attempt(&exam.charge_with(&path, &[("amount", amount + 1)])).await?);
    answers.push(exam.query(&path).await?);
    are_one(exam, &path, &answers, amount)?;

    let lost = exam.new_charge();
    exam.lose(&exam.charge(&lost)).await?;
    // A service may drop a request whose sender is gone.
    let found = Some(exam.query_past(&lost, Status::NotFound).await?).filter(Answer::is_live);
    let later = [exam.send(&exam.charge(&lost)).await?, exam.query(&lost).await?];
    are_one(exam, &lost, &found.into_iter().chain(later).collect::<Vec<_>>(), amount)?;
    is_named(&answers)
}

/// Without the service's own number, two operations look like one.
fn is_named(answers: &[Answer]) -> Found {
    let named = answers.iter().filter(|answer| answer.channel_ref.is_some()).count();
    if named < 2 { Err(Finding::Unseen("the responses have no channel_ref")) } else { Ok(()) }
}

async fn overtaken_charges(exam: &Rc<Exam>) -> Found {
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = exam.new_charge();
    let charge = exam.charge(&path);
    let answer = exam.send(&exam.reversal(&path)).await?;
    demand(answer.is_dead(), || format!("the reversal of the unknown {path} is {answer}"))?;
    starts_nothing(exam, &charge, "charged after its reversal").await?;
    for _ in 0..COPIES {
        let path = exam.new_charge();
        let raced = exam.together(vec![exam.charge(&path), exam.reversal(&path)]).await?;
        if raced.iter().any(|answer| answer.status == Status::Reversed) {
            starts_nothing(exam, &exam.charge(&path), "charged concurrently with its reversal")
                .await?;
        }
    }
    Ok(())
}

async fn reversals(exam: &Exam) -> Found {
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = exam.new_charge();
    let started = start(exam, &exam.charge(&path)).await?;
    let mut first = exam.send(&exam.reversal(&path)).await?;
    if first.status == Status::Pending {
        exam.query_past(&path, Status::Pending).await?;
        first = exam.send(&exam.reversal(&path)).await?;
    }
    let is_final = first.is_dead() || first.status == Status::Success;
    demand(is_final, || format!("the reversal of {path} is {first}"))?;
    if first.is_dead() && started.offer.is_some() && exam.args.payer.is_some() {
        exam.pay(&started).await?;
    }
    exam.lose(&exam.reversal(&path)).await?;
    for later in [exam.send(&exam.reversal(&path)).await?, exam.query(&path).await?] {
        demand(later.status == first.status, || format!("{path} was {first}, then {later}"))?;
    }
    Ok(())
}

async fn late_close(exam: &Exam) -> Found {
    if exam.args.product != Product::Order {
        return Err(Finding::Unseen("it needs --product order"));
    }
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = paid(exam).await?;
    let heard = exam.attempt(&exam.reversal(&path)).await?;
    for answer in heard.into_iter().chain([exam.query(&path).await?]) {
        demand(answer.status == Status::Success, || {
            format!("{path} was paid, but later became {answer}")
        })?;
    }
    Ok(())
}

async fn stale_charge(exam: &Exam) -> Found {
    let sent_at = now_ms() - 60_000 - SKEW_MS;
    let charge = exam.charge_with(&exam.new_charge(), &[("sent_at", sent_at)]);
    starts_nothing(exam, &charge, "with a sent_at of 75 s ago").await
}

async fn expired_charge(exam: &Exam) -> Found {
    let charge = exam.charge_with(&exam.new_charge(), &[("time_expire", now_ms() - SKEW_MS)]);
    starts_nothing(exam, &charge, "with a time_expire of 15 s ago").await
}

async fn expiring_order(exam: &Exam) -> Found {
    if exam.args.product != Product::Order {
        return Err(Finding::Unseen("it needs --product order"));
    }
    let path = exam.new_charge();
    let charge = exam.charge_with(&path, &[("time_expire", now_ms() + SHORT_LIFE_MS)]);
    let started = exam.attempt(&charge).await?.filter(|answer| answer.status == Status::Pending);
    let started =
        started.ok_or(Finding::Unseen("the provider rejects orders that expire in 3 s"))?;
    tokio::time::sleep(Duration::from_millis(SHORT_LIFE_MS)).await;
    let ended = exam.query_past(&path, Status::Pending).await?;
    demand(ended.is_dead(), || format!("{path} has expired unpaid, but its status is {ended}"))?;
    if exam.args.payer.is_some() {
        exam.pay(&started).await?;
    }
    let later = exam.query(&path).await?;
    demand(later.is_dead(), || format!("{path} had expired, but later became {later}"))
}

async fn repeated_refunds(exam: &Rc<Exam>) -> Found {
    let charge = paid(exam).await?;
    let path = exam.new_refund(&charge);
    let refund = exam.refund(&path, 1);
    exam.lose(&refund).await?;
    let mut answers = exam.together(vec![refund.clone(); COPIES]).await?;
    answers.push(exam.send(&refund).await?);
    answers.push(exam.query_past(&path, Status::Pending).await?);
    if answers.iter().all(Answer::is_dead) {
        return Err(Finding::Stuck(format!("the test refund {path} is DECLINED")));
    }
    are_one(exam, &path, &answers, 1)?;
    // If a repeat has moved money, the rest of the charge is not there any more.
    let rest = exam.refund(&exam.new_refund(&charge), exam.args.amount - 1);
    exam.send(&rest).await?;
    let answer = exam.query_past(&rest.path, Status::Pending).await?;
    demand(answer.is_live(), || {
        format!("after retries of {path}, a refund of the rest is {answer}")
    })
}

async fn excessive_refunds(exam: &Rc<Exam>) -> Found {
    let charge = paid(exam).await?;
    let whole = || exam.refund(&exam.new_refund(&charge), exam.args.amount);
    let refunds: Vec<_> = std::iter::repeat_with(whole).take(COPIES).collect();
    exam.together(refunds.clone()).await?;
    let mut done = 0;
    for refund in refunds {
        let answer = exam.query_past(&refund.path, Status::Pending).await?;
        done += usize::from(answer.status == Status::Success);
    }
    demand(done < 2, || format!("{charge} was refunded {done} times"))
}

async fn final_answers(exam: &Exam) -> Found {
    let told = exam.told.borrow().clone();
    for (path, before) in told {
        let now = exam.query(&path).await?;
        let stays = match before.status {
            Status::Pending | Status::Authorised => now.status != Status::NotFound,
            Status::NotFound => true,
            _ => now.status == before.status,
        };
        demand(stays, || format!("{path} was {before}, then {now}"))?;
    }
    if exam.args.can_pay() { declined_refund(exam).await } else { Ok(()) }
}

/// A refund that was declined for want of a charge, and whose copy comes when there is one.
async fn declined_refund(exam: &Exam) -> Found {
    let charge = exam.new_charge();
    let refund = exam.refund(&exam.new_refund(&charge), 1);
    if !exam.attempt(&refund).await?.is_some_and(|answer| answer.is_dead()) {
        return Ok(());
    }
    finish(exam, &charge, &start(exam, &exam.charge(&charge)).await?).await?;
    starts_nothing(exam, &refund, "a refund that was DECLINED").await
}
