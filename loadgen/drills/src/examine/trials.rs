//! The guarantees of `docs/providers/own-service.md`, each with a *trial* that tries to make the
//! provider violate it.

use super::Product;
use super::exam::{Exam, Finding, TrialResult, now_ms};
use super::response::{Response, Status};
use super::target::Call;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// How many copies of a request are sent at once, and how often a charge races its reversal.
pub(super) const COPIES: usize = 4;
/// How far the clocks of switch and provider may differ, milliseconds.
const SKEW_MS: u64 = 15_000;
/// Time to expiry of an order that is left to expire.
pub(super) const SHORT_EXPIRY_MS: u64 = 3_000;
const IRREVERSIBLE: Finding = Finding::Untested("the provider does not support reversals");

pub(super) type Trial = for<'a> fn(&'a Rc<Exam>) -> Pin<Box<dyn Future<Output = TrialResult> + 'a>>;

/// The guarantee that every response is checked against.
pub(super) const WELL_FORMED: &str = "responses match the OpenAPI file";

/// The guarantees that a trial can test. The last trial queries the IDs of all others.
pub(super) const TRIALS: [(&str, Trial); 12] = [
    ("requests need a valid token", |exam| Box::pin(invalid_tokens(exam))),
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
    ("a final status never changes", |exam| Box::pin(final_statuses(exam))),
];

/// The guarantees that no request can test, and why.
pub(super) const UNTESTABLE: [(&str, &str); 5] = [
    ("money moves as the responses report", "reconcile with the provider's records"),
    ("reported outcomes survive a provider crash", "kill the provider under load"),
    ("a query finds a charge from the moment it starts", "store the charge before money moves"),
    ("an order is paid only through its offer", "other ways to pay cannot be tested from outside"),
    ("a callback is sent only for a paid charge", "the test charges request no callback"),
];

pub(super) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> TrialResult {
    if holds { Ok(()) } else { Err(Finding::Broken(otherwise())) }
}

/// Starts a charge: it is paid, or waits for its payer.
pub(super) async fn start(exam: &Exam, call: &Call) -> TrialResult<Response> {
    let (response, path) = (exam.send(call).await?, &call.path);
    if !response.is_live() {
        return Err(Finding::Stuck(format!("the test charge {path} is {response}")));
    }
    let waits = exam.args.product == Product::Order && response.status == Status::Pending;
    if waits && response.offer.is_none() {
        return Err(Finding::Malformed(format!("PUT {path}: a PENDING order has no offer")));
    }
    Ok(response)
}

/// Pays a started charge if it needs a payer, and waits for its success.
async fn finish(exam: &Exam, path: &str, started: &Response) -> TrialResult<Response> {
    if exam.args.product == Product::Order && started.status == Status::Pending {
        exam.pay(started).await?;
    }
    let response = exam.query_while(path, Status::Pending).await?;
    match response.status {
        Status::Success => Ok(response),
        _ => Err(Finding::Stuck(format!("the test charge {path} is {response}, not paid"))),
    }
}

/// The path of a new charge that is paid.
async fn paid(exam: &Exam) -> TrialResult<String> {
    if !exam.args.can_pay() {
        return Err(Finding::Untested("it needs --payer"));
    }
    let path = exam.new_charge();
    finish(exam, &path, &start(exam, &exam.charge(&path)).await?).await?;
    Ok(path)
}

/// Sends a charge that must not start. `which` describes it.
pub(super) async fn starts_nothing(exam: &Exam, call: &Call, which: &str) -> TrialResult {
    let path = &call.path;
    let accepted = exam.attempt(call).await?;
    for response in accepted.into_iter().chain([exam.query(path).await?]) {
        ensure(!response.is_live(), || format!("{path}, {which}, is {response}"))?;
    }
    Ok(())
}

/// Checks that all responses about an ID describe one operation over `amount`.
pub(super) fn check_same(
    exam: &Exam,
    path: &str,
    responses: &[Response],
    amount: u64,
) -> TrialResult {
    for response in responses {
        ensure(response.is_live(), || {
            format!("{path} had started, but a retry returned {response}")
        })?;
        let fits = response.amount == Some(amount)
            && response.currency.as_ref() == Some(&exam.args.currency);
        ensure(fits || response.status == Status::Pending, || {
            format!("{path} is SUCCESS with a different amount or currency from its first request")
        })?;
    }
    let refs: BTreeSet<_> = responses.iter().flat_map(|response| &response.channel_ref).collect();
    ensure(refs.len() < 2, || format!("retries of {path} have a different channel_ref: {refs:?}"))
}

async fn invalid_tokens(exam: &Exam) -> TrialResult {
    let path = exam.new_charge();
    let charge = exam.charge(&path);
    let longer = charge.token.as_ref().map(|token| format!("{token}0"));
    let shorter = charge.token.as_ref().map(|token| token[..token.len() - 1].to_owned());
    let refund = exam.refund(&exam.new_refund(&path), 1);
    let mut calls = vec![exam.get(&path), exam.get(&refund.path), charge, refund];
    calls.extend((!exam.args.irreversible).then(|| exam.reversal(&path)));
    for token in [None, longer, shorter] {
        for call in &calls {
            let accepted = exam.attempt(&Call { token: token.clone(), ..call.clone() }).await?;
            ensure(accepted.is_none(), || {
                format!("{} {} is accepted without the right token", call.method, call.path)
            })?;
        }
    }
    let response = exam.query(&path).await?;
    ensure(response.status == Status::NotFound, || {
        format!("a request without the right token created {path}, now {response}")
    })
}

async fn queries(exam: &Exam) -> TrialResult {
    let path = exam.new_charge();
    let unknown = exam.query(&path).await?;
    ensure(unknown.status == Status::NotFound, || {
        format!("{path} was never sent, but its status is {unknown}")
    })?;
    // That query has overtaken its charge.
    start(exam, &exam.charge(&path)).await?;
    let known = exam.query(&path).await?;
    ensure(known.status != Status::NotFound, || {
        format!("{path} has started, but a query returned {known}")
    })?;
    let refund = exam.new_refund(&path);
    let unknown = exam.query(&refund).await?;
    ensure(unknown.status == Status::NotFound, || {
        format!("{refund} was never sent, but its status is {unknown}")
    })
}

async fn repeated_charges(exam: &Rc<Exam>) -> TrialResult {
    let (amount, path) = (exam.args.amount, exam.new_charge());
    let mut responses = exam.send_all(vec![exam.charge(&path); COPIES]).await?;
    responses.push(exam.send(&exam.charge(&path)).await?);
    check_same(exam, &path, &responses, amount)?;
    if exam.args.can_pay() {
        let offered =
            responses.iter().find(|response| response.offer.is_some()).unwrap_or(&responses[0]);
        responses.push(finish(exam, &path, offered).await?);
        let again = exam.send(&exam.charge(&path)).await?;
        ensure(again.status == Status::Success, || {
            format!("{path} was paid, but later became {again}")
        })?;
        responses.push(again);
    }
    // A restored site may send an ID again with other content.
    responses.extend(exam.attempt(&exam.charge_with(&path, &[("amount", amount + 1)])).await?);
    responses.push(exam.query(&path).await?);
    check_same(exam, &path, &responses, amount)?;

    let lost = exam.new_charge();
    exam.send_and_hang_up(&exam.charge(&lost)).await?;
    // A provider may drop a request whose sender is gone.
    let found = Some(exam.query_while(&lost, Status::NotFound).await?).filter(Response::is_live);
    let later = [exam.send(&exam.charge(&lost)).await?, exam.query(&lost).await?];
    check_same(exam, &lost, &found.into_iter().chain(later).collect::<Vec<_>>(), amount)?;
    require_channel_ref(&responses)
}

/// Requires the provider's transaction ID, without which two operations look like one.
fn require_channel_ref(responses: &[Response]) -> TrialResult {
    let named = responses.iter().filter(|response| response.channel_ref.is_some()).count();
    if named < 2 { Err(Finding::Untested("the responses have no channel_ref")) } else { Ok(()) }
}

async fn overtaken_charges(exam: &Rc<Exam>) -> TrialResult {
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = exam.new_charge();
    let charge = exam.charge(&path);
    let response = exam.send(&exam.reversal(&path)).await?;
    ensure(response.is_dead(), || format!("the reversal of the unknown {path} is {response}"))?;
    starts_nothing(exam, &charge, "charged after its reversal").await?;
    for _ in 0..COPIES {
        let path = exam.new_charge();
        let raced = exam.send_all(vec![exam.charge(&path), exam.reversal(&path)]).await?;
        if raced.iter().any(|response| response.status == Status::Reversed) {
            starts_nothing(exam, &exam.charge(&path), "charged concurrently with its reversal")
                .await?;
        }
    }
    Ok(())
}

async fn reversals(exam: &Exam) -> TrialResult {
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = exam.new_charge();
    let started = start(exam, &exam.charge(&path)).await?;
    let mut first = exam.send(&exam.reversal(&path)).await?;
    if first.status == Status::Pending {
        exam.query_while(&path, Status::Pending).await?;
        first = exam.send(&exam.reversal(&path)).await?;
    }
    let is_final = first.is_dead() || first.status == Status::Success;
    ensure(is_final, || format!("the reversal of {path} is {first}"))?;
    if first.is_dead() && started.offer.is_some() && exam.args.payer.is_some() {
        exam.pay(&started).await?;
    }
    exam.send_and_hang_up(&exam.reversal(&path)).await?;
    for later in [exam.send(&exam.reversal(&path)).await?, exam.query(&path).await?] {
        ensure(later.status == first.status, || format!("{path} was {first}, then {later}"))?;
    }
    Ok(())
}

async fn late_close(exam: &Exam) -> TrialResult {
    if exam.args.product != Product::Order {
        return Err(Finding::Untested("it needs --product order"));
    }
    if exam.args.irreversible {
        return Err(IRREVERSIBLE);
    }
    let path = paid(exam).await?;
    let accepted = exam.attempt(&exam.reversal(&path)).await?;
    for response in accepted.into_iter().chain([exam.query(&path).await?]) {
        ensure(response.status == Status::Success, || {
            format!("{path} was paid, but later became {response}")
        })?;
    }
    Ok(())
}

async fn stale_charge(exam: &Exam) -> TrialResult {
    let sent_at = now_ms() - 60_000 - SKEW_MS;
    let charge = exam.charge_with(&exam.new_charge(), &[("sent_at", sent_at)]);
    starts_nothing(exam, &charge, "with a sent_at of 75 s ago").await
}

async fn expired_charge(exam: &Exam) -> TrialResult {
    let charge = exam.charge_with(&exam.new_charge(), &[("time_expire", now_ms() - SKEW_MS)]);
    starts_nothing(exam, &charge, "with a time_expire of 15 s ago").await
}

async fn expiring_order(exam: &Exam) -> TrialResult {
    if exam.args.product != Product::Order {
        return Err(Finding::Untested("it needs --product order"));
    }
    let path = exam.new_charge();
    let charge = exam.charge_with(&path, &[("time_expire", now_ms() + SHORT_EXPIRY_MS)]);
    let started =
        exam.attempt(&charge).await?.filter(|response| response.status == Status::Pending);
    let started =
        started.ok_or(Finding::Untested("the provider rejects orders that expire in 3 s"))?;
    tokio::time::sleep(Duration::from_millis(SHORT_EXPIRY_MS)).await;
    let ended = exam.query_while(&path, Status::Pending).await?;
    ensure(ended.is_dead(), || format!("{path} has expired unpaid, but its status is {ended}"))?;
    if exam.args.payer.is_some() {
        exam.pay(&started).await?;
    }
    let later = exam.query(&path).await?;
    ensure(later.is_dead(), || format!("{path} had expired, but later became {later}"))
}

async fn repeated_refunds(exam: &Rc<Exam>) -> TrialResult {
    let charge = paid(exam).await?;
    let path = exam.new_refund(&charge);
    let refund = exam.refund(&path, 1);
    exam.send_and_hang_up(&refund).await?;
    let mut responses = exam.send_all(vec![refund.clone(); COPIES]).await?;
    responses.push(exam.send(&refund).await?);
    responses.push(exam.query_while(&path, Status::Pending).await?);
    if responses.iter().all(Response::is_dead) {
        return Err(Finding::Stuck(format!("the test refund {path} is DECLINED")));
    }
    check_same(exam, &path, &responses, 1)?;
    // If a repeat has moved money, the rest of the charge is not there any more.
    let rest = exam.refund(&exam.new_refund(&charge), exam.args.amount - 1);
    exam.send(&rest).await?;
    let response = exam.query_while(&rest.path, Status::Pending).await?;
    ensure(response.is_live(), || {
        format!("after retries of {path}, a refund of the rest is {response}")
    })
}

async fn excessive_refunds(exam: &Rc<Exam>) -> TrialResult {
    let charge = paid(exam).await?;
    let whole = || exam.refund(&exam.new_refund(&charge), exam.args.amount);
    let refunds: Vec<_> = std::iter::repeat_with(whole).take(COPIES).collect();
    exam.send_all(refunds.clone()).await?;
    let mut done = 0;
    for refund in refunds {
        let response = exam.query_while(&refund.path, Status::Pending).await?;
        done += usize::from(response.status == Status::Success);
    }
    ensure(done < 2, || format!("{charge} was refunded {done} times"))
}

async fn final_statuses(exam: &Exam) -> TrialResult {
    let queried = exam.queried.borrow().clone();
    for (path, before) in queried {
        let now = exam.query(&path).await?;
        let stays = match before.status {
            Status::Pending | Status::Authorised => now.status != Status::NotFound,
            Status::NotFound => true,
            _ => now.status == before.status,
        };
        ensure(stays, || format!("{path} was {before}, then {now}"))?;
    }
    if exam.args.can_pay() { declined_refund(exam).await } else { Ok(()) }
}

/// Checks that a refund declined for lack of a charge stays declined once the charge exists.
async fn declined_refund(exam: &Exam) -> TrialResult {
    let charge = exam.new_charge();
    let refund = exam.refund(&exam.new_refund(&charge), 1);
    if !exam.attempt(&refund).await?.is_some_and(|response| response.is_dead()) {
        return Ok(());
    }
    finish(exam, &charge, &start(exam, &exam.charge(&charge)).await?).await?;
    starts_nothing(exam, &refund, "a refund that was DECLINED").await
}
