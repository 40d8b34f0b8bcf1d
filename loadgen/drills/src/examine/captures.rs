//! Tests the three guarantees of a provider that supports authorisations.

use super::exam::{EXPIRY_MS, Exam, Finding, TrialResult};
use super::response::Status;
use super::trials::{COPIES, SHORT_EXPIRY_MS, Trial, check_same, ensure, starts_nothing};
use std::rc::Rc;
use std::time::Duration;

pub(super) const TRIALS: [(&str, Trial); 3] = [
    ("a charge is captured once", |exam| Box::pin(repeated_captures(exam))),
    ("a reversed or expired charge declines its capture", |exam| Box::pin(late_captures(exam))),
    ("reversing a captured charge changes nothing", |exam| Box::pin(late_void(exam))),
];

/// The path of a new authorisation.
async fn authorised(exam: &Exam, expiry_ms: u64) -> TrialResult<String> {
    let path = exam.new_charge();
    exam.send(&exam.authorisation(&path, expiry_ms)).await?;
    let response = exam.query_while(&path, Status::Pending).await?;
    match response.status {
        Status::Authorised => check_same(exam, &path, &[response], exam.args.amount).map(|()| path),
        Status::Success => Err(Finding::Broken(format!("{path} is paid without a capture"))),
        _ => Err(Finding::Stuck(format!("the test authorisation {path} is {response}"))),
    }
}

async fn repeated_captures(exam: &Rc<Exam>) -> TrialResult {
    let path = authorised(exam, EXPIRY_MS).await?;
    let capture = exam.capture(&path, 1);
    let unsent = exam.query(&capture.path).await?;
    ensure(unsent.status == Status::NotFound, || {
        format!("{} was never sent, but its status is {unsent}", capture.path)
    })?;
    exam.send_and_hang_up(&capture).await?;
    let mut responses = exam.send_all(vec![capture.clone(); COPIES]).await?;
    responses.push(exam.send(&capture).await?);
    // After a restore, the merchant may capture another amount.
    exam.attempt(&exam.capture(&path, exam.args.amount)).await?;
    responses.push(exam.query_while(&capture.path, Status::Pending).await?);
    check_same(exam, &capture.path, &responses, 1)?;
    let charge = exam.query(&path).await?;
    ensure((charge.status, charge.amount) == (Status::Success, Some(1)), || {
        format!(
            "after a capture of 1, {path} is {charge} with amount {}",
            charge.amount.unwrap_or(0)
        )
    })
}

async fn late_captures(exam: &Exam) -> TrialResult {
    let voided = authorised(exam, EXPIRY_MS).await?;
    exam.send(&exam.reversal(&voided)).await?;
    let ended = exam.query_while(&voided, Status::Authorised).await?;
    ensure(ended.is_dead(), || format!("after its reversal, {voided} is {ended}"))?;
    starts_nothing(exam, &exam.capture(&voided, 1), "sent after the reversal").await?;
    let expired = authorised(exam, SHORT_EXPIRY_MS).await?;
    tokio::time::sleep(Duration::from_millis(SHORT_EXPIRY_MS)).await;
    // The provider's clock may be behind.
    exam.query_while(&expired, Status::Authorised).await?;
    starts_nothing(exam, &exam.capture(&expired, 1), "sent after time_expire").await
}

async fn late_void(exam: &Exam) -> TrialResult {
    let path = authorised(exam, EXPIRY_MS).await?;
    let capture = exam.capture(&path, exam.args.amount);
    exam.send(&capture).await?;
    let captured = exam.query_while(&capture.path, Status::Pending).await?;
    if captured.status != Status::Success {
        return Err(Finding::Stuck(format!("the test capture of {path} is {captured}")));
    }
    for response in [exam.send(&exam.reversal(&path)).await?, exam.query(&path).await?] {
        ensure(response.status == Status::Success, || {
            format!("{path} was captured, but later became {response}")
        })?;
    }
    Ok(())
}
